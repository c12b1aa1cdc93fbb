//! End of a TCP session: statistics and the log line.

use super::session::TcpSession;
use crate::model::exchange::{Cause, Phase};
use crate::model::proxy::{Frontend, ProxyCounters};
use crate::serve::ending::{Ending, count_upstream};
use crate::serve::{delivery, trace};
use std::time::Instant;

impl TcpSession {
    /// Sets the termination state unless it is already set.
    pub(super) fn terminate(&mut self, cause: Cause, phase: Phase) {
        Ending::new(cause, phase).terminate(&mut self.exchange);
    }

    /// Applies `count` to the counters of the frontend and listener, and of the backend and server
    /// if chosen.
    pub(super) fn count(&self, count: impl Fn(&ProxyCounters)) {
        count(self.exchange.frontend.stats.counters.mine());
        self.exchange.session.listener.count(&count);
        count_upstream(&self.exchange, count);
    }

    /// Writes the log line immediately if `option logasap` is set or the format needs no
    /// end-of-session values.
    pub(super) fn log_early(&mut self) {
        let Frontend { log, options, .. } = &*self.exchange.frontend;
        if (log.early || options.logasap) && log.logger.is_some() {
            self.log(Instant::now());
        }
    }

    fn log(&mut self, now: Instant) {
        self.logged = true;
        let mut line = Vec::new();
        self.exchange.ignoring_failure(|exchange| crate::model::log::emit(exchange, now, &mut line));
    }

    /// Counts the finished session and writes its log line.
    pub(super) fn finish(&mut self) {
        self.exchange.end_filters();
        let now = Instant::now();
        if self.exchange.times.connected.is_some() {
            delivery::count_session_end(&self.exchange, now);
        } else if let Some(result) = delivery::of_exchange(&self.exchange) {
            delivery::count(&self.exchange, result, 0);
        }

        let exchange = &self.exchange;
        self.meter.flush(exchange, exchange.bytes_in, exchange.bytes_out);
        if let Some(backend) = &exchange.backend {
            let counters = &backend.stats.counters;
            exchange.times.count_session(now, counters.mine(), counters.shared_count());
        }
        if let Some(server) = &exchange.server {
            exchange.times.count_session(now, server.counters.mine(), server.counters.shared_count());
        }

        // Remove the session from the backend's count before logging, because the logged connection counts
        // exclude this session.
        self.in_backend = None;
        exchange.notify_observers(now);
        let silent = exchange.bytes_in == 0 && exchange.frontend.options.dontlognull;
        if !self.logged && !silent {
            self.log(now);
        }
        // The session's trace was delivered to any live tap when it connected. Start a second trace to report the
        // error that has ended it.
        if self.exchange.termination.cause != Cause::Normal && self.exchange.recorder.is_none() {
            trace::begin(&mut self.exchange);
        }
        trace::end(&mut self.exchange);
    }
}
