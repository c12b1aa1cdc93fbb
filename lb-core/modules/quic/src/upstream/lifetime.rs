//! Decides when an established connection to a server is pinged, kept as idle, and closed.

use super::connection::State;
use lb_proxy::model::server::Server;
use lb_proxy::upstream::pool::PURGE_DELAY;
use lb_wire::http::h3::Code;
use lb_wire::thread::{Phase, phase};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// Maximum time for which a connection without requests waits for the server to acknowledge what was sent.
const LINGER_TIME: Duration = Duration::from_secs(2);

/// Maximum interval of the pings that detect a closed port while requests wait.
const MAX_PING_INTERVAL: Duration = Duration::from_secs(3);

pub(super) struct Lifetime {
    server: Arc<Server>,
    /// While the connection counts as idle: since when, and its number of requests at that time.
    idle: Option<(Instant, u64)>,
    /// Number of ACK frames received.
    acknowledgements: u64,
    /// Time of the latest ping or acknowledgement.
    probed_at: Instant,
    closes_at: Option<Instant>,
}

impl Lifetime {
    pub(super) fn new(server: Arc<Server>) -> Self {
        Self { server, idle: None, acknowledgements: 0, probed_at: Instant::now(), closes_at: None }
    }

    /// Pings the server, keeps the connection as idle or closes it, as its state requires. Returns when to check again.
    pub(super) fn check(&mut self, state: &mut State, now: Instant) -> Instant {
        let received = state.quic.stats().frame_rx;
        if received.acks != self.acknowledgements {
            self.acknowledgements = received.acks;
            self.probed_at = now;
            state.unacknowledged_since = None;
        }
        // A request has used the connection since it became idle, which restarts the idle period.
        if self.idle.is_some_and(|(_, opened)| opened != state.opened) {
            self.end_idle();
        }

        let max_interval = state.settings.idle_timeout / 3;
        if state.active > 0 {
            return self.ping(state, max_interval.min(MAX_PING_INTERVAL), now);
        }
        if let Some(until) = self.keep_idle(state, now).filter(|until| now < *until) {
            let interval =
                self.server.transport.idle_ping.map_or(max_interval, |time| time.min(max_interval));
            return until.min(self.ping(state, interval, now));
        }

        self.end_idle();
        state.is_draining = true;
        // Only the control stream remains once the server has received all requests.
        let is_all_delivered = received.handshake_done > 0 && state.quic.streams().send_streams() <= 1;
        let closes_at = *self.closes_at.get_or_insert(now + LINGER_TIME);
        if is_all_delivered || now >= closes_at || phase() == Phase::Stopped {
            state.close(Code::NoError);
        }
        closes_at
    }

    /// Counts the connection as idle if the pool takes it, and returns until when it may stay.
    fn keep_idle(&mut self, state: &State, now: Instant) -> Option<Instant> {
        let server = &self.server;
        let is_stopping = matches!(phase(), Phase::Draining | Phase::Stopped);
        // With `strict-maxconn`, other threads could not close this connection to make room for a new one.
        if state.is_draining
            || is_stopping
            || server.transport.has_strict_maxconn
            || server.retired.load(Relaxed)
        {
            return None;
        }
        // Do not keep a connection to a server that is down: after a restart, it would ignore the packets.
        if server.config.check.shutdown_sessions && !server.is_up_or_in_panic() {
            return None;
        }

        if self.idle.is_none() {
            self.idle = Some((now, state.opened));
            let others = server.idle.fetch_add(1, Relaxed);
            let limit = server.config.pool_max_conn.and_then(|limit| u32::try_from(limit).ok());
            if limit.is_some_and(|limit| others >= limit) {
                return None;
            }
        }

        let purged_at = self.idle?.0.checked_add(server.config.pool_purge_delay.unwrap_or(PURGE_DELAY));
        let ping_deadline =
            state.unacknowledged_since.and_then(|since| since.checked_add(server.transport.idle_ping?));
        purged_at.into_iter().chain(ping_deadline).min()
    }

    fn end_idle(&mut self) {
        if self.idle.take().is_some() {
            self.server.idle.fetch_sub(1, Relaxed);
        }
    }

    /// Keeps QUIC's idle timeout from ending the connection while the server is alive. Returns the next due time.
    fn ping(&mut self, state: &mut State, interval: Duration, now: Instant) -> Instant {
        if now >= self.probed_at + interval {
            self.probed_at = now;
            state.unacknowledged_since.get_or_insert(now);
            state.quic.ping();
        }
        self.probed_at + interval
    }
}

impl Drop for Lifetime {
    fn drop(&mut self) {
        self.end_idle();
    }
}
