//! Replaces the leader, by starting an election or by transferring the leadership.

use super::context::Context;
use super::ranking::Ranking;
use crate::runtime::{now, since};
use crate::state::NodeId;
use lb_consensus::raft::{DEFAULT_ELECTION_TIMEOUT, Rank, Role, Status};
use lb_vip::Preference;
use lb_wire::operation;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::Instrument;

/// Safety margin added before starting an election, because the old leader's lease expires at a slightly
/// different time on each voter.
const LEASE_SKEW_MARGIN: Duration = Duration::from_millis(10);
/// After losing the leader, the nodes take turns to start an election, this far apart. Each node measures
/// from the last heartbeat that it received. Some nodes may have missed the final heartbeat, so this value
/// exceeds the heartbeat interval.
const CAMPAIGN_STAGGER: Duration = Duration::from_millis(75);
/// Replaces `CAMPAIGN_STAGGER` after a report that the leader has died, which all nodes receive at once.
const DEPARTURE_STAGGER: Duration = Duration::from_millis(24);
/// Number of turns by which a node with outdated files or an outdated log delays its campaign, so that others win.
const OUTDATED_TURNS: u32 = 2;
/// Number of times that a node campaigns before the next node's turn begins.
const CAMPAIGNS_PER_TURN: u32 = 3;
/// Number of election timeouts for which the nodes take turns to start an election after losing the leader.
/// After that, only Raft's randomised timers start elections.
const CAMPAIGN_WINDOW_TIMEOUTS: u32 = 3;

/// A pending leadership transfer. The VIPs have no holder until it completes, so the request is retried in
/// case it was lost or the successor was briefly unreachable.
#[derive(Clone, Copy, Debug)]
struct Transfer {
    term: u64,
    /// Node chosen as the next leader, if one was confirmed as electable before this node released the
    /// VIPs.
    successor: Option<NodeId>,
    last_attempt: Option<Instant>,
    /// The node to which the last attempt tried to transfer the leadership.
    last_target: Option<NodeId>,
}

/// The timing of the elections after the loss of a leader.
struct CampaignSchedule {
    /// Time since the leader's last message, or since the report of its death.
    silence: Duration,
    /// Length of the silence at which the first node campaigns.
    first_turn: Duration,
    /// Time between the turns of two nodes.
    stagger: Duration,
}

#[derive(Default)]
pub(super) struct Succession {
    /// Leadership transfer that is due because this node has given up the VIPs.
    transfer: Option<Transfer>,
    /// Time at which this node last started a pre-vote to replace an unreachable leader.
    last_campaign: Option<Instant>,
    /// Time at which this node last queried the other followers, because the leader was silent.
    last_path_test: Option<Instant>,
}

impl Succession {
    /// Records that this node has given up the VIPs in `term`.
    pub(super) fn start_transfer(&mut self, term: u64, successor: Option<NodeId>) {
        self.transfer = Some(Transfer { term, successor, last_attempt: None, last_target: None });
    }

    /// Returns whether this node has given up the VIPs in any term.
    pub(super) fn has_started_transfer(&self) -> bool {
        self.transfer.is_some()
    }

    /// Starts an election if the silent leader's lease has expired on all voters and it is this node's
    /// turn. Taking turns avoids split votes. Returns true if an election is due now or soon.
    pub(super) fn campaign_if_due(&mut self, cx: &mut Context, ranking: &Ranking, status: &Status) -> bool {
        let Some(CampaignSchedule { silence, first_turn, stagger }) = campaign_schedule(cx) else {
            return false;
        };
        let window = cx.config.election_timeout.max(DEFAULT_ELECTION_TIMEOUT) * CAMPAIGN_WINDOW_TIMEOUTS;
        if status.role != Role::Follower || silence >= window {
            return false;
        }

        // Query the other followers once per silence. If they do not respond either, the fault is in the network.
        if silence < first_turn && self.last_path_test.is_none_or(|at| since(at) > silence) {
            self.last_path_test = Some(now());
            let node = Arc::clone(&cx.node);
            cx.tasks.spawn(async move { node.probe_followers().await });
        }

        let skipped_turns = if ranking.is_outdated() { OUTDATED_TURNS } else { 0 };
        let turn = campaign_rank(status, &cx.config.flags.preference.lock())
            .map(|turn| first_turn + stagger * (turn + skipped_turns));
        if turn.is_some_and(|turn| silence >= turn)
            && self.last_campaign.is_none_or(|at| since(at) >= stagger / CAMPAIGNS_PER_TURN)
        {
            self.last_campaign = Some(now());
            let node = Arc::clone(&cx.node);
            let campaign = async move {
                tracing::info!("cluster: campaigning to replace the leader");
                node.campaign().await;
            };
            cx.tasks.spawn(campaign.instrument(operation::election(status.term + 1)));
        }
        true
    }

    /// Returns whether this node has given up the VIPs in the current term.
    pub(super) fn is_transferring(&self, status: &Status) -> bool {
        self.transfer.is_some_and(|transfer| transfer.term == status.term)
    }

    /// Sends or resends the pending leadership transfer request. VIP traffic must already be blocked on
    /// this node, because the new leader takes the VIPs without waiting for the old lease to expire.
    pub(super) fn transfer_if_due(
        &mut self,
        cx: &mut Context,
        ranking: &Ranking,
        status: &Status,
        leader_term: Option<u64>,
    ) {
        let Some(transfer) = self.transfer.filter(|transfer| Some(transfer.term) == leader_term) else {
            return;
        };
        if transfer.last_attempt.is_some_and(|at| since(at) <= cx.config.election_timeout / 3) {
            return;
        }

        let Some(successor) = choose_successor(cx, ranking, status, transfer) else { return };
        self.transfer =
            Some(Transfer { last_attempt: Some(now()), last_target: Some(successor), ..transfer });
        let node = Arc::clone(&cx.node);
        let name = status.name(successor);
        let request = async move {
            tracing::info!("cluster: transferring the leadership to {name}");
            if let Err(error) = node.transfer(successor).await {
                tracing::debug!("cluster: {error}");
            }
        };
        cx.tasks.spawn(request.instrument(operation::handover(transfer.term)));
    }
}

/// Returns `None` unless the leader has died or fallen silent.
fn campaign_schedule(cx: &Context) -> Option<CampaignSchedule> {
    if let Some(departed) = cx.node.leader_departed_at() {
        return Some(CampaignSchedule {
            silence: since(departed),
            first_turn: Duration::ZERO,
            stagger: DEPARTURE_STAGGER,
        });
    }

    let election = cx.config.election_timeout;
    let silence = since(cx.node.last_leader_contact()?);
    if silence < election / 2 {
        return None;
    }
    Some(CampaignSchedule {
        silence,
        first_turn: election + LEASE_SKEW_MARGIN.min(election / 30),
        stagger: CAMPAIGN_STAGGER.min(election / 2),
    })
}

fn choose_successor(cx: &Context, ranking: &Ranking, status: &Status, transfer: Transfer) -> Option<NodeId> {
    if let Some(holder) = ranking.best_peer(cx, status, |peer| peer.report.holds_alone) {
        return Some(holder);
    }
    // Keep the same target while a slow disk delays its election. It appears unreachable, because a transfer stops
    // the heartbeats. It also ignores the request until it has stored all entries, so the request must be repeated.
    if transfer.last_target.is_some() && cx.node.awaits_election() {
        return transfer.last_target;
    }
    if let Some(prepared) = transfer.successor
        && ranking.reachable_peers(cx, status).any(|(seat, _)| seat.node == prepared)
    {
        return Some(prepared);
    }
    if let Some(best) = ranking.best_peer(cx, status, |_| true) {
        return Some(best);
    }

    // This node has given up the VIPs and can reacquire them only in a new Raft term. If no other node
    // can serve them, force a new term by transferring the leadership to any voter. The transfer stops
    // this node's heartbeats, which triggers an election.
    let needs_new_term = transfer.last_attempt.is_none() && ranking.rank() > Rank::Unable;
    if !needs_new_term {
        return None;
    }
    let voter = status.seats.iter().find(|seat| seat.voter && seat.node != status.node)?;
    Some(voter.node)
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
