//! Has the privileged process write and load a version, or the predecessor of one that has failed.

use crate::config_file::Method;
use crate::lists::VersionLoad;
use crate::merge::commands::CommandUndo;
use crate::merge::version::{self, ByList};
use crate::register::Version;
use crate::writer::{Failure, Order, Report};
use crate::{Files, MAX_TEXT};
use lb_core::admin::deploy::Bundle;
use lb_core::process::{self, Severity};
use std::collections::{BTreeMap, BTreeSet};

/// Limit on a version and the runtime edits that are sent with it.
const MAX_INSTALL_SIZE: usize = MAX_TEXT + (128 << 10);

impl Files {
    /// Writes and loads `version`, whose content is `text`, on a node that has version `installed`.
    pub(crate) async fn install(
        &self,
        version: &Version,
        text: Vec<u8>,
        installed: u64,
    ) -> Result<(), Failure> {
        let names = self.local_edits().await.map_err(|error| error.to_string())?.lists;
        let files = Bundle::decode(&text)?.files;
        self.staging().results.lists =
            names.iter().filter(|name| files.contains_key(*name)).cloned().collect();
        let method = self.method(version, installed, names, MAX_INSTALL_SIZE.saturating_sub(text.len()));

        let mut load = VersionLoad {
            is_rollback: method.is_rollback(),
            log_index: version.log_index,
            ..VersionLoad::default()
        };
        if method.is_late {
            load.peer_ages = self.peer_list_ages(version.number).await;
        }
        if method.is_rollback() {
            load.commands = self.displaced_commands(&version.reverts, &version::withdrawn(&files)).await;
        }
        if let Report::Installed(notes) =
            self.load(Order::InstallWith(version.number, text, method), load).await?
        {
            self.report_notes(version.number, notes);
        }
        Ok(())
    }

    /// `room` limits the runtime edits of the lists `names`, in bytes.
    fn method(&self, version: &Version, installed: u64, names: BTreeSet<String>, mut room: usize) -> Method {
        let lists = self.lists(names);
        let register = self.register();
        let is_receiver = self.0.place.get().is_none_or(|(_, me)| *me == version.asked);
        let mut method = Method {
            force: version.force && version.storage.is_none(),
            stored: version.storage.iter().flat_map(|storage| storage.names.clone()).collect(),
            merges_stored: !is_receiver && version.storage.as_ref().is_some_and(|storage| storage.merges),
            keeps_config: version.keeps_config(installed),
            reverts: version.reverts.clone(),
            is_late: register.kept.as_ref().is_some_and(|kept| installed < kept.number),
            skips_versions: installed < register.history.number_before(version.number),
            maps: lists.maps,
            ..Method::default()
        };
        for (name, commands) in self.commands(&lists.names) {
            let rest = room.checked_sub(commands.size());
            room = rest.unwrap_or(room);
            method.commands.insert(name, rest.map(|_| commands));
        }
        method
    }

    /// Returns what undoing the versions `numbers` does to commands, except for `frozen` keys and for those with
    /// a later command.
    async fn displaced_commands(&self, numbers: &[u64], frozen: &ByList) -> BTreeMap<String, CommandUndo> {
        let encoded = self.request_text(Order::DisplacedCommands(numbers.to_vec())).await.unwrap_or_default();
        let mut all: BTreeMap<String, CommandUndo> = postcard::from_bytes(&encoded).unwrap_or_default();
        let lists = self.lists(self.local_edits().await.unwrap_or_default().lists);
        let mut live = self.commands(&lists.names);
        for (name, commands) in &mut all {
            commands.yield_to(&live.remove(name).unwrap_or_default());
            if let (Some(frozen), Some(kind)) = (frozen.get(name), lists.kind(name)) {
                commands.reinstated.split_off(frozen, kind);
                commands.ended.split_off(frozen, kind);
            }
        }
        all.retain(|_, commands| !commands.is_empty());
        all
    }

    /// Restores and loads the predecessor of the installed version. Returns the notes, one per line.
    pub(crate) async fn restore(&self) -> Result<String, Failure> {
        let commands = self.displaced_commands(&[], &ByList::new()).await;
        let load = VersionLoad { is_rollback: true, commands, ..VersionLoad::default() };
        let notes: String = match self.load(Order::RestoreWithNotes, load).await? {
            Report::Installed(notes) => notes.iter().map(|note| format!("Note: {note}\n")).collect(),
            _ => String::new(),
        };
        Ok(notes)
    }

    /// Returns what this node has reported when it undid the trial of version `number`.
    pub(crate) fn notes_on_restore(&self, number: u64) -> String {
        let (undone, notes) = self.staging().restored.clone();
        if undone == number { notes } else { String::new() }
    }

    /// Reports the notes on version `number`, which the previous worker has installed.
    pub(crate) async fn recover_notes(&self, number: u64) {
        if let Ok(Report::Installed(notes)) = self.send_order(Order::Notes).await {
            self.report_notes(number, notes);
        }
    }

    async fn load(&self, order: Order, load: VersionLoad) -> Result<Report, Failure> {
        let announced = self.announce_load(Some(load.clone())).await;
        // A full disk must not keep a failed version in force.
        if let Err(error) = announced
            && !matches!(order, Order::RestoreWithNotes)
        {
            let _ = self.announce_load(None).await;
            return Err(Failure::from(format!("cannot record the lists' commands in the data-dir: {error}")));
        }

        self.staging().results.load = Some(load);
        let result = self.send_order(order).await;
        // After a failure, the next reload must not pass for this load.
        self.take_version_load();
        let _ = self.announce_load(None).await;
        result
    }

    fn report_notes(&self, number: u64, notes: Vec<String>) {
        for note in &notes {
            process::report(Severity::Warning, &format!("configuration version {number}: {note}"));
        }
        self.note_install(number, notes);
    }
}
