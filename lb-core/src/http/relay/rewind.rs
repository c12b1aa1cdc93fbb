//! Rewinding a request body so that a retry can send it again from the start.

use super::Pump;
use crate::net::Buffer;

impl Pump {
    /// Starts keeping a copy of the input, beginning with the already buffered `read`, up to `max_len`
    /// bytes.
    pub fn with_copy(mut self, read: &[u8], max_len: usize) -> Self {
        self.copy = Some((read.to_vec(), max_len));
        self
    }

    /// Restores all consumed bytes to `buffer`. Returns `false` if they were not copied or do not
    /// fit.
    pub fn rewind(&mut self, buffer: &mut Buffer) -> bool {
        let (taken, rest) = (self.taken as usize, buffer.len() - self.data);
        let room = self.saved_buffer.as_ref().map_or(buffer.capacity(), Buffer::capacity);
        let copy = self.copy.as_ref().map_or(&[][..], |(read, _)| read);
        let Some(read) = copy.get(..taken).filter(|read| read.len() + rest <= room) else { return false };
        let whole = [read, buffer.slice(self.data..buffer.len())].concat();
        self.data = 0;
        self.restore_buffer(buffer);
        buffer.clear();
        buffer.fill(&whole);
        true
    }

    /// Appends `read` to the copy, or drops the copy if that would exceed its limit.
    #[cold]
    pub(super) fn append_to_copy(&mut self, read: &[u8]) {
        self.copy = self.copy.take().filter(|(kept, max_len)| kept.len() + read.len() <= *max_len);
        if let Some((kept, _)) = &mut self.copy {
            kept.extend_from_slice(read);
        }
    }
}
