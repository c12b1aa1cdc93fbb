//! The bounded map of stamped records, in which the newest wins. No I/O.

use lb_proxy::change::written::State;
use lb_proxy::model::written::Key;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Bound;

/// Maximum size of all records, in bytes.
pub(super) const MAX_TOTAL_SIZE: usize = 256 << 20;
/// Maximum size of one record, in bytes.
pub(super) const MAX_RECORD_SIZE: usize = 256 << 10;
/// Bytes that count for each record besides its encoding.
const RECORD_OVERHEAD: usize = 160;
/// Number of tombstones above which the older half is dropped.
const MAX_TOMBSTONES: usize = 100_000;

/// The order of the writes to one key. The fields are compared in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Version {
    /// Microseconds on the clock that stamps the overwrites in stick tables.
    pub(super) stamp: u64,
    /// The last entry of the Raft log that this value supersedes or includes.
    pub(super) log_index: u64,
    /// The ID of the writer's process.
    pub(super) origin: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) version: Version,
    pub(super) state: State,
    /// Whether a rule or script has created the key. No file or stored command then brings it back after a deletion.
    pub(super) is_created: bool,
}

/// The effect of a record on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Status {
    InForce,
    /// This node lacks the record's list or server, which a stored command or a reload may still add.
    Pending,
    /// This node's files have overridden the record. It is kept so that no peer brings it back.
    Ended,
    /// The record arrived while this node's files differed from the sender's. It ends at the next load, unless that
    /// installs a version which this node had missed.
    Withheld,
}

#[derive(Debug)]
struct Slot {
    record: Record,
    status: Status,
    size: usize,
}

impl Slot {
    /// Returns whether the record only keeps older copies from returning.
    fn is_tombstone(&self) -> bool {
        self.status == Status::Ended || (self.record.is_created && self.record.state == State::Absent)
    }
}

/// A record does not fit into the map.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Full;

#[derive(Debug, Default)]
pub(super) struct RecordMap {
    slots: BTreeMap<Key, Slot>,
    size: usize,
    tombstones: usize,
}

impl RecordMap {
    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(super) fn get(&self, key: &Key) -> Option<(&Record, Status)> {
        self.slots.get(key).map(|slot| (&slot.record, slot.status))
    }

    /// Iterates over the records in the order of their keys, from `start` on.
    pub(super) fn iter_from(&self, start: Bound<&Key>) -> impl Iterator<Item = (&Key, &Record, Status)> {
        self.slots.range((start, Bound::Unbounded)).map(|(key, slot)| (key, &slot.record, slot.status))
    }

    /// Stores a record in place of any other for its key. If it does not fit, the other one is removed all the same.
    pub(super) fn put(&mut self, key: Key, record: Record, status: Status) -> Result<(), Full> {
        if let Some(old) = self.slots.remove(&key) {
            self.size -= old.size;
            self.tombstones -= usize::from(old.is_tombstone());
        }

        let encoded_size = postcard::experimental::serialized_size(&(&key, &record)).map_err(|_| Full)?;
        let slot = Slot { record, status, size: encoded_size + RECORD_OVERHEAD };
        if encoded_size > MAX_RECORD_SIZE || self.size + slot.size > MAX_TOTAL_SIZE {
            return Err(Full);
        }
        self.size += slot.size;
        self.tombstones += usize::from(slot.is_tombstone());
        self.slots.insert(key, slot);
        Ok(())
    }

    pub(super) fn set_status(&mut self, key: &Key, status: Status) {
        let Some(slot) = self.slots.get_mut(key) else { return };
        self.tombstones -= usize::from(slot.is_tombstone());
        slot.status = status;
        self.tombstones += usize::from(slot.is_tombstone());
    }

    /// Drops the older half of the tombstones if there are too many, and returns the newest dropped stamp.
    pub(super) fn trim(&mut self) -> Option<u64> {
        if self.tombstones <= MAX_TOMBSTONES {
            return None;
        }
        let tombstones = self.slots.values().filter(|slot| slot.is_tombstone());
        let mut stamps: Vec<u64> = tombstones.map(|slot| slot.record.version.stamp).collect();
        stamps.sort_unstable();
        let newest = *stamps.iter().nth_back(MAX_TOMBSTONES / 2)?;

        self.slots.retain(|_, slot| {
            let is_dropped = slot.is_tombstone() && slot.record.version.stamp <= newest;
            if is_dropped {
                self.size -= slot.size;
                self.tombstones -= 1;
            }
            !is_dropped
        });
        Some(newest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: usize) -> Key {
        Key::Entry { list: "l".into(), key: number.to_string() }
    }

    fn record(stamp: usize, state: State, is_created: bool) -> Record {
        Record { version: Version { stamp: stamp as u64, log_index: 0, origin: 0 }, state, is_created }
    }

    #[test]
    fn only_the_oldest_deletions_of_created_keys_are_dropped() {
        let mut map = RecordMap::default();
        assert_eq!(map.put(key(0), record(0, State::Absent, false), Status::InForce), Ok(()));
        assert_eq!(map.put(key(1), record(1, State::Entry(None), true), Status::InForce), Ok(()));
        let last = MAX_TOMBSTONES + 2;
        for number in 2..=last {
            assert_eq!(map.trim(), None);
            assert_eq!(map.put(key(number), record(number, State::Absent, true), Status::InForce), Ok(()));
        }

        assert!(map.trim().is_some());
        assert_eq!([0, 1, 2, last].map(|number| map.get(&key(number)).is_some()), [true, true, false, true]);
        assert_eq!(map.tombstones, MAX_TOMBSTONES / 2);
    }

    #[test]
    fn oversized_record_leaves_no_older_value_behind() {
        let mut map = RecordMap::default();
        let value = |size| State::Entry(Some("x".repeat(size)));
        assert_eq!(map.put(key(0), record(0, value(1), true), Status::InForce), Ok(()));
        assert_eq!(map.put(key(0), record(1, value(MAX_RECORD_SIZE), true), Status::InForce), Err(Full));
        assert!(map.is_empty() && map.size == 0);
    }
}
