//! Interface between the engine and shared health. The control thread and the cluster thread share
//! its state under a lock that traffic threads never take.

mod probes;
mod shown;
mod telling;

pub use shown::{Seen, Shown};

use super::core::Core;
use super::view::Frame;
use crate::counts::Counts;
use crate::events::Events;
use crate::runtime::{now, since, wall_millis};
use crate::state::{Finding, MAX_VERDICTS, NodeId, TargetId, Verdicts};
use lb_core::server::Server;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Minimum interval between warnings that the verdict table is full.
const FULL: Duration = Duration::from_secs(60);

/// Shared handle to one node's shared health state.
#[derive(Clone)]
pub struct Health(Arc<Inner>);

struct Inner {
    enabled: bool,
    origin: Instant,
    inside: Mutex<Inside>,
    /// Incremented whenever there may be messages to send or verdicts to propose.
    stirred: watch::Sender<u64>,
    events: Events,
    counts: Arc<Counts>,
}

struct Inside {
    core: Core,
    servers: HashMap<TargetId, Weak<Server>>,
    /// Target IDs by server UID.
    ids: HashMap<usize, TargetId>,
    crowded: bool,
    /// Time until which the warning about a full verdict table is suppressed.
    full: Option<Duration>,
}

/// The parts of the Raft status that shared health needs.
#[derive(Clone, Debug)]
pub struct Census {
    /// This node's ID.
    pub me: NodeId,
    /// The other non-witness voters.
    pub others: Vec<NodeId>,
    /// Whether the cluster has a quorum.
    pub quorum: bool,
    /// Whether this node is the leader.
    pub leads: bool,
}

impl Health {
    /// Creates the shared health state. If `enabled` is false, this node runs all checks itself.
    pub fn new(enabled: bool, events: Events, counts: Arc<Counts>) -> Self {
        let inside = Inside {
            core: Core::new(NodeId(0)),
            servers: HashMap::new(),
            ids: HashMap::new(),
            crowded: false,
            full: None,
        };
        Self(Arc::new(Inner {
            enabled,
            origin: now(),
            inside: Mutex::new(inside),
            stirred: watch::Sender::new(0),
            events,
            counts,
        }))
    }

    /// Returns whether shared health is enabled on this node.
    pub fn is_enabled(&self) -> bool {
        self.0.enabled
    }

    fn now(&self) -> Duration {
        since(self.0.origin)
    }

    fn lock(&self) -> MutexGuard<'_, Inside> {
        self.0.inside.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Subscribes to the signal that there may be messages to send or verdicts to propose.
    pub(super) fn stirred(&self) -> watch::Receiver<u64> {
        self.0.stirred.subscribe()
    }

    /// Applies the Raft status and any new committed verdicts, and returns at most `room` verdicts
    /// to propose.
    pub(super) fn tick(&self, census: Census, verdicts: Option<&Verdicts>, room: usize) -> Vec<Finding> {
        let now = self.now();
        let mut inside = self.lock();
        let Census { me, others, quorum, leads } = census;
        let turned = inside.core.has_quorum() != quorum;
        inside.core.enter(me, others, quorum, leads);
        if let Some(verdicts) = verdicts {
            inside.core.adopt(verdicts, now);
            if verdicts.is_full() && inside.full.is_none_or(|until| until <= now) {
                inside.full = Some(now + FULL);
                self.warn(format!(
                    "the cluster keeps {MAX_VERDICTS} verdicts on servers, and no more: each node checks all others by itself."
                ));
            }
        }
        let findings = inside.core.tick(room, wall_millis(), now);
        if turned {
            self.tell_quorum(quorum);
        }
        self.pass_on(&mut inside);
        findings
    }

    /// Returns whether all servers are up with no failure pending.
    pub(super) fn is_calm(&self) -> bool {
        self.lock().core.is_calm()
    }

    /// Dispatches the core's pending wake-ups, events and work signal.
    fn pass_on(&self, inside: &mut Inside) {
        for (id, wake) in std::mem::take(&mut inside.core.wakes) {
            let server = inside.servers.get(&id).and_then(Weak::upgrade);
            if let Some(probe) = server.as_ref().and_then(|server| server.check.as_deref()) {
                probe.ask(wake);
            }
        }
        for incident in std::mem::take(&mut inside.core.incidents) {
            self.tell(incident);
        }
        if std::mem::take(&mut inside.core.stirred) {
            self.0.stirred.send_modify(|count| *count = count.wrapping_add(1));
        }
    }

    /// Processes a request or response from a peer.
    pub(crate) fn hear(&self, frame: Frame) {
        let now = self.now();
        let mut inside = self.lock();
        inside.core.hear(frame, now);
        self.pass_on(&mut inside);
    }

    /// Builds the response to a peer's request.
    pub(crate) fn answer(&self, to: NodeId) -> Frame {
        self.lock().core.greeting(to)
    }

    /// Builds the next request for a peer.
    pub(super) fn frame(&self, to: NodeId) -> Frame {
        self.lock().core.frame(to)
    }

    /// Returns whether updates are pending for a peer.
    pub(super) fn has_news(&self, to: NodeId) -> bool {
        self.lock().core.has_news(to)
    }

    /// Returns the time since the last frame from `node`.
    pub(super) fn silence(&self, node: NodeId) -> Duration {
        let now = self.now();
        self.lock().core.heard(node).map_or(Duration::MAX, |heard| now.saturating_sub(heard))
    }

    /// Returns the idle time after which to send `node` a keepalive. Of two nodes, the one with the
    /// lower ID sends first.
    pub(super) fn patience(&self, node: NodeId) -> Duration {
        let now = self.now();
        let inside = self.lock();
        inside.core.patience(node, now).mul_f64(if inside.core.me() < node { 1.0 } else { 1.5 })
    }

    /// Records recent Raft contact with `nodes`.
    pub(super) fn vouch(&self, nodes: impl IntoIterator<Item = NodeId>) {
        let now = self.now();
        let mut inside = self.lock();
        nodes.into_iter().for_each(|node| inside.core.vouch(node, now));
    }

    /// Requeues a frame that could not be delivered.
    pub(super) fn returned(&self, to: NodeId, frame: Frame) {
        self.lock().core.returned(to, frame);
    }
}
