//! Selects the next VIP holder and triggers its election or a leadership transfer.

use super::Driver;
use crate::raft::{Role, Seat, Status};
use crate::runtime::{now, since};
use crate::state::{Decision, LeaseTerm, NodeId};
use crate::vip::{Peer, Preference};
use lb_core::process::Severity;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Allowance for the skew between the times at which the voters' leader leases expire.
const LEASE_SKEW_MARGIN: Duration = Duration::from_millis(10);
/// Delay between the campaigns of successive nodes. Exceeds the heartbeat interval, because the
/// last heartbeat may have reached only some of them.
const CAMPAIGN_STAGGER: Duration = Duration::from_millis(75);
/// Minimum interval between two campaigns by the same node.
const CAMPAIGN_RETRY_INTERVAL: Duration = Duration::from_millis(25);
/// Number of maximum election timeouts without a leader after which only Raft's randomised timers
/// start elections.
const CAMPAIGN_WINDOW_TIMEOUTS: u32 = 3;

impl Driver {
    /// Starts an election as soon as the lost leader's lease has expired on all voters. Nodes
    /// campaign one after another to avoid split votes. Returns true while a campaign may become
    /// due.
    pub(super) fn campaign_if_due(&mut self, status: &Status) -> bool {
        let silence = self.node.leader_heard().map(since);
        let Some(silence) = silence.filter(|silence| {
            (self.election / 2..self.election * CAMPAIGN_WINDOW_TIMEOUTS).contains(silence)
        }) else {
            return false;
        };
        if status.role != Role::Follower {
            return false;
        }
        let turn = campaign_rank(status, &self.preference)
            .map(|turn| self.election + LEASE_SKEW_MARGIN + CAMPAIGN_STAGGER * turn);
        if turn.is_some_and(|turn| silence >= turn)
            && self.last_campaign.is_none_or(|at| since(at) >= CAMPAIGN_RETRY_INTERVAL)
        {
            self.last_campaign = Some(now());
            let node = Arc::clone(&self.node);
            self.tasks.spawn(async move { node.campaign().await });
        }
        true
    }

    /// Starts a handover if a more preferred node has been healthy for long enough.
    pub(super) fn yield_to_preferred(&mut self, status: &Status) {
        let now = since(self.origin);
        self.preference.remember(now, self.node.yields());
        let own = status.seats.iter().find(|seat| seat.node == status.node);
        let Some(own) = own.filter(|_| self.holder.held_until().is_some()) else {
            return self.preference.rest();
        };
        let able = successors(status, self.election);
        let peers = able.map(|(seat, _)| Peer {
            node: seat.node,
            name: &seat.member.name,
            fit: self.node.is_fit(seat.node),
        });
        let better = self.preference.better(now, &own.member.name, peers);
        if let Some(better) = better.filter(|_| self.leaving != Some(status.term)) {
            (self.leaving, self.chosen_successor) = (Some(status.term), Some(better));
            let text = format!("a preferred node is healthy and stable: handing over {}.", self.addresses);
            self.events.tell(Severity::Notice, text);
            self.propose_in_background(Decision::Yielded(LeaseTerm { node: status.node, term: status.term }));
        }
    }

    /// Requests a step-down, unless this node is the leader and no successor is reachable.
    pub(super) fn step_down(&mut self) {
        let status = self.node.status();
        if status.role == Role::Leader && self.successor(&status).is_none() {
            let text = "cannot step down: no other node that can hold the VIPs is reachable.";
            return self.events.tell(Severity::Warning, text.to_owned());
        }
        self.leaving = Some(status.term);
    }

    pub(super) fn hand_over(&mut self, status: &Status) {
        let to = self.successor(status);
        self.chosen_successor = None;
        let Some(to) = to else { return };
        let node = Arc::clone(&self.node);
        self.tasks.spawn(async move {
            if let Err(error) = node.transfer(to).await {
                tracing::debug!("cluster: {error}");
            }
        });
    }

    /// Returns the other non-witness voters that acknowledged this leader recently.
    pub(super) fn eligible_peers<'a>(&self, status: &'a Status) -> impl Iterator<Item = &'a Seat> {
        successors(status, self.election).map(|(seat, _)| seat)
    }

    /// Selects the next leader. Ranks candidates by: already chosen, healthy, preferred, most
    /// recent acknowledgement.
    pub(super) fn successor(&self, status: &Status) -> Option<NodeId> {
        let best = successors(status, self.election).max_by_key(|(seat, at)| {
            let rank = self.preference.rank(&seat.member.name);
            let chosen = self.chosen_successor == Some(seat.node);
            (chosen, self.node.is_fit(seat.node), std::cmp::Reverse(rank), *at)
        });
        best.map(|(seat, _)| seat.node)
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

/// Returns the other non-witness voters that responded recently, each with the send time of the
/// last request it acknowledged.
fn successors(status: &Status, election: Duration) -> impl Iterator<Item = (&Seat, Instant)> {
    let able =
        status.seats.iter().filter(|seat| seat.voter && !seat.member.witness && seat.node != status.node);
    able.filter_map(move |seat| {
        let at = status.acked.get(&seat.node).copied().filter(|at| since(*at) < election)?;
        Some((seat, at))
    })
}
