//! Restores the runtime state after a start, a reload or another worker.

use super::import::{self, Import};
use super::{CommandReplicator, Handle, queue};
use crate::replication::memory::secrets;
use crate::state::NodeId;
use lb_engine::admin::broadcast;
use lb_overrides::{Command, Key, Owner};
use lb_proxy::change::timers::import_timer;
use lb_proxy::change::{ActivePlan, Authority, Override};
use lb_proxy::compile::Plan;
use lb_proxy::model::plan::keeps_changes;
use lb_proxy::model::written::{self, Cause};
use lb_push::{Standalone, TlsEdits};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The state that a worker passes to the one that replaces it, as JSON. The owner of the overrides travels with the plan's
/// state.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct ExportedState {
    /// `None` from a worker without a cluster.
    node: Option<NodeId>,
    /// The log index that the owner has reached.
    followed_index: u64,
    import: import::Progress,
    local_values: Vec<(Key, super::differences::LocalValue)>,
    local_tls_edits: TlsEdits,
}

impl CommandReplicator {
    /// Creates the owner of the overrides, and gives the first plan what is in force.
    pub(super) fn start(&self, active_plan: &Arc<ActivePlan>) {
        let shared = &self.handle.shared;
        let plan = active_plan.plan();
        let bytes = std::mem::take(&mut plan.inheritance().authority);
        let exported: ExportedState = serde_json::from_slice(&bytes).unwrap_or_default();

        // Inherited log indexes are valid only if the node has kept its ID, and therefore its Raft log.
        let is_same_node = exported.node == Some(shared.node);
        let inherited = plan.inheritance().overrides.take();
        let inherited = if is_same_node { inherited } else { None };
        let stored = queue::read_stored(&shared.replica);
        let is_first = inherited.is_none() && stored.is_none();
        let has_owner = inherited.is_some();
        let (progress, owner) = match inherited {
            Some(inherited) => {
                shared.applied_index.send_replace(exported.followed_index);
                shared.edit_differences(|differences| differences.local.extend(exported.local_values));
                self.handle.files.inherit_tls_edits(exported.local_tls_edits);
                (exported.import, Owner::from_inherited(inherited))
            }
            None => {
                let (progress, stored) = stored.unwrap_or_default();
                let table = shared.replica.look(|state, _| state.overrides().cloned()).unwrap_or_default();
                (progress, Owner::from_stored(shared.node.0, table, stored))
            }
        };
        *shared.import.lock() = Import::new(progress, &shared.replica);
        active_plan.owner(|known| *known = owner);

        active_plan.with(|plan| {
            let mut earlier = import::Earlier::default();
            if !has_owner && exported.node.is_some() {
                earlier = import::Earlier::from_worker(&bytes, is_same_node);
            } else if is_first {
                earlier = import::Earlier::from_disk(&shared.replica);
            }
            active_plan.owner(|owner| earlier.import_writes(owner, plan));
            self.load(active_plan, plan, is_first, || {
                active_plan.owner(|owner| earlier.import_commands(shared, owner, plan));
                if !has_owner && exported.node.is_some() {
                    share_broadcast_settings(plan);
                }
                active_plan.owner(|owner| secrets::offer(owner, plan, active_plan.write_version()));
                if exported.node.is_none() && !bytes.is_empty() {
                    self.adopt(active_plan, plan, &bytes);
                }
            });
            active_plan.owner(|owner| shared.note_waiting_commands(owner));
        });
    }

    /// Gives a newly loaded `plan` its overrides, and then calls `complete`. `is_first` means that this node has never
    /// loaded any files. The active plan must be locked.
    pub(super) fn load(
        &self,
        active_plan: &ActivePlan,
        plan: &Plan,
        is_first: bool,
        complete: impl FnOnce(),
    ) {
        let Handle { shared, replication, files, .. } = &self.handle;
        let tls_commands = lb_push::replicated_tls_edits(active_plan);
        let version = files.take_version_load();
        if !shared.is_witness.load(Relaxed) {
            lb_push::load_overrides(active_plan, plan, version.as_ref(), is_first, |_| ());
            complete();
            active_plan.owner(|owner| files.restore_local_tls_edits(owner, plan, version.as_ref()));
        }

        if let Some(writes) = replication.writes() {
            writes.resolve_overflow();
        }
        active_plan.owner(|owner| shared.edit_differences(|differences| differences.load(owner, plan)));
        files.record_load(shared.edit_differences(|differences| differences.files(plan)));
        files.save_discarded_lists(plan);
        for edit in &tls_commands {
            files.warn_if_discarded(plan, edit, version.as_ref());
        }
    }

    /// Gives the cluster the runtime changes that `plan` has inherited from a worker without a cluster, whose authority
    /// has `exported` its state.
    fn adopt(&self, active_plan: &ActivePlan, plan: &Plan, exported: &[u8]) {
        if !keeps_changes(&plan.config) {
            return;
        }
        // An added server may use an edited certificate, so those come first.
        let copies = active_plan.owner(|owner| Standalone::restore_tls_edits(exported, owner, plan));
        self.spread(active_plan, plan, copies);

        written::enable();
        let mut changes = Vec::new();
        for item in plan.adopt_overrides() {
            match item {
                Override::Permanent(change) => changes.push(change),
                Override::Broadcast(words) => broadcast::share_setting(&words),
                Override::Temporary(..) | Override::Purge(_) | Override::Unreplayable(_) => {}
            }
        }
        let timers = std::mem::take(&mut plan.inheritance().timers);
        let mut written = plan.written_keys();
        active_plan.owner(|owner| {
            let writes = self.handle.draft(owner, plan, Command::new(&changes));
            owner.enqueue_applied(plan, writes);
            for timer in &timers {
                import_timer(owner, plan, timer, false);
            }
            written.retain(|(key, _)| owner.command(key).is_none());
        });

        // What rules and scripts have written stays out of the Raft log, because clients choose its keys.
        for (key, is_created) in written {
            written::mark(Cause::Client, is_created, || key);
        }
    }

    pub(super) fn export(&self) -> Vec<u8> {
        let shared = &self.handle.shared;
        let state = ExportedState {
            node: Some(shared.node),
            followed_index: *shared.applied_index.borrow(),
            import: shared.import.lock().progress,
            local_values: shared
                .edit_differences(|differences| differences.local.clone().into_iter().collect()),
            local_tls_edits: self.handle.files.local_tls_edits(),
        };
        serde_json::to_vec(&state).unwrap_or_default()
    }
}

/// Shares the settings that broadcast commands have changed in a worker of lb 0.8.
fn share_broadcast_settings(plan: &Plan) {
    written::enable();
    for item in plan.overrides(Vec::new()) {
        if let Override::Broadcast(words) = item {
            broadcast::share_setting(&words);
        }
    }
}
