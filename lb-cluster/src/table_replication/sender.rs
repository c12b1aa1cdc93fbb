//! Sending side of stick table replication: collects local updates and delivers them to each peer.
//!
//! Updates travel in numbered *batches*. A batch is *settled* once all peers have accounted for it (see `settlement`).
//! Until then, cluster-wide limits assume that each peer has counted as many requests as the batch contains. A peer
//! that is new, or has lost updates, gets a *full sync* of all entries.
//!
//! The messages have these fields:
//!
//! | Field | Meaning |
//! |---|---|
//! | `parcel` | The updates. |
//! | `life` | The sender's incarnation, an ID that changes at each start. |
//! | `lesson` | In a full sync, whether this message is the first, and whether it is the last. |
//! | `told` | The last batch that the sender has sent completely. |
//! | `heard` | The acknowledgement: the receiver's incarnation, and its last batch that has arrived. |

use super::access::AccessGuard;
use super::outbox::{Outbox, Progress};
use super::settlement::{ReceivedBatches, Settlement};
use super::{Inner, PEER_TIMEOUT, PeerState, TableReplicator};
use crate::control::View;
use crate::messages::tables::{TableUpdates, TableUpdatesWithAck};
use crate::peer_tasks::PeerTasks;
use crate::runtime::{now, since, sleep};
use crate::state::NodeId;
use lb_consensus::raft::{Line, Node};
use lb_core::process::Severity;
use lb_core::table::{FullSync, Tables};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Minimum interval between two batches of table updates. The first update after a pause is sent at once, because
/// it counts several times against a limit until it is acknowledged.
const BATCH_INTERVAL: Duration = Duration::from_millis(2);
/// Interval between two batches while no update is urgent.
const SLOW_BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// Interval between keepalives to a peer. Also used for polling the membership and for retrying an
/// unreachable peer.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between membership polls until this node has joined a cluster.
const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout for a peer's response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Time without a quorum after which this node considers itself isolated. It is long enough to ignore the
/// brief loss of quorum during a leader change. It is shorter than [`PEER_TIMEOUT`], so that an isolated
/// node detects its own isolation before it would treat its peers as dead.
const QUORUM_LOSS_TIMEOUT: Duration = Duration::from_millis(2500);

/// State of the task that sends updates to one peer.
struct PeerSender {
    /// Time at which the task was started.
    started: Instant,
    outbox: Arc<Outbox>,
}

/// A transfer of the complete tables to one peer.
#[derive(Default)]
struct FullSyncState {
    has_started: bool,
    cursor: FullSync,
}

/// This node's place in the cluster, as of the last poll of the [`View`].
struct Membership {
    last_poll: Option<Instant>,
    /// Whether this node has joined the cluster. Until then, it cannot tell whose acknowledgements to wait for.
    is_member: bool,
    last_quorum: Instant,
    /// Whether this node has had no quorum for [`QUORUM_LOSS_TIMEOUT`].
    is_isolated: bool,
}

impl Membership {
    fn new() -> Self {
        Self { last_poll: None, is_member: false, last_quorum: now(), is_isolated: false }
    }

    fn poll_interval(&self) -> Duration {
        if self.is_member { KEEPALIVE_INTERVAL } else { JOIN_POLL_INTERVAL }
    }

    /// Returns the current view if a poll is due and the node has started.
    fn poll(&mut self, view: &watch::Receiver<Option<View>>) -> Option<View> {
        if self.last_poll.is_some_and(|at| since(at) < self.poll_interval()) {
            return None;
        }
        self.last_poll = Some(now());
        view.borrow().clone()
    }

    /// Updates `is_isolated`, and logs a change.
    fn update_isolation(&mut self, view: &View, inner: &Inner) {
        // A node that holds the VIPs without a quorum carries all traffic, so it gets the whole limit.
        if view.quorum || view.until.is_some() {
            self.last_quorum = now();
        }
        let is_isolated = since(self.last_quorum) > QUORUM_LOSS_TIMEOUT;
        if is_isolated != self.is_isolated {
            self.is_isolated = is_isolated;
            inner.log_isolation(is_isolated);
        }
    }
}

/// Replicates stick tables until the future is dropped.
///
/// Each iteration follows the membership, settles the earlier batches, and queues the next batch for the peers' tasks.
pub(crate) async fn run(node: Arc<Node>, replicator: TableReplicator, view: watch::Receiver<Option<View>>) {
    let Some(inner) = &replicator.inner else { return };
    let mut peers: PeerTasks<PeerSender> = PeerTasks::default();
    let mut membership = Membership::new();
    let mut holding_since: Option<Instant> = None;
    let mut settlement = Settlement::default();
    let mut slow_batch_at = now();
    // The last batch of each peer for which an acknowledgement has been queued.
    let mut acknowledged = BTreeMap::new();
    loop {
        let Some(tables) = inner.tables() else {
            peers.clear();
            sleep(KEEPALIVE_INTERVAL).await;
            continue;
        };

        let until_renewal = tables.start_renewals();
        let access = inner.access.acquire().await;
        let ack_tracker = &tables.heard;
        let mut local_updates = tables.counted();
        let poll_interval = membership.poll_interval();
        if let Some(view) = membership.poll(&view) {
            membership.update_isolation(&view, inner);
            let me = view.status.node;
            let others = view.status.proxy_peers();
            if view.status.seats.iter().any(|seat| seat.node == me) {
                inner.expire_peers(&access, &tables, me, &others).await;
                // Each node gets a share of a cluster-wide limit, so the tables need the number of nodes.
                // Until this node is a member, they keep using the number from the configuration.
                membership.is_member = true;
                ack_tracker.expect(others.len());
            }
            peers.update(&others, |id, member| {
                let outbox = Arc::<Outbox>::default();
                let line = node.line(id, member.clone());
                let task = sync_peer(line, me, Arc::clone(inner), Arc::clone(&outbox));
                (PeerSender { started: now(), outbox }, task)
            });
        }

        // The VIP holder also gets the remainder of dividing a limit among the nodes. Two nodes must never use that at
        // once, so a new holder waits for one interval, within which the former holder runs this loop too.
        let is_holder = view.borrow().as_ref().is_some_and(|view| view.until.is_some());
        holding_since = if is_holder { holding_since.or(Some(now())) } else { None };
        ack_tracker.set_holder(holding_since.is_some_and(|at| since(at) >= KEEPALIVE_INTERVAL));

        let skips_unresponsive = !membership.is_isolated;
        let mut settle = || {
            if membership.is_member {
                let last_sent = ack_tracker.last_sequence();
                ack_tracker.settle(inner.settle(&mut settlement, &peers, skips_unresponsive, last_sent));
            }
        };
        // A table entry tracks only one unsettled batch, so settle the previous one before starting the next.
        settle();

        // Order matters: read which batches to acknowledge before collecting the local updates. Acknowledging
        // a peer's batch promises that the peer has been sent all local updates made before that batch
        // arrived.
        let received = inner.received_batches();
        // With several peers, each must also learn which of the others' batches this node has received.
        let report = received_from(&awaited_peers(&inner.nodes.lock(), &peers, skips_unresponsive));
        let report = (peers.iter().count() > 1).then(|| report.encode());
        let must_acknowledge = received != acknowledged;
        let is_due = must_acknowledge || tables.has_urgent_updates() || now() >= slow_batch_at;
        let updates = if is_due { next_batch(&access, &tables).await } else { Vec::new() };
        let sent = ack_tracker.last_sequence();
        for (id, sender) in peers.iter() {
            let received = received.get(&id).copied().unwrap_or_default();
            let progress = Progress { sent, received, report: report.clone() };
            sender.outbox.put(&updates, progress);
        }
        acknowledged = received;
        drop(access);

        if !updates.is_empty() {
            slow_batch_at = now() + SLOW_BATCH_INTERVAL;
            // Without responsive peers, the batch needs no acknowledgement.
            settle();
            sleep(BATCH_INTERVAL).await;
            continue;
        }
        let pause =
            if tables.has_updates() { slow_batch_at.saturating_duration_since(now()) } else { poll_interval };
        tokio::select! {
            biased;
            () = inner.peer_progress.notified() => {}
            Ok(()) = local_updates.changed() => {}
            Some(_) = peers.join_next() => {}
            () = sleep(pause.min(until_renewal)) => {}
        }
    }
}

/// Encodes the local changes since the previous batch.
pub(super) async fn next_batch(access: &AccessGuard, tables: &Arc<Tables>) -> Vec<Arc<Vec<u8>>> {
    if !tables.has_updates() {
        return Vec::new();
    }
    let messages = access.run(tables, Tables::encode_updates).await;
    messages.into_iter().map(Arc::new).collect()
}

/// Encodes the next message of a full sync. Returns `None` once the sync is complete.
pub(super) async fn next_sync_message(
    access: &AccessGuard,
    tables: &Arc<Tables>,
    cursor: &mut FullSync,
) -> Option<Vec<u8>> {
    let mut position = std::mem::take(cursor);
    let encode = move |tables: &Tables| (tables.encode_full_sync(&mut position), position);
    let (message, advanced) = access.run(tables, encode).await;
    *cursor = advanced;
    message
}

/// Sends a full sync to one peer, then incremental updates.
async fn sync_peer(mut line: Line, me: NodeId, inner: Arc<Inner>, outbox: Arc<Outbox>) {
    let mut full_sync = Some(FullSyncState::default());
    loop {
        // If the peer has restarted, send back the stick table counters that it lost. Each such restore
        // message goes in a batch of its own, because older lb versions ignore the rest of its batch.
        if let Some(message) = inner.with_restore_queue(line.to(), |queued| queued.last().cloned()).flatten()
        {
            let parcel = TableUpdates {
                from: me,
                life: inner.incarnation,
                lesson: None,
                messages: vec![message.clone()],
            };
            let updates = TableUpdatesWithAck { parcel, told: 0, heard: (0, 0) };
            if line.send_table_updates(updates, REQUEST_TIMEOUT).await.is_ok() {
                inner.with_restore_queue(line.to(), |queued| queued.pop_if(|last| *last == message));
            } else {
                sleep(KEEPALIVE_INTERVAL).await;
            }
            continue;
        }

        // Wait for a batch that is being encoded, so that a full sync cannot overtake its older counts.
        let access = inner.access.acquire().await;
        if outbox.take_overflow() {
            full_sync = Some(FullSyncState::default());
        }
        let (messages, progress) = outbox.take();
        let mut parcel = TableUpdates { from: me, life: inner.incarnation, lesson: None, messages };
        let mut ends_full_sync = false;
        if parcel.messages.is_empty()
            && let Some(sync) = &mut full_sync
            && let Some(tables) = inner.tables()
        {
            if let Some(message) = next_sync_message(&access, &tables, &mut sync.cursor).await {
                parcel.messages.push(message);
            }
            let starts_full_sync = !sync.has_started;
            sync.has_started = true;
            ends_full_sync = parcel.messages.is_empty();
            parcel.lesson = Some((starts_full_sync, ends_full_sync));
        }
        drop(access);

        // During a full sync, send zero as the batch number and the acknowledgement. Real values would tell
        // the peer that it already has all of this node's earlier updates.
        let is_syncing = full_sync.is_some() && !ends_full_sync;
        let progress = if is_syncing { Progress::default() } else { progress.unwrap_or_default() };
        if let Some(report) = progress.report {
            parcel.messages.push(report);
        }
        let with_ack = TableUpdatesWithAck { parcel, told: progress.sent, heard: progress.received };

        match line.send_table_updates(with_ack, REQUEST_TIMEOUT).await {
            Ok(needs_full_sync) => {
                if ends_full_sync {
                    full_sync = None;
                }
                if needs_full_sync && full_sync.is_none() {
                    full_sync = Some(FullSyncState::default());
                }
            }
            Err(error) => {
                tracing::debug!("cluster: {error}");
                outbox.clear();
                full_sync = Some(FullSyncState::default());
                sleep(KEEPALIVE_INTERVAL).await;
            }
        }

        if full_sync.is_none() && outbox.is_empty() {
            tokio::select! {
                biased;
                () = outbox.wait_for_updates() => {}
                () = sleep(KEEPALIVE_INTERVAL) => {}
            }
        }
    }
}

/// Returns the peers whose acknowledgements this node waits for, with their state if they have sent anything. An
/// unresponsive peer is excluded after `PEER_TIMEOUT` if `skips_unresponsive` is set. An isolated node must not skip
/// its peers, because they may still be serving.
fn awaited_peers<'a>(
    nodes: &'a [Option<PeerState>],
    peers: &PeerTasks<PeerSender>,
    skips_unresponsive: bool,
) -> Vec<(NodeId, Option<&'a PeerState>)> {
    let state = |(id, sender): (NodeId, &PeerSender)| {
        let peer = nodes.iter().flatten().find(|peer| peer.node == id);
        let silence = since(peer.map_or(sender.started, |peer| peer.last_received));
        (!skips_unresponsive || silence <= PEER_TIMEOUT).then_some((id, peer))
    };
    peers.iter().filter_map(state).collect()
}

fn received_from(peers: &[(NodeId, Option<&PeerState>)]) -> ReceivedBatches {
    let progress = |peer: &PeerState| (peer.incarnation, peer.received_batch);
    ReceivedBatches(peers.iter().map(|(id, peer)| (*id, peer.map(progress).unwrap_or_default())).collect())
}

impl Inner {
    /// Returns the last batch of this node's updates that is settled. `last_sent` is the last one that it has sent.
    fn settle(
        &self,
        settlement: &mut Settlement,
        peers: &PeerTasks<PeerSender>,
        skips_unresponsive: bool,
        last_sent: u64,
    ) -> u64 {
        let nodes = self.nodes.lock();
        let peers = awaited_peers(&nodes, peers, skips_unresponsive);
        // A peer that has sent nothing yet has acknowledged nothing. An older lb never acknowledges, and is skipped.
        let acked = peers.iter().filter_map(|(_, peer)| peer.map_or(Some(0), |peer| peer.acked_batch));
        let reports: Vec<_> = peers.iter().filter_map(|(_, peer)| Some(&(*peer)?.reported)).collect();
        settlement.step(acked.min().unwrap_or(last_sent), &received_from(&peers), &reports)
    }

    /// Logs that this node has lost (`isolated`) or regained the quorum. Without a quorum, it admits only its
    /// own share of each cluster-wide stick table limit.
    fn log_isolation(&self, isolated: bool) {
        let (severity, text) = if isolated {
            (Severity::Warning, "no quorum: limits on shared stick tables admit only this node's share.")
        } else {
            (Severity::Notice, "limits on shared stick tables apply cluster-wide again.")
        };
        self.events.record(severity, text.to_owned());
    }
}
