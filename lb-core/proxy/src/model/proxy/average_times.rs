//! Moving averages of request times, over the requests of all threads.
//!
//! Each thread keeps sums of its own samples, which shrink by one part in [`TIME_SAMPLES`] with each later sample of any
//! thread. The threads report their numbers of samples in batches, through [`PerThread::shared_count`]. A thread applies
//! the others' batches before it adds a sample, and a reader does so for idle threads.

use super::ProxyCounters;
use super::latency::STAGES;
use lb_wire::thread::{Counter, PerThread};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// Window size of the moving averages, like HAProxy's `TIME_STATS_SAMPLES`.
const TIME_SAMPLES: u64 = 512;
/// Number of a thread's samples for each write to the shared count.
const BATCH_SIZE: u64 = 32;
/// The fixed-point value of 1 in the sums. With it, rounding does not affect whole milliseconds.
const ONE: u64 = 1 << 20;

/// One thread's part of the moving averages of the queue, connect, response and total times.
#[derive(Debug, Default)]
pub(crate) struct TimeWindows {
    /// Shrinking sums of milliseconds.
    sums: [Counter; STAGES],
    /// The same sum for samples of 1, by which the others are divided.
    weight: Counter,
    samples: Counter,
    /// The value of the shared count up to which the sums have shrunk.
    applied_count: Counter,
}

/// The sums of all threads, in milliseconds and in samples.
#[derive(Debug, Default)]
pub(super) struct MergedWindows {
    pub(super) sums: [f64; STAGES],
    pub(super) weight: f64,
}

impl TimeWindows {
    /// Starts a sample, whose times the caller then adds.
    #[inline]
    pub(crate) fn begin_sample(&self, shared_count: &AtomicU64) {
        let count = shared_count.load(Relaxed);
        if count != self.applied_count.get() {
            self.catch_up(count);
        }
        shrink_and_add(&self.weight, ONE);
        self.samples.inc();
        if self.samples.get().is_multiple_of(BATCH_SIZE) {
            shared_count.fetch_add(BATCH_SIZE, Relaxed);
            self.applied_count.add(BATCH_SIZE);
        }
    }

    /// Adds the sample's time for `stage`. Returns `false` if there was nothing to do, because all recent times are 0.
    #[inline]
    pub(crate) fn add(&self, stage: usize, millis: u64) -> bool {
        let Some(sum) = self.sums.get(stage) else { return false };
        if sum.get() == 0 && millis == 0 {
            return false;
        }
        shrink_and_add(sum, millis.wrapping_mul(ONE));
        true
    }

    #[inline(never)]
    fn catch_up(&self, count: u64) {
        let factor = self.pending_factor(count);
        for sum in self.sums.iter().chain([&self.weight]) {
            sum.set((sum.get() as f64 * factor) as u64);
        }
        self.applied_count.set(count);
    }

    /// Returns the factor by which the other threads' samples up to the shared `count` shrink the sums.
    fn pending_factor(&self, count: u64) -> f64 {
        factor_after(count.saturating_sub(self.applied_count.get()))
    }

    pub(crate) fn clear(&self) {
        for sum in self.sums.iter().chain([&self.weight]) {
            sum.set(0);
        }
    }
}

impl MergedWindows {
    pub(super) fn of(threads: &PerThread<ProxyCounters>) -> Self {
        let count = threads.shared_count().load(Relaxed);
        let mut merged = Self::default();
        for thread in threads.iter() {
            let windows = &thread.times;
            let scale = windows.pending_factor(count) / ONE as f64;
            for (total, sum) in merged.sums.iter_mut().zip(&windows.sums) {
                *total += sum.get() as f64 * scale;
            }
            merged.weight += windows.weight.get() as f64 * scale;
        }
        merged
    }

    /// Writes the sums to the windows of a thread that has had no sample.
    pub(super) fn restore(&self, windows: &TimeWindows) {
        for (sum, total) in windows.sums.iter().zip(self.sums) {
            sum.set((total * ONE as f64) as u64);
        }
        windows.weight.set((self.weight * ONE as f64) as u64);
    }
}

#[inline]
fn shrink_and_add(sum: &Counter, value: u64) {
    let current = sum.get();
    sum.set((current - current.div_ceil(TIME_SAMPLES)).wrapping_add(value));
}

/// Returns the factor by which `samples` later samples shrink a sum.
fn factor_after(samples: u64) -> f64 {
    (1.0 - 1.0 / TIME_SAMPLES as f64).powi(i32::try_from(samples).unwrap_or(i32::MAX))
}

/// Returns the weight of a window after `samples` samples. It approaches [`TIME_SAMPLES`].
pub(super) fn weight_after(samples: u64) -> f64 {
    TIME_SAMPLES as f64 * (1.0 - factor_after(samples))
}

/// Returns the average of the queue, connect, response or total time, selected by `index`, in milliseconds.
pub fn average_time(threads: &PerThread<ProxyCounters>, index: usize) -> u64 {
    let merged = MergedWindows::of(threads);
    match merged.sums.get(index) {
        Some(sum) if merged.weight > 0.0 => (sum / merged.weight).round() as u64,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::exchange::Times;
    use crate::model::proxy::{ProxyStats, Totals};
    use std::time::{Duration, Instant, SystemTime};

    const RESPONSE: usize = 2;

    /// Counts `count` requests on `thread`, each with a response after `millis`, or without one.
    fn serve(stats: &ProxyStats, thread: usize, count: usize, millis: Option<u64>) {
        let start = Instant::now();
        let mut times = Times::begin(start, SystemTime::now());
        times.request = Some(start);
        times.dequeued = Some(start);
        times.connected = Some(start);
        times.response = millis.map(|millis| start + Duration::from_millis(millis));

        let stages = times.stage_times(times.response.unwrap_or(start));
        for _ in 0..count {
            stages.count(stats.counters.of_thread(thread), stats.counters.shared_count());
        }
    }

    #[test]
    fn equal_times_are_their_own_average() {
        for millis in [0, 1, 5, 1000] {
            for count in [1, 2, 25, 511, 5000] {
                let stats = ProxyStats::new(4);
                serve(&stats, 0, count, Some(millis));
                serve(&stats, 3, 1, Some(millis));
                assert_eq!(average_time(&stats.counters, RESPONSE), millis, "{count}");
            }
        }
    }

    #[test]
    fn threads_count_by_their_responses() {
        let stats = ProxyStats::new(2);
        assert_eq!(average_time(&stats.counters, RESPONSE), 0);
        serve(&stats, 0, 9, Some(0));
        serve(&stats, 1, 1, Some(100));
        serve(&stats, 1, 50, None);
        assert_eq!(average_time(&stats.counters, RESPONSE), 10);
    }

    #[test]
    fn the_average_does_not_depend_on_the_threads() {
        // The thread, the number of requests and their time.
        let phases = [(0, 1000, 0), (1, 20, 3000), (2, 20, 3000), (0, 500, 10), (3, 2500, 10), (1, 1, 10)];
        let single = ProxyStats::new(1);
        let several = ProxyStats::new(4);
        for (thread, count, millis) in phases {
            serve(&single, 0, count, Some(millis));
            serve(&several, thread, count, Some(millis));
            let expected = average_time(&single.counters, RESPONSE);
            let found = average_time(&several.counters, RESPONSE);
            assert!(found.abs_diff(expected) <= 1 + expected / 10, "{found} instead of {expected}");
        }
        assert!(average_time(&several.counters, RESPONSE) <= 11);
    }

    #[test]
    fn a_new_process_continues_the_average() {
        let old = ProxyStats::new(2);
        serve(&old, 0, 10, Some(100));
        serve(&old, 1, 10, Some(300));

        let new = ProxyStats::new(2);
        Totals::of_proxy(&old).restore_proxy(&new);
        assert_eq!(average_time(&new.counters, RESPONSE), 200);
        serve(&new, 1, 20, Some(400));
        assert!(average_time(&new.counters, RESPONSE).abs_diff(300) <= 2);
    }
}
