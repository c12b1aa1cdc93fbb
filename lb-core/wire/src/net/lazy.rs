//! A TCP connection that is only registered with the event loop once it has to wait.

use super::Closing;
use crate::sys;
use nix::sys::socket::MsgFlags;
use socket2::SockRef;
use std::io::{self, IoSlice};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use tokio::io::unix::{AsyncFd, AsyncFdReadyGuard};
use tokio::io::{Interest, ReadBuf};

/// A TCP connection that is registered with the event loop only once an operation would block. A connection
/// that never blocks thus saves two system calls.
///
/// Two cases benefit. On a short client connection, the request has often arrived by the time of the
/// accept, and the response fits the socket buffer. A health check of a local server connects, sends and
/// closes without waiting.
#[derive(Debug)]
pub struct Lazy {
    /// Registration with the event loop, created on first need.
    registration: Option<AsyncFd<Arc<TcpStream>>>,
    socket: Arc<TcpStream>,
    /// Whether reads go through tokio, which makes a busy task yield so that it cannot starve others. Only the first
    /// read of an accepted connection goes straight to the socket.
    reads_await_readiness: bool,
    /// Whether writes check tokio's readiness first. They do so once the send buffer has been full.
    writes_await_readiness: bool,
    /// How the connection closes when it is dropped: gracefully, or in a way that avoids TIME_WAIT.
    pub(super) closing: Closing,
    /// Whether `begin_close` has set the socket options for `closing`. `shutdown` then does nothing, because its FIN
    /// would lead to TIME_WAIT.
    pub(super) is_closing: bool,
    /// Whether the event loop had reported the end of the input before the last read.
    pub(super) has_peer_closed: bool,
    /// Whether writes use `MSG_MORE`, so that the last, partly filled segment is sent together with the FIN.
    pub(super) is_corked: bool,
}

impl Drop for Lazy {
    #[inline]
    fn drop(&mut self) {
        if self.is_corked {
            // Setting `TCP_NODELAY` flushes the corked segment, which a reset would discard. It fails only on a lost
            // connection.
            let _ = self.socket.set_nodelay(true);
        }
        self.begin_close();
    }
}

impl Lazy {
    /// Wraps an accepted non-blocking socket, which may already have data.
    #[inline]
    pub fn accepted(socket: TcpStream) -> Self {
        Self {
            registration: None,
            socket: Arc::new(socket),
            reads_await_readiness: false,
            writes_await_readiness: false,
            closing: Closing::Graceful,
            is_closing: false,
            has_peer_closed: false,
            is_corked: false,
        }
    }

    /// Wraps a non-blocking socket to a server. The first read waits for the event loop, because the
    /// response is unlikely to have arrived yet.
    #[inline]
    pub fn dialled(socket: TcpStream) -> Self {
        let mut stream = Self::accepted(socket);
        stream.reads_await_readiness = true;
        stream
    }

    /// Prepares the socket for being dropped. Data that is written afterwards may be lost.
    #[inline]
    pub(super) fn begin_close(&mut self) {
        if self.closing != Closing::Graceful && !self.is_closing {
            self.is_closing = true;
            self.closing.prepare(&self.socket);
        }
    }

    /// Returns the socket's registration with the event loop, creating it if necessary.
    #[inline]
    fn registration<'a>(
        registration: &'a mut Option<AsyncFd<Arc<TcpStream>>>,
        socket: &Arc<TcpStream>,
    ) -> io::Result<&'a AsyncFd<Arc<TcpStream>>> {
        Ok(match registration {
            Some(registration) => registration,
            None => registration.insert(sys::register(socket)?),
        })
    }

    /// Calls `operation` to read from the socket once it is readable. `is_partial` must return `true` if
    /// `operation` read fewer bytes than requested, which means that the receive buffer is now empty.
    #[inline]
    fn poll_read_with<T>(
        &mut self,
        cx: &mut Context<'_>,
        mut operation: impl FnMut(&TcpStream) -> io::Result<T>,
        is_partial: impl Fn(&T) -> bool,
    ) -> Poll<io::Result<T>> {
        let registration = Self::registration(&mut self.registration, &self.socket)?;
        loop {
            let guard = ready!(registration.poll_read_ready(cx))?;
            self.has_peer_closed = guard.ready().is_read_closed();
            if let Some(result) = update_readiness(guard, operation(&self.socket), &is_partial) {
                return Poll::Ready(result);
            }
        }
    }

    /// Calls `operation` to write to the socket, waiting if it would block. `is_partial` must return `true`
    /// if `operation` wrote only part of its data, which means that the send buffer is now full.
    #[inline]
    fn poll_write_with<T>(
        &mut self,
        cx: &mut Context<'_>,
        mut operation: impl FnMut(&TcpStream) -> io::Result<T>,
        is_partial: impl Fn(&T) -> bool,
    ) -> Poll<io::Result<T>> {
        if !self.writes_await_readiness {
            match operation(&self.socket) {
                Err(error) if should_retry(&error) => self.writes_await_readiness = true,
                result => return Poll::Ready(result),
            }
        }

        let registration = Self::registration(&mut self.registration, &self.socket)?;
        if let Some(result) = try_if_ready(registration, Interest::WRITABLE, &mut operation, &is_partial) {
            return Poll::Ready(result);
        }
        loop {
            let guard = ready!(registration.poll_write_ready(cx))?;
            if let Some(result) = update_readiness(guard, operation(&self.socket), &is_partial) {
                return Poll::Ready(result);
            }
        }
    }

    /// Reads into `space`. Zero bytes means EOF.
    #[inline]
    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        if !self.reads_await_readiness {
            self.reads_await_readiness = true;
            match sys::recv(&self.socket, space) {
                Err(error) if should_retry(&error) => {}
                read => return Poll::Ready(read),
            }
        }
        let length = space.len();
        self.poll_read_with(cx, |socket| sys::recv(socket, space), |&read| read > 0 && read < length)
    }

    /// Reads into `buffer` without zeroing it first, which would cost as much as the read of a large body.
    pub(super) fn poll_read_buf(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<usize>> {
        if !self.reads_await_readiness {
            self.reads_await_readiness = true;
            match sys::recv_buf(&self.socket, buffer) {
                Err(error) if should_retry(&error) => {}
                read => return Poll::Ready(read),
            }
        }
        let length = buffer.remaining();
        self.poll_read_with(cx, |socket| sys::recv_buf(socket, buffer), |&read| read > 0 && read < length)
    }

    /// Reads the first bytes of a message; see [`super::Io::poll_read_first`].
    #[inline]
    pub(super) fn poll_read_first(
        &mut self,
        cx: &mut Context<'_>,
        space: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let length = space.len();
        if self.reads_await_readiness
            && let Some(registration) = &self.registration
        {
            let mut receive = |socket: &TcpStream| sys::recv(socket, space);
            let is_partial = |&read: &usize| read > 0 && read < length;
            if let Some(result) = try_if_ready(registration, Interest::READABLE, &mut receive, &is_partial) {
                return Poll::Ready(result);
            }
        }
        self.poll_read(cx, space)
    }

    /// Writes a prefix of `bytes` and returns its length.
    #[inline]
    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let flags = self.send_flags();
        self.poll_write_with(
            cx,
            |socket| sys::send(socket, bytes, flags),
            |&written| written > 0 && written < bytes.len(),
        )
    }

    #[inline]
    fn send_flags(&self) -> libc::c_int {
        libc::MSG_NOSIGNAL | if self.is_corked { libc::MSG_MORE } else { 0 }
    }

    /// Performs a vectored write and returns the number of bytes written.
    #[inline]
    pub(super) fn poll_write_vectored(
        &mut self,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        let flags = self.send_flags();
        // `sendmsg` is faster than `writev`, which goes through the file system layer.
        let send = |socket: &TcpStream| SockRef::from(socket).send_vectored_with_flags(parts, flags);
        self.poll_write_with(cx, send, |&written| written > 0 && written < length)
    }

    /// Polls for read readiness, which includes EOF and errors.
    #[inline]
    pub(super) fn poll_read_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.reads_await_readiness {
            return Poll::Ready(Ok(()));
        }
        let registration = Self::registration(&mut self.registration, &self.socket)?;
        registration.poll_read_ready(cx).map_ok(drop)
    }

    /// Like [`Self::poll_read_ready`], but does not assume that a new connection already has data.
    pub(super) fn poll_input(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.reads_await_readiness = true;
        let registration = Self::registration(&mut self.registration, &self.socket)?;
        let events = ready!(registration.poll_read_ready(cx))?.ready();
        self.has_peer_closed = events.is_read_closed();
        Poll::Ready(Ok(()))
    }

    /// Returns whether the socket is registered with the event loop.
    #[inline]
    pub fn is_registered(&self) -> bool {
        self.registration.is_some()
    }

    /// Polls for the result of a `connect` that is in progress.
    pub(crate) fn poll_connected(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let registration = Self::registration(&mut self.registration, &self.socket)?;
        let events = ready!(registration.poll_write_ready(cx))?.ready();
        if !events.is_write_closed() {
            return Poll::Ready(Ok(()));
        }
        match self.socket.take_error()? {
            Some(error) => Poll::Ready(Err(error)),
            None => Poll::Ready(Ok(())),
        }
    }

    /// Returns whether the connection is open and has no data to read.
    #[inline]
    pub(super) fn is_quiet(&mut self) -> bool {
        let probe = |socket: &Arc<TcpStream>| sys::recv(socket, &mut [0]);
        let probed = match &self.registration {
            Some(registration) => registration.try_io(Interest::READABLE, probe),
            None => probe(&self.socket),
        };
        match probed {
            Err(error) => return error.kind() == io::ErrorKind::WouldBlock,
            // The peer has closed first, so a graceful close causes no TIME_WAIT on this side.
            Ok(0) => self.closing = Closing::Graceful,
            Ok(_) => {}
        }
        false
    }

    /// Leaves the event loop. The next thread that waits for the socket registers it with its own.
    pub(super) fn deregister(&mut self) {
        self.registration = None;
    }

    /// Copies received data without consuming it. Zero bytes means EOF.
    pub(super) fn poll_peek(&mut self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        let peek =
            |socket: &TcpStream| Ok(nix::sys::socket::recv(socket.as_raw_fd(), space, MsgFlags::MSG_PEEK)?);
        self.poll_read_with(cx, peek, |_| false)
    }

    /// Splices received data into an empty pipe. Zero bytes means EOF.
    pub(super) fn poll_splice_from(
        &mut self,
        cx: &mut Context<'_>,
        pipe: BorrowedFd<'_>,
        length: usize,
    ) -> Poll<io::Result<usize>> {
        self.poll_read_with(cx, |socket| sys::splice(socket.as_fd(), pipe, length), |_| false)
    }

    /// Splices data from a non-empty pipe to the socket.
    pub(super) fn poll_splice_to(
        &mut self,
        cx: &mut Context<'_>,
        pipe: BorrowedFd<'_>,
        length: usize,
    ) -> Poll<io::Result<usize>> {
        self.poll_write_with(cx, |socket| sys::splice(pipe, socket.as_fd(), length), |_| false)
    }

    /// Shuts down the write side.
    #[inline]
    pub(super) fn shutdown(&self) -> io::Result<()> {
        if self.is_closing { Ok(()) } else { self.socket.shutdown(Shutdown::Write) }
    }

    /// Returns a weak reference to the socket, valid while this connection exists.
    #[inline]
    pub fn socket(&self) -> Weak<TcpStream> {
        Arc::downgrade(&self.socket)
    }

    /// Returns the file descriptor, for socket options.
    #[inline]
    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Returns whether `error` is temporary, so that the read or write should be retried.
#[inline]
fn should_retry(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

/// Calls `operation` if tokio has marked the socket as ready, and otherwise returns `None`. This is cheaper than
/// tokio's poll methods, which take a lock and check the cooperative scheduling budget.
#[inline]
fn try_if_ready<T>(
    registration: &AsyncFd<Arc<TcpStream>>,
    interest: Interest,
    operation: &mut impl FnMut(&TcpStream) -> io::Result<T>,
    is_partial: &impl Fn(&T) -> bool,
) -> Option<io::Result<T>> {
    let mut outcome = None;
    // After a partial read or write, the next attempt would block. The closure then returns `WouldBlock`,
    // which makes tokio mark the socket as not ready and saves that system call. The real result is in `outcome`.
    let _ = registration.try_io(interest, |socket| match operation(socket) {
        Err(error) if should_retry(&error) => Err(error),
        result => {
            let is_short = result.as_ref().is_ok_and(is_partial);
            outcome = Some(result);
            if is_short { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
        }
    });
    outcome
}

/// Marks the socket as not ready if the read or write in `result` would have blocked or was only partial.
/// Returns `result`, or `None` if the operation must be retried.
#[inline]
fn update_readiness<T>(
    mut guard: AsyncFdReadyGuard<'_, Arc<TcpStream>>,
    result: io::Result<T>,
    is_partial: impl Fn(&T) -> bool,
) -> Option<io::Result<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            guard.clear_ready();
            None
        }
        Err(error) if error.kind() == io::ErrorKind::Interrupted => None,
        Ok(value) => {
            if is_partial(&value) {
                guard.clear_ready();
            }
            Some(Ok(value))
        }
        Err(error) => Some(Err(error)),
    }
}

/// A listening TCP socket registered with the event loop.
#[derive(Debug)]
pub struct Acceptor(AsyncFd<TcpListener>);

impl Acceptor {
    /// Registers a non-blocking listening socket.
    ///
    /// # Errors
    /// Fails if the socket cannot be registered with the event loop.
    pub fn new(socket: TcpListener) -> io::Result<Self> {
        sys::register_listener(socket).map(Self)
    }

    /// Accepts a connection.
    #[inline]
    pub fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(Lazy, SocketAddr)>> {
        loop {
            let mut guard = ready!(self.0.poll_read_ready(cx))?;
            if let Ok(accepted) = guard.try_io(|listener| sys::accept(listener.get_ref())) {
                return Poll::Ready(accepted.map(|(socket, source)| (Lazy::accepted(socket), source)));
            }
        }
    }

    /// Returns the listener's file descriptor.
    #[inline]
    pub fn fd(&self) -> BorrowedFd<'_> {
        self.0.get_ref().as_fd()
    }

    /// Deregisters the socket from the event loop and returns it.
    pub fn into_inner(self) -> TcpListener {
        self.0.into_inner()
    }
}
