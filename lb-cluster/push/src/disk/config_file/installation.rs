//! Installs a version, and undoes that if its trial fails.
//!
//! 1. A [`Plan`] merges the version with the node's edits, once for the loaded files and once for the disk.
//! 2. Everything that a rollback needs goes to the data directory: an [`UndoRecord`], and an [`InstallRecord`] with the
//!    version's number.
//! 3. The files are replaced together, and the caller performs the [`Load`].

use super::{ConfigFile, LoadedFile, TlsWrite, bundle};
use crate::change::node::NodeFiles;
use crate::deploy::step::InstallRecord;
use crate::disk::archive::ArchiveError;
use crate::document::{Document, Manifest};
use crate::merge::commands::CommandsByList;
use crate::merge::{
    Blob, CONFIG, FileTree, List, Replacements, TlsRole, Write, Writes, changed_names, overlay, select,
};
use crate::messages::config::Digest;
use lb_proxy::change::deploy::Bundle;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

/// Name of the file with the [`UndoRecord`] of the last installed version.
const UNDO_FILE: &str = "config.rollback";

/// A node's part in a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Participation {
    /// It has received the change, and takes part in the trial.
    Sender,
    /// It takes part in the trial.
    #[default]
    Peer,
    /// It installs the version after the trial.
    Late,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct InstallOptions {
    /// Whether the version wins its conflicts with this node's edits.
    pub(crate) force: bool,
    pub participation: Participation,
    /// Whether to load the whole configuration, even if only other files change.
    pub(crate) is_full: bool,
    pub commands: CommandsByList,
    /// The documents of the history. The archive drops all others.
    pub(crate) history: Vec<Digest>,
}

/// What a version, or an edit in place, does to this node.
pub struct Plan {
    digest: Digest,
    document: Document,
    written: Writes,
    /// The files as they are.
    current: NodeFiles,
    /// The files to which a failed trial returns.
    before: NodeFiles,
    after: NodeFiles,
    /// Whether `before` has the edits that the version before this one records.
    includes_recorded: bool,
    /// The files in which the version overwrites an edit.
    overwritten: BTreeSet<String>,
}

/// The load that puts a version or its predecessor into force.
#[derive(Debug, Default)]
pub struct Load {
    /// Whether it is a reload, and not a refresh of the `changed` files.
    pub is_full: bool,
    pub changed: Vec<String>,
    /// The contents to load instead of the files that have further edits on the disk.
    pub(super) retained: BTreeMap<String, LoadedFile>,
    /// The contents of the other loaded files that it reads. A hook may edit them during the load, and a version
    /// loads no such edit.
    pub(super) pinned: BTreeMap<String, LoadedFile>,
    /// Messages for the operator about the edits that were discarded.
    pub notes: Vec<String>,
}

impl Load {
    pub fn hides_edits(&self) -> bool {
        !self.retained.is_empty()
    }
}

/// Stored as JSON, so rename no field.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct UndoRecord {
    /// The installed version.
    digest: Digest,
    loaded_before: Manifest,
    loaded_after: Manifest,
    disk_before: Manifest,
    disk_after: Manifest,
    /// A file that the installation writes, with the digest that it had before.
    first_write: Option<(String, Option<Digest>)>,
    /// The modification times of the lists. A newer time would make the next reload discard their commands.
    times: BTreeMap<String, SystemTime>,
    is_full: bool,
    ended_commands: CommandsByList,
    notes: Vec<String>,
}

impl Plan {
    /// Returns the plan that replaces `files` on top of the `installed` version.
    pub(super) fn of_edit(installed: Document, current: NodeFiles, files: &Replacements) -> Self {
        let after = NodeFiles {
            version: current.version.clone(),
            loaded: overlay(&current.loaded, files),
            disk: overlay(&current.disk, files),
        };
        Self {
            digest: Digest::default(),
            document: installed,
            written: files.keys().map(|name| (name.clone(), Write::Whole)).collect(),
            before: current.clone(),
            current,
            after,
            includes_recorded: false,
            overwritten: BTreeSet::new(),
        }
    }

    /// Returns whether the version is from lb 0.7 or older, and does not just repeat the installed one.
    pub fn is_change_of_earlier_release(&self) -> bool {
        self.document.site.is_none() && self.after.version != self.current.version
    }

    /// Returns the names of all files that the version mentions.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.document.names().filter(|name| *name != CONFIG)
    }

    /// Returns the names of the files that changes have written.
    pub fn versioned(&self) -> BTreeSet<String> {
        self.document.files.keys().cloned().collect()
    }

    /// Returns the configuration, with the files that are written or loaded anew.
    pub fn changes(&self) -> Bundle {
        let names = &changed_names(&self.current.loaded, &self.after.loaded)
            | &changed_names(&self.current.disk, &self.after.disk);
        bundle(&self.after.loaded, &names)
    }

    /// Returns the configuration with all files, as it will be loaded.
    pub fn loaded(&self) -> Bundle {
        bundle(&self.after.loaded, self.after.loaded.keys().chain(self.current.disk.keys()))
    }
}

impl ConfigFile {
    pub fn plan(&self, digest: &Digest, participation: Participation) -> Result<Plan, ArchiveError> {
        self.archive.require_version(digest)?;
        let document = self.archive.document(digest)?;

        let lists = &self.loaded.usage.lists;
        let own = self.node_files(document.files.keys())?;
        let mut current = NodeFiles { version: self.base_for(&own, &document)?, ..own.clone() };
        let installed = self.status()?.installed;
        let includes_recorded = document.recorded.as_ref().is_some_and(|recorded| recorded.base == installed);
        let mut before = current.clone();
        if includes_recorded {
            before = current.with_recorded(lists, &self.archive.tree(&document.before)?);
        }
        // An edit that follows the version may look like one that the version has replaced.
        if let Some((adopted, names)) = &*self.adopted.borrow()
            && adopted == digest
        {
            current.take_files(&own, names);
            before.take_files(&own, names);
        }

        let mut read = Replacements::new();
        if participation == Participation::Sender {
            read = select(&self.archive.overlay(FileTree::new(), &document.read)?, document.read.keys());
        }
        let written = self.archive.writes(&document)?;
        // The writes are relative to the version before this one, which a late node may never have had.
        let enforced = if participation == Participation::Late { &Writes::new() } else { &written };
        let (after, overwritten) = before.carry(lists, &self.archive.tree(&document.files)?, enforced, &read);
        if document.withdraws_edits {
            before.disk = overlay(&before.disk, &select(&before.loaded, read.keys()));
        }
        Ok(Plan {
            digest: digest.clone(),
            document,
            written,
            current,
            before,
            after,
            includes_recorded,
            overwritten,
        })
    }

    /// Names the files whose edits on this node keep it from installing the version of `plan`.
    pub fn conflicts(&self, plan: &Plan) -> Vec<String> {
        plan.overwritten.difference(&plan.document.stored).map(|name| self.label(name)).collect()
    }

    /// Returns the runtime names of the TLS files that `plan` writes.
    pub fn written_tls_files(&self, plan: &Plan) -> BTreeSet<String> {
        let files = plan.written.keys().filter_map(|name| self.loaded.usage.tls_files.get(name));
        files.filter(|file| file.role != TlsRole::Companion).map(|file| file.runtime_name.clone()).collect()
    }

    /// Returns those of `commands` whose keys `plan` writes or changes.
    pub fn ended_commands(&self, plan: &Plan, commands: &CommandsByList) -> CommandsByList {
        let mut ended = CommandsByList::new();
        for (name, commands) in commands {
            let Some(kind) = self.loaded.usage.lists.kind(name) else { continue };
            let [old, new] =
                [&plan.before, &plan.after].map(|files| List::parse_or_empty(files.loaded.get(name), kind));
            let changed = old.zip(new).map(|(old, new)| old.changed_keys(&new)).unwrap_or_default();
            let written =
                plan.written.get(name).map_or_else(|| Some(Default::default()), |write| write.keys(kind));
            let is_ended = |key: &[u8]| {
                changed.names.contains(key) || written.as_ref().is_none_or(|keys| keys.names.contains(key))
            };
            ended.insert(name.clone(), commands.select(is_ended));
        }
        ended.retain(|_, commands| !commands.by_key.is_empty());
        ended
    }

    /// Returns the load that `plan` needs.
    pub fn load_of(&self, plan: &Plan) -> Load {
        let mut load = self.load_between(&plan.current, &plan.after);
        load.changed.extend(plan.written.keys().filter(|name| !self.loaded.is_config(name)).cloned());
        load.changed.extend(self.loaded.amended.iter().cloned());
        load
    }

    fn load_between(&self, current: &NodeFiles, next: &NodeFiles) -> Load {
        let changed = changed_names(&current.loaded, &next.loaded);
        let is_full = changed.iter().any(|name| self.loaded.is_config(name) || name.ends_with(".cfg"));
        let retained = self.files_to_retain(&next.loaded, &next.disk);
        Load { is_full, changed: changed.into_iter().collect(), retained, ..Load::default() }
    }

    /// Returns those of the files `loaded` that must be loaded from memory, because they have edits on the `disk`.
    fn files_to_retain(&self, loaded: &FileTree, disk: &FileTree) -> BTreeMap<String, LoadedFile> {
        let mut retained = BTreeMap::new();
        for name in changed_names(loaded, disk) {
            if let Some(content) = loaded.get(&name).cloned() {
                let modified = self.loaded.files.get(&name).and_then(|file| file.modified);
                retained.insert(name, LoadedFile { content, modified });
            }
        }
        retained
    }

    /// Makes `load` read the files `loaded` from memory, now that the disk has the files `disk`.
    fn pin(&self, load: &mut Load, loaded: &FileTree, disk: &FileTree) {
        load.retained = self.files_to_retain(loaded, disk);
        for (name, content) in loaded {
            let is_read =
                self.loaded.files.contains_key(name) && (load.is_full || load.changed.contains(name));
            if is_read && !load.retained.contains_key(name) {
                let modified = self.path_of(name).metadata().and_then(|file| file.modified()).ok();
                load.pinned.insert(name.clone(), LoadedFile { content: content.clone(), modified });
            }
        }
    }

    /// Writes the files of `plan` as version `number`.
    ///
    /// # Errors
    /// Fails on a conflict or an I/O error, and then changes nothing.
    pub fn install(&self, number: u64, plan: &Plan, options: &InstallOptions) -> Result<Load, String> {
        let conflicts = self.conflicts(plan);
        if !conflicts.is_empty() && !options.force {
            return Err(format!(
                "{} was edited locally; undo the edit, or push with --force to discard it.",
                crate::join_names(&conflicts)
            ));
        }

        let mut load = self.load_of(plan);
        load.is_full |= options.is_full;
        let ended_commands = self.ended_commands(plan, &options.commands);
        let overwritten = &plan.overwritten | &plan.document.overwritten;
        load.notes = self.save_discarded(&overwritten, &plan.current, &plan.after)?;
        load.notes.extend(self.save_ended(&ended_commands, &plan.after.loaded)?);

        let old = self.install_record()?.map(|record| InstallRecord { previous: None, ..record });
        let mut previous = old.clone();
        if plan.includes_recorded
            && let Some(recorded) = &plan.document.recorded
        {
            previous = Some(InstallRecord {
                number: recorded.number,
                digest: recorded.digest.clone(),
                done: true,
                previous: None,
            });
        }
        let record = InstallRecord {
            number,
            digest: plan.digest.clone(),
            done: false,
            previous: previous.map(Box::new),
        };

        // Everything that a rollback needs is on the disk before the first file changes.
        let undo = UndoRecord {
            is_full: load.is_full,
            ended_commands,
            notes: load.notes.clone(),
            ..self.undo_record_of(plan)?
        };
        self.write_atomic(UNDO_FILE, &serde_json::to_vec(&undo).unwrap_or_default())?;
        self.write_install_record(Some(&record))?;
        let replaced =
            self.replace_files(&plan.current.disk, &plan.after.disk, &plan.document).inspect_err(|_| {
                // If this fails too, the new record looks like that of an interrupted installation, which is ignored.
                _ = self.write_install_record(old.as_ref());
            })?;
        self.pin(&mut load, &plan.after.loaded, &replaced.disk);
        load.notes.extend(replaced.note);
        self.record_in_directory(plan.document.site.as_deref().unwrap_or_default(), number, &plan.document);

        let manifests = [&undo.loaded_before, &undo.loaded_after, &undo.disk_before, &undo.disk_after];
        let documents = [Some(&record), record.previous.as_deref(), old.as_ref()].into_iter().flatten();
        self.archive.prune(
            documents.map(|record| &record.digest).chain(&options.history),
            manifests.into_iter().flat_map(Manifest::values).flatten().cloned().collect(),
        );
        Ok(load)
    }

    /// Returns the PEM files that the edit in place `plan` replaces.
    pub fn tls_writes_of_edit(&self, plan: &Plan) -> Result<Vec<TlsWrite>, ArchiveError> {
        self.tls_writes(&plan.after.loaded, &plan.written, &[])
    }

    /// Writes the files of the edit in place `plan`.
    pub fn write_edit(&self, plan: &Plan) -> Result<Load, String> {
        let mut load = self.load_of(plan);
        let replaced = self.replace_files(&plan.current.disk, &plan.after.disk, &plan.document)?;
        self.pin(&mut load, &plan.after.loaded, &replaced.disk);
        load.notes.extend(replaced.note);
        Ok(load)
    }

    /// Undoes [`Self::write_edit`], whose load has failed.
    pub fn undo_edit(&self, plan: &Plan) -> Result<(), String> {
        self.replace_files(&plan.after.disk, &plan.current.disk, &plan.document).map(drop)
    }

    fn undo_record_of(&self, plan: &Plan) -> Result<UndoRecord, String> {
        let Plan { current, before, after, .. } = plan;
        let names = &changed_names(&before.loaded, &after.loaded) | &changed_names(&before.disk, &after.disk);
        let first_write = changed_names(&current.disk, &after.disk).into_iter().next().map(|name| {
            let digest = current.disk.get(&name).map(|content| content.digest().clone());
            (name, digest)
        });
        let lists = names.iter().filter(|name| self.loaded.usage.lists.kind(name).is_some());
        let unedited = lists.filter(|name| before.disk.get(*name) == current.loaded.get(*name));
        Ok(UndoRecord {
            digest: plan.digest.clone(),
            loaded_before: self.archive.add_files(&before.loaded, &names)?,
            loaded_after: self.archive.add_files(&after.loaded, &names)?,
            disk_before: self.archive.add_files(&before.disk, &names)?,
            disk_after: self.archive.add_files(&after.disk, &names)?,
            first_write,
            times: unedited
                .filter_map(|name| Some((name.clone(), self.loaded.files.get(name)?.modified?)))
                .collect(),
            ..UndoRecord::default()
        })
    }

    /// Archives the files `names` as far as they lose changes, and returns a message for each. The messages are logged, so
    /// they do not quote the files' contents.
    fn save_discarded(
        &self,
        names: &BTreeSet<String>,
        current: &NodeFiles,
        next: &NodeFiles,
    ) -> Result<Vec<String>, String> {
        let mut notes = Vec::new();
        for name in names {
            let Some(content) = current.disk.get(name).filter(|content| next.disk.get(name) != Some(content))
            else {
                continue;
            };
            let name = self.label(name);
            let copy = self.archive.add_replaced(&name, content)?;
            notes.push(format!("discarded changes to {name}; the file was saved as {}.", copy.display()));
        }
        Ok(notes)
    }

    /// Archives those of the `ended` commands that the files `loaded` contradict, and returns a message for each list.
    fn save_ended(&self, ended: &CommandsByList, loaded: &FileTree) -> Result<Vec<String>, String> {
        let mut notes = Vec::new();
        for (name, commands) in ended {
            let list = self
                .loaded
                .usage
                .lists
                .kind(name)
                .and_then(|kind| List::parse_or_empty(loaded.get(name), kind));
            let lines = list.map(|list| commands.describe_contradicted(&list.entries())).unwrap_or_default();
            if !lines.is_empty() {
                let copy = self.archive.add_replaced(name, &lines)?;
                notes.push(format!("runtime edits of {name} end; they were saved as {}.", copy.display()));
            }
        }
        Ok(notes)
    }

    /// Records that the installed version has been written, or forgets it if a crash came first.
    pub fn complete_installation(&self) -> Result<(), String> {
        let Some(record) = self.install_record()?.filter(|record| !record.done) else { return Ok(()) };
        // The files are replaced together, so one of them shows whether that has happened.
        if let Some((name, before)) = self.undo_record(&record).and_then(|undo| undo.first_write)
            && self.read_from_disk(&name)?.as_ref().map(Blob::digest) == before.as_ref()
        {
            return self.write_install_record(record.previous.as_deref());
        }
        self.write_install_record(Some(&InstallRecord { done: true, ..record }))
    }

    fn undo_record(&self, installed: &InstallRecord) -> Option<UndoRecord> {
        let record: UndoRecord =
            serde_json::from_slice(&std::fs::read(self.data_dir.join(UNDO_FILE)).ok()?).ok()?;
        (record.digest == installed.digest).then_some(record)
    }

    fn installed_undo_record(&self) -> UndoRecord {
        self.install_record().ok().flatten().and_then(|record| self.undo_record(&record)).unwrap_or_default()
    }

    /// Returns the last installation's messages about the edits that it has discarded.
    pub fn notes(&self) -> Vec<String> {
        self.installed_undo_record().notes
    }

    /// Undoes the last installation. `was_loaded` is false if its load has failed.
    pub fn restore(&self, was_loaded: bool) -> Result<Load, ArchiveError> {
        let record = self.install_record()?.ok_or_else(|| "no pushed version is installed".to_owned())?;
        let previous = match &record.previous {
            Some(previous) => self.archive.document(&previous.digest).unwrap_or_default(),
            None => Document::default(),
        };
        let installed = self.installed_document()?;
        let current = self.node_files(installed.files.keys())?;
        let undo = match self.undo_record(&record) {
            Some(undo) => undo,
            None => self.undo_record_between(&previous, &installed)?,
        };

        let files = |loaded: &Manifest, disk: &Manifest| -> Result<NodeFiles, ArchiveError> {
            let loaded = self.archive.overlay(current.loaded.clone(), loaded)?;
            Ok(NodeFiles {
                version: FileTree::new(),
                loaded,
                disk: self.archive.overlay(current.disk.clone(), disk)?,
            })
        };
        let before = files(&undo.loaded_before, &undo.disk_before)?;
        let after = files(&undo.loaded_after, &undo.disk_after)?;
        let restored = current.restore(&self.loaded.usage.lists, &before, &after);

        let mut load = self.load_between(&current, &restored);
        load.is_full |= undo.is_full;
        load.changed.extend(undo.ended_commands.into_keys());
        let withdrawn = installed.read.iter().filter(|(name, digest)| {
            let is_on_disk = restored.disk.get(*name).map(Blob::digest) == digest.as_ref();
            installed.withdraws_edits
                && !is_on_disk
                && installed.before.get(*name) != Some(digest)
                && was_loaded
        });
        // A full disk must not stop a rollback.
        load.notes = self
            .save_discarded(&withdrawn.map(|(name, _)| name.clone()).collect(), &current, &restored)
            .unwrap_or_else(|error| vec![format!("an edit in place was not saved: {error}.")]);

        let replaced = self.replace_files(&current.disk, &restored.disk, &previous)?;
        load.notes.extend(replaced.note);
        for (name, time) in
            undo.times.iter().filter(|(name, _)| replaced.disk.get(*name) == before.disk.get(*name))
        {
            // A failure must not stop the rollback.
            _ = self.tree.set_modified(name, *time);
        }
        self.pin(&mut load, &restored.loaded, &replaced.disk);
        self.write_install_record(record.previous.as_deref())?;
        let number = record.previous.map_or(0, |previous| previous.number);
        self.record_in_directory(installed.site.as_deref().unwrap_or_default(), number, &previous);
        Ok(load)
    }

    /// Builds the undo record of a version that lb 0.7 or older has installed.
    fn undo_record_between(
        &self,
        previous: &Document,
        installed: &Document,
    ) -> Result<UndoRecord, ArchiveError> {
        let before = self.archive.add_files(&self.archive.tree(&previous.files)?, installed.files.keys())?;
        Ok(UndoRecord {
            loaded_before: before.clone(),
            disk_before: before,
            loaded_after: installed.files.clone(),
            disk_after: installed.files.clone(),
            ..UndoRecord::default()
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::disk::config_file::{FilesRead, Usage};
    use crate::merge::tests::lists;
    use std::fs;

    #[test]
    fn a_line_that_is_appended_during_a_load_is_not_loaded() {
        let home = tempfile::tempdir().unwrap();
        let config = home.path().join("haproxy.cfg");
        let bans = home.path().join("bans");
        fs::write(&config, "old\n").unwrap();
        fs::write(&bans, "a\n").unwrap();
        let usage = || Usage { files: vec!["bans".to_owned()], lists: lists(), ..Usage::default() };
        let mut file = ConfigFile::new(&config, &home.path().join("data"));
        file.record_load(usage(), &FilesRead::new(), None);

        let plan = file.plan(&file.compose_config(b"new\n".into()).unwrap(), Participation::Peer).unwrap();
        let load = file.install(1, &plan, &InstallOptions::default()).unwrap();
        fs::write(&bans, "a\nlate\n").unwrap();
        let read = file.retained(&load, false);
        assert_eq!(*read[&bans].content, *b"a\n");
        file.record_load(usage(), &read, Some(&load));
        assert_eq!(*file.loaded.files["bans"].content, *b"a\n");
    }
}
