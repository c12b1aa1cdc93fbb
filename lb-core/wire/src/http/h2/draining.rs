//! Streams whose response is complete while their request body is still arriving (RFC 9113 section 8.1).
//!
//! Some clients, such as curl 7.88, drop a response if RST_STREAM arrives with it. The rest of the body is therefore
//! discarded on arrival, and only a stream that cannot finish within its window is reset, after a delay.

use super::connection::Connection;
use super::frame::Code;
use crate::clock;
use std::time::{Duration, Instant};

/// Maximum number of draining streams. Older ones are reset.
pub(super) const MAX_DRAINING: usize = 32;

/// Time that a client gets to read its response before the stream is reset.
const RESET_DELAY: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct Draining {
    id: u32,
    resets_at: Option<Instant>,
}

impl Connection {
    /// Discards the rest of the request body of the answered stream `id`.
    pub(super) fn start_draining(&mut self, id: u32, can_finish: bool) {
        self.draining.push(Draining { id, resets_at: (!can_finish).then(|| clock::now() + RESET_DELAY) });
        if self.draining.len() > MAX_DRAINING {
            self.reset_draining(0);
        }
    }

    pub(super) fn is_draining(&self, id: u32) -> bool {
        self.draining.iter().any(|stream| stream.id == id)
    }

    /// Forgets the stream `id` if it is draining. Returns whether it was.
    pub(super) fn stop_draining(&mut self, id: u32) -> bool {
        let position = self.draining.iter().position(|stream| stream.id == id);
        position.map(|position| self.draining.remove(position)).is_some()
    }

    /// Returns when [`Self::send_delayed_reset`] is due.
    #[doc(hidden)]
    #[inline]
    pub fn next_delayed_reset(&self) -> Option<Instant> {
        self.draining.iter().find_map(|stream| stream.resets_at)
    }

    /// Resets the oldest answered stream whose request body cannot finish.
    #[doc(hidden)]
    pub fn send_delayed_reset(&mut self) {
        if let Some(position) = self.draining.iter().position(|stream| stream.resets_at.is_some()) {
            self.reset_draining(position);
        }
    }

    fn reset_draining(&mut self, position: usize) {
        let stream = self.draining.remove(position);
        self.reset(stream.id, Code::NoError);
    }
}
