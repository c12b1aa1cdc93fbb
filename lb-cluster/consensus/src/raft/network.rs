//! Wire messages between nodes, and openraft's network traits implemented on the transport.
//!
//! openraft decides what to send to each peer, and a [`Peer`] sends it. The `Peer` also lengthens openraft's timeouts
//! for large entries and slow disks, and holds back requests that would disturb an election. Besides Raft's own
//! messages, [`Request`] covers everything else that nodes exchange, such as health results and stick table updates.

use super::eligibility::SelfReport;
use super::encoding::{decode, encode, encoded_size};
use super::floor::{Floor, Survey};
use super::heartbeat_schedule::HeartbeatSchedule;
use super::messenger::Messenger;
use super::recovery::Fence;
use super::relay_inbox::HandoverMessage;
use super::round::Round;
use super::wire::{AppendResponse, Candidacy};
use super::{DEFAULT_ELECTION_TIMEOUT, Defects, Types};
use crate::counts::Counts;
use crate::events::Events;
use crate::messages::config::{ConfigRequest, ConfigResponse};
use crate::messages::health::Frame;
use crate::messages::secrets::SyncMessage;
use crate::messages::tables::TableUpdatesWithAck;
use crate::runtime::{now, since, sleep};
use crate::state::{Decision, Member, NodeId, Outcome};
use crate::transport::datagram::{Grant, RunId};
use crate::transport::{Caller, Connection, Error, Link};
use lb_wire::process::Severity;
use openraft::alias::{SnapshotMetaOf, SnapshotOf, VoteOf};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{RPCOption, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, Vote};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Size of a snapshot chunk, in bytes.
pub(super) const SNAPSHOT_CHUNK_SIZE: usize = 512 << 10;
/// Timeout for sending one snapshot chunk, in maximum election timeouts. A lost chunk must be noticed
/// quickly, because the quorum may depend on the receiver. The cluster should recover from any lost message
/// within five election timeouts.
const CHUNK_TIMEOUT_FACTOR: u32 = 3;
/// A pre-vote that takes at least this long may have been resent, which suggests that a network outage has just ended.
const SLOW_PRE_VOTE_THRESHOLD: Duration = Duration::from_millis(4);
/// Minimum timeout of a pre-vote, and of a request that carries log entries.
const MIN_REQUEST_TIMEOUT: Duration = Duration::from_millis(50);
/// Time for which a node waits for its disk before it fails a request that carries log entries.
pub(super) const APPEND_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of a vote request. It is long because the voter must write to its disk, and a late vote is still valid
/// until the candidate starts another election.
pub(super) const VOTE_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for which a connection stays available for reuse after openraft has dropped the client that owned
/// it.
const IDLE_CONNECTION_TTL: Duration = Duration::from_secs(2);

/// Request together with its intended recipient.
#[derive(Serialize, Deserialize)]
pub(super) struct Envelope {
    /// ID of the intended recipient, or `None` for any. A node whose data directory was wiped keeps its
    /// name and address but gets a new ID, and must not accept requests meant for the old one.
    pub(super) to: Option<NodeId>,
    pub(super) request: Request,
}

/// Request between nodes. Variant order is part of the wire format: only append.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(Candidacy),
    PreVote(Candidacy),
    Snapshot(SnapshotChunk),
    Transfer(TransferLeaderRequest<Types>),
    /// Requests the node's ID, its configured members and whether it is in a cluster.
    NodeInfo,
    /// Proposed log entry that a node forwards to the leader. The sender does not retry if the request
    /// fails.
    Propose(Decision),
    /// Obsolete. It keeps the positions of the later variants.
    Condition,
    /// Proposed log entry that a node forwards to the leader and may retry. The leader responds with `Failed`
    /// if the entry was certainly not committed.
    Commit(Decision),
    /// Requests the leader's read index.
    ReadIndex,
    /// Health check results and recheck requests, which nodes exchange to agree on the state of backend
    /// servers.
    Health(Frame),
    /// Requests the cluster's member list.
    Members,
    /// Obsolete. It keeps the positions of the later variants.
    TableUpdates,
    /// Message from a node that is handing over the VIPs, about the established connections that it still
    /// serves.
    Handover(HandoverMessage),
    /// Message that synchronises TLS certificates and session ticket secrets between nodes.
    SyncSecrets(SyncMessage),
    /// Stick table updates with acknowledgements.
    TableUpdatesWithAck(TableUpdatesWithAck),
    /// Configuration push request.
    Config(ConfigRequest),
    /// `cluster add-node`, forwarded to the leader.
    AddNode(Member),
    /// `cluster remove-node`, forwarded to the leader.
    RemoveNode(NodeId),
    /// Obsolete. It keeps the positions of the later variants.
    Eligibility,
    /// Notice that the cluster was forcibly recovered without the recipient, which is therefore no longer a
    /// member.
    Fence(Fence),
    /// Runtime API command of a module, such as `purge cache`, that runs on every node.
    Command(Vec<String>),
    /// Requests a key for UDP datagrams, valid until either node restarts.
    OpenSession(RunId),
    /// A message of the management layer.
    Manage(Vec<u8>),
    /// Synchronises the broadcast commands.
    SyncBroadcasts(Box<crate::messages::broadcasts::Update>),
    /// Requests the node's report on its ability to hold the VIPs. Only a query `from_member` counts as contact with
    /// a cluster.
    Fitness {
        from_member: bool,
    },
    /// Requests the node's vote and commit index, from which a starting node detects lost state (see `floor`).
    Survey,
    /// Notice from the leader of `term` that its successor needs `write_time` for each write to its disk.
    SlowSuccessor {
        term: u64,
        write_time: Duration,
    },
    /// Replicates the state of the VIP holder's TCP connections.
    Sessions(crate::messages::blob::Blob),
}

/// Response to a `Request`. Variant order is part of the wire format: only append.
#[derive(Serialize, Deserialize)]
pub(super) enum Response {
    Append(AppendResponse),
    Vote(VoteResponse<Types>),
    /// Result of installing a snapshot, or `None` if more chunks are expected.
    Snapshot(Option<SnapshotResponse<Types>>),
    Transfer(TransferLeaderResponse<Types>),
    NodeInfo(NodeInfo),
    Proposed(Outcome),
    /// Obsolete. It keeps the positions of the later variants.
    Condition,
    /// Log index and outcome of a committed proposal.
    Committed(u64, Outcome),
    ReadIndex(u64),
    /// The leader refused or failed to carry out the request, for the given reason.
    Failed(String),
    Health(Frame),
    Members(Vec<Member>),
    /// True if the responder requests a full sync of the stick tables.
    TablesUpdated(bool),
    /// Response to a node that is handing over the VIPs. True if the responder will relay the packets of that
    /// node's remaining connections.
    Handover(bool),
    SecretsSynced(SyncMessage),
    Config(ConfigResponse),
    /// The node that a forwarded membership change added or removed.
    MembershipChanged(NodeId),
    /// Obsolete. It keeps the positions of the later variants.
    Eligibility,
    Fenced,
    /// Result of the runtime API command sent in `Request::Command`.
    Executed(Result<(), String>),
    Session(Grant),
    Managed(Result<Vec<u8>, String>),
    /// `None` if the responder runs no proxy yet.
    BroadcastsSynced(Option<Box<crate::messages::broadcasts::Update>>),
    Fitness(SelfReport, Defects),
    Survey(Survey),
    Ack,
    /// Whether the responder has accepted the message.
    Sessions(bool),
}

/// Returns whether an encoded request carries a snapshot chunk.
pub fn is_snapshot(request: &[u8]) -> bool {
    decode::<Envelope>(request).is_ok_and(|envelope| matches!(envelope.request, Request::Snapshot(_)))
}

/// One chunk of a snapshot transfer.
#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotChunk {
    pub(super) vote: VoteOf<Types>,
    pub(super) meta: SnapshotMetaOf<Types>,
    pub(super) offset: u64,
    pub(super) bytes: Vec<u8>,
    pub(super) last: bool,
}

/// A node's identity and state, queried during bootstrap and before it is added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NodeInfo {
    pub(super) node: NodeId,
    /// Whether the node has never received a log entry of a cluster.
    pub(super) empty: bool,
    /// Nodes listed in the responder's configuration.
    pub(super) listed: Vec<Member>,
}

/// Factory for openraft's per-peer clients.
pub(super) struct Network {
    pub(super) caller: Caller,
    pub(super) schedule: HeartbeatSchedule,
    pub(super) counts: Arc<Counts>,
    pub(super) messenger: Messenger,
    pub(super) idle: IdleConnections,
    pub(super) floor: Arc<Floor>,
    pub(super) round: Round,
    pub(super) events: Events,
}

/// Idle connections to peers, each with the time at which it became idle. openraft creates a new client for
/// every vote request. Connecting to a distant node can take longer than the vote timeout, so new clients
/// reuse these connections.
type IdleConnections = Arc<Mutex<BTreeMap<NodeId, (Instant, Connection)>>>;

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, node: NodeId, member: &Member) -> Peer {
        let mut link = Link::new(self.caller.clone(), member.clone());
        if let Some((at, connection)) = self.idle.lock().remove(&node)
            && since(at) < IDLE_CONNECTION_TTL
        {
            link.attach_connection(connection);
        }

        let messenger = self.messenger.clone();
        let chunk_timeout =
            messenger.configured.election_timeout.max(DEFAULT_ELECTION_TIMEOUT) * CHUNK_TIMEOUT_FACTOR;
        Peer {
            node,
            link,
            messenger,
            counts: Arc::clone(&self.counts),
            chunk_timeout,
            is_silent: false,
            schedule: None,
            idle: Arc::clone(&self.idle),
            floor: Arc::clone(&self.floor),
            round: self.round.clone(),
            events: self.events.clone(),
            has_lost_entries: false,
        }
    }

    async fn new_heartbeat_client(&mut self, node: NodeId, member: &Member) -> Peer {
        let mut peer = self.new_client(node, member).await;
        peer.schedule = Some(self.schedule.clone());
        peer
    }
}

/// openraft client for one peer. Heartbeats use a separate client.
pub(super) struct Peer {
    node: NodeId,
    link: Link,
    messenger: Messenger,
    counts: Arc<Counts>,
    chunk_timeout: Duration,
    /// Whether the peer sent nothing while the last request with log entries was outstanding.
    is_silent: bool,
    /// Schedule for sending heartbeats. Only set if openraft uses this client for heartbeats rather than
    /// log replication or votes.
    schedule: Option<HeartbeatSchedule>,
    idle: IdleConnections,
    /// The lowest vote and log position with which this node may campaign.
    floor: Arc<Floor>,
    /// Deadline of the election in progress, before which this node sends no pre-vote.
    round: Round,
    events: Events,
    /// Whether the last heartbeat showed that the peer has lost entries that it had acknowledged.
    has_lost_entries: bool,
}

impl Drop for Peer {
    fn drop(&mut self) {
        if let Some(connection) = self.link.detach_connection() {
            self.idle.lock().insert(self.node, (now(), connection));
        }
    }
}

/// Sends `request` and waits at most `limit` for the response.
///
/// # Errors
/// Fails if [`Link::call`] fails or the response cannot be decoded.
pub(super) async fn send_request(
    link: &mut Link,
    to: Option<NodeId>,
    request: Request,
    limit: Duration,
) -> Result<Response, Error> {
    let response = link.call(&encode(&Envelope { to, request })?, limit).await?;
    decode_response(&response)
}

pub(super) fn decode_response(response: &[u8]) -> Result<Response, Error> {
    decode(response).map_err(|_| Error::Malformed("invalid Raft response"))
}

impl Peer {
    /// Returns the additional time for sending `size` bytes of log entries, at the rate that snapshots need.
    /// openraft allows every request the same short time. On a slow link, large entries would never arrive.
    fn transfer_time(&self, size: usize) -> Duration {
        const BLOCK_SIZE: usize = 4 << 10;
        let blocks = |bytes: usize| u32::try_from(bytes / BLOCK_SIZE).unwrap_or(u32::MAX);
        (self.chunk_timeout / blocks(SNAPSHOT_CHUNK_SIZE)).saturating_mul(blocks(size))
    }

    /// Fails while this leader gets no responses from a quorum.
    ///
    /// Such a leader must stop sending `AppendEntries`, which would keep the followers that still receive them from
    /// electing another leader. It probes the peer with `NodeInfo` instead, to detect when the network recovers.
    async fn require_quorum(&mut self, limit: Duration) -> Result<(), RPCError<Types>> {
        if self.reaches_quorum() {
            return Ok(());
        }

        self.send(Request::NodeInfo, limit).await?;
        if !self.reaches_quorum() {
            let error = std::io::Error::other("no quorum responds");
            return Err(RPCError::Unreachable(Unreachable::new(&error)));
        }
        Ok(())
    }

    fn reaches_quorum(&self) -> bool {
        self.messenger.contacts.reaches_quorum(self.messenger.me, self.messenger.configured.election_timeout)
    }

    /// Returns a rejection of this node's own vote request if its vote or log is behind what its peers have reported.
    async fn reject_own_candidacy(&self, request: &VoteRequest<Types>) -> Option<VoteResponse<Types>> {
        self.floor.wait_for_survey().await;
        self.floor.reject(&request.vote, request.last_log_id, Vote::new(0, self.messenger.me))
    }

    /// Returns the time that the peer gets to store log entries. It is zero for a peer that has stopped responding,
    /// so that requests are retried quickly and replication resumes as soon as the network recovers.
    fn disk_write_timeout(&self) -> Duration {
        let estimate = self.messenger.contacts.get(self.node).write_time;
        if self.is_silent { Duration::ZERO } else { (estimate * 2).min(APPEND_TIMEOUT) }
    }

    /// Updates the estimate of the peer's disk latency after a request with log entries.
    fn record_write(&mut self, sent: Instant, is_answered: bool) {
        let contacts = &self.messenger.contacts;
        self.is_silent = !is_answered && contacts.get(self.node).last_message <= Some(sent);
        if !self.is_silent {
            contacts.record_write(self.node, since(sent));
        }
    }

    /// Warns once if the peer has lost log entries. A heartbeat refers to an entry that the peer has already
    /// acknowledged, so a `Conflict` response means that the entry is gone.
    fn report_lost_entries(&mut self, response: &Response) {
        let has_lost = matches!(response, Response::Append(AppendResponse::Conflict));
        let is_new = has_lost && !self.has_lost_entries;
        self.has_lost_entries = has_lost;
        if is_new {
            let name = &self.link.peer().name;
            let text = format!(
                "{name} has lost log entries that it had acknowledged, so its data-dir was restored from a \
                 copy; sending them again."
            );
            self.events.record(Severity::Warning, text);
        }
    }

    fn record_heartbeat(&self, response: &Result<Response, RPCError<Types>>) {
        let Some(schedule) = &self.schedule else { return };
        match response {
            Ok(_) => schedule.record_response(self.node),
            Err(error) => {
                tracing::warn!("cluster: heartbeat to node {} failed: {error}", self.link.peer().name)
            }
        }
    }

    /// Returns how long to wait before repeating a granted pre-vote that was `sent` at that time. Returns `None` if
    /// nothing suggests a recent outage, so that the grant can be used at once.
    ///
    /// If the network has only just recovered, the leader may be alive and still have its connections. The wait gives
    /// its next heartbeat time to arrive.
    fn pre_vote_delay(&self, sent: Instant) -> Option<Duration> {
        let grace = self.messenger.configured.heartbeat * 3 / 2;
        let resumed = self.messenger.contacts.get(self.node).resumed;
        let after_outage = resumed.and_then(|at| grace.checked_sub(since(at)));
        if since(sent) < SLOW_PRE_VOTE_THRESHOLD {
            return after_outage;
        }

        let after_resend = grace.min(since(sent) * 3);
        Some(after_resend.max(after_outage.unwrap_or_default()))
    }

    async fn request_vote(
        &mut self,
        request: Request,
        limit: Duration,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.send(request, limit).await? {
            Response::Vote(response) => Ok(response),
            _ => unexpected(),
        }
    }

    async fn send(&mut self, request: Request, limit: Duration) -> Result<Response, RPCError<Types>> {
        let started = now();
        let result = self.messenger.send(&mut self.link, self.node, request, limit).await;
        match &result {
            Ok(_) => self.counts.answers.observe(since(started)),
            Err(_) => self.counts.unanswered.inc(),
        }
        result.map_err(|error| match error {
            Error::Refused(_) | Error::Malformed(_) => RPCError::Network(NetworkError::new(&error)),
            // `Unreachable` makes openraft back off; an immediate retry would not help.
            error => RPCError::Unreachable(Unreachable::new(&error)),
        })
    }
}

fn unexpected<T>() -> Result<T, RPCError<Types>> {
    Err(RPCError::Network(NetworkError::from_string("unexpected response type")))
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        if let Some(schedule) = &self.schedule
            && schedule.should_skip(self.node)
        {
            return Err(RPCError::Network(NetworkError::from_string("heartbeat skipped by the schedule")));
        }

        // Only the heartbeat client has a schedule. A heartbeat must time out before the next one is due.
        let mut limit = match self.schedule {
            Some(_) => option.soft_ttl().min(self.messenger.leader_timing().heartbeat),
            None => option.soft_ttl().max(MIN_REQUEST_TIMEOUT),
        };
        self.require_quorum(limit).await?;
        let has_entries = !request.entries.is_empty();
        if has_entries {
            limit = limit.max(self.disk_write_timeout());
        }
        limit += self.transfer_time(encoded_size(&request.entries));

        let previous = request.prev_log_id;
        let last = request.last_log_id();
        let sent = now();
        let response = self.send(Request::Append(request), limit).await;
        if let Ok(response) = &response
            && self.schedule.is_some()
        {
            self.report_lost_entries(response);
        } else if has_entries {
            self.record_write(sent, response.is_ok());
        }
        self.record_heartbeat(&response);

        let Response::Append(append) = response? else { return unexpected() };
        match append.into_result(previous, last) {
            Some(result) => Ok(result),
            None => unexpected(),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.reject_own_candidacy(&request).await {
            Some(rejection) => Ok(rejection),
            None => self.request_vote(Request::Vote(request.into()), VOTE_TIMEOUT).await,
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        if self.round.is_running() {
            return Err(RPCError::Network(NetworkError::from_string("an election is still in progress")));
        }
        if let Some(rejection) = self.reject_own_candidacy(&request).await {
            return Ok(rejection);
        }

        let limit = option.soft_ttl().max(MIN_REQUEST_TIMEOUT);
        let candidacy = Candidacy::from(request);
        let sent = now();
        let response = self.request_vote(Request::PreVote(candidacy.clone()), limit).await?;
        if !response.vote_granted {
            return Ok(response);
        }

        // After an outage, repeat the pre-vote. The peer rejects it if the leader has reappeared in the meantime.
        let Some(wait) = self.pre_vote_delay(sent) else { return Ok(response) };
        sleep(wait).await;
        self.request_vote(Request::PreVote(candidacy), limit).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, Vec<u8>>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let send = async {
            self.require_quorum(self.chunk_timeout).await?;
            let data = &snapshot.snapshot;
            let mut offset = 0;
            loop {
                let end = data.len().min(offset + SNAPSHOT_CHUNK_SIZE);
                let last = end == data.len();
                let bytes = data[offset..end].to_vec();
                let chunk =
                    SnapshotChunk { vote, meta: snapshot.meta.clone(), offset: offset as u64, bytes, last };
                match self.send(Request::Snapshot(chunk), self.chunk_timeout).await? {
                    Response::Snapshot(Some(response)) => return Ok(response),
                    Response::Snapshot(None) if !last => offset = end,
                    _ => return unexpected(),
                }
            }
        };
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = send => Ok(sent?),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        match self.send(Request::Transfer(request), option.soft_ttl()).await? {
            Response::Transfer(response) => Ok(response),
            _ => unexpected(),
        }
    }
}
