//! Validates a command, and commits its writes.

use super::dispatcher::SessionRequest;
use super::{APPLY_TIMEOUT, Handle, SharedState};
use crate::runtime::wall_millis;
use crate::state::{Decision, Outcome, RequestId, Submission, describe};
use lb_consensus::raft::Undecided;
use lb_overrides::{Command, Event, Key, Owner, Refusal, Site, Update, Value};
use lb_proxy::change::timers::check_temporary;
use lb_proxy::change::{
    ActivePlan, CANNOT_BE_UNDONE, COMMIT_TIMEOUT, CheckChange, CommitError, Request, concerns_own_copy,
    purge, without_ids,
};
use lb_proxy::compile::Plan;
use lb_wire::change::{Change, PatternEdit};
use lb_wire::process::Severity;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

/// Maximum number of events that wait for a quorum, above which commands are refused.
const MAX_QUEUE_LENGTH: usize = 1_000_000;

/// A validated command.
struct Drafted {
    /// Without those that repeat an earlier command.
    changes: Vec<Change>,
    writes: Vec<Event>,
}

impl Handle {
    /// Commits `request`, and waits until this node has applied it.
    pub(super) async fn replicate(
        &self,
        active_plan: &ActivePlan,
        request: Request<'_>,
    ) -> Result<(), CommitError> {
        self.wait_for_queued_commands(request.deadline).await?;
        loop {
            self.shared.wait_for_import(request.deadline).await;
            let has_older_member = self.shared.has_older_member();
            let (drafted, revision, for_journal) = active_plan.with_owner(|owner, plan| {
                let drafted = self.validate(owner, plan, request)?;
                let for_journal = has_older_member
                    .then(|| super::import::proposals(owner, plan, &drafted.changes, &drafted.writes));
                Ok::<_, CommitError>((drafted, owner.table().revision(), for_journal))
            })?;
            if drafted.writes.is_empty() {
                return Ok(());
            }

            let keys: Vec<Key> = drafted.writes.iter().map(|write| write.key().clone()).collect();
            let outcome = match for_journal {
                // The journal would apply the command on all nodes.
                Some(_) if drafted.writes.iter().filter_map(Event::written).any(|entry| entry.is_local) => {
                    return self.defer(active_plan, request).await;
                }
                Some(changes) => self.append_to_journal(changes, request.by, request.deadline).await?,
                None => {
                    let submission = Submission {
                        update: Update {
                            now: wall_millis(),
                            revision: Some(revision),
                            events: drafted.writes,
                        },
                        by: request.by.clone(),
                        descriptions: descriptions(&drafted.changes, request.ends_at.is_some()),
                        ends_journal: false,
                    };
                    self.submit(&submission, request.deadline).await?
                }
            };

            match outcome {
                Outcome::Done => return active_plan.owner(|owner| first_refusal(owner, &keys)),
                Outcome::Refused(reason) => return Err(CommitError::Refused(reason)),
                // This node has the other command now, and validates this one again.
                Outcome::Conflict if Instant::now() < request.deadline => {}
                Outcome::Conflict => return Err(CommitError::Refused(Refusal::Conflict.to_string())),
            }
        }
    }

    /// Applies `request` on this node, stores it, and leaves its commit to the queue. A node that serves without a
    /// quorum, such as the survivor of a pair, must be able to ban a client or drain a server.
    pub(super) async fn defer(
        &self,
        active_plan: &ActivePlan,
        request: Request<'_>,
    ) -> Result<(), CommitError> {
        let result = active_plan.with_owner(|owner, plan| {
            if owner.queue_length() >= MAX_QUEUE_LENGTH {
                return Err(CommitError::NotCommitted(format!(
                    "{MAX_QUEUE_LENGTH} changes are waiting for a quorum"
                )));
            }
            let Drafted { writes, .. } = self.validate(owner, plan, request)?;
            let keys: Vec<Key> = writes.iter().map(|write| write.key().clone()).collect();
            owner.enqueue(plan, writes);
            owner.take_refusals();
            self.shared.note_waiting_commands(owner);
            self.shared.edit_differences(|differences| differences.refresh(owner, plan));
            first_refusal(owner, &keys)
        });
        active_plan.announce_list_command();

        let stored = tokio::time::timeout_at(request.deadline.into(), self.store_queue(active_plan)).await;
        if result.is_ok() && !matches!(stored, Ok(true)) {
            let text = "cannot store a change that was made without a quorum, so a restart may undo it.";
            self.shared.events.record(Severity::Warning, text.to_owned());
        }
        result
    }

    fn validate(&self, owner: &mut Owner, plan: &Plan, request: Request<'_>) -> Result<Drafted, CommitError> {
        if request.ends_at.is_some() {
            check_temporary(owner, plan, request.changes).map_err(CommitError::Refused)?;
        }

        let mut changes = Vec::new();
        for original in request.changes {
            let change = without_ids(original.clone(), plan).map_err(CommitError::Refused)?;
            if request.ends_at.is_some() && change != *original {
                return Err(CommitError::Refused(CANNOT_BE_UNDONE.to_owned()));
            }
            let checked =
                if request.is_purge { purge::check(owner, plan, &change) } else { change.check(plan) };
            match checked {
                Ok(()) => changes.push(change),
                // Nodes with another file may have the key that this one lacks.
                Err(_) if self.shared.deletes_from_differing_list(&change) => changes.push(change),
                // Tools often send the same command to every node.
                Err(_) if is_repetition(owner, plan, &change) => {}
                Err(reason) => return Err(CommitError::Refused(reason)),
            }
        }

        let command = Command { deadline: request.ends_at, ..Command::new(&changes) };
        let mut writes = purge::cancel(owner, plan, &changes);
        writes.extend(self.draft(owner, plan, command));
        Ok(Drafted { changes, writes })
    }

    /// Returns the writes of `command`. Those that concern this node's own servers and frontends are only for this node.
    pub(super) fn draft(&self, owner: &mut Owner, plan: &Plan, command: Command<'_>) -> Vec<Event> {
        let has_own_machine = !self.shared.is_on_loopback.load(Relaxed);
        let is_local =
            |change: &Change| has_own_machine && concerns_own_copy(owner, plan, command.changes, change);
        let local: Vec<bool> = command.changes.iter().map(is_local).collect();
        owner.draft(plan, Command { local: &local, ..command })
    }

    /// Commits `submission`, and waits until this node has applied it.
    pub(super) async fn submit(
        &self,
        submission: &Submission,
        deadline: Instant,
    ) -> Result<Outcome, CommitError> {
        let pending = self.shared.waiting.register();
        let mut parts = submission.decisions(self.shared.request_id(pending.number()), pending.floor());
        let Some(last) = parts.pop() else { return Ok(Outcome::Done) };

        let mut deadline = deadline;
        for decision in parts {
            let decided =
                self.request(|answer| SessionRequest::Commit { decision, deadline, answer }).await.flatten();
            // Nothing takes effect without the last part.
            let (_, outcome) = decided.map_err(|undecided| CommitError::NotCommitted(undecided.reason()))?;
            if outcome != Outcome::Done {
                return Ok(outcome);
            }
            deadline = Instant::now() + COMMIT_TIMEOUT;
        }
        self.commit_and_wait(last, deadline).await
    }

    /// Commits `decision`, and waits until this node has applied it.
    pub(super) async fn commit_and_wait(
        &self,
        decision: Decision,
        deadline: Instant,
    ) -> Result<Outcome, CommitError> {
        let decided =
            self.request(|answer| SessionRequest::Commit { decision, deadline, answer }).await.flatten();
        let (index, outcome) = decided.map_err(|undecided| match undecided {
            Undecided::Not(reason) => CommitError::NotCommitted(reason),
            Undecided::Unknown(reason) => CommitError::Unknown(reason),
        })?;

        // Wait even if the change was rejected. A retry is then validated against the current state.
        match self.wait_applied(index, deadline + APPLY_TIMEOUT).await {
            Err(_) if outcome == Outcome::Done => Err(CommitError::NotYetApplied),
            _ => Ok(outcome),
        }
    }

    async fn wait_for_queued_commands(&self, deadline: Instant) -> Result<(), CommitError> {
        let mut has_waiting = self.shared.has_waiting_commands.subscribe();
        match tokio::time::timeout_at(deadline.into(), has_waiting.wait_for(|has_waiting| !has_waiting)).await
        {
            Ok(_) => Ok(()),
            Err(_) => Err(CommitError::NotCommitted("earlier changes are waiting for a quorum".to_owned())),
        }
    }
}

impl SharedState {
    pub(super) fn request_id(&self, number: u64) -> RequestId {
        RequestId { node: self.node, life: self.incarnation, number }
    }

    /// Returns whether `change` deletes a key from a list that another node has loaded with a different content.
    fn deletes_from_differing_list(&self, change: &Change) -> bool {
        let Some((list, PatternEdit::Delete { .. })) = change.as_patterns() else { return false };
        let own =
            self.sections.borrow().iter().flatten().find(|(name, _)| name == list).map(|(_, hash)| *hash);
        let Some(own) = own else { return false };

        let published: Vec<_> = self.replica.look(|state, _| state.fingerprints().collect());
        let mut others = published.iter().filter(|peer| peer.config.node != self.node);
        others.any(|peer| peer.config.sections.get(list).is_some_and(|hash| *hash != own))
    }
}

/// Returns whether the last command for the object of `change` was the same addition or deletion.
fn is_repetition(owner: &Owner, plan: &Plan, change: &Change) -> bool {
    let (key, value) = match change {
        Change::Patterns { list, edit: PatternEdit::Delete { key } } => {
            (plan.list_name(list).map(|list| Key::entry(&list, key)), Value::Absent)
        }
        Change::DeleteServer { .. } | Change::DeleteBackend { .. } => (Key::of(change), Value::Absent),
        Change::AddServer { .. } | Change::AddBackend { .. } => {
            (Key::of(change), Value::setting(change.clone()))
        }
        _ => return false,
    };
    key.and_then(|key| owner.command(&key)).is_some_and(|entry| entry.value == value)
}

fn first_refusal(owner: &Owner, keys: &[Key]) -> Result<(), CommitError> {
    match keys.iter().find_map(|key| owner.refusal(key)) {
        Some(reason) => Err(CommitError::Failed(reason.to_owned())),
        None => Ok(()),
    }
}

fn descriptions(changes: &[Change], is_temporary: bool) -> Vec<String> {
    let mut lines: Vec<String> = changes.iter().map(describe).collect();
    if is_temporary {
        lines.push("the change is temporary".to_owned());
    }
    lines
}
