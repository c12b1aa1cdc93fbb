//! Takes a request body back from a failed server, to send it again or to discard its rest.

use super::Pump;
use lb_wire::http::h1::Body;
use lb_wire::net::Buffer;

/// A copy of a request body, kept so that a retry can resend it.
#[derive(Debug)]
pub(super) struct ReplayBuffer {
    pub(super) bytes: Vec<u8>,
    pub(super) max_len: usize,
}

impl ReplayBuffer {
    /// Appends `bytes` to `copy`, or discards the copy if it would exceed its limit.
    pub(super) fn append_or_discard(copy: &mut Option<Self>, bytes: &[u8]) {
        let Some(buffer) = copy else { return };
        if buffer.bytes.len() + bytes.len() <= buffer.max_len {
            buffer.bytes.extend_from_slice(bytes);
        } else {
            *copy = None;
        }
    }
}

impl Pump {
    /// Starts keeping a copy of up to `max_len` bytes of the request body, so that a retry can resend it.
    /// `read` is the part that is already buffered.
    pub(crate) fn with_copy(mut self, read: &[u8], max_len: usize) -> Self {
        self.copy = (read.len() <= max_len).then(|| ReplayBuffer { bytes: read.to_vec(), max_len });
        self
    }

    /// Puts the body bytes consumed so far back into `buffer`, for a retry. Returns `false` if no copy of
    /// them was kept or they do not fit.
    pub(crate) fn rewind(&mut self, buffer: &mut Buffer) -> bool {
        if let Some(filters) = &mut self.filters {
            return filters.rewind();
        }

        let copy: &[u8] = match &self.copy {
            Some(copy) => &copy.bytes,
            None => &[],
        };
        let Some(consumed) = copy.get(..self.taken as usize) else { return false };
        let undecoded = buffer.slice(self.payload_len..buffer.len());
        let capacity =
            self.saved_buffer.as_ref().map_or(buffer.capacity(), |(regular, _)| regular.capacity());
        if consumed.len() + undecoded.len() > capacity {
            return false;
        }

        let restored = [consumed, undecoded].concat();
        self.payload_len = 0;
        self.restore_buffer(buffer);
        buffer.clear();
        buffer.fill(&restored);
        true
    }

    /// Drops the payload that has not been written. Returns the decoder for what follows in `buffer`, unless filters
    /// have their own.
    pub(crate) fn abandon(&mut self, buffer: &mut Buffer) -> Option<Body> {
        if self.filters.is_some() {
            return None;
        }
        buffer.consume(self.payload_len);
        self.payload_len = 0;
        self.restore_buffer(buffer);
        Some(self.body)
    }

    #[cold]
    pub(super) fn append_to_copy(&mut self, read: &[u8]) {
        ReplayBuffer::append_or_discard(&mut self.copy, read);
    }
}
