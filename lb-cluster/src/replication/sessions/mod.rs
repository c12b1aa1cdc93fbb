//! Lets the TCP connections of a VIP group end promptly, or continue, when their node stops serving.
//!
//! The *holder*, which serves the VIPs, sends the `list` of its connections to the nodes that may succeed it
//! (`publisher`), outside Raft. Their copies are the `replicas`. A session with `option session-failover` is
//! *protected*: its `supervisor` task adds its TCP state to the list. The VIPs can then move in three ways:
//!
//! - The holder fails. The next one resumes the protected sessions, and resets the other connections (`takeover`).
//! - The holder hands the VIPs over. It transfers the protected sessions (`transfer_queue`), and *drains* the other
//!   connections: it serves them to their end, while the new holder *relays* their packets to it.
//! - The holder is paused, as in a snapshot of its virtual machine. The next one resumes the protected sessions, but
//!   resets nothing during the `pause-grace`. If the old holder *returns* in that time, it drains as after a handover.
//!   If it returns later, it reports the connections that it has closed, and the holder resets them (`abandoned`).
//!
//! The *listen lease* lets a node serve connections on the VIPs, and each uninterrupted period of it is a *term*. The
//! *guard* is the packet filter that blocks the VIPs on other nodes. The privileged `agent` reads and rebuilds the
//! sockets.
//!
//! All this runs on a thread of normal priority, for which the cluster thread never waits. The simulator has none.

mod abandoned;
mod agent;
mod list;
mod messages;
mod publisher;
mod replicas;
mod supervisor;
mod takeover;
#[cfg(test)]
mod tests;
mod transfer_queue;

use crate::control::DriverFlags;
use crate::events::Events;
use crate::peer_tasks::PeerTasks;
use crate::state::{Member, NodeId};
use agent::Agent;
use lb_consensus::raft::{Node, SessionCall, SessionDialer};
use lb_vip::SessionParts;
use lb_vip::kernel::{Connection, sessions};
use lb_wire::lease::ListenLease;
use lb_wire::lease::failover::{Failover, Started};
use list::List;
use messages::Message;
use parking_lot::{Mutex, MutexGuard};
use replicas::Replicas;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot, watch};
use transfer_queue::TransferQueue;

const QUEUE_LENGTH: usize = 64;
const EXPIRY_INTERVAL: Duration = Duration::from_secs(2);
/// Name under which the cluster's status lists failures of session replication.
const PROBLEM: &str = "sessions-unprotected";
/// Time after the last failure to protect a session at which [`PROBLEM`] is resolved.
const PROBLEM_LIFETIME: Duration = Duration::from_secs(300);

/// This node's part in its VIP group. The cluster thread reports it only once the kernel's state agrees with it.
/// Events are counters, so that none is lost if the receiver skips a value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Role {
    /// The node that holds the VIPs, if one is known to.
    pub(crate) holder: Option<String>,
    pub(crate) is_draining: bool,
    /// Whether this node has returned from a pause. Its guard stays closed until no protected session has sockets here.
    pub(crate) is_returning: bool,
    /// The previous holders that still serve their connections.
    pub(crate) relayed: BTreeSet<String>,
    /// The number of times that each node has closed its last connection in a drain.
    pub(crate) drains: BTreeMap<String, u64>,
    /// Increases whenever the packets of another node's connections begin to reach this node's kernel.
    pub(crate) takeovers: u64,
    /// Increases whenever this node regains the VIPs without a quorum. A peer may have continued its sessions
    /// meanwhile.
    pub(crate) reacquisitions_alone: u64,
    pub(crate) pause_grace: Duration,
    /// Whether the `pause-grace` is running. The kernel then resets no unknown connections, because the previous holder
    /// may return to serve them.
    pub(crate) is_in_grace: bool,
    /// Increases whenever a paused holder returns within the `pause-grace`.
    pub(crate) returns: u64,
    /// The nodes that have returned from a pause, although another holder came between them and this one. That holder
    /// may have continued their sessions.
    pub(crate) earlier_holders: BTreeSet<String>,
    /// The other nodes that can hold the VIPs.
    pub(crate) peers: BTreeMap<NodeId, Member>,
}

/// A change to the routing of packets between nodes. The first four variants are the steps of a transfer of sessions.
#[derive(Debug)]
pub(crate) enum Reroute {
    /// The previous holder stops delivering packets from clients and servers on its own machine to its own sockets.
    Disown,
    /// The new holder stops relaying to the named node. It refuses until it has that node's list.
    Claim(String),
    /// The VIPs have returned to the previous holder, which must keep them until it has rebuilt its own frozen
    /// sessions.
    Reclaim,
    /// The previous holder removes the connections from the other nodes' relays.
    Unlist,
    /// The named node has restarted, so its heartbeats no longer justify relaying to it.
    Restarted(String),
}

/// A request to the cluster thread. The reply comes when it has taken effect, and is dropped to refuse.
pub(crate) type RerouteRequest = (Reroute, Vec<Connection>, oneshot::Sender<()>);

/// A session thread that has not started. It must be created before the traffic threads start.
pub(crate) struct Prepared {
    parts: SessionParts,
    failover: Arc<Failover>,
    new_sessions: mpsc::UnboundedReceiver<Started>,
}

/// The cluster thread's handle to the session thread. Dropping it ends the session thread.
pub(crate) struct Handle {
    pub(crate) role: watch::Sender<Role>,
    pub(crate) requests: mpsc::Receiver<RerouteRequest>,
    pub(crate) failover: Arc<Failover>,
}

/// State shared by the tasks of the session thread.
struct Shared {
    name: String,
    lease: ListenLease,
    failover: Arc<Failover>,
    agent: Agent,
    role: watch::Receiver<Role>,
    reroute_tx: mpsc::Sender<RerouteRequest>,
    events: Events,
    flags: Arc<DriverFlags>,
    list: Mutex<List>,
    /// Signalled when the list has changes to send.
    has_changes: watch::Sender<()>,
    /// The peers that receive the list. Signalled only when the set becomes or stops being empty.
    subscribers: watch::Sender<BTreeSet<NodeId>>,
    replicas: Mutex<Replicas>,
    transfer_queue: TransferQueue,
    /// Locked from selecting the sessions to resume until the agent intercepts their packets, so that none is resumed
    /// twice.
    takeover_lock: tokio::sync::Mutex<()>,
    /// The sessions that this holder has resumed during a `pause-grace`. A returning node sends them again, and they
    /// must be recognised even if they have ended by then.
    resumed: Mutex<HashSet<[Connection; 2]>>,
    last_problem_at: Mutex<Option<Instant>>,
}

impl Prepared {
    pub(crate) fn new(parts: SessionParts) -> Self {
        let (failover, new_sessions) = Failover::new(parts.traffic_threads, sessions::interface_to);
        parts.lease.set_failover(Arc::clone(&failover));
        Self { parts, failover, new_sessions }
    }

    /// Starts the thread. `inherited_vips` is empty unless a replaced worker still has connections to the VIPs.
    pub(crate) fn start(
        self,
        node: &Node,
        name: String,
        events: Events,
        flags: Arc<DriverFlags>,
        inherited_vips: Vec<IpAddr>,
    ) -> io::Result<Handle> {
        let Self { parts, failover, new_sessions } = self;
        let (inbox, calls) = mpsc::channel(QUEUE_LENGTH);
        let (reroute_tx, requests) = mpsc::channel(QUEUE_LENGTH);
        let handle = Handle { role: watch::Sender::default(), requests, failover: Arc::clone(&failover) };
        let role = handle.role.subscribe();
        let dialer = node.connect_sessions(inbox);

        let log = events.clone();
        let work = async move {
            let (transfer_queue, frozen_sessions) = TransferQueue::new();
            let shared = Arc::new(Shared {
                name,
                lease: parts.lease,
                failover,
                agent: Agent::new(parts.agent)?,
                role,
                reroute_tx,
                events,
                flags,
                list: Mutex::default(),
                has_changes: watch::Sender::default(),
                subscribers: watch::Sender::default(),
                replicas: Mutex::default(),
                transfer_queue,
                takeover_lock: tokio::sync::Mutex::default(),
                resumed: Mutex::default(),
                last_problem_at: Mutex::default(),
            });
            // This precedes the first update, which clears the peers' copies of the replaced worker's list.
            let inherited = publisher::publish_inherited(&shared, inherited_vips).await;
            tokio::spawn(publisher::publish_accepted(Arc::clone(&shared)));
            tokio::spawn(publisher::publish_kernel_only(Arc::clone(&shared), inherited));
            tokio::spawn(abandoned::report(Arc::clone(&shared), dialer.clone()));
            tokio::spawn(transfer_queue::run(Arc::clone(&shared), dialer.clone(), frozen_sessions));
            tokio::select! {
                error = shared.agent.dispatch_replies() => Err(error),
                () = run(&shared, dialer, new_sessions, calls) => Ok(()),
            }
        };

        std::thread::Builder::new().name("lb-sessions".into()).spawn(move || {
            let runtime = lb_wire::task::runtime_builder().build();
            if let Err(error) = runtime.and_then(|runtime| runtime.block_on(work)) {
                report_failure(&log, &error);
            }
        })?;
        Ok(handle)
    }
}

pub(crate) fn report_failure(events: &Events, error: &io::Error) {
    events.raise(
        PROBLEM,
        "thread",
        format!("clients would not notice a crash of this node until it restarts: {error}."),
    );
}

/// Handles role changes, the peers' messages and new sessions, until the cluster thread drops its [`Handle`].
async fn run(
    shared: &Arc<Shared>,
    dialer: SessionDialer,
    mut new_sessions: mpsc::UnboundedReceiver<Started>,
    mut calls: mpsc::Receiver<SessionCall>,
) {
    let mut roles = shared.role.clone();
    let mut role = Role::default();
    let mut holder_since = Instant::now();
    let mut publishers = PeerTasks::default();
    let mut expiry = tokio::time::interval(EXPIRY_INTERVAL);
    loop {
        tokio::select! {
            changed = roles.changed() => {
                let Ok(()) = changed else { return };
                let before = std::mem::replace(&mut role, roles.borrow_and_update().clone());
                if role.holder != before.holder {
                    holder_since = Instant::now();
                }
                publishers.update(&role.peers, |id, member| {
                    tokio::spawn(publisher::report_start(dialer.link(member.clone())));
                    ((), publisher::send_to(Arc::clone(shared), id, dialer.link(member.clone())))
                });
                shared.change_role(&before, &role);
            }
            Some(()) = publishers.join_next() => {}
            Some(call) = calls.recv() => shared.receive(call),
            Some(session) = new_sessions.recv() => {
                tokio::spawn(supervisor::start(Arc::clone(shared), session));
            }
            _ = expiry.tick() => {
                shared.update_term();
                shared.with_replicas(|replicas| replicas.expire(&role, holder_since, Instant::now()));
                if shared.last_problem_at.lock().take_if(|at| at.elapsed() > PROBLEM_LIFETIME).is_some() {
                    shared.events.resolve(PROBLEM, "");
                }
            }
        }
    }
}

impl Shared {
    fn is_holder(&self) -> bool {
        self.failover.is_holder.load(Relaxed)
    }

    /// Waits until this node's role meets `condition`, or the cluster thread has ended. Cancel safe.
    async fn wait_for_role(&self, condition: fn(&Role) -> bool) {
        let mut roles = self.role.clone();
        // An error means that the cluster thread has ended.
        let _ = roles.wait_for(condition).await;
    }

    /// Locks the list of the current lease term.
    ///
    /// If the term has changed, the old list first becomes a replica. The guard has blocked the resets of its
    /// connections, so this node must handle them like a failed peer's if it becomes the holder again.
    fn list(&self) -> MutexGuard<'_, List> {
        let mut list = self.list.lock();
        let term = self.lease.current_term();
        if list.term != term {
            let ended = std::mem::replace(&mut *list, List::new(term));
            self.with_replicas(|replicas| replicas.insert_own(&self.name, ended.entries, Instant::now()));
        }
        list
    }

    /// Turns the list into a replica if its lease term has ended.
    fn update_term(&self) {
        let _list = self.list();
    }

    fn with_replicas<T>(&self, change: impl FnOnce(&mut Replicas) -> T) -> T {
        let mut replicas = self.replicas.lock();
        let result = change(&mut replicas);
        self.flags.sessions.has_replicated_sessions.store(replicas.has_sessions(), Relaxed);
        result
    }

    fn change_role(self: &Arc<Self>, before: &Role, role: &Role) {
        self.update_term();
        self.has_changes.send_replace(());
        for peer in before.peers.keys() {
            if !role.peers.contains_key(peer) {
                self.set_subscribed(*peer, false);
            }
        }

        let holds = role.holder.as_ref() == Some(&self.name);
        if !holds {
            *self.resumed.lock() = HashSet::new();
        }
        let is_takeover = role.takeovers != before.takeovers;
        let orphans = self.with_replicas(|replicas| {
            // A node that has finished a drain has no connections left to take over.
            for (node, count) in &role.drains {
                if before.drains.get(node) != Some(count) {
                    replicas.discard(node);
                }
            }
            if !holds {
                replicas.accept_all();
            }
            for node in &role.relayed {
                replicas.accept(node);
            }
            if holds && is_takeover { replicas.take_orphans(&role.relayed) } else { Vec::new() }
        });

        if role.reacquisitions_alone != before.reacquisitions_alone {
            self.transfer_queue.force_move();
        }
        if role.returns != before.returns {
            tokio::spawn(takeover::extend_recoveries(Arc::clone(self)));
        }
        if is_takeover {
            tokio::spawn(takeover::adopt_orphans(Arc::clone(self), orphans));
        }
    }

    fn receive(self: &Arc<Self>, SessionCall { from, message, reply }: SessionCall) {
        let is_accepted = match postcard::from_bytes(&message.0) {
            Ok(Message::Update(update)) => {
                // A node that has restarted and acquired the VIPs has no list of its earlier connections.
                // The probes spare those that a replaced worker still serves, because the replies reach its sockets.
                for entry in self.with_replicas(|replicas| replicas.take_outdated(&from, &update)).values() {
                    let Connection { client, address } = entry.connection();
                    self.failover.abandon((client, address));
                }
                self.with_replicas(|replicas| replicas.apply(from, update, Instant::now()))
            }
            Ok(Message::BatchPart(part)) => {
                let shared = Arc::clone(self);
                tokio::spawn(async move {
                    let is_accepted = transfer_queue::receive(&shared, from, part).await.is_some();
                    reply.send(is_accepted)
                });
                return;
            }
            Ok(Message::AwaitRecoveries) => {
                let shared = Arc::clone(self);
                tokio::spawn(async move { reply.send(transfer_queue::wait_for_recoveries(&shared).await) });
                return;
            }
            Ok(Message::Abandoned(connections)) => abandoned::accept(self, &connections),
            Ok(Message::Started) => {
                let shared = Arc::clone(self);
                tokio::spawn(async move { shared.reroute(Reroute::Restarted(from), Vec::new()).await });
                true
            }
            Err(_) => false,
        };
        // The sender repeats a message whose reply is lost.
        let _ = reply.send(is_accepted);
    }

    /// Sends a request to the cluster thread, and waits for its effect. Returns `None` if it is refused.
    async fn reroute(&self, change: Reroute, connections: Vec<Connection>) -> Option<()> {
        let (reply, done) = oneshot::channel();
        self.reroute_tx.send((change, connections, reply)).await.ok()?;
        done.await.ok()
    }

    fn raise_problem(&self, text: String) {
        *self.last_problem_at.lock() = Some(Instant::now());
        self.events.raise(PROBLEM, "", text);
    }
}
