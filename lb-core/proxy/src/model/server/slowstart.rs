//! Slow start: ramps up the traffic to a server that comes back up (manual 5.2 "slowstart").

use super::{Operational, Server};
use lb_wire::clock;
use std::sync::atomic::Ordering;

/// Number of steps in which the weight ramps up.
pub(crate) const STEPS: u32 = 16;

/// The progress of a slow start, in seconds.
struct Progress {
    elapsed: u64,
    total: u64,
}

impl Server {
    /// Returns `None` outside slow start.
    fn slow_start_progress(&self) -> Option<Progress> {
        if Operational::of(self.operational.load(Ordering::Relaxed)) != Operational::Starting {
            return None;
        }
        let total = u64::try_from(self.config.slowstart?.as_millis()).unwrap_or(u64::MAX).div_ceil(1000);
        let elapsed = clock::since(&self.changed) / 1000;
        (elapsed < total).then_some(Progress { elapsed, total })
    }

    /// Returns whether the server is in slow start.
    pub(super) fn is_warming(&self) -> bool {
        self.slow_start_progress().is_some()
    }

    /// Returns the current fraction of the server's weight, out of [`STEPS`].
    pub(crate) fn slowstart_step(&self) -> u32 {
        let Some(Progress { elapsed, total }) = self.slow_start_progress() else { return STEPS };
        let step = (u64::from(STEPS) * elapsed + total) / total;
        u32::try_from(step).unwrap_or(STEPS).clamp(1, STEPS)
    }

    /// Returns whether a slow start has run its time, but has not been ended by [`Server::advance_slow_start`] yet.
    pub(super) fn is_slow_start_overdue(&self) -> bool {
        Operational::of(self.operational.load(Ordering::Relaxed)) == Operational::Starting
            && !self.is_warming()
    }

    /// Scales a connection limit by the slow start progress, to no less than 1.
    pub(super) fn throttled(&self, limit: u32) -> u32 {
        match self.slow_start_progress() {
            Some(Progress { elapsed, total }) if limit > 0 => {
                let scaled = u64::from(limit) * (100 * elapsed / total) / 100;
                u32::try_from(scaled).unwrap_or(limit).max(1)
            }
            _ => limit,
        }
    }

    /// Returns the current percentage of the server's weight during slow start (`throttle`).
    pub fn throttle(&self) -> Option<u32> {
        if !self.is_warming() || self.draining() {
            return None;
        }
        let weight = self.weight.load(Ordering::Relaxed);
        Some((100 * weight * self.slowstart_step() + STEPS - 1) / (STEPS * weight.max(1)))
    }
}
