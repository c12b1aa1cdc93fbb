//! openraft's requests over the transport.

use super::Types;
use super::departure::Word;
use super::encoding::{decode, encode};
use super::rota::Rota;
use crate::counts::Counts;
use crate::files::{Ask, Told};
use crate::health::Frame;
use crate::mirror::Letter;
use crate::runtime::{now, since};
use crate::shares::{Parcel, Tally};
use crate::state::{Decision, Member, NodeId, Outcome};
use crate::transport::{Caller, Connection, Error, Link};
use openraft::OptionalSend;
use openraft::alias::{SnapshotMetaOf, SnapshotOf, VoteOf};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{RPCOption, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A piece of a snapshot, in bytes.
pub(super) const CHUNK: usize = 512 << 10;
/// Within so many longest election timeouts one piece has arrived: who lacks it may be needed for a majority, and all that is
/// lost should be over within five.
const CHUNK_LIMIT: u32 = 3;

/// A connection without a way is used again within this time.
const LASTS: Duration = Duration::from_secs(2);

/// A request with its address.
#[derive(Serialize, Deserialize)]
pub(super) struct Envelope {
    /// Whom it is for. An emptied node has the name and the address of the one that it was, and must not be taken for
    /// it. `None`: whoever is there.
    pub(super) to: Option<NodeId>,
    pub(super) request: Request,
}

/// What nodes ask one another. The order is the wire's format: new ones go to the end.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    PreVote(VoteRequest<Types>),
    Snapshot(Piece),
    Transfer(TransferLeaderRequest<Types>),
    /// Asks for a node's id, and whether it knows of a cluster.
    Census,
    /// The leader is asked to have this decided.
    Propose(Decision),
    /// Could you serve on the addresses?
    Condition,
    /// The leader is asked to have this decided, maybe not for the first time.
    Agree(Decision),
    /// The leader is asked how far one must be to know all that is decided.
    ReadPlace,
    /// What there is to tell of servers' health.
    Health(Frame),
    /// Asks for the members of the cluster.
    Members,
    /// What a node has counted in shared tables.
    Share(Parcel),
    /// A message of the last holder of the addresses about its connections.
    Depart(Word),
    /// A message about certificates and ticket secrets.
    Compare(Letter),
    /// What a node has counted in shared tables, and how far nodes have heard each other.
    Tally(Tally),
    /// A question about the file of configuration.
    File(Ask),
    /// `cluster add-node`, forwarded to the leader.
    AddNode(Member),
    /// `cluster remove-node`, forwarded to the leader.
    RemoveNode(NodeId),
}

/// Their answers.
#[derive(Serialize, Deserialize)]
pub(super) enum Answer {
    Append(AppendEntriesResponse<Types>),
    Vote(VoteResponse<Types>),
    /// `None`: there are more pieces to come.
    Snapshot(Option<SnapshotResponse<Types>>),
    Transfer(TransferLeaderResponse<Types>),
    Census(Census),
    Proposed(Outcome),
    Condition {
        fit: bool,
    },
    /// The place in the log, and the outcome.
    Agreed(u64, Outcome),
    ReadPlace(u64),
    /// Nothing was done, and why.
    Vain(String),
    Health(Frame),
    Members(Vec<Member>),
    /// True: all that the node has counted is wanted.
    Shared(bool),
    /// True: packets of these connections are sent on.
    Departed(bool),
    Compared(Letter),
    File(Told),
    /// The node that a forwarded membership change added or removed.
    MembershipChanged(NodeId),
}

/// What a request is, to whom looks at the wire.
#[cfg(test)]
pub(crate) fn is_snapshot(request: &[u8]) -> bool {
    decode::<Envelope>(request).is_ok_and(|envelope| matches!(envelope.request, Request::Snapshot(_)))
}

/// A piece of a snapshot.
#[derive(Serialize, Deserialize)]
pub(super) struct Piece {
    pub(super) vote: VoteOf<Types>,
    pub(super) meta: SnapshotMetaOf<Types>,
    pub(super) offset: u64,
    pub(super) bytes: Vec<u8>,
    pub(super) last: bool,
}

/// What a node says of itself before there is a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Census {
    pub(super) node: NodeId,
    /// The node has never been in a cluster.
    pub(super) empty: bool,
    /// The nodes that its configuration lists.
    pub(super) listed: Vec<Member>,
}

/// Makes ways to nodes.
pub(super) struct Network {
    pub(super) caller: Caller,
    pub(super) rota: Rota,
    pub(super) counts: Arc<Counts>,
    /// The longest election timeout.
    pub(super) election: Duration,
    pub(super) left: Left,
}

/// Connections whose way is gone, each with the time when it went. A vote has a way of its own, and no time to make a connection to a far node.
type Left = Arc<Mutex<BTreeMap<NodeId, (Instant, Connection)>>>;

fn lock(left: &Left) -> MutexGuard<'_, BTreeMap<NodeId, (Instant, Connection)>> {
    left.lock().unwrap_or_else(PoisonError::into_inner)
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, node: NodeId, member: &Member) -> Peer {
        let mut link = Link::new(self.caller.clone(), member.clone());
        if let Some((at, connection)) = lock(&self.left).remove(&node)
            && since(at) < LASTS
        {
            link.resume(connection);
        }
        let (counts, left) = (Arc::clone(&self.counts), Arc::clone(&self.left));
        Peer { node, link, counts, chunk_limit: self.election * CHUNK_LIMIT, rota: None, left }
    }

    async fn new_heartbeat_client(&mut self, node: NodeId, member: &Member) -> Peer {
        let mut peer = self.new_client(node, member).await;
        peer.rota = Some(self.rota.clone());
        peer
    }
}

/// The way to one node, for one purpose: heartbeats have their own.
pub(super) struct Peer {
    node: NodeId,
    link: Link,
    counts: Arc<Counts>,
    chunk_limit: Duration,
    /// Turns, where this way is for heartbeats.
    rota: Option<Rota>,
    left: Left,
}

impl Drop for Peer {
    fn drop(&mut self) {
        if let Some(connection) = self.link.leave() {
            lock(&self.left).insert(self.node, (now(), connection));
        }
    }
}

/// Asks a node, and waits for its answer no longer than `limit`.
///
/// # Errors
/// Errors of [`Link::call`], or the answer is none of Raft's.
pub(super) async fn ask(
    link: &mut Link,
    to: Option<NodeId>,
    request: Request,
    limit: Duration,
) -> Result<Answer, Error> {
    let answer = link.call(&encode(&Envelope { to, request })?, limit).await?;
    decode(&answer).map_err(|_| Error::Malformed("no answer of Raft"))
}

impl Peer {
    async fn raft(&mut self, request: Request, limit: Duration) -> Result<Answer, RPCError<Types>> {
        let begun = now();
        let asked = ask(&mut self.link, Some(self.node), request, limit).await;
        match &asked {
            Ok(_) => self.counts.answers.observe(since(begun)),
            Err(_) => self.counts.unanswered.inc(),
        }
        asked.map_err(|error| match error {
            Error::Refused(_) | Error::Malformed(_) => RPCError::Network(NetworkError::new(&error)),
            // Trying again at once would not help.
            error => RPCError::Unreachable(Unreachable::new(&error)),
        })
    }
}

fn unexpected<T>() -> Result<T, RPCError<Types>> {
    Err(RPCError::Network(NetworkError::from_string("an answer to another request")))
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        if self.rota.as_ref().is_some_and(|rota| rota.leaves_out(self.node)) {
            return Err(RPCError::Network(NetworkError::from_string("another's turn")));
        }
        let answer = self.raft(Request::Append(request), option.soft_ttl()).await;
        if let Some(rota) = &self.rota {
            match &answer {
                Ok(_) => rota.answered(self.node),
                Err(error) => {
                    tracing::warn!("cluster: node {} has not answered a heartbeat: {error}", self.node)
                }
            }
        }
        match answer? {
            Answer::Append(answer) => Ok(answer),
            _ => unexpected(),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.raft(Request::Vote(request), option.soft_ttl()).await? {
            Answer::Vote(answer) => Ok(answer),
            _ => unexpected(),
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.raft(Request::PreVote(request), option.soft_ttl()).await? {
            Answer::Vote(answer) => Ok(answer),
            _ => unexpected(),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, Vec<u8>>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let send = async {
            let all = &snapshot.snapshot;
            let mut sent = 0;
            loop {
                let bytes = all[sent..].iter().take(CHUNK).copied().collect::<Vec<_>>();
                let (offset, next) = (sent as u64, sent + bytes.len());
                let last = next == all.len();
                let piece = Piece { vote, meta: snapshot.meta.clone(), offset, bytes, last };
                match self.raft(Request::Snapshot(piece), self.chunk_limit).await? {
                    Answer::Snapshot(Some(answer)) => return Ok(answer),
                    Answer::Snapshot(None) if !last => sent = next,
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
        match self.raft(Request::Transfer(request), option.soft_ttl()).await? {
            Answer::Transfer(answer) => Ok(answer),
            _ => unexpected(),
        }
    }
}
