//! Stick tables: per-key counters and server assignments (HAProxy manual 4.2, `stick-table`).
//!
//! Tables are shared by all threads. Each is partitioned by key hash, and every partition and entry
//! has its own lock, which is held only briefly.

pub(crate) mod all;
mod blocks;
mod cluster;
mod column;
mod journal;
mod key;
mod names;
mod partition;
mod rate;
mod renewal;
mod shard;
#[cfg(test)]
mod tests;
mod tracker;
mod transfer;
mod values;
pub mod wire;

pub use all::Tables;
pub(crate) use cluster::OpenConnections;
pub use cluster::{Absences, FullSync, MAX_OTHER_NODES as MOST_NODES};
pub use column::{Cell, Column, Data, Layout};
pub use key::Key;
pub(crate) use key::sample as key_sample;
pub use key::{of_sample, sample_type};
pub use key::{parse as parse_key, write as write_key};
pub use tracker::Hold;
pub use tracker::{Event, Tracked, Tracker};

use arc_swap::ArcSwapOption;
use cluster::{StampClock, Tombstones};
use foldhash::fast::RandomState;
use haproxy_cfg_parser::model::StickTable;
use journal::Journal;
use lb_wire::clock;
use lb_wire::process::shortage::{self, Memory};
use names::Names;
use parking_lot::{Mutex, MutexGuard};
use partition::Partition;
use shard::Shards;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize};
use tokio::sync::watch;

/// Number of separately locked partitions in a large stick table. Eviction picks the oldest entry of one
/// partition. A small table has a single partition, so it always evicts its oldest entry overall.
const PARTITIONS: usize = 32;
const MAX_SMALL_TABLE_SIZE: u64 = 4096;
/// Maximum number of expired entries that a lookup removes, which bounds the cost per request.
const MAX_EXPIRED_PER_LOOKUP: usize = 4;
/// The lifetime in a table without `expire`, in microseconds. It never ends an entry, but what is left of it tells other
/// nodes and processes the entry's age, and so the order of eviction.
const NOMINAL_LIFETIME: u64 = 365 * 24 * 3600 * 1_000_000;
/// The longest `expire`, in milliseconds.
const MAX_EXPIRE_MILLIS: u64 = i32::MAX as u64;

/// A stick table.
#[derive(Debug)]
pub struct Table {
    /// Settings from the `stick-table` directive. Their `cluster` is also set for a table that is shared by default.
    pub spec: StickTable,
    /// Layout of the data stored in each entry.
    pub layout: Layout,
    /// Whether `stick` rules record the selected server in this table's entries.
    stores_servers: bool,
    /// `expire` in microseconds, or else [`NOMINAL_LIFETIME`].
    lifetime: u64,
    /// The partitions. Their number is a power of two.
    partitions: Box<[Mutex<Partition>]>,
    /// Number of entries across all partitions.
    used: AtomicUsize,
    /// Whether a new key has been refused since the table was last found less than nine tenths full.
    has_refused: AtomicBool,
    hasher: RandomState,
    /// Interned server names that entries refer to.
    names: Names,
    /// Changes waiting to be replicated; `None` if the table is not replicated.
    journal: Option<Journal>,
    /// Sharding of the keys among peers.
    shards: Shards,
    /// The clock that orders overwrites in a cluster table.
    clock: Arc<StampClock>,
    /// The keys that were cleared from a cluster table.
    tombstones: Tombstones,
    /// The [`Timestamp`] from which the tracked entries of a cluster table need their next renewal.
    renew_at: AtomicU64,
    /// Creation sequence number, which increases with each new table.
    number: u64,
    /// Table that also receives this table's updates from peers (`write-to`).
    write_to: ArcSwapOption<Self>,
}

/// How the rest of the configuration uses a table.
#[derive(Default)]
struct Usage<'b> {
    /// Whether `stick` rules record the selected server in this table's entries.
    stores_servers: bool,
    /// Notifies the replication task of changes; `None` if the table is not replicated.
    notify: Option<&'b Arc<watch::Sender<()>>>,
    /// The `shards` setting of the table's `peers` section.
    shards: i32,
    /// The clock that orders overwrites in a cluster table.
    clock: Arc<StampClock>,
}

/// A stick table entry: a key and its stored data.
#[derive(Debug)]
pub struct Entry {
    /// The key, in the table's binary format.
    pub key: Key,
    /// Cached hash of the key.
    hash: u64,
    /// Expiry time in microseconds since process start. In a table without `expire`, it only orders the entries.
    expires_at: AtomicU64,
    /// Number of requests and connections that track the entry (`track-sc`). A tracked entry is never
    /// removed.
    trackers: AtomicU32,
    /// Whether the entry has been removed from the table.
    removed: AtomicBool,
    /// Whether the entry is queued in the journal for replication.
    is_journaled: AtomicBool,
    /// Whether the entry only records that its key was cleared from a cluster table.
    is_tombstone: bool,
    /// The stored values, as described by the table's `Layout`.
    words: Mutex<Box<[u32]>>,
}

impl Entry {
    /// Returns the number of requests and connections that track the entry (`track-sc`).
    pub fn trackers(&self) -> u32 {
        self.trackers.load(Relaxed)
    }

    /// Returns whether the entry has been removed from the table.
    pub fn is_removed(&self) -> bool {
        self.removed.load(Relaxed)
    }

    fn millis_left(&self, now: Timestamp) -> u64 {
        self.expires_at.load(Relaxed).saturating_sub(now.0).div_ceil(1000)
    }

    /// Returns a copy that belongs to no table and is never replicated.
    fn detached_copy(&self) -> Self {
        Self {
            key: self.key.clone(),
            hash: self.hash,
            expires_at: AtomicU64::new(self.expires_at.load(Relaxed)),
            trackers: AtomicU32::new(self.trackers()),
            removed: AtomicBool::new(true),
            // The journal skips an entry that appears to be queued already.
            is_journaled: AtomicBool::new(true),
            is_tombstone: false,
            words: Mutex::new(self.words().clone()),
        }
    }

    /// Runs `work` while the entry is locked, so that a test can imitate a preempted thread.
    pub fn while_locked<T>(&self, work: impl FnOnce() -> T) -> T {
        let _words = self.words();
        work()
    }

    fn words(&self) -> MutexGuard<'_, Box<[u32]>> {
        self.words.lock()
    }
}

/// A table timestamp, in microseconds since process start.
#[derive(Clone, Copy, Debug)]
struct Timestamp(u64);

impl Timestamp {
    #[inline]
    fn now() -> Self {
        Self(clock::micros_at(clock::now()))
    }

    /// Returns the time as wrapping milliseconds, as used by rate counters.
    #[inline]
    fn millis(self) -> u32 {
        (self.0 / 1000) as u32
    }
}

impl Table {
    /// Returns the stick table to use after a reload. Reuses the previous table, `previous`, if `spec` and
    /// `usage` are unchanged. Otherwise creates a new table and copies the compatible data from `previous`.
    fn reuse_or_migrate(spec: &StickTable, usage: &Usage<'_>, previous: Option<&Arc<Self>>) -> Arc<Self> {
        let &Usage { stores_servers, notify, shards, ref clock } = usage;
        let shards = Shards::new(spec, shards);
        let is_unchanged = |old: &&Arc<Self>| {
            old.stores_servers == stores_servers
                && old.shards == shards
                && old.journal.is_some() == notify.is_some()
                && StickTable { place: spec.place.clone(), ..old.spec.clone() } == *spec
        };
        if let Some(old) = previous.filter(is_unchanged) {
            return Arc::clone(old);
        }

        let mut table = Self::new(spec.clone(), stores_servers);
        table.shards = shards;
        table.clock = Arc::clone(clock);
        table.journal = notify.map(|notify| Journal::new(notify, spec.size));

        let has_same_key = |old: &&Arc<Self>| old.spec.key == spec.key && old.spec.length == spec.length;
        if let Some(previous) = previous.filter(has_same_key) {
            table.copy_entries_from(previous);
        }
        Arc::new(table)
    }

    /// Creates an empty table.
    fn new(spec: StickTable, stores_servers: bool) -> Self {
        let partitions = if spec.size > MAX_SMALL_TABLE_SIZE { PARTITIONS } else { 1 };
        Self {
            layout: Layout::new(&spec.store, stores_servers, spec.cluster),
            lifetime: spec
                .expire
                .map_or(NOMINAL_LIFETIME, |expire| u64::try_from(expire.as_micros()).unwrap_or(u64::MAX)),
            spec,
            stores_servers,
            partitions: (0..partitions).map(|_| Mutex::default()).collect(),
            used: AtomicUsize::new(0),
            hasher: RandomState::default(),
            names: Names::default(),
            journal: None,
            renew_at: AtomicU64::new(0),
            shards: Shards::default(),
            clock: Arc::default(),
            tombstones: Tombstones::default(),
            number: cluster::next_table_number(),
            write_to: ArcSwapOption::empty(),
            has_refused: AtomicBool::new(false),
        }
    }

    /// Makes `other` also receive this table's updates from peers (`write-to`).
    fn set_write_to(&self, other: Arc<Self>) {
        self.write_to.store(Some(other));
    }

    /// Copies the entries of `other`, which must have the same key type. Skips `conn_cur`: connections that
    /// are already open will decrement it in `other` when they close, not in this table.
    fn copy_entries_from(&self, other: &Self) {
        if self.spec.cluster && other.spec.cluster {
            for message in other.export_shared() {
                self.import_shared(&message);
            }
            return;
        }

        let now = Timestamp::now();
        other.each(|entry| {
            // The entry keeps its remaining lifetime, unless the new `expire` is shorter.
            let ttl_millis = other.left(entry).unwrap_or_else(|| other.ttl_millis(entry, now));
            let expires_at = self.received_expiry(now, ttl_millis).min(self.expires_at(now));
            let Some(new) = self.find_or_add_until(&entry.key, now, false, expires_at) else { return };

            let mut words = new.words();
            let old_words = entry.words();
            for column in self.layout.columns().filter(|column| column.data != Data::ConnCur) {
                let is_compatible =
                    |other: &&Column| other.data == column.data && other.period == column.period;
                let Some(from) = other.layout.columns().find(is_compatible) else { continue };
                for index in 0..column.count.min(from.count) {
                    let Some((to, from)) = column.cell(index).zip(from.cell(index)) else { continue };
                    to.copy(&mut words, from, &old_words);
                    if column.data == Data::ServerKey {
                        // Each table has its own IDs for server names.
                        let name = other.names.get(from.read(&old_words, 0));
                        to.set(&mut words, 0, name.map_or(0, |name| self.names.intern(&name)));
                    }
                }
            }
        });
    }

    /// Returns an entry's 1-based shard, or 0 if the table is not sharded.
    pub fn shard(&self, entry: &Entry) -> i32 {
        self.shards.of(self.spec.key, &entry.key)
    }

    /// Removes expired entries and returns the number that remain.
    pub fn used(&self) -> usize {
        let now = Timestamp::now();
        if self.spec.expire.is_some() {
            for partition in &self.partitions {
                let expired = partition.lock().expire(now.0, usize::MAX);
                self.used.fetch_sub(expired, Relaxed);
            }
        }
        self.used.load(Relaxed)
    }

    /// Returns whether a `nopurge` table has refused a key, and is still over nine tenths full.
    pub fn is_overflowing(&self) -> bool {
        if !self.spec.nopurge || !self.has_refused.load(Relaxed) {
            return false;
        }
        let is_full = self.used() as u64 >= self.spec.size - self.spec.size / 10;
        self.has_refused.store(is_full, Relaxed);
        is_full
    }

    /// Returns the partition index for a key hash.
    fn partition_index(&self, hash: u64) -> usize {
        (hash >> 32) as usize & (self.partitions.len() - 1)
    }

    /// Returns the expiry time of an entry that is used at `now`.
    fn expires_at(&self, now: Timestamp) -> u64 {
        now.0.saturating_add(self.lifetime)
    }

    /// Returns the entry for a key, unless it is missing or expired.
    pub fn find(&self, key: &[u8]) -> Option<Arc<Entry>> {
        self.find_at(key, Timestamp::now())
    }

    #[inline]
    fn find_at(&self, key: &[u8], now: Timestamp) -> Option<Arc<Entry>> {
        let hash = self.hasher.hash_one(key);
        let entry = self.partitions.get(self.partition_index(hash))?.lock().find(hash, key)?;
        (!self.is_expired(&entry, now)).then_some(entry)
    }

    /// Returns whether the entry has expired, even if it has not been removed yet.
    fn is_expired(&self, entry: &Entry, now: Timestamp) -> bool {
        self.spec.expire.is_some() && entry.expires_at.load(Relaxed) <= now.0 && entry.trackers() == 0
    }

    /// Returns the entry for a key, creating it if needed. Returns `None` if the table is full and
    /// nothing can be evicted.
    pub fn enter(&self, key: &[u8]) -> Option<Arc<Entry>> {
        self.find_or_add(key, Timestamp::now(), false)
    }

    /// Returns the entry for a key, creating it if needed. If `tracked` is true, also marks the entry as in
    /// use while the lock is still held, so that no other thread can evict it first.
    #[inline]
    fn find_or_add(&self, key: &[u8], now: Timestamp, tracked: bool) -> Option<Arc<Entry>> {
        self.find_or_add_until(key, now, tracked, self.expires_at(now))
    }

    /// Returns the expiry time of an entry that has `ttl_millis` left on another node. 0 stands for a whole lifetime,
    /// because that node is still tracking the entry.
    fn received_expiry(&self, now: Timestamp, ttl_millis: u64) -> u64 {
        let is_nominal = ttl_millis > MAX_EXPIRE_MILLIS;
        if ttl_millis == 0 || is_nominal != self.spec.expire.is_none() {
            return self.expires_at(now);
        }
        now.0.saturating_add(ttl_millis.saturating_mul(1000))
    }

    /// Works like [`Self::find_or_add`], but a new entry expires at `expires_at`.
    fn find_or_add_until(
        &self,
        key: &[u8],
        now: Timestamp,
        tracked: bool,
        expires_at: u64,
    ) -> Option<Arc<Entry>> {
        let acquire = |entry: Arc<Entry>| {
            if tracked {
                entry.trackers.fetch_add(1, Relaxed);
            }
            entry
        };
        let hash = self.hasher.hash_one(key);
        let index = self.partition_index(hash);
        {
            let mut partition = self.partitions.get(index)?.lock();
            if self.spec.expire.is_some() && partition.has_due(now.0) {
                let expired = partition.expire(now.0, MAX_EXPIRED_PER_LOOKUP);
                self.used.fetch_sub(expired, Relaxed);
            }
            if let Some(entry) = partition.find(hash, key) {
                if !self.is_expired(&entry, now) {
                    return Some(acquire(entry));
                }
                if partition.remove(&entry) {
                    self.used.fetch_sub(1, Relaxed);
                }
            }
        }

        if !self.make_room(index, now) {
            if !tracked || self.spec.nopurge || shortage::memory() == Memory::Critical {
                self.has_refused.store(true, Relaxed);
                return None;
            }
            // The oldest entries are all in use. Exceed the size, so that this client does not escape its limits. The
            // number of open sessions bounds the excess, and later insertions evict it.
            self.used.fetch_add(1, Relaxed);
        }

        let entry = self.new_entry(key, hash, expires_at);
        let mut partition = self.partitions.get(index)?.lock();
        match partition.find(hash, key) {
            // Another thread inserted the key first.
            Some(entry) => {
                self.used.fetch_sub(1, Relaxed);
                Some(acquire(entry))
            }
            None => {
                partition.add(Arc::clone(&entry));
                Some(acquire(entry))
            }
        }
    }

    #[inline]
    fn new_entry(&self, key: &[u8], hash: u64, expires_at: u64) -> Arc<Entry> {
        let mut entry = self.blank_entry(key, hash, expires_at);
        self.inherit_clear(&mut entry);
        Arc::new(entry)
    }

    #[inline]
    fn blank_entry(&self, key: &[u8], hash: u64, expires_at: u64) -> Entry {
        Entry {
            key: Key::from_slice(key),
            hash,
            expires_at: AtomicU64::new(expires_at),
            trackers: AtomicU32::new(0),
            removed: AtomicBool::new(false),
            is_journaled: AtomicBool::new(false),
            is_tombstone: false,
            words: Mutex::new(vec![0; self.layout.words].into()),
        }
    }

    /// Reserves capacity for a new entry, evicting the oldest one if the table is full. Returns whether it succeeded.
    fn make_room(&self, first_partition: usize, now: Timestamp) -> bool {
        let mut size = usize::try_from(self.spec.size).unwrap_or(usize::MAX);
        // Close to the memory limit, the table counts as full.
        if shortage::memory() == Memory::Critical {
            size = size.min(self.used.load(Relaxed).max(1));
        }

        let reserve = |used: usize| (used < size).then_some(used + 1);
        while self.used.fetch_update(Relaxed, Relaxed, reserve).is_err() {
            if !self.evict_one(first_partition, now) {
                return false;
            }
            self.used.fetch_sub(1, Relaxed);
        }
        true
    }

    /// Removes one entry, trying each partition from the index `first_partition` on. Returns whether it found one.
    fn evict_one(&self, first_partition: usize, now: Timestamp) -> bool {
        let count = self.partitions.len();
        for step in 0..count {
            let mut partition = self.partitions[(first_partition + step) % count].lock();
            let removed = if !self.spec.nopurge {
                partition.drop_oldest(self.expires_at(now)).is_some()
            } else if self.spec.expire.is_some() {
                partition.expire(now.0, 1) > 0
            } else {
                false
            };
            if removed {
                return true;
            }
        }
        false
    }

    /// Marks an entry as used: resets its expiry and queues it for replication.
    pub fn touch(&self, entry: &Arc<Entry>) {
        self.touch_at(entry, Timestamp::now());
    }

    #[inline]
    fn touch_at(&self, entry: &Arc<Entry>, now: Timestamp) {
        entry.expires_at.store(self.expires_at(now), Relaxed);
        if let Some(journal) = &self.journal {
            journal.record(entry);
        }
    }

    /// Returns an entry's remaining lifetime in milliseconds, or `None` if the table has no
    /// `expire`.
    pub fn left(&self, entry: &Entry) -> Option<u64> {
        self.spec.expire?;
        Some(entry.millis_left(Timestamp::now()))
    }

    /// Returns the remaining lifetime that is sent with a copy of an entry. 0 stands for a whole lifetime, which a
    /// tracked entry gets when its last session ends.
    fn ttl_millis(&self, entry: &Entry, now: Timestamp) -> u64 {
        if entry.trackers() == 0 { entry.millis_left(now).max(1) } else { 0 }
    }

    /// Returns the unexpired entries of a partition, or `None` if the index is out of range.
    pub fn partition_entries(&self, index: usize) -> Option<Vec<Arc<Entry>>> {
        let now = Timestamp::now();
        let mut entries = self.partitions.get(index)?.lock().entries();
        entries.retain(|entry| !self.is_expired(entry, now));
        Some(entries)
    }

    /// Visits every entry. Snapshots one partition at a time, so the callback never blocks traffic
    /// on a partition lock.
    pub fn each(&self, mut visit: impl FnMut(&Arc<Entry>)) {
        for index in 0..self.partitions.len() {
            for entry in &self.partition_entries(index).unwrap_or_default() {
                visit(entry);
            }
        }
    }

    /// Removes an entry, from all nodes if the table is shared across the cluster. Returns false and keeps the entry if
    /// a session is tracking it.
    pub fn clear(&self, entry: &Arc<Entry>) -> bool {
        if self.spec.cluster { self.clear_everywhere(&entry.key) } else { self.remove(entry) }
    }

    /// Removes an entry from this node, unless a session is tracking it.
    fn remove(&self, entry: &Arc<Entry>) -> bool {
        let Some(partition) = self.partitions.get(self.partition_index(entry.hash)) else { return false };
        let removed = partition.lock().remove(entry);
        if removed {
            self.used.fetch_sub(1, Relaxed);
        }
        removed
    }
}
