//! Statistics of TLS handshakes and HTTP/2 connections.

use crate::thread::Counter;

/// An event on an HTTP/2 connection that `show stat` counts.
#[derive(Clone, Copy, Debug)]
pub enum H2Event {
    HeadersReceived,
    DataReceived,
    SettingsReceived,
    ResetReceived,
    GoawayReceived,
    ConnectionError,
    StreamError,
    ResetSent,
    GoawaySent,
    ConnectionOpened,
    StreamOpened,
}

const H2_EVENT_COUNT: usize = H2Event::StreamOpened as usize + 1;

/// The events of one HTTP/2 connection that have not been added to [`ProtocolCounters`] yet.
#[derive(Debug, Default)]
pub(crate) struct PendingEvents {
    counts: [u32; H2_EVENT_COUNT],
    /// One bit for each element of `counts` that is not zero.
    changed: u16,
    /// The number of streams that this connection has added to `h2_open_streams`.
    reported_streams: usize,
    /// Whether this connection is counted in `h2_open_connections`.
    is_reported_open: bool,
}

impl PendingEvents {
    #[inline]
    pub(crate) fn add(&mut self, event: H2Event) {
        self.counts[event as usize] = self.counts[event as usize].wrapping_add(1);
        self.changed |= 1 << event as usize;
    }

    /// Moves the events to `counters`. `open_streams` is `None` once the connection has closed.
    pub(crate) fn report(&mut self, counters: &ProtocolCounters, open_streams: Option<usize>) {
        if self.is_reported_open != open_streams.is_some() {
            self.is_reported_open = open_streams.is_some();
            if self.is_reported_open {
                counters.h2_open_connections.inc();
                self.add(H2Event::ConnectionOpened);
            } else {
                // The addition wraps, so this subtracts one.
                counters.h2_open_connections.add(u64::MAX);
            }
        }

        let streams = open_streams.unwrap_or(0);
        counters.h2_open_streams.add((streams as u64).wrapping_sub(self.reported_streams as u64));
        self.reported_streams = streams;

        // Visit only the changed counts, clearing the lowest set bit each time. Once no bit is left, the index is 16,
        // which is out of range and ends the loop.
        loop {
            let index = self.changed.trailing_zeros() as usize;
            let Some(count) = self.counts.get_mut(index) else { break };
            counters.h2_events[index].add(u64::from(*count));
            *count = 0;
            self.changed &= self.changed - 1;
        }
    }
}

/// One thread's TLS and HTTP counters for a frontend, listener or server.
///
/// A connection can move between threads, so the gauges wrap around and only their sum is meaningful.
#[derive(Debug, Default)]
pub struct ProtocolCounters {
    pub ssl_sess: Counter,
    pub ssl_reused_sess: Counter,
    pub ssl_failed_handshake: Counter,
    pub ssl_ocsp_staple: Counter,
    pub ssl_failed_ocsp_staple: Counter,
    pub h1_open_streams: Counter,
    pub h2_open_connections: Counter,
    pub h2_open_streams: Counter,
    pub h3_open_connections: Counter,
    pub h3sess: Counter,
    pub h3req: Counter,
    /// The sessions of a TCP frontend that have switched to HTTP.
    pub http_upgrades: Counter,
    /// The parts of a frontend's `bin` and `bout` that HTTP/2 and HTTP/3 have carried.
    pub multiplexed_bytes: [Counter; 2],
    pub h2_events: [Counter; H2_EVENT_COUNT],
}

impl ProtocolCounters {
    /// Returns how often `event` has occurred.
    pub fn h2(&self, event: H2Event) -> u64 {
        self.h2_events[event as usize].get()
    }

    /// Counts bytes from and to a client that uses HTTP/2 or HTTP/3.
    #[inline]
    pub fn count_multiplexed(&self, bytes_in: u64, bytes_out: u64) {
        let [received, sent] = &self.multiplexed_bytes;
        received.add(bytes_in);
        sent.add(bytes_out);
    }

    /// Counts a TLS handshake. `was_resumed` is `None` if it failed.
    pub fn count_handshake(&self, was_resumed: Option<bool>) {
        match was_resumed {
            Some(false) => self.ssl_sess.inc(),
            Some(true) => self.ssl_reused_sess.inc(),
            None => self.ssl_failed_handshake.inc(),
        }
    }

    /// Resets everything except the gauges.
    pub fn clear(&self) {
        let totals = [
            &self.ssl_sess,
            &self.ssl_reused_sess,
            &self.ssl_failed_handshake,
            &self.ssl_ocsp_staple,
            &self.ssl_failed_ocsp_staple,
            &self.h3sess,
            &self.h3req,
            &self.http_upgrades,
        ];
        for counter in totals.into_iter().chain(&self.multiplexed_bytes).chain(&self.h2_events) {
            counter.set(0);
        }
    }
}
