//! Invariant I7: the replicated stick tables behave like the table of one HAProxy.
//!
//! Clients count, write and clear keys on random nodes ([`replica`]), while the wall clocks differ by hours and jump.
//! Every few milliseconds, each node's values are checked against a [`reference`]:
//!
//! - A node never reads more than was counted. A client that uses one node reads exactly what it would in one HAProxy.
//! - A node never loses a count or a rate that it has read, and never returns to an older write or a cleared key.
//! - A write wins over every write that its node had read. Among nodes that have been in contact, it also wins over
//!   every write that is clearly earlier.
//! - A count survives a write only if its node has counted well after that write, and then it must ([`quota`]).
//! - A key expires neither early nor late.
//!
//! After the random faults, and after each fault of [`phases`], all nodes must agree within seconds.
//!
//! Three losses are allowed: what only dead processes had, what a restarted process counts before it is in sync, and
//! what a node counts before or just after another node's write of the counter.

mod phases;
mod quota;
mod reference;
mod replica;

use super::executor::{self, Time};
use super::machine::Machine;
use super::world::MS;
use super::{Sim, base, with};
use crate::replication::tables::TableReplicator;
pub(super) use phases::check;
pub(super) use replica::Replica;
use replica::{KEY_COUNT, KEYS, Operation, References};
use std::collections::BTreeSet;
use std::ops::Range;

/// Offsets of the wall clocks in seconds, which span a day.
const WALL_CLOCKS: Range<u64> = 1_700_000_000..1_700_086_400;
/// Maximum difference between the clocks that stamp writes, while their nodes are in contact.
const MAX_STAMP_SKEW: Time = 300 * MS;

/// State of the clients, and the references for their keys.
pub(super) struct Workload {
    random: fastrand::Rng,
    references: References,
    /// Time at which the clients stop. The checks continue.
    active_until: Time,
    /// The machine that gets all requests, if there is one.
    target: Option<usize>,
    /// Time at which all nodes last agreed, unless a process has started since.
    agreed_at: Option<Time>,
    /// The machines that have had a process.
    started: BTreeSet<usize>,
}

#[derive(Clone, Copy, Debug)]
enum Request {
    /// An operation on the key with this index in `KEYS`.
    Shared(usize, Operation),
    Burst(u8),
    Open,
    Close,
    Expiring,
}

impl Workload {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            random: fastrand::Rng::with_seed(seed ^ 0x7ab1e),
            references: References::default(),
            active_until: 0,
            target: None,
            agreed_at: None,
            started: BTreeSet::new(),
        }
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> Option<T> {
        self.random.choice(items).copied()
    }

    fn next_request(&mut self) -> Request {
        let index = self.random.usize(..KEY_COUNT + 3);
        match index.checked_sub(KEY_COUNT) {
            None => Request::Shared(index, self.pick(KEYS[index].operations).unwrap()),
            Some(0) => Request::Burst(self.random.u8(1..40)),
            Some(1) => self.pick(&[Request::Open, Request::Open, Request::Close]).unwrap(),
            Some(_) => Request::Expiring,
        }
    }

    /// Returns the time before which all writes must lose against a write at `now`. Without contact, the clocks drift
    /// apart by up to 9 %. A new process may bring any time.
    fn horizon(&self, now: Time) -> Time {
        self.agreed_at.map_or(0, |agreed_at| now.saturating_sub(MAX_STAMP_SKEW + (now - agreed_at) / 10))
    }
}

/// Creates the tables of a starting process, if the run has any, and returns their replicator.
pub(super) fn start(index: usize, process: usize) -> TableReplicator {
    let machine = with(|sim| {
        let this = &mut sim.world.machines[index];
        if !sim.world.options.check_tables || this.member.witness {
            return None;
        }
        let workload = &mut sim.world.tables;
        workload.agreed_at = None;
        let is_first = workload.started.insert(index);
        if is_first {
            this.wall = workload.random.u64(WALL_CLOCKS);
        }
        Some(is_first)
    });
    let Some(is_first) = machine else { return TableReplicator::default() };

    executor::run_as(process, || {
        let tables = replica::new_tables();
        let replica = Replica::new(&tables, index, process, is_first);
        with(|sim| sim.world.machines[index].tables = Some(replica));
        TableReplicator::of(tables)
    })
}

/// Starts the checks, and lets the clients send requests until the time `until`.
pub(super) fn run_workload(until: Time) {
    with(|sim| sim.world.tables.active_until = until);
    tick();
}

fn tick() {
    with(|sim| {
        sim.check_replicas();
        let now = sim.executor.now();
        if now < sim.world.tables.active_until {
            sim.send_table_request();
        }

        let random = &mut sim.world.tables.random;
        if random.u8(..50) == 0 {
            let index = random.usize(..sim.world.machines.len());
            sim.world.machines[index].wall = random.u64(WALL_CLOCKS);
        }
        let at = now + random.u64(MS / 10..30 * MS);
        sim.executor.at(at, tick);
    });
}

impl Sim {
    /// Returns the machines whose process has tables.
    fn replicas(&self) -> Vec<usize> {
        (0..self.world.machines.len()).filter(|index| self.world.machines[*index].tables.is_some()).collect()
    }

    /// Calls `work` with the tables of a machine at that machine's time, and traces the values that have changed.
    fn with_replica<T>(&mut self, index: usize, work: impl FnOnce(&mut Replica, &mut References) -> T) -> T {
        let Machine { tables, clock, .. } = &mut self.world.machines[index];
        let replica = tables.as_mut().unwrap();
        let references = &mut self.world.tables.references;
        let before = replica.values();
        let now = base() + clock.at(self.executor.now());
        let output = lb_wire::clock::step_at(now, || work(replica, references));

        for (key, value) in replica.values().into_iter().enumerate() {
            if value != before[key] {
                self.trace(|| format!("{index} reads '{}' as {value:?}", KEYS[key].name));
            }
        }
        output
    }

    fn judge_replica(&mut self, index: usize, result: Result<(), String>) {
        if let Err(deviation) = result {
            self.record_violation(format!("I7: {index} {deviation}"));
        }
    }

    fn check_replicas(&mut self) {
        for index in self.replicas() {
            let result = self.with_replica(index, |replica, references| {
                replica.check_keys(references)?;
                replica.check_own_state()
            });
            self.judge_replica(index, result);
        }
    }

    /// Sends a random request to a node. The node's values must just have been checked.
    fn send_table_request(&mut self) {
        let replicas = self.replicas();
        let workload = &mut self.world.tables;
        let Some(index) = workload.target.or_else(|| workload.pick(&replicas)) else { return };
        let process = self.world.machines[index].process;
        if !process.is_some_and(|process| self.executor.can_run(process)) {
            return;
        }

        let now = self.executor.now();
        let horizon = workload.horizon(now);
        let request = workload.next_request();
        let is_write = matches!(request, Request::Shared(_, Operation::Set | Operation::Clear));
        if is_write && self.world.machines[index].is_isolated {
            self.world.coverage.count("table written behind a cut");
        }
        self.trace(|| format!("{index} gets {request:?}"));

        let result = self.with_replica(index, |replica, references| match request {
            Request::Shared(key, operation) => replica.apply(references, key, operation, now, horizon),
            Request::Burst(requests) => replica.count_burst(requests),
            Request::Open => replica.open_connection(),
            Request::Close => {
                replica.connections.pop();
                Ok(())
            }
            Request::Expiring => {
                replica.use_expiring_key();
                Ok(())
            }
        });
        self.judge_replica(index, result);
    }
}
