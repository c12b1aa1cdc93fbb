//! Passes the changes of a backend's servers to its active balancer, which is that of the running plan.

use super::census::UsableServers;
use super::{Server, ServerList, ServerPool};
use crate::model::balance::{Balance, Balancer, Effects, Scope};
use parking_lot::{Mutex, MutexGuard};
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, fence};
use std::sync::{Arc, Weak};

#[derive(Debug)]
pub(super) struct Changes {
    /// The number of changes, by which the other balancers detect that they are stale.
    count: AtomicU64,
    /// The lock serialises the updates. Selecting a server and queueing a request do not take it.
    active: Mutex<ActiveBalancer>,
    has_active: AtomicBool,
}

/// The references are weak, because the servers refer to their pool.
#[derive(Debug, Default)]
struct ActiveBalancer {
    balancer: Weak<Balancer>,
    servers: Weak<ServerList>,
}

impl Changes {
    pub(super) fn new() -> Self {
        Self { count: AtomicU64::new(1), active: Mutex::default(), has_active: AtomicBool::new(false) }
    }
}

impl ServerPool {
    /// Returns the number of weight and state changes so far.
    #[inline]
    pub(crate) fn changes(&self) -> u64 {
        self.changes.count.load(Acquire)
    }

    /// Records that a server's weight or state has changed, so that the load balancer reads all servers again. The
    /// methods of [`Server`] report their own changes.
    pub(crate) fn changed(&self) {
        self.record_change(Scope::All);
    }

    /// Records that the weight, state or address of `server` may have changed. No other server is read.
    pub(crate) fn server_changed(&self, server: &Server) {
        self.record_change(Scope::Server(server));
    }

    /// Records that servers were added to or deleted from the backend's list.
    pub(crate) fn list_changed(&self) {
        self.record_change(Scope::List);
    }

    /// Updates the weights of the servers in slow start.
    pub(crate) fn advance_slow_starts(&self) {
        self.update_balancer(self.changes.active.lock(), Scope::SlowStarts);
    }

    /// Makes `balance`, which selects from `servers`, the active balancer.
    pub(crate) fn activate(&self, balance: &Balance, servers: &Arc<ServerList>) {
        let mut active = self.changes.active.lock();
        if let Some(previous) = active.balancer.upgrade() {
            previous.deactivate(self.changes());
        }
        *active = ActiveBalancer { balancer: balance.downgrade(), servers: Arc::downgrade(servers) };
        self.changes.has_active.store(true, Relaxed);
        self.update_balancer(active, Scope::Load);
    }

    pub(crate) fn has_active_balancer(&self) -> bool {
        self.changes.has_active.load(Relaxed)
    }

    /// Returns the numbers of usable servers without reading them, if `servers` is the active balancer's list.
    pub(crate) fn usable_servers(&self, servers: &Weak<ServerList>) -> Option<UsableServers> {
        let active = self.changes.active.lock();
        if !active.servers.ptr_eq(servers) {
            return None;
        }
        Some(active.balancer.upgrade()?.usable_servers())
    }

    fn record_change(&self, scope: Scope<'_>) {
        let active = self.changes.active.lock();
        self.changes.count.fetch_add(1, Release);
        self.update_balancer(active, scope);
    }

    fn update_balancer(&self, active: MutexGuard<'_, ActiveBalancer>, scope: Scope<'_>) {
        let list = active.servers.upgrade();
        let effects = match (active.balancer.upgrade(), &list) {
            (Some(balancer), Some(list)) => balancer.follow(&list.load(), scope),
            _ => None,
        };
        let was_panicking = self.is_panicking();
        if let Some(effects) = &effects {
            self.tiers.is_panicking.store(effects.is_panicking, Relaxed);
        }

        // Unlock first, because logging to a log backend can re-enter this function.
        drop(active);
        self.last_search.invalidate();
        // The callers check the queues next. A request that they miss there must see this change.
        fence(SeqCst);
        if let (Some(effects), Some(list)) = (effects, list) {
            self.apply_effects(&effects, was_panicking, &list);
        }
    }

    fn apply_effects(&self, effects: &Effects, was_panicking: bool, list: &ServerList) {
        if !effects.has_active_servers && self.has_withheld_servers.swap(false, SeqCst) {
            list.review_first_checks();
        }
        if was_panicking != effects.is_panicking
            && let Some(announcer) = self.announcer()
        {
            announcer.log_panic(effects.is_panicking, effects.panic_threshold);
        }
        // After a panic, requests may still be queued for servers that are down.
        if was_panicking && !effects.is_panicking {
            for server in list.load().iter().filter(|server| !server.up()) {
                self.redistribute(server);
            }
            if !effects.has_eligible_servers {
                self.flush_backend_queue();
            }
        }
        // Queued requests must reach another tier even if no further request arrives.
        for server in &effects.promoted {
            self.dispatch(server);
        }
    }
}
