//! Event loop of the cluster thread: polls Raft, steps the VIP state machine and applies its
//! actions.

mod handover;
mod relay;
mod reporting;
mod succession;
mod ticks;

use super::expiry::Expiry;
use super::members::{self, MainNode};
use super::{DriverCommand, MembershipReply, View};
use crate::command_replication::{self, RequestQueue};
use crate::counts::Counts;
use crate::events::Events;
use crate::files;
use crate::health::{self, Health};
use crate::notify::{Notice, Sender};
use crate::raft::{Error, Node, Role, Settings, Status};
use crate::runtime::{self, Tasks, now, since};
use crate::secret_replication;
use crate::state::{Decision, LeaseTerm, NodeId};
use crate::table_replication::{self, TableReplicator};
use crate::transport::Identity;
use crate::vip::{Action, Holder, Inputs, Lease, Preference, Reason, VipBackend, VipStatus};
use handover::Handover;
use lb_core::process::Severity;
use relay::Relay;
use reporting::ReportedState;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use ticks::ACTIVE_TICK;
use tokio::sync::{mpsc, watch};

/// A leader whose disk write takes longer than this hands over leadership.
const DISK_STALL_LIMIT: Duration = Duration::from_secs(1);
/// Maximum time a stopping node waits for a successor to take over.
const STEP_DOWN_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval between checks of the node certificate's expiry.
const CERT_CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// Minimum interval between warnings about a VIP address conflict.
const CONFLICT_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Settings and handles needed to construct a `Driver`.
pub(crate) struct DriverConfig {
    /// Whether this node is a witness, which votes but never holds the VIPs.
    pub(crate) witness: bool,
    /// Maximum election timeout.
    election: Duration,
    /// Interval between leader heartbeats.
    heartbeat: Duration,
    /// Delay before a new leader may acquire the VIPs.
    succession: Duration,
    identity: Identity,
    backend: Box<dyn VipBackend>,
    notify: Option<Sender>,
    /// Names of the preferred VIP holders, best first.
    preferred: Vec<String>,
    view_tx: watch::Sender<Option<View>>,
    events: Events,
    counts: Arc<Counts>,
    /// Queue of requests from runtime API sessions.
    requests: Option<RequestQueue>,
    health: Health,
    shares: TableReplicator,
    can_keep_connections: Arc<AtomicBool>,
    /// Description of the VIPs for log messages.
    addresses: String,
    /// The main cluster node, if this driver serves a VIP group with its own Raft log.
    cluster: Option<MainNode>,
}

impl DriverConfig {
    /// Creates a driver configuration from the node's settings and its VIP backend.
    pub(crate) fn new(
        settings: &Settings,
        backend: Box<dyn VipBackend>,
        notify: Option<Sender>,
        view_tx: watch::Sender<Option<View>>,
    ) -> Self {
        Self {
            witness: settings.me.witness,
            election: settings.election.1,
            heartbeat: settings.heartbeat,
            succession: settings.succession,
            identity: settings.identity.clone(),
            backend,
            notify,
            preferred: settings.preferred.clone(),
            view_tx,
            events: settings.events.clone(),
            counts: Arc::clone(&settings.counts),
            requests: None,
            health: settings.health.clone(),
            shares: settings.shares.clone(),
            can_keep_connections: Arc::default(),
            addresses: "the VIPs".to_owned(),
            cluster: None,
        }
    }

    /// Makes the driver serve requests from runtime API sessions.
    pub(super) fn with_requests(self, questions: RequestQueue) -> Self {
        Self { requests: Some(questions), ..self }
    }

    /// Sets the VIP group's name for log messages, for clusters with several groups.
    pub(super) fn with_group_name(self, addresses: String) -> Self {
        Self { addresses, ..self }
    }

    /// Marks the driver as serving an additional VIP group, whose membership follows that of
    /// `cluster`.
    pub(super) fn with_parent(self, events: Events, cluster: MainNode) -> Self {
        Self { events, cluster: Some(cluster), ..self }
    }

    /// Returns the flag through which the driver reports that VIP connections could survive a
    /// handover.
    pub(super) fn can_keep_connections(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.can_keep_connections)
    }

    /// Removes relay rules and VIPs left over from a previous run, and rebuilds the guard in the
    /// closed state.
    pub(super) fn clean_up(&mut self) {
        self.backend.relay_no_more(&[]);
        self.backend.rebuild();
        self.backend.close();
        self.backend.remove();
    }

    /// Returns the event log.
    pub(super) fn events(&self) -> Events {
        self.events.clone()
    }
}

/// Connects a Raft node to the VIP state machine and the VIP backend.
pub(super) struct Driver {
    node: Arc<Node>,
    holder: Holder,
    backend: Box<dyn VipBackend>,
    notify: Option<Sender>,
    preference: Preference,
    /// Whether this node is barred from holding the VIPs, as a witness or after retiring.
    ineligible: bool,
    /// Time at which retirement was requested. It completes once the VIP connections have drained.
    retiring_since: Option<Instant>,
    /// Maximum election timeout.
    election: Duration,
    /// Heartbeat interval and the time of the next heartbeat while this node leads.
    heartbeat: (Duration, Instant),
    /// Time of an idle follower's next full step, and the time until which it runs one on every
    /// tick.
    full_step_times: (Instant, Instant),
    /// Origin of the VIP state machine's clock.
    origin: Instant,
    /// Last fence and address-conflict counters reported by the VIP backend.
    backend_counters: (u64, u64),
    /// Time of the last warning about an address conflict.
    last_conflict_warning: Option<Instant>,
    /// Number of followers that acknowledged this leader within the election timeout.
    reachable_followers: usize,
    /// Term in which a step-down was requested.
    leaving: Option<u64>,
    /// Successor selected for the pending handover.
    chosen_successor: Option<NodeId>,
    /// Term in which leadership must be transferred once the VIP backend has executed all commands.
    /// The VIPs have no holder until another node leads, so the transfer is retried: the request
    /// may be lost or the successor briefly unreachable.
    transfer_term: Option<u64>,
    /// Time of the last leadership transfer attempt.
    last_transfer_attempt: Option<Instant>,
    /// Time at which this node last started a pre-vote to replace an unreachable leader.
    last_campaign: Option<Instant>,
    /// Progress of the outgoing planned handover.
    departure: Handover,
    /// Connections relayed to previous VIP holders, by node name.
    relays: BTreeMap<String, Relay>,
    stopping: Option<Instant>,
    view_tx: watch::Sender<Option<View>>,
    /// Background tasks: replication, proposals and handover requests.
    tasks: Tasks,
    events: Events,
    counts: Arc<Counts>,
    told: ReportedState,
    identity: Identity,
    expiry: Expiry,
    can_keep_connections: Arc<AtomicBool>,
    /// Description of the VIPs for log messages.
    addresses: String,
    /// Whether this driver serves an additional VIP group. Only the main driver logs leader
    /// changes.
    is_extra_group: bool,
}

impl Driver {
    pub(super) fn new(node: Arc<Node>, config: DriverConfig) -> Self {
        let DriverConfig {
            witness,
            election,
            heartbeat,
            succession,
            backend,
            notify,
            preferred,
            identity,
            view_tx,
            events,
            counts,
            requests,
            health,
            shares,
            can_keep_connections,
            addresses,
            cluster,
        } = config;
        let mut tasks = Tasks::new();
        if let Some(requests) = requests {
            tasks.spawn(command_replication::serve(Arc::clone(&node), requests));
        }
        tasks.spawn(health::run(Arc::clone(&node), health, Arc::clone(&counts), view_tx.subscribe()));
        let is_extra_group = cluster.is_some();
        if let Some(cluster) = cluster {
            tasks.spawn(members::reconcile(Arc::clone(&node), cluster));
        }
        if let Some(mirror) = shares.secrets() {
            tasks.spawn(secret_replication::run(Arc::clone(&node), mirror.clone(), view_tx.subscribe()));
        }
        if let Some(files) = shares.files().filter(|files| files.accepts_pushes()) {
            tasks.spawn(files::run(Arc::clone(&node), files.clone(), view_tx.subscribe()));
        }
        if shares.is_enabled() {
            tasks.spawn(table_replication::run(Arc::clone(&node), shares, view_tx.subscribe()));
        }
        Self {
            node,
            holder: Holder::new(Lease::new(election), succession),
            backend,
            notify,
            preference: Preference::new(preferred),
            ineligible: witness,
            retiring_since: None,
            election,
            heartbeat: (heartbeat, now()),
            full_step_times: (now(), now()),
            origin: now(),
            backend_counters: (0, 0),
            last_conflict_warning: None,
            reachable_followers: 0,
            leaving: None,
            chosen_successor: None,
            transfer_term: None,
            last_transfer_attempt: None,
            last_campaign: None,
            departure: Handover::default(),
            relays: BTreeMap::new(),
            stopping: None,
            view_tx,
            tasks,
            events,
            counts,
            told: ReportedState { leader: None, quorum: true, quorum_lost_at: None },
            identity,
            expiry: Expiry::default(),
            can_keep_connections,
            addresses,
            is_extra_group,
        }
    }

    pub(super) async fn run(mut self, mut orders: mpsc::Receiver<DriverCommand>) {
        let mut changes = self.node.changes();
        let mut tick = runtime::interval(ACTIVE_TICK);
        let mut cert_check = runtime::interval(CERT_CHECK_INTERVAL);
        let mut status = self.node.status();
        loop {
            let (mut has_changed, mut is_quiet) = (false, false);
            // Rare events come first, so that frequent ones cannot starve them.
            tokio::select! {
                biased;
                order = orders.recv(), if self.stopping.is_none() => match order {
                    Some(DriverCommand::StepDown) => self.step_down(),
                    Some(DriverCommand::Retire) => self.retire(),
                    Some(DriverCommand::Admit(member, answer)) => {
                        let node = Arc::clone(&self.node);
                        self.change_membership(answer, async move { node.admit(member).await.map(drop) });
                    }
                    Some(DriverCommand::Remove(id, answer)) => {
                        let node = Arc::clone(&self.node);
                        self.change_membership(answer, async move { node.remove(id).await });
                    }
                    Some(DriverCommand::Stop) | None => self.stopping = Some(now()),
                },
                () = cert_check.tick(), if !self.is_extra_group => {
                    if let Some(text) = self.expiry.check(self.identity.days_left()) {
                        self.events.tell(Severity::Warning, text);
                    }
                }
                () = tick.tick() => is_quiet = true,
                Some(_) = self.tasks.join_next() => {}
                () = self.node.relay_inbox().received() => {}
                () = self.node.health_queried() => self.on_health_query(),
                true = changes.next() => has_changed = true,
            }
            self.node.refresh_status(&mut status, has_changed);
            let heard = self.drive_raft_timer(&status);
            if is_quiet && self.can_skip_step(&status, heard) {
                self.schedule_tick(&mut tick, &status, heard, false);
                continue;
            }
            let waits = self.campaign_if_due(&status);
            self.step(&status);
            if self.may_exit(&status) {
                break;
            }
            self.schedule_tick(&mut tick, &status, heard, waits);
        }
        self.tasks.shutdown().await;
        if let Some(node) = Arc::into_inner(self.node) {
            node.stop().await;
        }
    }

    /// Returns whether a stopping node may exit. It waits a bounded time for a new leader: losing
    /// leadership is not enough, because the successor needs this node's vote and its transfer
    /// announcement to the other voters.
    fn may_exit(&self, status: &Status) -> bool {
        let is_replaced = status.leader.is_some_and(|leader| leader != status.node);
        let is_over = status.role != Role::Leader && (self.transfer_term.is_none() || is_replaced);
        self.stopping.is_some_and(|begun| is_over || since(begun) > STEP_DOWN_TIMEOUT)
    }

    fn step(&mut self, status: &Status) {
        // Set up relaying before the VIPs can be acquired: some incoming packets will belong to the
        // previous holder.
        self.update_relays();
        self.advance_handover(status);
        self.can_keep_connections.store(self.can_preserve_connections(), Ordering::Relaxed);
        let inputs = self.gather_inputs(status);
        let before = self.holder.held_until();
        let actions = self.holder.step(&inputs);
        let leaves = |action: &Action| matches!(action, Action::Released(_, Reason::Leaving));
        let drains = self.may_drain() && actions.iter().any(leaves);
        if actions.iter().any(|action| matches!(action, Action::Acquired(_))) {
            // Accept connections again before the guard opens; a client whose SYN is dropped
            // retries only after a second.
            self.cancel_drain();
        }
        for action in actions {
            if let (Action::Guard(_), Some(before)) = (action, before) {
                let margin = before.saturating_sub(inputs.now);
                self.counts.margin.observe(margin);
                if margin * 2 < Lease::new(self.election).length() {
                    self.counts.narrow.inc();
                }
            }
            match action {
                Action::Close if drains => self.drain(status),
                Action::Remove if drains => {}
                _ => self.apply_action(action, status),
            }
        }
        let quorum = self.has_quorum(status);
        self.report(status, quorum);
        let holder = self.node.holder();
        let until = self.holder.held_until().map(|until| self.origin + until);
        let (leader_heard, counted) = (self.node.leader_heard(), self.node.counters().read());
        self.view_tx.send_modify(|view| {
            // Clone the status, with its member list, only if it has changed.
            let known = view.take().map(|view| view.status).filter(|known| known == status);
            let status = known.unwrap_or_else(|| status.clone());
            *view = Some(View { status, holder, until, quorum, leader_heard, counted });
        });
    }

    /// Starts giving up the VIPs permanently, after allowing their connections time to finish.
    fn retire(&mut self) {
        if self.retiring_since.is_none() {
            self.retiring_since = Some(now());
            self.backend.part();
            self.ineligible |= self.holder.held_until().is_none();
        }
    }

    fn gather_inputs(&mut self, status: &Status) -> Inputs {
        // A sole voter receives no acknowledgements, so it has no lease that would exclude another
        // leader.
        let others = status.seats.iter().any(|seat| seat.voter && seat.node != status.node);
        let leads = (status.role == Role::Leader && status.settled && others).then_some(status.term);
        self.yield_to_preferred(status);
        let stalled = self.node.disk_stalled() > DISK_STALL_LIMIT;
        let asked = self.stopping.is_some() || self.leaving == leads && leads.is_some();
        let sense = self.poll_backend();
        // A leadership transfer bypasses leases, so wait until the guard is closed.
        let due = self.last_transfer_attempt.is_none_or(|at| since(at) > self.election / 3);
        if sense.settled && due && self.transfer_term == leads && leads.is_some() {
            self.last_transfer_attempt = Some(now());
            self.hand_over(status);
        }
        if let Some(begun) = self.retiring_since.filter(|_| !self.ineligible)
            && self.is_ready_to_leave(status)
        {
            let is_free = self.holder.held_until().is_none() || self.may_drain();
            self.ineligible = is_free || self.backend.may_leave(since(begun));
        }
        let fit = !self.ineligible && sense.fit;
        self.node.set_fit(fit && !stalled && self.stopping.is_none());
        let reachable = status.acked.values().filter(|acked| since(**acked) < self.election).count();
        let returned = reachable > std::mem::replace(&mut self.reachable_followers, reachable);
        Inputs {
            leads,
            acked: status.quorum_acked.and_then(|acked| acked.checked_duration_since(self.origin)),
            fit,
            other_fit: leads.is_some()
                && self.eligible_peers(status).any(|seat| self.node.is_peer_healthier(seat.node)),
            guarded: sense.guarded,
            leaving: stalled || (self.ineligible || asked) && self.is_ready_to_leave(status),
            stirred: sense.stirred || returned,
            now: since(self.origin),
        }
    }

    /// Polls the VIP backend's status, counting new fences and logging address conflicts.
    fn poll_backend(&mut self) -> VipStatus {
        let sense = self.backend.sense();
        let (fenced, claims) = std::mem::replace(&mut self.backend_counters, (sense.fenced, sense.claims));
        (fenced..sense.fenced).for_each(|_| self.counts.fenced.inc());
        if sense.claims > claims
            && self.last_conflict_warning.is_none_or(|at| since(at) > CONFLICT_WARNING_INTERVAL)
        {
            self.last_conflict_warning = Some(now());
            let text =
                "address conflict: another host claims a VIP that this node holds; announcing it again.";
            self.events.tell(Severity::Warning, text.to_owned());
        }
        sense
    }

    fn apply_action(&mut self, action: Action, status: &Status) {
        let tenure = |term| LeaseTerm { node: status.node, term };
        match action {
            Action::Rebuild => self.backend.rebuild(),
            Action::Guard(until) => self.backend.guard(self.origin + until),
            Action::Close => self.backend.close(),
            Action::Address => self.backend.address(),
            Action::Remove => self.backend.remove(),
            Action::Announce => self.backend.announce(),
            Action::Acquired(term) => {
                self.counts.acquired.inc();
                let text = format!("this node holds {}, term {term}.", self.addresses);
                self.events.tell(Severity::Notice, text);
                self.notify(true, term);
                self.propose_in_background(Decision::Acquired(tenure(term)));
            }
            Action::Released(term, reason) => {
                self.counts.released.inc();
                let why = match reason {
                    Reason::Lapsed => "the lease expired",
                    Reason::Unguarded => "the nftables guard was lost",
                    Reason::Unfit => "this node is unhealthy",
                    Reason::Leaving => "planned handover",
                };
                let text = format!("this node released {} held in term {term}: {why}.", self.addresses);
                let asked = reason == Reason::Leaving;
                self.events.tell(if asked { Severity::Notice } else { Severity::Warning }, text);
                self.notify(false, term);
                self.propose_in_background(Decision::Released(tenure(term)));
            }
            Action::Transfer => (self.transfer_term, self.last_transfer_attempt) = (Some(status.term), None),
        }
    }

    fn notify(&self, acquired: bool, term: u64) {
        if let Some(sender) = &self.notify {
            sender.tell(Notice { acquired, term });
        }
    }

    /// Commits `decision` in the background. The entry only records a VIP move; it does not
    /// authorise one.
    fn propose_in_background(&mut self, decision: Decision) {
        let node = Arc::clone(&self.node);
        self.tasks.spawn(async move {
            if let Err(error) = node.propose(decision).await {
                tracing::debug!("cluster: {error}");
            }
        });
    }

    /// Runs a membership change in the background and sends its result to `answer`.
    fn change_membership(
        &mut self,
        answer: MembershipReply,
        change: impl Future<Output = Result<(), Error>> + Send + 'static,
    ) {
        self.tasks.spawn(async move {
            // The requester may have disconnected.
            let _ = answer.send(change.await.map_err(|error| error.to_string()));
        });
    }
}
