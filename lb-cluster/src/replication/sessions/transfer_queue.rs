//! Transfers live TCP sessions to the new VIP holder after a planned handover.
//!
//! The previous holder is *draining*: it still serves its connections, whose packets the new holder relays to it. A
//! session with `option session-failover` moves instead:
//!
//! 1. Its supervisor task waits for room in the next batch, and *freezes* the sockets, so that they ignore all packets.
//! 2. This module sends the session's TCP state with its *backlogs*, the bytes that were received but not yet
//!    delivered.
//! 3. The holder stops relaying the session's packets, and starts a *recovery*, which rebuilds the sockets.
//! 4. The session ends on this node after the recovery, because the holder counts it in `conn_cur` only from then on.
//!
//! Sessions move in batches, while the others keep running. None is frozen before the holder has accepted an empty
//! batch. If the holder takes no sessions, the sessions therefore drain like any other connection.

use super::messages::{BatchPart, Key, Message, Transfer};
use super::supervisor::Sockets;
use super::{Reroute, Shared, takeover};
use crate::messages::blob::Blob;
use crate::state::Member;
use lb_consensus::raft::{SessionDialer, SessionLink};
use lb_vip::kernel::Connection;
use lb_vip::kernel::sessions::queued_bytes;
use lb_vip::kernel::sessions::record::Backlog;
use lb_vip::kernel::sessions::wire::{MAX_BACKLOG, Received};
use lb_wire::lease::failover::Position;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

/// Maximum number of bytes in all frozen sessions together. A larger session moves alone.
const MAX_FROZEN_BYTES: usize = 16 << 20;
/// The amount that each session takes from the budget, in addition to its queued bytes.
const SESSION_COST: usize = 16 << 10;
/// Size of one message, in bytes. It is small because the receiver decrypts it on the thread that renews the VIP lease.
const PART_SIZE: usize = 256 << 10;
const PART_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// A batch is sent once no further session has been frozen for this long.
const BATCH_IDLE_TIMEOUT: Duration = Duration::from_millis(10);
/// Time after which frozen sessions are reset if no holder has taken them.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum time for which the previous holder counts a batch's sessions while they are being recovered. The recovered
/// ones count twice meanwhile, so one unreachable client must not prolong it.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(2);
const RECOVERY_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The holder's recoveries of one batch. They have finished once the channel is closed.
#[derive(Clone)]
pub(super) struct Recoveries(watch::Receiver<()>);

impl Recoveries {
    pub(super) async fn wait(mut self) {
        // Nothing is ever sent, so the result is always an error.
        let _ = self.0.changed().await;
    }
}

/// A frozen session that waits for its batch.
pub(super) struct FrozenSession {
    transfer: Transfer,
    sockets: Sockets,
    /// Signalled once the holder has taken the session.
    delivered_tx: oneshot::Sender<Recoveries>,
}

pub(super) struct TransferQueue {
    /// Whether the holder has confirmed that it accepts sessions.
    holder_accepts: watch::Sender<bool>,
    /// Signalled by [`Self::force_move`].
    forced_moves: watch::Sender<()>,
    /// The unused part of [`MAX_FROZEN_BYTES`]. It also bounds the queue.
    budget: Semaphore,
    queue_tx: mpsc::UnboundedSender<FrozenSession>,
    /// The parts that each node has sent of its current batch.
    incoming: Mutex<BTreeMap<String, Vec<u8>>>,
}

impl TransferQueue {
    pub(super) fn new() -> (Self, mpsc::UnboundedReceiver<FrozenSession>) {
        let (queue_tx, queue) = mpsc::unbounded_channel();
        (
            Self {
                holder_accepts: watch::Sender::default(),
                forced_moves: watch::Sender::default(),
                budget: Semaphore::new(MAX_FROZEN_BYTES),
                queue_tx,
                incoming: Mutex::default(),
            },
            queue,
        )
    }

    /// Transfers all running sessions, even if the holder is this node. Another node may have continued them meanwhile,
    /// and the recovery finds the current sequence numbers of their clients and servers.
    pub(super) fn force_move(&self) {
        self.forced_moves.send_replace(());
    }

    /// Waits until sessions are being transferred, and the next batch has room for the bytes in `sockets`. Cancel safe.
    pub(super) async fn wait_for_turn(&self, sockets: &Sockets) -> Option<SemaphorePermit<'_>> {
        let mut forced_moves = self.forced_moves.subscribe();
        let mut acceptance = self.holder_accepts.subscribe();
        loop {
            let accepted = async { acceptance.wait_for(|holder_accepts| *holder_accepts).await.is_ok() };
            let is_forced = tokio::select! {
                biased;
                _ = forced_moves.changed() => true,
                _ = accepted => false,
            };
            let queues = sockets.iter().map(|socket| queued_bytes(socket));
            let size: usize = queues.map(|queued| queued.unread + queued.unacknowledged).sum();
            let permit = self.reserve(size).await?;
            if is_forced || *self.holder_accepts.borrow() {
                return Some(permit);
            }
        }
    }

    /// Waits until the next batch has room for a session with this many `bytes`. Cancel safe.
    pub(super) async fn reserve(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        self.budget.acquire_many((SESSION_COST + bytes).min(MAX_FROZEN_BYTES) as u32).await.ok()
    }

    /// Sends a session whose `sockets` are frozen. Returns `None` unless the holder has taken it.
    pub(super) async fn deliver(&self, transfer: Transfer, sockets: Sockets) -> Option<Recoveries> {
        let (delivered_tx, delivered) = oneshot::channel();
        self.queue_tx.send(FrozenSession { transfer, sockets, delivered_tx }).ok()?;
        delivered.await.ok()
    }

    fn set_holder_accepts(&self, holder_accepts: bool) {
        self.holder_accepts.send_if_modified(|old| std::mem::replace(old, holder_accepts) != holder_accepts);
    }
}

fn connections(transfers: &[Transfer]) -> Vec<Connection> {
    transfers.iter().flat_map(|transfer| transfer.session.record.connections()).collect()
}

/// The connection to the holder, which is replaced when the VIPs move.
struct HolderLink {
    dialer: SessionDialer,
    current: Option<(Member, SessionLink)>,
}

impl HolderLink {
    fn connect(&mut self, holder: Member) -> &mut SessionLink {
        self.current.take_if(|(member, _)| *member != holder);
        let (_, link) = self.current.get_or_insert_with(|| (holder.clone(), self.dialer.link(holder)));
        link
    }

    /// Waits in the background for the recoveries of the batch that was just sent. This takes a second connection, so
    /// that the next batch is not delayed.
    fn watch_recoveries(&self) -> Recoveries {
        let (running, finished) = watch::channel(());
        if let Some((holder, _)) = &self.current {
            let mut link = self.dialer.link(holder.clone());
            tokio::spawn(async move {
                // The sessions belong to the holder, whatever it replies.
                let _ = link.call(Message::AwaitRecoveries.encode(), RECOVERY_TIMEOUT).await;
                drop(running);
            });
        }
        Recoveries(finished)
    }
}

/// Sends the frozen sessions in batches. During a drain, first polls the holder until it accepts sessions.
pub(super) async fn run(
    shared: Arc<Shared>,
    dialer: SessionDialer,
    mut queue: mpsc::UnboundedReceiver<FrozenSession>,
) {
    let mut roles = shared.role.clone();
    let mut link = HolderLink { dialer, current: None };
    loop {
        let is_draining = roles.borrow_and_update().is_draining;
        let holder_accepts = is_draining && *shared.transfer_queue.holder_accepts.borrow();
        shared.transfer_queue.set_holder_accepts(holder_accepts);
        tokio::select! {
            biased;
            Some(first) = queue.recv() => {
                let mut batch = vec![first];
                while let Ok(Some(next)) = timeout(BATCH_IDLE_TIMEOUT, queue.recv()).await {
                    batch.push(next);
                }
                deliver_batch(&shared, &mut link, batch).await;
            }
            changed = roles.changed() => if changed.is_err() { return },
            () = sleep(RETRY_DELAY), if is_draining && !holder_accepts => {
                let mut is_accepted = false;
                if shared.flags.sessions.protected.load(Relaxed) > 0 {
                    is_accepted = send(&shared, &mut link, &[]).await.is_some();
                }
                shared.transfer_queue.set_holder_accepts(is_accepted);
            }
        }
    }
}

async fn deliver_batch(shared: &Arc<Shared>, link: &mut HolderLink, batch: Vec<FrozenSession>) {
    let mut transfers = Vec::new();
    let mut sockets = Vec::new();
    let mut confirmations = Vec::new();
    for frozen in batch {
        transfers.push(frozen.transfer);
        sockets.push(frozen.sockets);
        confirmations.push(frozen.delivered_tx);
    }

    let Some(recoveries) = deliver(shared, link, transfers, sockets).await else {
        shared.transfer_queue.set_holder_accepts(false);
        return;
    };
    for delivered_tx in confirmations {
        // The supervisor is gone only if the thread is ending.
        let _ = delivered_tx.send(recoveries.clone());
    }
}

/// Passes a batch to whichever node holds the VIPs, which may be this one again. Returns `None` if none has taken it.
async fn deliver(
    shared: &Arc<Shared>,
    link: &mut HolderLink,
    transfers: Vec<Transfer>,
    sockets: Vec<Sockets>,
) -> Option<Recoveries> {
    let term = shared.lease.current_term()?;
    let began = Instant::now();
    shared.reroute(Reroute::Disown, connections(&transfers)).await?;

    while !shared.lease.is_over(term) && began.elapsed() < DELIVERY_TIMEOUT {
        if shared.is_holder() {
            let _guard = shared.takeover_lock.lock().await;
            if shared.reroute(Reroute::Reclaim, Vec::new()).await.is_some() {
                adopt(shared, shared.name.clone(), transfers, takeover::MAX_WAIT).await;
                // These recoveries cannot finish before the sessions have closed their old sockets.
                return Some(Recoveries(watch::channel(()).1));
            }
        }

        if send(shared, link, &transfers).await.is_some() {
            shared.flags.sessions.handed_over.fetch_add(transfers.len() as u64, Relaxed);
            // Disconnect the sockets before the other nodes stop relaying, after which the VIPs may return to this
            // node. A leftover socket would then capture packets that belong to the session's new node. A frozen socket
            // sends no reset.
            for socket in sockets.iter().flatten() {
                lb_wire::sys::disconnect(socket.as_fd());
            }
            shared.reroute(Reroute::Unlist, connections(&transfers)).await;
            return Some(link.watch_recoveries());
        }
        sleep(RETRY_DELAY).await;
    }
    None
}

/// Sends a batch to the holder in parts. Returns `None` unless it has accepted them all.
async fn send(shared: &Shared, link: &mut HolderLink, transfers: &[Transfer]) -> Option<()> {
    let holder = {
        let role = shared.role.borrow();
        role.peers.values().find(|peer| role.holder.as_ref() == Some(&peer.name))?.clone()
    };
    let link = link.connect(holder);
    let encoded = postcard::to_allocvec(transfers).ok()?;
    for (offset, bytes) in (0..).step_by(PART_SIZE).zip(encoded.chunks(PART_SIZE)) {
        let part =
            BatchPart { offset, is_last: offset + bytes.len() == encoded.len(), bytes: Blob(bytes.to_vec()) };
        let is_accepted = link.call(Message::BatchPart(part).encode(), PART_TIMEOUT).await.ok()?;
        if !is_accepted {
            return None;
        }
    }
    Some(())
}

/// Stores a part, and takes over the sessions after the last. Returns `None` if the sender must repeat the batch.
pub(super) async fn receive(shared: &Arc<Shared>, from: String, part: BatchPart) -> Option<()> {
    let mut bytes = shared.transfer_queue.incoming.lock().remove(&from).unwrap_or_default();
    if part.offset == 0 {
        bytes.clear();
    }
    if !shared.is_holder() || part.offset != bytes.len() || part.offset >= MAX_BACKLOG {
        return None;
    }
    bytes.extend_from_slice(&part.bytes.0);
    if !part.is_last {
        shared.transfer_queue.incoming.lock().insert(from, bytes);
        return Some(());
    }

    let transfers: Vec<Transfer> = postcard::from_bytes(&bytes).ok()?;
    let _guard = shared.takeover_lock.lock().await;
    shared.reroute(Reroute::Claim(from.clone()), connections(&transfers)).await?;

    if !transfers.is_empty() {
        let is_outdated = shared.role.borrow().earlier_holders.contains(&from);
        let transfers = select_needed(shared, transfers, is_outdated).await;
        let wait_limit = if is_outdated { takeover::min_wait(shared) } else { takeover::MAX_WAIT };
        adopt(shared, from, transfers, wait_limit).await;
    }
    Some(())
}

/// Waits until this node has no recovery left. Returns false after [`RECOVERY_TIMEOUT`].
pub(super) async fn wait_for_recoveries(shared: &Shared) -> bool {
    let finished = async {
        while shared.flags.sessions.recovering.load(Relaxed) > 0 {
            sleep(RECOVERY_POLL_INTERVAL).await;
        }
    };
    timeout(RECOVERY_TIMEOUT, finished).await.is_ok()
}

/// Drops the sessions that this node already has, because a reply was lost or their sender had paused. A transfer
/// replaces a recovery that still waits for the bytes in its backlogs.
///
/// The sender `is_outdated` if yet another node has held the VIPs between it and this one. Its backlogs are then
/// dropped, because they would hide the bytes which that node has lost.
async fn select_needed(shared: &Shared, transfers: Vec<Transfer>, is_outdated: bool) -> Vec<Transfer> {
    // All `Key::Session` entries sort before the first `Key::Accepted`.
    let known: HashMap<Connection, Key> = shared
        .list()
        .entries
        .range(..Key::Accepted(0))
        .map(|(key, entry)| (entry.connection(), *key))
        .collect();

    let mut needed = Vec::new();
    for Transfer { mut session, mut backlogs } in transfers {
        if let Some(Key::Session(id)) = known.get(&session.record.client_connection()) {
            if is_outdated {
                continue;
            }
            let Some(received_by_side) = shared.agent.abandon(*id).await else { continue };
            for (side, received) in received_by_side.into_iter().enumerate() {
                merge(&mut session.record.positions[side], &mut backlogs[side], received);
            }
        } else if shared.resumed.lock().contains(&session.record.connections()) {
            continue;
        }
        if is_outdated {
            backlogs = Default::default();
        }
        needed.push(Transfer { session, backlogs });
    }
    needed
}

/// Replaces the sender's `backlog`, which ends at `position`, if this node's cancelled recovery has `received` later
/// bytes. Each of the two contains all undelivered bytes up to its end, so they need not be joined.
fn merge(position: &mut Position, backlog: &mut Backlog, received: Received) {
    if (received.end.bytes, received.end.is_closed) > (position.bytes, position.is_closed) {
        *position = received.end;
        backlog.unsent = received.bytes.0.len();
        backlog.bytes = received.bytes;
    }
}

async fn adopt(shared: &Arc<Shared>, from: String, transfers: Vec<Transfer>, wait_limit: Duration) {
    let recoveries = takeover::submit_recoveries(shared, transfers, wait_limit).await;
    takeover::start_recoveries(shared).await;
    tokio::spawn(takeover::log_outcomes(Arc::clone(shared), from, recoveries));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_keeps_the_bytes_that_reach_further() {
        let at = |bytes| Position { bytes, is_closed: false };
        let mut position = at(3);
        let mut backlog = Backlog::default();
        backlog.bytes = Blob(b"abc".to_vec());

        merge(&mut position, &mut backlog, Received { bytes: Blob(b"b".to_vec()), end: at(2) });
        assert_eq!(position, at(3));
        assert_eq!(backlog.bytes.0, b"abc");

        merge(&mut position, &mut backlog, Received { bytes: Blob(b"bcde".to_vec()), end: at(5) });
        assert_eq!(position, at(5));
        assert_eq!(backlog.bytes.0, b"bcde");
        assert_eq!(backlog.unsent, 4);
    }
}
