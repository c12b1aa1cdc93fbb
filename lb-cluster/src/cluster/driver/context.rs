//! The handles and facts that the driver passes to each of its jobs.

use super::DriverConfig;
use super::lifecycle::Lifecycle;
use crate::control::DriverFlags;
use crate::replication::commands::SharedState;
use crate::runtime::{Tasks, since};
use crate::state::Decision;
use lb_consensus::raft::{Node, Role, Status};
use lb_vip::Moment;
use lb_vip::pair::Probe;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Instant;

/// The handles through which the jobs perform I/O.
pub(super) struct Context {
    pub(super) node: Arc<Node>,
    pub(super) config: DriverConfig,
    /// Instant from which the VIP state machines measure time.
    pub(super) origin: Instant,
    /// Progress of the runtime API changes on this node.
    pub(super) commands: Option<Arc<SharedState>>,
    /// Background tasks: replication, proposals and handover requests.
    pub(super) tasks: Tasks,
}

impl Context {
    /// Returns whether this node is in contact with a quorum. A leader must have been acknowledged by a
    /// quorum within the election timeout; any other node must have received a message from the leader
    /// within that time.
    pub(super) fn has_quorum(&self, status: &Status) -> bool {
        let leader_contact =
            if status.role == Role::Leader { status.quorum_acked } else { self.node.last_leader_contact() };
        leader_contact.is_some_and(|leader_contact| since(leader_contact) < self.config.election_timeout)
    }

    pub(super) fn is_catching_up(&self) -> bool {
        self.main_flags().catching_up.load(Ordering::Relaxed)
    }

    /// Returns the flags of the first VIP group, which include those of the whole node.
    pub(super) fn main_flags(&self) -> &DriverFlags {
        self.config.parent.as_ref().map_or(&self.config.flags, |parent| &parent.flags)
    }

    /// Returns this process's node in the main cluster, whose log has the commands, unless it is starting or stopping.
    pub(super) fn main_node(&self) -> Option<Arc<Node>> {
        match &self.config.parent {
            Some(parent) => parent.node.get().and_then(Weak::upgrade),
            None => Some(Arc::clone(&self.node)),
        }
    }

    /// Proposes `decision` to Raft without waiting for the result. The log entry only records a VIP move
    /// that has already happened, so the move does not depend on the commit.
    pub(super) fn propose_in_background(&mut self, decision: Decision) {
        let node = Arc::clone(&self.node);
        self.tasks.spawn(async move {
            if let Err(error) = node.propose(decision).await {
                tracing::debug!("cluster: {error}");
            }
        });
    }

    pub(super) fn send_probe(&mut self, local: Local, probe: Option<Probe>) {
        if let Some(prober) = self.config.backend.prober()
            && let Some(probe) = probe
        {
            prober.send(Probe { term: local.held_term.unwrap_or_default(), ..probe });
        }
    }
}

/// A copy of this node's lease and lifecycle. It is outdated once the holder or the rules for serving alone have run.
#[derive(Clone, Copy)]
pub(super) struct Local {
    pub(super) held_since: Option<Moment>,
    pub(super) held_until: Option<Moment>,
    pub(super) held_term: Option<u64>,
    /// Whether this node may be serving the VIPs without a Raft lease.
    pub(super) holds_alone: bool,
    pub(super) lifecycle: Lifecycle,
}

impl Local {
    pub(super) fn holds_vips(&self) -> bool {
        self.held_until.is_some()
    }

    /// Returns whether this node holds the VIPs under a lease that has not expired at `now`.
    pub(super) fn holds_at(&self, now: Moment) -> bool {
        self.held_until.is_some_and(|until| now < until)
    }
}
