//! Handles requests from other nodes: Raft's own messages, and those of the subsystems that share its transport.
//!
//! A node whose data directory was restored from a backup may have forgotten a vote or log entries. At start-up, it
//! therefore *surveys* its peers for their Raft state. The result is its *floor*, and it rejects leaders and
//! candidates that are behind that floor.

use super::departure::Departure;
use super::eligibility::Eligibility;
use super::encoding::{decode, encode};
use super::floor::{Floor, Survey};
use super::handover::Handover;
use super::heartbeat_ack::HeartbeatAck;
use super::messenger::Messenger;
use super::network::{
    APPEND_TIMEOUT, Envelope, NodeInfo, Request, Response, SNAPSHOT_CHUNK_SIZE, SnapshotChunk, VOTE_TIMEOUT,
};
use super::node::{LeaderContact, fits_in_entry};
use super::proposals::{ProposalError, handle_proposal, handle_read_index};
use super::relay_inbox::RelayInbox;
use super::round::Round;
use super::wire::{AppendResponse, Candidacy};
use super::{Listing, Raft, Status, Types, membership, recovery};
use crate::messages::broadcasts::Update;
use crate::messages::config::{ConfigRequest, ConfigResponse};
use crate::messages::health::Frame;
use crate::messages::secrets::SyncMessage;
use crate::messages::tables::TableUpdatesWithAck;
use crate::runtime::now;
use crate::state::{Decision, Member, NodeId};
use crate::store::Writer;
use crate::transport::datagram::{Received, RunId};
use crate::transport::{Caller, Counters, Handler};
use async_trait::async_trait;
use futures_util::StreamExt;
use openraft::Snapshot;
use openraft::alias::VoteOf;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, VoteResponse};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

/// Maximum accepted snapshot size in bytes, far above the largest size that the replicated state can reach.
const MAX_SNAPSHOT: usize = 4 * lb_overrides::MAX_TABLE_SIZE;
/// Maximum number of datagrams that are handled at once. Most of them wait only while the disk is stalled.
const MAX_CONCURRENT_DATAGRAMS: usize = 256;

/// Handles the requests that travel between the nodes outside the Raft log.
#[async_trait]
pub trait Services: Send + Sync {
    fn exchange_health(&self, frame: Frame) -> Frame;
    /// Applies stick table updates. Returns true to request a full sync.
    async fn update_tables_with_ack(&self, updates: &TableUpdatesWithAck) -> bool;
    /// Exchanges TLS files and secrets with a node of lb 0.8. Returns `None` if this node runs no proxy.
    async fn sync_secrets(&self, message: &SyncMessage) -> Option<SyncMessage>;
    /// Runs the broadcast commands of a node of lb 0.8. Returns `None` if this node runs no proxy.
    async fn sync_broadcasts(&self, update: Update) -> Option<Update>;
    async fn handle_push(&self, from: &str, request: ConfigRequest) -> ConfigResponse;
    /// Runs a broadcast command, such as `purge cache`, for a node of lb 0.8 whose proxy has yet to start.
    async fn run_broadcast(&self, words: &[String]) -> Result<(), String>;
}

/// Request handler of one Raft node.
#[derive(Clone)]
pub struct Service {
    pub(super) last_leader_contact: LeaderContact,
    /// The highest commit index received from a leader.
    pub(super) leader_commit: Arc<AtomicU64>,
    /// This node's ability to hold the VIPs, which peers query.
    pub(super) eligibility: Eligibility,
    pub(super) services: Arc<dyn Services>,
    pub(super) relay_inbox: RelayInbox,
    pub(super) raft: Raft,
    pub(super) caller: Caller,
    pub(super) writer: Writer,
    pub(super) node: NodeId,
    pub(super) manager: super::manager::ManagerSlot,
    pub(super) sessions: super::sessions::SessionInbox,
    /// The nodes that the configuration lists.
    pub(super) listing: Listing,
    /// The successor that the leader has announced for a leadership transfer.
    pub(super) handover: Arc<Handover>,
    pub(super) heartbeat_ack: Arc<HeartbeatAck>,
    pub(super) messenger: Messenger,
    /// Ends the leader's lease early if its worker process dies.
    pub(super) departure: Arc<Departure>,
    /// The lowest vote and log that this node may support, in case its data was restored from a backup.
    pub(super) floor: Arc<Floor>,
    /// Holds back pre-votes while an election waits for a slow disk.
    pub(super) round: Round,
    /// Partly received snapshots, by sender name.
    pub(super) partial_snapshots: Arc<Mutex<HashMap<String, Vec<u8>>>>,
}

/// The reason for refusing a request. The peer receives its text.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error(
        "Node ID mismatch: the peer has ID {actual}, not {expected}; its data-dir may have been emptied."
    )]
    WrongRecipient { actual: NodeId, expected: NodeId },
    #[error("it refuses nodes that run a version of lb before 0.8; upgrade this node")]
    SenderTooOld,
    #[error("The request is obsolete.")]
    Obsolete,
    #[error("The disk of the data-dir is stalled.")]
    DiskStalled,
    #[error("Only the leader can transfer leadership.")]
    NotFromLeader,
    #[error("Certificate replication is not enabled on this node.")]
    NoCertificateReplication,
    #[error("The change is too large.")]
    ChangeTooLarge,
    #[error("The candidate's data-dir is a copy of that of {owner}.")]
    CopiedCandidate { owner: String },
    #[error("The snapshot chunk is out of order or too large.")]
    InvalidChunk,
    #[error("The snapshot is too large.")]
    SnapshotTooLarge,
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Proposal(#[from] ProposalError),
    #[error(transparent)]
    Recovery(#[from] recovery::RecoveryError),
    #[error(transparent)]
    Raft(Box<dyn std::error::Error + Send + Sync>),
}

/// Fails `request` if it waits too long for this node's disk. By then, the peer has given up and retried on a
/// new connection. If the abandoned connections stayed open, they would pile up until the peer reached its
/// connection limit.
async fn unless_stalled<T>(limit: Duration, request: impl Future<Output = T>) -> Result<T, RequestError> {
    crate::runtime::timeout(limit, request).await.map_err(|_| RequestError::DiskStalled)
}

impl Handler for Service {
    async fn handle(&self, peer: &Member, request: &[u8]) -> Result<Vec<u8>, String> {
        self.respond(peer, None, request).await.map_err(|error| error.to_string())
    }

    async fn welcome(&self, application: crate::transport::join::Application) -> Result<Vec<u8>, String> {
        self.manager.get().ok_or("it is starting")?.welcome(application).await
    }
}

impl Service {
    /// Handles the messages that arrive over UDP.
    pub(super) async fn serve_datagrams(self, mut queue: mpsc::Receiver<Received>, counters: Arc<Counters>) {
        let messages = futures_util::stream::poll_fn(|context| queue.poll_recv(context));
        messages
            .for_each_concurrent(MAX_CONCURRENT_DATAGRAMS, |message| self.handle_datagram(message, &counters))
            .await;
    }

    async fn handle_datagram(&self, message: Received, counters: &Counters) {
        match message {
            Received::Request(request) => {
                let reply = self.respond(&request.peer, Some(request.run), &request.body).await;
                self.messenger.endpoint.respond(request, &reply.map_err(|error| error.to_string()));
                counters.count_request();
            }
            // The notice that a peer's worker process has died.
            Received::Farewell(run) => self.departure.handle_farewell(&self.raft, run).await,
        }
    }

    /// Handles an encoded request. `run` identifies the sending process, and is `None` for a request over TCP.
    async fn respond(
        &self,
        peer: &Member,
        run: Option<RunId>,
        request: &[u8],
    ) -> Result<Vec<u8>, RequestError> {
        if self.caller.refused.contains(&peer.name) {
            return self.refuse_old_sender(peer, request);
        }
        let Envelope { to, request } = decode(request)?;
        if let Some(expected) = to
            && expected != self.node
        {
            return Err(RequestError::WrongRecipient { actual: self.node, expected });
        }

        // Count the request as contact with a member only if it is addressed to this node's ID. Other requests can come
        // from a reinstalled machine that only has the member's name.
        if to.is_some() {
            self.messenger.contacts.record_request(&peer.name, run.is_some());
        }
        if let Request::Append(append) = &request
            && let Some(run) = run
        {
            self.departure.record_leader(append.vote, run);
        }

        let response = self.dispatch(peer, request).await?;
        Ok(encode(&response)?)
    }

    /// Refuses a request from a node that is too old. Such a node blames a refusal on this node's version, so one that
    /// wants to join receives the reason as a result, which it logs.
    fn refuse_old_sender(&self, peer: &Member, request: &[u8]) -> Result<Vec<u8>, RequestError> {
        let error = RequestError::SenderTooOld;
        let seats = Status::from_metrics(&self.raft.metrics().borrow_watched()).seats;
        let is_member = seats.iter().any(|seat| seat.member.name == peer.name);
        match decode(request) {
            Ok(Envelope { request: Request::Manage(_), .. }) if !is_member => {
                Ok(encode(&Response::Managed(Err(error.to_string())))?)
            }
            _ => Err(error),
        }
    }

    async fn dispatch(&self, peer: &Member, request: Request) -> Result<Response, RequestError> {
        let raft = &self.raft;
        match request {
            Request::Append(request) => self.handle_append(request).await.map(Response::Append),
            Request::Vote(candidacy) => self.handle_vote(peer, candidacy).await.map(Response::Vote),
            Request::PreVote(candidacy) => self.handle_pre_vote(peer, candidacy).await.map(Response::Vote),
            Request::SlowSuccessor { term, write_time } => {
                if self.is_leader(peer) {
                    let election = self.messenger.configured.election_timeout;
                    self.round.follow_transfer(term, write_time.min(APPEND_TIMEOUT), election);
                }
                Ok(Response::Ack)
            }
            Request::Survey => Ok(Response::Survey(Survey::for_peer(&raft.metrics().borrow_watched(), peer))),
            Request::Fitness { from_member } => {
                let report =
                    if from_member { self.eligibility.handle_query() } else { self.eligibility.own_report() };
                Ok(Response::Fitness(report, report.defects))
            }
            Request::Transfer(request) => self.handle_transfer(peer, request).await,
            Request::Snapshot(chunk) => self.receive_snapshot_chunk(peer, chunk).await,
            Request::NodeInfo => {
                let initialized = unless_stalled(APPEND_TIMEOUT, raft.is_initialized()).await?;
                // A vote alone remains if a leader fails just as it begins to add this node.
                let empty = !initialized.map_err(raft_error)?
                    || raft.metrics().borrow_watched().last_log_index.is_none();
                Ok(Response::NodeInfo(NodeInfo { node: self.node, empty, listed: self.listing.members() }))
            }
            Request::OpenSession(run) => Ok(Response::Session(self.messenger.grant_session(peer, run)?)),
            Request::Condition | Request::TableUpdates | Request::Eligibility => Err(RequestError::Obsolete),
            Request::Fence(fence) => Ok(recovery::handle_fence(raft, fence).await?),
            Request::Command(words) => Ok(Response::Executed(self.services.run_broadcast(&words).await)),
            Request::Manage(request) => Ok(Response::Managed(match self.manager.get() {
                Some(manager) => manager.handle(peer, &request).await,
                None => Err("it is starting".to_owned()),
            })),
            Request::Sessions(message) => Ok(super::sessions::deliver(&self.sessions, peer, message).await),
            Request::Commit(decision) => Ok(handle_proposal(raft, &self.writer, decision).await?),
            Request::Members => {
                let status = Status::from_metrics(&raft.metrics().borrow_watched());
                Ok(Response::Members(status.seats.into_iter().map(|seat| seat.member).collect()))
            }
            Request::ReadIndex => Ok(handle_read_index(raft).await),
            Request::Health(frame) => Ok(Response::Health(self.services.exchange_health(frame))),
            Request::TableUpdatesWithAck(with_ack) => {
                Ok(Response::TablesUpdated(self.services.update_tables_with_ack(&with_ack).await))
            }
            Request::Handover(message) => {
                Ok(Response::Handover(self.relay_inbox.deliver(&peer.name, message).await))
            }
            Request::SyncSecrets(sync) => match self.services.sync_secrets(&sync).await {
                Some(reply) => Ok(Response::SecretsSynced(reply)),
                None => Err(RequestError::NoCertificateReplication),
            },
            Request::SyncBroadcasts(update) => {
                let response = self.services.sync_broadcasts(*update).await;
                Ok(Response::BroadcastsSynced(response.map(Box::new)))
            }
            Request::Config(request) => {
                Ok(Response::Config(self.services.handle_push(&peer.name, request).await))
            }
            Request::AddNode(_) | Request::RemoveNode(_) if !self.is_voter(peer) => {
                Ok(Response::Failed("only a voter may change the membership".to_owned()))
            }
            Request::AddNode(member) => {
                Ok(membership::response(membership::admit(raft, &self.caller, member).await))
            }
            // The leader must release its VIPs before it can be removed.
            Request::RemoveNode(node) if node == self.node => {
                Ok(Response::Failed("the leader cannot be removed; run 'cluster step-down' first".to_owned()))
            }
            Request::RemoveNode(node) => {
                let result = membership::remove(
                    raft,
                    node,
                    &self.relay_inbox,
                    self.messenger.configured.election_timeout,
                )
                .await;
                Ok(membership::response(result.map(|()| node)))
            }
            Request::Propose(decision) => self.handle_propose(decision).await,
        }
    }

    async fn handle_append(
        &self,
        request: AppendEntriesRequest<Types>,
    ) -> Result<AppendResponse, RequestError> {
        self.floor.wait_for_survey().await;
        if let Some(vote) = self.floor.higher_vote_than(&request.vote) {
            return Ok(AppendResponse::HigherVote(vote));
        }

        self.floor.raise_log(request.leader_commit);
        let committed = request.leader_commit.map_or(0, |id| id.index);
        self.leader_commit.fetch_max(committed, Ordering::Relaxed);
        *self.last_leader_contact.lock() = Some(now());

        let append = self.heartbeat_ack.append_entries(&self.raft, &self.writer, request);
        unless_stalled(APPEND_TIMEOUT, append).await?.map_err(raft_error)
    }

    async fn handle_vote(
        &self,
        peer: &Member,
        candidacy: Candidacy,
    ) -> Result<VoteResponse<Types>, RequestError> {
        if let Some(rejection) = self.check_candidate(peer, &candidacy).await? {
            return Ok(rejection);
        }
        let transfer_from = self.authorize_transfer(&candidacy).await;
        let request = candidacy.into_request(transfer_from);
        unless_stalled(VOTE_TIMEOUT, self.raft.vote(request)).await?.map_err(raft_error)
    }

    async fn handle_pre_vote(
        &self,
        peer: &Member,
        candidacy: Candidacy,
    ) -> Result<VoteResponse<Types>, RequestError> {
        if let Some(rejection) = self.check_candidate(peer, &candidacy).await? {
            return Ok(rejection);
        }
        let pre_vote = self.raft.pre_vote(candidacy.into_request(None));
        let mut response = unless_stalled(APPEND_TIMEOUT, pre_vote).await?.map_err(raft_error)?;
        if self.round.is_running() {
            response.vote_granted = false;
        }
        Ok(response)
    }

    async fn handle_transfer(
        &self,
        peer: &Member,
        request: TransferLeaderRequest<Types>,
    ) -> Result<Response, RequestError> {
        if !self.is_leader(peer) {
            return Err(RequestError::NotFromLeader);
        }
        self.handover.announce(*request.from_leader(), *request.to_node_id());
        self.round.prolong_transfer(self.messenger.configured.election_timeout);
        self.raft.handle_transfer_leader(request).await.map(Response::Transfer).map_err(raft_error)
    }

    async fn handle_propose(&self, decision: Decision) -> Result<Response, RequestError> {
        if !fits_in_entry(&decision) {
            return Err(RequestError::ChangeTooLarge);
        }
        if self.writer.is_backlogged() {
            return Err(ProposalError::DiskStalled.into());
        }
        let written = self.raft.client_write(decision).await.map_err(raft_error)?;
        Ok(Response::Proposed(written.data))
    }

    /// Returns the response that rejects a candidate below this node's floor. Fails if `peer` campaigns with the ID
    /// of another member.
    async fn check_candidate(
        &self,
        peer: &Member,
        candidacy: &Candidacy,
    ) -> Result<Option<VoteResponse<Types>>, RequestError> {
        self.floor.wait_for_survey().await;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let owner = metrics.membership_config.membership().get_node(&candidacy.vote.leader_id().node_id);
        if let Some(owner) = owner
            && owner.name != peer.name
        {
            return Err(RequestError::CopiedCandidate { owner: owner.name.clone() });
        }
        Ok(self.floor.reject(&candidacy.vote, candidacy.last_log_id, metrics.vote))
    }

    /// Returns the vote of the leader that has just named the candidate as its successor. `None` makes the request an
    /// ordinary election. It is not refused, because a successor with a slow disk can outlast the announcement.
    async fn authorize_transfer(&self, candidacy: &Candidacy) -> Option<VoteOf<Types>> {
        if !candidacy.leadership_transfer {
            return None;
        }
        self.handover.named_by(candidacy.vote.leader_id().node_id).await
    }

    fn is_voter(&self, peer: &Member) -> bool {
        let status = Status::from_metrics(&self.raft.metrics().borrow_watched());
        status.seats.iter().any(|seat| seat.voter && seat.member.name == peer.name)
    }

    /// Returns whether `peer` is the current leader according to this node.
    fn is_leader(&self, peer: &Member) -> bool {
        let status = Status::from_metrics(&self.raft.metrics().borrow_watched());
        let leader = status.seats.iter().find(|seat| Some(seat.node) == status.leader);
        leader.is_some_and(|leader| leader.member.name == peer.name)
    }

    async fn receive_snapshot_chunk(
        &self,
        peer: &Member,
        chunk: SnapshotChunk,
    ) -> Result<Response, RequestError> {
        // Refuse a snapshot while the disk is stalled. Raft would acknowledge no heartbeat until the snapshot is
        // stored, and the leader could lose its lease.
        if self.writer.stalled() > APPEND_TIMEOUT {
            return Err(RequestError::DiskStalled);
        }
        self.floor.wait_for_survey().await;
        if let Some(vote) = self.floor.higher_vote_than(&chunk.vote) {
            return Ok(Response::Snapshot(Some(SnapshotResponse::new(vote))));
        }

        let Some(bytes) = self.reassemble_snapshot(peer, &chunk)? else {
            return Ok(Response::Snapshot(None));
        };
        let snapshot = Snapshot { meta: chunk.meta, snapshot: bytes };
        let installed = self.raft.install_full_snapshot(chunk.vote, snapshot).await.map_err(raft_error)?;
        Ok(Response::Snapshot(Some(installed)))
    }

    /// Appends `chunk` to the snapshot that `peer` is sending. Returns the snapshot once it is complete.
    fn reassemble_snapshot(
        &self,
        peer: &Member,
        chunk: &SnapshotChunk,
    ) -> Result<Option<Vec<u8>>, RequestError> {
        let mut partial_snapshots = self.partial_snapshots.lock();
        let mut bytes = partial_snapshots.remove(&peer.name).unwrap_or_default();
        if chunk.offset == 0 {
            bytes.clear();
        }
        if chunk.offset != bytes.len() as u64 || chunk.bytes.len() > SNAPSHOT_CHUNK_SIZE {
            return Err(RequestError::InvalidChunk);
        }
        if bytes.len() + chunk.bytes.len() > MAX_SNAPSHOT {
            return Err(RequestError::SnapshotTooLarge);
        }

        bytes.extend_from_slice(&chunk.bytes);
        if chunk.last {
            return Ok(Some(bytes));
        }
        partial_snapshots.insert(peer.name.clone(), bytes);
        Ok(None)
    }
}

fn raft_error(error: impl std::error::Error + Send + Sync + 'static) -> RequestError {
    RequestError::Raft(Box::new(error))
}
