//! Relays message bodies between client and server. A `Pump` copies the body in one direction, and the two
//! pumps of an exchange are polled together.
//!
//! A pump alternates between reading from the sender, decoding the framing, and writing to the receiver. The sender and
//! the receiver are each an `End`, which is an HTTP/1 connection or a stream. Pending output has three parts, written
//! in this order: a *prefix* (the head or a chunk header), the *payload*, and a *suffix* (the end of a chunk).
//!
//! Short bodies use the exchange's own buffers. A long body borrows a large buffer from the thread's pool,
//! which reduces the number of reads and writes.

mod direct;
mod filtered;
mod rewind;
#[cfg(test)]
mod tests;
mod trailers;
mod withdrawable;

pub(super) use filtered::{FilteredBody, use_chunks};

use super::grpc;
use super::work::{LARGE_BUFFER, LargePermit, give_large, take_large};
use crate::base::http::error_reason::ErrorReason;
use lb_wire::clock;
use lb_wire::http::End;
use lb_wire::http::defect::Defect;
use lb_wire::http::h1::{Body, BodyError, Progress, chunk_header, write_trailers};
use lb_wire::http::message::Framing;
use lb_wire::net::Buffer;
use rewind::ReplayBuffer;
use std::io::{self, IoSlice};
use std::task::{Context, Poll};
use std::time::Instant;
use trailers::Trailers;

/// Largest payload that is copied into the message head's buffer, so that one write sends both.
const MAX_COALESCED_LEN: usize = 4096;

/// Event that a blocked body transfer (`Pump`) is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Waiting {
    /// Waiting for the sender to send more data.
    Read,
    /// Waiting for the receiver's connection to become writable.
    Write,
}

/// Reason why a body transfer (`Pump`) stopped before the end of the body.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PumpError {
    /// The sender closed its side before the end of the body.
    Truncated,
    /// The sender's transport failed.
    ReadFailed,
    /// The receiver's transport failed.
    WriteFailed,
    /// The sender's chunked encoding is invalid.
    Malformed,
    /// A filter aborted the body.
    Aborted,
}

impl PumpError {
    /// Describes this error as the failure of a request's body.
    pub(super) fn upload_reason(self) -> ErrorReason {
        match self {
            Self::Malformed => ErrorReason::InvalidRequest(Defect::InvalidBody),
            Self::Aborted => ErrorReason::RequestBodyRefused,
            Self::Truncated | Self::ReadFailed | Self::WriteFailed => ErrorReason::IncompleteRequest,
        }
    }

    /// Classifies a failed read. A stream that decodes its body by itself reports invalid framing as [`BodyError`].
    #[cold]
    fn from_read_error(error: &io::Error) -> Self {
        if error.get_ref().is_some_and(|cause| cause.is::<BodyError>()) {
            Self::Malformed
        } else {
            Self::ReadFailed
        }
    }
}

/// Returns the size of HTTP/2 or HTTP/3 trailers for logs and statistics: their names and values, plus one byte.
fn stream_trailers_size(trailers: &[u8]) -> u64 {
    if trailers.is_empty() { 0 } else { write_trailers(trailers, &mut Vec::new()).map_or(0, |size| size + 1) }
}

/// Copies one body from a sender to a receiver, decoding and re-encoding its framing.
#[derive(Debug)]
pub struct Pump {
    body: Body,
    /// Whether the output uses chunked encoding.
    chunked: bool,
    /// Framing or head bytes to be written before the data.
    prefix: Vec<u8>,
    /// Number of bytes of `prefix` that have been written.
    prefix_sent: usize,
    /// Number of payload bytes at the front of the buffer.
    payload_len: usize,
    /// Framing bytes still to be written after the data.
    suffix: &'static [u8],
    /// Received trailers, to be written at the end of a chunked body.
    pub(super) trailers: Trailers,
    /// Whether received trailers are discarded instead of forwarded.
    pub(super) drops_trailers: bool,
    /// The gRPC status in the sender's trailers.
    pub(super) grpc_status: Option<grpc::GrpcStatus>,
    /// Whether all output is dropped. Set if the receiver is gone but the sender's body must still
    /// be read to its end.
    discard: bool,
    /// Whether the body is dropped and only the head is written, because the receiver expects no
    /// body.
    skips_data: bool,
    /// The sender's regular read buffer, set aside while a large pooled buffer replaces it for a long body.
    saved_buffer: Option<(Buffer, LargePermit)>,
    /// Whether the head has announced a long body, although the sender's stream ends it with EOF.
    pub(super) is_announced_long: bool,
    /// Whether the sender's body is in memory, and [`Self::poll_direct`] has yet to write some of it.
    pub(super) is_direct: bool,
    /// Copy of the bytes read from the sender, from which a retry sends the body again.
    copy: Option<ReplayBuffer>,
    /// Whether bytes after the body belong to the sender's next message and must be preserved.
    keeps_surplus: bool,
    /// Whether the end of the body has been decoded. Output may still be pending.
    finished: bool,
    /// The filters that the body passes through, if any.
    pub(super) filters: Option<Box<FilteredBody>>,
    /// Event that this body transfer was waiting for when it last returned `Pending`.
    pub(super) waiting: Waiting,
    /// Time of the last progress, for inactivity timeouts.
    pub(super) last_progress: Instant,
    /// Bytes consumed from the sender's buffer, including chunk framing.
    pub(super) taken: u64,
    /// The part of [`Self::received_size`] that [`Self::take_uncounted`] has reported.
    reported: u64,
    /// The error that ended [`Self::poll_upload`].
    error: Option<PumpError>,
    /// Bytes written to the receiver.
    pub written: u64,
    /// Number of bytes consumed from the sender when a read last blocked. It prevents sending another
    /// immediate TCP ACK when no new data has arrived. `u64::MAX` until a read has blocked.
    taken_at_last_ack: u64,
    /// Body size for logs and statistics, counted as in HAProxy. It includes the payload and the names and
    /// values of trailers. The end of a chunked body counts as one byte.
    pub(super) counted_size: u64,
}

impl Pump {
    /// Returns how many more bytes were forwarded than received.
    pub(super) fn growth(&self) -> i64 {
        self.counted_size.wrapping_sub(self.received_size()).cast_signed()
    }

    /// Returns the body size for logs and statistics, measured before any filter changes it.
    #[inline]
    pub(super) fn received_size(&self) -> u64 {
        self.filters.as_ref().map_or(self.counted_size, |filters| filters.received_size())
    }

    /// Returns the increase of [`Self::received_size`] since the last call.
    #[inline]
    pub(super) fn take_uncounted(&mut self) -> u64 {
        let size = self.received_size();
        let increase = size.saturating_sub(self.reported);
        self.reported = size;
        increase
    }

    /// Creates a body transfer that sends `head` and the start of the body in one write. `chunked` selects
    /// chunked encoding for the receiver.
    #[inline(always)]
    pub(super) fn new(framing: Framing, chunked: bool, head: Vec<u8>, now: Instant) -> Self {
        let body = Body::new(framing);
        Self {
            body,
            chunked,
            prefix: head,
            prefix_sent: 0,
            payload_len: 0,
            suffix: b"",
            trailers: Trailers::default(),
            drops_trailers: false,
            grpc_status: None,
            discard: false,
            skips_data: false,
            counted_size: 0,
            saved_buffer: None,
            is_announced_long: false,
            is_direct: false,
            copy: None,
            keeps_surplus: false,
            finished: body.is_done(),
            filters: None,
            waiting: Waiting::Read,
            last_progress: now,
            taken: 0,
            reported: 0,
            error: None,
            written: 0,
            taken_at_last_ack: u64::MAX,
        }
    }

    /// Makes the transfer keep any bytes that it reads past the end of the body. They may be the client's
    /// next pipelined request.
    #[inline(always)]
    pub(super) fn keeping_surplus(mut self) -> Self {
        self.keeps_surplus = true;
        self
    }

    /// Skips the first `bytes` bytes of the head, which were already sent.
    #[inline(always)]
    pub(super) fn already_sent(mut self, bytes: usize) -> Self {
        self.prefix_sent = bytes.min(self.prefix.len());
        self.written = self.prefix_sent as u64;
        self
    }

    /// Drops all further output while still reading the body to its end.
    fn discard(&mut self) {
        self.discard = true;
    }

    /// Sends only the head, while still reading the body to its end.
    pub(super) fn skip_data(&mut self) {
        self.skips_data = true;
    }

    /// Returns the buffer that held the message head, for reuse. Any unwritten part of the head is lost.
    #[inline]
    pub(super) fn take_head(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.prefix)
    }

    /// Returns the buffer that held the message head, for reuse, if all its bytes have been written.
    /// Otherwise returns an empty vector.
    pub(super) fn reclaim(&mut self) -> Vec<u8> {
        if self.is_done() { self.take_head() } else { Vec::new() }
    }

    /// Returns whether the body has ended and is completely written.
    pub(super) fn is_done(&self) -> bool {
        self.finished && !self.has_output()
    }

    /// Returns whether [`Self::poll_upload`] has met the client's EOF within the body.
    #[inline]
    pub(super) fn is_truncated(&self) -> bool {
        matches!(self.error, Some(PumpError::Truncated))
    }

    /// Returns whether the body passes no filter, and ends with the sender's connection or stream.
    pub(super) fn is_unfiltered_until_close(&self) -> bool {
        self.filters.is_none() && self.body.ends_at_close()
    }

    /// Returns whether the head and the whole length that `sent` announces are written. The sender's stream may still
    /// be open, since trailers can follow.
    #[inline]
    pub(super) fn has_written_length(&self, sent: Framing) -> bool {
        matches!(sent, Framing::Length(length) if self.counted_size == length) && !self.has_output()
    }

    #[inline]
    fn has_output(&self) -> bool {
        self.prefix_sent < self.prefix.len() || self.payload_len > 0 || !self.suffix.is_empty()
    }

    /// Copies as much as possible without blocking. Returns `Ready` when the body is complete or
    /// has failed.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut impl End,
        buffer: &mut Buffer,
        to: &mut impl End,
    ) -> Poll<Result<(), PumpError>> {
        loop {
            if self.payload_len == 0 && self.suffix.is_empty() && !self.finished {
                self.prepare(buffer)?;
            }
            if self.discard {
                self.prefix.clear();
                self.prefix_sent = 0;
            }
            if self.discard || self.skips_data {
                self.drop_body(buffer);
            }

            if self.has_output() {
                match self.poll_write(cx, buffer, to) {
                    Poll::Ready(Ok(())) => continue,
                    Poll::Ready(Err(_)) => return Poll::Ready(Err(PumpError::WriteFailed)),
                    Poll::Pending => {
                        self.waiting = Waiting::Write;
                        // Do not hold a large buffer for a slow receiver if the data fits into the regular one.
                        if self
                            .saved_buffer
                            .as_ref()
                            .is_some_and(|(regular, _)| buffer.len() <= regular.capacity())
                        {
                            self.restore_buffer(buffer);
                        }
                        return Poll::Pending;
                    }
                }
            }
            if self.finished {
                to.finish(self.trailers.lines());
                self.restore_buffer(buffer);
                return Poll::Ready(Ok(()));
            }

            if self.saved_buffer.is_none() && self.is_long(buffer) {
                self.enlarge_buffer(buffer);
            }
            let limit = self.read_limit(to);
            let space = buffer.space();
            let length = space.len().min(limit);
            match from.poll_read(cx, &mut space[..length]) {
                Poll::Ready(Ok(0)) if self.body.ends_at_close() => {
                    let trailers = from.take_trailers();
                    if !trailers.is_empty() {
                        if self.trailers.rejects(&trailers) {
                            return Poll::Ready(Err(PumpError::Malformed));
                        }
                        self.counted_size += stream_trailers_size(&trailers);
                        self.receive_trailers(trailers);
                    }
                    self.end();
                }
                Poll::Ready(Ok(0)) => return Poll::Ready(Err(PumpError::Truncated)),
                Poll::Ready(Ok(n)) => {
                    if self.copy.is_some() {
                        self.append_to_copy(&buffer.space()[..n]);
                    }
                    buffer.advance(n);
                    self.last_progress = clock::now();
                }
                Poll::Ready(Err(error)) => return Poll::Ready(Err(PumpError::from_read_error(&error))),
                Poll::Pending => {
                    self.waiting = Waiting::Read;
                    self.quick_ack(from);
                    if buffer.is_empty() {
                        // Do not hold a large buffer while waiting for a slow sender.
                        self.restore_buffer(buffer);
                    }
                    return Poll::Pending;
                }
            }
        }
    }

    /// Fills `buffer` before the first [`Self::poll`], so that one write sends the head and a short body. `from`
    /// must end the body with EOF, and must repeat its errors and trailers when it is read again.
    pub(super) fn read_ahead(&mut self, cx: &mut Context<'_>, from: &mut impl End, buffer: &mut Buffer) {
        while !buffer.is_full() {
            match from.poll_read(cx, buffer.space()) {
                // The whole body has arrived without trailers, so its length is now known.
                Poll::Ready(Ok(0)) if !buffer.is_empty() && from.take_trailers().is_empty() => {
                    self.body = Body::new(Framing::Length(buffer.len() as u64));
                    return;
                }
                Poll::Ready(Ok(length @ 1..)) => buffer.advance(length),
                _ => return,
            }
        }
    }

    /// Reads more of a response of known length whose start has filled `buffer`, so that the first write sends more
    /// than that start. Call this before the first [`Self::poll`]. It never waits.
    pub(super) fn read_further(&mut self, cx: &mut Context<'_>, from: &mut impl End, buffer: &mut Buffer) {
        let is_incomplete = self.body.remaining().is_some_and(|left| left > buffer.len() as u64);
        if !is_incomplete || buffer.capacity() >= LARGE_BUFFER {
            return;
        }
        self.enlarge_buffer(buffer);
        // After a failure, the next read fails too or finds the body truncated.
        if self.saved_buffer.is_some()
            && let Poll::Ready(Ok(length)) = from.poll_read(cx, buffer.space())
        {
            buffer.advance(length);
        }
    }

    /// Sends an immediate TCP ACK, so that a delayed ACK does not stall the sender in the middle of a
    /// message. A close-delimited body gets only one such ACK, after the head, because lb cannot tell whether
    /// more data will follow.
    #[inline]
    fn quick_ack(&mut self, from: &impl End) {
        let previous = std::mem::replace(&mut self.taken_at_last_ack, self.taken);
        let is_first = previous == u64::MAX;
        if is_first || (previous != self.taken && !self.body.ends_at_close()) {
            from.acknowledge();
        }
    }

    /// Returns whether the rest of the body is long enough to justify replacing `buffer` with a large
    /// pooled buffer.
    #[inline]
    fn is_long(&self, buffer: &Buffer) -> bool {
        let regular_size = buffer.capacity() as u64;
        if !buffer.is_empty() || regular_size >= LARGE_BUFFER as u64 {
            return false;
        }
        match self.body.remaining() {
            Some(left) => left > regular_size,
            None if self.is_announced_long => true,
            // The body's length is unknown. A chunked request never gets the large buffer: one read could
            // take in so many pipelined bytes that they would not fit back into the regular buffer.
            None => self.taken > 2 * regular_size && (!self.keeps_surplus || self.body.ends_at_close()),
        }
    }

    /// Returns the maximum size of the next read. While a large buffer is in use, the bytes that follow the body, or
    /// that `to` cannot take yet, must fit in the regular buffer that is restored afterwards.
    ///
    /// A regular buffer may be larger still (`tune.bufsize`). Its pages occupy no memory until a read reaches them.
    #[inline]
    fn read_limit(&self, to: &impl End) -> usize {
        let Some((regular, _)) = &self.saved_buffer else { return LARGE_BUFFER };
        let left = self.body.remaining().and_then(|left| usize::try_from(left).ok()).unwrap_or(usize::MAX);
        left.min(to.write_capacity().unwrap_or(usize::MAX)).saturating_add(regular.capacity()).max(1)
    }

    /// Replaces the sender's regular buffer with a large one that has the same data, unless too many bodies hold one.
    fn enlarge_buffer(&mut self, buffer: &mut Buffer) {
        let Some(permit) = LargePermit::acquire() else { return };
        let regular = std::mem::replace(buffer, take_large());
        buffer.fill(regular.filled());
        self.saved_buffer = Some((regular, permit));
    }

    /// Returns the large buffer to the pool and puts the sender's regular buffer back in its place.
    #[inline(always)]
    pub(super) fn restore_buffer(&mut self, buffer: &mut Buffer) {
        if let Some((mut regular, _)) = self.saved_buffer.take() {
            // Move any bytes that follow the body into the regular buffer. A client's extra bytes are a
            // pipelined request and always fit. A server's extra bytes are invalid, so losing some is
            // harmless.
            regular.clear();
            regular.fill(buffer.filled());
            give_large(std::mem::replace(buffer, regular));
        }
    }

    /// Decodes the body bytes in `buffer` and queues the payload for writing. Adds chunk framing if the
    /// output is chunked.
    fn prepare(&mut self, buffer: &mut Buffer) -> Result<(), PumpError> {
        // `prefix` holds output that precedes the payload, such as the message head. Clear it once all of
        // it has been sent.
        if self.prefix_sent >= self.prefix.len() {
            self.prefix.clear();
            self.prefix_sent = 0;
        }

        let mut payload_len = 0;
        // Offset of the next undecoded byte in the buffer. Each chunk's data is moved back over the
        // preceding chunk framing, so that the payload stays contiguous.
        let mut offset = 0;
        while !self.finished {
            let step =
                self.body.step(buffer.slice(offset..buffer.len())).map_err(|_| PumpError::Malformed)?;
            match step {
                Progress::Skip(n) if payload_len == 0 && offset == 0 => {
                    buffer.consume(n);
                    self.taken += n as u64;
                }
                Progress::Skip(n) => offset += n,
                Progress::Data(n) => {
                    buffer.join(payload_len, offset, n);
                    payload_len += n;
                    offset += n;
                }
                Progress::End(trailers_len, blank_line_len) => {
                    let block = buffer.slice(offset..offset + trailers_len);
                    let mut trailers = Vec::new();
                    self.counted_size +=
                        write_trailers(block, &mut trailers).map_err(|_| PumpError::Malformed)? + 1;
                    if !trailers.is_empty() {
                        if self.trailers.rejects(block) {
                            return Err(PumpError::Malformed);
                        }
                        self.receive_trailers(trailers);
                    }
                    offset += trailers_len + blank_line_len;
                    self.finished = true;
                }
                Progress::More if buffer.is_full() && payload_len == 0 => return Err(PumpError::Malformed),
                Progress::More => break,
            }
            if self.body.is_done() && matches!(step, Progress::Data(_)) {
                self.finished = true;
            }
        }

        // Remove the chunk framing just parsed from the buffer, so that the bytes not yet decoded directly
        // follow the payload.
        buffer.close_gap(payload_len, offset);
        self.taken += offset as u64;
        self.counted_size += payload_len as u64;
        self.payload_len = payload_len;

        if self.chunked {
            if payload_len > 0 {
                chunk_header(payload_len, &mut self.prefix);
            }
            if self.finished {
                self.finish_chunks(payload_len > 0);
            } else if payload_len > 0 {
                self.suffix = b"\r\n";
            }
        }
        Ok(())
    }

    /// Queues the zero-length chunk that ends the body. `has_payload` is true if a data chunk precedes it. Any
    /// trailers follow in a separate write, since they are rare.
    fn finish_chunks(&mut self, has_payload: bool) {
        self.suffix = match (has_payload, self.trailers.is_empty()) {
            (true, true) => b"\r\n0\r\n\r\n",
            (false, true) => b"0\r\n\r\n",
            (true, false) => b"\r\n0\r\n",
            (false, false) => b"0\r\n",
        };
    }

    /// Ends a close-delimited body after EOF from the sender.
    fn end(&mut self) {
        self.finished = true;
        if self.chunked {
            self.finish_chunks(false);
        }
    }

    /// Reads the gRPC status from the received `trailers`, and keeps those that are to be forwarded.
    fn receive_trailers(&mut self, trailers: Vec<u8>) {
        self.grpc_status = grpc::status_in_trailers(&trailers);
        if !self.drops_trailers {
            self.trailers.store(trailers);
        }
    }

    fn drop_body(&mut self, buffer: &mut Buffer) {
        buffer.consume(self.payload_len);
        self.payload_len = 0;
        self.suffix = b"";
        self.trailers.take();
    }

    /// Copies a small payload to the end of the message head's buffer. Writing one buffer is faster than a
    /// vectored write.
    #[inline(always)]
    fn coalesce(&mut self, buffer: &mut Buffer) {
        let is_small = (1..=MAX_COALESCED_LEN).contains(&(self.payload_len + self.suffix.len()));
        if is_small && self.prefix_sent < self.prefix.len() && self.trailers.is_empty() {
            self.prefix.extend_from_slice(buffer.slice(0..self.payload_len));
            self.prefix.extend_from_slice(self.suffix);
            buffer.consume(self.payload_len);
            self.payload_len = 0;
            self.suffix = b"";
        }
    }

    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut Buffer,
        to: &mut impl End,
    ) -> Poll<io::Result<()>> {
        self.coalesce(buffer);

        let prefix = self.prefix.get(self.prefix_sent..).unwrap_or_default();
        let payload = buffer.slice(0..self.payload_len);
        let written = match (prefix.is_empty(), payload.is_empty(), self.suffix.is_empty()) {
            (false, true, true) => to.poll_write(cx, prefix),
            (true, false, true) => to.poll_write(cx, payload),
            (true, true, false) => to.poll_write(cx, self.suffix),
            _ => {
                let parts = [IoSlice::new(prefix), IoSlice::new(payload), IoSlice::new(self.suffix)];
                to.poll_write_vectored(cx, &parts)
            }
        };

        match written {
            Poll::Ready(Ok(0)) => Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            Poll::Ready(Ok(n)) => {
                if self.waiting == Waiting::Write {
                    self.last_progress = clock::now();
                }
                self.advance_output(n, buffer);
                Poll::Ready(Ok(()))
            }
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            Poll::Pending => Poll::Pending,
        }
    }

    /// Removes `n` written bytes from the prefix, the payload and the suffix, in that order.
    fn advance_output(&mut self, n: usize, buffer: &mut Buffer) {
        self.written += n as u64;
        let from_prefix = n.min(self.prefix.len() - self.prefix_sent);
        self.prefix_sent += from_prefix;
        let from_payload = (n - from_prefix).min(self.payload_len);
        buffer.consume(from_payload);
        self.payload_len -= from_payload;
        self.suffix = self.suffix.get(n - from_prefix - from_payload..).unwrap_or_default();

        // Once the last chunk is written, the trailers become the next output.
        if self.suffix.is_empty()
            && self.finished
            && self.chunked
            && !self.trailers.is_empty()
            && self.payload_len == 0
        {
            self.prefix = self.trailers.take();
            self.prefix.extend_from_slice(b"\r\n");
            self.prefix_sent = 0;
        }
    }
}
