//! Compares an ACL or map file with the runtime edits that clients have sent to this node. No I/O.
//!
//! A tool such as fail2ban bans an address both with `add acl` and by appending it to the file. If the operator later
//! deletes that line and reloads, the file contradicts the edit. A *correction*, here `del acl`, then lifts the ban on
//! all nodes.

use lb_wire::change::PatternEdit;
use std::collections::{BTreeMap, HashMap};

/// The first value of each key in a file.
#[derive(Debug)]
pub(super) struct Entries(HashMap<String, Option<String>>);

/// The state of one key in a file, or after an edit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyState<'a> {
    Absent,
    /// The key exists. It has a value in a map, and none in an ACL.
    Present(Option<&'a str>),
}

/// Returns the keys that `edit` changes, each with its new state. Returns `None` if `edit` concerns more than single
/// keys of the list's current version.
pub(super) fn keys(edit: &PatternEdit) -> Option<Vec<(&str, KeyState<'_>)>> {
    Some(match edit {
        PatternEdit::Add { version: None, entries } => {
            entries.iter().map(|(key, value)| (key.as_str(), KeyState::Present(value.as_deref()))).collect()
        }
        PatternEdit::Set { key, value } => vec![(key, KeyState::Present(Some(value)))],
        PatternEdit::Delete { key } => vec![(key, KeyState::Absent)],
        _ => return None,
    })
}

impl Entries {
    pub(super) fn new(entries: Vec<(String, Option<String>)>) -> Self {
        // Collect in reverse, so that the first value of a duplicate key wins.
        Self(entries.into_iter().rev().collect())
    }

    fn state(&self, key: &str) -> KeyState<'_> {
        match self.0.get(key) {
            Some(value) => KeyState::Present(value.as_deref()),
            None => KeyState::Absent,
        }
    }

    pub(super) fn agrees_with(&self, edit: &PatternEdit) -> bool {
        keys(edit).is_some_and(|keys| keys.into_iter().all(|(key, state)| self.state(key) == state))
    }

    /// Returns the edits that restore the file's state of the keys on which `edits` contradict it.
    ///
    /// Each edit comes with whether it may be reverted. Only the last edit of a key counts.
    pub(super) fn corrections<'a>(
        &self,
        edits: impl Iterator<Item = (&'a PatternEdit, bool)>,
    ) -> Vec<PatternEdit> {
        let mut last = BTreeMap::new();
        for (edit, may_revert) in edits {
            for (key, state) in keys(edit).unwrap_or_default() {
                last.insert(key, (state, may_revert));
            }
        }

        let mut corrections = Vec::new();
        for (key, (edited, may_revert)) in last {
            let in_file = self.state(key);
            if !may_revert || in_file == edited {
                continue;
            }

            let key = key.to_owned();
            corrections.push(match (in_file, edited) {
                (KeyState::Absent, _) => PatternEdit::Delete { key },
                (KeyState::Present(Some(value)), KeyState::Present(_)) => {
                    PatternEdit::Set { key, value: value.into() }
                }
                (KeyState::Present(value), _) => {
                    PatternEdit::Add { version: None, entries: vec![(key, value.map(Into::into))] }
                }
            });
        }
        corrections
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_own_last_edit_that_the_file_contradicts_is_taken_back() {
        let add = |key: &str| PatternEdit::Add { version: None, entries: vec![(key.into(), None)] };
        let delete = |key: &str| PatternEdit::Delete { key: key.into() };
        let file = Entries::new(["kept", "lifted", "again"].map(|key| (key.into(), None)).into());
        let own = [add("kept"), add("withdrawn"), add("lifted"), delete("again")];
        let others = [delete("lifted"), add("ban")];
        let edits = own.iter().map(|edit| (edit, true)).chain(others.iter().map(|edit| (edit, false)));
        assert_eq!(file.corrections(edits), [add("again"), delete("withdrawn")]);
        assert!(file.agrees_with(&own[0]) && !file.agrees_with(&own[1]));
    }
}
