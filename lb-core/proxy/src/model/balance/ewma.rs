//! `balance ewma`: selects the better of two random servers by latency times outstanding requests.
//!
//! The latency is a peak-sensitive moving average: a slower sample replaces it at once, while faster samples and
//! the passage of time lower it gradually. A server that was slow is therefore tried again eventually. Short
//! latencies are tracked in small steps instead, because a busy CPU causes peaks of that size on any server.

use super::random::draw;
use super::roster::Servers;
use super::table::Table;
use crate::model::server::Server;
use lb_wire::clock;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU8, AtomicU64};
use std::time::{Duration, Instant};

/// Time constant of the average, in milliseconds.
const DECAY_TIME: f32 = 5000.0;

/// Bounds of a latency sample, in microseconds. Differences below the lower bound are scheduling noise.
const MIN_LATENCY: f32 = 500.0;
const MAX_LATENCY: f32 = 60e6;

/// Upper limit, in microseconds, of the latency that is charged for a fast failure. It bounds the time that a server
/// needs to recover.
const MAX_PENALTY: f32 = 1e6;

/// Ratio up to which two latencies count as equal, so that the weights decide between similar servers.
const TOLERANCE: f32 = 2.0;

/// Latency, in microseconds, below which a single sample may be due to scheduling.
const NOISY_LATENCY: f32 = 50e3;

/// Factors by which one sample below [`NOISY_LATENCY`] can raise and lower the average.
const NOISY_RISE: f32 = 1.15;
const NOISY_FALL: f32 = 0.5;

/// Number of errors, among the last eight attempts, by which a server must exceed another to count as failing.
const ERROR_MARGIN: u32 = 2;

/// Milliseconds by which another thread's cached clock may be ahead. A time further ahead has wrapped around.
const MAX_CLOCK_SKEW: i32 = 60_000;

/// A server's recent performance. Concurrent updates may lose a sample.
#[derive(Debug, Default)]
pub(crate) struct PeakEwma {
    /// The average latency: microseconds as an `f32` in the upper half, and the time of the last sample in wrapping
    /// milliseconds in the lower half.
    average: AtomicU64,
    /// One bit for each of the last attempts, set if it failed or had an error status.
    errors: AtomicU8,
}

/// The average latency as read at some moment.
struct Average {
    /// The average at the last sample, in microseconds.
    stored: f32,
    /// The factor by which the average has decayed since, from 1 down to 0.
    decay: f32,
}

impl PeakEwma {
    fn load(&self, now: u64) -> Average {
        let bits = self.average.load(Relaxed);
        let stored = f32::from_bits((bits >> 32) as u32);
        let sampled_at = bits as u32;

        let elapsed = (now as u32).wrapping_sub(sampled_at).cast_signed();
        let age = if elapsed < -MAX_CLOCK_SKEW { i32::MAX } else { elapsed.max(0) };
        Average { stored, decay: (-(age as f32) / DECAY_TIME).exp() }
    }

    pub(super) fn record_outcome(&self, is_error: bool) {
        let mut errors = self.errors.load(Relaxed) << 1;
        if is_error {
            errors |= 1;
        }
        self.errors.store(errors, Relaxed);
    }

    /// Turns the latest success into a failure, for a response that failed after it had been recorded.
    pub(crate) fn revoke_success(&self, now: u64) {
        // The latest success is the lowest clear bit, which `x | (x + 1)` sets.
        let errors = self.errors.load(Relaxed);
        self.errors.store(errors | errors.wrapping_add(1), Relaxed);

        if self.load(now).stored < NOISY_LATENCY {
            // The success may have halved the average, so record an extra failure, which doubles it again.
            self.record(Duration::ZERO, true, now);
        }
        self.record(Duration::ZERO, true, now);
    }

    /// Adds the time after which a client gave up. The latency is at least that, so the average can only rise.
    pub(crate) fn record_lower_bound(&self, waited: Duration, now: u64) {
        let Average { stored, decay } = self.load(now);
        // A short wait must not make a server without samples look fast.
        if waited.as_secs_f32() * 1e6 > (stored * decay).max(NOISY_LATENCY) {
            self.record(waited, false, now);
        }
    }

    pub(super) fn record_since(&self, since: Instant, has_failed: bool) {
        let now = Instant::now();
        self.record(now.saturating_duration_since(since), has_failed, clock::at(now));
    }

    /// Adds a sample. A failure counts as at least twice the average, so that a server cannot attract requests
    /// by failing quickly.
    fn record(&self, latency: Duration, has_failed: bool, now: u64) {
        let Average { stored, decay } = self.load(now);
        let floor =
            if has_failed { (2.0 * (stored * decay).max(MIN_LATENCY)).min(MAX_PENALTY) } else { MIN_LATENCY };
        let sample = (latency.as_secs_f32() * 1e6).max(floor).min(MAX_LATENCY);

        let may_be_noise = !has_failed && sample.max(stored) < NOISY_LATENCY;
        let average = if may_be_noise {
            let lowest = stored * decay * NOISY_FALL;
            let highest = stored.max(MIN_LATENCY) * NOISY_RISE;
            sample.max(lowest).min(highest)
        } else {
            let blended = stored * decay + sample * (1.0 - decay);
            sample.max(blended)
        };
        self.average.store(u64::from(average.to_bits()) << 32 | u64::from(now as u32), Relaxed);
    }
}

/// The inputs to the comparison of two servers.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    /// Average latency at the last sample; 0 without samples.
    stored: f32,
    /// Average latency after decay.
    decayed: f32,
    outstanding: f32,
    weight: f32,
    errors: u32,
}

impl Candidate {
    fn new(server: &Server, now: u64) -> Self {
        let Average { stored, decay } = server.latency.load(now);
        Self {
            stored,
            errors: server.latency.errors.load(Relaxed).count_ones(),
            decayed: (stored * decay).max(MIN_LATENCY),
            outstanding: server.served.load(Relaxed) as f32,
            weight: (server.weight() * server.slowstart_step()).max(1) as f32,
        }
    }

    /// Returns the latency to compare with that of `rival`.
    fn latency(self, rival: Self) -> f32 {
        // A server without samples is assumed to be as fast as its rival.
        if self.stored == 0.0 {
            return rival.decayed;
        }
        if self.outstanding == 0.0 {
            return self.decayed;
        }
        // A server that has stopped responding provides no samples, so its average decays. While it has requests
        // outstanding, do not let that decay take it below its rival.
        self.decayed.max(self.stored.min(rival.decayed))
    }

    /// Returns whether a request is expected to finish sooner here than on `rival`.
    fn beats(self, rival: Self) -> bool {
        // A server with clearly more errors never wins on speed, because errors such as 404 are fast. The errors may be
        // the clients' fault, so the server is not excluded: `pick` keeps its first draw unless the second one beats
        // it.
        if self.errors >= rival.errors + ERROR_MARGIN {
            return false;
        }

        let ratio = self.latency(rival) / rival.latency(self);
        let ratio = if (1.0 / TOLERANCE..=TOLERANCE).contains(&ratio) { 1.0 } else { ratio };
        let scale = self.weight.max(rival.weight);
        let load = |candidate: Self| 1.0 + candidate.outstanding * scale / candidate.weight;
        ratio * load(self) < load(rival)
    }
}

/// Returns the better of two weighted random servers, using `avoid` only as a last resort. Returns `None` if all
/// servers are full.
pub(super) fn pick<'a>(
    table: &Table,
    servers: &'a Servers,
    avoid: Option<&Server>,
) -> Option<&'a Arc<Server>> {
    let is_avoided = |server: &Server| avoid.is_some_and(|avoid| avoid.uid == server.uid);
    let first = draw(table, servers, true, |server| !is_avoided(server));
    let Some(first) = first else { return draw(table, servers, true, |_| true) };
    if table.members.len() == 1 {
        return Some(first);
    }

    let second = draw(table, servers, true, |server| server.uid != first.uid && !is_avoided(server));
    let now = clock::millis();
    match second {
        Some(second) if Candidate::new(second, now).beats(Candidate::new(first, now)) => Some(second),
        _ => Some(first),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidate(millis: f32, outstanding: f32) -> Candidate {
        Candidate { stored: millis * 1000.0, decayed: millis * 1000.0, outstanding, weight: 1.0, errors: 0 }
    }

    #[test]
    fn peaks_count_at_once_and_fade_with_time() {
        let average = PeakEwma::default();
        let read = |now| (average.load(now).stored * average.load(now).decay / 1000.0).round();
        let start = u64::from(u32::MAX) - 10;
        average.record(Duration::from_millis(10), false, start);
        average.record(Duration::from_millis(100), false, start);
        average.record(Duration::from_millis(10), false, start);
        assert_eq!([read(start - 5), read(start), read(start + 5000)], [100.0, 100.0, 37.0]);
        average.record(Duration::from_millis(10), false, start + 60_000);
        assert_eq!(read(start + 60_000), 10.0);
        for expected in [20.0, 40.0] {
            average.record(Duration::ZERO, true, start + 60_000);
            assert_eq!(read(start + 60_000), expected);
        }
        for _ in 0..100 {
            average.record(Duration::ZERO, true, start + 60_000);
        }
        assert_eq!(read(start + 60_000), 1000.0);
    }

    #[test]
    fn short_peaks_count_only_if_they_persist() {
        let average = PeakEwma::default();
        for millis in [9, 0, 0, 20, 30, 0, 0, 8].repeat(10) {
            average.record(Duration::from_millis(millis), false, 1);
            assert!(average.load(1).stored < TOLERANCE * MIN_LATENCY);
        }
        for _ in 0..30 {
            average.record(Duration::from_millis(20), false, 1);
        }
        assert_eq!(average.load(1).stored.round(), 20e3);
    }

    #[test]
    fn abandoned_requests_only_raise_the_average() {
        let average = PeakEwma::default();
        for (waited, expected) in [(1, 0.0), (500, 500e3), (100, 500e3)] {
            average.record_lower_bound(Duration::from_millis(waited), 1);
            assert_eq!(average.load(1).stored.round(), expected);
        }
    }

    #[test]
    fn latency_is_weighed_against_load() {
        assert!(candidate(10.0, 5.0).beats(candidate(100.0, 0.0)));
        assert!(candidate(100.0, 0.0).beats(candidate(10.0, 20.0)));
        assert!(Candidate { weight: 4.0, ..candidate(10.0, 3.0) }.beats(candidate(10.0, 1.0)));
    }

    #[test]
    fn similar_or_unmeasured_servers_keep_the_weighted_draw() {
        for other in [candidate(15.0, 0.0), Candidate { stored: 0.0, ..candidate(0.5, 0.0) }] {
            assert!(!other.beats(candidate(10.0, 0.0)) && !candidate(10.0, 0.0).beats(other));
        }
    }

    #[test]
    fn silence_favours_only_idle_servers() {
        let silent = |outstanding| Candidate { decayed: MIN_LATENCY, ..candidate(10.0, outstanding) };
        assert!(silent(0.0).beats(candidate(10.0, 1.0)));
        assert!(candidate(10.0, 1.0).beats(silent(2.0)));
    }
}
