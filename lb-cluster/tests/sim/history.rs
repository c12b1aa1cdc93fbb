//! Linearizability test. Simulated clients write and read a few registers through random nodes, and
//! [`linear`] checks the recorded history. Like runtime API commands, writes use
//! [`commit`](crate::raft::Node::commit), which retries, and reads use
//! [`read_index`](crate::raft::Node::read_index).

use super::executor::Time;
use super::linear::{Act, Operation, is_linearizable};
use super::{operator, with};
use crate::raft::{Node, Undecided};
use crate::runtime::{now, sleep};
use crate::state::{NodeId, Outcome, RequestId};
use crate::variables::{Variables, assignment};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Number of registers that the workload writes and reads.
const REGISTERS: usize = 3;
/// Time that a client waits for a response.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1500);

/// Reads and writes that the simulated clients performed on each register, for the linearizability check.
#[derive(Default)]
pub(super) struct History {
    registers: [Vec<Operation<Time>>; REGISTERS],
    requests: u32,
}

impl History {
    /// Returns an error message with the operations of the first register whose history is not
    /// linearizable.
    pub(super) fn find_violation(&self) -> Option<String> {
        let wrong = self.registers.iter().position(|ops| !is_linearizable(ops, 0))?;
        Some(format!("not linearizable: {:?}", self.registers[wrong]))
    }

    /// Returns the number of operations that received a response.
    pub(super) fn completed(&self) -> usize {
        self.registers.iter().flatten().filter(|op| op.answered.is_some()).count()
    }
}

/// Starts one random read or write and schedules the next, until the run ends.
pub(super) fn run_workload() {
    if let Some((process, node)) = operator::random_node() {
        with(|sim| {
            let register = sim.world.random.usize(..REGISTERS);
            let now = sim.executor.now();
            if sim.world.random.bool() {
                sim.world.history.requests += 1;
                let number = sim.world.history.requests;
                let op = sim.world.history.begin(register, Act::Write(number.into()), now);
                sim.executor.spawn(process, Box::pin(write(node, register, number, op)));
            } else {
                let op = sim.world.history.begin(register, Act::Read(0), now);
                sim.executor.spawn(process, Box::pin(read(node, register, op)));
            }
        });
    }
    with(|sim| {
        let at = sim.executor.now() + sim.world.ms(5.0, 40.0);
        sim.executor.at(at, run_workload);
    });
}

impl History {
    fn begin(&mut self, register: usize, act: Act, called: Time) -> usize {
        self.registers[register].push(Operation { act, called, answered: None });
        self.registers[register].len() - 1
    }
}

fn record_response(register: usize, op: usize, act: Act) {
    with(|sim| {
        let now = sim.executor.now();
        let op = &mut sim.world.history.registers[register][op];
        op.act = act;
        op.answered = Some(now);
    });
}

async fn write(node: Arc<Node>, register: usize, number: u32, op: usize) {
    let id = RequestId { node: NodeId(0), life: 1, number: number.into() };
    match node.commit(assignment(id, &name(register), number), now() + REQUEST_TIMEOUT).await {
        Ok((_, Outcome::Done)) => record_response(register, op, Act::Write(number.into())),
        // The write definitely failed, so no read may return its value. Recording it as starting infinitely
        // late makes the linearizability check enforce that.
        Ok((_, Outcome::Refused(_) | Outcome::Conflict)) | Err(Undecided::Not(_)) => {
            with(|sim| sim.world.history.registers[register][op].called = Time::MAX);
        }
        Err(Undecided::Unknown(_)) => {}
    }
}

async fn read(node: Arc<Node>, register: usize, op: usize) {
    let deadline = now() + REQUEST_TIMEOUT;
    let Ok(index) = node.read_index(deadline).await else { return };
    if wait_until_applied(&node, index, deadline).await {
        record_response(register, op, Act::Read(value(&node, register).into()));
    }
}

/// Waits until `node` has applied the log up to index `index`. Returns `false` on timeout.
async fn wait_until_applied(node: &Node, index: u64, deadline: Instant) -> bool {
    while node.status().applied.is_none_or(|applied| applied < index) {
        if now() >= deadline {
            return false;
        }
        sleep(Duration::from_millis(1)).await;
    }
    true
}

fn value(node: &Node, register: usize) -> u32 {
    Variables::of(&node.state()).get(&name(register)).unwrap_or(0)
}

fn name(register: usize) -> String {
    format!("thing{register}")
}
