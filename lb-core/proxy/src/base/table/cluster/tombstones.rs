//! Clears keys on all nodes.
//!
//! A cleared key leaves a *tombstone*: an entry without values that records the stamp of the clear. A node that has
//! missed the clear then cannot bring the key back. Tombstones are kept apart from the entries, so lookups never see
//! them, and they take no entry's place. They expire like entries.

use super::{Absences, Stamp};
use crate::base::table::partition::Partition;
use crate::base::table::{Data, Entry, Table, Timestamp};
use parking_lot::Mutex;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;

/// Maximum number of expired tombstones that a new one removes.
const MAX_EXPIRED_PER_CLEAR: usize = 4;

/// The tombstones of a table, partitioned like its entries. Empty until the first clear.
#[derive(Debug, Default)]
pub(in crate::base::table) struct Tombstones {
    partitions: OnceLock<Box<[Mutex<Partition>]>>,
    pub(super) absences: Absences,
}

impl Table {
    /// Removes a key from a cluster table on all nodes, even if its entry has yet to arrive here. Returns false and
    /// keeps the entry if a session is known to track it.
    pub fn clear_everywhere(&self, key: &[u8]) -> bool {
        let mut newest = self.cleared_at(key);
        if let Some(entry) = self.find(key) {
            let has_connections = self.read(&entry, Data::ConnCur, 0).is_some_and(|open| open > 0);
            if has_connections || entry.trackers() > 0 {
                return false;
            }
            newest = newest.max(self.layout.newest_stamp(&entry.words()));
        }

        let expires_at = self.expires_at(Timestamp::now());
        if let Some(tombstone) = self.merge_tombstone(key, self.clock.after(newest), expires_at) {
            self.queue_for_cluster(&tombstone);
        }
        true
    }

    /// Stamps the entry's key as written, so that an older clear that has yet to arrive here does not remove it.
    pub fn stamp_key(&self, entry: &Entry) {
        if self.spec.cluster {
            self.layout.mark_key_set(&mut entry.words(), self.clock.now());
        }
    }

    /// Applies the clear of `key` at `stamp`, and returns its tombstone.
    pub(super) fn merge_tombstone(&self, key: &[u8], stamp: Stamp, expires_at: u64) -> Option<Arc<Entry>> {
        let tombstone = self.find_or_add_tombstone(key, expires_at)?;
        if self.layout.apply_clear(&mut tombstone.words(), stamp) {
            tombstone.expires_at.fetch_max(expires_at, Relaxed);
        }

        if let Some(entry) = self.find(key) {
            let mut words = entry.words();
            let is_cleared = self.layout.apply_clear(&mut words, stamp);
            let has_newer_write =
                self.layout.newest_stamp(&words) > stamp || self.layout.has_counts_after(&words, stamp);
            drop(words);
            // An entry that is written later or still tracked stays, so the nodes that have removed it need it again.
            if is_cleared && (has_newer_write || !self.remove(&entry)) {
                self.queue_for_cluster(&entry);
            }
        }
        Some(tombstone)
    }

    fn find_or_add_tombstone(&self, key: &[u8], expires_at: u64) -> Option<Arc<Entry>> {
        let count = self.partitions.len();
        let partitions =
            self.tombstones.partitions.get_or_init(|| (0..count).map(|_| Mutex::default()).collect());
        let hash = self.hasher.hash_one(key);
        let mut partition = partitions.get(self.partition_index(hash))?.lock();
        if self.spec.expire.is_some() {
            partition.expire(Timestamp::now().0, MAX_EXPIRED_PER_CLEAR);
        }
        if let Some(tombstone) = partition.find(hash, key) {
            return Some(tombstone);
        }

        // Twice the average, so that clearing a full table drops no tombstone even from the fullest partition.
        if partition.len() as u64 >= self.spec.size.div_ceil(count as u64).saturating_mul(2)
            && let Some(dropped) = partition.drop_oldest(expires_at)
        {
            self.tombstones.absences.record_dropped_tombstone(self.layout.cleared_at(&dropped.words()).0);
        }
        let tombstone = Arc::new(Entry { is_tombstone: true, ..self.blank_entry(key, hash, expires_at) });
        partition.add(Arc::clone(&tombstone));
        Some(tombstone)
    }

    pub(super) fn find_tombstone(&self, key: &[u8]) -> Option<Arc<Entry>> {
        let partitions = self.tombstones.partitions.get()?;
        let hash = self.hasher.hash_one(key);
        let tombstone = partitions.get(self.partition_index(hash))?.lock().find(hash, key)?;
        (!self.is_expired(&tombstone, Timestamp::now())).then_some(tombstone)
    }

    /// Clears `key` again if the copy from the node `sender`, which has `ttl_millis` left, may have outlived a dropped
    /// tombstone. Returns whether it did.
    pub(super) fn clear_stale_copy(&self, sender: u64, key: &[u8], ttl_millis: u64) -> bool {
        // A tracked entry, which is sent without its lifetime, is in use now.
        if self.tombstones.partitions.get().is_none() || ttl_millis == 0 {
            return false;
        }
        let age = self.lifetime.saturating_sub(ttl_millis.saturating_mul(1000));
        let used_at = self.clock.now().0.saturating_sub(age);
        let Some(stamp) = self.tombstones.absences.assumed_deletion(sender, used_at) else { return false };
        if self.find(key).is_some() {
            return false;
        }

        if let Some(tombstone) = self.merge_tombstone(key, Stamp(stamp), self.expires_at(Timestamp::now())) {
            self.queue_for_cluster(&tombstone);
        }
        true
    }

    /// Returns the stamp of the key's last clear, or 0.
    fn cleared_at(&self, key: &[u8]) -> Stamp {
        self.find_tombstone(key)
            .map_or_else(Stamp::default, |tombstone| self.layout.cleared_at(&tombstone.words()))
    }

    /// Records in a new entry that it follows the last clear of its key.
    #[inline]
    pub(in crate::base::table) fn inherit_clear(&self, entry: &mut Entry) {
        if self.tombstones.partitions.get().is_some() {
            let stamp = self.cleared_at(&entry.key);
            self.layout.apply_clear(entry.words.get_mut(), stamp);
        }
    }

    /// Returns the unexpired entries and tombstones of a partition, or `None` if the index is out of range.
    pub(super) fn entries_and_tombstones(&self, index: usize) -> Option<Vec<Arc<Entry>>> {
        let mut entries = self.partition_entries(index)?;
        if let Some(partition) = self.tombstones.partitions.get().and_then(|partitions| partitions.get(index))
        {
            let now = Timestamp::now();
            let tombstones = partition.lock().entries();
            entries.extend(tombstones.into_iter().filter(|tombstone| !self.is_expired(tombstone, now)));
        }
        Some(entries)
    }
}
