//! Compares and edits ACL lists and maps by key.
//!
//! A file is decoded as the loader does it, so another encoding or other line ends change no key. A file that has to be
//! rewritten gets LF line ends, and no byte order mark. A comment counts as a key of its own.

use super::Blob;
use haproxy_cfg_parser::raw;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

/// Stored as JSON, so rename no variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListKind {
    Acl,
    Map,
}

/// The files that a configuration reads as ACL lists or maps.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Lists(BTreeMap<String, ListKind>);

impl Lists {
    pub fn kind(&self, name: &str) -> Option<ListKind> {
        self.0.get(name).copied()
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    pub(crate) fn add_missing(&mut self, other: Self) {
        for (name, kind) in other.0 {
            self.0.entry(name).or_insert(kind);
        }
    }

    pub(crate) fn select<'a>(&self, names: impl IntoIterator<Item = &'a String>) -> Self {
        names.into_iter().filter_map(|name| Some((name.clone(), self.kind(name)?))).collect()
    }
}

impl FromIterator<(String, ListKind)> for Lists {
    fn from_iter<I: IntoIterator<Item = (String, ListKind)>>(lists: I) -> Self {
        Self(lists.into_iter().collect())
    }
}

/// Some keys of a list. Its order counts as one more key, because the first match wins in some maps.
#[derive(Clone, Debug, Default)]
pub(crate) struct Keys {
    pub(crate) names: BTreeSet<Vec<u8>>,
    pub(crate) has_order: bool,
}

impl Keys {
    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty() && !self.has_order
    }

    pub(super) fn extend(&mut self, other: Self) {
        self.names.extend(other.names);
        self.has_order |= other.has_order;
    }

    pub(super) fn intersection(&self, other: &Self) -> Self {
        Self { names: &self.names & &other.names, has_order: self.has_order && other.has_order }
    }

    fn without(&self, other: &Self) -> Self {
        Self { names: &self.names - &other.names, has_order: self.has_order && !other.has_order }
    }
}

/// The distinct values of each key, in order. An ACL's pattern has one empty value.
pub(crate) type Entries<'a> = HashMap<&'a [u8], Vec<&'a [u8]>>;

pub(crate) struct List {
    file: Blob,
    /// The decoded content.
    text: Vec<u8>,
    kind: ListKind,
}

struct Line<'a> {
    /// The whole line, without its end.
    text: &'a [u8],
    /// Empty for a blank line.
    key: &'a [u8],
    value: &'a [u8],
}

impl List {
    /// Returns `None` if `file` is no text. Merging could hide the flaw for which the loader must refuse such a file.
    pub(crate) fn parse(file: &Blob, kind: ListKind) -> Option<Self> {
        Some(Self { text: raw::list::decode_bytes(file).ok()?, file: file.clone(), kind })
    }

    /// Like [`Self::parse`], and takes a missing file for an empty one.
    pub(crate) fn parse_or_empty(file: Option<&Blob>, kind: ListKind) -> Option<Self> {
        Self::parse(&file.cloned().unwrap_or_else(|| Vec::new().into()), kind)
    }

    fn lines(&self) -> impl Iterator<Item = Line<'_>> {
        self.text.split_inclusive(|byte| *byte == b'\n').map(|line| {
            let trimmed = line.trim_ascii();
            let has_value = self.kind == ListKind::Map && !trimmed.starts_with(b"#");
            let key_length = trimmed.iter().position(|byte| has_value && byte.is_ascii_whitespace());
            let (key, value) = trimmed.split_at(key_length.unwrap_or(trimmed.len()));
            Line { text: line.trim_ascii_end(), key, value: value.trim_ascii() }
        })
    }

    pub(crate) fn entries(&self) -> Entries<'_> {
        let mut entries = Entries::new();
        for line in self.lines().filter(|line| !line.key.is_empty()) {
            let values = entries.entry(line.key).or_default();
            if values.last() != Some(&line.value) {
                values.push(line.value);
            }
        }
        entries
    }

    /// Returns the keys that `other` has too, in the order of their first lines.
    fn common_keys(&self, other: &Entries<'_>) -> Vec<&[u8]> {
        let mut seen = HashSet::new();
        let keys = self.lines().map(|line| line.key).filter(|key| !key.starts_with(b"#"));
        keys.filter(|key| other.contains_key(key) && seen.insert(*key)).collect()
    }

    pub(crate) fn changed_keys(&self, other: &Self) -> Keys {
        if self.file == other.file {
            return Keys::default();
        }
        let own = self.entries();
        let others = other.entries();
        let changed = own.keys().chain(others.keys()).filter(|key| own.get(*key) != others.get(*key));
        Keys {
            names: changed.map(|key| key.to_vec()).collect(),
            has_order: self.common_keys(&others) != other.common_keys(&own),
        }
    }

    /// Returns the changed keys, and those whose line `edited` has once more, as after a second ban of one address.
    pub(crate) fn written_keys(&self, edited: &Self) -> Keys {
        let mut remaining: HashMap<&[u8], usize> = HashMap::new();
        for line in self.lines() {
            *remaining.entry(line.key).or_default() += 1;
        }
        let mut keys = self.changed_keys(edited);
        for line in edited.lines().filter(|line| !line.key.is_empty()) {
            let count = remaining.entry(line.key).or_default();
            if *count == 0 {
                keys.names.insert(line.key.to_vec());
            } else {
                *count -= 1;
            }
        }
        keys
    }

    /// Returns this list, with the lines that `source` has for `keys`. A new key goes before the next one that both lists
    /// have, or else last.
    pub(crate) fn with_keys_of(&self, source: &Self, keys: &Keys) -> Blob {
        let differing = self.changed_keys(source);
        let copied = differing.intersection(keys);
        let kept = differing.without(keys);
        if copied.is_empty() {
            self.file.clone()
        } else if kept.is_empty() {
            source.file.clone()
        } else if keys.has_order {
            source.rewrite(self, &kept.names)
        } else {
            self.rewrite(source, &copied.names)
        }
    }

    fn rewrite(&self, source: &Self, keys: &BTreeSet<Vec<u8>>) -> Blob {
        let own = self.entries();
        let mut replacements: HashMap<&[u8], Vec<&[u8]>> = HashMap::new();
        let mut insertions: HashMap<&[u8], Vec<&[u8]>> = HashMap::new();
        let mut unplaced = Vec::new();
        for line in source.lines() {
            let is_copied = keys.contains(line.key);
            if !own.contains_key(line.key) {
                unplaced.extend(is_copied.then_some(line.text));
                continue;
            }
            if is_copied {
                replacements.entry(line.key).or_default().push(line.text);
            }
            if !unplaced.is_empty() {
                insertions.entry(line.key).or_default().append(&mut unplaced);
            }
        }

        let mut lines = Vec::new();
        for line in self.lines() {
            lines.extend(insertions.remove(line.key).unwrap_or_default());
            if keys.contains(line.key) {
                lines.extend(replacements.remove(line.key).unwrap_or_default());
            } else {
                lines.push(line.text);
            }
        }
        lines.extend(unplaced);
        lines.into_iter().flat_map(|line| [line, b"\n"]).collect::<Vec<_>>().concat().into()
    }
}

/// The numbers of keys that a change has added to a list, removed from it, and given other values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EntryCounts {
    pub(crate) added: usize,
    pub(crate) removed: usize,
    pub(crate) changed: usize,
}

impl EntryCounts {
    pub(crate) fn between(old: &List, new: &List) -> Self {
        let old_entries = old.entries();
        let new_entries = new.entries();
        let mut counts = Self::default();
        for key in old.changed_keys(new).names.iter().filter(|key| !key.starts_with(b"#")) {
            match (old_entries.contains_key(&key[..]), new_entries.contains_key(&key[..])) {
                (false, _) => counts.added += 1,
                (_, false) => counts.removed += 1,
                _ => counts.changed += 1,
            }
        }
        counts
    }
}
