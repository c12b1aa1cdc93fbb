//! Collects the inputs of the VIP state machine (`lb_vip::holder`) and executes its actions.
//!
//! The leader serves the VIPs during a *lease*, which a quorum renews by acknowledging its heartbeats. The *guard* is
//! the packet filter that admits VIP traffic only during the lease. When this node releases the VIPs, its established
//! connections have one of three fates:
//!
//! - After a planned handover they *drain*: the guard stays open for them, and the successor relays their packets here.
//! - After an expired lease they are *paused* behind the closed guard, in case this node can continue them
//!   (`pause_recovery`).
//! - Otherwise they are reset, also in a handover after a failed `track-script`.

use super::Driver;
use super::announcements::Stir;
use super::handover::{FAILED_SCRIPT, begin_move, extend_drain};
use super::pause_recovery::{Outcome, TAKEN_OVER};
use super::previous_holder::discount_connections;
use crate::runtime::since;
use crate::state::{Decision, LeaseTerm};
use lb_consensus::raft::{Rank, Role, Status};
use lb_vip::handover::Cause;
use lb_vip::notify::Notice;
use lb_vip::right::{Grounds, Right};
use lb_vip::{Action, Inputs, Lease, Moment, Reason, VipStatus};
use lb_wire::operation;
use lb_wire::process::Severity;
use std::time::Duration;

/// The reason for which a planned move closes the connections of a group that cannot drain.
const NO_RELAY: &str =
    "no node relays their packets; a relay needs a VIP on an interface, and 'guard kernel'";

impl Driver {
    /// Makes a retiring node, which gives up the VIPs permanently, ineligible once the handover is prepared. If its
    /// connections cannot drain afterwards, it first gives them time to finish.
    pub(super) fn advance_retirement(&mut self) {
        let Some(begun) = self.lifecycle.retiring_since() else { return };
        if self.lifecycle.is_ineligible() {
            return;
        }
        let is_prepared = self.handover.ready().is_some();
        let needs_no_wait = is_prepared
            && (self.handover.drains_on_release(&self.cx, self.local())
                || self.handover.resets_on_release(&self.cx));
        if !self.holds_vips()
            || needs_no_wait
            || (is_prepared && self.cx.config.backend.advance_retirement(since(begun)))
        {
            self.lifecycle.complete_retirement();
        }
    }

    /// Builds the inputs for one step.
    pub(super) fn holder_inputs(
        &self,
        status: &Status,
        grounds: &Grounds,
        backend: &VipStatus,
        stir: Stir,
    ) -> Inputs {
        // `other_fit` is whether a peer could serve instead: a better one if this node is unable, else an equal one
        // too.
        let fit = self.ranking.may_hold(&self.cx, self.local());
        let other_fit = match self.ranking.rank() {
            Rank::Unable => self.ranking.better_peer(&self.cx, self.local(), status).is_some(),
            own => fit && self.ranking.best_peer(&self.cx, status, |peer| peer.report.rank >= own).is_some(),
        };

        // Without a quorum, the rules that grant the exception judge the health of the nodes.
        let is_alone = grounds.candidacy.exception.is_some();
        Inputs {
            now: grounds.now,
            leads: grounds.candidacy.term(),
            right: Right::decide(grounds),
            fit: fit || is_alone,
            other_fit: other_fit && grounds.candidacy.leadership.is_some() && !is_alone,
            guarded: backend.guarded,
            stirred: stir.needs_announcement,
        }
    }

    /// Steps the VIP state machine and executes its actions.
    pub(super) fn step_holder(&mut self, status: &Status, inputs: &Inputs) {
        let previous_expiry = self.holder.held_until();
        let actions = self.holder.step(inputs);
        let local = self.local();

        let prepared_handover = self.handover.ready();
        let is_planned_release =
            actions.iter().any(|action| matches!(action, Action::Released(_, Reason::Leaving)));
        let resets = is_planned_release && inputs.right.resets_connections();
        let drains = is_planned_release && !resets && self.handover.drains_on_release(&self.cx, self.local());
        let has_successor = resets || prepared_handover.map_or(inputs.other_fit, |handover| handover.relays);
        // A stopping node must reset its clients itself, before the guard closes, if no successor will. That includes
        // an expiring lease: when all nodes stop together, the quorum is gone before the holder has stopped.
        let is_expiring = self
            .holder
            .held_until()
            .is_some_and(|until| until < inputs.now + self.cx.config.election_timeout / 10);
        if is_planned_release && !drains && !has_successor || is_expiring {
            self.sessions.reset_if_stopping(&self.cx, local);
        }

        // The worker decides whether the connections of a stopping node continue.
        let is_stopping = self.lifecycle.is_ending();
        if is_planned_release && !drains && !resets && !is_stopping && self.cx.config.is_bind_only {
            self.cx.config.backend.keep_connections();
        }

        if is_planned_release {
            begin_move(&self.cx, drains, resets);
        }
        if actions.iter().any(|action| matches!(action, Action::Acquired(_))) {
            // This node has reacquired the VIPs. Cancel any drain first, so that it accepts connections
            // before VIP traffic arrives again: a client whose SYN is dropped retries only after a second.
            self.handover.cancel_drain(&mut self.cx);
            self.pause_recovery.cancel(&mut self.cx, local, &mut self.sessions);
            self.sessions.expect_orphans(&mut self.cx);
            self.grace.start(&mut self.cx, &mut self.relays, status);
            if !self.relays.is_handover_recent()
                && let Some(previous) = self.cx.node.holder()
            {
                discount_connections(&self.cx, status, &status.name(previous.node));
            }
        }

        self.sessions.set_holder(self.holds_vips());
        for action in actions {
            match action {
                Action::Rebuild => self.cx.config.backend.rebuild_guard(),
                Action::Guard(until) => {
                    if let Some(previous_expiry) = previous_expiry {
                        self.count_renewal(previous_expiry.saturating_sub(inputs.now));
                    }
                    self.cx.config.backend.open_guard(self.cx.origin + until);
                }
                Action::Close if resets => self.sessions.reset_connections(&mut self.cx, FAILED_SCRIPT),
                Action::Close if drains => extend_drain(&mut self.cx),
                Action::Close if self.cx.config.backend.guards_all_vips() => {
                    self.holder.pause(inputs.now);
                    self.cx.config.backend.pause();
                }
                Action::Close if is_planned_release && !self.cx.config.is_bind_only => {
                    self.sessions.reset_connections(&mut self.cx, NO_RELAY);
                }
                Action::Close => self.cx.config.backend.close_guard(),
                Action::Address => {
                    self.cx.config.backend.add_addresses();
                    // If this process dies, the VIP agent sends the farewell message to the peers, which then elect a
                    // leader at once. This action recurs, so the message also reaches new members.
                    self.cx.config.backend.set_farewell(&self.cx.node.farewell(status).to_bytes());
                }
                Action::Remove if drains => {}
                Action::Remove => self.cx.config.backend.remove_addresses(),
                Action::Announce => self.cx.config.backend.announce(),
                Action::Acquired(term) => self.on_acquired(status, term),
                Action::Released(term, reason) => {
                    let cause = if is_planned_release {
                        prepared_handover.map(|handover| handover.request.cause)
                    } else {
                        None
                    };
                    let lease = LeaseTerm { node: status.node, term };
                    self.on_released(lease, reason, cause);
                    self.unrecorded_release = Some(lease);
                    if is_planned_release {
                        self.handover.start_drain(&mut self.cx, term, drains);
                    } else if reason == Reason::Lapsed {
                        self.pause_recovery.start(&mut self.cx, status, term, self.grace.length());
                    }
                }
                Action::Transfer => {
                    let successor = prepared_handover.and_then(|handover| handover.request.successor);
                    self.succession.start_transfer(status.term, successor);
                    self.handover.complete_step_down();
                    // Leave an expired lease unrecorded, so that the successor does not reset its paused connections.
                    if !self.ranking.yields_after_lapses(&self.cx, self.local(), status) {
                        self.record_release();
                    }
                }
            }
        }
        self.conclude_release(status, inputs.now);
    }

    /// Drains or resets the paused connections, once the successor has responded.
    pub(super) fn advance_pause_recovery(&mut self, status: &Status) {
        let Some(outcome) = self.pause_recovery.advance(&mut self.cx, status) else { return };
        self.holder.cancel_pause();
        match outcome {
            Outcome::Spared(term) => {
                // A router with an old ARP entry still sends the successor's packets here, so reset no unknown
                // connections for now.
                self.grace.suspend_resets(&mut self.cx, None);
                self.handover.start_drain_after_pause(&mut self.cx, term, self.grace.length());
            }
            Outcome::Declined => self.sessions.reset_connections(&mut self.cx, TAKEN_OVER),
        }
    }

    /// Resets the paused connections once they cannot continue, and records the end of the lease once that is final.
    fn conclude_release(&mut self, status: &Status, now: Moment) {
        // A later holder normally ends the pause. Ignore it during a pause recovery, when it may relay the connections.
        let other_term = || {
            if self.pause_recovery.is_running() {
                return None;
            }
            Some(self.cx.node.holder().filter(|holder| holder.node != status.node)?.term)
        };
        let is_stopping = self.lifecycle.is_stopping() || self.lifecycle.is_ineligible();
        if let Some(reason) = self.holder.end_pause(now, is_stopping, other_term) {
            self.pause_recovery.abandon();
            self.sessions.reset_connections(&mut self.cx, reason);
        }

        // Do not record the release during a pause recovery. A successor that finds it in the log resets this node's
        // connections at once.
        let is_final = |lease: LeaseTerm| status.role != Role::Leader || status.term != lease.term;
        if !self.pause_recovery.is_running() && self.unrecorded_release.is_some_and(is_final) {
            self.record_release();
        }
    }

    /// Records in the Raft log that this node has released the VIPs. Call this only once the node cannot
    /// reacquire them in the same term, because the log accepts one acquisition per term.
    fn record_release(&mut self) {
        if let Some(lease) = self.unrecorded_release.take() {
            self.cx.propose_in_background(Decision::Released(lease));
        }
    }

    /// Updates the metrics for a renewal that arrived `margin` before the lease would have expired.
    fn count_renewal(&self, margin: Duration) {
        self.cx.config.counts.margin.observe(margin);
        if margin * 2 < Lease::new(self.cx.config.election_timeout).length() {
            self.cx.config.counts.narrow.inc();
        }
    }

    fn on_acquired(&mut self, status: &Status, term: u64) {
        let _election = operation::election(term).entered();
        let lease = LeaseTerm { node: status.node, term };
        self.unrecorded_release = None;
        self.cx.config.counts.acquired.inc();
        self.reporter.record_takeover(&self.cx);
        self.cx
            .config
            .events
            .record(Severity::Notice, format!("this node holds {}.", self.cx.config.vip_label));
        self.notify(true, lease.term);

        // A leader that acquires the VIPs without a quorum uses a `term` above its Raft term, to which it may return
        // later. Do not record such a lease. The log accepts one acquisition per term, so it would reject that of the
        // node that is really elected in `term`.
        if status.role != Role::Leader || term <= status.term {
            self.cx.propose_in_background(Decision::Acquired(lease));
        }
    }

    fn on_released(&mut self, lease: LeaseTerm, reason: Reason, cause: Option<Cause>) {
        self.cx.config.counts.released.inc();
        let addresses = &self.cx.config.vip_label;
        let term = lease.term;
        let _span = match reason {
            Reason::Lapsed | Reason::Unguarded => operation::election(term).entered(),
            Reason::Unfit | Reason::Leaving => operation::handover(term).entered(),
        };
        let (severity, explanation) = match (reason, cause) {
            (Reason::Lapsed, _) => (Severity::Warning, "the lease expired"),
            (Reason::Unguarded, _) => (Severity::Warning, "the nftables guard was lost"),
            (Reason::Unfit, _) | (_, Some(Cause::Unhealthy)) => (Severity::Warning, "this node is unhealthy"),
            (_, Some(Cause::Maintenance)) => (Severity::Notice, "this node is in maintenance"),
            (Reason::Leaving, _) => (Severity::Notice, "planned handover"),
        };
        let text = format!("this node released {addresses}: {explanation}.");
        if cause == Some(Cause::Preferred) {
            let text = format!("a preferred node is healthy and stable: handing over {addresses}.");
            self.cx.config.events.record(Severity::Notice, text);
            self.cx.propose_in_background(Decision::Yielded(lease));
        }
        self.cx.config.events.record(severity, text);
        self.notify(false, term);
    }

    fn notify(&mut self, acquired: bool, term: u64) {
        if let Some(sender) = &self.cx.config.notify {
            sender.notify(Notice { acquired, term });
            self.ranking.track_notify(acquired.then_some(term));
        }
    }
}
