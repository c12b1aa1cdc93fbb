//! The `Carrier` through which an exchange reads and writes an HTTP/3 stream to a server.

use super::connection::Connection;
use super::stream::{Failure, Stream};
use crate::connection::Quic;
use crate::connection::carrier::write_data;
use lb_tls::SessionInfo;
use lb_wire::http::carrier::{Carrier, Details};
use lb_wire::http::h2::Unanswered;
use lb_wire::http::h3::{write_request, write_trailers};
use lb_wire::http::message::{Method, Request, Response};
use quinn_proto::StreamId;
use std::fmt;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

/// Maximum payload of a DATA frame. It bounds what a stream holds beyond the connection's send window.
const MAX_FRAME_SIZE: usize = 16 << 10;

pub(super) struct ServerRequest {
    pub(super) connection: Arc<Connection>,
    pub(super) id: StreamId,
}

impl fmt::Debug for ServerRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HTTP/3 {} to {}", self.id, self.connection.remote)
    }
}

impl ServerRequest {
    /// Calls `write` with the stream, and schedules the output for sending. Returns `None` without calling `write` if
    /// the request is complete or cancelled, or if the connection is closed.
    fn send<T>(&self, write: impl FnOnce(&mut Stream) -> T) -> Option<T> {
        let state = &mut *self.connection.lock();
        let stream = state.streams.get_mut(&self.id)?;
        if stream.is_request_complete || stream.is_cancelled || state.quic.is_closed() {
            return None;
        }
        let was_blocked = stream.is_blocked();
        let result = write(stream);
        if !was_blocked {
            state.unacknowledged_since.get_or_insert_with(Instant::now);
            state.send(self.id);
        }
        Some(result)
    }

    /// Calls `read` with the stream, and waits for more input if it returns `None`.
    fn poll_input<T>(
        &self,
        cx: &Context<'_>,
        read: impl FnOnce(&mut Stream, &mut Quic) -> Result<Option<T>, Failure>,
    ) -> Poll<Result<T, Unanswered>> {
        let state = &mut *self.connection.lock();
        let Some(stream) = state.streams.get_mut(&self.id) else { return Poll::Ready(Err(Unanswered::Lost)) };
        if let Some(cause) = stream.failure {
            return Poll::Ready(Err(cause));
        }

        let polled = match read(stream, &mut state.quic) {
            Ok(Some(value)) => Poll::Ready(Ok(value)),
            Ok(None) => {
                // Arriving data takes the waker. If the previous waker is still there, nothing was consumed, so there
                // is no credit to send.
                let previous = stream.reader.replace(cx.waker().clone());
                if previous.is_some() {
                    return Poll::Pending;
                }
                Poll::Pending
            }
            Err(failure) => Poll::Ready(Err(state.on_failure(self.id, failure))),
        };

        // Reading earns the server flow control credit, which has to be sent.
        state.has_consumed = true;
        state.schedule();
        polled
    }
}

impl Carrier for ServerRequest {
    fn send_request(&self, request: &Request, ends_stream: bool) -> bool {
        let sent = self.send(|stream| {
            write_request(request, self.connection.default_authority.as_bytes(), &mut stream.output);
            stream.method = request.method();
            stream.is_request_complete = ends_stream && request.method() != Method::Connect;
        });
        // A request that could not be sent is reported through `poll_response`, as a rejection that may be retried.
        if sent.is_none() {
            self.connection.lock().on_failure(self.id, Failure::Rejected);
        }
        true
    }

    fn poll_write(&self, cx: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let written = self.send(|stream| {
            if stream.is_blocked() {
                // Some servers neither read nor stop an upload after they have declined it.
                if stream.is_declined && stream.is_response_complete {
                    return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
                }
                stream.writer = Some(cx.waker().clone());
                return Poll::Pending;
            }
            let length = write_data(parts, MAX_FRAME_SIZE, &mut stream.output);
            stream.body_size += length as u64;
            Poll::Ready(Ok(length))
        });
        written.unwrap_or(Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())))
    }

    fn finish(&self, trailers: &[u8]) {
        self.send(|stream| {
            if !trailers.is_empty() {
                write_trailers(trailers, &mut stream.output);
            }
            // The end of a CONNECT request's head is not the end of its tunnel.
            stream.is_request_complete = stream.method != Method::Connect || stream.is_tunnel;
        });
    }

    fn poll_response(&self, cx: &mut Context<'_>, response: &mut Response) -> Poll<Result<(), Unanswered>> {
        self.poll_input(cx, |stream, quic| stream.read_head(quic, response))
    }

    fn poll_read(&self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        self.poll_input(cx, |stream, quic| stream.read_body(quic, space))
            .map_err(|_| io::ErrorKind::ConnectionReset.into())
    }

    fn take_trailers(&self) -> Vec<u8> {
        let mut state = self.connection.lock();
        state.streams.get_mut(&self.id).map(|stream| std::mem::take(&mut stream.trailers)).unwrap_or_default()
    }

    fn poll_gone(&self, cx: &mut Context<'_>) -> Poll<()> {
        let state = &mut *self.connection.lock();
        match state.streams.get_mut(&self.id) {
            Some(stream) if stream.failure.is_none() && !state.quic.is_closed() => {
                stream.writer = Some(cx.waker().clone());
                Poll::Pending
            }
            _ => Poll::Ready(()),
        }
    }

    fn is_tunnel(&self) -> bool {
        self.connection.lock().streams.get(&self.id).is_some_and(|stream| stream.is_tunnel)
    }

    fn details(&self) -> Option<Details> {
        let state = self.connection.lock();
        let tls: Arc<SessionInfo> = state.tls.clone()?;
        Some(Details {
            local: self.connection.local,
            remote: self.connection.remote,
            rtt: state.quic.rtt(),
            stream_id: self.id.into(),
            is_authenticated: state.is_authenticated,
            tls,
        })
    }
}

impl Drop for ServerRequest {
    fn drop(&mut self) {
        let state = &mut *self.connection.lock();
        state.release(self.id);
        state.active -= 1;
        state.has_consumed = true;
        state.schedule();
    }
}
