//! The order of a map's entries, which decides the match in some maps. It follows from the file and the values in force,
//! however a node has arrived at them: first the entries that have a line in the file, then the others by their positions.

use crate::{Stamp, Value};
use std::collections::{BTreeMap, HashMap, HashSet};

/// For some keys of a map, the positions of their last entries. The entries before those have lines in the file.
pub type Order = BTreeMap<String, Vec<Stamp>>;

/// Where the entries of one key belong in a node's list.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Places {
    in_file: usize,
    /// Whether the entries take only some of the key's lines. Their values then decide which.
    skips_lines: bool,
    pub(crate) positions: Vec<Stamp>,
}

impl Places {
    /// `lines` is the number of the key's lines in this node's file. The writer's file may have had more, and the entries
    /// that lack one are appended at `stamp`. Returns `None` for a value that says nothing about places.
    pub(crate) fn new(value: &Value, stamp: Stamp, lines: usize) -> Option<Self> {
        if let Value::Entry(_) = value {
            return None;
        }
        let known = value.positions();
        let wanted = value.entries().len().saturating_sub(known.len());
        let in_file = wanted.min(lines);
        let mut positions = vec![known.first().copied().unwrap_or(stamp); wanted - in_file];
        positions.extend_from_slice(known);
        Some(Self { in_file, skips_lines: 0 < in_file && in_file < lines, positions })
    }

    /// Returns the places of a key that is as the file has it.
    pub(crate) fn of_lines(lines: usize) -> Self {
        Self { in_file: lines, ..Self::default() }
    }

    /// Iterates over the entries' positions, with `None` for each that has a line in the file.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Option<Stamp>> {
        std::iter::repeat_n(None, self.in_file).chain(self.positions.iter().copied().map(Some))
    }

    pub(crate) fn count(&self) -> usize {
        self.in_file + self.positions.len()
    }

    /// Returns whether the key's only entry belongs after `last`, the last position in the list.
    pub(crate) fn is_at_end(&self, last: Stamp) -> bool {
        self.count() == 1 && self.positions.first().is_some_and(|position| *position > last)
    }

    /// Returns whether the entries have the places of `old`, apart from one that may follow `last`.
    pub(crate) fn continues(&self, old: &Self, last: Stamp) -> bool {
        let is_appended = match self.positions.strip_prefix(&old.positions[..]) {
            Some([]) => true,
            Some([position]) => *position > last,
            _ => false,
        };
        is_appended && self.in_file == old.in_file && !self.skips_lines
    }
}

/// Returns the indexes of the `running` entries in their right order. Those that `order` does not name keep theirs.
pub fn arrange<T: AsRef<str>>(
    file: &[(T, Option<T>)],
    running: &[(T, Option<T>)],
    order: &Order,
) -> Vec<usize> {
    let lines_of = indexes_by_key(file, order);
    // The running entry that each line of the file takes, and the position of each appended entry.
    let mut takers = HashMap::new();
    let mut positions = HashMap::new();
    for (key, entries) in indexes_by_key(running, order) {
        let lines = lines_of.get(key).map_or(&[][..], Vec::as_slice);
        let known = order.get(key).map_or(&[][..], Vec::as_slice);
        let (in_file, appended) = entries.split_at(entries.len().saturating_sub(known.len()));
        positions.extend(appended.iter().copied().zip(known.iter().copied()));

        let mut surplus = lines.len().saturating_sub(in_file.len());
        let mut in_file = in_file.iter().copied().peekable();
        for &line in lines {
            let is_equal = in_file.peek().is_some_and(|entry| value(&running[*entry]) == value(&file[line]));
            if surplus > 0 && !is_equal {
                surplus -= 1;
            } else if let Some(entry) = in_file.next() {
                takers.insert(line, entry);
            }
        }
    }

    // The other entries start with a subsequence of the file's. The rest of them were appended.
    let key = |entry: usize| running[entry].0.as_ref();
    let mut others = (0..running.len()).filter(|entry| !order.contains_key(key(*entry))).peekable();
    let mut arranged = Vec::with_capacity(running.len());
    for (line, (wanted, _)) in file.iter().enumerate() {
        let taker = takers.get(&line).copied();
        arranged.extend(taker.or_else(|| others.next_if(|entry| key(*entry) == wanted.as_ref())));
    }

    let placed = HashSet::<usize>::from_iter(arranged.iter().copied());
    let mut appended = Vec::from_iter(positions.keys().copied());
    appended.sort_unstable_by_key(|entry| (positions.get(entry), key(*entry), *entry));
    let mut appended = appended.into_iter();
    for entry in (0..running.len()).filter(|entry| !placed.contains(entry)) {
        arranged.extend(if positions.contains_key(&entry) { appended.next() } else { Some(entry) });
    }
    arranged
}

fn value<T: AsRef<str>>(entry: &(T, Option<T>)) -> Option<&str> {
    entry.1.as_ref().map(T::as_ref)
}

/// Finds the `entries` of the keys that `order` names.
fn indexes_by_key<'a, T: AsRef<str>>(
    entries: &'a [(T, Option<T>)],
    order: &Order,
) -> HashMap<&'a str, Vec<usize>> {
    let mut indexes: HashMap<&str, Vec<usize>> = HashMap::new();
    for (index, (key, _)) in entries.iter().enumerate() {
        if order.contains_key(key.as_ref()) {
            indexes.entry(key.as_ref()).or_default().push(index);
        }
    }
    indexes
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Entries are words of a one-letter key and its value.
    fn arranged(file: &str, running: &str, order: &[(&str, &[Stamp])]) -> String {
        let [file, running] = [file, running]
            .map(|text| Vec::from_iter(text.split(' ').map(|word| (&word[..1], Some(&word[1..])))));
        let order = order.iter().map(|(key, positions)| ((*key).to_owned(), positions.to_vec())).collect();
        let words = arrange(&file, &running, &order).into_iter().map(|index| running[index]);
        Vec::from_iter(words.map(|(key, value)| format!("{key}{}", value.unwrap_or_default()))).join(" ")
    }

    #[test]
    fn returning_keys_take_their_lines() {
        assert_eq!(arranged("a b c", "b c x a", &[("a", &[])]), "a b c x");
        assert_eq!(arranged("a b c", "a x c b", &[("b", &[]), ("c", &[])]), "a b c x");
        assert_eq!(arranged("a b c", "b a c", &[("c", &[])]), "b c a");
    }

    #[test]
    fn appended_entries_follow_the_file_by_their_positions() {
        assert_eq!(arranged("a b", "a b y r x", &[("a", &[2]), ("x", &[1]), ("y", &[3])]), "b x a r y");
    }

    #[test]
    fn each_entry_of_a_key_has_its_own_place() {
        assert_eq!(arranged("a1 a2 b1", "a2 a1 b1", &[("a", &[1])]), "a2 b1 a1");
        assert_eq!(arranged("a1 b1 a2", "a2 b1", &[("a", &[])]), "b1 a2");
        assert_eq!(arranged("a1", "a1 x1 x2 y1", &[("x", &[1, 3]), ("y", &[2])]), "a1 x1 y1 x2");
    }
}
