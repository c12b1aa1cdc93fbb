//! One request to a FastCGI responder, from `BEGIN_REQUEST` to `END_REQUEST`.
//!
//! The proxy uses the request through the `Carrier` trait, as it would use an HTTP/2 stream to a server.

use crate::connection::{Connection, MAX_BUFFERED, Output, State};
use crate::linger::Linger;
use crate::params::Environment;
use crate::{record, response};
use lb_proxy::base::http::message::Message;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::log::Logger;
use lb_wire::http::carrier::Carrier;
use lb_wire::http::h1::{Body, Progress, write_trailers};
use lb_wire::http::h2::Unanswered;
use lb_wire::http::message::Framing;
use lb_wire::http::{self, HeaderId, Method, Response, Version};
use lb_wire::net::Io;
use parking_lot::{Mutex, MutexGuard};
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::SystemTime;

/// Maximum size of a request body without `Content-Length`. CGI needs the length first, so such a body is buffered.
const MAX_UNSIZED_BODY: usize = 1 << 20;

const ROLE_RESPONDER: u8 = 1;

#[derive(Debug)]
pub(crate) struct Request {
    connection: Arc<Connection>,
    id: u16,
    environment: Environment,
    transfer: Mutex<Transfer>,
}

/// The progress of the request and its response.
#[derive(Debug, Default)]
struct Transfer {
    upload: Upload,
    method: Method,
    /// Whether the receiver of the response understands chunked encoding.
    allows_chunks: bool,
    is_health_check: bool,
    /// Whether the client waits for `100 Continue`, which an application cannot send.
    expects_continue: bool,
    /// The decoder of the response body, once the head has been returned.
    body: Option<Body>,
    /// The trailers of a chunked response.
    trailers: Vec<u8>,
    /// The settings for waiting in the background for a script that keeps running after its response.
    linger: Option<Linger>,
    /// Whether a background task waits for `END_REQUEST`, and is now responsible for freeing the request's ID.
    is_lingering: bool,
}

/// The progress of sending the request to the application.
#[derive(Debug, Default)]
enum Upload {
    /// Nothing has been sent.
    #[default]
    Idle,
    /// The encoded parameters wait for the end of a body of unknown length.
    Buffering { params: Vec<u8>, body: Vec<u8> },
    /// The request is not acceptable, and nothing has been sent.
    Invalid,
    /// A body of unknown length exceeded [`MAX_UNSIZED_BODY`], or a parameter does not fit in a record.
    TooLarge,
    /// The parameters are queued, and the body is being sent as `STDIN` records.
    Sending,
    /// The empty `STDIN` record that ends the body is queued.
    Complete,
}

impl Request {
    pub(crate) fn new(
        connection: Arc<Connection>,
        environment: Environment,
        logger: Option<Arc<Logger>>,
        exchange: Option<&Exchange>,
    ) -> Self {
        let is_health_check = exchange.is_none();
        let linger = exchange.and_then(Linger::from_exchange);
        let id = connection.lock().open(logger);
        Self {
            connection,
            id,
            environment,
            transfer: Mutex::new(Transfer { is_health_check, linger, ..Transfer::default() }),
        }
    }

    fn lock(&self) -> (MutexGuard<'_, Transfer>, MutexGuard<'_, State>) {
        (self.transfer.lock(), self.connection.lock())
    }

    /// Queues `BEGIN_REQUEST`. PHP-FPM closes a new connection unless this arrives within five seconds.
    fn begin(&self, out: &mut Vec<u8>) {
        let flags = u8::from(self.connection.application.keeps_connections);
        out.reserve(1024);
        record::write(record::BEGIN_REQUEST, self.id, &[0, ROLE_RESPONDER, flags, 0, 0, 0, 0, 0], out);
    }

    /// Queues the parameters. Returns `false`, and queues nothing, if they cannot be encoded.
    fn send_params(&self, mut params: Vec<u8>, length: u64, out: &mut Vec<u8>) -> bool {
        if self.environment.overridden(b"CONTENT_LENGTH").is_none() {
            record::put_pair(b"CONTENT_LENGTH", itoa::Buffer::new().format(length).as_bytes(), &mut params);
        }
        let start = out.len();
        let is_encoded = record::write_params(self.id, &params, out);
        if !is_encoded {
            out.truncate(start);
        }
        is_encoded
    }
}

impl Transfer {
    /// Completes a parsed head with the date and with framing that the client can use.
    fn finish_head(&mut self, output: &Output, response: &mut Response) {
        self.body = Some(Body::new(response.framing));
        if !response.headers.iter().any(|(name, _)| name == b"date") {
            response.headers.append(b"date", httpdate::fmt_http_date(SystemTime::now()).as_bytes());
        }
        match response.framing {
            Framing::None | Framing::Length(_) => {}
            Framing::UntilClose if output.is_complete => {
                let length = output.unread().len() as u64;
                response.headers.append(b"content-length", itoa::Buffer::new().format(length).as_bytes());
                response.framing = if length == 0 { Framing::None } else { Framing::Length(length) };
            }
            Framing::UntilClose | Framing::Chunked => {
                response.headers.remove_of(HeaderId::TransferEncoding);
                response.framing = Framing::UntilClose;
                if self.allows_chunks {
                    response.headers.append(b"transfer-encoding", b"chunked");
                    response.framing = Framing::Chunked;
                }
            }
        }
        response.set_head_size(response.counted_size());
    }
}

impl Carrier for Request {
    fn send_request(&self, request: &http::Request, has_no_body: bool) -> bool {
        let params = self.environment.encode(&self.connection.application, request);
        let (mut transfer, mut state) = self.lock();
        let Some(params) = params else {
            // Report success, so that `poll_response` is called and responds with 400.
            transfer.upload = Upload::Invalid;
            return true;
        };

        self.begin(&mut state.out);
        transfer.method = request.method();
        transfer.allows_chunks = request.version > Version::Http10 && !transfer.is_health_check;
        transfer.expects_continue = !has_no_body
            && transfer.allows_chunks
            && request
                .headers
                .first_of(HeaderId::Expect)
                .is_some_and(|value| value.eq_ignore_ascii_case(b"100-continue"));

        let length = match request.framing {
            _ if has_no_body => 0,
            Framing::Length(length) => length,
            _ => {
                transfer.upload = Upload::Buffering { params, body: Vec::new() };
                return true;
            }
        };
        if !self.send_params(params, length, &mut state.out) {
            transfer.upload = Upload::TooLarge;
            return false;
        }
        transfer.upload = if has_no_body { Upload::Complete } else { Upload::Sending };
        if has_no_body {
            record::write(record::STDIN, self.id, b"", &mut state.out);
        }
        true
    }

    fn poll_write(&self, cx: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let Some(data) = parts.iter().find(|part| !part.is_empty()) else { return Poll::Ready(Ok(0)) };
        let (mut transfer, mut state) = self.lock();
        if let Upload::Buffering { body, .. } = &mut transfer.upload {
            if body.len() + data.len() <= MAX_UNSIZED_BODY {
                body.extend_from_slice(data);
                return Poll::Ready(Ok(data.len()));
            }
            transfer.upload = Upload::TooLarge;
        }

        if state.out.len() >= MAX_BUFFERED {
            self.connection.register(cx);
            self.connection.flush(&mut state);
        }
        let has_ended = state.output(self.id).is_none_or(|output| output.has_ended);
        if has_ended || state.has_write_failed || !matches!(transfer.upload, Upload::Sending) {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if state.out.len() >= MAX_BUFFERED {
            return Poll::Pending;
        }

        record::write(record::STDIN, self.id, data, &mut state.out);
        // Before the response head arrives, the next `poll_response` flushes all records in one write.
        if transfer.body.is_some() {
            self.connection.register(cx);
            self.connection.flush(&mut state);
        }
        Poll::Ready(Ok(data.len()))
    }

    fn finish(&self, _: &[u8]) {
        let (mut transfer, mut state) = self.lock();
        match std::mem::take(&mut transfer.upload) {
            Upload::Buffering { params, body } => {
                if !self.send_params(params, body.len() as u64, &mut state.out) {
                    transfer.upload = Upload::Invalid;
                    return;
                }
                if !body.is_empty() {
                    record::write(record::STDIN, self.id, &body, &mut state.out);
                }
            }
            Upload::Sending if state.output(self.id).is_some_and(|output| !output.has_ended) => {}
            unchanged => {
                transfer.upload = unchanged;
                return;
            }
        }

        transfer.upload = Upload::Complete;
        record::write(record::STDIN, self.id, b"", &mut state.out);
        self.connection.flush(&mut state);
    }

    fn poll_response(&self, cx: &mut Context<'_>, response: &mut Response) -> Poll<Result<(), Unanswered>> {
        let (mut transfer, mut state) = self.lock();
        if std::mem::take(&mut transfer.expects_continue) {
            Message::new(100).write(response);
            return Poll::Ready(Ok(()));
        }
        if matches!(transfer.upload, Upload::Invalid | Upload::TooLarge) {
            let status = if matches!(transfer.upload, Upload::Invalid) { 400 } else { 411 };
            Message::new(status).body("").write(response);
            return Poll::Ready(Ok(()));
        }

        self.connection.register(cx);
        self.connection.flush(&mut state);
        let application = &self.connection.application;
        loop {
            let has_read_ended = state.has_read_ended;
            let is_malformed = state.is_malformed;
            let output = state.output(self.id).ok_or(Unanswered::Lost)?;
            let head = &output.unread()[..output.unread().len().min(application.max_head)];
            let parsed = response::parse(head, transfer.method, application.max_headers, response);
            if let Some(length) = parsed.map_err(|_| Unanswered::Malformed)? {
                output.consume(length);
                // A script may copy `Transfer-Encoding` from another response without chunking its own output.
                if response.framing == Framing::Chunked
                    && Body::new(Framing::Chunked).step(output.unread()).is_err()
                {
                    response.clear();
                    return Poll::Ready(Err(Unanswered::Malformed));
                }
                transfer.finish_head(output, response);
                return Poll::Ready(Ok(()));
            }

            // The head is incomplete. Fail unless more of it can arrive.
            if output.was_refused && head.is_empty() {
                return Poll::Ready(Err(Unanswered::Refused));
            }
            if is_malformed || output.has_ended || head.len() == application.max_head {
                return Poll::Ready(Err(Unanswered::Malformed));
            }
            if has_read_ended {
                let failure = if head.is_empty() { Unanswered::Lost } else { Unanswered::Malformed };
                return Poll::Ready(Err(failure));
            }

            if !self.connection.receive(&mut state) {
                return Poll::Pending;
            }
        }
    }

    fn poll_read(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        let (mut transfer, mut state) = self.lock();
        let Transfer { body: Some(body), trailers, .. } = &mut *transfer else { return Poll::Ready(Ok(0)) };
        self.connection.register(cx);
        self.connection.flush(&mut state);

        loop {
            let has_read_ended = state.has_read_ended;
            let output = state.output(self.id).ok_or(io::ErrorKind::ConnectionReset)?;
            if body.is_done() {
                return Poll::Ready(Ok(0));
            }

            let unread = output.unread();
            let is_complete = output.is_complete;
            let available = &unread[..unread.len().min(buffer.len())];
            let step = if available.is_empty() { Ok(Progress::More) } else { body.step(available) };
            match step.map_err(|_| io::ErrorKind::InvalidData)? {
                Progress::Data(length) => {
                    buffer[..length].copy_from_slice(&available[..length]);
                    output.consume(length);
                    self.connection.notify(&state);
                    return Poll::Ready(Ok(length));
                }
                Progress::Skip(length) => output.consume(length),
                Progress::End(length, _) => {
                    write_trailers(&available[..length], trailers).map_err(|_| io::ErrorKind::InvalidData)?;
                    *body = Body::new(Framing::None);
                }
                Progress::More if is_complete && body.ends_at_close() => *body = Body::new(Framing::None),
                Progress::More if is_complete || has_read_ended => {
                    return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
                }
                Progress::More => {
                    if !self.connection.receive(&mut state) {
                        return Poll::Pending;
                    }
                }
            }
        }
    }

    fn take_trailers(&self) -> Vec<u8> {
        std::mem::take(&mut self.lock().0.trailers)
    }

    fn with_io(&self, act: &mut dyn FnMut(&Io)) {
        if let Some(io) = &self.connection.lock().io {
            act(io);
        }
    }

    /// Returns the socket if it can be reused now. If the script is still running, a background task waits for it.
    fn release(&self) -> Option<Io> {
        let (mut transfer, mut state) = self.lock();
        if !matches!(transfer.upload, Upload::Complete) {
            return None;
        }
        if state.output(self.id)?.has_ended {
            let io = state.release(self.id);
            return if self.connection.application.keeps_connections { io } else { None };
        }
        let linger = transfer.linger.take()?;
        transfer.is_lingering = linger.start(&self.connection, self.id);
        None
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        let transfer = self.transfer.get_mut();
        if !transfer.is_lingering {
            self.connection.close(self.id, !matches!(transfer.upload, Upload::Idle | Upload::Invalid));
        }
    }
}
