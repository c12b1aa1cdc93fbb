//! Installs a version, or restores the predecessor of one that has failed. The privileged process writes and loads the
//! files. This module handles the runtime edits ("commands"), which survive the load unless the version writes their keys.

use crate::Files;
use crate::deploy::lists::{MAX_COMMANDS_SIZE, VersionLoad};
use crate::disk::config_file::{InstallOptions, Participation};
use crate::disk::writer::{Failure, Order, Report};
use crate::merge::commands::CommandChanges;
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
        let options = InstallOptions {
            // An edit that no validation has reported is never overwritten.
            force: version.force && is_on_trial,
            participation,
            is_full: is_on_trial && !version.is_store(),
            commands: self.live_commands(&lists, MAX_COMMANDS_SIZE),
            history: register.history.digests(),
        };

        let order = Order::Prepare(version.digest.clone(), options.clone());
        let Report::Prepared { ended_commands, tls_files, versioned } =
            self.call_with_contents_from(order, Some(&version.asked)).await?
        else {
            return Err(Failure::unexpected_response());
        };
        self.staging().results.lists = lists.intersection(&versioned).cloned().collect();

        let ended = ended_commands
            .into_iter()
            .map(|(name, ended)| (name, CommandChanges { ended, ..CommandChanges::default() }));
        let mut load = VersionLoad {
            log_index: version.log_index,
            commands: ended.collect(),
            reset_tls_files: tls_files,
            ..VersionLoad::default()
        };
        // This node has not seen which commands the missed versions have ended, so it needs its peers' records of that.
        if self.node_name().is_some() && register.is_ahead_of(self.version()) {
            load.peer_histories = self.peer_list_histories(version.number).await;
        }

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
        let mut load = VersionLoad { is_rollback: true, ..VersionLoad::default() };
        if let Ok(Report::Commands(displaced)) = self.call_writer(Order::DisplacedCommands).await {
            let live = self.live_commands(&displaced.keys().cloned().collect(), MAX_COMMANDS_SIZE);
            for (name, mut reinstated) in displaced {
                // A command from the time of the trial is more recent.
                reinstated
                    .by_key
                    .retain(|key, _| live.get(&name).is_none_or(|live| !live.by_key.contains_key(key)));
                load.commands.insert(name, CommandChanges { reinstated, ..CommandChanges::default() });
            }
        }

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

    /// Sends `order`, which writes and loads a version, to the privileged process. `load` stays recorded on the disk
    /// during the call, so that the commands are handled correctly even if the node restarts.
    async fn send_load_order(&self, order: Order, mut load: VersionLoad) -> Result<Report, Failure> {
        load.tls_hashes = self.running_plan().map(|plan| plan.store.file_hashes().into_iter().collect());
        let announced = self.announce_load(Some(load.clone())).await;
        // A rollback proceeds even without that record, because a full disk must not keep a failed version in force.
        if let Err(error) = announced
            && !matches!(order, Order::Restore)
        {
            // The first error is the one to report.
            let _ = self.announce_load(None).await;
            return Err(Failure::from(format!("cannot record the lists' commands in the data-dir: {error}")));
        }

        self.staging().ended_tls_edits.clear();
        self.staging().results.load = Some(load);
        let result = self.call_writer(order).await;
        // A successful load has consumed this value. Clear it after a failure too, or the next reload would apply it.
        self.take_version_load();
        // The load is over, and a failure to record that does not change its result.
        let _ = self.announce_load(None).await;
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
