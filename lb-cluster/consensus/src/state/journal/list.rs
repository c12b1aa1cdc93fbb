//! Compaction rules for edits of pattern lists (maps and ACLs).
//!
//! For example, `del map` removes the earlier `set map` entries of its key from the journal, and `commit map`
//! removes all edits of older versions. An edit's `base` is the hash of the list's file at the time of the edit.
//!
//! A *version* is as in HAProxy's runtime API: `prepare map` creates an empty version of a list, `add map @<version>`
//! fills it, and `commit map` makes it the current one.

use super::{Admission, Compaction, Journal, Position};
use lb_wire::change::{Change, PatternEdit, VERSION_CONFLICT};
use serde::{Deserialize, Serialize};

/// Version numbers of a map or ACL, as used by the `prepare` and `commit` runtime API commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ListVersions {
    /// Version of the map or ACL that lookups currently use.
    pub(super) current: u32,
    /// Version of the map or ACL most recently created by `prepare map` or `prepare acl`.
    pub(super) next: u32,
}

/// Edit of a map or ACL, with the version of the map or ACL that it targets.
#[derive(Clone, Copy)]
pub(super) struct VersionedEdit<'a> {
    pub(super) edit: &'a PatternEdit,
    pub(super) version: u32,
}

/// Returns whether `edit` affects the entries with this key.
fn touches(edit: &PatternEdit, key: &str) -> bool {
    match edit {
        PatternEdit::Add { entries, .. } => entries.iter().any(|(edited_key, _)| edited_key == key),
        PatternEdit::Set { key: edited_key, .. }
        | PatternEdit::SetNth { key: edited_key, .. }
        | PatternEdit::Delete { key: edited_key }
        | PatternEdit::DeleteNth { key: edited_key, .. } => edited_key == key,
        PatternEdit::Clear { .. } => true,
        PatternEdit::Prepare { .. } | PatternEdit::Commit { .. } => false,
    }
}

impl Journal {
    /// Returns the version of the map or ACL that `change` targets, or 0 if `change` does not edit a map or
    /// ACL.
    pub(super) fn version(&self, change: &Change) -> u32 {
        let Change::Patterns { list, edit } = change else { return 0 };
        match edit {
            PatternEdit::Add { version: Some(version), .. }
            | PatternEdit::Clear { version: Some(version) }
            | PatternEdit::Commit { version }
            | PatternEdit::Prepare { version } => *version,
            _ => self.list_versions(list).current,
        }
    }

    /// Updates the list's version numbers after a `prepare` or `commit`.
    pub(super) fn update_versions(&mut self, change: &Change) {
        let Change::Patterns { list, edit } = change else { return };
        let versions = match edit {
            PatternEdit::Prepare { version } => ListVersions { next: *version, ..self.list_versions(list) },
            PatternEdit::Commit { version } => ListVersions { current: *version, ..self.list_versions(list) },
            _ => return,
        };
        self.lists.insert(list.clone(), versions);
    }

    /// Returns the hash of the file content to which the latest stored edit of `list` was made.
    pub fn latest_base(&self, list: &str) -> Option<u64> {
        let position = self.index.latest_of_list(list)?;
        self.entries.get(&position).map(|entry| entry.base)
    }

    /// Returns whether the journal would drop `edit` as redundant.
    pub fn skips(&self, list: &str, edit: &PatternEdit, base: u64) -> bool {
        self.admit_edit(list, edit, base) == Admission::Skip
    }

    pub(super) fn list_versions(&self, list: &str) -> ListVersions {
        self.lists.get(list).copied().unwrap_or_default()
    }

    /// Iterates over the edits that affect `key` in one list version, with their positions,
    /// newest first.
    pub(super) fn edits_of(
        &self,
        list: &str,
        version: u32,
        key: &str,
    ) -> impl Iterator<Item = (Position, &PatternEdit)> {
        let positions = self.index.for_key(list, version, key).into_iter().rev();
        positions.filter_map(|position| match &self.entries.get(&position)?.change {
            Change::Patterns { edit, .. } => Some((position, edit)),
            _ => None,
        })
    }

    /// Returns whether this key and value were already added to the map or ACL. An addition no longer counts
    /// once the key has been set, deleted or cleared, or if it was made to another content of the list's file.
    fn was_added(&self, list: &str, version: u32, base: u64, pair: &(String, Option<String>)) -> bool {
        let (key, _) = pair;
        for (position, edit) in self.edits_of(list, version, key) {
            let PatternEdit::Add { entries, .. } = edit else { return false };
            if self.entries.get(&position).is_none_or(|entry| entry.base != base) {
                return false;
            }
            if entries.contains(pair) {
                return true;
            }
        }
        false
    }

    /// Decides whether `edit` is recorded, skipped as redundant, or refused because of its version number.
    pub(super) fn admit_edit(&self, list: &str, edit: &PatternEdit, base: u64) -> Admission {
        let ListVersions { current, next } = self.list_versions(list);
        match edit {
            PatternEdit::Prepare { version } if *version <= next => {
                Admission::Refuse(VERSION_CONFLICT.to_owned())
            }
            PatternEdit::Commit { version } if *version == current && current != 0 => Admission::Skip,
            PatternEdit::Commit { version } if *version <= current || *version > next => {
                Admission::Refuse("Version number out of range.".to_owned())
            }
            PatternEdit::Add { version: Some(version), .. } if *version > next => {
                Admission::Refuse("Version number in the future, please use 'prepare' before.".to_owned())
            }
            // Skip edits that have no effect: `add` or `clear` on an outdated version of the map or ACL, and
            // `clear` on a version that has not been prepared yet.
            PatternEdit::Add { version: Some(version), .. } if *version < current => Admission::Skip,
            PatternEdit::Clear { version: Some(version) } if *version < current || *version > next => {
                Admission::Skip
            }
            PatternEdit::Add { version, entries } => {
                let version = version.unwrap_or(current);
                let is_duplicate = |pair| self.was_added(list, version, base, pair);
                if entries.iter().all(is_duplicate) { Admission::Skip } else { Admission::Record }
            }
            _ => Admission::Record,
        }
    }

    /// Decides whether the new map or ACL edit `new` removes, shrinks or keeps the older journal entry `old`.
    pub(super) fn edit_compaction(
        &self,
        position: Position,
        new: VersionedEdit<'_>,
        old: VersionedEdit<'_>,
        list: &str,
    ) -> Compaction {
        use PatternEdit as E;
        let superseded = match (new.edit, old.edit) {
            // Only the latest `prepare` and the latest `commit` of a map or ACL are kept. An older `prepare`
            // is not needed, because replaying an edit or a `commit` creates its version implicitly.
            (E::Prepare { .. }, E::Prepare { .. }) | (E::Commit { .. }, E::Commit { .. }) => true,
            (E::Prepare { .. }, _) | (_, E::Prepare { .. } | E::Commit { .. }) => false,
            // A `commit` discards the older versions. All remaining edits affect only their own version.
            (E::Commit { .. }, _) => old.version < new.version,
            _ if old.version != new.version => false,
            (E::Clear { .. }, _) => true,
            // A deletion removes its key from an earlier `add`, and supersedes that `add` if no other key remains.
            (E::Delete { key }, E::Add { version, entries }) => {
                let rest: Vec<_> =
                    entries.iter().filter(|(edited_key, _)| edited_key != key).cloned().collect();
                if rest.len() < entries.len() && !rest.is_empty() {
                    let edit = E::Add { version: *version, entries: rest };
                    return Compaction::Shrink(Change::Patterns { list: list.to_owned(), edit });
                }
                rest.is_empty()
            }
            (E::Delete { .. }, E::Clear { .. }) => false,
            (E::Delete { key }, old) => touches(old, key),
            // Of two `set`s of the same key, drop the older only if that key had no other edit in between.
            // For example, an `add` in between may have created a second entry with that key.
            (E::Set { key, .. }, E::Set { key: before, .. }) if key == before => {
                self.edits_of(list, new.version, key).next().is_some_and(|(last, _)| last == position)
            }
            _ => false,
        };
        if superseded { Compaction::Remove } else { Compaction::Keep }
    }
}
