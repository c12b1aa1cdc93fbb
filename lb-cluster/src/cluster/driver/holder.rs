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
use super::handover::FAILED_SCRIPT;
use super::succession::Transfer;
use crate::control::Loss;
use crate::replication::tables::TableReplicator;
use crate::runtime::{since, timeout};
use crate::state::{Decision, LeaseTerm, NodeId};
use lb_consensus::raft::{Rank, Role, Status};
use lb_vip::handover::Cause;
use lb_vip::notify::Notice;
use lb_vip::right::{Grounds, Right};
use lb_vip::{Action, Inputs, Lease, Moment, Reason, VipStatus};
use lb_wire::operation;
use lb_wire::process::Severity;
use std::sync::Weak;
use std::time::Duration;

/// Time after a move of the VIPs in which the previous holder must respond, or its connections stop counting.
const PREVIOUS_HOLDER_TIMEOUT: Duration = Duration::from_millis(500);
/// The reason for which a planned move closes the connections of a group that cannot drain.
const NO_RELAY: &str =
    "no node relays their packets; a relay needs a VIP on an interface, and 'guard kernel'";

impl Driver {
    /// Makes a retiring node, which gives up the VIPs permanently, ineligible once the handover is prepared. If its
    /// connections cannot drain afterwards, it first gives them time to finish.
    pub(super) fn advance_retirement(&mut self) {
        let is_prepared = self.handover.machine.ready().is_some();
        if let Some(begun) = self.retiring_since
            && !self.ineligible
        {
            if !self.holds_vips() || (is_prepared && (self.drains_on_release() || self.resets_on_release())) {
                self.ineligible = true;
            } else if is_prepared {
                self.ineligible = self.config.backend.advance_retirement(since(begun));
            }
        }
    }

    /// Builds the inputs for one step.
    pub(super) fn holder_inputs(
        &mut self,
        status: &Status,
        grounds: &Grounds,
        backend: &VipStatus,
    ) -> Inputs {
        let reachable =
            status.acked.values().filter(|acked| since(**acked) < self.config.election_timeout).count();
        let has_follower_returned = reachable > self.reachable_followers;
        self.reachable_followers = reachable;

        // `other_fit` is whether a peer could serve instead: a better one if this node is unable, else an equal one
        // too.
        let fit = self.may_hold();
        let other_fit = match self.ranking.rank {
            Rank::Unable => self.better_peer(status).is_some(),
            own => fit && self.best_peer(status, |peer| peer.report.rank >= own).is_some(),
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
            // Whether the VIPs must be announced again.
            stirred: backend.stirred || has_follower_returned,
        }
    }

    /// Steps the VIP state machine and executes its actions.
    pub(super) fn step_holder(&mut self, status: &Status, inputs: &Inputs) {
        let previous_expiry = self.holder.held_until();
        let actions = self.holder.step(inputs);

        let prepared_handover = self.handover.machine.ready();
        let is_planned_release =
            actions.iter().any(|action| matches!(action, Action::Released(_, Reason::Leaving)));
        let resets = is_planned_release && inputs.right.resets_connections();
        let drains = is_planned_release && !resets && self.drains_on_release();
        let has_successor = resets || prepared_handover.map_or(inputs.other_fit, |handover| handover.relays);
        // A stopping node must reset its clients itself, before the guard closes, if no successor will. That includes
        // an expiring lease: when all nodes stop together, the quorum is gone before the holder has stopped.
        let is_expiring = self
            .holder
            .held_until()
            .is_some_and(|until| until < inputs.now + self.config.election_timeout / 10);
        if is_planned_release && !drains && !has_successor || is_expiring {
            self.reset_if_stopping();
        }

        // The worker decides whether the connections of a stopping node continue.
        let is_stopping = self.retiring_since.is_some() || self.stopping_since.is_some();
        if is_planned_release && !drains && !resets && !is_stopping && self.config.is_bind_only {
            self.config.backend.keep_connections();
        }

        if is_planned_release {
            self.begin_move(drains, resets);
        }
        if actions.iter().any(|action| matches!(action, Action::Acquired(_))) {
            // This node has reacquired the VIPs. Cancel any drain first, so that it accepts connections
            // before VIP traffic arrives again: a client whose SYN is dropped retries only after a second.
            self.cancel_drain();
            self.cancel_pause_recovery();
            self.expect_orphans();
            self.start_grace(status);
            if !self.is_handover_recent()
                && let Some(previous) = self.node.holder()
            {
                self.discount_connections(status, &status.name(previous.node));
            }
        }

        self.sessions.set_holder(self.holds_vips());
        for action in actions {
            match action {
                Action::Rebuild => self.config.backend.rebuild_guard(),
                Action::Guard(until) => {
                    if let Some(previous_expiry) = previous_expiry {
                        self.count_renewal(previous_expiry.saturating_sub(inputs.now));
                    }
                    self.config.backend.open_guard(self.origin + until);
                }
                Action::Close if resets => self.reset_connections(FAILED_SCRIPT),
                Action::Close if drains => self.extend_drain(),
                Action::Close if self.config.backend.guards_all_vips() => {
                    self.holder.pause(inputs.now);
                    self.config.backend.pause();
                }
                Action::Close if is_planned_release && !self.config.is_bind_only => {
                    self.reset_connections(NO_RELAY);
                }
                Action::Close => self.config.backend.close_guard(),
                Action::Address => {
                    self.config.backend.add_addresses();
                    // If this process dies, the VIP agent sends the farewell message to the peers, which then elect a
                    // leader at once. This action recurs, so the message also reaches new members.
                    self.config.backend.set_farewell(&self.node.farewell(status).to_bytes());
                }
                Action::Remove if drains => {}
                Action::Remove => self.config.backend.remove_addresses(),
                Action::Announce => self.config.backend.announce(),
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
                        self.start_drain(term, drains);
                    } else if reason == Reason::Lapsed {
                        self.start_pause_recovery(status, term);
                    }
                }
                Action::Transfer => {
                    let successor = prepared_handover.and_then(|handover| handover.request.successor);
                    self.transfer = Some(Transfer::new(status.term, successor));
                    self.step_down = None;
                    // Leave an expired lease unrecorded, so that the successor does not reset its paused connections.
                    if !self.yields_after_lapses(status) {
                        self.record_release();
                    }
                }
            }
        }
        self.conclude_release(status, inputs.now);
    }

    /// Stops counting the connections of the peer `name` in this node's stick tables, because their clients are about
    /// to be reset and to reconnect here. A peer that is still running sends its counts again.
    pub(super) fn discount_connections(&self, status: &Status, name: &str) {
        if let Some((tables, peer)) = self.table_peer(status, name) {
            tables.discount_connections(peer);
        }
    }

    /// Stops counting the connections of the previous holder once the VIPs have moved, unless it still responds. This
    /// covers the nodes that serve other addresses, and a holder that has exited after releasing the VIPs.
    pub(super) fn watch_previous_holder(&mut self, status: &Status) {
        let holder = self.node.replica().look(|state, _| state.last_holder());
        let previous = std::mem::replace(&mut self.last_holder, holder);
        if let Some(previous) = previous
            && Some(previous) != holder
            && let Some((tables, peer)) = self.table_peer(status, &status.name(previous))
        {
            let tables = tables.clone();
            self.tasks.spawn(async move {
                if timeout(PREVIOUS_HOLDER_TIMEOUT, tables.catch_up_with(peer)).await.is_err() {
                    tables.discount_connections(peer);
                }
            });
        }
    }

    /// Returns the replication of the tables, and the ID that the peer `name` has in it.
    fn table_peer(&self, status: &Status, name: &str) -> Option<(&TableReplicator, NodeId)> {
        let find = |status: &Status| {
            let seat =
                status.seats.iter().find(|seat| seat.member.name == name && seat.node != status.node)?;
            Some(seat.node)
        };
        // The main cluster replicates the tables, and its node IDs differ from those of an additional VIP group.
        let (tables, peer) = match &self.config.parent {
            Some(parent) => {
                let main = parent.node.get().and_then(Weak::upgrade);
                (&parent.replication, main.and_then(|main| find(&main.status())))
            }
            None => (&self.config.replication, find(status)),
        };
        Some((tables, peer?))
    }

    /// Resets the paused connections once they cannot continue, and records the end of the lease once that is final.
    fn conclude_release(&mut self, status: &Status, now: Moment) {
        // A later holder normally ends the pause. Ignore it during a pause recovery, when it may relay the connections.
        let other_term = || match self.pause_recovery {
            Some(_) => None,
            None => Some(self.node.holder().filter(|holder| holder.node != status.node)?.term),
        };
        let is_stopping = self.stopping_since.is_some() || self.ineligible;
        if let Some(reason) = self.holder.end_pause(now, is_stopping, other_term) {
            self.pause_recovery = None;
            self.reset_connections(reason);
        }

        // Do not record the release during a pause recovery. A successor that finds it in the log resets this node's
        // connections at once.
        let is_final = |lease: LeaseTerm| status.role != Role::Leader || status.term != lease.term;
        if self.pause_recovery.is_none() && self.unrecorded_release.is_some_and(is_final) {
            self.record_release();
        }
    }

    pub(super) fn reset_connections(&mut self, reason: &str) {
        let left = self.config.backend.open_connections();
        let mut loss = None;
        if left > 0 {
            let text = format!("closed {left} connections to {}: {reason}.", self.config.vip_label);
            self.config.events.record(Severity::Warning, text.clone());
            loss = Some(Loss { text, is_isolated: false });
        }
        self.config.flags.last_move.conclude(|last| last.losses.extend(loss));
        self.config.backend.close_guard();
        self.abandon_closed_sockets();
    }

    /// Records in the Raft log that this node has released the VIPs. Call this only once the node cannot
    /// reacquire them in the same term, because the log accepts one acquisition per term.
    fn record_release(&mut self) {
        if let Some(lease) = self.unrecorded_release.take() {
            self.propose_in_background(Decision::Released(lease));
        }
    }

    /// Updates the metrics for a renewal that arrived `margin` before the lease would have expired.
    fn count_renewal(&self, margin: Duration) {
        self.config.counts.margin.observe(margin);
        if margin * 2 < Lease::new(self.config.election_timeout).length() {
            self.config.counts.narrow.inc();
        }
    }

    fn on_acquired(&mut self, status: &Status, term: u64) {
        let _election = operation::election(term).entered();
        let lease = LeaseTerm { node: status.node, term };
        self.unrecorded_release = None;
        self.config.counts.acquired.inc();
        self.record_takeover();
        self.config.events.record(Severity::Notice, format!("this node holds {}.", self.config.vip_label));
        self.notify(true, lease.term);

        // A leader that acquires the VIPs without a quorum uses a `term` above its Raft term, to which it may return
        // later. Do not record such a lease. The log accepts one acquisition per term, so it would reject that of the
        // node that is really elected in `term`.
        if status.role != Role::Leader || term <= status.term {
            self.propose_in_background(Decision::Acquired(lease));
        }
    }

    fn on_released(&mut self, lease: LeaseTerm, reason: Reason, cause: Option<Cause>) {
        self.config.counts.released.inc();
        let addresses = &self.config.vip_label;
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
            self.config.events.record(Severity::Notice, text);
            self.propose_in_background(Decision::Yielded(lease));
        }
        self.config.events.record(severity, text);
        self.notify(false, term);
    }

    fn notify(&mut self, acquired: bool, term: u64) {
        if let Some(sender) = &self.config.notify {
            sender.notify(Notice { acquired, term });
            self.ranking.track_notify(acquired.then_some(term));
        }
    }
}
