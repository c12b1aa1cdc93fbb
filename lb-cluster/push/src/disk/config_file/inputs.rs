//! Reads what [`crate::merge`] needs in order to plan an installation or a rollback. That module performs no I/O
//! itself.
//!
//! An installation needs three contents of each file: the pushed one, the one on the disk, and the one that the running
//! configuration has loaded. A rollback needs the *undo records*, which list what each version has changed on this
//! node.
//!
//! A *list* is an ACL or map file, and *commands* are the runtime API changes to it, such as `set map`. They exist only
//! in memory. A push that changes a key overrides the command for that key, so its rollback must apply that command
//! again.

use super::ConfigFile;
use crate::disk::tree::path_error;
use crate::merge::commands::CommandUndo;
use crate::merge::plan::{File, Inputs, InstallOptions, Plan};
use crate::merge::undo::{ContentRollback, FileRollback, ListTime, Record};
use crate::merge::version::{self, EditsByList, VersionFiles};
use crate::merge::{Content, Lists};
use crate::messages::config::Digest;
use lb_proxy::change::deploy::{Bundle, is_pem};
use std::collections::{BTreeMap, BTreeSet};
use std::io;

impl ConfigFile {
    /// Reads the file `name` as it is on the disk now.
    pub(super) fn read_from_disk(&self, name: &str) -> Result<Content, String> {
        let path = self.tree.path_of(name);
        match path.metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Ok(file) if !file.is_file() => Err(format!("{}: not a regular file", path.display())),
            _ => haproxy_cfg_parser::file::read(&path).map(Some).map_err(|error| path_error(&path, &error)),
        }
    }

    /// Returns the undo records of `versions`, or `None` if this node lacks one of them.
    fn undo_records(&self, versions: &[u64]) -> Option<Vec<Record>> {
        versions.iter().map(|number| Record::decode(&self.archive().undo_record(*number)?)).collect()
    }

    /// Returns whether the undo record of version `number` lists a change to a file.
    pub fn has_changes(&self, number: u64) -> bool {
        let records = self.undo_records(&[number]).unwrap_or_default();
        records.iter().any(|record| !record.undo.changes.is_empty())
    }

    /// Returns the commands that a rollback of `versions` must apply again or remove, by list and encoded with
    /// postcard.
    ///
    /// An empty `versions` selects the installed version, for the rollback of a failed trial. Its undo record is read
    /// from the data directory, because the archive has none for versions from `lb cluster store`.
    pub fn displaced_commands(&self, versions: &[u64]) -> Result<Vec<u8>, String> {
        let mut records = self.undo_records(versions).unwrap_or_default();
        if versions.is_empty()
            && let Some(installed) = self.install_record()?
            && let Some(record) = self.undo_record(&installed)
        {
            records.push(record);
        }

        let rollbacks = self.compute_rollback(&records, &EditsByList::new())?;
        let commands: BTreeMap<String, CommandUndo> =
            rollbacks.into_iter().map(|(name, rollback)| (name, rollback.commands)).collect();
        Ok(postcard::to_allocvec(&commands).unwrap_or_default())
    }

    /// Computes the effect of undoing `records`, which are ordered newest first, on each file. Writes nothing. The keys
    /// in `preserved` keep their current values.
    pub(super) fn compute_rollback(
        &self,
        records: &[Record],
        preserved: &EditsByList,
    ) -> Result<BTreeMap<String, FileRollback>, String> {
        let mut rollbacks: BTreeMap<String, FileRollback> = BTreeMap::new();
        for record in records {
            for change in &record.undo.changes {
                // The rollback of a file starts from its content on the disk.
                let name = &change.name;
                let file = ContentRollback::new(self.read_from_disk(name)?, preserved.get(name));
                let initial =
                    FileRollback { file, has_edit_in_place: false, commands: CommandUndo::default() };
                rollbacks.entry(name.clone()).or_insert(initial).undo(change, record);
            }
        }
        Ok(rollbacks)
    }

    /// Plans the installation of the `pushed` version in place of the `running` one.
    pub(super) fn plan(
        &self,
        running: &Bundle,
        pushed: &Bundle,
        options: &InstallOptions,
    ) -> Result<Plan, String> {
        // In a rollback, the withdrawn lines are those that one undone push has changed and another has changed back.
        // Those pushes cancel out, so the rollback preserves the keys of these lines.
        let withdrawn = version::decode_withdrawn(&pushed.files);
        let records = self.undo_records(&options.reverts).unwrap_or_default();
        let rollback =
            if records.is_empty() { None } else { Some(self.compute_rollback(&records, &withdrawn)?) };
        let inputs = Inputs {
            options,
            lists: Lists { names: self.loaded.lists.clone(), maps: options.maps.clone() },
            tls_files: &self.loaded.tls_files,
            running: VersionFiles::from_files(running.files.clone()),
            pushed: VersionFiles::from_files(pushed.files.clone()),
            withdrawn,
            unpushed_bases: self.unpushed_bases(),
            rollback,
        };

        let mut names: BTreeSet<&String> = inputs.pushed.files.keys().collect();
        // `keeps_config` is set for `lb cluster store`, which affects only its own files.
        if !options.keeps_config {
            // A push reloads everything, and so also activates manual edits of files that it does not send. Include
            // those files in the undo record, but only known kinds: a rollback must not reset a state file.
            for (name, file) in &self.loaded.files {
                // Only additional configuration files (`-f`) are listed under an absolute path.
                let is_config_or_script = name.starts_with('/') || name.ends_with(".lua");
                if is_config_or_script || self.loaded.lists.contains(name) || is_pem(&file.content) {
                    names.insert(name);
                }
            }
        }

        let mut plan = Plan::default();
        plan.undo.keeps_config = options.keeps_config;
        for name in names {
            let file = File { name, local: self.read_from_disk(name)?, loaded: self.loaded.content(name) };
            plan.add(&inputs, &file);

            // A rollback restores the modification time of a list, because a newer time would discard its commands.
            if plan.writes.contains_key(name)
                && self.loaded.lists.contains(name)
                && let Some(content) = &file.local
                && let Ok(modified) = self.tree.path_of(name).metadata().and_then(|status| status.modified())
            {
                plan.undo.times.push(ListTime { name: name.clone(), digest: Digest::of(content), modified });
            }
        }
        Ok(plan)
    }
}
