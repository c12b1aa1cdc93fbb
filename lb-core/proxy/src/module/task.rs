//! Background tasks of modules. They run on the control thread, which carries no client traffic.

use crate::plan::Plan;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

/// A future that stays on the control thread.
pub type LocalFuture<T = ()> = Pin<Box<dyn Future<Output = T>>>;

/// Definition of a module's background work.
#[derive(Clone, Copy)]
pub struct TaskSpec {
    /// Returns whether a configuration has work for the task. The control thread starts with the first
    /// configuration that has any.
    pub is_needed: fn(&Plan) -> bool,
    /// Creates the task when the control thread starts.
    pub start: fn(Rc<dyn Host>) -> Box<dyn Task>,
}

/// A module's background work, which spawns its futures with [`tokio::task::spawn_local`].
///
/// The value is dropped when a soft stop begins, unless it [has pending output](Self::has_output).
pub trait Task {
    /// Adapts the work to `plan`. Called at start-up, after each reload and after servers or backends have
    /// changed at run time.
    fn update(&mut self, plan: &Plan);

    /// Returns whether the task exports data from requests, and so must run until the last one has ended.
    fn has_output(&self) -> bool {
        false
    }

    /// Exports the remaining data before the process exits. It has about one second.
    fn flush(&mut self) -> LocalFuture {
        Box::pin(async {})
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

    /// Adds an entry to a map on all nodes or, without a `value`, deletes it. `requester` names the origin
    /// of the change in the cluster's log.
    fn edit_map(
        &self,
        requester: &str,
        map: String,
        key: String,
        value: Option<String>,
    ) -> LocalFuture<Result<(), String>>;

    /// Replaces a certificate and its key on all nodes.
    ///
    /// # Errors
    /// Fails if the certificate is unknown or `pem` is invalid.
    fn replace_certificate(&self, name: String, pem: String) -> Result<(), String>;
}
