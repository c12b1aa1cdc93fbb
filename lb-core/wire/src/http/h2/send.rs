//! Stream operations of an HTTP/2 connection: sending heads and data, reading data, and flow
//! control.

use super::connection::Connection;
use super::encode;
use super::frame::{
    CONTINUATION, Code, DATA, END_HEADERS, END_STREAM, FLAGS, Frame, HEADER, HEADERS, PAYLOAD, WINDOW_UPDATE,
    numbers,
};
use super::stream::State;
use crate::http::h1;
use crate::http::message::Response;
use std::io::{self, IoSlice};
use std::task::{Context, Poll};

/// Maximum total growth of all stream receive windows beyond their initial size, in bytes.
pub(super) const WIDER: u32 = 512 << 10;

impl Connection {
    /// Sends a response head.
    pub(super) fn send_head(&mut self, slot: usize, response: &Response, frame: h1::Frame, ends: bool) {
        let Some(state) = self.streams.get_mut(slot).filter(|state| !state.is_aborted() && !state.finished)
        else {
            return;
        };
        (state.answers, state.finished) = (true, ends);
        let id = state.id;
        self.write_block(id, ends, |out| encode::response(response, frame, out));
        self.stir();
    }

    /// Writes a header block as a HEADERS frame, plus CONTINUATION frames if needed.
    pub(super) fn write_block(&mut self, stream: u32, ends: bool, write: impl FnOnce(&mut Vec<u8>)) {
        let (start, ends) = (self.out.len(), if ends { END_STREAM } else { 0 });
        self.out.extend_from_slice(&[0; HEADER]);
        if self.allowed.shrinks_table {
            // The encoder never uses the dynamic table, so size 0 suits every limit (RFC 7541 4.2).
            self.allowed.shrinks_table = false;
            self.out.push(0x20);
        }
        write(&mut self.out);
        self.last_data = None;
        let from = start + HEADER;
        let length = self.out.len() - from;
        if length <= PAYLOAD {
            let frame = Frame { length, kind: HEADERS, flags: ends | END_HEADERS, stream };
            self.out[start..from].copy_from_slice(&frame.bytes());
            return;
        }
        let block = self.out.split_off(from);
        self.out.truncate(start);
        for (at, piece) in block.chunks(PAYLOAD).enumerate() {
            let (kind, flags) = if at == 0 { (HEADERS, ends) } else { (CONTINUATION, 0) };
            let last = if (at + 1) * PAYLOAD >= length { END_HEADERS } else { 0 };
            Frame { length: piece.len(), kind, flags: flags | last, stream }.write(&mut self.out);
            self.out.extend_from_slice(piece);
        }
    }

    pub(super) fn poll_read(
        &mut self,
        slot: usize,
        cx: &Context<'_>,
        space: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        // Data that a server sent before aborting the stream is still delivered.
        let is_left = |state: &State| state.is_aborted() && (state.asked.is_none() || state.unread() == 0);
        let Some(state) = self.streams.get_mut(slot).filter(|state| !is_left(state)) else {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        };
        let read = state.read(space);
        state.owed += read as u32;
        // Update the window whenever the reader has caught up. Like HAProxy, do so even after a
        // client's last data.
        let least = if state.unread() == 0 { 1 } else { self.limits.window / 2 };
        let is_due = state.owed >= least && !(state.asked.is_some() && state.ended);
        if read == 0 && !state.ended {
            state.wait_to_read(cx);
        }
        let ended = state.ended;
        if is_due {
            self.allow_more(slot);
        }
        match read {
            0 if ended => Poll::Ready(Ok(0)),
            0 => Poll::Pending,
            read => {
                self.consumed(read);
                Poll::Ready(Ok(read))
            }
        }
    }

    /// Sends a stream WINDOW_UPDATE for the data read. If the reader keeps up, the window is the
    /// bottleneck and is doubled.
    fn allow_more(&mut self, slot: usize) {
        let wider = self.streams.iter().map(|(_, state)| state.width.saturating_sub(self.limits.window));
        let room = WIDER.saturating_sub(wider.sum());
        let Some(state) = self.streams.get_mut(slot) else { return };
        let read = std::mem::take(&mut state.owed);
        let is_narrow = state.unread() == 0 && read >= state.width / 2;
        let wider = if is_narrow && !state.ended { state.width.min(room) } else { 0 };
        state.width += wider;
        state.credit += i64::from(read + wider);
        numbers(WINDOW_UPDATE, state.id, &[read + wider], &mut self.out);
        self.last_data = None;
        if wider > 0 {
            self.share_room();
        }
        if let Some(driver) = &self.driver {
            driver.wake_by_ref();
        }
    }

    pub(super) fn poll_write(
        &mut self,
        slot: usize,
        cx: &Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let is_full = self.is_full();
        let Some(state) = self.streams.get_mut(slot).filter(|state| !state.is_aborted() && !state.finished)
        else {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        };
        let wanted: usize = parts.iter().map(|part| part.len()).sum();
        let allowed = state.window.min(self.window).clamp(0, PAYLOAD as i64) as usize;
        let length = wanted.min(allowed);
        if is_full || (length == 0 && wanted > 0) {
            state.wait_to_write(cx);
            self.crowded |= is_full;
            return Poll::Pending;
        }
        state.window -= length as i64;
        self.window -= length as i64;
        self.last_data = Some((state.id, self.out.len() + FLAGS));
        Frame { length, kind: DATA, flags: 0, stream: state.id }.write(&mut self.out);
        let mut left = length;
        for part in parts {
            let taken = part.len().min(left);
            self.out.extend_from_slice(&part[..taken]);
            left -= taken;
        }
        self.stir();
        Poll::Ready(Ok(length))
    }

    /// Ends the local side of a stream, with `trailers` if there are any.
    pub(super) fn finish(&mut self, slot: usize, trailers: &[u8]) {
        let Some(state) = self.streams.get_mut(slot).filter(|state| !state.is_aborted() && !state.finished)
        else {
            return;
        };
        state.finished = true;
        let id = state.id;
        if !trailers.is_empty() {
            self.write_block(id, true, |out| encode::trailers(trailers, out));
        } else if let Some((stream, flags)) = self.last_data
            && stream == id
            && flags >= self.sent
        {
            // The last DATA frame is still unsent, so set END_STREAM on it.
            self.out[flags] |= END_STREAM;
        } else {
            Frame { length: 0, kind: DATA, flags: END_STREAM, stream: id }.write(&mut self.out);
        }
        self.last_data = None;
        self.stir();
    }

    /// Removes a stream whose handle was dropped, resetting it if it is unfinished.
    pub(super) fn release(&mut self, slot: usize) {
        let Some(state) = self.forget(slot) else { return };
        let is_whole = state.ended && state.finished;
        if !state.is_aborted() && !is_whole && state.id > 0 {
            let code = match state.finished {
                // After a complete response, the rest of the request is not needed (RFC 9113
                // section 8.1).
                true if state.asked.is_none() => Code::NoError,
                // No response was started, so let the client retry.
                false if state.asked.is_none() && !state.answers => Code::Refused,
                _ => Code::Cancel,
            };
            self.note_ended(state.id);
            self.say_reset(state.id, code);
        }
        self.stir();
    }
}
