//! Sending side of stick table replication: collects local updates and delivers them to each peer.
//!
//! A peer that is new, or has lost updates, gets a *full sync* of all entries. So do all peers when one starts or goes,
//! because its last updates may have reached only some of them.

use super::access::AccessGuard;
use super::outbox::Outbox;
use super::{Inner, TableReplicator};
use crate::control::View;
use crate::messages::blob::Blob;
use crate::messages::tables::{TableUpdates, TableUpdatesWithAck};
use crate::peer_tasks::PeerTasks;
use crate::replication::memory::Cursor;
use crate::runtime::{now, sleep, sleep_coarse};
use crate::state::NodeId;
use lb_consensus::raft::{Error, Line, Node};
use lb_proxy::base::table::{FullSync, Tables};
use lb_proxy::model::written;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Interval between two batches of table updates, unless a probe is waiting. The first update after a pause is sent at
/// once.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);
/// Size in bytes from which a batch shows that the node is busy. That is over a hundred small entries.
const BUSY_BATCH_SIZE: usize = 2 << 10;
/// Interval after such a batch, so that a change waits for 10 ms on average. Each batch wakes two threads several times,
/// which costs more CPU time than encoding its entries.
const BUSY_BATCH_INTERVAL: Duration = Duration::from_millis(20);
/// Interval between keepalives to a peer. Also used for polling the membership and for retrying an
/// unreachable peer.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between membership polls until this node has joined a cluster.
const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Minimum pause after a failed request.
const MIN_RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Timeout for a peer's response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Replicates stick tables until the future is dropped.
///
/// Each iteration follows the membership, and queues the next batch for the peers' tasks.
pub(crate) async fn run(node: Arc<Node>, replicator: TableReplicator, view: watch::Receiver<Option<View>>) {
    let Some(inner) = &replicator.inner else { return };
    let me = node.status().node;
    inner.peers.lock().set_me(me);
    let mut senders: PeerTasks<Arc<Outbox>> = PeerTasks::default();
    let mut poll_at = now();
    let mut is_member = false;
    loop {
        let Some(tables) = inner.tables() else {
            senders.clear();
            tokio::select! {
                biased;
                () = inner.wakeup.notified() => {}
                () = sleep_coarse(KEEPALIVE_INTERVAL) => {}
            }
            continue;
        };

        if now() >= poll_at || inner.peers.lock().has_changed() {
            let status = view.borrow().as_ref().map(|view| view.status.clone());
            is_member = status.iter().flat_map(|status| &status.seats).any(|seat| seat.node == me);
            poll_at = now() + if is_member { KEEPALIVE_INTERVAL } else { JOIN_POLL_INTERVAL };
            let others = status.map(|status| status.proxy_peers()).unwrap_or_default();
            inner.peers.lock().expire(|peer| others.contains_key(&peer), now());
            *inner.members.lock() = others.iter().map(|(id, member)| (member.name.clone(), *id)).collect();
            senders.update(&others, |id, member| {
                let outbox = Arc::<Outbox>::default();
                let line = node.line(id, member.clone());
                (Arc::clone(&outbox), sync_peer(line, me, Arc::clone(inner), outbox))
            });
        }

        let until_renewal = tables.start_renewals();
        let mut local_updates = tables.counted();
        let size = queue_batch(inner, &tables, &senders).await;
        if size > 0 {
            pause_after_batch(inner, size).await;
            continue;
        }

        let pause = poll_at.saturating_duration_since(now()).min(until_renewal);
        // A late renewal would let short-lived entries expire on the other nodes.
        let may_be_late = is_member && until_renewal >= KEEPALIVE_INTERVAL;
        tokio::select! {
            biased;
            () = inner.wakeup.notified() => {}
            Ok(()) = local_updates.changed() => {}
            () = written::wait_for_news(), if inner.proxy_writes().is_some() => {}
            Some(_) = senders.join_next() => {}
            () = sleep_coarse(pause), if may_be_late => {}
            () = sleep(pause), if !may_be_late => {}
        }
    }
}

/// Lets changes accumulate after a batch of `size` bytes.
async fn pause_after_batch(inner: &Inner, size: usize) {
    let pause = if size < BUSY_BATCH_SIZE { BATCH_INTERVAL } else { BUSY_BATCH_INTERVAL };
    tokio::select! {
        biased;
        // A command or a handover is waiting for the answer to a probe.
        () = inner.wakeup.notified() => {}
        () = sleep(pause) => {}
    }
}

/// Queues the local changes for all peers. Returns their size in bytes.
async fn queue_batch(inner: &Inner, tables: &Arc<Tables>, senders: &PeerTasks<Arc<Outbox>>) -> usize {
    let access = inner.access.acquire().await;
    discount_connections(inner, &access, tables).await;

    // Read the peers' probes first. An answer promises all changes that were made before its probe arrived.
    let needs_full_sync = inner.peers.lock().take_change();
    let outboxes: Vec<_> =
        senders.iter().map(|(peer, outbox)| (outbox, inner.peers.lock().progress_for(peer))).collect();

    let messages: Vec<_> = next_batch(inner, &access, tables).await.into_iter().map(Arc::new).collect();
    for (outbox, progress) in outboxes {
        outbox.put(&messages, progress);
        if needs_full_sync {
            outbox.request_full_sync();
        }
    }
    messages.iter().map(|message| message.len()).sum()
}

/// Removes from the tables the connections of the peers that have gone.
pub(super) async fn discount_connections(inner: &Inner, access: &AccessGuard, tables: &Arc<Tables>) {
    let discounted = inner.peers.lock().take_discounted();
    for peer in discounted {
        access.run(tables, move |tables| tables.discount_connections(peer.0)).await;
    }
}

/// Encodes the local changes since the previous batch.
pub(super) async fn next_batch(inner: &Inner, access: &AccessGuard, tables: &Arc<Tables>) -> Vec<Vec<u8>> {
    let mut messages = Vec::new();
    if tables.has_updates() {
        messages = access.run(tables, Tables::encode_batch).await;
    }
    if let Some((writes, active_plan)) = inner.proxy_writes()
        && active_plan.has_unsent_writes()
    {
        let payloads = access.run(tables, move |_| writes.encode_batch(&active_plan)).await;
        messages.extend(payloads.iter().map(|payload| tables.attach(payload)));
    }
    messages
}

/// The progress of a full sync, which has the records and then the tables.
#[derive(Default)]
pub(super) struct SyncCursor {
    records: Cursor,
    tables: FullSync,
}

/// Encodes the next message of a full sync. Returns `None` once the sync is complete.
pub(super) async fn next_sync_message(
    inner: &Inner,
    access: &AccessGuard,
    tables: &Arc<Tables>,
    cursor: &mut SyncCursor,
) -> Option<Vec<u8>> {
    let mut position = std::mem::take(cursor);
    let proxy_writes = inner.proxy_writes();
    let encode = move |tables: &Tables| {
        let payload = proxy_writes
            .and_then(|(writes, active_plan)| writes.encode_sync(&active_plan, &mut position.records));
        let message = match payload {
            Some(payload) => Some(tables.attach(&payload)),
            None => tables.encode_sync(&mut position.tables),
        };
        (message, position)
    };
    let (message, advanced) = access.run(tables, encode).await;
    *cursor = advanced;
    message
}

/// The full syncs that one peer is due.
#[derive(Default)]
struct FullSyncs {
    /// The ID of the peer's run for which they are encoded.
    incarnation: u64,
    is_running: bool,
    cursor: SyncCursor,
    /// Whether a full sync must start, after the current one.
    is_requested: bool,
}

impl FullSyncs {
    fn is_due(&self) -> bool {
        self.is_requested || self.is_running
    }

    /// Abandons the current full sync, and requests a new one.
    fn restart(&mut self) {
        self.is_running = false;
        self.is_requested = true;
    }

    fn set_incarnation(&mut self, incarnation: u64) {
        if incarnation != self.incarnation {
            self.incarnation = incarnation;
            self.restart();
        }
    }

    /// Adds the next message of the full sync that is due to `updates`.
    async fn advance(
        &mut self,
        inner: &Inner,
        access: &AccessGuard,
        tables: &Arc<Tables>,
        updates: &mut TableUpdates,
    ) {
        let is_first = !self.is_running;
        if is_first {
            self.is_requested = false;
            self.cursor = SyncCursor::default();
        }

        let message = next_sync_message(inner, access, tables, &mut self.cursor).await;
        self.is_running = message.is_some();
        updates.messages.extend(message.map(Blob));
        updates.full_sync_flags = Some((is_first, !self.is_running));
    }
}

/// Returns the next requests for a peer: its queued updates, followed by the next part of a full sync if one is due.
async fn next_requests(
    inner: &Inner,
    tables: &Arc<Tables>,
    outbox: &Outbox,
    syncs: &mut FullSyncs,
    me: NodeId,
) -> Vec<TableUpdatesWithAck> {
    // Wait for a batch that is being encoded, so that a full sync cannot overtake its older counts.
    let access = inner.access.acquire().await;
    let taken = outbox.take();
    syncs.set_incarnation(taken.progress.incarnation);
    syncs.is_requested |= taken.needs_full_sync;

    let new_updates =
        |messages| TableUpdates { from: me, run_id: inner.incarnation, full_sync_flags: None, messages };
    let mut requests = Vec::new();
    let mut updates = new_updates(taken.messages);
    // The sync must not wait for a round without updates, which a busy table never has.
    if taken.is_complete && syncs.is_due() {
        if !updates.messages.is_empty() {
            let updates = std::mem::replace(&mut updates, new_updates(Vec::new()));
            requests.push(TableUpdatesWithAck { updates, sequence: 0, acknowledged: (0, 0) });
        }
        syncs.advance(inner, &access, tables, &mut updates).await;
    }
    drop(access);

    let progress = taken.progress;
    let has_sent_all = taken.is_complete && !syncs.is_due();
    let acknowledged = if has_sent_all { (progress.incarnation, progress.answered_probe) } else { (0, 0) };
    // A probe follows the updates before it, so that its answer confirms those too.
    let sequence = if taken.is_complete { progress.probe } else { 0 };
    requests.push(TableUpdatesWithAck { updates, sequence, acknowledged });
    for request in &mut requests {
        request.updates.messages.push(Blob(Tables::clock_message(tables.clock_time())));
    }
    requests
}

/// Sends `requests` in order. Returns whether the peer needs a full sync after the last one.
async fn send_all(line: &mut Line, requests: Vec<TableUpdatesWithAck>) -> Result<bool, Error> {
    let mut needs_full_sync = false;
    for request in requests {
        needs_full_sync = line.send_table_updates(request, REQUEST_TIMEOUT).await?;
    }
    Ok(needs_full_sync)
}

/// Sends an empty request, which shows whether the peer is reachable and runs a stream.
async fn greet(line: &mut Line, me: NodeId, inner: &Inner, tables: &Tables) -> Result<(), Error> {
    let messages = vec![Blob(Tables::clock_message(tables.clock_time()))];
    let updates = TableUpdates { from: me, run_id: inner.incarnation, full_sync_flags: None, messages };
    let request = TableUpdatesWithAck { updates, sequence: 0, acknowledged: (0, 0) };
    let needs_full_sync = line.send_table_updates(request, REQUEST_TIMEOUT).await?;
    if !needs_full_sync && inner.peers.lock().record_indifference(line.to()) {
        inner.answers.send_replace(());
    }
    Ok(())
}

/// Sends the next requests to a peer.
async fn send_next(
    line: &mut Line,
    me: NodeId,
    inner: &Inner,
    tables: &Arc<Tables>,
    outbox: &Outbox,
    syncs: &mut FullSyncs,
) -> Result<(), Error> {
    let encoded_at = tables.clock_time();
    let requests = next_requests(inner, tables, outbox, syncs, me).await;
    let is_all = requests.last().is_some_and(|request| request.acknowledged != (0, 0));
    let needs_full_sync = send_all(line, requests).await?;
    syncs.is_requested |= needs_full_sync && !syncs.is_due();
    if is_all && !needs_full_sync {
        inner.record_delivery(tables, line.to(), encoded_at);
    }
    Ok(())
}

/// Sends a full sync to one peer, then incremental updates.
async fn sync_peer(mut line: Line, me: NodeId, inner: Arc<Inner>, outbox: Arc<Outbox>) {
    let mut syncs = FullSyncs { is_requested: true, ..FullSyncs::default() };
    let mut is_connected = false;
    loop {
        let Some(tables) = inner.tables() else {
            sleep(KEEPALIVE_INTERVAL).await;
            continue;
        };

        let result = if is_connected {
            send_next(&mut line, me, &inner, &tables, &outbox, &mut syncs).await
        } else {
            greet(&mut line, me, &inner, &tables).await
        };
        is_connected = result.is_ok();
        if let Err(error) = result {
            tracing::debug!("cluster: {error}");
            sleep(MIN_RETRY_PAUSE).await;
            tokio::select! {
                biased;
                () = outbox.wait_for_progress() => {}
                () = sleep(KEEPALIVE_INTERVAL) => {}
            }
            outbox.clear();
            syncs.restart();
        }

        if !syncs.is_due() && outbox.is_empty() {
            tokio::select! {
                biased;
                () = outbox.wait_for_work() => {}
                () = sleep_coarse(KEEPALIVE_INTERVAL) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::replication::tables::peers::Progress;
    use crate::replication::tables::tests::tables_with_count;

    #[tokio::test]
    async fn full_sync_completes_although_every_round_has_updates() {
        let (tables, _entry) = tables_with_count(1);
        let replicator = TableReplicator::of(Arc::clone(&tables));
        let inner = replicator.inner.as_ref().unwrap();
        let outbox = Outbox::default();
        let mut syncs = FullSyncs { is_requested: true, ..FullSyncs::default() };

        let mut all_flags = Vec::new();
        for _ in 0..3 {
            outbox.put(&[Arc::new(vec![1])], Progress::default());
            let requests = next_requests(inner, &tables, &outbox, &mut syncs, NodeId(1)).await;
            all_flags.extend(requests.iter().map(|request| request.updates.full_sync_flags));
        }
        assert_eq!(all_flags, [None, Some((true, false)), None, Some((false, true)), None]);
    }
}
