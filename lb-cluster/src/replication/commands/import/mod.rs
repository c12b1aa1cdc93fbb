//! Reads the journal in which lb 0.8 keeps commands, and appends to it while a node of 0.8 is a member.
//!
//! Each node turns the journal's changes into writes in its own queue. Once all members are upgraded, the leader commits
//! its writes to the table and empties the journal (`queue`).

mod list_history;
mod propose;
#[cfg(test)]
mod tests;

pub(super) use propose::{fits_in_journal, proposals, queued_proposals};

use super::SharedState;
use crate::messages::secrets::Record;
use crate::replication::memory::older;
use crate::state::{Entry, FeatureLevel, NodeId};
use lb_consensus::raft::Replica;
use lb_overrides::{Command, Key, Owner, Site, Value, Written};
use lb_proxy::change::import::ChangeBase;
use lb_proxy::change::timers::import_timer;
use lb_proxy::change::{CheckChange, added_server};
use lb_proxy::compile::Plan;
use lb_wire::change::{Change, PatternEdit};
use list_history::ListHistory;
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};

const IMPORT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How far a node has read the journal. It is stored with the queue.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) index: u64,
    /// The log index at which this version first reached the leader. The [`ListHistory`] covers the changes up to it.
    history_end: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Import {
    pub(super) progress: Progress,
    history: ListHistory,
}

/// What lb 0.8 had on this node besides its replica. Its worker passes this on as JSON.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Earlier {
    applied_index: u64,
    /// The journal up to `applied_index`, with the log index of each entry in `indexes`.
    entries: Vec<Entry>,
    indexes: Vec<u64>,
    #[serde(rename = "list_ages")]
    history: Option<ListHistory>,
    /// The changes that the node has applied without a quorum.
    deferred: Vec<Deferred>,
    secrets: Vec<(String, Record)>,
    /// What rules have written, each with its status.
    writes: Option<Vec<(Key, Written, WriteStatus)>>,
}

#[derive(Deserialize)]
struct Deferred {
    change: Change,
    base: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
enum WriteStatus {
    InForce,
    Pending,
    Ended,
    Withheld,
}

/// Which writes a change becomes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    /// The change was in the journal before this node's start.
    History,
    /// The change has just been appended.
    New,
    /// Only this node has the change.
    Deferred,
}

impl SharedState {
    /// Returns whether a member runs lb 0.8, so that commands must go to the journal.
    pub(super) fn has_older_member(&self) -> bool {
        self.replica.look(|state, _| state.overrides().is_none())
            && self.replica.member_below(FeatureLevel::V0_9).is_some()
    }

    /// Gives the leader half of the time until `deadline` to move the journal into the table. The journal has no dates,
    /// so a command that overtakes the import may count as older than the journal's last entries.
    pub(super) async fn wait_for_import(&self, deadline: Instant) {
        let end = deadline - deadline.saturating_duration_since(Instant::now()) / 2;
        let has_journal = || self.replica.look(|state, _| state.changes().last_index() > 0);
        while has_journal() && !self.has_older_member() && Instant::now() < end {
            tokio::time::sleep(IMPORT_POLL_INTERVAL).await;
        }
    }
}

impl Earlier {
    pub(super) fn from_disk(replica: &Replica) -> Self {
        Self {
            deferred: postcard::from_bytes(&replica.stored_deferred).unwrap_or_default(),
            ..Self::default()
        }
    }

    /// Reads the state of the previous worker. Its journal counts only if it `is_same_node`.
    pub(super) fn from_worker(exported: &[u8], is_same_node: bool) -> Self {
        let earlier: Self = serde_json::from_slice(exported).unwrap_or_default();
        if is_same_node {
            earlier
        } else {
            Self {
                deferred: earlier.deferred,
                secrets: earlier.secrets,
                writes: earlier.writes,
                ..Self::default()
            }
        }
    }

    /// Imports what rules have written. Call this before the load.
    pub(super) fn import_writes(&mut self, owner: &mut Owner, plan: &Plan) {
        for (key, written, status) in self.writes.take().unwrap_or_default() {
            let (key, written, _) = older::reveal(key, written);
            owner.inherit_write(
                plan,
                key,
                written,
                matches!(status, WriteStatus::Ended | WriteStatus::Withheld),
            );
        }
    }

    /// Imports the commands. Call this after the load.
    pub(super) fn import_commands(self, shared: &SharedState, owner: &mut Owner, plan: &Plan) {
        // An added server may use a certificate that a command has created, so those come first.
        older::import_records(owner, plan, self.secrets);

        let mut import = shared.import.lock();
        if let Some(history) = self.history {
            import.history = history;
        }
        let mut entries: Vec<_> = self.indexes.into_iter().zip(self.entries).collect();
        if self.applied_index == 0 {
            entries = shared.replica.look(|state, _| state.changes().after(0));
        }
        entries.retain(|(index, _)| *index > import.progress.index);
        import.import(owner, plan, &entries, u64::MAX, shared.node);
        import.progress.index = import.progress.index.max(self.applied_index);

        for Deferred { change, base } in self.deferred {
            if !change.is_transient(plan) && change.matches_base(plan, base) {
                import_change(owner, plan, &change, base, Source::Deferred);
            }
        }
    }
}

impl Import {
    pub(super) fn new(progress: Progress, replica: &Replica) -> Self {
        Self { progress, history: serde_json::from_slice(&replica.stored_lists).unwrap_or_default() }
    }

    /// Puts the `entries` of the journal in force on the node `me`. Those after the index `live_after` have just been
    /// appended. Returns the keys that these have written.
    pub(super) fn import(
        &mut self,
        owner: &mut Owner,
        plan: &Plan,
        entries: &[(u64, Entry)],
        live_after: u64,
        me: NodeId,
    ) -> Vec<Key> {
        if live_after != u64::MAX {
            self.progress.history_end.get_or_insert(live_after);
        }
        let source = |index: u64| if index > live_after { Source::New } else { Source::History };
        // Consecutive edits of lists are one command, so that each list is rebuilt once.
        let belong_together = |(first, one): &(u64, Entry), (second, other): &(u64, Entry)| {
            one.change.as_patterns().is_some()
                && other.change.as_patterns().is_some()
                && source(*first) == source(*second)
        };

        let mut new_keys = Vec::new();
        for group in entries.chunk_by(belong_together) {
            let Some((index, Entry { change, base, .. })) = group.last() else { continue };
            let source = source(*index);
            let keys = if change.as_patterns().is_some() {
                self.import_edits(owner, plan, group, source, me)
            } else if source == Source::New
                || (!change.is_transient(plan) && change.matches_base(plan, *base))
            {
                import_change(owner, plan, change, *base, source)
            } else {
                Vec::new()
            };
            if source == Source::New {
                new_keys.extend(keys);
            }
            self.progress.index = *index;
        }
        new_keys
    }

    fn import_edits(
        &self,
        owner: &mut Owner,
        plan: &Plan,
        entries: &[(u64, Entry)],
        source: Source,
        me: NodeId,
    ) -> Vec<Key> {
        let mut changes = Vec::new();
        let mut keys = Vec::new();
        for (index, entry) in entries {
            let Some((list, edit)) = entry.change.as_patterns() else { continue };
            let is_covered =
                source == Source::History && self.progress.history_end.is_none_or(|end| *index <= end);
            if !is_covered || matches!(edit, PatternEdit::Prepare { .. }) {
                changes.push(entry.change.clone());
            } else if self.history.is_in_force(plan, *index, entry, me) {
                let edits = self.history.without_ended_keys(plan, list, *index, edit);
                changes
                    .extend(edits.into_iter().map(|edit| Change::Patterns { list: list.to_owned(), edit }));
            } else if let (PatternEdit::Commit { version }, Some(list)) = (edit, plan.list_name(list)) {
                // Later commands refer to the version number of a commit that has ended.
                keys.extend(write(owner, plan, &std::mem::take(&mut changes), source));
                let numbers = Value::Versions { current: *version, next: *version };
                let numbers = owner.draft_value(plan, Key::Versions(list), numbers, None);
                owner.enqueue_earlier(plan, vec![numbers], true);
            }
        }
        keys.extend(write(owner, plan, &changes, source));
        keys
    }
}

/// Imports one change that is in force, and returns the keys that it writes.
fn import_change(owner: &mut Owner, plan: &Plan, change: &Change, base: u64, source: Source) -> Vec<Key> {
    match change {
        Change::Timer(timer) => import_timer(owner, plan, timer, source != Source::Deferred),
        // Without a base, the deletion concerns an added server, and not one that the file has gained since.
        Change::DeleteServer { backend, server }
            if base == 0 && added_server(plan, backend, server).is_none() => {}
        // The file has gained the server, or another command has added it first.
        Change::AddServer { backend, server, words }
            if change.check(plan).is_err()
                && added_server(plan, backend, server).is_none_or(|added_with| added_with != *words)
                && !Key::of(change)
                    .is_some_and(|key| owner.command(&key).is_some_and(|it| it.value == Value::Absent)) => {}
        // The file has gained the backend, which the addition must not replace.
        Change::AddBackend { backend, .. }
            if plan.sections_named(backend).next().is_some() && change.check(plan).is_err() => {}
        _ => return write(owner, plan, std::slice::from_ref(change), source),
    }
    Vec::new()
}

fn write(owner: &mut Owner, plan: &Plan, changes: &[Change], source: Source) -> Vec<Key> {
    let writes =
        owner.draft(plan, Command { is_replayed: source == Source::History, ..Command::new(changes) });
    let keys = writes.iter().map(|write| write.key().clone()).collect();
    match source {
        Source::History => owner.enqueue_earlier(plan, writes, true),
        Source::New => owner.enqueue_imported(plan, writes),
        Source::Deferred => owner.enqueue_earlier(plan, writes, false),
    }
    keys
}
