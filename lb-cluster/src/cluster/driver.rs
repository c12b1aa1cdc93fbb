//! Event loop of the cluster thread: polls Raft, steps the VIP state machines and applies their
//! actions.
//!
//! The submodules extend `Driver`, and share these terms:
//!
//! - The *holder* is the node that serves the VIPs. It is normally the Raft leader.
//! - Its *lease* is the time for which a quorum's last acknowledgement allows it to serve.
//! - The *guard* is the nftables filter that blocks VIP traffic when the lease ends.
//! - After a planned *handover*, the old holder *drains* its connections, and the new one *relays* their packets to it.
//! - A *claim* is another host's ARP or NDP frame for a VIP.
//! - A node serves *alone* if it holds the VIPs without a quorum, as the survivor of a two-node cluster (a *pair*) may.
//! - The *backend* configures the VIPs in the kernel, through a privileged agent.

mod alone;
mod catch_up;
mod clearance;
mod commands;
mod config;
mod conflict;
mod grace;
mod handover;
mod holder;
mod outdated;
mod pair;
mod pause_recovery;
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

use super::conflict::Conflict;
use super::expiry::Expiry;
use super::members;
use crate::control::{DriverCommand, View};
use crate::runtime::{self, Tasks, now, since};
use crate::state::{Decision, LeaseTerm, NodeId};
use crate::{health, replication};
use alone::ServeAloneState;
use catch_up::Acquisition;
use grace::Grace;
use handover::OutgoingHandover;
use lb_consensus::raft::{Node, Role, Status};
use lb_vip::pair::Pair;
use lb_vip::{Holder, Moment, VipStatus};
use lb_wire::process::Severity;
use pause_recovery::PauseRecovery;
use ranking::Ranking;
use relay::Relay;
use reporting::ReportedState;
use sessions::Sessions;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use succession::Transfer;
use ticks::ACTIVE_TICK;
use tokio::sync::mpsc;

/// Maximum time a stopping node waits for a successor to take over.
const STEP_DOWN_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval between checks of the node certificate's expiry.
const CERT_CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// Minimum interval between repetitions of a warning.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Connects a Raft node to the VIP state machines and the VIP backend.
pub(super) struct Driver {
    node: Arc<Node>,
    config: DriverConfig,
    /// The state machine that acquires, renews and releases the VIPs.
    holder: Holder,
    ranking: Ranking,
    handover: OutgoingHandover,
    /// Previous VIP holders to which this node relays the packets of established connections, by node name.
    relays: BTreeMap<String, Relay>,
    /// The `pause-grace`, during which this node does not reset the connections of an unresponsive previous holder.
    grace: Grace,
    /// Set while this node tries to keep the connections of its expired lease.
    pause_recovery: Option<PauseRecovery>,
    /// Set while this node leads, but has yet to acquire the VIPs.
    acquisition: Option<Acquisition>,
    /// Set in a two-node cluster with `pair on`.
    pair: Option<Pair>,
    serve_alone: ServeAloneState,
    /// Set while another machine appears to use a VIP.
    conflict: Option<Conflict>,
    /// Time of the first claim to a VIP by another host since a quorum last confirmed this node's lease.
    unconfirmed_claim_at: Option<Instant>,
    /// Leadership transfer that is due because this node has given up the VIPs.
    transfer: Option<Transfer>,
    /// VIP lease that this node has lost without recording the loss in the Raft log yet.
    unrecorded_release: Option<LeaseTerm>,
    /// The node that held the VIPs last, as of the previous step.
    last_holder: Option<NodeId>,
    /// Raft term and time at which an operator requested a step-down that is still pending.
    step_down: Option<(u64, Instant)>,
    /// Whether this node must never hold the VIPs, because it is a witness or has given them up
    /// permanently.
    ineligible: bool,
    /// Time at which this node received the command to give up the VIPs permanently.
    retiring_since: Option<Instant>,
    /// Time at which this node received the command to stop.
    stopping_since: Option<Instant>,
    next_heartbeat: Instant,
    /// Time at which an idle follower next runs the VIP state machines. It skips earlier ticks to save CPU.
    next_full_step: Instant,
    /// Time until which no tick is skipped, so that a leader that polls this node's health gets fresh results.
    no_skip_until: Instant,
    /// Time at which this node last started a pre-vote to replace an unreachable leader.
    last_campaign: Option<Instant>,
    /// Time at which this node last queried the other followers, because the leader was silent.
    last_path_test: Option<Instant>,
    /// Instant from which the VIP state machines measure time.
    origin: Instant,
    /// Number of late lease renewals that the VIP backend had counted at the last poll.
    late_renewals: u64,
    /// Number of other hosts' claims to a VIP that the VIP backend had counted at the last poll.
    claims: u64,
    /// Number of followers that acknowledged this leader within the election timeout.
    reachable_followers: usize,
    /// Progress of the runtime API changes on this node.
    commands: Option<Arc<replication::commands::SharedState>>,
    /// Background tasks: replication, proposals and handover requests.
    tasks: Tasks,
    reported: ReportedState,
    expiry: Expiry,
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
        Self {
            commands: config.commands(),
            tasks: spawn_services(&node, &mut config),
            holder: Holder::new(config.succession),
            ranking: Ranking::new(
                config.parent.as_ref().map_or_else(|| node.replica(), |main| Arc::clone(&main.replica)),
            ),
            handover: OutgoingHandover::default(),
            relays: BTreeMap::new(),
            grace: Grace::new(pause_grace),
            pause_recovery: None,
            acquisition: None,
            pair: is_pair
                .then(|| Pair::new(origin, config.is_senior, config.heartbeat, config.election_timeout)),
            serve_alone: ServeAloneState::default(),
            conflict: None,
            unconfirmed_claim_at: None,
            transfer: None,
            unrecorded_release: None,
            step_down: None,
            last_holder: None,
            ineligible: config.witness,
            retiring_since: None,
            stopping_since: None,
            next_heartbeat: origin,
            next_full_step: origin,
            no_skip_until: origin,
            last_campaign: None,
            last_path_test: None,
            origin,
            late_renewals: 0,
            claims: 0,
            reachable_followers: 0,
            reported: ReportedState::default(),
            expiry: Expiry::default(),
            sessions: Sessions::start(&node, &mut config),
            node,
            config,
        }
    }

    pub(super) async fn run(mut self, mut commands: mpsc::Receiver<DriverCommand>) {
        let mut changes = self.node.changes();
        let mut tick = runtime::interval(ACTIVE_TICK);
        let mut cert_check = runtime::interval(CERT_CHECK_INTERVAL);
        let flags = Arc::clone(&self.config.flags);
        let mut vips = flags.reloaded_vips.subscribe();
        // A reload may have come while the node was starting.
        if !vips.borrow().is_empty() {
            vips.mark_changed();
        }

        if self.config.inherits_drain {
            // This drain awaits no takeover, so the term of the released lease does not matter.
            self.start_drain_after_pause(0);
        }

        let mut status = self.node.status();
        loop {
            let mut has_changed = false;
            let mut is_tick = false;
            // The branches are polled in order. Rare events come first, so that frequent ones cannot starve
            // them.
            tokio::select! {
                biased;
                () = flags.retire.notified(), if self.stopping_since.is_none() => self.execute(DriverCommand::Retire),
                () = flags.step_down.notified(), if self.stopping_since.is_none() => {
                    self.execute(DriverCommand::StepDown);
                }
                command = commands.recv(), if self.stopping_since.is_none() => {
                    self.execute(command.unwrap_or(DriverCommand::Stop));
                }
                () = flags.catch_up_requested.notified() => self.catch_up_for_anycast(&status),
                Ok(()) = vips.changed() => self.config.backend.set_vips(&vips.borrow()),
                () = cert_check.tick(), if self.config.parent.is_none() => {
                    if let Some(text) = self.expiry.check(self.config.identity.days_left()) {
                        self.config.events.record(Severity::Warning, text);
                    }
                }
                () = tick.tick() => is_tick = true,
                Some(_) = self.tasks.join_next() => {}
                Some(request) = self.sessions.next_request() => self.reroute(request),
                () = self.node.relay_inbox().received() => {}
                () = self.node.eligibility().queried() => self.on_health_query(),
                () = self.node.eligibility().updated() => {}
                true = changes.next() => has_changed = true,
            }

            let is_new_status = self.node.refresh_status(&mut status, has_changed);
            let leader_contact = self.drive_raft_timer(&status);
            let can_wait = (is_tick || has_changed) && !is_new_status && self.expects_renewal(&status);
            if can_wait || (is_tick && self.try_skip_step(&status, leader_contact)) {
                self.schedule_tick(&mut tick, &status, leader_contact, false);
                continue;
            }
            let is_election_near = self.campaign_if_due(&status);
            self.step(&status);
            if self.may_exit(&status) {
                break;
            }
            self.schedule_tick(&mut tick, &status, leader_contact, is_election_near);
        }

        self.config.replication.flush().await;
        self.tasks.shutdown().await;
        if let Some(node) = Arc::into_inner(self.node) {
            node.stop().await;
        }
    }

    /// Returns whether a node that is shutting down may exit.
    ///
    /// A former leader first waits for its successor to be elected, for at most `STEP_DOWN_TIMEOUT`. It
    /// must still announce the leadership transfer and cast its vote. In a two-node cluster, the successor
    /// also needs its acknowledgement to obtain a VIP lease.
    fn may_exit(&self, status: &Status) -> bool {
        let Some(begun) = self.stopping_since else { return false };
        let is_replaced = match pair::only_peer(status) {
            Some(peer) => self.node.holder().is_some_and(|holder| holder.node == peer),
            None => status.leader.is_some_and(|leader| leader != status.node),
        };
        let is_over = status.role != Role::Leader && (self.transfer.is_none() || is_replaced);
        is_over || since(begun) > STEP_DOWN_TIMEOUT
    }

    fn holds_vips(&self) -> bool {
        self.holder.held_until().is_some()
    }

    /// Returns whether this node holds the VIPs under a lease that has not expired at `now`.
    fn holds_at(&self, now: Moment) -> bool {
        self.holder.held_until().is_some_and(|until| now < until)
    }

    /// Runs all VIP state machines once, and publishes the result.
    fn step(&mut self, status: &Status) {
        // Set up packet relaying before this node can acquire the VIPs, because some incoming packets will
        // belong to connections that the previous holder still serves.
        self.update_relays(status);
        self.watch_previous_holder(status);
        let earlier_claims = self.claims;
        let mut backend = self.poll_backend();
        if !self.config.backend.is_starting_relay() {
            self.node.relay_inbox().confirm_relays();
        }

        let has_new_claims = backend.claims > earlier_claims;
        let is_claimed = self.confirm_claim(status, has_new_claims);
        // `stirred` makes this node announce the VIPs again. A claim causes that only once `confirm_claim` allows it.
        if is_claimed {
            backend.stirred = true;
        } else if has_new_claims {
            backend.stirred = false;
        }

        self.advance_pause_recovery(status);
        self.update_sessions(status, &backend);
        // A leader counts only once it has committed an entry in its term (`settled`).
        let leader_term = (status.role == Role::Leader && status.settled).then_some(status.term);
        self.update_ranking(status, leader_term, &backend);
        // After a leadership transfer, the new leader takes the VIPs without waiting for this node's lease
        // to expire. So transfer only once the backend confirms that VIP traffic is blocked.
        if backend.settled {
            self.transfer_if_due(status, leader_term);
        }

        self.advance_handover(status, leader_term);

        self.advance_retirement();
        let grounds = self.collect_grounds(status, leader_term, &backend, is_claimed);
        let inputs = self.holder_inputs(status, &grounds, &backend);
        self.step_holder(status, &inputs);
        self.advance_grace();
        self.publish_obstacle(status, inputs.right);
        self.publish(status);
    }

    /// Publishes this node's current state (Raft status, quorum, VIP holder) to the other nodes and to
    /// local status readers.
    fn publish(&mut self, status: &Status) {
        self.publish_rank();
        let can_drain =
            (self.holds_vips() || self.handover.machine.is_draining()) && self.config.backend.can_drain();
        self.config.flags.keeps_connections.store(can_drain, Ordering::Relaxed);
        let serves_after_handover =
            self.config.serves_after_handover && (self.holds_vips() || self.handover.machine.is_accepting());
        self.config.flags.serves_after_handover.store(serves_after_handover, Ordering::Relaxed);

        let quorum = self.has_quorum(status);
        self.report(status, quorum);
        // Determine locally whether this node holds the VIPs. The Raft log is not reliable for that: it
        // omits acquisitions made without a quorum, and releases that are only temporary.
        let own = self.holder.held_term().map(|term| LeaseTerm { node: status.node, term });
        let holder = own.or_else(|| self.node.holder().filter(|holder| holder.node != status.node));
        let until = self.holder.held_until().map(|until| self.origin + until);

        let leader_heard = self.node.last_leader_contact();
        let counted = self.node.counters().read();
        self.config.view_tx.send_modify(|view| {
            // Reuse the previously published Raft status if it is unchanged, to avoid cloning its member
            // list.
            let status = match view.take() {
                Some(previous) if previous.status == *status => previous.status,
                _ => status.clone(),
            };
            *view = Some(View { status, holder, until, quorum, leader_heard, counted });
        });
    }

    /// Polls the status of the backend that configures the VIPs in the kernel. Counts late lease renewals
    /// in the `fenced` metric.
    fn poll_backend(&mut self) -> VipStatus {
        let backend = self.config.backend.status();
        for _ in self.late_renewals..backend.fenced {
            self.config.counts.fenced.inc();
        }
        self.late_renewals = backend.fenced;
        self.claims = backend.claims;
        backend
    }

    /// Proposes `decision` to Raft without waiting for the result. The log entry only records a VIP move
    /// that has already happened, so the move does not depend on the commit.
    fn propose_in_background(&mut self, decision: Decision) {
        let node = Arc::clone(&self.node);
        self.tasks.spawn(async move {
            if let Err(error) = node.propose(decision).await {
                tracing::debug!("cluster: {error}");
            }
        });
    }
}

/// Returns whether a recurring warning may be logged again, and records the time if so.
fn is_warning_due(last: &mut Option<Instant>) -> bool {
    let is_due = last.is_none_or(|at| since(at) > WARNING_INTERVAL);
    if is_due {
        *last = Some(now());
    }
    is_due
}
