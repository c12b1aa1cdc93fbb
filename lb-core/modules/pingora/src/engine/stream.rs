//! Presents Pingora's proxy to lb's handling of a request (the *exchange*) as a stream to the server.
//!
//! The stream writes the request body to the `upload` buffer of the shared `Attempt`, and reads the response from its
//! `download` buffer. A `Driver` is the future that runs the proxy at the other end of these buffers.

use super::attempt::{Attempt, MAX_BUFFERED, State, WakerSlot};
use super::downstream::Downstream;
use super::driver::Driver;
use super::message::{ResponseReader, Sender};
use super::pool::{Lease, Pool};
use super::{Proxy, message};
use bytes::Buf;
use futures_util::FutureExt;
use lb_proxy::model::connect::EngineRequest;
use lb_proxy::model::proxy::Backend;
use lb_wire::http::carrier::{Carrier, Forwarding};
use lb_wire::http::h1::{BodyError, Connection, ConnectionHeader};
use lb_wire::http::h2::Unanswered;
use lb_wire::http::message::Framing;
use lb_wire::http::{Request, Response, Version};
use lb_wire::net::Io;
use parking_lot::Mutex;
use pingora_core::protocols::Digest;
use std::fmt;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

pub(super) struct Stream {
    attempt: Arc<Attempt>,
    backend: Option<Arc<Backend>>,
    header: ConnectionHeader,
    digest: Digest,
    /// The number of the client connection.
    client: u64,
    reader: ResponseReader,
    received: Mutex<Received>,
    /// The driver, while the exchange polls it directly. That is the case for a request without a body, until the
    /// response head arrives, and saves a task for short responses. An unfinished driver then gets its own task, so
    /// that the body keeps arriving while the exchange waits for its client. A driver that already holds the end
    /// of the body stays here, and is polled after each read.
    driver: Mutex<Option<Driver>>,
}

/// The properties of the last response head.
#[derive(Default)]
struct Received {
    options: Connection,
    /// Number of body bytes that `Content-Length` still requires. It is checked because hooks can resize the body.
    remaining: Option<u64>,
}

impl Stream {
    pub(super) fn new(proxy: Arc<Proxy>, lease: Lease, request: &EngineRequest<'_>) -> Self {
        let exchange = request.exchange;
        let mut state = State::default();
        state.http2.slot = lease.stream;
        Self {
            attempt: Arc::new(Attempt {
                proxy,
                connection: lease.connection,
                is_reused: request.is_reused,
                max_idle: request.max_idle,
                state: Mutex::new(state),
            }),
            backend: exchange.backend.clone(),
            header: request.header,
            digest: crate::service::digest(exchange),
            client: exchange.session.number,
            reader: ResponseReader {
                method: exchange.request.method(),
                allows_chunks: exchange.request.version != Version::Http10,
                limits: request.server.transport.http_versions.limits,
            },
            received: Mutex::default(),
            driver: Mutex::default(),
        }
    }

    /// Polls the driver, unless it has finished or has its own task.
    fn drive(&self, cx: &mut Context<'_>) {
        let mut slot = self.driver.lock();
        let Some(driver) = slot.as_mut() else { return };

        // The exchange is running, so the proxy need not wake it.
        self.attempt.lock().exchange_waker = WakerSlot::default();
        if driver.poll_unpin(cx).is_ready() {
            *slot = None;
        }
    }

    /// Moves an unfinished driver to its own task.
    fn spawn_driver(&self) {
        if let Some(driver) = self.driver.lock().take() {
            driver.spawn();
        }
    }

    /// Moves an unfinished driver to its own task, unless only a read can let it continue.
    fn spawn_driver_if_needed(&self) {
        let needs_task = !self.attempt.lock().waits_only_for_room();
        if needs_task {
            self.spawn_driver();
        }
    }

    /// Waits for the proxy's next response head, and stores it in `response`.
    fn poll_head(&self, cx: &mut Context<'_>, response: &mut Response) -> Poll<Result<(), Unanswered>> {
        let mut state = self.attempt.lock();
        if self.is_about_to_pool(&state) {
            return state.exchange_waker.wait(cx);
        }
        let head = match (state.download.outcome, state.download.heads.pop_front()) {
            (Some(Err(reason @ Unanswered::Malformed)), _) | (Some(Err(reason)), None) => {
                return Poll::Ready(Err(reason));
            }
            (_, Some(head)) => head,
            (Some(Ok(())), None) => return Poll::Ready(Err(Unanswered::Malformed)),
            (None, None) => return state.exchange_waker.wait(cx),
        };
        if head.status.is_informational() {
            state.driver_waker.wake();
        }

        let sender = if !state.download.is_from_server {
            Sender::Application
        } else if self.attempt.connection.is_http2 {
            Sender::Http2 { ends: state.download.is_bodyless }
        } else {
            Sender::Http1
        };
        let Some(options) = self.reader.response(head, sender, response) else {
            response.clear();
            return Poll::Ready(Err(Unanswered::Malformed));
        };

        let remaining = match response.framing {
            Framing::Length(length) if !options.upgrade => Some(length),
            _ => None,
        };
        *self.received.lock() = Received { options, remaining };
        Poll::Ready(Ok(()))
    }

    /// Moves queued bytes of the response body to `buffer`.
    fn poll_body(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        let state = &mut *self.attempt.lock();
        let remaining = &mut self.received.lock().remaining;
        if remaining.is_some_and(|due| due < state.download.buffered as u64) {
            return Poll::Ready(Err(io::Error::other(BodyError)));
        }

        let mut filled = 0;
        while filled < buffer.len()
            && let Some(part) = state.download.data.front_mut()
        {
            let length = part.len().min(buffer.len() - filled);
            part.copy_to_slice(&mut buffer[filled..filled + length]);
            filled += length;
            if part.is_empty() {
                state.download.data.pop_front();
            }
        }
        if filled > 0 {
            if state.download.buffered >= MAX_BUFFERED {
                state.driver_waker.wake();
            }
            state.download.buffered -= filled;
            if let Some(remaining) = remaining {
                *remaining -= filled as u64;
            }
            return Poll::Ready(Ok(filled));
        }

        if self.is_about_to_pool(state) {
            return state.exchange_waker.wait(cx);
        }
        match state.download.outcome {
            None => state.exchange_waker.wait(cx),
            Some(Ok(())) if remaining.unwrap_or(0) == 0 => Poll::Ready(Ok(0)),
            Some(Ok(()) | Err(Unanswered::Malformed)) => Poll::Ready(Err(io::Error::other(BodyError))),
            Some(Err(_)) => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
        }
    }

    /// Returns whether Pingora is about to pool the connection. The exchange must not end before that.
    fn is_about_to_pool(&self, state: &State) -> bool {
        !self.attempt.connection.is_http2
            && state.is_forwarding
            && state.upload.is_fully_read
            && state.shutdown_offset.is_none()
            && state.download.outcome == Some(Ok(()))
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "pingora stream to {}", self.attempt.connection.peer)
    }
}

impl Carrier for Stream {
    fn send_request(&self, request: &Request, ends: bool) -> bool {
        let mut state = self.attempt.lock();
        state.upload.has_ended = ends;
        state.upload.is_fully_read = ends;
        state.http2.is_plain = request.is_plain || request.target().starts_with(b"http://");
        let Ok(head) = message::request(request, self.header, self.backend.as_deref()) else {
            state.upload.is_proxy_finished = true;
            state.fail_if_unfinished(400);
            return true;
        };
        drop(state);

        let session = Downstream::new(Arc::clone(&self.attempt), head, self.digest.clone(), ends);
        let driver = Driver::new(Arc::clone(&self.attempt), session);
        if ends {
            *self.driver.lock() = Some(driver);
        } else {
            // The task starts after the exchange has queued the first bytes of the body, which leave with the head.
            driver.spawn();
        }
        true
    }

    fn poll_write(&self, cx: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let mut state = self.attempt.lock();
        if state.upload.is_closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if !state.upload.is_proxy_finished {
            if state.upload.data.len() >= MAX_BUFFERED {
                return state.exchange_waker.wait(cx);
            }
            for part in parts {
                state.upload.data.extend_from_slice(part);
            }
            state.driver_waker.wake();
        }
        Poll::Ready(Ok(parts.iter().map(|part| part.len()).sum()))
    }

    fn finish(&self, trailers: &[u8]) {
        let mut state = self.attempt.lock();
        if !state.upload.has_ended {
            state.upload.has_ended = true;
            state.upload.trailers = trailers.to_vec();
            state.driver_waker.wake();
        }
    }

    fn poll_response(&self, cx: &mut Context<'_>, response: &mut Response) -> Poll<Result<(), Unanswered>> {
        self.drive(cx);
        let result = ready!(self.poll_head(cx, response));
        self.spawn_driver_if_needed();
        Poll::Ready(result)
    }

    fn poll_read(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        let length = ready!(self.poll_body(cx, buffer))?;
        let has_driver = self.driver.lock().is_some();
        if has_driver {
            self.drive(cx);
            self.spawn_driver_if_needed();
        }
        Poll::Ready(Ok(length))
    }

    fn take_trailers(&self) -> Vec<u8> {
        let mut state = self.attempt.lock();
        if state.download.is_from_server
            && !state.is_released
            && let Some(scanner) = self.attempt.connection.socket_state.lock().response_chunks.take()
        {
            return scanner.into_trailers();
        }
        std::mem::take(&mut state.download.trailers)
    }

    fn with_io(&self, act: &mut dyn FnMut(&Io)) {
        if let Some(io) = &self.attempt.connection.socket_state.lock().io {
            act(io);
        }
    }

    /// Records a complete response, and returns an HTTP/1 connection to the pool if other clients may use it.
    fn allow_reuse(&self, is_authenticated: bool) {
        let connection = &self.attempt.connection;
        let mut state = self.attempt.lock();
        // Wait for the proxy to finish: an application that has responded by itself may still use the connection.
        let is_finished = state.upload.is_proxy_finished && !self.options().close;
        let is_shared = Pool::record_response(connection, self.client, is_authenticated);
        if is_shared && !connection.is_http2 && is_finished && connection.is_pooled() {
            self.attempt.release(&mut state, true);
        }
    }

    /// Takes an idle HTTP/1 connection away from Pingora, unless `allow_reuse` has already pooled it.
    fn release(&self) -> Option<Io> {
        let connection = &self.attempt.connection;
        let state = self.attempt.lock();
        let is_idle = !connection.is_http2
            && state.upload.is_proxy_finished
            && !state.is_released
            && connection.is_pooled();
        if is_idle { connection.revoke() } else { None }
    }

    fn options(&self) -> Connection {
        self.received.lock().options
    }

    /// Lets a private connection close once `client` has been dropped.
    fn tie_to_client(&self, client: std::sync::Weak<dyn Send + Sync>) {
        self.attempt.connection.usage.lock().client = Some(client);
    }

    fn forwarding(&self) -> Option<Forwarding> {
        let connection = &self.attempt.connection;
        let is_local = {
            let download = &self.attempt.lock().download;
            !download.is_from_server && (download.has_final_head || download.outcome == Some(Ok(())))
        };
        let is_authenticated = connection.usage.lock().is_authenticated;
        Some(Forwarding { is_http2: connection.is_http2, is_local, is_authenticated })
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        // The application may still have to log the request.
        self.spawn_driver();

        let mut state = self.attempt.lock();
        state.is_exchange_gone = true;
        state.driver_waker.wake();
        // Release the connection now, unless the driver still has to send the end of the request.
        if state.is_aborted() || (state.upload.is_proxy_finished && !state.upload.is_blocked) {
            state.http2.cancel();
            self.attempt.release(&mut state, self.attempt.connection.is_http2);
        }
    }
}
