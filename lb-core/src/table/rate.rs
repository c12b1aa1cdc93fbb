//! How often something happened within the last period: a count of this period, and what is left of the one before.

/// Words that a rate takes: when its period began, its count, and that of the period before.
pub(super) const WORDS: usize = 3;

/// How far one thread's clock may lag behind another's, in milliseconds.
const MAX_SKEW: u32 = 60_000;

/// Returns the age of a period. A period that another thread began slightly in the future has age 0.
#[inline]
pub(super) fn age(began: u32, now: u32) -> u32 {
    let age = now.wrapping_sub(began);
    if age > u32::MAX - MAX_SKEW { 0 } else { age }
}

/// Moves on to the period that `now` lies in; both in milliseconds, which may wrap.
#[inline]
fn turn([began, count, before]: &mut [u32; WORDS], period: u32, now: u32) {
    let age = age(*began, now);
    if age < period {
        return;
    }
    // Nothing of a period that ended that long ago counts any more.
    let missed = age - period >= period;
    *before = if missed { 0 } else { *count };
    *count = 0;
    *began = if missed { now } else { began.wrapping_add(period) };
}

/// Counts so many events more.
#[inline]
pub(super) fn add(rate: &mut [u32; WORDS], period: u32, now: u32, events: u32) {
    turn(rate, period, now);
    rate[1] = rate[1].wrapping_add(events);
}

/// Has the period begin now, with so many events.
pub(super) fn set(rate: &mut [u32; WORDS], now: u32, value: u32) {
    *rate = [now, value, 0];
}

/// The events of the last period: of the one before counts the share that lies in it still.
#[inline]
pub(super) fn read(rate: &[u32; WORDS], period: u32, now: u32) -> u32 {
    let mut rate = *rate;
    turn(&mut rate, period, now);
    let [began, count, before] = rate;
    if count == 0 && before <= 1 {
        // A single event does not flicker between there and gone.
        return before;
    }
    let left = period.saturating_sub(age(began, now));
    let share = u64::from(before) * u64::from(left) / u64::from(period);
    count.wrapping_add(share as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_fade_over_a_period() {
        let mut rate = [0; WORDS];
        add(&mut rate, 1000, 5000, 10);
        assert_eq!(read(&rate, 1000, 5000), 10);
        assert_eq!(read(&rate, 1000, 5999), 10);
        assert_eq!(read(&rate, 1000, 6250), 7);
        add(&mut rate, 1000, 6500, 2);
        assert_eq!(read(&rate, 1000, 6500), 7);
        assert_eq!(read(&rate, 1000, 7999), 0, "what is left of two events is less than one");
        assert_eq!(read(&rate, 1000, 9000), 0);
    }

    #[test]
    fn a_lagging_thread_does_not_reset_the_count() {
        let mut rate = [0; WORDS];
        add(&mut rate, 1000, 5000, 10);
        add(&mut rate, 1000, 4999, 1);
        assert_eq!([read(&rate, 1000, 4998), read(&rate, 1000, 5001)], [11, 11]);
    }

    #[test]
    fn clocks_wrap() {
        let mut rate = [u32::MAX - 100, 0, 0];
        add(&mut rate, 1000, u32::MAX - 50, 4);
        assert_eq!(read(&rate, 1000, 200), 4);
        assert_eq!(read(&rate, 1000, 1390), 2);
    }

    #[test]
    fn a_rate_may_be_set() {
        let mut rate = [0; WORDS];
        set(&mut rate, 700, 8);
        assert_eq!(read(&rate, 1000, 1200), 8);
        assert_eq!(read(&rate, 1000, 2200), 4);
    }
}
