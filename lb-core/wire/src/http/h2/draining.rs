//! Streams whose response is complete while their request body is still arriving (RFC 9113 section 8.1).
//!
//! Some clients, such as curl 7.88, drop a response if RST_STREAM arrives with it. The rest of the body is therefore
//! discarded on arrival, and only a stream that cannot finish within its window is reset, after a delay.
//!
//! Such a stream is *draining*. There are three cases:
//!
//! - The rest of the body fits into the stream's window. The stream ends normally.
//! - The response was successful and the body has a known length. lb keeps extending the window (giving *credit*)
//!   for as long as data arrives.
//! - Otherwise, the stream is reset after `RESET_DELAY`.

use super::connection::Connection;
use super::frame::{Code, WINDOW_UPDATE, write_u32_frame};
use super::stream::StreamState;
use crate::clock;
use std::time::{Duration, Instant};

/// Maximum number of draining streams. Older ones are reset.
pub(super) const MAX_DRAINING: usize = 32;

/// Time that a client gets to read its response before the stream is reset.
const RESET_DELAY: Duration = Duration::from_millis(250);

/// Time without data after which an upload that keeps getting credit is reset.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Draining {
    id: u32,
    /// When to send RST_STREAM, or `None` if the client can finish within its window.
    resets_at: Option<Instant>,
    /// Whether the window is replenished. After a successful response, curl insists on completing its upload.
    gets_credit: bool,
}

impl Connection {
    /// Discards the rest of the request body of an answered stream.
    pub(super) fn start_draining(&mut self, state: &StreamState) {
        let resets_at = (!state.can_finish_within_window()).then(|| clock::now() + RESET_DELAY);
        let gets_credit = resets_at.is_some() && state.is_successful() && state.has_length();
        self.draining.push(Draining { id: state.id, resets_at, gets_credit });
        // Refill the stream's window. This has no effect unless `gets_credit` is set.
        self.credit_draining(state.id, state.window_size.saturating_sub(state.recv_window as u32));
        if self.draining.len() > MAX_DRAINING {
            self.reset_draining(0);
        }
    }

    /// Resets the stream in `slot` if much of its request body is outstanding after a successful response. Draining
    /// would make the client send all of it.
    pub(super) fn decline_body(&mut self, slot: usize) {
        let Some(state) = self.streams.get(slot) else { return };
        let is_uploading = state.local_ended && !state.remote_ended && !state.is_aborted();
        // Compare with the initial window size, because the stream's own window may have grown to megabytes.
        let has_much_left = state.remaining_length_or_max() > self.limits.window;
        if is_uploading && has_much_left && state.is_successful() {
            let id = state.id;
            self.reset(id, Code::NoError);
        }
    }

    /// Handles a DATA frame of `length` bytes on the draining stream `id`.
    pub(super) fn on_drained_data(&mut self, id: u32, length: usize, is_padded: bool, ends_stream: bool) {
        if ends_stream {
            self.stop_draining(id);
            // curl 7.88 notices that it has closed the stream only when another frame arrives.
            if !self.announce_window() {
                self.send_ping();
            }
        } else if is_padded {
            // Padding could use up the stream's window.
            self.stop_draining(id);
            self.reset(id, Code::NoError);
        } else {
            self.credit_draining(id, length as u32);
        }
    }

    /// Extends the window of the stream `id` by `size` bytes and postpones its reset, if the stream gets credit.
    fn credit_draining(&mut self, id: u32, size: u32) {
        if size > 0
            && let Some(stream) =
                self.draining.iter_mut().find(|stream| stream.id == id && stream.gets_credit)
        {
            stream.resets_at = Some(clock::now() + UPLOAD_TIMEOUT);
            write_u32_frame(WINDOW_UPDATE, id, &[size], &mut self.out);
            self.last_data = None;
        }
    }

    pub(super) fn is_draining(&self, id: u32) -> bool {
        self.draining.iter().any(|stream| stream.id == id)
    }

    /// Forgets the stream `id` if it is draining. Returns whether it was.
    pub(super) fn stop_draining(&mut self, id: u32) -> bool {
        let Some(position) = self.draining.iter().position(|stream| stream.id == id) else { return false };
        self.draining.remove(position);
        true
    }

    /// Returns when [`Self::send_delayed_reset`] is due.
    #[inline]
    pub fn next_delayed_reset(&self) -> Option<Instant> {
        self.draining.iter().filter_map(|stream| stream.resets_at).min()
    }

    /// Resets the answered stream that is due first.
    pub fn send_delayed_reset(&mut self) {
        if let Some(at) = self.next_delayed_reset()
            && let Some(position) = self.draining.iter().position(|stream| stream.resets_at == Some(at))
        {
            self.reset_draining(position);
        }
    }

    fn reset_draining(&mut self, position: usize) {
        let stream = self.draining.remove(position);
        self.reset(stream.id, Code::NoError);
    }
}
