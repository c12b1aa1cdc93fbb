//! Enforces a server's `maxconn` and queues the excess requests (manual 5.2 "maxconn", "maxqueue").
//!
//! Each running request holds one of the server's `maxconn` slots. Taking a free slot costs one atomic
//! operation. A lock is needed only to queue a request, or to release a slot while requests are queued.

mod adaptive;

use super::{Server, ServerPool};
use lb_wire::clock;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

/// One unit of a server's concurrency limit. Dropping it passes it to the next queued request.
#[derive(Debug)]
pub struct Slot {
    /// `None` once the slot has been released or moved to another guard.
    server: Option<Arc<Server>>,
}

impl Slot {
    /// Takes a slot regardless of the limit.
    pub(crate) fn force(server: &Arc<Server>) -> Self {
        let served = server.served.fetch_add(1, Ordering::SeqCst) + 1;
        server.served_max.fetch_max(served, Ordering::Relaxed);
        server.pool.load_log.record_increase(server);
        Self { server: Some(Arc::clone(server)) }
    }

    /// Takes one of the server's `maxconn` slots, even if other requests are queued. Returns `None` if the
    /// server is full.
    pub(crate) fn take(server: &Arc<Server>) -> Option<Self> {
        Self::take_owned(Arc::clone(server)).ok()
    }

    /// Takes a slot without touching the reference count, which all threads share. Returns the server if it is full.
    #[inline]
    pub(crate) fn take_owned(server: Arc<Server>) -> Result<Self, Arc<Server>> {
        let limit = server.limit();
        let served = if limit == 0 {
            server.served.fetch_add(1, Ordering::SeqCst) + 1
        } else {
            let increment = |served: u32| (served < limit).then(|| served + 1);
            match server.served.fetch_update(Ordering::SeqCst, Ordering::SeqCst, increment) {
                Ok(served) => served + 1,
                Err(_) => return Err(server),
            }
        };
        if served > server.served_max.load(Ordering::Relaxed) {
            server.served_max.fetch_max(served, Ordering::Relaxed);
        }
        server.pool.load_log.record_increase(&server);
        Ok(Self { server: Some(server) })
    }

    /// Returns the server whose `maxconn` this slot counts against.
    pub fn server(&self) -> Option<&Arc<Server>> {
        self.server.as_ref()
    }

    /// Moves the slot into a new guard, and leaves this one empty.
    pub(crate) fn detach(&mut self) -> Self {
        Self { server: self.server.take() }
    }

    /// Releases the slot without dequeuing another request.
    pub(super) fn release_without_dispatch(mut self) {
        if let Some(server) = self.server.take() {
            server.served.fetch_sub(1, Ordering::SeqCst);
            server.pool.load_log.record_decrease(&server);
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if let Some(server) = self.server.take() {
            server.served.fetch_sub(1, Ordering::SeqCst);
            server.pool.dispatch(&server);
            if server.retired.load(Ordering::SeqCst) {
                server.report_load();
            }
        }
    }
}

/// The reason why a request's wait in a queue has ended. The `u32` in each variant is the queue position to
/// log.
#[derive(Debug)]
pub(crate) enum Turn {
    /// The request may proceed, and holds one of the server's `maxconn` slots.
    Slot(Slot, u32),
    /// The server went down while the request was queued, so the request must select another server. The
    /// value is the queue position to log.
    Again(u32),
}

/// Identifies the queue that a request waits in.
#[derive(Clone, Debug)]
pub(crate) enum QueueId {
    /// The queue of one server.
    Server(Arc<Server>),
    /// The backend's shared queue.
    Backend,
}

/// Queue priority of a request, set by rules (manual 4.2 "http-request set-priority-class").
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Priority {
    /// Priority class; lower classes are served first.
    pub class: i32,
    /// Milliseconds added to the arrival time when ordering requests within a class.
    pub offset: i32,
}

/// Sort key of a queued request. Compares the priority class first, then the arrival time plus the priority
/// offset, then the order of arrival.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    class: i32,
    /// The arrival time plus the priority offset, in milliseconds.
    due: i64,
    /// The sequence number of the request's arrival.
    ticket: u64,
    /// The priority offset that `due` includes.
    offset: i32,
}

/// A queued request's entry.
#[derive(Debug)]
pub(crate) struct QueueEntry {
    pub(super) sender: oneshot::Sender<Turn>,
    /// The value of [`Queue::dequeued`] when the request arrived.
    dequeued_before: u32,
}

/// A queue of requests, sorted by rank.
#[derive(Debug, Default)]
pub(super) struct Queue {
    waiters: BTreeMap<Rank, QueueEntry>,
    /// The same requests, newest first. Empty without `option adaptive-lifo`.
    by_recency: BTreeSet<adaptive::Recency>,
    /// Wrapping count of the requests dequeued.
    dequeued: u32,
}

impl Queue {
    /// Removes a request without advancing the queue.
    pub(super) fn remove(&mut self, rank: Rank) -> Option<QueueEntry> {
        self.by_recency.remove(&rank.into());
        self.waiters.remove(&rank)
    }

    pub(super) fn first(&self) -> Option<Rank> {
        self.waiters.first_key_value().map(|(rank, _)| *rank)
    }

    /// Returns the queue position to log for the request identified by `rank`: the number of requests
    /// dequeued while it waited, plus one. Returns 0 if the request is not in the queue.
    pub(super) fn position(&self, rank: Rank) -> u32 {
        self.waiters
            .get(&rank)
            .map_or(0, |waiter| self.dequeued.wrapping_sub(waiter.dequeued_before).wrapping_add(1))
    }
}

/// The backend's queue and the per-server queues.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    /// The sequence number of the most recently queued request.
    last_ticket: u64,
    /// Whether `option adaptive-lifo` is set.
    is_adaptive: bool,
    /// Latest arrival time of any queued request, in milliseconds. Threads' clocks can differ slightly, so a
    /// new request's arrival time is raised to at least this value.
    now: i64,
    backend: Queue,
    /// Each server's own queue, keyed by `Server::uid` and created on first use.
    servers: HashMap<usize, Queue>,
    /// The present server of each request that a reload has moved to another queue, by the request's ticket.
    moved: HashMap<u64, Arc<Server>>,
}

impl Queues {
    pub(super) fn queue(&mut self, queue_id: &QueueId) -> Option<&mut Queue> {
        match queue_id {
            QueueId::Backend => Some(&mut self.backend),
            QueueId::Server(server) => self.servers.get_mut(&server.uid),
        }
    }

    /// Queues a request and returns its rank.
    pub(super) fn push(
        &mut self,
        queue_id: &QueueId,
        priority: Priority,
        sender: oneshot::Sender<Turn>,
    ) -> Rank {
        self.last_ticket += 1;
        self.now = self.now.max(i64::try_from(clock::millis()).unwrap_or(i64::MAX));
        let due = self.now.saturating_add(i64::from(priority.offset));
        let rank = Rank { class: priority.class, due, ticket: self.last_ticket, offset: priority.offset };

        let queue = match queue_id {
            QueueId::Backend => &mut self.backend,
            QueueId::Server(server) => self.servers.entry(server.uid).or_default(),
        };
        queue.waiters.insert(rank, QueueEntry { sender, dequeued_before: queue.dequeued });
        if self.is_adaptive {
            queue.by_recency.insert(rank.into());
        }
        rank
    }

    /// Moves the requests that wait for `previous` to the queue of `successor`, and returns their number. They keep their
    /// ranks.
    pub(super) fn move_requests(&mut self, previous: &Server, successor: &Arc<Server>) -> u32 {
        let Some(mut source) = self.servers.remove(&previous.uid) else { return 0 };
        let target = self.servers.entry(successor.uid).or_default();
        target.by_recency.append(&mut source.by_recency);

        let mut count = 0;
        for (rank, mut waiter) in source.waiters {
            let dequeued_since = source.dequeued.wrapping_sub(waiter.dequeued_before);
            waiter.dequeued_before = target.dequeued.wrapping_sub(dequeued_since);
            target.waiters.insert(rank, waiter);
            self.moved.insert(rank.ticket, Arc::clone(successor));
            count += 1;
        }
        count
    }

    /// Returns the queue to which a reload has moved a request, if it has.
    pub(super) fn destination(&self, rank: Rank) -> Option<QueueId> {
        self.moved.get(&rank.ticket).cloned().map(QueueId::Server)
    }

    /// Like [`Self::destination`], and drops the record of the move.
    pub(super) fn take_destination(&mut self, rank: Rank) -> Option<QueueId> {
        if self.moved.is_empty() {
            return None;
        }
        self.moved.remove(&rank.ticket).map(QueueId::Server)
    }

    /// Restricts `server` to the requests that have been queued so far.
    pub(super) fn limit_to_queued_requests(&self, server: &Server) {
        server.history.ticket_limit.store(self.last_ticket + 1, Ordering::Relaxed);
    }

    /// Drops the empty per-server queues.
    pub(super) fn remove_empty(&mut self) {
        self.servers.retain(|_, queue| !queue.waiters.is_empty());
    }

    /// Returns the request that `server` takes next, with its queue. That is the server's own queue or, with
    /// `serves_backend`, possibly the backend's.
    pub(super) fn next(&self, server: &Arc<Server>, serves_backend: bool) -> Option<(QueueId, Rank)> {
        let own = self.servers.get(&server.uid);
        // A server that a reload has retired takes only the requests that were queued before its limit. 0 means no limit.
        let limit = server.history.ticket_limit.load(Ordering::Relaxed);
        let is_eligible = |rank: &Rank| limit == 0 || rank.ticket < limit;
        let first_of_backend = if serves_backend { self.backend.first().filter(is_eligible) } else { None };

        let mut rank = lowest(own.and_then(Queue::first), first_of_backend)?;
        if self.is_adaptive && limit == 0 {
            let backend = serves_backend.then_some(&self.backend);
            rank = adaptive::select(rank, own, backend, self.now);
        }

        let is_own = own.is_some_and(|queue| queue.waiters.contains_key(&rank));
        Some((if is_own { QueueId::Server(server.clone()) } else { QueueId::Backend }, rank))
    }

    /// Dequeues a request. Also returns the queue position to log for it: one more than the number of
    /// other requests dequeued while it waited.
    pub(crate) fn pop(&mut self, queue_id: &QueueId, rank: Rank) -> Option<(QueueEntry, u32)> {
        let queue = self.queue(queue_id)?;
        let waiter = queue.remove(rank)?;
        queue.dequeued = queue.dequeued.wrapping_add(1);
        let position = queue.dequeued.wrapping_sub(waiter.dequeued_before);
        Some((waiter, position))
    }
}

/// Returns the lower of the values that are present.
fn lowest<T: Ord>(left: Option<T>, right: Option<T>) -> Option<T> {
    match (left, right) {
        (Some(left), Some(right)) => Some(left.min(right)),
        (left, right) => left.or(right),
    }
}

/// Handle to a request that waits in a queue. Dropping the handle removes the request from the queue.
#[derive(Debug)]
pub(crate) struct Waiting {
    pool: Arc<ServerPool>,
    queue: QueueId,
    rank: Rank,
    receiver: oneshot::Receiver<Turn>,
}

impl Waiting {
    pub(super) fn new(
        pool: Arc<ServerPool>,
        queue: QueueId,
        rank: Rank,
        receiver: oneshot::Receiver<Turn>,
    ) -> Self {
        Self { pool, queue, rank, receiver }
    }

    /// Returns the server whose queue holds the request, or `None` for the backend's queue.
    pub(crate) fn server(&self) -> Option<&Arc<Server>> {
        match &self.queue {
            QueueId::Server(server) => Some(server),
            QueueId::Backend => None,
        }
    }

    /// Returns the queue position to log if the request is aborted now: one more than the number of requests
    /// dequeued while it waited.
    pub(crate) fn position(&self) -> u32 {
        self.pool.position(&self.queue, self.rank)
    }

    /// Waits until the request is dequeued. Returns `None` if `option adaptive-lifo` has refused it. Cancel safe.
    pub(crate) async fn turn(&mut self) -> Option<Turn> {
        (&mut self.receiver).await.ok()
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        // Leave the queue. If the request has already been assigned a slot, dropping `self.receiver` passes
        // that slot to the next queued request.
        self.pool.leave(&self.queue, self.rank);
    }
}
