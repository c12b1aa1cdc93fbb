//! The values that rules, scripts, agents and DNS have written. They stay in memory, and the newest of a key wins.

use crate::{Digest, Key, Stamp, Value};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Bound;

/// Maximum size of all writes, in bytes.
pub const MAX_WRITTEN_SIZE: usize = 256 << 20;

/// Maximum size of one write, in bytes.
pub const MAX_WRITE_SIZE: usize = 256 << 10;

/// Bytes that count for each write besides its encoding.
const SLOT_OVERHEAD: usize = 160;

/// Number of tombstones above which the older half is dropped.
const MAX_TOMBSTONES: usize = 100_000;

/// The order of the writes to one key. The fields are compared in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version {
    pub stamp: Stamp,
    /// The last entry of the Raft log that the writer had applied. lb 0.8 orders writes and commands by it.
    pub log_index: u64,
    /// The ID of the writer's process, or 0 for a write that stays on its node.
    pub origin: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    pub version: Version,
    #[serde(rename = "state")]
    pub value: Value,
    /// Whether a rule or script has created the key. No file or command then brings it back after a deletion.
    pub is_created: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Status {
    /// The running proxy has the value.
    Applied,
    /// A newer write is in force, an edit has ended it on this node, or this node lacks its list or server.
    Waiting,
    /// A command with `@local` has replaced the value, which other nodes still need.
    Overwritten,
    /// A command or an edit has ended the write on all nodes. It is kept so that no peer brings it back.
    Ended,
    /// A reload with `reload-state file` has ended the write on this node only.
    Discarded,
}

impl Status {
    pub(crate) fn has_ended(self) -> bool {
        matches!(self, Self::Ended | Self::Discarded)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Slot {
    pub(crate) written: Written,
    pub(crate) status: Status,
    /// What this node's files set for the key.
    pub(crate) configured: Digest,
}

impl Slot {
    pub(crate) fn is_shared(&self) -> bool {
        self.written.version.origin != 0
    }

    /// Returns whether the slot only keeps older copies from returning.
    fn is_tombstone(&self) -> bool {
        self.status.has_ended() || (self.written.is_created && self.written.value == Value::Absent)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Slots {
    /// Each slot with its size.
    slots: BTreeMap<Key, (Slot, usize)>,
    size: usize,
    tombstones: usize,
    /// Whether a write did not fit.
    pub(crate) has_overflowed: bool,
    /// The stamp of the newest tombstone that was dropped.
    pub(crate) dropped_up_to: Option<Stamp>,
}

impl Slots {
    pub(crate) fn get(&self, key: &Key) -> Option<&Slot> {
        self.slots.get(key).map(|(slot, _)| slot)
    }

    pub(crate) fn iter_from(&self, start: Bound<&Key>) -> impl Iterator<Item = (&Key, &Slot)> + use<'_> {
        self.slots.range((start, Bound::Unbounded)).map(|(key, (slot, _))| (key, slot))
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        if let Some((old, size)) = self.slots.remove(key) {
            self.size -= size;
            self.tombstones -= usize::from(old.is_tombstone());
        }
    }

    /// Stores a slot in place of any other for its key. If it does not fit, the other one is removed all the same.
    /// Clients can fill the slots, which must not keep a certificate out.
    pub(crate) fn put(&mut self, key: Key, slot: Slot) {
        self.remove(&key);
        let encoded = postcard::experimental::serialized_size(&(&key, &slot.written)).unwrap_or(usize::MAX);
        if encoded > MAX_WRITE_SIZE
            || (self.size + encoded + SLOT_OVERHEAD > MAX_WRITTEN_SIZE && !key.is_in_tls_store())
        {
            self.has_overflowed = true;
            return;
        }

        self.size += encoded + SLOT_OVERHEAD;
        self.tombstones += usize::from(slot.is_tombstone());
        self.slots.insert(key, (slot, encoded + SLOT_OVERHEAD));
        self.trim();
    }

    pub(crate) fn set_status(&mut self, key: &Key, status: Status) {
        let Some((slot, _)) = self.slots.get_mut(key) else { return };
        if status.has_ended() && !slot.is_shared() {
            self.remove(key);
            return;
        }
        self.tombstones -= usize::from(slot.is_tombstone());
        slot.status = status;
        self.tombstones += usize::from(slot.is_tombstone());
    }

    pub(crate) fn set_configured(&mut self, key: &Key, configured: Digest) {
        if let Some((slot, _)) = self.slots.get_mut(key) {
            slot.configured = configured;
        }
    }

    /// Drops the older half of the tombstones if there are too many.
    fn trim(&mut self) {
        if self.tombstones <= MAX_TOMBSTONES {
            return;
        }

        let tombstones = self.slots.values().filter(|(slot, _)| slot.is_tombstone());
        let mut stamps: Vec<Stamp> = tombstones.map(|(slot, _)| slot.written.version.stamp).collect();
        stamps.sort_unstable();
        let Some(&newest) = stamps.iter().nth_back(MAX_TOMBSTONES / 2) else { return };
        self.slots.retain(|_, (slot, size)| {
            let is_dropped = slot.is_tombstone() && slot.written.version.stamp <= newest;
            if is_dropped {
                self.size -= *size;
                self.tombstones -= 1;
            }
            !is_dropped
        });
        self.dropped_up_to = Some(newest);
    }
}
