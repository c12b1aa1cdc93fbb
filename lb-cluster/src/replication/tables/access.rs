//! Keeps stick table locks off the cluster thread.
//!
//! A traffic thread can be preempted while it holds a lock of a table. If the cluster thread waited for that lock, it
//! could not renew the VIP lease. All calls that lock a table therefore run on the blocking pool.

use crate::runtime::run_blocking;
use lb_proxy::base::table::Tables;
use std::sync::Arc;
use tokio::sync::{Mutex, OwnedMutexGuard};

/// Serializes the steps of replication, so that messages are queued in the order in which they were encoded.
#[derive(Default)]
pub(super) struct TableAccess(Arc<Mutex<()>>);

/// Excludes the other replication tasks until it is dropped.
pub(super) struct AccessGuard(Arc<OwnedMutexGuard<()>>);

impl TableAccess {
    pub(super) async fn acquire(&self) -> AccessGuard {
        AccessGuard(Arc::new(Arc::clone(&self.0).lock_owned().await))
    }
}

impl AccessGuard {
    /// Runs `work` on the blocking pool. If the future is dropped, `work` still ends before the next step starts.
    pub(super) async fn run<T: Default + Send + 'static>(
        &self,
        tables: &Arc<Tables>,
        work: impl FnOnce(&Tables) -> T + Send + 'static,
    ) -> T {
        let guard = Arc::clone(&self.0);
        let tables = Arc::clone(tables);
        run_blocking(move || {
            let output = work(&tables);
            drop(guard);
            output
        })
        .await
    }
}
