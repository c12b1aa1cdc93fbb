//! Finds the servers for which a request must wait after a reload has renamed its backend.
//!
//! A backend's pool and queue survive a reload only under the same name. Nothing checks or probes the servers of a
//! backend that has disappeared, so its requests move to the queue of the renamed one.

use crate::model::exchange::Exchange;
use crate::model::plan::Plan;
use crate::model::plan::current::with_plan;
use crate::model::proxy::Backend;
use crate::model::server::ServerPool;
use std::sync::Arc;

/// The pool that has a backend's servers in the active plan.
pub(super) struct CurrentPool {
    pool: Arc<ServerPool>,
    /// The generation of the plan in which `pool` was found.
    generation: Option<u64>,
}

impl CurrentPool {
    pub(super) fn find(backend: &Backend, exchange: &Exchange) -> Self {
        let mut current = Self { pool: Arc::clone(&backend.pool), generation: None };
        current.refresh(backend, exchange);
        current
    }

    pub(super) fn get(&self) -> &Arc<ServerPool> {
        &self.pool
    }

    /// Repeats the search if the plan has changed. Returns whether it has found another pool.
    pub(super) fn refresh(&mut self, backend: &Backend, exchange: &Exchange) -> bool {
        let has_moved = with_plan(|plan| {
            if self.generation.replace(plan.generation) == Some(plan.generation) {
                return false;
            }
            let Some(successor) = successor(backend, exchange, plan) else { return false };
            let previous = std::mem::replace(&mut self.pool, Arc::clone(&successor.pool));
            !Arc::ptr_eq(&previous, &self.pool)
        });
        has_moved.unwrap_or(false)
    }
}

/// Returns the backend of `plan` that has the name of `backend`, or else a new one that is `backend` under another name.
fn successor(backend: &Backend, exchange: &Exchange, plan: &Plan) -> Option<Arc<Backend>> {
    if let Some(namesake) = plan.backends.find(&backend.name) {
        return (namesake.mode == backend.mode).then_some(namesake);
    }
    let old_backends = exchange.frontend.backends.get();
    let is_new = |other: &Backend| old_backends.is_none_or(|old| old.find(&other.name).is_none());
    let backends = plan.backends.snapshot();
    backends.iter().find(|other| is_equivalent(backend, other) && is_new(other)).cloned()
}

/// Returns whether `other` leads to servers with the same role as those of `backend`. Equal addresses are not enough,
/// because a database's primary and its replicas differ only in their checks.
fn is_equivalent(backend: &Backend, other: &Backend) -> bool {
    other.waits_for_server()
        && other.mode == backend.mode
        && other.checks == backend.checks
        && backend.servers.load().iter().any(|server| {
            other
                .servers
                .find(&server.name)
                .is_some_and(|namesake| namesake.line_hash() == server.line_hash())
        })
}
