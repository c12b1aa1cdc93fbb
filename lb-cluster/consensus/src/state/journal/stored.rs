//! The serialised form of the journal, without the derived index and size.

use super::list::ListVersions;
use super::{Entry, Journal, Position, Tombstone, entry_size};
use crate::state::RequestId;
use lb_wire::change::Change;
use serde::{Deserialize, Serialize, Serializer};
use std::collections::{BTreeMap, VecDeque};

/// The fields of a [`Journal`] in a snapshot. `C` is `Change` for reading, and `&Change` for writing without a copy.
#[derive(Serialize, Deserialize)]
pub(super) struct Stored<C> {
    entries: Vec<StoredEntry<C>>,
    lists: BTreeMap<String, ListVersions>,
    #[serde(rename = "gone")]
    tombstones: VecDeque<Tombstone>,
    horizon: u64,
}

#[derive(Serialize, Deserialize)]
struct StoredEntry<C> {
    index: u64,
    id: RequestId,
    base: u64,
    change: C,
    version: u32,
    /// `Entry::clears_health` in the lowest bit, and `Position::part` above it. Versions up to 0.5 read a
    /// `bool` here. They therefore reject a batch, of which they would otherwise keep only one change.
    part_and_flag: u64,
}

impl Serialize for Journal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let entries = self.entries.iter().map(|(position, entry)| StoredEntry {
            index: position.index,
            id: entry.id,
            base: entry.base,
            change: &entry.change,
            version: entry.version,
            part_and_flag: (position.part << 1) | u64::from(entry.clears_health),
        });
        let stored = Stored {
            entries: entries.collect(),
            lists: self.lists.clone(),
            tombstones: self.tombstones.clone(),
            horizon: self.horizon,
        };
        stored.serialize(serializer)
    }
}

impl From<Stored<Change>> for Journal {
    fn from(Stored { entries, lists, tombstones, horizon }: Stored<Change>) -> Self {
        let mut journal = Self { lists, tombstones, horizon, ..Self::default() };
        for StoredEntry { index, id, base, change, version, part_and_flag } in entries {
            let position = Position { index, part: part_and_flag >> 1 };
            let entry = Entry { id, base, change, version, clears_health: part_and_flag & 1 == 1 };
            journal.size += entry_size(&entry.change);
            journal.index.insert(position, &entry);
            journal.entries.insert(position, entry);
        }
        journal
    }
}
