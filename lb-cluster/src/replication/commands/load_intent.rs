//! The record that a node stores about a pattern file before a push or a rollback overwrites it. If the node crashes
//! meanwhile, its next start uses the record to find the runtime edits that the new version overrides. No I/O.
//!
//! Runtime edits, such as `set map`, are stored in the Raft log and replayed at each start. A new version of the file
//! overrides the edits of the keys that it changes. Finding those keys needs the old file, which is gone after the
//! crash, so the record has the old values of all edited keys.

use lb_proxy::base::pattern::Reference;
use lb_push::{ChangedKeys, VersionLoad, keys_of};
use lb_wire::change::PatternEdit;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A key, with its value if the file is a map.
type Line = (Arc<str>, Option<Arc<str>>);

/// The values of each key, in order. An absent key has none.
type ValuesByKey = BTreeMap<String, Vec<Option<String>>>;

/// The state of one pattern file just before a new version replaces it. Stored as JSON, so rename no field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct LoadIntent {
    /// The log index after which edits are more recent than the version.
    pub(super) index: u64,
    pub(super) is_rollback: bool,
    /// Whether a stored edit, such as `clear`, affects every key.
    affects_all: bool,
    /// The old file's values of the keys that stored edits affect.
    loaded: ValuesByKey,
    /// In a rollback, the edited values. They stay even if the file changes their keys.
    kept: ValuesByKey,
    /// The keys whose edits a rollback applies again or removes.
    undone: ChangedKeys,
}

impl LoadIntent {
    /// `edits` are the stored edits of `list`. The proxy has those up to the index `applied`.
    pub(super) fn new(load: &VersionLoad, list: &Reference, edits: &[&PatternEdit], applied: u64) -> Self {
        let keys = edits.iter().copied().flat_map(keys_of);
        let mut intent = Self {
            index: load.log_index.unwrap_or(applied),
            is_rollback: load.is_rollback,
            affects_all: edits.iter().any(|edit| keys_of(edit).is_empty()),
            loaded: keys.map(|key| (key.clone(), Vec::new())).collect(),
            kept: if load.is_rollback { list.runtime_edits() } else { ValuesByKey::new() },
            undone: load.undone_keys(&list.name()),
        };
        if !edits.is_empty() {
            intent.loaded = intent.affected_values(list.loaded());
        }
        intent
    }

    fn affected_values(&self, file: &[Line]) -> ValuesByKey {
        let mut values: ValuesByKey = self.loaded.keys().map(|key| (key.clone(), Vec::new())).collect();
        for (key, value) in file {
            if self.affects_all || values.contains_key(&**key) {
                values.entry(key.to_string()).or_default().push(value.as_deref().map(str::to_owned));
            }
        }
        values
    }

    /// Returns the keys whose edits the version overrides, given the `file` that it has written.
    pub(super) fn changed_keys(&self, file: &[Line]) -> ChangedKeys {
        let mut changed = ChangedKeys::new();
        for (key, values) in self.affected_values(file) {
            if self.loaded.get(&key) != Some(&values) {
                let kept = self.kept.get(&key).cloned();
                changed.insert(key, kept);
            }
        }
        changed.extend(self.undone.clone());
        changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_edits_of_changed_keys_end() {
        let file: [Line; 2] = [("added".into(), None), ("unedited".into(), None)];
        let loaded = ValuesByKey::from([
            ("added".to_owned(), vec![]),
            ("banned".to_owned(), vec![]),
            ("removed".to_owned(), vec![None]),
        ]);
        let mut intent = LoadIntent { loaded, ..LoadIntent::default() };
        let ended = ChangedKeys::from([("added".to_owned(), None), ("removed".to_owned(), None)]);
        assert_eq!(intent.changed_keys(&file), ended);

        intent.affects_all = true;
        assert!(intent.changed_keys(&file).contains_key("unedited"));
    }
}
