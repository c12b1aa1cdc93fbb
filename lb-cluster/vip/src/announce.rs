//! Schedule of VIP announcements: a burst after a move, then exponential backoff that never stops.
//! A neighbour that missed the move thus recovers eventually.

use super::Moment;
use lb_wire::backoff::Backoff;
use std::time::Duration;

/// Number of announcements in a burst.
const BURST_LENGTH: u32 = 6;
const BURST_INTERVAL: Duration = Duration::from_millis(50);
/// Interval between VIP announcements right after a burst. It doubles after each announcement, up to a
/// maximum.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
/// Minimum interval between announcements, even if bursts are restarted continuously.
const MIN_INTERVAL: Duration = Duration::from_millis(20);

/// Schedule of gratuitous ARP and neighbour advertisements for the VIPs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Announcer {
    sent: u32,
    last: Option<Moment>,
}

impl Announcer {
    /// Restarts the initial burst of gratuitous ARP and neighbour advertisements. Called after the VIPs
    /// were acquired, a link or cluster member recovered, or another host claimed a VIP.
    pub fn burst(&mut self) {
        self.sent = 0;
    }

    /// Returns whether an announcement is due, and if so records it as sent.
    pub(crate) fn due(&mut self, now: Moment) -> bool {
        let due = self.last.is_none_or(|last| now >= last + self.pause());
        if due {
            self.sent = self.sent.saturating_add(1);
            self.last = Some(now);
        }
        due
    }

    fn pause(&self) -> Duration {
        match self.sent.checked_sub(BURST_LENGTH) {
            None if self.sent == 0 => MIN_INTERVAL,
            None => BURST_INTERVAL,
            Some(slow) => BACKOFF.nth(slow),
        }
    }
}
