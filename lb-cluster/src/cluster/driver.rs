//! Event loop of the cluster thread: polls Raft, steps the VIP state machines and applies their
//! actions.
//!
//! Each job of the driver is a type that owns its state. `Driver` calls them in order, and lends each the `Context` and
//! the other jobs that it needs. Only `commands`, `right` and `holder` extend `Driver` itself.
//!
//! The submodules share these terms:
//!
//! - The *holder* is the node that serves the VIPs. It is normally the Raft leader.
//! - Its *lease* is the time for which a quorum's last acknowledgement allows it to serve.
//! - The *guard* is the nftables filter that blocks VIP traffic when the lease ends.
//! - After a planned *handover*, the old holder *drains* its connections, and the new one *relays* their packets to it.
//! - A *claim* is another host's ARP or NDP frame for a VIP.
//! - A node serves *alone* if it holds the VIPs without a quorum, as the survivor of a two-node cluster (a *pair*) may.
//! - The *backend* configures the VIPs in the kernel, through a privileged agent.

mod alone;
mod announcements;
mod catch_up;
mod clearance;
mod commands;
mod config;
mod contact;
mod context;
mod grace;
mod handover;
mod holder;
mod lifecycle;
mod outdated;
mod pause_recovery;
mod previous_holder;
mod ranking;
mod registration;
mod relay;
mod reporting;
mod right;
mod sessions;
mod succession;
mod ticks;

pub use config::DriverConfig;
pub(super) use config::Parent;

use super::expiry::Expiry;
use super::members;
use crate::control::{DriverCommand, View};
use crate::replication::sessions::RerouteRequest;
use crate::runtime::{self, Tasks, now, since};
use crate::state::LeaseTerm;
use crate::{health, replication};
use alone::ServeAlone;
use announcements::Announcements;
use catch_up::{TakeoverWait, catch_up_for_anycast};
use clearance::{OtherHolders, only_peer};
use contact::Contact;
use context::{Context, Local};
use grace::Grace;
use handover::{Conditions, OutgoingHandover};
use lb_consensus::raft::{Node, Role, Status};
use lb_vip::pair::Pair;
use lb_vip::{Holder, VipStatus};
use lb_wire::process::Severity;
use lifecycle::Lifecycle;
use pause_recovery::PauseRecovery;
use previous_holder::PreviousHolder;
use ranking::Ranking;
use relay::Relays;
use reporting::Reporter;
use sessions::{Moves, Sessions};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use succession::Succession;
use ticks::{ACTIVE_TICK, Activity, Ticks};
use tokio::sync::mpsc;

/// Maximum time a stopping node waits for a successor to take over.
const STEP_DOWN_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval between checks of the node certificate's expiry.
const CERT_CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// Minimum interval between repetitions of a warning.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Connects a Raft node to the VIP state machines and the VIP backend.
pub(super) struct Driver {
    cx: Context,
    lifecycle: Lifecycle,
    ticks: Ticks,
    succession: Succession,
    reporter: Reporter,

    // The grounds for the right to serve.
    ranking: Ranking,
    contact: Contact,
    other_holders: OtherHolders,
    serve_alone: ServeAlone,
    takeover_wait: TakeoverWait,

    /// The state machine that acquires, renews and releases the VIPs.
    holder: Holder,
    /// VIP lease that this node has lost without recording the loss in the Raft log yet.
    unrecorded_release: Option<LeaseTerm>,
    announcements: Announcements,

    // The connections of this node and of previous holders, when the VIPs move.
    handover: OutgoingHandover,
    pause_recovery: PauseRecovery,
    relays: Relays,
    grace: Grace,
    previous_holder: PreviousHolder,
    sessions: Sessions,
}

/// Starts the background tasks that replicate runtime API commands, server health, secrets, configuration
/// files and stick tables.
fn spawn_services(node: &Arc<Node>, config: &mut DriverConfig) -> Tasks {
    let mut tasks = Tasks::new();
    let node = || Arc::clone(node);
    if let Some(requests) = config.requests.take() {
        tasks.spawn(replication::commands::serve(node(), requests));
    }
    let readmitting_node = node();
    tasks.spawn(async move { readmitting_node.readmit_nodes().await });
    let view = || config.view_tx.subscribe();
    tasks.spawn(health::run(node(), config.health.clone(), Arc::clone(&config.counts), view()));
    if let Some(parent) = &config.parent {
        tasks.spawn(members::reconcile(node(), Arc::clone(&parent.node)));
    }
    let replication = config.replication.clone();
    let upgrading_node = node();
    tasks.spawn(async move {
        if let Some(older_nodes) = replication.older_nodes() {
            older_nodes.run(&upgrading_node, || replication.active_plan()).await;
        }
        std::future::pending().await
    });
    if let Some(files) = &config.files {
        tasks.spawn(lb_push::run(node(), files.clone(), view()));
    }
    if config.replication.is_enabled() {
        tasks.spawn(replication::tables::run(node(), config.replication.clone(), view()));
    }
    tasks
}

impl Driver {
    pub(super) fn new(node: Arc<Node>, mut config: DriverConfig) -> Self {
        let origin = now();
        let is_pair = config.flags.standing().tie_breaker.is_some();
        let pause_grace = config.backend.policy().map_or(Duration::ZERO, |policy| policy.pause_grace);
        config.flags.pause_grace.get_or_init(|| pause_grace);
        let commands = config.commands();
        let tasks = spawn_services(&node, &mut config);
        let replica = config.parent.as_ref().map_or_else(|| node.replica(), |main| Arc::clone(&main.replica));
        let pair =
            is_pair.then(|| Pair::new(origin, config.is_senior, config.heartbeat, config.election_timeout));
        Self {
            lifecycle: Lifecycle::new(config.witness),
            ticks: Ticks::new(origin),
            succession: Succession::default(),
            reporter: Reporter::default(),
            ranking: Ranking::new(replica),
            contact: Contact::default(),
            other_holders: OtherHolders::default(),
            serve_alone: ServeAlone::new(pair),
            takeover_wait: TakeoverWait::default(),
            holder: Holder::new(config.succession),
            unrecorded_release: None,
            announcements: Announcements::default(),
            handover: OutgoingHandover::default(),
            pause_recovery: PauseRecovery::default(),
            relays: Relays::default(),
            grace: Grace::new(pause_grace),
            previous_holder: PreviousHolder::default(),
            sessions: Sessions::start(&node, &mut config),
            cx: Context { node, config, origin, commands, tasks },
        }
    }

    pub(super) async fn run(mut self, mut commands: mpsc::Receiver<DriverCommand>) {
        let mut changes = self.cx.node.changes();
        let mut tick = runtime::interval(ACTIVE_TICK);
        let mut cert_check = runtime::interval(CERT_CHECK_INTERVAL);
        let mut expiry = Expiry::default();
        let flags = Arc::clone(&self.cx.config.flags);
        let mut vips = flags.reloaded_vips.subscribe();
        // A reload may have come while the node was starting.
        if !vips.borrow().is_empty() {
            vips.mark_changed();
        }

        if self.cx.config.inherits_drain {
            // This drain awaits no takeover, so the term of the released lease does not matter.
            self.handover.start_drain_after_pause(&mut self.cx, 0, self.grace.length());
        }

        let mut status = self.cx.node.status();
        loop {
            let mut has_changed = false;
            let mut is_tick = false;
            // The branches are polled in order. Rare events come first, so that frequent ones cannot starve
            // them.
            tokio::select! {
                biased;
                () = flags.retire.notified(), if !self.lifecycle.is_stopping() => self.execute(DriverCommand::Retire),
                () = flags.step_down.notified(), if !self.lifecycle.is_stopping() => {
                    self.execute(DriverCommand::StepDown);
                }
                command = commands.recv(), if !self.lifecycle.is_stopping() => {
                    self.execute(command.unwrap_or(DriverCommand::Stop));
                }
                () = flags.catch_up_requested.notified() => catch_up_for_anycast(&mut self.cx, &status),
                Ok(()) = vips.changed() => self.cx.config.backend.set_vips(&vips.borrow()),
                () = cert_check.tick(), if self.cx.config.parent.is_none() => {
                    if let Some(text) = expiry.check(self.cx.config.identity.days_left()) {
                        self.cx.config.events.record(Severity::Warning, text);
                    }
                }
                () = tick.tick() => is_tick = true,
                Some(_) = self.cx.tasks.join_next() => {}
                Some(request) = self.sessions.next_request() => self.reroute(request),
                () = self.cx.node.relay_inbox().received() => {}
                () = self.cx.node.eligibility().queried() => self.ticks.on_health_query(&mut self.cx),
                () = self.cx.node.eligibility().updated() => {}
                true = changes.next() => has_changed = true,
            }

            let is_new_status = self.cx.node.refresh_status(&mut status, has_changed);
            let leader_contact = self.ticks.drive_raft_timer(&mut self.cx, &status);
            let activity = self.activity(&status);
            let can_wait = (is_tick || has_changed)
                && !is_new_status
                && self.ticks.expects_renewal(&self.cx, activity, &status);
            if can_wait || (is_tick && self.ticks.try_skip_step(&self.cx, activity, leader_contact)) {
                self.ticks.schedule_tick(&self.cx, activity, &mut tick, leader_contact, false);
                continue;
            }
            let is_election_near = self.succession.campaign_if_due(&mut self.cx, &self.ranking, &status);
            self.step(&status);
            if self.may_exit(&status) {
                break;
            }
            let activity = self.activity(&status);
            self.ticks.schedule_tick(&self.cx, activity, &mut tick, leader_contact, is_election_near);
        }

        self.cx.config.replication.flush().await;
        self.cx.tasks.shutdown().await;
        if let Some(node) = Arc::into_inner(self.cx.node) {
            node.stop().await;
        }
    }

    /// Returns whether a node that is shutting down may exit.
    ///
    /// A former leader first waits for its successor to be elected, for at most `STEP_DOWN_TIMEOUT`. It
    /// must still announce the leadership transfer and cast its vote. In a two-node cluster, the successor
    /// also needs its acknowledgement to obtain a VIP lease.
    fn may_exit(&self, status: &Status) -> bool {
        let Some(begun) = self.lifecycle.stopping_since() else { return false };
        let is_replaced = match only_peer(status) {
            Some(peer) => self.cx.node.holder().is_some_and(|holder| holder.node == peer),
            None => status.leader.is_some_and(|leader| leader != status.node),
        };
        let is_over = status.role != Role::Leader && (!self.succession.has_started_transfer() || is_replaced);
        is_over || since(begun) > STEP_DOWN_TIMEOUT
    }

    fn holds_vips(&self) -> bool {
        self.holder.held_until().is_some()
    }

    fn local(&self) -> Local {
        Local {
            held_since: self.holder.held_since(),
            held_until: self.holder.held_until(),
            held_term: self.holder.held_term(),
            holds_alone: self.serve_alone.is_active(),
            lifecycle: self.lifecycle,
        }
    }

    fn activity(&self, status: &Status) -> Activity {
        let backend = &self.cx.config.backend;
        let is_leader = status.role == Role::Leader;
        let is_probing = self.serve_alone.is_probing();
        // A retiring node has finished releasing the VIPs once it is ineligible.
        let is_releasing = self.lifecycle.is_stopping()
            || (self.lifecycle.retiring_since().is_some() && !self.lifecycle.is_ineligible());
        let is_handover_requested = self.lifecycle.is_ending() || self.handover.is_stepping_down();

        let is_handover_idle = self.handover.is_idle()
            && self.relays.pending_predecessor().is_none()
            && !self.pause_recovery.is_running()
            && !self.sessions.is_waiting()
            && !backend.has_relay_backlog();
        let is_passive = !is_releasing
            && !backend.has_relay_backlog()
            && !backend.is_starting_relay()
            && !is_leader
            && !self.holds_vips()
            && !is_probing;
        let is_stable_holder =
            is_leader && self.holds_vips() && !is_handover_requested && !is_probing && is_handover_idle;
        Activity { is_passive, is_stable_holder, is_handover_idle }
    }

    /// Runs all VIP state machines once, and publishes the result.
    fn step(&mut self, status: &Status) {
        let local = self.local();
        // Set up packet relaying before this node can acquire the VIPs, because some incoming packets will
        // belong to connections that the previous holder still serves.
        self.relays.update(&mut self.cx, local, &mut self.grace, &mut self.sessions, status);
        self.previous_holder.watch(&mut self.cx, status);
        let backend = self.cx.config.backend.status();
        self.reporter.count_late_renewals(&self.cx, backend.fenced);
        if !self.cx.config.backend.is_starting_relay() {
            self.cx.node.relay_inbox().confirm_relays();
        }
        let stir = self.announcements.observe(&self.cx, local, status, &backend);

        self.advance_pause_recovery(status);
        if backend.settled && !self.cx.config.backend.has_relay_backlog() {
            self.update_sessions(status);
        }
        self.update_ranking(status, &backend);
        // After a leadership transfer, the new leader takes the VIPs without waiting for this node's lease
        // to expire. So transfer only once the backend confirms that VIP traffic is blocked.
        if backend.settled {
            self.succession.transfer_if_due(&mut self.cx, &self.ranking, status, leader_term(status));
        }
        self.advance_handover(status);
        self.advance_retirement();

        let grounds = self.collect_grounds(status, &backend, stir.is_claimed);
        let inputs = self.holder_inputs(status, &grounds, &backend, stir);
        self.step_holder(status, &inputs);

        let local = self.local();
        self.grace.advance(&mut self.cx, local, &self.relays, self.pause_recovery.is_running());
        self.publish_obstacle(status, inputs.right);
        self.publish(status);
    }

    fn reroute(&mut self, request: RerouteRequest) {
        let local = self.local();
        self.sessions.reroute(
            &mut self.cx,
            local,
            &mut self.handover,
            &mut self.relays,
            &self.grace,
            request,
        );
    }

    fn update_sessions(&mut self, status: &Status) {
        let local = self.local();
        let moves = Moves {
            is_draining: self.handover.is_draining(),
            recovery_successor: self.pause_recovery.successor(),
            relays: &self.relays,
            grace: &self.grace,
        };
        self.sessions.update(&self.cx, local, status, moves);
    }

    fn update_ranking(&mut self, status: &Status, backend: &VipStatus) {
        let local = self.local();
        let was_in_maintenance = self.ranking.is_in_maintenance();
        self.ranking.update(&mut self.cx, local, status, backend, self.serve_alone.lacks_lan());
        if self.ranking.is_in_maintenance() != was_in_maintenance {
            self.handover.reset_backoff();
        }
    }

    fn advance_handover(&mut self, status: &Status) {
        let local = self.local();
        let conditions = Conditions {
            is_leading: leader_term(status).is_some() && !self.succession.is_transferring(status),
            awaits_predecessor: self.relays.pending_predecessor().is_some()
                || self.sessions.is_receiving(&self.cx, &self.relays),
            awaits_return: self.grace.awaited_predecessor().is_some(),
        };
        self.handover.advance(&mut self.cx, local, &mut self.ranking, &mut self.sessions, status, conditions);
    }

    /// Publishes this node's current state (Raft status, quorum, VIP holder) to the other nodes and to
    /// local status readers.
    fn publish(&mut self, status: &Status) {
        self.ranking.publish(&self.cx, self.local(), self.handover.is_stepping_down());
        let can_drain =
            (self.holds_vips() || self.handover.is_draining()) && self.cx.config.backend.can_drain();
        self.cx.config.flags.keeps_connections.store(can_drain, Ordering::Relaxed);
        let serves_after_handover =
            self.cx.config.serves_after_handover && (self.holds_vips() || self.handover.is_accepting());
        self.cx.config.flags.serves_after_handover.store(serves_after_handover, Ordering::Relaxed);

        let quorum = self.cx.has_quorum(status);
        self.reporter.report(&self.cx, status, quorum, self.serve_alone.is_pair());
        // Determine locally whether this node holds the VIPs. The Raft log is not reliable for that: it
        // omits acquisitions made without a quorum, and releases that are only temporary.
        let own = self.holder.held_term().map(|term| LeaseTerm { node: status.node, term });
        let holder = own.or_else(|| self.cx.node.holder().filter(|holder| holder.node != status.node));
        let until = self.holder.held_until().map(|until| self.cx.origin + until);

        let leader_heard = self.cx.node.last_leader_contact();
        let counted = self.cx.node.counters().read();
        self.cx.config.view_tx.send_modify(|view| {
            // Reuse the previously published Raft status if it is unchanged, to avoid cloning its member
            // list.
            let status = match view.take() {
                Some(previous) if previous.status == *status => previous.status,
                _ => status.clone(),
            };
            *view = Some(View { status, holder, until, quorum, leader_heard, counted });
        });
    }
}

/// Returns the current term if this node is the leader. It counts only once it has committed an entry in that term.
fn leader_term(status: &Status) -> Option<u64> {
    (status.role == Role::Leader && status.settled).then_some(status.term)
}

/// Returns whether a recurring warning may be logged again, and records the time if so.
fn is_warning_due(last: &mut Option<Instant>) -> bool {
    let is_due = last.is_none_or(|at| since(at) > WARNING_INTERVAL);
    if is_due {
        *last = Some(now());
    }
    is_due
}
