//! Keeps a node from serving clients with rules and stick tables that the cluster has changed in its absence.
//!
//! - A holder that returns from a pause drains its connections only once it has caught up (see `pause_recovery`).
//! - A node catches up before it starts to announce the anycast addresses. The route announcer limits that wait.
//! - A new leader has the whole Raft log, but its proxy applies the commands on another thread. The leader waits for
//!   that, for a missed push that it is installing, and after an outage also for the tables of the peers that it
//!   reaches. These waits are limited, because a poor holder is better than none.

use super::contact::Contact;
use super::context::{Context, Local};
use super::ranking::is_candidate;
use crate::replication::memory::purges;
use crate::runtime::{now, since, sleep, timeout};
use crate::state::NodeId;
use futures_util::future::{join, join_all};
use lb_consensus::raft::{Node, Seat, Status};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Timeout of each attempt to obtain the leader's read index.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(1);
const READ_INDEX_RETRY_DELAY: Duration = Duration::from_millis(20);
const APPLY_POLL_INTERVAL: Duration = Duration::from_millis(4);
/// Maximum time for which a new leader waits for its proxy to apply the committed commands and pushes.
const TAKEOVER_COMMANDS_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum time for which a leader waits for its peers' stick tables after an outage.
const TAKEOVER_TABLES_TIMEOUT: Duration = Duration::from_millis(300);
/// Maximum time for which a returning holder waits for the stick tables of peers other than its successor. They may be
/// down.
const OTHER_TABLES_TIMEOUT: Duration = Duration::from_secs(1);

/// A background task that ends when this handle is dropped.
pub(super) struct CatchUp(watch::Receiver<bool>);

impl CatchUp {
    pub(super) fn is_done(&self) -> bool {
        *self.0.borrow()
    }
}

/// The wait of a leader that has yet to acquire the VIPs.
struct Acquisition {
    term: u64,
    began: Instant,
    /// The requests for each peer's stick tables. Empty after an ordinary failover, in which no update was missed.
    tables: Vec<(NodeId, CatchUp)>,
}

/// Delays a leader's acquisition of the VIPs until it has caught up.
#[derive(Default)]
pub(super) struct TakeoverWait {
    /// Set while this node leads, but has yet to acquire the VIPs.
    acquisition: Option<Acquisition>,
}

impl TakeoverWait {
    /// Returns whether a new lease in `term` must wait for this node to catch up. That wait is limited.
    pub(super) fn awaits_catch_up(
        &mut self,
        cx: &mut Context,
        local: Local,
        contact: Contact,
        status: &Status,
        term: Option<u64>,
    ) -> bool {
        let may_acquire = !local.holds_vips() && (cx.has_quorum(status) || local.holds_alone);
        let (Some(term), true) = (term, may_acquire) else {
            self.acquisition = None;
            return false;
        };
        let acquisition = match self.acquisition.take() {
            Some(acquisition) if acquisition.term == term => acquisition,
            _ => start_acquisition(cx, local, contact, status, term),
        };

        let waited = since(acquisition.began);
        let is_reachable =
            |peer: &NodeId| status.acked.get(peer).is_some_and(|at| since(*at) < cx.config.election_timeout);
        let lacks_tables =
            acquisition.tables.iter().any(|(peer, fetch)| is_reachable(peer) && !fetch.is_done());
        self.acquisition = Some(acquisition);
        (waited < TAKEOVER_TABLES_TIMEOUT && lacks_tables)
            || (waited < TAKEOVER_COMMANDS_TIMEOUT
                && (lacks_commands(cx) || is_installing_missed_version(cx)))
    }
}

/// Starts fetching the changes that the cluster has confirmed until now. That never ends without a quorum, or
/// without contact with `successor`.
pub(super) fn start_catch_up(cx: &mut Context, status: &Status, successor: Option<NodeId>) -> CatchUp {
    let work = fetch_changes(cx, status, successor);
    spawn_catch_up(cx, work)
}

/// Serves the route announcer's request to catch up, until the announcer stops waiting for the reply.
pub(super) fn catch_up_for_anycast(cx: &mut Context, status: &Status) {
    let Some(mut reply) = cx.config.flags.catch_up_reply.lock().take() else { return };
    let node = Arc::clone(&cx.node);
    let changes = fetch_changes(cx, status, None);
    let work = async move {
        // The tables' timeout must not run out while this node is still cut off.
        read_index(&node).await;
        changes.await;
    };
    cx.tasks.spawn(async move {
        tokio::select! {
            biased;
            () = reply.closed() => return,
            () = work => {}
        }
        let _ = reply.send(());
    });
}

/// Returns a future that waits for the changes that the cluster has confirmed when it is first polled.
fn fetch_changes(
    cx: &Context,
    status: &Status,
    successor: Option<NodeId>,
) -> impl Future<Output = ()> + Send + use<> {
    let mut tables = Vec::new();
    for seat in status.seats.iter().filter(|seat| is_candidate(seat, status)) {
        let fetch = fetch_tables(cx, seat);
        let is_required = Some(seat.node) == successor;
        tables.push(async move {
            if is_required {
                fetch.await;
            } else {
                let _ = timeout(OTHER_TABLES_TIMEOUT, fetch).await;
            }
        });
    }

    let node = cx.main_node();
    let commands = cx.commands.clone();
    let apply_commands = async move {
        let Some(node) = node else { return std::future::pending().await };
        let index = read_index(&node).await;
        let replica = node.replica();
        while replica.look(|_, applied| applied < index)
            || commands.as_ref().is_some_and(|commands| commands.proxy_lags_behind(index))
        {
            sleep(APPLY_POLL_INTERVAL).await;
        }
    };
    async move {
        join(apply_commands, join_all(tables)).await;
    }
}

fn start_acquisition(
    cx: &mut Context,
    local: Local,
    contact: Contact,
    status: &Status,
    term: u64,
) -> Acquisition {
    // Without a quorum, the log may lack the record of a purge that this node has missed.
    let replication = cx.config.parent.as_ref().map_or(&cx.config.replication, |parent| &parent.replication);
    if local.holds_alone
        && cx.node.replica().look(|state, _| state.last_holder()) != Some(status.node)
        && let Some(plan) = replication.plan()
    {
        purges::empty_caches(plan, &cx.config.events, "it takes over without a quorum");
    }

    let mut tables = Vec::new();
    if contact.follows_outage() {
        for seat in status.seats.iter().filter(|seat| is_candidate(seat, status)) {
            let fetch = fetch_tables(cx, seat);
            tables.push((seat.node, spawn_catch_up(cx, fetch)));
        }
    }
    Acquisition { term, began: now(), tables }
}

/// Returns a future that waits for the current stick tables of `peer`, however long that takes.
fn fetch_tables(cx: &Context, peer: &Seat) -> impl Future<Output = ()> + Send + use<> {
    let replication =
        cx.config.parent.as_ref().map_or(&cx.config.replication, |parent| &parent.replication).clone();
    // The tables use the main cluster's node IDs, which differ from those of an additional VIP group.
    let seats = cx.main_node().map(|node| node.status().seats).unwrap_or_default();
    let id = seats.iter().find(|seat| seat.member.name == peer.member.name).map(|seat| seat.node);
    async move {
        match id {
            Some(id) => replication.catch_up_with(id).await,
            None => std::future::pending().await,
        }
    }
}

/// Returns whether the proxy lacks commands that are known to be committed. Other log entries do not count, so an
/// ordinary failover does not wait.
fn lacks_commands(cx: &Context) -> bool {
    // The election in an additional VIP group proves nothing about the main cluster's log.
    let is_log_behind = cx.config.parent.is_some()
        && cx
            .main_node()
            .is_some_and(|node| node.replica().look(|_, applied| applied) < node.leader_commit());
    is_log_behind || cx.commands.as_ref().is_some_and(|commands| commands.has_unapplied_changes())
}

fn is_installing_missed_version(cx: &Context) -> bool {
    cx.config.main_files().is_some_and(|files| files.is_installing_missed_version())
}

fn spawn_catch_up(cx: &mut Context, work: impl Future<Output = ()> + Send + 'static) -> CatchUp {
    let (sender, receiver) = watch::channel(false);
    cx.tasks.spawn(async move {
        tokio::select! {
            biased;
            () = sender.closed() => {}
            () = work => {
                sender.send_replace(true);
            }
        }
    });
    CatchUp(receiver)
}

/// Returns the leader's read index. The first attempts fail on a node that has yet to hear from the new leader.
async fn read_index(node: &Node) -> u64 {
    loop {
        if let Ok(index) = node.read_index(now() + READ_INDEX_TIMEOUT).await {
            return index;
        }
        sleep(READ_INDEX_RETRY_DELAY).await;
    }
}
