//! Logs leader changes, the loss of the quorum, and moves of the VIPs to this node.

use super::context::Context;
use crate::control::HOW_TO_REJOIN;
use crate::runtime::{now, since};
use crate::state::NodeId;
use lb_consensus::raft::Status;
use lb_wire::process::Severity;
use lb_wire::{operation, timeline};
use std::time::{Duration, Instant};

/// Number of election timeouts without a quorum after which the loss is logged.
const QUORUM_LOSS_TIMEOUTS: u32 = 4;

/// The leader and quorum state that was last logged, so that no message is repeated.
#[derive(Default)]
pub(super) struct Reporter {
    /// The last other holder, and the time of its last message.
    predecessor: Option<(NodeId, Instant)>,
    takeover: Option<Takeover>,
    leader: Option<(NodeId, u64)>,
    /// Explanation that was logged for the current loss of quorum, if any.
    outage: Option<&'static str>,
    quorum_lost_at: Option<Instant>,
    /// Number of late lease renewals that the VIP backend had counted at the last poll.
    late_renewals: u64,
}

/// A move of the VIPs to this node, whose cause is not known yet.
struct Takeover {
    from: NodeId,
    at: Instant,
    /// Time from the previous holder's last message to the move.
    gap: Duration,
    /// Whether the Raft log shows that the previous holder has released the VIPs.
    was_released: bool,
}

impl Reporter {
    /// Records that this node has just acquired the VIPs, for [`Self::report_takeover`].
    pub(super) fn record_takeover(&mut self, cx: &Context) {
        self.takeover = self.predecessor.take().map(|(from, leader_contact)| Takeover {
            from,
            at: now(),
            gap: since(leader_contact),
            was_released: cx.node.holder().is_none(),
        });
    }

    /// Adds a move to the timeline, once the previous holder has had time to answer the new leader.
    fn report_takeover(&mut self, cx: &Context, status: &Status) {
        // Track only a leader that has held the VIPs, because a witness or a node in maintenance can lead between two
        // holders.
        let holders = [cx.node.holder().map(|lease| lease.node), self.predecessor.map(|(node, _)| node)];
        if let Some(leader) = status.leader
            && leader != status.node
            && holders.contains(&Some(leader))
            && let Some(contact) = cx.node.last_leader_contact()
        {
            self.predecessor = Some((leader, contact));
        }

        let Some(Takeover { from, gap, was_released, .. }) =
            self.takeover.take_if(|takeover| since(takeover.at) >= cx.config.election_timeout / 2)
        else {
            return;
        };

        let old = status.name(from);
        let new = status.name(status.node);
        let addresses = &cx.config.vip_label;
        let millis = gap.as_millis();
        let is_answering =
            status.acked.get(&from).is_some_and(|acked| since(*acked) < cx.config.election_timeout);
        let was_planned = gap < cx.config.election_timeout && (was_released || is_answering);
        let (severity, title, cause) = if was_planned {
            (Severity::Notice, "Handover", "stepped down")
        } else {
            (Severity::Warning, "Failover", "stopped answering")
        };
        let text = format!(
            "{title}: {addresses} moved from {old} to {new} within {millis} ms, because {old} {cause}."
        );
        timeline::record(timeline::Kind::Cluster, severity, &text);
        timeline::record_change(&text);
    }

    /// Logs a new leader, a restored quorum or a prolonged loss of quorum. Does nothing in the driver of an
    /// additional VIP group.
    pub(super) fn report(&mut self, cx: &Context, status: &Status, quorum: bool, is_pair: bool) {
        self.report_takeover(cx, status);
        let config = &cx.config;
        if config.parent.is_some() {
            return;
        }

        self.quorum_lost_at = if quorum { None } else { self.quorum_lost_at.or_else(|| Some(now())) };
        // Only log a leader whose name is known. A newly joined node learns the names when it receives the
        // Raft membership.
        let is_named = |leader: &NodeId| status.seats.iter().any(|seat| seat.node == *leader);
        if quorum
            && let Some(leader) = status.leader
            && is_named(&leader)
        {
            let is_new = self.leader != Some((leader, status.term));
            if is_new || self.outage.is_some() {
                let _election = operation::election(status.term).entered();
                config.events.record(Severity::Notice, format!("{} is the leader.", status.name(leader)));
            }
            if is_new {
                config.counts.leader_changes.inc();
            }
            self.leader = Some((leader, status.term));
            self.outage = None;
        }

        let outage = if status.removed {
            HOW_TO_REJOIN
        } else if status.seats.is_empty() {
            "no quorum: this node is waiting for the other nodes, to form or join the cluster"
        } else if is_pair {
            "quorum lost: the tie-breaker decides whether this node holds VIPs"
        } else {
            "quorum lost: this node cannot hold VIPs, but still serves its own addresses"
        };
        let is_lasting =
            self.quorum_lost_at.is_some_and(|at| since(at) > config.election_timeout * QUORUM_LOSS_TIMEOUTS);
        if is_lasting && self.outage != Some(outage) {
            self.outage = Some(outage);
            config.events.record(Severity::Warning, format!("{outage}."));
        }
    }

    /// Updates the `fenced` metric from the backend's `total` of late lease renewals.
    pub(super) fn count_late_renewals(&mut self, cx: &Context, total: u64) {
        for _ in self.late_renewals..total {
            cx.config.counts.fenced.inc();
        }
        self.late_renewals = total;
    }
}
