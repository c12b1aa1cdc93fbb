//! Background tasks of modules. They run on the control thread, which carries no client traffic.

use crate::model::plan::Plan;
use crate::model::server::Server;
use parking_lot::Mutex;
use std::any::Any;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

/// A boxed future that is not `Send`. It runs on the thread for background tasks.
pub type LocalFuture<T = ()> = Pin<Box<dyn Future<Output = T>>>;

/// Definition of a module's background work.
#[derive(Clone, Copy)]
pub struct TaskSpec {
    /// Returns whether a configuration needs this task. The thread for background tasks is not started until
    /// a configuration needs it.
    pub is_needed: fn(&Plan) -> bool,
    /// Creates the task when the control thread starts.
    pub start: fn(Rc<dyn Host>) -> Box<dyn Task>,
}

/// A module's background task. It spawns its futures with [`tokio::task::spawn_local`].
///
/// The task is dropped when a soft stop begins, unless [`Self::has_output`] returns true.
pub trait Task {
    /// Applies the configuration `plan` to the task. Called at start-up, after each reload, and whenever
    /// servers or backends change at run time.
    fn update(&mut self, plan: &Plan);

    /// Replaces [`Self::update`] if the only change is that these servers were added or deleted, or that their checks
    /// have new targets. A task whose `update` visits every proxy overrides this.
    fn update_servers(&mut self, plan: &Plan, _servers: &[Arc<Server>]) {
        self.update(plan);
    }

    /// Returns whether the task exports data about requests, such as traces. If so, it keeps running during a
    /// soft stop until the last request has ended.
    fn has_output(&self) -> bool {
        false
    }

    /// Sends any data that is still buffered, such as traces, before the process exits. The returned future
    /// gets about one second to finish.
    fn flush(&mut self) -> LocalFuture {
        Box::pin(async {})
    }
}

/// The values that belong to one engine and survive its reloads, one per type.
#[derive(Debug, Default)]
pub struct EngineStates(Mutex<Vec<Arc<dyn Any + Send + Sync>>>);

impl EngineStates {
    /// Returns the value of type `T`, which is created on first use.
    pub fn get<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        let mut states = self.0.lock();
        if let Some(state) = states.iter().find_map(|state| Arc::clone(state).downcast::<T>().ok()) {
            return state;
        }
        let state = Arc::new(T::default());
        states.push(Arc::<T>::clone(&state));
        state
    }
}

/// The running proxy, as seen from a background task. Only lb implements this trait.
pub trait Host {
    /// Returns the active configuration.
    fn plan(&self) -> Arc<Plan>;

    /// Calls `change` with the active configuration, and delays reloads until it returns.
    fn with_plan(&self, change: &mut dyn FnMut(&Plan));

    /// Returns whether this node runs the work that only one node of a cluster may run. Always true
    /// without a cluster.
    fn is_leader(&self) -> bool;

    /// Returns whether this node is the leader, or serves the VIPs without one. Both nodes of a partitioned pair may do so.
    fn may_order_certificates(&self) -> bool {
        self.is_leader()
    }

    /// Adds an entry to a map on all nodes, or deletes the entry if `value` is `None`. `requester`, such as
    /// `acme`, is logged as the origin of the change.
    fn edit_map(
        &self,
        requester: &str,
        map: String,
        key: String,
        value: Option<String>,
    ) -> LocalFuture<Result<(), String>>;

    /// Waits at most `limit` for the other nodes to apply the edits made so far. An edit itself completes as soon as
    /// this node has applied it.
    fn wait_for_peers(&self, _limit: std::time::Duration) -> LocalFuture {
        Box::pin(async {})
    }

    /// Returns the engine's state that survives reloads. The default, for a host without an engine, is empty.
    fn engine_states(&self) -> Arc<EngineStates> {
        Arc::default()
    }

    /// Returns a handle to the running process that other threads can use.
    fn console(&self) -> Arc<dyn super::scripted::Console>;

    /// Replaces a certificate and its key on all nodes.
    ///
    /// # Errors
    /// Fails if the certificate is unknown or `pem` is invalid.
    fn replace_certificate(&self, name: String, pem: String) -> Result<(), String>;
}
