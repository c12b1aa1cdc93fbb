//! Installs a version, or restores the predecessor of one that has failed. The privileged process writes and loads the
//! files; this module supplies it with the runtime edits of lists ("commands"), which must survive the load.
//!
//! A *list* is an ACL or map file. A version that changes a key *ends* the command for that key: after `set map` has
//! made bob an admin, pushing the line `bob guest` overrides that. A rollback of that version *reinstates* the command.

use crate::deploy::lists::VersionLoad;
use crate::deploy::tls_edits::pem_in_force;
use crate::disk::config_file::InstallOptions;
use crate::disk::writer::{Failure, Order, Report};
use crate::merge::commands::CommandUndo;
use crate::merge::tls_files::TlsFile;
use crate::merge::version::{self, EditsByList};
use crate::merge::{TlsRole, pem};
use crate::register::Version;
use crate::{Files, MAX_TEXT};
use lb_proxy::base::operation;
use lb_proxy::change::deploy::Bundle;
use lb_wire::process::{self, Severity};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum combined size in bytes of a version and the runtime edits in one request to the privileged process.
const MAX_INSTALL_SIZE: usize = MAX_TEXT + (128 << 10);

impl Files {
    /// Writes and loads `version`, whose content is `text`, on a node that has version `installed`.
    pub(crate) async fn install(
        &self,
        version: &Version,
        text: Vec<u8>,
        installed: u64,
    ) -> Result<(), Failure> {
        let list_names = self.local_edits().await.map_err(|error| error.to_string())?.lists;
        let files = Bundle::decode(&text)?.files;
        self.staging().results.lists =
            list_names.iter().filter(|name| files.contains_key(*name)).cloned().collect();
        let committed = self.committed_tls_files().await;
        let used_size = text.len() + committed.iter().map(|name| name.len() + 2).sum::<usize>();
        let max_size = MAX_INSTALL_SIZE.saturating_sub(used_size);
        let options =
            InstallOptions { committed, ..self.install_options(version, installed, list_names, max_size) };

        let mut load = VersionLoad {
            is_rollback: options.is_rollback(),
            log_index: version.log_index,
            reset_tls_files: self.reset_tls_files(&options).await,
            ..VersionLoad::default()
        };
        // This node has not seen which commands the missed versions have ended, so it needs its peers' records of that.
        if options.has_missed_trial {
            load.peer_histories = self.peer_list_histories(version.number).await;
        }
        if options.is_rollback() {
            load.commands = self.command_undo_for(&version.reverts, &version::decode_withdrawn(&files)).await;
        }

        let report = self.send_load_order(Order::InstallWith(version.number, text, options), load).await?;
        if let Report::Installed(notes) = report {
            self.report_notes(version.number, notes);
        }
        Ok(())
    }

    /// Returns [`InstallOptions::committed`].
    async fn committed_tls_files(&self) -> BTreeSet<String> {
        let encoded = self.request_text(Order::UnloadedTlsFiles).await.unwrap_or_default();
        let unloaded: Vec<(TlsFile, u64)> = postcard::from_bytes(&encoded).unwrap_or_default();
        let Some(plan) = self.running_plan() else { return BTreeSet::new() };

        let mut committed = BTreeSet::new();
        for (file, on_disk) in unloaded {
            if pem_in_force(&plan, &file).is_some_and(|content| pem::fingerprint(&content) == on_disk) {
                committed.insert(file.runtime_name);
            }
        }
        committed
    }

    /// Returns [`VersionLoad::reset_tls_files`]. A store names the files whose content is to be in force. A push takes
    /// over the files that were both edited in place and committed.
    async fn reset_tls_files(&self, options: &InstallOptions) -> BTreeSet<String> {
        if !options.keeps_config {
            return options.committed.clone();
        }
        let tls_files = self.loaded_tls_files().await.unwrap_or_default();
        let stored = options.stored.iter().filter_map(|name| tls_files.get(name));
        stored.filter(|file| file.role != TlsRole::Companion).map(|file| file.runtime_name.clone()).collect()
    }

    /// Returns the options for installing `version`, with up to `max_size` bytes of the runtime edits of the lists
    /// `list_names`.
    fn install_options(
        &self,
        version: &Version,
        installed: u64,
        list_names: BTreeSet<String>,
        mut max_size: usize,
    ) -> InstallOptions {
        let lists = self.classify_lists(list_names);
        let register = self.register();
        // `storage` is set for `lb cluster store`. The node that received that command overwrites the stored files,
        // while the other nodes merge them with their local edits.
        let is_initiator = self.node_name().is_none_or(|me| me == version.asked);
        let mut options = InstallOptions {
            force: version.force && version.storage.is_none(),
            stored: version.storage.as_ref().map(|storage| storage.names.clone()).unwrap_or_default(),
            merges_stored: !is_initiator && version.storage.as_ref().is_some_and(|storage| storage.merges),
            keeps_config: version.keeps_config(installed),
            reverts: version.reverts.clone(),
            has_missed_trial: installed < register.accepted_number(),
            skips_versions: installed < register.history.number_before(version.number),
            maps: lists.maps,
            ..InstallOptions::default()
        };

        for (name, commands) in self.live_commands(&lists.names) {
            let size = commands.size();
            if size <= max_size {
                max_size -= size;
                options.commands.insert(name, Some(commands));
            } else {
                // `None` means that the list has commands, but that they do not fit in the request.
                options.commands.insert(name, None);
            }
        }
        options
    }

    /// Returns the commands that a rollback of the versions `numbers` reinstates or ends. An empty `numbers` selects
    /// the installed version. Omits the keys in `preserved`, and the keys that have a more recent command.
    async fn command_undo_for(
        &self,
        numbers: &[u64],
        preserved: &EditsByList,
    ) -> BTreeMap<String, CommandUndo> {
        let encoded = self.request_text(Order::DisplacedCommands(numbers.to_vec())).await.unwrap_or_default();
        let mut undo_by_list: BTreeMap<String, CommandUndo> =
            postcard::from_bytes(&encoded).unwrap_or_default();
        let lists = self.classify_lists(self.local_edits().await.unwrap_or_default().lists);
        let mut live = self.live_commands(&lists.names);

        for (name, commands) in &mut undo_by_list {
            let live_commands = live.remove(name).unwrap_or_default();
            commands.drop_superseded_by(&live_commands);
            if let Some(preserved) = preserved.get(name)
                && let Some(kind) = lists.kind(name)
            {
                commands.reinstated.remove_keys_of(preserved, kind);
                commands.ended.remove_keys_of(preserved, kind);
            }
        }
        undo_by_list.retain(|_, commands| !commands.is_empty());
        undo_by_list
    }

    /// Restores and loads the predecessor of the installed version. Returns messages about discarded edits, one per
    /// line.
    pub(crate) async fn restore(&self) -> Result<String, Failure> {
        let commands = self.command_undo_for(&[], &EditsByList::new()).await;
        let load = VersionLoad { is_rollback: true, commands, ..VersionLoad::default() };
        let notes: String = match self.send_load_order(Order::RestoreWithNotes, load).await? {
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
            && !matches!(order, Order::RestoreWithNotes)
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
        self.save_install_notes(number, notes);
    }
}
