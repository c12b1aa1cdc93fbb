//! Computes the file writes and the undo record for installing a version on one node.
//!
//! Besides a push, three things can change a list: a *store* (`lb cluster store`), an *edit in place* on the node's
//! disk, and *commands* (runtime API edits, which no file has). The plan records which of those the version overrides.
//!
//! A *list* is an ACL or map file, and the *operator's copy* of a file is its content as last pushed. Up to four
//! contents of a file are involved in a plan:
//!
//! - `pushed` is the content in the new version.
//! - `local` is on the disk now.
//! - `loaded` is what the running configuration has read.
//! - The *base* is the content from before the edits in place, normally that of the running version.
//!
//! The new content is the three-way merge of `local` and `pushed`. The undo record goes from `loaded` to the new
//! content, so a rollback also undoes an edit that was first loaded by the push, unless a command had already put that
//! edit into force.
//!
//! A command *ends* if the new content changes the line with its key: the file then decides that key's value again. For
//! example, `set map` makes bob an admin, and a push of `bob guest` ends that command. The rollback of the push
//! *reinstates* the command, and a rollback of that rollback ends it again.

use super::commands::{Commands, CommandsByList, Overlap};
use super::file::{FileMerge, Mode, discards, loses_renewal};
use super::list::ListKind;
use super::undo::{Change, CrashSentinel, FileRollback, Undo};
use super::version::{EditsByList, VersionFiles};
use super::{Content, Lists, TlsFiles, crl};
use crate::messages::config::Digest;
use lb_proxy::change::deploy::Files;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How a version is installed. The kind of version determines which fields are set:
///
/// | Version | Fields | Changes made on this node |
/// |---|---|---|
/// | Push | None of the fields in this table. | Are merged. |
/// | Forced push or forced rollback | `force` | Are overwritten. |
/// | Store | `stored`, `merges_stored`, `keeps_config` | Are overwritten in `stored`, but see `merges_stored`. |
/// | Rollback of later versions | `reverts` | Stay, unless the undone versions have loaded them. |
///
/// The remaining fields describe this node, and apply to every kind.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct InstallOptions {
    /// Whether all files get the pushed content, whoever has changed them.
    pub(crate) force: bool,
    /// The files that a store replaces. Empty for a push.
    pub(crate) stored: Vec<String>,
    /// Whether the lists in `stored` keep this node's edits of other keys. Otherwise they are overwritten.
    pub(crate) merges_stored: bool,
    /// Whether the version only stores files, and the configuration stays as it is. False even for a store if this node
    /// has missed the last push, whose configuration it must then install too.
    pub(crate) keeps_config: bool,
    /// For a rollback, the versions that it undoes, newest first. Otherwise empty.
    pub(crate) reverts: Vec<u64>,
    /// Whether this node has missed the trial of the version, or of an earlier one.
    pub(crate) has_missed_trial: bool,
    /// Whether this node lacks the version's predecessor.
    pub(crate) skips_versions: bool,
    /// The lists that are maps.
    pub(crate) maps: BTreeSet<String>,
    /// The runtime edits by list, or `None` if they are too large to send.
    pub(crate) commands: BTreeMap<String, Option<Commands>>,
    /// The runtime names of the TLS files that were edited in place, and whose new content a command has committed.
    pub(crate) committed: BTreeSet<String>,
}

impl InstallOptions {
    pub(crate) fn is_rollback(&self) -> bool {
        !self.reverts.is_empty()
    }

    /// Returns whether the version loads the file `name` even if it is unchanged. A store loads only its own files.
    fn loads(&self, name: &String) -> bool {
        !self.keeps_config || self.stored.contains(name)
    }

    fn mode(&self, name: &String, is_list: bool) -> Mode {
        let replaces_file = self.stored.contains(name) && !(is_list && self.merges_stored);
        if self.force || replaces_file {
            Mode::Overwrite
        } else if self.is_rollback() {
            Mode::Revert
        } else if self.loads(name) {
            Mode::Merge
        } else {
            Mode::Preserve
        }
    }
}

#[derive(Default)]
pub(crate) struct Plan {
    /// The new contents of the files that change.
    pub(crate) writes: Files,
    /// The old contents of the files that lose a stored change or an edit in place. They are archived for the operator.
    pub(crate) discarded: Files,
    /// The old contents of the lists in which commands end, with those commands applied. They are archived too.
    pub(crate) lists_with_ended_commands: Files,
    /// The files that both sides have changed, and that cannot be merged.
    pub(crate) conflicts: Vec<String>,
    /// The names of the files whose new content still includes an edit in place.
    pub(crate) keeps_local_changes: Vec<String>,
    /// The commands that the version ends, and that its rollback must put back.
    pub(crate) ended_commands: CommandsByList,
    /// The commands that the version puts back, if it is a rollback.
    pub(crate) reinstated: CommandsByList,
    /// Messages for the operator.
    pub(crate) notes: Vec<String>,
    pub(crate) undo: Undo,
}

/// The inputs of a plan that all files share.
pub(crate) struct Inputs<'a> {
    pub(crate) options: &'a InstallOptions,
    pub(crate) lists: Lists,
    pub(crate) tls_files: &'a TlsFiles,
    pub(crate) running: VersionFiles,
    pub(crate) pushed: VersionFiles,
    /// The lines whose keys get the pushed values despite an edit in place. See [`VersionFiles::withdrawn`].
    pub(crate) withdrawn: EditsByList,
    /// The lists, CA files and CRLs that have never been pushed, as lb first loaded them.
    pub(crate) unpushed_bases: Files,
    /// The result of applying this node's undo records to each file. `None` if the version is not a rollback, or if
    /// this node lacks the undo record of one of the undone pushes. Such a rollback is merged much like a push.
    pub(crate) rollback: Option<BTreeMap<String, FileRollback>>,
}

/// One file of this node.
pub(crate) struct File<'a> {
    pub(crate) name: &'a String,
    /// The content on the disk.
    pub(crate) local: Content,
    /// The content that the running configuration has loaded, if that is known.
    pub(crate) loaded: Option<Content>,
}

impl Inputs<'_> {
    /// Returns the content from before the edits on this node, if that is known.
    fn base(&self, file: &File<'_>) -> Option<Content> {
        // The loaded content is the last resort, because it may itself include edits. If it equals `local`, it would
        // show the file as unedited. Without a base, all lines of a list count as edits, so a copy is archived if the
        // version removes any of them.
        let loaded = file.loaded.as_ref().filter(|loaded| **loaded != file.local);
        self.unpushed_bases.get(file.name).or(self.running.files.get(file.name)).or(loaded).cloned()
    }

    /// Returns the content of `file` that is in force, apart from the commands of a list.
    fn in_force<'f>(&self, file: &'f File<'_>) -> &'f Content {
        let tls_file = self.tls_files.get(file.name);
        if tls_file.is_some_and(|tls_file| self.options.committed.contains(&tls_file.runtime_name)) {
            return &file.local;
        }
        file.loaded.as_ref().unwrap_or(&file.local)
    }

    fn rollback(&self, name: &str) -> Option<&FileRollback> {
        self.rollback.as_ref()?.get(name)
    }

    /// Returns whether the version is a rollback whose result follows from this node's undo records alone. That is not
    /// so if this node has missed versions: the files that those have stored are only in `pushed`.
    fn undo_records_suffice(&self) -> bool {
        self.rollback.is_some() && !self.options.has_missed_trial
    }

    /// Returns whether writing `after` loses an edit in place, or a change that `lb cluster store` has made.
    fn loses_changes(&self, file: &File<'_>, after: &Content) -> bool {
        let name = file.name;
        let kind = self.lists.kind(name);
        if let (Some(local), Some(after)) = (&file.local, after)
            && crl::is_renewal(after, local)
            && !crl::has_newer(local, after)
        {
            return false;
        }
        if discards(self.base(file).as_ref(), &file.local, after, kind)
            || loses_renewal(&file.local, after, self.tls_files.role(name))
            || self.rollback(name).is_some_and(|rollback| rollback.has_edit_in_place)
        {
            return true;
        }

        // A store is meant to replace the content of earlier stores, so that is not a loss.
        if self.options.keeps_config {
            return false;
        }

        // Stored changes are part of the base, so the check above misses them. The running version records them as
        // *foreign changes*: either the whole file was replaced, or some lines differ from the operator's copy.
        if !self.running.has_foreign_changes(name) {
            return false;
        }
        self.running.is_replaced(name)
            || discards(Some(&self.running.operator_copy(name)), &file.local, after, kind)
    }
}

impl Plan {
    /// Plans the new content of `file`, and records how to undo it.
    pub(crate) fn add(&mut self, inputs: &Inputs<'_>, file: &File<'_>) {
        let name = file.name;
        let after = self.merge(inputs, file);
        let is_written = after != file.local;
        if is_written {
            // The last written file remains as the sentinel. Any would do, because `Tree` replaces all files or none.
            self.undo.sentinel = Some(CrashSentinel {
                name: name.clone(),
                digest_before: file.local.as_deref().map(Digest::of),
            });
            self.writes.insert(name.clone(), after.clone());
            if inputs.loses_changes(file, &after) {
                self.discarded.insert(name.clone(), file.local.clone());
                self.keeps_local_changes.retain(|listed| listed != name);
            }
        }

        if is_written || inputs.options.loads(name) {
            self.record_undo(inputs, file, after);
        }
        if let Some(rollback) = inputs.rollback(name) {
            self.record_command_undo(inputs, file, rollback);
        }
    }

    /// Records which commands of `file` a rollback ends or puts back. The fields of `rollback.commands` name the effect
    /// of this rollback, and not that of the versions which it undoes.
    fn record_command_undo(&mut self, inputs: &Inputs<'_>, file: &File<'_>, rollback: &FileRollback) {
        let name = file.name;
        let live = inputs.options.commands.get(name).cloned().flatten().unwrap_or_default();
        let mut undo = rollback.commands.clone();
        undo.drop_superseded_by(&live);

        if let Some(kind) = inputs.lists.kind(name)
            && let Some(old) = file.loaded.as_ref().unwrap_or(&file.local)
            && !undo.ended.by_key.is_empty()
        {
            self.lists_with_ended_commands
                .insert(name.clone(), Some(undo.ended.edit_for(old, kind).apply(old)));
        }
        self.ended_commands.entry(name.clone()).or_default().by_key.extend(undo.ended.by_key);
        self.reinstated.insert(name.clone(), undo.reinstated);
    }

    /// Returns the new content of `file`, and records whether the file has a conflict or keeps local changes.
    fn merge(&mut self, inputs: &Inputs<'_>, file: &File<'_>) -> Content {
        let name = file.name;
        let kind = inputs.lists.kind(name);
        // In a rollback, the merge starts from the content that the undo records produce.
        let local = inputs.rollback(name).map_or(&file.local, |rollback| &rollback.file.content).clone();
        let Some(pushed) = inputs.pushed.files.get(name) else {
            // The version lacks this file, so only a rollback can change it. That is allowed only for lists: with
            // `shared-config restricted`, the worker must not be able to bring back an old script or configuration
            // file.
            if kind.is_none() && local != file.local {
                self.notes.push(format!("{name} keeps its edit, because no push has sent that file."));
                return file.local.clone();
            }
            return local;
        };

        if inputs.undo_records_suffice() {
            return local;
        }

        let file_merge = FileMerge {
            mode: inputs.options.mode(name, kind.is_some()),
            kind,
            role: inputs.tls_files.role(name),
            is_optional: inputs.tls_files.ca_directory(name).is_some(),
            base: inputs.base(file),
            local,
            pushed: pushed.clone(),
            withdrawn: inputs.withdrawn.get(name).cloned().unwrap_or_default(),
        };
        let Some(merged) = file_merge.merge() else {
            self.conflicts.push(name.clone());
            return file_merge.pushed;
        };
        if merged != *pushed && inputs.options.loads(name) {
            self.keeps_local_changes.push(name.clone());
        }
        merged
    }

    /// Records the change from the loaded content to `after` in the undo record, with the commands that this change
    /// ends.
    fn record_undo(&mut self, inputs: &Inputs<'_>, file: &File<'_>, after: Content) {
        let name = file.name;
        let kind = inputs.lists.kind(name);
        let loaded = inputs.in_force(file);
        if *loaded == after && file.local == after {
            return;
        }

        let mut before = loaded.clone();
        match inputs.options.commands.get(name) {
            // The list has no commands, or the file is not a list.
            None => {}
            Some(None) => {
                self.notes.push(format!("{name} has too many runtime edits to save those that end."));
            }
            Some(Some(commands)) => {
                if let Some(kind) = kind
                    && let Some(old) = loaded
                    && let Some(new) = &after
                {
                    let mut ended = self.end_commands(inputs, name, commands, old, new, kind);

                    // A tool may have made the same change both with a command and in the file. That line was in force
                    // before this version, so it counts as part of `before`. A rollback then keeps the line, and needs
                    // no command.
                    let local = file.local.as_deref().unwrap_or_default();
                    let already_on_disk = commands.overlap(old, local, kind).confirmed;
                    before = Some(already_on_disk.with_lines_from(old, local, kind));
                    ended.by_key.retain(|key, _| !already_on_disk.by_key.contains_key(key));
                    self.ended_commands.insert(name.clone(), ended);
                }
            }
        }

        if before != after {
            let has_edit_in_place = *loaded != file.local;
            self.undo.changes.push(Change {
                name: name.clone(),
                before,
                after,
                is_list: kind.is_some(),
                has_edit_in_place,
            });
        }
    }

    /// Returns those `commands` of the list `name` that end when its content changes from `old` to `new`. If that
    /// discards the effect of one, also plans to archive the list.
    fn end_commands(
        &mut self,
        inputs: &Inputs<'_>,
        name: &str,
        commands: &Commands,
        old: &[u8],
        new: &[u8],
        kind: ListKind,
    ) -> Commands {
        let Overlap { confirmed, contradicted } = commands.overlap(old, new, kind);

        // A confirmed command ends without a loss: commands are the difference between the live list and the loaded
        // file, and the file now has the same values. It is recorded because a rollback takes that line back.
        let mut ended = confirmed;

        // A push also ends the commands that it contradicts. A rollback does not, because those commands were issued
        // after the push that it undoes.
        if !contradicted.by_key.is_empty() && !inputs.options.is_rollback() {
            let list_with_commands = contradicted.edit_for(old, kind).apply(old);
            self.lists_with_ended_commands.insert(name.to_owned(), Some(list_with_commands));
            ended.by_key.extend(contradicted.by_key);
        }
        ended
    }
}
