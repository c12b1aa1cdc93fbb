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

use super::pair::describe_claim;
use super::{Driver, is_warning_due};
use crate::cluster::conflict::{Conflict, Stage};
use crate::runtime::now;
use lb_consensus::raft::Status;
use lb_vip::Moment;
use lb_vip::pair::{Pair, Probe};
use lb_vip::right::Rival;
use lb_wire::process::Severity;
use std::time::Duration;

const PROBLEM: &str = "address-conflict";
/// Time after start-up for which a pair's only voter listens for a survivor. It covers two of the survivor's signals.
const SURVIVOR_WAIT: Duration = Duration::from_millis(500);

impl Driver {
    /// Returns whether to respond now to another host's claim, by announcing the VIPs again.
    ///
    /// This machine may have been suspended with its clocks stopped, in which case the other host is the legitimate new
    /// holder. The response therefore waits until a quorum has acknowledged a heartbeat sent after the claim.
    pub(super) fn confirm_claim(&mut self, status: &Status, has_new_claims: bool) -> bool {
        if !self.holds_vips() {
            self.unconfirmed_claim_at = None;
        } else if has_new_claims {
            self.unconfirmed_claim_at.get_or_insert_with(now);
        }
        let Some(unconfirmed_claim_at) = self.unconfirmed_claim_at else { return false };
        let is_confirmed = self.holds_alone() || status.quorum_acked >= Some(unconfirmed_claim_at);
        if !is_confirmed {
            return false;
        }
        self.unconfirmed_claim_at = None;

        if is_warning_due(&mut self.reported.conflict) {
            let text =
                "address conflict: another host claims a VIP that this node holds; announcing it again.";
            self.config.events.record(Severity::Warning, text.to_owned());
        }
        true
    }

    /// Follows an address conflict, and returns whether this node yields to a rival. `is_claimed` is
    /// whether another machine has claimed a VIP since the last step.
    pub(super) fn step_conflict(&mut self, status: &Status, is_claimed: bool, now: Moment) -> Rival {
        let is_only_voter = status.seats.iter().filter(|seat| seat.voter).count() == 1;
        if is_only_voter && self.awaits_survivor(now) {
            // Collect probe events, and withhold the lease meanwhile. A survivor has no quorum, so it would give up the
            // VIPs as soon as this node announced them.
            self.conflict.get_or_insert_with(Conflict::default);
            return Rival::Possible;
        }
        if !is_claimed && self.conflict.is_none() {
            return Rival::Absent;
        }
        let holds = self.holds_at(now);

        // Drain the prober's queue before creating the conflict, so that events from before the claim are ignored.
        self.receive_probe_events(status.term, now);
        let conflict = self.conflict.get_or_insert_with(Conflict::default);
        let before = conflict.stage();
        let probe = conflict.step(now, is_only_voter);
        let stage = conflict.stage();
        // Stop once this node has released the VIPs, because the machine that responds may then be its successor.
        if conflict.is_over() || !holds && stage != Stage::Yielding {
            self.end_conflict();
            return Rival::Absent;
        }

        // Send probes unless the logic for serving without a quorum already sends the same ones.
        if !self.serve_alone.is_probing() && !self.pair.as_ref().is_some_and(Pair::is_probing) {
            self.send_probe(probe);
            if is_claimed && holds && !is_only_voter {
                // Signal that this node holds the VIPs, so that the other machine yields if it is a sole voter.
                self.send_probe(Some(Probe { holds: true, ..Probe::default() }));
            }
        }
        if stage != before {
            // Resolve the problem first, because raising it again would not log the new text.
            self.config.events.resolve(PROBLEM, &self.config.vip_label);
        }
        if stage != Stage::Suspected {
            self.report_conflict(stage);
        }
        if stage == Stage::Yielding { Rival::Serving } else { Rival::Absent }
    }

    /// Returns whether this node of a pair has just started, and must listen for a survivor before taking the VIPs.
    ///
    /// That applies only to VIPs on an interface. With other VIPs, a signal is unreliable: a node that was replaced
    /// cannot detect the real holder, and may keep signalling.
    fn awaits_survivor(&self, now: Moment) -> bool {
        let has_interface_vips = self.config.backend.guards_all_vips();
        now < SURVIVOR_WAIT && self.pair.is_some() && !self.holds_vips() && has_interface_vips
    }

    /// Returns whether this node leaves the VIPs to an lb outside its cluster.
    pub(super) fn yields_to_rival(&self) -> bool {
        self.conflict.as_ref().is_some_and(|conflict| conflict.stage() == Stage::Yielding)
    }

    fn report_conflict(&mut self, stage: Stage) {
        let findings = self.config.backend.prober().map(|prober| prober.findings()).unwrap_or_default();
        let addresses = &self.config.vip_label;
        let text = if stage == Stage::Yielding {
            format!(
                "this node leaves {addresses} to an lb outside its cluster. If this machine was restored from an \
                 old copy, stop lb, empty the data-dir and join the cluster again."
            )
        } else {
            format!("clients may not reach this node, because {}.", describe_claim(&findings))
        };
        self.config.events.raise(PROBLEM, addresses, text);
    }

    fn end_conflict(&mut self) {
        self.conflict = None;
        self.config.events.resolve(PROBLEM, &self.config.vip_label);
    }
}
