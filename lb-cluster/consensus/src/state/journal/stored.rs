//! The serialised form of the journal, without the derived index and size.

use super::list::ListVersions;
use super::{Entry, Journal, log_index, position, size};
use crate::state::RequestId;
use lb_core::admin::Change;
use serde::{Deserialize, Serialize, Serializer};
use std::collections::{BTreeMap, VecDeque};

/// `C` is a change, or a reference to one.
#[derive(Serialize, Deserialize)]
pub(super) struct Stored<C> {
    entries: Vec<StoredEntry<C>>,
    lists: BTreeMap<String, ListVersions>,
    gone: VecDeque<(u64, String, String)>,
    horizon: u64,
}

#[derive(Serialize, Deserialize)]
struct StoredEntry<C> {
    index: u64,
    id: RequestId,
    base: u64,
    change: C,
    version: u32,
    /// `Entry::ends` in the lowest bit, and above it the change's number within its batch. Versions up to 0.5 read a
    /// `bool` here. They therefore reject a batch, of which they would otherwise keep only one change.
    part_and_ends: u64,
}

impl Serialize for Journal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let entries = self.entries.iter().map(|(at, entry)| StoredEntry {
            index: log_index(*at),
            id: entry.id,
            base: entry.base,
            change: &entry.change,
            version: entry.version,
            part_and_ends: ((*at as u64) << 1) | u64::from(entry.ends),
        });
        let stored = Stored {
            entries: entries.collect(),
            lists: self.lists.clone(),
            gone: self.gone.clone(),
            horizon: self.horizon,
        };
        stored.serialize(serializer)
    }
}

impl From<Stored<Change>> for Journal {
    fn from(Stored { entries, lists, gone, horizon }: Stored<Change>) -> Self {
        let mut journal = Self { lists, gone, horizon, ..Self::default() };
        for StoredEntry { index, id, base, change, version, part_and_ends } in entries {
            let at = position(index, part_and_ends >> 1);
            let entry = Entry { id, base, change, version, ends: part_and_ends & 1 == 1 };
            journal.size += size(&entry.change);
            journal.index.insert(at, &entry);
            journal.entries.insert(at, entry);
        }
        journal
    }
}
