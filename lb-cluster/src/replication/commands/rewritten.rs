//! Reverts the stored edits of a pattern file that was rewritten with its original content. No I/O.
//!
//! For example, an address is appended to the file and added with `add acl`. The operator then deletes the line, and
//! reloads. The cluster stores each edit with the hash of the loaded file, and that hash still matches, so the address
//! would stay in the list. This module computes the opposite edits, which the node commits like any others.

use lb_wire::change::PatternEdit;
use std::collections::BTreeSet;

/// Number of entries per proposal.
const BATCH_SIZE: usize = 200;

/// Returns the edits that undo `stored`, for a list whose file has `entries`. `version` is an unused version number.
pub(super) fn undo(
    stored: &[&PatternEdit],
    entries: &[(String, Option<String>)],
    version: u32,
) -> Vec<PatternEdit> {
    let mut keys = BTreeSet::new();
    let mut is_replaced = false;
    for edit in stored {
        match edit {
            PatternEdit::Add { entries, .. } => keys.extend(entries.iter().map(|(key, _)| key)),
            PatternEdit::Set { key, .. }
            | PatternEdit::SetNth { key, .. }
            | PatternEdit::DeleteNth { key, .. } => {
                keys.insert(key);
            }
            // Deleting what the file lacks has no effect.
            PatternEdit::Delete { key } => {
                if entries.iter().any(|(in_file, _)| in_file == key) {
                    keys.insert(key);
                }
            }
            PatternEdit::Clear { .. } | PatternEdit::Commit { .. } => is_replaced = true,
            PatternEdit::Prepare { .. } => {}
        }
    }

    // A new version replaces the list at once, so that no entry of the file is ever missing.
    if is_replaced || entries.iter().any(|(key, _)| keys.contains(key)) {
        let mut edits = vec![PatternEdit::Prepare { version }];
        for batch in entries.chunks(BATCH_SIZE) {
            edits.push(PatternEdit::Add { version: Some(version), entries: batch.to_vec() });
        }
        edits.push(PatternEdit::Commit { version });
        return edits;
    }
    keys.into_iter().map(|key| PatternEdit::Delete { key: key.clone() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn additions_are_deleted_and_other_edits_restore_the_file() {
        let file = [("a".to_owned(), None)];
        let added = PatternEdit::Add { version: None, entries: vec![("b".into(), None)] };
        let deleted = |key: &str| PatternEdit::Delete { key: key.into() };
        assert_eq!(undo(&[&added], &file, 1), [deleted("b")]);
        assert_eq!(undo(&[&deleted("b")], &file, 1), []);
        let restored = undo(&[&added, &deleted("a")], &file, 1);
        assert_eq!(restored[1], PatternEdit::Add { version: Some(1), entries: file.to_vec() });
        assert_eq!(restored[2], PatternEdit::Commit { version: 1 });
    }
}
