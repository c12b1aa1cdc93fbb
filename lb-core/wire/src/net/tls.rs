//! TLS over a connection: plain bytes on this side, records on the socket.

#[cfg(feature = "aws-lc")]
mod aws_lc;
#[cfg(not(feature = "aws-lc"))]
mod openssl;

#[cfg(feature = "aws-lc")]
use aws_lc as library;
#[cfg(not(feature = "aws-lc"))]
use openssl as library;

use super::Io;
use crate::process::live;
use ::openssl::error::ErrorStack;
use ::openssl::ssl::{self, Ssl, SslRef};
use nix::sys::socket::{MsgFlags, recv};
use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, Waker, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_openssl::SslStream;

/// The most that a record holds.
const RECORD: usize = 16384;

thread_local! {
    /// Where the parts of a message are joined, so that they leave in one record.
    static JOINED: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Bytes that a client has sent before its handshake was over (RFC 8446 2.3).
#[derive(Debug, Default)]
struct Early {
    bytes: Vec<u8>,
    /// How many have been read.
    read: usize,
    /// No more will come.
    complete: bool,
}

/// A TLS session over a connection.
///
/// A write that is pending has its record made already: the same bytes, or more of them, must be offered again. Whoever
/// writes to an [`Io`] does that anyway, so nobody has to flush.
#[derive(Debug)]
pub struct Tls {
    stream: SslStream<Io>,
    /// The session holds nothing more that the socket has brought: only what comes next can bring more.
    drained: bool,
    /// The coming close says nothing to the peer.
    silent: AtomicBool,
    /// Set where early data may come, and as long as some is left.
    early: Option<Box<Early>>,
}

impl Tls {
    /// A session that has yet to shake hands, as client or server according to the state of `ssl`.
    ///
    /// # Errors
    /// There is no memory for it.
    pub fn new(ssl: Ssl, io: Io) -> Result<Self, ErrorStack> {
        let early = library::takes_early(&ssl).then(Box::default);
        let stream = SslStream::new(ssl, io)?;
        live().tls_now.fetch_add(1, Relaxed);
        live().tls_total.fetch_add(1, Relaxed);
        Ok(Self { stream, drained: false, silent: true.into(), early })
    }

    /// Goes on with the handshake. Early data is kept until it is over: whoever repeats what a client once sent never gets
    /// as far.
    pub fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ssl::Error>> {
        let done = match self.poll_early(cx) {
            Poll::Ready(Ok(())) => library::poll_handshake(Pin::new(&mut self.stream), cx),
            done => done,
        };
        if done.is_ready() {
            // Callbacks may leave entries in the thread's error queue, which would fail the next read or
            // write of any connection (SSL_get_error(3)).
            drop(ErrorStack::get());
        }
        *self.silent.get_mut() = !matches!(done, Poll::Ready(Ok(())));
        done
    }

    /// Takes all early data, whose amount the session limits.
    fn poll_early(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ssl::Error>> {
        let Some(early) = self.early.as_mut().filter(|early| !early.complete) else {
            return Poll::Ready(Ok(()));
        };
        let mut space = [0; 4096];
        loop {
            match ready!(library::poll_read_early(Pin::new(&mut self.stream), cx, &mut space))? {
                0 => break,
                count => early.bytes.extend_from_slice(&space[..count]),
            }
        }
        early.complete = true;
        if early.bytes.is_empty() {
            self.early = None;
        }
        Poll::Ready(Ok(()))
    }

    /// Sends bytes before the handshake, as many as the earlier session allows that goes on; gives how many.
    pub fn poll_write_early(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<Result<usize, ssl::Error>> {
        let most = library::most_early(self.ssl());
        let bytes = &bytes[..bytes.len().min(most as usize)];
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }
        library::poll_write_early(Pin::new(&mut self.stream), cx, bytes)
    }

    /// Some early data has not been read yet.
    pub fn has_early(&self) -> bool {
        self.early.is_some()
    }

    /// Copies early data; `takes`: it is read with that. None: there is no more.
    fn copy_early(&mut self, space: &mut [u8], takes: bool) -> Option<usize> {
        let early = self.early.as_mut()?;
        let rest = early.bytes.get(early.read..).unwrap_or_default();
        let count = rest.len().min(space.len());
        space[..count].copy_from_slice(&rest[..count]);
        if takes {
            early.read += count;
            if early.read == early.bytes.len() {
                self.early = None;
            }
        }
        Some(count)
    }

    /// The session, for what is asked of it.
    pub fn ssl(&self) -> &SslRef {
        self.stream.ssl()
    }

    /// The connection below.
    pub fn io(&self) -> &Io {
        self.stream.get_ref()
    }

    /// See [`Io::move_here`].
    pub(super) fn move_here(&mut self) -> io::Result<()> {
        self.drained = false;
        self.stream.get_mut().move_here()
    }

    /// The descriptor of the connection below.
    pub fn fd(&self) -> BorrowedFd<'_> {
        self.io().fd()
    }

    /// Reads decrypted bytes into `space`; zero: the peer has ended its side.
    pub fn poll_read(&mut self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        if let Some(count) = self.copy_early(space, true) {
            return Poll::Ready(Ok(count));
        }
        let mut buf = ReadBuf::new(space);
        let read = Pin::new(&mut self.stream).poll_read(cx, &mut buf);
        self.drained = read.is_pending();
        ready!(read)?;
        Poll::Ready(Ok(buf.filled().len()))
    }

    /// Copies decrypted bytes without taking them.
    pub fn poll_peek(&mut self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        if let Some(count) = self.copy_early(space, false) {
            return Poll::Ready(Ok(count));
        }
        let seen = Pin::new(&mut self.stream).poll_peek(cx, space);
        self.drained = seen.is_pending();
        match ready!(seen) {
            Err(error) if error.code() == ssl::ErrorCode::ZERO_RETURN => Poll::Ready(Ok(0)),
            seen => Poll::Ready(seen.map_err(|error| error.into_io_error().unwrap_or_else(io::Error::other))),
        }
    }

    /// Ready when there may be something to read: in the session, where bytes wait while the socket is silent, or on the
    /// socket.
    pub fn poll_read_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.drained {
            return self.stream.get_mut().poll_read_ready(cx);
        }
        // The read that follows finds an end or an error again.
        self.poll_peek(cx, &mut [0]).map(|_| Ok(()))
    }

    /// Encrypts and writes some of `bytes`.
    pub fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    /// The same of `parts`, in as few records as a single text would take.
    pub fn poll_write_vectored(
        &mut self,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut filled = parts.iter().filter(|part| !part.is_empty());
        match (filled.next(), filled.next()) {
            (None, _) => Poll::Ready(Ok(0)),
            (Some(only), None) => self.poll_write(cx, only),
            (Some(first), _) if first.len() >= RECORD => self.poll_write(cx, first),
            _ => JOINED.with_borrow_mut(|joined| {
                joined.clear();
                for part in parts {
                    joined.extend_from_slice(&part[..part.len().min(RECORD - joined.len())]);
                }
                self.poll_write(cx, joined)
            }),
        }
    }

    /// Says that nothing more comes, and ends the connection's side below.
    pub fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.hush();
        match Pin::new(&mut self.stream).poll_shutdown(cx) {
            // No room for that word: the end of the connection has to say it.
            Poll::Pending => self.stream.get_mut().poll_shutdown(cx),
            done => done,
        }
    }

    /// Throws away what the peer has sent in clear text, so that it hears an end and no reset.
    pub fn drain(&self) {
        let mut bytes = [0; 4096];
        for _ in 0..16 {
            let read = recv(self.fd().as_raw_fd(), &mut bytes, MsgFlags::MSG_DONTWAIT);
            if !matches!(read, Ok(1..)) {
                return;
            }
        }
    }

    /// Has the coming close say nothing.
    pub fn hush(&self) {
        self.silent.store(true, Relaxed);
    }
}

/// A session that ends without a word looks cut off to its peer.
impl Drop for Tls {
    fn drop(&mut self) {
        live().tls_now.fetch_sub(1, Relaxed);
        if !*self.silent.get_mut() {
            // Where there is no room for it the peer has more to read than this, and nobody is left to wait.
            let _ = self.poll_shutdown(&mut Context::from_waker(Waker::noop()));
        }
    }
}
