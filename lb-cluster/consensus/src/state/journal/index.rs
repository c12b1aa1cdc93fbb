//! Index of the recorded runtime API changes by the object that they affect, such as a server or a map key.
//! It lets compaction find the changes that a new one supersedes without scanning the whole journal.

use super::{Entry, Position};
use lb_wire::change::{Change, PatternEdit, Target};
use std::collections::BTreeMap;

/// Object that a runtime API change affects. Compaction uses it to find the earlier changes that a new
/// change may supersede.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Server(String, String),
    /// One key of a map or ACL pattern list, as (list name, list version, key).
    Key(String, u32, String),
    /// A whole version of a map or ACL, which `clear` affects, as (list name, list version).
    ListVersion(String, u32),
    /// The version numbers of the named map or ACL, which `prepare` and `commit` affect.
    Versioning(String),
    Frontend(String),
    Backend(String),
    Variable(String),
    Process,
    /// The timer that undoes a temporary change.
    Timer(Target),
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
    let subject = match change {
        Change::Patterns { list, edit } => return edit_subjects(list, edit, version),
        Change::FrontendMaxconn { frontend, .. } | Change::Frontend { frontend, .. } => {
            Subject::Frontend(frontend.clone())
        }
        Change::Publish { backend, .. }
        | Change::AddBackend { backend, .. }
        | Change::DeleteBackend { backend } => Subject::Backend(backend.clone()),
        Change::Variable { name, .. } => Subject::Variable(name.clone()),
        Change::Timer(timer) | Change::Expiry(timer) => Subject::Timer(timer.target.clone()),
        _ => Subject::Process,
    };
    vec![subject]
}

fn edit_subjects(list: &str, edit: &PatternEdit, version: u32) -> Vec<Subject> {
    let key_subject = |key: &String| Subject::Key(list.to_owned(), version, key.clone());
    match edit {
        PatternEdit::Add { entries, .. } => entries.iter().map(|(key, _)| key_subject(key)).collect(),
        PatternEdit::Set { key, .. }
        | PatternEdit::SetNth { key, .. }
        | PatternEdit::Delete { key }
        | PatternEdit::DeleteNth { key, .. } => vec![key_subject(key)],
        PatternEdit::Clear { .. } => vec![Subject::ListVersion(list.to_owned(), version)],
        PatternEdit::Prepare { .. } | PatternEdit::Commit { .. } => {
            vec![Subject::Versioning(list.to_owned())]
        }
    }
}

impl Index {
    /// Adds the position of `entry` under each object that it affects.
    pub(super) fn insert(&mut self, position: Position, entry: &Entry) {
        for subject in subjects(&entry.change, entry.version) {
            let positions = self.0.entry(subject).or_default();
            if let Err(index) = positions.binary_search(&position) {
                positions.insert(index, position);
            }
        }
    }

    /// Removes all references to the entry at `position`.
    pub(super) fn remove(&mut self, position: Position, entry: &Entry) {
        for subject in subjects(&entry.change, entry.version) {
            let Some(positions) = self.0.get_mut(&subject) else { continue };
            if let Ok(index) = positions.binary_search(&position) {
                positions.remove(index);
            }
            if positions.is_empty() {
                self.0.remove(&subject);
            }
        }
    }

    fn get(&self, subject: &Subject) -> &[Position] {
        self.0.get(subject).map_or(&[], Vec::as_slice)
    }

    /// Returns the positions of the edits that affect `key` in one version of a map or ACL, oldest first.
    pub(super) fn for_key(&self, list: &str, version: u32, key: &str) -> Vec<Position> {
        let clears = self.get(&Subject::ListVersion(list.to_owned(), version));
        let key_edits = self.get(&Subject::Key(list.to_owned(), version, key.to_owned()));
        sorted_unique([clears, key_edits].concat())
    }

    /// Returns the positions of the edits to versions `first..end` of the map or ACL `list`.
    fn for_versions(&self, list: &str, first: u32, end: u32) -> Vec<Position> {
        let first_key = |version| Subject::Key(list.to_owned(), version, String::new());
        let list_version = |version| Subject::ListVersion(list.to_owned(), version);
        let key_edits = self.0.range(first_key(first)..first_key(end));
        let clears = self.0.range(list_version(first)..list_version(end));
        sorted_unique(key_edits.chain(clears).flat_map(|(_, positions)| positions).copied().collect())
    }

    /// Returns the position of the latest edit of the map or ACL `list`.
    pub(super) fn latest_of_list(&self, list: &str) -> Option<Position> {
        let last_versioning = self.get(&Subject::Versioning(list.to_owned())).last().copied();
        self.for_versions(list, 0, u32::MAX).pop().max(last_versioning)
    }

    /// Returns the positions of the entries that `change` could supersede, oldest first. If `change`
    /// edits a map or ACL, `version` is the version that it edits.
    pub(super) fn related(&self, change: &Change, version: u32) -> Vec<Position> {
        let mut positions = self.for_same_object(change, version);
        for targets in change.timer_scope() {
            let (first, last) = targets.into_inner();
            let timers = self.0.range(Subject::Timer(first)..=Subject::Timer(last));
            positions.extend(timers.flat_map(|(_, positions)| positions));
        }
        sorted_unique(positions)
    }

    fn for_same_object(&self, change: &Change, version: u32) -> Vec<Position> {
        let Change::Patterns { list, edit } = change else {
            return match subjects(change, version).first() {
                Some(subject) => self.get(subject).to_vec(),
                None => Vec::new(),
            };
        };

        let versioning = || self.get(&Subject::Versioning(list.clone()));
        match edit {
            PatternEdit::Set { key, .. } | PatternEdit::Delete { key } => self.for_key(list, version, key),
            PatternEdit::Clear { .. } => self.for_versions(list, version, version.saturating_add(1)),
            PatternEdit::Prepare { .. } => versioning().to_vec(),
            PatternEdit::Commit { .. } => {
                let mut positions = self.for_versions(list, 0, version);
                positions.extend_from_slice(versioning());
                sorted_unique(positions)
            }
            PatternEdit::Add { .. } | PatternEdit::SetNth { .. } | PatternEdit::DeleteNth { .. } => {
                Vec::new()
            }
        }
    }

    /// Returns the positions of a server's changes, oldest first.
    pub(super) fn for_server(&self, backend: &str, server: &str) -> &[Position] {
        self.get(&Subject::Server(backend.to_owned(), server.to_owned()))
    }
}

fn sorted_unique(mut positions: Vec<Position>) -> Vec<Position> {
    positions.sort_unstable();
    positions.dedup();
    positions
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
            clears_health: false,
        };
        let at = Position::first_in;
        for number in 1..=1000 {
            index.insert(at(number), &entry(&add(None, &[&number.to_string(), "all"]), 0));
        }
        let clear = |version| patterns(PatternEdit::Clear { version });
        index.insert(at(1001), &entry(&clear(None), 0));
        index.insert(at(1002), &entry(&patterns(PatternEdit::Prepare { version: 1 }), 1));
        index.insert(at(1003), &entry(&add(Some(1), &["7", "7"]), 1));

        let delete = |key: &str| patterns(PatternEdit::Delete { key: key.into() });
        assert_eq!(index.related(&delete("7"), 0), [at(7), at(1001)]);
        assert_eq!(index.related(&delete("7"), 1), [at(1003)]);
        assert_eq!(index.related(&patterns(PatternEdit::Prepare { version: 2 }), 2), [at(1002)]);
        assert!(index.related(&add(None, &["7"]), 0).is_empty());
        assert_eq!(index.related(&clear(None), 0).len(), 1001);
        assert_eq!(index.related(&clear(Some(1)), 1), [at(1003)]);
        assert_eq!(index.related(&patterns(PatternEdit::Commit { version: 1 }), 1).len(), 1002);

        index.remove(at(7), &entry(&add(None, &["7", "all"]), 0));
        assert_eq!(index.related(&delete("7"), 0), [at(1001)]);
        assert_eq!(index.related(&delete("all"), 0).len(), 1000);
    }
}
