//! Implements [`ConfigStore`], the interface through which the HTTP API reads and replaces the configuration, for a
//! cluster node and for a single process. A *rehearsal* runs requests through a configuration without serving them, as
//! `lb explain` and `lb diff` do.

use super::compose::{Change, ChangeError, Intent, conflict_error};
use super::push;
use crate::disk::config_file::{Inventory, Participation};
use crate::disk::writer::{Failure, Order, Report};
use crate::raft::Node;
use crate::register::{Register, Trial, author};
use crate::runtime::{now, since, sleep};
use crate::{Digest, Files, INTERRUPTED, MAX_TEXT, PushRequest, WATCH};
use async_trait::async_trait;
use lb_proxy::change::ActivePlan;
use lb_proxy::change::deploy::{
    Accepted, Bundle, ConfigStore, DeployError, Deployment, FilesVerdict, Revision, Selection, Stored,
};
use lb_proxy::transfer::LiveState;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Maximum combined size of a rehearsal's task and the proxy's live state. Above it, the live state is omitted.
const MAX_TASK_WITH_STATE: usize = MAX_TEXT * 3 / 4;
/// Time for which a change waits for its turn.
const TURN_TIMEOUT: Duration = Duration::from_secs(2 * WATCH);
/// Time for which a change waits for a leader. Hooks and pipelines do not repeat a command that a failover has met.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay between the attempts of a waiting change.
const RETRY_DELAY: Duration = Duration::from_millis(150);

/// The operations on the configuration of a cluster node or a single process.
#[derive(Clone)]
pub struct Store(pub(crate) Files);

impl Store {
    /// Deploys `change` when it is its turn.
    pub(crate) async fn submit(&self, change: Change) -> Result<Accepted, DeployError> {
        let files = &self.0;
        let ticket = files.0.turns.join();
        let mut leaderless_since = None;
        loop {
            if let Intent::Store(upload) = &change.intent
                && files.serves_alone()
                && files.can_store_alone(upload, &change.options).await
            {
                return files.store_alone(upload, &change).await;
            }

            let is_last_attempt = ticket.age() >= TURN_TIMEOUT;
            if is_last_attempt || ticket.is_first(files).await {
                match self.0.attempt(change.clone()).await {
                    Ok(accepted) => return Ok(accepted),
                    Err(ChangeError::Failed(error)) => return Err(error),
                    Err(ChangeError::Busy(reason)) if is_last_attempt => {
                        return Err(DeployError::Conflict(reason));
                    }
                    Err(ChangeError::Busy(_)) => leaderless_since = None,
                    Err(ChangeError::Leaderless(reason)) => {
                        if is_last_attempt
                            || since(*leaderless_since.get_or_insert_with(now)) >= LEADER_TIMEOUT
                        {
                            return Err(leaderless_error(&reason, &change));
                        }
                    }
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Merges `change` and validates it on this node. Returns the new document's digest, and the warnings.
    async fn validate(&self, change: &Change) -> Result<(Digest, String), DeployError> {
        let files = &self.0;
        files.require_writable()?;
        let digest = files
            .prepare(change, self.0.versions().await?, "", &self.0.replaced_tls_files())
            .await?
            .trial
            .version
            .digest;
        let warnings = files.check_here(&digest, change.options.force).await?;
        Ok((digest, warnings))
    }

    /// Runs the rehearsal `task` on the running configuration, or on the result of `change`.
    pub(crate) async fn run_rehearsal(
        &self,
        task: &str,
        change: Option<Change>,
    ) -> Result<Vec<u8>, DeployError> {
        let files = &self.0;
        let _guard = files.0.rehearsal_lock.lock().await;
        let task = files.rehearsal_input(task, change.is_none());
        if task.len() > MAX_TEXT {
            return Err(DeployError::Rejected("The task exceeds 4 MiB.".into()));
        }

        let mut proposed = None;
        if let Some(change) = &change {
            proposed = Some(self.validate(change).await?.0);
        }
        files.perform(Order::Rehearse(task, proposed)).await?;
        loop {
            sleep(push::POLL_INTERVAL / 4).await;
            let response =
                files.call_writer(Order::RehearsalResult).await.map_err(Failure::into_rejection)?;
            if let Report::Text(report) = response {
                return Ok(report);
            }
        }
    }
}

#[async_trait]
impl ConfigStore for Store {
    async fn rehearse(&self, task: String, change: Option<Deployment>) -> Result<Vec<u8>, DeployError> {
        self.run_rehearsal(&task, change.map(Change::from)).await
    }

    async fn read(&self, selection: Selection) -> Result<Stored, DeployError> {
        self.0.fetch(selection).await
    }

    fn edited_tls_files(&self, active_plan: &ActivePlan) -> BTreeSet<String> {
        self.0.edited_tls_files(active_plan)
    }

    fn is_on_trial(&self) -> bool {
        self.0.is_on_trial()
    }

    async fn check_installed(&self) -> FilesVerdict {
        let response = self.0.request_text(Order::CheckInstalled).await.unwrap_or_default();
        serde_json::from_slice(&response).unwrap_or(FilesVerdict::Unavailable)
    }

    async fn check(&self, change: Deployment) -> Result<String, DeployError> {
        Ok(self.validate(&change.into()).await?.1)
    }

    async fn deploy(&self, change: Deployment) -> Result<Accepted, DeployError> {
        self.submit(change.into()).await
    }

    async fn history(&self) -> Result<Vec<Revision>, DeployError> {
        Ok(self.0.versions().await?.history.revisions())
    }

    async fn content(&self, version: u64) -> Result<Bundle, DeployError> {
        let files = &self.0;
        files.require_writable()?;
        let digest = self.0.versions().await?.history.find(version)?.digest.clone();
        match files.call_with_contents(Order::Version(digest)).await {
            Ok(Report::Version(bundle)) => Ok(bundle),
            _ => Err(DeployError::Unavailable(format!(
                "No reachable node has the content of version {version}."
            ))),
        }
    }

    async fn rollback(&self, version: Option<u64>, options: Deployment) -> Result<String, DeployError> {
        let files = &self.0;
        files.require_writable()?;
        let register = self.0.versions().await?;
        let takes_part = |trial: &&Trial| trial.includes(files.node_name().unwrap_or_default());

        // A failed trial returns to the accepted version.
        if let Some(trial) = register.trial.as_ref().filter(takes_part)
            && version.is_none_or(|target| target == register.accepted_number())
        {
            let by = if options.by.is_empty() { "an operator".to_owned() } else { author(&options) };
            files.reject(trial.version.number, &format!("{by} requested the rollback."));
            return self.0.await_cancellation(trial.version.number).await;
        }
        Ok(self.submit(Change { intent: Intent::RollBack(version), options }).await?.report)
    }
}

impl Files {
    /// Returns the register with all committed changes, or as this node has it if there is no quorum.
    pub(crate) async fn versions(&self) -> Result<Register, DeployError> {
        if self.replica().is_none() {
            self.require_writable()?;
            self.catch_up().await.map_err(DeployError::Unavailable)?;
        } else {
            // After a failure, the local copy is the best that is available.
            _ = self.catch_up().await;
        }
        Ok(self.register())
    }

    /// Returns the runtime names of the TLS files that commands have replaced.
    pub(super) fn replaced_tls_files(&self) -> BTreeSet<String> {
        self.0.active_plan.get().map(|active_plan| self.edited_tls_files(active_plan)).unwrap_or_default()
    }

    /// Makes `change` a version, and waits for the end of its trial.
    async fn attempt(&self, change: Change) -> Result<Accepted, ChangeError> {
        let (reply, result) = tokio::sync::oneshot::channel();
        let next_number = self.register().next_number();
        self.submit_push(PushRequest { change, reply })?;
        result.await.unwrap_or_else(|_| Err(self.interruption_error(next_number).into()))
    }

    /// Waits until this node has undone version `number`, whose trial it has rejected, or restarts in order to do so.
    async fn await_cancellation(&self, number: u64) -> Result<String, DeployError> {
        let started = now();
        while since(started) < push::ROLLBACK_TIMEOUT {
            let Register { kept, undone, .. } = self.local_register();
            if kept.is_some_and(|kept| kept.number == number) {
                return Err(DeployError::Conflict(format!(
                    "The trial of version {number} had just ended; repeat the command."
                )));
            }

            let is_stopping = self.0.tasks.get().is_none_or(|tasks| tasks.push_tx.is_closed());
            if undone.is_some_and(|undone| undone.number == number)
                && (self.version() != number || is_stopping)
            {
                return Ok(format!("Version {number} was rolled back.\n{}", self.rollback_notes(number)));
            }
            sleep(push::POLL_INTERVAL).await;
        }
        Err(DeployError::Interrupted(format!(
            "This node still runs version {number}; check 'show cluster config'."
        )))
    }

    /// Returns the operations on this node's configuration.
    pub fn store(&self) -> Store {
        Store(self.clone())
    }

    pub(crate) fn require_writable(&self) -> Result<(), DeployError> {
        const DISABLED: &str =
            "Changing files needs 'shared-config restricted' in the 'global' or 'cluster' section.";
        if !self.accepts_pushes() {
            return Err(DeployError::Disabled(DISABLED.into()));
        }
        Ok(())
    }

    pub(crate) async fn fetch(&self, selection: Selection) -> Result<Stored, DeployError> {
        if matches!(selection, Selection::Directory(_) | Selection::Named(_) | Selection::Digests) {
            self.require_writable()?;
        }
        match self.call_writer(Order::Fetch(selection)).await.map_err(Failure::into_unavailable)? {
            Report::Stored(stored) => Ok(stored),
            _ => Err(Failure::unexpected_response().into_unavailable()),
        }
    }

    pub(crate) async fn inventory(&self) -> Result<Inventory, DeployError> {
        match self.call_writer(Order::Inventory).await.map_err(Failure::into_unavailable)? {
            Report::Inventory(inventory) => Ok(inventory),
            _ => Err(Failure::unexpected_response().into_unavailable()),
        }
    }

    /// Validates this node's own version `digest`, and returns the warnings.
    pub(crate) async fn check_here(&self, digest: &Digest, force: bool) -> Result<String, DeployError> {
        let order = Order::Check { digest: digest.clone(), participation: Participation::Sender };
        match self.call_with_contents(order).await.map_err(Failure::into_rejection)? {
            Report::Checked { warnings, conflicts } if conflicts.is_empty() || force => Ok(warnings),
            Report::Checked { conflicts, .. } => {
                let place = self.node_name().unwrap_or("this node");
                Err(conflict_error(conflicts.iter().map(|name| format!("{name}: edited on {place}"))))
            }
            _ => Err(Failure::unexpected_response().into_unavailable()),
        }
    }

    /// Sends the privileged process a request whose response is a file's content.
    pub(crate) async fn request_text(&self, order: Order) -> Result<Vec<u8>, DeployError> {
        match self.call_writer(order).await.map_err(Failure::into_unavailable)? {
            Report::Text(text) => Ok(text),
            _ => Err(Failure::unexpected_response().into_unavailable()),
        }
    }

    /// Sends the privileged process a request that performs an action, and returns the warnings from that.
    pub(crate) async fn perform(&self, order: Order) -> Result<String, DeployError> {
        let report = self.call_writer(order).await.map_err(Failure::into_rejection)?;
        Ok(if let Report::Done(warnings) = report { warnings } else { String::new() })
    }

    pub(super) fn node(&self) -> Option<Arc<Node>> {
        self.0.tasks.get()?.node.upgrade()
    }

    /// Returns a rehearsal's input as the JSON array `[task, runtime changes, live state or null]`.
    fn rehearsal_input(&self, task: &str, includes_live_state: bool) -> String {
        let changes = self.running_plan().map(|plan| plan.runtime_changes()).unwrap_or_default();
        let mut live_state = "null".to_owned();
        if includes_live_state
            && let Some(plan) = self.running_plan()
            && let Ok(json) = serde_json::to_string(&LiveState::capture(&plan))
            && task.len() + json.len() <= MAX_TASK_WITH_STATE
        {
            live_state = json;
        }
        format!("[{task},{},{live_state}]", serde_json::json!(changes))
    }

    /// Returns the error for a push that this node's shutdown has interrupted. `min_number` was the next free version
    /// number when the push began.
    fn interruption_error(&self, min_number: u64) -> DeployError {
        let Register { trial, undone, .. } = self.register();
        let number = match trial {
            // `asked` is the name of the node that started the push.
            Some(trial) if self.node_name().unwrap_or_default() == trial.version.asked => {
                Some(trial.version.number)
            }
            _ => undone.map(|undone| undone.number).filter(|number| *number >= min_number),
        };

        let as_version = number.map(|number| format!(" as version {number}")).unwrap_or_default();
        let message = format!("{INTERRUPTED}{as_version}. Check 'lb cluster history'.");
        match number {
            Some(version) => DeployError::Continuing { version, message },
            None => DeployError::Interrupted(message),
        }
    }
}

fn leaderless_error(reason: &str, change: &Change) -> DeployError {
    let error = DeployError::Unavailable(format!("Not committed: {reason}. Nothing was changed."));
    if !change.is_store() {
        return error;
    }
    error.with_advice(
        "To use the file on this node now, copy it into place and reload. Repeat the store when the quorum is back.",
    )
}

/// Fails if `change` was based on another version than the `current` one. The message has no number, because `/v3`
/// counts versions from 1, and a client must read the configuration again before it retries.
pub(crate) fn check_base(change: &Deployment, current: u64) -> Result<(), DeployError> {
    match change.base {
        Some(base) if base != current => Err(DeployError::Conflict(
            "Nothing was changed: version mismatch, because the configuration has changed since it was read."
                .to_owned(),
        )
        .with_advice("See 'lb cluster history'.")),
        _ => Ok(()),
    }
}
