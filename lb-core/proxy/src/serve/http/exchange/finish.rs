//! End of an exchange: statistics and the log line.

use super::buffering::counted_size;
use super::{Run, Skipped, Stop};
use crate::base::table::Event;
use crate::model::exchange::{Cause, Phase};
use crate::model::proxy::ProxyCounters;
use crate::model::proxy::deliveries::Delivery;
use crate::serve::delivery;
use crate::serve::ending::Ending;
use crate::serve::http::grpc::{self, GrpcStatus};
use crate::serve::trace;
use lb_wire::clock;
use lb_wire::http::message::Framing;
use std::time::Instant;

/// Bytes of a buffer that HAProxy uses to describe a message.
const MESSAGE_OVERHEAD: usize = 72;
/// Bytes of a buffer that HAProxy uses to describe a header or a chunk.
const FIELD_OVERHEAD: usize = 8;

impl Run<'_> {
    /// Counts a request whose head is complete.
    pub(super) fn count_request(&mut self) {
        let counters = self.exchange.frontend.stats.counters.mine();
        counters.req_tot.inc();
        counters.req_rate.add(1, clock::at(self.exchange.times.first_byte));
    }

    /// Counts an invalid or incomplete request.
    pub(super) fn count_bad_request(&mut self) {
        let counters = self.exchange.frontend.stats.counters.mine();
        counters.req_tot.inc();
        counters.req_rate.add(1, clock::at(self.exchange.times.first_byte));
        counters.ereq.inc();
        if self.exchange.termination.cause == Cause::Proxy {
            delivery::count(&self.exchange, Delivery::Refused, 0);
        }
        self.exchange.count_tracked(&[(Event::Request, 1), (Event::Error, 1)]);
        self.exchange.session.listener.count(|counters| counters.ereq.inc());
        counters.count_status(self.exchange.response.status);
    }

    /// Counts a denial by a rule: as a denied response if `phase` is `Phase::Headers`, otherwise as a denied
    /// request.
    pub(super) fn count_denied(&mut self, phase: Phase) {
        let count = |counters: &ProxyCounters| match phase {
            Phase::Headers => counters.dresp.inc(),
            _ => counters.dreq.inc(),
        };
        count(self.exchange.frontend.stats.counters.mine());
        self.exchange.session.listener.count(count);
        if let Some(backend) = &self.exchange.backend {
            count(backend.stats.counters.mine());
        }
        if phase == Phase::Headers
            && let Some(server) = &self.exchange.server
        {
            count(server.counters.mine());
        }
    }

    /// Counts the finished exchange and writes its log line.
    pub(super) fn finish(&mut self) {
        self.exchange.end_filters();
        let status = self.exchange.status();
        if delivery::is_in_loop(&self.exchange, status) {
            self.exchange.server_connection.delivery = Some(Delivery::Looped);
        }
        let now = clock::now();
        let exchange = &self.exchange;
        let (bytes_in, bytes_out) = self.meter.uncounted(exchange.bytes_in, exchange.bytes_out);
        let count_bytes = |counters: &ProxyCounters| {
            counters.bin.add(bytes_in);
            counters.bout.add(bytes_out);
        };

        let counters = exchange.frontend.stats.counters.mine();
        count_bytes(counters);
        if self.client.link.is_multiplexed() {
            counters.protocols().count_multiplexed(bytes_in, bytes_out);
        }
        exchange.session.listener.count(count_bytes);
        counters.count_status(status);
        exchange.count_tracked(&[(Event::BytesIn, bytes_in), (Event::BytesOut, bytes_out)]);

        let stage_times = exchange.times.stage_times(now);
        self.count_delivery(status, stage_times.server_bucket(exchange.server_connection.upload_micros));
        if let Some(backend) = &exchange.backend {
            let counters = backend.stats.counters.mine();
            count_bytes(counters);
            counters.count_status(status);
            stage_times.count(counters, backend.stats.counters.shared_count());
        } else if let Some(backend) = exchange.responding_backend() {
            count_bytes(backend.stats.counters.mine());
        }
        if let Some(server) = &exchange.server {
            let counters = server.counters.mine();
            count_bytes(counters);
            stage_times.count(counters, server.counters.shared_count());
            if matches!(exchange.termination.cause, Cause::Normal | Cause::Local | Cause::Proxy)
                && (1..500).contains(&exchange.server_connection.status)
                && !exchange.server_connection.is_abandoned
            {
                server.count_served(exchange);
            }
        }

        // Decrement the backend's session count before logging, so that the logged connection counts
        // exclude this exchange.
        self.in_backend = None;
        self.notify_and_log(now);
    }

    /// Counts what the client has received.
    #[inline]
    fn count_delivery(&self, status: u16, latency_bucket: usize) {
        let exchange = &self.exchange;
        let is_plain_success = exchange.termination.cause == Cause::Normal
            && (200..400).contains(&status)
            && exchange.server_connection.delivery.is_none()
            && !exchange.server_connection.is_tunnel
            && !matches!(self.skipped, Skipped::Fork(_));
        if is_plain_success {
            delivery::count(exchange, Delivery::Served, latency_bucket);
        } else {
            self.count_other_delivery(status, latency_bucket);
        }
    }

    #[inline(never)]
    fn count_other_delivery(&self, status: u16, latency_bucket: usize) {
        let exchange = &self.exchange;
        if exchange.server_connection.is_tunnel {
            delivery::count_session_end(exchange, clock::now());
            return;
        }
        // An abandoned request has already been counted, and a monitor is no client.
        if exchange.server_connection.is_abandoned || self.is_monitor() {
            return;
        }
        let Some(result) = delivery::of_exchange(exchange) else { return };
        delivery::count_for_upstream(exchange, result, latency_bucket);

        // A cache can respond in place of a server that has failed.
        let is_substituted = matches!(exchange.termination.phase, Phase::Connect | Phase::Headers)
            && (200..400).contains(&status);
        if !matches!(self.skipped, Skipped::Fork(_)) {
            let result = if is_substituted { Delivery::Served } else { result };
            delivery::count_for_frontend(exchange, result);
        }
    }

    /// Records the result of a response that may end a gRPC call. `in_trailers` is the status that its trailers had.
    #[inline(never)]
    pub(super) fn record_grpc_end(&mut self, in_trailers: Option<GrpcStatus>) {
        let connection = &self.exchange.server_connection;
        if connection.status < 400
            && connection.delivery.is_none()
            && let Some(status) = in_trailers.or_else(|| grpc::status_without_trailers(&self.exchange))
        {
            self.record_grpc_status(status);
        }
    }

    fn record_grpc_status(&mut self, status: GrpcStatus) {
        if status == GrpcStatus::Ok {
            return;
        }
        self.exchange.server_connection.delivery = Some(status.delivery(&self.exchange));
        if status.is_server_failure() {
            self.exchange.count_late_failure();
        }
    }

    /// Ends an exchange that was killed, for example by `shutdown session`. Closes the connection without a
    /// response.
    pub(super) fn finish_killed(&mut self) -> Stop {
        self.finish_killed_in(Phase::Done)
    }

    /// Like [`Self::finish_killed`], with the `phase` for the log.
    pub(super) fn finish_killed_in(&mut self, phase: Phase) -> Stop {
        Ending::forced(&self.client.deadline, phase).terminate(&mut self.exchange);
        self.exchange.response.clear();
        self.exchange.bytes_out = 0;
        self.close = true;
        self.finish();
        Stop::Closed
    }

    /// Ends an exchange that the client may repeat, because a reused server connection has closed. As in HAProxy,
    /// only the default `Connect from` line is logged.
    #[cold]
    pub(super) fn finish_unanswered(&mut self) -> Stop {
        let exchange = &self.exchange;
        self.meter.flush(exchange, exchange.bytes_in, exchange.bytes_out);
        exchange.count(|counters| counters.srv_abrt.inc());
        if !exchange.server_connection.is_abandoned {
            delivery::count(exchange, Delivery::BadResponse, 0);
        }
        if let Some(server) = &exchange.server {
            server.counters.mine().srv_abrt.inc();
        }
        // This flag is set if the frontend uses the default log format.
        if exchange.frontend.log.readable_only {
            crate::model::log::emit(exchange, clock::now(), &mut self.work.out);
        }
        self.close = true;
        Stop::Closed
    }

    /// Ends an exchange whose client disconnected.
    pub(super) fn finish_aborted(&mut self, phase: Phase) -> Stop {
        self.close = true;
        Ending::new(Cause::Client, phase).record(&mut self.exchange);
        self.finish();
        Stop::Closed
    }

    pub(super) fn count_client_abort(&mut self) {
        self.exchange.frontend.stats.counters.mine().cli_abrt.inc();
        if let Some(backend) = &self.exchange.backend {
            backend.stats.counters.mine().cli_abrt.inc();
        }
    }

    /// Counts a server's 1xx response.
    #[cold]
    pub(super) fn count_interim(&self) {
        if let Some(server) = &self.exchange.server {
            let counters = server.counters.mine();
            counters.req_tot.inc();
            counters.count_status(self.exchange.response.status);
        }
    }

    /// Counts a server's response, before rules modify it.
    pub(super) fn count_response(&mut self) {
        self.exchange.server_connection.status = self.exchange.response.status;
        if let Some(server) = &self.exchange.server {
            let counters = server.counters.mine();
            counters.req_tot.inc();
            let response = &self.exchange.response;
            counters.count_status(response.status);
            if matches!(response.framing, Framing::None | Framing::Length(0))
                && response.status == 200
                && let Some(status) = grpc::status_in_head(&response.headers)
            {
                self.record_grpc_status(status);
            }
        }
        self.exchange.count_fault();
    }

    /// Writes the log line, with the current time as the end of the exchange.
    pub(super) fn log(&mut self) {
        self.notify_and_log(clock::now());
    }

    /// Returns the size of the response head and of the body's buffered part.
    pub(super) fn arrived_response_size(&self) -> u64 {
        self.exchange.response.counted_size() + self.arrived_body_size()
    }

    /// Returns the size of the response body's buffered part. It is capped at what HAProxy's buffer would hold, so
    /// that both programs log the same byte count.
    pub(super) fn arrived_body_size(&self) -> u64 {
        let response = &self.exchange.response;
        let plan = &self.client.plan;
        let mut fields = usize::from(self.original_header_count);
        if response.framing == Framing::Chunked {
            fields += 1;
        }
        let capacity =
            plan.bufsize.saturating_sub(plan.maxrewrite + MESSAGE_OVERHEAD + fields * FIELD_OVERHEAD);

        let limit = (capacity as u64).saturating_sub(response.head_size());
        counted_size(response.framing, &self.work.server).min(limit)
    }

    /// Writes the log line when only `arrived` bytes of the response are known (`option logasap`).
    pub(super) fn log_early(&mut self, arrived: u64) {
        self.exchange.bytes_out += arrived;
        // A value that only the log line uses must not fail the response.
        let earlier_failure = std::mem::take(&mut self.exchange.failure);
        self.log_at(clock::now());
        self.exchange.failure = earlier_failure;
        self.exchange.bytes_out -= arrived;
        self.logged = true;
    }

    fn notify_and_log(&mut self, now: Instant) {
        // Observers see only the requests of clients, not background copies such as a cache refresh.
        if !matches!(self.skipped, Skipped::Fork(_)) {
            self.exchange.notify_observers(now);
        }
        self.log_at(now);
    }

    fn log_at(&mut self, now: Instant) {
        if self.logged {
            return;
        }
        crate::model::log::emit(&self.exchange, now, &mut self.work.out);
        trace::end(&mut self.exchange);
    }
}
