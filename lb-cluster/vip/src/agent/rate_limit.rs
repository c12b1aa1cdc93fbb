//! Limits the rate of VIP announcements. All VIPs are always announced together, as one round.

use crate::Moment;
use std::time::Duration;

/// Number of rounds that may be sent back to back.
const BURST: u32 = 3;
/// Interval between later rounds, per frame of a round.
const FRAME_INTERVAL: Duration = Duration::from_millis(25);
const MAX_ROUND_INTERVAL: Duration = Duration::from_millis(500);

/// Token bucket for rounds of announcements.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RateLimiter {
    /// Time at which the bucket is full again.
    full_at: Moment,
    interval: Duration,
}

impl RateLimiter {
    /// Counts a round of `frames` frames.
    pub(super) fn record(&mut self, now: Moment, frames: usize) {
        self.interval = (FRAME_INTERVAL * u32::try_from(frames).unwrap_or(u32::MAX)).min(MAX_ROUND_INTERVAL);
        self.full_at = self.full_at.max(now) + self.interval;
    }

    /// Returns the earliest time of the next round.
    pub(super) fn next(&self) -> Moment {
        self.full_at.saturating_sub(self.interval * (BURST - 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_after_the_burst_are_spaced_by_their_size() {
        for (frames, expected) in [(2, [0, 0, 0, 50, 100]), (2000, [0, 0, 0, 500, 1000])] {
            let mut pace = RateLimiter::default();
            let start = Duration::from_secs(5);
            for delay in expected {
                let now = pace.next().max(start);
                assert_eq!((now - start).as_millis(), delay);
                pace.record(now, frames);
            }
        }
    }
}
