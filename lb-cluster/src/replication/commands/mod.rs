//! Replication of runtime API commands and of edits, through the table of overrides in the Raft log.
//!
//! A command becomes writes, which are committed and then applied on every node. The client receives its response once
//! the local node has applied them. A read first waits for the node to catch up with the leader's read index. Edits, and
//! the commands of a node that serves without a quorum, are in force at once, and wait in a queue for their commit.
//!
//! - `submit` commits a command, on the thread of its session.
//! - `follower` passes the committed table to the owner of the overrides, on its own thread, because large pattern lists
//!   are slow to rebuild. `queue` runs on that thread too, and stores and commits the queued events.
//! - `dispatcher` communicates with the other nodes, on the cluster thread.
//! - `load` continues after a start, a reload or another worker.
//! - `import` has all that concerns the journal of lb 0.8.
//!
//! Each proposal has a unique ID. The node that received the command retries until it gets a response, and the state
//! machine discards duplicates.

mod differences;
mod dispatcher;
mod failure_log;
mod fingerprints;
mod follower;
mod import;
mod load;
mod pending;
mod queue;
mod submit;

use dispatcher::SessionRequest;
pub(crate) use dispatcher::serve;

use crate::control::DriverFlags;
use crate::counts::Counts;
use crate::events::Events;
use crate::replication::memory::secrets;
use crate::replication::tables::TableReplicator;
use crate::runtime::incarnation_id;
use crate::state::{Member, NodeId};
use async_trait::async_trait;
use differences::Differences;
use lb_consensus::raft::{Replica, Undecided};
use lb_overrides::{Key, MAX_TABLE_SIZE, MAX_WRITE_SIZE, Table, Value};
use lb_proxy::change::deploy::ConfigStore;
use lb_proxy::change::peers::Peers;
use lb_proxy::change::{ActivePlan, Applied, Authority, COMMIT_TIMEOUT, CommitError, Request};
use lb_proxy::compile::Plan;
use lb_push::Files;
use lb_tls::FileCopy;
use lb_wire::change::tls::Kind;
use lb_wire::change::{Change, Requester};
use parking_lot::Mutex;
use pending::PendingRequests;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot, watch};

/// Capacity of the request channel to the cluster thread.
const REQUEST_QUEUE_CAPACITY: usize = 256;

/// Maximum time that a command waits for this node to apply its committed change.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// Bytes that are reserved for the key and the OCSP response of a certificate, which later commands may supply.
const COMPANIONS_SIZE: usize = 16 << 10;

/// The proxy has not applied a committed log entry in time.
#[derive(Debug, thiserror::Error)]
#[error("this node lags behind the leader")]
struct ApplyTimeout;

/// State shared by the runtime API sessions, the cluster thread and the follower's thread.
#[derive(Debug)]
pub(crate) struct SharedState {
    /// Whether this node is a witness, which has no proxies for the changes to apply to.
    is_witness: AtomicBool,
    /// Whether this node's own address is on loopback. All nodes then share one machine, and its servers.
    is_on_loopback: AtomicBool,
    replica: Arc<Replica>,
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
    import: Mutex<import::Import>,
    /// Whether commands in the queue wait for a quorum. Later commands must not succeed before them.
    has_waiting_commands: watch::Sender<bool>,
    /// The revision of the queue on the disk. The lock keeps an older queue from replacing a newer one.
    stored_revision: tokio::sync::Mutex<Option<u64>>,
}

impl SharedState {
    /// Records what kind of node this is.
    pub(crate) fn locate(&self, me: &Member) {
        self.is_witness.store(me.witness, Ordering::Relaxed);
        self.is_on_loopback.store(me.address.ip().to_canonical().is_loopback(), Ordering::Relaxed);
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
        self.proxy_lags_behind(self.replica.look(|state, _| state.last_change_index()))
    }
}

/// The parts of a [`CommandReplicator`] that its background tasks and the implementation of [`Peers`] use too.
#[derive(Clone)]
pub(crate) struct Handle {
    shared: Arc<SharedState>,
    requests: mpsc::Sender<SessionRequest>,
    /// The stream of stick tables and writes.
    pub(crate) replication: TableReplicator,
    files: Files,
    /// The flags of the main cluster, whose log has the changes.
    flags: Arc<DriverFlags>,
}

/// Commits runtime API changes on a cluster node by replicating them through the Raft log. The proxy calls
/// it through the `Authority` trait.
pub(crate) struct CommandReplicator {
    pub(crate) handle: Handle,
    /// Stops the follower's thread when dropped.
    follower_tx: Mutex<Option<oneshot::Sender<Infallible>>>,
    peers: Option<Arc<dyn Peers>>,
}

/// Receiving end of the channel that carries requests from runtime API sessions to the cluster thread.
pub(crate) struct RequestQueue {
    pub(crate) shared: Arc<SharedState>,
    requests: mpsc::Receiver<SessionRequest>,
}

impl Handle {
    fn is_leader(&self) -> bool {
        lb_proxy::model::written::is_leader()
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

    /// Waits until the running proxy has all that the cluster has committed so far.
    async fn catch_up(&self, deadline: Instant) -> Applied {
        let response = self.request(|answer| SessionRequest::ReadIndex { deadline, answer }).await;
        let read_index = response.map_err(Undecided::reason)??;
        self.wait_applied(read_index, deadline).await.map_err(|error| error.to_string())
    }

    /// Returns whether this node holds the VIPs without a quorum.
    fn serves_alone(&self) -> bool {
        self.flags.standing().holds_alone
    }

    fn count_proposal(&self, begun: Instant, error: Option<&CommitError>) {
        let counts = &self.shared.counts.proposals;
        counts.took.observe(begun.elapsed());
        match error {
            None => counts.made.inc(),
            Some(CommitError::Refused(_) | CommitError::Failed(_)) => counts.refused.inc(),
            Some(CommitError::NotCommitted(_)) => counts.uncommitted.inc(),
            Some(CommitError::Unknown(_) | CommitError::NotYetApplied) => counts.unknown.inc(),
        }
    }

    async fn commit(&self, active_plan: &ActivePlan, request: Request<'_>) -> Result<(), CommitError> {
        if self.serves_alone() {
            return self.defer(active_plan, request).await;
        }

        let begun = Instant::now();
        let result = self.replicate(active_plan, request).await;
        self.count_proposal(begun, result.as_ref().err());
        result
    }

    pub(crate) async fn record_missed_purge(
        &self,
        active_plan: &ActivePlan,
        nodes: &[String],
    ) -> Result<(), CommitError> {
        if self.shared.has_older_member() {
            return Err(CommitError::NotCommitted("the cluster has a node of an older version".to_owned()));
        }
        let keys = nodes.iter().filter_map(|name| self.replication.peer_named(name));
        active_plan.with_owner(|owner, plan| {
            let writes =
                keys.map(|node| owner.draft_value(plan, Key::MissedPurge(node.0), Value::Absent, None));
            let writes = writes.collect();
            owner.enqueue_applied(plan, writes);
            self.shared.note_waiting_commands(owner);
        });
        let deadline = Instant::now() + COMMIT_TIMEOUT;
        self.commit(
            active_plan,
            Request { changes: &[], ends_at: None, is_purge: false, by: &Requester::default(), deadline },
        )
        .await
    }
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
            is_witness: false.into(),
            is_on_loopback: false.into(),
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
            import: Mutex::default(),
            has_waiting_commands: watch::Sender::new(false),
            stored_revision: tokio::sync::Mutex::default(),
        });

        let queue = RequestQueue { shared: Arc::clone(&shared), requests: receiver };
        let handle = Handle {
            shared,
            requests,
            replication: TableReplicator::default(),
            files: Files::default(),
            flags: Arc::default(),
        };
        (Self { handle, follower_tx: Mutex::default(), peers: None }, queue)
    }

    /// Attaches the replicator of stick tables and secrets, the state of pushes, and the main cluster's flags.
    pub(crate) fn with_node(
        self,
        replication: TableReplicator,
        files: Files,
        flags: Arc<DriverFlags>,
    ) -> Self {
        Self { handle: Handle { replication, files, flags, ..self.handle }, ..self }
    }

    pub(crate) fn with_peers(self, peers: Arc<dyn Peers>) -> Self {
        Self { peers: Some(peers), ..self }
    }
}

#[async_trait]
impl Authority for CommandReplicator {
    async fn commit(&self, active_plan: &ActivePlan, request: Request<'_>) -> Result<(), CommitError> {
        self.handle.commit(active_plan, request).await
    }

    async fn catch_up(&self, deadline: Instant) -> Applied {
        // What this node has is what clients get.
        if self.handle.serves_alone() { Ok(()) } else { self.handle.catch_up(deadline).await }
    }

    fn peers(&self) -> Option<Arc<dyn Peers>> {
        self.peers.clone()
    }

    fn config_store(&self) -> Option<Arc<dyn ConfigStore>> {
        Some(Arc::new(self.handle.files.store()))
    }

    fn is_shared(&self) -> bool {
        true
    }

    fn has_older_member(&self) -> bool {
        self.handle.shared.has_older_member()
    }

    fn reserve(&self, kind: Kind, size: usize) -> Applied {
        let stays_in_memory = kind == Kind::Certificate || self.handle.shared.has_older_member();
        let limit = if stays_in_memory {
            MAX_WRITE_SIZE - COMPANIONS_SIZE
        } else {
            let used = self.handle.shared.replica.look(|state, _| state.overrides().map_or(0, Table::size));
            MAX_TABLE_SIZE.saturating_sub(used + COMPANIONS_SIZE)
        };
        if size > limit {
            return Err(format!(
                "Nothing was changed: the nodes cannot share such a file above {} KiB.",
                limit >> 10
            ));
        }
        Ok(())
    }

    fn spread(&self, active_plan: &ActivePlan, plan: &Plan, copies: Vec<FileCopy>) {
        let shared = &self.handle.shared;
        active_plan.owner(|owner| {
            for mut copy in copies {
                self.handle.files.forget_tls_edit(&copy.key());
                if shared.has_older_member() {
                    copy = plan.store.for_older_node(copy);
                }
                let key = Key::Tls(copy.key());
                let value = secrets::encode(&copy);
                if !copy.is_public() || shared.has_older_member() {
                    owner.record_write(plan, key.clone(), value.clone(), false, active_plan.write_version());
                }
                if copy.is_public() {
                    let write = owner.draft_value(plan, key, value, None);
                    owner.enqueue_applied(plan, vec![write]);
                    shared.note_waiting_commands(owner);
                }
            }
        });
    }

    /// Restores the runtime state when the proxy starts, and starts the follower's thread.
    fn begin(&self, active_plan: &Arc<ActivePlan>) {
        self.start(active_plan);
        self.handle.replication.attach_engine(active_plan);
        self.handle.files.attach_engine(active_plan);

        let (stop_tx, stop_rx) = oneshot::channel();
        *self.follower_tx.lock() = Some(stop_tx);
        if let Err(error) = follower::start(self.handle.clone(), Arc::clone(active_plan), stop_rx) {
            let text = format!("cannot start the thread that applies replicated changes: {error}.");
            self.handle.shared.events.record(lb_wire::process::Severity::Alert, text);
        }
    }

    fn apply_locally(&self, active_plan: &ActivePlan, change: &Change) -> Applied {
        active_plan.with_owner(|owner, plan| {
            self.handle.shared.edit_differences(|differences| differences.apply(owner, plan, change))?;
            // The edit counts as `@local` unless `spread` follows.
            if let Change::Tls(edit) = change {
                self.handle.files.record_tls_edits(plan.store.copies(edit), owner.tick(plan));
            }
            Ok(())
        })
    }

    fn prepare(&self, active_plan: &ActivePlan, plan: &Plan) {
        self.load(active_plan, plan, false, || ());
    }

    fn export_state(&self) -> Vec<u8> {
        self.export()
    }
}

#[cfg(test)]
mod stored_tests;
#[cfg(test)]
mod tests;
