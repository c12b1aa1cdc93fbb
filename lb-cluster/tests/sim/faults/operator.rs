//! Operator actions injected as faults: step-downs, membership changes and misconfiguration.

use super::{is_exempt, start_later};
use crate::control::DriverCommand;
use crate::sim::disk::Disk;
use crate::sim::world::{ELECTION, MS};
use crate::sim::{Sim, machine, rule, with};

pub(super) fn step_down(index: usize) {
    with(|sim| {
        if sim.world.faults_ended {
            return;
        }
        sim.record_fault(index, "step-down requested", None);
        // Every other machine names its successor, which may be down, a witness or no member.
        let command = if index.is_multiple_of(2) {
            DriverCommand::StepDown
        } else {
            let successor = (index + 1) % sim.world.machines.len();
            DriverCommand::StepDownTo(sim.world.machines[successor].member.name.clone())
        };
        sim.send_command(index, command);
        if sim.world.one_in(3) && !sim.world.machines[index].kernel.is_unguarded() {
            // Pause the VIP agent (the helper that configures the kernel), so that it is late in blocking
            // the VIPs' traffic after the step-down.
            let until = sim.executor.now() + sim.world.ms(5.0, 150.0);
            let agent = &mut sim.world.machines[index].agent;
            agent.paused_until = agent.paused_until.max(until);
        }
    });
}

/// Requests a step-down just as the node's lease is about to expire.
pub(super) fn step_down_late(index: usize) {
    with(|sim| {
        let now = sim.executor.now();
        let until = now + sim.world.ms(200.0, 600.0);
        for other in 0..sim.world.machines.len() {
            sim.cut(other, index, until);
        }
        let at = now + sim.world.ms(130.0, 240.0);
        sim.executor.at(at, move || step_down(index));
    });
}

/// Wipes a machine's disk, so that it restarts as a new node that must be added again.
pub(super) fn wipe_disk(index: usize) {
    let empties = with(|sim| {
        let this = &sim.world.machines[index];
        let founder = index < sim.world.founders && !this.outside;
        if sim.world.to_admit.is_some()
            || sim.world.is_pair
            || !founder
            || this.kernel.is_unguarded()
            || this.node.strong_count() == 0
        {
            return false;
        }
        sim.record_fault(index, "node emptied", None);
        sim.world.to_admit = Some(index);
        true
    });

    if empties {
        machine::kill_all(index);
        with(|sim| {
            let id = sim.world.random.u64(1..);
            let this = &mut sim.world.machines[index];
            // A node that has lost its data must get a new ID (safety rule 9 in `sim`). Keep the old ID
            // only if this simulation run deliberately disables that rule.
            let id =
                if sim.world.options.disabled_rule == Some(rule::FRESH_NODE_ID) { this.id().0 } else { id };
            this.disk = Disk::new(id);
        });
        start_later(index, 5.0, 300.0);
    }
}

/// Starts a spare machine and has it added to the cluster.
pub(super) fn add(_: usize) {
    let spare = with(|sim| {
        let spare =
            sim.world.machines.iter().position(|machine| machine.outside && machine.process.is_none())?;
        if sim.world.to_admit.is_some() || spare < sim.world.founders || sim.world.removed.contains(&spare) {
            return None;
        }
        sim.world.to_admit = Some(spare);
        sim.world.machines[spare].outside = false;
        Some(spare)
    });
    if let Some(spare) = spare {
        machine::start(spare);
    }
}

/// Permanently removes a follower from the cluster.
pub(super) fn remove(index: usize) {
    with(|sim| {
        let Some(leader) = sim.world.machines.iter().position(machine::Machine::leads) else { return };
        let Some(status) = sim.world.machines[leader].status() else { return };
        let count = sim.world.machines.len();
        let others = (0..count).map(|step| (index + step) % count);
        let is_removable = |index: &usize| *index != leader && !sim.world.machines[*index].outside;
        let Some(index) = others.into_iter().find(is_removable) else { return };

        let voters = status.seats.iter().filter(|seat| seat.voter).count();
        let all_running =
            sim.world.machines.iter().all(|machine| machine.outside || machine.node.strong_count() > 0);
        if voters >= 4 && sim.world.to_admit.is_none() && all_running {
            sim.request_removal(leader, index);
        }
    });
}

/// Restarts a node with election timeouts that differ from the rest of the cluster.
pub(super) fn mismatch_timeouts(index: usize) {
    if is_exempt(index) || with(|sim| sim.world.machines.iter().any(|machine| machine.election != ELECTION)) {
        return;
    }
    machine::kill_all(index);
    with(|sim| sim.world.machines[index].election = (ELECTION.0 * 3, ELECTION.1 * 3));
    start_later(index, 1.0, 50.0);

    with(|sim| {
        let now = sim.executor.now();
        let at = now + sim.world.ms(1500.0, 3500.0);
        sim.executor.at(at, move || restore_timeouts(index));
        // Force several elections, so that the misconfigured node has a chance to become leader. It can win
        // only if its peers fail to reject its different election timeouts.
        for _ in 0..4 {
            let at = now + sim.world.ms(1150.0, 2200.0);
            sim.executor.at(at, || {
                let leader = with(|sim| sim.world.machines.iter().position(machine::Machine::leads));
                if let Some(leader) = leader {
                    step_down(leader);
                }
            });
        }
    });
    cut_off_once_it_holds(index);
}

/// Waits until the node with overlong election timeouts holds the VIP, then isolates it. Its lease is also
/// overlong, so its peers could elect a second holder before that lease expires.
fn cut_off_once_it_holds(index: usize) {
    with(|sim| {
        if sim.world.faults_ended || sim.world.machines[index].election == ELECTION {
            return;
        }
        if sim.holds(index) {
            sim.isolate(index, 700.0, 1000.0);
            return;
        }
        let at = sim.executor.now() + 20 * MS;
        sim.executor.at(at, move || cut_off_once_it_holds(index));
    });
}

pub(super) fn restore_timeouts(index: usize) {
    if with(|sim| sim.world.machines[index].election != ELECTION) {
        machine::kill_all(index);
        with(|sim| sim.world.machines[index].election = ELECTION);
        start_later(index, 1.0, 20.0);
    }
}

impl Sim {
    /// Requests the removal of machine `index`, and shuts it down if that succeeds.
    pub(in crate::sim) fn request_removal(&mut self, leader: usize, index: usize) {
        let (answer, done) = tokio::sync::oneshot::channel();
        self.send_command(leader, DriverCommand::Remove(self.world.machines[index].id(), answer));
        let work = async move {
            if matches!(done.await, Ok(Ok(()))) {
                with(|sim| {
                    sim.record_fault(index, "node removed", None);
                    sim.world.removed.push(index);
                    sim.world.machines[index].outside = true;
                    let now = sim.executor.now();
                    sim.executor.at(now, move || machine::kill(index));
                });
            }
        };
        if let Some(process) = self.world.machines[leader].process {
            self.executor.spawn(process, Box::pin(work));
        }
    }

    pub(in crate::sim) fn send_command(&mut self, index: usize, command: DriverCommand) {
        if let Some(commands) = &self.world.machines[index].commands {
            // A stopped or overloaded node loses the command, as a real one does.
            let _ = commands.try_send(command);
        }
    }
}
