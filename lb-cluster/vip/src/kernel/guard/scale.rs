//! The units in which a [renewal](super::renewal) expresses a timeout and a deadline. No I/O.
//!
//! nftables rules can only use constants and set lookups, so both are rounded down to discrete values. A timeout
//! becomes one of 32 *steps*: with a longest timeout of 225 ms, 224 ms becomes step 31, or 217 ms. A deadline becomes
//! the list of the wall-clock *slots* before it. A slot lasts a power of two of nanoseconds and is identified by its
//! last nanosecond, so that a rule finds the current slot with a bitwise OR.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Number of equal steps into which the longest timeout is divided.
const STEPS: u8 = 32;
/// Lowest step. Below it, rounding down would shorten a timeout by more than a fifth.
const MIN_STEP: u8 = 4;
/// Maximum number of slots that end within the longest timeout.
pub(super) const MAX_SLOTS: usize = 64;

/// The timeouts that a renewal can give to one timer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scale {
    longest: Duration,
    min_step: u8,
    /// Maximum number of slots that end within `longest`.
    max_slots: u64,
}

impl Scale {
    pub(super) fn up_to(longest: Duration) -> Self {
        Self { longest, min_step: MIN_STEP, max_slots: MAX_SLOTS as u64 }
    }

    pub(super) fn exactly(timeout: Duration) -> Self {
        Self { longest: timeout, min_step: STEPS, max_slots: MAX_SLOTS as u64 }
    }

    /// Returns this scale with longer slots, of which at most `max_slots` end within the longest timeout.
    pub(super) fn with_max_slots(self, max_slots: u64) -> Self {
        Self { max_slots, ..self }
    }

    pub(super) fn steps(self) -> RangeInclusive<u8> {
        self.min_step..=STEPS
    }

    /// Returns the highest step that does not outlast `time`, or `None` if `time` is off the scale.
    pub(super) fn step(self, time: Duration) -> Option<u8> {
        if time > self.longest {
            return None;
        }
        let step = (time.as_nanos() * u128::from(STEPS)).checked_div(self.longest.as_nanos())?;
        u8::try_from(step).ok().filter(|step| *step >= self.min_step)
    }

    /// Returns the timeout of `step` in milliseconds. It is never 0, which nftables takes for "no timeout".
    pub(super) fn millis(self, step: u8) -> u64 {
        let millis = self.longest.as_millis() * u128::from(step) / u128::from(STEPS);
        u64::try_from(millis).unwrap_or(u64::MAX).max(1)
    }

    pub(super) fn longest_millis(self) -> u64 {
        self.millis(STEPS)
    }

    /// Returns the bits of a time in nanoseconds that vary within a slot.
    pub(super) fn slot_mask(self) -> u64 {
        nanos(self.longest).div_ceil(self.max_slots).next_power_of_two() - 1
    }

    /// Returns the last nanosecond of the slot `index` places after that of `now`, or of the last slot before
    /// `deadline` if that is earlier. Times count from the Unix epoch.
    pub(super) fn slot(self, now: Duration, deadline: Duration, index: usize) -> u64 {
        let mask = self.slot_mask();
        let last = (nanos(deadline) & !mask).saturating_sub(1);
        let distance = (mask + 1).saturating_mul(index as u64);
        (nanos(now) | mask).saturating_add(distance).min(last)
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_millis(225);

    #[test]
    fn timeouts_are_rounded_down() {
        let scale = Scale::up_to(LEASE);
        let rounded = |millis| scale.step(Duration::from_millis(millis)).map(|step| scale.millis(step));

        assert_eq!([29, 224, 225].map(rounded), [Some(28), Some(217), Some(225)]);
        assert_eq!([0, 28, 226].map(rounded), [None; 3]);
    }

    #[test]
    fn slots_are_contiguous_and_end_just_before_the_deadline() {
        for lease in [LEASE, Duration::from_nanos(1 << 28), Duration::from_secs(60)] {
            let scale = Scale::up_to(lease);
            let length = scale.slot_mask() + 1;
            for phase in [0, 1, length / 2, length - 1] {
                let now = Duration::from_nanos((1 << 60) + phase);
                let deadline = now + lease;
                let slots: Vec<u64> = (0..MAX_SLOTS).map(|index| scale.slot(now, deadline, index)).collect();

                assert_eq!(slots[0], (1 << 60) + length - 1);
                assert!(slots.windows(2).all(|pair| [0, length].contains(&(pair[1] - pair[0]))));
                assert!((1..=length).contains(&(nanos(deadline) - slots[MAX_SLOTS - 1])));
            }
        }
    }
}
