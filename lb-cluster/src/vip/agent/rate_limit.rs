//! Limits VIP announcements to fifty frames per second.

use crate::vip::Moment;
use std::time::Duration;

/// Number of frames that may be sent back to back.
const BURST: u32 = 10;
/// Interval between VIP announcement frames once the `BURST` allowance is used up. The two constants
/// together allow at most fifty frames in any second.
const FRAME_INTERVAL: Duration = Duration::from_millis(25);

/// Token bucket for announcement frames.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RateLimiter {
    /// Time at which the bucket is full again.
    full_at: Moment,
}

impl RateLimiter {
    /// Returns whether a VIP announcement frame may be sent now. If so, counts it against the rate limit.
    pub(super) fn take(&mut self, now: Moment) -> bool {
        let may = now >= self.next();
        if may {
            self.full_at = self.full_at.max(now) + FRAME_INTERVAL;
        }
        may
    }

    /// Returns the earliest time at which the next frame may be sent.
    pub(super) fn next(&self) -> Moment {
        self.full_at.saturating_sub(FRAME_INTERVAL * (BURST - 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_most_fifty_frames_per_second() {
        let mut pace = RateLimiter::default();
        let moments = (10_000..20_000).map(Duration::from_millis);
        let sent: Vec<Moment> = moments.filter(|now| pace.take(*now)).collect();
        assert!(sent.windows(51).all(|window| window[50] - window[0] > Duration::from_secs(1)));
        assert!(sent.len() > 390, "{}", sent.len());
    }

    #[test]
    fn burst_is_sent_without_delay() {
        let mut pace = RateLimiter::default();
        let now = Duration::from_secs(5);
        assert_eq!((0..20).filter(|_| pace.take(now)).count(), 10);
        assert_eq!(pace.next(), now + FRAME_INTERVAL);
    }
}
