//! Detects servers that flap between up and down. No I/O.

use crate::state::Ruling;
use std::collections::VecDeque;
use std::time::Duration;

/// A server counts as flapping if it goes up or down this many times within `FLAP_WINDOW_INTERVALS` check
/// intervals.
const FLAP_THRESHOLD: usize = 4;
/// Length of the window in which up/down transitions are counted, in check intervals. A server that is kept
/// down because of flapping must also pass its checks for this long to be marked up again.
const FLAP_WINDOW_INTERVALS: u32 = 10;

/// Times of the recent up/down transitions in one server's cluster-wide health state, used to detect
/// flapping.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FlapDetector {
    up: Option<bool>,
    times: VecDeque<Duration>,
}

impl FlapDetector {
    /// Records the time if `ruling`, the cluster's new decision on the server's health, changes the server
    /// from up to down or back. Ignores `Ruling::Disputed`, which means that the nodes disagree.
    pub(super) fn record(&mut self, ruling: Ruling, now: Duration) {
        let Some(up) = ruling.is_up() else { return };
        let was_up = self.up.unwrap_or(true);
        self.up = Some(up);
        if was_up != up {
            if self.times.len() == FLAP_THRESHOLD {
                self.times.pop_front();
            }
            self.times.push_back(now);
        }
    }

    /// Returns whether the server would count as flapping if the cluster adopted `ruling` as its new up or
    /// down state.
    pub(super) fn would_flap(&self, ruling: Ruling, inter: Duration, now: Duration) -> bool {
        let is_transition = ruling.is_up().is_some_and(|up| self.up.unwrap_or(true) != up);
        let window = inter * FLAP_WINDOW_INTERVALS;
        let recent = self.times.iter().filter(|time| **time + window >= now).count();
        is_transition && recent + 1 >= FLAP_THRESHOLD
    }

    /// Returns whether a server that is kept down because of flapping has passed its checks for long enough
    /// to be marked up again.
    pub(super) fn hold_expired(passing_since: Option<Duration>, inter: Duration, now: Duration) -> bool {
        passing_since.is_some_and(|since| since + inter * FLAP_WINDOW_INTERVALS <= now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTER: Duration = Duration::from_secs(1);

    const fn at(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    #[test]
    fn fourth_transition_in_ten_intervals_is_flapping() {
        let mut detector = FlapDetector::default();
        detector.record(Ruling::Up, at(0));
        detector.record(Ruling::Down, at(1));
        detector.record(Ruling::Disputed, at(2));
        detector.record(Ruling::Down, at(3));
        detector.record(Ruling::Up, at(4));
        assert!(!detector.would_flap(Ruling::Down, INTER, at(5)));
        detector.record(Ruling::Down, at(5));
        assert!(detector.would_flap(Ruling::Up, INTER, at(6)));
        assert!(
            !detector.would_flap(Ruling::Down, INTER, at(6))
                && !detector.would_flap(Ruling::Disputed, INTER, at(6))
        );
        assert!(!detector.would_flap(Ruling::Up, INTER, at(12)), "the first transition has expired");
    }

    #[test]
    fn hold_expires_after_ten_passing_intervals() {
        assert!(!FlapDetector::hold_expired(None, INTER, at(99)));
        assert!(
            !FlapDetector::hold_expired(Some(at(1)), INTER, at(10))
                && FlapDetector::hold_expired(Some(at(1)), INTER, at(11))
        );
    }
}
