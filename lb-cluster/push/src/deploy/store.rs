//! Implements [`ConfigStore`], through which the runtime API and the HTTP API read, deploy and roll back a cluster
//! node's configuration.
//!
//! [`Files`] is the node's state for pushes. It accesses the disk by sending an [`Order`] to the privileged process.
//! The [`Register`] records the accepted version (`kept`), the one on trial, and the last rolled-back one (`undone`). A
//! *rehearsal* runs requests through a configuration without serving them, as `lb explain` and `lb diff` do.
//!
//! [`Version`] describes a pushed configuration, [`Entry`] is its item in the history, and [`Bundle`] is its content.

use super::rollback::{note_on_stores, note_on_undone};
use super::{follow, push};
use crate::disk::writer::{Failure, Order, Report};
use crate::history::Entry;
use crate::merge::version::VersionFiles;
use crate::raft::Node;
use crate::register::{Register, Trial, Version, author};
use crate::runtime::{now, since, sleep};
use crate::{Digest, Files, INTERRUPTED, MAX_TEXT, PushRequest};
use async_trait::async_trait;
use lb_proxy::change::deploy::{
    Accepted, Bundle, ConfigStore, DeployError, Deployment, FilesVerdict, Revision, Selection, Stored,
};
use lb_proxy::transfer::LiveState;
use std::sync::{Arc, Weak};

/// Maximum combined size of a rehearsal's task and the proxy's live state. Above it, the live state is omitted.
const MAX_TASK_WITH_STATE: usize = MAX_TEXT * 3 / 4;
/// Maximum size of a rehearsal's task and configuration together.
const MAX_REHEARSAL_SIZE: usize = MAX_TEXT + 1024;

impl Files {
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

    /// Sends the privileged process a request whose response is a file's content.
    pub(crate) async fn request_text(&self, order: Order) -> Result<Vec<u8>, DeployError> {
        match self.call_writer(order).await.map_err(Failure::into_unavailable)? {
            Report::Text(text) => Ok(text),
            _ => Err(Failure::unexpected_response().into_unavailable()),
        }
    }

    /// Describes the running configuration as a version that was not pushed.
    pub(crate) async fn running_version(&self) -> Result<Version, DeployError> {
        let text = self.request_text(Order::Running).await?;
        Ok(Version { digest: Digest::of(&text), length: text.len(), ..Version::default() })
    }

    pub(super) fn node(&self) -> Option<Arc<Node>> {
        self.0.node.get().and_then(Weak::upgrade)
    }

    /// Returns the register with all committed changes, or as this node has it if there is no quorum.
    pub(crate) async fn latest_register(&self) -> Register {
        if let Some(node) = self.node() {
            // After a failure, the local copy is the best that is available.
            _ = push::catch_up(&node, self).await;
        }
        self.register()
    }

    /// Returns the content of a version, from this node or another one.
    pub(crate) async fn archived(&self, entry: &Entry) -> Result<Bundle, DeployError> {
        let text = match self.node() {
            Some(node) => follow::fetch(&node, self, None, &entry.digest, entry.length).await.ok(),
            None => self.text(&entry.digest).await,
        };
        let number = entry.revision.version;
        let missing =
            || DeployError::Unavailable(format!("No reachable node has the content of version {number}."));
        Bundle::decode(&text.ok_or_else(missing)?).map_err(DeployError::Rejected)
    }

    /// Fails the running trial, unless `target` names a version other than the accepted one, to which a failed trial
    /// returns. Returns the number of the cancelled version.
    pub(crate) fn cancel_trial(
        &self,
        register: &Register,
        target: Option<u64>,
        options: &Deployment,
    ) -> Option<u64> {
        let number = register.trial.as_ref()?.version.number;
        if target.is_some_and(|target| target != register.accepted_number()) {
            return None;
        }
        let by = if options.by.is_empty() { "an operator".to_owned() } else { author(options) };
        self.reject(number, &format!("{by} requested the rollback."));
        Some(number)
    }

    /// Waits until version `number` is rolled back, and this node has restored its predecessor or restarts to do so.
    async fn await_cancellation(&self, number: u64) -> Result<String, DeployError> {
        let started = now();
        while since(started) < push::ROLLBACK_TIMEOUT {
            let Register { kept, undone, .. } = self.local_register();
            if kept.is_some_and(|kept| kept.number == number) {
                return Err(DeployError::Conflict(format!(
                    "The trial of version {number} had just ended; repeat the command."
                )));
            }

            let is_stopping = self.0.push_tx.get().is_none_or(|pushes| pushes.is_closed());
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

    /// Sends the privileged process a request that performs an action, and returns the warnings from that.
    pub(crate) async fn perform(&self, order: Order) -> Result<String, DeployError> {
        let report = self.call_writer(order).await.map_err(Failure::into_rejection)?;
        Ok(if let Report::Done(warnings) = report { warnings } else { String::new() })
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
            Some(trial) if self.node_name() == Some(trial.version.asked.as_str()) => {
                Some(trial.version.number)
            }
            _ => undone.map(|undone| undone.number).filter(|number| *number >= min_number),
        };

        let as_version = number.map(|number| format!(" as version {number}")).unwrap_or_default();
        let message = format!("{INTERRUPTED}{as_version}. Check 'show cluster config' on another node.");
        match number {
            Some(version) => DeployError::Continuing { version, message },
            None => DeployError::Interrupted(message),
        }
    }
}

/// Fails if `change` was based on another version than the `current` one.
pub(crate) fn check_base(change: &Deployment, current: u64) -> Result<(), DeployError> {
    match change.base {
        Some(base) if base != current => Err(DeployError::Conflict(format!(
            "Nothing was changed: version mismatch, because the configuration has changed since it was read. The \
             current version is {current}; see 'lb cluster history'."
        ))),
        _ => Ok(()),
    }
}

#[async_trait]
impl ConfigStore for Files {
    async fn rehearse(&self, task: String, change: Option<Deployment>) -> Result<Vec<u8>, DeployError> {
        let _guard = self.0.rehearsal_lock.lock().await;
        let task = self.rehearsal_input(&task, change.is_none());

        let mut proposed = None;
        if let Some(mut change) = change {
            self.require_writable()?;
            proposed = Some(self.compose(&mut change).await?.text);
        }
        if task.len() + proposed.as_ref().map_or(0, Vec::len) > MAX_REHEARSAL_SIZE {
            return Err(DeployError::Rejected(
                "The task and the configuration exceed 4 MiB together.".into(),
            ));
        }

        self.perform(Order::Rehearse(task, proposed)).await?;
        loop {
            sleep(push::POLL_INTERVAL / 4).await;
            let response = self.call_writer(Order::RehearsalResult).await.map_err(Failure::into_rejection)?;
            if let Report::Text(report) = response {
                return Ok(report);
            }
        }
    }

    async fn read(&self, selection: Selection) -> Result<Stored, DeployError> {
        let Selection::Uploads = selection else { return self.fetch(selection).await };

        // For uploads, return only the names of the files, with empty contents.
        let running = self.running_bundle().await?;
        let mut stored = self.fetch(Selection::None).await?;
        stored.bundle.files = VersionFiles::from_files(running.files)
            .uploads()
            .map(|name| (name.clone(), Some(Vec::new())))
            .collect();
        Ok(stored)
    }

    async fn check_installed(&self) -> FilesVerdict {
        let response = self.request_text(Order::CheckInstalled).await.unwrap_or_default();
        serde_json::from_slice(&response).unwrap_or(FilesVerdict::Unavailable)
    }

    async fn check(&self, mut change: Deployment) -> Result<String, DeployError> {
        self.require_writable()?;
        let composed = self.compose(&mut change).await?;
        self.perform(Order::Check(composed.text)).await
    }

    async fn deploy(&self, change: Deployment) -> Result<Accepted, DeployError> {
        let (reply, result) = tokio::sync::oneshot::channel();
        let next_number = self.register().next_number();
        self.submit_push(PushRequest { change, reply })?;
        result.await.unwrap_or_else(|_| Err(self.interruption_error(next_number)))
    }

    async fn history(&self) -> Result<Vec<Revision>, DeployError> {
        Ok(self.latest_register().await.history.revisions())
    }

    async fn content(&self, version: u64) -> Result<Bundle, DeployError> {
        self.require_writable()?;
        let register = self.latest_register().await;
        self.archived(register.history.find(Some(version))?).await.map(Bundle::without_origins)
    }

    async fn rollback(&self, version: Option<u64>, mut options: Deployment) -> Result<String, DeployError> {
        self.require_writable()?;
        let register = self.latest_register().await;
        let takes_part =
            |trial: &Trial| trial.nodes.iter().any(|name| self.node_name() == Some(name.as_str()));
        if register.trial.as_ref().is_some_and(takes_part) {
            let cancelled = self.cancel_trial(&register, version, &options);
            if let Some(number) = cancelled {
                return self.await_cancellation(number).await;
            }
        }

        options.base = options.base.or(register.kept.as_ref().map(|kept| kept.number));
        let entry = self.rollback_target(&register.history, version).await?;
        let note = note_on_stores(&register.history, version, &options);
        let change = self.build_rollback(&register.history, entry, options).await?;
        let note = format!("{}{note}", note_on_undone(&change));
        Ok(self.deploy(change).await?.with_warnings(&note).report)
    }
}
