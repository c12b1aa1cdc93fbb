//! Gives the cluster the runtime changes of a running lb that becomes one of its nodes.

use super::CommandReplicator;
use lb_engine::admin::management;
use lb_proxy::change::{Authority, COMMIT_TIMEOUT, Override};
use lb_proxy::compile::Plan;
use lb_proxy::model::plan::keeps_changes;
use lb_proxy::model::written::{self, Cause};
use lb_push::Standalone;
use lb_wire::change::{Change, PatternEdit};
use std::time::Instant;

/// Size in bytes up to which additions to a list are merged into one change. It is far below that of a log entry.
const MAX_MERGED_SIZE: usize = 8 << 10;

impl CommandReplicator {
    /// Replicates the changes that `plan` has inherited from a worker without a cluster, whose authority has `exported`
    /// its state. The active plan must be locked.
    pub(super) fn adopt_changes(&self, plan: &Plan, exported: &[u8]) {
        if !keeps_changes(&plan.config) {
            return;
        }
        // An added server may use an edited certificate, so those come first.
        self.spread(Standalone::restore_tls_edits(exported, plan));

        let mut changes = Vec::new();
        for (item, base) in plan.adopt_overrides() {
            match item {
                Override::Permanent(change) => changes.push((change, base)),
                Override::Broadcast(words) => self.start_broadcast(words),
                Override::Temporary(..) | Override::Unreplayable(_) => {}
            }
        }
        for (change, base) in merge_additions(changes) {
            self.defer_with_base(change, base);
        }
    }

    /// Shares what rules and scripts have written in the previous worker, which kept no records. It stays out of the Raft
    /// log, because clients choose its keys. The active plan must be locked.
    pub(super) fn adopt_writes(&self, plan: &Plan) {
        // A witness replicates no writes.
        if self.replication.writes().is_none() {
            return;
        }
        let entries = self.shared.applied_entries();
        let commands: Vec<&Change> = entries.iter().map(|(_, entry)| &entry.change).collect();
        let mut keys = plan.written_keys(&commands);
        self.shared.edit_differences(|differences| keys.retain(|(key, _)| !differences.may_be_local(key)));

        written::enable();
        for (key, is_created) in keys {
            written::mark(Cause::Client, is_created, || key);
        }
    }

    fn start_broadcast(&self, words: Vec<String>) {
        let Ok(runtime) = management::runtime() else { return };
        let replicator = self.commit_handle();
        runtime.spawn(async move {
            // A node that does not confirm the command receives it when it connects.
            let _ = replicator.broadcast(&words, Instant::now() + COMMIT_TIMEOUT).await;
        });
    }
}

/// Merges consecutive additions to a list, because each change takes room in the journal.
fn merge_additions(changes: Vec<(Change, u64)>) -> Vec<(Change, u64)> {
    let mut merged: Vec<(Change, u64)> = Vec::new();
    let mut last_size = 0;
    for (change, base) in changes {
        let size = postcard::experimental::serialized_size(&change).unwrap_or(MAX_MERGED_SIZE);
        last_size += size;
        if last_size <= MAX_MERGED_SIZE
            && let Some((name, PatternEdit::Add { entries: added, .. })) = change.as_patterns()
            && let Some((Change::Patterns { list, edit: PatternEdit::Add { entries, .. } }, _)) =
                merged.last_mut()
            && list.as_str() == name
        {
            entries.extend_from_slice(added);
        } else {
            last_size = size;
            merged.push((change, base));
        }
    }
    merged
}
