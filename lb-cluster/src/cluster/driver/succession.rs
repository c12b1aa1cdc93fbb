//! Replaces the leader, by starting an election or by transferring the leadership.

use super::Driver;
use crate::raft::{Rank, Role, Status};
use crate::runtime::{now, since};
use crate::state::NodeId;
use crate::vip::Preference;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Allowance for the skew between the times at which the voters' leader leases expire.
const LEASE_SKEW_MARGIN: Duration = Duration::from_millis(10);
/// Delay between the times at which successive nodes start an election after losing the leader. It exceeds
/// the heartbeat interval, because each node counts from the last heartbeat that it received, and the
/// leader's final heartbeat may have reached only some nodes.
const CAMPAIGN_STAGGER: Duration = Duration::from_millis(75);
/// Minimum interval between two campaigns by the same node.
const CAMPAIGN_RETRY_INTERVAL: Duration = Duration::from_millis(25);
/// Time without a leader, as a multiple of the maximum election timeout, after which this node stops
/// starting elections itself and leaves them to Raft's randomised timers.
const CAMPAIGN_WINDOW_TIMEOUTS: u32 = 3;

/// A pending leadership transfer. The request is repeated, because it may be lost or the successor may be
/// briefly unreachable, and the VIPs have no holder until another node leads.
#[derive(Clone, Copy, Debug)]
pub(super) struct Transfer {
    term: u64,
    /// Node chosen as the next leader, if one was confirmed as electable before this node released the
    /// VIPs.
    successor: Option<NodeId>,
    last_attempt: Option<Instant>,
}

impl Transfer {
    pub(super) fn new(term: u64, successor: Option<NodeId>) -> Self {
        Self { term, successor, last_attempt: None }
    }
}

impl Driver {
    /// Starts an election once the leader has been silent for long enough that its lease has expired on all
    /// voters. Nodes take turns, to avoid split votes. Returns true while the leader is silent and this
    /// node may soon have to start an election.
    pub(super) fn campaign_if_due(&mut self, status: &Status) -> bool {
        let silence = self.node.leader_heard().map(since);
        let Some(silence) = silence.filter(|silence| {
            (self.config.election / 2..self.config.election * CAMPAIGN_WINDOW_TIMEOUTS).contains(silence)
        }) else {
            return false;
        };
        if status.role != Role::Follower {
            return false;
        }
        let turn = campaign_rank(status, &self.config.preference)
            .map(|turn| self.config.election + LEASE_SKEW_MARGIN + CAMPAIGN_STAGGER * turn);
        if turn.is_some_and(|turn| silence >= turn)
            && self.last_campaign.is_none_or(|at| since(at) >= CAMPAIGN_RETRY_INTERVAL)
        {
            self.last_campaign = Some(now());
            let node = Arc::clone(&self.node);
            self.tasks.spawn(async move { node.campaign().await });
        }
        true
    }

    /// Returns whether this node has given up the VIPs in the current term.
    pub(super) fn is_transferring(&self, status: &Status) -> bool {
        self.transfer.is_some_and(|transfer| transfer.term == status.term)
    }

    /// Sends or repeats the request for a pending leadership transfer. Call only once this node blocks VIP
    /// traffic, because the new leader takes the VIPs without waiting for this node's lease to expire.
    pub(super) fn transfer_if_due(&mut self, status: &Status, leads: Option<u64>) {
        let Some(transfer) = self.transfer.filter(|transfer| Some(transfer.term) == leads) else { return };
        if transfer.last_attempt.is_some_and(|at| since(at) <= self.config.election / 3) {
            return;
        }
        let prepared = transfer
            .successor
            .filter(|node| self.reachable_peers(status).any(|(seat, _)| seat.node == *node));
        // A node that has given up the VIPs may not reacquire them in the same Raft term. If no other node
        // can serve them, transfer the leadership to any voter. That stops this node's heartbeats and
        // forces a new term, in which this node can acquire the VIPs again.
        let needs_new_term = transfer.last_attempt.is_none() && self.standing.rank > Rank::Unable;
        let any_voter =
            || status.seats.iter().find(|seat| needs_new_term && seat.voter && seat.node != status.node);
        let successor = prepared
            .or_else(|| self.best_peer(status, |_| true))
            .or_else(|| any_voter().map(|seat| seat.node));
        let Some(successor) = successor else { return };
        self.transfer = Some(Transfer { last_attempt: Some(now()), ..transfer });
        let node = Arc::clone(&self.node);
        self.tasks.spawn(async move {
            if let Err(error) = node.transfer(successor).await {
                tracing::debug!("cluster: {error}");
            }
        });
    }
}

/// Returns this node's position in the campaign order, or `None` if it is not a voter. Preferred
/// nodes come first; witnesses come last because they cannot hold VIPs.
fn campaign_rank(status: &Status, preference: &Preference) -> Option<u32> {
    let mut voters: Vec<_> =
        status.seats.iter().filter(|seat| seat.voter && Some(seat.node) != status.leader).collect();
    voters.sort_by_key(|seat| (seat.member.witness, preference.rank(&seat.member.name), seat.node));
    let before = voters.iter().position(|seat| seat.node == status.node)?;
    u32::try_from(before).ok()
}
