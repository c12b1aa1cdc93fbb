//! The place that keeps the [`Register`]: a cluster's Raft log, or the state file of a node without a cluster.
//!
//! Nothing else in a push differs between the two. A single node is a leader that always has a quorum.

use super::push::{Endpoint, Endpoints, NOT_JOINED};
use crate::Files;
use crate::disk::writer::Order;
use crate::messages::config::PushId;
use crate::raft::{Node, Role, Undecided, View};
use crate::register::Register;
use crate::runtime::{incarnation_id, now, sleep};
use crate::state::NodeId;
use crate::trial::traffic::Baseline;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The name of a node without a cluster, in messages.
pub(crate) const SINGLE_NODE: &str = "this node";
/// Timeout for committing the start or the outcome of a trial.
pub(super) const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone)]
pub(crate) enum Log {
    Raft { node: Arc<Node>, view: watch::Receiver<Option<View>> },
    File,
}

/// The register of a node without a cluster, as it was last read or written.
#[derive(Default)]
pub(crate) struct StateFile {
    register: Mutex<Register>,
    /// The register's revision.
    revision: watch::Sender<u64>,
}

/// What follows the register in the state file, so that a new worker or process can continue the trial.
#[derive(Default, Serialize, Deserialize)]
struct SavedTrial {
    baseline: Option<Baseline>,
}

impl StateFile {
    pub(crate) fn register(&self) -> Register {
        self.register.lock().clone()
    }

    /// Keeps `register`, unless a later one has overtaken it.
    fn update(&self, register: Register) {
        let mut current = self.register.lock();
        if register.turn() >= current.turn() && register != *current {
            self.revision.send_replace(register.turn());
            *current = register;
        }
    }
}

impl Log {
    /// Returns a receiver that is notified whenever the register may have changed.
    pub(crate) fn commits(&self, files: &Files) -> watch::Receiver<u64> {
        match self {
            Self::Raft { node, .. } => node.replica().places(),
            Self::File => files.0.state_file.revision.subscribe(),
        }
    }

    /// Returns `None` without a quorum.
    pub(super) fn role(&self) -> Option<Role> {
        match self {
            Self::Raft { view, .. } => {
                view.borrow().as_ref().filter(|view| view.quorum).map(|view| view.status.role)
            }
            Self::File => Some(Role::Leader),
        }
    }

    pub(super) fn new_push_id(&self) -> PushId {
        match self {
            Self::Raft { node, .. } => (node.status().node, incarnation_id()),
            Self::File => (NodeId::default(), incarnation_id()),
        }
    }

    /// Returns an endpoint for each voter that is no witness, sorted by name.
    pub(super) fn voters(&self, me: &str) -> Endpoints {
        match self {
            Self::Raft { node, .. } => super::push::endpoints(node, me, false),
            Self::File => vec![(me.to_owned(), Endpoint::Local)],
        }
    }

    pub(super) fn witnesses(&self, me: &str) -> Endpoints {
        match self {
            Self::Raft { node, .. } => super::push::endpoints(node, me, true),
            Self::File => Vec::new(),
        }
    }

    /// Waits until [`Files::register`] has everything that was committed before the call.
    pub(super) async fn catch_up(&self, files: &Files) -> Result<(), String> {
        match self {
            Self::Raft { node, .. } => catch_up_with_leader(node).await,
            Self::File => read_state_file(files).await,
        }
    }

    pub(super) async fn commit(&self, files: &Files, register: &Register) -> Result<(), Undecided> {
        match self {
            Self::Raft { node, .. } => {
                node.commit(register.decision(), now() + COMMIT_TIMEOUT).await.map(drop)
            }
            Self::File => write_state_file(files, register).await.map_err(Undecided::Not),
        }
    }

    /// Keeps this node's baseline for a restart during the trial. In a cluster, the other nodes supply one.
    pub(super) async fn save_baseline(&self, files: &Files) {
        if matches!(self, Self::File) {
            // After a failure, only a restart within this trial would lack the baseline.
            _ = write_state_file(files, &files.register()).await;
        }
    }
}

impl Files {
    /// Like [`Log::catch_up`], for callers outside the tasks that follow the log.
    pub(super) async fn catch_up(&self) -> Result<(), String> {
        match self.node() {
            Some(node) => catch_up_with_leader(&node).await,
            None if self.replica().is_some() => Err(NOT_JOINED.to_owned()),
            None => read_state_file(self).await,
        }
    }
}

async fn catch_up_with_leader(node: &Node) -> Result<(), String> {
    let deadline = now() + CATCH_UP_TIMEOUT;
    let read_index = node.read_index(deadline).await?;
    while node.replica().look(|_, applied| applied) < read_index {
        if now() >= deadline {
            return Err("this node lags behind the leader".to_owned());
        }
        sleep(CATCH_UP_INTERVAL).await;
    }
    Ok(())
}

async fn read_state_file(files: &Files) -> Result<(), String> {
    let text = files.request_text(Order::LoadState).await.map_err(|error| error.to_string())?;
    // The file does not exist before the first change.
    let (register, saved): (Register, SavedTrial) = serde_json::from_slice(&text).unwrap_or_default();
    let mut staging = files.staging();
    if staging.results.baseline.is_none() {
        staging.results.baseline = saved.baseline;
    }
    drop(staging);
    files.0.state_file.update(register);
    Ok(())
}

async fn write_state_file(files: &Files, register: &Register) -> Result<(), String> {
    let baseline = register.trial.as_ref().and_then(|trial| files.baseline_of(trial.version.number));
    let text = serde_json::to_vec(&(register, SavedTrial { baseline })).map_err(|error| error.to_string())?;
    files.perform(Order::SaveState(text)).await.map_err(|error| error.to_string())?;
    files.0.state_file.update(register.clone());
    Ok(())
}
