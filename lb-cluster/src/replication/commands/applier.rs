//! Applies runtime API changes that Raft has committed to this node's running proxy, in log order.
//!
//! The replicated state keeps the changes in a compacted *journal*. A node replays that after a start or reload,
//! because the configuration file has none of them. An old change is skipped (*superseded*) if the file has changed
//! that setting since. To detect this, each entry has a *base*: the hash of the configured value for which it was made.

use super::SharedState;
use super::failure_log::FailureLog;
use crate::replication::records::writes::Writes;
use crate::state::{Entry, is_gone};
use lb_proxy::change::{self, ActivePlan, Applied, ChangeBase, ChangeKeys, ChangeSetting, SettleChange};
use lb_proxy::compile::Plan;
use lb_wire::change::{Change, PatternEdit};
use lb_wire::process::Severity;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::runtime::Builder;
use tokio::sync::oneshot;

/// Interval between attempts to delete a server that still has connections.
const DELETE_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// State of the thread that applies runtime API changes to the running proxy once Raft has committed them.
pub(super) struct Applier {
    shared: Arc<SharedState>,
    /// Changes deferred until a server's connections have closed, in log order.
    delayed: Vec<Entry>,
    failure_log: FailureLog,
    /// The records of what rules have written, which changes can overwrite.
    writes: Option<Arc<Writes>>,
}

/// The relation of a stored change to this node. Only a new change is certain to be more recent than the node's
/// configuration file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Recency {
    /// Committed while this process was running.
    New,
    /// Committed before this process started, and not part of any state that it has inherited.
    Missed,
    /// Applied to the configuration that a reload has replaced.
    Applied,
}

/// An edit of an ACL or a map, from the journal.
struct ListEdit {
    log_index: u64,
    entry: Entry,
    /// Whether the edit was committed while this process was running.
    is_new: bool,
}

/// Result of applying one change.
enum ApplyResult {
    Done(Applied),
    /// The change was skipped, because this node and the proposing node configure the affected setting
    /// differently.
    Superseded,
    Delayed,
}

impl Applier {
    pub(super) fn new(shared: Arc<SharedState>) -> Self {
        Self { shared, delayed: Vec::new(), failure_log: FailureLog::default(), writes: None }
    }

    pub(super) fn with_writes(self, writes: Option<Arc<Writes>>) -> Self {
        Self { writes, ..self }
    }

    /// Applies the changes already committed, then spawns the applier thread, which exits when
    /// `stop` closes.
    pub(super) fn start(
        mut self,
        active_plan: Arc<ActivePlan>,
        mut stop: oneshot::Receiver<Infallible>,
    ) -> io::Result<()> {
        let runtime = Builder::new_current_thread().enable_time().build()?;
        self.apply_committed(&active_plan);
        let work = async move {
            let mut updates = self.shared.replica.places();
            loop {
                self.apply_committed(&active_plan);
                self.retry_delayed(&active_plan);
                self.report_failures();
                let retry_at = (!self.delayed.is_empty()).then(|| Instant::now() + DELETE_RETRY_INTERVAL);
                let wake = match (retry_at, self.failure_log.due()) {
                    (Some(retry_at), Some(warning)) => Some(retry_at.min(warning)),
                    (retry_at, warning) => retry_at.or(warning),
                };
                let sleep = async move {
                    match wake {
                        Some(wake) => tokio::time::sleep_until(wake.into()).await,
                        None => std::future::pending().await,
                    }
                };
                tokio::select! {
                    _ = &mut stop => return,
                    Ok(()) = updates.changed() => {}
                    () = sleep => {}
                }
            }
        };
        std::thread::Builder::new().name("lb-cluster-make".into()).spawn(move || runtime.block_on(work))?;
        Ok(())
    }

    /// Applies the entries committed since the last call.
    fn apply_committed(&mut self, active_plan: &ActivePlan) {
        let applied_index = *self.shared.applied_index.borrow();
        let replica = Arc::clone(&self.shared.replica);
        let (entries, last_index, is_contiguous) = replica.look(|state, last_index| {
            (
                state.changes().after(applied_index),
                last_index,
                applied_index == 0 || state.changes().reaches(applied_index),
            )
        });
        // After a reload, a new worker inherits an applied index that its replica reaches only once the leader updates
        // it.
        if last_index <= applied_index {
            return;
        }

        active_plan.with(|plan| {
            if let Some(writes) = &self.writes {
                let deferred = entries.iter().filter(|(_, entry)| self.shared.was_deferred(entry));
                writes.supersede_deferred_commands(
                    plan,
                    deferred.map(|(index, entry)| (*index, &entry.change)),
                );
            }
            let changes = entries.iter().map(|(log_index, entry)| (*log_index, &entry.change));
            let overwritten = self.writes.as_ref().map(|writes| writes.begin_commands(plan, changes));
            if !is_contiguous {
                // Compaction has dropped entries that this node never applied, which may include `del server`.
                self.remove_deleted_servers(plan);
            }
            let includes_history = self.shared.includes_history(&entries);
            // A proxy that has just started has no dynamically added servers yet, so skip old `del server`
            // changes.
            let has_just_started = applied_index == 0;
            let entries = entries.into_iter().filter(|(_, entry)| !has_just_started || !is_gone(entry));
            let live_after = self.shared.live_after_index.load(Ordering::Acquire);
            let recency = |log_index| if log_index > live_after { Recency::New } else { Recency::Missed };
            self.apply_all(
                plan,
                entries.map(|(log_index, entry)| (log_index, entry, recency(log_index))).collect(),
            );
            if includes_history {
                self.shared.restore_deferred(plan);
            }
            if let Some((writes, overwritten)) = self.writes.as_ref().zip(overwritten) {
                writes.finish_commands(plan, overwritten, last_index);
            }
            // Update the index while the plan is locked, so that a reload sees it together with the applied changes.
            self.shared.applied_index.send_replace(last_index);
            *self.shared.inherited_entries() = None;
        });
    }

    /// Applies the stored changes that a reloaded configuration has not inherited, before it carries traffic. The
    /// applier thread remains responsible for later and for deferred changes.
    pub(super) fn prepare(shared: &Arc<SharedState>, plan: &Plan) {
        let mut applier = Self::new(Arc::clone(shared));
        let entries = shared.applied_entries().into_iter();
        applier.apply_all(
            plan,
            entries.map(|(log_index, entry)| (log_index, entry, Recency::Applied)).collect(),
        );
        applier.report_failures();
    }

    fn report_failures(&mut self) {
        let Some(text) = self.failure_log.take_warning() else { return };
        if !self.shared.is_witness.load(Ordering::Relaxed) {
            self.shared.events.record(Severity::Warning, text);
        }
    }

    /// Retries changes that were deferred because a server still had connections.
    fn retry_delayed(&mut self, active_plan: &ActivePlan) {
        if self.delayed.is_empty() {
            return;
        }
        let delayed = std::mem::take(&mut self.delayed);
        // Only list edits use the log index, and they are never delayed, so `u64::MAX` is a placeholder.
        active_plan.with(|plan| {
            self.apply_all(plan, delayed.into_iter().map(|entry| (u64::MAX, entry, Recency::New)).collect())
        });
    }

    /// Deletes dynamically added servers that no longer exist in the replicated state.
    fn remove_deleted_servers(&mut self, plan: &Plan) {
        let added = change::added_servers(plan);
        let gone: Vec<_> = self.shared.replica.look(|state, _| {
            let known = |(backend, server): &(String, String)| state.changes().has_added(backend, server);
            added.into_iter().filter(|server| !known(server)).collect()
        });
        for (backend, server) in gone {
            // No command waits for the result, and the journal has no entry to report a failure for.
            let _ = Change::DeleteServer { backend, server }.settle(plan);
        }
    }

    /// Applies changes in order. Each has its log index. Consecutive edits of the same ACL or map are one batch.
    fn apply_all(&mut self, plan: &Plan, entries: Vec<(u64, Entry, Recency)>) {
        // The edits of one list that have been collected but not applied yet.
        let mut batch: Option<(String, Vec<ListEdit>)> = None;
        for (log_index, entry, recency) in entries {
            // Skip a change whose effect the new plan has inherited. Test that here and not before the loop, because an
            // added server inherits its settings only when its `add server` entry is applied.
            if recency == Recency::Applied && entry.change.is_inherited(plan) {
                continue;
            }
            self.shared.edit_differences(|local| local.supersede(plan, &entry.change));

            let list = entry.change.as_patterns().map(|(list, _)| list);
            if let Some((previous, edits)) = batch.take_if(|(previous, _)| list != Some(previous.as_str())) {
                self.apply_list_edits(plan, &previous, edits);
            }

            let is_new = recency == Recency::New;
            if is_new && entry.id.node != self.shared.node {
                record_change_of_peer(&entry.change);
            }
            if let Some(list) = list {
                let (_, edits) = batch.get_or_insert_with(|| (list.to_owned(), Vec::new()));
                edits.push(ListEdit { log_index, entry, is_new });
            } else {
                let outcome = self.apply(plan, &entry, is_new);
                self.record_result(entry, outcome);
            }
        }

        if let Some((list, edits)) = batch {
            self.apply_list_edits(plan, &list, edits);
        }
    }

    /// Applies consecutive edits of the ACL or map `list`, except old ones that its file has superseded.
    fn apply_list_edits(&mut self, plan: &Plan, list: &str, batch: Vec<ListEdit>) {
        let (effective, superseded): (Vec<_>, Vec<_>) = batch.into_iter().partition(|edit| {
            edit.is_new || self.shared.should_replay(plan, list, edit.log_index, &edit.entry)
        });
        for ListEdit { log_index, entry, .. } in &effective {
            let concerns_keys =
                entry.change.as_patterns().is_some_and(|(_, edit)| super::own_edits::keys(edit).is_some());
            let is_own = entry.id.node == self.shared.node;
            self.shared.list_history.lock().record_edit(list, *log_index, is_own, concerns_keys);
        }
        self.shared.list_activity.notify_one();

        // The skipped edits may include `prepare` and `commit`. Adopt their version numbers, which later commands refer
        // to.
        if !superseded.is_empty() {
            let (current, next) = self.shared.replica.look(|state, _| state.changes().numbers(list));
            change::renumber_patterns(plan, list, current, next);
        }
        for edit in superseded {
            self.record_result(edit.entry, ApplyResult::Superseded);
        }

        // Rewrite the edits so that they skip the keys that a pushed file has overridden since.
        let Some(first) = effective.first() else { return };
        let replay = self.shared.prepare_replay(plan, list, first.log_index);
        let mut edits: Vec<Vec<PatternEdit>> = Vec::new();
        for ListEdit { log_index, entry, .. } in &effective {
            if let Some((_, edit)) = entry.change.as_patterns() {
                edits.push(replay.translate(*log_index, edit));
            }
        }

        // An entry can become several edits. Its result is that of the last one.
        let mut results = change::settle_patterns(plan, list, edits.iter().flatten()).into_iter();
        self.shared.edit_differences(|local| local.follow_edits(plan, list, edits.iter().flatten()));
        for (ListEdit { entry, is_new, .. }, parts) in effective.into_iter().zip(&edits) {
            let result = results.by_ref().take(parts.len()).last().unwrap_or(Ok(()));
            // Ignore errors from replayed edits. An edit that failed originally is expected to fail again.
            let result = if is_new { result } else { Ok(()) };
            self.record_result(entry, ApplyResult::Done(result));
        }
    }

    /// Applies one change other than a list edit. `is_new` is false if the change is being replayed.
    fn apply(&self, plan: &Plan, entry: &Entry, is_new: bool) -> ApplyResult {
        let change = &entry.change;
        if !is_new && change.is_transient(plan) {
            return ApplyResult::Done(Ok(()));
        }
        if !is_new && !entry.change.matches_base(plan, entry.base) {
            return ApplyResult::Superseded;
        }
        // A `del server` has nothing to do if this node does not have the added server.
        if is_gone(entry) && !change.targets_added_server(plan) {
            return ApplyResult::Done(Ok(()));
        }

        // A change waits behind any delayed change to the same server, to preserve their order.
        let is_same = |other: &Entry| other.change.server() == change.server();
        if change.server().is_some() && self.delayed.iter().any(is_same) || change.is_delayed(plan) {
            return ApplyResult::Delayed;
        }
        let exists = matches!(change, Change::AddServer { .. }) && change.targets_added_server(plan);
        if !is_new && exists {
            return ApplyResult::Done(Ok(()));
        }
        let result = change.settle(plan);
        if is_new {
            change.mark_health(plan);
        }
        ApplyResult::Done(result)
    }

    /// Passes the result to the waiting client if this process has proposed `entry`. Otherwise logs any failure.
    fn record_result(&mut self, entry: Entry, outcome: ApplyResult) {
        let result = match outcome {
            ApplyResult::Done(result) => result,
            ApplyResult::Delayed => {
                self.delayed.push(entry.clone());
                Ok(())
            }
            ApplyResult::Superseded => {
                self.shared.counts.unmade.inc();
                self.failure_log.record(&entry, "superseded by this node's configuration");
                return;
            }
        };
        if entry.id.node == self.shared.node && entry.id.life == self.shared.incarnation {
            self.shared.waiting.complete(entry.id, &result);
        } else if let Err(reason) = result {
            self.shared.counts.unmade.inc();
            self.failure_log.record(&entry, &reason);
        }
    }
}

/// Records a command as a possible cause of later problems. Only the node that has received it knows its author.
fn record_change_of_peer(change: &Change) {
    let object = match (change.server(), change.as_patterns()) {
        (Some((backend, server)), _) => format!("server {backend}/{server}"),
        (None, Some((list, _))) => list.to_owned(),
        (None, None) => "a setting".to_owned(),
    };
    lb_wire::timeline::record_change(&format!("A command on another node has changed {object}."));
}
