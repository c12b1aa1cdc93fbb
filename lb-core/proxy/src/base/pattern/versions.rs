//! Stores the entries of an ACL or map, in several versions (`prepare map`), and implements the runtime API
//! commands that edit them. Each edit is also recorded, so that the compiled lookup structures can be updated
//! afterwards.
//!
//! The cost of a change depends only on the entries it touches, not on the size of the list.

use super::ContentHash;
use super::entries::{Base, Entries, parse_id};
use super::overlay::Line;
use lb_overrides::Order;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// An entry of a pattern list.
#[derive(Clone, Debug)]
pub struct Entry {
    /// ID that is unique within the list.
    pub id: u64,
    /// The pattern, as written.
    pub key: Arc<str>,
    /// The value, if the list is a map.
    pub value: Option<Arc<str>>,
}

/// Entries of a pattern list, grouped by version and kept in insertion order.
#[derive(Clone, Debug, Default)]
pub struct Versions {
    current: u32,
    next: u32,
    last_id: u64,
    /// Boxed, because the tree allocates room for eleven values, and a large configuration has thousands of lists.
    entries: BTreeMap<u32, Box<Entries>>,
    pending: PendingChanges,
    /// Changes that observers have not received yet. `None` if the list has never had an observer.
    events: Option<Vec<ListEvent>>,
}

/// A change to the current version of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListEvent {
    Added,
    Deleted,
    Set,
    Cleared,
    Committed,
}

/// Changes to the list's current version that have not been applied yet to the lookup structures compiled
/// from it.
#[derive(Clone, Debug)]
pub(super) enum PendingChanges {
    /// Individual edits, in order.
    Edits(Vec<Edit>),
    /// Any entry may have changed, so the lookup structures compiled from the list must be rebuilt.
    All,
}

/// A change to one entry.
#[derive(Clone, Debug)]
pub(crate) enum Edit {
    /// The entry was added, or its value changed.
    Put(Entry),
    /// The entry was removed.
    Remove(Entry),
}

impl Default for PendingChanges {
    fn default() -> Self {
        Self::Edits(Vec::new())
    }
}

impl PendingChanges {
    fn record(&mut self, edit: Edit) {
        if let Self::Edits(edits) = self {
            edits.push(edit);
        }
    }
}

impl Versions {
    /// Creates a list whose entries are those of `base`, with IDs from 1.
    pub(super) fn from_base(base: Arc<Base>) -> Self {
        let entries = Entries::new(base);
        Self {
            last_id: entries.count() as u64,
            entries: BTreeMap::from([(0, Box::new(entries))]),
            ..Self::default()
        }
    }

    /// Returns the version used for matching.
    pub fn current(&self) -> u32 {
        self.current
    }

    /// Returns the most recently prepared version.
    pub fn next(&self) -> u32 {
        self.next
    }

    /// Returns the number of entries across all versions.
    pub(crate) fn count(&self) -> usize {
        self.entries.values().map(|entries| entries.count()).sum()
    }

    /// Returns the number of entries that the list has ever had.
    pub fn total_added(&self) -> u64 {
        self.last_id
    }

    /// Returns the number of entries that have been removed.
    pub fn total_removed(&self) -> u64 {
        self.last_id.saturating_sub(self.count() as u64)
    }

    /// Iterates over the entries of the current version.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.of(self.current)
    }

    /// Iterates over the entries of the given version.
    pub fn of(&self, version: u32) -> impl Iterator<Item = &Entry> {
        self.starting_at(version, 0)
    }

    /// Iterates over the entries of `version`, starting at the entry ID `first`.
    pub fn starting_at(&self, version: u32, first: u64) -> impl Iterator<Item = &Entry> {
        self.entries.get(&version).into_iter().flat_map(move |entries| entries.starting_at(first))
    }

    /// Iterates over the entries of all versions, each with its version.
    pub(crate) fn all(&self) -> impl Iterator<Item = (u32, &Entry)> {
        self.entries.keys().flat_map(|version| self.of(*version).map(move |entry| (*version, entry)))
    }

    /// Creates a list from its version numbers and the result of [`Self::all`].
    pub(crate) fn from_entries(current: u32, next: u32, entries: &[(u32, String, Option<String>)]) -> Self {
        // `All` keeps `push` from recording an edit for each entry. The result has no pending changes.
        let mut versions = Self { current, next, pending: PendingChanges::All, ..Self::default() };
        for (version, key, value) in entries {
            versions.push(*version, key, value.as_deref());
        }
        Self { pending: PendingChanges::default(), ..versions }
    }

    /// Returns the keys and values of the current version.
    pub(crate) fn lines(&self) -> Vec<Line> {
        self.entries().map(|entry| (Arc::clone(&entry.key), entry.value.clone())).collect()
    }

    /// Replaces the entries of the current version, without recording a change.
    pub(crate) fn with_lines(mut self, lines: &[Line]) -> Self {
        let entries = lines.iter().cloned().map(|(key, value)| {
            self.last_id += 1;
            Entry { id: self.last_id, key, value }
        });
        let base = Base::new(entries.collect());
        self.entries.insert(self.current, Box::new(Entries::new(Arc::new(base))));
        self
    }

    /// Returns the [`ContentHash`] of the current version.
    pub(super) fn content_hash(&self) -> u64 {
        self.current_entries().map_or_else(|| ContentHash::default().finish(), Entries::content_hash)
    }

    /// Returns the edits that turn the current version of `earlier` into that of this list, or `None` if there are more
    /// than `limit`.
    pub(super) fn edits_since(&self, earlier: &Self, limit: usize) -> Option<Vec<Edit>> {
        let empty = Entries::default();
        let entries = self.current_entries().unwrap_or(&empty);
        entries.edits_since(earlier.current_entries().unwrap_or(&empty), limit)
    }

    /// Returns the entry with this ID in the current version.
    pub(super) fn entry(&self, id: u64) -> Option<&Entry> {
        self.current_entries()?.get(id)
    }

    /// Returns whether the current version contains the key.
    pub fn has(&self, key: &str) -> bool {
        self.current_entries().is_some_and(|entries| entries.has(key))
    }

    /// Returns the first entry of the current version that has the key.
    pub fn first_with_key(&self, key: &str) -> Option<&Entry> {
        self.first_in(self.current, key)
    }

    /// Returns the first entry of `version` that has the key.
    pub fn first_in(&self, version: u32, key: &str) -> Option<&Entry> {
        let entries = self.entries.get(&version)?;
        let id = entries.ids(key).next()?;
        entries.get(id)
    }

    /// Returns the values of the entries of the current version that have the key.
    pub fn values_of(&self, key: &str) -> Vec<Option<String>> {
        let Some(entries) = self.current_entries() else { return Vec::new() };
        let found = entries.ids(key).filter_map(|id| entries.get(id));
        found.map(|entry| entry.value.as_deref().map(str::to_owned)).collect()
    }

    fn current_entries(&self) -> Option<&Entries> {
        self.entries.get(&self.current).map(Box::as_ref)
    }

    /// Returns and clears the changes accumulated since the previous call.
    pub(super) fn take_pending(&mut self) -> PendingChanges {
        std::mem::take(&mut self.pending)
    }

    /// Starts collecting a [`ListEvent`] for each change.
    pub(super) fn record_events(&mut self) {
        self.events.get_or_insert_default();
    }

    pub(super) fn take_events(&mut self) -> Vec<ListEvent> {
        self.events.as_mut().map(std::mem::take).unwrap_or_default()
    }

    fn record(&mut self, event: ListEvent) {
        if let Some(events) = &mut self.events {
            events.push(event);
        }
    }

    /// Loads initial entries into the current version. The entries are not recorded as pending changes, so
    /// this must be called before any lookup structure is compiled from the list.
    pub(super) fn fill(&mut self, entries: impl IntoIterator<Item = (String, Option<String>)>) {
        let entries = entries.into_iter().map(|(key, value)| {
            self.last_id += 1;
            Entry { id: self.last_id, key: key.into(), value: value.map(Arc::from) }
        });
        let entries: Vec<Entry> = entries.collect();
        if let Some(earlier) = self.entries.get_mut(&self.current) {
            for entry in entries {
                earlier.put(entry);
            }
        } else {
            self.entries.insert(self.current, Box::new(Entries::new(Arc::new(Base::new(entries)))));
        }
        self.pending = PendingChanges::default();
    }

    fn push(&mut self, version: u32, key: &str, value: Option<&str>) {
        self.last_id += 1;
        let entry = Entry { id: self.last_id, key: key.into(), value: value.map(Arc::from) };
        if version == self.current {
            self.record(ListEvent::Added);
            self.pending.record(Edit::Put(entry.clone()));
        }
        self.entries.entry(version).or_default().put(entry);
    }

    /// Adds an entry to the given version, or to the current one if `None`. `kind` is `map` or `acl`, for the error.
    ///
    /// # Errors
    /// Fails if the version has not been prepared.
    pub fn add(
        &mut self,
        version: Option<u32>,
        key: &str,
        value: Option<&str>,
        kind: &str,
    ) -> Result<(), String> {
        let version = version.unwrap_or(self.current);
        if version > self.next {
            return Err(format!("Version number in the future, please use 'prepare {kind}' before."));
        }
        self.push(version, key, value);
        Ok(())
    }

    /// Sets the value of all entries with this key. If `key` is an entry ID such as `#0x1f`, sets only that
    /// entry.
    ///
    /// # Errors
    /// Fails if no entry matches.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let ids = self.current_entries().map(|entries| entries.select_ids(key)).unwrap_or_default();
        self.set_values(&ids, value)
    }

    fn set_values(&mut self, ids: &[u64], value: &str) -> Result<(), String> {
        let entries = match self.entries.get_mut(&self.current) {
            Some(entries) if !ids.is_empty() => entries,
            _ => return Err("entry not found.".into()),
        };

        let value: Arc<str> = value.into();
        for id in ids {
            if let Some(old) = entries.get(*id) {
                let entry = Entry { id: *id, key: Arc::clone(&old.key), value: Some(Arc::clone(&value)) };
                self.pending.record(Edit::Put(entry.clone()));
                entries.put(entry);
            }
        }
        self.record(ListEvent::Set);
        Ok(())
    }

    /// Removes all entries with this key. If `key` is an entry ID such as `#0x1f`, removes only that entry.
    ///
    /// # Errors
    /// Fails if no entry matches.
    pub fn delete(&mut self, key: &str) -> Result<(), String> {
        let taken = self.entries.get_mut(&self.current).map(|entries| entries.take(key)).unwrap_or_default();
        self.record_removals(taken)
    }

    /// Sets the value of the entries with this key in a prepared version, or removes them with `None`.
    ///
    /// # Errors
    /// Fails if no entry matches, or if `version` is the current one.
    pub fn edit_prepared(&mut self, version: u32, key: &str, value: Option<&str>) -> Result<(), String> {
        let entries = match self.entries.get_mut(&version) {
            Some(entries) if version != self.current && entries.has(key) => entries,
            _ => return Err("entry not found.".into()),
        };

        let removed = entries.take(key);
        if let Some(value) = value {
            for entry in removed {
                entries.put(Entry { value: Some(Arc::from(value)), ..entry });
            }
        }
        Ok(())
    }

    fn record_removals(&mut self, entries: Vec<Entry>) -> Result<(), String> {
        if entries.is_empty() {
            return Err("Key not found.".into());
        }
        self.record(ListEvent::Deleted);
        for entry in entries {
            self.pending.record(Edit::Remove(entry));
        }
        Ok(())
    }

    /// Removes all entries of the given version, or of the current one if `None`.
    pub fn clear(&mut self, version: Option<u32>) {
        let version = version.unwrap_or(self.current);
        self.entries.remove(&version);
        if version == self.current {
            self.record(ListEvent::Cleared);
            self.pending = PendingChanges::All;
        }
    }

    /// Gives the entries their `order` among the lines of `file`. That rebuilds the list, unless they have it.
    pub(crate) fn arrange(&mut self, file: &[Line], order: &Order) {
        let old = self.lines();
        let arranged = lb_overrides::arrange(file, &old, order);
        if !arranged.is_sorted() {
            self.clear(None);
            for (key, value) in arranged.into_iter().filter_map(|index| old.get(index)) {
                self.push(self.current, key, value.as_deref());
            }
        }
    }

    /// Allocates the list's versions up to and including `version`, like `prepare map`, so that entries can
    /// be added to them. Existing versions keep their entries.
    pub fn prepare(&mut self, version: u32) {
        self.next = self.next.max(version);
    }

    /// Returns the distinct key/value pairs of `entries` that this ACL or map does not contain yet. Checks
    /// the given version of the list (see `prepare map`), or the current version if `None`.
    pub fn missing<'a>(
        &self,
        version: Option<u32>,
        entries: &'a [(String, Option<String>)],
    ) -> Vec<&'a (String, Option<String>)> {
        let stored = self.entries.get(&version.unwrap_or(self.current));
        let mut seen = HashSet::new();
        let mut missing = Vec::new();
        for pair in entries {
            let (key, value) = pair;
            let is_first = seen.insert(pair);
            if is_first && !stored.is_some_and(|stored| stored.has_pair(key, value.as_deref())) {
                missing.push(pair);
            }
        }
        missing
    }

    /// Converts an entry ID such as `#0x1f` to `(key, n)`: the entry is the `n`th with that key in the
    /// current version, counting from 0. Unlike an ID, this pair is valid on every cluster node.
    pub fn ordinal(&self, id: &str) -> Option<(String, u32)> {
        let id = parse_id(id)?;
        let entries = self.current_entries()?;
        let key = &entries.get(id)?.key;
        let before = entries.ids(key).position(|known| known == id)?;
        Some((key.to_string(), u32::try_from(before).ok()?))
    }

    fn nth(&self, key: &str, nth: u32) -> Option<u64> {
        self.current_entries()?.ids(key).nth(usize::try_from(nth).ok()?)
    }

    /// Sets the value of the `nth` entry with this key, counting from 0.
    ///
    /// # Errors
    /// Fails if there is no such entry.
    pub(crate) fn set_nth(&mut self, key: &str, nth: u32, value: &str) -> Result<(), String> {
        let id = self.nth(key, nth).ok_or("entry not found.")?;
        self.set_values(&[id], value)
    }

    /// Removes the `nth` entry with this key, counting from 0.
    ///
    /// # Errors
    /// Fails if there is no such entry.
    pub(crate) fn delete_nth(&mut self, key: &str, nth: u32) -> Result<(), String> {
        let id = self.nth(key, nth).ok_or("Key not found.")?;
        let taken = self.entries.get_mut(&self.current).and_then(|entries| entries.remove(id));
        self.record_removals(taken.into_iter().collect())
    }

    /// Sets the current and latest version numbers. The current entries stay, and so do the later prepared versions.
    pub(crate) fn renumber(&mut self, current: u32, next: u32) {
        let kept = self.entries.remove(&self.current);
        self.entries.retain(|version, _| *version > current && *version <= next);
        if let Some(entries) = kept {
            self.entries.insert(current, entries);
        }
        self.current = current;
        self.next = next.max(current);
    }

    /// Makes a version current and discards all earlier versions.
    ///
    /// # Errors
    /// Fails if the version is not newer than the current one or has not been prepared.
    pub fn commit(&mut self, version: u32) -> Result<(), String> {
        if version <= self.current || version > self.next {
            return Err("Version number out of range.".into());
        }
        self.current = version;
        self.record(ListEvent::Committed);
        self.entries = self.entries.split_off(&version);
        self.pending = PendingChanges::All;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn keys(versions: &Versions) -> Vec<String> {
        versions.entries().map(|entry| entry.key.to_string()).collect()
    }

    #[test]
    fn commit_replaces_all_entries() {
        let mut versions = Versions::default();
        versions.fill([("a".into(), None), ("b".into(), None)]);
        assert!(versions.add(Some(1), "x", None, "map").is_err());
        versions.prepare(1);
        versions.prepare(2);
        versions.add(Some(1), "x", None, "map").unwrap();
        versions.add(Some(2), "y", None, "map").unwrap();
        assert_eq!((keys(&versions), versions.count()), (vec!["a".to_owned(), "b".to_owned()], 4));
        versions.commit(2).unwrap();
        assert_eq!((keys(&versions), versions.count()), (vec!["y".to_owned()], 1));
        assert!(versions.commit(2).is_err() && versions.commit(3).is_err());
    }

    #[test]
    fn entries_are_addressed_by_key_and_index() {
        let mut versions = Versions::default();
        versions.fill(["a", "b", "a"].map(|key| (key.to_owned(), Some("1".to_owned()))));
        assert_eq!(versions.ordinal("#0x3"), Some(("a".to_owned(), 1)));
        assert_eq!((versions.ordinal("#0x4"), versions.ordinal("a")), (None, None));
        versions.set_nth("a", 1, "2").unwrap();
        versions.delete_nth("a", 0).unwrap();
        assert!(versions.delete_nth("a", 1).is_err() && versions.set_nth("b", 1, "x").is_err());
        let pair = |value: &str| ("a".to_owned(), Some(value.to_owned()));
        assert_eq!(versions.missing(None, &[pair("2"), pair("1")]), [&pair("1")]);
        versions.renumber(4, 6);
        assert_eq!(
            (keys(&versions), versions.current(), versions.next()),
            (vec!["b".into(), "a".into()], 4, 6)
        );
    }

    #[test]
    fn changes_leave_a_copy_untouched() {
        let mut loaded = Versions::default();
        loaded.fill(["a", "b", "a", "c"].map(|key| (key.to_owned(), Some("1".to_owned()))));
        let mut edited = loaded.clone();
        edited.set("b", "2").unwrap();
        edited.add(None, "a", Some("3"), "map").unwrap();
        edited.delete_nth("a", 0).unwrap();
        edited.set("c", "4").unwrap();
        edited.delete("c").unwrap();

        let ids = |first| edited.starting_at(0, first).map(|entry| entry.id).collect::<Vec<_>>();
        assert_eq!(ids(0), [2, 3, 5]);
        assert_eq!(ids(4), [5]);
        assert_eq!(edited.count(), 3);
        assert_eq!(edited.ordinal("#0x5"), Some(("a".to_owned(), 1)));
        assert!(!edited.has("c"));
        assert_eq!(edited.edits_since(&loaded, 4).unwrap().len(), 4);
        assert!(edited.edits_since(&loaded, 3).is_none());
        assert_ne!(edited.content_hash(), loaded.content_hash());
        assert_eq!(keys(&loaded), ["a", "b", "a", "c"]);
    }

    #[test]
    fn entries_are_addressed_by_key_or_id() {
        let mut versions = Versions::default();
        versions.fill([("a".into(), Some("1".into())), ("a".into(), Some("2".into())), ("b".into(), None)]);
        versions.set("#0x2", "3").unwrap();
        let values: Vec<_> = versions.entries().map(|entry| entry.value.clone()).collect();
        assert_eq!(values, [Some("1".into()), Some("3".into()), None]);
        assert!(versions.set("c", "3").is_err());
        versions.delete("a").unwrap();
        assert!(versions.delete("a").is_err());
        assert_eq!(keys(&versions), ["b"]);
        versions.clear(None);
        assert_eq!(versions.count(), 0);
    }
}
