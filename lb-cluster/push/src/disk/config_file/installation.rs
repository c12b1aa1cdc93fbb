//! Installs a pushed version in three steps:
//!
//! 1. The `merge` module plans the new content of each file, keeping the edits made on this node where it can.
//! 2. Everything that a rollback needs goes to the data directory: the backup, an *undo record* of the changes to each
//!    file, and an *install record* with the version's number and digest.
//! 3. The files are replaced together.

use super::{BACKUP_FILE, ConfigFile, DISPLACED_FILE, UNDO_FILE, Written};
use crate::deploy::step::InstallRecord;
use crate::merge::plan::{InstallOptions, Plan};
use crate::merge::undo::{CrashSentinel, UndoExtension};
use crate::messages::config::Digest;
use lb_proxy::change::deploy::{Bundle, Files, ORIGINS};

impl ConfigFile {
    /// Backs up the running configuration and installs `text` as version `number`. Returns what it has written.
    ///
    /// # Errors
    /// Fails on an I/O error, leaving the file unchanged.
    pub fn install(&self, number: u64, text: &[u8], options: &InstallOptions) -> Result<Written, String> {
        let running = self.running_for_backup()?;

        let previous = self
            .install_record()?
            .map(|install_record| Box::new(InstallRecord { previous: None, ..install_record }));
        let before = Digest::of(running);
        let install_record =
            InstallRecord { number, digest: Digest::of(text), before, done: false, previous };
        let bundle = Bundle::decode(text)?;
        let running_bundle = Bundle::decode(running)?;
        let mut plan = self.plan(&running_bundle, &bundle, options)?;
        plan.undo.digest = install_record.digest.clone();
        self.plan_config(&mut plan, &running_bundle.config, &bundle.config, options)?;

        // Everything that a rollback needs is on the disk before the first file changes.
        let discards = self.save_discarded(&plan)?;
        let notes = self.save_ended_commands(&plan, &discards)?;
        let extension = UndoExtension {
            maps: options.maps.clone(),
            notes,
            ended: plan.ended_commands,
            reinstated: plan.reinstated,
            discards,
        };
        let undo = postcard::to_allocvec(&(&plan.undo, &extension)).unwrap_or_default();
        self.archive_version(&install_record, running, text, options.keeps_config)?;
        // Archive the undo record of a push for `lb cluster rollback`. If this node has skipped versions, the record
        // also covers their changes, which a rollback of this version must not undo.
        if !options.keeps_config && !options.skips_versions {
            self.archive().add_undo_record(number, &undo)?;
        }
        self.save_originals(&running_bundle, &bundle)?;
        self.write_atomic(UNDO_FILE, &undo)?;
        self.write_atomic(BACKUP_FILE, running)?;
        self.write_install_record(Some(&install_record))?;

        let mut written = match self.write(bundle, plan.writes, options.keeps_config, extension.notes) {
            Ok(written) => written,
            Err(error) => {
                // If this fails too, the new record looks like that of an interrupted installation, which is ignored.
                let _ = self.write_install_record(install_record.previous.as_deref());
                return Err(error.to_string());
            }
        };
        // Reload all files of a store, including those that needed no write because the disk had the new content.
        if let Some(names) = &mut written.stored {
            names.extend(options.stored.iter().cloned());
        }
        Ok(written)
    }

    /// Adds the configuration file itself to `plan`, and archives a manual edit that `pushed` will overwrite.
    fn plan_config(
        &self,
        plan: &mut Plan,
        running: &[u8],
        pushed: &[u8],
        options: &InstallOptions,
    ) -> Result<(), String> {
        let local = self.tree.read([])?.config;
        if options.keeps_config || local == pushed {
            return Ok(());
        }

        let name = self.tree.path.to_string_lossy().into_owned();
        plan.undo.sentinel =
            Some(CrashSentinel { name: name.clone(), digest_before: Some(Digest::of(&local)) });
        if self.status()?.is_edited() || local != running {
            let edited = self.text().map_err(|error| error.to_string())?;
            self.archive().add(&edited)?;
            plan.discarded.insert(name, Some(local));
        }
        Ok(())
    }

    /// Archives the version `text`, and the `running` one that it replaces.
    fn archive_version(
        &self,
        install_record: &InstallRecord,
        running: &[u8],
        text: &[u8],
        is_store: bool,
    ) -> Result<(), String> {
        let archive = self.archive();
        let add = |text: &[u8]| if is_store { archive.add_stored(text) } else { archive.add(text) };
        // Write the installed version again, so that pruning the archive cannot remove it.
        if let Some(installed) =
            install_record.previous.as_ref().and_then(|previous| archive.get(&previous.digest))
        {
            add(&installed)?;
        }
        if !is_store || archive.get(&install_record.before).is_none() {
            archive.add(running)?;
        }
        add(text)
    }

    /// Saves the current contents of the files that `bundle` pushes for the first time.
    fn save_originals(&self, running: &Bundle, bundle: &Bundle) -> Result<(), String> {
        let mut originals = Files::new();
        for name in bundle.files.keys().filter(|name| !running.files.contains_key(*name) && *name != ORIGINS)
        {
            let content = match self.loaded.content(name) {
                Some(loaded) => loaded,
                None => self.read_from_disk(name)?,
            };
            originals.insert(name.clone(), content);
        }
        self.archive().add_originals(&originals, &bundle.files)?;

        let mut initial_lists = self.unpushed_bases();
        initial_lists.retain(|name, _| originals.contains_key(name));
        self.archive().add_initial_lists(&initial_lists, &bundle.files)?;

        self.write_atomic(DISPLACED_FILE, &Bundle { config: Vec::new(), files: originals }.encode())
    }

    /// Archives the lists whose runtime API edits `plan` overrides. Returns all messages about the installation: those
    /// of `plan`, the `discards` from [`Self::save_discarded`], and one for each archived list.
    fn save_ended_commands(&self, plan: &Plan, discards: &[String]) -> Result<Vec<String>, String> {
        let mut notes = plan.notes.clone();
        notes.extend_from_slice(discards);
        for (name, content) in &plan.lists_with_ended_commands {
            let copy = self.archive().add_replaced(name, content.as_deref().unwrap_or_default())?;
            notes.push(format!("runtime edits of {name} end; the list was saved as {}.", copy.display()));
        }
        if !plan.keeps_local_changes.is_empty() {
            notes.push(format!(
                "the local changes to {} were kept; 'force' discards them.",
                abbreviate_names(&plan.keeps_local_changes)
            ));
        }
        Ok(notes)
    }

    /// Records that the installed version has been loaded.
    ///
    /// # Errors
    /// Fails if the install record cannot be written.
    pub fn settle(&self) -> Result<(), String> {
        match self.install_record()? {
            Some(install_record) => {
                self.write_install_record(Some(&InstallRecord { done: true, ..install_record }))
            }
            None => Ok(()),
        }
    }
}

fn abbreviate_names(names: &[String]) -> String {
    match names {
        [first, second, third, _, ..] => format!("{first}, {second}, {third} and {} more", names.len() - 3),
        _ => names.join(", "),
    }
}
