//! Lets this node hold the VIPs *alone*, which means without a Raft quorum.
//!
//! Normally only the leader serves the VIPs, under a *lease* that a quorum renews by acknowledging its heartbeats.
//! There are three exceptions:
//!
//! - A node of a two-node cluster (a *pair*) has lost its peer, but still reaches the *tie-breaker*, usually the
//!   gateway.
//! - An operator has run `cluster serve-alone on`, which grants a *permit*.
//! - With `bootstrap auto`, the cluster has not formed yet. The best node grants itself a *provisional* permit.
//!
//! Each yields an [`Exception`], which is one of the grounds for the right to serve. The *prober* sends ARP or NDP
//! queries before and during that time, to detect another machine that has the VIPs.

mod conflict;
mod pair;

use super::contact::Contact;
use super::context::{Context, Local};
use crate::cluster::conflict::Conflict;
use crate::cluster::permit::{self, OtherHolderCheck, Permit};
use crate::cluster::provisional::Provisional;
use crate::control::{CheckReply, ServeAloneError};
use crate::runtime::since;
use crate::state::{Decision, LeaseTerm};
use lb_consensus::raft::{Founding, Rank, SelfReport, Status};
use lb_vip::pair::{Pair, Probe, ProbeEvent};
use lb_vip::right::Exception;
use lb_vip::{Holder, Lease, Moment};
use lb_wire::process::Severity;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Maximum interval at which a node that holds the VIPs alone renews its lease.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(40);
/// Time for which a holder keeps the VIPs although its VIP agent is slow or an interface has no carrier.
const UNABLE_GRACE: Duration = Duration::from_secs(1);
/// Maximum amount by which the term in a peer's probe can raise this node's. Probes are not authenticated.
const MAX_TERM_LEAD: u64 = 16;
/// Minimum delay before `bootstrap auto` probes the VIPs again. Each node adds up to twice this time, derived from its
/// ID, because two nodes that probe simultaneously both give up.
const PROVISIONAL_RETRY_MILLIS: u64 = 1000;

/// The node's state at one step.
#[derive(Clone, Copy)]
pub(super) struct Inputs {
    pub(super) now: Moment,
    pub(super) local: Local,
    pub(super) contact: Contact,
    pub(super) rank: Rank,
    /// The report that this node gives its peers.
    pub(super) report: SelfReport,
    /// Whether a quorum grants this node a lease.
    pub(super) has_lease: bool,
    /// Whether any node serves under a Raft lease.
    pub(super) is_leased_anywhere: bool,
    /// Whether this leader has found another node that holds the VIPs alone.
    pub(super) must_yield: bool,
    /// Whether the backend has executed all commands.
    pub(super) is_settled: bool,
}

/// The state for holding the VIPs without a quorum, with all state machines that use the prober.
#[derive(Default)]
pub(super) struct ServeAlone {
    /// Whether this node may be serving the VIPs without a Raft lease.
    is_active: bool,
    /// Time at which the exception was last renewed.
    renewed_at: Moment,
    /// Term in which this node is about to acquire the VIPs alone.
    next_term: Option<u64>,
    /// Highest term in which this or another node is known to have held the VIPs alone.
    highest_term: u64,
    /// Time since which this node's rank has been `Unable`.
    unable_since: Option<Moment>,
    permit: Option<Permit>,
    /// Set while `permit` comes from `bootstrap auto`.
    provisional: Option<Provisional>,
    /// Earliest time at which `bootstrap auto` may grant another permit.
    provisional_retry_at: Moment,
    /// The `cluster serve-alone` commands that wait for the permit to take effect.
    pending_replies: Vec<CheckReply>,
    /// The running check for other machines with a VIP, and the commands that wait for its result.
    check: Option<(OtherHolderCheck, Vec<CheckReply>)>,
    pair: Option<Pair>,
    /// Set while another machine appears to use a VIP.
    conflict: Option<Conflict>,
}

fn reply_all(replies: &mut Vec<CheckReply>, result: Result<(), ServeAloneError>) {
    for reply in replies.drain(..) {
        // A requester may have disconnected.
        let _ = reply.send(result);
    }
}

impl ServeAlone {
    /// Creates the state of a node that holds no VIPs. `pair` is set in a two-node cluster with `pair on`.
    pub(super) fn new(pair: Option<Pair>) -> Self {
        Self { pair, ..Self::default() }
    }

    /// Returns whether this node may be serving the VIPs without a Raft lease.
    pub(super) fn is_active(&self) -> bool {
        self.is_active
    }

    pub(super) fn is_pair(&self) -> bool {
        self.pair.is_some()
    }

    /// Returns whether this node belongs to a pair whose nodes share no LAN.
    pub(super) fn lacks_lan(&self) -> bool {
        self.pair.as_ref().is_some_and(|pair| !pair.readiness.shares_lan())
    }

    /// Returns whether this node is sending probes to find out if it may serve without a quorum. It does so for
    /// `cluster serve-alone`, and in a two-node cluster whose peer has stopped responding.
    pub(super) fn is_probing(&self) -> bool {
        self.permit.is_some() || self.check.is_some() || self.pair.as_ref().is_some_and(Pair::is_probing)
    }

    /// Steps the rules for holding the VIPs alone, and returns the exception that they grant, if any.
    pub(super) fn step(
        &mut self,
        cx: &mut Context,
        holder: &mut Holder,
        status: &Status,
        inputs: &Inputs,
    ) -> Option<Exception> {
        let Inputs { now, local, has_lease, is_leased_anywhere, .. } = *inputs;
        let holds = local.holds_at(now);
        if self.pair.is_some() || self.is_probing() {
            self.receive_probe_events(cx, status.term, now);
        }
        self.step_holder_check(cx, local, now, holds);

        // A node without Raft members (`seats`) is still forming or joining its cluster.
        let founding = if status.seats.is_empty() { cx.node.founding() } else { Founding::Undecided };
        // If a cluster has formed without this node, this node must give up the VIPs so that the cluster can acquire
        // them.
        let rank = if matches!(founding, Founding::Outside) {
            Rank::Unable
        } else {
            self.rank_ignoring_brief_faults(local, inputs.rank, holds, now)
        };
        self.step_provisional(cx, status, &founding, inputs);

        let tie_breaker_deadline = self.step_pair(cx, status, inputs, rank);
        let quorum_since = inputs.contact.quorum_since();
        let is_able = rank != Rank::Unable;
        let is_permitted = self.step_permit(
            cx,
            local,
            status,
            &permit::Inputs { now, quorum_since, is_leased: is_leased_anywhere, is_able, holds },
        );

        // The tie-breaker allows serving until a deadline. A permit has no deadline, which `Moment::MAX` represents.
        let next_term = self.next_term.take();
        let deadline = if is_permitted { Some(Moment::MAX) } else { tie_breaker_deadline };
        let mut exception = None;
        if let Some(deadline) = deadline {
            let term = match local.held_term.or(next_term) {
                Some(term) => term,
                None => self.start_term(cx, status),
            };
            self.next_term = (!local.holds_vips()).then_some(term);
            holder.continue_in(term);
            exception = Some(self.renew_exception(cx, term, deadline, now));
        } else if self.is_active && holds && has_lease {
            // The quorum is back, so this node keeps the VIPs under a Raft lease.
            self.is_active = false;
            holder.continue_in(status.term);
            cx.propose_in_background(Decision::Acquired(LeaseTerm { node: status.node, term: status.term }));
        } else if !local.holds_vips() && inputs.is_settled {
            // The node counts as serving until the backend has confirmed the release.
            self.is_active = false;
        }
        self.report_alone(cx, has_lease);
        exception
    }

    /// Returns this node's rank, except that a holder is not `Unable` because of a brief fault. No other node
    /// could take over sooner.
    fn rank_ignoring_brief_faults(&mut self, local: Local, rank: Rank, holds: bool, now: Moment) -> Rank {
        if rank != Rank::Unable {
            self.unable_since = None;
            return rank;
        }

        let unable_since = *self.unable_since.get_or_insert(now);
        let is_brief = now < unable_since + UNABLE_GRACE;
        if holds && is_brief && !local.lifecycle.is_ineligible() && !local.lifecycle.is_stopping() {
            Rank::Degraded
        } else {
            rank
        }
    }

    /// Returns a term above that of every known holder, and makes Raft continue from there. `notify` programs
    /// order the holders by their terms.
    fn start_term(&mut self, cx: &mut Context, status: &Status) -> u64 {
        // Keep the term before the cluster has formed. Raising it stores a vote, after which this node could no longer
        // create a cluster.
        if status.seats.is_empty() {
            return status.term;
        }
        let term = status.term.max(self.highest_term).saturating_add(1);
        self.highest_term = term;
        let node = Arc::clone(&cx.node);
        cx.tasks.spawn(async move { node.raise_term(term).await });
        term
    }

    /// Starts or continues holding the VIPs alone in `term`, until `limit` at the latest.
    fn renew_exception(&mut self, cx: &Context, term: u64, limit: Moment, now: Moment) -> Exception {
        let lease = Lease::new(cx.config.election_timeout);
        self.is_active = true;
        if now >= self.renewed_at + RENEWAL_INTERVAL.min(lease.length() / 8) {
            self.renewed_at = now;
        }
        Exception { term, renewed_at: self.renewed_at, limit }
    }

    /// Passes the prober's queued events to every state machine that is waiting for probe results.
    fn receive_probe_events(&mut self, cx: &mut Context, own_term: u64, now: Moment) {
        let Some(prober) = cx.config.backend.prober() else { return };
        while let Some(event) = prober.receive() {
            if let ProbeEvent::Term(term) = event {
                self.highest_term = self.highest_term.max(term.min(own_term.saturating_add(MAX_TERM_LEAD)));
            }
            if let Some(pair) = &mut self.pair {
                pair.observe(event, now);
            }
            if let Some(conflict) = &mut self.conflict {
                conflict.observe(event);
            }
            if let Some(permit) = &mut self.permit {
                permit.observe(event);
            }
            if let Some((check, _)) = &mut self.check {
                check.observe(event);
            }
        }
    }

    /// Starts checking whether another machine has a VIP.
    pub(super) fn probe_other_holders(&mut self, cx: &mut Context, reply: CheckReply) {
        if cx.config.backend.prober().is_none() {
            // The requester may have disconnected.
            let _ = reply.send(Err(ServeAloneError::CannotProbe));
            return;
        }
        let now = since(cx.origin);
        let term = cx.node.status().term;
        // Drain the prober's queue, so that earlier events do not count for this check.
        self.receive_probe_events(cx, term, now);
        let (_, replies) = self.check.get_or_insert_with(|| (OtherHolderCheck::new(now), Vec::new()));
        replies.push(reply);
    }

    fn step_holder_check(&mut self, cx: &mut Context, local: Local, now: Moment, holds: bool) {
        let Some((check, replies)) = &mut self.check else { return };
        if let Some(result) = check.result(now) {
            reply_all(replies, result);
            self.check = None;
        } else {
            let probe = check.probe(now).map(|probe| Probe { holds, ..probe });
            cx.send_probe(local, probe);
        }
    }

    /// Handles `cluster serve-alone on`. The reply follows once this node holds the VIPs or is refused.
    pub(super) fn request_permit(
        &mut self,
        cx: &mut Context,
        local: Local,
        is_forced: bool,
        reply: CheckReply,
    ) {
        let status = cx.node.status();
        let now = since(cx.origin);
        if self.permit.is_none() && !is_forced && cx.config.backend.prober().is_none() {
            let reason = if cx.has_quorum(&status) {
                ServeAloneError::Quorum
            } else if local.lifecycle.is_ineligible() {
                ServeAloneError::Unable
            } else {
                ServeAloneError::CannotProbe
            };
            // The requester may have disconnected.
            let _ = reply.send(Err(reason));
            return;
        }

        // Drain the prober's queue, so that earlier events do not count for this permit.
        self.receive_probe_events(cx, status.term, now);
        self.permit.get_or_insert_with(|| Permit::new(now, cx.config.election_timeout, is_forced));
        self.provisional = None;
        self.pending_replies.push(reply);
    }

    /// Grants or ends the permit of a node whose cluster has never formed. A pair has its tie-breaker instead.
    fn step_provisional(&mut self, cx: &mut Context, status: &Status, founding: &Founding, inputs: &Inputs) {
        let now = inputs.now;
        let holds = inputs.local.holds_at(now);
        let is_waiting = matches!(founding, Founding::Waiting(_));
        report_provisional(cx, is_waiting && holds);
        let peers = match founding {
            Founding::Waiting(peers) => peers,
            Founding::Outside if self.provisional.is_some() => {
                self.end_permit(cx, ServeAloneError::Quorum);
                return;
            }
            _ => return,
        };

        let own = SelfReport { holds_alone: holds, ..inputs.report };
        let should_serve = |rules: &mut Provisional| rules.should_serve(now, &cx.config.name, own, peers);
        if let Some(rules) = &mut self.provisional {
            if !should_serve(rules) {
                self.end_permit(cx, ServeAloneError::OtherHolder);
                // No probe has failed, so the node may return as soon as it is the best again.
                self.provisional_retry_at = now;
            }
        } else if self.pair.is_none()
            && self.permit.is_none()
            && now >= self.provisional_retry_at
            && should_serve(&mut Provisional::default())
        {
            // Drain the prober's queue, so that earlier events do not count for this permit.
            self.receive_probe_events(cx, status.term, now);
            // Without a prober, force the permit, which skips the check for other holders.
            let cannot_probe = cx.config.backend.prober().is_none();
            self.permit = Some(Permit::new(now, cx.config.election_timeout, cannot_probe));
            self.provisional = Some(Provisional::default());
        }
    }

    /// Advances the permit, if any, and replies to waiting commands. Returns whether this node may hold the VIPs.
    fn step_permit(
        &mut self,
        cx: &mut Context,
        local: Local,
        status: &Status,
        inputs: &permit::Inputs,
    ) -> bool {
        let Some(permit) = &mut self.permit else { return false };
        let is_joining = status.seats.is_empty() && cx.node.has_found_cluster.load(Ordering::Relaxed);
        let is_outsider = status.removed || (is_joining && !inputs.holds);
        let is_requested = !self.pending_replies.is_empty();
        let is_refused = is_outsider || (is_requested && !inputs.is_able);
        let result = if is_refused { Err(ServeAloneError::Unable) } else { permit.step(inputs) };
        let probe = permit.probe(inputs);
        if result.is_ok() {
            cx.send_probe(local, probe);
        }

        match result {
            Err(reason) => self.end_permit(cx, reason),
            Ok(true) if inputs.holds && self.provisional.is_none() => {
                cx.config.flags.update_standing(|standing| standing.is_serve_alone_on = true);
                reply_all(&mut self.pending_replies, Ok(()));
            }
            Ok(_) => {}
        }
        result == Ok(true)
    }

    pub(super) fn end_permit(&mut self, cx: &Context, reason: ServeAloneError) {
        self.permit = None;
        if self.provisional.take().is_some() {
            let delay = PROVISIONAL_RETRY_MILLIS + cx.node.status().node.0 % (2 * PROVISIONAL_RETRY_MILLIS);
            self.provisional_retry_at = since(cx.origin) + Duration::from_millis(delay);
        }
        reply_all(&mut self.pending_replies, Err(reason));
        let before = cx.config.flags.update_standing(|standing| standing.is_serve_alone_on = false);
        if before.is_serve_alone_on {
            let is_expected = matches!(reason, ServeAloneError::Quorum | ServeAloneError::Revoked);
            let text = format!("'cluster serve-alone' has ended for {}: {reason}.", cx.config.vip_label);
            cx.config.events.record(if is_expected { Severity::Notice } else { Severity::Warning }, text);
        }
    }

    fn report_alone(&self, cx: &Context, has_lease: bool) {
        let flags = &cx.config.flags;
        let events = &cx.config.events;
        let addresses = &cx.config.vip_label;

        // Warn about serving without a quorum only after the VIP lease has expired. A shorter loss of
        // contact is not worth a warning.
        let was_alone = flags.standing().holds_alone;
        let is_alone = self.is_active && (was_alone || !has_lease);
        flags.update_standing(|standing| standing.holds_alone = is_alone);

        if is_alone && !was_alone && !flags.standing().is_provisional && self.provisional.is_none() {
            let cause = match self.permit {
                Some(_) => "the quorum is lost, but an operator has run 'cluster serve-alone on'",
                None => "the other node does not respond, but the tie-breaker does",
            };
            let text = format!("{cause}: serving {addresses} alone.");
            events.record(Severity::Warning, text);
        } else if was_alone && !is_alone {
            events.record(Severity::Notice, format!("no longer serving {addresses} alone."));
        }
    }
}

/// Raises or resolves the problem that this node serves the VIPs before its cluster has formed.
fn report_provisional(cx: &Context, is_provisional: bool) {
    let addresses = &cx.config.vip_label;
    let before = cx.config.flags.update_standing(|standing| standing.is_provisional = is_provisional);
    let was_provisional = before.is_provisional;
    if is_provisional && !was_provisional {
        let text = format!(
            "serving {addresses} provisionally. The cluster forms, and accepts cluster-wide changes, once all \
                 listed nodes run."
        );
        cx.config.events.raise("provisional", addresses, text);
    } else if was_provisional && !is_provisional {
        cx.config.events.resolve("provisional", addresses);
    }
}
