//! Invariant I8: no connection is reset unless another node took its VIP or the documented wait ran out.

use super::executor::Time;
use super::with;
use crate::runtime::{now, since};
use lb_vip::MAX_PAUSE;
use lb_wire::lease::ListenLease;
use std::time::Instant;

/// Observer of one process's listen lease. The proxy resets its connections exactly when a term of that lease ends.
#[derive(Debug)]
pub(super) struct Connections {
    machine: usize,
    lease: ListenLease,
    term: Option<u64>,
    /// Start of the event loop's current step, in simulation time and on the machine's clock.
    step: Option<(Time, Instant)>,
    acquired: Time,
    released: Option<Instant>,
}

impl Connections {
    pub(super) fn new(machine: usize, lease: ListenLease) -> Self {
        Self { machine, lease, term: None, step: None, acquired: 0, released: None }
    }

    pub(super) fn begin_step(&mut self) {
        self.step = Some((with(|sim| sim.executor.now()), now()));
    }

    pub(super) fn record_acquisition(&mut self) {
        self.acquired = self.step.map_or(0, |(time, _)| time);
        self.released = None;
        if self.term.is_some() {
            with(|sim| sim.world.coverage.count("connections resumed"));
        }
    }

    pub(super) fn record_release(&mut self) {
        self.released = self.released.or(self.step.map(|(_, instant)| instant));
    }

    /// Checks the reason for any reset since the last call. A process that has lost its agent must exit anyway.
    pub(super) fn check(&mut self, has_agent: bool) {
        let before = std::mem::replace(&mut self.term, self.lease.current_term());
        let has_waited = self.released.is_some_and(|released| since(released) >= MAX_PAUSE);
        if before.is_none() || before == self.term || has_waited || !has_agent {
            return;
        }
        with(|sim| {
            let mut machines = sim.world.machines.iter().enumerate();
            if machines.any(|(index, other)| index != self.machine && other.last_renewal >= self.acquired) {
                sim.world.coverage.count("connections reset after a takeover");
            } else if !sim.world.machines[self.machine].stopping {
                sim.record_violation(format!(
                    "I8: {} resets its connections without a takeover",
                    self.machine
                ));
            }
        });
    }
}
