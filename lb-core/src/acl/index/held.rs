//! Buckets of entries that share a key in an index.

use smallvec::SmallVec;

/// Entry IDs and values, sorted by ID.
#[derive(Clone, Debug)]
pub(super) struct Held<T>(SmallVec<[(u64, T); 1]>);

impl<T> Default for Held<T> {
    fn default() -> Self {
        Self(SmallVec::new())
    }
}

impl<T> Held<T> {
    /// Inserts an entry or updates its value.
    pub(super) fn put(&mut self, at: u64, value: T) {
        match self.place(at) {
            Ok(place) => self.0[place].1 = value,
            Err(place) => self.0.insert(place, (at, value)),
        }
    }

    pub(super) fn remove(&mut self, at: u64) {
        if let Ok(place) = self.place(at) {
            self.0.remove(place);
        }
    }

    pub(super) fn has(&self, at: u64) -> bool {
        self.place(at).is_ok()
    }

    fn place(&self, at: u64) -> Result<usize, usize> {
        self.0.binary_search_by_key(&at, |(at, _)| *at)
    }

    /// Returns the entry with the lowest ID, which takes precedence among duplicates.
    #[inline]
    pub(super) fn first(&self) -> Option<(u64, &T)> {
        self.0.first().map(|(at, value)| (*at, value))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &T)> {
        self.0.iter().map(|(at, value)| (*at, value))
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
