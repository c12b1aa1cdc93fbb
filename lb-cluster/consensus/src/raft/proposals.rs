//! Submits log entries to the Raft leader, retrying on failure, and fetches the leader's read index.
//!
//! Any node can receive a command, but only the leader can append to the log, so followers forward their proposals.
//! If a response is lost, the entry may have been committed anyway. [`Undecided`] tells the caller whether that is
//! possible.

use super::network::{Request, Response, send_request};
use super::node::{Node, fits_in_entry};
use super::{Raft, Status};
use crate::runtime::{now, since, sleep, timeout};
use crate::state::{Decision, Member, NodeId, Outcome};
use crate::store::Writer;
use crate::transport::{Caller, Error, Link};
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// Delay before retrying a failed proposal or read index query.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// Maximum number of idle connections to leaders kept for reuse.
const MAX_IDLE_LINKS: usize = 8;
/// Number of election timeouts without leader contact after which reads fail immediately.
const ISOLATION_TIMEOUTS: u32 = 4;
/// Time since the last quorum acknowledgement after which the leader rejects proposals, unless its heartbeats are slow.
const MAX_QUORUM_AGE: Duration = Duration::from_secs(1);

/// Error of a proposal that was not confirmed as committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Undecided {
    /// The proposal was not committed and never will be.
    Not(String),
    /// The proposal may have been committed, or may still be.
    Unknown(String),
}

impl Undecided {
    /// Returns the reason for the failure.
    pub fn reason(self) -> String {
        let (Self::Not(reason) | Self::Unknown(reason)) = self;
        reason
    }
}

/// The reason why an attempt to propose or read has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProposalError {
    #[error("the change is too large")]
    TooLarge,
    #[error("the request timed out")]
    TimedOut,
    #[error("no quorum")]
    NoQuorum,
    #[error("there is no leader")]
    NoLeader,
    #[error("the leader has changed")]
    LeaderChanged,
    /// The leader's queue of disk writes is filling up. A full queue would block Raft, including the heartbeats that
    /// renew the VIP lease.
    #[error("the disk of the leader's data-dir is stalled")]
    DiskStalled,
    #[error("the leader's data-dir is out of disk space")]
    DiskFull,
    #[error("unexpected response type")]
    UnexpectedResponse,
    #[error(transparent)]
    Transport(Error),
    /// The text of an error on the leader, to which the request was forwarded.
    #[error("{0}")]
    Remote(String),
    #[error(transparent)]
    Raft(Box<dyn std::error::Error + Send + Sync>),
}

/// Result of one attempt to propose or read.
enum Attempt<T> {
    Done(T),
    /// The attempt had no effect and can be retried.
    Retryable(ProposalError),
    /// The attempt may have taken effect.
    Indeterminate(ProposalError),
    /// The attempt had no effect and retrying is pointless.
    Permanent(ProposalError),
}

/// Location of the leader, as far as this node knows it.
enum Leader {
    Local,
    Remote(NodeId, Member),
    Unknown,
}

/// Failure of a request to the leader.
struct ForwardError {
    error: ProposalError,
    /// Whether the leader may have received the request.
    was_sent: bool,
}

/// Pool of idle connections to current and former leaders.
#[derive(Default)]
pub(super) struct LinkPool {
    idle: Mutex<Vec<(NodeId, Link)>>,
}

impl LinkPool {
    fn take(&self, node: NodeId) -> Option<Link> {
        let mut idle = self.idle.lock();
        let index = idle.iter().position(|(peer, _)| *peer == node)?;
        let (_, link) = idle.swap_remove(index);
        Some(link)
    }

    fn put(&self, node: NodeId, link: Link) {
        let mut idle = self.idle.lock();
        if idle.len() == MAX_IDLE_LINKS {
            idle.remove(0);
        }
        idle.push((node, link));
    }

    /// Sends a request over a pooled connection.
    async fn request(
        &self,
        caller: &Caller,
        node: NodeId,
        member: Member,
        request: Request,
        limit: Duration,
    ) -> Result<Response, ForwardError> {
        let mut link = self.take(node).unwrap_or_else(|| Link::new(caller.clone(), member));
        let response = send_request(&mut link, Some(node), request, limit).await;
        let was_sent = link.was_sent();
        self.put(node, link);
        response.map_err(|error| ForwardError { error: ProposalError::Transport(error), was_sent })
    }
}

impl Node {
    /// Commits `decision` through the leader, retrying until `deadline`. Retries can commit it more
    /// than once, so the state machine must deduplicate it.
    ///
    /// Returns the outcome and a log index at or after the entry.
    ///
    /// # Errors
    /// Fails if the decision was not committed or its outcome is unknown.
    pub async fn commit(&self, decision: Decision, deadline: Instant) -> Result<(u64, Outcome), Undecided> {
        if !fits_in_entry(&decision) {
            return Err(Undecided::Not(ProposalError::TooLarge.to_string()));
        }

        let mut may_be_committed = false;
        let error = loop {
            let remaining = deadline.saturating_duration_since(now());
            let attempt = timeout(remaining, self.propose_once(&decision, deadline)).await;
            let error = match attempt.unwrap_or(Attempt::Indeterminate(ProposalError::TimedOut)) {
                Attempt::Done(committed) => return Ok(committed),
                Attempt::Permanent(error) => break error,
                Attempt::Retryable(error) => error,
                Attempt::Indeterminate(error) => {
                    may_be_committed = true;
                    error
                }
            };
            if now() + RETRY_DELAY >= deadline {
                break error;
            }
            sleep(RETRY_DELAY).await;
        };

        let reason = error.to_string();
        Err(if may_be_committed { Undecided::Unknown(reason) } else { Undecided::Not(reason) })
    }

    async fn propose_once(&self, decision: &Decision, deadline: Instant) -> Attempt<(u64, Outcome)> {
        let (leader, member) = match self.locate_leader() {
            Leader::Local => return propose(&self.raft, &self.writer, decision.clone()).await,
            Leader::Remote(leader, member) => (leader, member),
            Leader::Unknown => return Attempt::Retryable(ProposalError::NoLeader),
        };

        let limit = deadline.saturating_duration_since(now());
        let request = Request::Commit(decision.clone());
        match self.links.request(&self.caller, leader, member, request, limit).await {
            Ok(Response::Committed(index, outcome)) => Attempt::Done((index, outcome)),
            Ok(Response::Failed(reason)) => Attempt::Retryable(ProposalError::Remote(reason)),
            Ok(_) => Attempt::Indeterminate(ProposalError::UnexpectedResponse),
            Err(ForwardError { error, was_sent: true }) => Attempt::Indeterminate(error),
            Err(ForwardError { error, was_sent: false }) => Attempt::Retryable(error),
        }
    }

    /// Returns the read index: the log index that this node must apply to observe everything
    /// committed before the call.
    ///
    /// # Errors
    /// Fails if no quorum confirms the leader before `deadline`.
    pub async fn read_index(&self, deadline: Instant) -> Result<u64, String> {
        loop {
            let attempt = timeout(deadline.saturating_duration_since(now()), self.read_once(deadline)).await;
            let error = match attempt.unwrap_or(Attempt::Retryable(ProposalError::TimedOut)) {
                Attempt::Done(index) => return Ok(index),
                Attempt::Permanent(error) => return Err(error.to_string()),
                Attempt::Retryable(error) | Attempt::Indeterminate(error) => error,
            };
            if now() + RETRY_DELAY >= deadline {
                return Err(error.to_string());
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn read_once(&self, deadline: Instant) -> Attempt<u64> {
        if self.is_isolated() {
            return Attempt::Permanent(ProposalError::NoQuorum);
        }
        let (leader, member) = match self.locate_leader() {
            Leader::Local => return confirm_read_index(&self.raft).await,
            Leader::Remote(leader, member) => (leader, member),
            Leader::Unknown => return Attempt::Retryable(ProposalError::NoLeader),
        };

        let limit = deadline.saturating_duration_since(now());
        match self.links.request(&self.caller, leader, member, Request::ReadIndex, limit).await {
            Ok(Response::ReadIndex(index)) => Attempt::Done(index),
            Ok(Response::Failed(reason)) => Attempt::Retryable(ProposalError::Remote(reason)),
            Ok(_) => Attempt::Retryable(ProposalError::UnexpectedResponse),
            Err(ForwardError { error, .. }) => Attempt::Retryable(error),
        }
    }

    fn locate_leader(&self) -> Leader {
        let status = self.status();
        let Some(leader) = status.leader else { return Leader::Unknown };
        if leader == status.node {
            return Leader::Local;
        }
        match status.seats.into_iter().find(|seat| seat.node == leader) {
            Some(seat) => Leader::Remote(leader, seat.member),
            None => Leader::Unknown,
        }
    }

    /// Returns whether this node has had no contact with a leader or quorum for `ISOLATION_TIMEOUTS`
    /// election timeouts, so that it counts as cut off from the cluster. Reads then fail instead of waiting
    /// for a leader.
    pub(super) fn is_isolated(&self) -> bool {
        let status = self.status();
        // Use the later of two times: the last quorum acknowledgement and the last message from a leader. A
        // newly elected leader has only the latter, from its predecessor.
        let last_contact = status.quorum_acked.max(self.last_leader_contact());
        let has_other_voters = status.seats.iter().filter(|seat| seat.voter).count() > 1;
        let limit = self.election_timeout * ISOLATION_TIMEOUTS;
        has_other_voters && since(last_contact.unwrap_or(self.started)) > limit
    }
}

/// Appends `decision` to the log and waits for the commit. Leader only.
async fn propose(raft: &Raft, writer: &Writer, decision: Decision) -> Attempt<(u64, Outcome)> {
    if writer.is_backlogged() {
        return Attempt::Permanent(ProposalError::DiskStalled);
    }
    if !writer.has_room() {
        return Attempt::Permanent(ProposalError::DiskFull);
    }
    let status = Status::from_metrics(&raft.metrics().borrow_watched());
    if has_lost_quorum(&status, Duration::from_millis(raft.config().heartbeat_interval)) {
        return Attempt::Retryable(ProposalError::NoQuorum);
    }

    match raft.client_write(decision).await {
        Ok(done) => {
            // In a two-node cluster, a node can restart and serve alone from its stored commit index, so wait until
            // that index is durable. In a larger cluster, a commit must not depend on the leader's disk.
            if raft.metrics().borrow_watched().membership_config.voter_ids().count() == 2 {
                // The entry is committed even if this write fails.
                let _ = writer.flush(Vec::new()).await;
            }
            Attempt::Done((done.log_id.index, done.data))
        }
        // This node is no longer the leader and never appended the entry, so retrying is safe.
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => {
            Attempt::Retryable(ProposalError::LeaderChanged)
        }
        // A new leader overwrote the entry in this node's log. Other nodes may still have the entry and
        // commit it, so the outcome is unknown.
        Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => {
            Attempt::Indeterminate(ProposalError::LeaderChanged)
        }
        Err(RaftError::APIError(error)) => Attempt::Permanent(ProposalError::Raft(error.into())),
        Err(RaftError::Fatal(error)) => Attempt::Indeterminate(ProposalError::Raft(error.into())),
    }
}

/// Returns whether the leader has had no recent quorum contact and should reject proposals.
fn has_lost_quorum(status: &Status, heartbeat: Duration) -> bool {
    // An idle leader is acknowledged only once per heartbeat.
    let max_age = MAX_QUORUM_AGE.max(heartbeat * 2);
    let has_other_voters = status.seats.iter().filter(|seat| seat.voter).count() > 1;
    let has_recent_ack = status.quorum_acked.is_some_and(|at| since(at) < max_age);
    has_other_voters && !has_recent_ack
}

/// Returns the read index once a quorum has confirmed this node's leadership.
async fn confirm_read_index(raft: &Raft) -> Attempt<u64> {
    match raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
        Ok(read) => Attempt::Done(read.read_log_id().index()),
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => {
            Attempt::Retryable(ProposalError::LeaderChanged)
        }
        Err(error) => Attempt::Retryable(ProposalError::Raft(error.into())),
    }
}

/// Handles a proposal forwarded by a follower. Returns an error only if the outcome is unknown.
pub(super) async fn handle_proposal(
    raft: &Raft,
    writer: &Writer,
    decision: Decision,
) -> Result<Response, ProposalError> {
    if !fits_in_entry(&decision) {
        return Ok(Response::Failed(ProposalError::TooLarge.to_string()));
    }
    match propose(raft, writer, decision).await {
        Attempt::Done((index, outcome)) => Ok(Response::Committed(index, outcome)),
        Attempt::Retryable(error) | Attempt::Permanent(error) => Ok(Response::Failed(error.to_string())),
        Attempt::Indeterminate(error) => Err(error),
    }
}

/// Handles a follower's read index request.
pub(super) async fn handle_read_index(raft: &Raft) -> Response {
    match confirm_read_index(raft).await {
        Attempt::Done(index) => Response::ReadIndex(index),
        Attempt::Retryable(error) | Attempt::Permanent(error) | Attempt::Indeterminate(error) => {
            Response::Failed(error.to_string())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{Role, Seat};

    #[tokio::test(start_paused = true)]
    async fn leader_keeps_its_quorum_between_slow_heartbeats() {
        let seat = |number| {
            let address = ([127, 0, 0, 1], 7000).into();
            let member = Member { name: format!("lb{number}"), address, witness: false };
            Seat { node: NodeId(number), member, voter: true }
        };
        let status = Status {
            node: NodeId(1),
            role: Role::Leader,
            term: 1,
            leader: Some(NodeId(1)),
            seats: vec![seat(1), seat(2), seat(3)],
            quorum_acked: Some(now()),
            acked: Default::default(),
            settled: true,
            removed: false,
            last: None,
            applied: None,
        };

        tokio::time::advance(Duration::from_secs(4)).await;
        assert!(!has_lost_quorum(&status, Duration::from_secs(5)));
        assert!(has_lost_quorum(&status, Duration::from_secs(1)));
    }
}
