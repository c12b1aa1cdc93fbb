//! Decides whether this node should hand the VIPs over, and to which node.

use super::{OutgoingHandover, awaits_routed_connections};
use crate::cluster::driver::context::{Context, Local};
use crate::cluster::driver::ranking::{Ranking, may_step_down_to};
use crate::runtime::{now, since};
use lb_consensus::raft::{Rank, Role, Status};
use lb_vip::handover::{Cause, Request};
use lb_wire::operation;
use lb_wire::process::Severity;
use std::time::Duration;

/// Maximum time for which a step-down waits for a suitable successor.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(5);

impl OutgoingHandover {
    /// Requests a step-down, unless this node is the leader and no successor is reachable.
    pub(in crate::cluster::driver) fn request_step_down(
        &mut self,
        cx: &Context,
        ranking: &Ranking,
        successor: Option<String>,
    ) {
        let status = cx.node.status();
        if status.role == Role::Leader && ranking.reachable_peers(cx, &status).next().is_none() {
            let _handover = operation::handover(status.term).entered();
            let text = "cannot step down: no other node that can hold the VIPs is reachable.";
            cx.config.events.record(Severity::Warning, text.to_owned());
            cx.config.flags.step_down_has_successor.send_replace(false);
            return;
        }
        self.step_down = (status.role == Role::Leader).then(|| (status.term, now()));
        self.named_successor = successor;
    }

    /// Decides whether this node should hand over the VIPs, and returns the cause and the successor.
    /// Possible causes are a shutdown, an operator's request, maintenance, a healthier peer or a preferred
    /// peer.
    pub(super) fn handover_request(
        &mut self,
        cx: &mut Context,
        local: Local,
        ranking: &mut Ranking,
        status: &Status,
        is_leading: bool,
    ) -> Option<Request> {
        let preferred = ranking.preferred_peer(cx, local, status);
        let request = |cause, successor| Some(Request { cause, successor, term: status.term });
        if let Some(retiring_since) = local.lifecycle.retiring_since()
            && local.holds_vips()
        {
            if awaits_routed_connections(cx, retiring_since) {
                return None;
            }
            let successor = ranking.best_peer(cx, status, |peer| peer.report.rank > Rank::Unable);
            return request(Cause::Retirement, successor.or_else(|| ranking.best_peer(cx, status, |_| true)));
        }

        self.step_down = self.step_down.filter(|(term, _)| *term == status.term);
        if !is_leading {
            return None;
        }

        if let Some((_, requested)) = self.step_down {
            let own = ranking.fitness();
            let successor = match &self.named_successor {
                Some(name) => ranking
                    .reachable_peers(cx, status)
                    .find(|(seat, peer)| seat.member.name == *name && may_step_down_to(peer.report, own))
                    .map(|(seat, _)| seat.node),
                None => ranking.best_peer(cx, status, |peer| may_step_down_to(peer.report, own)),
            };
            // The wait for a named successor must not delay a move to a fitter node.
            let may_wait = self.named_successor.is_none() || ranking.better_peer(cx, local, status).is_none();
            if successor.is_none() && may_wait && since(requested) < SUCCESSOR_TIMEOUT {
                return request(Cause::Operator, None);
            }
            cx.config.flags.step_down_has_successor.send_replace(successor.is_some());
            if successor.is_some() {
                return request(Cause::Operator, successor);
            }
            self.step_down = None;
            let nodes = self.named_successor.as_deref().unwrap_or("every other node");
            let text = format!("cannot step down: {nodes} is unhealthy or in maintenance.");
            cx.config.events.record(Severity::Warning, text);
        }

        match (ranking.rank(), ranking.better_peer(cx, local, status)) {
            // A node that cannot serve needs no planned handover, because the VIP state machine releases
            // its VIPs immediately.
            (Rank::Unable, _) => None,
            (Rank::Maintenance, better @ Some(_)) => request(Cause::Maintenance, better),
            (_, better @ Some(_)) => request(Cause::Unhealthy, better),
            (_, None) if preferred.is_some() => request(Cause::Preferred, preferred),
            (_, None) => None,
        }
    }
}
