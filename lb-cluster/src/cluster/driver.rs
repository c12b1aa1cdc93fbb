//! Event loop of the cluster thread: polls Raft, steps the VIP state machine and applies its
//! actions.

mod departure;
mod pace;
mod relay;
mod succession;
mod told;

use super::expiry::Expiry;
use super::members::{self, Known};
use super::{Answer, Order, View};
use crate::authority::{self, Questions};
use crate::counts::Counts;
use crate::events::Events;
use crate::files;
use crate::health::{self, Health};
use crate::mirror;
use crate::notify::{Notice, Sender};
use crate::raft::{Error, Node, Role, Settings, Status};
use crate::runtime::{self, Tasks, now, since};
use crate::shares::{self, Shares};
use crate::state::{Decision, NodeId, Tenure};
use crate::transport::Identity;
use crate::vip::{Action, Hands, Holder, Lease, Preference, Reason, Sense, Sight};
use departure::Departure;
use lb_core::process::Severity;
use pace::TICK;
use relay::Relay;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};
use told::Told;

/// A leader whose disk write takes longer than this hands over leadership.
const STALLED: Duration = Duration::from_secs(1);
/// Maximum time a stopping node waits for a successor to take over.
const FAREWELL: Duration = Duration::from_millis(500);
/// Interval between checks of the node certificate's expiry.
const HOUR: Duration = Duration::from_secs(3600);
/// Minimum interval between warnings about a VIP address conflict.
const REMINDER: Duration = Duration::from_secs(60);

/// Settings and handles needed to construct a `Driver`.
pub(crate) struct Beginning {
    /// Whether this node is a witness, which votes but never holds the VIPs.
    pub(crate) witness: bool,
    /// Maximum election timeout.
    election: Duration,
    /// Interval between leader heartbeats.
    heartbeat: Duration,
    /// Delay before a new leader may acquire the VIPs.
    succession: Duration,
    identity: Identity,
    hands: Box<dyn Hands>,
    notify: Option<Sender>,
    /// Names of the preferred VIP holders, best first.
    preferred: Vec<String>,
    shown: watch::Sender<Option<View>>,
    events: Events,
    counts: Arc<Counts>,
    /// Queue of requests from runtime API sessions.
    questions: Option<Questions>,
    health: Health,
    shares: Shares,
    spares: Arc<AtomicBool>,
    /// Description of the VIPs for log messages.
    addresses: String,
    /// The main cluster node, if this driver serves a VIP group with its own Raft log.
    cluster: Option<Known>,
}

impl Beginning {
    /// Creates a driver configuration from the node's settings and its VIP backend.
    pub(crate) fn new(
        settings: &Settings,
        hands: Box<dyn Hands>,
        notify: Option<Sender>,
        shown: watch::Sender<Option<View>>,
    ) -> Self {
        Self {
            witness: settings.me.witness,
            election: settings.election.1,
            heartbeat: settings.heartbeat,
            succession: settings.succession,
            identity: settings.identity.clone(),
            hands,
            notify,
            preferred: settings.preferred.clone(),
            shown,
            events: settings.events.clone(),
            counts: Arc::clone(&settings.counts),
            questions: None,
            health: settings.health.clone(),
            shares: settings.shares.clone(),
            spares: Arc::default(),
            addresses: "the virtual addresses".to_owned(),
            cluster: None,
        }
    }

    /// Makes the driver serve requests from runtime API sessions.
    pub(super) fn with(self, questions: Questions) -> Self {
        Self { questions: Some(questions), ..self }
    }

    /// Sets the VIP group's name for log messages, for clusters with several groups.
    pub(super) fn of(self, addresses: String) -> Self {
        Self { addresses, ..self }
    }

    /// Marks the driver as serving an additional VIP group, whose membership follows that of
    /// `cluster`.
    pub(super) fn within(self, events: Events, cluster: Known) -> Self {
        Self { events, cluster: Some(cluster), ..self }
    }

    /// Returns the flag through which the driver reports that VIP connections could survive a
    /// handover.
    pub(super) fn spares(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.spares)
    }

    /// Removes relay rules and VIPs left over from a previous run, and rebuilds the guard in the
    /// closed state.
    pub(super) fn clean_up(&mut self) {
        self.hands.relay_no_more(&[]);
        self.hands.rebuild();
        self.hands.close();
        self.hands.remove();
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
    hands: Box<dyn Hands>,
    notify: Option<Sender>,
    preference: Preference,
    /// Whether this node is barred from holding the VIPs, as a witness or after retiring.
    abstains: bool,
    /// Time at which retirement was requested. It completes once the VIP connections have drained.
    retires: Option<Instant>,
    /// Maximum election timeout.
    election: Duration,
    /// Heartbeat interval and the time of the next heartbeat while this node leads.
    heartbeat: (Duration, Instant),
    /// Time of an idle follower's next full step, and the time until which it runs one on every
    /// tick.
    looks: (Instant, Instant),
    /// Origin of the VIP state machine's clock.
    origin: Instant,
    /// Last fence and address-conflict counters reported by the VIP backend.
    felt: (u64, u64),
    /// Time of the last warning about an address conflict.
    claimed: Option<Instant>,
    /// Number of followers that acknowledged this leader within the election timeout.
    company: usize,
    /// Term in which a step-down was requested.
    leaving: Option<u64>,
    /// Successor selected for the pending handover.
    chosen: Option<NodeId>,
    /// Term in which leadership must be transferred once the VIP backend has executed all commands.
    /// The VIPs have no holder until another node leads, so the transfer is retried: the request
    /// may be lost or the successor briefly unreachable.
    transfers: Option<u64>,
    /// Time of the last leadership transfer attempt.
    tried: Option<Instant>,
    /// Time at which this node last started a pre-vote to replace an unreachable leader.
    campaigned: Option<Instant>,
    /// Progress of the outgoing planned handover.
    departure: Departure,
    /// Connections relayed to previous VIP holders, by node name.
    relays: BTreeMap<String, Relay>,
    stopping: Option<Instant>,
    shown: watch::Sender<Option<View>>,
    /// Background tasks: replication, proposals and handover requests.
    words: Tasks,
    events: Events,
    counts: Arc<Counts>,
    told: Told,
    identity: Identity,
    expiry: Expiry,
    spares: Arc<AtomicBool>,
    /// Description of the VIPs for log messages.
    addresses: String,
    /// Whether this driver serves an additional VIP group. Only the main driver logs leader
    /// changes.
    is_part: bool,
}

impl Driver {
    pub(super) fn new(node: Arc<Node>, beginning: Beginning) -> Self {
        let Beginning {
            witness,
            election,
            heartbeat,
            succession,
            hands,
            notify,
            preferred,
            identity,
            shown,
            events,
            counts,
            questions,
            health,
            shares,
            spares,
            addresses,
            cluster,
        } = beginning;
        let mut words = Tasks::new();
        if let Some(questions) = questions {
            words.spawn(authority::serve(Arc::clone(&node), questions));
        }
        words.spawn(health::run(Arc::clone(&node), health, Arc::clone(&counts), shown.subscribe()));
        let is_part = cluster.is_some();
        if let Some(cluster) = cluster {
            words.spawn(members::follow(Arc::clone(&node), cluster));
        }
        if let Some(mirror) = shares.mirror() {
            words.spawn(mirror::run(Arc::clone(&node), mirror.clone(), shown.subscribe()));
        }
        if let Some(files) = shares.files().filter(|files| files.are_open()) {
            words.spawn(files::run(Arc::clone(&node), files.clone(), shown.subscribe()));
        }
        if shares.are_there() {
            words.spawn(shares::run(Arc::clone(&node), shares, shown.subscribe()));
        }
        Self {
            node,
            holder: Holder::new(Lease::new(election), succession),
            hands,
            notify,
            preference: Preference::new(preferred),
            abstains: witness,
            retires: None,
            election,
            heartbeat: (heartbeat, now()),
            looks: (now(), now()),
            origin: now(),
            felt: (0, 0),
            claimed: None,
            company: 0,
            leaving: None,
            chosen: None,
            transfers: None,
            tried: None,
            campaigned: None,
            departure: Departure::default(),
            relays: BTreeMap::new(),
            stopping: None,
            shown,
            words,
            events,
            counts,
            told: Told { leader: None, quorum: true, lost: None },
            identity,
            expiry: Expiry::default(),
            spares,
            addresses,
            is_part,
        }
    }

    pub(super) async fn run(mut self, mut orders: mpsc::Receiver<Order>) {
        let mut changes = self.node.changes();
        let mut tick = runtime::interval(TICK);
        let mut hours = runtime::interval(HOUR);
        let mut status = self.node.status();
        loop {
            let (mut has_changed, mut is_quiet) = (false, false);
            // Rare events come first, so that frequent ones cannot starve them.
            tokio::select! {
                biased;
                order = orders.recv(), if self.stopping.is_none() => match order {
                    Some(Order::StepDown) => self.step_down(),
                    Some(Order::Retire) => self.retire(),
                    Some(Order::Admit(member, answer)) => {
                        let node = Arc::clone(&self.node);
                        self.change(answer, async move { node.admit(member).await.map(drop) });
                    }
                    Some(Order::Remove(id, answer)) => {
                        let node = Arc::clone(&self.node);
                        self.change(answer, async move { node.remove(id).await });
                    }
                    Some(Order::Stop) | None => self.stopping = Some(now()),
                },
                () = hours.tick(), if !self.is_part => {
                    if let Some(text) = self.expiry.look(self.identity.days_left()) {
                        self.events.tell(Severity::Warning, text);
                    }
                }
                () = tick.tick() => is_quiet = true,
                Some(_) = self.words.join_next() => {}
                () = self.node.relaying().said() => {}
                () = self.node.asked() => self.attend(),
                true = changes.next() => has_changed = true,
            }
            self.node.renew(&mut status, has_changed);
            let heard = self.wind(&status);
            if is_quiet && self.dozes(&status, heard) {
                self.set(&mut tick, &status, heard, false);
                continue;
            }
            let waits = self.succeed(&status);
            self.step(&status);
            if self.may_end(&status) {
                break;
            }
            self.set(&mut tick, &status, heard, waits);
        }
        self.words.shutdown().await;
        if let Some(node) = Arc::into_inner(self.node) {
            node.stop().await;
        }
    }

    /// Returns whether a stopping node may exit. It waits a bounded time for a new leader: losing
    /// leadership is not enough, because the successor needs this node's vote and its transfer
    /// announcement to the other voters.
    fn may_end(&self, status: &Status) -> bool {
        let is_replaced = status.leader.is_some_and(|leader| leader != status.node);
        let is_over = status.role != Role::Leader && (self.transfers.is_none() || is_replaced);
        self.stopping.is_some_and(|begun| is_over || since(begun) > FAREWELL)
    }

    fn step(&mut self, status: &Status) {
        // Set up relaying before the VIPs can be acquired: some incoming packets will belong to the
        // previous holder.
        self.relay();
        self.follow_departure(status);
        self.spares.store(self.may_spare(), Ordering::Relaxed);
        let sight = self.sight(status);
        let before = self.holder.held_until();
        let actions = self.holder.step(&sight);
        let leaves = |action: &Action| matches!(action, Action::Released(_, Reason::Leaving));
        let drains = self.may_drain() && actions.iter().any(leaves);
        if actions.iter().any(|action| matches!(action, Action::Acquired(_))) {
            // Accept connections again before the guard opens; a client whose SYN is dropped
            // retries only after a second.
            self.returned();
        }
        for action in actions {
            if let (Action::Guard(_), Some(before)) = (action, before) {
                let margin = before.saturating_sub(sight.now);
                self.counts.margin.observe(margin);
                if margin * 2 < Lease::new(self.election).length() {
                    self.counts.narrow.inc();
                }
            }
            match action {
                Action::Close if drains => self.drain(status),
                Action::Remove if drains => {}
                _ => self.act(action, status),
            }
        }
        let quorum = self.has_quorum(status);
        self.report(status, quorum);
        let holder = self.node.holder();
        let until = self.holder.held_until().map(|until| self.origin + until);
        let (leader_heard, counted) = (self.node.leader_heard(), self.node.counters().read());
        self.shown.send_modify(|view| {
            // Clone the status, with its member list, only if it has changed.
            let known = view.take().map(|view| view.status).filter(|known| known == status);
            let status = known.unwrap_or_else(|| status.clone());
            *view = Some(View { status, holder, until, quorum, leader_heard, counted });
        });
    }

    /// Starts giving up the VIPs permanently, after allowing their connections time to finish.
    fn retire(&mut self) {
        if self.retires.is_none() {
            self.retires = Some(now());
            self.hands.part();
            self.abstains |= self.holder.held_until().is_none();
        }
    }

    fn sight(&mut self, status: &Status) -> Sight {
        // A sole voter receives no acknowledgements, so it has no lease that would exclude another
        // leader.
        let others = status.seats.iter().any(|seat| seat.voter && seat.node != status.node);
        let leads = (status.role == Role::Leader && status.settled && others).then_some(status.term);
        self.prefer(status);
        let stalled = self.node.disk_stalled() > STALLED;
        let asked = self.stopping.is_some() || self.leaving == leads && leads.is_some();
        let sense = self.feel();
        // A leadership transfer bypasses leases, so wait until the guard is closed.
        let due = self.tried.is_none_or(|at| since(at) > self.election / 3);
        if sense.settled && due && self.transfers == leads && leads.is_some() {
            self.tried = Some(now());
            self.hand_over(status);
        }
        if let Some(begun) = self.retires.filter(|_| !self.abstains)
            && self.is_ready_to_leave(status)
        {
            let is_free = self.holder.held_until().is_none() || self.may_drain();
            self.abstains = is_free || self.hands.may_leave(since(begun));
        }
        let fit = !self.abstains && sense.fit;
        self.node.set_fit(fit && !stalled && self.stopping.is_none());
        let company = status.acked.values().filter(|acked| since(**acked) < self.election).count();
        let returned = company > std::mem::replace(&mut self.company, company);
        Sight {
            leads,
            acked: status.quorum_acked.and_then(|acked| acked.checked_duration_since(self.origin)),
            fit,
            other_fit: leads.is_some() && self.able(status).any(|seat| self.node.is_fitter(seat.node)),
            guarded: sense.guarded,
            leaving: stalled || (self.abstains || asked) && self.is_ready_to_leave(status),
            stirred: sense.stirred || returned,
            now: since(self.origin),
        }
    }

    /// Polls the VIP backend's status, counting new fences and logging address conflicts.
    fn feel(&mut self) -> Sense {
        let sense = self.hands.sense();
        let (fenced, claims) = std::mem::replace(&mut self.felt, (sense.fenced, sense.claims));
        (fenced..sense.fenced).for_each(|_| self.counts.fenced.inc());
        if sense.claims > claims && self.claimed.is_none_or(|at| since(at) > REMINDER) {
            self.claimed = Some(now());
            let text = "another machine claims a virtual address that this node holds; it is announced anew.";
            self.events.tell(Severity::Warning, text.to_owned());
        }
        sense
    }

    fn act(&mut self, action: Action, status: &Status) {
        let tenure = |term| Tenure { node: status.node, term };
        match action {
            Action::Rebuild => self.hands.rebuild(),
            Action::Guard(until) => self.hands.guard(self.origin + until),
            Action::Close => self.hands.close(),
            Action::Address => self.hands.address(),
            Action::Remove => self.hands.remove(),
            Action::Announce => self.hands.announce(),
            Action::Acquired(term) => {
                self.counts.acquired.inc();
                let text = format!("this node holds {}, term {term}.", self.addresses);
                self.events.tell(Severity::Notice, text);
                self.notify(true, term);
                self.tell(Decision::Acquired(tenure(term)));
            }
            Action::Released(term, reason) => {
                self.counts.released.inc();
                let why = match reason {
                    Reason::Lapsed => "its lease is over",
                    Reason::Unguarded => "the guard was lost",
                    Reason::Unfit => "it cannot serve them",
                    Reason::Leaving => "it hands over",
                };
                let text = format!("this node let go of {} of term {term}: {why}.", self.addresses);
                let asked = reason == Reason::Leaving;
                self.events.tell(if asked { Severity::Notice } else { Severity::Warning }, text);
                self.notify(false, term);
                self.tell(Decision::Released(tenure(term)));
            }
            Action::Transfer => (self.transfers, self.tried) = (Some(status.term), None),
        }
    }

    fn notify(&self, acquired: bool, term: u64) {
        if let Some(sender) = &self.notify {
            sender.tell(Notice { acquired, term });
        }
    }

    /// Commits `decision` in the background. The entry only records a VIP move; it does not
    /// authorise one.
    fn tell(&mut self, decision: Decision) {
        let node = Arc::clone(&self.node);
        self.words.spawn(async move {
            if let Err(error) = node.propose(decision).await {
                tracing::debug!("cluster: {error}");
            }
        });
    }

    /// Runs a membership change in the background and sends its result to `answer`.
    fn change(&mut self, answer: Answer, change: impl Future<Output = Result<(), Error>> + Send + 'static) {
        self.words.spawn(async move {
            // The requester may have disconnected.
            let _ = answer.send(change.await.map_err(|error| error.to_string()));
        });
    }
}
