//! An HTTP/2 stream, which is read and written like a dedicated connection.
//!
//! `StreamState` lives in a slot of its `Connection`. `Stream` is the handle through which a request uses it. A `Stream`
//! can also wrap a `Carrier`, such as HTTP/3 or FastCGI, so that the proxy treats all these protocols alike.

use super::client::{SentRequest, Unanswered};
use super::connection::Connection;
use super::frame::{Code, MAX_WINDOW};
use super::settings::Limits;
use crate::http::carrier::Carrier;
use crate::http::h1::{self, FramingHeader};
use crate::http::link::PeerState;
use crate::http::message::{Request, Response};
use crate::net::Io;
use std::io::{self, IoSlice};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// State of one HTTP/2 stream.
#[derive(Debug)]
pub(super) struct StreamState {
    /// The stream ID, or 0 on a stream to a server whose request has not been sent yet.
    pub(super) id: u32,
    /// Received payload, of which the first `read` bytes are consumed.
    input: Vec<u8>,
    read: usize,
    /// Number of payload bytes still expected, if the head specified a length.
    remaining_length: Option<u64>,
    /// Whether the peer has sent END_STREAM.
    pub(super) remote_ended: bool,
    /// Received trailers, as HTTP/1 lines.
    trailers: Vec<u8>,
    aborted: bool,
    /// Number of times the connection had been polled when this stream was opened. Used to detect a stream
    /// that the client opens and resets in the same poll.
    pub(super) opened_at_poll: u32,
    /// Send window of the stream.
    pub(super) send_window: i64,
    /// Number of bytes that the stream may still write while the output buffer is divided equally among the waiting
    /// streams; see the `turns` module.
    pub(super) share: usize,
    /// Flow-control receive window of the stream, in bytes.
    pub(super) recv_window: i64,
    /// Bytes consumed since the stream's last WINDOW_UPDATE.
    pub(super) pending_credit: u32,
    /// Credit that the peer has received before sending the data; see [`Self::take_advance`].
    pub(super) advance: u32,
    /// Whether the request is a CONNECT or an upgrade.
    pub(super) is_tunnel: bool,
    /// Full size of the stream's receive window. `recv_window` is the part of it that the peer may still use.
    pub(super) window_size: u32,
    /// Number of payload bytes that have been read, up to `u32::MAX`.
    total_read: u32,
    /// Whether the client waits for `100 Continue` before it sends the body.
    pub(super) awaits_continue: bool,
    /// Status of the last response head that has been sent, or 0.
    pub(super) response_status: u16,
    /// Whether lb has finished sending on this stream.
    pub(super) local_ended: bool,
    /// State of the request that lb sent on this stream. `None` for a stream opened by a client.
    pub(super) sent_request: Option<Box<SentRequest>>,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl StreamState {
    /// Creates the state of a new stream. `remaining_length` is the announced body length.
    pub(super) fn new(
        id: u32,
        send_window: i64,
        recv_window: u32,
        remaining_length: Option<u64>,
        remote_ended: bool,
    ) -> Self {
        Self {
            id,
            input: Vec::new(),
            read: 0,
            remaining_length,
            remote_ended,
            trailers: Vec::new(),
            aborted: false,
            opened_at_poll: 0,
            send_window,
            share: 0,
            recv_window: recv_window.into(),
            pending_credit: 0,
            advance: 0,
            is_tunnel: false,
            window_size: recv_window,
            total_read: 0,
            awaits_continue: false,
            response_status: 0,
            local_ended: false,
            sent_request: None,
            reader: None,
            writer: None,
        }
    }

    /// Buffers the payload of a DATA frame that counts as `length` bytes for flow control.
    pub(super) fn on_data(&mut self, data: &[u8], length: usize, ends_stream: bool) -> Result<(), Code> {
        if self.remote_ended {
            return Err(Code::StreamClosed);
        }
        if self.sent_request.as_ref().is_some_and(|sent| !sent.has_final_response) {
            return Err(Code::Protocol);
        }

        self.recv_window -= length as i64;
        // Padding is never read, so it counts as consumed at once.
        self.pending_credit += (length - data.len()) as u32;
        if self.recv_window < 0 {
            return Err(Code::FlowControl);
        }
        if let Some(remaining_length) = &mut self.remaining_length {
            *remaining_length = remaining_length.checked_sub(data.len() as u64).ok_or(Code::Protocol)?;
        }

        if self.read > self.unread() {
            // Discard the bytes already read. Otherwise a reader that never empties the buffer would keep
            // the whole body in memory.
            self.input.drain(..self.read);
            self.read = 0;
        }
        self.input.extend_from_slice(data);
        if ends_stream {
            let is_complete = self.on_end_stream(Vec::new());
            if !is_complete {
                return Err(Code::Protocol);
            }
        }
        self.wake_reader();
        Ok(())
    }

    /// Returns the credit to send in advance for a tunnel or an upload of unknown length, or 0 once it has begun.
    ///
    /// Such a stream tends to carry small messages, each of which would be answered by a write with a WINDOW_UPDATE.
    /// One update in advance replaces all those for the first quarter of the window.
    pub(super) fn take_advance(&mut self) -> u32 {
        let is_open_ended = !self.remote_ended && !self.aborted && !self.has_length();
        let has_begun =
            self.total_read > 0 || self.advance > 0 || self.recv_window < i64::from(self.window_size);
        let is_response_body = self.sent_request.is_some() && !self.is_tunnel;
        if !is_open_ended || has_begun || is_response_body {
            return 0;
        }
        self.advance = (self.window_size / 4).min((MAX_WINDOW as u32).saturating_sub(self.window_size));
        self.recv_window += i64::from(self.advance);
        self.advance
    }

    /// Returns whether the peer can send the rest of its body without any further frame from lb.
    pub(super) fn can_finish_within_window(&self) -> bool {
        let window = u64::try_from(self.recv_window).unwrap_or(0);
        !self.awaits_continue && self.remaining_length.is_some_and(|rest| rest <= window)
    }

    /// Returns whether the body is still arriving after half of `initial_window` has been read.
    pub(super) fn has_large_body(&self, initial_window: u32) -> bool {
        !self.remote_ended && self.total_read >= initial_window / 2
    }

    /// Returns the number of payload bytes still expected, or `u32::MAX` if it is unknown or larger.
    pub(super) fn remaining_length_or_max(&self) -> u32 {
        self.remaining_length.and_then(|rest| u32::try_from(rest).ok()).unwrap_or(u32::MAX)
    }

    /// Returns whether a response with a status below 300 has been sent.
    pub(super) fn is_successful(&self) -> bool {
        (1..300).contains(&self.response_status)
    }

    pub(super) fn has_length(&self) -> bool {
        self.remaining_length.is_some()
    }

    /// Sets the number of payload bytes still expected.
    pub(super) fn set_remaining_length(&mut self, length: Option<u64>) {
        self.remaining_length = length;
    }

    /// Handles END_STREAM from the peer. Returns `false` if the body is shorter than announced.
    pub(super) fn on_end_stream(&mut self, trailers: Vec<u8>) -> bool {
        if matches!(self.remaining_length, Some(1..)) {
            return false;
        }
        self.remote_ended = true;
        self.trailers = trailers;
        self.wake_reader();
        true
    }

    /// Aborts the stream in both directions and wakes its reader and writer.
    pub(super) fn abort(&mut self) {
        self.aborted = true;
        self.wake_reader();
        self.wake_writer();
    }

    /// Returns whether a stream to a server is closed. Always false for a stream from a client, which counts
    /// as open until its handle is dropped.
    pub(super) fn is_over(&self) -> bool {
        self.sent_request.is_some() && (self.aborted || (self.remote_ended && self.local_ended))
    }

    pub(super) fn is_aborted(&self) -> bool {
        self.aborted
    }

    /// Returns the number of buffered bytes not read yet.
    pub(super) fn unread(&self) -> usize {
        self.input.len() - self.read
    }

    /// Moves buffered payload into `space` and returns its length.
    pub(super) fn read(&mut self, space: &mut [u8]) -> usize {
        let unread = self.input.get(self.read..).unwrap_or_default();
        let length = unread.len().min(space.len());
        space[..length].copy_from_slice(&unread[..length]);
        self.read += length;
        self.total_read = self.total_read.saturating_add(length as u32);
        if self.read == self.input.len() {
            self.input.clear();
            self.read = 0;
        }
        length
    }

    pub(super) fn wake_reader(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }

    pub(super) fn wake_writer(&mut self) {
        if let Some(writer) = self.writer.take() {
            writer.wake();
        }
    }

    pub(super) fn is_waiting_to_write(&self) -> bool {
        self.writer.is_some()
    }

    pub(super) fn wait_to_read(&mut self, cx: &Context<'_>) {
        self.reader = Some(cx.waker().clone());
    }

    pub(super) fn wait_to_write(&mut self, cx: &Context<'_>) {
        self.writer = Some(cx.waker().clone());
    }
}

/// Handle to a connection, shared by its streams and its I/O task. They normally run on one thread,
/// so the lock is uncontended.
#[derive(Clone, Debug)]
pub struct Shared(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    connection: Mutex<Connection>,
    /// The socket, if this is a connection to a server. Stored here so that streams can query its
    /// properties.
    io: Option<Mutex<Io>>,
}

impl Shared {
    /// Creates a connection for a client that connected to lb.
    pub fn new(limits: Limits) -> Self {
        Self(Arc::new(Inner { connection: Mutex::new(Connection::new(limits)), io: None }))
    }

    /// Creates a reverse HTTP connection that lb opened and that receives requests.
    pub fn to_client(limits: Limits) -> Self {
        Self(Arc::new(Inner { connection: Mutex::new(Connection::to_client(limits)), io: None }))
    }

    /// Creates a connection to a server over `io`.
    pub fn to_server(limits: Limits, io: Io) -> Self {
        Self::with_io(Connection::to_server(limits), io)
    }

    /// Creates a reverse HTTP connection over `io`, which a server opened to lb.
    pub fn from_server(limits: Limits, io: Io) -> Self {
        Self::with_io(Connection::from_server(limits), io)
    }

    fn with_io(connection: Connection, io: Io) -> Self {
        Self(Arc::new(Inner { connection: Mutex::new(connection), io: Some(Mutex::new(io)) }))
    }

    /// Moves an idle server connection to the calling thread. Returns `false` if it is in use or
    /// unusable.
    pub fn take_over(&self) -> bool {
        let Some(mut io) = self.io() else { return false };
        let mut connection = self.lock();
        if !connection.can_be_taken_over() {
            return false;
        }
        if io.move_here().is_err() {
            return false;
        }
        connection.hand_over();
        true
    }

    /// Locks and returns the socket of a connection to a server. Returns `None` for a connection from a
    /// client.
    #[inline]
    pub fn io(&self) -> Option<MutexGuard<'_, Io>> {
        self.0.io.as_ref().map(|io| io.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns whether both handles refer to the same connection.
    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Opens a stream for a request to the server, or returns `None` if no more are allowed.
    pub fn open(&self) -> Option<Stream> {
        self.lock().open().map(|slot| self.stream(slot))
    }

    /// Locks the connection state.
    #[inline]
    pub fn lock(&self) -> MutexGuard<'_, Connection> {
        self.0.connection.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates the handle for the stream in `slot`.
    pub fn stream(&self, slot: usize) -> Stream {
        Stream { connection: self.clone(), slot, carrier: None }
    }
}

/// Handle to an HTTP/2 stream. Dropping it before both sides have ended resets the stream.
#[derive(Debug)]
pub struct Stream {
    connection: Shared,
    slot: usize,
    /// The protocol that replaces HTTP/2 for this stream. If set, `connection` is an empty placeholder and `slot` is
    /// invalid, so the methods that do not check for a carrier find no stream and have no effect.
    carrier: Option<Box<dyn Carrier>>,
}

impl Stream {
    /// Creates a stream that uses another protocol than HTTP/2.
    pub fn carried_by(carrier: Box<dyn Carrier>) -> Self {
        // One placeholder per thread avoids an allocation per stream, and contention for its lock.
        thread_local! {
            static PLACEHOLDER: Shared = Shared::new(Limits::default());
        }
        Self { connection: PLACEHOLDER.with(Shared::clone), slot: usize::MAX, carrier: Some(carrier) }
    }

    /// Returns the protocol that replaces HTTP/2 for this stream, if any.
    #[inline]
    pub fn carrier(&self) -> Option<&dyn Carrier> {
        self.carrier.as_deref()
    }

    /// Sends a response head. `framing` supplies the body length for `content-length`, if known. `ends_stream` means
    /// that there is no body.
    #[inline]
    pub fn send_head(&self, response: &Response, framing: FramingHeader, ends_stream: bool) {
        // A value from a rule may start or end with whitespace, which RFC 9113 section 8.2.1 forbids.
        if response.headers.has_padded_value() {
            self.send_trimmed_head(response, framing, ends_stream);
            return;
        }
        match self.carrier() {
            Some(carrier) => carrier.send_response(response, framing, ends_stream),
            None => self.connection.lock().send_head(self.slot, response, framing, ends_stream),
        }
    }

    #[cold]
    fn send_trimmed_head(&self, response: &Response, framing: FramingHeader, ends_stream: bool) {
        let mut response = response.clone();
        response.headers.trim_values();
        self.send_head(&response, framing, ends_stream);
    }

    /// Returns `Ready` when `request` may be sent. An upgrade request must wait for the server's SETTINGS,
    /// which show whether it supports extended CONNECT.
    pub(crate) fn poll_ready(&self, cx: &mut Context<'_>, request: &Request) -> Poll<()> {
        self.connection.lock().poll_ready(self.slot, cx, request)
    }

    /// Sends a request head; `ends_stream` means that it has no body. Returns `false` if the request cannot be
    /// sent over HTTP/2 to this server, such as an upgrade when the server lacks extended CONNECT.
    pub fn send_request(&self, request: &Request, ends_stream: bool) -> bool {
        if request.headers.has_padded_value() && !self.is_carried_by_http1() {
            return self.send_trimmed_request(request, ends_stream);
        }
        match self.carrier() {
            Some(carrier) => carrier.send_request(request, ends_stream),
            None => self.connection.lock().send_request(self.slot, request, ends_stream),
        }
    }

    #[cold]
    fn send_trimmed_request(&self, request: &Request, ends_stream: bool) -> bool {
        let mut request = request.clone();
        request.headers.trim_values();
        self.send_request(&request, ends_stream)
    }

    fn is_carried_by_http1(&self) -> bool {
        self.carrier().and_then(|carrier| carrier.forwarding()).is_some_and(|forwarding| !forwarding.is_http2)
    }

    /// Polls for the next response head and stores it in `response`. Returns the flags derived from the
    /// head, such as whether it is a protocol upgrade.
    pub fn poll_response(
        &self,
        cx: &mut Context<'_>,
        response: &mut Response,
    ) -> Poll<Result<h1::Connection, Unanswered>> {
        match self.carrier() {
            Some(carrier) => carrier.poll_response(cx, response).map_ok(|()| carrier.options()),
            None => self.connection.lock().poll_response(self.slot, cx, response),
        }
    }

    /// Resets the stream of an HTTP/2 client because its request is malformed. Does nothing for another protocol.
    pub fn reset_as_malformed(&self) {
        if self.carrier().is_some() {
            return;
        }
        let mut connection = self.connection.lock();
        let id = connection.streams.get(self.slot).filter(|state| !state.is_aborted()).map(|state| state.id);
        if let Some(id) = id {
            connection.reset(id, Code::Protocol);
            connection.wake_task();
        }
    }

    /// Closes the whole connection because its client was rejected.
    pub(crate) fn reject_connection(&self) {
        match self.carrier() {
            Some(carrier) => carrier.disconnect(false),
            None => self.connection.lock().reject(self.slot),
        }
    }

    /// Closes the whole connection without notifying the client.
    pub(crate) fn close_silently(&self, ttl: u8) {
        match self.carrier() {
            Some(carrier) => carrier.disconnect(true),
            None => self.connection.lock().vanishes = Some(ttl),
        }
    }

    /// Returns the shared handle to the stream's connection.
    pub fn shared(&self) -> &Shared {
        &self.connection
    }

    /// Reads payload into `space`. Zero bytes means the end of the stream.
    pub fn poll_read(&self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        match self.carrier() {
            Some(carrier) => carrier.poll_read(cx, space),
            None => self.connection.lock().poll_read(self.slot, cx, space),
        }
    }

    /// Sends as much of `parts` as flow control allows, in one DATA frame.
    pub fn poll_write(&self, cx: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        match self.carrier() {
            Some(carrier) => carrier.poll_write(cx, parts),
            None => self.connection.lock().poll_write(self.slot, cx, parts),
        }
    }

    /// Returns how many bytes flow control and the output buffer accept now. Known only for HTTP/2.
    pub(crate) fn write_capacity(&self) -> Option<usize> {
        if self.carrier.is_some() {
            return None;
        }
        Some(self.connection.lock().write_capacity(self.slot))
    }

    /// Ends the local side of the stream. `trailers` are HTTP/1 lines and may be empty.
    pub fn finish(&self, trailers: &[u8]) {
        match self.carrier() {
            Some(carrier) => carrier.finish(trailers),
            None => self.connection.lock().finish(self.slot, trailers),
        }
    }

    /// Takes the received trailers as HTTP/1 lines. Valid once the peer has ended the stream. Those of a request
    /// remain available for a retry.
    pub(crate) fn take_trailers(&self) -> Vec<u8> {
        if let Some(carrier) = self.carrier() {
            return carrier.take_trailers();
        }
        let mut connection = self.connection.lock();
        let Some(state) = connection.streams.get_mut(self.slot) else { return Vec::new() };
        if state.sent_request.is_some() {
            std::mem::take(&mut state.trailers)
        } else {
            state.trailers.clone()
        }
    }

    /// Applies `check` to the received trailers, which remain available.
    ///
    /// # Errors
    /// Returns the error of `check`.
    pub fn check_trailers<E>(&self, check: impl FnOnce(&[u8]) -> Result<(), E>) -> Result<(), E> {
        self.connection.lock().streams.get(self.slot).map_or(Ok(()), |state| check(&state.trailers))
    }

    /// Calls `action` with the socket of a connection to a server.
    pub(crate) fn with_io<T>(&self, action: impl FnOnce(&Io) -> T) -> Option<T> {
        let Some(carrier) = self.carrier() else { return self.connection.io().map(|io| action(&io)) };

        // The carrier takes a `FnMut` without a result, so pass the action and its result through options.
        let mut pending = Some(action);
        let mut result = None;
        carrier.with_io(&mut |io| {
            if let Some(action) = pending.take() {
                result = Some(action(io));
            }
        });
        result
    }

    /// Locks the connection, for operations that affect all streams.
    pub(crate) fn connection(&self) -> MutexGuard<'_, Connection> {
        self.connection.lock()
    }

    /// Returns `Ready` when an HTTP/2 server has sent its whole response and declined the rest of the request body
    /// (RFC 9113 section 8.1).
    pub fn poll_body_declined(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut connection = self.connection.lock();
        let Some(state) = connection.streams.get_mut(self.slot) else { return Poll::Pending };
        if state.sent_request.as_ref().is_some_and(|request| request.is_body_declined) {
            return Poll::Ready(());
        }
        state.wait_to_read(cx);
        Poll::Pending
    }

    /// Declines the rest of a client's request body after a complete response. Drop the stream afterwards.
    pub fn decline_body(&self) {
        self.connection.lock().decline_body(self.slot);
    }

    /// Returns the state of the client, and wakes the task when it changes. END_STREAM does not count as a half-close,
    /// because it follows every request.
    pub(crate) fn watch_peer(&self, cx: &mut Context<'_>) -> PeerState {
        if let Some(carrier) = self.carrier() {
            return if carrier.poll_gone(cx).is_ready() { PeerState::Failed } else { PeerState::Connected };
        }
        let mut connection = self.connection.lock();
        match connection.streams.get_mut(self.slot) {
            Some(state) if !state.is_aborted() => state.wait_to_read(cx),
            _ => return PeerState::Failed,
        }
        if connection.is_half_closed { PeerState::Ended } else { PeerState::Connected }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.connection.lock().release(self.slot);
    }
}
