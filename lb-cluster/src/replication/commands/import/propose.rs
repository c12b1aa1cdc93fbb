//! Appends commands to the journal, so that the nodes of lb 0.8 apply them.

use crate::replication::commands::Handle;
use crate::runtime::wall_millis;
use crate::state::{Batch, Decision, Outcome, Proposal};
use lb_consensus::raft::fits_in_entry;
use lb_overrides::{Event, Key, Owner, Site, Temporary, Value};
use lb_proxy::change::import::ChangeBase;
use lb_proxy::change::timers::{changes_between, timer};
use lb_proxy::change::{COMMIT_TIMEOUT, CommitError, find_list};
use lb_proxy::compile::Plan;
use lb_wire::change::{Change, PatternEdit, Requester};
use std::time::Instant;

/// Returns whether the journal can express a write. The others stay on this node until all members are upgraded.
pub(in super::super) fn fits_in_journal(write: &Event) -> bool {
    write.written().is_some_and(|entry| !entry.is_local)
        && !matches!(write.key(), Key::Tls(_) | Key::MissedPurge(_))
}

/// Returns the `changes` of a command with their bases, followed by the timers of its temporary `writes`.
pub(in super::super) fn proposals(
    owner: &Owner,
    plan: &Plan,
    changes: &[Change],
    writes: &[Event],
) -> Vec<(Change, u64)> {
    let timers = writes.iter().filter_map(|write| {
        let key = write.key();
        let entry = write.written()?;
        let beneath = owner.value_at(plan, key, u64::MAX)?;
        let temporary =
            Temporary { key: key.clone(), value: entry.value.clone(), deadline: entry.deadline?, beneath };
        Some(Change::Timer(Box::new(timer(plan, &temporary)?)))
    });
    let with_base = |mut change: Change| {
        if let Change::Patterns { list, .. } = &mut change
            && let Ok(found) = find_list(plan, list)
        {
            *list = found.stored_name();
        }
        let base = change.base(plan);
        (change, base)
    };
    changes.iter().cloned().chain(timers).map(with_base).collect()
}

/// Like [`proposals`], for writes that are already in force on this node.
pub(in super::super) fn queued_proposals(owner: &Owner, plan: &Plan, writes: &[Event]) -> Vec<(Change, u64)> {
    let mut all = Vec::new();
    for write in writes {
        let (key, Some(entry)) = (write.key(), write.written()) else { continue };
        let mut changes = Vec::new();
        // The other nodes' entries are unknown, so replace any. That edit fails harmlessly if there is none.
        if let Key::Entry { list, key } = key {
            let edit = match entry.value.entries() {
                [None] => None,
                [Some(value)] => Some(PatternEdit::Set { key: key.clone(), value: value.clone() }),
                _ => Some(PatternEdit::Delete { key: key.clone() }),
            };
            changes.extend(edit.map(|edit| Change::Patterns { list: list.clone(), edit }));
        }
        changes.extend(changes_between(key, &Value::Absent, &entry.value));

        let mut proposed = proposals(owner, plan, &changes, std::slice::from_ref(write));
        // The server is gone, and with it the hash of its line. Without one, only an added server is deleted.
        if let [(Change::DeleteServer { .. }, base)] = &mut proposed[..] {
            *base = if plan.configured(key).is_some() { 0 } else { plan.digest(key) };
        }
        all.append(&mut proposed);
    }
    all
}

impl Handle {
    /// Commits `changes` in as few log entries as possible, and waits until this node has applied them.
    pub(in super::super) async fn append_to_journal(
        &self,
        changes: Vec<(Change, u64)>,
        by: &Requester,
        mut deadline: Instant,
    ) -> Result<Outcome, CommitError> {
        let mut remaining = &changes[..];
        let mut length = remaining.len();
        while let Some(((change, base), rest)) = remaining[..length.min(remaining.len())].split_first() {
            let pending = self.shared.waiting.register();
            let first = Proposal {
                id: self.shared.request_id(pending.number()),
                floor: pending.floor(),
                change: change.clone(),
                base: *base,
                by: by.clone(),
                at: wall_millis(),
            };
            let decision = Decision::Batch(Box::new(Batch { first, rest: rest.to_vec() }));
            if !rest.is_empty() && !fits_in_entry(&decision) {
                length = rest.len().div_ceil(2);
                continue;
            }

            let outcome = self.commit_and_wait(decision, deadline).await?;
            if outcome != Outcome::Done {
                return Ok(outcome);
            }
            remaining = &remaining[rest.len() + 1..];
            deadline = Instant::now() + COMMIT_TIMEOUT;
        }
        Ok(Outcome::Done)
    }
}
