//! Socket I/O of an HTTP/2 connection to a server.

use lb_wire::http::h2::Shared;
use lb_wire::http::message::Request;
use std::cell::RefCell;
use std::task::{Context, Poll, ready};

/// Maximum number of bytes per read.
const READ_SIZE: usize = 64 * 1024;

thread_local! {
    /// Shared by the thread's connections, so that an idle connection holds no read buffer.
    static READ_BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// An HTTP/2 server connection with its I/O state.
#[derive(Debug)]
pub struct H2Io {
    pub connection: Shared,
    /// Bytes of an incomplete frame.
    partial: Vec<u8>,
    /// Whether writing has failed. The server may still have sent data to read.
    write_failed: bool,
}

impl H2Io {
    pub fn new(connection: Shared) -> Self {
        Self { connection, partial: Vec::new(), write_failed: false }
    }

    /// Writes the pending output to the socket.
    pub fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(mut io) = self.connection.io() else { return Poll::Ready(()) };
        let mut connection = self.connection.lock();
        while !connection.pending().is_empty() {
            if self.write_failed {
                let lost = connection.pending().len();
                connection.sent(lost);
                break;
            }
            match io.poll_write(cx, connection.pending()) {
                Poll::Ready(Ok(length @ 1..)) => connection.sent(length),
                // Keep the connection: data that the server already sent must still be read.
                Poll::Ready(_) => self.write_failed = true,
                Poll::Pending => {
                    connection.freeze_output();
                    return Poll::Pending;
                }
            }
        }
        Poll::Ready(())
    }

    /// Reads once and processes the complete frames. Returns `false` on EOF or error.
    pub fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        READ_BUFFER.with_borrow_mut(|bytes| {
            bytes.resize(READ_SIZE, 0);
            let buffered = self.partial.len();
            bytes[..buffered].copy_from_slice(&self.partial);

            let Some(mut io) = self.connection.io() else { return Poll::Ready(false) };
            let Ok(length @ 1..) = ready!(io.poll_read(cx, &mut bytes[buffered..])) else {
                return Poll::Ready(false);
            };
            drop(io);
            self.process(&bytes[..buffered + length]);
            Poll::Ready(true)
        })
    }

    /// Processes the complete frames in `bytes` and buffers the remainder.
    pub(crate) fn process(&mut self, bytes: &[u8]) {
        let mut connection = self.connection.lock();
        let taken = connection.receive(bytes, &mut Request::default()).taken;
        connection.is_torn = taken < bytes.len();
        self.partial.clear();
        self.partial.extend_from_slice(&bytes[taken..]);
    }

    /// Releases unused buffer capacity.
    pub(crate) fn shrink(&mut self) {
        self.partial.shrink_to_fit();
    }
}
