//! Detects servers that flap between up and down. No I/O.

use crate::state::Ruling;
use std::collections::VecDeque;
use std::time::Duration;

/// Number of up/down transitions within the window that counts as flapping.
const TURNS: usize = 4;
/// Length of the flap window in check intervals. A held server must also pass this long to be
/// released.
const INTERVALS: u32 = 10;

/// Recent transitions of one server's committed verdict.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flips {
    up: Option<bool>,
    times: VecDeque<Duration>,
}

impl Flips {
    /// Records a committed ruling. A dispute does not count as a transition.
    pub fn note(&mut self, ruling: Ruling, now: Duration) {
        let Some(up) = ruling.is_up() else { return };
        if self.up.replace(up).unwrap_or(true) != up {
            if self.times.len() == TURNS {
                self.times.pop_front();
            }
            self.times.push_back(now);
        }
    }

    /// Returns whether committing `ruling` would reach the flapping threshold.
    pub fn too_many(&self, ruling: Ruling, inter: Duration, now: Duration) -> bool {
        let turns = ruling.is_up().is_some_and(|up| self.up.unwrap_or(true) != up);
        let window = inter * INTERVALS;
        let lately = self.times.iter().filter(|time| **time + window >= now).count();
        turns && lately + 1 >= TURNS
    }

    /// Returns whether a held-down server has passed its checks for long enough to be released.
    pub fn is_over(well_since: Option<Duration>, inter: Duration, now: Duration) -> bool {
        well_since.is_some_and(|since| since + inter * INTERVALS <= now)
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
    fn the_fourth_turn_in_ten_intervals_is_one_too_many() {
        let mut flips = Flips::default();
        flips.note(Ruling::Up, at(0));
        flips.note(Ruling::Down, at(1));
        flips.note(Ruling::Disputed, at(2));
        flips.note(Ruling::Down, at(3));
        flips.note(Ruling::Up, at(4));
        assert!(!flips.too_many(Ruling::Down, INTER, at(5)));
        flips.note(Ruling::Down, at(5));
        assert!(flips.too_many(Ruling::Up, INTER, at(6)));
        assert!(
            !flips.too_many(Ruling::Down, INTER, at(6)) && !flips.too_many(Ruling::Disputed, INTER, at(6))
        );
        assert!(!flips.too_many(Ruling::Up, INTER, at(12)), "the first turn is forgotten");
    }

    #[test]
    fn it_has_to_be_well_for_a_while() {
        assert!(!Flips::is_over(None, INTER, at(99)));
        assert!(!Flips::is_over(Some(at(1)), INTER, at(10)) && Flips::is_over(Some(at(1)), INTER, at(11)));
    }
}
