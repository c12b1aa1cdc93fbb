//! Detects servers that flap between up and down. No I/O.

use crate::state::Ruling;
use std::collections::VecDeque;
use std::time::Duration;

/// Number of up/down transitions within the window that counts as flapping.
const FLAP_THRESHOLD: usize = 4;
/// Length of the flap window, in check intervals. A server that is held down for flapping must also pass
/// its checks for this long to be released.
const FLAP_WINDOW_INTERVALS: u32 = 10;

/// Recent transitions of one server's committed verdict.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FlapDetector {
    up: Option<bool>,
    times: VecDeque<Duration>,
}

impl FlapDetector {
    /// Records a committed ruling. `Ruling::Disputed` does not count as a transition.
    pub fn record(&mut self, ruling: Ruling, now: Duration) {
        let Some(up) = ruling.is_up() else { return };
        if self.up.replace(up).unwrap_or(true) != up {
            if self.times.len() == FLAP_THRESHOLD {
                self.times.pop_front();
            }
            self.times.push_back(now);
        }
    }

    /// Returns whether committing `ruling` would reach the flapping threshold.
    pub fn would_flap(&self, ruling: Ruling, inter: Duration, now: Duration) -> bool {
        let turns = ruling.is_up().is_some_and(|up| self.up.unwrap_or(true) != up);
        let window = inter * FLAP_WINDOW_INTERVALS;
        let lately = self.times.iter().filter(|time| **time + window >= now).count();
        turns && lately + 1 >= FLAP_THRESHOLD
    }

    /// Returns whether a held-down server has passed its checks for long enough to be released.
    pub fn hold_expired(well_since: Option<Duration>, inter: Duration, now: Duration) -> bool {
        well_since.is_some_and(|since| since + inter * FLAP_WINDOW_INTERVALS <= now)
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
        let mut flips = FlapDetector::default();
        flips.record(Ruling::Up, at(0));
        flips.record(Ruling::Down, at(1));
        flips.record(Ruling::Disputed, at(2));
        flips.record(Ruling::Down, at(3));
        flips.record(Ruling::Up, at(4));
        assert!(!flips.would_flap(Ruling::Down, INTER, at(5)));
        flips.record(Ruling::Down, at(5));
        assert!(flips.would_flap(Ruling::Up, INTER, at(6)));
        assert!(
            !flips.would_flap(Ruling::Down, INTER, at(6))
                && !flips.would_flap(Ruling::Disputed, INTER, at(6))
        );
        assert!(!flips.would_flap(Ruling::Up, INTER, at(12)), "the first transition has expired");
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
