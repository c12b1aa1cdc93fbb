//! Limit on the number of events per second.

use super::{PerThread, Rate};
use crate::clock;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

/// An event rate and its limit (manual 3.2 "maxconnrate", "maxsessrate").
#[derive(Debug)]
pub struct RateLimit {
    /// Limit from the configuration, before runtime changes. 0 means unlimited.
    configured: u32,
    max: AtomicU32,
    rate: Arc<PerThread<Rate>>,
}

impl RateLimit {
    /// Creates a limit of `max` events per second. 0 means unlimited.
    pub fn new(threads: usize, max: u32) -> Self {
        Self { configured: max, max: AtomicU32::new(max), rate: Arc::new(PerThread::new(threads)) }
    }

    /// Creates a rate limit after a reload. It shares the event counters of `previous`, so the measured
    /// rate carries over.
    pub fn succeed(previous: Option<&Self>, threads: usize, max: u32) -> Self {
        let Some(previous) = previous else { return Self::new(threads, max) };
        Self { configured: max, max: AtomicU32::new(max), rate: Arc::clone(&previous.rate) }
    }

    /// Returns the maximum number of events per second. 0 means unlimited.
    #[inline]
    pub fn max(&self) -> u32 {
        self.max.load(Relaxed)
    }

    /// Returns the limit in the configuration.
    pub fn configured(&self) -> u32 {
        self.configured
    }

    /// Changes the limit.
    pub fn set_max(&self, max: u32) {
        self.max.store(max, Relaxed);
    }

    /// Returns the number of events within the last second.
    pub fn read(&self) -> u64 {
        self.rate.rate(clock::millis(), |rate| rate)
    }

    /// Returns the percentage of the events in the second before `millis` that `subset` did not count, rounded
    /// down. Returns 0 if there were no events.
    pub fn percent_outside(&self, subset: &Self, millis: u64) -> u64 {
        // Rounding the two rates to whole events first would distort the ratio at low rates.
        let all = self.rate.sum(|rate| rate.thousandths(millis));
        let inside = subset.rate.sum(|rate| rate.thousandths(millis));
        (100 * all.saturating_sub(inside)).checked_div(all).unwrap_or(0)
    }

    /// Returns an upper bound on the peak rate: the sum of each thread's maximum.
    pub fn highest(&self) -> u64 {
        self.rate.sum(Rate::max)
    }

    /// Resets the peak rate (`clear counters`).
    pub fn clear_highest(&self) {
        for rate in self.rate.iter() {
            rate.clear_max();
        }
    }

    /// Counts one event on the calling thread.
    #[inline]
    pub fn count(&self, millis: u64) {
        self.rate.mine().add(1, millis);
    }

    /// Returns the time to wait before the next event, or `None` if the rate is below the limit.
    #[inline]
    pub fn delay(&self) -> Option<Duration> {
        Self::delay_at(self.max(), || self.read())
    }

    /// Returns the time to wait if `rate` has reached `max` events per second. A `max` of 0 means
    /// unlimited.
    #[inline]
    pub fn delay_at(max: u32, rate: impl FnOnce() -> u64) -> Option<Duration> {
        if max == 0 || rate() < u64::from(max) {
            return None;
        }
        Some(Duration::from_millis(u64::from(1000 / max).max(1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_only_at_or_above_the_limit() {
        let delay = |max, rate| RateLimit::delay_at(max, || rate);
        assert_eq!(delay(0, 1000), None);
        assert_eq!(delay(5, 4), None);
        assert_eq!(delay(5, 5), Some(Duration::from_millis(200)));
        assert_eq!(delay(5000, 9000), Some(Duration::from_millis(1)));
    }

    #[test]
    fn the_highest_rate_is_kept_until_it_is_cleared() {
        let limit = RateLimit::new(1, 0);
        for millis in [1000, 1001, 1002, 2500] {
            limit.count(millis);
        }
        assert_eq!(limit.highest(), 3);
        limit.clear_highest();
        assert_eq!(limit.highest(), 0);
    }

    #[test]
    fn percentage_is_constant_while_the_rates_decay() {
        for (events, in_subset, percent) in [(84, 4, 95), (3, 1, 66), (2, 2, 0), (1, 2, 0)] {
            let all = RateLimit::new(1, 0);
            let subset = RateLimit::new(1, 0);
            for _ in 0..events {
                all.count(900);
            }
            for _ in 0..in_subset {
                subset.count(900);
            }
            for millis in 900..2000 {
                assert_eq!(all.percent_outside(&subset, millis), percent, "at {millis} ms");
            }
            assert_eq!(all.percent_outside(&subset, 2000), 0);
        }
    }
}
