//! Compacted journal of runtime API changes. It holds the changes in Raft log order and drops those that
//! later ones supersede.
//!
//! Replaying the journal has the same result as applying every change ever made. This holds for any
//! configuration, and even if the node has already applied some of the changes. A property test checks this.
//! A lagging node can therefore resume at any log index, and a starting node replays the whole journal.
//!
//! The journal stores changes rather than resulting values, because configurations may differ between nodes
//! and only the running proxy can determine a change's effect. Each change carries a fingerprint of the
//! configured value that it overrides, called its *base*. If that value has since been edited in the configuration,
//! the configuration wins.

mod batch;
mod index;
mod list;
mod server;
mod stored;

use super::{Outcome, Proposal, RequestId};
use index::Index;
use lb_wire::change::{Change, PatternEdit, TIMER_CANCELLED};
use list::{ListVersions, VersionedEdit};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// Maximum total size of the journal in bytes. It is included in snapshots and replayed at
/// start-up.
const MAX_SIZE: usize = 8 << 20;
/// Maximum number of remembered deletions (tombstones) of dynamic servers. Lagging nodes replay them, and
/// they identify a repeated `del server`.
const MAX_TOMBSTONES: usize = 1024;
/// Bytes added to each entry's size when checking the journal's size limit.
const ENTRY_OVERHEAD: usize = 48;

/// The place of a change in the order of the Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    /// Index of the log entry.
    index: u64,
    /// Number of the change within that entry's batch.
    part: u64,
}

impl Position {
    /// Returns the position of the first change in the log entry `index`.
    fn first_in(index: u64) -> Self {
        Self { index, part: 0 }
    }
}

/// Record of a deleted dynamic server. Field order is part of the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Tombstone {
    /// Log index of the deletion.
    index: u64,
    backend: String,
    server: String,
}

/// Returns the error message for a full journal.
fn journal_full_message() -> String {
    format!(
        "The cluster keeps {} MiB of changes and has no room for this one; put them into the configuration, or clear maps \
         and ACLs that are changed at run time.",
        MAX_SIZE >> 20
    )
}

/// Change retained in the journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// ID of the request that proposed the change.
    pub id: RequestId,
    /// Hash of the configured value that this change overrides, such as a server's `weight`, computed on the
    /// proposing node. It is used to detect later edits of that value in the configuration file.
    pub base: u64,
    /// Change to apply.
    pub change: Change,
    /// For an edit of a map or ACL: the version of the map or ACL (as in `prepare map`) that the edit
    /// applies to.
    version: u32,
    /// Whether this change cleared a `set server ... health` override by putting the server into maintenance.
    /// Such an entry is kept after the maintenance ends, because a lagging node may still need to clear the
    /// override.
    #[serde(rename = "ends")]
    clears_health: bool,
}

/// Compacted list of the runtime API changes that a node must replay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "stored::Stored<Change>")]
pub struct Journal {
    entries: BTreeMap<Position, Entry>,
    /// Version numbers (as in `prepare map` and `commit map`) of each map or ACL pattern list, by list
    /// name.
    lists: BTreeMap<String, ListVersions>,
    /// The most recent deletions of dynamic servers, oldest first.
    tombstones: VecDeque<Tombstone>,
    /// Log index of the newest `del server` that was dropped from `tombstones` to limit its length.
    horizon: u64,
    #[serde(skip)]
    index: Index,
    #[serde(skip)]
    size: usize,
}

/// Effect of a new change on an older journal entry.
#[derive(Debug, PartialEq, Eq)]
enum Compaction {
    Keep,
    Remove,
    /// The entry is partly superseded and shrinks to this change.
    Shrink(Change),
}

/// Decision on whether a new change enters the journal.
#[derive(Debug, PartialEq, Eq)]
enum Admission {
    Record,
    /// The change succeeds without an entry, because it is redundant or has no lasting effect.
    Skip,
    Refuse(String),
}

impl Journal {
    /// Adds a change and drops the entries that it supersedes.
    pub fn record(&mut self, index: u64, proposal: &Proposal) -> Outcome {
        self.record_at(Position::first_in(index), proposal)
    }

    fn record_at(&mut self, position: Position, proposal: &Proposal) -> Outcome {
        let change = &proposal.change;
        let version = self.version(change);
        let related = self.index.related(change, version);
        match self.admit(change, proposal.base, &related) {
            Admission::Record => {}
            Admission::Skip => return Outcome::Done,
            Admission::Refuse(reason) => return Outcome::Refused(reason),
        }

        // A base of 0 means that the change overrides nothing in the configuration. That also applies to deleting a
        // configured server that was deleted and added again. Such a deletion inherits the base of the first one.
        let becomes_tombstone = proposal.base == 0 && self.deletes_dynamic_server(change, &related);
        let base = if proposal.base == 0 {
            self.original_base(change, &related).unwrap_or(0)
        } else {
            proposal.base
        };
        let mut entry =
            Entry { id: proposal.id, base, change: change.clone(), version, clears_health: false };

        // Plan the compaction first, so that a full journal stays unchanged.
        let mut compactions = Vec::with_capacity(related.len());
        let mut freed = 0;
        for &older in &related {
            let compaction = self.compaction_for(older, &entry, &related);
            if server::enters_maintenance(change) && self.removes_health_override(older, &compaction) {
                entry.clears_health = true;
            }
            freed += self.bytes_freed(older, &compaction);
            compactions.push((older, compaction));
        }
        let size = self.size.saturating_sub(freed) + entry_size(change);
        if size > MAX_SIZE {
            return Outcome::Refused(journal_full_message());
        }

        self.size = size;
        for (older, compaction) in compactions {
            self.compact_entry(older, compaction);
        }
        self.update_versions(change);

        if becomes_tombstone {
            // Tombstones are limited by their number, and do not count towards the size.
            self.size = self.size.saturating_sub(entry_size(change));
            self.add_tombstone(position.index, change);
        } else if matches!(change, Change::Expiry(_)) {
            // An expiry only removes its timer. The changes that follow it cancel the timer on each node.
            self.size = self.size.saturating_sub(entry_size(change));
        } else {
            self.index.insert(position, &entry);
            self.entries.insert(position, entry);
        }
        Outcome::Done
    }

    /// Keeps, removes or shrinks the journal entry at `position`, as `compaction` specifies. Shrinking
    /// keeps only the part of the entry's change that has not been superseded.
    fn compact_entry(&mut self, position: Position, compaction: Compaction) {
        if compaction == Compaction::Keep {
            return;
        }
        let Some(mut entry) = self.entries.remove(&position) else { return };
        self.index.remove(position, &entry);
        if let Compaction::Shrink(rest) = compaction {
            entry.change = rest;
            self.index.insert(position, &entry);
            self.entries.insert(position, entry);
        }
    }

    fn bytes_freed(&self, position: Position, compaction: &Compaction) -> usize {
        let Some(entry) = self.entries.get(&position) else { return 0 };
        match compaction {
            Compaction::Keep => 0,
            Compaction::Remove => entry_size(&entry.change),
            Compaction::Shrink(rest) => entry_size(&entry.change).saturating_sub(entry_size(rest)),
        }
    }

    /// Decides whether `change` enters the journal. `related` lists the entries that affect the same object.
    fn admit(&self, change: &Change, base: u64, related: &[Position]) -> Admission {
        match change {
            // `clear counters` is not journalled, because a lagging or restarted node does not need to
            // replay it.
            Change::ClearCounters { .. } => Admission::Skip,
            Change::AddServer { words, .. } => self.admit_add_server(words, related),
            Change::AddBackend { .. } if self.addition_of_backend(related) == Some(change) => Admission::Skip,
            // Only timers are related to an addition. Even a repeated one must cancel them on each node.
            Change::Patterns { edit: PatternEdit::Add { .. }, .. } if !related.is_empty() => {
                Admission::Record
            }
            Change::Expiry(timer) => {
                let mut stored = related.iter().filter_map(|position| self.entries.get(position));
                if stored.any(|entry| matches!(&entry.change, Change::Timer(started) if started == timer)) {
                    Admission::Record
                } else {
                    Admission::Refuse(TIMER_CANCELLED.to_owned())
                }
            }
            Change::Patterns { list, edit } => self.admit_edit(list, edit, base),
            Change::Health { .. } if self.is_in_maintenance(related) => Admission::Skip,
            _ => Admission::Record,
        }
    }

    /// Returns the effect of the entry `new` on the older entry at `position`.
    fn compaction_for(&self, position: Position, new: &Entry, related: &[Position]) -> Compaction {
        let Some(old) = self.entries.get(&position) else { return Compaction::Keep };
        let clears_health = old.clears_health;
        let superseded = match (&new.change, &old.change) {
            (Change::Patterns { list, edit }, Change::Patterns { edit: before, .. }) => {
                let newer = VersionedEdit { edit, version: new.version };
                let older = VersionedEdit { edit: before, version: old.version };
                return self.edit_compaction(position, newer, older, list);
            }
            (_, Change::Timer(_))
            | (Change::FrontendMaxconn { .. }, Change::FrontendMaxconn { .. })
            | (Change::Frontend { .. }, Change::Frontend { .. })
            | (Change::Publish { .. }, Change::Publish { .. })
            | (Change::Variable { .. }, Change::Variable { .. })
            | (Change::GlobalMaxconn { .. }, Change::GlobalMaxconn { .. }) => true,
            // A backend from the file can be deleted only after its `unpublish backend`, which must then stay.
            (Change::DeleteBackend { .. }, _) => self.addition_of_backend(related).is_some(),
            (Change::RateLimit { sessions, .. }, Change::RateLimit { sessions: before, .. }) => {
                sessions == before
            }
            (new @ Change::State { .. }, old @ Change::State { .. }) => {
                // An entry that has cleared a health override can be replaced only by one that clears it too.
                let must_keep = clears_health && !server::enters_maintenance(new);
                server::supersedes(new, old)
                    && !self.precedes_health_override(position, related)
                    && !must_keep
            }
            (new, old) => server::supersedes(new, old),
        };
        if superseded { Compaction::Remove } else { Compaction::Keep }
    }

    /// Returns the `add backend` among the entries of a backend.
    fn addition_of_backend(&self, backend_entries: &[Position]) -> Option<&Change> {
        let changes = backend_entries.iter().filter_map(|position| self.entries.get(position));
        changes.map(|entry| &entry.change).find(|change| matches!(change, Change::AddBackend { .. }))
    }

    /// Returns the changes after log index `index` with their indexes, oldest first. The journal eventually
    /// forgets deletions of dynamic servers; use [`Journal::reaches`] to check that none is missing.
    pub fn after(&self, index: u64) -> Vec<(u64, Entry)> {
        // Within a batch, a tombstone comes first, because it has superseded the server's earlier changes.
        let mut changes = Vec::new();
        for tombstone in self.tombstones.iter().filter(|tombstone| tombstone.index > index) {
            let change =
                Change::DeleteServer { backend: tombstone.backend.clone(), server: tombstone.server.clone() };
            let entry = Entry { id: RequestId::default(), base: 0, change, version: 0, clears_health: false };
            changes.push((tombstone.index, entry));
        }

        let first = Position::first_in(index.saturating_add(1));
        changes.extend(self.entries.range(first..).map(|(position, entry)| (position.index, entry.clone())));
        changes.sort_by_key(|(index, _)| *index);
        changes
    }

    /// Returns the log index of the latest change, or 0 if there is none.
    pub fn last_index(&self) -> u64 {
        let entry = self.entries.last_key_value().map_or(0, |(position, _)| position.index);
        entry.max(self.tombstones.back().map_or(0, |tombstone| tombstone.index))
    }

    /// Returns whether the journal still remembers all deletions of dynamic servers after log index `index`.
    pub fn reaches(&self, index: u64) -> bool {
        index >= self.horizon
    }

    /// Returns whether the server was added at run time and still exists.
    pub fn has_added(&self, backend: &str, server: &str) -> bool {
        self.add_server_arguments(self.index.for_server(backend, server)).is_some()
    }

    /// Returns two version numbers of the map or ACL named `list`: the version in use, and the latest one
    /// created by `prepare map` or `prepare acl`.
    pub fn numbers(&self, list: &str) -> (u32, u32) {
        let ListVersions { current, next } = self.list_versions(list);
        (current, next)
    }

    /// Returns whether `change` repeats an earlier command that is still in effect. Repeats are common,
    /// because tools often send the same command to every node.
    pub fn holds(&self, change: &Change) -> bool {
        match change {
            Change::AddServer { backend, server, words } => {
                self.add_server_arguments(self.index.for_server(backend, server)) == Some(words)
            }
            Change::AddBackend { .. } => {
                self.addition_of_backend(&self.index.related(change, 0)) == Some(change)
            }
            Change::DeleteBackend { .. } => {
                let last =
                    self.index.related(change, 0).pop().and_then(|position| self.entries.get(&position));
                last.is_some_and(|entry| entry.change == *change)
            }
            Change::DeleteServer { backend, server } => self.is_deleted(backend, server),
            Change::Patterns { list, edit: PatternEdit::Commit { version } } => {
                *version != 0 && self.list_versions(list).current == *version
            }
            Change::Patterns { list, edit: PatternEdit::Delete { key } } => {
                let current = self.list_versions(list).current;
                let last = self.edits_of(list, current, key).next();
                last.is_some_and(|(_, last)| matches!(last, PatternEdit::Delete { .. }))
            }
            _ => false,
        }
    }

    /// Returns the number of entries and their total size in bytes.
    pub fn size(&self) -> (usize, usize) {
        (self.entries.len(), self.size)
    }
}

/// Returns whether `entry` is a tombstone, which records the deletion of a dynamic server. Only tombstones
/// have no request ID.
pub fn is_gone(entry: &Entry) -> bool {
    entry.id == RequestId::default()
}

/// Returns how many bytes of the journal's size limit `change` uses, or `MAX_SIZE` if it cannot be
/// serialised.
fn entry_size(change: &Change) -> usize {
    postcard::experimental::serialized_size(change).map_or(MAX_SIZE, |size| size + ENTRY_OVERHEAD)
}
