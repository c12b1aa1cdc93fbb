//! Snapshot of a node's Raft status.

use super::Types;
use crate::runtime;
use crate::simulation::{is_rule_disabled, rule};
use crate::state::{LeaseTerm, Member, NodeId};
use crate::transport::Counted;
use openraft::alias::StoredMembershipOf;
use openraft::{RaftMetrics, ServerState};
use std::collections::BTreeMap;
use std::time::Instant;

/// Raft role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The node replicates the log but does not vote.
    Learner,
    /// The node follows a leader, or waits for one.
    Follower,
    /// The node is requesting votes.
    Candidate,
    /// The node is the leader of its term.
    Leader,
    /// The node has shut down, on request or after a disk failure.
    Stopped,
}

/// Entry of the Raft membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seat {
    /// The node's id.
    pub node: NodeId,
    /// The node's name and address.
    pub member: Member,
    /// Whether the node is a voter rather than a learner.
    pub voter: bool,
}

/// Owned snapshot of a node's Raft status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// This node's ID.
    pub node: NodeId,
    /// This node's Raft role.
    pub role: Role,
    /// Current Raft term.
    pub term: u64,
    /// Current leader, if known to this node.
    pub leader: Option<NodeId>,
    /// Members of the cluster. Empty before bootstrap.
    pub seats: Vec<Seat>,
    /// Send time of the latest request that a quorum has acknowledged. The VIP lease is measured from this
    /// time. Only set on the leader. A leader that is the only voter uses the current time.
    pub quorum_acked: Option<Instant>,
    /// Per follower: send time of the last request it acknowledged. Empty unless this node leads.
    pub acked: BTreeMap<NodeId, Instant>,
    /// Whether a log entry of the current term has been committed. Until then, a new leader's state may
    /// lack entries that earlier leaders committed.
    pub settled: bool,
    /// Whether this node has learned of its removal from the cluster.
    pub removed: bool,
    /// Index of the last log entry.
    pub last: Option<u64>,
    /// Index of the last applied log entry.
    pub applied: Option<u64>,
}

/// Snapshot of the cluster's state as observed by this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// Raft status of this node.
    pub status: Status,
    /// Current VIP holder according to the replicated state.
    pub holder: Option<LeaseTerm>,
    /// Expiry of this node's VIP lease, or `None` if it is not the holder.
    pub until: Option<Instant>,
    /// Whether this node has recent contact with a leader or, as the leader, with a quorum.
    pub quorum: bool,
    /// Time of the last message from a leader.
    pub leader_heard: Option<Instant>,
    /// Counters of the cluster's node-to-node transport.
    pub counted: Counted,
}

impl Status {
    /// Returns the other voters that run a proxy, which excludes witnesses.
    pub fn proxy_peers(&self) -> BTreeMap<NodeId, Member> {
        let voters = self.seats.iter().filter(|seat| seat.voter && !seat.member.witness);
        voters.filter(|seat| seat.node != self.node).map(|seat| (seat.node, seat.member.clone())).collect()
    }

    /// Returns the name of `node`, or its ID if it is not a member.
    pub fn name(&self, node: NodeId) -> String {
        let seat = self.seats.iter().find(|seat| seat.node == node);
        seat.map_or_else(|| node.to_string(), |seat| seat.member.name.clone())
    }

    pub(super) fn from_metrics(metrics: &RaftMetrics<Types>) -> Self {
        let voters: Vec<_> = metrics.membership_config.voter_ids().collect();
        let role = match metrics.state {
            _ if metrics.running_state.is_err() => Role::Stopped,
            ServerState::Learner => Role::Learner,
            ServerState::Follower => Role::Follower,
            ServerState::Candidate => Role::Candidate,
            ServerState::Leader => Role::Leader,
            ServerState::Shutdown => Role::Stopped,
        };
        let seats = seats_of(&metrics.membership_config);

        // Treat this node as removed as soon as a joint consensus configuration omits it from the new voter
        // set. A removed node rarely receives the final configuration that follows.
        let latest = metrics.membership_config.membership().get_joint_config().last();
        let left_out = latest.is_some_and(|latest| !latest.contains(&metrics.id));
        let is_absent = !seats.is_empty() && seats.iter().all(|seat| seat.node != metrics.id);
        let removed = left_out && (voters.contains(&metrics.id) || is_absent);

        let quorum_acked = match role {
            // The simulator can fake the acknowledgements, to prove that leases need them.
            Role::Leader if is_rule_disabled(rule::QUORUM_ACK) => Some(runtime::now()),
            // A sole voter is its own quorum.
            Role::Leader if voters == [metrics.id] => Some(runtime::now()),
            _ => metrics.last_quorum_acked.map(|acked| Instant::from(*acked)),
        };

        let applied = metrics.last_applied.as_ref();
        Self {
            removed,
            node: metrics.id,
            role,
            term: metrics.current_term,
            leader: metrics.current_leader,
            seats,
            quorum_acked,
            acked: follower_ack_times(metrics),
            settled: applied.is_some_and(|id| id.committed_leader_id().term == metrics.current_term),
            last: metrics.last_log_index,
            applied: metrics.last_applied.as_ref().map(|id| id.index),
        }
    }
}

pub(super) fn seats_of(membership: &StoredMembershipOf<Types>) -> Vec<Seat> {
    let voters: Vec<_> = membership.voter_ids().collect();
    membership
        .nodes()
        .map(|(node, member)| Seat { node: *node, member: member.clone(), voter: voters.contains(node) })
        .collect()
}

fn follower_ack_times(metrics: &RaftMetrics<Types>) -> BTreeMap<NodeId, Instant> {
    let mut times = BTreeMap::new();
    let Some(heartbeats) = &metrics.heartbeat else { return times };
    for (node, acked) in heartbeats {
        if *node != metrics.id
            && let Some(acked) = acked
        {
            times.insert(*node, Instant::from(**acked));
        }
    }
    times
}
