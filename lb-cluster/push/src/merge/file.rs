//! Three-way merge of one file: the pushed content with the node's local content, relative to their common base.
//!
//! A *list* (an ACL or map file) is merged key by key, and the push wins where both sides have changed a key. Any other
//! file is taken whole from one side. A [`Content`] is `None` if the file does not exist.

use super::list::{Difference, ListKind, restore_order};
use super::{Content, TlsRole, crl, renewal};

/// How a version treats the changes that were made to a file on the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Mode {
    #[default]
    Merge,
    /// For the files that a store does not load: like `Merge`, but an edit in place is left alone.
    Preserve,
    /// For rollbacks: like `Merge`, but an older certificate may replace a newer one that was itself pushed.
    Revert,
    Overwrite,
}

/// The inputs of one file's merge.
#[derive(Default)]
pub(crate) struct FileMerge {
    pub(super) mode: Mode,
    /// `None` unless the file is a list.
    pub(super) kind: Option<ListKind>,
    /// `None` unless the running configuration reads the file for TLS.
    pub(super) role: Option<TlsRole>,
    /// Whether the configuration loads without the file, so that deleting it is an edit like any other.
    pub(super) is_optional: bool,
    /// The content from which the pushed and the local file have both started, if that is known.
    pub(super) base: Option<Content>,
    pub(super) local: Content,
    pub(crate) pushed: Content,
    /// Lines whose keys lose their local edits, even though the push leaves those keys as they are in the base.
    pub(super) withdrawn: Difference,
}

impl FileMerge {
    /// Returns the new content, or `None` if both sides have changed a file that cannot be merged.
    pub(super) fn merge(&self) -> Option<Content> {
        let Self { base, local, pushed, .. } = self;
        // There is no local change to preserve if the file is missing or already has the pushed content.
        let is_missing = local.is_none() && !self.is_optional;
        if self.mode == Mode::Overwrite || local == pushed || is_missing {
            return Some(pushed.clone());
        }
        // The push does not change this file.
        if base.as_ref() == Some(pushed) && self.withdrawn.is_empty() {
            return Some(match (local, pushed) {
                // An edit that has gone back to an older CRL must not come into force with a push.
                (Some(local), Some(pushed)) if self.mode == Mode::Merge => {
                    Some(crl::with_newer(local, pushed))
                }
                _ => local.clone(),
            });
        }

        // In a list, local edits survive unless the push changes the same keys.
        if let Some(kind) = self.kind
            && let Some(Some(base)) = base
            && let Some(local) = local
            && let Some(pushed) = pushed
        {
            let edit = Difference::between(base, local)
                .without_keys_of(&Difference::between(base, pushed), kind)
                .without_keys_of(&self.withdrawn, kind);
            return Some(Some(restore_order(edit.apply(pushed), pushed, local)));
        }

        let is_edited = base.as_ref().is_some_and(|base| base != local);
        match (pushed, local) {
            _ if self.mode == Mode::Revert && !is_edited => Some(pushed.clone()),
            (Some(pushed), Some(local)) => renewal::merge(pushed, local, is_edited, self.role).map(Some),
            _ if is_edited => None,
            _ => Some(pushed.clone()),
        }
    }
}

/// Returns whether replacing `local` with `new` goes back to an older certificate or CRL.
pub(super) fn loses_renewal(local: &Content, new: &Content, role: Option<TlsRole>) -> bool {
    matches!((local, new), (Some(local), Some(new)) if renewal::has_newer(local, new, role))
}

/// Returns whether replacing `local` with `new` loses a change that was made on top of `base`.
pub(super) fn discards(
    base: Option<&Content>,
    local: &Content,
    new: &Content,
    kind: Option<ListKind>,
) -> bool {
    if let Some(kind) = kind
        && let Some(local_text) = local
        && let Some(new_text) = new
    {
        let base_text = base.and_then(Option::as_deref).unwrap_or_default();
        let local_edit = Difference::between(base_text, local_text);
        let surviving = local_edit.clone().without_keys_of(&Difference::between(local_text, new_text), kind);
        return surviving != local_edit;
    }
    base.is_some_and(|base| base != local)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> Content {
        Some(text.into())
    }

    fn sides(base: &str, pushed: &str, local: &str, kind: Option<ListKind>) -> FileMerge {
        FileMerge {
            kind,
            base: Some(text(base)),
            pushed: text(pushed),
            local: text(local),
            ..FileMerge::default()
        }
    }

    #[test]
    fn a_push_keeps_the_keys_that_only_others_have_changed() {
        for (base, pushed, local, merged) in [
            ("a\n", "a\n", "a\nban\n", "a\nban\n"),
            ("a\nx\n", "a\nx\nb", "a\nban\n", "a\nb\nban\n"),
            ("k 1\n", "k 3\n", "k 2\nj 1\n", "k 3\nj 1\n"),
            ("k 1\n", "", "k 2\n", ""),
            ("", "k 1\n", "k 2\n", "k 1\n"),
            ("k 1\nj 1\n", "k 1\nj 2\n", "k 2\nj 1\n", "k 2\nj 2\n"),
            (".* yes\n", "new no\n.* ok\n", "own no\n.* yes\n", "new no\nown no\n.* ok\n"),
        ] {
            assert_eq!(sides(base, pushed, local, Some(ListKind::Map)).merge(), Some(text(merged)));
        }
        let agents = sides("", "Bad Bot\n", "Bad Spider\n", Some(ListKind::Acl));
        assert_eq!(agents.merge(), Some(text("Bad Bot\nBad Spider\n")));
    }

    #[test]
    fn a_new_value_discards_the_deletion_of_its_key() {
        let is_lost = |new| discards(Some(&text("k 1\n")), &text(""), &text(new), Some(ListKind::Map));
        assert!(is_lost("k 2\n"));
        assert!(!is_lost("j 2\n"));
    }

    #[test]
    fn other_files_are_one_key() {
        assert_eq!(sides("a", "b", "a", None).merge(), Some(text("b")));
        assert_eq!(sides("a", "a", "c", None).merge(), Some(text("c")));
        assert_eq!(sides("a", "b", "c", None).merge(), None);
    }

    #[test]
    fn only_an_optional_file_stays_deleted() {
        let deleted = |is_optional| FileMerge { is_optional, local: None, ..sides("a", "a", "", None) };
        assert_eq!(deleted(true).merge(), Some(None));
        assert_eq!(deleted(false).merge(), Some(text("a")));
    }

    #[test]
    fn a_withdrawn_line_leaves_every_node() {
        let mut sides = sides("a\n", "a\n", "a\nguest\nown\n", Some(ListKind::Acl));
        sides.withdrawn = Difference::between(b"guest", b"");
        assert_eq!(sides.merge(), Some(text("a\nown\n")));
    }
}
