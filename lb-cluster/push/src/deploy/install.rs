//! Installs a version, or restores the predecessor of one that has failed. The privileged process writes and loads the
//! files. This module handles the runtime edits ("commands"), which survive the load unless the version writes their keys.

use crate::Files;
use crate::deploy::overrides::{MAX_COMMANDS_SIZE, VersionLoad};
use crate::disk::config_file::{InstallOptions, Participation};
use crate::disk::writer::{Failure, Order, Report};
use crate::register::{Register, Version};
use lb_wire::operation;
use lb_wire::process::{self, Severity};

impl Files {
    /// Writes and loads `version`, which is the accepted one of `register` or the one on trial.
    pub(crate) async fn install(&self, version: &Version, register: &Register) -> Result<(), Failure> {
        let lists = self.inventory().await.map_err(|error| error.to_string())?.lists;
        let is_on_trial = version.number != register.accepted_number();
        let participation = if !is_on_trial {
            Participation::Late
        } else if self.node_name().is_none_or(|me| me == version.asked) {
            Participation::Sender
        } else {
            Participation::Peer
        };
        if participation == Participation::Late {
            self.adopt_edits(version).await?;
        }
        let options = InstallOptions {
            // An edit that no validation has reported is never overwritten.
            force: version.force && is_on_trial,
            participation,
            is_full: is_on_trial && !version.is_store(),
            commands: self.live_commands(&lists, MAX_COMMANDS_SIZE),
            history: register.history.digests(),
        };

        let order = Order::Prepare(version.digest.clone(), options.clone());
        let Report::Prepared { ended_commands, tls_files } =
            self.call_with_contents_from(order, Some(&version.asked)).await?
        else {
            return Err(Failure::unexpected_response());
        };
        // lb 0.8 drops the stamp when it rewrites the register.
        let date = Some(version.stamp.unwrap_or(version.at.saturating_mul(1000)));
        let load = VersionLoad { is_rollback: false, date, ended_commands, reset_tls_files: tls_files };
        let report = self
            .send_load_order(Order::Install(version.number, version.digest.clone(), options), load)
            .await?;
        if let Report::Installed(notes) = report {
            self.report_notes(version.number, notes);
        }
        Ok(())
    }

    /// Restores and loads the predecessor of the installed version, with the commands that it has ended. Returns messages
    /// about discarded edits, one per line.
    pub(crate) async fn restore(&self) -> Result<String, Failure> {
        let load = VersionLoad { is_rollback: true, ..VersionLoad::default() };
        let notes: String = match self.send_load_order(Order::Restore, load).await? {
            Report::Installed(notes) => notes.iter().map(|note| format!("Note: {note}\n")).collect(),
            _ => String::new(),
        };
        Ok(notes)
    }

    /// Returns what this node has reported when it undid the trial of version `number`.
    pub(crate) fn rollback_notes(&self, number: u64) -> String {
        let restored = &self.staging().restored;
        if restored.version == number { restored.notes.clone() } else { String::new() }
    }

    /// Fetches and logs the messages from the installation of version `number`. A new worker calls this, because the
    /// worker that requested the installation was replaced before the response arrived.
    pub(crate) async fn report_inherited_notes(&self, number: u64) {
        if let Ok(Report::Installed(notes)) = self.call_writer(Order::Notes).await {
            self.report_notes(number, notes);
        }
    }

    /// Sends `order`, which writes and loads a version, to the privileged process.
    async fn send_load_order(&self, order: Order, load: VersionLoad) -> Result<Report, Failure> {
        self.staging().ended_tls_edits.clear();
        self.staging().results.load = Some(load);
        let result = self.call_writer(order).await;
        // A successful load has consumed this value. Clear it after a failure too, or the next reload would apply it.
        self.take_version_load();
        result
    }

    fn report_notes(&self, number: u64, mut notes: Vec<String>) {
        for note in &notes {
            process::report(Severity::Warning, &operation::label(&format!("pushed configuration: {note}")));
        }
        // The load has already logged these.
        let ended = std::mem::take(&mut self.staging().ended_tls_edits);
        notes.extend(ended.iter().map(|name| format!("the runtime edit of {name} has ended.")));
        self.staging().results.notes = (number, notes);
    }
}
