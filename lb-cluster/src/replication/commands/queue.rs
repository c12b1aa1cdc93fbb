//! Stores the events that are in force on this node and not yet committed, and commits them when it can.
//!
//! A command waits only for a quorum. An edit also waits for the end of a trial, whose failure withdraws it, and for the
//! upgrade of the last node of lb 0.8. The leader also moves the journal of 0.8 into the table, and lets the table forget
//! what has run out. It rotates the ticket secrets here too.

use super::dispatcher::SessionRequest;
use super::{Handle, SharedState, import};
use crate::replication::memory::secrets;
use crate::runtime::wall_millis;
use crate::state::{Outcome, Submission};
use lb_consensus::raft::Replica;
use lb_overrides::{Event, Owner, Queued, Stored, Ticket, Update};
use lb_proxy::base::problems::codes::WRITES_NOT_SHARED;
use lb_proxy::change::{ActivePlan, COMMIT_TIMEOUT};
use lb_wire::change::Requester;
use std::time::{Duration, Instant};

/// Maximum number of edits or imported commands in one update. A node's own commands are committed together, so that a
/// grant which has been revoked since does not return for a moment.
const MAX_BATCH_LENGTH: usize = 4096;

/// Maximum number of lines that one update adds to the audit history.
const MAX_DESCRIPTIONS: usize = 16;

/// Intervals between attempts: while commands wait, while only other events wait, and otherwise.
const COMMAND_RETRY_INTERVAL: Duration = Duration::from_millis(50);
const EDIT_RETRY_INTERVAL: Duration = Duration::from_millis(250);
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// Time that a member which has never run gets to show its version, before the first edit excludes lb 0.8.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(5);

/// Every update removes expired records. If none comes within this many milliseconds, the leader commits an empty one.
const GARBAGE_DELAY: u64 = 5000;

/// The events for one update.
#[derive(Default)]
struct Batch {
    tickets: Vec<Ticket>,
    events: Vec<Event>,
    ends_journal: bool,
}

/// Returns the queue that the node's previous run has stored.
pub(super) fn read_stored(replica: &Replica) -> Option<(import::Progress, Stored)> {
    postcard::from_bytes(replica.stored_queue.as_ref()?).ok()
}

/// Never returns.
pub(super) async fn run(handle: &Handle, active_plan: &ActivePlan) {
    let shared = &handle.shared;
    let mut changes = active_plan.watch_queue();
    let mut first_contact = None;
    loop {
        changes.mark_unchanged();
        // After a failure, the next round tries again.
        handle.store_queue(active_plan).await;
        if handle.commit_queued(active_plan, &mut first_contact).await {
            continue;
        }

        if handle.is_leader() {
            active_plan.with_owner(|owner, plan| secrets::rotate(owner, plan, active_plan.write_version()));
        }

        let has_journal = shared.replica.look(|state, _| state.changes().last_index() > 0);
        let interval = if *shared.has_waiting_commands.borrow() {
            COMMAND_RETRY_INTERVAL
        } else if has_journal || active_plan.owner(|owner| owner.queue_length() > 0) {
            EDIT_RETRY_INTERVAL
        } else {
            IDLE_INTERVAL
        };
        // The timeout is the usual way to continue.
        let _ = tokio::time::timeout(interval, changes.changed()).await;
    }
}

impl SharedState {
    /// Updates [`Self::has_waiting_commands`] after a change of the queue.
    pub(super) fn note_waiting_commands(&self, owner: &Owner) {
        let has_older_member = self.has_older_member();
        let has_waiting =
            owner.queue_length() > 0 && owner.queued().any(|(_, it)| is_due_command(it, has_older_member));
        self.has_waiting_commands
            .send_if_modified(|known| std::mem::replace(known, has_waiting) != has_waiting);
    }
}

/// Returns whether `queued` is a command of this node that the cluster can take.
fn is_due_command(queued: &Queued, has_older_member: bool) -> bool {
    !queued.is_imported
        && queued.event.written().is_some()
        && (!has_older_member || import::fits_in_journal(&queued.event))
}

impl Handle {
    /// Writes the queue to the data directory if it has changed. Returns whether the disk has it.
    pub(super) async fn store_queue(&self, active_plan: &ActivePlan) -> bool {
        let mut stored_revision = self.shared.stored_revision.lock().await;
        let snapshot = active_plan.owner(|owner| {
            let revision = Some(owner.queue_revision());
            (revision != *stored_revision)
                .then(|| (revision, (self.shared.import.lock().progress, owner.stored())))
        });
        let Some((revision, content)) = snapshot else { return true };

        let Ok(bytes) = postcard::to_allocvec(&content) else { return false };
        let is_stored = self.request(|answer| SessionRequest::StoreQueue { bytes, answer }).await == Ok(true);
        if is_stored {
            *stored_revision = revision;
        }
        is_stored
    }

    /// Commits the events that are due, and returns whether there were any. `first_contact` is when this node first
    /// reached a leader.
    async fn commit_queued(&self, active_plan: &ActivePlan, first_contact: &mut Option<Instant>) -> bool {
        let shared = &self.shared;
        active_plan.owner(|owner| shared.note_waiting_commands(owner));
        // What is due depends on the members and on the trial, so select it again after catching up.
        if self.select(active_plan, true).is_none()
            || self.catch_up(Instant::now() + COMMIT_TIMEOUT).await.is_err()
        {
            return false;
        }
        let has_waited = first_contact.get_or_insert_with(Instant::now).elapsed() >= FIRST_CONTACT_TIMEOUT;
        let has_table = shared.replica.look(|state, _| state.overrides().is_some());
        let has_older_member = shared.has_older_member();
        let Some(batch) = self.select(active_plan, has_table || has_waited || shared.replica.have_all_run())
        else {
            return false;
        };

        // The node's own audit log has the real requester of each command.
        let by = Requester { socket: "a socket".to_owned(), peer: "without a quorum".to_owned() };
        let deadline = Instant::now() + COMMIT_TIMEOUT;
        let is_own = *shared.has_waiting_commands.borrow();
        let written = batch.events.iter().filter(|event| is_own && event.written().is_some());
        let descriptions: Vec<_> =
            written.take(MAX_DESCRIPTIONS).map(|it| format!("{} is set", it.key())).collect();
        let result = if has_older_member {
            let changes =
                active_plan.with_owner(|owner, plan| import::queued_proposals(owner, plan, &batch.events));
            self.append_to_journal(changes, &by, deadline).await
        } else {
            let update = Update { now: wall_millis(), revision: None, events: batch.events };
            self.submit(&Submission { update, by, descriptions, ends_journal: batch.ends_journal }, deadline)
                .await
        };

        match result {
            Ok(Outcome::Done) => {
                shared.events.resolve(WRITES_NOT_SHARED.name, "queue");
                self.follow(active_plan, &batch.tickets);
                active_plan.owner(|owner| shared.note_waiting_commands(owner));
                true
            }
            Ok(Outcome::Refused(reason)) => {
                let text =
                    format!("changes stay on this node only, until the cluster accepts them. {reason}");
                shared.events.raise(WRITES_NOT_SHARED.name, "queue", text);
                // Later commands must be able to make room.
                shared.has_waiting_commands.send_replace(false);
                tokio::time::sleep(IDLE_INTERVAL).await;
                false
            }
            // Events carry their dates, so they can be repeated even if the outcome is unknown.
            Ok(Outcome::Conflict) | Err(_) => false,
        }
    }

    /// Returns what to commit next. Without `may_create_table`, that is only this node's commands.
    fn select(&self, active_plan: &ActivePlan, may_create_table: bool) -> Option<Batch> {
        let shared = &self.shared;
        let has_older_member = shared.has_older_member();
        let has_waiting_commands = *shared.has_waiting_commands.borrow();
        if !has_waiting_commands && (has_older_member || !may_create_table) {
            return None;
        }

        let (has_table, journal_index) =
            shared.replica.look(|state, _| (state.overrides().is_some(), state.changes().last_index()));
        let is_on_trial = self.files.is_on_trial();
        let is_importing = self.is_leader() && journal_index > 0;
        active_plan.owner(|owner| {
            let take = |limit: usize, is_due: &dyn Fn(&Queued) -> bool| {
                let due = owner.queued().filter(|(_, queued)| is_due(queued)).take(limit);
                let (tickets, events) = due.map(|(ticket, queued)| (ticket, queued.event.clone())).unzip();
                Some(Batch { tickets, events, ends_journal: false }).filter(|batch| !batch.events.is_empty())
            };
            if has_waiting_commands {
                return take(usize::MAX, &|queued| is_due_command(queued, has_older_member));
            }
            if !is_on_trial
                && let Some(edits) = take(MAX_BATCH_LENGTH, &|queued| queued.event.written().is_none())
            {
                return Some(edits);
            }

            // The journal is complete only once the table exists.
            if is_importing && has_table && shared.import.lock().progress.index >= journal_index {
                let imported = take(MAX_BATCH_LENGTH, &|queued| queued.is_imported);
                return imported.or(Some(Batch { ends_journal: true, ..Batch::default() }));
            }
            let has_garbage =
                self.is_leader() && owner.table().has_garbage(wall_millis().saturating_sub(GARBAGE_DELAY));
            ((is_importing && !has_table) || has_garbage).then(Batch::default)
        })
    }
}
