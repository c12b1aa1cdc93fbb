//! Reads and parses the request head, or rejects it.

use crate::base::http::captured::Capture;
use crate::base::http::error_reason::ErrorReason;
use crate::model::exchange::{Cause, Phase};
use crate::serve::http::exchange::buffering::scan_body;
use crate::serve::http::exchange::{Run, Wake};
use crate::serve::trace;
use haproxy_cfg_parser::model::HardeningCheck;
use lb_wire::clock;
use lb_wire::http::End;
use lb_wire::http::defect::Defect;
use lb_wire::http::h1::{Body, Connection, Lenience, Parsed, add_key, parse_request_with};
use lb_wire::http::message::Framing;
use lb_wire::net::Fail;
use std::future::poll_fn;
use std::task::Poll;

/// Reason why no valid request head was received.
enum Failure {
    /// The client closed or reset the connection.
    Disconnected,
    /// The request timeout expired.
    TimedOut,
    /// The request is invalid and is rejected with this status.
    Refused(u16, ErrorReason),
}

impl Failure {
    fn invalid(status: u16, defect: Defect) -> Self {
        Self::Refused(status, ErrorReason::InvalidRequest(defect))
    }
}

/// Number of reads after which an incomplete request head is no longer reparsed on every read. Parsing then
/// waits for the blank line that ends the head, or for a full buffer.
const EAGER_PARSES: u32 = 32;

impl Run<'_> {
    /// Reads the request head. Returns `false` if that failed, in which case the error has been
    /// handled and the connection must close.
    pub(crate) async fn receive(&mut self, wake: Wake) -> bool {
        if let Some(decoded_head) = self.client.decoded_head.take() {
            return self.receive_from_stream(decoded_head).await;
        }
        let failure = match wake {
            Wake::TimedOut => Failure::TimedOut,
            Wake::Readable | Wake::Stopping => match self.receive_head().await {
                Ok(()) => {
                    self.exchange.times.request = Some(clock::now());
                    return true;
                }
                Err(failure) => failure,
            },
        };
        self.receive_failed(failure).await;
        false
    }

    /// Takes the already decoded request head of an HTTP/2 stream.
    async fn receive_from_stream(&mut self, connection: Option<Connection>) -> bool {
        let request = &mut self.exchange.request;
        self.original_method = request.method();
        self.exchange.bytes_in = request.counted_size();
        let Some(mut connection) = connection else {
            let failure = Failure::invalid(400, request.defect.unwrap_or_default());
            self.receive_failed(failure).await;
            return false;
        };
        if self.needs_screening() {
            match self.screen_head(connection, 0) {
                Ok(screened) => connection = screened,
                Err(defect) => {
                    self.reset_if_hardened(defect);
                    self.receive_failed(Failure::invalid(400, defect)).await;
                    return false;
                }
            }
        }
        if connection.upgrade {
            // HTTP/1 servers require `Sec-WebSocket-Key`, which HTTP/2 clients do not send.
            add_key(&mut self.exchange.request);
        }
        self.connection = connection;
        self.exchange.times.request = Some(self.exchange.times.first_byte);
        true
    }

    /// Resets the stream if a profile has rejected its request, as HAProxy does for all checks but the method's case.
    #[cold]
    fn reset_if_hardened(&self, defect: Defect) {
        if matches!(defect, Defect::Hardening(check) if check != HardeningCheck::LowerCaseMethod)
            && let Some(stream) = self.client.link.stream()
        {
            stream.reset_as_malformed();
        }
    }

    async fn receive_head(&mut self) -> Result<(), Failure> {
        let mut has_read_more = false;
        let mut parses = 0;
        let mut searched = 0;
        loop {
            let buffer = &self.work.client;
            let must_parse = !buffer.is_empty()
                && (parses < EAGER_PARSES
                    || buffer.is_full()
                    || has_head_end(buffer.filled(), &mut searched));
            if must_parse {
                parses += 1;
                if self.parse_head()? {
                    return Ok(());
                }
                if self.work.client.is_full() {
                    self.capture_invalid_request(self.work.client.len());
                    let status = oversized_head_status(self.work.client.filled());
                    return Err(Failure::invalid(status, Defect::HeadTooLarge));
                }
            }

            self.set_head_deadline(has_read_more);
            match self.read_more_head().await {
                Ok(0) => return Err(Failure::Disconnected),
                Ok(_) => has_read_more = true,
                Err(Fail::Timeout) => return Err(Failure::TimedOut),
                Err(Fail::Io(_)) => return Err(Failure::Disconnected),
            }
        }
    }

    /// Sets the deadline for the rest of an incomplete head.
    ///
    /// `timeout http-request` runs from the request's first byte or, for a connection's first request, from when the
    /// connection was accepted. Without it, `timeout client` applies, and starts again with each further read.
    fn set_head_deadline(&mut self, has_read_more: bool) {
        let timeouts = &self.exchange.frontend.timeouts;
        let start = if has_read_more && timeouts.http_request.is_none() {
            clock::now()
        } else if self.exchange.session.requests == 1 {
            self.exchange.times.began
        } else {
            self.exchange.times.first_byte
        };
        self.client.deadline.after(start, timeouts.http_request.or(timeouts.client));
    }

    /// Reads more of the head, releasing the buffers while waiting.
    async fn read_more_head(&mut self) -> Result<usize, Fail> {
        let client = &mut *self.client;
        let work = &mut *self.work;
        let bufsize = client.plan.bufsize;
        loop {
            let mut has_released_buffers = false;
            let read = poll_fn(|cx| {
                if has_released_buffers {
                    // There is no buffer to read into. `None` makes the loop restore the buffers and read again.
                    return match client.link.poll_read_ready(cx) {
                        Poll::Ready(_) => Poll::Ready(Ok(None)),
                        Poll::Pending if client.deadline.poll(cx) => Poll::Ready(Err(Fail::Timeout)),
                        Poll::Pending => Poll::Pending,
                    };
                }
                match client.link.poll_read(cx, work.client.space()) {
                    Poll::Ready(read) => Poll::Ready(read.map(Some).map_err(Fail::Io)),
                    Poll::Pending if client.deadline.poll(cx) => Poll::Ready(Err(Fail::Timeout)),
                    Poll::Pending => {
                        work.pause();
                        has_released_buffers = true;
                        Poll::Pending
                    }
                }
            })
            .await;
            if has_released_buffers {
                work.resume(bufsize);
            }
            if let Some(n) = read? {
                work.client.advance(n);
                return Ok(n);
            }
        }
    }

    /// Parses the buffered bytes. Returns `true` if the head is complete.
    fn parse_head(&mut self) -> Result<bool, Failure> {
        let plan = &self.client.plan;
        let request = &mut self.exchange.request;
        request.clear();
        let filled = self.work.client.filled();
        let mut lenience = Lenience::new(self.exchange.frontend.options.accept_invalid_request);
        match parse_request_with(filled, plan.max_headers, request, &mut self.connection, &mut lenience) {
            Parsed::Complete(n) if n + plan.maxrewrite > plan.bufsize => {
                request.clear();
                self.capture_invalid_request(n);
                Err(Failure::invalid(431, Defect::HeadTooLarge))
            }
            Parsed::Complete(n) => {
                if self.needs_screening() {
                    let screened = self.screen_head(self.connection, n);
                    self.connection = screened.map_err(|defect| self.reject_screened_head(defect))?;
                }
                // The parser has tolerated a protocol violation at this offset.
                if let Some(at) = lenience.seen() {
                    add_key(&mut self.exchange.request);
                    self.capture_invalid_request(at);
                    self.count_glitch()?;
                }
                let request = &mut self.exchange.request;
                self.work.client.consume(n);
                self.original_method = request.method();
                self.exchange.bytes_in = request.counted_size();
                // If body bytes arrived with the head, validate their chunked encoding now, before anything
                // is forwarded.
                let framing = request.framing;
                if framing == Framing::Chunked
                    && scan_body(&mut Body::new(framing), &self.work.client).is_err()
                {
                    request.clear();
                    self.capture_invalid_request(0);
                    return Err(Failure::invalid(400, Defect::InvalidBody));
                }
                Ok(true)
            }
            Parsed::Partial => Ok(false),
            Parsed::Invalid(status, at) => {
                let reason = ErrorReason::of_request_head(filled, request.defect.unwrap_or_default());
                request.clear();
                // An HTTP/2 preface only gets here if the listener does not allow that protocol.
                let is_preface =
                    self.exchange.session.requests == 1 && filled.starts_with(lb_wire::http::h2::PREFACE);
                self.capture_invalid_request(at);
                Err(Failure::Refused(if is_preface { 405 } else { status }, reason))
            }
        }
    }

    /// Discards an HTTP/1 head that has failed its screening.
    #[cold]
    fn reject_screened_head(&mut self, defect: Defect) -> Failure {
        self.exchange.request.clear();
        self.capture_invalid_request(0);
        let is_unknown_method = defect == Defect::Hardening(HardeningCheck::AdvancedMethod);
        Failure::invalid(if is_unknown_method { 405 } else { 400 }, defect)
    }

    /// Counts a tolerated protocol violation against `tune.h1.fe.glitches-threshold`. The connection closes after
    /// this exchange at three quarters of the threshold, and the request is rejected at the threshold itself.
    #[cold]
    fn count_glitch(&mut self) -> Result<(), Failure> {
        let Some(threshold) = lb_wire::tuning::current().h1_client_glitches else { return Ok(()) };
        let threshold = threshold.min(u16::MAX.into());
        self.client.glitches = self.client.glitches.saturating_add(1);
        let count = u64::from(self.client.glitches);
        self.close |= count >= threshold - threshold / 4;
        if count >= threshold { Err(Failure::Refused(400, ErrorReason::TooManyGlitches)) } else { Ok(()) }
    }

    /// Captures the invalid request for `show errors`, with `position` as the error offset.
    #[cold]
    fn capture_invalid_request(&self, position: usize) {
        let session = &self.exchange.session;
        let bytes = self.work.client.filled();
        let size = self.client.plan.bufsize;
        let capture = Capture::new(bytes, size, position, session.src, session.listener.id);
        self.exchange.frontend.stats.unread.put(capture);
    }

    async fn receive_failed(&mut self, failure: Failure) {
        let first = self.exchange.session.requests == 1;
        // Whether the client sent nothing at all. This never applies to an HTTP/2 stream, which only exists
        // once its headers have arrived.
        let has_sent_nothing = self.work.client.is_empty() && !self.client.link.is_multiplexed();
        self.exchange.request.clear();
        self.exchange.upgrade_backend = None;
        self.close = true;

        let options = &self.exchange.frontend.options;
        // It is not an error if a keep-alive connection ends without another request. With
        // `option http-ignore-probes`, the same applies to a new connection, which a browser may open
        // speculatively.
        if has_sent_nothing && (!first || options.http_ignore_probes) {
            return;
        }

        let is_logged = !(has_sent_nothing && options.dontlognull);
        if self.exchange.recorder.is_none() {
            trace::begin(&mut self.exchange);
        }
        match failure {
            Failure::Disconnected => {
                self.exchange.error_reason = Some(ErrorReason::IncompleteRequest);
                self.terminate(Cause::Client, Phase::Request);
                self.refuse(400, is_logged).await;
            }
            Failure::TimedOut => {
                self.terminate(Cause::ClientTimeout, Phase::Request);
                self.refuse(408, is_logged).await;
            }
            Failure::Refused(status, reason) => {
                self.exchange.error_reason = Some(reason);
                self.terminate(Cause::Proxy, Phase::Request);
                self.refuse(status, true).await;
            }
        }
    }
}

/// Returns the status for a request head that does not fit in the buffer: 414 if the request line itself is
/// too long, otherwise 431.
fn oversized_head_status(head: &[u8]) -> u16 {
    if memchr::memchr(b'\n', head).is_some() { 431 } else { 414 }
}

/// Returns whether `bytes` contains the blank line that ends a request head. Skips the first `searched`
/// bytes, which earlier calls have scanned, and advances `searched`.
fn has_head_end(bytes: &[u8], searched: &mut usize) -> bool {
    let from = searched.saturating_sub(3);
    *searched = bytes.len();
    let new = bytes.get(from..).unwrap_or_default();
    memchr::memchr_iter(b'\n', new)
        .any(|at| matches!(new.get(at + 1..), Some([b'\n', ..] | [b'\r', b'\n', ..])))
}
