//! State shared by the servers of one backend: the backend's load, the request queues, and the link to its
//! balancer.

use super::changes::Changes;
use super::queue::{Priority, QueueEntry, QueueId, Queues, Rank, Slot, Turn, Waiting};
use super::{LoadLog, Server};
use crate::model::check::Announcer;
use crate::model::proxy::ProxyStats;
use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering, fence};
use tokio::sync::oneshot;

/// State shared by the servers of one backend. Like the servers, it survives reloads.
#[derive(Debug)]
pub struct ServerPool {
    /// Current settings for dynamic cookies.
    pub(crate) dynamic_cookie: arc_swap::ArcSwap<super::cookie::DynamicCookie>,
    pub(super) changes: Changes,
    /// The backend's `fullconn`: the load at which a server's limit has grown from `minconn` to `maxconn`. If
    /// 0, the limit is always `maxconn`.
    fullconn: AtomicU32,
    /// Whether requests queued on a server that goes down are redispatched (`option redispatch`
    /// without `persist`).
    redispatch: AtomicBool,
    /// The backend's statistics, including its load and queue length.
    stats: Arc<ProxyStats>,
    queues: Mutex<Queues>,
    pub(crate) load_log: LoadLog,
    pub(crate) selections: SelectionCount,
    pub(super) tiers: super::tiers::PoolTiers,
    /// The requests that clients have recently abandoned, for `outlier-ejection`.
    pub(super) abandoned_requests: super::ejection::AbandonedRequests,
    pub(super) last_search: super::refusals::LastSearch,
    /// The number of refusing servers that are being probed.
    pub(super) probed_servers: AtomicU32,
    /// Whether a server may be withheld until its first check.
    pub(super) has_withheld_servers: AtomicBool,
    /// Reporter of server state changes.
    announcer: ArcSwapOption<Announcer>,
}

/// The number of selections that `balance leastconn` has made, on a cache line of its own. The algorithm stores this number
/// in [`Server::picked`], and breaks ties in favour of the lowest.
#[derive(Debug, Default)]
#[repr(align(64))]
pub(crate) struct SelectionCount(pub(crate) AtomicU64);

impl ServerPool {
    /// Creates an empty server pool.
    pub fn new(stats: Arc<ProxyStats>, fullconn: u32, redispatch: bool) -> Arc<Self> {
        Arc::new(Self {
            dynamic_cookie: Default::default(),
            changes: Changes::new(),
            fullconn: AtomicU32::new(fullconn),
            redispatch: AtomicBool::new(redispatch),
            stats,
            queues: Mutex::default(),
            load_log: LoadLog::default(),
            selections: SelectionCount::default(),
            tiers: Default::default(),
            abandoned_requests: Default::default(),
            last_search: super::refusals::LastSearch::new(),
            probed_servers: AtomicU32::new(0),
            has_withheld_servers: AtomicBool::new(false),
            announcer: ArcSwapOption::empty(),
        })
    }

    /// Applies the settings of a newly loaded configuration, and drops empty server queues. The caller must activate a new
    /// balancer next.
    pub(crate) fn apply_settings(&self, fullconn: u32, redispatch: bool, announcer: &Arc<Announcer>) {
        self.fullconn.store(fullconn, Ordering::Relaxed);
        self.redispatch.store(redispatch, Ordering::Relaxed);
        self.announcer.store(Some(Arc::clone(announcer)));
        self.queues.lock().remove_empty();
    }

    /// Applies `option adaptive-lifo`, also to the requests that are already queued.
    pub(crate) fn set_adaptive_lifo(&self, is_enabled: bool) {
        self.queues.lock().set_adaptive(is_enabled);
    }

    /// Returns the object that logs and sends alerts when a server changes state, if one has been set.
    pub fn announcer(&self) -> Option<Arc<Announcer>> {
        self.announcer.load_full()
    }

    /// Returns the number of requests in the backend's queue.
    pub fn waiting(&self) -> u32 {
        self.stats.queued.load(Ordering::Relaxed)
    }

    /// Returns the number of the backend's sessions that are not in its queue.
    pub(crate) fn sessions(&self) -> u32 {
        self.stats.current.load(Ordering::Relaxed).saturating_sub(self.waiting())
    }

    /// Returns whether every request of the backend is waiting in its queue. The queue may then be stuck: it
    /// normally advances when a running request finishes, and none is running.
    pub(crate) fn is_fully_queued(&self) -> bool {
        self.waiting() >= self.stats.current.load(Ordering::Relaxed)
    }

    /// Returns the number of the backend's sessions, by which `minconn` scales the servers' limits.
    pub(crate) fn load(&self) -> u32 {
        self.stats.current.load(Ordering::Relaxed)
    }

    /// Returns the backend's load at which [`Self::dynamic_limit`] reaches `limit`, which is at most `maxconn`.
    pub(super) fn load_for_limit(&self, limit: u32, maxconn: u32) -> u32 {
        let scaled = u64::from(limit) * u64::from(self.fullconn.load(Ordering::Relaxed));
        u32::try_from(scaled.div_ceil(u64::from(maxconn.max(1)))).unwrap_or(u32::MAX)
    }

    /// Scales the connection limit between `minconn` and `maxconn` by the backend's load.
    pub(super) fn dynamic_limit(&self, minconn: u32, maxconn: u32) -> u32 {
        let load = self.load();
        let fullconn = self.fullconn.load(Ordering::Relaxed);
        if load >= fullconn {
            return maxconn;
        }
        let scaled = u64::from(load) * u64::from(maxconn) / u64::from(fullconn);
        u32::try_from(scaled).unwrap_or(maxconn).max(minconn)
    }

    /// Queues a request for one specific server.
    pub(crate) fn wait_for(self: &Arc<Self>, server: &Arc<Server>, priority: Priority) -> Waiting {
        let waiting = self.enqueue(QueueId::Server(server.clone()), priority);
        self.dispatch(server);
        waiting
    }

    /// Adds a request to the backend's queue. The caller must then offer the queue to the servers that have capacity.
    pub(crate) fn join_backend_queue(self: &Arc<Self>, priority: Priority) -> Waiting {
        self.enqueue(QueueId::Backend, priority)
    }

    /// Offers the backend's queue to each of `servers`, after a request has joined it.
    pub(crate) fn dispatch_to_all(&self, servers: &[Arc<Server>]) {
        let mut usable = servers.iter().filter(|server| server.usable() || server.is_in_panic()).peekable();
        if usable.peek().is_none() {
            // The last usable server went down just before this request was queued, so make the queued
            // requests repeat server selection instead of waiting.
            self.flush_backend_queue();
        }

        for server in usable {
            if server.history.ticket_limit.load(Ordering::Relaxed) != 0 {
                // A reload has replaced this server, so it only takes requests that were queued before a cutoff. This
                // request still uses the server's old plan, so move the cutoff past it.
                self.limit_to_queued_requests(server);
            }
            self.dispatch(server);
        }
    }

    /// Restricts a server that a reload has replaced to the requests that are in the backend's queue now.
    pub(crate) fn limit_to_queued_requests(&self, server: &Server) {
        self.queues.lock().limit_to_queued_requests(server);
    }

    /// Passes the queue of a retired server to the instance that has taken over its load, if there is one. Only that
    /// instance is notified when a request of an earlier one ends. The caller must then dispatch to it.
    pub(crate) fn pass_on_queue(&self, retired: &Server) {
        let Some(successor) = retired.successor() else { return };
        let mut queues = self.queues.lock();
        let count = queues.move_requests(retired, &successor);
        retired.queued.fetch_sub(count, Ordering::SeqCst);
        let length = successor.queued.fetch_add(count, Ordering::SeqCst) + count;
        successor.queued_max.fetch_max(length, Ordering::Relaxed);
    }

    fn enqueue(self: &Arc<Self>, queue_id: QueueId, priority: Priority) -> Waiting {
        let (sender, receiver) = oneshot::channel();
        let mut queues = self.queues.lock();
        let rank = queues.push(&queue_id, priority, sender);

        // Another thread may be freeing capacity on a server right now. `SeqCst` guarantees that either that
        // thread sees the longer queue, or this thread sees the free capacity.
        let (length, max_length) = match &queue_id {
            QueueId::Server(server) => (&server.queued, &server.queued_max),
            QueueId::Backend => (&self.stats.queued, &self.stats.queued_max),
        };
        let new_length = length.fetch_add(1, Ordering::SeqCst) + 1;
        max_length.fetch_max(new_length, Ordering::Relaxed);
        drop(queues);
        // Servers are read with relaxed loads, which must not precede the write above.
        fence(Ordering::SeqCst);
        Waiting::new(self.clone(), queue_id, rank, receiver)
    }

    /// Removes a request from its queue. Returns `None` if it has already been dequeued.
    pub(super) fn leave(&self, queue_id: &QueueId, rank: Rank) -> Option<QueueEntry> {
        let mut queues = self.queues.lock();
        let destination = queues.take_destination(rank);
        let queue_id = destination.as_ref().unwrap_or(queue_id);
        let waiter = queues.queue(queue_id).and_then(|queue| queue.remove(rank));
        drop(queues);
        if waiter.is_some() {
            self.decrement_queue_length(queue_id);
        }
        waiter
    }

    /// Returns the queue position to log for a waiting request: one more than the number of requests dequeued
    /// since it arrived.
    pub(super) fn position(&self, queue_id: &QueueId, rank: Rank) -> u32 {
        let mut queues = self.queues.lock();
        let destination = queues.destination(rank);
        queues.queue(destination.as_ref().unwrap_or(queue_id)).map_or(0, |queue| queue.position(rank))
    }

    fn decrement_queue_length(&self, queue_id: &QueueId) {
        match queue_id {
            QueueId::Server(server) => {
                server.queued.fetch_sub(1, Ordering::Relaxed);
                self.load_log.record_decrease(server);
            }
            QueueId::Backend => {
                self.stats.queued.fetch_sub(1, Ordering::Relaxed);
            }
        }
    }

    /// Hands queued requests to `server`, in priority order, until it reaches its `maxconn`. Takes them from
    /// both the server's queue and the backend's. Returns the number of requests dequeued.
    pub(crate) fn dispatch(&self, server: &Arc<Server>) -> u32 {
        self.load_log.record_decrease(server);
        if server.queued.load(Ordering::SeqCst) == 0 && self.stats.queued.load(Ordering::SeqCst) == 0 {
            return 0;
        }
        if server.history.is_staged() {
            return 0;
        }

        self.dequeue(server, server.takes_queued_requests(), u32::MAX)
    }

    /// Hands at most one queued request to a server that has refused the previous ones. Returns whether it did.
    pub(super) fn dispatch_one(&self, server: &Arc<Server>) -> bool {
        self.dequeue(server, server.is_selectable(), 1) > 0
    }

    fn dequeue(&self, server: &Arc<Server>, serves_backend: bool, limit: u32) -> u32 {
        let mut count = 0;
        let mut queues = self.queues.lock();
        while count < limit
            && let Some((queue_id, rank)) = queues.next(server, serves_backend)
        {
            let Some(slot) = Slot::take(server) else { break };
            let Some((waiter, position)) = queues.pop(&queue_id, rank) else {
                slot.release_without_dispatch();
                break;
            };
            self.decrement_queue_length(&queue_id);
            if queues.is_adaptive() {
                self.refuse_stale(&mut queues, &QueueId::Server(server.clone()), rank);
                if serves_backend {
                    self.refuse_stale(&mut queues, &QueueId::Backend, rank);
                }
            }

            count += 1;
            if let Err(Turn::Slot(slot, _)) = waiter.sender.send(Turn::Slot(slot, position)) {
                // The queued request was aborted just before it could receive the connection slot. Release
                // the slot without running its `Drop`, which would re-enter this function.
                slot.release_without_dispatch();
            }
        }
        count
    }

    /// Refuses the stale requests in one queue that the request `served` has overtaken (`option adaptive-lifo`).
    fn refuse_stale(&self, queues: &mut Queues, queue_id: &QueueId, served: Rank) {
        let refused = queues.refuse_stale(queue_id, served);
        for _ in 0..refused {
            self.decrement_queue_length(queue_id);
        }
    }

    /// Makes the requests queued on a failed server select another server, if redispatch is enabled or the server
    /// must not receive them. Returns the number of requests dequeued.
    pub(super) fn redistribute(&self, server: &Arc<Server>) -> u32 {
        let must_redispatch = self.redispatch.load(Ordering::Relaxed)
            || server.in_maintenance()
            || server.config.check.shutdown_sessions;
        if must_redispatch { self.flush_server_queue(server) } else { 0 }
    }

    /// Makes the requests queued on `server` select a server again. Returns their number.
    pub(super) fn flush_server_queue(&self, server: &Arc<Server>) -> u32 {
        if server.queued.load(Ordering::SeqCst) == 0 {
            return 0;
        }
        self.flush_queue(&QueueId::Server(server.clone()))
    }

    /// Flushes the backend's queue when no server is left. Returns the number of requests removed from it.
    pub(crate) fn flush_backend_queue(&self) -> u32 {
        if self.stats.queued.load(Ordering::SeqCst) == 0 { 0 } else { self.flush_queue(&QueueId::Backend) }
    }

    /// Empties a queue, making each of its requests select a server again.
    fn flush_queue(&self, queue_id: &QueueId) -> u32 {
        let mut count = 0;
        let mut queues = self.queues.lock();
        while let Some(rank) = queues.queue(queue_id).and_then(|queue| queue.first())
            && let Some((waiter, position)) = queues.pop(queue_id, rank)
        {
            self.decrement_queue_length(queue_id);
            // Ignore a send error, which means that the queued request has just been aborted.
            let _ = waiter.sender.send(Turn::Again(position));
            count += 1;
        }
        count
    }
}
