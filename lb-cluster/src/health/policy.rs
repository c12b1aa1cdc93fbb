//! Connects the proxy to the health checks that cluster nodes share. The state of these checks is protected
//! by a lock. Only two threads take it: the control thread, which runs the checks, and the cluster thread.
//!
//! Threads that handle traffic never take the lock. They only record in atomics when a server last
//! responded and when it last could not be reached, and wake the server's check task.

mod locality;
mod logging;
mod probes;
mod reached;
mod registration;
pub(crate) mod snapshot;

pub(crate) use snapshot::{HealthSnapshot, ServerHealth};

use super::core::Core;
use crate::counts::Counts;
use crate::events::Events;
use crate::messages::health::Frame;
use crate::runtime::{now, since, wall_millis};
use crate::state::{Finding, MAX_VERDICTS, NodeId, TargetId, Verdicts};
use lb_proxy::compile::Plan;
use lb_proxy::model::server::Server;
use locality::Locality;
use parking_lot::{Mutex, MutexGuard};
use reached::ReachedBackends;
use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Minimum interval between warnings that the replicated table of server health states has reached its size
/// limit.
const TABLE_FULL_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Cloneable handle to this node's state for sharing health check results with the cluster.
#[derive(Clone)]
pub struct Health(Arc<Inner>);

/// The use that a node makes of its peers' check results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// No results are exchanged, as on a witness.
    Off,
    /// `shared-health off`: the peers' results only show whether this node is cut off from a server.
    Compare,
    /// The nodes divide the checks, and agree on each server's state.
    Share,
}

struct Inner {
    mode: Mode,
    origin: Instant,
    locked: Mutex<LockedState>,
    locality: Mutex<Locality>,
    /// Wakes the cluster thread's tasks when there may be health messages to send to peers or to propose to
    /// Raft. Each increment is one signal.
    work_signal: watch::Sender<u64>,
    events: Events,
    counts: Arc<Counts>,
}

struct LockedState {
    core: Core,
    servers: HashMap<TargetId, Weak<Server>>,
    /// Cluster-wide health check ID of each server, keyed by the server's process-local unique ID.
    ids: HashMap<usize, TargetId>,
    /// The additional, name-based ID of each server that a peer configures differently (see `registration`).
    aliases: HashMap<usize, TargetId>,
    /// The IDs of this node's source addresses, oldest first.
    sources: VecDeque<TargetId>,
    reached: ReachedBackends,
    warned_target_limit: bool,
    /// Rate limit for the warning that the cluster's table of server health states is full. The warning is
    /// not logged again before this time.
    next_full_warning: Option<Duration>,
}

/// The parts of the Raft status that are needed to share health checks between nodes.
#[derive(Clone, Debug)]
pub(super) struct Membership {
    /// This node's ID.
    pub(super) me: NodeId,
    /// The other non-witness voters.
    pub(super) others: Vec<NodeId>,
    /// Whether the cluster has a quorum.
    pub(super) quorum: bool,
    /// Whether this node is the leader.
    pub(super) leads: bool,
}

impl Health {
    /// Creates the shared health state. If `enabled` is false, this node runs all checks itself.
    pub fn new(enabled: bool, events: Events, counts: Arc<Counts>) -> Self {
        Self::with_mode(if enabled { Mode::Share } else { Mode::Off }, events, counts)
    }

    /// Creates the state of a node that runs all checks itself, and only compares the results with its peers'.
    pub fn unshared(events: Events, counts: Arc<Counts>) -> Self {
        Self::with_mode(Mode::Compare, events, counts)
    }

    fn with_mode(mode: Mode, events: Events, counts: Arc<Counts>) -> Self {
        let state = LockedState {
            core: Core::new(NodeId(0)),
            servers: HashMap::new(),
            ids: HashMap::new(),
            aliases: HashMap::new(),
            sources: VecDeque::new(),
            reached: ReachedBackends::default(),
            warned_target_limit: false,
            next_full_warning: None,
        };
        Self(Arc::new(Inner {
            mode,
            origin: now(),
            locked: Mutex::new(state),
            locality: Mutex::default(),
            work_signal: watch::Sender::new(0),
            events,
            counts,
        }))
    }

    /// Returns whether this node shares health check results with the other cluster nodes.
    fn is_enabled(&self) -> bool {
        self.0.mode == Mode::Share
    }

    /// Returns whether this node sends its check results to its peers, to share or only to compare them.
    pub(super) fn exchanges_results(&self) -> bool {
        self.0.mode != Mode::Off
    }

    /// Sets this node's address in the cluster and the access to its plan, by which local servers are recognised.
    pub(crate) fn locate(&self, address: IpAddr, plan: impl Fn() -> Option<Arc<Plan>> + Send + 'static) {
        *self.0.locality.lock() = Locality::new(address, Box::new(plan));
    }

    fn now(&self) -> Duration {
        since(self.0.origin)
    }

    fn lock(&self) -> MutexGuard<'_, LockedState> {
        self.0.locked.lock()
    }

    /// Returns a receiver that is notified when there may be health check messages to send to peers, or
    /// server health states to propose to Raft.
    pub(super) fn work_signal(&self) -> watch::Receiver<u64> {
        self.0.work_signal.subscribe()
    }

    /// Applies the Raft status and any newly committed server health verdicts, and returns at most `max_findings`
    /// new verdicts to propose to Raft.
    pub(super) fn tick(
        &self,
        membership: Membership,
        verdicts: Option<&Verdicts>,
        max_findings: usize,
    ) -> Vec<Finding> {
        let now = self.now();
        let mut state = self.lock();
        let Membership { me, others, quorum, leads } = membership;
        // A node that only compares results neither proposes verdicts nor follows them.
        let quorum = quorum && self.is_enabled();
        let verdicts = if self.is_enabled() { verdicts } else { None };
        let has_quorum_changed = state.core.has_quorum() != quorum;
        state.core.update_membership(me, others, quorum, leads);

        if let Some(verdicts) = verdicts {
            state.core.apply_verdicts(verdicts, now);
            if verdicts.is_full() && state.next_full_warning.is_none_or(|until| until <= now) {
                state.next_full_warning = Some(now + TABLE_FULL_WARNING_INTERVAL);
                self.warn(format!(
                    "the limit of {MAX_VERDICTS} shared health verdicts is reached: each node checks the \
                     remaining servers itself."
                ));
            }
        }

        let findings = state.core.tick(max_findings, wall_millis(), now);
        if has_quorum_changed {
            self.log_quorum(quorum);
        }
        self.flush_outputs(&mut state);
        findings
    }

    /// Returns whether all health-checked servers are up and none has a failed check awaiting confirmation.
    pub(super) fn is_settled(&self) -> bool {
        self.lock().core.is_settled()
    }

    /// Carries out the pending outputs of the health state machine: wakes check tasks, logs events, and
    /// signals that there are messages or proposals to send.
    fn flush_outputs(&self, state: &mut LockedState) {
        for (id, wake) in std::mem::take(&mut state.core.wakes) {
            let server = state.servers.get(&id).and_then(Weak::upgrade);
            if let Some(probe) = server.as_ref().and_then(|server| server.check.as_deref()) {
                probe.signal(wake);
            }
        }
        for event in std::mem::take(&mut state.core.events) {
            self.log_event(event);
        }
        if std::mem::take(&mut state.core.has_work) {
            self.0.work_signal.send_modify(|count| *count = count.wrapping_add(1));
        }
    }

    /// Processes a request or response from a peer.
    pub(crate) fn receive(&self, frame: Frame) {
        let now = self.now();
        let mut state = self.lock();
        state.core.receive(frame, now);
        self.flush_outputs(&mut state);
    }

    /// Builds the response to a peer's request.
    pub(crate) fn response_for(&self, to: NodeId) -> Frame {
        self.lock().core.status_frame(to)
    }

    /// Builds the next health check request for the peer `to`, with this node's status and any pending
    /// updates.
    pub(super) fn request_for(&self, to: NodeId) -> Frame {
        self.lock().core.frame(to)
    }

    /// Returns whether this node has health check messages, or a change in its own status, that it has yet
    /// to send to the peer `to`.
    pub(super) fn has_updates(&self, to: NodeId) -> bool {
        self.lock().core.has_updates(to)
    }

    /// Returns the time since the last health check message from `node`.
    pub(super) fn idle_time(&self, node: NodeId) -> Duration {
        let now = self.now();
        self.lock().core.last_received(node).map_or(Duration::MAX, |received| now.saturating_sub(received))
    }

    /// Returns the idle time after which to send `node` a keepalive. Of any two nodes, the one with the
    /// lower ID uses a shorter time, so that it sends its keepalive first.
    pub(super) fn keepalive_interval(&self, node: NodeId) -> Duration {
        let now = self.now();
        let state = self.lock();
        state.core.keepalive_interval(node, now).mul_f64(if state.core.me() < node { 1.0 } else { 1.5 })
    }

    /// Records recent Raft contact with `nodes`.
    pub(super) fn record_raft_contact(&self, nodes: impl IntoIterator<Item = NodeId>) {
        let now = self.now();
        let mut state = self.lock();
        for node in nodes {
            state.core.record_raft_contact(node, now);
        }
    }

    /// Requeues a message of health check updates that could not be delivered to node `to`.
    pub(super) fn requeue(&self, to: NodeId, frame: Frame) {
        self.lock().core.requeue(to, frame);
    }
}
