//! Keeps a restart from replaying the runtime edits that a pushed ACL or map file has overridden. No I/O.
//!
//! The cluster stores edits such as `set map` in a *journal*, and a starting node replays them onto its files. A push
//! or rollback installs a new *version* of those files. If that changes a key, the earlier edits of the key *end*.
//!
//! For example, `set map` makes bob an admin at log index 7, and a push at index 10 changes his line to `bob guest`.
//! The edit stays in the journal, so [`EndedKeys`] records that the edits of `bob` up to index 10 have ended.
//! [`Replay`] then skips them.

use lb_push::{ChangedKeys, assign, keys_of};
use lb_wire::change::PatternEdit;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// The values of one key, in order. The list is empty if the key is absent. An ACL's pattern has the value `None`.
type Values = Vec<Option<String>>;

/// The point at which the runtime edits of one key were overridden. Stored as JSON, so rename no field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct End {
    /// The log index of the last edit that is overridden.
    index: u64,
    /// The values that the key gets instead of the file's. A rollback sets them to preserve the result of the edits,
    /// because replaying those onto the restored file may fail.
    kept: Option<Values>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EndedKeys(BTreeMap<String, End>);

fn replaces_list(edit: &PatternEdit) -> bool {
    matches!(edit, PatternEdit::Clear { .. } | PatternEdit::Commit { .. })
}

impl EndedKeys {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Overrides the edits of the `changed` keys up to `index`.
    pub(super) fn add(&mut self, changed: ChangedKeys, index: u64) {
        self.0.extend(changed.into_iter().map(|(key, kept)| (key, End { index, kept })));
    }

    /// Removes the keys that no `stored` edit affects, so that the record cannot grow without limit. An edit such as
    /// `clear` affects all keys of `file`.
    pub(super) fn prune(&mut self, stored: &[&PatternEdit], file: &[(Arc<str>, Option<Arc<str>>)]) {
        let mut affected: HashSet<&str> =
            stored.iter().copied().flat_map(keys_of).map(String::as_str).collect();
        if stored.iter().copied().any(replaces_list) {
            affected.extend(file.iter().map(|(key, _)| &**key));
        }
        self.0.retain(|key, _| affected.contains(key.as_str()));
    }

    /// Prepares the replay onto `file`.
    pub(super) fn replay(self, file: &[(Arc<str>, Option<Arc<str>>)]) -> Replay {
        let mut values: HashMap<String, Values> = HashMap::new();
        for (key, value) in file.iter().filter(|(key, _)| self.0.contains_key(&**key)) {
            values.entry(key.to_string()).or_default().push(value.as_deref().map(str::to_owned));
        }
        Replay { ends: self.0, file: values }
    }

    /// Returns the part that concerns edits from `index` on.
    pub(super) fn since(&self, index: u64) -> Self {
        let ends = self.0.iter().filter(|(_, end)| index <= end.index);
        Self(ends.map(|(key, end)| (key.clone(), end.clone())).collect())
    }
}

/// Translates stored edits so that they leave the overridden keys as the file has them.
#[derive(Default)]
pub(super) struct Replay {
    ends: BTreeMap<String, End>,
    /// The file's values of the keys in `ends`.
    file: HashMap<String, Values>,
}

impl Replay {
    /// Returns what to apply in place of the `edit` at `index`.
    pub(super) fn translate(&self, index: u64, edit: &PatternEdit) -> Vec<PatternEdit> {
        let has_ended = |key: &String| self.ends.get(key).is_some_and(|end| index <= end.index);
        let mut ended = if replaces_list(edit) { self.ends.keys().collect() } else { keys_of(edit) };
        ended.retain(|key| has_ended(key));

        // `clear` and `commit` apply unchanged, because they affect other keys too. So does an addition to a prepared
        // version, because its `commit` may come after the push. The loop below then restores the ended keys.
        let applies_in_full =
            replaces_list(edit) || matches!(edit, PatternEdit::Add { version: Some(_), .. });
        let mut edits = Vec::new();
        if applies_in_full || ended.is_empty() {
            edits.push(edit.clone());
        } else if let PatternEdit::Add { entries, .. } = edit {
            let entries = entries.iter().filter(|(key, _)| !has_ended(key)).cloned().collect();
            edits.push(PatternEdit::Add { version: None, entries });
        }

        for key in ended {
            let kept = self.ends.get(key).and_then(|end| end.kept.as_ref());
            if applies_in_full || kept.is_some() {
                let values = kept.or(self.file.get(key)).map(Vec::as_slice);
                edits.extend(assign(key, values.unwrap_or_default()));
            }
        }
        edits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(keys: &[&str]) -> PatternEdit {
        PatternEdit::Add {
            version: None,
            entries: keys.iter().map(|key| ((*key).to_owned(), None)).collect(),
        }
    }

    fn delete(key: &str) -> PatternEdit {
        PatternEdit::Delete { key: key.into() }
    }

    /// A version at index 10 has added the key `a` to the file.
    fn ended() -> EndedKeys {
        let mut keys = EndedKeys::default();
        keys.add([("a".to_owned(), None)].into(), 10);
        keys
    }

    #[test]
    fn only_earlier_edits_of_a_changed_key_end() {
        let replay = ended().replay(&[(Arc::from("a"), None)]);
        assert_eq!(replay.translate(10, &add(&["a", "b"])), [add(&["b"])]);
        assert!(replay.translate(10, &delete("a")).is_empty());
        assert_eq!(replay.translate(11, &delete("a")), [delete("a")]);
        let clear = PatternEdit::Clear { version: None };
        assert_eq!(replay.translate(9, &clear), [clear.clone(), delete("a"), add(&["a"])]);
    }

    #[test]
    fn a_key_without_stored_edits_is_forgotten() {
        let mut keys = ended();
        keys.prune(&[&delete("a")], &[]);
        assert!(!keys.is_empty());
        keys.prune(&[&delete("b")], &[]);
        assert!(keys.is_empty());
    }
}
