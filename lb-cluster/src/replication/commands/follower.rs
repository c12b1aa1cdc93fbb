//! Passes what Raft has committed to the owner of the overrides.

use super::failure_log::FailureLog;
use super::{Handle, queue};
use crate::replication::memory::purges;
use lb_overrides::{Key, Owner, Ticket};
use lb_proxy::change::ActivePlan;
use lb_wire::process::Severity;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::runtime::Builder;
use tokio::sync::oneshot;

/// Applies the changes already committed, then spawns the thread, which exits when `stop` closes.
pub(super) fn start(
    handle: Handle,
    active_plan: Arc<ActivePlan>,
    stop: oneshot::Receiver<Infallible>,
) -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_time().build()?;
    handle.follow(&active_plan, &[]);

    let work = async move {
        let has_proxies = !handle.shared.is_witness.load(Ordering::Relaxed);
        tokio::select! {
            _ = stop => {}
            () = follow_log(&handle, &active_plan) => {}
            () = queue::run(&handle, &active_plan), if has_proxies => {}
        }
    };
    std::thread::Builder::new().name("lb-cluster-make".into()).spawn(move || runtime.block_on(work))?;
    Ok(())
}

/// Never returns.
async fn follow_log(handle: &Handle, active_plan: &ActivePlan) {
    let shared = &handle.shared;
    let mut updates = shared.replica.places();
    let mut failure_log = FailureLog::default();
    loop {
        handle.follow(active_plan, &[]);
        let live_after = shared.live_after_index.load(Ordering::Acquire);
        let is_live = *shared.applied_index.borrow() > live_after;
        active_plan.owner(|owner| {
            for (key, reason) in owner.take_refusals() {
                // The client that has just sent a command receives the reason itself.
                if !is_live || owner.command(&key).is_none_or(|entry| entry.author != shared.node.0) {
                    shared.counts.unmade.inc();
                    failure_log.record(&key, &reason);
                }
            }
        });
        if let Some(text) = failure_log.take_warning() {
            shared.events.record(Severity::Warning, text);
        }

        let warning_is_due = async {
            match failure_log.due() {
                Some(due) => tokio::time::sleep_until(due.into()).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            Ok(()) = updates.changed() => {}
            () = warning_is_due => {}
        }
    }
}

impl Handle {
    /// Applies what has been committed since the last call. The queued events `committed` are among that.
    pub(super) fn follow(&self, active_plan: &ActivePlan, committed: &[Ticket]) {
        let shared = &self.shared;
        let applied_index = *shared.applied_index.borrow();
        let imported_index = shared.import.lock().progress.index;
        let (table, entries, has_journal, last_index) = shared.replica.look(|state, last_index| {
            let journal = state.changes();
            (state.overrides().cloned(), journal.after(imported_index), journal.last_index() > 0, last_index)
        });
        // A new worker inherits an index that its replica reaches only once the leader updates it.
        if last_index < applied_index || (last_index == applied_index && committed.is_empty()) {
            return;
        }
        if shared.is_witness.load(Ordering::Relaxed) {
            shared.applied_index.send_replace(last_index);
            return;
        }

        let live_after = shared.live_after_index.load(Ordering::Acquire);
        active_plan.with_owner(|owner, plan| {
            let mut keys = shared.import.lock().import(owner, plan, &entries, live_after, shared.node);
            let mut committed = committed.to_vec();
            if table.is_some()
                && let Some(writes) = self.replication.writes()
            {
                writes.set_upgraded();
            }
            if table.is_some() && !has_journal {
                committed.extend(
                    owner.queued().filter(|(_, queued)| queued.is_imported).map(|(ticket, _)| ticket),
                );
            }

            let is_new = applied_index >= live_after;
            let written = owner.follow(plan, table.unwrap_or_default(), &committed, is_new);
            if is_new && written.contains(&Key::MissedPurge(shared.node.0)) {
                purges::empty_caches(active_plan.plan(), &shared.events, "it was out of reach");
            }
            if is_new {
                keys.extend(written);
            }
            announce(active_plan, owner, &keys);
            shared.edit_differences(|differences| differences.refresh(owner, plan));

            // Update the index while the plan is locked, so that a reload sees it together with the applied changes.
            active_plan.set_log_index(last_index);
            shared.applied_index.send_replace(last_index);
        });
    }
}

/// Reports the keys that commands have just written.
fn announce(active_plan: &ActivePlan, owner: &Owner, keys: &[Key]) {
    if keys.iter().any(|key| key.list().is_some()) {
        active_plan.announce_list_command();
    }

    // A command is a possible cause of later problems. Only the node that has received it knows its author.
    let is_by_peer = |key: &&Key| owner.command(key).is_some_and(|entry| entry.author != owner.member());
    let object = match keys.iter().rfind(is_by_peer) {
        None | Some(Key::MissedPurge(_)) => return,
        Some(Key::Server { backend, server, .. }) => format!("server {backend}/{server}"),
        Some(key) => key.list().unwrap_or("a setting").to_owned(),
    };
    lb_wire::timeline::record_change(&format!("A command on another node has changed {object}."));
}
