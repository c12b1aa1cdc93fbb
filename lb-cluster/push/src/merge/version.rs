//! Composes the files of a version from an operator's copies and the changes of other writers.
//!
//! A version has the merged contents, so a node that has missed earlier ones needs nothing else. It also records how
//! they differ from the operator's checkout, so that the next push can distinguish an outdated file from an edited one.
//! Such differences are called *foreign*: they come from `lb cluster store`, a certificate renewal or an edit on a
//! node.
//!
//! For example, the operator pushes a list (an ACL or map file) with line A, and fail2ban adds B with `lb cluster
//! store`. B is now a [`ForeignChange`]. The next push lacks B, but only because the checkout never had it, so B stays.
//! Once a push has included B, the line is no longer foreign, and a push without it removes it.
//!
//! This metadata travels among the version's files, as a pseudo-file named [`ORIGINS`]. That file has three layouts.
//! Each extends the previous one, and postcard ignores trailing bytes, so a decoder also accepts the longer layouts:
//!
//! 1. [`ForeignChanges`], in most versions.
//! 2. [`Metadata`], in a version that has [withdrawn lines](VersionFiles::withdrawn).
//! 3. An empty [`Metadata`] and a set of file names, in a request from `lb cluster push`. See [`mark_in_place`].

use super::list::{Difference, ListKind, is_reordered, restore_order};
use super::{Content, TlsRole, renewal};
use lb_proxy::change::deploy::{Files, ORIGINS};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::xxh3_64;

/// How a file differs from the operator's copy. Encoded with postcard, so variants may only be appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum ForeignChange {
    /// Another writer has uploaded the file as a new one, so the operator has no copy.
    Upload,
    /// Others have replaced the whole file. This is the hash of the operator's copy.
    Replaced(u64),
    /// The lines that others have added to the copy of a list, and removed from it.
    Lines(Difference),
    /// Like `Lines`, for a list that others have also reordered.
    Reordered(Difference),
}

impl ForeignChange {
    fn for_list(copy: &[u8], content: &[u8]) -> Self {
        let lines = Difference::between(copy, content);
        if is_reordered(copy, content) { Self::Reordered(lines) } else { Self::Lines(lines) }
    }

    fn lines(&self) -> Option<&Difference> {
        match self {
            Self::Lines(lines) | Self::Reordered(lines) => Some(lines),
            Self::Upload | Self::Replaced(_) => None,
        }
    }

    /// Orders the lines of `merged`, which is the operator's `copy` with the foreign changes of `current`.
    fn order_merged_lines(&self, merged: Vec<u8>, copy: &[u8], current: &[u8]) -> Vec<u8> {
        match self {
            // The order of `current` is itself a foreign change, so keep it, and insert the operator's new lines.
            Self::Reordered(_) => {
                restore_order(Difference::between(current, &merged).apply(current), current, copy)
            }
            // Keep the operator's order, and insert the foreign lines.
            _ => restore_order(merged, copy, current),
        }
    }
}

/// The foreign change of each file that has one, by file name.
type ForeignChanges = BTreeMap<String, ForeignChangeEntry>;

/// A foreign change and the content to which it applies. Encoded with postcard, so it cannot gain fields.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct ForeignChangeEntry {
    /// Hash of the file's content, including the foreign change. lb 0.4 and older stored files without
    /// updating their entries, so an entry is ignored if this hash does not match.
    content_hash: u64,
    origin: ForeignChange,
}

/// The second layout of the pseudo-file [`ORIGINS`].
#[derive(Default, Serialize, Deserialize)]
struct Metadata {
    record: ForeignChanges,
    /// Unused, but part of the format that 0.5 has stored.
    legacy: EditsByList,
    withdrawn: EditsByList,
}

/// Edits by the name of their list.
pub(crate) type EditsByList = BTreeMap<String, Difference>;

/// Returns [`VersionFiles::withdrawn`] of the version with `files`.
pub(crate) fn decode_withdrawn(files: &Files) -> EditsByList {
    let entry = files.get(ORIGINS).and_then(Option::as_deref).unwrap_or_default();
    postcard::from_bytes::<Metadata>(entry).unwrap_or_default().withdrawn
}

/// Records in a push request that the files `names` were edited *in place*: they come from the receiving node's own
/// directory, and not from a checkout.
pub fn mark_in_place(files: &mut Files, names: &BTreeSet<String>) {
    let entry = (Metadata::default(), names);
    files.insert(ORIGINS.to_owned(), postcard::to_allocvec(&entry).ok());
}

/// Returns the names that [`mark_in_place`] has recorded.
pub(crate) fn decode_in_place_names(files: &Files) -> BTreeSet<String> {
    let entry = files.get(ORIGINS).and_then(Option::as_deref).unwrap_or_default();
    let (_, names): (Metadata, BTreeSet<String>) = postcard::from_bytes(entry).unwrap_or_default();
    names
}

/// Both the operator and another writer have changed a file that cannot be merged.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "Nothing was changed: since the last push, {0} was changed both in your copy and on the nodes. Merge the two, and \
     store the result before you push it. To discard the nodes' changes instead, use 'force'."
)]
pub(crate) struct Conflict(pub(crate) String);

/// The files of a version, with the record of how they differ from the operator's copies.
#[derive(Clone, Debug, Default)]
pub(crate) struct VersionFiles {
    pub(crate) files: Files,
    /// Lines whose keys must have this version's values on every node, even if the previous version had the same
    /// values. Comparing the two versions would not show these keys. There are two sources:
    ///
    /// - A line was added by hand on the nodes, and the list is then sent without it. No version ever had that line.
    /// - A rollback undoes two pushes, of which one has changed a key and the other has changed it back.
    pub(crate) withdrawn: EditsByList,
    foreign_changes: ForeignChanges,
}

fn hash(content: &Content) -> u64 {
    content.as_deref().map_or(0, xxh3_64)
}

impl VersionFiles {
    /// Separates the pseudo-file [`ORIGINS`] from `files`. Leaves `withdrawn` empty, because it applies to one version
    /// only, and the result is usually the starting point of the next.
    pub(crate) fn from_files(mut files: Files) -> Self {
        let encoded = files.remove(ORIGINS).flatten().unwrap_or_default();
        Self {
            files,
            withdrawn: EditsByList::new(),
            foreign_changes: postcard::from_bytes(&encoded).unwrap_or_default(),
        }
    }

    /// Encodes the pseudo-file [`ORIGINS`], or returns `None` if it would be empty. If `includes_lists` is false, the
    /// foreign and withdrawn lines of lists are omitted to save space.
    pub(crate) fn encode_metadata(&self, includes_lists: bool) -> Option<Vec<u8>> {
        let mut foreign_changes = self.foreign_changes.clone();
        foreign_changes.retain(|name, entry| match self.files.get(name) {
            Some(content) => content.is_some() && hash(content) == entry.content_hash,
            // To stay within the size limit of a push, a version may omit a file that all nodes already have.
            None => true,
        });

        if !includes_lists {
            foreign_changes.retain(|_, entry| entry.origin.lines().is_none());
        } else if !self.withdrawn.is_empty() {
            let entry = Metadata {
                record: foreign_changes,
                legacy: EditsByList::new(),
                withdrawn: self.withdrawn.clone(),
            };
            return postcard::to_allocvec(&entry).ok();
        }
        if foreign_changes.is_empty() {
            return None;
        }
        postcard::to_allocvec(&foreign_changes).ok()
    }

    /// Returns whether a foreign change is recorded for the file `name`, even if this version omits the file's content.
    pub(crate) fn has_foreign_changes(&self, name: &str) -> bool {
        self.foreign_changes.contains_key(name)
    }

    /// Iterates over the names of the files of which the operator has no copy.
    pub(crate) fn uploads(&self) -> impl Iterator<Item = &String> {
        self.foreign_changes
            .iter()
            .filter(|(_, entry)| entry.origin == ForeignChange::Upload)
            .map(|(name, _)| name)
    }

    /// Returns the lines that others have added to the list `name`, and removed from it.
    pub(super) fn foreign_lines(&self, name: &str) -> Option<&Difference> {
        self.foreign_change(name)?.lines()
    }

    pub(crate) fn text(&self, name: &str) -> Option<&[u8]> {
        self.files.get(name)?.as_deref()
    }

    /// Returns the operator's copy of the list `name`, apart from the order of its lines.
    pub(crate) fn operator_copy(&self, name: &str) -> Content {
        let undo_foreign = self.foreign_lines(name).map(Difference::inverse).unwrap_or_default();
        Some(undo_foreign.apply(self.text(name)?))
    }

    fn foreign_change(&self, name: &str) -> Option<&ForeignChange> {
        let entry = self.foreign_changes.get(name)?;
        let is_current = hash(self.files.get(name)?) == entry.content_hash;
        is_current.then_some(&entry.origin)
    }

    fn set(&mut self, name: &str, content: Content, foreign_change: Option<ForeignChange>) {
        if let Some(foreign_change) = foreign_change
            && content.is_some()
            && foreign_change != ForeignChange::Lines(Difference::default())
        {
            self.foreign_changes.insert(
                name.to_owned(),
                ForeignChangeEntry { content_hash: hash(&content), origin: foreign_change },
            );
        } else {
            self.foreign_changes.remove(name);
        }
        self.files.insert(name.to_owned(), content);
    }

    /// Makes `content` both the file and the operator's copy.
    pub(crate) fn overwrite(&mut self, name: &str, content: Content) {
        self.set(name, content, None);
    }

    /// Applies an edit that the operator has made directly on a node. `content` then includes the foreign lines, but
    /// the checkout still lacks them. They therefore stay foreign, except for the keys that the edit changes.
    pub(crate) fn edit_in_place(&mut self, name: &str, content: Content, kind: Option<ListKind>) {
        if self.files.get(name) == Some(&content) {
            return;
        }

        let mut foreign_change = None;
        if let Some(lines) = self.foreign_lines(name)
            && let Some(old) = self.text(name)
            && let Some(new) = &content
            && let Some(kind) = kind
        {
            foreign_change = Some(ForeignChange::Lines(
                lines.clone().without_keys_of(&Difference::between(old, new), kind),
            ));
        }
        self.set(name, content, foreign_change);
    }

    /// Sets the file's content, and records its difference from the operator's copy as a foreign change.
    pub(crate) fn apply_foreign_change(&mut self, name: &str, content: Content, is_list: bool) {
        let current = self.files.get(name).cloned().flatten();
        let foreign_change = match (self.foreign_change(name), &current, &content) {
            // A list that already has foreign lines: compare the new content with the operator's copy.
            (Some(ForeignChange::Lines(lines)), Some(old), Some(new)) if !is_reordered(old, new) => {
                Some(ForeignChange::Lines(Difference::between(&lines.inverse().apply(old), new)))
            }
            (Some(ForeignChange::Lines(lines) | ForeignChange::Reordered(lines)), Some(old), Some(new)) => {
                Some(ForeignChange::Reordered(Difference::between(&lines.inverse().apply(old), new)))
            }
            (Some(foreign_change), ..) => Some(foreign_change.clone()),
            // In the remaining cases, the file has been equal to the operator's copy.
            _ if current == content => None,
            (None, None, _) => Some(ForeignChange::Upload),
            (None, Some(old), Some(new)) if is_list => Some(ForeignChange::for_list(old, new)),
            (None, Some(_), _) => Some(ForeignChange::Replaced(hash(&current))),
        };
        self.set(name, content, foreign_change);
    }

    /// Returns whether another writer has created or replaced the whole file `name`.
    pub(crate) fn is_replaced(&self, name: &str) -> bool {
        self.foreign_change(name).is_some_and(|foreign_change| foreign_change.lines().is_none())
    }

    /// Returns whether the file `name` has the same content and foreign change in `other`.
    pub(crate) fn has_same_file(&self, name: &str, other: &Self) -> bool {
        self.text(name) == other.text(name) && self.foreign_change(name) == other.foreign_change(name)
    }

    /// Applies the changes that others have made to `name` in a `later` version.
    pub(crate) fn adopt_foreign(&mut self, name: &str, later: &Self) {
        if let Some(lines) = later.foreign_lines(name)
            && let Some(text) = self.text(name)
        {
            let content = lines.apply(text);
            self.apply_foreign_change(name, Some(content), true);
        } else if later.is_replaced(name) {
            self.apply_foreign_change(name, later.text(name).map(Vec::from), false);
        }
    }

    /// Applies the operator's new `copy`.
    pub(crate) fn apply_push(
        &mut self,
        name: &str,
        copy: Content,
        kind: Option<ListKind>,
        role: Option<TlsRole>,
    ) -> Result<(), Conflict> {
        let current = self.files.get(name).cloned().flatten();
        match (self.foreign_change(name), &copy) {
            _ if current == copy => self.overwrite(name, copy),
            // A list keeps its foreign lines, except for the keys that the operator has changed.
            (
                Some(foreign_change @ (ForeignChange::Lines(lines) | ForeignChange::Reordered(lines))),
                Some(text),
            ) => {
                let operator_edit = Difference::between(&self.operator_copy(name).unwrap_or_default(), text);
                let kept = lines.clone().without_keys_of(&operator_edit, kind.unwrap_or(ListKind::Acl));
                let merged = foreign_change.order_merged_lines(
                    kept.apply(text),
                    text,
                    current.as_deref().unwrap_or_default(),
                );
                let foreign_change = ForeignChange::for_list(text, &merged);
                self.set(name, Some(merged), Some(foreign_change));
            }
            // The operator's copy is unchanged, so the file that replaced it stays.
            (Some(ForeignChange::Replaced(old)), _) if *old == hash(&copy) => {}
            (foreign_change, Some(pushed)) => {
                // The dates of a certificate decide, so its key cannot conflict. If the two then come from different
                // sides, they fail the validation.
                let is_edited = foreign_change.is_some() && role != Some(TlsRole::Companion);
                let merged = renewal::merge(pushed, current.as_deref().unwrap_or_default(), is_edited, role)
                    .ok_or_else(|| Conflict(name.to_owned()))?;
                let foreign_change = (merged != *pushed).then(|| ForeignChange::Replaced(hash(&copy)));
                self.set(name, Some(merged), foreign_change);
            }
            (_, None) => self.overwrite(name, copy),
        }
        Ok(())
    }

    /// Undoes a push of the file `name`: resets the operator's copy to that in `before`, and sets the file to
    /// `content`.
    pub(crate) fn revert(&mut self, name: &str, content: Content, before: &Self, is_list: bool) {
        self.set(name, before.text(name).map(Vec::from), before.foreign_change(name).cloned());
        self.apply_foreign_change(name, content, is_list);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> Content {
        Some(text.into())
    }

    const MAP: Option<ListKind> = Some(ListKind::Map);

    /// Returns whether the file keeps a change by others.
    fn push(version: &mut VersionFiles, name: &str, copy: Content, kind: Option<ListKind>) -> bool {
        assert_eq!(version.apply_push(name, copy, kind, None), Ok(()));
        version.has_foreign_changes(name)
    }

    fn roll_back(version: &mut VersionFiles, before: &VersionFiles) {
        version.revert("l", before.files["l"].clone(), before, true);
    }

    /// Returns what the receiver of the next push starts from.
    fn next(composition: VersionFiles) -> VersionFiles {
        let foreign_changes = (ORIGINS.to_owned(), composition.encode_metadata(true));
        VersionFiles::from_files(composition.files.into_iter().chain([foreign_changes]).collect())
    }

    #[test]
    fn stored_lines_outlast_old_copies_and_rollbacks() {
        let mut version = VersionFiles::from_files([("l".into(), text("a\nb\n"))].into());
        version.apply_foreign_change("l", text("a\nban\n"), true);
        version = next(version);
        let before = version.clone();
        assert!(push(&mut version, "l", text("a\nb\nc\n"), MAP));
        version = next(version);
        assert_eq!(version.files["l"], text("a\nc\nban\n"));
        roll_back(&mut version, &before);
        assert_eq!(version.files["l"], text("a\nban\n"));
        // Once the operator's copy has a line, removing it there takes effect.
        assert!(!push(&mut version, "l", text("ban\na\n"), MAP));
        assert!(!push(&mut version, "l", text("a\n"), MAP));
        assert_eq!((version.encode_metadata(true), &version.files["l"]), (None, &text("a\n")));
    }

    #[test]
    fn a_stored_line_outlasts_a_push_in_place_and_the_next_checkout() {
        let mut version = VersionFiles::from_files([("l".into(), text("a\n"))].into());
        version.apply_foreign_change("l", text("a\nban\n"), true);
        version.edit_in_place("l", text("a\nban\nfix\n"), MAP);
        push(&mut version, "l", text("a\n"), MAP);
        assert_eq!(version.files["l"], text("a\nban\n"));
    }

    #[test]
    fn a_stored_line_stays_above_a_catch_all() {
        let mut version = VersionFiles::from_files([("l".into(), text(".* allow\n"))].into());
        version.apply_foreign_change("l", text("^secret deny\n.* allow\n"), true);
        let before = version.clone();
        push(&mut version, "l", text("^new deny\n.* allow\n"), MAP);
        assert_eq!(version.files["l"], text("^new deny\n^secret deny\n.* allow\n"));
        roll_back(&mut version, &before);
        assert_eq!(version.files["l"], text("^secret deny\n.* allow\n"));
    }

    #[test]
    fn a_stored_order_stays_until_the_copy_has_it() {
        let mut version = VersionFiles::from_files([("l".into(), text("a 1\nb 1\n"))].into());
        version.apply_foreign_change("l", text("b 1\na 1\n"), true);
        version = next(version);
        assert!(push(&mut version, "l", text("new 1\na 2\nb 1\n"), MAP));
        assert_eq!(version.files["l"], text("b 1\nnew 1\na 2\n"));
        assert!(!push(&mut version, "l", text("b 1\na 2\n"), MAP));
    }

    #[test]
    fn a_stored_file_conflicts_with_a_changed_copy() {
        let mut version = VersionFiles::from_files([("page".into(), text("1"))].into());
        version.apply_foreign_change("page", text("2"), false);
        version.apply_foreign_change("new", text("x"), false);
        version = next(version);
        assert_eq!(Vec::from_iter(version.uploads()), ["new"]);
        assert!(push(&mut version, "page", text("1"), None));
        assert_eq!(version.files["page"], text("2"));
        for name in ["page", "new"] {
            assert_eq!(version.apply_push(name, text("3"), None, None), Err(Conflict(name.into())));
        }
        // Storing the merged file resolves the conflict.
        version.apply_foreign_change("page", text("3"), false);
        assert!(!push(&mut version, "page", text("3"), None));
        assert_eq!(version.files["page"], text("3"));
    }

    #[test]
    fn a_record_counts_only_for_its_content() {
        let mut version = VersionFiles::from_files([("l".into(), text("a\n"))].into());
        version.apply_foreign_change("l", text("a\nban\n"), true);
        version = next(version);
        version.files.insert("l".into(), text("b\n"));
        assert!(!push(&mut version, "l", text("c\n"), MAP));
    }

    #[test]
    fn lines_that_a_forced_push_has_discarded_return_as_stored_ones() {
        let mut version = VersionFiles::from_files([("l".into(), text("k 1\n"))].into());
        version.apply_foreign_change("l", text("k 2\nban 1\n"), true);
        let before = version.clone();
        version.overwrite("l", text("k 1\n"));
        roll_back(&mut version, &before);
        version = next(version);
        push(&mut version, "l", text("j 1\nk 1\n"), MAP);
        assert_eq!(version.files["l"], text("j 1\nk 2\nban 1\n"));
    }
}
