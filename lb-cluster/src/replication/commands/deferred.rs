//! Changes that are in force on this node, and still have to be committed.
//!
//! A node that serves without a quorum, such as the survivor of a pair, must be able to ban a client or drain a server.
//! It applies such a change at once, stores it in its data directory, and commits it when the quorum returns.

use super::{CommandReplicator, SessionRequest, SharedState};
use crate::runtime::{now, run_blocking, sleep};
use crate::state::{Batch, Decision, Entry, Outcome, describe};
use lb_consensus::raft::{Node, fits_in_entry};
use lb_proxy::change::{
    COMMIT_TIMEOUT, ChangeBase, ChangeSetting, CheckChange, CommitError, SettleChange, TemporaryChange,
};
use lb_proxy::compile::Plan;
use lb_wire::change::{Change, Requester};
use lb_wire::process::Severity;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Maximum number of changes that wait for a quorum.
const MAX_DEFERRED_CHANGES: usize = 100_000;
/// Maximum number of changes in one log entry. The nodes apply those together, so a grant that has been revoked since
/// does not return for a moment.
const MAX_BATCH_LENGTH: usize = 1024;
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// A change in the queue. The data directory has the queue in postcard's encoding.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct DeferredChange {
    change: Change,
    /// The hash of the configured value that the change overrides.
    base: u64,
}

impl CommandReplicator {
    /// Applies `change` on this node, and queues it. The active plan must be locked.
    pub(super) fn apply_and_defer(&self, plan: &Plan, change: Change) -> Result<(), CommitError> {
        if self.shared.deferred.borrow().len() >= MAX_DEFERRED_CHANGES {
            let reason = format!("{MAX_DEFERRED_CHANGES} changes are waiting for a quorum");
            return Err(CommitError::NotCommitted(reason));
        }
        change.check(plan).map_err(CommitError::Refused)?;
        change.settle(plan).map_err(CommitError::Refused)?;
        if let Some(writes) = self.replication.writes() {
            writes.follow_deferred_command(plan, &change);
        }
        self.defer(plan, change);
        Ok(())
    }

    /// Queues a change that is already in force in `plan`.
    pub(super) fn defer(&self, plan: &Plan, change: Change) {
        let (change, base) = self.stored_form(plan, change);
        self.defer_with_base(change, base);
    }

    pub(super) fn defer_with_base(&self, change: Change, base: u64) {
        self.shared.deferred.send_modify(|queue| queue.push_back(DeferredChange { change, base }));
    }

    /// Waits until the deferred changes are committed, so that a later change cannot overtake them.
    pub(super) async fn wait_for_deferred(&self, deadline: Instant) -> Result<(), CommitError> {
        let mut queue = self.shared.deferred.subscribe();
        match tokio::time::timeout_at(deadline.into(), queue.wait_for(|queue| queue.is_empty())).await {
            Ok(_) => Ok(()),
            Err(_) => Err(CommitError::NotCommitted("earlier changes are waiting for a quorum".to_owned())),
        }
    }

    /// Waits until the queue is on the disk, but not beyond `deadline`. Its changes are in force either way.
    pub(super) async fn wait_until_deferred_stored(&self, deadline: Instant) {
        let stored = self.request(|answer| SessionRequest::StoreDeferred { answer });
        if !matches!(tokio::time::timeout_at(deadline.into(), stored).await, Ok(Ok(true))) {
            let text = "cannot store a change that was made without a quorum, so a restart may undo it.";
            self.shared.events.record(Severity::Warning, text.to_owned());
        }
    }
}

impl SharedState {
    /// Returns the queue that the node's previous run has stored.
    pub(super) fn stored_deferred(&self) -> VecDeque<DeferredChange> {
        postcard::from_bytes(&self.replica.stored_deferred).unwrap_or_default()
    }

    /// Returns whether some of `entries` predate this process. Applying those can undo a deferred change.
    pub(super) fn includes_history(&self, entries: &[(u64, Entry)]) -> bool {
        let live_after = self.live_after_index.load(Ordering::Acquire);
        entries.iter().any(|(index, entry)| *index <= live_after && entry.id.life != self.incarnation)
    }

    /// Returns whether `entry` has a change that this process had deferred, or one that precedes such a change.
    pub(super) fn was_deferred(&self, entry: &Entry) -> bool {
        entry.id.node == self.node
            && entry.id.life == self.incarnation
            && entry.id.number <= self.last_deferred_request.load(Ordering::Acquire)
    }

    /// Applies the deferred changes that a newly loaded configuration has neither inherited nor overridden.
    pub(super) fn restore_deferred(&self, plan: &Plan) {
        let queue = self.deferred.borrow().clone();
        for DeferredChange { change, base } in queue {
            // The journal's replay has restored the timers that this change had cancelled.
            change.cancel_timers(plan);
            if !change.is_inherited(plan) && !change.is_transient(plan) && change.matches_base(plan, base) {
                // A change fails if the configuration no longer has its object.
                let _ = change.settle(plan);
            }
        }
    }
}

/// Writes the current queue to the data directory, and returns whether that has succeeded.
pub(super) async fn store_deferred(node: &Node, shared: &SharedState) -> bool {
    let _writing = shared.deferred_store_lock.lock().await;
    let queue = shared.deferred.subscribe();
    let encode = move || postcard::to_allocvec(&*queue.borrow()).ok();
    let Some(encoded) = run_blocking(encode).await else { return false };
    node.store_deferred_changes(encoded).await.is_ok()
}

/// Commits the deferred changes in order, whenever there is a quorum. Never returns.
pub(super) async fn commit_deferred(node: &Node, shared: &SharedState) {
    let mut queue = shared.deferred.subscribe();
    let mut max_length = MAX_BATCH_LENGTH;
    loop {
        let changes: Vec<_> = queue.borrow_and_update().iter().take(max_length).cloned().collect();
        let Some((first, rest)) = changes.split_first() else {
            max_length = MAX_BATCH_LENGTH;
            // This cannot fail, because `shared` owns the sender.
            let _ = queue.changed().await;
            continue;
        };

        // The node's own audit log has the real requester of each change.
        let by = Requester { socket: "a socket".to_owned(), peer: "without a quorum".to_owned() };
        let pending = shared.waiting.register();
        shared.last_deferred_request.store(pending.number(), Ordering::Release);
        let decision = Decision::Batch(Box::new(Batch {
            first: shared.proposal(&pending, first.change.clone(), first.base, &by),
            rest: rest.iter().map(|deferred| (deferred.change.clone(), deferred.base)).collect(),
        }));
        let outcome = if !fits_in_entry(&decision) {
            Outcome::Refused("It is too large.".to_owned())
        } else if let Ok((_, outcome)) = node.commit(decision, now() + COMMIT_TIMEOUT).await {
            outcome
        } else {
            // Changes are idempotent, so they can be repeated even if the outcome is unknown.
            sleep(RETRY_INTERVAL).await;
            continue;
        };

        if let Outcome::Refused(reason) = outcome {
            if !rest.is_empty() {
                max_length = changes.len() / 2;
                continue;
            }
            let text = format!("a change stays on this node only: {}. {reason}", describe(&first.change));
            shared.events.record(Severity::Warning, text);
        }
        shared.deferred.send_modify(|queue| drop(queue.drain(..changes.len())));
        let is_finished = shared.deferred.borrow().is_empty();
        if is_finished && !store_deferred(node, shared).await {
            let text = "cannot record that the changes made without a quorum are committed, so a restart repeats them.";
            shared.events.record(Severity::Warning, text.to_owned());
        }
    }
}
