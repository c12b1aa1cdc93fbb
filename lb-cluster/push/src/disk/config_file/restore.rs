//! Undoes the last installation, from the backup and the undo record that it left in the data directory.

use super::{BACKUP_FILE, ConfigFile, DISPLACED_FILE, Written};
use crate::deploy::step::InstallRecord;
use crate::disk::tree::{path_error, read};
use crate::merge::plan::Plan;
use crate::merge::undo::{Change, Record, Undo};
use crate::merge::version::EditsByList;
use crate::messages::config::Digest;
use lb_proxy::change::deploy::Bundle;
use std::fs;

impl ConfigFile {
    /// Restores the configuration that ran before the last install. Returns what it has written.
    ///
    /// # Errors
    /// Fails if there is no valid backup or a write fails. The file is never partly written.
    pub fn restore(&self) -> Result<Written, String> {
        let Some(install_record) = self.install_record()? else {
            return Err("no pushed version is installed".to_owned());
        };
        let path = self.data_dir.join(BACKUP_FILE);
        let text = read(&path).map_err(|error| path_error(&path, &error))?;
        if Digest::of(&text) != install_record.before {
            return Err(format!("{}: the backup does not match the previous configuration", path.display()));
        }
        let backup = Bundle::decode(&text)?;
        let record = match self.undo_record(&install_record) {
            Some(record) => record,
            None => {
                Record { undo: self.reconstruct_undo_record(&install_record, &backup)?, ..Record::default() }
            }
        };

        let plan = self.plan_restore(&record)?;
        let written = self.write_restored(backup, plan, &record)?;
        self.restore_modification_times(&record.undo);

        if install_record.digest != install_record.before {
            self.archive().mark_rolled_back(&install_record.digest);
        }
        self.write_install_record(install_record.previous.as_deref())?;
        Ok(written)
    }

    /// Plans the writes that undo the changes in `record`.
    fn plan_restore(&self, record: &Record) -> Result<Plan, String> {
        let mut plan = Plan::default();
        for (name, rollback) in self.compute_rollback(std::slice::from_ref(record), &EditsByList::new())? {
            let current = self.read_from_disk(&name)?;
            if rollback.file.content != current {
                plan.writes.insert(name.clone(), rollback.file.content);
                if rollback.has_edit_in_place {
                    plan.discarded.insert(name, current);
                }
            }
        }
        Ok(plan)
    }

    fn write_restored(&self, backup: Bundle, mut plan: Plan, record: &Record) -> Result<Written, String> {
        // A full disk must not stop a rollback.
        let mut notes = self
            .save_discarded(&plan)
            .unwrap_or_else(|error| vec![format!("an edit in place was not saved: {error}.")]);
        notes.extend(record.extension.discards.iter().map(|note| format!("the trial had {note}")));

        let keeps_config = record.undo.keeps_config;
        match self.write(backup.clone(), plan.writes.clone(), keeps_config, notes) {
            Ok(written) => Ok(written),
            Err(error) => {
                // A file that lb has never written may be read-only, so retry without the manually edited files.
                plan.writes.retain(|name, _| !plan.discarded.contains_key(name));
                let notes = vec![format!("an edit in place stays: {error}.")];
                self.write(backup, plan.writes, keeps_config, notes).map_err(|error| error.to_string())
            }
        }
    }

    /// Gives the restored lists their old modification times. The next reload would otherwise treat them as rewritten,
    /// and end their runtime edits.
    fn restore_modification_times(&self, undo: &Undo) {
        for list in &undo.times {
            if let Ok(Some(content)) = self.read_from_disk(&list.name)
                && Digest::of(&content) == list.digest
            {
                // A failure must not stop the rollback.
                _ = self.tree.set_modified(&list.name, list.modified);
            }
        }
    }

    /// Builds the undo record of a version that was installed by lb 0.4 or older, which did not write one.
    fn reconstruct_undo_record(
        &self,
        install_record: &InstallRecord,
        backup: &Bundle,
    ) -> Result<Undo, String> {
        // Releases up to 0.3 wrote neither `DISPLACED_FILE` nor an archive.
        let displaced = Bundle::decode(&fs::read(self.data_dir.join(DISPLACED_FILE)).unwrap_or_default())?;
        let pushed = Bundle::decode(&self.archive().get(&install_record.digest).unwrap_or_default())?.files;
        let mut undo = Undo::default();
        for (name, before) in backup.files.clone().into_iter().chain(displaced.files) {
            let after = match pushed.get(&name) {
                Some(content) => content.clone(),
                None => self.read_from_disk(&name)?,
            };
            let is_list = self.loaded.lists.contains(&name);
            undo.changes.push(Change { name, before, after, is_list, has_edit_in_place: false });
        }
        Ok(undo)
    }
}
