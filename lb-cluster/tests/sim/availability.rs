//! Simulation phase that checks that the cluster keeps serving the VIP while faults persist. The faults in
//! this phase accumulate, and each lasts until the simulation repairs it.

use super::disk::FlushLatency;
use super::executor::Time;
use super::faults::lasting;
use super::scenario::run_until;
use super::world::MS;
use super::{Sim, with};

/// Number of events per simulation run, each of which injects a lasting fault or repairs one.
const EVENTS: usize = 5;
/// Longest time for which the VIP may go unserved while some node is able to serve it. It covers a
/// restarted node's wait for old leases to expire, and several elections.
const MAX_OUTAGE: Time = 2500 * MS;
/// Replaces `MAX_OUTAGE` once a node has been put into maintenance. It is longer because such a node delays
/// acquiring the VIP, to give other nodes the chance to acquire it first.
const MAX_MAINTENANCE_OUTAGE: Time = 6000 * MS;
/// Additional time once the disks are slow. It covers the writes of an election and of a leadership transfer.
const SLOW_DISK_TIME: Time = 4000 * MS;
/// Time for which the VIP must be served before the next fault or repair is simulated. It is long enough
/// for a stalled disk or a failing script to trigger a VIP handover first.
const STABLE_TIME: Time = 1700 * MS;
/// If a fault costs the VIP holder its quorum, its lease expires within this time.
const LEASE_END: Time = 400 * MS;
/// Time for which a handover on slow disks can go ahead after a fault that the test of the disks has missed: a disk may
/// store the test's entry and then stall, while the successor is still writing. No node can notice a stall before its
/// next write. A handover that the stall itself causes begins later, because lb detects a stall only after this time.
const DISK_TEST_TIME: Time = 1000 * MS;
const SAMPLE_INTERVAL: Time = 10 * MS;

/// The availability of the VIP since the latest fault.
struct Observation {
    began: Time,
    last_served: Time,
    last_unserved: Time,
    /// Whether a holder is expected to keep its lease, so that no election is needed.
    has_lease: bool,
    /// Whether a handover on slow disks could have passed its test before the fault.
    could_hand_over: bool,
}

impl Observation {
    /// Starts the observation of the fault that `inject` causes. `inject` returns whether the fault may end the lease.
    fn start(inject: impl FnOnce() -> bool) -> Self {
        let was_served = with(|sim| sim.is_served());
        let could_hand_over = with(|sim| sim.world.has_slow_disks && sim.can_elect());
        let breaks_quorum = inject();
        let began = with(|sim| sim.executor.now());

        // Expect the VIP holder to keep serving, unless the fault breaks its quorum or disables the holder
        // itself. A stalled disk does neither, because renewing a lease writes nothing to disk.
        let has_lease = was_served && !breaks_quorum;
        Self { began, last_served: began, last_unserved: began, has_lease, could_hand_over }
    }

    /// Runs the simulation until the cluster is stable. Returns false after a violation.
    fn finish(mut self) -> bool {
        loop {
            run_until(with(|sim| sim.executor.now()) + SAMPLE_INTERVAL);
            let is_over = with(|sim| self.sample(sim));
            if with(|sim| sim.world.violation.is_some()) {
                return false;
            }
            if is_over {
                return true;
            }
        }
    }

    /// Checks the current state. Returns true once the cluster is stable enough for the next fault.
    fn sample(&mut self, sim: &mut Sim) -> bool {
        let now = sim.executor.now();
        if sim.is_served() {
            self.last_served = now;
            let has_just_recovered =
                self.last_unserved > self.began && self.last_unserved + SAMPLE_INTERVAL >= now;
            if has_just_recovered && sim.can_elect() {
                sim.world.coverage.count("failover during a lasting fault");
            }
            sim.record_voters();
            self.has_lease |= now >= self.began + LEASE_END;
        } else {
            self.last_unserved = now;
            if self.could_hand_over && now < self.began + DISK_TEST_TIME && sim.has_unexpired_lease() {
                self.has_lease = false;
            }
        }
        if !self.has_lease && !sim.can_elect() {
            return now >= self.began + STABLE_TIME;
        }

        let mut limit = if sim.world.used_maintenance { MAX_MAINTENANCE_OUTAGE } else { MAX_OUTAGE };
        if sim.world.has_slow_disks {
            limit += SLOW_DISK_TIME;
        }
        if now > self.last_served + limit || now > self.began + 4 * MAX_MAINTENANCE_OUTAGE {
            let outage = (now - self.last_served) / MS;
            sim.record_violation(format!(
                "availability: no stable holder, and none for {outage} ms, although a node could serve"
            ));
        }

        let is_outdated = sim.serves_old_files_needlessly();
        if is_outdated && now > self.began + 2 * limit + STABLE_TIME {
            sim.record_violation("I9: an outdated node serves, although a current one could".to_owned());
        }
        now >= self.last_unserved + STABLE_TIME && !is_outdated
    }
}

/// Injects lasting faults one by one, and checks after each that the VIP is served if it can be.
pub(super) fn check_during_faults() {
    with(Sim::record_voters);
    for _ in 0..EVENTS {
        if !Observation::start(lasting::inject).finish() {
            return;
        }
    }
}

impl Sim {
    fn is_served(&self) -> bool {
        !self.world.serving_machines(self.executor.now()).is_empty()
    }

    /// Returns whether a node has obtained a lease that has yet to expire. If no node serves, it has released the VIP.
    fn has_unexpired_lease(&self) -> bool {
        let now = self.executor.now();
        let mut machines = self.world.machines.iter();
        machines.any(|machine| machine.granted.is_some_and(|until| machine.clock.at(now) < until))
    }

    /// Returns whether the holder has old files, while a node with current ones could be elected.
    fn serves_old_files_needlessly(&self) -> bool {
        let machines = &self.world.machines;
        let could_serve = |machine: &super::machine::Machine| {
            self.world.voters.contains(&machine.id())
                && machine.process.is_some()
                && machine.kernel.carrier
                && machine.disk.latency != FlushLatency::Stuck
                && !(machine.member.witness || machine.is_isolated || machine.certificate_expired)
                && !machine.has_old_files
        };
        let holders = self.world.serving_machines(self.executor.now());
        holders.iter().any(|holder| machines[*holder].has_old_files)
            && !(self.world.is_pair || self.world.used_maintenance)
            && self.can_elect()
            && machines.iter().any(could_serve)
    }

    /// Copies the set of voters from the leader, because an earlier membership change may or may not have
    /// been committed.
    fn record_voters(&mut self) {
        let leaders = self.world.machines.iter().filter(|machine| machine.leads());
        if let Some(status) = leaders.filter_map(|machine| machine.status()).max_by_key(|status| status.term)
        {
            self.world.voters = status.seats.iter().filter(|seat| seat.voter).map(|seat| seat.node).collect();
        }
    }

    /// Returns whether the cluster should be able to elect a VIP holder. That needs a majority of voters that
    /// are connected and have working disks, one of which can serve the VIP. In a disconnected two-node
    /// cluster, one node that can serve the VIP is enough.
    fn can_elect(&self) -> bool {
        let members = self.world.machines.iter().filter(|machine| self.world.voters.contains(&machine.id()));
        let running = members.filter(|machine| machine.process.is_some());
        let can_serve = |machine: &super::machine::Machine| !machine.member.witness && machine.kernel.carrier;
        let connected =
            running.clone().filter(|machine| !machine.is_isolated && !machine.certificate_expired);
        if self.world.is_pair && connected.clone().count() < 2 {
            return running.clone().any(can_serve);
        }
        let voting = connected.filter(|machine| machine.disk.latency != FlushLatency::Stuck);
        voting.clone().count() * 2 > self.world.voters.len() && voting.clone().any(can_serve)
    }
}

mod tests {
    use super::*;
    use crate::control::DriverCommand;
    use crate::raft::Role;
    use crate::sim::scenario::simulate_script;
    use crate::sim::tests::env_number;
    use crate::sim::{machine, operator};

    fn run_for(time: Time) {
        run_until(with(|sim| sim.executor.now()) + time);
    }

    /// Waits for the first holder, and then gives each disk the latency, in milliseconds, that `latency` returns for its
    /// distance from the holder. Returns the holder.
    fn start_on_slow_disks(latency: impl Fn(&mut Sim, usize) -> Time) -> usize {
        run_for(3000 * MS);
        with(|sim| {
            let holder = sim.world.serving_machines(sim.executor.now())[0];
            let count = sim.world.machines.len();
            for distance in 0..count {
                let time = latency(sim, distance) * MS;
                sim.world.machines[(holder + distance) % count].disk.latency = FlushLatency::Slow(time);
            }
            sim.world.has_slow_disks = true;
            sim.record_voters();
            holder
        })
    }

    fn stall_disks(machines: impl IntoIterator<Item = usize>) {
        for machine in machines {
            with(|sim| sim.world.machines[machine % 3].disk.latency = FlushLatency::Stuck);
        }
    }

    /// Two fast disks store the entry that tests them, and stall while the successor is still writing it.
    #[test]
    #[ignore = "runs with ./tests/run --all"]
    fn check_allows_a_handover_that_no_write_could_have_stopped() {
        simulate_script(1, || {
            let holder = start_on_slow_disks(|_, distance| if distance == 1 { 400 } else { 50 });
            with(|sim| sim.world.machines[(holder + 2) % 3].script_fails = true);
            run_for(2000 * MS);
            with(|sim| sim.send_command(holder, DriverCommand::StepDown));
            run_for(250 * MS);

            let observation = Observation::start(|| {
                let is_idle = |machine: usize| with(|sim| sim.world.machines[machine % 3].disk.is_idle());
                assert!(is_idle(holder) && is_idle(holder + 2) && with(|sim| sim.is_served()));
                stall_disks([holder, holder + 2]);
                false
            });
            assert!(observation.finish());
            assert!(!with(|sim| sim.is_served()), "the holder releases the VIP");
        });
    }

    #[test]
    #[ignore = "runs with ./tests/run --all"]
    fn holder_keeps_the_vip_if_the_disks_stall_while_it_waits_for_the_relay() {
        simulate_script(1, || {
            run_for(3000 * MS);
            let holder = with(|sim| sim.world.serving_machines(sim.executor.now())[0]);
            with(|sim| {
                let until = sim.executor.now() + 1500 * MS;
                for follower in [(holder + 1) % 3, (holder + 2) % 3] {
                    sim.world.machines[follower].agent.paused_until = until;
                }
                sim.send_command(holder, DriverCommand::StepDown);
            });
            run_for(500 * MS);
            stall_disks(0..3);

            run_for(4000 * MS);
            assert!(with(|sim| sim.is_served()));
        });
    }

    /// Runs `LB_SIM_COUNT` seeds (default 1), starting at `LB_SIM_SEED`.
    #[test]
    #[ignore = "runs with ./tests/run --all"]
    fn outdated_leader_on_slow_disks_hands_over_in_time() {
        let first = env_number("LB_SIM_SEED").unwrap_or(1);
        for seed in first..first + env_number("LB_SIM_COUNT").unwrap_or(1) {
            simulate_script(seed, || {
                let holder = start_on_slow_disks(|sim, _| sim.world.random.u64(250..=400));
                let observation = Observation::start(|| {
                    machine::kill_all(holder);
                    true
                });

                // An outdated node campaigns last, so it wins only rarely. Outdate the winner instead.
                let has_won =
                    |machine: &machine::Machine| machine.status().is_some_and(|it| it.role == Role::Leader);
                for _ in 0..MAX_OUTAGE / SAMPLE_INTERVAL {
                    run_for(SAMPLE_INTERVAL);
                    if let Some(winner) = with(|sim| sim.world.machines.iter().position(has_won)) {
                        with(|sim| sim.world.machines[winner].has_old_files = true);
                        break;
                    }
                }
                observation.finish();
            });
        }
    }

    /// The successor must store the whole log before it can be elected, and the holder can serve meanwhile.
    #[test]
    #[ignore = "runs with ./tests/run --all"]
    fn holder_serves_while_its_successor_stores_a_burst_of_changes() {
        simulate_script(1, || {
            run_for(3000 * MS);
            let holder = with(|sim| sim.world.serving_machines(sim.executor.now())[0]);
            with(|sim| {
                for machine in &mut sim.world.machines {
                    machine.disk.latency = FlushLatency::Slow(300 * MS);
                }
                sim.send_command(holder, DriverCommand::StepDown);
            });
            run_for(100 * MS);
            for _ in 0..100 {
                operator::propose();
            }

            let mut outage = 0;
            for _ in 0..1200 {
                run_for(SAMPLE_INTERVAL);
                if !with(|sim| sim.is_served()) {
                    outage += SAMPLE_INTERVAL;
                }
            }
            assert!(outage < MAX_OUTAGE, "{} simulated ms", outage / MS);
            assert_ne!(with(|sim| sim.world.serving_machines(sim.executor.now())), [holder]);
        });
    }

    #[test]
    #[ignore = "runs with ./tests/run --all"]
    fn transfer_to_a_slow_successor_ends_when_it_dies() {
        simulate_script(1, || {
            run_for(3000 * MS);
            let holder = with(|sim| sim.world.serving_machines(sim.executor.now())[0]);
            let successor = (holder + 1) % 3;
            with(|sim| {
                sim.world.machines[successor].disk.latency = FlushLatency::Slow(600 * MS);
                sim.world.machines[(holder + 2) % 3].script_fails = true;
            });
            for _ in 0..8 {
                operator::propose();
                run_for(700 * MS);
            }

            with(|sim| sim.send_command(holder, DriverCommand::StepDown));
            for _ in 0..500 {
                run_for(SAMPLE_INTERVAL);
                if !with(|sim| sim.is_served()) {
                    break;
                }
            }
            assert!(!with(|sim| sim.is_served()), "the holder releases the VIP");

            machine::kill_all(successor);
            run_for(1200 * MS);
            assert!(with(|sim| sim.is_served()));
        });
    }

    /// A successor's first relay after a boot makes the kernel load modules, which blocks its VIP agent.
    #[test]
    #[ignore = "runs with ./tests/run --all"]
    fn holder_serves_until_its_successor_has_started_the_relay() {
        for stall in [200 * MS, 900 * MS, 4000 * MS] {
            simulate_script(1, || {
                run_for(3000 * MS);
                let holder = with(|sim| sim.world.serving_machines(sim.executor.now())[0]);
                with(|sim| {
                    let until = sim.executor.now() + stall;
                    for follower in [(holder + 1) % 3, (holder + 2) % 3] {
                        sim.world.machines[follower].agent.paused_until = until;
                    }
                    sim.send_command(holder, DriverCommand::StepDown);
                });

                let mut outage = 0;
                for _ in 0..800 {
                    run_for(SAMPLE_INTERVAL);
                    if !with(|sim| sim.is_served()) {
                        outage += SAMPLE_INTERVAL;
                    }
                }
                assert!(outage <= 50 * MS, "{} simulated ms after a stall of {}", outage / MS, stall / MS);
                assert_ne!(with(|sim| sim.world.serving_machines(sim.executor.now())), [holder]);
            });
        }
    }

    /// A holder with a stalled disk cannot vote, so its successor needs the vote of the third node.
    #[test]
    #[ignore = "runs with ./tests/run --all"]
    fn stalled_holder_keeps_the_vip_if_a_voter_dies_during_the_disk_test() {
        simulate_script(1, || {
            run_for(3000 * MS);
            let holder = with(|sim| sim.world.serving_machines(sim.executor.now())[0]);
            let voter = (holder + 2) % 3;
            with(|sim| sim.world.machines[voter].script_fails = true);
            run_for(5000 * MS);

            with(|sim| {
                sim.world.machines[holder].disk.latency = FlushLatency::Stuck;
                sim.world.machines[(holder + 1) % 3].disk.latency = FlushLatency::Slow(600 * MS);
                sim.send_command(holder, DriverCommand::StepDown);
            });
            run_for(150 * MS);
            machine::kill_all(voter);

            run_for(5000 * MS);
            assert!(with(|sim| sim.is_served()));
        });
    }

    #[test]
    #[ignore = "runs with ./tests/run --all"]
    fn stalled_follower_that_needs_a_snapshot_still_renews_the_lease() {
        simulate_script(1, || {
            run_for(3000 * MS);
            let holder = with(|sim| sim.world.serving_machines(sim.executor.now())[0]);
            with(|sim| sim.world.machines[(holder + 1) % 3].disk.latency = FlushLatency::Stuck);
            for _ in 0..30 {
                operator::propose();
                run_for(150 * MS);
            }

            machine::kill_all((holder + 2) % 3);
            run_for(1000 * MS);
            assert!(with(|sim| sim.is_served()));
        });
    }
}
