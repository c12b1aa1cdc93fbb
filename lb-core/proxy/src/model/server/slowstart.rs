//! Slow start: ramps up the traffic to a server that comes back up (manual 5.2 "slowstart").

use super::{Operational, Server};
use lb_wire::clock;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Number of steps in which the weight ramps up.
pub const STEPS: u32 = 16;

/// Minimum interval between weight updates.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_secs(1);

impl Server {
    /// Returns the elapsed and total slow start time in seconds, or `None` outside slow start.
    fn slow_start_progress(&self) -> Option<(u64, u64)> {
        if Operational::of(self.operational.load(Ordering::Relaxed)) != Operational::Starting {
            return None;
        }
        let whole = u64::try_from(self.config.slowstart?.as_millis()).unwrap_or(u64::MAX).div_ceil(1000);
        let since = clock::since(&self.changed) / 1000;
        (since < whole).then_some((since, whole))
    }

    /// Returns whether the server is in slow start.
    pub fn is_warming(&self) -> bool {
        self.slow_start_progress().is_some()
    }

    /// Returns the current fraction of the server's weight, out of [`STEPS`].
    pub fn slowstart_step(&self) -> u32 {
        let Some((since, whole)) = self.slow_start_progress() else { return STEPS };
        let parts = (u64::from(STEPS) * since + whole) / whole;
        u32::try_from(parts).unwrap_or(STEPS).clamp(1, STEPS)
    }

    /// Returns the milliseconds until the next weight update, or `None` outside slow start.
    pub(crate) fn next_weight_update_in(&self) -> Option<u64> {
        self.slow_start_progress()?;
        let step = self.config.slowstart? / 20;
        u64::try_from(step.max(MIN_UPDATE_INTERVAL).as_millis()).ok()
    }

    /// Scales a connection limit by the slow start progress, to no less than 1.
    pub(super) fn throttled(&self, limit: u32) -> u32 {
        match self.slow_start_progress() {
            Some((since, whole)) if limit > 0 => {
                let part = u64::from(limit) * (100 * since / whole) / 100;
                u32::try_from(part).unwrap_or(limit).max(1)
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
