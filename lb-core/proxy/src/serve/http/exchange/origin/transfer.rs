//! Sends the request to the server and receives the response head.
//!
//! This is one attempt on an established connection. The request is sent by a [`Pump`], called `upload`, which runs
//! while the head is awaited, because a server may respond before it has read the whole body. The outcome is a
//! response, a retry, or an error page.
//!
//! `Run` is the state of one request. Its `work` holds the buffers: `work.client` and `work.server` for the bytes
//! received from each side, and `work.out` for the serialised head. A *multiplexed* link is a stream, as in HTTP/2,
//! whose heads bypass those buffers. A `Connection` is not a socket, but a head's flags, such as `close` and `upgrade`.

use super::release::close_with_fin;
use super::server::{Attempt, Forwarded, RetryConditions, aborts_on_close};
use super::{Origin, Source};
use crate::base::check::Event;
use crate::base::http::captured::Capture;
use crate::base::http::connection_auth;
use crate::base::http::error_reason::ErrorReason;
use crate::model::exchange::{Cause, Exchange, Phase};
use crate::model::filter::ServerOutcome;
use crate::model::proxy::Backend;
use crate::model::server::RequestKey;
use crate::serve::delivery;
use crate::serve::ending::{Ending, count_upstream};
use crate::serve::http::exchange::buffering::scan_body;
use crate::serve::http::exchange::{RequestBody, Run, Stop};
use crate::serve::http::relay::{Pump, PumpError, Waiting};
use crate::upstream::abandoned;
use crate::upstream::connection::Upstream;
use crate::upstream::judgement::record_abandoned;
use haproxy_cfg_parser::model::Violations;
use lb_wire::clock;
use lb_wire::http::Link;
use lb_wire::http::defect::Defect;
use lb_wire::http::h1::{Body, Connection, Lenience, Parsed, add_accept, is_accepted, parse_response_with};
use lb_wire::http::h2::Unanswered;
use lb_wire::http::hardening::{Screen, harden_response};
use lb_wire::http::message::{Framing, Response, Version};
use lb_wire::net::{Buffer, Io};
use lb_wire::sessions::Stage;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Sleep, sleep};

/// Returns whether the client gets a server's 1xx response. An HTTP/1.0 client would take it for the final one (RFC 9110
/// 15.2), and so gets it only if the backend accepts that violation.
fn forwards_interim(exchange: &Exchange) -> bool {
    exchange.request.version != Version::Http10
        || (exchange.backend.as_ref().is_some_and(|backend| backend.options.accept_invalid_response)
            && lb_wire::tuning::current().response_violations.contains(Violations::INTERIM_IN_HTTP10))
}

/// Fails for a 1xx `response` in HTTP/1.0, if `acceptable-http-response-violations` excludes that.
fn check_interim_version(response: &Response) -> Result<(), NoResponse> {
    let is_refused = response.status < 200
        && response.version == Version::Http10
        && !lb_wire::tuning::current().response_violations.contains(Violations::INTERIM_IN_HTTP10);
    if is_refused { Err(NoResponse::invalid(Defect::InterimInHttp10)) } else { Ok(()) }
}

/// Reason why no response head was received.
enum NoResponse {
    /// The server closed or reset the connection before sending anything.
    Empty,
    /// The server closed or reset the connection in the middle of the head.
    Truncated,
    /// The response is not valid HTTP.
    Invalid(ErrorReason),
    /// The HTTP/2 server refused the stream without processing the request.
    Refused,
    /// `timeout server` expired.
    TimedOut,
    /// The client disconnected during the request body, or sent an invalid one.
    Client(PumpError),
    /// `timeout client` expired during the request body.
    ClientTimedOut,
    /// The client reset its connection or stream while it waited for the response.
    Reset,
    /// The client disconnected and `option abortonclose` is on.
    Aborted,
    /// The session was terminated from outside its own task, for example by `shutdown session`.
    Killed,
}

impl NoResponse {
    /// Returns the reason for a wait that its deadline has ended.
    fn at_deadline(was_killed: bool, waits_for_client: bool) -> Self {
        if was_killed {
            Self::Killed
        } else if waits_for_client {
            Self::ClientTimedOut
        } else {
            Self::TimedOut
        }
    }

    fn invalid(defect: Defect) -> Self {
        Self::Invalid(ErrorReason::InvalidResponse(defect))
    }

    /// Classifies the failure to read a head into `response`. `received` holds the start of an HTTP/1 head.
    #[cold]
    fn from_unanswered(reason: Unanswered, received: &Buffer, response: &mut Response) -> Self {
        match reason {
            Unanswered::Lost if received.is_empty() => Self::Empty,
            Unanswered::Lost => Self::Truncated,
            Unanswered::Refused => Self::Refused,
            Unanswered::Malformed => Self::invalid(response.defect.take().unwrap_or_default()),
        }
    }

    /// Returns the fault in the request or the response, or `None` if neither message has caused the failure.
    fn error_reason(&self) -> Option<ErrorReason> {
        match self {
            Self::Empty => Some(ErrorReason::NoResponse),
            Self::Truncated => Some(ErrorReason::IncompleteResponse),
            Self::Invalid(reason) => Some(*reason),
            Self::Refused => Some(ErrorReason::StreamRefused),
            Self::Client(error) => Some(error.upload_reason()),
            Self::ClientTimedOut => Some(ErrorReason::RequestBodyTimeout),
            Self::TimedOut | Self::Reset | Self::Aborted | Self::Killed => None,
        }
    }

    /// Selects a FIN or a reset for the connection to the server.
    #[cold]
    fn prepare_close(&self, server: &mut Link, upload: &Pump) {
        match self {
            Self::Empty | Self::Truncated | Self::ClientTimedOut => close_with_fin(server),
            // The kernel would keep offering the unsent data to a server that has stopped reading.
            Self::TimedOut if !upload.is_done() => server.reset_on_close(),
            _ => {}
        }
    }

    /// Returns whether the client caused the failure.
    fn is_client_error(&self) -> bool {
        matches!(self, Self::Client(_) | Self::ClientTimedOut | Self::Reset | Self::Aborted)
    }
}

impl Run<'_> {
    /// Sends the request and receives the response head. The request head is in `work.out`, and its first `sent` bytes
    /// were already written while connecting. On success, `source` receives the connection that delivers the body.
    pub(crate) async fn transfer(
        &mut self,
        backend: Arc<Backend>,
        mut upstream: Box<Upstream>,
        sent: usize,
        retry: RetryConditions,
        source: &mut Source,
    ) -> Result<Attempt, Stop> {
        let is_multiplexed = upstream.io.is_multiplexed();
        let mut upload = self.start_upload(&backend, &upstream, sent, retry);
        self.work.server.clear();
        self.set_stage(Stage::Answer);
        let outcome = self.receive_response_head(&backend, &mut upstream, &mut upload).await;
        self.record_upload(&mut upload);
        self.end_wait(&outcome, &upload);

        // An engine such as Pingora can produce the outcome itself, which must not affect the server's health.
        let is_from_server =
            if is_multiplexed { self.record_forwarding(&mut upstream.io, outcome.is_ok()) } else { true };
        if let Err(reason) = &outcome {
            reason.prepare_close(&mut upstream.io, &upload);
        }

        if is_from_server {
            // The loss of a reused connection may only mean that the server closed it while it was idle, so
            // the failure does not count against the server's health.
            if !(upstream.reused && matches!(outcome, Err(NoResponse::Empty))) {
                self.record_health(&outcome);
            }
            if backend.balance.uses_latency() {
                self.record_latency(&backend, &outcome, upload.last_progress, upstream.reused);
            }
        }
        if matches!(outcome, Err(NoResponse::Aborted | NoResponse::Reset))
            && let Some(server) = &self.exchange.server
        {
            record_abandoned(&backend, server, RequestKey::of(&self.exchange), upload.last_progress);
        }

        if self.should_retry(&backend, &outcome, retry, is_from_server) {
            let may_reuse_connection = upload.is_done() && !is_multiplexed;
            // Rewinding fails if the body that was sent is no longer available. The outcome is then final.
            if upload.rewind(&mut self.work.client) {
                // Pass the request's place in the server's connection count on to the retry.
                let slot = upstream.slot.detach();
                match outcome {
                    Ok(connection) if may_reuse_connection => {
                        self.release_for_retry(&backend, *upstream, connection)
                    }
                    Err(NoResponse::Empty | NoResponse::Truncated) => {
                        count_upstream(&self.exchange, |counters| counters.eresp.inc());
                    }
                    _ => {}
                }
                self.restore_request(upload);
                return Ok(Attempt::Retry(backend, slot));
            }
        }

        self.work.out = upload.reclaim();
        if is_multiplexed {
            crate::upstream::quic::record(&upstream.io, &mut self.exchange);
        }

        match outcome {
            // A filter, such as the cache, cannot use this 304, so the request is repeated without validators.
            Ok(_) if self.exchange.response.status == 304 && self.exchange.needs_full_response() => {
                Ok(Attempt::Unconditional(backend))
            }
            Ok(connection) => {
                self.exchange.times.response = Some(clock::now());
                let exchange = &mut self.exchange;
                upstream.io.with_io(|io| {
                    exchange.frontend.log.record_server_info(io, &mut exchange.server_connection)
                });
                self.has_connection_auth |= connection_auth::is_used(&exchange.request, &exchange.response);

                // After a protocol switch, the following bytes belong to the tunnel, not to a body.
                let framing = if connection.upgrade {
                    Framing::None
                } else {
                    upstream.io.read_framing(exchange.response.framing)
                };
                if is_from_server {
                    self.count_response();
                }
                backend.store_sticky_server(&mut self.exchange);

                // A filter, such as the cache, may replace the response.
                *source = Source::Server(Forwarded { backend, upstream, upload, connection, framing });
                let origin = if self.exchange.filters.is_some() {
                    self.offer_response(source)
                } else {
                    Origin::Server
                };
                Ok(Attempt::Done(origin))
            }
            Err(reason) => {
                let exchange = &mut self.exchange;
                upstream.io.with_io(|io| {
                    exchange.frontend.log.record_server_failure(io, &mut exchange.server_connection)
                });
                let leaves_retry_to_client =
                    upstream.reused && !(retry.repeatable && backend.retry_on.empty_response);
                if reason.is_client_error() {
                    abandoned::release(upstream, &self.exchange, upload.last_progress, upload.is_done());
                } else {
                    // Release the server connection before logging, so that the logged connection counts
                    // exclude this exchange.
                    drop(upstream);
                    self.abandon_upload(&mut upload);
                }
                self.handle_no_response(reason, leaves_retry_to_client, source).map(Attempt::Done)
            }
        }
    }

    /// Separates the time that the server has taken from the client's.
    #[inline(always)]
    fn end_wait(&mut self, outcome: &Result<Connection, NoResponse>, upload: &Pump) {
        let exchange = &mut self.exchange;
        let has_left = matches!(outcome, Err(NoResponse::Aborted | NoResponse::Reset));
        if has_left {
            exchange.server_connection.delivery = Some(delivery::of_departure(upload.last_progress));
        }
        delivery::set_awaited(exchange, false);

        if exchange.request.framing != Framing::None
            && let Some(connected) = exchange.times.connected
        {
            let upload_time = upload.last_progress.saturating_duration_since(connected);
            exchange.server_connection.upload_micros = upload_time.as_micros() as u64;
        }
    }

    /// Creates the transfer of the request, which takes over the serialised head and the body's filters.
    #[inline(always)]
    fn start_upload(
        &mut self,
        backend: &Backend,
        upstream: &Upstream,
        sent: usize,
        retry: RetryConditions,
    ) -> Pump {
        let mut head = std::mem::take(&mut self.work.out);
        let is_multiplexed = upstream.io.is_multiplexed();
        if is_multiplexed {
            head.clear();
        }

        let framing = self.exchange.request.framing;
        let chunked = matches!(framing, Framing::Chunked | Framing::UntilClose) && !is_multiplexed;
        // Only HTTP/2 and HTTP/3 can carry trailers after a body with a length.
        let takes_trailers = !upstream.io.is_http1()
            && upstream.slot.server().is_some_and(|server| server.http_versions().gateway.is_none());
        let framing = if takes_trailers { self.framing_with_trailers(framing) } else { framing };
        let mut upload = Pump::new(framing, chunked, head, clock::now()).keeping_surplus().already_sent(sent);

        // Keep a copy of the body if a retry may need it. When an HTTP/2 server refuses the stream, the
        // request is retried regardless of `retry-on`.
        let needs_copy = retry.has_retries_left && (retry.repeatable || is_multiplexed);
        if let Some(filtered) = &mut self.upload
            && let Some(mut filters) = filtered.body.take()
        {
            if needs_copy {
                // Allow the copy to be twice the buffer size, because filters may expand the body.
                filters.keep_copy(2 * self.client.plan.bufsize);
            }
            upload.set_filters(filters);
        } else if needs_copy {
            upload = upload.with_copy(self.work.client.filled(), self.client.plan.bufsize);
        }

        upload.drops_trailers = backend.extras.as_ref().is_some_and(|extras| extras.drops_trailers);
        if matches!(framing, Framing::Chunked | Framing::UntilClose)
            && let Some(filter) = self.exchange.trailer_filter()
        {
            upload.trailers.set_filter(filter);
        }
        upload
    }

    /// Returns whether `retries` and `retry-on` call for another attempt after `outcome`.
    #[inline(always)]
    fn should_retry(
        &self,
        backend: &Backend,
        outcome: &Result<Connection, NoResponse>,
        retry: RetryConditions,
        is_from_server: bool,
    ) -> bool {
        if matches!(outcome, Err(NoResponse::Refused)) {
            return retry.has_retries_left;
        }
        if !retry.repeatable || !retry.has_retries_left {
            return false;
        }

        let retry_on = &backend.retry_on;
        match outcome {
            Ok(_) => is_from_server && retry_on.statuses.contains(&self.exchange.response.status),
            Err(NoResponse::Empty) => retry_on.empty_response,
            Err(NoResponse::Truncated | NoResponse::Invalid(_)) => retry_on.junk_response,
            Err(NoResponse::TimedOut) => retry_on.response_timeout,
            Err(_) => false,
        }
    }

    /// Takes the head and the filters back from `upload`, for the next attempt. A body must have been rewound.
    #[cold]
    fn restore_request(&mut self, mut upload: Pump) {
        match &mut self.upload {
            Some(filtered) => filtered.body = upload.filters.take(),
            None => {
                self.body = RequestBody::Unread;
                self.exchange.bytes_in -= upload.received_size();
            }
        }
        self.work.out = upload.take_head();
    }

    /// Reports the server's response time to the balancing algorithm. It starts at `sent_at`, the last progress of
    /// the upload, so that a slow client does not count against the server.
    #[cold]
    fn record_latency(
        &self,
        backend: &Backend,
        outcome: &Result<Connection, NoResponse>,
        sent_at: std::time::Instant,
        is_reused: bool,
    ) {
        let exchange = &self.exchange;
        let Some(server) = &exchange.server else { return };
        match outcome {
            Ok(_) => backend.balance.record_response(server, sent_at, exchange.response.status),
            Err(NoResponse::Empty) if is_reused => {}
            Err(reason) if reason.is_client_error() || matches!(reason, NoResponse::Killed) => {}
            Err(_) => backend.balance.record_latency(server, sent_at, true),
        }
    }

    /// Reports the outcome to the server's passive health check (`observe layer7`).
    #[inline(always)]
    fn record_health(&self, outcome: &Result<Connection, NoResponse>) {
        let event = match outcome {
            Ok(_) if matches!(self.exchange.response.status, 0..=499 | 501 | 505) => Event::GoodResponse,
            Ok(_) => Event::BadStatus,
            Err(NoResponse::Empty | NoResponse::Truncated) => Event::BrokenPipe,
            Err(NoResponse::Invalid(_)) => Event::BadHeaders,
            Err(NoResponse::TimedOut) => Event::ReadTimeout,
            Err(_) => return,
        };
        if let Some(server) = &self.exchange.server {
            server.observe(event);
        }
    }

    /// Sends the request and waits for the final response head, forwarding any 1xx responses.
    async fn receive_response_head(
        &mut self,
        backend: &Backend,
        upstream: &mut Upstream,
        upload: &mut Pump,
    ) -> Result<Connection, NoResponse> {
        let client_timeout = self.exchange.client_timeout();
        let server_timeout = self.exchange.server_timeout(backend);
        let is_close_an_abort = aborts_on_close(backend);
        // The time at which the whole request had been sent, or `None` while the upload continues.
        let mut sent_at = upload.is_done().then(clock::now);
        // Set when an HTTP/2 server's response head has arrived. That head is already decoded, so the next
        // iteration skips HTTP/1 parsing. The value holds the head's connection flags, such as `upgrade`.
        let mut stream_head = None;
        // An HTTP/1 head is sent as part of `upload`. A stream's head must be sent separately, before the body.
        let mut is_head_sent = !upstream.io.is_multiplexed();
        loop {
            let parsed = match stream_head.take() {
                None => self.parse_response_head()?,
                stream_head => stream_head,
            };
            if let Some(connection) = parsed {
                self.apply_server_profile()?;
                self.check_upgrade(connection, &upstream.io, sent_at.is_some())?;
                check_interim_version(&self.exchange.response)?;
                if self.exchange.response.status >= 200 || connection.upgrade {
                    return Ok(connection);
                }
                self.count_interim();
                if forwards_interim(&self.exchange) {
                    self.send_interim().await.map_err(|_| NoResponse::Aborted)?;
                }
                continue;
            }

            // No complete head is buffered. Continue the upload until the server sends more, a timeout expires or the
            // client disconnects.
            let mut disconnect_poll_delay = self.disconnect_poll_delay(backend);
            let Upstream { io: server, .. } = upstream;
            let bufsize = self.client.plan.bufsize;
            stream_head = poll_fn(|cx| {
                let Self { client, work, exchange, withdraws_on_close, .. } = &mut *self;
                work.ensure_buffers(bufsize);

                // Send the head of a stream.
                if !is_head_sent
                    && let Poll::Ready(is_valid) =
                        server.poll_start_request(cx, &exchange.request, upload.is_done())
                {
                    is_head_sent = true;
                    if let Some(connection) = &exchange.server_connection.shared {
                        exchange.server_connection.stream_id = connection.lock().newest_stream_id();
                    }
                    if !is_valid {
                        return Poll::Ready(Err(NoResponse::Invalid(ErrorReason::UnsendableRequest)));
                    }
                }

                // Send as much of the request as possible.
                if is_head_sent && sent_at.is_none() {
                    let link = &mut client.link;
                    let relayed = if *withdraws_on_close {
                        upload.relay_unless_withdrawn(cx, exchange, link, &mut work.client, server)
                    } else {
                        upload.relay(cx, exchange, link, &mut work.client, server)
                    };
                    match relayed {
                        // Treat a failed write as the end of the request: the server may have sent a
                        // response before it stopped reading.
                        Poll::Ready(Ok(()) | Err(PumpError::WriteFailed)) => sent_at = Some(clock::now()),
                        Poll::Ready(Err(stop)) => return Poll::Ready(Err(NoResponse::Client(stop))),
                        Poll::Pending => {}
                    }
                }

                // Receive either a decoded head or, with HTTP/1, more bytes to parse.
                if let Poll::Ready(head) = server.poll_response(cx, &mut work.server, &mut exchange.response)
                {
                    return Poll::Ready(head.map_err(|reason| {
                        NoResponse::from_unanswered(reason, &work.server, &mut exchange.response)
                    }));
                }

                // Apply the timeout of the side that must act next. A pause that lb imposes is neither side's fault.
                let waits_for_client = is_head_sent && sent_at.is_none() && upload.waiting == Waiting::Read;
                let timeout = match waits_for_client {
                    true if upload.is_throttled() => None,
                    true => client_timeout,
                    false => server_timeout,
                };
                client.deadline.after(sent_at.unwrap_or(upload.last_progress), timeout);
                if client.deadline.poll(cx) {
                    let was_killed = client.deadline.was_killed();
                    return Poll::Ready(Err(NoResponse::at_deadline(was_killed, waits_for_client)));
                }

                // Decide whether to poll the client for a disconnect. An upload that is reading from the client detects
                // that itself. While the upload is blocked by the server, only a stream can be polled, because polling an
                // HTTP/1 connection would read body bytes.
                let polls_client = match sent_at {
                    Some(_) => {
                        disconnect_poll_delay.as_mut().is_none_or(|delay| delay.as_mut().poll(cx).is_ready())
                    }
                    None => !waits_for_client && client.link.is_multiplexed(),
                };
                if polls_client && self.poll_client_gone(cx, is_close_an_abort) {
                    let reason = if self.client_failed { NoResponse::Reset } else { NoResponse::Aborted };
                    return Poll::Ready(Err(reason));
                }
                if self.has_new_close() {
                    self.record_close(upload.last_progress, true);
                }

                // Before waiting, free the empty buffers, publish the byte count and let the filters make progress.
                let Self { work, exchange, meter, .. } = &mut *self;
                work.release_idle_buffers(bufsize);
                if sent_at.is_none() {
                    meter.update(exchange, exchange.bytes_in + upload.received_size(), 0);
                }
                let is_awaited = !waits_for_client && !exchange.server_connection.is_abandoned;
                delivery::set_awaited(exchange, is_awaited);
                exchange.poll_filters(cx, sent_at.unwrap_or(upload.last_progress));
                Poll::Pending
            })
            .await?;
        }
    }

    /// Applies the server's `http-hardening` profile to the response head.
    #[inline(always)]
    fn apply_server_profile(&mut self) -> Result<(), NoResponse> {
        let profiles = &self.client.plan.hardening;
        let Exchange { server, response, inspection, .. } = &mut self.exchange;
        let profile = server.as_ref().map(|server| server.transport.hardening);
        let Some(profile) = profile.filter(|profile| profiles.examines(*profile)) else {
            // An earlier attempt may have used a server with a profile.
            inspection.response_screen = None;
            return Ok(());
        };

        let screen = Screen::new(profiles.checks(profile));
        let result = harden_response(&screen, response, self.work.server.filled());
        inspection.response_screen = screen.keep(response.framing);
        if result.is_err() {
            response.clear();
        }
        result.map_err(NoResponse::invalid)
    }

    /// Completes and validates the response head if it switches protocols.
    #[inline(always)]
    fn check_upgrade(
        &mut self,
        connection: Connection,
        server: &Link,
        is_request_sent: bool,
    ) -> Result<(), NoResponse> {
        if connection.upgrade && !server.is_http1() {
            // An HTTP/2 server sends no `Sec-WebSocket-Accept`, so derive it from the request's key.
            add_accept(&self.exchange.request, &mut self.exchange.response);
        }

        // A 101 response is invalid before the request is fully sent, because the rest of the request could not
        // be distinguished from data of the new protocol.
        if self.exchange.response.status == 101 && (!is_request_sent || !self.is_valid_upgrade(connection)) {
            self.exchange.bytes_out += self.exchange.response.head_size() + self.work.server.len() as u64;
            return Err(NoResponse::Invalid(ErrorReason::InvalidUpgrade));
        }
        Ok(())
    }

    /// Returns a timer that postpones polling for the disconnect of a client that has sent its last request. If the
    /// response arrives first, the socket is never registered with the event loop, which saves two system calls.
    /// Returns `None` if the client must be polled at once.
    #[inline]
    fn disconnect_poll_delay(&self, backend: &Backend) -> Option<Pin<Box<Sleep>>> {
        const DELAY: Duration = Duration::from_millis(20);
        if !self.connection.close {
            return None;
        }
        let is_unregistered =
            matches!(&self.client.link, Link::Own(Io::Lazy(socket)) if !socket.is_registered());
        // Some clients send extra bytes after a body. If lb never read them, closing the socket would send a reset.
        let is_complete = self.exchange.request.framing == Framing::None && self.work.client.is_empty();
        if !is_unregistered || !is_complete || aborts_on_close(backend) {
            return None;
        }
        Some(Box::pin(sleep(DELAY)))
    }

    /// Returns whether the server's protocol switch is valid for the client's upgrade request.
    fn is_valid_upgrade(&self, connection: Connection) -> bool {
        let Exchange { request, response, .. } = &self.exchange;
        // lb generated the WebSocket key for an HTTP/2 client, so lb must verify the server's
        // accept value.
        let is_accepted = !self.client.link.is_multiplexed() || is_accepted(request, response);
        self.connection.upgrade && connection.upgrade && is_accepted
    }

    /// Parses a response head from the buffered bytes. Returns `None` if it is incomplete.
    fn parse_response_head(&mut self) -> Result<Option<Connection>, NoResponse> {
        if self.work.server.is_empty() {
            return Ok(None);
        }

        let plan = &self.client.plan;
        let response = &mut self.exchange.response;
        // Clear any earlier response, which was a 1xx or came from a previous attempt.
        if response.status != 0 {
            response.clear();
        }
        let mut connection = Connection::default();
        let method = self.exchange.request.method();
        let backend = self.exchange.backend.as_ref();
        let mut lenience =
            Lenience::new(backend.is_some_and(|backend| backend.options.accept_invalid_response));
        let bytes = self.work.server.filled();
        let parsed =
            parse_response_with(bytes, plan.max_headers, method, response, &mut connection, &mut lenience);

        match parsed {
            // The head must leave `tune.maxrewrite` bytes of the buffer free for rules that add headers.
            Parsed::Complete(head_size) if head_size + plan.maxrewrite <= plan.bufsize => {
                // The head has a violation that the backend is configured to tolerate.
                if let Some(position) = lenience.seen() {
                    if connection.upgrade {
                        add_accept(&self.exchange.request, response);
                    }
                    self.capture_invalid_response(position);
                    // The pool cannot count tolerated violations (glitches) per connection, so if a limit is
                    // configured, the first one already closes the connection.
                    connection.close |= lb_wire::tuning::current().h1_server_glitches.is_some();
                }
                let response = &mut self.exchange.response;
                self.work.server.consume(head_size);
                // If body bytes arrived together with the response head, validate their chunked encoding
                // now, so that an invalid response is rejected before any of it is forwarded.
                let framing = response.framing;
                if framing == Framing::Chunked
                    && scan_body(&mut Body::new(framing), &self.work.server).is_err()
                {
                    response.clear();
                    self.capture_invalid_response(0);
                    return Err(NoResponse::invalid(Defect::InvalidBody));
                }
                Ok(Some(connection))
            }
            Parsed::Partial if !self.work.server.is_full() => {
                response.clear();
                Ok(None)
            }
            // The head is too large or malformed.
            parsed @ (Parsed::Complete(_) | Parsed::Partial | Parsed::Invalid(..)) => {
                let defect = response.defect.unwrap_or(Defect::HeadTooLarge);
                response.clear();
                self.capture_invalid_response(match parsed {
                    Parsed::Complete(position) | Parsed::Invalid(_, position) => position,
                    Parsed::Partial => self.work.server.len(),
                });
                Err(NoResponse::invalid(defect))
            }
        }
    }

    /// Captures the invalid response for `show errors`, with `position` as the error offset.
    #[cold]
    fn capture_invalid_response(&self, position: usize) {
        let Exchange { session, frontend, backend, server, .. } = &self.exchange;
        let Some(backend) = backend else { return };
        let bytes = self.work.server.filled();
        let size = self.client.plan.bufsize;
        let mut capture = Capture::new(bytes, size, position, session.src, session.listener.id);
        capture.other = Some((frontend.name.clone(), frontend.id));
        capture.server = server.as_ref().map(|server| (server.name.clone(), server.id));
        backend.stats.unread.put(capture);
    }

    /// Ends an exchange that was killed while the server had its request. A complete request gets a 502, because the
    /// client would take a close as an invitation to repeat it.
    fn killed_before_response(&mut self, source: &mut Source) -> Result<Origin, Stop> {
        if self.body != RequestBody::Read && self.request_framing() != Framing::None {
            return Err(self.finish_killed());
        }
        let Ending { cause, phase } = Ending::forced(&self.client.deadline, Phase::Headers);
        match cause {
            Cause::Killed => Err(self.fail(cause, phase, 502)),
            // The server's state has ended the request, so a cache may supply a stale response.
            _ => self.server_failed(cause, phase, 502, source),
        }
    }

    /// Ends an exchange that got no response, usually with an error page. `leaves_retry_to_client` means that the
    /// server connection was reused, and that `retry-on` does not cover its loss.
    fn handle_no_response(
        &mut self,
        reason: NoResponse,
        leaves_retry_to_client: bool,
        source: &mut Source,
    ) -> Result<Origin, Stop> {
        self.apply_abort_verdict()?;
        self.exchange.error_reason = reason.error_reason();
        if reason.is_client_error() {
            count_upstream(&self.exchange, |counters| counters.cli_abrt.inc());
        } else if !matches!(reason, NoResponse::Killed) {
            count_upstream(&self.exchange, |counters| counters.eresp.inc());
        }

        // The cause and the phase form the termination state in the log, such as `sH`.
        let (cause, phase, status) = match reason {
            NoResponse::Killed => return self.killed_before_response(source),
            NoResponse::Empty if leaves_retry_to_client => {
                if let Some(response) = self.exchange.filter_outcome(ServerOutcome::Failure) {
                    self.terminate(Cause::Server, Phase::Headers);
                    return Ok(self.substitute(response, source));
                }
                // The server may have closed the reused connection just as the request was sent. Close the
                // client connection without a response, so that the client can retry if that is safe.
                return Err(self.finish_unanswered());
            }
            NoResponse::Client(PumpError::Malformed) => {
                // A profile has rejected the trailers. The HTTP/2 codec resets a stream for any other invalid trailer.
                if let Some(stream) = self.client.link.stream() {
                    stream.reset_as_malformed();
                }
                (Cause::Proxy, Phase::Headers, 400)
            }
            NoResponse::Client(PumpError::Aborted) => (Cause::Proxy, Phase::Headers, 400),
            NoResponse::Client(_) | NoResponse::Aborted => (Cause::Client, Phase::Headers, 400),
            NoResponse::ClientTimedOut => (Cause::ClientTimeout, Phase::Headers, 400),
            NoResponse::Reset => (Cause::Client, Phase::Data, 400),
            NoResponse::Empty | NoResponse::Refused => (Cause::Server, Phase::Headers, 502),
            NoResponse::Truncated | NoResponse::Invalid(_) => (Cause::Proxy, Phase::Headers, 502),
            NoResponse::TimedOut => (Cause::ServerTimeout, Phase::Headers, 504),
        };

        self.close |= reason.is_client_error();
        if status < 500 {
            return Err(self.fail(cause, phase, status));
        }
        self.exchange.count_tracked(&[(crate::base::table::Event::Failure, 1)]);
        self.server_failed(cause, phase, status, source)
    }
}
