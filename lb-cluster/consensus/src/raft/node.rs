//! A running Raft node with its store and background tasks.
//!
//! [`Node`] is the handle through which the rest of lb uses Raft: it reports the status, proposes log entries and
//! changes the membership. Its other methods are in `startup`, `transfer` and sibling modules such as `proposals`.

mod startup;
mod transfer;

pub use startup::{Listen, listen_on, listen_on_shared_port};

use super::Founding;
use super::departure::Departure;
use super::eligibility::Eligibility;
use super::encoding::encode;
use super::floor::Floor;
use super::handover::Handover;
use super::heartbeat_schedule::{self, HeartbeatSchedule};
use super::line::Line;
use super::messenger::{Messenger, Timing};
use super::network::{Request, Response, send_request};
use super::proposals::{LinkPool, ProposalError};
use super::relay_inbox::RelayInbox;
use super::role_changes::RoleChanges;
use super::round::Round;
use super::{Listing, Machine, Raft, Rank, Replica, Role, Status, Types, membership};
use crate::events::Events;
use crate::runtime::{Tasks, timeout};
use crate::state::{Decision, LeaseTerm, Member, NodeId, Outcome, State, Verdicts};
use crate::store::{Directory, Writer};
use crate::transport::datagram::Port;
use crate::transport::{Caller, Counters, Farewell, Link, Roster};
use futures_util::FutureExt;
use futures_util::future::join_all;
use openraft::alias::{VoteOf, WatchReceiverOf};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::metrics::RaftDataMetrics;
use openraft::{RaftMetrics, Vote};
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Maximum encoded size of a log entry's payload, in bytes.
const MAX_DECISION_SIZE: usize = 64 << 10;
/// Time after which an uncommitted proposal is reported as failed.
pub(super) const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Shared time of the last `AppendEntries` request from a leader.
pub(super) type LeaderContact = Arc<Mutex<Option<Instant>>>;

/// Error starting a node or executing a request on it.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The data directory is unusable.
    #[error(transparent)]
    Store(#[from] crate::store::Error),
    /// The cluster address cannot be bound.
    #[error("cannot listen on {address} for cluster traffic: {source}")]
    Listen {
        /// Address that could not be bound.
        address: SocketAddr,
        /// Underlying I/O error.
        source: io::Error,
    },
    /// A thread cannot be spawned, or the stored data is corrupt.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The settings are invalid.
    #[error("{0}")]
    Settings(String),
    /// There is no quorum or leader, or the request timed out. The entry may still be committed
    /// later.
    #[error("not committed: {0}")]
    NotCommitted(String),
    /// The node has stopped.
    #[error("this node has stopped: {0}")]
    Stopped(String),
}

/// Parameters for accepting connections from other nodes.
pub struct ListenerConfig {
    /// This node's name and credentials.
    pub caller: Caller,
    /// Nodes allowed to connect.
    pub roster: Roster,
    /// Transport counters to update.
    counters: Arc<Counters>,
    /// Recipient of incoming datagrams.
    pub port: Port,
}

/// A running Raft node. Dropping it aborts its tasks; [`Node::stop`] also waits for them.
pub struct Node {
    pub(super) manager: super::manager::ManagerSlot,
    pub(super) sessions: super::sessions::SessionInbox,
    pub(super) raft: Raft,
    machine: Machine,
    metrics: WatchReceiverOf<Types, RaftMetrics<Types>>,
    pub(super) caller: Caller,
    counters: Arc<Counters>,
    /// The most recent leadership transfer that a leader has announced.
    handover: Arc<Handover>,
    pub(super) messenger: Messenger,
    /// The lowest vote and log position that this node accepts, in case its data was restored from a backup.
    floor: Arc<Floor>,
    /// Deadline of the election in progress.
    round: Round,
    pub(super) events: Events,
    pub(super) listing: Listing,
    /// Whether `bootstrap auto` is set.
    pub(super) is_automatic: bool,
    pub(super) founding: Arc<Mutex<Founding>>,
    /// Records a report that the leader's process has died.
    departure: Arc<Departure>,
    last_leader_contact: LeaderContact,
    leader_commit: Arc<AtomicU64>,
    eligibility: Eligibility,
    relay_inbox: RelayInbox,
    heartbeat_schedule: HeartbeatSchedule,
    pub(super) writer: Writer,
    pub(super) links: LinkPool,
    /// Maximum election timeout.
    pub(super) election_timeout: Duration,
    pub(super) started: Instant,
    /// Whether this node, while its Raft log was still empty, found a peer that already belongs to a
    /// cluster.
    pub has_found_cluster: Arc<AtomicBool>,
    tasks: Tasks,
    /// Keeps the data directory locked while the node runs.
    _directory: Option<Directory>,
}

impl Node {
    /// Returns the current Raft status.
    pub fn status(&self) -> Status {
        Status::from_metrics(&self.metrics.borrow_watched())
    }

    /// Updates the caller's cached `status` if `has_changed` is set or Raft has stopped. On a leader, always
    /// updates it, because the times of the followers' acknowledgements change without setting `has_changed`.
    /// Returns whether the new status differs.
    pub fn refresh_status(&self, status: &mut Status, has_changed: bool) -> bool {
        let metrics = self.metrics.borrow_watched();
        if !has_changed && status.role != Role::Leader && metrics.running_state.is_ok() {
            return false;
        }
        let previous = std::mem::replace(status, Status::from_metrics(&metrics));
        previous != *status
    }

    /// Returns the inbox for handover messages from previous VIP holders.
    pub fn relay_inbox(&self) -> &RelayInbox {
        &self.relay_inbox
    }

    /// Returns the time of the last `AppendEntries` request from a leader.
    pub fn last_leader_contact(&self) -> Option<Instant> {
        *self.last_leader_contact.lock()
    }

    /// Returns the highest commit index that a leader has sent. This node's own log may still be shorter.
    pub fn leader_commit(&self) -> u64 {
        self.leader_commit.load(Ordering::Relaxed)
    }

    /// Returns whether this node's log lacks entries that are committed, or that it had acknowledged.
    pub fn is_behind(&self) -> bool {
        self.floor.is_above(self.raft.data_metrics().borrow_watched().last_log)
    }

    /// Pauses (`true`) or resumes Raft's own heartbeat timer.
    pub fn pause_heartbeats(&self, paused: bool) {
        // Setting the flag wakes Raft, even if its value stays the same.
        if self.raft.runtime_config().is_tick_enabled() == paused {
            self.raft.runtime_config().tick(!paused);
        }
    }

    /// Returns the timeouts that apply to this node in `role`. A leader must call this after reading the status
    /// from which it derives its lease, so that the result covers every follower that has acknowledged that lease.
    pub fn timing(&self, role: Role) -> Timing {
        if role == Role::Leader { self.messenger.leader_timing() } else { self.messenger.configured }
    }

    /// Prepares the notice that the monitor (the supervising process) sends to the other members if this process dies.
    pub fn farewell(&self, status: &Status) -> Farewell {
        let peers = status.seats.iter().filter(|seat| seat.node != status.node);
        let endpoint = &self.messenger.endpoint;
        Farewell::new(endpoint.secret, endpoint.address, peers.map(|seat| seat.member.address))
    }

    /// Returns when the current leader's monitor reported that the leader has died and its VIP traffic is blocked.
    pub fn leader_departed_at(&self) -> Option<Instant> {
        let reported = *self.departure.reported.borrow();
        let (vote, at) = reported?;
        let metrics = self.metrics.borrow_watched();
        let leader_vote = Vote::new_committed(metrics.current_term, metrics.current_leader?);
        (leader_vote == vote).then_some(at)
    }

    /// Clears the time of the last contact with a leader, which is meaningless once this node is the leader
    /// itself.
    pub fn forget_leader_contact(&self) {
        *self.last_leader_contact.lock() = None;
    }

    /// Sends a heartbeat. While all followers respond, heartbeats alternate between two halves of them,
    /// because one half plus the leader is a quorum.
    pub fn send_heartbeat(&self) {
        self.heartbeat_schedule.start_round(&heartbeat_schedule::others(&self.metrics.borrow_watched()));
        // Do not wait if Raft's command queue is full, because Raft is then about to contact the followers
        // anyway.
        let _ = self.raft.trigger().heartbeat().now_or_never();
    }

    /// Probes the other followers before this node campaigns, and records which of them fail to respond. Such failures
    /// indicate a network outage rather than a dead leader, so the next pre-vote waits for the leader to reappear.
    pub async fn probe_followers(&self) {
        let Status { node, leader, seats, .. } = self.status();
        let others =
            seats.into_iter().filter(|seat| seat.voter && seat.node != node && Some(seat.node) != leader);
        let tests = others
            .map(|seat| self.messenger.probe_peer(Link::new(self.caller.clone(), seat.member), seat.node));
        join_all(tests).await;
    }

    /// Runs a pre-vote and, if that succeeds, an election. This does not disrupt a reachable
    /// leader.
    pub async fn campaign(&self) {
        // An error means that the node has stopped, so there is nothing to do.
        let _ = self.raft.trigger().elect(true).await;
    }

    /// Returns this node's and its peers' reports on their ability to hold the VIPs.
    pub fn eligibility(&self) -> &Eligibility {
        &self.eligibility
    }

    /// Returns whether `node` recently reported that it can hold the VIPs. Only the leader has this
    /// information.
    pub fn is_fit(&self, node: NodeId) -> bool {
        self.eligibility.peer(node).is_some_and(|peer| peer.report.rank == Rank::Healthy)
    }

    /// Returns the local copy of the replicated state.
    pub fn replica(&self) -> Arc<Replica> {
        self.machine.replica()
    }

    /// Returns the number of VIP handovers to a preferred node.
    pub fn preemptions(&self) -> u32 {
        self.machine.preemptions()
    }

    /// Subscribes to changes of [`Node::status`].
    pub fn changes(&self) -> Changes {
        Changes {
            data: self.raft.data_metrics(),
            roles: RoleChanges::new(&self.raft),
            departure: self.departure.reported.subscribe(),
        }
    }

    /// Returns a copy of the replicated state as applied on this node.
    pub fn state(&self) -> State {
        self.machine.state()
    }

    /// Returns the VIP holder according to the locally applied state.
    pub fn holder(&self) -> Option<LeaseTerm> {
        self.machine.holder()
    }

    /// Returns the cluster's decisions on server health, or `None` if their revision number still equals
    /// `known`.
    pub fn verdicts(&self, known: Option<u64>) -> Option<Verdicts> {
        self.machine.verdicts(known)
    }

    /// Creates a client for non-Raft requests to a peer.
    pub fn line(&self, to: NodeId, member: Member) -> Line {
        Line::new(to, Link::new(self.caller.clone(), member))
    }

    /// Like [`Self::line`], for idempotent requests that packet loss must not delay.
    pub fn urgent_line(&self, to: NodeId, member: Member) -> Line {
        Line::urgent(to, Link::new(self.caller.clone(), member), self.messenger.clone())
    }

    /// Returns the transport counters, which include rejected connections.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Returns how long the current disk write has been in progress.
    pub fn disk_stalled(&self) -> Duration {
        self.writer.stalled()
    }

    /// Proposes `decision` through the leader and returns once the leader has committed and applied
    /// it.
    ///
    /// # Errors
    /// Fails if the entry is not committed within two seconds, for lack of a quorum or leader.
    pub async fn propose(&self, decision: Decision) -> Result<Outcome, Error> {
        if !fits_in_entry(&decision) {
            return Ok(Outcome::Refused(format!("The change is larger than {MAX_DECISION_SIZE} bytes.")));
        }
        match timeout(COMMIT_TIMEOUT, self.write_or_forward(decision)).await {
            Ok(result) => result,
            Err(_) => Err(Error::NotCommitted(format!("no quorum within {} s", COMMIT_TIMEOUT.as_secs()))),
        }
    }

    async fn write_or_forward(&self, decision: Decision) -> Result<Outcome, Error> {
        if self.writer.is_backlogged() && self.status().role == Role::Leader {
            return Err(Error::NotCommitted(ProposalError::DiskStalled.to_string()));
        }

        let leader = match self.raft.client_write(decision.clone()).await {
            Ok(done) => return Ok(done.data),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
                to.leader_id.zip(to.leader_node)
            }
            Err(RaftError::APIError(error)) => return Err(Error::NotCommitted(error.to_string())),
            Err(RaftError::Fatal(error)) => return Err(stopped(error)),
        };

        let (id, leader) = leader.ok_or_else(|| Error::NotCommitted("there is no leader".to_owned()))?;
        let mut link = Link::new(self.caller.clone(), leader);
        match send_request(&mut link, Some(id), Request::Propose(decision), COMMIT_TIMEOUT).await {
            Ok(Response::Proposed(outcome)) => Ok(outcome),
            Ok(_) => Err(Error::NotCommitted("unexpected response type".to_owned())),
            Err(error) => Err(Error::NotCommitted(error.to_string())),
        }
    }

    /// Waits until this node has applied everything committed before the call, making subsequent
    /// reads linearisable.
    ///
    /// # Errors
    /// Fails if no quorum confirms the leadership.
    pub async fn read_barrier(&self) -> Result<(), Error> {
        let read = self.raft.ensure_linearizable(openraft::ReadPolicy::ReadIndex);
        match timeout(COMMIT_TIMEOUT, read).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(Error::NotCommitted(error.to_string())),
            Err(_) => Err(Error::NotCommitted(format!("no quorum within {} s", COMMIT_TIMEOUT.as_secs()))),
        }
    }

    /// Adds a running, empty node, replacing any member of the same name. It replicates the log as
    /// a learner before it becomes a voter.
    ///
    /// # Errors
    /// Fails if the node is unreachable or already in a cluster, or if there is no quorum.
    pub async fn admit(&self, member: Member) -> Result<NodeId, Error> {
        match membership::remote_leader(&self.status()) {
            Some(leader) => membership::forward(&self.caller, leader, Request::AddNode(member)).await,
            None => membership::admit(&self.raft, &self.caller, member).await,
        }
    }

    /// Removes a node from the cluster. If it holds the VIPs, it must release them first.
    ///
    /// # Errors
    /// Fails if there is no quorum.
    pub async fn remove(&self, node: NodeId) -> Result<(), Error> {
        match membership::remote_leader(&self.status()) {
            Some(leader) => {
                membership::forward(&self.caller, leader, Request::RemoveNode(node)).await.map(drop)
            }
            None => membership::remove(&self.raft, node, &self.relay_inbox, self.election_timeout).await,
        }
    }

    /// Stops the node and waits until all pending writes are durable.
    pub async fn stop(mut self) {
        self.tasks.shutdown().await;
        self.writer.end();
        // Both calls fail only if Raft or the disk has already failed, which has been logged.
        let _ = self.raft.shutdown().await;
        let _ = self.writer.flush(Vec::new()).await;
    }

    /// Returns whether the cluster is in joint consensus.
    pub fn is_in_joint_consensus(&self) -> bool {
        self.metrics.borrow_watched().membership_config.membership().get_joint_config().len() > 1
    }
}

/// Notifications of Raft status changes. A leader is notified when followers respond; a follower
/// when its log or leader changes, but not on every heartbeat.
pub struct Changes {
    data: WatchReceiverOf<Types, RaftDataMetrics<Types>>,
    roles: RoleChanges,
    departure: watch::Receiver<Option<(VoteOf<Types>, Instant)>>,
}

impl Changes {
    /// Waits for the next change of the node's Raft status. Returns false if the node has stopped.
    pub async fn next(&mut self) -> bool {
        tokio::select! {
            biased;
            changed = self.data.changed() => changed.is_ok(),
            changed = self.roles.next() => changed,
            changed = self.departure.changed() => changed.is_ok(),
        }
    }
}

/// Returns whether `decision` is small enough for a Raft log entry. The limit ensures that a full
/// `AppendEntries` request fits in one transport frame.
pub fn fits_in_entry(decision: &Decision) -> bool {
    encode(decision).is_ok_and(|bytes| bytes.len() <= MAX_DECISION_SIZE)
}

fn stopped(error: impl std::fmt::Display) -> Error {
    Error::Stopped(error.to_string())
}
