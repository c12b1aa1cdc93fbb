//! Keeps the runtime edits of a map or ACL file when the file changes.
//!
//! The *loaded* entries are those that were read from the file, and the *live* entries are the result of commands such
//! as `add map`. Their difference is the set of edits. *Rebasing* applies it to a new file, as a three-way merge by key.
//!
//! For example, a file with `a 1` and `b 1` was loaded, and a command has set `a` to 2. If the new file has `a 1` and
//! `b 3`, the result is `a 2` and `b 3`.

use super::Versions;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// A key, with its value if the list is a map.
pub(crate) type Line = (Arc<str>, Option<Arc<str>>);

/// The values of one key, in order. There are none if the key is absent.
pub(crate) type Values = Vec<Option<String>>;

/// A key in which a new file differs from the previous one.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct KeyChange {
    pub(crate) key: String,
    /// The values in the previous file.
    pub(crate) previous: Values,
    /// The live values, if they differ from those.
    pub(crate) running: Option<Values>,
}

/// The entries that were read again from a list's file after a command, without a reload.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Reread {
    /// The hash of the file's content at that time.
    pub(crate) content: Option<u64>,
    /// The keys that had the same values in the file and in the running list.
    pub(crate) keys: BTreeMap<String, Values>,
}

/// A list that was edited at run time.
#[derive(Debug)]
pub(crate) struct Overlay {
    pub(crate) loaded: Arc<[Line]>,
    /// [`Reread::keys`].
    pub(crate) reread: BTreeMap<String, Values>,
    pub(crate) live: Versions,
}

/// The distinct values of each key.
struct Index<'a>(HashMap<&'a str, SmallVec<[Option<&'a str>; 1]>>);

impl<'a> Index<'a> {
    fn new(lines: &'a [Line]) -> Self {
        let mut index = Self(HashMap::new());
        let mut seen = HashSet::new();
        for line in lines {
            let (key, value) = line;
            if seen.insert(line) {
                index.0.entry(&**key).or_default().push(value.as_deref());
            }
        }
        index
    }

    fn values(&self, key: &str) -> Values {
        let Some(values) = self.0.get(key) else { return Vec::new() };
        values.iter().map(|value| value.map(str::to_owned)).collect()
    }

    fn keys_differing_from(&self, other: &Self) -> HashSet<&'a str> {
        let keys = self.0.keys().chain(other.0.keys()).copied();
        keys.filter(|key| self.0.get(*key) != other.0.get(*key)).collect()
    }
}

/// Returns the live values of the keys that differ from the `loaded` file.
pub(super) fn edits(loaded: &[Line], live: &[Line]) -> BTreeMap<String, Values> {
    let live = Index::new(live);
    let keys = live.keys_differing_from(&Index::new(loaded));
    keys.into_iter().map(|key| (key.to_owned(), live.values(key))).collect()
}

impl Overlay {
    /// Returns whether every edited key has its live values in `lines`.
    pub(crate) fn is_kept_in(&self, lines: &[Line]) -> bool {
        let new = Index::new(lines);
        let edited = edits(&self.loaded, &self.live.lines());
        edited.iter().all(|(key, values)| new.values(key) == *values)
    }

    /// Returns the live entries as the text of a pattern file.
    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        for (key, value) in self.live.lines() {
            let line = format!("{key} {}", value.as_deref().unwrap_or_default());
            // Skip entries with a newline: a rule can store a client's text, which must not inject further lines.
            if !line.contains('\n') {
                text.push_str(line.trim_ascii_end());
                text.push('\n');
            }
        }
        text
    }

    /// Applies the edits to the entries of a new `file`, whose changes take precedence.
    pub(crate) fn rebase(&self, file: &[Line]) -> (Vec<Line>, Vec<KeyChange>) {
        let live_lines = self.live.lines();
        let loaded = Index::new(&self.loaded);
        let live = Index::new(&live_lines);
        let new = Index::new(file);

        let mut from_file = HashSet::new();
        let mut changes = Vec::new();
        let mut keys = new.keys_differing_from(&loaded);
        keys.extend(self.reread.keys().map(String::as_str));
        for key in keys {
            let previous = self.reread.get(key).cloned().unwrap_or_else(|| loaded.values(key));
            let running = Some(live.values(key)).filter(|running| *running != previous);
            let is_changed = new.values(key) != previous;
            if is_changed || running.is_none() {
                from_file.insert(key);
            }
            if is_changed {
                changes.push(KeyChange { key: key.to_owned(), previous, running });
            }
        }

        // A tool that commits a new version of a list and writes the same entries to its file expects the file's order.
        if !changes.is_empty()
            && new.keys_differing_from(&live).is_subset(&from_file)
            && self.live.current() > 0
        {
            return (file.to_vec(), changes);
        }
        (self.arrange(file, &live_lines, &from_file), changes)
    }

    /// Builds the merged list, with the keys in `from_file` taken from `file` and all others from `live`.
    ///
    /// Order matters, because the first match wins in some lists. Entries therefore keep their positions in the file,
    /// and the entries that commands have appended come last.
    fn arrange(&self, file: &[Line], live: &[Line], from_file: &HashSet<&str>) -> Vec<Line> {
        // The live entries start with a subsequence of the loaded ones. All later entries were appended.
        let mut loaded = self.loaded.iter();
        let mut positions: HashMap<&str, SmallVec<[usize; 1]>> = HashMap::new();
        for (position, (key, _)) in live.iter().enumerate() {
            // `any` advances `loaded` past the match, so the keys must occur in the same order.
            let was_loaded = loaded.any(|(loaded_key, _)| loaded_key == key);
            if !was_loaded {
                break;
            }
            positions.entry(&**key).or_default().insert(0, position);
        }

        // Follow the file's order. `positions` has each key's live entries as a stack, with the first on top.
        let mut unplaced: Vec<Option<&Line>> = live.iter().map(Some).collect();
        let mut lines = Vec::new();
        for line in file {
            if from_file.contains(&*line.0) {
                lines.push(line.clone());
            } else if let Some(stack) = positions.get_mut(&*line.0)
                && let Some(position) = stack.pop()
                && let Some(live_line) = unplaced[position].take()
            {
                lines.push(live_line.clone());
            }
        }
        lines.extend(unplaced.into_iter().flatten().filter(|line| !from_file.contains(&*line.0)).cloned());
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses words of a one-letter key and its value.
    fn lines(text: &str) -> Vec<Line> {
        text.split_whitespace().map(|word| (Arc::from(&word[..1]), Some(Arc::from(&word[1..])))).collect()
    }

    fn rebase(loaded: &str, live: &str, file: &str) -> Vec<Line> {
        let live = Versions::default().with_lines(&lines(live));
        Overlay { loaded: lines(loaded).into(), reread: BTreeMap::new(), live }.rebase(&lines(file)).0
    }

    #[test]
    fn only_the_edited_keys_can_be_lost() {
        let live = Versions::default().with_lines(&lines("a2 c1"));
        let overlay = Overlay { loaded: lines("a1 b1 c1").into(), reread: BTreeMap::new(), live };
        assert!(overlay.is_kept_in(&lines("a2 d1")));
        assert!(!overlay.is_kept_in(&lines("a1 c1")));
        assert!(!overlay.is_kept_in(&lines("a2 b1 c1")));
        assert_eq!(overlay.text(), "a 2\nc 1\n");
    }

    #[test]
    fn a_new_file_ends_only_the_edits_of_the_keys_that_it_changes() {
        assert_eq!(rebase("a1 b1 c1", "a2 b2 d1", "e1 a1 b3 c1"), lines("e1 a2 b3 d1"));
        assert_eq!(rebase("a1", "", "a1 b1"), lines("b1"));
    }

    #[test]
    fn an_edit_that_the_file_takes_over_is_not_duplicated() {
        assert_eq!(rebase("a1", "a1 b1", "b1 a1"), lines("b1 a1"));
    }

    #[test]
    fn both_the_file_and_commands_can_reorder_a_list() {
        assert_eq!(rebase("a1 b1", "a1 b1 c1", "b1 a1"), lines("b1 a1 c1"));
        assert_eq!(rebase("a1 b1", "b1 a1", "c1 a1 b1"), lines("c1 b1 a1"));
    }
}
