//! Per-thread counter of events per second.

use super::{Counter, PerThread};

/// One thread's rate of events per second. As in HAProxy, the rate is estimated from two counts: one for
/// the current second and one for the previous second.
#[derive(Debug, Default)]
pub struct Rate {
    second: Counter,
    current: Counter,
    previous: Counter,
    max: Counter,
}

impl Rate {
    /// Counts `n` events at time `millis` since process start. Only the owning thread may call
    /// this.
    #[inline]
    pub fn add(&self, n: u64, millis: u64) {
        let second = millis / 1000;
        let last_second = self.second.get();
        if second != last_second {
            self.previous.set(if second == last_second + 1 { self.current.get() } else { 0 });
            self.current.set(0);
            self.second.set(second);
        }
        self.current.add(n);
        self.max.raise(self.current.get());
    }

    /// Returns the number of events in the second before `millis`.
    #[inline]
    pub fn read(&self, millis: u64) -> u64 {
        self.thousandths(millis) / 1000
    }

    /// Returns the rate at `millis` without rounding, in thousandths of an event per second.
    #[inline]
    pub fn thousandths(&self, millis: u64) -> u64 {
        let second = millis / 1000;
        let elapsed = millis % 1000;
        let (current, previous) = match second.wrapping_sub(self.second.get()) {
            0 => (self.current.get(), self.previous.get()),
            1 => (0, self.current.get()),
            // The owning thread entered the next second after the caller read the clock.
            u64::MAX => (self.current.get() + self.previous.get(), 0),
            _ => (0, 0),
        };
        current * 1000 + previous * (1000 - elapsed)
    }

    /// Returns the highest number of events in one second.
    #[inline]
    pub fn max(&self) -> u64 {
        self.max.get()
    }

    /// Seeds the counter with `n` events in the second before `millis`.
    pub fn preload(&self, n: u64, millis: u64) {
        self.second.set(millis / 1000);
        // `n` comes from a stats file, and must not overflow when it is scaled.
        self.previous.set(n.min(u32::MAX.into()));
    }

    /// Resets the maximum (`clear counters`).
    pub fn clear_max(&self) {
        self.max.set(0);
    }
}

impl<T> PerThread<T> {
    /// Returns the number of events that all threads counted in the second before `millis`. Rounds only the
    /// total, because rounding each thread's rate would lose up to one event per thread.
    pub fn rate(&self, millis: u64, select: impl Fn(&T) -> &Rate) -> u64 {
        self.sum(|value| select(value).thousandths(millis)) / 1000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reader_with_an_older_clock_sees_all_events() {
        let rate = Rate::default();
        rate.add(50, 900);
        rate.add(1, 1000);
        assert_eq!(rate.read(999), 51);
    }

    #[test]
    fn huge_preloaded_rate_is_clamped() {
        let rate = Rate::default();
        rate.preload(u64::MAX, 0);
        assert_eq!(rate.read(0), u64::from(u32::MAX));
    }

    #[test]
    fn total_rate_does_not_depend_on_the_number_of_threads() {
        for threads in [1, 4, 16] {
            let rates = PerThread::<Rate>::new(threads);
            for rate in rates.iter() {
                rate.add(16 / threads as u64, 900);
            }
            assert_eq!([900, 1100, 1500, 2000].map(|millis| rates.rate(millis, |rate| rate)), [16, 14, 8, 0]);
        }
    }
}
