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

use super::Driver;
use crate::cluster::permit::{self, OtherHolderCheck, Permit};
use crate::cluster::provisional::Provisional;
use crate::control::{CheckReply, ServeAloneError};
use crate::runtime::since;
use crate::state::{Decision, LeaseTerm};
use lb_consensus::raft::{Founding, Rank, SelfReport, Status};
use lb_vip::pair::{Probe, ProbeEvent};
use lb_vip::right::Exception;
use lb_vip::{Lease, Moment, VipStatus};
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

/// The state for holding the VIPs without a quorum.
#[derive(Default)]
pub(super) struct ServeAloneState {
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
    /// Start of the current contact with a leader or, on a leader, with a quorum.
    pub(super) quorum_since: Option<Moment>,
    /// Time of the latest such contact.
    pub(super) contact: Option<Moment>,
    /// Whether the quorum was lost for long enough that another node may have a permit, and no lease has begun since.
    pub(super) follows_outage: bool,
    pub(super) transfer_backoff: super::clearance::TransferBackoff,
    permit: Option<Permit>,
    /// Set while `permit` comes from `bootstrap auto`.
    provisional: Option<Provisional>,
    /// Earliest time at which `bootstrap auto` may grant another permit.
    provisional_retry_at: Moment,
    /// The `cluster serve-alone` commands that wait for the permit to take effect.
    pending_replies: Vec<CheckReply>,
    /// The running check for other machines with a VIP, and the commands that wait for its result.
    check: Option<(OtherHolderCheck, Vec<CheckReply>)>,
}

impl ServeAloneState {
    pub(super) fn is_probing(&self) -> bool {
        self.permit.is_some() || self.check.is_some()
    }
}

fn reply_all(replies: &mut Vec<CheckReply>, result: Result<(), ServeAloneError>) {
    for reply in replies.drain(..) {
        // A requester may have disconnected.
        let _ = reply.send(result);
    }
}

impl Driver {
    /// Returns whether this node may be serving the VIPs without a Raft lease.
    pub(super) fn holds_alone(&self) -> bool {
        self.serve_alone.is_active
    }

    /// Steps the rules for holding the VIPs alone, and returns the exception that they grant, if any.
    ///
    /// `has_lease` is whether a quorum grants this node a lease. `must_yield` is whether this leader has found another
    /// node that holds the VIPs alone.
    pub(super) fn step_alone(
        &mut self,
        status: &Status,
        backend: &VipStatus,
        now: Moment,
        has_lease: bool,
        must_yield: bool,
    ) -> Option<Exception> {
        let holds = self.holds_at(now);

        // Determine whether any node serves under a Raft lease, which ends an outage.
        let is_other = |holder: LeaseTerm| holder.node != status.node && holder.term == status.term;
        let is_leased_elsewhere = self.has_quorum(status) && self.node.holder().is_some_and(is_other);
        let is_leased_anywhere = (has_lease && holds) || is_leased_elsewhere;
        if is_leased_anywhere {
            self.serve_alone.follows_outage = false;
        }

        if self.pair.is_some() || self.serve_alone.is_probing() {
            self.receive_probe_events(status.term, now);
        }
        self.step_holder_check(now, holds);

        // A node without Raft members (`seats`) is still forming or joining its cluster.
        let founding = if status.seats.is_empty() { self.node.founding() } else { Founding::Undecided };
        // If a cluster has formed without this node, this node must give up the VIPs so that the cluster can acquire
        // them.
        let rank = if matches!(founding, Founding::Outside) {
            Rank::Unable
        } else {
            self.rank_ignoring_brief_faults(holds, now)
        };
        self.step_provisional(status, &founding, holds, now);

        let tie_breaker_deadline = self.step_pair(status, now, rank, holds, has_lease || must_yield);
        let quorum_since = self.serve_alone.quorum_since;
        let is_able = rank != Rank::Unable;
        let is_permitted = self.step_permit(
            status,
            &permit::Inputs { now, quorum_since, is_leased: is_leased_anywhere, is_able, holds },
        );

        // The tie-breaker allows serving until a deadline. A permit has no deadline, which `Moment::MAX` represents.
        let next_term = self.serve_alone.next_term.take();
        let deadline = if is_permitted { Some(Moment::MAX) } else { tie_breaker_deadline };
        let mut exception = None;
        if let Some(deadline) = deadline {
            let term = match self.holder.held_term().or(next_term) {
                Some(term) => term,
                None => self.start_term(status),
            };
            self.serve_alone.next_term = (!self.holds_vips()).then_some(term);
            exception = Some(self.renew_exception(term, deadline, now));
        } else if self.serve_alone.is_active && holds && has_lease {
            // The quorum is back, so this node keeps the VIPs under a Raft lease.
            self.serve_alone.is_active = false;
            self.holder.continue_in(status.term);
            self.propose_in_background(Decision::Acquired(LeaseTerm {
                node: status.node,
                term: status.term,
            }));
        } else if !self.holds_vips() && backend.settled {
            // The node counts as serving until the backend has confirmed the release.
            self.serve_alone.is_active = false;
        }
        self.report_alone(has_lease);
        exception
    }

    /// Records the latest contact with a leader or a quorum, and detects outages.
    pub(super) fn track_contact(&mut self, status: &Status, is_leader: bool, now: Moment) {
        let acked = if is_leader { status.quorum_acked } else { None };
        let contact = acked.max(self.node.last_leader_contact()).max(self.node.eligibility().last_query());
        let serve_alone = &mut self.serve_alone;
        let election = self.config.election_timeout;
        let is_older = |contact: Option<Moment>, age: Duration| contact.is_none_or(|at| now > at + age);

        // A long gap in the contact is an outage, after which a leader must query the members (see `clearance`). An
        // ordinary failover is shorter. A follower that had contact at its last step is exempt: it skips steps while
        // idle, so its stored time can be old although heartbeats have kept arriving.
        let was_cut_off = serve_alone.quorum_since.is_none() || is_leader;
        if was_cut_off && is_older(serve_alone.contact, election * (permit::QUIET_TIMEOUTS - 1)) {
            serve_alone.follows_outage = true;
            serve_alone.quorum_since = None;
        }

        serve_alone.contact =
            serve_alone.contact.max(contact.map(|at| at.saturating_duration_since(self.origin)));
        if is_older(serve_alone.contact, election) {
            serve_alone.quorum_since = None;
        } else {
            serve_alone.quorum_since.get_or_insert(now);
        }
    }

    /// Returns this node's rank, except that a holder is not `Unable` because of a brief fault. No other node
    /// could take over sooner.
    fn rank_ignoring_brief_faults(&mut self, holds: bool, now: Moment) -> Rank {
        let rank = self.ranking.rank;
        if rank != Rank::Unable {
            self.serve_alone.unable_since = None;
            return rank;
        }

        let unable_since = *self.serve_alone.unable_since.get_or_insert(now);
        let is_brief = now < unable_since + UNABLE_GRACE;
        if holds && is_brief && !self.ineligible && self.stopping_since.is_none() {
            Rank::Degraded
        } else {
            rank
        }
    }

    /// Returns a term above that of every known holder, and makes Raft continue from there. `notify` programs
    /// order the holders by their terms.
    fn start_term(&mut self, status: &Status) -> u64 {
        // Keep the term before the cluster has formed. Raising it stores a vote, after which this node could no longer
        // create a cluster.
        if status.seats.is_empty() {
            return status.term;
        }
        let term = status.term.max(self.serve_alone.highest_term).saturating_add(1);
        self.serve_alone.highest_term = term;
        let node = Arc::clone(&self.node);
        self.tasks.spawn(async move { node.raise_term(term).await });
        term
    }

    /// Starts or continues holding the VIPs alone in `term`, until `limit` at the latest.
    fn renew_exception(&mut self, term: u64, limit: Moment, now: Moment) -> Exception {
        let lease = Lease::new(self.config.election_timeout);
        self.serve_alone.is_active = true;
        self.holder.continue_in(term);
        if now >= self.serve_alone.renewed_at + RENEWAL_INTERVAL.min(lease.length() / 8) {
            self.serve_alone.renewed_at = now;
        }
        Exception { term, renewed_at: self.serve_alone.renewed_at, limit }
    }

    pub(super) fn send_probe(&mut self, probe: Option<Probe>) {
        if let Some(prober) = self.config.backend.prober()
            && let Some(probe) = probe
        {
            prober.send(Probe { term: self.holder.held_term().unwrap_or_default(), ..probe });
        }
    }

    /// Passes the prober's queued events to every state machine that is waiting for probe results.
    pub(super) fn receive_probe_events(&mut self, own_term: u64, now: Moment) {
        let Some(prober) = self.config.backend.prober() else { return };
        let serve_alone = &mut self.serve_alone;
        while let Some(event) = prober.receive() {
            if let ProbeEvent::Term(term) = event {
                serve_alone.highest_term =
                    serve_alone.highest_term.max(term.min(own_term.saturating_add(MAX_TERM_LEAD)));
            }
            if let Some(pair) = &mut self.pair {
                pair.observe(event, now);
            }
            if let Some(conflict) = &mut self.conflict {
                conflict.observe(event);
            }
            if let Some(permit) = &mut serve_alone.permit {
                permit.observe(event);
            }
            if let Some((check, _)) = &mut serve_alone.check {
                check.observe(event);
            }
        }
    }

    /// Starts checking whether another machine has a VIP.
    pub(super) fn probe_other_holders(&mut self, reply: CheckReply) {
        if self.config.backend.prober().is_none() {
            // The requester may have disconnected.
            let _ = reply.send(Err(ServeAloneError::CannotProbe));
            return;
        }
        let now = since(self.origin);
        // Drain the prober's queue, so that earlier events do not count for this check.
        self.receive_probe_events(self.node.status().term, now);
        let (_, replies) =
            self.serve_alone.check.get_or_insert_with(|| (OtherHolderCheck::new(now), Vec::new()));
        replies.push(reply);
    }

    fn step_holder_check(&mut self, now: Moment, holds: bool) {
        let Some((check, replies)) = &mut self.serve_alone.check else { return };
        if let Some(result) = check.result(now) {
            reply_all(replies, result);
            self.serve_alone.check = None;
        } else {
            let probe = check.probe(now).map(|probe| Probe { holds, ..probe });
            self.send_probe(probe);
        }
    }

    /// Handles `cluster serve-alone on`. The reply follows once this node holds the VIPs or is refused.
    pub(super) fn request_permit(&mut self, is_forced: bool, reply: CheckReply) {
        let status = self.node.status();
        let now = since(self.origin);
        if self.serve_alone.permit.is_none() && !is_forced && self.config.backend.prober().is_none() {
            let reason = if self.has_quorum(&status) {
                ServeAloneError::Quorum
            } else if self.ineligible {
                ServeAloneError::Unable
            } else {
                ServeAloneError::CannotProbe
            };
            // The requester may have disconnected.
            let _ = reply.send(Err(reason));
            return;
        }

        // Drain the prober's queue, so that earlier events do not count for this permit.
        self.receive_probe_events(status.term, now);
        self.serve_alone
            .permit
            .get_or_insert_with(|| Permit::new(now, self.config.election_timeout, is_forced));
        self.serve_alone.provisional = None;
        self.serve_alone.pending_replies.push(reply);
    }

    /// Raises or resolves the problem that this node serves the VIPs before its cluster has formed.
    fn report_provisional(&self, is_provisional: bool) {
        let addresses = &self.config.vip_label;
        let before = self.config.flags.update_standing(|standing| standing.is_provisional = is_provisional);
        let was_provisional = before.is_provisional;
        if is_provisional && !was_provisional {
            let text = format!(
                "serving {addresses} provisionally. The cluster forms, and accepts cluster-wide changes, once all \
                 listed nodes run."
            );
            self.config.events.raise("provisional", addresses, text);
        } else if was_provisional && !is_provisional {
            self.config.events.resolve("provisional", addresses);
        }
    }

    /// Grants or ends the permit of a node whose cluster has never formed. A pair has its tie-breaker instead.
    fn step_provisional(&mut self, status: &Status, founding: &Founding, holds: bool, now: Moment) {
        let is_waiting = matches!(founding, Founding::Waiting(_));
        self.report_provisional(is_waiting && holds);
        let peers = match founding {
            Founding::Waiting(peers) => peers,
            Founding::Outside if self.serve_alone.provisional.is_some() => {
                self.end_permit(ServeAloneError::Quorum);
                return;
            }
            _ => return,
        };

        let own = SelfReport { holds_alone: holds, ..self.own_report() };
        let should_serve = |rules: &mut Provisional| rules.should_serve(now, &self.config.name, own, peers);
        if let Some(rules) = &mut self.serve_alone.provisional {
            if !should_serve(rules) {
                self.end_permit(ServeAloneError::OtherHolder);
                // No probe has failed, so the node may return as soon as it is the best again.
                self.serve_alone.provisional_retry_at = now;
            }
        } else if self.pair.is_none()
            && self.serve_alone.permit.is_none()
            && now >= self.serve_alone.provisional_retry_at
            && should_serve(&mut Provisional::default())
        {
            // Drain the prober's queue, so that earlier events do not count for this permit.
            self.receive_probe_events(status.term, now);
            // Without a prober, force the permit, which skips the check for other holders.
            let cannot_probe = self.config.backend.prober().is_none();
            self.serve_alone.permit = Some(Permit::new(now, self.config.election_timeout, cannot_probe));
            self.serve_alone.provisional = Some(Provisional::default());
        }
    }

    /// Advances the permit, if any, and replies to waiting commands. Returns whether this node may hold the VIPs.
    fn step_permit(&mut self, status: &Status, inputs: &permit::Inputs) -> bool {
        let Some(permit) = &mut self.serve_alone.permit else { return false };
        let is_joining = status.seats.is_empty() && self.node.has_found_cluster.load(Ordering::Relaxed);
        let is_outsider = status.removed || (is_joining && !inputs.holds);
        let is_requested = !self.serve_alone.pending_replies.is_empty();
        let is_refused = is_outsider || (is_requested && !inputs.is_able);
        let result = if is_refused { Err(ServeAloneError::Unable) } else { permit.step(inputs) };
        let probe = permit.probe(inputs);
        if result.is_ok() {
            self.send_probe(probe);
        }

        match result {
            Err(reason) => self.end_permit(reason),
            Ok(true) if inputs.holds && self.serve_alone.provisional.is_none() => {
                self.config.flags.update_standing(|standing| standing.is_serve_alone_on = true);
                reply_all(&mut self.serve_alone.pending_replies, Ok(()));
            }
            Ok(_) => {}
        }
        result == Ok(true)
    }

    pub(super) fn end_permit(&mut self, reason: ServeAloneError) {
        self.serve_alone.permit = None;
        if self.serve_alone.provisional.take().is_some() {
            let delay = PROVISIONAL_RETRY_MILLIS + self.node.status().node.0 % (2 * PROVISIONAL_RETRY_MILLIS);
            self.serve_alone.provisional_retry_at = since(self.origin) + Duration::from_millis(delay);
        }
        reply_all(&mut self.serve_alone.pending_replies, Err(reason));
        let before = self.config.flags.update_standing(|standing| standing.is_serve_alone_on = false);
        if before.is_serve_alone_on {
            let is_expected = matches!(reason, ServeAloneError::Quorum | ServeAloneError::Revoked);
            let text = format!("'cluster serve-alone' has ended for {}: {reason}.", self.config.vip_label);
            self.config.events.record(if is_expected { Severity::Notice } else { Severity::Warning }, text);
        }
    }

    fn report_alone(&self, has_lease: bool) {
        let flags = &self.config.flags;
        let events = &self.config.events;
        let addresses = &self.config.vip_label;

        // Warn about serving without a quorum only after the VIP lease has expired. A shorter loss of
        // contact is not worth a warning.
        let was_alone = flags.standing().holds_alone;
        let is_alone = self.serve_alone.is_active && (was_alone || !has_lease);
        flags.update_standing(|standing| standing.holds_alone = is_alone);

        if is_alone
            && !was_alone
            && !flags.standing().is_provisional
            && self.serve_alone.provisional.is_none()
        {
            let cause = match self.serve_alone.permit {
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
