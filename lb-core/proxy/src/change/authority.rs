//! Commits runtime changes, either on this node alone or through a cluster.
//!
//! The runtime API passes each `Change` to an `Authority`. The default methods are those of a single machine, which
//! applies a change at once. A cluster first commits it to the Raft log.

use super::{ActivePlan, ApplyChange};
use crate::model::plan::Plan;
use async_trait::async_trait;
use lb_overrides::LoadKind;
use lb_tls::FileCopy;
use lb_wire::change::tls::Kind;
use lb_wire::change::{Change, Requester};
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
    /// The changes are committed, but this node cannot apply one of them.
    #[error("{0}")]
    Failed(String),
    #[error("Not committed: {0}. Nothing was changed.")]
    NotCommitted(String),
    /// The change was submitted without a confirmation, so the cluster may still commit it.
    #[error("Commit status unknown: {0}. It is safe to repeat the command.")]
    Unknown(String),
    #[error("Committed, but not yet applied on this node.")]
    NotYetApplied,
}

/// Changes that take effect together.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    pub changes: &'a [Change],
    /// The end of temporary changes (`--for`), in milliseconds since the Unix epoch.
    pub ends_at: Option<u64>,
    /// Whether the changes are deletions that wait for the connections to end, instead of failing.
    pub is_purge: bool,
    pub by: &'a Requester,
    /// The time at which to give up if the changes are not committed.
    pub deadline: Instant,
}

/// Commits and applies the changes requested through the runtime API, either on this node alone or through
/// the cluster.
#[async_trait]
pub trait Authority: Send + Sync {
    /// Commits all changes of `request` or none, and returns once this node has applied them. Each must pass
    /// [`CheckChange::check`](super::CheckChange::check) before the first is applied.
    async fn commit(&self, active_plan: &ActivePlan, request: Request<'_>) -> Result<(), CommitError> {
        let result = if request.is_purge {
            active_plan.purge_alone(request.changes)
        } else {
            active_plan.commit_alone(request.changes, request.ends_at)
        };
        result.map_err(CommitError::Refused)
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

    /// Returns whether a member of the cluster still runs lb 0.8.
    fn has_older_member(&self) -> bool {
        false
    }

    /// Checks that a TLS file of `size` bytes can reach the other nodes, before a command changes it.
    ///
    /// # Errors
    /// Returns the limit that the file exceeds.
    fn reserve(&self, _kind: Kind, _size: usize) -> Applied {
        Ok(())
    }

    /// Records the TLS files that commands have changed in `plan`, and passes them to the other cluster nodes. The
    /// [`ActivePlan`] is locked during the call.
    fn spread(&self, _active_plan: &ActivePlan, _plan: &Plan, _copies: Vec<FileCopy>) {}

    /// Called once, just before the proxy engine starts. From then on, the implementation may apply changes
    /// to the running configuration.
    fn begin(&self, active_plan: &Arc<ActivePlan>) {
        active_plan.with(|plan| active_plan.start_alone(plan, |_| self.prepare(active_plan, plan)));
    }

    /// Applies a change to this node only.
    ///
    /// # Errors
    /// Fails if the target does not exist or the change is not allowed.
    fn apply_locally(&self, active_plan: &ActivePlan, change: &Change) -> Applied {
        active_plan.with(|plan| change.apply(plan))
    }

    /// Gives a reloaded configuration its overrides, before it carries traffic. The [`ActivePlan`] is locked during the
    /// call.
    fn prepare(&self, active_plan: &ActivePlan, plan: &Plan) {
        active_plan.load(plan, LoadKind::Plain, BTreeSet::new(), |_| ());
    }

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
}

/// The authority of a process that has neither a cluster nor pushes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Local;

impl Authority for Local {}
