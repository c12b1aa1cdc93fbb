//! In-memory replication of certificates, certificate lists and TLS ticket keys.
//!
//! The data includes private keys, so it never enters the Raft log or reaches a disk. A starting node
//! fetches it from its peers.
//!
//! Storing the data encrypted in the Raft log would require encryption keys that survive the renewal of the
//! nodes' own certificates. The log is not needed for ordering either, because each certificate, list or
//! key set is a separately versioned record. Nodes compare a digest of their records after each change and
//! periodically, and exchange the newer versions.
//!
//! `broadcasts` replicates the other secrets: broadcast commands and the key of QUIC's stateless resets. `writes`
//! replicates what rules, scripts and DNS write.

pub(crate) mod broadcasts;
mod store;
pub(crate) mod writes;

use crate::control::View;
use crate::messages::secrets::{Body, Record, SyncMessage, Version};
use crate::peer_tasks::PeerTasks;
use crate::runtime::{Tasks, now, since, sleep, sleep_coarse, timeout, wall_millis, wall_seconds};
use crate::state::NodeId;
use broadcasts::Broadcasts;
use lb_consensus::raft::{Line, Node, Role};
use lb_overrides::{Owner, Stamp};
use lb_proxy::change::{ActivePlan, Applied, TlsCommand};
use lb_proxy::compile::Plan;
use lb_tls::{FileCopy, Seeds};
use lb_wire::process::{self, Severity};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use store::Records;
use tokio::sync::watch;

/// Interval between membership polls, and delay before retrying an unreachable peer.
const PEER_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between membership polls until this node has joined a cluster and has its ticket secrets.
const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Interval between anti-entropy comparisons. Changes are pushed immediately, so a comparison only
/// repairs lost messages.
const ANTI_ENTROPY_INTERVAL: Duration = Duration::from_secs(3);
/// Timeout for a peer's response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Time a new leader waits to sync with its peers before it rotates the ticket secrets.
const LEADER_SYNC_DELAY: Duration = Duration::from_secs(5);
/// Rotation period of the TLS session ticket secrets, in seconds. Three secrets are kept, of which one
/// encrypts new tickets.
const TICKET_ROTATION_SECS: i64 = 8 * 3600;
/// Name of the record that holds the secrets from which ticket keys are derived.
const TICKET_SEEDS_RECORD: &str = "seeds";

/// Shared handle to this node's replicated TLS records.
#[derive(Clone, Default)]
pub(crate) struct SecretReplicator(Arc<Inner>);

#[derive(Default)]
struct Inner {
    broadcasts: Broadcasts,
    active_plan: OnceLock<Arc<ActivePlan>>,
    records: Mutex<Records>,
    /// When this process loaded its first files, in milliseconds since the Unix epoch.
    started: OnceLock<u64>,
    me: Mutex<Option<NodeId>>,
    /// Certificates and ticket secrets waiting to be applied to the running proxy, by name.
    pending: Mutex<BTreeMap<String, PendingRecord>>,
    /// Number of records that were added to `pending` by peers or by ticket rotation.
    queued: AtomicU64,
    /// Value of `queued` up to which the records have been applied to the proxy or have failed.
    processed: watch::Sender<u64>,
    /// Wakes the thread that applies pending records.
    wake_tx: Mutex<Option<tokio::sync::mpsc::Sender<()>>>,
    /// Signals a change of `records` to the tasks that synchronise with the peers.
    written: watch::Sender<()>,
    is_leader: AtomicBool,
    /// Whether this node has fetched the existing certificates and ticket secrets from a peer since
    /// startup. Any that arrive afterwards are treated as new changes.
    has_synced: AtomicBool,
    /// Current peers with which this node has completed a sync since its start.
    synced_peers: Mutex<BTreeSet<NodeId>>,
    /// The digest of each peer's records, if it has responded to the last request.
    peer_digests: watch::Sender<BTreeMap<NodeId, u64>>,
}

struct PendingRecord {
    record: Record,
    /// Whether the change was just made, as opposed to being replayed after a start or reload.
    is_new: bool,
}

/// Capacity of the channel that wakes the thread that applies replicated secrets. It can be small because it
/// carries only wake-ups, not the secrets.
const WAKE_CHANNEL_CAPACITY: usize = 8;

impl SecretReplicator {
    pub(crate) fn broadcasts(&self) -> &Broadcasts {
        &self.0.broadcasts
    }

    /// Starts the thread that applies replicated secret records to the running proxy as they arrive.
    pub(super) fn attach_engine(&self, active_plan: &Arc<ActivePlan>) {
        self.0.active_plan.get_or_init(|| Arc::clone(active_plan));

        // Use tokio's channel. The sender has real-time priority, and on a full `std` channel it could spin while it
        // waits for the receiver that it has preempted.
        let (wake_tx, mut wake_rx) = tokio::sync::mpsc::channel::<()>(WAKE_CHANNEL_CAPACITY);
        let inner = Arc::downgrade(&self.0);
        let active_plan = Arc::clone(active_plan);
        let work = move || {
            while wake_rx.blocking_recv().is_some() {
                let Some(inner) = inner.upgrade() else { break };
                apply_pending(&inner, &active_plan);
            }
        };

        let started = std::thread::Builder::new().name("lb-cluster-tls".into()).spawn(work);
        if let Err(error) = started {
            let text = format!("cannot start the certificate replication thread: {error}.");
            process::report(Severity::Alert, &text);
            return;
        }
        *self.0.wake_tx.lock() = Some(wake_tx);
        self.wake();
    }

    /// Applies all records to a newly loaded configuration, before it carries traffic.
    pub(super) fn prepare(&self, owner: &Owner, plan: &Plan) {
        self.0.started.get_or_init(wall_millis);
        // Until the cluster has ticket secrets, use some that this node can share if it becomes the leader.
        if plan.store.derived_ticket_keys.seeds().is_none()
            && let Some(seeds) = random_seeds()
        {
            plan.store.seed(&seeds);
        }

        let records = self
            .export()
            .into_iter()
            .map(|(name, record)| (name, PendingRecord { record, is_new: false }))
            .collect();
        apply_records(&self.0, records, |pending| apply(&self.0, owner, plan, pending));
        self.wake();
    }

    /// Returns the TLS files that runtime commands have edited.
    pub(super) fn edited_files(&self) -> Vec<FileCopy> {
        let mut files = Vec::new();
        for (_, record) in self.export() {
            if let Body::File(copy) = record.body {
                files.push(copy);
            }
        }
        files
    }

    /// Returns all records.
    pub(super) fn export(&self) -> Vec<(String, Record)> {
        self.0.records.lock().iter().map(|(name, record)| (name.clone(), record.clone())).collect()
    }

    /// Stores the records of the process that this one replaces. Call this before [`Self::prepare`].
    pub(super) fn import(&self, records: Vec<(String, Record)>) {
        for (name, record) in records {
            if self.0.records.lock().put(name, record) {
                self.0.written.send_replace(());
            }
        }
    }

    /// Queues a replicated secret record to be applied to the running proxy.
    fn enqueue(&self, name: String, record: Record, is_new: bool) {
        self.0.pending.lock().insert(name, PendingRecord { record, is_new });
        self.0.queued.fetch_add(1, Ordering::Release);
        self.wake();
    }

    fn wake(&self) {
        if let Some(wake_tx) = &*self.0.wake_tx.lock() {
            // Ignore a send error: a full channel means that a wake-up is already pending.
            let _ = wake_tx.try_send(());
        }
    }

    /// Checks that a record for the TLS file `name` of `size` bytes fits.
    pub(super) fn reserve(&self, name: &str, size: usize) -> Applied {
        self.0.records.lock().reserve(name, size).map_err(|reason| format!("Nothing was changed: {reason}."))
    }

    /// Replicates a TLS file that a local runtime API command has changed at `date`.
    pub(super) fn publish(&self, copy: FileCopy, date: Stamp) {
        self.write(copy.key(), Body::File(copy), date.div_ceil(1000));
    }

    /// Writes a record at the time `now`, in milliseconds since the Unix epoch.
    fn write(&self, name: String, body: Body, now: u64) {
        let me = self.0.me.lock().unwrap_or_default();
        let written = self.0.records.lock().write(me, now, name.clone(), body);
        match written {
            Ok(()) => {
                self.0.written.send_replace(());
            }
            Err(reason) => process::report(
                Severity::Warning,
                &format!("cannot replicate the change to '{name}': {reason}."),
            ),
        }
    }

    /// Returns whether this node was the leader at the last status poll.
    pub(super) fn is_leader(&self) -> bool {
        self.0.is_leader.load(Ordering::Relaxed)
    }

    /// Returns whether this node has received all of `peer`'s certificates, secrets and commands since this
    /// node started, and has applied them to the proxy.
    pub(super) fn is_synced_with(&self, peer: NodeId) -> bool {
        self.0.synced_peers.lock().contains(&peer)
            && !self.0.broadcasts.is_catching_up()
            && *self.0.processed.borrow() >= self.0.queued.load(Ordering::Acquire)
    }

    /// Returns whether a peer that responds has yet to complete its first sync with this node.
    pub(super) fn is_receiving_sync(&self) -> bool {
        let synced = self.0.synced_peers.lock();
        self.0.peer_digests.borrow().keys().any(|peer| !synced.contains(peer))
    }

    /// Waits until `peer` has the same records as this node. Cancel safe.
    pub(super) async fn wait_until_received_by(&self, peer: NodeId) {
        let mut digests = self.0.peer_digests.subscribe();
        loop {
            let peer_digest = digests.borrow_and_update().get(&peer).copied();
            if peer_digest == Some(self.0.records.lock().digest()) {
                return;
            }
            // This cannot fail, because `self` owns the sender.
            let _ = digests.changed().await;
        }
    }

    /// Merges a peer's sync message, and returns the response once the running proxy has the records. The peer takes the
    /// response's digest as the confirmation of a command.
    pub(crate) async fn handle_sync(&self, message: &SyncMessage) -> SyncMessage {
        self.merge(message);
        let response = self.0.records.lock().sync_message(Some(message));
        if self.0.active_plan.get().is_some() {
            let queued = self.0.queued.load(Ordering::Acquire);
            let mut processed = self.0.processed.subscribe();
            // After the timeout, the peer no longer waits for the response.
            let _ = timeout(REQUEST_TIMEOUT, processed.wait_for(|processed| *processed >= queued)).await;
        }
        response
    }

    fn merge(&self, message: &SyncMessage) {
        let mut records = self.0.records.lock();
        let is_new = self.0.has_synced.load(Ordering::Relaxed);
        let mut accepted = Vec::new();
        for (name, record) in &message.notes {
            if records.put(name.clone(), Record::clone(record)) {
                accepted.push((name.clone(), record.clone()));
            }
        }
        if records.digest() == message.digest {
            self.0.has_synced.store(true, Ordering::Relaxed);
        }
        drop(records);

        if !accepted.is_empty() {
            self.0.written.send_replace(());
        }
        for (name, record) in accepted {
            self.enqueue(name, record, is_new);
        }
    }

    fn has_ticket_seeds(&self) -> bool {
        self.0.records.lock().get(TICKET_SEEDS_RECORD).is_some()
    }

    /// Makes this node's ticket secrets those of the cluster, so that the tickets that it has issued stay valid.
    ///
    /// The cluster may have secrets that this node has yet to receive. The version therefore falls with time, and is
    /// below that of every rotation, so that the existing record wins.
    fn share_own_seeds(&self) {
        let own = self.0.active_plan.get().and_then(|active| active.plan().store.derived_ticket_keys.seeds());
        let Some(seeds) = own.or_else(random_seeds) else { return };
        let count = u64::from(u32::MAX).saturating_sub(wall_millis() / 1000);
        let version = Version { count, node: self.0.me.lock().unwrap_or_default() };
        let record = Record { version, body: Body::Seeds(seeds, wall_seconds()) };
        let is_stored = self.0.records.lock().put(TICKET_SEEDS_RECORD.to_owned(), record.clone());
        if is_stored {
            self.0.written.send_replace(());
            self.enqueue(TICKET_SEEDS_RECORD.to_owned(), record, true);
        }
    }

    /// Creates the cluster's ticket secrets, or rotates them if due. `age` is the time since this node became leader.
    fn rotate(&self, age: Duration) {
        let now = wall_seconds();
        let current = self.0.records.lock().get(TICKET_SEEDS_RECORD).cloned();
        let Some(Body::Seeds([_, second, last], created)) = current else {
            self.share_own_seeds();
            return;
        };
        if age < LEADER_SYNC_DELAY || (now - created).abs() < TICKET_ROTATION_SECS {
            return;
        }

        // Drop the oldest ticket secret and append a new one. The new secret is not used for encryption
        // until the next rotation, so that all nodes receive it first.
        let Some(next) = lb_tls::secret() else { return };
        let body = Body::Seeds([second, last, next], now);
        self.write(TICKET_SEEDS_RECORD.to_owned(), body.clone(), wall_millis());
        self.enqueue(TICKET_SEEDS_RECORD.to_owned(), Record { version: Version::default(), body }, true);
    }
}

fn random_seeds() -> Option<Seeds> {
    Some([lb_tls::secret()?, lb_tls::secret()?, lb_tls::secret()?])
}

/// Applies the pending certificates, certificate lists and ticket secrets to the running proxy.
fn apply_pending(inner: &Inner, active_plan: &ActivePlan) {
    let queued = inner.queued.load(Ordering::Acquire);
    let pending = std::mem::take(&mut *inner.pending.lock());
    apply_records(inner, pending, |pending| {
        active_plan.with_owner(|owner, plan| apply(inner, owner, plan, pending))
    });
    inner.processed.send_replace(queued);
}

fn apply(inner: &Inner, owner: &Owner, plan: &Plan, pending: &PendingRecord) -> Result<(), String> {
    let Record { version, body } = &pending.record;
    match body {
        Body::File(copy) if pending.is_new => plan.store.apply_copy(copy, true).map(drop),
        Body::File(copy) => {
            let follows_start = inner.started.get().is_some_and(|started| version.count > *started);
            let command = TlsCommand { copy, stamp: version.count.saturating_mul(1000), follows_start };
            command.restore(owner, plan).map(drop)
        }
        Body::Seeds(seeds, _) => {
            plan.store.seed(seeds);
            Ok(())
        }
    }
}

/// Calls `apply` for each record. Those that fail become pending, because a certificate list may arrive before one
/// of its certificates.
fn apply_records(
    inner: &Inner,
    mut remaining: BTreeMap<String, PendingRecord>,
    apply: impl Fn(&PendingRecord) -> Result<(), String>,
) {
    loop {
        let before = remaining.len();
        remaining.retain(|name, pending| {
            let result = apply(pending);
            if let Err(reason) = &result {
                tracing::warn!("cluster: cannot apply the replicated change to {name}: {reason}");
            }
            result.is_err()
        });
        // Retry the failed records as long as each pass applies at least one, because a record may depend
        // on another that was applied after it.
        if remaining.is_empty() || remaining.len() == before {
            break;
        }
    }

    let mut pending = inner.pending.lock();
    for (name, body) in remaining {
        pending.entry(name).or_insert(body);
    }
}

/// Synchronises TLS records with all peers until the future is dropped.
pub(crate) async fn run(node: Arc<Node>, replicator: SecretReplicator, view: watch::Receiver<Option<View>>) {
    let mut peer_tasks: PeerTasks = PeerTasks::default();
    let mut broadcast_tasks: PeerTasks = PeerTasks::default();
    let mut runner = Tasks::new();
    runner.spawn(replicator.broadcasts().clone().run_commands());
    let mut leader_since: Option<Instant> = None;
    let mut is_member = false;
    loop {
        if let Some(View { status, .. }) = view.borrow().clone() {
            let me = status.node;
            is_member = !status.seats.is_empty();
            *replicator.0.me.lock() = Some(me);
            let leads = status.role == Role::Leader;
            replicator.0.is_leader.store(leads, Ordering::Relaxed);
            if leads {
                leader_since.get_or_insert_with(now);
            } else {
                leader_since = None;
            }

            let others = status.proxy_peers();
            replicator.0.synced_peers.lock().retain(|id| others.contains_key(id));
            replicator.0.peer_digests.send_modify(|digests| digests.retain(|id, _| others.contains_key(id)));
            peer_tasks.update(&others, |id, member| {
                ((), sync_peer(node.line(id, member.clone()), replicator.clone()))
            });
            replicator.broadcasts().set_members(&status);
            broadcast_tasks.update(&others, |id, member| {
                let line = node.line(id, member.clone());
                ((), replicator.broadcasts().clone().sync_peer(line, member.name.clone()))
            });
        }

        if let Some(leader_since) = leader_since {
            replicator.rotate(since(leader_since));
        }
        let has_joined = is_member && replicator.has_ticket_seeds();
        tokio::select! {
            biased;
            Some(_) = peer_tasks.join_next() => {}
            Some(_) = broadcast_tasks.join_next() => {}
            () = sleep_coarse(PEER_POLL_INTERVAL), if has_joined => {}
            () = sleep(JOIN_POLL_INTERVAL), if !has_joined => {}
        }
    }
}

/// Synchronises with one peer, immediately after each change and periodically otherwise.
async fn sync_peer(mut line: Line, replicator: SecretReplicator) {
    let mut written = replicator.0.written.subscribe();
    let mut last_response: Option<SyncMessage> = None;
    // This node's and the peer's record digests after the previous exchange. While they differ, the exchange
    // is repeated at once, unless it changed neither digest. That means that one node has no room for more
    // records.
    let mut previous_digests = None;
    loop {
        written.borrow_and_update();
        let message = replicator.0.records.lock().sync_message(last_response.as_ref());
        match line.sync_secrets(message, REQUEST_TIMEOUT).await {
            Ok(answer) => {
                replicator.merge(&answer);
                replicator.0.peer_digests.send_modify(|digests| _ = digests.insert(line.to(), answer.digest));
                let own_digest = replicator.0.records.lock().digest();
                if own_digest == answer.digest {
                    last_response = None;
                } else {
                    let digests = Some((own_digest, answer.digest));
                    last_response = Some(answer);
                    if previous_digests != digests {
                        previous_digests = digests;
                        continue;
                    }
                }
                replicator.0.synced_peers.lock().insert(line.to());
            }
            Err(error) => {
                tracing::debug!("cluster: {error}");
                replicator.0.peer_digests.send_modify(|digests| _ = digests.remove(&line.to()));
                last_response = None;
                // The peer may be back by the time that a record is written.
                if let Ok(Ok(())) = timeout(PEER_POLL_INTERVAL, written.changed()).await {
                    continue;
                }
            }
        }
        tokio::select! {
            biased;
            Ok(()) = written.changed() => {}
            () = sleep_coarse(ANTI_ENTROPY_INTERVAL) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use arc_swap::ArcSwap;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};
    use lb_engine::compile::compile;
    use lb_proxy::compile::Options;

    fn plan() -> Plan {
        let world = SystemWorld::default();
        let (config, _) =
            parse(&[Source::new("test.cfg", "listen l\n bind 127.0.0.1:80\n".to_owned())], &world);
        let options = Options { maxconn: 100, ..Options::new(&world) };
        compile(&Arc::new(config), &options).unwrap().0
    }

    /// Starts a node, and returns it with the secrets of its first tickets.
    fn start() -> (SecretReplicator, Seeds) {
        let replicator = SecretReplicator::default();
        let plan = plan();
        replicator.prepare(&Owner::default(), &plan);
        let seeds = plan.store.derived_ticket_keys.seeds().unwrap();
        replicator.attach_engine(&Arc::new(ActivePlan::new(Arc::new(ArcSwap::from_pointee(plan)))));
        (replicator, seeds)
    }

    fn shared_seeds(replicator: &SecretReplicator) -> Option<Seeds> {
        match replicator.export().pop()?.1.body {
            Body::Seeds(seeds, _) => Some(seeds),
            Body::File(_) => None,
        }
    }

    #[test]
    fn first_leader_shares_the_secrets_of_its_tickets_at_once() {
        let (leader, seeds) = start();
        leader.rotate(Duration::ZERO);
        assert_eq!(shared_seeds(&leader), Some(seeds));
    }

    #[test]
    fn restarted_leader_does_not_replace_the_secrets_of_the_cluster() {
        let seeds = [[7; 32]; 3];
        let a_minute_ago = wall_millis() - 60_000;
        let first = u64::from(u32::MAX) - a_minute_ago / 1000;
        // The cluster has its first secrets, or rotated ones.
        for count in [first, a_minute_ago] {
            let (leader, _) = start();
            leader.rotate(Duration::ZERO);
            let version = Version { count, node: NodeId::default() };
            let notes = vec![("seeds".into(), Record { version, body: Body::Seeds(seeds, 0) })];
            leader.merge(&SyncMessage { notes, ..SyncMessage::default() });
            assert_eq!(shared_seeds(&leader), Some(seeds));
        }
    }

    #[test]
    fn received_record_counts_as_synced_only_once_applied() {
        let plan = plan();
        let replicator = SecretReplicator::default();
        let peer = NodeId::default();
        let record = Record { version: Default::default(), body: Body::Seeds([[0; 32]; 3], 0) };
        replicator.merge(&SyncMessage { notes: vec![("seeds".into(), record)], ..SyncMessage::default() });
        replicator.0.synced_peers.lock().insert(peer);
        assert!(!replicator.is_synced_with(peer));
        apply_pending(&replicator.0, &ActivePlan::new(Arc::new(ArcSwap::from_pointee(plan))));
        assert!(replicator.is_synced_with(peer));
    }

    #[tokio::test]
    async fn record_is_confirmed_only_once_applied() {
        let replicator = SecretReplicator::default();
        let active_plan = Arc::new(ActivePlan::new(Arc::new(ArcSwap::from_pointee(plan()))));
        replicator.0.active_plan.get_or_init(|| Arc::clone(&active_plan));
        let record = Record { version: Default::default(), body: Body::Seeds([[0; 32]; 3], 0) };
        let message = SyncMessage { notes: vec![("seeds".into(), record)], ..SyncMessage::default() };

        let mut response = std::pin::pin!(replicator.handle_sync(&message));
        assert!(timeout(Duration::from_millis(10), &mut response).await.is_err());
        apply_pending(&replicator.0, &active_plan);
        assert_eq!(response.await.digest, replicator.0.records.lock().digest());
    }
}
