//! Admits as many concurrent tests as the CPUs have room for.
//!
//! Most tests wait for timers and sockets, so many can share a CPU. More tests do not finish sooner on saturated CPUs.
//! Their threads only wait longer to be scheduled, until timeouts in lb expire. Clusters are worst: their real-time
//! threads starve the clients, and their heartbeats cost CPU time for as long as a test lasts.

use crate::options::JOBS_PER_CORE;
use crate::test::Phase;
use std::fs;
use std::time::{Duration, Instant};

/// Time between two readings of the run queue.
pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(25);
/// Number of readings that are averaged for one adjustment. A test needs about this long to start its programs.
const SAMPLES: usize = 20;
/// Runnable threads per CPU, above which no further test starts.
const MAX_LOAD: f64 = 2.5;
/// The same limit in the [quiet phase](Phase::Quiet).
const MAX_QUIET_LOAD: f64 = 1.0;

/// A limit on concurrent tests that follows the run queue, up to `--jobs`.
#[derive(Debug)]
pub struct Throttle {
    jobs: usize,
    limit: usize,
    max_load: f64,
    /// CPUs of the whole machine, because the run queue is not limited to this container.
    cpus: usize,
    samples: Vec<usize>,
    sampled_at: Instant,
}

impl Throttle {
    /// Starts at the lower bound, so that the first tests do not all launch their clusters at once.
    pub fn new(phase: Phase, jobs: usize) -> Self {
        let jobs = if phase == Phase::Exclusive { 1 } else { jobs };
        let max_load = if phase == Phase::Busy { MAX_LOAD } else { MAX_QUIET_LOAD };
        let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
        // The first line is the total.
        let cpus = stat.lines().skip(1).filter(|line| line.starts_with("cpu")).count().max(1);
        Self { jobs, limit: 0, max_load, cpus, samples: Vec::new(), sampled_at: Instant::now() }
    }

    /// Reads the run queue if a reading is due, and returns the current limit. `running` is the number of running
    /// tests.
    pub fn poll(&mut self, running: usize) -> usize {
        if self.sampled_at.elapsed() >= SAMPLE_INTERVAL {
            self.sampled_at = Instant::now();
            let loadavg = fs::read_to_string("/proc/loadavg").unwrap_or_default();
            self.record(other_runnable_threads(&loadavg).unwrap_or(0), running);
        }
        self.limit()
    }

    /// Returns the limit. Its lower bound keeps a run going on a machine that other programs saturate.
    fn limit(&self) -> usize {
        self.limit.max(self.jobs.div_ceil(JOBS_PER_CORE) + 1).min(self.jobs)
    }

    fn record(&mut self, runnable: usize, running: usize) {
        self.samples.push(runnable);
        if self.samples.len() == SAMPLES {
            let load = self.samples.drain(..).sum::<usize>() as f64 / (SAMPLES * self.cpus) as f64;
            // The load is known only for the tests that run, so a limit that they do not reach is not raised.
            let measured = running.min(self.limit());
            self.limit = if load > self.max_load { measured.saturating_sub(1) } else { measured + 1 };
        }
    }
}

/// Extracts the number of runnable threads, besides the reader, from the contents of `/proc/loadavg`.
fn other_runnable_threads(loadavg: &str) -> Option<usize> {
    loadavg.split(' ').nth(3)?.split_once('/')?.0.parse::<usize>().ok()?.checked_sub(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the limits after each of the run queue's `lengths`, on two CPUs with at most `waiting` tests to run.
    fn limits<const N: usize>(jobs: usize, waiting: usize, phase: Phase, lengths: [usize; N]) -> [usize; N] {
        let mut throttle = Throttle { cpus: 2, ..Throttle::new(phase, jobs) };
        lengths.map(|length| {
            let loadavg = format!("0.10 0.20 0.30 {length}/400 77\n");
            let running = throttle.limit().min(waiting);
            for _ in 0..SAMPLES {
                throttle.record(other_runnable_threads(&loadavg).unwrap_or(0), running);
            }
            throttle.limit()
        })
    }

    #[test]
    fn limit_follows_the_run_queue_within_its_bounds() {
        let lengths = [1, 6, 1, 1, 7, 90, 90, 90, 1];
        assert_eq!(limits(5, 100, Phase::Busy, lengths), [3, 4, 5, 5, 4, 3, 2, 2, 3]);
        assert_eq!(limits(1, 100, Phase::Busy, lengths), [1; 9]);
        assert_eq!(limits(5, 100, Phase::Exclusive, lengths), [1; 9]);
    }

    #[test]
    fn timing_sensitive_tests_get_a_shorter_run_queue() {
        assert_eq!(limits(5, 100, Phase::Quiet, [1, 3, 4]), [3, 4, 3]);
    }

    #[test]
    fn an_idle_machine_does_not_admit_a_burst() {
        assert_eq!(limits(10, 2, Phase::Busy, [1; 4]), [3; 4]);
    }
}
