//! Index of the recorded runtime API changes by the object that they affect, such as a server or a map key.
//! It lets compaction find the changes that a new one supersedes without scanning the whole journal.

use super::{Entry, Position};
use lb_core::admin::{Change, PatternEdit};
use std::collections::BTreeMap;

/// Object that a runtime API change affects. Compaction uses it to find the earlier changes that a new
/// change may supersede.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Server(String, String),
    /// One key of a map or ACL pattern list, as (list name, list version, key).
    Key(String, u32, String),
    /// A whole version of a map or ACL, which `clear` affects, as (list name, list version).
    Whole(String, u32),
    /// The version numbers of the named map or ACL, which `prepare` and `commit` affect.
    Versioning(String),
    Frontend(String),
    Backend(String),
    Variable(String),
    Process,
}

/// For each object that runtime changes affect, the positions of those changes, in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Index(BTreeMap<Subject, Vec<Position>>);

/// Returns the objects that the runtime API change `change` affects. For an edit of a map or ACL, `version`
/// is the version of the list being edited, and there may be several objects, one per key.
fn subjects(change: &Change, version: u32) -> Vec<Subject> {
    if let Some((backend, server)) = change.server() {
        return vec![Subject::Server(backend.to_owned(), server.to_owned())];
    }
    vec![match change {
        Change::Patterns { list, edit } => {
            let key = |key: &String| Subject::Key(list.clone(), version, key.clone());
            match edit {
                PatternEdit::Add { entries, .. } => return entries.iter().map(|(one, _)| key(one)).collect(),
                PatternEdit::Set { key: one, .. }
                | PatternEdit::SetNth { key: one, .. }
                | PatternEdit::Delete { key: one }
                | PatternEdit::DeleteNth { key: one, .. } => key(one),
                PatternEdit::Clear { .. } => Subject::Whole(list.clone(), version),
                PatternEdit::Prepare { .. } | PatternEdit::Commit { .. } => Subject::Versioning(list.clone()),
            }
        }
        Change::FrontendMaxconn { frontend, .. } | Change::Frontend { frontend, .. } => {
            Subject::Frontend(frontend.clone())
        }
        Change::Publish { backend, .. } => Subject::Backend(backend.clone()),
        Change::Variable { name, .. } => Subject::Variable(name.clone()),
        _ => Subject::Process,
    }]
}

impl Index {
    /// Adds `entry`, whose position is `at`, under each object that it affects.
    pub(super) fn insert(&mut self, at: Position, entry: &Entry) {
        for subject in subjects(&entry.change, entry.version) {
            let indexes = self.0.entry(subject).or_default();
            if let Err(index) = indexes.binary_search(&at) {
                indexes.insert(index, at);
            }
        }
    }

    /// Removes all references to `entry`, whose position is `at`.
    pub(super) fn remove(&mut self, at: Position, entry: &Entry) {
        for subject in subjects(&entry.change, entry.version) {
            let Some(indexes) = self.0.get_mut(&subject) else { continue };
            if let Ok(index) = indexes.binary_search(&at) {
                indexes.remove(index);
            }
            if indexes.is_empty() {
                self.0.remove(&subject);
            }
        }
    }

    fn of(&self, subject: &Subject) -> &[Position] {
        self.0.get(subject).map_or(&[], Vec::as_slice)
    }

    /// Returns the positions of the edits that affect `key` in one version of a map or ACL, oldest first.
    pub(super) fn of_key(&self, list: &str, version: u32, key: &str) -> Vec<Position> {
        let whole = self.of(&Subject::Whole(list.to_owned(), version));
        let key = self.of(&Subject::Key(list.to_owned(), version, key.to_owned()));
        in_order(whole.iter().chain(key).copied().collect())
    }

    /// Returns the positions of the edits to versions `first..end` of the map or ACL `list`.
    fn of_versions(&self, list: &str, first: u32, end: u32) -> Vec<Position> {
        let key = |version| Subject::Key(list.to_owned(), version, String::new());
        let whole = |version| Subject::Whole(list.to_owned(), version);
        let found = self.0.range(key(first)..key(end)).chain(self.0.range(whole(first)..whole(end)));
        in_order(found.flat_map(|(_, indexes)| indexes).copied().collect())
    }

    /// Returns the position of the latest edit of the map or ACL `list`.
    pub(super) fn latest_of_list(&self, list: &str) -> Option<Position> {
        let step = self.of(&Subject::Versioning(list.to_owned())).last().copied();
        self.of_versions(list, 0, u32::MAX).pop().max(step)
    }

    /// Returns the positions of the entries that `change` could supersede, oldest first. If `change`
    /// edits a map or ACL, `version` is the version that it edits.
    pub(super) fn related(&self, change: &Change, version: u32) -> Vec<Position> {
        let Change::Patterns { list, edit } = change else {
            return subjects(change, version).first().map_or_else(Vec::new, |one| self.of(one).to_vec());
        };
        let steps = || self.of(&Subject::Versioning(list.clone()));
        match edit {
            PatternEdit::Set { key, .. } | PatternEdit::Delete { key } => self.of_key(list, version, key),
            PatternEdit::Clear { .. } => self.of_versions(list, version, version.saturating_add(1)),
            PatternEdit::Prepare { .. } => steps().to_vec(),
            PatternEdit::Commit { .. } => in_order(
                self.of_versions(list, 0, version).into_iter().chain(steps().iter().copied()).collect(),
            ),
            PatternEdit::Add { .. } | PatternEdit::SetNth { .. } | PatternEdit::DeleteNth { .. } => {
                Vec::new()
            }
        }
    }

    /// Returns the positions of a server's changes, oldest first.
    pub(super) fn of_server(&self, backend: &str, server: &str) -> &[Position] {
        self.of(&Subject::Server(backend.to_owned(), server.to_owned()))
    }
}

fn in_order(mut indexes: Vec<Position>) -> Vec<Position> {
    indexes.sort_unstable();
    indexes.dedup();
    indexes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::RequestId;

    fn patterns(edit: PatternEdit) -> Change {
        Change::Patterns { list: "l".into(), edit }
    }

    fn add(version: Option<u32>, keys: &[&str]) -> Change {
        let entries = keys.iter().map(|key| ((*key).to_owned(), None)).collect();
        patterns(PatternEdit::Add { version, entries })
    }

    #[test]
    fn lookup_returns_only_related_entries() {
        let mut index = Index::default();
        let entry = |change: &Change, version| Entry {
            id: RequestId::default(),
            base: 0,
            change: change.clone(),
            version,
            ends: false,
        };
        for at in 1..=1000_u128 {
            index.insert(at, &entry(&add(None, &[&at.to_string(), "all"]), 0));
        }
        let clear = |version| patterns(PatternEdit::Clear { version });
        index.insert(1001, &entry(&clear(None), 0));
        index.insert(1002, &entry(&patterns(PatternEdit::Prepare { version: 1 }), 1));
        index.insert(1003, &entry(&add(Some(1), &["7", "7"]), 1));
        let delete = |key: &str| patterns(PatternEdit::Delete { key: key.into() });
        assert_eq!(index.related(&delete("7"), 0), [7, 1001]);
        assert_eq!(index.related(&delete("7"), 1), [1003]);
        assert_eq!(index.related(&patterns(PatternEdit::Prepare { version: 2 }), 2), [1002]);
        assert!(index.related(&add(None, &["7"]), 0).is_empty());
        assert_eq!(index.related(&clear(None), 0).len(), 1001);
        assert_eq!(index.related(&clear(Some(1)), 1), [1003]);
        assert_eq!(index.related(&patterns(PatternEdit::Commit { version: 1 }), 1).len(), 1002);
        index.remove(7, &entry(&add(None, &["7", "all"]), 0));
        assert_eq!(index.related(&delete("7"), 0), [1001]);
        assert_eq!(index.related(&delete("all"), 0).len(), 1000);
    }
}
