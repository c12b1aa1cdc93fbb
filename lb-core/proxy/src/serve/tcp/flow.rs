//! One direction of a TCP session or tunnel: copies or splices bytes from a sender to a receiver.
//!
//! A flow starts by copying through a regular buffer. Once a read fills that buffer, the flow changes to `splice(2)`
//! through a pipe if splicing is enabled, and otherwise to a large buffer. A short read changes it back. A flow with
//! filters always copies, through the filters' pipeline.

use super::buffer_pool;
use super::endpoint::Endpoint;
use super::pipe::{self, Pipe};
use crate::model::exchange::Exchange;
use crate::model::filter::Pipeline;
use crate::serve::http::work::{LARGE_BUFFER, LargePermit, give_large, take_large};
use lb_wire::net::{Buffer, Io};
use lb_wire::process::live;
use std::io;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

/// Progress made by one poll of a flow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct FlowProgress {
    /// Whether data or EOF was read.
    pub(super) read: bool,
    /// Whether data was written.
    pub(super) wrote: bool,
}

/// Number of consecutive reads that must fill the buffer before splicing starts. Any shorter read resets the
/// count. With a threshold above 1, a stream of 100 KB responses would never be spliced, because each
/// response ends with a short read.
const FULL_READS_BEFORE_SPLICE: u32 = 1;
/// Read size below which copying is cheaper than splicing.
const MIN_SPLICE_READ: usize = 4096;

/// Operation that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FlowError {
    /// Reading from the sender.
    Read,
    /// Writing to the receiver.
    Write,
    /// Writing to a receiver that had closed gracefully. The data that it sent is therefore complete.
    Closed,
    /// A filter aborted the session.
    Aborted,
}

impl FlowError {
    #[cold]
    fn from_write_error(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe { Self::Closed } else { Self::Write }
    }
}

/// One direction of a session. Holds a buffer only while it contains data.
#[derive(Debug)]
pub(crate) struct Flow {
    buffer: Option<Buffer>,
    /// Size of a regular buffer, in bytes.
    size: usize,
    /// Whether the last read filled the buffer, which makes a larger buffer worthwhile.
    is_bulk: bool,
    /// The permit for the large buffer in use, if the endpoints limit their number.
    permit: Option<LargePermit>,
    /// Process-wide limit on pipes for splicing. 0 disables splicing for this flow.
    max_pipes: u32,
    /// Number of consecutive full-buffer reads.
    full_reads: u32,
    /// Pipe for splicing, held only while in use.
    pipe: Option<Pipe>,
    /// The filters that the data passes through after the buffer, if any.
    filters: Option<Box<Pipeline>>,
    /// Whether forwarding is suspended while rules inspect the data.
    pub(super) is_paused: bool,
    /// Whether reading has ended.
    pub(super) ended: bool,
    /// Whether the connection to the receiver has been shut down for writing.
    pub(super) is_shut_down: bool,
    /// Whether that shutdown waits until the socket has room for TLS's `close_notify`.
    pub(super) is_shutdown_blocked: bool,
    /// Bytes read from the sender.
    pub(crate) bytes_read: u64,
    /// Whether the sender's first bytes were those of a TLS handshake.
    pub(super) is_tls: bool,
}

fn starts_tls_handshake(bytes: &[u8]) -> bool {
    bytes.starts_with(&[22, 3])
}

impl Flow {
    /// Creates a flow with buffers of `size` bytes. `buffer` may hold data that was already read.
    pub(crate) fn new(size: usize, buffer: Option<Buffer>) -> Self {
        let bytes_read = buffer.as_ref().map_or(0, |buffer| buffer.len() as u64);
        let is_tls = buffer.as_ref().is_some_and(|buffer| starts_tls_handshake(buffer.filled()));
        let mut flow = Self {
            is_tls,
            buffer,
            size,
            is_bulk: false,
            permit: None,
            max_pipes: 0,
            full_reads: 0,
            pipe: None,
            filters: None,
            is_paused: false,
            ended: false,
            is_shut_down: false,
            is_shutdown_blocked: false,
            bytes_read,
        };
        flow.release_empty_buffer();
        flow
    }

    /// Enables splicing of long transfers, with `max_pipes` as the process-wide pipe limit.
    pub(super) fn enable_splicing(&mut self, max_pipes: u32) {
        self.max_pipes = max_pipes;
    }

    /// Passes the data through `filters`, which rules out splicing.
    pub(crate) fn set_filters(&mut self, filters: Option<Pipeline>) {
        self.filters = if self.is_shut_down { None } else { filters.map(Box::new) };
    }

    /// Returns whether data is waiting to be written to the receiver.
    #[inline]
    pub(super) fn is_pending(&self) -> bool {
        let has_data = |filters: &Pipeline| {
            !filters.output().is_empty() || filters.is_throttled() || (self.ended && !filters.is_finished())
        };
        self.pipe.is_some() || self.has_buffered_data() || self.filters.as_deref().is_some_and(has_data)
    }

    /// Returns whether a filter, such as a bandwidth limit, is holding data back. Such a pause must not count
    /// towards the client or server timeout.
    #[inline]
    pub(super) fn is_throttled(&self) -> bool {
        self.filters.as_ref().is_some_and(|filters| filters.is_throttled() && filters.output().is_empty())
    }

    /// Returns whether the buffer holds data.
    #[inline]
    fn has_buffered_data(&self) -> bool {
        self.buffer.as_ref().is_some_and(|buffer| !buffer.is_empty())
    }

    /// Takes the unforwarded data for rules to inspect. Return it with [`Self::put_back`].
    pub(super) fn take_buffer(&mut self) -> Buffer {
        self.buffer.take().unwrap_or_else(|| buffer_pool::take(self.size))
    }

    /// Restores the buffer taken by [`Self::take_buffer`].
    pub(super) fn put_back(&mut self, buffer: Buffer) {
        self.buffer = Some(buffer);
        self.release_empty_buffer();
    }

    /// Moves as many of `bytes` as fit to the end of the buffer, or discards them if the receiver is shut down. Returns
    /// whether any were removed from `bytes`.
    pub(super) fn take_from(&mut self, bytes: &mut Vec<u8>) -> bool {
        let length = if bytes.is_empty() || self.is_shut_down {
            bytes.len()
        } else if self.pipe.is_some() {
            0
        } else {
            self.buffer.get_or_insert_with(|| buffer_pool::take(self.size)).fill(bytes)
        };
        bytes.drain(..length);
        length > 0
    }

    /// Returns whether the flow is open and has buffer space for another read.
    #[inline]
    pub(super) fn can_read(&self) -> bool {
        !self.ended && self.buffer.as_ref().is_none_or(|buffer| !buffer.is_full())
    }

    /// Returns the number of bytes that have been read but not written, or `None` if a filter may change them.
    pub(super) fn unwritten_len(&self) -> Option<usize> {
        let length =
            self.buffer.as_ref().map_or(0, Buffer::len) + self.pipe.as_ref().map_or(0, |pipe| pipe.len);
        self.filters.is_none().then_some(length)
    }

    /// Removes and returns the bytes that have been read but not written.
    pub(super) fn take_unwritten(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        if let Some(pipe) = &self.pipe {
            bytes.resize(pipe.len, 0);
            if nix::unistd::read(pipe.read_end(), &mut bytes)? != pipe.len {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        bytes.extend_from_slice(self.buffer.as_ref().map_or(&[], Buffer::filled));
        self.discard();
        Ok(bytes)
    }

    /// Discards the pending data.
    pub(super) fn discard(&mut self) {
        if let Some(buffer) = &mut self.buffer {
            buffer.clear();
        }
        self.pipe = None;
        self.filters = None;
        self.release_empty_buffer();
    }

    /// Transfers as much data as possible without blocking.
    #[inline]
    pub(super) fn poll<E: Endpoint>(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut E,
        to: &mut E,
        exchange: &mut Exchange,
    ) -> Result<FlowProgress, FlowError> {
        if self.filters.is_some() {
            return self.poll_filtered(cx, from, to, exchange);
        }

        let mut progress = FlowProgress::default();
        loop {
            if !self.is_paused {
                progress.wrote |= self.write(cx, from, to).map_err(FlowError::from_write_error)?;
                if self.full_reads >= FULL_READS_BEFORE_SPLICE
                    && self.max_pipes > 0
                    && !self.has_buffered_data()
                    && let Some(from) = from.socket()
                    && let Some(to) = to.socket()
                {
                    self.release_empty_buffer();
                    self.splice(cx, from, to, &mut progress)?;
                    // `splice` resets `full_reads` if the flow must return to copying.
                    if self.full_reads >= FULL_READS_BEFORE_SPLICE {
                        return Ok(progress);
                    }
                }
            }
            if self.ended {
                break;
            }

            // A bulk transfer exchanges its empty buffer for a large one.
            if self.is_bulk
                && !self.has_buffered_data()
                && self.buffer.as_ref().is_some_and(|buffer| buffer.capacity() < LARGE_BUFFER)
            {
                self.release_empty_buffer();
            }
            if E::LIMITS_LARGE_BUFFERS && self.is_bulk && self.buffer.is_none() {
                self.permit = LargePermit::acquire();
                self.is_bulk = self.permit.is_some();
            }
            let size = if self.is_bulk { LARGE_BUFFER } else { self.size };
            let buffer = self.buffer.get_or_insert_with(|| {
                if size == LARGE_BUFFER { take_large() } else { buffer_pool::take(size) }
            });

            let space = buffer.space();
            if space.is_empty() {
                break;
            }
            match from.poll_read(cx, space) {
                Poll::Ready(Ok(0)) => {
                    self.ended = true;
                    progress.read = true;
                }
                Poll::Ready(Ok(n)) => {
                    self.full_reads = if n >= self.size { self.full_reads.saturating_add(1) } else { 0 };
                    self.is_bulk = n == space.len() || (self.is_bulk && n >= self.size);
                    buffer.advance(n);
                    if self.bytes_read == 0 {
                        self.is_tls = starts_tls_handshake(buffer.filled());
                    }
                    self.bytes_read += n as u64;
                    progress.read = true;
                }
                Poll::Ready(Err(_)) => return Err(FlowError::Read),
                Poll::Pending => break,
            }
        }
        self.release_empty_buffer();
        Ok(progress)
    }

    /// Transfers as much data as possible through the filters.
    #[inline(never)]
    fn poll_filtered<E: Endpoint>(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut E,
        to: &mut E,
        exchange: &mut Exchange,
    ) -> Result<FlowProgress, FlowError> {
        // A pause by a filter is reported as a write, so that the relay restarts its write timer.
        let mut progress = FlowProgress { read: false, wrote: self.is_throttled() };
        let Some(filters) = &mut self.filters else { return Ok(progress) };
        let buffer = self.buffer.get_or_insert_with(|| buffer_pool::take(self.size));
        let mut is_read_blocked = false;
        loop {
            if filters.wants_input() {
                filters.push(buffer.filled());
                buffer.clear();
                if self.ended {
                    filters.end();
                }
            }

            let can_read = !self.ended && !is_read_blocked && !buffer.is_full();
            filters.advance(cx, exchange, !can_read).map_err(|_| FlowError::Aborted)?;
            if !filters.output().is_empty() {
                match to.poll_write(cx, filters.output()) {
                    Poll::Ready(Ok(0)) => return Err(FlowError::Write),
                    Poll::Ready(Err(error)) => return Err(FlowError::from_write_error(error)),
                    Poll::Ready(Ok(length)) => {
                        filters.consume(length);
                        progress.wrote = true;
                        continue;
                    }
                    Poll::Pending => {}
                }
            }
            if filters.wants_input() && (self.ended || !buffer.is_empty()) {
                continue;
            }
            if !can_read {
                break;
            }

            match from.poll_read(cx, buffer.space()) {
                Poll::Ready(Ok(length)) => {
                    buffer.advance(length);
                    self.bytes_read += length as u64;
                    self.ended = length == 0;
                    progress.read = true;
                }
                Poll::Ready(Err(_)) => return Err(FlowError::Read),
                Poll::Pending => is_read_blocked = true,
            }
        }
        self.release_empty_buffer();
        Ok(progress)
    }

    /// Moves data from `from` to `to` through a pipe with `splice(2)`. Switches back to copying through a
    /// buffer if reads are small or no pipe is available.
    fn splice(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut Io,
        to: &mut Io,
        progress: &mut FlowProgress,
    ) -> Result<(), FlowError> {
        let mut was_small_read = false;
        loop {
            if let Some(pipe) = &mut self.pipe {
                while pipe.len > 0 {
                    match to.poll_splice_to(cx, pipe.read_end(), pipe.len) {
                        Poll::Ready(Ok(n)) if n > 0 => {
                            pipe.len -= n.min(pipe.len);
                            progress.wrote = true;
                            live().spliced.fetch_add(n as u64, Ordering::Relaxed);
                        }
                        Poll::Ready(Ok(_)) => return Err(FlowError::Write),
                        Poll::Ready(Err(error)) => return Err(FlowError::from_write_error(error)),
                        Poll::Pending => return Ok(()),
                    }
                }
            }

            // Return to copying only now that the pipe is empty, because copied data would overtake its content.
            if was_small_read {
                self.full_reads = 0;
                break;
            }
            if self.ended || from.poll_read_ready(cx).is_pending() {
                break;
            }
            let Some(pipe) = self.pipe.take().or_else(|| pipe::take(self.max_pipes)) else {
                self.full_reads = 0;
                break;
            };

            let result = from.poll_splice_from(cx, pipe.write_end(), pipe::SIZE);
            let pipe = self.pipe.insert(pipe);
            match result {
                Poll::Ready(Ok(0)) => {
                    self.ended = true;
                    progress.read = true;
                }
                Poll::Ready(Ok(n)) => {
                    pipe.len = n;
                    self.bytes_read += n as u64;
                    progress.read = true;
                    was_small_read = n < MIN_SPLICE_READ;
                }
                Poll::Ready(Err(_)) => {
                    // Drop the empty pipe, which would otherwise count as pending data.
                    self.pipe = None;
                    return Err(FlowError::Read);
                }
                Poll::Pending => break,
            }
        }
        if let Some(pipe) = self.pipe.take() {
            pipe::give(pipe);
        }
        Ok(())
    }

    /// Writes buffered data until the receiver blocks. Returns whether anything was written.
    #[inline(always)]
    fn write<E: Endpoint>(&mut self, cx: &mut Context<'_>, from: &mut E, to: &mut E) -> io::Result<bool> {
        let mut wrote = false;
        while let Some(buffer) = self.buffer.as_mut().filter(|buffer| !buffer.is_empty()) {
            // If the sender has closed, cork the socket so that the last data and the FIN share a packet.
            if let Some(from) = from.socket()
                && let Some(to) = to.socket()
                && from.has_peer_closed()
            {
                to.cork();
            }
            match to.poll_write(cx, buffer.filled()) {
                Poll::Ready(Ok(0)) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(Ok(n)) => {
                    wrote = true;
                    buffer.consume(n);
                }
                Poll::Ready(Err(error)) => return Err(error),
                Poll::Pending => break,
            }
        }
        Ok(wrote)
    }

    /// Returns the buffer to the pool if it is empty.
    #[inline(always)]
    fn release_empty_buffer(&mut self) {
        if self.buffer.as_ref().is_some_and(Buffer::is_empty)
            && let Some(buffer) = self.buffer.take()
        {
            if buffer.capacity() == LARGE_BUFFER && self.size != LARGE_BUFFER {
                give_large(buffer);
                self.permit = None;
            } else {
                buffer_pool::give(buffer);
            }
        }
    }
}

impl Drop for Flow {
    fn drop(&mut self) {
        self.discard();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

    use super::*;
    use crate::testing;
    use std::future::poll_fn;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixStream;

    /// Sends `length` bytes through a flow with splicing enabled and returns how many were spliced.
    async fn spliced(length: usize) -> u64 {
        let (mut sender, from) = UnixStream::pair().unwrap();
        let (to, mut receiver) = UnixStream::pair().unwrap();
        let mut from = Io::Unix(from);
        let mut to = Io::Unix(to);
        let mut flow = Flow::new(16_384, None);
        flow.enable_splicing(8);
        let before = live().spliced.load(Ordering::Relaxed);
        let sent = vec![b'x'; length];
        let mut exchange = testing::exchange(testing::http_frontend(""), b"GET / HTTP/1.0\r\n\r\n");
        let relay = poll_fn(|cx| {
            while !flow.ended && flow.poll(cx, &mut from, &mut to, &mut exchange).unwrap().read {}
            if flow.ended && !flow.is_pending() { Poll::Ready(()) } else { Poll::Pending }
        });
        let send = async {
            sender.write_all(&sent).await.unwrap();
            drop(sender);
        };
        let mut received = vec![0; length];
        let ((), (), read) = tokio::join!(relay, send, receiver.read_exact(&mut received));
        read.unwrap();
        assert_eq!(received, sent);
        live().spliced.load(Ordering::Relaxed) - before
    }

    #[tokio::test]
    async fn a_small_read_for_a_blocked_receiver_is_neither_overtaken_nor_forgotten() {
        for messages in [&["first"][..], &["first", "second"]] {
            let (mut sender, from) = UnixStream::pair().unwrap();
            let (to, mut receiver) = UnixStream::pair().unwrap();
            to.writable().await.unwrap();
            let backlog: usize = std::iter::from_fn(|| to.try_write(&[0; 4096]).ok()).sum();
            let mut from = Io::Unix(from);
            let mut to = Io::Unix(to);
            let mut flow = Flow::new(16_384, None);
            flow.enable_splicing(8);
            flow.full_reads = FULL_READS_BEFORE_SPLICE;
            let mut exchange = testing::exchange(testing::http_frontend(""), b"GET / HTTP/1.0\r\n\r\n");
            let mut relay_until = async |is_done: fn(&Flow) -> bool| {
                let relay = poll_fn(|cx| {
                    flow.poll(cx, &mut from, &mut to, &mut exchange).unwrap();
                    if is_done(&flow) { Poll::Ready(()) } else { Poll::Pending }
                });
                tokio::time::timeout(std::time::Duration::from_secs(30), relay).await.unwrap();
            };
            for message in messages {
                sender.write_all(message.as_bytes()).await.unwrap();
                relay_until(|flow| flow.pipe.is_some()).await;
            }
            drop(sender);
            receiver.read_exact(&mut vec![0; backlog]).await.unwrap();
            relay_until(|flow| flow.ended && !flow.is_pending()).await;
            drop(to);
            let mut received = String::new();
            receiver.read_to_string(&mut received).await.unwrap();
            assert_eq!(received, messages.concat());
        }
    }

    #[tokio::test]
    async fn responses_of_100_kb_are_spliced_after_the_first_buffer() {
        // The counter includes the few bytes of the other test.
        assert!(spliced(2_000).await < 100);
        assert!(spliced(100_000).await >= 64_000);
    }
}
