//! Undo records, and how a rollback applies them: it reverses what pushes did to a file, and keeps later changes.
//!
//! For example, a push replaces line A of a list with B, and fail2ban then appends C. The rollback leaves A and C.
//! A push also *ends* the commands for the keys that it changes, and its rollback *reinstates* them.
//!
//! *Commands* are the runtime API edits of a list. An *edit in place* is a change made directly on the node's disk.
//! Each push or rollback creates a *version*, whose *installation* writes its files and one undo record on a node.

use super::Content;
use super::commands::{CommandUndo, CommandsByList};
use super::list::{Difference, ListKind, restore_order};
use crate::messages::config::Digest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::SystemTime;

/// The loaded contents of one file before and after a push. Stored with postcard, so it cannot gain fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    /// Relative to the configuration's directory, or absolute.
    pub(crate) name: String,
    pub(crate) before: Content,
    pub(crate) after: Content,
    pub(crate) is_list: bool,
    /// Whether the change includes an edit that was on the disk before the push.
    pub(crate) has_edit_in_place: bool,
}

/// The content of a file while changes to it are being undone, newest first.
pub(crate) struct ContentRollback {
    pub(crate) content: Content,
    /// The edits that were made after the undone changes. Their keys keep their values.
    later_edits: Difference,
}

impl ContentRollback {
    /// Starts from the file's current `content`. The keys of `preserved` keep their values.
    pub(crate) fn new(content: Content, preserved: Option<&Difference>) -> Self {
        Self { content, later_edits: preserved.cloned().unwrap_or_default() }
    }

    /// Undoes the change from `before` to `after`. `kind` is `None` unless the file is a list.
    pub(crate) fn undo(&mut self, before: &Content, after: &Content, kind: Option<ListKind>) {
        if self.content == *after && self.later_edits.is_empty() {
            self.content.clone_from(before);
            return;
        }

        // The file has changed again since. Only a list can be reverted in part.
        if let Some(kind) = kind
            && let Some(before) = before
            && let Some(after) = after
            && let Some(current) = &self.content
        {
            self.later_edits.append(Difference::between(after, current));
            let reverse_edit = Difference::between(after, before).without_keys_of(&self.later_edits, kind);
            let reverted = reverse_edit.apply(current);
            // `reverted` has the right lines. Rebuild it from `before`, so that the lines also get their old order.
            let in_old_order = Difference::between(before, &reverted).apply(before);
            self.content = Some(restore_order(in_old_order, before, current));
        }
    }
}

/// One of the files that an installation writes. After a crash, it shows whether the files were replaced.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CrashSentinel {
    pub(crate) name: String,
    /// `None` if the file did not exist.
    pub(crate) digest_before: Option<Digest>,
}

/// The digest and modification time of a list before an installation wrote it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ListTime {
    pub(crate) name: String,
    pub(crate) digest: Digest,
    pub(crate) modified: SystemTime,
}

/// The changes that the version with `digest` has made on this node. Stored with postcard, so neither this type nor its
/// parts can gain fields.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Undo {
    pub(crate) digest: Digest,
    /// Whether the version has only stored files (`lb cluster store`).
    pub(crate) keeps_config: bool,
    pub(crate) sentinel: Option<CrashSentinel>,
    pub(crate) changes: Vec<Change>,
    /// The modification times to restore. A newer time would make the next reload discard a list's commands.
    pub(crate) times: Vec<ListTime>,
    /// For each list, the lines in `changes` that commands had put into force before the push. A rollback keeps these
    /// lines. Only lb 0.5 fills this field; later releases include the lines in [`Change::before`].
    lines_from_commands: Vec<(String, Difference)>,
    /// Unused, but part of the format of 0.5.
    adopted: Vec<(String, Difference)>,
}

/// Further fields of an [`Undo`], stored after it in the same file. Releases up to 0.5 neither write nor read them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct UndoExtension {
    /// The names of the lists that are maps.
    pub(crate) maps: BTreeSet<String>,
    /// The installation's messages for the operator. If the installation replaces the worker, the new one reports them.
    pub(crate) notes: Vec<String>,
    /// The commands that the version has ended, and that its rollback reinstates. Commands whose lines were already
    /// in the file on the disk are omitted, because the rollback keeps those lines.
    pub(crate) ended: CommandsByList,
    /// The commands that the version, a rollback, has put back.
    pub(crate) reinstated: CommandsByList,
    /// The notes that name the saved copies of overwritten files. The rollback of a failed trial repeats them, because
    /// it cannot restore an edit that was never loaded.
    pub(crate) discards: Vec<String>,
}

/// The content of an undo file.
#[derive(Debug, Default)]
pub(crate) struct Record {
    pub(crate) undo: Undo,
    pub(crate) extension: UndoExtension,
}

impl Record {
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (undo, rest) = postcard::take_from_bytes::<Undo>(bytes).ok()?;
        Some(Self { undo, extension: postcard::from_bytes(rest).unwrap_or_default() })
    }
}

/// The effect of a rollback on one file and its commands. It accumulates as the pushes are undone, newest first.
pub(crate) struct FileRollback {
    pub(crate) file: ContentRollback,
    /// Whether the undone changes include an edit in place.
    pub(crate) has_edit_in_place: bool,
    pub(crate) commands: CommandUndo,
}

impl FileRollback {
    /// Undoes `change`, which is a part of `record`.
    pub(crate) fn undo(&mut self, change: &Change, record: &Record) {
        let name = &change.name;
        let mut before = change.before.clone();
        if let Some((_, lines)) = record.undo.lines_from_commands.iter().find(|(list, _)| list == name) {
            before = before.map(|text| lines.apply(&text));
        }
        let kind = if record.extension.maps.contains(name) { ListKind::Map } else { ListKind::Acl };
        let old = self.file.content.clone().unwrap_or_default();
        self.file.undo(&before, &change.after, change.is_list.then_some(kind));
        self.has_edit_in_place |= change.has_edit_in_place;

        let restored = Difference::between(&old, self.file.content.as_deref().unwrap_or_default());
        self.undo_commands(name, &record.extension, &restored, kind);
    }

    /// Reverses the effect of one `version` on the commands of `list`, but only for the keys in `restored`.
    fn undo_commands(&mut self, list: &str, version: &UndoExtension, restored: &Difference, kind: ListKind) {
        let for_restored_keys = |by_list: &CommandsByList| {
            let mut copy = by_list.get(list).cloned().unwrap_or_default();
            copy.remove_keys_of(restored, kind)
        };
        let CommandUndo { reinstated: to_reinstate, ended: to_end } = &mut self.commands;

        // Reinstate the commands that the version has ended. Versions are undone newest first, so first drop the
        // commands that newer versions have contributed for the same keys.
        to_reinstate.remove_keys_of(restored, kind);
        to_reinstate.by_key.extend(for_restored_keys(&version.ended).by_key);

        // If the version was itself a rollback, end the commands that it put back.
        for (key, values) in for_restored_keys(&version.reinstated).by_key {
            to_end.by_key.entry(key).or_insert(values);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_undone(now: &str, changes: &[(&str, &str)], expected: &str) {
        let mut reversal = ContentRollback::new(Some(now.into()), None);
        for &(before, after) in changes {
            reversal.undo(&Some(before.into()), &Some(after.into()), Some(ListKind::Map));
        }
        assert_eq!(reversal.content, Some(expected.into()));
    }

    #[test]
    fn later_changes_stay() {
        assert_undone("b 1\nban 1\n", &[("a 1\n", "b 1\n")], "a 1\nban 1\n");
        assert_undone("k 3\n", &[("k 1\n", "k 2\n")], "k 3\n");
        assert_undone("", &[("k 1\n", "k 2\n")], "");
    }

    #[test]
    fn an_earlier_push_revives_nothing_that_was_removed_after_a_later_one() {
        assert_undone("", &[("", "guest 1\n"), ("guest 1\n", "")], "");
    }
}
