//! Compares a running list with its file on the disk, without loading that file.

use super::versions::Edit;
use super::{ContentHash, Reference, Versions};
use haproxy_cfg_parser::model::Config;
use haproxy_cfg_parser::raw::{self, list};
use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;

/// The way in which a load splits the lines of a list's file.
#[derive(Clone, Copy, Debug)]
pub enum LineFormat {
    /// A key and a value.
    Map,
    /// One pattern. `trims_end` is [`Reference::trims_line_ends`].
    Patterns { trims_end: bool },
}

impl LineFormat {
    /// Returns the content hash that a load of the decoded `text` would have, and the values of each of the distinct `keys`.
    pub fn scan<'a>(self, text: &'a str, keys: &[String]) -> (u64, Vec<Vec<Option<&'a str>>>) {
        let positions: HashMap<&str, usize> = keys.iter().map(String::as_str).zip(0..).collect();
        let mut values = vec![Vec::new(); keys.len()];
        let mut hasher = ContentHash::default();
        for (_, line) in list::entries(text) {
            let (key, value) = self.split(line);
            hasher.add(key, value);
            if let Some(position) = positions.get(key) {
                values[*position].push(value);
            }
        }
        (hasher.finish(), values)
    }

    fn split(self, line: &str) -> (&str, Option<&str>) {
        match self {
            Self::Map => {
                let (key, value) = list::key_and_value(line);
                (key, Some(value))
            }
            Self::Patterns { trims_end: true } => (line.trim_end_matches([' ', '\t']), None),
            Self::Patterns { trims_end: false } => (line, None),
        }
    }
}

impl Reference {
    /// Returns whether the file was split into keys and values, or `None` if no file was loaded. Unlike [`Self::is_map`],
    /// this depends only on the list's first use.
    pub fn is_loaded_as_map(&self) -> Option<bool> {
        self.source.as_ref().map(|source| source.is_map)
    }

    /// Returns the path of an `opt@` file, which need not exist.
    pub fn optional_path(&self, config: &Config) -> Option<PathBuf> {
        let name = self.file.as_deref()?.strip_prefix("opt@")?;
        Some(config.global.default_directory(&self.place).join(raw::path(name)))
    }

    /// Returns the keys whose running values differ from those that the file is known to have, in sorted order.
    pub fn keys_differing_from_file(&self) -> Vec<String> {
        if !self.is_edited() {
            return Vec::new();
        }
        let configured = self.configured();
        // A copy shares the loaded entries, and keeps the list unlocked during the comparison.
        let live = self.versions().clone();

        let mut keys: BTreeSet<String> = self.reread().keys.keys().cloned().collect();
        // Only a list that still shares its entries with `configured` can have fewer edits than entries.
        match live.edits_since(configured, live.count()) {
            Some(edits) => {
                keys.extend(
                    edits.iter().map(|(Edit::Put(entry) | Edit::Remove(entry))| entry.key.to_string()),
                );
            }
            None => keys.extend(unmatched_keys(configured, &live)),
        }
        keys.into_iter().filter(|key| live.values_of(key) != self.file_values(key)).collect()
    }
}

/// Returns at least the keys whose values differ. Commands keep the order of the entries, so one pass matches the others.
fn unmatched_keys(configured: &Versions, live: &Versions) -> Vec<String> {
    let mut keys = Vec::new();
    let mut remaining = live.entries().peekable();
    for entry in configured.entries() {
        let running = remaining.next_if(|running| running.key == entry.key);
        if running.is_none_or(|running| running.value != entry.value) {
            keys.push(entry.key.to_string());
        }
    }
    keys.extend(remaining.map(|entry| entry.key.to_string()));
    keys
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::base::pattern::{ListFile, References};
    use haproxy_cfg_parser::model::Place;
    use std::sync::Arc;

    const MAP: &str = "# comment\n a 1\nb\t2 \n\na 3\nc\nd 4\ne 5\n";

    fn load(file: ListFile) -> Arc<Reference> {
        let references = References::default();
        let (list, _) = references.load_file("list", &Place::default(), || Ok(file)).unwrap();
        references.finish();
        list
    }

    #[test]
    fn a_scan_agrees_with_a_load() {
        let keys = ["a", "c", "x"].map(str::to_owned);
        let (hash, values) = LineFormat::Map.scan(MAP, &keys);
        assert_eq!(hash, load(ListFile::map(MAP.to_owned())).origin().2);
        assert_eq!(values, [vec![Some("1"), Some("3")], vec![Some("")], vec![]]);

        let (hash, values) = LineFormat::Patterns { trims_end: true }.scan("# x\n a \nc\n", &keys);
        assert_eq!(hash, load(ListFile::patterns(&keys[..2])).origin().2);
        assert_eq!(values, [vec![None], vec![None], vec![]]);
    }

    #[test]
    fn only_edited_keys_differ_from_the_file() {
        let list = load(ListFile::map(MAP.to_owned()));
        list.change(|versions| versions.delete("b")).unwrap();
        list.change(|versions| versions.add(None, "x", Some("9"), "map")).unwrap();
        assert_eq!(list.keys_differing_from_file(), ["b", "x"]);

        // A reload with a changed file rebuilds the entries.
        let live = list.versions().clone();
        list.inherit(live.clone().with_lines(&live.lines()));
        assert_eq!(list.keys_differing_from_file(), ["b", "x"]);

        list.set_file_values(1, "x".to_owned(), vec![Some("9".to_owned())]);
        assert_eq!(list.keys_differing_from_file(), ["b"]);
        list.change(|versions| versions.delete("x")).unwrap();
        assert_eq!(list.keys_differing_from_file(), ["b", "x"]);
    }
}
