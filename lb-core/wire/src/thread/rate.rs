//! Per-thread counter of events per second.

use super::Counter;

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
        let known = self.second.get();
        if second != known {
            self.previous.set(if second == known + 1 { self.current.get() } else { 0 });
            self.current.set(0);
            self.second.set(second);
        }
        self.current.add(n);
        self.max.raise(self.current.get());
    }

    /// Returns the number of events in the second before `millis`.
    #[inline]
    pub fn read(&self, millis: u64) -> u64 {
        let (second, part) = (millis / 1000, millis % 1000);
        let (current, previous) = match second.wrapping_sub(self.second.get()) {
            0 => (self.current.get(), self.previous.get()),
            1 => (0, self.current.get()),
            _ => (0, 0),
        };
        current + previous * (1000 - part) / 1000
    }

    /// Returns the highest number of events in one second.
    #[inline]
    pub fn max(&self) -> u64 {
        self.max.get()
    }

    /// Seeds the counter with `n` events in the second before `millis`.
    pub fn preload(&self, n: u64, millis: u64) {
        self.second.set(millis / 1000);
        self.previous.set(n);
    }

    /// Resets the maximum (`clear counters`).
    pub fn clear_max(&self) {
        self.max.set(0);
    }
}
