//! A server's state under `outlier-ejection`. lb-outlier makes the decisions.
//!
//! Ejection is separate from the operational state, so check results do not end it, and it reaches neither
//! tracking servers, other nodes nor state files.

use super::events::{Event, publish};
use super::{Cause, Operational, Server};
use crate::model::check::{Announcer, Moved};
use lb_wire::clock;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};

/// A snapshot of a server's ejections. It is part of the state that a new worker inherits.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Ejection {
    pub is_active: bool,
    /// Time since the last ejection began or, if it is over, ended.
    pub age_millis: u64,
    /// Number of ejections in close succession, which determines their length.
    pub streak: u32,
    pub total: u32,
}

impl Ejection {
    /// Keeps only the statistics.
    pub(super) fn cleared(self) -> Self {
        Self { total: self.total, ..Self::default() }
    }
}

#[derive(Debug, Default)]
pub(super) struct EjectionCell {
    is_active: AtomicBool,
    changed: AtomicU64,
    streak: AtomicU32,
    total: AtomicU32,
}

impl EjectionCell {
    pub(super) fn store(&self, ejection: Ejection) {
        self.changed.store(clock::ago(ejection.age_millis), Relaxed);
        self.streak.store(ejection.streak, Relaxed);
        self.total.store(ejection.total, Relaxed);
        self.is_active.store(ejection.is_active, Relaxed);
    }
}

#[doc(hidden)]
impl Server {
    #[inline]
    pub fn is_ejected(&self) -> bool {
        self.ejection.is_active.load(Relaxed)
    }

    #[cold]
    pub(crate) fn count_other_failure(&self) {
        self.other_failures.fetch_add(1, Relaxed);
    }

    pub fn ejection(&self) -> Ejection {
        Ejection {
            is_active: self.is_ejected(),
            age_millis: clock::since(&self.ejection.changed),
            streak: self.ejection.streak.load(Relaxed),
            total: self.ejection.total.load(Relaxed),
        }
    }

    /// Ejects the server, or returns it through slow start, and logs `reason`. Running sessions continue.
    pub fn set_ejected(self: &Arc<Self>, is_active: bool, streak: u32, reason: &str) {
        let _turning = self.lock_state();
        let (previous, state, announcer) = (self.ejection(), self.state(), self.announcer());
        let before = announcer.as_deref().map_or((0, 0), Announcer::in_use);
        let total = previous.total.saturating_add(u32::from(is_active && !previous.is_active));
        self.ejection.store(Ejection { is_active, age_millis: 0, streak, total });
        if is_active == previous.is_active || state == Operational::Stopped {
            return self.farm.changed();
        }
        let stored = match state {
            Operational::Stopping => state,
            _ if is_active => Operational::Running,
            _ => self.with_slow_start(Operational::Running),
        };
        self.operational.store(stored as u8, Relaxed);
        let requests = self.update_queues();
        let (from, to) =
            if is_active { (state, Operational::Stopped) } else { (Operational::Stopped, stored) };
        let cause = Cause::Reason(reason);
        publish(self, Event::State { from, to, cause: Some(cause), requeued: requests });
        if let Some(announcer) = announcer {
            announcer.log_operational_change(self, false, to, &cause, Moved { requests, before });
        }
    }
}
