//! Acknowledges heartbeats while the local disk is stalled.
//!
//! openraft holds back every `AppendEntries` response until all accepted entries are on disk. A follower
//! with a stalled disk would thus stop acknowledging heartbeats and could make the leader's VIP lease
//! expire, although a heartbeat promises nothing about those entries.
//!
//! openraft does respond at once to a request that it *rejects*. This module therefore replaces the
//! heartbeat with a request that cannot match the log. A conflict response shows that openraft has accepted
//! the leader and renewed its promise not to elect another, so the module reports success to the leader.

use super::{Raft, Types};
use crate::store::Writer;
use openraft::LogId;
use openraft::alias::{LogIdOf, VoteOf};
use openraft::errors::RaftError;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Time for which a disk write must have been in progress before heartbeats are acknowledged without
/// waiting for it.
const SLOW_WRITE: Duration = Duration::from_millis(10);
/// Log index beyond the end of any log, used to make an `AppendEntries` request conflict.
const UNREACHABLE_INDEX: u64 = u64::MAX / 2;

/// The Raft vote (term and node ID) of a leader, and the last entry from that leader's log that is known to
/// be on this node's disk.
type Durable = (VoteOf<Types>, Option<LogIdOf<Types>>);

/// Handler of `AppendEntries` requests.
#[derive(Default)]
pub(super) struct HeartbeatAck(Mutex<Option<Durable>>);

impl HeartbeatAck {
    fn durable(&self) -> MutexGuard<'_, Option<Durable>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Passes `request` to Raft and returns the response. If the disk is stalled but all entries that the
    /// request refers to are already on it, responds without waiting for the disk.
    pub(super) async fn append_entries(
        &self,
        raft: &Raft,
        writer: &Writer,
        request: AppendEntriesRequest<Types>,
    ) -> Result<AppendEntriesResponse<Types>, RaftError<Types>> {
        let vote = request.vote;
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        let is_durable = self.durable().is_some_and(|(leader, durable)| leader == vote && last <= durable);
        if is_durable && writer.stalled() > SLOW_WRITE {
            let prev_log_id = Some(LogId::new(*vote.leader_id(), UNREACHABLE_INDEX));
            let probe = AppendEntriesRequest { vote, prev_log_id, entries: Vec::new(), leader_commit: None };
            return Ok(match raft.append_entries(probe).await? {
                AppendEntriesResponse::Conflict => AppendEntriesResponse::Success,
                response => response,
            });
        }
        let response = raft.append_entries(request).await?;
        if response.is_success() && !is_durable {
            *self.durable() = Some((vote, last));
        }
        Ok(response)
    }
}
