//! One stream type for connections over any transport, such as TCP or TLS.
//!
//! Cleartext connections use tokio's sockets directly. lb does not use the stream wrapper of the Pingora
//! proxy library, which would cost about 0.3 µs per request and one more system call per close. lb has no
//! need for that wrapper's boxing, metadata and buffering.

use super::{Buffer, Closing, Deadline, Lazy, Tls};
use nix::sys::socket::MsgFlags;
use socket2::Socket;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

/// A connection over any supported transport.
#[derive(Debug)]
pub enum Io {
    /// Cleartext TCP.
    Tcp(TcpStream),
    /// Cleartext TCP that registers with the event loop only when an operation would block. Used for client
    /// and server connections.
    Lazy(Lazy),
    /// A Unix socket.
    Unix(UnixStream),
    /// TLS over one of the other transports.
    Tls(Box<Tls>),
}

/// Error of an I/O operation with a deadline.
#[derive(Debug)]
pub enum Fail {
    /// The deadline expired.
    Timeout,
    /// The transport failed or was reset.
    Io(io::Error),
}

impl From<io::Error> for Fail {
    #[inline]
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Reads once into `buffer` using `read`. Returns 0 at EOF.
#[inline]
pub(crate) async fn read_once(
    buffer: &mut Buffer,
    deadline: &mut Deadline,
    mut read: impl FnMut(&mut Context<'_>, &mut [u8]) -> Poll<io::Result<usize>>,
) -> Result<usize, Fail> {
    poll_fn(|cx| match read(cx, buffer.space()) {
        Poll::Ready(Ok(n)) => {
            buffer.advance(n);
            Poll::Ready(Ok(n))
        }
        Poll::Ready(Err(error)) => Poll::Ready(Err(error.into())),
        Poll::Pending if deadline.poll(cx) => Poll::Ready(Err(Fail::Timeout)),
        Poll::Pending => Poll::Pending,
    })
    .await
}

/// Writes all of `bytes` using `write`.
#[inline]
async fn write_all_with(
    bytes: &[u8],
    deadline: &mut Deadline,
    mut write: impl FnMut(&mut Context<'_>, &[u8]) -> Poll<io::Result<usize>>,
) -> Result<(), Fail> {
    let mut written = 0;
    poll_fn(|cx| {
        while written < bytes.len() {
            match write(cx, &bytes[written..]) {
                Poll::Ready(Ok(0)) => {
                    return Poll::Ready(Err(io::Error::from(io::ErrorKind::WriteZero).into()));
                }
                Poll::Ready(Ok(n)) => written += n,
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error.into())),
                Poll::Pending if deadline.poll(cx) => return Poll::Ready(Err(Fail::Timeout)),
                Poll::Pending => return Poll::Pending,
            }
        }
        Poll::Ready(Ok(()))
    })
    .await
}

/// Evaluates the first expression for tokio's sockets, and the second for lb's own stream types.
macro_rules! dispatch {
    ($io:expr, $stream:ident => $body:expr, $lazy:ident => $own:expr) => {
        match $io {
            Io::Tcp($stream) => $body,
            Io::Unix($stream) => $body,
            Io::Lazy($lazy) => $own,
            Io::Tls($lazy) => $own,
        }
    };
}

impl Io {
    /// Reads into `space`. Zero bytes means EOF.
    #[inline]
    pub fn poll_read(&mut self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        dispatch!(
            self,
            stream => {
                let mut buf = ReadBuf::new(space);
                ready!(Pin::new(stream).poll_read(cx, &mut buf))?;
                Poll::Ready(Ok(buf.filled().len()))
            },
            lazy => lazy.poll_read(cx, space)
        )
    }

    /// Reads the first bytes of a message. This is faster than a normal read if the socket is already
    /// readable. Do not use it for bodies: it never yields to other tasks while data is available, so a
    /// large body could starve them.
    #[inline]
    pub(crate) fn poll_read_first(
        &mut self,
        cx: &mut Context<'_>,
        space: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        match self {
            Self::Lazy(lazy) => lazy.poll_read_first(cx, space),
            _ => self.poll_read(cx, space),
        }
    }

    /// Writes a prefix of `bytes` and returns its length.
    #[inline]
    pub fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        dispatch!(self, stream => Pin::new(stream).poll_write(cx, bytes), lazy => lazy.poll_write(cx, bytes))
    }

    /// Makes the kernel hold back a partly filled segment (`MSG_MORE`), so that the last data and the FIN share one
    /// packet. The caller must shut the connection down right after its remaining writes.
    #[inline]
    pub fn cork(&mut self) {
        match self {
            Self::Lazy(lazy) => lazy.is_corked = true,
            Self::Tls(tls) => tls.transport_mut().cork(),
            Self::Tcp(_) | Self::Unix(_) => {}
        }
    }

    /// Sends the FIN after [`Self::cork`]. A TLS connection does so when it is dropped.
    pub fn finish_corked(&mut self) {
        if let Self::Lazy(lazy) = self
            && lazy.is_corked
        {
            lazy.is_corked = false;
            // This fails only if the connection is already lost.
            let _ = lazy.shutdown();
        }
    }

    /// Returns whether all remaining input is known to have arrived.
    #[inline]
    pub fn has_peer_closed(&self) -> bool {
        matches!(self, Self::Lazy(lazy) if lazy.has_peer_closed)
    }

    /// Performs a vectored write and returns the number of bytes written.
    #[inline]
    pub fn poll_write_vectored(
        &mut self,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        dispatch!(
            self,
            stream => Pin::new(stream).poll_write_vectored(cx, parts),
            lazy => lazy.poll_write_vectored(cx, parts)
        )
    }

    /// Polls for read readiness, which includes EOF and errors.
    #[inline]
    pub fn poll_read_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        dispatch!(self, stream => stream.poll_read_ready(cx), lazy => lazy.poll_read_ready(cx))
    }

    /// Copies received data without consuming it. Zero bytes means EOF.
    pub(crate) fn poll_peek(&mut self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        match self {
            Self::Lazy(lazy) => return lazy.poll_peek(cx, space),
            Self::Tls(tls) => return tls.poll_peek(cx, space),
            Self::Tcp(_) | Self::Unix(_) => {}
        }

        let mut peek = |fd: BorrowedFd<'_>| {
            nix::sys::socket::recv(fd.as_raw_fd(), space, MsgFlags::MSG_PEEK).map_err(io::Error::from)
        };
        loop {
            ready!(self.poll_read_ready(cx))?;
            match self.try_io(Interest::READABLE, &mut peek) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result),
            }
        }
    }

    /// Returns whether the connection supports splicing. TLS does not, because the kernel only
    /// handles ciphertext.
    pub fn can_splice(&self) -> bool {
        !matches!(self, Self::Tls(_))
    }

    /// Splices received data into an empty pipe. Zero bytes means EOF.
    pub fn poll_splice_from(
        &mut self,
        cx: &mut Context<'_>,
        pipe: BorrowedFd<'_>,
        length: usize,
    ) -> Poll<io::Result<usize>> {
        match self {
            Self::Lazy(lazy) => return lazy.poll_splice_from(cx, pipe, length),
            Self::Tls(_) => return Poll::Ready(Err(io::ErrorKind::Unsupported.into())),
            Self::Tcp(_) | Self::Unix(_) => {}
        }

        loop {
            ready!(self.poll_read_ready(cx))?;
            match self.try_io(Interest::READABLE, |fd| crate::sys::splice(fd, pipe, length)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result),
            }
        }
    }

    /// Splices data from a non-empty pipe to the connection.
    pub fn poll_splice_to(
        &mut self,
        cx: &mut Context<'_>,
        pipe: BorrowedFd<'_>,
        length: usize,
    ) -> Poll<io::Result<usize>> {
        loop {
            match self {
                Self::Tcp(stream) => ready!(stream.poll_write_ready(cx))?,
                Self::Unix(stream) => ready!(stream.poll_write_ready(cx))?,
                Self::Lazy(lazy) => return lazy.poll_splice_to(cx, pipe, length),
                Self::Tls(_) => return Poll::Ready(Err(io::ErrorKind::Unsupported.into())),
            }
            match self.try_io(Interest::WRITABLE, |fd| crate::sys::splice(pipe, fd, length)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result),
            }
        }
    }

    /// Calls `operation` with the file descriptor. If `operation` returns `WouldBlock`, tokio marks the socket as not
    /// ready.
    fn try_io<T>(
        &self,
        interest: Interest,
        operation: impl FnOnce(BorrowedFd<'_>) -> io::Result<T>,
    ) -> io::Result<T> {
        match self {
            Self::Tcp(stream) => stream.try_io(interest, || operation(stream.as_fd())),
            Self::Unix(stream) => stream.try_io(interest, || operation(stream.as_fd())),
            Self::Lazy(lazy) => operation(lazy.fd()),
            Self::Tls(tls) => operation(tls.fd()),
        }
    }

    /// Shuts down the write side.
    #[inline]
    pub fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Tcp(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Unix(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Lazy(lazy) => {
                // The FIN flushes corked data. If `is_closing` is set, `shutdown` sends no FIN, so the flag must stay
                // set for the destructor to flush the data.
                if !lazy.is_closing {
                    lazy.is_corked = false;
                }
                Poll::Ready(lazy.shutdown())
            }
            Self::Tls(tls) => tls.poll_shutdown(cx),
        }
    }

    /// Shuts down the write side after complete data. Unlike [`Self::poll_shutdown`], this waits until the socket has
    /// room for TLS's `close_notify`, so the caller needs a timeout. Further calls have no effect.
    #[inline]
    pub fn poll_finish(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Tls(tls) => tls.poll_finish(cx),
            _ => self.poll_shutdown(cx),
        }
    }

    /// Returns the file descriptor, for socket options.
    #[inline]
    pub fn fd(&self) -> BorrowedFd<'_> {
        dispatch!(self, stream => stream.as_fd(), lazy => lazy.fd())
    }

    /// Reads once into `buffer`. Returns 0 at EOF.
    #[inline]
    pub async fn read(&mut self, buffer: &mut Buffer, deadline: &mut Deadline) -> Result<usize, Fail> {
        read_once(buffer, deadline, |cx, space| self.poll_read(cx, space)).await
    }

    /// Writes all of `bytes`.
    #[inline]
    pub async fn write_all(&mut self, bytes: &[u8], deadline: &mut Deadline) -> Result<(), Fail> {
        write_all_with(bytes, deadline, |cx, bytes| self.poll_write(cx, bytes)).await
    }

    /// Closes the connection with a TCP reset, which avoids the closing handshake and TIME_WAIT. Use this
    /// only if no data remains to be delivered.
    pub fn abandon(self) {
        self.reset_on_close();
    }

    /// Moves the connection to the calling thread's event loop. Returns `None` on failure.
    pub fn moved_here(mut self) -> Option<Self> {
        match self {
            Self::Tcp(stream) => stream.into_std().and_then(TcpStream::from_std).map(Self::Tcp).ok(),
            Self::Unix(stream) => stream.into_std().and_then(UnixStream::from_std).map(Self::Unix).ok(),
            Self::Lazy(_) | Self::Tls(_) => {
                self.move_here().ok()?;
                Some(self)
            }
        }
    }

    /// Re-registers the connection with the calling thread's event loop, in place.
    ///
    /// # Errors
    /// Fails if registration fails. The connection is then unchanged.
    pub(crate) fn move_here(&mut self) -> io::Result<()> {
        match self {
            Self::Tls(tls) => return tls.move_here(),
            Self::Lazy(lazy) => {
                lazy.deregister();
                return Ok(());
            }
            Self::Tcp(_) | Self::Unix(_) => {}
        }
        let socket = self.fd().try_clone_to_owned()?;
        *self = Self::adopt(socket)?;
        Ok(())
    }

    /// Wraps an existing socket and registers it with the calling thread's event loop.
    ///
    /// # Errors
    /// Returns any error from the system calls.
    pub fn adopt(socket: OwnedFd) -> io::Result<Self> {
        let socket = Socket::from(socket);
        socket.set_nonblocking(true)?;
        let unix = socket.local_addr()?.domain() == socket2::Domain::UNIX;
        let fd = OwnedFd::from(socket);
        Ok(if unix {
            Self::Unix(UnixStream::from_std(fd.into())?)
        } else {
            Self::Tcp(TcpStream::from_std(fd.into())?)
        })
    }

    /// Returns the local IP address and port, if there are any.
    #[inline]
    pub fn local_address(&self) -> Option<SocketAddr> {
        let fd = self.fd();
        socket2::SockRef::from(&fd).local_addr().ok()?.as_socket()
    }

    /// Returns the peer's IP address and port, if there are any.
    #[inline]
    pub fn peer_address(&self) -> Option<SocketAddr> {
        let fd = self.fd();
        socket2::SockRef::from(&fd).peer_addr().ok()?.as_socket()
    }

    /// Selects how an accepted or dialled TCP connection closes. Has no effect on other connections.
    #[inline]
    pub fn set_closing(&mut self, closing: Closing) {
        match self {
            Self::Lazy(lazy) => lazy.closing = closing,
            Self::Tls(tls) => tls.transport_mut().set_closing(closing),
            Self::Tcp(_) | Self::Unix(_) => {}
        }
    }

    /// Makes the next close a TCP reset.
    pub fn reset_on_close(&self) {
        if let Self::Tls(tls) = self {
            tls.skip_close_notify();
        }
        let fd = self.fd();
        // On failure the close is graceful, which is slower but still correct.
        let _ = socket2::SockRef::from(&fd).set_linger(Some(std::time::Duration::ZERO));
    }

    /// Makes the next close invisible to the peer (`silent-drop`), by sending a TCP reset whose time-to-live `ttl`
    /// expires on the way. If `ttl` is 0, no packet is sent, or one with a time-to-live of 1 if the process may not set
    /// `TCP_REPAIR`.
    pub fn close_silently(&self, ttl: u8) {
        if let Self::Tls(tls) = self {
            tls.skip_close_notify();
        }
        let fd = self.fd();
        if ttl > 0 || crate::sys::set_tcp_option(&fd, libc::TCP_REPAIR, 1).is_err() {
            let ttl = ttl.max(1);
            // If an option cannot be set, the peer notices the close, and there is no further fallback.
            let socket = socket2::SockRef::from(&fd);
            let _ = socket.set_linger(Some(std::time::Duration::ZERO));
            // Set both: an IPv6 socket accepts the IPv4 option too, but applies it only to IPv4 clients.
            let _ = socket.set_ttl_v4(ttl.into());
            let _ = socket.set_unicast_hops_v6(ttl.into());
        }
    }

    /// Sends a TCP ACK immediately, instead of up to 40 ms later. A peer that uses Nagle's algorithm waits
    /// for this ACK before it sends the rest of its message.
    #[inline]
    pub fn acknowledge(&self) {
        if !matches!(self, Self::Unix(_)) {
            // Ignore errors: without `TCP_QUICKACK`, the ACK is still sent, only later.
            let _ = socket2::SockRef::from(&self.fd()).set_tcp_quickack(true);
        }
    }

    /// Returns whether an idle connection is still open and has no data to read. Never blocks.
    #[inline]
    pub fn is_quiet(&mut self) -> bool {
        if let Self::Lazy(lazy) = self {
            return lazy.is_quiet();
        }

        let mut byte = [0_u8; 1];
        let mut cx = Context::from_waker(std::task::Waker::noop());
        // Bypass tokio's cooperative scheduling budget. If it were exhausted, the read would return
        // `Pending` and a closed connection would appear idle.
        let mut probe = tokio::task::unconstrained(poll_fn(|cx| self.poll_read(cx, &mut byte)));
        std::future::Future::poll(Pin::new(&mut probe), &mut cx).is_pending()
    }
}

// === tokio's I/O traits, for runtime API sessions and TLS ===

impl AsyncRead for Io {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let io = self.get_mut();
        if let Self::Lazy(lazy) = io {
            return lazy.poll_read_buf(cx, buf).map_ok(drop);
        }
        let read = ready!(io.poll_read(cx, buf.initialize_unfilled()))?;
        buf.advance(read);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Io {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    #[inline]
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll_shutdown(cx)
    }
}
