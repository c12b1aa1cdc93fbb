//! The input and output of one HTTP/3 request stream. The *exchange* is the task that proxies the stream's request.

use super::{Quic, code, wake};
use bytes::{Buf, Bytes};
use lb_wire::http::h3::{Code, Error, RequestStream, Step, decode_trailers};
use quinn_proto::{ReadError, StreamId, WriteError};
use std::task::Waker;
use std::time::Instant;

/// Maximum amount that is taken from QUIC, and so credited to the peer, before the exchange reads it.
pub(crate) const MAX_READ_AHEAD: usize = 16 << 10;

/// The state of the stream's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The head has been incomplete since this time.
    Head(Instant),
    /// A task runs the exchange.
    Active,
    /// The exchange has ended, and the rest of the response waits for flow control.
    Released,
    /// The exchange has ended in the middle of the response, whose first part is delivered before the reset.
    Truncated,
}

pub(super) struct Stream {
    id: StreamId,
    pub(super) stage: Stage,
    pub(super) parser: RequestStream,
    max_fields_size: usize,
    /// Received bytes, of which the first `body_available` belong to the body.
    input: Bytes,
    pub(super) body_available: usize,
    /// Number of bytes taken from QUIC.
    pub(super) received: u64,
    /// The encoded head, until it is decoded.
    pub(super) head: Option<Vec<u8>>,
    pub(super) trailers: Vec<u8>,
    /// Whether the request has been read up to the client's FIN.
    pub(super) is_request_complete: bool,
    /// Output that QUIC has not accepted because of flow control. It is sent before `output`.
    blocked: Bytes,
    /// Encoded frames that have not been offered to QUIC yet.
    pub(super) output: Vec<u8>,
    /// Whether a response head has been written.
    pub(super) has_response: bool,
    /// Whether the response is complete, although it may not have been passed to QUIC yet.
    pub(super) is_response_complete: bool,
    pub(super) is_aborted: bool,
    /// Whether the rest of the request cannot be read. Implied by `is_aborted`.
    pub(super) is_input_lost: bool,
    /// Whether the stream is in the connection's list of streams with output.
    pub(super) is_queued: bool,
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
}

impl Stream {
    pub(super) fn new(id: StreamId, max_fields_size: usize, now: Instant) -> Self {
        Self {
            id,
            stage: Stage::Head(now),
            parser: RequestStream::new(max_fields_size),
            max_fields_size,
            input: Bytes::new(),
            body_available: 0,
            received: 0,
            head: None,
            trailers: Vec::new(),
            is_request_complete: false,
            blocked: Bytes::new(),
            output: Vec::new(),
            has_response: false,
            is_response_complete: false,
            is_aborted: false,
            is_input_lost: false,
            is_queued: false,
            reader: None,
            writer: None,
        }
    }

    /// Parses received frames until body bytes are available, the stream has ended or nothing more has arrived.
    ///
    /// # Errors
    /// Fails if the client has violated the protocol or has reset the stream.
    pub(super) fn advance(&mut self, quic: &mut Quic) -> Result<(), Error> {
        while self.body_available == 0 && !self.is_request_complete {
            let mut rest = &self.input[..];
            let step = self.parser.read(&mut rest)?;
            self.input.advance(self.input.len() - rest.len());
            match step {
                Step::Head(fields) => self.head = Some(fields),
                Step::Trailers(fields) => self.trailers = decode_trailers(&fields, self.max_fields_size)?,
                Step::Data(length) => self.body_available = length,
                Step::More => {
                    let mut stream = quic.recv_stream(self.id);
                    let mut chunks = stream.read(true).map_err(|_| Error::Stream(Code::RequestCancelled))?;
                    match chunks.next(MAX_READ_AHEAD) {
                        Ok(Some(chunk)) => {
                            self.received += chunk.bytes.len() as u64;
                            self.input = chunk.bytes;
                        }
                        Ok(None) => {
                            self.parser.finish()?;
                            self.is_request_complete = true;
                        }
                        Err(ReadError::Blocked) => break,
                        Err(ReadError::Reset(_)) => return Err(Error::Stream(Code::RequestCancelled)),
                    }
                }
            }
        }
        Ok(())
    }

    /// Moves available body bytes to `buffer`, and returns their number.
    pub(super) fn read(&mut self, buffer: &mut [u8]) -> usize {
        let length = self.body_available.min(buffer.len());
        self.input.copy_to_slice(&mut buffer[..length]);
        self.parser.consume(length);
        self.body_available -= length;
        length
    }

    /// Returns whether flow control holds back some of the output.
    pub(super) fn is_blocked(&self) -> bool {
        !self.blocked.is_empty()
    }

    /// Passes the output to QUIC. Returns whether nothing is left.
    pub(super) fn flush(&mut self, quic: &mut Quic) -> bool {
        if self.is_aborted {
            return true;
        }
        while self.is_blocked() || !self.output.is_empty() {
            if !self.is_blocked() {
                self.blocked = std::mem::take(&mut self.output).into();
            }
            match quic.send_stream(self.id).write_chunks(std::slice::from_mut(&mut self.blocked)) {
                Ok(_) if self.blocked.is_empty() => {}
                Ok(_) | Err(WriteError::Blocked) => return false,
                Err(_) => self.abort(quic, Code::RequestCancelled),
            }
        }

        if self.is_response_complete {
            // This fails if the client has stopped the stream, for which QUIC reports an event.
            let _ = quic.send_stream(self.id).finish();
        }
        wake(&mut self.writer);
        true
    }

    /// Resets the stream in both directions.
    pub(super) fn abort(&mut self, quic: &mut Quic, reason: Code) {
        reset_stream(quic, self.id, reason);
        self.abandon();
    }

    /// Gives up on the request, but still delivers the response.
    pub(super) fn abort_input(&mut self, quic: &mut Quic, reason: Code) {
        stop(quic, self.id, reason);
        self.is_input_lost = true;
        wake(&mut self.reader);
    }

    /// Discards the buffers, and makes the exchange notice that the stream is gone.
    pub(super) fn abandon(&mut self) {
        self.is_aborted = true;
        self.is_input_lost = true;
        self.body_available = 0;
        self.input = Bytes::new();
        self.blocked = Bytes::new();
        self.output = Vec::new();

        wake(&mut self.reader);
        wake(&mut self.writer);
    }
}

/// Resets a stream in both directions, either of which may have closed already.
pub(super) fn reset_stream(quic: &mut Quic, id: StreamId, reason: Code) {
    stop(quic, id, reason);
    // This fails only if the stream is already closed.
    let _ = quic.send_stream(id).reset(code(reason));
}

/// Discards the rest of a stream's input.
pub(crate) fn stop(quic: &mut Quic, id: StreamId, reason: Code) {
    // Consume a pending reset first. Otherwise `stop` would return the stream's flow control credit a second time.
    let _ = quic.recv_stream(id).received_reset();
    // This fails only if the stream is already closed.
    let _ = quic.recv_stream(id).stop(code(reason));
}
