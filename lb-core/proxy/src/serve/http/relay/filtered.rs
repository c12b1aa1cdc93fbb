//! Relaying of message bodies through filters, such as compression. `Pump`, which copies a body to its
//! receiver, reads the filters' output like a socket. EOF marks the end of the body.

use super::rewind::ReplayBuffer;
use super::{Pump, PumpError};
use crate::model::exchange::Exchange;
use crate::model::filter::Pipeline;
use crate::serve::http::grpc;
use lb_wire::clock;
use lb_wire::http::h1::{Body, Progress, write_trailers};
use lb_wire::http::message::Framing;
use lb_wire::http::{End, HeaderId, Headers};
use lb_wire::net::Buffer;
use std::io::{self, IoSlice};
use std::task::{Context, Poll};

/// A body on its way through filters.
#[derive(Debug)]
pub(crate) struct FilteredBody {
    decoder: Decoder,
    /// Output of the filters that has not been written to the receiver yet.
    buffer: Buffer,
}

/// Removes the framing from the sender's bytes and feeds the payload to the filters.
#[derive(Debug)]
struct Decoder {
    body: Body,
    pipeline: Pipeline,
    /// Maximum number of bytes to decode at once. The sender's buffer can hold a long document.
    max_step: usize,
    /// Bytes consumed from the sender's buffer. Reset to 0 when the request is retried.
    taken: u64,
    /// Size of the input, counted like [`Pump::counted_size`].
    counted_size: u64,
    /// Whether any bytes were ever taken from the sender's buffer.
    has_started: bool,
    /// Copy of the filters' output. A retry resends the copy, because the filters cannot process the body twice.
    copy: Option<ReplayBuffer>,
    /// A read error or early EOF from the sender. It is reported only after the data already received has
    /// passed through the filters.
    deferred_error: Option<PumpError>,
    /// Cause of the last failed read.
    error: Option<PumpError>,
    /// The gRPC status in the trailers, before any filter changed them.
    grpc_status: Option<grpc::GrpcStatus>,
}

impl FilteredBody {
    /// Prepares to filter a body that arrives with the given `framing`.
    pub(crate) fn new(framing: Framing, mut pipeline: Pipeline, bufsize: usize) -> Box<Self> {
        let body = Body::new(framing);
        if body.is_done() {
            pipeline.end();
        }
        let decoder = Decoder {
            body,
            pipeline,
            max_step: bufsize,
            taken: 0,
            counted_size: 0,
            has_started: false,
            copy: None,
            deferred_error: None,
            error: None,
            grpc_status: None,
        };
        Box::new(Self { decoder, buffer: Buffer::new(bufsize) })
    }

    /// Passes the bytes that have arrived through the filters, and keeps their output or error for the transfer.
    pub(crate) fn prefilled(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        exchange: &mut Exchange,
        link: &mut impl End,
        buffer: &mut Buffer,
    ) -> Box<Self> {
        let mut source = FilteredReader { decoder: &mut self.decoder, link, buffer, exchange };
        if let Poll::Ready(Ok(length)) = source.poll_read(cx, self.buffer.space()) {
            self.buffer.advance(length);
        }
        self
    }

    /// Returns whether the output may differ from the input in length.
    pub(crate) fn rewrites(&self) -> bool {
        self.decoder.pipeline.rewrites()
    }

    /// Starts keeping up to `max_len` bytes of output for [`Self::rewind`].
    pub(crate) fn keep_copy(&mut self, max_len: usize) {
        self.decoder.copy = Some(ReplayBuffer { bytes: Vec::new(), max_len });
    }

    /// Prepares a retry: the saved copy of the filters' output will be read again from the start. Returns
    /// `false` if no copy was kept.
    pub(super) fn rewind(&mut self) -> bool {
        let Some(copy) = self.decoder.copy.take() else { return false };
        self.decoder.pipeline.unread(&copy.bytes);
        self.decoder.taken = 0;
        self.decoder.counted_size = 0;
        self.buffer.clear();
        true
    }

    /// Returns two flags: whether reading the body from the sender has started, and whether it has finished.
    pub(crate) fn progress(&self) -> (bool, bool) {
        (self.decoder.has_started, self.decoder.pipeline.has_ended())
    }

    pub(super) fn received_size(&self) -> u64 {
        self.decoder.counted_size
    }

    fn is_throttled(&self) -> bool {
        self.decoder.pipeline.is_throttled()
    }
}

impl Decoder {
    /// Decodes the bytes in `buffer`. Returns `false` if it holds nothing to decode.
    fn decode(&mut self, buffer: &mut Buffer) -> Result<bool, PumpError> {
        let before = self.taken;
        while self.pipeline.wants_input() {
            let input = buffer.slice(0..buffer.len().min(self.max_step));
            let step = self.body.step(input).map_err(|_| PumpError::Malformed)?;
            let length = match step {
                Progress::Skip(length) => length,
                Progress::Data(length) => {
                    self.pipeline.push(buffer.slice(0..length));
                    self.counted_size += length as u64;
                    length
                }
                Progress::End(lines, blank) => {
                    let size = write_trailers(buffer.slice(0..lines), &mut self.pipeline.trailers);
                    // As in HAProxy, the last chunk counts as one byte.
                    self.counted_size += size.map_err(|_| PumpError::Malformed)? + 1;
                    self.end_with_trailers();
                    lines + blank
                }
                Progress::More if buffer.is_full() || buffer.len() >= self.max_step => {
                    return Err(PumpError::Malformed);
                }
                Progress::More => break,
            };
            buffer.consume(length);
            self.taken += length as u64;
            self.has_started = true;
            if self.body.is_done() {
                self.pipeline.end();
            }
        }
        Ok(self.taken > before || self.pipeline.has_ended())
    }

    fn end_with_trailers(&mut self) {
        self.grpc_status = grpc::status_in_trailers(&self.pipeline.trailers);
        self.pipeline.end();
    }

    fn read_output(&mut self, space: &mut [u8]) -> usize {
        let output = self.pipeline.output();
        let output = output.get(..space.len()).unwrap_or(output);
        let length = output.len();
        space[..length].copy_from_slice(output);
        ReplayBuffer::append_or_discard(&mut self.copy, output);
        self.pipeline.consume(length);
        length
    }
}

/// Adapter that reads a body from the sender, passes it through the filters and yields their output like a
/// socket.
struct FilteredReader<'a, E> {
    decoder: &'a mut Decoder,
    link: &'a mut E,
    /// Bytes from the sender that are not decoded yet.
    buffer: &'a mut Buffer,
    exchange: &'a mut Exchange,
}

impl<E: End> FilteredReader<'_, E> {
    fn poll_output(&mut self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<Result<usize, PumpError>> {
        let Self { decoder, link, buffer, exchange } = self;
        if let Some(error) = decoder.error {
            return Poll::Ready(Err(error));
        }
        loop {
            decoder.pipeline.advance(cx, exchange, false).map_err(|_| PumpError::Aborted)?;
            // Return output only once enough has accumulated or the body has ended. A smaller amount is
            // returned after the loop, when no more input can be processed without waiting.
            if decoder.pipeline.is_finished() || decoder.pipeline.has_full_output() {
                return Poll::Ready(Ok(decoder.read_output(space)));
            }
            if !decoder.pipeline.wants_input() || decoder.deferred_error.is_some() {
                break;
            }
            if decoder.decode(buffer)? {
                continue;
            }
            match link.poll_read(cx, buffer.space()) {
                Poll::Ready(Ok(0)) if decoder.body.ends_at_close() => {
                    decoder.pipeline.trailers = link.take_trailers();
                    decoder.counted_size += super::stream_trailers_size(&decoder.pipeline.trailers);
                    decoder.end_with_trailers();
                }
                Poll::Ready(Ok(0)) => decoder.deferred_error = Some(PumpError::Truncated),
                Poll::Ready(Ok(length)) => buffer.advance(length),
                Poll::Ready(Err(error)) => decoder.deferred_error = Some(PumpError::from_read_error(&error)),
                Poll::Pending => break,
            }
        }

        // No more input can be processed now, so make the filters flush what they hold.
        decoder.pipeline.advance(cx, exchange, true).map_err(|_| PumpError::Aborted)?;
        match decoder.read_output(space) {
            0 if decoder.pipeline.is_throttled() => Poll::Pending,
            0 if !decoder.pipeline.is_finished() => match decoder.deferred_error {
                Some(error) => Poll::Ready(Err(error)),
                None => Poll::Pending,
            },
            length => Poll::Ready(Ok(length)),
        }
    }
}

impl<E: End> End for FilteredReader<'_, E> {
    fn poll_read(&mut self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        self.poll_output(cx, space).map_err(|error| {
            // An `io::Error` cannot carry the cause, so store it for `poll_filtered`.
            self.decoder.error = Some(error);
            io::ErrorKind::InvalidData.into()
        })
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.link.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        &mut self,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.link.poll_write_vectored(cx, parts)
    }

    fn acknowledge(&self) {
        self.link.acknowledge();
    }

    fn take_trailers(&mut self) -> Vec<u8> {
        self.decoder.pipeline.trailers.clone()
    }
}

impl Pump {
    /// Makes the body pass through `filters` on its way to the receiver.
    pub(crate) fn set_filters(&mut self, filters: Box<FilteredBody>) {
        // The decoder removes the framing, so the pump reads plain payload until EOF.
        self.body = Body::new(Framing::UntilClose);
        self.finished = false;
        self.filters = Some(filters);
    }

    /// Returns whether a filter, such as a bandwidth limit, is delaying the body. Neither the client nor the
    /// server is at fault for such a pause.
    #[inline]
    pub(crate) fn is_throttled(&self) -> bool {
        self.filters
            .as_ref()
            .is_some_and(|filters| self.waiting == super::Waiting::Read && filters.is_throttled())
    }

    /// Copies as much as possible without blocking, through the filters if there are any. Returns `Ready`
    /// when the body is complete or has failed.
    #[inline]
    pub(crate) fn relay(
        &mut self,
        cx: &mut Context<'_>,
        exchange: &mut Exchange,
        from: &mut impl End,
        buffer: &mut Buffer,
        to: &mut impl End,
    ) -> Poll<Result<(), PumpError>> {
        match self.filters {
            None => self.poll(cx, from, buffer, to),
            Some(_) => self.poll_filtered(cx, exchange, from, buffer, to),
        }
    }

    /// Like [`Self::relay`], for a request body whose origin may stop reading. The rest is then discarded, so that
    /// the client can finish sending. Once `Ready`, it keeps returning the same result.
    pub(crate) fn poll_upload(
        &mut self,
        cx: &mut Context<'_>,
        exchange: &mut Exchange,
        from: &mut impl End,
        buffer: &mut Buffer,
        to: &mut impl End,
    ) -> Poll<Result<(), PumpError>> {
        while self.error.is_none() && !self.is_done() {
            match std::task::ready!(self.relay(cx, exchange, from, buffer, to)) {
                Err(PumpError::WriteFailed) => self.discard(),
                result => self.error = result.err(),
            }
        }
        Poll::Ready(self.error.map_or(Ok(()), Err))
    }

    #[inline(never)]
    fn poll_filtered(
        &mut self,
        cx: &mut Context<'_>,
        exchange: &mut Exchange,
        link: &mut impl End,
        buffer: &mut Buffer,
        to: &mut impl End,
    ) -> Poll<Result<(), PumpError>> {
        let was_throttled = self.is_throttled();
        let Some(mut filters) = self.filters.take() else { return Poll::Pending };
        let FilteredBody { decoder, buffer: output } = &mut *filters;
        let before = decoder.taken;
        let mut source = FilteredReader { decoder, link, buffer, exchange };

        // If the head is still unsent, fetch the start of the body so that both go out in one write.
        if self.written == 0 && self.counted_size == 0 && !self.finished && self.has_output() {
            self.read_ahead(cx, &mut source, output);
        }
        let polled = self.poll(cx, &mut source, output, to);

        // Restart the inactivity timeout after a filter's pause, or if the filters have consumed input without output.
        if was_throttled || decoder.taken > before {
            self.last_progress = clock::now();
        }
        self.taken = decoder.taken;
        self.grpc_status = decoder.grpc_status;
        let polled = polled.map_err(|error| decoder.error.unwrap_or(error));
        self.filters = Some(filters);
        polled
    }
}

/// Replaces the framing headers of a message with chunked encoding.
pub(crate) fn use_chunks(headers: &mut Headers) -> Framing {
    headers.remove_of(HeaderId::ContentLength);
    if headers.first_of(HeaderId::TransferEncoding).is_none() {
        headers.append(b"transfer-encoding", b"chunked");
    }
    Framing::Chunked
}
