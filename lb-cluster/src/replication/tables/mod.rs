//! Stick table replication. Each node sends its changed entries to the others in batches, after a delay of a few
//! milliseconds. Updates bypass the Raft log and never delay a request. `lb_engine::table` merges them. The
//! records of what rules write (`memory`) travel in the same stream.
//!
//! The messages have these fields:
//!
//! | Field | Meaning |
//! |---|---|
//! | `updates` | The updates. Its last message has the sender's time. |
//! | `run_id` | The sender's incarnation, an ID that changes at each start. |
//! | `full_sync_flags` | In a full sync, whether this request is the first, and whether it is the last. |
//! | `sequence` | The sender's latest *probe*, a number that it raises to find out when it has caught up. |
//! | `acknowledged` | The receiver's incarnation and probe. The sender has sent all changes that it made before that probe arrived. |

mod access;
mod outbox;
mod peers;
mod receiver;
mod sender;

use crate::events::Events;
pub use crate::messages::tables::{TableUpdates, TableUpdatesWithAck};
use crate::replication::memory::Writes;
use crate::replication::memory::older::OlderNodes;
use crate::runtime::{incarnation_id, timeout, wall_millis};
use crate::state::NodeId;
use access::TableAccess;
use futures_util::future::{join, join_all};
use lb_proxy::base::table::Tables;
use lb_proxy::change::ActivePlan;
use parking_lot::Mutex;
use peers::Peers;
pub(crate) use sender::run;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// Maximum time for which a stopping node waits for its peers to receive its last changes.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(300);

/// Shared handle to this node's stream of stick tables and writes.
#[derive(Clone, Default)]
pub struct TableReplicator {
    /// `None` if replication is disabled.
    inner: Option<Arc<Inner>>,
}

struct Inner {
    older_nodes: OlderNodes,
    writes: Arc<Writes>,
    /// Identifier of this run of the node, which changes on every start.
    incarnation: u64,
    /// Wakes the task that queues updates, because there is news from a peer or a request from this node.
    wakeup: Notify,
    /// Signalled when a peer has answered a probe.
    answers: watch::Sender<()>,
    access: TableAccess,
    active_plan: Mutex<Option<Arc<ActivePlan>>>,
    /// Stick tables for tests in which a cluster node runs without a proxy.
    test_tables: OnceLock<Arc<Tables>>,
    peers: Mutex<Peers>,
    /// The IDs of the other members that run proxies, by name.
    members: Mutex<BTreeMap<String, NodeId>>,
}

impl TableReplicator {
    /// Creates a replicator with table replication enabled, unlike `Default`.
    pub fn new(events: Events) -> Self {
        let inner = Inner {
            older_nodes: OlderNodes::default(),
            writes: Arc::new(Writes::new(events)),
            incarnation: incarnation_id(),
            wakeup: Notify::new(),
            answers: watch::Sender::default(),
            access: TableAccess::default(),
            active_plan: Mutex::default(),
            test_tables: OnceLock::new(),
            peers: Mutex::default(),
            members: Mutex::default(),
        };
        Self { inner: Some(Arc::new(inner)) }
    }

    /// Creates the replication state for a test node that has stick tables but runs no proxy.
    pub fn of(tables: Arc<Tables>) -> Self {
        let replicator = Self::new(Events::default());
        start_clock(&tables);
        if let Some(inner) = &replicator.inner {
            inner.test_tables.get_or_init(|| tables);
        }
        replicator
    }

    pub(crate) fn older_nodes(&self) -> Option<&OlderNodes> {
        self.inner.as_ref().map(|inner| &inner.older_nodes)
    }

    /// Returns the records of what rules, scripts and DNS write.
    pub(crate) fn writes(&self) -> Option<&Arc<Writes>> {
        self.inner.as_ref().map(|inner| &inner.writes)
    }

    /// Returns whether table replication is enabled. It is disabled only in an instance created with
    /// `Default`.
    pub(crate) fn is_enabled(&self) -> bool {
        self.inner.is_some()
    }

    /// Returns whether this node has received the certificates and stick tables of all `peers` since
    /// its start.
    pub(crate) fn is_synced_with(&self, mut peers: impl Iterator<Item = NodeId>) -> bool {
        let Some(inner) = &self.inner else { return true };
        let is_attached = inner.active_plan.lock().is_some();
        is_attached
            && peers.all(|peer| inner.older_nodes.is_synced_with(peer) && inner.peers.lock().has_synced(peer))
    }

    /// Returns whether a peer that is in contact has yet to send all its stick tables, records and certificates.
    pub(crate) fn is_receiving_sync(&self) -> bool {
        let Some(inner) = &self.inner else { return false };
        inner.peers.lock().is_receiving_sync()
    }

    /// Returns whether a peer is known to have stick table entries or records that have yet to arrive.
    pub(crate) fn lacks_data(&self) -> bool {
        self.inner.as_ref().is_some_and(|inner| inner.peers.lock().lacks_data())
    }

    /// Connects the replication of stick tables and secrets to the local proxy, once that has started.
    pub(super) fn attach_engine(&self, active_plan: &Arc<ActivePlan>) {
        if let Some(inner) = &self.inner {
            start_clock(&active_plan.plan().tables);
            *inner.active_plan.lock() = Some(Arc::clone(active_plan));
            lb_proxy::model::written::enable();
            inner.wakeup.notify_one();
        }
    }

    /// Returns the configuration of this node's proxy, or `None` if no proxy is running.
    pub(crate) fn plan(&self) -> Option<Arc<lb_proxy::compile::Plan>> {
        Some(self.active_plan()?.plan())
    }

    pub(crate) fn active_plan(&self) -> Option<Arc<ActivePlan>> {
        self.inner.as_ref()?.active_plan.lock().clone()
    }

    /// Returns the ID of the member `name`, if it is another node with proxies.
    pub(crate) fn peer_named(&self, name: &str) -> Option<NodeId> {
        self.inner.as_ref()?.members.lock().get(name).copied()
    }

    /// Waits until this node has every table change that `peer` had at some moment after the call. Never returns while
    /// the peer is unreachable. Cancel safe.
    pub(crate) async fn catch_up_with(&self, peer: NodeId) {
        let Some(inner) = self.inner.as_ref().filter(|inner| inner.tables().is_some()) else { return };
        let mut answers = inner.answers.subscribe();
        let probe = inner.peers.lock().start_probe();
        inner.wakeup.notify_one();
        while !inner.peers.lock().has_answered(peer, probe) {
            // This cannot fail, because `inner` owns the sender.
            let _ = answers.changed().await;
        }
    }

    /// Waits until the member `name` has this node's table changes and TLS files. Never returns while it is unreachable.
    /// Cancel safe.
    pub(crate) async fn wait_until_received_by(&self, name: &str) {
        let Some(inner) = &self.inner else { return };
        // A member that has only just joined is unknown here, and is catching up anyway.
        let Some(peer) = self.peer_named(name) else { return };
        join(self.catch_up_with(peer), inner.older_nodes.wait_until_received_by(peer)).await;
    }

    /// Waits until the peers have received the last changes of this node, which is about to stop.
    pub(crate) async fn flush(&self) {
        let Some(inner) = &self.inner else { return };
        let peers = inner.peers.lock().present();
        let exchanges = join_all(peers.into_iter().map(|peer| self.catch_up_with(peer)));
        // A peer may have died just now.
        let _ = timeout(FLUSH_TIMEOUT, exchanges).await;
    }

    /// Stops counting the open connections of `peer`, until it sends its counts again.
    pub(crate) fn discount_connections(&self, peer: NodeId) {
        if let Some(inner) = &self.inner {
            inner.peers.lock().discount_connections(peer);
            inner.wakeup.notify_one();
        }
    }
}

/// Sets the clock that orders the overwrites in `tables` to the time of day, which serves until a peer sends its time.
fn start_clock(tables: &Tables) {
    tables.raise_clock(wall_millis().saturating_mul(1000));
}

/// Returns a number above 0 that grows whenever a reload creates a shared table, which then needs a full sync.
fn generation(tables: &Tables) -> u64 {
    tables.newest_shared() + 1
}

impl Inner {
    /// Records that `peer` has received all changes up to `time`.
    fn record_delivery(&self, tables: &Tables, peer: NodeId, time: u64) {
        if self.peers.lock().has_synced_generation(peer, generation(tables)) {
            tables.record_in_sync(peer.0, time);
            self.writes.record_in_sync(peer.0, time);
        }
    }

    /// Returns the records together with the proxy that they apply to, once that has started.
    fn proxy_writes(&self) -> Option<(Arc<Writes>, Arc<ActivePlan>)> {
        Some((Arc::clone(&self.writes), self.active_plan.lock().clone()?))
    }

    /// Returns the proxy's stick tables, once it has started.
    fn tables(&self) -> Option<Arc<Tables>> {
        if let Some(tables) = self.test_tables.get().cloned() {
            return Some(tables);
        }
        let active_plan = self.active_plan.lock().clone()?;
        Some(Arc::clone(&active_plan.plan().tables))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::messages::blob::Blob;
    use futures_util::FutureExt;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};
    use lb_proxy::base::table::{Data, Entry};
    use std::sync::mpsc;

    /// Returns tables with a single entry, whose `gpc0` is `count`.
    pub(super) fn tables_with_count(count: u64) -> (Arc<Tables>, Arc<Entry>) {
        let text = "
            backend t
                stick-table type string size 10 store gpc0,conn_cur cluster
";
        let (config, _) = parse(&[Source::new("lb.cfg", text.to_owned())], &SystemWorld::default());
        let tables = Arc::new(Tables::succeed(&config, None));
        let entry = tables.all()[0].enter(b"client").unwrap();
        tables.all()[0].add(&entry, Data::Gpc0, 0, count).unwrap();
        (tables, entry)
    }

    /// Runs `step`, and checks that it yields while another thread holds the lock of `entry`.
    async fn assert_yields<T>(entry: &Entry, step: impl Future<Output = T>) -> T {
        let mut step = std::pin::pin!(step);
        let (locked, is_locked) = mpsc::channel();
        let (release, released) = mpsc::channel::<()>();
        let hold = move || {
            locked.send(()).unwrap();
            released.recv_timeout(lb_harness::wait::TIMEOUT)
        };
        std::thread::scope(|scope| {
            scope.spawn(move || entry.while_locked(hold));
            is_locked.recv().unwrap();
            assert!(step.as_mut().now_or_never().is_none(), "the step blocked its thread");
            drop(release);
        });
        step.await
    }

    #[tokio::test]
    async fn locked_entry_does_not_block_the_cluster_thread() {
        let (tables, entry) = tables_with_count(1);
        let replicator = TableReplicator::of(Arc::clone(&tables));
        let inner = replicator.inner.as_ref().unwrap();
        inner.peers.lock().set_me(NodeId(1));

        // The second incarnation is a restart of the peer.
        for run_id in [1, 2] {
            let messages = tables_with_count(5).0.encode_batch().into_iter().map(Blob).collect();
            let updates = TableUpdates { from: NodeId(2), run_id, full_sync_flags: None, messages };
            assert_yields(&entry, replicator.receive(&updates)).await;
        }

        let access = inner.access.acquire().await;
        replicator.discount_connections(NodeId(2));
        assert_yields(&entry, sender::discount_connections(inner, &access, &tables)).await;
        assert_eq!(tables.all()[0].read(&entry, Data::Gpc0, 0), Some(6));
        assert_eq!(assert_yields(&entry, sender::next_batch(inner, &access, &tables)).await.len(), 1);
        assert!(!tables.has_updates());

        let mut cursor = sender::SyncCursor::default();
        let message = sender::next_sync_message(inner, &access, &tables, &mut cursor);
        assert!(assert_yields(&entry, message).await.is_some());
    }
}
