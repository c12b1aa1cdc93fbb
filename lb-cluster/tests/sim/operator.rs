//! Simulated cluster operator, who proposes runtime changes, reads them back and adds nodes.
//!
//! Checks two invariants. I5: an acknowledged change is never lost. I6: a read after a read barrier
//! includes every change acknowledged before the barrier.

use super::with;
use crate::control::DriverCommand;
use crate::raft::Node;
use crate::state::{Decision, NodeId, Outcome, RequestId};
use crate::variables::{Variables, assignment};
use std::sync::Arc;
use tokio::sync::oneshot;

/// Performs one random operator action and schedules the next, until the run ends.
pub(super) fn run_workload() {
    let action = with(|sim| sim.world.random.u32(..10));
    match action {
        0..6 => propose(),
        6..8 => read(),
        _ => admit(),
    }
    with(|sim| {
        let at = sim.executor.now() + sim.world.ms(10.0, 60.0);
        sim.executor.at(at, run_workload);
    });
}

/// Picks a random machine and returns its process and Raft node, if it is running one.
pub(super) fn random_node() -> Option<(usize, Arc<Node>)> {
    with(|sim| {
        let machine = sim.world.random.usize(..sim.world.machines.len());
        let machine = &sim.world.machines[machine];
        Some((machine.process?, machine.node.upgrade()?))
    })
}

/// Builds the assignment of the variable named `number`. Each change has its own variable, so none overwrites another.
fn change(number: u32) -> Decision {
    assignment(RequestId { node: NodeId(0), life: 0, number: number.into() }, &number.to_string(), number)
}

pub(super) fn propose() {
    let Some((process, node)) = random_node() else { return };
    with(|sim| {
        sim.world.proposed += 1;
        let number = sim.world.proposed;
        let work = async move {
            let outcome = node.propose(change(number)).await;
            if matches!(outcome, Ok(Outcome::Done)) {
                with(|sim| {
                    let now = sim.executor.now();
                    sim.world.coverage.count("changes acknowledged");
                    sim.world.acknowledged.insert(number, now);
                });
            }
        };
        sim.executor.spawn(process, Box::pin(work));
    });
}

fn read() {
    let Some((process, node)) = random_node() else { return };
    with(|sim| {
        let before: Vec<_> = sim.world.acknowledged.keys().copied().collect();
        let work = async move {
            if node.read_barrier().await.is_err() {
                return;
            }
            let missing = missing(&node, &before);
            with(|sim| {
                sim.world.coverage.count("linearizable reads");
                if let Some(missing) = missing {
                    sim.record_violation(format!(
                        "I6: a read misses change {missing}, which was already acknowledged"
                    ));
                }
            });
        };
        sim.executor.spawn(process, Box::pin(work));
    });
}

/// Returns the first of `numbers` whose change `node` has not applied. Each number identifies one
/// change that the simulated operator proposed.
pub(super) fn missing(node: &Node, numbers: &[u32]) -> Option<u32> {
    let variables = Variables::of(&node.state());
    numbers.iter().copied().find(|number| variables.get(&number.to_string()).is_none())
}

/// Adds a machine to the Raft cluster if one is waiting to join, because it is new or its disk was wiped.
fn admit() {
    with(|sim| {
        let Some(to_admit) = sim.world.to_admit else { return };
        let id = sim.world.machines[to_admit].id();
        let member = sim.world.machines[to_admit].member.clone();
        let leader = sim.world.machines.iter().position(super::machine::Machine::leads);
        let Some(leader) = leader else { return };
        let Some(status) = sim.world.machines[leader].status() else { return };

        let is_member = status.seats.iter().any(|seat| seat.node == id && seat.voter);
        let has_unique_name =
            status.seats.iter().all(|seat| seat.node == id || seat.member.name != member.name);
        let is_joint =
            sim.world.machines[leader].node.upgrade().is_some_and(|node| node.is_in_joint_consensus());
        if is_member && has_unique_name && !is_joint {
            sim.world.to_admit = None;
            let replaced = sim.world.machines[to_admit].listed.len() <= sim.world.founders;
            sim.world.coverage.count(if replaced { "node replaced" } else { "node added" });
            sim.trace(|| format!("{to_admit} was added as {id}"));
            return;
        }

        // The result is not awaited. A later call checks the membership, and repeats the command if necessary.
        let (reply, _) = oneshot::channel();
        sim.send_command(leader, DriverCommand::Admit(member, reply));
    });
}
