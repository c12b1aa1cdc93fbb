//! The health check that fails while this node reaches no host on the LAN of a VIP.
//!
//! The nodes may communicate over a separate link, so a node can keep its quorum although clients cannot reach it.
//! Failing this check lowers its rank, which moves the VIPs to a better node.

use super::{Ranking, is_candidate};
use crate::cluster::driver::context::{Context, Local};
use lb_consensus::raft::{Rank, Role, Status};
use lb_vip::pair::LanRole;
use lb_wire::process::Severity;

const PROBLEM: &str = "lan-cut-off";

impl Ranking {
    /// Returns whether this node is cut off from a VIP's LAN, and reports that as a problem.
    pub(super) fn is_cut_off(&self, cx: &mut Context, local: Local, status: &Status) -> bool {
        // Whether another node could take over the VIPs. Only the leader polls its peers' ranks, so a follower relies
        // on its leader being such a node.
        let has_peer = if status.role == Role::Leader {
            self.reachable_peers(cx, status).any(|(_, peer)| peer.report.rank > Rank::Unable)
        } else {
            cx.has_quorum(status)
                && status
                    .seats
                    .iter()
                    .any(|seat| Some(seat.node) == status.leader && is_candidate(seat, status))
        };
        let role = LanRole { holds: local.holds_vips(), is_able: self.rank > Rank::Unable, has_peer };
        let Some(prober) = cx.config.backend.prober() else { return false };

        let events = &cx.config.events;
        let addresses = &cx.config.vip_label;
        // `check_lan` returns the interface that is cut off, if there is one.
        let Some(interface) = prober.check_lan(role) else {
            if events.resolve(PROBLEM, addresses) {
                events
                    .record(Severity::Notice, format!("the LAN of {addresses} no longer counts as cut off."));
            }
            return false;
        };
        let text = format!(
            "neither the gateway nor another node answers on {interface}, so clients may not reach {addresses} \
             on this node; check the switches and the VLAN."
        );
        events.raise(PROBLEM, addresses, text);
        true
    }
}
