//! Responses that come from a service, such as the statistics page, or from a filter, such as the cache.
//! They pass the same rules and filters as a server's response.

use super::applet::Running;
use super::buffering::Buffered;
use super::{After, RequestBody, Run};
use crate::clock;
use crate::exchange::{Cause, Phase};
use crate::filter::{Checkpoint, Event, LocalResponse, Pipeline};
use crate::http::h1::{FramingHeader, chunk_header};
use crate::http::message::{Framing, Method, Version};
use crate::http::{HeaderId, HeaderKey};
use crate::rule::Verdict;
use crate::service::{self, Answer, Choice, PIECE, Pieces};
use bytes::Bytes;
use std::future::poll_fn;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};
use std::task::Poll;

/// Maximum number of bytes copied at a time from an in-memory response body, such as a cached one.
const MAX_SLICE: usize = 128 * 1024;

static CONTENT_LENGTH: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"content-length"));

/// Body of a local response.
pub(super) enum Source {
    Whole(Bytes),
    Pieces(Box<dyn Pieces>),
    Applet(Box<Running>),
}

fn write_piece(piece: &[u8], chunked: bool, is_last: bool, out: &mut Vec<u8>) {
    if !chunked {
        return out.extend_from_slice(piece);
    }
    if !piece.is_empty() {
        chunk_header(piece.len(), out);
        out.extend_from_slice(piece);
        out.extend_from_slice(b"\r\n");
    }
    if is_last {
        out.extend_from_slice(b"0\r\n\r\n");
    }
}

impl Run<'_> {
    /// Responds to the request with a service.
    pub(super) async fn serve(&mut self, choice: &Choice) -> After {
        if let Some(after) = self.request_head_checkpoint().await {
            return after;
        }
        let Some(service) = service::find(choice) else { return self.respond_with_status(500).await };
        if let Some(applet) = service.applet(&self.exchange) {
            return Box::pin(self.serve_applet(service.name(), applet)).await;
        }
        let wants_body = service.reads_body(&self.exchange);
        let whole = wants_body && self.buffer_body(None, 0).await == Buffered::Whole;
        if whole {
            self.expose_request_body();
        }
        self.intercept(service.name());
        let body = whole.then_some(&*self.exchange.request_body);
        let (head, source) = match Arc::clone(&service).answer(&self.exchange, body) {
            Answer::Message(message) => {
                let body = Source::Whole(message.body.clone());
                (message, body)
            }
            Answer::Pieces(head, pieces) => (head, Source::Pieces(pieces)),
            Answer::Later(message) => {
                let message = message.await;
                let body = Source::Whole(message.body.clone());
                (message, body)
            }
        };
        head.write(&mut self.exchange.response);
        self.send_source(source, service.is_ruled()).await
    }

    /// Lets filters decide on a request that no server will receive. Returns `Some` if one ended the exchange.
    async fn request_head_checkpoint(&mut self) -> Option<After> {
        if !self.exchange.has_checkpoints() {
            return None;
        }
        Box::pin(self.request_checkpoint(crate::filter::Checkpoint::RequestHead)).await
    }

    /// Answers the request with a filter's response, such as a cache hit, instead of forwarding it.
    pub(super) async fn serve_local(&mut self, response: LocalResponse) -> After {
        if let Some(after) = self.request_head_checkpoint().await {
            return after;
        }
        self.intercept(response.name);
        self.send_local(response).await
    }

    /// Sends a response that a filter produced. Its head is already in `exchange.response`.
    pub(super) async fn send_local(&mut self, LocalResponse { name, body }: LocalResponse) -> After {
        self.exchange.service = Some(name);
        let response = &mut self.exchange.response;
        response.headers.remove_of(HeaderId::TransferEncoding);
        response.headers.remove_of(HeaderId::ContentLength);
        if !matches!(response.status, ..200 | 204 | 304) {
            response.headers.append_key(&CONTENT_LENGTH, itoa::Buffer::new().format(body.len()).as_bytes());
        }
        response.framing = if body.is_empty() { Framing::None } else { Framing::Length(body.len() as u64) };
        self.send_source(Source::Whole(body), true).await
    }

    /// Records that the service `name` handles the request instead of a server.
    pub(super) fn intercept(&mut self, name: &'static str) {
        let now = clock::now();
        let times = &mut self.exchange.times;
        (times.dequeued, times.connected, times.response) = (Some(now), Some(now), Some(now));
        self.exchange.service = Some(name);
        self.terminate(Cause::Local, Phase::Request);
        match &self.exchange.backend {
            Some(backend) => backend.stats.last_session.store(clock::at(now), Ordering::Relaxed),
            None => self.exchange.frontend.stats.counters.mine().intercepted.inc(),
        }
        self.decide_keep_alive();
        if self.exchange.filters.is_some() {
            self.filter_request_head();
        }
    }

    /// Sends the head in `exchange.response` with the body `source`, passing both through the filters. If
    /// `is_ruled`, the `http-response` rules run first.
    pub(super) async fn send_source(&mut self, source: Source, is_ruled: bool) -> After {
        self.exchange.fire_server_connected();
        self.exchange.fire(&[Event::HttpWaitResponse, Event::ProcessStoreRulesResponse, Event::HttpResponse]);
        if is_ruled && let Some(after) = self.run_service_response_rules().await {
            return after;
        }
        if let Source::Applet(_) = source {
            // The applet may still read the request body, so it must not be discarded yet.
            let body = std::mem::replace(&mut self.body, RequestBody::Read);
            self.begin_message();
            if self.exchange.response.headers.first_of(HeaderId::ContentLength).is_none() {
                self.frame_unknown_length();
            }
            // A response without a body ends the applet at once, so the rest of the request is never read.
            let (_, framing) = FramingHeader::of_response(&self.exchange.response, self.original_method);
            self.close |= body != RequestBody::Read && framing == Framing::None;
        } else {
            self.begin_message();
        }
        if let Source::Pieces(..) = source {
            self.frame_unknown_length();
        }
        let pipeline = if self.exchange.filters.is_some() { self.filter_response_head() } else { None };
        match source {
            Source::Whole(body) if pipeline.is_none() && body.len() <= MAX_SLICE => {
                self.send_whole(&body).await
            }
            source => Box::pin(self.stream_response(source, pipeline)).await,
        }
    }

    /// Runs the `http-response` rules on a local response. Returns `Some` if a rule ended the exchange, in
    /// which case that response must not be sent.
    async fn run_service_response_rules(&mut self) -> Option<After> {
        let has_backend_rules =
            self.exchange.backend.as_ref().is_some_and(|one| !one.rules.http_response.is_empty());
        let has_checkpoints = self.exchange.has_checkpoints();
        if has_checkpoints
            && let Some(after) =
                Box::pin(self.service_checkpoints(&[Checkpoint::ContentResponse, Checkpoint::HttpResponse]))
                    .await
        {
            return Some(after);
        }
        if has_backend_rules || !self.frontend().rules.http_response.is_empty() {
            let frontend = Arc::clone(self.frontend());
            let backend = self.exchange.backend.clone();
            let backend = backend.as_ref().map(|backend| &backend.rules.http_response);
            for rules in [backend, Some(&frontend.rules.http_response)] {
                let Some(rules) = rules.filter(|rules| !rules.is_empty()) else { continue };
                let verdict = self.run_rules(rules).await;
                if !matches!(verdict, Ok(Verdict::Continue))
                    && let Some(after) = Box::pin(self.replace_service_response(verdict)).await
                {
                    return Some(after);
                }
            }
        }
        if has_checkpoints
            && let Some(after) = Box::pin(self.service_checkpoints(&[Checkpoint::ResponseHead])).await
        {
            return Some(after);
        }
        self.capture_set_cookie();
        None
    }

    /// Passes checkpoints of a local response. Returns `Some` if a filter ended the exchange.
    async fn service_checkpoints(&mut self, checkpoints: &[Checkpoint]) -> Option<After> {
        for checkpoint in checkpoints {
            let verdict = self.checkpoint(*checkpoint).await;
            if let Some(after) = self.replace_service_response(verdict).await {
                return Some(after);
            }
        }
        None
    }

    /// Applies a verdict on a local response. Returns `Some` if that response must not be sent.
    async fn replace_service_response(&mut self, verdict: Result<Verdict, After>) -> Option<After> {
        match verdict {
            Ok(Verdict::Reply(reply) | Verdict::Tarpit(reply)) => Some(self.respond_with_reply(&reply).await),
            Ok(verdict @ (Verdict::Reject | Verdict::SilentDrop { .. })) => {
                Some(self.reject_response(&verdict))
            }
            Ok(_) => None,
            Err(after) => Some(after),
        }
    }

    /// Returns the next part of the response body, and whether it is the last. A body that is already in
    /// memory is split into parts of at most `limit` bytes.
    async fn next_piece(&mut self, source: &mut Source, limit: usize) -> Result<(Bytes, bool), Cause> {
        match source {
            Source::Whole(rest) => Ok((rest.split_to(rest.len().min(limit)), rest.is_empty())),
            Source::Pieces(pieces) => {
                let mut piece = String::with_capacity(2 * PIECE);
                let more = pieces.next(&mut piece);
                Ok((piece.into(), !more))
            }
            Source::Applet(running) => self.next_of_applet(running).await,
        }
    }

    /// Sets the framing of a response whose body is generated while it is sent.
    fn frame_unknown_length(&mut self) {
        let has_chunks = self.exchange.request.version > Version::Http10;
        let response = &mut self.exchange.response;
        response.headers.remove_of(HeaderId::ContentLength);
        response.framing = if has_chunks { Framing::Chunked } else { Framing::UntilClose };
        if has_chunks && self.original_method != Method::Head {
            response.headers.append_key(&HeaderKey::new(b"transfer-encoding"), b"chunked");
        }
        self.close |= !has_chunks;
    }

    /// Sends a locally generated response piece by piece. The body passes through the filters in `pipeline`,
    /// if any.
    async fn stream_response(&mut self, mut source: Source, mut pipeline: Option<Pipeline>) -> After {
        let framing = self.write_response_head();
        let chunked = self.client.link.needs_chunks(framing);
        self.exchange.bytes_out += self.exchange.response.counted_size();
        let mut is_last = framing == Framing::None;
        loop {
            if !is_last {
                let next = match &mut pipeline {
                    Some(pipeline) => self.next_filtered(&mut source, pipeline).await,
                    None => self.next_piece(&mut source, MAX_SLICE).await,
                };
                let piece;
                (piece, is_last) = match next {
                    Ok(next) => next,
                    Err(cause) => {
                        self.terminate(cause, Phase::Data);
                        return self.abort_response(framing);
                    }
                };
                self.exchange.bytes_out += piece.len() as u64;
                write_piece(&piece, chunked, is_last, &mut self.work.out);
            }
            if self.send_out().await.is_err() {
                self.terminate(Cause::Client, Phase::Data);
                return self.abort_response(framing);
            }
            if is_last {
                break;
            }
            self.work.out.clear();
            self.meter.update(&self.exchange, self.exchange.bytes_in, self.exchange.bytes_out);
            // Yield to other connections explicitly, because writes to a fast client never block.
            tokio::task::yield_now().await;
        }
        self.end_message().await
    }

    /// Passes the next part of the body `source` through the filters. Returns the filtered bytes, which may
    /// be empty, and whether the body has ended.
    async fn next_filtered(
        &mut self,
        source: &mut Source,
        pipeline: &mut Pipeline,
    ) -> Result<(Bytes, bool), Cause> {
        if pipeline.wants_input() {
            let (piece, is_last) = self.next_piece(source, self.client.plan.bufsize).await?;
            pipeline.push(&piece);
            if is_last {
                pipeline.end();
            }
        }
        let (exchange, deadline) = (&mut self.exchange, &mut self.client.deadline);
        let may_pause = matches!(source, Source::Applet(_));
        deadline.set(None);
        poll_fn(|cx| {
            pipeline.advance(cx, exchange, false).map_err(|_| Cause::Proxy)?;
            if pipeline.is_throttled() || may_pause {
                pipeline.advance(cx, exchange, true).map_err(|_| Cause::Proxy)?;
            }
            if !pipeline.is_throttled() || !pipeline.output().is_empty() {
                return Poll::Ready(Ok(()));
            }
            if deadline.poll(cx) { Poll::Ready(Err(Cause::Killed)) } else { Poll::Pending }
        })
        .await?;
        let output = Bytes::copy_from_slice(pipeline.output());
        pipeline.consume(output.len());
        Ok((output, pipeline.is_finished()))
    }
}
