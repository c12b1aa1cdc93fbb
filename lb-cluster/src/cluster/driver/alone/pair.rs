//! Connects the failover logic for two-node clusters (`lb_vip::pair`) to Raft and to the prober.
//!
//! Two nodes (a *pair*) lose their quorum when one fails. The other may then serve the VIPs *alone*, if it reaches the
//! *tie-breaker*, usually the gateway, and no other host responds for a VIP. The *prober* sends those pings and ARP or
//! NDP queries. Whatever would prevent such a takeover is a [`Hindrance`], and is reported in the status.

use super::{Inputs, ServeAlone};
use crate::cluster::driver::context::Context;
use crate::control::TieBreaker;
use lb_consensus::raft::{Rank, Status};
use lb_vip::pair::{Findings, Hindrance, Situation};
use lb_vip::{Moment, pair};
use lb_wire::process::Severity;
use std::sync::atomic::Ordering;

const TIE_BREAKER_PROBLEM: &str = "tie-breaker";
const TAKEOVER_PROBLEM: &str = "pair-takeover";

/// Names the host that has last claimed a VIP.
pub(super) fn describe_claim(findings: &Findings) -> String {
    match findings.claim {
        Some((mac, ip)) => format!("{} answers for {ip}", mac.map(|byte| format!("{byte:02x}")).join(":")),
        None => "another host answers for a VIP".to_owned(),
    }
}

impl ServeAlone {
    /// Steps the state machine for two-node failover. Returns the time until which this node may hold the
    /// VIPs without a quorum.
    pub(super) fn step_pair(
        &mut self,
        cx: &mut Context,
        status: &Status,
        inputs: &Inputs,
        rank: Rank,
    ) -> Option<Moment> {
        let Inputs { now, local, .. } = *inputs;
        let holds = local.holds_at(now);
        // The tie-breaker is not needed if this leader has a lease, or must transfer the leadership to the holder.
        let raft_decides = inputs.has_lease || inputs.must_yield;
        let pair = self.pair.as_mut()?;
        // Before the first contact with the peer, assume a contact two election timeouts after start-up.
        // This leaves time for an election before the peer counts as unreachable.
        let contact = inputs.contact.latest().unwrap_or(cx.config.election_timeout * 2);
        let is_pair = match status.seats.iter().filter(|seat| seat.voter).count() {
            // Zero voters means that this node has not joined a cluster yet. If it has found a cluster to
            // join, it may keep the VIPs but must not acquire them.
            0 => holds || !cx.node.has_found_cluster.load(Ordering::Relaxed),
            voters => voters <= 2 && !status.removed,
        };
        let rank = if is_pair { rank } else { Rank::Unable };
        let peer_departed = cx.node.leader_departed_at().is_some();

        // The node whose name sorts first wins a tie. Update that here, because an invited peer was unknown at the
        // start.
        if let [first, second] = &status.seats[..] {
            pair.is_senior = (first.member.name < second.member.name) == (first.node == status.node);
        }
        pair.set_timing(cx.config.heartbeat, cx.config.election_timeout);
        let probe = pair.step(&pair::Inputs { now, contact, rank, holds, raft_decides, peer_departed });
        let alone_until = pair.alone_until();
        let is_tie_breaker_down = !pair.tie_breaker_responds(now);

        let findings = cx.config.backend.prober().map(|prober| prober.findings()).unwrap_or_default();
        let hindrance = pair.readiness.step(Situation {
            now,
            holds,
            is_able: rank != Rank::Unable,
            has_contact: inputs.contact.latest().is_some() && now < contact + cx.config.election_timeout,
            // The contact assumed at start-up lasts one election timeout. Allow one more for the takeover itself.
            is_starting: inputs.contact.latest().is_none() && now < contact + cx.config.election_timeout * 2,
            is_leased_to_peer: cx.node.holder().is_some_and(|holder| holder.node != status.node),
        });
        // While all is well, occasionally send the queries of a takeover (an audit), to find a hindrance in advance.
        let may_audit = probe.is_some() && !pair.is_probing() && findings.are_queries_conclusive;
        let probe = if may_audit { pair.readiness.audit(now).or(probe) } else { probe };

        if probe.is_some_and(|probe| probe.offer.is_some()) {
            // An offer to take over carries this node's rank. The holder compares it with its own, so refresh the
            // health checks.
            cx.config.backend.check_health();
        }
        cx.send_probe(local, probe);

        report_tie_breaker(cx, is_tie_breaker_down, &findings);
        // An address conflict with another lb and an unreachable tie-breaker have their own reports.
        let is_reported =
            self.yields_to_rival() || (is_tie_breaker_down && hindrance == Some(Hindrance::TieBreaker));
        let hindrance = if is_reported { None } else { hindrance };
        report_hindrance(cx, hindrance, &findings);
        alone_until
    }
}

fn report_tie_breaker(cx: &Context, is_down: bool, findings: &Findings) {
    let events = &cx.config.events;
    let addresses = &cx.config.vip_label;
    let state = if is_down { TieBreaker::Silent } else { TieBreaker::Responds };
    let before = cx.config.flags.update_standing(|standing| standing.tie_breaker = Some(state));
    let was_down = before.tie_breaker == Some(TieBreaker::Silent);
    if is_down {
        let cause = match findings.tie_breaker {
            Some(_) => "the tie-breaker does not answer ping",
            None => "there is no route to a tie-breaker",
        };
        let text = format!(
            "{cause}, so this node cannot serve {addresses} alone; check the default route, or set \
                 'tie-breaker'."
        );
        events.raise(TIE_BREAKER_PROBLEM, addresses, text);
    } else if was_down {
        events.resolve(TIE_BREAKER_PROBLEM, addresses);
        events.record(Severity::Notice, "the tie-breaker answers again.".to_owned());
    }
}

fn report_hindrance(cx: &Context, hindrance: Option<Hindrance>, findings: &Findings) {
    let events = &cx.config.events;
    let addresses = &cx.config.vip_label;
    let Some(hindrance) = hindrance else {
        events.resolve(TAKEOVER_PROBLEM, addresses);
        return;
    };
    let text = match hindrance {
        Hindrance::Claimed => {
            let claim = describe_claim(findings);
            format!(
                "{claim}, so this node cannot serve {addresses} alone; remove the address from that host. \
                     If it is an ARP proxy, use 'bind-only' or run 'lb cluster serve-alone on force'."
            )
        }
        Hindrance::PeerSignals => format!(
            "this node leaves {addresses} to the other node, which runs but does not respond on the cluster \
                 port; check the firewall and that node's load."
        ),
        Hindrance::Unable => format!(
            "this node cannot take over {addresses}: it is stopping, is not a member of the pair, or cannot \
                 use a VIP's interface; check its log."
        ),
        Hindrance::TieBreaker => format!(
            "this node does not take over {addresses}, because the tie-breaker does not answer five pings a \
                 second within 150 ms; set another 'tie-breaker'. If the other node is down, run \
                 'lb cluster serve-alone on'."
        ),
        Hindrance::NoLease => format!(
            "the nodes communicate, but neither holds {addresses}; check their logs and the disks of their \
                 data-dirs."
        ),
    };
    events.raise(TAKEOVER_PROBLEM, addresses, text);
}
