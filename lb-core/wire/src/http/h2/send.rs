//! Stream operations of an HTTP/2 connection: sending heads and data, reading data, and flow
//! control.

use super::connection::{Connection, OUTPUT_HIGH_WATER, QueuedData};
use super::encode;
use super::frame::{
    CONTINUATION, Code, DATA, END_HEADERS, END_STREAM, FLAGS_OFFSET, FrameHeader, HEADER_LEN, HEADERS,
    MAX_PAYLOAD, MAX_WINDOW, WINDOW_UPDATE, write_u32_frame,
};
use super::stream::StreamState;
use crate::http::h1;
use crate::http::message::Response;
use std::io::{self, IoSlice};
use std::task::{Context, Poll};

/// Maximum total growth of all stream receive windows beyond their initial size, in bytes. This allows
/// 250 Mbit/s at a round trip of 50 ms.
pub(super) const MAX_WINDOW_GROWTH: u32 = 1536 << 10;

/// Capacity of the output buffer during a long body. The surplus is for the control frames that follow the data.
const BULK_OUTPUT_CAPACITY: usize = OUTPUT_HIGH_WATER + 1024;

/// The HPACK instruction that sets the size of the dynamic table to 0.
const ZERO_TABLE_SIZE: u8 = 0x20;

impl Connection {
    /// Sends a response head.
    pub(super) fn send_head(
        &mut self,
        slot: usize,
        response: &Response,
        framing: h1::FramingHeader,
        ends_stream: bool,
    ) {
        let Some(state) =
            self.streams.get_mut(slot).filter(|state| !state.is_aborted() && !state.local_ended)
        else {
            return;
        };

        state.response_status = response.status;
        state.local_ended = ends_stream;
        let id = state.id;
        if state.is_tunnel {
            // The tunnel's first read would send this in a write of its own.
            self.send_advance(slot);
        }
        self.write_block(id, ends_stream, |out| encode::response(response, framing, out));
        self.wake_task();
    }

    /// Writes a header block as a HEADERS frame, plus CONTINUATION frames if needed.
    pub(super) fn write_block(&mut self, stream: u32, ends_stream: bool, write: impl FnOnce(&mut Vec<u8>)) {
        // Reserve the frame header, whose length is known only after encoding.
        let start = self.out.len();
        let end_stream = if ends_stream { END_STREAM } else { 0 };
        self.out.extend_from_slice(&[0; HEADER_LEN]);
        if self.peer_settings.needs_table_size_update {
            // The peer has reduced its HPACK table size, so a size update must be sent (RFC 7541 4.2). Send
            // size 0, which fits any limit. lb's encoder never uses the dynamic table anyway.
            self.peer_settings.needs_table_size_update = false;
            self.out.push(ZERO_TABLE_SIZE);
        }
        write(&mut self.out);
        self.last_data = None;

        let block_start = start + HEADER_LEN;
        let length = self.out.len() - block_start;
        if length <= MAX_PAYLOAD {
            let frame = FrameHeader { length, kind: HEADERS, flags: end_stream | END_HEADERS, stream };
            self.out[start..block_start].copy_from_slice(&frame.bytes());
            return;
        }

        let block = self.out.split_off(block_start);
        self.out.truncate(start);
        for (index, fragment) in block.chunks(MAX_PAYLOAD).enumerate() {
            let (kind, flags) = if index == 0 { (HEADERS, end_stream) } else { (CONTINUATION, 0) };
            let end_headers = if (index + 1) * MAX_PAYLOAD >= length { END_HEADERS } else { 0 };
            FrameHeader { length: fragment.len(), kind, flags: flags | end_headers, stream }
                .write(&mut self.out);
            self.out.extend_from_slice(fragment);
        }
    }

    pub(super) fn poll_read(
        &mut self,
        slot: usize,
        cx: &Context<'_>,
        space: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        // Data that a server sent before aborting the stream is still delivered.
        let is_reset =
            |state: &StreamState| state.is_aborted() && (state.sent_request.is_none() || state.unread() == 0);
        let Some(state) = self.streams.get_mut(slot).filter(|state| !is_reset(state)) else {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        };
        let read = state.read(space);
        state.pending_credit += read as u32;

        // Send WINDOW_UPDATE when the buffer is empty or half a window has been read. Like HAProxy, send it
        // to a client even after its END_STREAM.
        let threshold = if state.unread() == 0 { 1 } else { self.limits.window / 2 };
        let needs_window_update =
            state.pending_credit >= threshold && !(state.sent_request.is_some() && state.remote_ended);
        if read == 0 && !state.remote_ended {
            state.wait_to_read(cx);
        }
        let ended = state.remote_ended;
        if needs_window_update {
            self.send_window_update(slot);
        }

        match read {
            0 if ended => Poll::Ready(Ok(0)),
            0 => {
                self.send_advance(slot);
                Poll::Pending
            }
            read => {
                self.credit_window(read);
                Poll::Ready(Ok(read))
            }
        }
    }

    /// Sends a stream's first credit in advance, if it is due.
    fn send_advance(&mut self, slot: usize) {
        let Some(state) = self.streams.get_mut(slot) else { return };
        let credit = state.take_advance();
        if credit > 0 {
            write_u32_frame(WINDOW_UPDATE, state.id, &[credit], &mut self.out);
            self.last_data = None;
            self.wake_task();
        }
    }

    /// Sends a WINDOW_UPDATE for the data that has been read from a stream since the previous update, except for the
    /// part that was credited in advance. Resizes the stream's window by granting more or less than that.
    fn send_window_update(&mut self, slot: usize) {
        let Some(state) = self.streams.get_mut(slot) else { return };
        let already_sent = state.advance.min(state.pending_credit);
        state.advance -= already_sent;
        state.pending_credit -= already_sent;

        let size = self.next_window_size(&self.streams[slot]);
        let state = &mut self.streams[slot];
        let previous = std::mem::replace(&mut state.window_size, size);
        let credit = std::mem::take(&mut state.pending_credit) + size - previous;
        if credit == 0 {
            return;
        }

        state.recv_window += i64::from(credit);
        write_u32_frame(WINDOW_UPDATE, state.id, &[credit], &mut self.out);
        self.last_data = None;
        if size > previous {
            self.enlarge_window();
        }
        self.wake_task();
    }

    /// Returns the size for a stream's receive window.
    ///
    /// Only streams with a large body get more than the initial window, and they share [`MAX_WINDOW_GROWTH`] equally. A
    /// window above its share shrinks. Any other grows whenever its reader has consumed all buffered data. Waiting for
    /// a full buffer to signal a small window would not work, because a distant peer's frames arrive one at a time.
    fn next_window_size(&self, state: &StreamState) -> u32 {
        let initial = self.limits.window;
        if !state.has_large_body(initial) {
            return state.window_size;
        }

        let mut unused_growth = MAX_WINDOW_GROWTH;
        let mut large_bodies = 0_u32;
        for (_, other) in &self.streams {
            unused_growth = unused_growth.saturating_sub(other.window_size.saturating_sub(initial));
            if other.has_large_body(initial) {
                large_bodies += 1;
            }
        }

        let fair_size = initial + MAX_WINDOW_GROWTH / large_bodies.max(1);
        if state.window_size > fair_size {
            // Credit that the peer already has cannot be revoked.
            fair_size.max(state.window_size.saturating_sub(state.pending_credit))
        } else if state.unread() == 0 {
            let target = fair_size.min(state.remaining_length_or_max()).min(MAX_WINDOW as u32);
            target.clamp(state.window_size, state.window_size + unused_growth)
        } else {
            state.window_size
        }
    }

    /// Returns the size of the DATA payload that would fill the output buffer.
    fn output_room(&self) -> usize {
        OUTPUT_HIGH_WATER.saturating_sub(self.out.len() - self.sent + HEADER_LEN)
    }

    /// Returns a lower bound of the payload that flow control and the output buffer accept from the stream in `slot`.
    pub(super) fn write_capacity(&self, slot: usize) -> usize {
        let window = self.streams.get(slot).map_or(0, |state| state.send_window.min(self.send_window));
        let room = self.output_room();
        // Each further frame needs room for its own header.
        window.clamp(0, (room - room / MAX_PAYLOAD * HEADER_LEN) as i64) as usize
    }

    /// Queues one DATA frame with as much of `parts` as the send windows and the output buffer allow.
    pub(super) fn poll_write(
        &mut self,
        slot: usize,
        cx: &Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut must_wait_for_output = self.is_full();
        let room = self.output_room();
        let Some(state) =
            self.streams.get_mut(slot).filter(|state| !state.is_aborted() && !state.local_ended)
        else {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        };
        let requested: usize = parts.iter().map(|part| part.len()).sum();
        let window = state.send_window.min(self.send_window).clamp(0, MAX_PAYLOAD as i64) as usize;
        let mut length = requested.min(window);

        // Streams normally take turns, and each may fill the output buffer. So that no stream starves on a slow link,
        // the buffer is at times divided: every waiting stream may then write its `share`, even if the buffer is
        // already full. See the `turns` module.
        if self.turns.is_divided {
            if state.share > 0 {
                must_wait_for_output = false;
                length = length.min(state.share);
                state.share -= length;
            } else {
                // The share is used up. Wait until the queued output is sent, which starts the next turn.
                must_wait_for_output = self.sent < self.out.len();
            }
        } else if !must_wait_for_output && length > 0 {
            self.turns.last_writer = slot;
            length = length.min(room.max(1));
        }

        if must_wait_for_output || (length == 0 && requested > 0) {
            if window == 0 && self.is_half_closed {
                // No WINDOW_UPDATE can arrive.
                return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
            }
            state.wait_to_write(cx);
            self.has_blocked_writers |= must_wait_for_output;
            return Poll::Pending;
        }

        if length == MAX_PAYLOAD {
            // Make room for the following frames too, because growing in steps would copy the output repeatedly.
            self.out.reserve_exact(BULK_OUTPUT_CAPACITY.saturating_sub(self.out.len()));
        }
        state.send_window -= length as i64;
        self.send_window -= length as i64;
        self.last_data =
            Some(QueuedData { stream_id: state.id, flags_offset: self.out.len() + FLAGS_OFFSET });
        FrameHeader { length, kind: DATA, flags: 0, stream: state.id }.write(&mut self.out);
        let mut remaining = length;
        for part in parts {
            let count = part.len().min(remaining);
            self.out.extend_from_slice(&part[..count]);
            remaining -= count;
        }
        self.wake_task();
        Poll::Ready(Ok(length))
    }

    /// Ends the local side of a stream, with `trailers` if there are any.
    pub(super) fn finish(&mut self, slot: usize, trailers: &[u8]) {
        let Some(state) =
            self.streams.get_mut(slot).filter(|state| !state.is_aborted() && !state.local_ended)
        else {
            return;
        };
        state.local_ended = true;
        let id = state.id;

        if !trailers.is_empty() {
            self.write_block(id, true, |out| encode::trailers(trailers, out));
        } else if let Some(data) = self.last_data
            && data.stream_id == id
            && data.flags_offset >= self.sent
        {
            // The last DATA frame is still unsent, so set END_STREAM on it.
            self.out[data.flags_offset] |= END_STREAM;
        } else {
            FrameHeader { length: 0, kind: DATA, flags: END_STREAM, stream: id }.write(&mut self.out);
        }
        self.last_data = None;
        self.wake_task();
    }

    /// Removes a stream whose handle was dropped, resetting it if it is unfinished.
    pub(super) fn release(&mut self, slot: usize) {
        let Some(state) = self.remove_stream(slot) else { return };
        let is_complete = state.remote_ended && state.local_ended;
        // The ID is 0 if lb never sent the stream's request, so there is nothing to reset.
        if !state.is_aborted() && !is_complete && state.id > 0 {
            let is_from_client = state.sent_request.is_none();
            if is_from_client && state.local_ended {
                // After a complete response, the rest of the request is not needed (RFC 9113 section 8.1).
                self.start_draining(&state);
            } else if is_from_client && state.response_status == 0 {
                // REFUSED_STREAM allows the client to retry.
                self.reset(state.id, Code::Refused);
            } else if is_from_client {
                // Some clients, such as curl 7.88, discard the data that they read together with RST_STREAM.
                self.start_new_write();
                // gRPC reads CANCEL as the caller's own decision, and does not retry. Only a WebSocket needs that code
                // (RFC 8441 section 5).
                let code = if state.response_status == 101 { Code::Cancel } else { Code::Internal };
                self.reset(state.id, code);
            } else {
                self.reset(state.id, Code::Cancel);
            }
        }
        self.wake_task();
    }
}
