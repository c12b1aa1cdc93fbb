//! The journal in which releases up to 0.8 keep runtime API changes.
//!
//! It is read from their snapshots and logs, and appended to while a node of 0.8 is a member. It drops no change that a
//! later one supersedes, because it is emptied once the leader has moved its changes into the table of overrides. It must
//! refuse what 0.8 refuses, and its fields are part of the stored format.

use super::{Outcome, Proposal, RequestId};
use lb_wire::change::{Change, PatternEdit, TIMER_CANCELLED, Target, Timer, VERSION_CONFLICT};
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeMap;

/// Maximum size of the journal in bytes. lb 0.8 keeps half as much, and reads a snapshot of twice as much.
const MAX_SIZE: usize = 16 << 20;

/// Bytes that count for each entry besides its change.
const ENTRY_OVERHEAD: usize = 48;

/// A change in the journal. A worker of 0.8 passes it on as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// ID of the request that proposed the change.
    pub id: RequestId,
    /// Hash of the configured value that the change overrides on the proposing node, or 0 if it overrides none.
    pub base: u64,
    pub change: Change,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "Stored")]
pub struct Journal {
    stored: Stored,
    /// The timers that no later change has cancelled.
    timers: BTreeMap<Target, Timer>,
    size: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Stored {
    entries: Vec<StoredEntry>,
    lists: BTreeMap<String, ListVersions>,
    /// The deletions of added servers that 0.8 has removed from `entries`.
    #[serde(rename = "gone")]
    tombstones: Vec<Tombstone>,
    horizon: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredEntry {
    /// The index of the change's entry in the Raft log.
    index: u64,
    entry: Entry,
    /// The version of the list that the change edits.
    version: u32,
    /// The number of the change within its log entry, above a bit that only the compaction of 0.8 uses.
    part_and_flag: u64,
}

/// The version numbers of a list, as in `prepare map` and `commit map`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ListVersions {
    current: u32,
    next: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Tombstone {
    index: u64,
    backend: String,
    server: String,
}

impl Journal {
    /// Appends the changes of the log entry `index`. If one is refused, the journal stays as it was.
    pub(super) fn record_all(&mut self, index: u64, proposals: &[Proposal]) -> Outcome {
        let mut lists = self.stored.lists.clone();
        let mut entries = Vec::new();
        for (part, Proposal { id, base, change, .. }) in (0_u64..).zip(proposals) {
            if let Change::Expiry(timer) = change
                && self.timers.get(&timer.target) != Some(timer)
            {
                return Outcome::Refused(TIMER_CANCELLED.to_owned());
            }
            let version =
                match change.as_patterns().map(|(list, edit)| follow_versions(&mut lists, list, edit)) {
                    Some(Err(reason)) => return Outcome::Refused(reason.to_owned()),
                    Some(Ok(version)) => version,
                    None => 0,
                };
            let entry = Entry { id: *id, base: *base, change: change.clone() };
            entries.push(StoredEntry { index, entry, version, part_and_flag: part << 1 });
        }
        if self.size + entries.iter().map(StoredEntry::size).sum::<usize>() > MAX_SIZE {
            return Outcome::Refused(
                "The cluster has no room for this change until all nodes are upgraded.".to_owned(),
            );
        }

        self.stored.lists = lists;
        for stored in entries {
            self.push(stored);
        }
        Outcome::Done
    }

    fn push(&mut self, stored: StoredEntry) {
        let change = &stored.entry.change;
        for targets in change.timer_scope() {
            let cancelled: Vec<Target> =
                self.timers.range(targets).map(|(target, _)| target.clone()).collect();
            for target in &cancelled {
                self.timers.remove(target);
            }
        }
        match change {
            Change::Expiry(_) => return,
            Change::Timer(timer) => _ = self.timers.insert(timer.target.clone(), Timer::clone(timer)),
            _ => {}
        }
        self.size += stored.size();
        self.stored.entries.push(stored);
    }

    /// Returns the changes after log index `index` with their indexes, oldest first.
    pub fn after(&self, index: u64) -> Vec<(u64, Entry)> {
        // Within a batch, a tombstone comes first, because it has superseded the server's earlier changes.
        let mut changes = Vec::new();
        for Tombstone { index, backend, server } in
            self.stored.tombstones.iter().filter(|it| it.index > index)
        {
            let change = Change::DeleteServer { backend: backend.clone(), server: server.clone() };
            changes.push((*index, Entry { id: RequestId::default(), base: 0, change }));
        }

        let first = self.stored.entries.partition_point(|stored| stored.index <= index);
        changes
            .extend(self.stored.entries[first..].iter().map(|stored| (stored.index, stored.entry.clone())));
        changes.sort_by_key(|(index, _)| *index);
        changes
    }

    /// Returns the log index of the latest change, or 0 if there is none.
    pub fn last_index(&self) -> u64 {
        let entry = self.stored.entries.last().map_or(0, |stored| stored.index);
        entry.max(self.stored.tombstones.last().map_or(0, |tombstone| tombstone.index))
    }

    /// Returns the number of entries and their total size in bytes.
    pub fn size(&self) -> (usize, usize) {
        (self.stored.entries.len(), self.size)
    }
}

/// Updates the version numbers of `list`, and returns the version that `edit` concerns.
fn follow_versions(
    lists: &mut BTreeMap<String, ListVersions>,
    list: &str,
    edit: &PatternEdit,
) -> Result<u32, &'static str> {
    let ListVersions { current, next } = lists.get(list).copied().unwrap_or_default();
    match *edit {
        PatternEdit::Prepare { version } if version <= next => Err(VERSION_CONFLICT),
        PatternEdit::Prepare { version } => {
            lists.insert(list.to_owned(), ListVersions { current, next: version });
            Ok(version)
        }
        PatternEdit::Commit { version } if version == 0 || version < current || version > next => {
            Err("Version number out of range.")
        }
        PatternEdit::Commit { version } => {
            lists.insert(list.to_owned(), ListVersions { current: version, next });
            Ok(version)
        }
        PatternEdit::Add { version: Some(version), .. } if version > next => {
            Err("Version number in the future, please use 'prepare' before.")
        }
        PatternEdit::Add { version, .. } | PatternEdit::Clear { version } => Ok(version.unwrap_or(current)),
        _ => Ok(current),
    }
}

impl StoredEntry {
    fn size(&self) -> usize {
        postcard::experimental::serialized_size(&self.entry.change)
            .map_or(MAX_SIZE, |size| size + ENTRY_OVERHEAD)
    }
}

impl Serialize for Journal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.stored.serialize(serializer)
    }
}

impl From<Stored> for Journal {
    fn from(mut stored: Stored) -> Self {
        let entries = std::mem::take(&mut stored.entries);
        let mut journal = Self { stored, ..Self::default() };
        for entry in entries {
            journal.push(entry);
        }
        journal
    }
}
