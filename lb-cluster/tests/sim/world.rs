//! State of the simulated environment, and the invariant checks that run continuously.

use super::Sim;
use super::coverage::Coverage;
use super::executor::{Executor, Time};
use super::history::History;
use super::machine::Machine;
use super::network::Network;
use super::tables::Workload;
use crate::state::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;

/// One millisecond of global simulation time.
pub(super) const MS: Time = 1_000_000;
/// Minimum and maximum election timeout.
pub(super) const ELECTION: (Duration, Duration) = (Duration::from_millis(75), Duration::from_millis(300));
/// Maximum time that a node's VIP packet filter (the guard) may keep passing traffic after its lease has
/// ended.
pub(super) const MAX_GUARD_OVERRUN: Duration = Duration::from_millis(15);

/// Options of one simulation run.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RunOptions {
    /// Seed from which all random choices are derived.
    pub(super) seed: u64,
    /// Number of the safety rule to disable (see the list in `sim`). Tests use it to verify that the
    /// simulation then finds a violation.
    pub(super) disabled_rule: Option<u8>,
    /// Whether to record a trace of all events.
    pub(super) traced: bool,
    /// Whether to skip injected faults that change a machine's wall clock.
    pub(super) fixed_wall_clocks: bool,
    /// Whether to run the linearizability workload.
    pub(super) check_linearizability: bool,
    /// Whether the nodes replicate stick tables, which clients use.
    pub(super) check_tables: bool,
    /// Whether to add a final phase that checks that the VIP is still served while faults remain unrepaired.
    pub(super) check_availability: bool,
    /// The `pause-grace` of all nodes. Unless it is zero, a phase with the availability check pauses the holder.
    pub(super) pause_grace: Duration,
}

/// The simulated machines and network, and the observations used to check invariants.
pub(super) struct World {
    pub(super) options: RunOptions,
    pub(super) random: fastrand::Rng,
    pub(super) machines: Vec<Machine>,
    pub(super) network: Network,
    pub(super) coverage: Coverage,
    /// Whether fault injection has ended.
    pub(super) faults_ended: bool,
    /// Description of the first invariant violation.
    pub(super) violation: Option<String>,
    /// Term and machine of the last VIP acquisition.
    pub(super) acquired: Option<(u64, usize)>,
    /// The machine to which the other hosts on the LAN currently send the VIP's traffic.
    pub(super) neighbour: Option<usize>,
    /// Commit acknowledgement time of each runtime API change that the simulated operator made, by sequence
    /// number.
    pub(super) acknowledged: BTreeMap<u32, Time>,
    pub(super) proposed: u32,
    pub(super) history: History,
    pub(super) tables: Workload,
    /// A new or wiped machine that is waiting to be added to the cluster.
    pub(super) to_admit: Option<usize>,
    /// Machine index for each Raft node ID.
    pub(super) ids: BTreeMap<NodeId, usize>,
    /// Machines that were removed from the cluster.
    pub(super) removed: Vec<usize>,
    /// Number of nodes that the cluster started with.
    pub(super) founders: usize,
    /// Whether this run simulates a two-node cluster with `pair on`, where a node can hold the VIP without a
    /// quorum.
    pub(super) is_pair: bool,
    /// The Raft voters as last reported by a leader. The availability check uses them to decide whether a
    /// quorum is possible.
    pub(super) voters: Vec<NodeId>,
    /// Whether any node has been put into maintenance.
    pub(super) used_maintenance: bool,
    /// Whether the disks have been made slow for good.
    pub(super) has_slow_disks: bool,
    /// The machine that has the connection which `pauses` follows.
    pub(super) connected: Option<usize>,
    pub(super) trace: Vec<String>,
}

impl Sim {
    /// Appends a line to the trace, if tracing is enabled.
    pub(super) fn trace(&mut self, message: impl FnOnce() -> String) {
        if self.world.options.traced {
            let at = self.executor.now();
            let steps = self.executor.steps();
            let line = format!("{:>12.6} {steps:>7} {}", at as f64 / 1e6, message());
            if std::env::var_os("LB_SIM_LIVE").is_some() {
                eprintln!("{line}");
            }
            self.world.trace.push(line);
        }
    }

    /// Records an invariant violation. Only the first becomes the run's result.
    pub(super) fn record_violation(&mut self, message: String) {
        self.trace(|| format!("VIOLATION: {message}"));
        if self.world.violation.is_none() {
            self.world.violation = Some(format!("at {:.3} ms: {message}", self.executor.now() as f64 / 1e6));
        }
    }

    /// Checks the invariant that at most one machine serves the VIP (I1). Called whenever a machine may have
    /// started to serve it.
    pub(super) fn check_single_holder(&mut self) {
        let now = self.executor.now();
        let mut holders = self.world.serving_machines(now);
        holders.retain(|machine| now >= self.world.machines[*machine].kernel.stale_until);
        if holders.len() > 1 {
            let names: Vec<_> =
                holders.iter().map(|machine| &*self.world.machines[*machine].member.name).collect();
            let message = format!("I1: {} serve the VIPs at the same time", names.join(" and "));
            self.record_violation(message);
        }
    }
}

impl World {
    pub(super) fn serving_machines(&self, now: Time) -> Vec<usize> {
        let all = self.machines.iter().enumerate();
        all.filter(|(_, machine)| machine.kernel.serves_vip(now)).map(|(index, _)| index).collect()
    }

    /// Returns a random duration between `min` and `max` milliseconds.
    pub(super) fn ms(&mut self, min: f64, max: f64) -> Time {
        ((min + self.random.f64() * (max - min)) * MS as f64) as Time
    }

    /// Returns `true` with probability `1 / times`.
    pub(super) fn one_in(&mut self, times: u32) -> bool {
        self.random.u32(..times) == 0
    }
}

/// Creates a simulation with no machines yet.
pub(super) fn new_sim(options: RunOptions) -> Sim {
    // The trace shows the terms of the logged events.
    lb_wire::operation::track();
    let random = fastrand::Rng::with_seed(options.seed);
    let world = World {
        options,
        random,
        machines: Vec::new(),
        network: Network::default(),
        coverage: Coverage::default(),
        faults_ended: false,
        violation: None,
        acquired: None,
        neighbour: None,
        acknowledged: BTreeMap::new(),
        proposed: 0,
        history: History::default(),
        tables: Workload::new(options.seed),
        to_admit: None,
        ids: BTreeMap::new(),
        removed: Vec::new(),
        founders: 0,
        is_pair: false,
        voters: Vec::new(),
        used_maintenance: false,
        has_slow_disks: false,
        connected: None,
        trace: Vec::new(),
    };
    Sim { executor: Executor::new(options.seed), world }
}
