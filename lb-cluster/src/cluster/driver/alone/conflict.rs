//! Reacts to another machine that uses a VIP while this node holds it.
//!
//! A *claim* is that machine's ARP or NDP frame for the VIP. This node announces the VIP again, probes whether the
//! other machine stays, and reports the conflict. Only a cluster's sole voter gives way (*yields*), and only to a
//! *signal*, the frame by which another lb states that it holds the VIPs. [`Conflict`] makes these decisions, and this
//! module performs their I/O.
//!
//! For example, one machine of a two-node cluster (a *pair*) is restored from a backup that predates its peer. It
//! starts as a sole voter, and must not take the VIPs from that peer, the *survivor*, which is serving them without a
//! quorum.

use super::ServeAlone;
use super::pair::describe_claim;
use crate::cluster::conflict::{Conflict, Stage};
use crate::cluster::driver::context::{Context, Local};
use lb_consensus::raft::Status;
use lb_vip::Moment;
use lb_vip::pair::Probe;
use lb_vip::right::Rival;
use std::time::Duration;

const PROBLEM: &str = "address-conflict";
/// Time after start-up for which a pair's only voter listens for a survivor. It covers two of the survivor's signals.
const SURVIVOR_WAIT: Duration = Duration::from_millis(500);

impl ServeAlone {
    /// Follows an address conflict, and returns whether this node yields to a rival. `is_claimed` is
    /// whether another machine has claimed a VIP since the last step.
    pub(in crate::cluster::driver) fn step_conflict(
        &mut self,
        cx: &mut Context,
        local: Local,
        status: &Status,
        is_claimed: bool,
        now: Moment,
    ) -> Rival {
        let is_only_voter = status.seats.iter().filter(|seat| seat.voter).count() == 1;
        if is_only_voter && self.awaits_survivor(cx, local, now) {
            // Collect probe events, and withhold the lease meanwhile. A survivor has no quorum, so it would give up the
            // VIPs as soon as this node announced them.
            self.conflict.get_or_insert_with(Conflict::default);
            return Rival::Possible;
        }
        if !is_claimed && self.conflict.is_none() {
            return Rival::Absent;
        }
        let holds = local.holds_at(now);

        // Drain the prober's queue before creating the conflict, so that events from before the claim are ignored.
        self.receive_probe_events(cx, status.term, now);
        let conflict = self.conflict.get_or_insert_with(Conflict::default);
        let before = conflict.stage();
        let probe = conflict.step(now, is_only_voter);
        let stage = conflict.stage();
        // Stop once this node has released the VIPs, because the machine that responds may then be its successor.
        if conflict.is_over() || !holds && stage != Stage::Yielding {
            self.end_conflict(cx);
            return Rival::Absent;
        }

        // Send probes unless the logic for serving without a quorum already sends the same ones.
        if !self.is_probing() {
            cx.send_probe(local, probe);
            if is_claimed && holds && !is_only_voter {
                // Signal that this node holds the VIPs, so that the other machine yields if it is a sole voter.
                cx.send_probe(local, Some(Probe { holds: true, ..Probe::default() }));
            }
        }
        if stage != before {
            // Resolve the problem first, because raising it again would not log the new text.
            cx.config.events.resolve(PROBLEM, &cx.config.vip_label);
        }
        if stage != Stage::Suspected {
            report_conflict(cx, stage);
        }
        if stage == Stage::Yielding { Rival::Serving } else { Rival::Absent }
    }

    /// Returns whether this node of a pair has just started, and must listen for a survivor before taking the VIPs.
    ///
    /// That applies only to VIPs on an interface. With other VIPs, a signal is unreliable: a node that was replaced
    /// cannot detect the real holder, and may keep signalling.
    fn awaits_survivor(&self, cx: &Context, local: Local, now: Moment) -> bool {
        let has_interface_vips = cx.config.backend.guards_all_vips();
        now < SURVIVOR_WAIT && self.pair.is_some() && !local.holds_vips() && has_interface_vips
    }

    /// Returns whether this node leaves the VIPs to an lb outside its cluster.
    pub(super) fn yields_to_rival(&self) -> bool {
        self.conflict.as_ref().is_some_and(|conflict| conflict.stage() == Stage::Yielding)
    }

    fn end_conflict(&mut self, cx: &Context) {
        self.conflict = None;
        cx.config.events.resolve(PROBLEM, &cx.config.vip_label);
    }
}

fn report_conflict(cx: &mut Context, stage: Stage) {
    let findings = cx.config.backend.prober().map(|prober| prober.findings()).unwrap_or_default();
    let addresses = &cx.config.vip_label;
    let text = if stage == Stage::Yielding {
        format!(
            "this node leaves {addresses} to an lb outside its cluster. If this machine was restored from an \
                 old copy, stop lb, empty the data-dir and join the cluster again."
        )
    } else {
        format!("clients may not reach this node, because {}.", describe_claim(&findings))
    };
    cx.config.events.raise(PROBLEM, addresses, text);
}
