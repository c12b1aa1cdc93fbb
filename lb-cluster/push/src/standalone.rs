//! Configuration pushes on a node without a cluster.
//!
//! As in a cluster, the privileged process (the *writer*) installs a new version, which runs on *trial* and is rolled
//! back if servers or requests fail. The [`Register`] records the accepted version (`kept`), the one on trial, and the
//! last one that was rolled back (`undone`).
//!
//! A file takes the place of the Raft log. It is written before each step, so that a new worker, or a process that
//! starts after a crash, continues the trial.

use super::register::{Register, Trial};
use super::trial::{TrialMonitor, Verdict};
use super::{FileStatus, Files, INTERRUPTED, Store, commands};
use crate::deploy::compose::{Change as FileChange, ChangeError, Prepared};
use crate::deploy::config_store::{Deployer, check_base};
use crate::deploy::follow;
use crate::deploy::lists::VersionLoad;
use crate::deploy::staging::{InstallResults, RestoreNotes};
use crate::deploy::tls_edits::TlsEdits;
use crate::disk::writer::{ConfigWriter, Failure, Order};
use crate::runtime::{now, since, sleep};
use crate::trial::traffic::is_baseline_complete;
use async_trait::async_trait;
use lb_engine::admin::management;
use lb_engine::extension::{CommandResult, Extension};
use lb_proxy::base::{operation, timeline};
use lb_proxy::change::deploy::DeployError::{Conflict, Rejected, Unavailable};
use lb_proxy::change::deploy::{Accepted, ConfigStore, DeployError, RollbackOn, Selection};
use lb_proxy::change::{ActivePlan, Applied, Authority, Change, Requester};
use lb_tls::FileCopy;
use lb_wire::process::{self, Severity};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tracing::Instrument;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which a change waits for the `deploying` lock, which [`Standalone::resume`] holds briefly after a start.
const LOCK_TIMEOUT: Duration = Duration::from_millis(500);

/// Applies runtime API changes and configuration pushes in a process that is in no cluster.
#[derive(Clone, Default)]
pub struct Standalone {
    files: Files,
    /// Held from the validation of a change to the end of its trial.
    deploying: Arc<tokio::sync::Mutex<()>>,
    tls_edits: Arc<parking_lot::Mutex<TlsEdits>>,
    /// The last version that this worker has recorded as rolled back in the state file. If this worker is replaced,
    /// the new worker completes that rollback.
    last_saved_rollback: Arc<AtomicU64>,
}

/// The state that a worker passes to its successor, as JSON.
#[derive(Default, Serialize, Deserialize)]
struct ExportedState {
    load: Option<VersionLoad>,
    #[serde(default)]
    tls_edits: TlsEdits,
}

impl Standalone {
    /// Creates the store. Unless `is_writable`, it refuses all changes.
    pub fn new(writer: ConfigWriter, is_writable: bool) -> Self {
        let this = Self::default();
        this.files.attach_writer(writer, is_writable);
        this
    }

    /// Applies the edits of TLS files that a worker without a cluster has `exported`, and returns those that `plan` keeps.
    pub fn restore_tls_edits(exported: &[u8], plan: &lb_proxy::compile::Plan) -> Vec<FileCopy> {
        let ExportedState { mut tls_edits, .. } = serde_json::from_slice(exported).unwrap_or_default();
        tls_edits.restore(&Files::default(), plan, None);
        tls_edits.in_force().cloned().collect()
    }

    /// Returns the runtime API commands for pushes, if those are enabled.
    pub fn extension(&self) -> Extension {
        if !self.files.accepts_pushes() {
            return Extension::default();
        }
        let mut push_commands = commands::all(self.store());
        push_commands.push(commands::command(
            self,
            &["show", "cluster", "config"],
            "show cluster config",
            "show, as JSON, the state of the last push",
            Self::status,
        ));
        Extension { commands: push_commands, ..Extension::default() }
    }

    fn store(&self) -> Store {
        Store(Arc::new(self.clone()))
    }

    async fn status(self, _: Vec<String>) -> CommandResult {
        let (register, _) = self.read_state().await.map_err(|error| error.to_string())?;
        let installed = self.file_status().await.map_err(|error| error.to_string())?.installed;
        let version = register.kept.map(|version| version.number);
        let on_trial = register.trial.map(|trial| trial.version.number);
        let undone = register.undone.map(|undone| (undone.number, undone.why));
        let pushed = serde_json::json!({
            "version": version,
            "tried": on_trial,
            "undone": undone,
            "runs": installed,
            "notes": register.notes,
        });
        Ok(format!("{}\n", serde_json::json!({ "pushed": pushed })))
    }

    async fn file_status(&self) -> Result<FileStatus, DeployError> {
        follow::inspect_file(&self.files).await.map_err(Failure::into_unavailable)
    }

    /// Reads the file that takes the place of the Raft log.
    async fn read_state(&self) -> Result<(Register, InstallResults), DeployError> {
        self.files.require_writable()?;
        Ok(serde_json::from_slice(&self.files.request_text(Order::LoadState).await?).unwrap_or_default())
    }

    /// Writes the state file. During a trial, it includes the observations that a new worker needs in order to
    /// continue.
    async fn save_state(&self, register: &Register) -> Result<(), DeployError> {
        let state = match register.trial {
            Some(_) => serde_json::to_vec(&(register, &self.files.staging().results)),
            None => serde_json::to_vec(&(register, InstallResults::default())),
        };
        self.files.perform(Order::SaveState(state.unwrap_or_default())).await?;
        self.last_saved_rollback.store(register.rolled_back_number(), Relaxed);
        Ok(())
    }

    async fn push(&self, change: FileChange) -> Result<Accepted, DeployError> {
        let files = &self.files;
        let (register, _) = self.read_state().await?;
        let current = files.fetch(Selection::None).await?.version;
        check_base(&change.options, current)?;

        files.start_baseline();
        let sampling_start = now();
        let Prepared { register, mut trial, is_unchanged, notes } =
            files.prepare(&change, register, "", &self.replaced_tls_files()).await?;
        let warnings = notes + &files.check_here(&trial.version.digest, trial.version.force).await?;
        if is_unchanged {
            let version = register.accepted_number();
            return Ok(Accepted { version, report: format!("Version {version} runs already.\n{warnings}") });
        }
        // A client may have read an edited file as version `current`, so other content needs a higher number.
        if change.replaces_config() {
            trial.version.number = trial.version.number.max(current + 1);
        }
        let number = trial.version.number;

        // Sample enough traffic for the trial to compare against.
        while trial.rollback_on() != RollbackOn::None
            && !is_baseline_complete(files.traffic_report(number).samples, since(sampling_start), trial.watch)
        {
            sleep(POLL_INTERVAL / 4).await;
        }
        files.save_baseline(number, files.baseline(number));

        let register = register.tried(trial.clone());
        self.save_state(&register).await?;
        let span = operation::push(number);
        if let Err(failure) = files.install(&trial.version, &register).instrument(span.clone()).await {
            let reason = format!("this node cannot load it:\n{}", failure.text);
            self.save_state(&register.rolled_back(&reason)).await?;
            return Err(Rejected(format!("Rolled back version {number}: {reason}")));
        }
        Ok(self.run_trial(&register, &trial).instrument(span).await?.with_warnings(&warnings))
    }

    /// Watches the installed version, and keeps it or rolls it back.
    async fn run_trial(&self, register: &Register, trial: &Trial) -> Result<Accepted, DeployError> {
        let number = trial.version.number;
        self.files.staging().version = number;
        self.files.watch_traffic(trial);
        let verdict = self.watch(trial).await;
        self.files.end_traffic_watch();

        match verdict {
            None => {
                let message = format!("{INTERRUPTED} as version {number}. Check 'lb cluster history'.");
                Err(DeployError::Continuing { version: number, message })
            }
            Some(Verdict::Keep) => {
                let reports = [(None, self.files.traffic_report(number))];
                let register = register.settled_with(&crate::trial::traffic::findings(trial, reports));
                self.save_state(&register).await?;
                Ok(Accepted {
                    version: number,
                    report: format!("Version {number} runs.\n{}", register.notes),
                })
            }
            Some(Verdict::Undo(reason)) => {
                // Restore the files even if the verdict cannot be saved.
                let saved = self.save_state(&register.rolled_back(&reason)).await;
                let text = self.restore(number, &reason).await?;
                saved?;
                Err(Rejected(text))
            }
        }
    }

    /// Polls this node's status until the trial has a verdict. Returns `None` if this worker stops first.
    async fn watch(&self, trial: &Trial) -> Option<Verdict> {
        let mut monitor = TrialMonitor::new(now());
        while !process::live().stopping.load(Relaxed) {
            let report = [("this node".to_owned(), Some(self.files.trial_status_in(Some(trial))))];
            if let Some(verdict) = monitor.evaluate(trial, &report, now()) {
                return Some(verdict);
            }
            sleep(POLL_INTERVAL).await;
        }
        None
    }

    /// Restores the predecessor of version `number`, and returns the message that it has logged.
    async fn restore(&self, number: u64, reason: &str) -> Result<String, DeployError> {
        let result = self.files.restore().await.map_err(Failure::into_rejection);
        let text = match &result {
            Ok(notes) => {
                self.files.staging().restored = RestoreNotes { version: number, notes: notes.clone() };
                format!("Rolled back version {number}: {reason}\n{notes}").trim_end().to_owned()
            }
            Err(error) => format!("Cannot roll back version {number}, although {reason} {error}"),
        };
        process::report(Severity::Warning, &operation::label(&text));
        timeline::record(timeline::Kind::Reload, Severity::Warning, &text);
        if result.is_ok() { Ok(text) } else { Err(Conflict(text)) }
    }

    /// Completes the trial or the rollback that an earlier worker has begun.
    async fn resume(&self) -> Result<(), DeployError> {
        let (register, results) = self.read_state().await?;
        let file_status = self.file_status().await?;
        let installed = file_status.installed;
        let span = operation::push(installed);
        match (&register.trial, &register.undone) {
            (Some(trial), _) if trial.version.number == installed => {
                self.files.staging().results = results;
                self.files.report_inherited_notes(installed).instrument(span.clone()).await;
                self.run_trial(&register, trial).instrument(span).await.map(drop)
            }
            (Some(_), _) => {
                self.save_state(&register.rolled_back("lb stopped before it was installed.")).await
            }
            (None, Some(undone)) if undone.number == installed => {
                self.restore(installed, &undone.why).instrument(span).await.map(drop)
            }
            _ => Ok(()),
        }
    }
}

#[async_trait]
impl Deployer for Standalone {
    fn files(&self) -> &Files {
        &self.files
    }

    async fn versions(&self) -> Result<Register, DeployError> {
        Ok(self.read_state().await?.0)
    }

    fn replaced_tls_files(&self) -> BTreeSet<String> {
        self.edited_tls_files()
    }

    async fn attempt(&self, change: FileChange) -> Result<Accepted, ChangeError> {
        let Ok(guard) = crate::runtime::timeout(LOCK_TIMEOUT, Arc::clone(&self.deploying).lock_owned()).await
        else {
            return Err(match self.versions().await?.trial {
                Some(running) => change.refusal_during(&running),
                None => ChangeError::Busy("Nothing was changed: another change is under way.".to_owned()),
            });
        };

        // A separate task completes the trial even if the client leaves.
        let this = self.clone();
        let runtime = management::runtime().map_err(|error| Unavailable(error.to_string()))?;
        let task = runtime.spawn(async move {
            let result = this.push(change).await;
            this.files.expire_baseline_soon();
            drop(guard);
            result
        });
        Ok(task.await.map_err(|error| Unavailable(error.to_string()))??)
    }

    /// Waits for the cancelled trial of version `number` to end, and reports whether it was rolled back.
    async fn await_cancellation(&self, number: u64) -> Result<String, DeployError> {
        let _finished = self.deploying.lock().await;

        // The rollback may have replaced this worker, which then cannot reach the writer any more. In that case, the
        // rollback is certain only if this worker has saved it.
        let file_status = self.file_status().await;
        let is_worker_replaced = file_status.is_err() || process::live().stopping.load(Relaxed);
        if is_worker_replaced && self.last_saved_rollback.load(Relaxed) != number {
            return Err(Conflict(format!(
                "A new worker has just taken over the trial of version {number}; repeat the command."
            )));
        }
        if file_status.is_ok_and(|file| file.installed == number) {
            return Err(Conflict(format!(
                "This node still runs version {number}; see 'lb cluster history'."
            )));
        }
        Ok(format!("Version {number} was rolled back.\n{}", self.files.rollback_notes(number)))
    }
}

#[async_trait]
impl Authority for Standalone {
    async fn propose(
        &self,
        active_plan: &ActivePlan,
        change: Change,
        _by: &Requester,
        _deadline: Instant,
    ) -> Applied {
        self.apply_locally(active_plan, &change)
    }

    fn apply_locally(&self, active_plan: &ActivePlan, change: &Change) -> Applied {
        active_plan.with(|plan| change.apply(plan))
    }

    fn export_state(&self) -> Vec<u8> {
        let load = self.files.staging().results.load.clone();
        let tls_edits = self.tls_edits.lock().clone();
        serde_json::to_vec(&ExportedState { load, tls_edits }).unwrap_or_default()
    }

    /// There are no peers to replicate to, so this only remembers the TLS files in order to restore them after a
    /// reload.
    fn spread(&self, copies: Vec<FileCopy>) {
        let Some(plan) = self.files.running_plan() else { return };
        let mut edits = self.tls_edits.lock();
        for copy in copies {
            edits.record(&plan, copy);
        }
    }

    fn edited_tls_files(&self) -> BTreeSet<String> {
        self.tls_edits
            .lock()
            .in_force()
            .filter(|copy| !copy.equals_base())
            .map(|copy| copy.name.clone())
            .collect()
    }

    fn prepare(&self, plan: &lb_proxy::compile::Plan) {
        let load = self.files.take_version_load();
        self.tls_edits.lock().restore(&self.files, plan, load.as_ref());
        if let Some(load) = load {
            load.apply(plan);
        }
        self.files.save_discarded_lists(plan);
    }

    fn begin(&self, active_plan: &Arc<ActivePlan>) {
        let exported = std::mem::take(&mut active_plan.plan().inheritance().authority);
        let inherited: ExportedState = serde_json::from_slice(&exported).unwrap_or_default();
        self.files.staging().results.load = inherited.load;
        *self.tls_edits.lock() = inherited.tls_edits;
        active_plan.with(|plan| self.prepare(plan));
        self.files.attach_engine(active_plan);

        if !self.files.accepts_pushes() {
            return;
        }
        let Ok(runtime) = management::runtime() else { return };
        let Ok(guard) = Arc::clone(&self.deploying).try_lock_owned() else { return };
        let this = self.clone();
        runtime.spawn(async move {
            // No client waits for the outcome, which is in the log and the history.
            _ = this.resume().await;
            drop(guard);
        });
    }

    fn config_store(&self) -> Option<Arc<dyn ConfigStore>> {
        Some(Arc::new(self.store()))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::disk::writer::{Report, answer, pair, receive};
    use crate::register::Version;
    use lb_proxy::change::deploy::Deployment;

    #[tokio::test]
    async fn a_replaced_worker_reports_only_a_rollback_that_it_has_saved() {
        for is_saved in [false, true] {
            let trial = Trial::new(Version { number: 1, ..Version::default() }, &Deployment::default(), None);
            let register = Register::default().tried(trial);
            let state = serde_json::to_vec(&(&register, InstallResults::default())).unwrap();
            let (writer, master) = pair().unwrap();
            // The master turns to the new worker once the command has read the state.
            std::thread::spawn(move || {
                while let Order::SaveState(_) = receive(&master).unwrap() {
                    answer(&master, &Report::Done(String::new())).unwrap();
                }
                answer(&master, &Report::Text(state)).unwrap();
            });
            let store = Standalone::new(writer, true);
            if is_saved {
                store.save_state(&register.rolled_back("requested")).await.unwrap();
            }
            let result = store.store().rollback(None, Deployment::default()).await;
            assert!(if is_saved { result.is_ok() } else { matches!(result, Err(Conflict(_))) }, "{result:?}");
        }
    }
}
