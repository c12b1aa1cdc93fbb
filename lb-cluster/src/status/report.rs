//! Snapshot of a node's status, from which the text, JSON, metrics and statistics page outputs are
//! rendered.

use super::NodeRole;
use crate::control::View;
use crate::state::{Member, NodeId};
use crate::transport::{Counted, Identity};
use lb_consensus::raft::{Role, Seat};
use lb_vip::{Lease, VipKind};
use serde::Serialize;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Node and cluster settings that are fixed while the node runs.
#[derive(Clone)]
pub(crate) struct About {
    /// Name of the cluster.
    pub(crate) cluster: String,
    /// This node's name, address and witness flag.
    pub(crate) me: Member,
    /// All nodes listed in the configuration.
    pub(crate) listed: Vec<Member>,
    pub(crate) addresses: Vec<(IpAddr, VipKind)>,
    /// Minimum and maximum Raft election timeout.
    pub(crate) election: (Duration, Duration),
    /// Interval between the leader's heartbeats.
    pub(crate) heartbeat: Duration,
    /// Credentials with which this node authenticates to its peers.
    pub(crate) identity: Identity,
}

/// Snapshot of one node's view of the cluster. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Report {
    /// Name of the cluster.
    pub(super) cluster: String,
    /// Name of this node.
    pub(crate) node: String,
    /// This node's Raft role, or `silent` until it has started and caught up with the others.
    pub(super) role: NodeRole,
    /// Current Raft term.
    pub(super) term: u64,
    /// Whether this node is in contact with a leader or, as the leader, with a majority.
    pub quorum: bool,
    /// Name of the Raft leader, if known.
    pub leader: Option<String>,
    /// Name of the VIP holder, if known.
    pub(crate) holder: Option<String>,
    /// Whether this node holds the VIPs.
    pub(super) holds: bool,
    /// The reason for which it does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) withheld: Option<&'static str>,
    /// Whether `spread on` is in effect, so that different nodes can hold different VIPs.
    pub(super) is_spread: bool,
    /// Status of each VIP.
    pub(crate) addresses: Vec<Address>,
    /// Lease length in milliseconds: how long a leader may serve the VIPs after a majority has acknowledged
    /// it.
    pub(super) lease: u64,
    /// Remaining lease time in milliseconds, if this node holds the VIPs.
    pub(super) lease_left: Option<u64>,
    /// Minimum and maximum Raft election timeout, in milliseconds.
    pub(super) election_timeout: [u64; 2],
    /// Interval between the leader's heartbeats, in milliseconds.
    pub(super) heartbeat: u64,
    /// Index of the last Raft log entry.
    pub(super) last: Option<u64>,
    /// Index of the last applied Raft log entry.
    pub(super) applied: Option<u64>,
    /// Days until this node's certificate expires.
    pub(crate) certificate_days: Option<i32>,
    /// The cluster's members, or the configured nodes while no cluster has formed yet.
    pub(crate) nodes: Vec<Node>,
    /// Counters of served peer requests and rejected connections.
    pub(super) transport: Transport,
    /// Whether this node is no longer a member.
    pub removed: bool,
    /// Status of two-node failover; `None` unless `pair on` is configured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) pair: Option<PairStatus>,
    /// Number of further node failures that the VIPs survive.
    pub(super) tolerated_failures: u64,
}

/// Failover status of a node in a two-node cluster with `pair on`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct PairStatus {
    /// Whether this node of a two-node cluster holds the VIPs without a quorum, because its peer is
    /// unreachable.
    pub(crate) alone: bool,
    /// Whether the `tie-breaker` address, which a node of a two-node cluster probes to test its own
    /// connectivity, responds.
    pub(super) tie_breaker: bool,
}

/// Status of one VIP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Address {
    /// The virtual IP address.
    pub(crate) ip: IpAddr,
    /// How an expired lease is enforced: `kernel` (nftables blocks the VIP's traffic) or `weak` (the address
    /// expires from the interface).
    pub guard: &'static str,
    /// Name of the VIP holder, if known.
    pub(crate) holder: Option<String>,
    /// Whether this node holds the VIP.
    pub(crate) holds: bool,
    /// The reason for which it does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) withheld: Option<&'static str>,
}

/// Status of one cluster member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Node {
    /// Node name from the configuration.
    pub(crate) name: String,
    /// Raft node ID in hexadecimal; `None` until the node has joined.
    pub(super) id: Option<String>,
    /// Address on which the node accepts peer connections.
    pub(super) address: String,
    /// The node's role, as far as the reporting node can determine it.
    pub(super) role: NodeRole,
    /// Whether the node is a Raft voter.
    pub(super) votes: bool,
    /// Time since the last contact with the node.
    #[serde(rename = "heard")]
    pub(crate) last_contact_ms: Option<u64>,
    /// Whether the node has been in contact recently, or `None` if unknown. Always true for the
    /// local node.
    pub reachable: Option<bool>,
    /// Whether the node is in maintenance.
    pub maintenance: bool,
    /// Whether the node responds over TCP, but not to datagrams.
    pub(super) tcp_only: bool,
}

/// Counters of the peer transport.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Transport {
    /// Peer requests that this node has served.
    pub(super) requests: u64,
    /// Connections rejected because the source address belongs to no member.
    pub(super) strangers: u64,
    /// Connections rejected by the per-source connection limit.
    pub(super) crowded: u64,
    /// Number of failed handshakes on connections from other nodes.
    pub(super) handshakes: u64,
    /// Number of peer connections rejected because the peer's `cluster` section has different settings from
    /// this node's.
    pub(super) terms: u64,
    /// Malformed frames received.
    pub(super) malformed: u64,
}

impl From<Counted> for Transport {
    fn from(counted: Counted) -> Self {
        let Counted { requests, strangers, crowded, handshakes, terms, malformed } = counted;
        Self { requests, strangers, crowded, handshakes, terms, malformed }
    }
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl Report {
    /// Builds the report from the node's latest status, `view`, which is `None` until Raft has started. With
    /// `spread on`, `groups` has the addresses and status of each additional VIP group.
    pub(super) fn new(about: &About, view: Option<&View>, groups: &[(&[IpAddr], Option<View>)]) -> Self {
        let name = |id: NodeId| {
            let seat = view?.status.seats.iter().find(|seat| seat.node == id)?;
            Some(seat.member.name.clone())
        };
        let leader = view.filter(|view| view.quorum).and_then(|view| view.status.leader);
        let left = view.and_then(remaining_lease);
        let addresses = about.addresses.iter().map(|(ip, kind)| {
            let group = groups.iter().find(|(ips, _)| ips.contains(ip));
            let view = group.map_or(view, |(_, view)| view.as_ref());
            let ip = *ip;
            let holds = view.and_then(remaining_lease).is_some();
            Address { ip, guard: kind.name(), holder: view.and_then(holder), holds, withheld: None }
        });

        Self {
            cluster: about.cluster.clone(),
            node: about.me.name.clone(),
            role: view.map_or(NodeRole::Silent, |view| role(view.status.role)),
            term: view.map_or(0, |view| view.status.term),
            quorum: view.is_some_and(|view| view.quorum),
            leader: leader.and_then(name),
            holder: view.and_then(holder),
            holds: left.is_some(),
            withheld: None,
            is_spread: !groups.is_empty(),
            addresses: addresses.collect(),
            lease: millis(Lease::new(about.election.1).length()),
            lease_left: left.map(millis),
            election_timeout: [millis(about.election.0), millis(about.election.1)],
            heartbeat: millis(about.heartbeat),
            last: view.and_then(|view| view.status.last),
            applied: view.and_then(|view| view.status.applied),
            certificate_days: about.identity.days_left(),
            nodes: nodes(about, view, leader),
            transport: view.map(|view| view.counted.into()).unwrap_or_default(),
            removed: view.is_some_and(|view| view.status.removed && !view.quorum),
            pair: None,
            tolerated_failures: 0,
        }
    }
}

/// Returns the remaining lease time, if this node holds the VIPs.
fn remaining_lease(view: &View) -> Option<Duration> {
    view.until?.checked_duration_since(Instant::now())
}

/// Returns the name of the VIP holder, if it is known and there is a quorum.
fn holder(view: &View) -> Option<String> {
    if !view.quorum && view.until.is_none() {
        return None;
    }
    let holder = view.holder?;
    let seat = view.status.seats.iter().find(|seat| seat.node == holder.node)?;
    Some(seat.member.name.clone())
}

fn role(role: Role) -> NodeRole {
    match role {
        Role::Learner => NodeRole::Learner,
        Role::Follower => NodeRole::Follower,
        Role::Candidate => NodeRole::Candidate,
        Role::Leader => NodeRole::Leader,
        Role::Stopped => NodeRole::Stopped,
    }
}

fn peer_role(seat: &Seat, leader: Option<NodeId>) -> NodeRole {
    if leader == Some(seat.node) {
        NodeRole::Leader
    } else if seat.member.witness {
        NodeRole::Witness
    } else if seat.voter {
        NodeRole::Follower
    } else {
        NodeRole::Learner
    }
}

fn nodes(about: &About, view: Option<&View>, leader: Option<NodeId>) -> Vec<Node> {
    let listed = |member: &Member| Node {
        name: member.name.clone(),
        id: None,
        address: member.address.to_string(),
        role: NodeRole::Expected,
        votes: true,
        last_contact_ms: None,
        reachable: None,
        maintenance: false,
        tcp_only: false,
    };
    let Some(view) = view.filter(|view| !view.status.seats.is_empty()) else {
        return about.listed.iter().map(listed).collect();
    };

    let status = &view.status;
    let seats = status.seats.iter().map(|seat| {
        let is_me = seat.node == status.node;
        let is_leader = status.role == Role::Leader;

        // Raft has contact only between the leader and each follower.
        let last_contact = if is_me {
            None
        } else if is_leader {
            status.acked.get(&seat.node).copied()
        } else if status.leader == Some(seat.node) {
            view.leader_heard
        } else {
            None
        };
        let reachable = match last_contact {
            Some(at) => Some(at.elapsed() < about.election.1),
            None if is_me => Some(true),
            None if is_leader => Some(false),
            None => None,
        };

        Node {
            id: Some(seat.node.to_string()),
            role: if is_me { role(status.role) } else { peer_role(seat, leader) },
            votes: seat.voter,
            last_contact_ms: last_contact.map(|at| millis(at.elapsed())),
            reachable,
            ..listed(&seat.member)
        }
    });
    let mut nodes: Vec<_> = seats.collect();
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    nodes
}
