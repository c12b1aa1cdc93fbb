//! Byte buffer that stores the headers of an HTTP message. Its unused part stays initialised, so the buffer
//! can be reused for the next message without zeroing it.

use std::ops::Range;

/// Append-only byte storage that is cleared as a whole.
#[derive(Clone, Debug, Default)]
pub(super) struct Arena {
    /// Initialised storage. Bytes after `end` are unspecified.
    bytes: Vec<u8>,
    end: usize,
}

impl Arena {
    /// Returns the number of stored bytes.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.end
    }

    /// Shortens the arena to `length` bytes, keeping the allocation.
    #[inline]
    pub(super) fn truncate(&mut self, length: usize) {
        self.end = self.end.min(length);
    }

    /// Frees the spare capacity.
    pub(super) fn shrink_to_fit(&mut self) {
        self.bytes = self.get(0..self.end).to_vec();
    }

    #[inline]
    pub(super) fn get(&self, range: Range<usize>) -> &[u8] {
        self.bytes.get(range).unwrap_or_default()
    }

    /// Returns the buffer from offset `start` onwards. This includes the spare capacity, whose contents are
    /// unspecified.
    #[inline]
    pub(super) fn starting_at(&self, start: usize) -> &[u8] {
        self.bytes.get(start..).unwrap_or_default()
    }

    #[inline]
    pub(super) fn get_mut(&mut self, range: Range<usize>) -> &mut [u8] {
        self.bytes.get_mut(range).unwrap_or_default()
    }

    /// Returns at least `length` bytes of spare capacity. Commit written bytes with
    /// [`Self::advance`].
    #[inline]
    fn spare(&mut self, length: usize) -> &mut [u8] {
        if self.bytes.len() - self.end < length {
            self.grow(length);
        }
        &mut self.bytes[self.end..]
    }

    /// Returns a writable window of `LENGTH` bytes at offset `start`, growing the storage if necessary. The
    /// window may overlap bytes that are already stored. Call [`Self::advance`] to keep newly written
    /// bytes.
    #[inline]
    pub(super) fn window_at<const LENGTH: usize>(&mut self, start: usize) -> Option<&mut [u8; LENGTH]> {
        if self.bytes.len() < start + LENGTH {
            self.grow(start + LENGTH - self.end);
        }
        self.bytes.get_mut(start..)?.first_chunk_mut()
    }

    #[cold]
    fn grow(&mut self, length: usize) {
        self.bytes.resize((self.end + length).next_power_of_two(), 0);
    }

    #[inline]
    pub(super) fn advance(&mut self, length: usize) {
        self.end += length;
    }

    #[inline]
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.spare(bytes.len())[..bytes.len()].copy_from_slice(bytes);
        self.end += bytes.len();
    }

    /// Appends a copy of a range of the stored bytes.
    pub(super) fn extend_from_within(&mut self, range: Range<usize>) {
        let length = range.len();
        self.spare(length);
        self.bytes.copy_within(range, self.end);
        self.end += length;
    }

    /// Lets `write` append bytes through the underlying vector.
    pub(super) fn write<T>(&mut self, write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        self.bytes.truncate(self.end);
        let result = write(&mut self.bytes);
        self.end = self.bytes.len();
        result
    }
}
