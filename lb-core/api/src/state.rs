//! The state that the API keeps for each engine.

use crate::access::FailedLogins;
use lb_engine::admin::Context;
use std::sync::Arc;
use tokio::sync::Mutex;

/// The state that all API listeners of an engine share. It survives reloads, so a reload neither allows more
/// password guesses nor releases a lock.
pub(crate) struct ApiState {
    pub(crate) failed_logins: FailedLogins,
    /// Held by the request that is writing configuration files.
    pub(crate) files_lock: Arc<Mutex<()>>,
    /// Locks for additions to maps and ACLs, indexed by the hash of the key.
    pub(crate) key_locks: [Arc<Mutex<()>>; 64],
}

impl ApiState {
    pub(crate) fn of(context: &Context) -> Arc<Self> {
        context.active_plan.engine_state()
    }
}

impl Default for ApiState {
    fn default() -> Self {
        Self {
            failed_logins: FailedLogins::default(),
            files_lock: Arc::default(),
            key_locks: std::array::from_fn(|_| Arc::default()),
        }
    }
}
