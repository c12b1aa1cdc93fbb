//! `balance ewma`: selects the better of two random servers by latency times outstanding requests.
//!
//! The latency is a peak-sensitive moving average: a slower sample replaces it at once, while faster samples and
//! the passage of time lower it gradually. A server that was slow is therefore tried again eventually. Short
//! latencies are tracked in small steps instead, because a busy CPU causes peaks of that size on any server.

use super::random::draw;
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

/// Largest average, in microseconds, to which failures alone can raise a server's. It limits the time to recover.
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

/// A server's recent performance. Concurrent updates may lose a sample.
#[derive(Debug, Default)]
pub(crate) struct PeakEwma {
    /// The average latency: microseconds as an `f32` in the upper half, and the time of the last sample in wrapping
    /// milliseconds in the lower half.
    average: AtomicU64,
    /// One bit for each of the last attempts, set if it failed or had an error status.
    errors: AtomicU8,
}

impl PeakEwma {
    /// Returns the stored average and the factor by which it has decayed at `now`.
    fn load(&self, now: u64) -> (f32, f32) {
        let bits = self.average.load(Relaxed);
        // Another thread's clock may be slightly ahead, which gives a negative age.
        let age = (now as u32).wrapping_sub(bits as u32).cast_signed();
        let age = if age < -60_000 { i32::MAX } else { age.max(0) };
        (f32::from_bits((bits >> 32) as u32), (-(age as f32) / DECAY_TIME).exp())
    }

    pub(super) fn record_outcome(&self, is_error: bool) {
        self.errors.store(self.errors.load(Relaxed) << 1 | u8::from(is_error), Relaxed);
    }

    /// Turns the latest success into a failure.
    pub(crate) fn revoke_success(&self, now: u64) {
        let errors = self.errors.load(Relaxed);
        self.errors.store(errors | errors.wrapping_add(1), Relaxed);
        if self.load(now).0 < NOISY_LATENCY {
            // The success may have halved the average.
            self.record(Duration::ZERO, true, now);
        }
        self.record(Duration::ZERO, true, now);
    }

    /// Adds the time for which a client waited in vain. The latency is at least that, so the average can only rise.
    pub(crate) fn record_lower_bound(&self, waited: Duration, now: u64) {
        let (stored, decay) = self.load(now);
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
        let (stored, decay) = self.load(now);
        let floor =
            if has_failed { (2.0 * (stored * decay).max(MIN_LATENCY)).min(MAX_PENALTY) } else { MIN_LATENCY };
        let sample = (latency.as_secs_f32() * 1e6).max(floor).min(MAX_LATENCY);
        let average = match !has_failed && sample.max(stored) < NOISY_LATENCY {
            true => sample.max(stored * decay * NOISY_FALL).min(stored.max(MIN_LATENCY) * NOISY_RISE),
            false => sample.max(stored * decay + sample * (1.0 - decay)),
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
    fn of(server: &Server, now: u64) -> Self {
        let (stored, decay) = server.latency.load(now);
        Self {
            stored,
            errors: server.latency.errors.load(Relaxed).count_ones(),
            decayed: (stored * decay).max(MIN_LATENCY),
            outstanding: server.served.load(Relaxed) as f32,
            weight: (server.weight.load(Relaxed) * server.slowstart_step()).max(1) as f32,
        }
    }

    /// Returns the latency to compare with that of `rival`.
    fn latency(self, rival: Self) -> f32 {
        match self {
            Self { stored: 0.0, .. } => rival.decayed,
            Self { outstanding: 0.0, .. } => self.decayed,
            // A server that has stopped responding provides no samples, and must not appear faster for it.
            _ => self.decayed.max(self.stored.min(rival.decayed)),
        }
    }

    /// Returns whether a request is expected to finish sooner here than on `rival`.
    fn beats(self, rival: Self) -> bool {
        // Errors such as 404 are fast, and may be the client's fault. They cost a server only its advantage.
        if self.errors >= rival.errors + ERROR_MARGIN {
            return false;
        }
        let ratio = self.latency(rival) / rival.latency(self);
        let ratio = if (1.0 / TOLERANCE..=TOLERANCE).contains(&ratio) { 1.0 } else { ratio };
        let scale = self.weight.max(rival.weight);
        let load = |one: Self| 1.0 + one.outstanding * scale / one.weight;
        ratio * load(self) < load(rival)
    }
}

/// Returns the better of two weighted random servers, using `avoid` only as a last resort. Returns `None` if all
/// servers are full.
pub(super) fn pick<'a>(
    table: &Table,
    servers: &'a [Arc<Server>],
    avoid: Option<&Server>,
) -> Option<&'a Arc<Server>> {
    let is_avoided = |server: &Server| avoid.is_some_and(|avoid| avoid.uid == server.uid);
    let first = draw(table, servers, |server| server.has_room() && !is_avoided(server));
    let Some(first) = first else { return draw(table, servers, Server::has_room) };
    if table.members.len() == 1 {
        return Some(first);
    }
    let second =
        draw(table, servers, |server| server.uid != first.uid && server.has_room() && !is_avoided(server));
    let now = clock::millis();
    second.filter(|second| Candidate::of(second, now).beats(Candidate::of(first, now))).or(Some(first))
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
        let read = |now| (average.load(now).0 * average.load(now).1 / 1000.0).round();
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
        (0..100).for_each(|_| average.record(Duration::ZERO, true, start + 60_000));
        assert_eq!(read(start + 60_000), 1000.0);
    }

    #[test]
    fn short_peaks_count_only_if_they_persist() {
        let average = PeakEwma::default();
        for millis in [9, 0, 0, 20, 30, 0, 0, 8].repeat(10) {
            average.record(Duration::from_millis(millis), false, 1);
            assert!(average.load(1).0 < TOLERANCE * MIN_LATENCY);
        }
        (0..30).for_each(|_| average.record(Duration::from_millis(20), false, 1));
        assert_eq!(average.load(1).0.round(), 20e3);
    }

    #[test]
    fn abandoned_requests_only_raise_the_average() {
        let average = PeakEwma::default();
        for (waited, expected) in [(1, 0.0), (500, 500e3), (100, 500e3)] {
            average.record_lower_bound(Duration::from_millis(waited), 1);
            assert_eq!(average.load(1).0.round(), expected);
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
