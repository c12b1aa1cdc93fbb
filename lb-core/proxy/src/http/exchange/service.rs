//! Responses of internal services, such as the statistics page and metrics.

use super::buffering::Buffered;
use super::{After, Run};
use crate::clock;
use crate::exchange::{Cause, Phase};
use crate::http::h1::chunk_header;
use crate::http::message::{Framing, Method, Version};
use crate::http::{HeaderId, HeaderKey};
use crate::otel::Event as Traced;
use crate::rule::Verdict;
use crate::service::{self, Answer, Choice, PIECE, Pieces};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Maximum number of bytes of a stored body that are copied for one client at a time.
const MAX_SLICE: usize = 128 * 1024;

/// Body of a service's response.
enum Source {
    Whole(Bytes),
    Pieces(Box<dyn Pieces>),
}

impl Source {
    /// Returns the next part of the response body, and whether it is the last.
    fn next(&mut self) -> (Bytes, bool) {
        match self {
            Self::Whole(rest) => (rest.split_to(rest.len().min(MAX_SLICE)), rest.is_empty()),
            Self::Pieces(pieces) => {
                let mut piece = String::with_capacity(2 * PIECE);
                let more = pieces.next(&mut piece);
                (piece.into(), !more)
            }
        }
    }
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
    /// Responds to the request with an internal service.
    pub(super) async fn serve(&mut self, choice: &Choice) -> After {
        let Some(service) = service::find(choice) else { return self.respond_with_status(500).await };
        let wants_body = service.reads_body(&self.exchange);
        let whole = wants_body && self.buffer_body(None, 0).await == Buffered::Whole;
        if whole {
            self.expose_request_body();
        }
        let now = clock::now();
        let times = &mut self.exchange.times;
        (times.dequeued, times.connected, times.response) = (Some(now), Some(now), Some(now));
        self.exchange.service = Some(service.name());
        self.terminate(Cause::Local, Phase::Request);
        match &self.exchange.backend {
            Some(backend) => backend.stats.last_session.store(clock::at(now), Ordering::Relaxed),
            None => self.exchange.frontend.stats.counters.mine().intercepted.inc(),
        }
        self.decide_keep_alive();
        self.choose_compression();
        let body = whole.then_some(&*self.exchange.request_body);
        let answer = Arc::clone(&service).answer(&self.exchange, body);
        if let Answer::Message(head) | Answer::Pieces(head, _) = &answer {
            head.write(&mut self.exchange.response);
            self.exchange.trace_server_connected();
            let events = [Traced::HttpWaitResponse, Traced::ProcessStoreRulesResponse, Traced::HttpResponse];
            self.exchange.trace_events(&events);
            if service.is_ruled()
                && let Some(after) = self.run_service_response_rules().await
            {
                return after;
            }
        }
        match answer {
            Answer::Message(message) if self.compression.is_none() && message.body.len() <= MAX_SLICE => {
                self.send_written(&message).await
            }
            Answer::Message(message) => Box::pin(self.stream_response(Source::Whole(message.body))).await,
            Answer::Pieces(_, pieces) => Box::pin(self.stream_response(Source::Pieces(pieces))).await,
            Answer::Later(message) => {
                let message = message.await;
                self.send_message(&message).await
            }
        }
    }

    /// Runs `http-response` rules on the response of a built-in service, such as the statistics page.
    /// Returns `Some` if a rule ended the exchange, in which case that response must not be sent.
    async fn run_service_response_rules(&mut self) -> Option<After> {
        let frontend = Arc::clone(self.frontend());
        let backend = self.exchange.backend.clone();
        let backend = backend.as_ref().map(|backend| &backend.rules.http_response);
        for rules in backend.into_iter().chain([&frontend.rules.http_response]) {
            match self.run_rules(rules).await {
                Ok(Verdict::Reply(reply) | Verdict::Tarpit(reply)) => {
                    return Some(self.respond_with_reply(&reply).await);
                }
                Ok(_) => {}
                Err(after) => return Some(after),
            }
        }
        self.capture_set_cookie();
        None
    }

    /// Sends the response of a service piece by piece, compressed if the client accepts that.
    async fn stream_response(&mut self, mut source: Source) -> After {
        self.begin_message();
        if let Source::Pieces(..) = source {
            let has_chunks = self.exchange.request.version > Version::Http10;
            let response = &mut self.exchange.response;
            response.headers.remove_of(HeaderId::ContentLength);
            response.framing = if has_chunks { Framing::Chunked } else { Framing::UntilClose };
            if has_chunks && self.original_method != Method::Head {
                response.headers.append_key(&HeaderKey::new(b"transfer-encoding"), b"chunked");
            }
            self.close |= !has_chunks;
        }
        let mut compressor = self.compression.take().and_then(|algorithm| self.compress(algorithm));
        let framing = self.write_response_head();
        let chunked = framing == Framing::Chunked && self.client.link.stream().is_none();
        self.exchange.bytes_out += self.exchange.response.counted_size();
        let mut more = framing != Framing::None;
        loop {
            if more {
                let (piece, is_last) = source.next();
                more = !is_last;
                let piece = match &mut compressor {
                    Some(compressor) => compressor.compress(&piece, is_last).map(Bytes::from),
                    None => Ok(piece),
                };
                let Ok(piece) = piece else {
                    // Compression failed. Abort the exchange, because ending the body normally would make
                    // the truncated response look complete.
                    self.terminate(Cause::Internal, Phase::Data);
                    self.close = true;
                    self.finish();
                    return After::Close;
                };
                self.exchange.bytes_out += piece.len() as u64;
                write_piece(&piece, chunked, is_last, &mut self.work.out);
            }
            if self.send_out().await.is_err() {
                self.terminate(Cause::Client, Phase::Data);
                self.close = true;
                break;
            }
            if !more {
                break;
            }
            self.work.out.clear();
            self.meter.update(&self.exchange, self.exchange.bytes_in, self.exchange.bytes_out);
            // Yield to other connections explicitly, because writes to a fast client never block.
            tokio::task::yield_now().await;
        }
        if let Some(compressor) = &compressor {
            self.count_compressed(compressor);
        }
        self.end_message().await
    }
}
