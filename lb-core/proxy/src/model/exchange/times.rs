//! Timestamps of an exchange, and the durations that statistics derive from them.

use super::{Exchange, Session};
use crate::model::proxy::{ProxyCounters, latency};
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant, SystemTime};

/// Timestamps of an exchange; `None` for stages not reached. Logs print the differences (manual 8.4
/// "Timing events").
#[derive(Clone, Copy, Debug)]
pub struct Times {
    /// Wall-clock start time of the exchange. The first exchange on a connection starts when the connection
    /// is accepted. Each later one starts when the previous one ends.
    pub(crate) began_at: SystemTime,
    /// Monotonic start time of the exchange.
    pub began: Instant,
    /// Idle time before the first byte (`%Ti`).
    pub(crate) idle: Duration,
    /// Time at which the first byte of the request arrived.
    pub(crate) first_byte: Instant,
    /// Time at which the request head was complete.
    pub request: Option<Instant>,
    /// Time at which the request left the queue.
    pub dequeued: Option<Instant>,
    /// Time at which the server connection was established.
    pub connected: Option<Instant>,
    /// Time at which the response head was complete.
    pub response: Option<Instant>,
}

impl Session {
    /// Records that the PROXY header and the TLS handshake are complete.
    pub(crate) fn end_handshake(&mut self) {
        self.handshake_millis = u32::try_from(self.accepted.elapsed().as_millis()).unwrap_or(u32::MAX);
    }

    /// Returns the time at which the connection became ready for its first request.
    pub(crate) fn ready_at(&self) -> Instant {
        match self.handshake_millis {
            0 => self.accepted,
            millis => self.accepted + Duration::from_millis(millis.into()),
        }
    }
}

impl Exchange {
    /// Returns the handshake time (`%Th`), which counts only for a connection's first exchange.
    pub(crate) fn handshake_millis(&self) -> i64 {
        if self.times.began == self.session.accepted { self.session.handshake_millis.into() } else { 0 }
    }
}

impl Times {
    /// Creates the timestamps for an exchange that starts at `now`.
    pub fn begin(now: Instant, wall: SystemTime) -> Self {
        Self {
            began_at: wall,
            began: now,
            idle: Duration::ZERO,
            first_byte: now,
            request: None,
            dequeued: None,
            connected: None,
            response: None,
        }
    }

    /// Returns the milliseconds of the handshake that precede `first_byte`. A TCP session has none, because its timers
    /// all start at the accept.
    pub(crate) fn prior_handshake_millis(&self) -> i64 {
        let time = self.first_byte.saturating_duration_since(self.began).saturating_sub(self.idle);
        i64::try_from(time.as_millis()).unwrap_or(0)
    }

    /// Returns the wall-clock time of the request's first byte.
    pub(crate) fn first_byte_at(&self) -> SystemTime {
        self.began_at + self.first_byte.saturating_duration_since(self.began)
    }

    /// Computes the duration of each stage for an exchange that ends at `now`.
    pub(crate) fn stage_times(&self, now: Instant) -> StageTimes {
        let stage = |from: Option<Instant>, to: Option<Instant>| match (from, to) {
            // Fast path: the two timestamps are usually equal, for example if the request was not queued.
            (Some(from), Some(to)) if from == to => StageTime::default(),
            (Some(from), Some(to)) => StageTime::new(to.saturating_duration_since(from)),
            _ => StageTime { is_reached: false, ..StageTime::default() },
        };

        let response = stage(self.connected, self.response);
        // Reuse the response time if it spans the whole exchange, as with a short response on a pooled connection.
        let is_only_stage = self.connected == Some(self.first_byte) && self.response == Some(now);
        let total = if is_only_stage { response } else { stage(Some(self.first_byte), Some(now)) };
        StageTimes([
            stage(self.request, self.dequeued),
            stage(self.dequeued, self.connected),
            response,
            total,
        ])
    }

    /// Like [`StageTimes::count`], for a TCP session that ends at `now`. As in HAProxy, a session enters the averages
    /// once it has connected, with a response time of 0.
    pub(crate) fn count_session(&self, now: Instant, counters: &ProxyCounters, shared_count: &AtomicU64) {
        let mut times = self.stage_times(now);
        counters.latency.get_or_init(Box::default).add(&times);
        let [queue, connect, _response, _total] = &mut times.0;
        if !connect.is_reached {
            return;
        }

        // Without a request, the queue time starts at the accept.
        if let Some(dequeued) = self.dequeued {
            *queue = StageTime::new(dequeued.saturating_duration_since(self.first_byte));
        }
        times.update_averages(counters, shared_count);
    }
}

/// Queue, connect, response and total time of an exchange, in the order of [`ProxyCounters::times_max`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct StageTimes([StageTime; 4]);

/// One timer of a request, such as its queue time, converted to the units that the statistics use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StageTime {
    /// Whether the timer was measured. For example, there is no connect time if connecting failed.
    pub(crate) is_reached: bool,
    /// Index of the latency histogram bucket for this duration.
    pub(crate) bucket: usize,
    pub(crate) micros: u64,
    millis: u64,
}

impl Default for StageTime {
    /// Returns a measured duration of zero.
    fn default() -> Self {
        Self { is_reached: true, bucket: 0, micros: 0, millis: 0 }
    }
}

impl StageTime {
    fn new(time: Duration) -> Self {
        let micros = time.as_secs().saturating_mul(1_000_000) + u64::from(time.subsec_micros());
        Self { is_reached: true, bucket: latency::bucket(micros), micros, millis: micros / 1000 }
    }
}

impl StageTimes {
    /// Returns the queue, connect, response and total times, in that order.
    pub(crate) fn stages(&self) -> &[StageTime; 4] {
        &self.0
    }

    /// Returns the latency bucket of the response time, without the `upload_micros` that the client has taken.
    #[inline]
    pub(crate) fn server_bucket(&self, upload_micros: u64) -> usize {
        let [_queue, _connect, response, _total] = self.stages();
        match upload_micros {
            0 => response.bucket,
            _ => latency::bucket(response.micros.saturating_sub(upload_micros)),
        }
    }

    /// Adds this request's timers to the proxy's latency histograms. If a response has
    /// arrived, also updates each timer's moving average and maximum. `shared_count` belongs to the same proxy or server
    /// as `counters`.
    pub(crate) fn count(&self, counters: &ProxyCounters, shared_count: &AtomicU64) {
        counters.latency.get_or_init(Box::default).add(self);
        let [_queue, _connect, response, _total] = self.stages();
        if response.is_reached {
            self.update_averages(counters, shared_count);
        }
    }

    /// Updates each timer's moving average and maximum.
    #[inline]
    fn update_averages(&self, counters: &ProxyCounters, shared_count: &AtomicU64) {
        counters.times.begin_sample(shared_count);
        for (index, stage) in self.stages().iter().enumerate() {
            if counters.times.add(index, stage.millis) {
                counters.times_max[index].raise(stage.millis);
            }
        }
    }
}
