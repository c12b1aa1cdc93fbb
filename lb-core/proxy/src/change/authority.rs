//! Commits runtime changes, either on this node alone or through a cluster.
//!
//! The runtime API passes each `Change` to an `Authority`. A single node uses `Local`, which applies the change at
//! once. A cluster's implementation first commits it to the Raft log.

use super::ApplyChange;
use crate::model::module::EngineStates;
use crate::model::plan::Plan;
use arc_swap::ArcSwap;
use async_trait::async_trait;
use lb_tls::FileCopy;
use lb_wire::change::{Change, Requester};
use lb_wire::thread::Progress;
use parking_lot::Mutex;
use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Time allowed for a command to be committed before it fails with an error.
pub const COMMIT_TIMEOUT: Duration = Duration::from_millis(1900);

/// The result of applying a change, with an error message on failure.
pub type Applied = Result<(), String>;

/// The reason why a change has failed.
#[derive(Debug, thiserror::Error)]
pub enum CommitError {
    /// The change is invalid, for example because its server does not exist.
    #[error("{0}")]
    Refused(String),
    #[error("Not committed: {0}. Nothing was changed.")]
    NotCommitted(String),
    /// The change was submitted without a confirmation, so the cluster may still commit it.
    #[error("Commit status unknown: {0}. It is safe to repeat the command.")]
    Unknown(String),
    #[error("Committed, but not yet applied on this node.")]
    NotYetApplied,
}

/// Commits and applies the changes requested through the runtime API, either on this node alone or through
/// the cluster.
#[async_trait]
pub trait Authority: Send + Sync {
    /// Commits a change and returns once this node has applied it. Gives up if the change is not
    /// committed by `deadline`.
    async fn propose(
        &self,
        active_plan: &ActivePlan,
        change: Change,
        requester: &Requester,
        deadline: Instant,
    ) -> Applied;

    /// Like [`Self::propose`], but distinguishes an invalid change from an unavailable cluster.
    async fn commit(
        &self,
        active_plan: &ActivePlan,
        change: Change,
        requester: &Requester,
        deadline: Instant,
    ) -> Result<(), CommitError> {
        self.propose(active_plan, change, requester, deadline).await.map_err(CommitError::Refused)
    }

    /// Commits all of `changes` or none. Each must pass [`CheckChange::check`](super::CheckChange::check) before the first is applied.
    ///
    /// Returns the result of applying them on this node, or `None` if the caller must commit them one by one.
    async fn commit_all(
        &self,
        _active_plan: &ActivePlan,
        _changes: &[Change],
        _requester: &Requester,
        _deadline: Instant,
    ) -> Result<Option<Applied>, CommitError> {
        Ok(None)
    }

    /// Waits until this node has applied every change that any node acknowledged before the call,
    /// so that subsequent reads are not stale.
    ///
    /// # Errors
    /// Returns the reason why the local state may be stale.
    async fn catch_up(&self, _deadline: Instant) -> Applied {
        Ok(())
    }

    /// Returns true if changes are replicated to other nodes.
    fn is_shared(&self) -> bool {
        false
    }

    /// Submits TLS files for replication to the other cluster nodes, after runtime API commands have
    /// changed them on this node.
    fn spread(&self, _copies: Vec<FileCopy>) {}

    /// Returns the names of the TLS files that runtime API commands have changed.
    fn edited_tls_files(&self) -> BTreeSet<String> {
        BTreeSet::new()
    }

    /// Waits until the cluster node `name` has what this node has written to stick tables and TLS files so far. Never
    /// returns while that node is unreachable. Cancel safe.
    async fn wait_until_received_by(&self, _name: &str) {}

    /// Repeats a runtime API command on all other cluster nodes, after it has succeeded on this node. Used
    /// for commands that extension modules define.
    ///
    /// # Errors
    /// The error lists the nodes that did not confirm the command by `deadline`.
    async fn broadcast(&self, _words: &[String], _deadline: Instant) -> Applied {
        Ok(())
    }

    /// Returns true if this node is the cluster's leader, or is not part of a cluster. The leader runs the tasks that
    /// the nodes must not all repeat, such as ordering ACME certificates.
    fn speaks(&self) -> bool {
        true
    }

    /// Called once, just before the proxy engine starts. From then on, the implementation may apply changes
    /// to the running configuration.
    fn begin(&self, _active_plan: &Arc<ActivePlan>) {}

    /// Applies a change to this node only.
    ///
    /// # Errors
    /// Fails if the target does not exist or the change is not allowed.
    fn apply_locally(&self, active_plan: &ActivePlan, change: &Change) -> Applied {
        active_plan.with(|plan| change.apply(plan))
    }

    /// Applies the stored changes that a reloaded configuration has not inherited, before it carries traffic. The
    /// [`ActivePlan`] is locked during the call.
    fn prepare(&self, _plan: &Plan) {}

    /// Serialises this authority's state for the worker process that replaces this one. That process reads the bytes
    /// from `Plan::inheritance`. The [`ActivePlan`] is locked during the call.
    fn export_state(&self) -> Vec<u8> {
        Vec::new()
    }

    /// Returns the other nodes, in a cluster.
    fn peers(&self) -> Option<Arc<dyn super::peers::Peers>> {
        None
    }

    /// Returns the interface that reads and replaces the configuration's files, if the program provides one.
    fn config_store(&self) -> Option<Arc<dyn super::deploy::ConfigStore>> {
        None
    }

    /// Called after a reload has activated a new configuration.
    fn reloaded(&self) {}
}

/// Applies every runtime API change immediately. Used when the node is not part of a cluster.
#[derive(Clone, Copy, Debug, Default)]
pub struct Local;

#[async_trait]
impl Authority for Local {
    async fn propose(
        &self,
        active_plan: &ActivePlan,
        change: Change,
        _requester: &Requester,
        _deadline: Instant,
    ) -> Applied {
        active_plan.with(|plan| change.apply(plan))
    }
}

/// Holds the running compiled configuration, and prevents runtime API changes during a reload.
///
/// No change is lost: it either completes before the reload copies the runtime state, or it is applied to the
/// new configuration.
#[derive(Debug)]
pub struct ActivePlan {
    plan: Arc<ArcSwap<Plan>>,
    /// Held while the running configuration is being modified or replaced.
    write_lock: Mutex<()>,
    /// The values of [`Self::engine_state`], one per type.
    engine_states: Arc<EngineStates>,
}

impl ActivePlan {
    /// Wraps the shared pointer to the active plan (the compiled configuration).
    pub fn new(plan: Arc<ArcSwap<Plan>>) -> Self {
        Self { plan, write_lock: Mutex::new(()), engine_states: Arc::default() }
    }

    /// Returns the engine's only value of type `T`, which is created on first use and survives reloads.
    /// This takes a lock, so it is not for the request path.
    pub fn engine_state<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        self.engine_states.get()
    }

    /// Returns all values of [`Self::engine_state`], for the background tasks of modules.
    pub fn engine_states(&self) -> Arc<EngineStates> {
        Arc::clone(&self.engine_states)
    }

    /// Returns the running configuration, for reading.
    pub fn plan(&self) -> Arc<Plan> {
        self.plan.load_full()
    }

    /// Runs `change` on the active plan (the compiled configuration), blocking reloads until it returns.
    pub fn with<T>(&self, change: impl FnOnce(&Plan) -> T) -> T {
        let _guard = Progress::wait_for(|| self.write_lock.lock());
        let plan = self.plan.load();
        plan.tuning.install();
        change(&plan)
    }

    /// Replaces the running configuration with `plan` and returns the old one. First calls
    /// `inherit_state(old, new)`, which must copy the runtime state to the new configuration.
    pub fn replace(&self, plan: &Arc<Plan>, inherit_state: impl FnOnce(&Plan, &Plan)) -> Arc<Plan> {
        let _guard = self.write_lock.lock();
        plan.tuning.install();
        inherit_state(&self.plan.load(), plan);
        self.plan.swap(Arc::clone(plan))
    }
}
