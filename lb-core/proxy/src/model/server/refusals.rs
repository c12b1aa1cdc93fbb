//! Keeps a server that is marked up, but accepts no connections, from draining its backend's queue
//! (`option wait-for-server`).
//!
//! Such a server is *refusing*. It takes only one queued request at a time, as a *probe*, which returns to its place if
//! the connection fails. The first successful connection, or a change of the server's state, ends that.

use super::{Priority, Server, ServerPool, Waiting};
use lb_wire::task;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering::Relaxed, Ordering::SeqCst};
use std::time::{Duration, Instant};

const PROBE_INTERVAL: Duration = Duration::from_millis(20);
/// The number of a backend's refusing servers that are each probed at `PROBE_INTERVAL`. More servers share that rate.
const MAX_PROBES_PER_INTERVAL: u32 = 16;
/// Time after which the next probe starts although the last has no result, as when its packets are dropped.
const MAX_PROBE_WAIT: Duration = Duration::from_secs(1);

const REFUSING: u8 = 1;
/// Set while a task runs [`Server::probe`].
const PROBED: u8 = 2;
/// Set while the latest probe has no result.
const PENDING: u8 = 4;

#[derive(Debug, Default)]
pub(super) struct Refusals(AtomicU8);

impl Refusals {
    #[inline]
    fn is_refusing(&self) -> bool {
        self.0.load(SeqCst) & REFUSING != 0
    }
}

/// The result of a pool's last search for an accepting server. It saves reading all servers for each waiting request.
#[derive(Debug)]
pub(super) struct LastSearch {
    /// Increases after each change that may have made a server accepting.
    version: AtomicU64,
    /// The version at which no server was accepting.
    fruitless_version: AtomicU64,
    /// The version at which a probe last offered the queue to all servers.
    offered_version: AtomicU64,
    /// The index of the server that was found, where the next search starts.
    index: AtomicUsize,
}

impl LastSearch {
    pub(super) fn new() -> Self {
        Self {
            version: AtomicU64::new(1),
            fruitless_version: AtomicU64::new(0),
            offered_version: AtomicU64::new(0),
            index: AtomicUsize::new(0),
        }
    }

    /// Must be called after a change to a server, and before the queue is offered to that server.
    pub(super) fn invalidate(&self) {
        self.version.fetch_add(1, SeqCst);
    }
}

impl Server {
    /// Records a failed connection attempt. Must be called before the attempt's slot is released.
    pub(crate) fn record_refusal(self: &Arc<Self>) {
        self.refusals.0.fetch_and(!PENDING, SeqCst);
        if self.refusals.0.fetch_or(REFUSING | PROBED, SeqCst) & PROBED == 0 {
            let server = Arc::clone(self);
            server.pool.probed_servers.fetch_add(1, SeqCst);
            task::spawn(async move {
                server.probe().await;
                server.pool.probed_servers.fetch_sub(1, SeqCst);
            });
        }
    }

    /// Records that a request has obtained a connection.
    #[inline]
    pub(crate) fn record_acceptance(self: &Arc<Self>) {
        if self.refusals.is_refusing() {
            self.end_refusal();
        }
    }

    #[cold]
    fn end_refusal(self: &Arc<Self>) {
        // No check has noticed the restart, so nothing else protects the server from the whole queue.
        if self.pool.waiting() > 0 {
            self.repeat_slow_start();
        }
        self.clear_refusal();
        self.pool.dispatch(self);
    }

    pub(super) fn clear_refusal(&self) {
        self.refusals.0.fetch_and(!REFUSING, SeqCst);
        self.pool.last_search.invalidate();
    }

    /// Passes single requests to the server for as long as it refuses them and others wait.
    async fn probe(self: &Arc<Self>) {
        let mut probed_at = Instant::now();
        loop {
            tokio::time::sleep(probe_interval(self.pool.probed_servers.load(Relaxed))).await;
            // The server has been deleted or replaced, so the waiting requests belong to the others.
            if self.retired.load(Relaxed) {
                self.refusals.0.fetch_and(!PROBED, SeqCst);
                self.pool.offer_queue_after_change();
                return;
            }
            if !self.refusals.is_refusing() || self.pool.waiting() == 0 {
                break;
            }
            let is_pending = self.refusals.0.fetch_or(PENDING, SeqCst) & PENDING != 0;
            if !is_pending || probed_at.elapsed() >= MAX_PROBE_WAIT {
                probed_at = Instant::now();
                let has_probe = self.pool.dispatch_one(self);
                if !has_probe {
                    self.refusals.0.fetch_and(!PENDING, SeqCst);
                }
            }
            // A backup takes over the queue only when it is offered.
            self.pool.offer_queue_after_change();
        }

        self.refusals.0.store(0, SeqCst);
        self.pool.last_search.invalidate();
        // A request may have been queued since the last test.
        self.pool.dispatch(self);
        self.pool.offer_queue_after_change();
    }

    /// Returns whether the server would take a request from the backend's queue if it had a free slot. While one server
    /// refuses connections, those of the other tiers and zones do so too.
    pub(super) fn takes_queued_requests(&self) -> bool {
        let is_needed = || self.pool.probed_servers.load(SeqCst) > 0 && self.is_selectable();
        (self.serves_backend_queue() || is_needed()) && !self.refusals.is_refusing()
    }

    /// Returns whether a request can reach the server, if only by a redispatch to another tier or zone.
    pub(super) fn is_selectable(&self) -> bool {
        self.serves_backend_queue() || (self.usable() && self.rotating.load(Relaxed))
    }

    /// Returns whether the server is selectable, and no reload has replaced or removed it.
    pub(crate) fn takes_new_requests(&self) -> bool {
        self.is_selectable() && !self.retired.load(Relaxed)
    }

    fn is_accepting(&self) -> bool {
        self.is_selectable() && !self.refusals.is_refusing()
    }
}

fn probe_interval(probed_servers: u32) -> Duration {
    (PROBE_INTERVAL * probed_servers.div_ceil(MAX_PROBES_PER_INTERVAL)).clamp(PROBE_INTERVAL, MAX_PROBE_WAIT)
}

impl ServerPool {
    /// Returns the servers of the active configuration. The request that calls this may belong to an earlier one.
    fn current_servers(&self) -> Arc<Vec<Arc<Server>>> {
        let list = self.announcer().and_then(|announcer| announcer.servers.upgrade());
        list.map(|list| Arc::clone(&list.load())).unwrap_or_default()
    }

    /// Returns whether some server is usable, and is not known to refuse connections.
    pub fn has_accepting_server(&self) -> bool {
        let search = &self.last_search;
        let version = search.version.load(SeqCst);
        if search.fruitless_version.load(SeqCst) == version {
            return false;
        }

        let servers = self.current_servers();
        let start = search.index.load(Relaxed).min(servers.len());
        let found = (start..servers.len()).chain(0..start).find(|index| servers[*index].is_accepting());
        match found {
            Some(index) if index == start => {}
            Some(index) => search.index.store(index, Relaxed),
            None => search.fruitless_version.store(version, SeqCst),
        }
        found.is_some()
    }

    /// Queues a request for any present or future server.
    pub(crate) fn wait_for_current_server(self: &Arc<Self>, priority: Priority) -> Waiting {
        let waiting = self.join_backend_queue(priority);
        self.offer_queue();
        waiting
    }

    /// Like [`Self::offer_queue`], but only once for each change, however many servers are being probed.
    fn offer_queue_after_change(&self) {
        let version = self.last_search.version.load(SeqCst);
        if self.last_search.offered_version.swap(version, SeqCst) != version {
            self.offer_queue();
        }
    }

    /// Offers the backend's queue to the servers that accept connections.
    fn offer_queue(&self) {
        if self.waiting() == 0 || !self.has_accepting_server() {
            return;
        }
        let servers = self.current_servers();
        // Start anywhere, so that the first server does not get all the requests that another has refused.
        let (first, last) = servers.split_at(fastrand::usize(..servers.len().max(1)));
        let accepting = last.iter().chain(first).filter(|server| server.takes_queued_requests());
        let preferred = accepting.clone().filter(|server| server.serves_backend_queue());
        for server in preferred.chain(accepting.filter(|server| !server.serves_backend_queue())) {
            if self.waiting() == 0 {
                break;
            }
            self.dispatch(server);
        }
    }
}

#[cfg(test)]
mod tests;
