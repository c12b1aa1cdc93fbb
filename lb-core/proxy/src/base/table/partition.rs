//! A partition of a stick table: entries indexed by key and ordered by expiry.

use super::Entry;
use hashbrown::HashTable;
use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Maximum number of entries examined per eviction, which bounds the delay to a request.
const MAX_EVICTION_TRIES: usize = 64;

/// Delay in microseconds before retrying to remove an entry that a `track-sc` rule was still using.
const TRACKED_RETRY_MICROS: u64 = 1_000_000;

#[derive(Debug, Default)]
pub(super) struct Partition {
    entries: HashTable<Arc<Entry>>,
    /// Min-heap of the entries by expiry time. Refreshing an entry does not update the heap, so an entry may
    /// expire later than the time recorded here.
    queue: BinaryHeap<QueueItem>,
}

/// An item of the expiry queue, ordered in reverse so that the heap yields the earliest first.
#[derive(Debug)]
struct QueueItem {
    due: u64,
    entry: Arc<Entry>,
}

impl Ord for QueueItem {
    fn cmp(&self, other: &Self) -> Ordering {
        other.due.cmp(&self.due)
    }
}

impl PartialOrd for QueueItem {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for QueueItem {
    fn eq(&self, other: &Self) -> bool {
        self.due == other.due
    }
}

impl Eq for QueueItem {}

impl Partition {
    #[inline]
    pub(super) fn find(&self, hash: u64, key: &[u8]) -> Option<Arc<Entry>> {
        self.entries.find(hash, |entry| entry.key[..] == *key).cloned()
    }

    /// Returns whether the oldest entry may have expired by `now`.
    #[inline]
    pub(super) fn has_due(&self, now: u64) -> bool {
        self.queue.peek().is_some_and(|item| item.due <= now)
    }

    /// Inserts an entry whose key is not present yet.
    pub(super) fn add(&mut self, entry: Arc<Entry>) {
        if self.queue.len() > 2 * self.entries.len() + MAX_EVICTION_TRIES {
            // Entries removed through the runtime API stay in the expiry queue. They now make up most of it,
            // so drop them.
            self.queue.retain(|item| !item.entry.removed.load(Relaxed));
        }
        self.queue.push(QueueItem { due: entry.expires_at.load(Relaxed), entry: Arc::clone(&entry) });
        self.entries.insert_unique(entry.hash, entry, |entry| entry.hash);
    }

    /// Removes an entry. Returns false if a `track-sc` rule is using it or it is already removed.
    pub(super) fn remove(&mut self, entry: &Arc<Entry>) -> bool {
        if entry.trackers() > 0 {
            return false;
        }
        match self.entries.find_entry(entry.hash, |other| Arc::ptr_eq(other, entry)) {
            Ok(found) => {
                found.remove();
                entry.removed.store(true, Relaxed);
                true
            }
            Err(_) => false,
        }
    }

    /// Removes up to `limit` entries that have expired by `now`, and returns their number.
    pub(super) fn expire(&mut self, now: u64, limit: usize) -> usize {
        let mut count = 0;
        for _ in 0..limit.saturating_mul(MAX_EVICTION_TRIES) {
            if count == limit || !self.has_due(now) {
                break;
            }
            let Some(QueueItem { entry, .. }) = self.queue.pop() else { break };
            let due = entry.expires_at.load(Relaxed);
            if due > now {
                self.queue.push(QueueItem { due, entry });
            } else if self.remove(&entry) {
                count += 1;
            } else if !entry.removed.load(Relaxed) {
                self.queue.push(QueueItem { due: now + TRACKED_RETRY_MICROS, entry });
            }
        }
        count
    }

    /// Evicts the entry with the earliest expiry. Returns it, or `None` if none can be evicted.
    ///
    /// A tracked entry is requeued at `new_entry_expiry`, so that it does not block those behind it.
    pub(super) fn drop_oldest(&mut self, new_entry_expiry: u64) -> Option<Arc<Entry>> {
        for tries in 1..=MAX_EVICTION_TRIES {
            let QueueItem { due: queued_due, entry } = self.queue.pop()?;
            let due = entry.expires_at.load(Relaxed);
            // An entry that was refreshed since it was queued is not the oldest. The last try evicts it regardless.
            if due > queued_due && tries < MAX_EVICTION_TRIES {
                self.queue.push(QueueItem { due, entry });
            } else if self.remove(&entry) {
                return Some(entry);
            } else if !entry.removed.load(Relaxed) {
                self.queue.push(QueueItem { due: due.max(new_entry_expiry), entry });
            }
        }
        None
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn entries(&self) -> Vec<Arc<Entry>> {
        self.entries.iter().cloned().collect()
    }
}
