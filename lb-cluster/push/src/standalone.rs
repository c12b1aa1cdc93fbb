//! The [`Authority`] of a node without a cluster, which also runs the tasks for pushes.

use super::{Files, commands};
use crate::deploy::follow;
use crate::deploy::log::{Log, SINGLE_NODE};
use crate::deploy::overrides::{VersionLoad, load_overrides};
use crate::deploy::tls_edits::TlsEdits;
use crate::disk::writer::ConfigWriter;
use crate::events::Events;
use crate::runtime::sleep;
use lb_engine::admin::management;
use lb_engine::extension::{CommandResult, Extension};
use lb_overrides::Owner;
use lb_proxy::change::deploy::ConfigStore;
use lb_proxy::change::{ActivePlan, Authority};
use lb_proxy::compile::Plan;
use lb_tls::FileCopy;
use lb_wire::process;
use serde::{Deserialize, Serialize};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Interval at which the tasks check whether this worker is stopping.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Applies runtime API changes and configuration pushes in a process that is in no cluster.
#[derive(Clone, Default)]
pub struct Standalone {
    files: Files,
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
        Self { files: Files::new(Events::standalone(), None, Some(writer), is_writable) }
    }

    /// Applies the edits of TLS files that a worker without a cluster has `exported`, and returns those that `plan` keeps.
    pub fn restore_tls_edits(exported: &[u8], owner: &Owner, plan: &Plan) -> Vec<FileCopy> {
        let ExportedState { mut tls_edits, .. } = serde_json::from_slice(exported).unwrap_or_default();
        tls_edits.restore(&Files::default(), owner, plan, None);
        tls_edits.in_force().cloned().collect()
    }

    /// Gives a newly loaded `plan` its overrides. The active plan must be locked.
    fn load(&self, active_plan: &ActivePlan, plan: &Plan, is_first: bool) {
        let version = self.files.take_version_load();
        load_overrides(active_plan, plan, version.as_ref(), is_first, |owner| {
            self.files.0.tls_edits.lock().restore(&self.files, owner, plan, version.as_ref());
        });
        self.files.save_discarded_lists(plan);
    }

    /// Returns the runtime API commands for pushes, if those are enabled.
    pub fn extension(&self) -> Extension {
        if !self.files.accepts_pushes() {
            return Extension::default();
        }
        let mut push_commands = commands::all(self.files.store());
        push_commands.push(commands::command(
            self,
            &["show", "cluster", "config"],
            "show cluster config",
            "show, as JSON, the state of the last push",
            Self::status,
        ));
        Extension { commands: push_commands, ..Extension::default() }
    }

    async fn status(self, _: Vec<String>) -> CommandResult {
        let register = self.files.versions().await.map_err(|error| error.to_string())?;
        let installed = follow::inspect_file(&self.files).await.map_err(|failure| failure.text)?.installed;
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
}

/// Returns once this worker is stopping. Its successor continues a trial from the state file.
async fn stopping() {
    while !process::live().stopping.load(Relaxed) {
        sleep(STOP_POLL_INTERVAL).await;
    }
}

impl Authority for Standalone {
    fn export_state(&self) -> Vec<u8> {
        let load = self.files.staging().results.load.clone();
        let tls_edits = self.files.0.tls_edits.lock().clone();
        serde_json::to_vec(&ExportedState { load, tls_edits }).unwrap_or_default()
    }

    /// There are no peers to replicate to, so this only remembers the TLS files in order to restore them after a
    /// reload.
    fn spread(&self, active_plan: &ActivePlan, plan: &Plan, copies: Vec<FileCopy>) {
        let date = active_plan.owner(|owner| owner.tick(plan));
        self.files.record_tls_edits(copies, date);
    }

    fn prepare(&self, active_plan: &ActivePlan, plan: &Plan) {
        self.load(active_plan, plan, false);
    }

    fn begin(&self, active_plan: &Arc<ActivePlan>) {
        let exported = std::mem::take(&mut active_plan.plan().inheritance().authority);
        let inherited: ExportedState = serde_json::from_slice(&exported).unwrap_or_default();
        self.files.staging().results.load = inherited.load;
        self.files.inherit_tls_edits(inherited.tls_edits);
        active_plan
            .with(|plan| active_plan.start_alone(plan, |is_first| self.load(active_plan, plan, is_first)));
        self.files.attach_engine(active_plan);

        if !self.files.accepts_pushes() {
            return;
        }
        let Ok(runtime) = management::runtime() else { return };
        let files = self.files.clone();
        let requests = files.open_push_queue(Weak::new());
        runtime.spawn(async move {
            // After a failure, the next change reads the state file again.
            _ = files.versions().await;
            tokio::select! {
                () = crate::drive(&Log::File, &files, SINGLE_NODE, requests) => {}
                () = stopping() => {}
            }
        });
    }

    fn config_store(&self) -> Option<Arc<dyn ConfigStore>> {
        Some(Arc::new(self.files.store()))
    }
}
