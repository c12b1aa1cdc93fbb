//! Maintains the *view* of a body: a copy of the payload received so far, up to one buffer, which fetches such as
//! `req.body` and `res.body` return.
//!
//! The view is filled before the first rule and again whenever a rule waits. The original bytes stay in the read
//! buffer (`work.client` or `work.server`), from which they are forwarded later.

use super::buffering::{Buffered, buffering_outcome, copy_payload, frame_complete_body};
use super::document::NoRoom;
use super::origin::{Peer, Source};
use super::{RequestBody, Run, Stop};
use crate::base::http::error_reason::ErrorReason;
use crate::base::table::Event;
use crate::model::exchange::{Cause, Exchange, Phase};
use crate::model::rule::{BodyWait, Room};
use lb_wire::clock;
use lb_wire::http::End;
use lb_wire::http::defect::Defect;
use lb_wire::http::hardening::check_arrived_trailers;
use lb_wire::http::message::{Framing, Method};
use lb_wire::net::Buffer;
use lb_wire::sessions::Stage;
use std::future::poll_fn;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// Reads a body into `buffer` until the body ends, the buffer is full or the read would block.
pub(super) fn poll_fill(
    cx: &mut Context<'_>,
    from: &mut impl End,
    framing: Framing,
    buffer: &mut Buffer,
) -> Poll<Buffered> {
    loop {
        if let Some(outcome) = buffering_outcome(framing, buffer) {
            return Poll::Ready(outcome);
        }
        match ready!(from.poll_read(cx, buffer.space())) {
            Ok(0) if framing == Framing::UntilClose => return Poll::Ready(Buffered::Complete),
            Ok(0) => return Poll::Ready(Buffered::Ended),
            Ok(length) => buffer.advance(length),
            Err(_) => return Poll::Ready(Buffered::Failed),
        }
    }
}

impl Run<'_> {
    /// Updates the view of the response body from `source`, or of the request body if there is no response yet.
    /// Returns `Pending` while the view can still grow.
    ///
    /// The request body keeps flowing to the origin, which may need it to produce the response.
    pub(super) fn poll_body_view(
        &mut self,
        cx: &mut Context<'_>,
        source: Option<&mut Source>,
    ) -> Poll<Buffered> {
        let is_large = match source {
            Some(_) => self.exchange.inspection.large_response.is_some(),
            None => self.holds_long_document(),
        };
        if is_large {
            return Poll::Ready(Buffered::Partial);
        }
        let link = &mut self.client.link;
        let work = &mut *self.work;
        let exchange = &mut self.exchange;
        // As in HAProxy, the head and the view together may not exceed `tune.bufsize` minus `tune.maxrewrite`. An SPOE
        // frame can then hold both.
        let capacity = self.client.plan.bufsize - self.client.plan.maxrewrite;
        let limit = |head_size: u64| capacity.saturating_sub(head_size as usize);

        let Some(source) = source else {
            let polled = poll_fill(cx, link, exchange.request.framing, &mut work.client);
            exchange.inspection.announced_request_size =
                copy_payload(exchange.request.framing, &work.client, &mut exchange.request_body);
            exchange.request_body.truncate(limit(exchange.bytes_in));
            return polled;
        };

        // The upload's result is ignored here. It stores any error, and reports it again when the response is relayed.
        let (framing, polled) = match source {
            Source::Server(server) => {
                let from = &mut server.upstream.io;
                let framing = server.framing;
                _ = server.upload.poll_upload(cx, exchange, link, &mut work.client, from);
                let polled = poll_fill(cx, from, framing, &mut work.server);
                match polled {
                    // Send a TCP ACK now, in case the server is waiting for one before it sends more.
                    Poll::Pending => from.acknowledge(),
                    Poll::Ready(Buffered::Failed) => server.mark_truncated(),
                    Poll::Ready(_) => {}
                }
                (framing, polled)
            }
            // An applet produces output only when it is driven, so alternate between reading and driving it.
            Source::Local(local) => loop {
                let has_body =
                    exchange.response.framing != Framing::None && self.original_method != Method::Head;
                let framing = if has_body { Framing::UntilClose } else { Framing::None };
                if let Some(upload) = &mut local.upload {
                    _ = upload.poll_upload(cx, exchange, link, &mut work.client, &mut local.body);
                }
                let polled = poll_fill(cx, &mut local.body, framing, &mut work.server);
                if polled.is_ready() || !local.body.drive(cx, exchange) {
                    break (framing, polled);
                }
            },
        };

        exchange.inspection.announced_response_size =
            copy_payload(framing, &work.server, &mut exchange.response_body);
        let arrived = exchange.response_body.len();
        exchange.response_body.truncate(limit(exchange.response.head_size()));
        // The stream of an HTTP/2 or FastCGI server can stay open after the last announced byte, so do not wait for
        // its end.
        if exchange.response.framing == Framing::Length(arrived as u64) {
            return Poll::Ready(Buffered::Complete);
        }
        polled
    }

    /// Updates the view without waiting. Returns whether the whole body has arrived.
    pub(super) async fn update_body_view(&mut self, mut source: Option<&mut Source>) -> bool {
        let polled = poll_fn(|cx| Poll::Ready(self.poll_body_view(cx, source.as_deref_mut()))).await;
        polled == Poll::Ready(Buffered::Complete)
    }

    /// Waits until the view is complete or, if `at_least` is not 0, has that many bytes.
    async fn wait_for_view(
        &mut self,
        timeout: Option<Duration>,
        at_least: usize,
        mut source: Option<&mut Source>,
    ) -> Buffered {
        self.client.deadline.after(clock::now(), timeout);
        poll_fn(|cx| {
            let polled = self.poll_body_view(cx, source.as_deref_mut());
            let view =
                if source.is_some() { &self.exchange.response_body } else { &self.exchange.request_body };
            match polled {
                Poll::Pending if at_least > 0 && view.len() >= at_least => Poll::Ready(Buffered::Partial),
                Poll::Pending if self.client.deadline.poll(cx) => Poll::Ready(Buffered::TimedOut),
                polled => polled,
            }
        })
        .await
    }

    /// Buffers the request body, after `100 Continue` if the client expects it. `timeout` defaults to the request
    /// timeout.
    pub(super) async fn buffer_request(&mut self, timeout: Option<Duration>, at_least: usize) -> Buffered {
        let framing = self.exchange.request.framing;
        if framing == Framing::None {
            return Buffered::Complete;
        }
        if self.connection.expect_continue && self.send_continue().await.is_err() {
            return Buffered::Failed;
        }

        let timeout = self.wait_timeout(timeout);
        let buffered = self.wait_for_view(timeout, at_least, None).await;
        if buffered == Buffered::Complete && framing == Framing::UntilClose {
            // A stream without `Content-Length` has ended, so its length is now known.
            self.exchange.request.framing =
                frame_complete_body(&mut self.work.client, &self.client.link.take_trailers());
        }
        buffered
    }

    /// Returns a rule's `timeout` for the request body, or else the request timeout.
    fn wait_timeout(&self, timeout: Option<Duration>) -> Option<Duration> {
        let timeouts = &self.exchange.frontend.timeouts;
        timeout.or(timeouts.http_request).or(timeouts.client)
    }

    /// Like [`Self::buffer_request`], but reads all of a document that access rules test, in spite of `at_least`.
    async fn buffer_for_rules(
        &mut self,
        timeout: Option<Duration>,
        options: BodyWait,
    ) -> Result<Buffered, NoRoom> {
        if self.exchange.inspection.document.is_some() {
            return Ok(Buffered::Partial);
        }
        let needs_document = |exchange: &Exchange| exchange.tests_documents() && exchange.is_document();
        let at_least = options.at_least as usize;
        let at_least = if at_least > 0 && needs_document(&self.exchange) { 0 } else { at_least };
        let mut buffered = self.buffer_request(timeout, at_least).await;

        // The view is smaller than the buffer.
        let view_size = self.exchange.request_body.len() as u64;
        let mut is_cut = buffered == Buffered::Partial
            || (buffered == Buffered::Complete
                && self.exchange.inspection.announced_request_size > view_size);
        if is_cut && needs_document(&self.exchange) {
            let timeout = self.wait_timeout(timeout);
            buffered = Box::pin(self.read_document(timeout)).await?;
            is_cut = buffered == Buffered::Partial;
        } else if is_cut && options.uses_large_buffer && (at_least == 0 || view_size < at_least as u64) {
            buffered = Box::pin(self.read_large_body(at_least)).await?;
            is_cut = buffered == Buffered::Partial;
        }
        if options.uses_large_buffer
            && let Some(document) = &mut self.exchange.inspection.document
        {
            document.is_large_buffer = true;
        }
        // With `no-fail`, a client must not be able to hide a field by sending it late.
        self.exchange.inspection.is_body_cut = is_cut || buffered == Buffered::TimedOut;
        Ok(buffered)
    }

    /// Implements `option http-buffer-request` and `http-request wait-for-body`.
    pub(super) async fn wait_for_request_body(
        &mut self,
        timeout: Option<Duration>,
        options: BodyWait,
    ) -> Result<(), Stop> {
        let Ok(buffered) = self.buffer_for_rules(timeout, options).await else {
            self.close = true;
            // Do not drain the body, because the request would hold its memory meanwhile.
            self.body = RequestBody::Read;
            return Err(self.fail(Cause::Resource, Phase::Request, 503));
        };
        match buffered {
            Buffered::TimedOut if options.survives_timeout && !self.was_killed() => {}
            Buffered::TimedOut => {
                self.exchange.times.request = None;
                if self.was_killed() {
                    return Err(self.finish_killed());
                }
                return Err(self.fail_request_body(Cause::ClientTimeout, 408));
            }
            Buffered::Malformed => return Err(self.refuse_request_body()),
            // The client has disconnected, but keep running the rules so that the log shows the selected
            // backend.
            Buffered::Ended | Buffered::Failed => self.body = RequestBody::Aborted,
            Buffered::Complete | Buffered::Partial => {}
        }

        if let Some(screen) = &self.exchange.inspection.request_screen
            && let Err(defect) =
                check_arrived_trailers(screen, self.exchange.request.framing, self.work.client.filled())
        {
            self.exchange.error_reason = Some(ErrorReason::InvalidRequest(defect));
            return Err(self.fail_request_body(Cause::Proxy, 400));
        }

        // The request time includes the wait for the body.
        self.exchange.times.request = Some(clock::now());
        self.exchange.request_room = self.room(self.exchange.request.counted_size(), &self.work.client);
        Ok(())
    }

    /// Handles a request body that has failed while the frontend's content rules waited for it. As in HAProxy, an
    /// invalid one counts like an invalid head, because those rules run before the request is accepted.
    pub(super) async fn check_inspected_body(&mut self) -> Result<(), Stop> {
        match poll_fn(|cx| Poll::Ready(self.poll_body_view(cx, None))).await {
            Poll::Ready(Buffered::Malformed) => {
                self.count_request();
                self.exchange.count_tracked(&[(Event::Request, 1), (Event::Error, 1)]);
                return Err(self.refuse_request_body());
            }
            Poll::Ready(Buffered::Ended | Buffered::Failed) => self.body = RequestBody::Aborted,
            _ => {}
        }
        Ok(())
    }

    /// Selects the response to a request whose body is malformed.
    fn refuse_request_body(&mut self) -> Stop {
        self.exchange.error_reason = Some(ErrorReason::InvalidRequest(Defect::InvalidBody));
        self.fail_request_body(Cause::Proxy, 400)
    }

    /// Counts a request error, and selects a response after which the connection closes.
    fn fail_request_body(&mut self, cause: Cause, status: u16) -> Stop {
        self.close = true;
        self.exchange.frontend.stats.counters.mine().ereq.inc();
        self.exchange.session.listener.count(|counters| counters.ereq.inc());
        self.fail(cause, Phase::Request, status)
    }

    /// Waits for the view of the response's body and, with `use-large-buffer`, for the part beyond it.
    async fn buffer_response(
        &mut self,
        timeout: Duration,
        options: BodyWait,
        source: &mut Source,
    ) -> Result<Buffered, NoRoom> {
        let at_least = options.at_least as usize;
        let buffered = self.wait_for_view(Some(timeout), at_least, Some(&mut *source)).await;

        let view_size = self.exchange.response_body.len();
        let inspection = &self.exchange.inspection;
        let is_cut = buffered == Buffered::Partial
            || (buffered == Buffered::Complete && inspection.announced_response_size > view_size as u64);
        let is_tunnel = matches!(&*source, Source::Server(server) if server.connection.upgrade);
        let needs_more = options.uses_large_buffer && (at_least == 0 || view_size < at_least);
        if needs_more && is_cut && !is_tunnel && inspection.large_response.is_none() {
            return Box::pin(self.read_large_response(at_least, source)).await;
        }
        Ok(buffered)
    }

    /// Implements `http-response wait-for-body`.
    pub(super) async fn wait_for_response_body(
        &mut self,
        timeout: Duration,
        options: BodyWait,
        source: &mut Source,
    ) -> Result<(), Stop> {
        self.set_stage(Stage::Data);
        let Ok(buffered) = self.buffer_response(timeout, options, source).await else {
            return Err(self.fail(Cause::Resource, Phase::Headers, 503));
        };
        match buffered {
            Buffered::TimedOut if self.was_killed() => return Err(self.finish_killed()),
            Buffered::TimedOut if options.survives_timeout => {}
            Buffered::TimedOut => {
                self.exchange.count_late_failure();
                return Err(self.fail(Cause::ServerTimeout, Phase::Headers, 504));
            }
            Buffered::Malformed => return Err(self.refuse_response_body(Defect::InvalidBody)),
            // A truncated body is detected later, when it is forwarded.
            Buffered::Complete | Buffered::Partial | Buffered::Ended | Buffered::Failed => {}
        }
        if let Source::Server(server) = &*source
            && let Some(screen) = &self.exchange.inspection.response_screen
            && let Err(defect) = check_arrived_trailers(screen, server.framing, self.work.server.filled())
        {
            return Err(self.refuse_response_body(defect));
        }
        self.exchange.response_room = self.room(self.exchange.response.counted_size(), &self.work.server);
        Ok(())
    }

    /// Selects the reply that replaces a response whose body has a `defect`.
    fn refuse_response_body(&mut self, defect: Defect) -> Stop {
        self.exchange.count_late_failure();
        self.exchange.times.response = None;
        self.exchange.error_reason = Some(ErrorReason::InvalidResponse(defect));
        self.fail(Cause::Proxy, Phase::Headers, 502)
    }

    /// Computes how many bytes rules may add to a head of `head_size` bytes whose body is in `buffer`.
    #[inline]
    pub(super) fn room(&self, head_size: u64, buffer: &Buffer) -> Room {
        let plan = &self.client.plan;
        Room::new(
            plan.bufsize,
            plan.maxrewrite,
            usize::try_from(head_size).unwrap_or(usize::MAX),
            buffer.len(),
        )
    }
}
