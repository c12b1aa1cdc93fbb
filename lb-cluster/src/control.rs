//! The state that the cluster thread publishes and the commands that it accepts.
//!
//! That thread runs one event loop, a *driver*, for each group of virtual IPs (VIPs). The node that serves a group's
//! VIPs is its *holder*. Other threads send the driver a [`DriverCommand`], and read its atomic flags.

mod last_move;

pub(crate) use last_move::MoveRecord;
pub use last_move::{LastMove, Loss};

use crate::counts::Count;
use crate::state::{Member, NodeId};
pub use lb_consensus::raft::View;
use lb_consensus::raft::{Eligibility, RelayInbox};
use lb_vip::Preference;
use lb_vip::kernel::InterfaceAddress;
use lb_vip::right::Obstacle;
use std::net::{IpAddr, SocketAddr};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use tokio::sync::{Notify, oneshot, watch};

/// Command sent to the cluster thread.
#[derive(Debug)]
pub enum DriverCommand {
    /// Hands the VIPs and the Raft leadership to another node. This node may acquire them again later.
    StepDown,
    /// Like `StepDown`, but only the named node may be the successor.
    StepDownTo(String),
    /// Hands the VIPs over to another node and stops this node from acquiring them again. This node remains
    /// a Raft voter.
    Retire,
    /// Adds a node to the cluster.
    Admit(Member, CommandReply),
    /// Removes a node from the cluster.
    Remove(NodeId, CommandReply),
    /// Puts the named node into maintenance (`true`) or takes it out.
    Maintenance(String, bool, CommandReply),
    /// Checks that the VIPs of the named holder would not move to an outdated node.
    RequireCurrentSuccessor(String, CommandReply),
    /// Makes this node the only Raft voter, to recover the cluster after the other nodes have been lost.
    Recover(CommandReply),
    /// Checks that the node is running and has no Raft state.
    RequireEmpty(Member, CommandReply),
    /// Checks with ARP or NDP probes that no other machine uses a VIP.
    ProbeOtherHolders(CheckReply),
    /// Lets this node hold the VIPs until the quorum returns. `is_forced` ignores other machines.
    ServeAlone { is_forced: bool, reply: CheckReply },
    /// Revokes `ServeAlone`.
    EndServeAlone(oneshot::Sender<()>),
    /// Reports that the holder leaves the connection attempts on this port unanswered.
    SuspectPort(SocketAddr),
    /// Stops the node.
    Stop,
}

/// Channel that receives the result of a command.
pub(crate) type CommandReply = oneshot::Sender<Result<(), lb_consensus::raft::Error>>;

/// Channel that receives whether this node may serve the VIPs without a quorum.
pub(crate) type CheckReply = oneshot::Sender<Result<(), ServeAloneError>>;

/// Reason why `cluster serve-alone on` is refused or ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ServeAloneError {
    #[error("another machine answers for a VIP")]
    OtherHolder,
    #[error("the cluster has a quorum")]
    Quorum,
    #[error(
        "lb cannot query whether another machine has the VIPs; make sure that none does, and add 'force'"
    )]
    CannotProbe,
    #[error("this node is a witness, is stopping, is not a member, or cannot use a VIP's interface")]
    Unable,
    #[error("an operator has turned it off")]
    Revoked,
}

/// Status flags that a VIP group's event loop publishes to other threads, and signals that it receives from them.
#[derive(Debug, Default)]
pub(crate) struct DriverFlags {
    /// Whether established connections to the VIPs could continue on this node if it handed the VIPs over.
    pub(crate) keeps_connections: AtomicBool,
    /// Whether this node's stop keeps the connections open without a successor, for the node that replaces it on this
    /// machine.
    pub(crate) restarts_alone: AtomicBool,
    /// Whether this node must keep serving after a handover, because clients still reach it until the next
    /// VIP holder's `notify` command has succeeded.
    pub(crate) serves_after_handover: AtomicBool,
    /// Whether this node has just started and is still receiving the Raft log, certificates and stick
    /// tables.
    pub(crate) catching_up: AtomicBool,
    /// Whether a `notify` or `notify-master` script moves the VIPs, for example through a cloud provider's API.
    pub(crate) has_notify_script: AtomicBool,
    /// Written only by the driver, through [`Self::update_standing`].
    pub(crate) standing: watch::Sender<Standing>,
    /// Whether this machine appears to be a clone: it lacks the node's address, and another machine responds at it.
    pub(crate) is_duplicate: AtomicBool,
    /// Whether it is this node's turn in a rolling restart. The lock is held while the node takes or ends its turn.
    pub(crate) is_restarting: parking_lot::Mutex<bool>,
    /// The VIPs since the last reload that changed them. Empty until then.
    pub(crate) reloaded_vips: watch::Sender<Vec<InterfaceAddress>>,
    /// The state of `prefer`, which a reload changes and other nodes query.
    pub(crate) preference: parking_lot::Mutex<Preference>,
    /// The VIP that identifies an additional group in requests to other nodes. Unset for the first group.
    pub(crate) group_vip: OnceLock<IpAddr>,
    /// Signal for [`DriverCommand::StepDown`], for callers that can neither wait for a full queue nor report an error.
    pub(crate) step_down: Notify,
    /// The result of the latest step-down's search for a successor.
    pub(crate) step_down_has_successor: watch::Sender<bool>,
    /// Whether every other node served fewer backends than this one, when this one last held the VIPs.
    pub(crate) peers_serve_less: AtomicBool,
    /// Signal for [`DriverCommand::Retire`], which bypasses the queue like `step_down`.
    pub(crate) retire: Notify,
    /// Signal that `catch_up_reply` is set.
    pub(crate) catch_up_requested: Notify,
    /// The reply to the route announcer's latest request to catch up with the cluster.
    pub(crate) catch_up_reply: parking_lot::Mutex<Option<oneshot::Sender<()>>>,
    pub(crate) sessions: SessionCounts,
    pub(crate) last_move: MoveRecord,
    /// The messages of the nodes that drain connections. Set once the node has started.
    pub(crate) relay_inbox: OnceLock<RelayInbox>,
    /// This node's report on its ability to hold the VIPs. Set once the node has started.
    pub(crate) eligibility: OnceLock<Eligibility>,
    /// The `pause-grace`. Set once the node has started.
    pub(crate) pause_grace: OnceLock<Duration>,
}

impl DriverFlags {
    pub(crate) fn standing(&self) -> Standing {
        *self.standing.borrow()
    }

    /// Applies `change`, and returns the previous value.
    pub(crate) fn update_standing(&self, change: impl FnOnce(&mut Standing)) -> Standing {
        let before = self.standing();
        let mut after = before;
        change(&mut after);
        // Taking the write lock could make the cluster thread wait for one of lower priority.
        if after != before {
            self.standing.send_replace(after);
        }
        before
    }
}

/// The state of a node's right to serve one group of VIPs, as other threads read it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Standing {
    /// The reason for which this node does not serve. `None` while it does, and until the driver has started.
    pub(crate) obstacle: Option<Obstacle>,
    /// Whether this node holds the VIPs without a quorum.
    pub(crate) holds_alone: bool,
    /// Whether `cluster serve-alone on` is in effect.
    pub(crate) is_serve_alone_on: bool,
    /// Whether this node serves before the cluster has formed.
    pub(crate) is_provisional: bool,
    /// `None` unless this is a two-node cluster with `pair on`, in which a node may serve without its peer.
    pub(crate) tie_breaker: Option<TieBreaker>,
}

/// The state of a pair's `tie-breaker` host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TieBreaker {
    Responds,
    /// This node could not serve without its peer.
    Silent,
}

/// Counters for `option session-failover`, with which another node can resume a TCP session when its holder fails.
#[derive(Debug, Default)]
pub(crate) struct SessionCounts {
    /// Whether this node has replicated sessions, which it would have to resume at a takeover.
    pub(crate) has_replicated_sessions: AtomicBool,
    /// Number of this node's current sessions whose state is replicated.
    pub(crate) protected: AtomicU64,
    /// Number of protected sessions that have closed their sockets, and are still being sent to the new holder. This
    /// happens when the machine was suspended and has lost the VIPs meanwhile.
    pub(crate) detached: AtomicU64,
    /// Number of protected sessions whose sockets are still being rebuilt on this node.
    pub(crate) recovering: AtomicU64,
    /// Total of the sessions that this node has resumed.
    pub(crate) resumed: Count,
    /// Total of the sessions that this node has reset, because it could not resume them or hand them over.
    pub(crate) reset: Count,
    /// Total of the sessions that this node has passed to another.
    pub(crate) handed_over: AtomicU64,
    /// Total of the sessions that have the option, but whose state could not be replicated.
    pub(crate) unprotected: Count,
    /// Total of the ordinary connections of failed holders that this node has reset, so that their clients reconnect.
    pub(crate) reset_connections: AtomicU64,
}

/// Instructions for a node that is no longer a member.
pub(crate) const HOW_TO_REJOIN: &str = "this node was removed from the cluster, or the cluster was recovered \
     without it; to rejoin, stop it, empty its data-dir, and add it again on another node: with 'lb cluster invite', \
     or, if 'node' lines list it, by starting it and running 'cluster add-node'";
