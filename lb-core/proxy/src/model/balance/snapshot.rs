//! The tables that requests select from, and how they follow the servers' changes.
//!
//! A backend has one balancer per plan, and they share its [`ServerPool`]. That of the running plan is *active*: the
//! thread that changes a server updates it, and requests only read the result. Any other balancer, such as one that an
//! exchange from before a reload still uses, catches up when it is next used.

use super::builder::{Builder, Update};
use super::roster::Servers;
use super::spill::GroupTable;
use super::table::{MAX_SCANNED, Table};
use super::{Balancer, Scope};
use crate::model::server::census::UsableServers;
use crate::model::server::{Server, ServerList, ServerPool};
use arc_swap::Guard;
use lb_wire::clock;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

/// The value of [`Snapshot::changes`] in the active balancer, whose snapshot is never stale.
const ALWAYS_CURRENT: u64 = u64::MAX;

/// A backend's tables at one moment.
#[derive(Debug, Default)]
pub(super) struct Snapshot {
    /// The number of the pool's changes that the tables reflect. If the pool has more, they are stale.
    pub(super) changes: AtomicU64,
    /// During a slow start: the time at which the weights are stale, in milliseconds since process start.
    pub(super) expires_at: Option<u64>,
    /// The servers' pool, unless there are no servers.
    pub(super) pool: Option<Arc<ServerPool>>,
    pub(super) servers: Servers,
    pub(super) server_count: usize,
    /// The eligible servers, unless there are none or they are in `groups`.
    pub(super) table: Option<Table>,
    /// With tiers or zones: the groups with eligible servers, most preferred first.
    pub(super) groups: Vec<GroupTable>,
    pub(super) usable: UsableServers,
    /// Whether the backend has tiers, zones or a panic threshold.
    pub(super) has_layout: bool,
    pub(super) is_panicking: bool,
}

/// A balancer's relation to its pool. It determines what the balancer records in the servers, which plans share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Active,
    /// Another balancer is active.
    Inactive,
    /// No balancer of the pool has been activated.
    Standalone,
}

/// What the pool must do after an update of its active balancer, once it has released its lock.
pub(crate) struct Effects {
    /// The servers that have started to serve the backend's queue, most preferred first.
    pub(crate) promoted: Vec<Arc<Server>>,
    pub(crate) has_eligible_servers: bool,
    /// Whether a server other than a backup is usable.
    pub(crate) has_active_servers: bool,
    pub(crate) is_panicking: bool,
    pub(crate) panic_threshold: u32,
}

impl Snapshot {
    pub(super) fn is_active(&self) -> bool {
        self.changes.load(SeqCst) == ALWAYS_CURRENT
    }

    #[inline]
    pub(super) fn is_current(&self) -> bool {
        self.pool.as_ref().is_some_and(|pool| self.changes.load(SeqCst) >= pool.changes())
            && !self.has_expired()
    }

    #[inline]
    fn has_expired(&self) -> bool {
        self.expires_at.is_some_and(|until| clock::millis() >= until)
    }

    pub(super) fn has_eligible_servers(&self) -> bool {
        self.table.is_some() || !self.groups.is_empty()
    }
}

impl Balancer {
    /// Returns the up-to-date snapshot of the servers in `list`.
    #[inline]
    pub(super) fn current(&self, list: &ServerList) -> Guard<Arc<Snapshot>> {
        let snapshot = self.snapshot.load();
        if snapshot.is_current() { snapshot } else { self.catch_up_with(list) }
    }

    #[cold]
    fn catch_up_with(&self, list: &ServerList) -> Guard<Arc<Snapshot>> {
        let changes = count_changes(&list.load());
        self.catch_up(changes, &list.load());
        self.snapshot.load()
    }

    /// Updates a stale snapshot. The caller reads the pool's number of `changes` before `servers`. If a server changes
    /// meanwhile, the stored number is too low, so the snapshot is updated again.
    #[cold]
    pub(super) fn catch_up(&self, changes: u64, servers: &[Arc<Server>]) {
        let snapshot = self.snapshot.load_full();
        if snapshot.is_active() {
            if snapshot.has_expired()
                && let Some(pool) = &snapshot.pool
            {
                pool.advance_slow_starts();
            }
            return;
        }

        // Another thread may have done the work, or activated the balancer, while this one waited for the lock.
        let mut builder = self.builder.lock();
        let snapshot = self.snapshot.load_full();
        let is_current = snapshot.changes.load(SeqCst) >= changes
            && snapshot.server_count == servers.len()
            && !snapshot.has_expired();
        if is_current || snapshot.is_active() {
            return;
        }

        let has_active = servers.first().is_some_and(|server| server.pool.has_active_balancer());
        let status = if has_active { Status::Inactive } else { Status::Standalone };
        if let Some(Update { snapshot, .. }) = self.update(&mut builder, servers, Scope::All, status) {
            snapshot.changes.store(changes, SeqCst);
            self.snapshot.store(Arc::new(snapshot));
        }
    }

    /// Applies a change to the active balancer, or activates one with [`Scope::Load`]. The pool serialises the calls.
    pub(crate) fn follow(&self, servers: &[Arc<Server>], scope: Scope<'_>) -> Option<Effects> {
        let mut builder = self.builder.lock();
        if let Scope::Server(changed) = scope
            && builder.is_none()
            && servers.iter().all(|server| server.uid != changed.uid)
        {
            return None;
        }

        let Update { snapshot, mut promoted, backups } =
            self.update(&mut builder, servers, scope, Status::Active)?;
        // The caller offers the queue to the changed server itself, and logs the number of requests that it takes.
        let is_changed =
            |server: &Server| matches!(scope, Scope::Server(changed) if changed.uid == server.uid);
        promoted.extend(backups.into_iter().filter(|backup| !is_changed(backup)));
        let effects = Effects {
            promoted,
            has_eligible_servers: snapshot.has_eligible_servers(),
            has_active_servers: snapshot.usable.active > 0,
            is_panicking: snapshot.is_panicking,
            panic_threshold: self.policy.panic_threshold,
        };
        snapshot.changes.store(ALWAYS_CURRENT, SeqCst);
        self.snapshot.store(Arc::new(snapshot));

        // Most backends are small and never change. They save the memory until they do.
        if matches!(scope, Scope::Load) && self.is_cheap_to_build(servers) {
            *builder = None;
        }
        Some(effects)
    }

    /// Ends the balancer's time as the active one, at which point it reflects `changes` changes of the pool.
    pub(crate) fn deactivate(&self, changes: u64) {
        self.snapshot.load().changes.store(changes, SeqCst);
    }

    /// Returns the numbers of usable servers, which the active balancer keeps up to date.
    pub(crate) fn usable_servers(&self) -> UsableServers {
        self.snapshot.load().usable
    }

    pub(super) fn is_cheap_to_build(&self, servers: &[Arc<Server>]) -> bool {
        servers.len() <= MAX_SCANNED && self.algorithm.ring_scheme().is_none()
    }

    fn update(
        &self,
        builder: &mut Option<Box<Builder>>,
        servers: &[Arc<Server>],
        scope: Scope<'_>,
        status: Status,
    ) -> Option<Update> {
        // Start afresh once most indices belong to deleted servers.
        builder.take_if(|builder| builder.index_count() > 2 * servers.len() + MAX_SCANNED);
        let scope = if builder.is_some() { scope } else { Scope::Load };
        builder.get_or_insert_default().update(self, servers, scope, status)
    }
}

/// Returns the number of changes in the pool of `servers`.
pub(super) fn count_changes(servers: &[Arc<Server>]) -> u64 {
    servers.first().map_or(0, |server| server.pool.changes())
}
