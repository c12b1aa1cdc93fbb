//! A request on a connection of many, read and written like a connection of its own.

use super::asking::{Asked, Unanswered};
use super::connection::Connection;
use super::frame::Code;
use super::settings::Limits;
use crate::http::h1::{self, Frame};
use crate::http::message::{Request, Response};
use crate::net::Io;
use std::io::{self, IoSlice};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// What is known of a stream.
#[derive(Debug)]
pub(super) struct State {
    pub(super) id: u32,
    /// Data that have come, and how much of them is read.
    input: Vec<u8>,
    read: usize,
    /// Data that are still to come, where the head has said it.
    expected: Option<u64>,
    /// The client has ended its side.
    pub(super) ended: bool,
    /// Trailers as lines of HTTP/1.
    pub(super) trailers: Vec<u8>,
    aborted: bool,
    /// The turn of the connection in which it began.
    pub(super) since: u32,
    /// How much data the client takes.
    pub(super) window: i64,
    /// How much it may send, and how much was read since it was told.
    pub(super) credit: i64,
    pub(super) owed: u32,
    /// How much it may send before anything is read.
    pub(super) width: u32,
    /// This side has begun to answer.
    pub(super) answers: bool,
    /// This side has ended.
    pub(super) finished: bool,
    /// Set where lb has sent the request.
    pub(super) asked: Option<Box<Asked>>,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl State {
    /// A request of which the head has come. `windows`: how much data the client takes and may send; `expected`: how much the
    /// head announces.
    pub(super) fn new(id: u32, windows: (i64, u32), expected: Option<u64>, ended: bool) -> Self {
        Self {
            id,
            input: Vec::new(),
            read: 0,
            expected,
            ended,
            trailers: Vec::new(),
            aborted: false,
            since: 0,
            window: windows.0,
            credit: windows.1.into(),
            owed: 0,
            width: windows.1,
            answers: false,
            finished: false,
            asked: None,
            reader: None,
            writer: None,
        }
    }

    /// Takes data of a frame that counts as `length` bytes.
    pub(super) fn take(&mut self, data: &[u8], length: usize, ends: bool) -> Result<(), Code> {
        if self.ended {
            return Err(Code::StreamClosed);
        }
        if self.asked.as_ref().is_some_and(|asked| !asked.answered) {
            return Err(Code::Protocol);
        }
        self.credit -= length as i64;
        self.owed += (length - data.len()) as u32;
        if self.credit < 0 {
            return Err(Code::FlowControl);
        }
        if let Some(expected) = &mut self.expected {
            *expected = expected.checked_sub(data.len() as u64).ok_or(Code::Protocol)?;
        }
        if self.read > self.unread() {
            // A reader that never catches up would otherwise keep the whole body in memory.
            self.input.drain(..std::mem::take(&mut self.read));
        }
        self.input.extend_from_slice(data);
        if ends && !self.end(Vec::new()) {
            return Err(Code::Protocol);
        }
        self.wake_reader();
        Ok(())
    }

    /// Says how much data are still to come.
    pub(super) fn expect(&mut self, data: Option<u64>) {
        self.expected = data;
    }

    /// The other side ends its own; false: data are missing.
    pub(super) fn end(&mut self, trailers: Vec<u8>) -> bool {
        if matches!(self.expected, Some(1..)) {
            return false;
        }
        (self.ended, self.trailers) = (true, trailers);
        self.wake_reader();
        true
    }

    /// Nothing more comes or goes.
    pub(super) fn abort(&mut self) {
        self.aborted = true;
        self.wake_reader();
        self.wake_writer();
    }

    /// Both sides have ended: of an answer of lb's own, once its stream is gone.
    pub(super) fn is_over(&self) -> bool {
        self.asked.is_some() && (self.aborted || (self.ended && self.finished))
    }

    pub(super) fn is_aborted(&self) -> bool {
        self.aborted
    }

    /// Bytes that wait to be read.
    pub(super) fn unread(&self) -> usize {
        self.input.len() - self.read
    }

    /// Reads into `space`.
    pub(super) fn read(&mut self, space: &mut [u8]) -> usize {
        let unread = self.input.get(self.read..).unwrap_or_default();
        let length = unread.len().min(space.len());
        space[..length].copy_from_slice(&unread[..length]);
        self.read += length;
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

    pub(super) fn wait_to_read(&mut self, cx: &Context<'_>) {
        self.reader = Some(cx.waker().clone());
    }

    pub(super) fn wait_to_write(&mut self, cx: &Context<'_>) {
        self.writer = Some(cx.waker().clone());
    }
}

/// A connection, as its streams and whoever reads and writes it share it. All of them belong to one thread, so that nobody waits
/// for the lock.
#[derive(Clone, Debug)]
pub struct Shared(Arc<Both>);

#[derive(Debug)]
struct Both {
    connection: Mutex<Connection>,
    /// What leads to a server, where those who have a stream may ask about it.
    io: Option<Mutex<Io>>,
}

impl Shared {
    /// A connection on which nothing has come yet.
    pub fn new(limits: Limits) -> Self {
        Self(Arc::new(Both { connection: Mutex::new(Connection::new(limits)), io: None }))
    }

    /// A connection that lb has made to a client.
    pub fn to_client(limits: Limits) -> Self {
        Self(Arc::new(Both { connection: Mutex::new(Connection::to_client(limits)), io: None }))
    }

    /// A connection to a server, which `io` leads to.
    pub fn to_server(limits: Limits, io: Io) -> Self {
        Self::asking(Connection::to_server(limits), io)
    }

    /// A connection that a server has made, which `io` leads to.
    pub fn from_server(limits: Limits, io: Io) -> Self {
        Self::asking(Connection::from_server(limits), io)
    }

    fn asking(connection: Connection, io: Io) -> Self {
        Self(Arc::new(Both { connection: Mutex::new(connection), io: Some(Mutex::new(io)) }))
    }

    /// Has the calling thread drive an idle connection to a server in place of the one that does; false: it is in use, or of
    /// no use.
    pub fn take_over(&self) -> bool {
        let Some(mut io) = self.io() else { return false };
        let mut connection = self.lock();
        let is_moved = connection.is_free() && io.move_here().is_ok();
        if is_moved {
            connection.hand_over();
        }
        is_moved
    }

    /// What leads to the server.
    #[inline]
    pub fn io(&self) -> Option<MutexGuard<'_, Io>> {
        self.0.io.as_ref().map(|io| io.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The streams are the same.
    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// A stream for a request to the server; none: there is no room for it.
    pub fn open(&self) -> Option<Stream> {
        self.lock().open().map(|slot| self.stream(slot))
    }

    /// The connection.
    #[inline]
    pub fn lock(&self) -> MutexGuard<'_, Connection> {
        self.0.connection.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The stream of a request that has come.
    pub fn stream(&self, slot: usize) -> Stream {
        Stream { connection: self.clone(), slot }
    }
}

/// A stream. One that is dropped before both sides have ended is reset.
#[derive(Debug)]
pub struct Stream {
    connection: Shared,
    slot: usize,
}

impl Stream {
    /// Sends the head of a response, which says of its body what `frame` has; `ends`: there is none.
    #[inline]
    pub fn send_head(&self, response: &Response, frame: Frame, ends: bool) {
        self.connection.lock().send_head(self.slot, response, frame, ends);
    }

    /// Ready when the request may be sent.
    pub fn poll_ready(&self, cx: &mut Context<'_>, request: &Request) -> Poll<()> {
        self.connection.lock().poll_ready(self.slot, cx, request)
    }

    /// Sends the head of a request to a server; `ends`: it has no body. False: this server cannot be asked for that.
    pub fn send_request(&self, request: &Request, ends: bool) -> bool {
        self.connection.lock().send_request(self.slot, request, ends)
    }

    /// The next head of the answer, in `response`, and what it says of what follows.
    pub fn poll_answer(
        &self,
        cx: &mut Context<'_>,
        response: &mut Response,
    ) -> Poll<Result<h1::Connection, Unanswered>> {
        self.connection.lock().poll_answer(self.slot, cx, response)
    }

    /// Ends the whole connection: its client is not wanted.
    pub fn expel(&self) {
        self.connection.lock().expel(self.slot);
    }

    /// The connection, as others share it.
    pub fn shared(&self) -> &Shared {
        &self.connection
    }

    /// Reads data; zero: the other side has ended its own.
    pub fn poll_read(&self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        self.connection.lock().poll_read(self.slot, cx, space)
    }

    /// Sends some data.
    pub fn poll_write(&self, cx: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        self.connection.lock().poll_write(self.slot, cx, parts)
    }

    /// Ends this side; `trailers` are lines of HTTP/1.
    pub fn finish(&self, trailers: &[u8]) {
        self.connection.lock().finish(self.slot, trailers);
    }

    /// Trailers of the request, as lines of HTTP/1, once the client has ended its side.
    pub fn take_trailers(&self) -> Vec<u8> {
        let mut connection = self.connection.lock();
        connection
            .streams
            .get_mut(self.slot)
            .map(|state| std::mem::take(&mut state.trailers))
            .unwrap_or_default()
    }

    /// The connection, for what concerns all of it.
    pub(crate) fn connection(&self) -> MutexGuard<'_, Connection> {
        self.connection.lock()
    }

    /// Ready when the client has given the request up, or its connection is lost.
    pub fn poll_gone(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut connection = self.connection.lock();
        match connection.streams.get_mut(self.slot) {
            Some(state) if !state.is_aborted() => {
                state.wait_to_read(cx);
                Poll::Pending
            }
            _ => Poll::Ready(()),
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.connection.lock().release(self.slot);
    }
}
