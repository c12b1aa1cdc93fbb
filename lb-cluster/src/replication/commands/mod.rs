//! Replication of runtime API commands.
//!
//! A change is proposed, committed, and applied to every node's engine in log order. The client
//! receives its response once the local node has applied the change. A read first waits for the
//! node to catch up with the leader's read index.
//!
//! Three components take part: runtime API sessions on the traffic threads; `dispatcher` on the cluster
//! thread, which communicates with the other nodes; and `applier`, which updates the engine on its
//! own thread because large pattern lists are slow to rebuild.
//!
//! Each proposal has a unique ID. The node that received the command retries until it gets a
//! response, and the state machine discards duplicates, so the change is applied once.
//!
//! The replicated state keeps the changes in a compacted *journal*, which a node replays after a start or reload. Each
//! has a *base*, the hash of the configured value that it overrides. The replay skips a change whose base no longer
//! matches, so that an edit of the configuration wins. ACL and map files have further rules, which are in
//! `list_history`.

mod adoption;
mod applier;
mod batch;
mod config_drift;
mod deferred;
mod differences;
mod dispatcher;
mod ended_keys;
mod failure_log;
mod list_history;
mod list_loads;
mod load_intent;
mod own_edits;
mod pending;
mod rewritten;
mod stored_form;

use applier::Applier;
use dispatcher::SessionRequest;
pub(crate) use dispatcher::serve;

use crate::control::DriverFlags;
use crate::counts::Counts;
use crate::events::Events;
use crate::messages::secrets::Record;
use crate::replication::records::broadcasts::{self, Broadcasts};
use crate::replication::records::writes;
use crate::replication::records::{CommandStates, SecretReplicator};
use crate::replication::tables::TableReplicator;
use crate::runtime::{incarnation_id, wall_millis};
use crate::state::{Decision, Entry, NodeId, Outcome, Proposal, RequestId, is_gone};
use async_trait::async_trait;
use deferred::DeferredChange;
use differences::{Differences, LocalChange};
use lb_consensus::raft::{Replica, Undecided};
use lb_proxy::change::deploy::ConfigStore;
use lb_proxy::change::peers::Peers;
use lb_proxy::change::{ActivePlan, Applied, Authority, CheckChange, CommitError};
use lb_proxy::compile::Plan;
use lb_tls::FileCopy;
use lb_wire::change::{Change, PatternEdit, Requester};
use list_history::{ListHistory, LoadReason};
use parking_lot::{Mutex, MutexGuard};
use pending::{PendingRequest, PendingRequests};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, mpsc, oneshot, watch};

/// Capacity of the request channel to the cluster thread.
const REQUEST_QUEUE_CAPACITY: usize = 256;
/// Maximum time that a command waits for this node to apply its committed change.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The proxy has not applied a committed log entry in time.
#[derive(Debug, thiserror::Error)]
#[error("this node lags behind the leader")]
struct ApplyTimeout;

/// State shared by the runtime API sessions, the cluster thread and the thread that applies committed
/// changes to the running proxy.
#[derive(Debug)]
pub(crate) struct SharedState {
    /// Whether this node is a witness, which has no proxies for the changes to apply to.
    pub(crate) is_witness: std::sync::atomic::AtomicBool,
    list_history: Mutex<ListHistory>,
    /// The entries of the loaded files against which this node's own edits are checked.
    files_to_verify: Mutex<BTreeMap<String, Arc<own_edits::Entries>>>,
    /// Signals a load of the pattern files, or an edit of one.
    list_activity: Notify,
    replica: Arc<Replica>,
    /// The pattern files for which a task is currently reverting the stored edits.
    rewritten_lists: Mutex<std::collections::BTreeSet<String>>,
    counts: Arc<Counts>,
    events: Events,
    node: NodeId,
    /// Identifier of this run of the node, which changes on every start.
    incarnation: u64,
    waiting: PendingRequests,
    /// Raft log index up to which runtime API changes have been applied to the running proxy.
    applied_index: watch::Sender<u64>,
    /// Raft read index obtained at start-up. Log entries up to this index are replayed history, and later
    /// entries are new changes. It is `u64::MAX` until the leader has responded, so that all entries count as history.
    live_after_index: AtomicU64,
    /// Names and fingerprints of this node's configuration sections, or `None` until the proxy has started.
    sections: watch::Sender<Option<Vec<(String, u64)>>>,
    /// This node's configuration hashes and `@local` changes, from which `sections` is computed.
    differences: Mutex<Differences>,
    /// The changes that the previous worker had applied before a reload. They replace the journal until this worker's
    /// replica has caught up.
    inherited_entries: Mutex<Option<Vec<(u64, Entry)>>>,
    /// The changes that this node has applied without a quorum, oldest first.
    deferred: watch::Sender<VecDeque<DeferredChange>>,
    /// The number of the last request that has proposed some of `deferred`. Other commands wait until that is empty.
    last_deferred_request: AtomicU64,
    /// Held while `deferred` is written to the disk, so that an older queue cannot replace a newer one.
    deferred_store_lock: tokio::sync::Mutex<()>,
}

/// The state that a worker passes to the one that replaces it at a reload, as JSON.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct ExportedState {
    node: Option<NodeId>,
    applied_index: u64,
    entries: Vec<Entry>,
    /// The log index of each entry.
    indexes: Vec<u64>,
    #[serde(rename = "list_ages")]
    list_history: Option<ListHistory>,
    /// The reason for the load, which the successor's replica may be too far behind to determine.
    #[serde(rename = "occasion")]
    load_reason: Option<LoadReason>,
    local_changes: BTreeMap<String, LocalChange>,
    secrets: Vec<(String, Record)>,
    tls_command_states: CommandStates,
    broadcasts: broadcasts::Inherited,
    deferred: VecDeque<DeferredChange>,
    /// `None` from a worker without a cluster.
    writes: Option<writes::Inherited>,
}

impl SharedState {
    /// Returns the stored changes that this node has applied, without tombstones. The active plan must be locked.
    fn applied_entries(&self) -> Vec<(u64, Entry)> {
        if let Some(entries) = &*self.inherited_entries() {
            return entries.clone();
        }
        let applied = *self.applied_index.borrow();
        let entries = self.replica.look(|state, _| state.changes().after(0)).into_iter();
        entries.filter(|(at, entry)| *at <= applied && !is_gone(entry)).collect()
    }

    fn inherited_entries(&self) -> MutexGuard<'_, Option<Vec<(u64, Entry)>>> {
        self.inherited_entries.lock()
    }

    fn proposal(&self, pending: &PendingRequest<'_>, change: Change, base: u64, by: &Requester) -> Proposal {
        let id = RequestId { node: self.node, life: self.incarnation, number: pending.number() };
        Proposal { id, floor: pending.floor(), base, change, by: by.clone(), at: wall_millis() }
    }

    /// Calls `edit`, and publishes the result for comparison with the other nodes.
    fn edit_differences<T>(&self, edit: impl FnOnce(&mut Differences) -> T) -> T {
        let mut differences = self.differences.lock();
        let result = edit(&mut differences);
        if let Some(update) = differences.take_update() {
            self.sections.send_replace(Some(update));
        }
        result
    }

    /// Records the Raft log index at which replayed history ends and new changes begin. Only the first call
    /// has an effect.
    fn set_live_after(&self, log_index: u64) {
        // The exchange fails if the index is set already.
        let _ =
            self.live_after_index.compare_exchange(u64::MAX, log_index, Ordering::AcqRel, Ordering::Acquire);
    }

    /// Returns whether a running proxy still lacks changes up to the Raft log index `index`.
    pub(crate) fn proxy_lags_behind(&self, index: u64) -> bool {
        self.sections.borrow().is_some() && *self.applied_index.borrow() < index
    }

    /// Returns whether a running proxy still lacks changes that this node's replica has.
    pub(crate) fn has_unapplied_changes(&self) -> bool {
        self.proxy_lags_behind(self.replica.look(|state, _| state.changes().last_index()))
    }
}

/// Commits runtime API changes on a cluster node by replicating them through the Raft log. The proxy calls
/// it through the `Authority` trait.
pub(crate) struct CommandReplicator {
    shared: Arc<SharedState>,
    requests: mpsc::Sender<SessionRequest>,
    /// Stops the applier thread when dropped.
    applier_tx: Mutex<Option<oneshot::Sender<Infallible>>>,
    /// Replicator of stick tables, secrets and configuration files. It is stored here so that it can be
    /// attached to the running proxy together with the command replicator.
    replication: TableReplicator,
    peers: Option<Arc<dyn Peers>>,
    store: Option<Arc<dyn ConfigStore>>,
    /// The flags of the main cluster, whose log has the changes.
    flags: Arc<DriverFlags>,
}

/// Receiving end of the channel that carries requests from runtime API sessions to the cluster thread.
pub(crate) struct RequestQueue {
    pub(crate) shared: Arc<SharedState>,
    requests: mpsc::Receiver<SessionRequest>,
    pub(crate) files: lb_push::Files,
}

impl CommandReplicator {
    /// Creates the replicator and the request queue that must be passed to [`serve`].
    pub(crate) fn new(
        node: NodeId,
        replica: Arc<Replica>,
        counts: Arc<Counts>,
        events: Events,
    ) -> (Self, RequestQueue) {
        let (requests, receiver) = mpsc::channel(REQUEST_QUEUE_CAPACITY);
        let shared = Arc::new(SharedState {
            list_history: Mutex::new(serde_json::from_slice(&replica.stored_lists).unwrap_or_default()),
            files_to_verify: Mutex::default(),
            list_activity: Notify::new(),
            rewritten_lists: Mutex::default(),
            is_witness: false.into(),
            replica,
            counts,
            events,
            node,
            incarnation: incarnation_id(),
            waiting: PendingRequests::default(),
            applied_index: watch::Sender::new(0),
            live_after_index: AtomicU64::new(u64::MAX),
            sections: watch::Sender::new(None),
            differences: Mutex::default(),
            inherited_entries: Mutex::default(),
            deferred: watch::Sender::default(),
            last_deferred_request: AtomicU64::new(0),
            deferred_store_lock: tokio::sync::Mutex::default(),
        });
        let queue =
            RequestQueue { shared: Arc::clone(&shared), requests: receiver, files: Default::default() };
        let replicator = Self {
            shared,
            requests,
            applier_tx: Mutex::default(),
            replication: TableReplicator::default(),
            peers: None,
            store: None,
            flags: Arc::default(),
        };
        (replicator, queue)
    }

    /// Attaches the replicator of stick tables, secrets and configuration files.
    pub(crate) fn with_replication(self, replication: TableReplicator) -> Self {
        Self { replication, ..self }
    }

    pub(crate) fn with_management(self, peers: Arc<dyn Peers>, store: Arc<dyn ConfigStore>) -> Self {
        Self { peers: Some(peers), store: Some(store), ..self }
    }

    pub(crate) fn with_flags(self, flags: Arc<DriverFlags>) -> Self {
        Self { flags, ..self }
    }

    /// Returns whether this node holds the VIPs without a quorum.
    fn serves_alone(&self) -> bool {
        self.flags.holds_alone.load(Ordering::Relaxed)
    }

    fn broadcasts(&self) -> Broadcasts {
        self.replication.secrets().map(|secrets| secrets.broadcasts().clone()).unwrap_or_default()
    }

    async fn request<T>(
        &self,
        make: impl FnOnce(oneshot::Sender<T>) -> SessionRequest,
    ) -> Result<T, Undecided> {
        let (answer, response) = oneshot::channel();
        if self.requests.try_send(make(answer)).is_err() {
            return Err(Undecided::Not("this node is overloaded or stopping".to_owned()));
        }
        // If no response arrives, the outcome is unknown, because the request may already have been
        // forwarded to the leader.
        response.await.map_err(|_| Undecided::Unknown("this node is stopping".to_owned()))
    }

    /// Waits until all changes up to Raft log index `log_index` have been applied to the running proxy.
    async fn wait_applied(&self, log_index: u64, deadline: Instant) -> Result<(), ApplyTimeout> {
        let mut applied = self.shared.applied_index.subscribe();
        let reached = applied.wait_for(|applied| *applied >= log_index);
        match tokio::time::timeout_at(deadline.into(), reached).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(ApplyTimeout),
        }
    }

    /// Returns the change to propose in place of `change`, and its base.
    fn stored_form(&self, plan: &Plan, change: Change) -> (Change, u64) {
        let shared = &self.shared;
        let latest_base = |list: &str| shared.replica.look(|state, _| state.changes().latest_base(list));
        let (change, mut base) = stored_form::select(plan, change, latest_base);
        if shared.repeats_ended_edit(plan, &change, base) {
            // A different base keeps the journal from dropping the edit as a duplicate. The nodes still apply it,
            // because they ignore the base of edits that follow their last load of the file (`list_history`).
            base ^= *shared.applied_index.borrow();
        }
        (change, base)
    }

    async fn replicate(
        &self,
        plan: &Plan,
        change: Change,
        by: &Requester,
        deadline: Instant,
    ) -> Result<(), CommitError> {
        let shared = &self.shared;
        let (change, base) = self.stored_form(plan, change);
        if let Err(refusal) = change.check(plan) {
            // Replicate a deletion even though the key is missing here, because nodes with a different file may still
            // have it. The same local error is then expected, and counts as success.
            if let Some((list, PatternEdit::Delete { .. })) = change.as_patterns()
                && shared.differs_between_nodes(list)
            {
                return match self.submit(change, base, by, deadline).await {
                    Err(CommitError::Refused(reason)) if reason == refusal => Ok(()),
                    result => result,
                };
            }

            // Validation may have failed only because the same change was already committed through another
            // node. Report success in that case.
            let is_already_committed = shared.replica.look(|state, _| state.changes().holds(&change));
            return if is_already_committed { Ok(()) } else { Err(CommitError::Refused(refusal)) };
        }
        self.submit(change, base, by, deadline).await
    }

    /// Commits `change` without validating it, and waits until this node has applied it.
    async fn submit(
        &self,
        change: Change,
        base: u64,
        by: &Requester,
        deadline: Instant,
    ) -> Result<(), CommitError> {
        let pending = self.shared.waiting.register();
        let proposal = self.shared.proposal(&pending, change, base, by);
        self.commit_and_wait(Decision::Change(Box::new(proposal)), deadline).await?;
        pending.result().map_err(CommitError::Refused)
    }

    /// Commits `decision`, and waits until this node has applied it.
    async fn commit_and_wait(&self, decision: Decision, deadline: Instant) -> Result<(), CommitError> {
        self.wait_for_deferred(deadline).await?;
        let decided =
            self.request(|answer| SessionRequest::Commit { decision, deadline, answer }).await.flatten();
        let (at, outcome) = decided.map_err(|undecided| match undecided {
            Undecided::Not(reason) => CommitError::NotCommitted(reason),
            Undecided::Unknown(reason) => CommitError::Unknown(reason),
        })?;

        // Wait for this node to apply the log entry, even if the change was rejected. If the client
        // retries, this node then validates the change against up-to-date state.
        let reached = self.wait_applied(at, deadline + APPLY_TIMEOUT).await;
        if let Outcome::Refused(reason) = outcome {
            return Err(CommitError::Refused(reason));
        }
        reached.map_err(|ApplyTimeout| CommitError::NotYetApplied)
    }

    fn count_proposal(&self, begun: Instant, error: Option<&CommitError>) {
        let counts = &self.shared.counts.proposals;
        counts.took.observe(begun.elapsed());
        match error {
            None => counts.made.inc(),
            Some(CommitError::Refused(_)) => counts.refused.inc(),
            Some(CommitError::NotCommitted(_)) => counts.uncommitted.inc(),
            Some(CommitError::Unknown(_) | CommitError::NotYetApplied) => counts.unknown.inc(),
        }
    }

    /// Gives `plan` the stored secrets and changes.
    fn restore_runtime_state(&self, plan: &Plan, load_reason: LoadReason) {
        let load = self.replication.files().and_then(|files| files.take_version_load());
        let mut ended_tls_edits = BTreeSet::new();
        // An added server may use a replicated certificate, so those come first.
        if let Some(secrets) = self.replication.secrets() {
            if let Some(load) = &load {
                ended_tls_edits = secrets.follow_version(plan, load);
            }
            secrets.prepare(plan);
        }
        self.load_lists(plan, load_reason, load.as_ref());
        Applier::prepare(&self.shared, plan);
        self.shared.restore_deferred(plan);
        if let Some(writes) = self.replication.writes() {
            writes.follow_load(plan, *self.shared.applied_index.borrow());
        }
        self.shared.edit_differences(|differences| differences.load(plan));

        if let Some(files) = self.replication.files() {
            files.record_load(self.shared.edit_differences(|differences| differences.files(plan)));
            files.save_discarded_lists(plan);
            if let Some(secrets) = self.replication.secrets() {
                for edit in secrets.edited_files() {
                    files.warn_if_discarded(plan, &edit, ended_tls_edits.contains(&edit.key()));
                }
            }
        }
    }
}

#[async_trait]
impl Authority for CommandReplicator {
    async fn propose(
        &self,
        active_plan: &ActivePlan,
        change: Change,
        by: &Requester,
        deadline: Instant,
    ) -> Applied {
        self.commit(active_plan, change, by, deadline).await.map_err(|error| error.to_string())
    }

    async fn commit(
        &self,
        active_plan: &ActivePlan,
        change: Change,
        by: &Requester,
        deadline: Instant,
    ) -> Result<(), CommitError> {
        if self.serves_alone() {
            active_plan.with(|plan| self.apply_and_defer(plan, change))?;
            self.wait_until_deferred_stored(deadline).await;
            return Ok(());
        }
        let begun = Instant::now();
        let result = self.replicate(&active_plan.plan(), change, by, deadline).await;
        self.count_proposal(begun, result.as_ref().err());
        result
    }

    async fn commit_all(
        &self,
        active_plan: &ActivePlan,
        changes: &[Change],
        by: &Requester,
        deadline: Instant,
    ) -> Result<Option<Applied>, CommitError> {
        if self.serves_alone() {
            return Ok(None);
        }
        let begun = Instant::now();
        let result = self.replicate_batch(&active_plan.plan(), changes, by, deadline).await;
        if !matches!(result, Ok(None)) {
            self.count_proposal(begun, result.as_ref().err());
        }
        result
    }

    async fn catch_up(&self, deadline: Instant) -> Applied {
        // What this node has is what clients get.
        if self.serves_alone() {
            return Ok(());
        }
        let response = self.request(|answer| SessionRequest::ReadIndex { deadline, answer }).await;
        let read_index = response.map_err(Undecided::reason)??;
        self.wait_applied(read_index, deadline).await.map_err(|error| error.to_string())
    }

    async fn broadcast(&self, words: &[String], deadline: Instant) -> Applied {
        let words = words.to_vec();
        let broadcasts = self.broadcasts();
        let failed =
            self.request(|answer| SessionRequest::Broadcast { broadcasts, words, deadline, answer }).await;
        // A node that is down obtains the command, or empties its caches, before it serves again.
        let nodes = self.peers.as_ref().map(|peers| peers.nodes()).unwrap_or_default();
        let is_down = |name: &str| nodes.iter().any(|node| node.name == name && !node.may_serve);
        let describe = |failures: Vec<(String, String)>| -> Vec<String> {
            let failures = failures.into_iter().filter(|(name, _)| !is_down(name));
            failures.map(|(name, reason)| format!("{name} ({})", reason.trim_end_matches('.'))).collect()
        };

        let reason = match failed.map(describe).map_err(Undecided::reason) {
            Ok(nodes) if nodes.is_empty() => return Ok(()),
            Ok(nodes) => format!(
                "not confirmed by {}. This node passes the command on when an unreachable node returns",
                nodes.join(", ")
            ),
            Err(reason) => format!("not sent to the other nodes, because {reason}"),
        };
        Err(format!("Done on this node, but {reason}. It is safe to repeat the command."))
    }

    async fn wait_until_received_by(&self, name: &str) {
        self.replication.wait_until_received_by(name).await;
    }

    fn peers(&self) -> Option<Arc<dyn Peers>> {
        self.peers.clone()
    }

    fn config_store(&self) -> Option<Arc<dyn ConfigStore>> {
        self.store.clone()
    }

    fn is_shared(&self) -> bool {
        true
    }

    /// Replicates TLS files that a runtime API command has changed.
    fn spread(&self, copies: Vec<FileCopy>) {
        if let Some(secrets) = self.replication.secrets() {
            secrets.publish(copies);
        }
    }

    fn edited_tls_files(&self) -> BTreeSet<String> {
        let copies = self.replication.secrets().map(SecretReplicator::edited_files).unwrap_or_default();
        copies.into_iter().filter(|copy| !copy.equals_base()).map(|copy| copy.name).collect()
    }

    /// Returns whether this node is the leader.
    fn speaks(&self) -> bool {
        self.replication.secrets().is_none_or(SecretReplicator::is_leader)
    }

    /// Restores the runtime state when the proxy starts, and starts the applier thread.
    fn begin(&self, active_plan: &Arc<ActivePlan>) {
        let exported = std::mem::take(&mut active_plan.plan().inheritance().authority);
        // Without a predecessor's state, all stored changes are applied and the secrets come from the peers.
        let inherited: ExportedState = serde_json::from_slice(&exported).unwrap_or_default();
        if let Some(secrets) = self.replication.secrets() {
            secrets.import(inherited.secrets);
            secrets.import_command_states(inherited.tls_command_states);
            secrets.broadcasts().attach_engine(active_plan, self.shared.events.clone(), inherited.broadcasts);
        }

        // The inherited log indexes are valid only if the node has kept its ID, and therefore its Raft log.
        let mut load_reason = None;
        if inherited.node == Some(self.shared.node) {
            load_reason = inherited.load_reason;
            // An entry without an index must not be lost, so it counts as the oldest.
            let indexes = inherited.indexes.into_iter().chain(std::iter::repeat(1));
            *self.shared.inherited_entries() = Some(indexes.zip(inherited.entries).collect());
            if let Some(mut history) = inherited.list_history {
                // Drop the records for recovering from a crash during a push, which a reload does not need. A load in
                // progress is inherited with the push's state, and one that has not begun is recorded again.
                history.end_load();
                *self.shared.list_history.lock() = history;
            }
            self.shared.applied_index.send_replace(inherited.applied_index);
        }

        self.shared.edit_differences(|differences| differences.local = inherited.local_changes);
        let deferred = if exported.is_empty() { self.shared.stored_deferred() } else { inherited.deferred };
        self.shared.deferred.send_replace(deferred);
        let has_unrecorded_writes = inherited.writes.is_none() && !exported.is_empty();
        if let Some((writes, records)) = self.replication.writes().zip(inherited.writes) {
            writes.import(records);
        }
        active_plan.with(|plan| self.restore_runtime_state(plan, load_reason.unwrap_or(LoadReason::Start)));
        // Only a cluster node exports its ID.
        if inherited.node.is_none() && !exported.is_empty() {
            active_plan.with(|plan| self.adopt_changes(plan, &exported));
        }
        if has_unrecorded_writes {
            active_plan.with(|plan| self.adopt_writes(plan));
        }
        self.replication.attach_engine(active_plan);

        let (stop_tx, stop_rx) = oneshot::channel();
        *self.applier_tx.lock() = Some(stop_tx);
        let applier = Applier::new(Arc::clone(&self.shared)).with_writes(self.replication.writes().cloned());
        if let Err(error) = applier.start(Arc::clone(active_plan), stop_rx) {
            let text = format!("cannot start the thread that applies replicated changes: {error}.");
            self.shared.events.record(lb_wire::process::Severity::Alert, text);
        }
    }

    fn apply_locally(&self, active_plan: &ActivePlan, change: &Change) -> Applied {
        active_plan.with(|plan| self.shared.edit_differences(|differences| differences.apply(plan, change)))
    }

    fn prepare(&self, plan: &Plan) {
        self.restore_runtime_state(plan, self.load_reason());
    }

    fn export_state(&self) -> Vec<u8> {
        let applied_index = *self.shared.applied_index.borrow();
        let (indexes, entries) = self.shared.applied_entries().into_iter().unzip();
        let writes = self.replication.writes().zip(self.replication.plan());
        let state = ExportedState {
            node: Some(self.shared.node),
            applied_index,
            entries,
            indexes,
            load_reason: Some(self.load_reason()),
            list_history: Some(self.shared.list_history.lock().clone()),
            local_changes: self.shared.edit_differences(|differences| differences.local.clone()),
            secrets: self.replication.secrets().map(SecretReplicator::export).unwrap_or_default(),
            tls_command_states: self
                .replication
                .secrets()
                .map(SecretReplicator::command_states)
                .unwrap_or_default(),
            broadcasts: self.broadcasts().export(),
            deferred: self.shared.deferred.borrow().clone(),
            writes: writes.map(|(writes, plan)| writes.export(&plan)),
        };
        serde_json::to_vec(&state).unwrap_or_default()
    }
}

#[cfg(test)]
mod stored_tests;
#[cfg(test)]
mod tests;
