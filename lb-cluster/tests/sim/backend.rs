//! Instrumented VIP backend, which checks invariants and may kill or pause the process between any
//! two operations.

use super::connections::Connections;
use super::executor::Time;
use super::world::MS;
use super::{Sim, base, executor, machine, pause, rule, with};
use crate::raft::Role;
use lb_consensus::raft::Defects;
use lb_vip::kernel::{Connection, VipLocation};
use lb_vip::pair::Prober;
use lb_vip::track::policy::GroupPolicy;
use lb_vip::{DefaultVipBackend, Lease, VipBackend, VipStatus};
use lb_wire::lease::ListenLease;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// A fault that hits a process between two backend operations.
enum Interruption {
    Pause { until: Time },
    Crash,
}

/// One process's VIP backend, wrapped with fault injection and invariant checks.
#[derive(Debug)]
pub(super) struct InstrumentedBackend {
    machine: usize,
    process: usize,
    inner: DefaultVipBackend,
    /// Name of the previous backend operation.
    last: &'static str,
    announced: bool,
    until: Option<Instant>,
    fenced: u64,
    connections: Connections,
}

impl InstrumentedBackend {
    pub(super) fn new(machine: usize, process: usize, inner: DefaultVipBackend, lease: ListenLease) -> Self {
        let connections = Connections::new(machine, lease);
        Self {
            machine,
            process,
            inner,
            last: "nothing",
            announced: false,
            until: None,
            fenced: 0,
            connections,
        }
    }

    /// Decides whether a fault hits the process between the operations `last` and `next`.
    fn draw_interruption(&self, sim: &mut Sim, last: &str, next: &str) -> Option<Interruption> {
        let now = sim.executor.now();
        if sim.world.faults_ended || now < 700 * MS {
            return None;
        }

        // Do not pause if a VIP agent is busy and its packet filter is missing. That agent must react at once, but
        // it may be further up this call stack, where the pause would block it too.
        let blocks_agent = sim
            .world
            .machines
            .iter()
            .any(|machine| machine.kernel.is_unguarded() && machine.agent.is_busy(now));
        let pause_odds = if sim.world.options.disabled_rule.is_some() { 60 } else { 40 };
        if sim.world.one_in(pause_odds) && !blocks_agent {
            sim.world.coverage.count("pause between holder steps");
            let time =
                if sim.world.random.bool() { sim.world.ms(1.0, 60.0) } else { sim.world.ms(60.0, 700.0) };
            sim.trace(|| format!("{} pauses for {} ms between {last} and {next}", self.machine, time / MS));
            return Some(Interruption::Pause { until: now + time });
        }

        // Crash more often right after the VIP packet filter is rebuilt. Rebuilds are rare, so this case would
        // otherwise seldom be tested.
        let crash_odds = if last == "rebuild" && next == "guard" { 4 } else { 30 };
        if !sim.world.one_in(crash_odds) {
            return None;
        }
        let situation = match (last, next) {
            ("rebuild", "guard") => "crash between rebuild and guard",
            ("guard", "address") => "crash between guard and address",
            ("address", "announce") => "crash between address and announce",
            ("announce", _) => "crash after announce",
            ("close", "remove") => "crash between close and remove",
            _ => return None,
        };
        sim.world.coverage.count(situation);
        sim.trace(|| format!("{}: {situation}", self.machine));
        Some(Interruption::Crash)
    }

    /// Fault injection point before each backend operation: may kill or pause the process.
    fn fault_point(&mut self, next: &'static str) {
        let last = std::mem::replace(&mut self.last, next);
        match with(|sim| self.draw_interruption(sim, last, next)) {
            Some(Interruption::Crash) => self.die(),
            Some(Interruption::Pause { until }) => {
                pause(until);
                // If the simulated process was killed while it was paused, unwind its stack now so that it
                // runs no further.
                if !with(|sim| sim.executor.is_alive(self.process)) {
                    executor::die();
                }
            }
            None => {}
        }
    }

    fn release(&mut self, close: fn(&mut DefaultVipBackend)) {
        self.fault_point("close");
        let left = self.until.take().map(|until| until.saturating_duration_since(crate::runtime::now()));
        with(|sim| {
            sim.trace(|| format!("{} releases the VIPs", self.machine));
            let leads = sim.world.machines[self.machine].leads();
            if leads && !sim.world.machines[self.machine].kernel.carrier {
                sim.world.coverage.count("unhealthy holder hands over");
            }
            if leads && left.is_some_and(|left| left.as_millis() < 60) {
                sim.world.coverage.count("transfer racing expiry");
            }
        });

        // Safety rule 6: release the VIPs before transferring leadership.
        close(&mut self.inner);
        self.connections.record_release();
        self.connections.check(self.inner.can_drain());
        self.wake_agent();
        self.announced = false;
    }

    fn die(&self) -> ! {
        let agent_survives = with(|sim| sim.world.random.bool());
        let restart_time = with(|sim| sim.executor.now() + sim.world.ms(5.0, 700.0));
        if agent_survives || with(|sim| sim.world.machines[self.machine].kernel.is_unguarded()) {
            machine::kill(self.machine);
        } else {
            machine::kill_all(self.machine);
        }
        let machine = self.machine;
        with(|sim| sim.executor.at(restart_time, move || machine::start(machine)));
        executor::die();
    }

    fn wake_agent(&self) {
        super::kernel::wake_agent(self.machine);
    }
}

impl VipBackend for InstrumentedBackend {
    fn rebuild_guard(&mut self) {
        self.fault_point("rebuild");
        self.inner.rebuild_guard();
        self.wake_agent();
    }

    fn open_guard(&mut self, until: Instant) {
        self.fault_point("guard");
        with(|sim| sim.check_renewal(self.machine, until, self.until.is_none()));
        if self.until.replace(until).is_none() {
            self.connections.record_acquisition();
        }
        self.inner.open_guard(until);
        self.connections.check(self.inner.can_drain());
        self.wake_agent();
    }

    fn close_guard(&mut self) {
        self.release(VipBackend::close_guard);
        with(|sim| sim.world.connected.take_if(|machine| *machine == self.machine));
    }

    fn pause(&mut self) {
        self.release(VipBackend::pause);
    }

    fn set_farewell(&mut self, farewell: &[u8]) {
        self.inner.set_farewell(farewell);
        self.wake_agent();
    }

    fn add_addresses(&mut self) {
        self.fault_point("address");
        self.inner.add_addresses();
        self.wake_agent();
    }

    fn remove_addresses(&mut self) {
        self.fault_point("remove");
        self.inner.remove_addresses();
        self.wake_agent();
    }

    fn announce(&mut self) {
        self.fault_point("announce");
        // Safety rule 4 requires repeated VIP announcements (gratuitous ARP, neighbour advertisements). If
        // the simulation deliberately disables that rule, only the first announcement is sent.
        let is_repetition = std::mem::replace(&mut self.announced, true);
        if !is_repetition || !super::is_rule_disabled(rule::REPEATED_ANNOUNCEMENTS) {
            self.inner.announce();
            self.wake_agent();
        }
    }

    fn status(&mut self) -> VipStatus {
        self.connections.begin_step();
        let sense = self.inner.status();
        if sense.fenced > self.fenced {
            with(|sim| sim.world.coverage.count("guard set too late"));
        }
        self.fenced = sense.fenced;

        // A node transfers leadership only after the backend confirms that VIP traffic is blocked (safety
        // rule 6). To disable that rule, always confirm immediately.
        let settled = sense.settled || super::is_rule_disabled(rule::RELEASE_BEFORE_TRANSFER);
        let fit = sense.fit && !with(|sim| sim.world.machines[self.machine].script_fails);
        VipStatus { settled, fit, ..sense }
    }

    fn defects(&self) -> Defects {
        let mut defects = self.inner.defects();
        with(|sim| {
            let machine = &sim.world.machines[self.machine];
            defects.is_outdated = machine.has_old_files;
            if machine.script_fails {
                defects.checks += 1;
            }
        });
        defects
    }

    fn is_degraded(&self) -> bool {
        self.inner.is_degraded()
    }

    fn is_starting_relay(&self) -> bool {
        self.inner.is_starting_relay()
    }

    fn prober(&mut self) -> Option<&mut dyn Prober> {
        self.inner.prober()
    }

    fn update_relayed(&mut self, places: &[VipLocation], added: &[Connection], ended: &[Connection]) {
        self.inner.update_relayed(places, added, ended);
        self.wake_agent();
    }

    fn policy(&mut self) -> Option<&mut GroupPolicy> {
        self.inner.policy()
    }

    fn set_sparing(&mut self, is_sparing: bool) {
        self.inner.set_sparing(is_sparing);
        self.wake_agent();
    }

    fn connection_lister(&self) -> Box<dyn FnOnce() -> Vec<Connection> + Send> {
        let mut open = Vec::new();
        if with(|sim| sim.world.connected == Some(self.machine)) {
            open.push(Connection {
                client: ([10, 0, 1, 1], 1024).into(),
                address: ([10, 0, 0, 1], 80).into(),
            });
        }
        Box::new(move || open)
    }

    fn advance_retirement(&mut self, since: Duration) -> bool {
        self.inner.advance_retirement(since)
    }

    fn can_drain(&self) -> bool {
        true
    }

    fn places(&mut self) -> Vec<VipLocation> {
        vec![VipLocation { ip: IpAddr::from([10, 0, 0, 1]), mac: [2; 6] }]
    }

    fn drain(&mut self, until: Instant) {
        self.fault_point("drain");
        if self.until.take().is_some() {
            with(|sim| sim.world.coverage.count("connections drained"));
        }
        self.connections.record_release();
        self.inner.drain(until);
        self.wake_agent();
        self.announced = false;
    }

    fn divert(&mut self) {
        self.inner.divert();
        self.wake_agent();
    }

    fn set_refusing(&mut self, refuses: bool) {
        self.inner.set_refusing(refuses);
    }

    fn start_relay(&mut self, places: &[VipLocation]) {
        self.inner.start_relay(places);
        self.wake_agent();
    }

    fn complete_relay_list(&mut self) {
        self.inner.complete_relay_list();
        self.wake_agent();
    }

    fn stop_relay(&mut self, places: &[VipLocation]) {
        self.inner.stop_relay(places);
        self.wake_agent();
    }
}

impl Sim {
    /// Checks a lease renewal against the invariants. I2: VIP traffic is never allowed beyond the end of
    /// the leader's lease. I3: each new VIP holder has a higher Raft term than the previous one. A witness
    /// never holds VIPs.
    fn check_renewal(&mut self, index: usize, until: Instant, begins: bool) {
        let Some(status) = self.world.machines[index].status() else { return };
        let machine = &mut self.world.machines[index];
        let until = until.saturating_duration_since(base());
        let lease = Lease::new(machine.election.1);
        machine.granted = Some(until);
        machine.last_renewal = self.executor.now();
        let acked = status.quorum_acked.map(|acked| acked.saturating_duration_since(base()));
        let ends = acked.map(|acked| lease.end(acked));
        let witness = machine.member.witness;
        if self.world.is_pair {
            if ends.is_none_or(|ends| until > ends) {
                self.world.coverage.count("pair holds alone");
            }
            return;
        }

        // Report a node that admits VIP traffic beyond its lease. Skip this check if the test has disabled a
        // safety rule, so that the run continues until real harm occurs, such as two VIP holders.
        if self.world.options.disabled_rule.is_none() && ends.is_none_or(|ends| until > ends) {
            self.record_violation(format!(
                "I2: {index} requests the guard until {until:?}, but its lease expires at {ends:?}"
            ));
        }
        if witness {
            self.record_violation(format!("rule 8: witness {index} holds the VIPs"));
        }
        if self.world.machines[index].node.upgrade().is_some_and(|node| node.is_in_joint_consensus()) {
            self.world.coverage.count("joint membership while holding");
        }

        // A process that was paused may ask to serve the VIPs until a time that has already passed. That
        // lets no traffic through, so it does not count as an acquisition.
        let now = self.executor.now();
        let expired = self.world.machines[index].clock.at(now) >= until;
        if !begins || expired || status.role != Role::Leader {
            return;
        }

        self.world.coverage.count("acquisitions");
        self.trace(|| format!("{index} acquires the VIPs in term {}", status.term));
        let last = self.world.acquired.replace((status.term, index));
        if let Some((term, previous_holder)) = last
            && (term > status.term || term == status.term && previous_holder != index)
        {
            self.record_violation(format!(
                "I3: {index} acquires in term {} after {previous_holder} in term {term}",
                status.term
            ));
        }
    }
}
