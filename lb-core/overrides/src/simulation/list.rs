//! A running ACL or map, like `Reference`, `Versions` and `Overlay` in lb-proxy.

use super::files::{Lines, PATTERNS, Values, distinct, set_entries, values_of};
use crate::{Assignment, Key, Value};
use lb_wire::change::{Change, PatternEdit};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default)]
pub struct List {
    pub loaded: Lines,
    /// The keys that the file on the disk was found to have with their running values, after it was loaded.
    pub reread: BTreeMap<String, Values>,
    pub lines: Lines,
    pub prepared: BTreeMap<u32, Lines>,
    pub current: u32,
    pub next: u32,
    is_edited: bool,
    pub is_inherited: bool,
}

/// A key in which a new file differs from the previous one.
pub struct KeyChange {
    pub key: &'static str,
    pub previous: Values,
    pub running: Option<Values>,
}

impl List {
    pub fn new(lines: &Lines) -> Self {
        Self { loaded: lines.clone(), lines: lines.clone(), ..Self::default() }
    }

    pub fn file_values(&self, key: &str) -> Values {
        self.reread.get(key).cloned().unwrap_or_else(|| values_of(&self.loaded, key))
    }

    /// Takes over the runtime edits of `old`. Returns the changed keys if that needs a merge with another file.
    pub fn inherit(&mut self, old: &Self) -> Option<Vec<KeyChange>> {
        if !old.is_edited {
            return None;
        }
        if old.loaded == self.loaded && old.reread.is_empty() {
            *self = Self { is_inherited: true, ..old.clone() };
            return None;
        }

        let (lines, changes) = old.rebase(&self.loaded);
        if lines != self.loaded || old.next > 0 {
            let loaded = self.loaded.clone();
            *self = Self { loaded, reread: BTreeMap::new(), lines, is_inherited: true, ..old.clone() };
        }
        Some(changes)
    }

    fn rebase(&self, file: &Lines) -> (Lines, Vec<KeyChange>) {
        let values = |lines: &Lines, key: &str| distinct(&values_of(lines, key));
        let mut from_file = Vec::new();
        let mut changes = Vec::new();
        for key in PATTERNS {
            if values(file, key) == values(&self.loaded, key) && !self.reread.contains_key(key) {
                continue;
            }
            let previous = distinct(&self.file_values(key));
            let running = Some(values(&self.lines, key)).filter(|running| *running != previous);
            let is_changed = values(file, key) != previous;
            if is_changed || running.is_none() {
                from_file.push(key);
            }
            if is_changed {
                changes.push(KeyChange { key, previous, running });
            }
        }

        let is_as_in_file =
            |key: &&str| from_file.contains(key) || values(file, key) == values(&self.lines, key);
        if !changes.is_empty() && PATTERNS.iter().all(is_as_in_file) && self.current > 0 {
            return (file.clone(), changes);
        }
        (self.arrange(file, &from_file), changes)
    }

    /// Keeps the entries in their positions in `file`, before those that commands have appended.
    fn arrange(&self, file: &Lines, from_file: &[&str]) -> Lines {
        let mut loaded = self.loaded.iter();
        let count = self.lines.iter().take_while(|(key, _)| loaded.any(|(known, _)| known == key)).count();
        let mut in_place = self.lines[..count].to_vec();

        let mut lines = Lines::new();
        for line in file {
            if from_file.contains(&&*line.0) {
                lines.push(line.clone());
            } else if let Some(index) = in_place.iter().position(|(key, _)| *key == line.0) {
                lines.push(in_place.remove(index));
            }
        }
        let rest = in_place.iter().chain(&self.lines[count..]);
        lines.extend(rest.filter(|(key, _)| !from_file.contains(&&**key)).cloned());
        lines
    }

    /// Carries out a command as HAProxy would.
    pub fn apply(&mut self, edit: &PatternEdit) {
        self.is_edited = true;
        match edit {
            PatternEdit::Add { version: None, entries } => self.lines.extend_from_slice(entries),
            PatternEdit::Add { version: Some(version), entries } => {
                self.next = self.next.max(*version);
                let is_current = *version == self.current;
                let lines =
                    if is_current { &mut self.lines } else { self.prepared.entry(*version).or_default() };
                for entry in entries {
                    if !lines.contains(entry) {
                        lines.push(entry.clone());
                    }
                }
            }
            PatternEdit::Set { key, value } => {
                for line in self.lines.iter_mut().filter(|line| line.0 == *key) {
                    line.1 = Some(value.clone());
                }
            }
            PatternEdit::Delete { key } => self.lines.retain(|line| line.0 != *key),
            PatternEdit::Clear { .. } => self.lines.clear(),
            PatternEdit::Prepare { version } => self.next = *version,
            PatternEdit::Commit { version } => {
                self.lines = self.prepared.remove(version).unwrap_or_default();
                self.prepared.retain(|other, _| other > version);
                self.current = *version;
            }
            PatternEdit::SetNth { .. } | PatternEdit::DeleteNth { .. } => unreachable!("no history has IDs"),
        }
    }

    pub fn assign(&mut self, assignment: &Assignment) {
        self.assign_value(assignment);
        if let Some(order) = &assignment.order {
            let arranged = crate::arrange(&self.loaded, &self.lines, order);
            self.is_edited |= !arranged.is_sorted();
            self.lines = arranged.into_iter().map(|index| self.lines[index].clone()).collect();
        }
    }

    fn assign_value(&mut self, assignment: &Assignment) {
        let Some(value) = &assignment.value else {
            self.is_edited = true;
            self.lines = self.loaded.clone();
            return;
        };
        if let Key::Entry { key, .. } = &assignment.key
            && !assignment.is_moved
            && values_of(&self.lines, key) == value.entries()
        {
            return;
        }

        self.is_edited = true;
        let has = |key: &str| self.lines.iter().any(|line| line.0 == key);
        match (&assignment.key, value) {
            (Key::Entry { key, .. }, Value::Entry(Some(value))) if has(key) => {
                self.apply(&PatternEdit::Set { key: key.clone(), value: value.clone() });
            }
            (Key::Entry { key, .. }, Value::Entry(None)) if has(key) => {}
            (Key::Entry { key, .. }, _) => {
                if assignment.is_moved {
                    self.lines.retain(|line| line.0 != *key);
                }
                set_entries(&mut self.lines, key, value.entries());
            }
            (_, &Value::Versions { current, next }) => {
                self.prepared.retain(|version, _| *version > current && *version <= next);
                self.current = current;
                self.next = next.max(current);
            }
            (Key::Part { version, .. }, Value::Absent) => _ = self.prepared.remove(version),
            _ => {
                if let Some((_, edit)) = value.change().and_then(Change::as_patterns) {
                    self.apply(edit);
                }
            }
        }
    }
}
