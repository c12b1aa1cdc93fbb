//! Bounds the memory of a report's tables, whose keys come from the log and so from clients.

use std::collections::{BTreeMap, HashMap};

/// Approximate size of a count in a tree, in bytes.
pub(super) const COUNT_SIZE: usize = 32;
/// Approximate size of a row in a hash table, apart from its name.
const ROW_SIZE: usize = 128;

pub(super) struct Budget {
    /// Remaining bytes.
    remaining: usize,
    /// Number of lines for which there was no room.
    pub(super) skipped: u64,
}

impl Budget {
    pub(super) fn new(size: usize) -> Self {
        Self { remaining: size, skipped: 0 }
    }

    /// Reserves `size` bytes for a line, or counts the line as skipped and returns false.
    pub(super) fn reserve(&mut self, size: usize) -> bool {
        let fits = size <= self.remaining;
        if fits {
            self.remaining -= size;
        } else {
            self.skipped += 1;
        }
        fits
    }

    /// Counts an occurrence of `value`, unless it is new and there is no room.
    pub(super) fn count_if_room(&mut self, counts: &mut BTreeMap<i64, u64>, value: i64) {
        if let Some(count) = counts.get_mut(&value) {
            *count += 1;
        } else if self.reserve(COUNT_SIZE) {
            counts.insert(value, 1);
        }
    }

    /// Calls `update` with the row for `name`, unless it is new and there is no room.
    pub(super) fn update_row<T: Default, R>(
        &mut self,
        table: &mut HashMap<Vec<u8>, T>,
        name: &[u8],
        update: impl FnOnce(&mut T) -> R,
    ) -> Option<R> {
        if let Some(row) = table.get_mut(name) {
            return Some(update(row));
        }
        if !self.reserve(ROW_SIZE + name.len()) {
            return None;
        }
        Some(update(table.entry(name.to_vec()).or_default()))
    }
}
