//! Keeps the list of this node's connections up to date, and sends its changes to each peer.
//!
//! If this node fails, the next holder of the VIPs uses the list to reset the clients, which would otherwise wait for a
//! timeout. The connections come from two sources. The *roster* is the table in which the traffic threads record those
//! that they have accepted. A periodic scan of the kernel's sockets finds those for which the proxy has no socket.
//! These include the *inherited* connections, which a worker that this one has replaced still serves.

use super::Shared;
use super::list::MAX_ENTRIES;
use super::messages::{Entry, Key, Message};
use crate::runtime::incarnation_id;
use crate::state::NodeId;
use lb_consensus::raft::SessionLink;
use lb_vip::kernel::{self, Connection, SendQueues, unowned_connections};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// Minimum time between two readings of the roster. A connection is listed only once it has lasted for two readings.
const ROSTER_INTERVAL: Duration = Duration::from_millis(12);
/// Delay after an update that contains sessions, so that further changes to sessions share the next update.
const SESSION_BATCH_DELAY: Duration = Duration::from_millis(1);
/// Interval between empty updates, which detect that a peer has restarted and lost its copy of the list.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(250);
/// Replaces `KEEPALIVE_INTERVAL` while the list is empty.
const IDLE_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const UPDATE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Maximum number of attempts to report this node's start. They last about as long as an idle relay.
const MAX_START_REPORTS: usize = 25;
/// Minimum time between two scans of the kernel's sockets.
const MIN_SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// Ratio of the time between two scans to the duration of one. It limits the scans to 0.1 % of a CPU.
const SCAN_IDLE_FACTOR: u32 = 1000;
/// Maximum time between two scans. Without it, a scan that was slow only because of a busy CPU would delay the next.
const MAX_SCAN_INTERVAL: Duration = Duration::from_secs(5);

impl Shared {
    pub(super) fn set_subscribed(&self, peer: NodeId, is_subscribed: bool) {
        self.subscribers.send_if_modified(|peers| {
            let was_empty = peers.is_empty();
            if is_subscribed {
                peers.insert(peer);
            } else {
                peers.remove(&peer);
            }
            peers.is_empty() != was_empty
        });
    }

    pub(super) fn publish(&self, changes: impl IntoIterator<Item = (Key, Option<Entry>)>) {
        let mut list = self.list();
        let mut has_changed = false;
        for (key, entry) in changes {
            has_changed |= list.set(key, entry);
        }

        if has_changed {
            self.has_changes.send_replace(());
        }
        if list.is_full() {
            self.raise_problem(format!(
                "the other nodes receive only {MAX_ENTRIES} of this node's connections."
            ));
        }
    }
}

/// Lists the connections that the traffic threads have accepted.
///
/// A closed connection stays listed if the kernel still has data for it. This node may fail or exit before
/// [`publish_kernel_only`] finds that data, and the next holder must then reset the client.
pub(super) async fn publish_accepted(shared: Arc<Shared>) {
    let roster = &shared.failover.roster;
    let mut queues = SendQueues::open().ok();
    loop {
        roster.changed().await;
        // Most closed connections have only their FIN in the send queue, which counts as one byte. Listing those too is
        // affordable only after a handover, when this node accepts no more connections.
        let min_queued_bytes = if shared.role.borrow().is_draining { 0 } else { 2 };

        let mut changes = Vec::new();
        for (slot, addresses) in roster.take_changes() {
            let entry =
                addresses.map(|(client, local)| Entry::Connection(Connection::canonical(client, local)));
            changes.push((Key::Accepted(slot), entry));
        }
        if let Some(queues) = &mut queues {
            // If a changed slot had an entry, that entry's connection has been closed.
            let closed = listed_connections(&shared, &changes);
            for (connection, length) in closed.iter().zip(queues.lengths(&closed)) {
                if length.is_some_and(|length| length >= min_queued_bytes) {
                    changes.push(kernel_only(*connection));
                }
            }
        }
        shared.publish(changes);
        sleep(ROSTER_INTERVAL).await;
    }
}

/// Returns the connections that `changes` would replace or remove.
fn listed_connections(shared: &Shared, changes: &[(Key, Option<Entry>)]) -> Vec<Connection> {
    let list = shared.list();
    changes.iter().filter_map(|(key, _)| list.entries.get(key)).map(Entry::connection).collect()
}

/// Lists and returns the inherited connections to `vips`. Replaced workers accept no further ones, so these are the
/// connections that exist when the node starts.
pub(super) async fn publish_inherited(shared: &Shared, vips: Vec<IpAddr>) -> HashSet<Connection> {
    if vips.is_empty() {
        return HashSet::new();
    }
    let Some(inherited) = scan_all(vips).await else {
        shared.raise_problem("cannot list the connections of the replaced worker.".to_owned());
        return HashSet::new();
    };
    shared.publish(inherited.iter().copied().map(kernel_only));
    inherited.into_iter().collect()
}

/// Lists the connections for which this process has no socket: those in an accept queue because of `maxconn`, closed
/// ones with unsent data, and the `inherited` ones until they end.
pub(super) async fn publish_kernel_only(shared: Arc<Shared>, mut inherited: HashSet<Connection>) {
    let mut changes = shared.has_changes.subscribe();
    let mut pause = MIN_SCAN_INTERVAL;
    loop {
        let mut vips = listed_vips(&shared);
        if vips.is_empty() {
            // This cannot fail, because `shared` owns the sender.
            let _ = changes.changed().await;
            continue;
        }
        sleep(pause).await;

        let began = Instant::now();
        vips.extend(listed_vips(&shared));
        let vips: Vec<_> = vips.into_iter().collect();
        // Start with a removal for each `KernelOnly` entry (these sort last), which the scan overrides if it finds the
        // connection. Collect them beforehand, because the scan may miss the entries that are added while it runs.
        let mut updates: BTreeMap<_, _> =
            shared.list().entries.range(Key::KernelOnly(0)..).map(|(key, _)| (*key, None)).collect();
        if !inherited.is_empty()
            && let Some(open) = scan_all(vips.clone()).await
        {
            inherited = open.into_iter().filter(|connection| inherited.contains(connection)).collect();
        }
        let found = lb_wire::task::run_blocking(move || unowned_connections(&vips, MAX_ENTRIES)).await;
        pause = (began.elapsed() * SCAN_IDLE_FACTOR).clamp(MIN_SCAN_INTERVAL, MAX_SCAN_INTERVAL);

        if let Ok(Ok(connections)) = found {
            updates.extend(connections.into_iter().map(kernel_only));
        }
        updates.extend(inherited.iter().copied().map(kernel_only));
        shared.publish(updates);
    }
}

/// Returns the connections of all processes to `vips`, or `None` if the scan fails.
async fn scan_all(vips: Vec<IpAddr>) -> Option<Vec<Connection>> {
    lb_wire::task::run_blocking(move || kernel::connections(&vips, MAX_ENTRIES)).await.ok()?.ok()
}

fn listed_vips(shared: &Shared) -> BTreeSet<IpAddr> {
    shared.list().entries.values().map(|entry| entry.connection().address.ip()).collect()
}

/// Returns the change that lists a connection for which this process has no socket.
fn kernel_only(connection: Connection) -> (Key, Option<Entry>) {
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(connection);
    (Key::KernelOnly(hash), Some(Entry::Connection(connection)))
}

/// Reports this node's start to a peer, which may still be relaying the connections of the previous run.
pub(super) async fn report_start(mut link: SessionLink) {
    for _ in 0..MAX_START_REPORTS {
        if link.call(Message::Started.encode(), UPDATE_TIMEOUT).await.is_ok() {
            return;
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Keeps the replica on one peer up to date.
pub(super) async fn send_to(shared: Arc<Shared>, peer: NodeId, mut link: SessionLink) {
    let mut changes = shared.has_changes.subscribe();
    shared.list().unsubscribe(peer);
    for sequence in incarnation_id()..=u64::MAX {
        changes.mark_unchanged();
        if shared.list().is_up_to_date(peer) {
            let is_idle = shared.list().entries.is_empty();
            let interval = if is_idle { IDLE_KEEPALIVE_INTERVAL } else { KEEPALIVE_INTERVAL };
            // After the timeout, an empty update serves as the keepalive.
            let _ = timeout(interval, changes.changed()).await;
        }

        let term = shared.list().term;
        let update = shared.list().take_update(peer, sequence);
        let is_first = update.is_first;
        let has_sessions = matches!(update.changes.first(), Some((Key::Session(_), _)));
        let message = Message::Update(update).encode();

        // Repeat the update until the peer responds. If it refuses one, it has lost its copy and must start again.
        while term.is_some() && shared.list().term == term {
            let response = link.call(message.clone(), UPDATE_TIMEOUT).await;
            shared.set_subscribed(peer, response.is_ok());
            match response {
                Ok(true) if is_first => shared.list().subscribe(peer),
                Ok(true) => {}
                Ok(false) if !is_first => shared.list().unsubscribe(peer),
                Ok(false) | Err(_) => {
                    sleep(RETRY_DELAY).await;
                    continue;
                }
            }
            break;
        }
        if has_sessions {
            sleep(SESSION_BATCH_DELAY).await;
        }
    }
}
