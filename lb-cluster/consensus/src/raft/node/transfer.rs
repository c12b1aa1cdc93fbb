//! Planned transfer of the Raft leadership to another node, the successor.
//!
//! The leader releases the VIPs before the transfer, so no node serves them until the successor is elected. An
//! election needs disk writes, and a stalled disk would prolong that outage. [`Node::confirm_electable`] therefore
//! tests the disks beforehand. [`Node::transfer`] then starts the election, and asks the other nodes not to compete
//! if the successor is slow.

use super::{Error, Node, stopped};
use crate::raft::log::ENTRIES_PER_FRAME;
use crate::raft::network::Request;
use crate::raft::round::PausedElections;
use crate::raft::{Role, Status, Types};
use crate::runtime::{now, since, sleep};
use crate::state::{Decision, LeaseTerm, NodeId};
use crate::transport::Link;
use futures_util::future::{join, join_all};
use openraft::async_runtime::WatchReceiver;
use openraft::{RaftMetrics, Vote};
use std::time::Duration;

/// Log indexes as the leader sees them.
struct ReplicationProgress {
    /// The leader's last entry.
    last: u64,
    /// The last entry that the successor has stored.
    matched: Option<u64>,
    /// The last entry that a quorum has stored.
    committed: Option<u64>,
}

impl Node {
    /// Checks that `successor` could win an election, which needs working disks on it and on a quorum. Tests
    /// the disks by waiting until these nodes have written a new log entry.
    ///
    /// Returns false if this node is not the leader. The caller must apply a timeout.
    pub async fn confirm_electable(&self, successor: NodeId) -> bool {
        if !self.test_disks(successor).await {
            return false;
        }

        // Many entries may have been appended since the test. Let the successor catch up now, because no node
        // serves the VIPs during the transfer.
        let progress = self.progress(successor);
        if progress.last.saturating_sub(progress.matched.unwrap_or(0)) > ENTRIES_PER_FRAME {
            return self.wait_until_stored(successor, progress.last).await;
        }
        true
    }

    async fn test_disks(&self, successor: NodeId) -> bool {
        // The test needs a log entry that neither the successor nor a quorum has written yet. Use the last entry
        // if it qualifies. Appending a no-op entry on every attempt could fill the write queue.
        let progress = self.progress(successor);
        if progress.matched.max(progress.committed) < Some(progress.last) {
            return self.wait_until_stored(successor, progress.last).await;
        }
        if self.writer.is_backlogged() {
            return false;
        }

        // Releasing a lease that never existed changes no state. Only a failure of the write ends the test early. Its
        // success may depend on this node's own disk, which does not matter for electing the successor.
        let no_op = Decision::Released(LeaseTerm { node: NodeId::default(), term: 0 });
        tokio::select! {
            biased;
            Err(_) = self.raft.client_write(no_op) => false,
            is_stored = self.wait_until_stored(successor, progress.last + 1) => is_stored,
        }
    }

    /// Waits until `successor` and a quorum have stored the log up to `index`. Returns false if this node stops leading.
    async fn wait_until_stored(&self, successor: NodeId, index: u64) -> bool {
        let mut metrics = self.raft.metrics();
        loop {
            let progress = self.progress(successor);
            if progress.matched.min(progress.committed) >= Some(index) && self.has_live_quorum_stored(index) {
                return true;
            }
            if metrics.changed().await.is_err() {
                return false;
            }
            let is_leader = metrics.borrow_watched().replication.is_some();
            if !is_leader {
                return false;
            }
        }
    }

    /// Returns whether the nodes that have stored the log up to `index`, and still respond, form a quorum. A commit does
    /// not prove that, because a voter may store the entry and then die while a slow successor is still writing it.
    fn has_live_quorum_stored(&self, index: u64) -> bool {
        let metrics = self.metrics.borrow_watched();
        let me = metrics.id;
        let mut nodes = Vec::new();
        for (node, matched) in metrics.replication.iter().flatten() {
            if matched.is_some_and(|id| id.index >= index) {
                nodes.push(*node);
            }
        }
        drop(metrics);

        self.messenger.contacts.reaches_quorum_among(me, &nodes, self.election_timeout)
    }

    fn progress(&self, successor: NodeId) -> ReplicationProgress {
        let receiver = self.raft.metrics();
        let metrics = receiver.borrow_watched();
        let matched = metrics.replication.as_ref().and_then(|all| *all.get(&successor)?);
        ReplicationProgress {
            last: metrics.last_log_index.unwrap_or(0),
            matched: matched.map(|id| id.index),
            committed: metrics.cluster_committed.map(|id| id.index),
        }
    }

    /// Transfers leadership to voter `to`. The new leader does not wait for this node's VIP lease to
    /// expire, so the VIPs must already be released.
    ///
    /// # Errors
    /// Fails if this node is not the leader or has stopped.
    pub async fn transfer(&self, to: NodeId) -> Result<(), Error> {
        let status = self.status();
        if status.role != Role::Leader {
            return Err(Error::NotCommitted("this node is not the leader".to_owned()));
        }

        // Record `to` as the designated successor on this node too. The successor will also request this
        // node's vote, and the vote handler checks this record.
        self.handover.announce(Vote::new_committed(status.term, status.node), to);
        let write_time = self.messenger.contacts.get(to).write_time;
        let time_limit = self.round.begin_transfer(status.term, write_time);
        self.raft.trigger().transfer_leader(to).await.map_err(stopped)?;
        // Only the first transfer of a term waits for the election.
        let Some(time_limit) = time_limit else { return Ok(()) };

        // Do not campaign against the successor until it is elected, the time is up or it has stopped responding.
        let _paused = PausedElections::new(&self.raft);
        let term_has_ended = |metrics: &RaftMetrics<Types>| metrics.current_term != status.term;
        let wait = self.raft.wait(Some(time_limit));
        let elected =
            join(wait.metrics(term_has_ended, "transfer"), self.announce_slow_successor(&status, write_time));
        tokio::select! {
            biased;
            _ = elected => {}
            () = self.wait_until_unresponsive(&status, to), if time_limit > self.election_timeout => self.round.abandon(),
        }
        Ok(())
    }

    /// Returns once `successor` has not responded for an election timeout. The query does not wait for its disk.
    async fn wait_until_unresponsive(&self, status: &Status, successor: NodeId) {
        let Some(seat) = status.seats.iter().find(|seat| seat.node == successor) else { return };
        let mut link = Link::new(self.caller.clone(), seat.member.clone());
        let mut last_response = now();
        while since(last_response) < self.election_timeout {
            sleep(self.election_timeout / 3).await;
            let query = Request::Fitness { from_member: false };
            if self.messenger.send(&mut link, successor, query, self.election_timeout).await.is_ok() {
                last_response = now();
            }
        }
    }

    /// Returns whether this node is postponing its own campaign so that an election delayed by a slow disk can finish.
    pub fn awaits_election(&self) -> bool {
        self.round.is_running()
    }

    /// Warns the other voters if the successor's disk is slow. Their election timers could otherwise expire during
    /// its election, and they would campaign against it.
    async fn announce_slow_successor(&self, status: &Status, write_time: Duration) {
        if write_time <= self.messenger.configured.heartbeat / 2 {
            return;
        }

        let others = status.seats.iter().filter(|seat| seat.voter && seat.node != status.node);
        let notices: Vec<_> = others
            .cloned()
            .map(|seat| async move {
                let mut link = Link::new(self.caller.clone(), seat.member);
                let notice = Request::SlowSuccessor { term: status.term, write_time };
                // A voter that misses the notice may win the election itself.
                let _ = self.messenger.send(&mut link, seat.node, notice, self.election_timeout).await;
            })
            .collect();
        join_all(notices).await;
    }
}
