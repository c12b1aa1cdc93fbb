//! Reduces the number of concurrent tests while the CPUs are overloaded.
//!
//! More tests do not finish sooner on saturated CPUs. Their threads only wait longer to be scheduled, until
//! timeouts in lb expire. Clusters are worst: their real-time threads starve the clients, and their heartbeats cost CPU
//! time for as long as a test lasts.

use std::fs;
use std::time::{Duration, Instant};

/// Time between two readings of the run queue.
pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(25);
/// Number of readings that are averaged for one adjustment.
const SAMPLES: usize = 10;
/// Runnable threads per CPU above which the machine counts as overloaded.
const MAX_RUNNABLE_PER_CPU: usize = 4;

/// A limit on concurrent tests that moves between a quarter of `--jobs` and all of it.
#[derive(Debug)]
pub struct Throttle {
    jobs: usize,
    min_limit: usize,
    limit: usize,
    /// CPUs of the whole machine, because the run queue is not limited to this container.
    cpus: usize,
    samples: Vec<usize>,
    sampled_at: Instant,
}

impl Throttle {
    /// Starts at the lower bound, so that the first tests do not all launch their clusters at once.
    pub fn new(jobs: usize) -> Self {
        let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
        // The first line is the total.
        let cpus = stat.lines().skip(1).filter(|line| line.starts_with("cpu")).count().max(1);
        let min_limit = jobs.div_ceil(4);
        Self { jobs, min_limit, limit: min_limit, cpus, samples: Vec::new(), sampled_at: Instant::now() }
    }

    /// Reads the run queue if a reading is due, and returns the current limit.
    pub fn poll(&mut self) -> usize {
        if self.sampled_at.elapsed() >= SAMPLE_INTERVAL {
            self.sampled_at = Instant::now();
            let loadavg = fs::read_to_string("/proc/loadavg").unwrap_or_default();
            self.record(runnable_threads(&loadavg).unwrap_or(0));
        }
        self.limit
    }

    fn record(&mut self, runnable: usize) {
        self.samples.push(runnable);
        if self.samples.len() == SAMPLES {
            let mean = self.samples.drain(..).sum::<usize>() / SAMPLES;
            let step: isize = if mean > MAX_RUNNABLE_PER_CPU * self.cpus { -1 } else { 1 };
            self.limit = self.limit.saturating_add_signed(step).clamp(self.min_limit, self.jobs);
        }
    }
}

/// Extracts the number of runnable threads from the contents of `/proc/loadavg`.
fn runnable_threads(loadavg: &str) -> Option<usize> {
    loadavg.split(' ').nth(3)?.split_once('/')?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_follows_the_run_queue_within_its_bounds() {
        let limits = |jobs| {
            let mut throttle = Throttle { cpus: 2, ..Throttle::new(jobs) };
            [1, 8, 1, 1, 9, 90, 90, 90, 1].map(|runnable| {
                let loadavg = format!("0.10 0.20 0.30 {runnable}/400 77\n");
                for _ in 0..SAMPLES {
                    throttle.record(runnable_threads(&loadavg).unwrap_or(0));
                }
                throttle.limit
            })
        };
        assert_eq!(limits(4), [2, 3, 4, 4, 3, 2, 1, 1, 2]);
        assert_eq!(limits(1), [1; 9]);
    }
}
