//! Tracks the operator's scripts that direct clients to the holder of the VIPs.
//!
//! In a cloud, ARP does not move an address, so the new holder runs the `notify` command, which calls the provider's
//! API. keepalived's *state scripts*, such as `notify-master`, can do the same. Separate *runners* execute both kinds.
//! This module sends them the node's state, and reports their failures.
//!
//! The last call to the API wins. A *stray call* is one by another node that may take effect after this node's own, and
//! so *displace* the address. For example, both nodes of a partitioned pair may have served *alone*, without a quorum.
//! The holder then repeats its call.

use super::Ranking;
use crate::cluster::driver::context::{Context, Local};
use crate::runtime::{now, since};
use crate::state::LeaseTerm;
use lb_consensus::raft::{Rank, Status};
use lb_vip::Moment;
use lb_vip::notify::{Notice, Observation, Progress, RunnerEvent};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Interval and timeout of the queries with which a standby waits for the holder's `notify` call to succeed.
const QUERY_INTERVAL: Duration = Duration::from_millis(400);
/// Minimum time that this node must have served alone for its peer to have possibly taken the address too.
const MIN_SEPARATION: Duration = Duration::from_millis(400);
const DISPLACED_PROBLEM: &str = "address-displaced";
const UNVERIFIED_PROBLEM: &str = "address-unverified";
const NOTIFY_PROBLEM: &str = "notify-failed";
const MASTER_PROBLEM: &str = "notify-master-failed";

/// The state that was last passed to the scripts, and their results.
#[derive(Default)]
pub(super) struct ScriptState {
    /// Term in which this node last held the VIPs.
    term: Option<u64>,
    /// Time since which this node has held the VIPs without a quorum.
    alone_since: Option<Moment>,
    /// Whether the runner of the `notify` command has been informed that the peer may run it too.
    is_contested: bool,
    /// Whether the failures of the `notify` command are listed as a problem.
    is_failing: bool,
    /// Whether `notify-master` moves the address.
    uses_notify_master: bool,
    /// Term in which that script has succeeded.
    master_success_term: Option<u64>,
}

impl ScriptState {
    /// Returns whether clients reach a node that holds the VIPs in `term`, as far as `notify-master` shows.
    pub(super) fn has_moved(&self, term: Option<u64>) -> bool {
        !self.uses_notify_master || self.master_success_term == term
    }
}

/// The `notify` call of another node that holds the VIPs.
pub(super) struct PeerCall {
    lease: LeaseTerm,
    has_succeeded: Arc<AtomicBool>,
    next_query: Instant,
}

impl Ranking {
    /// Records the progress of this node's `notify` command, and confirms the lease before each repetition.
    pub(super) fn poll_notify(&mut self, cx: &Context, local: Local) {
        let Some(sender) = &cx.config.notify else { return };
        let holds = local.held_until.is_some_and(|until| since(cx.origin) < until);
        let events = &cx.config.events;
        let addresses = &cx.config.vip_label;
        while let Some(event) = sender.event() {
            match event {
                RunnerEvent::Progress(term, progress) => self.record_notify(term, progress),
                RunnerEvent::Due(term) => self.notify_due = Some(term),
                RunnerEvent::Displaced(true) => {
                    let text = format!(
                        "'notify-verify' fails for {addresses}, but this node leaves the address to its silent \
                         peer, which may have taken it. If the peer is down, run 'lb cluster serve-alone on force'."
                    );
                    events.raise(DISPLACED_PROBLEM, addresses, text);
                }
                RunnerEvent::Displaced(false) => {
                    events.resolve(DISPLACED_PROBLEM, addresses);
                }
                RunnerEvent::Unverified(true) => {
                    let text = format!(
                        "'notify' or 'notify-verify' cannot check {addresses}. This node keeps serving, but a \
                         failover may be unable to move the address."
                    );
                    events.raise(UNVERIFIED_PROBLEM, addresses, text);
                }
                RunnerEvent::Unverified(false) => {
                    events.resolve(UNVERIFIED_PROBLEM, addresses);
                }
            }
        }

        let is_failing = self.notify_penalty.is_some_and(|(until, _)| now() < until);
        let was_failing = std::mem::replace(&mut self.scripts.is_failing, is_failing);
        if is_failing && !was_failing {
            let text =
                "'notify' or 'notify-verify' keeps failing, so this node may be unable to attract clients.";
            events.raise(NOTIFY_PROBLEM, addresses, text.to_owned());
        } else if was_failing && !is_failing {
            events.resolve(NOTIFY_PROBLEM, addresses);
        }

        // A peer may serve alone at the same time, unless an operator has chosen this node with `cluster serve-alone`.
        let is_contested = local.holds_alone && !cx.config.flags.standing().is_serve_alone_on;
        if self.scripts.is_contested != is_contested {
            self.scripts.is_contested = is_contested;
            sender.report_alone(is_contested);
        }

        // The runner repeats the command only after another notice, so that a node without a lease never moves the
        // address.
        if !holds {
            return;
        }
        if let Some(term) = self.notify_due.take()
            && self.notify.is_some_and(|(own, _)| own == term)
        {
            sender.notify(Notice { acquired: true, term });
        }
    }

    /// Reports to the runner if another holder's lease ends before its `notify` call is known to have
    /// succeeded. That call may still take effect, after this node's own.
    pub(super) fn watch_peer_call(&mut self, cx: &mut Context, local: Local, status: &Status) {
        let Some(sender) = &cx.config.notify else { return };
        let is_current = |lease: &LeaseTerm| lease.node != status.node && status.leader == Some(lease.node);
        let lease = cx.node.holder().filter(|lease| is_current(lease) && !local.holds_vips());
        let ended = self.peer_call.take_if(|call| Some(call.lease) != lease);
        if ended.is_some_and(|call| !call.has_succeeded.load(Ordering::Relaxed)) {
            sender.report_stray_call();
        }

        // Poll the holder until its call has succeeded, but only while its heartbeats arrive. In a two-node cluster, a
        // query counts as contact between the nodes, and would interfere with failure detection.
        let is_responsive =
            cx.node.last_leader_contact().is_some_and(|at| since(at) < cx.config.heartbeat * 2);
        let Some(lease) = lease else { return };
        let new = || PeerCall { lease, has_succeeded: Arc::default(), next_query: now() };
        let call = self.peer_call.get_or_insert_with(new);
        if !call.has_succeeded.load(Ordering::Relaxed)
            && is_responsive
            && now() >= call.next_query
            && let Some(seat) = status.seats.iter().find(|seat| seat.node == lease.node)
        {
            call.next_query = now() + QUERY_INTERVAL;
            let mut line = cx.node.line(seat.node, seat.member.clone());
            let has_succeeded = Arc::clone(&call.has_succeeded);
            cx.tasks.spawn(async move {
                if line.query_eligibility(QUERY_INTERVAL).await.is_some_and(|report| report.serving) {
                    has_succeeded.store(true, Ordering::Relaxed);
                }
            });
        }
    }

    /// Repeats the `notify` call if this node still holds the VIPs after a time in which another node may have
    /// held them too. Returns whether `notify-master` must be repeated as well.
    fn repeat_notify_if_displaced(&mut self, cx: &mut Context, local: Local, lacks_lan: bool) -> bool {
        let is_alone = local.holds_alone;
        let now = since(cx.origin);
        let scripts = &mut self.scripts;
        let Some(term) = local.held_term else {
            scripts.alone_since = None;
            return false;
        };

        // There are two signs that another node may have held the VIPs. A takeover normally raises the term. It does
        // not if that node has lost its Raft state, so the end of a long separation counts as well.
        let is_new_term = scripts.term.is_some_and(|before| before != term);
        scripts.term = Some(term);
        let has_rejoined =
            !is_alone && scripts.alone_since.is_some_and(|begun| now >= begun + MIN_SEPARATION);
        if is_alone {
            scripts.alone_since.get_or_insert(now);
        } else {
            scripts.alone_since = None;
        }

        // On a shared LAN, this node's ARP announcements recover a VIP by themselves. A script is needed only without
        // such a LAN, or for an external address, which is not on any interface.
        let is_external = cx.config.backend.policy().is_some_and(|policy| policy.is_external);
        let may_be_displaced = is_new_term && lacks_lan || is_external && (is_new_term || has_rejoined);

        if let Some(sender) = &cx.config.notify {
            let is_notified_term_stale = self.notify.is_some_and(|(notified, _)| notified != term);
            if is_notified_term_stale {
                // Notify again with the current term, because the script may reject a term below that of the other
                // node's call.
                sender.notify(Notice { acquired: true, term });
                self.track_notify(Some(term));
            }
            if may_be_displaced && (is_notified_term_stale || has_rejoined) {
                sender.report_stray_call();
            }
        }
        may_be_displaced
    }

    /// Tracks the result of `notify-master` where no other command can move the address.
    fn watch_master_script(&mut self, cx: &mut Context, local: Local) {
        if cx.config.notify.is_some() {
            return;
        }
        let Some(progress) = cx.config.backend.policy().and_then(|policy| policy.move_progress()) else {
            return;
        };
        let term = local.held_term;
        self.scripts.uses_notify_master = true;
        self.scripts.master_success_term = if progress == Progress::Succeeded { term } else { None };

        let events = &cx.config.events;
        let addresses = &cx.config.vip_label;
        if term.is_some() && progress == Progress::Failing {
            let text = format!(
                "'notify-master' has failed, so clients may not reach {addresses} on this node; correct it and \
                 run 'cluster step-down', or use 'notify', which is retried."
            );
            events.raise(MASTER_PROBLEM, addresses, text);
        } else {
            events.resolve(MASTER_PROBLEM, addresses);
        }
    }

    /// Passes this node's state to the runner of the state scripts, such as `notify-master`.
    pub(super) fn update_state_scripts(
        &mut self,
        cx: &mut Context,
        local: Local,
        status: &Status,
        lacks_lan: bool,
    ) {
        let observation = Observation {
            may_be_displaced: self.repeat_notify_if_displaced(cx, local, lacks_lan),
            holds: local.holds_vips() && !local.lifecycle.is_stopping(),
            is_faulty: !matches!(self.rank, Rank::Healthy | Rank::Maintenance),
            is_replaced: status.leader.is_some_and(|leader| leader != status.node),
            is_stopping: local.lifecycle.is_ending(),
        };
        if let Some(states) = cx.config.backend.policy().and_then(|policy| policy.states.as_mut()) {
            states.observe(observation, since(cx.origin));
        }
        self.watch_master_script(cx, local);
    }
}
