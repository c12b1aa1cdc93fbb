//! Compares and merges ACL lists and maps by their lines.
//!
//! Each function takes the bytes of a file and decodes them as the loader does, so another encoding or other line ends
//! change no key. A file that a function has to rewrite gets LF line ends, and no byte order mark.

use haproxy_cfg_parser::raw::list;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap, HashSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListKind {
    Acl,
    Map,
}

impl ListKind {
    /// Returns the start of a trimmed `line` that identifies its entry.
    pub(super) fn key(self, line: &[u8]) -> &[u8] {
        if self == Self::Map && !line.starts_with(b"#") { first_word(line) } else { line }
    }
}

/// The files that a configuration reads as ACL lists or maps.
#[derive(Debug, Default)]
pub(crate) struct Lists {
    pub(crate) names: BTreeSet<String>,
    pub(crate) maps: BTreeSet<String>,
}

impl Lists {
    pub(crate) fn kind(&self, name: &str) -> Option<ListKind> {
        if self.maps.contains(name) {
            return Some(ListKind::Map);
        }
        self.names.contains(name).then_some(ListKind::Acl)
    }
}

/// The lines that were added to a list, and removed from it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredDifference")]
pub struct Difference {
    pub(super) added: Vec<Vec<u8>>,
    pub(super) removed: Vec<Vec<u8>>,
}

/// A [`Difference`] from a disk or a peer. Releases up to 0.6 have split files at LF without decoding them.
#[derive(Deserialize)]
struct StoredDifference {
    added: Vec<Vec<u8>>,
    removed: Vec<Vec<u8>>,
}

impl From<StoredDifference> for Difference {
    fn from(StoredDifference { added, removed }: StoredDifference) -> Self {
        let [old, new] = [&removed, &added].map(|lines| decode_stored_lines(lines));
        if lines(&old).eq(&removed) && lines(&new).eq(&added) {
            return Self { added, removed };
        }
        Self::between(&old, &new)
    }
}

/// Decodes the lines of a [`StoredDifference`]. Splitting UTF-16 has cut its code units, so only ASCII is recovered.
fn decode_stored_lines(stored: &[Vec<u8>]) -> Vec<u8> {
    let mut text = Vec::new();
    for line in stored {
        let mut line = line.clone();
        if line.contains(&0) {
            line.retain(|byte| !matches!(byte, 0 | 0xfe | 0xff));
        }
        push_line(&mut text, &decode_bytes(&line));
    }
    text
}

/// Decodes a list, or returns `None` if it is no text. Histories of releases up to 0.7 may also have UTF-16 without a
/// byte order mark, whose entries would otherwise count as edited once the file is converted.
fn decode(file: &[u8]) -> Option<Vec<u8>> {
    let decoded = match file {
        [1..=0x7f, 0, 1..=0xff, 0, ..] => list::decode_bytes(&[&[0xff, 0xfe][..], file].concat()),
        [0, 1..=0x7f, 0, 1..=0xff, ..] => list::decode_bytes(&[&[0xfe, 0xff][..], file].concat()),
        _ => list::decode_bytes(file),
    };
    decoded.ok()
}

/// Decodes a list for a comparison. A file that is no text stays as it is.
pub(super) fn decode_bytes(file: &[u8]) -> Vec<u8> {
    decode(file).unwrap_or_else(|| file.to_vec())
}

/// Iterates over the non-empty lines of a decoded list, trimmed.
pub(super) fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.is_empty())
}

fn first_word(line: &[u8]) -> &[u8] {
    line.split(u8::is_ascii_whitespace).next().unwrap_or(line)
}

/// Returns the lines of `text` that `other` lacks.
fn lines_missing_from(text: &[u8], other: &[u8]) -> Vec<Vec<u8>> {
    let other_lines: HashSet<&[u8]> = lines(other).collect();
    lines(text).filter(|line| !other_lines.contains(line)).map(Vec::from).collect()
}

fn push_line(text: &mut Vec<u8>, line: &[u8]) {
    text.extend_from_slice(line);
    text.push(b'\n');
}

impl Difference {
    pub(crate) fn between(old: &[u8], new: &[u8]) -> Self {
        let [old, new] = [old, new].map(decode_bytes);
        Self { added: lines_missing_from(&new, &old), removed: lines_missing_from(&old, &new) }
    }

    /// Iterates over the added lines, and then the removed ones.
    pub(crate) fn lines(&self) -> impl Iterator<Item = &[u8]> {
        self.added.iter().chain(&self.removed).map(Vec::as_slice)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty()
    }

    pub(crate) fn append(&mut self, other: Self) {
        self.added.extend(other.added);
        self.removed.extend(other.removed);
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&[u8]) -> bool) {
        self.added.retain(|line| is_kept(line));
        self.removed.retain(|line| is_kept(line));
    }

    /// Drops the lines whose keys `winner` changes too.
    pub(crate) fn without_keys_of(mut self, winner: &Self, kind: ListKind) -> Self {
        let keys: HashSet<&[u8]> = winner.lines().map(|line| kind.key(line)).collect();
        self.retain(|line| !keys.contains(kind.key(line)));
        self
    }

    pub(crate) fn inverse(&self) -> Self {
        Self { added: self.removed.clone(), removed: self.added.clone() }
    }

    /// Applies this difference to `pushed`. Where both have changed the value of a map's key, `pushed` wins.
    pub(crate) fn merge(&self, pushed: &[u8]) -> Vec<u8> {
        let text = decode_bytes(pushed);
        let pushed_lines: HashSet<&[u8]> = lines(&text).collect();
        let pushed_keys: HashSet<&[u8]> = lines(&text).map(first_word).collect();

        // `pushed` has changed a value if it still has the key of a removed line, but not the line itself.
        let replaced =
            self.removed.iter().filter(|line| !pushed_lines.contains(&line[..])).map(|line| first_word(line));
        let conflicting_keys: HashSet<&[u8]> = replaced.filter(|key| pushed_keys.contains(key)).collect();

        let added =
            self.added.iter().filter(|line| !conflicting_keys.contains(first_word(line))).cloned().collect();
        Self { added, removed: self.removed.clone() }.apply(pushed)
    }

    /// Removes lines and appends others. A line that gives a key another value takes the place of the old one, because
    /// the order of a map can matter.
    pub(crate) fn apply(&self, file: &[u8]) -> Vec<u8> {
        // Added lines could hide the flaw for which the loader must refuse the file.
        let Some(text) = &decode(file) else { return file.to_vec() };
        let removed: HashSet<&[u8]> = self.removed.iter().map(Vec::as_slice).collect();
        let mut present: HashSet<&[u8]> = lines(text).collect();
        let mut replacements: HashMap<&[u8], &[u8]> = HashMap::new();
        for line in self.added.iter().filter(|line| !present.contains(&line[..])) {
            replacements.entry(first_word(line)).or_insert(line);
        }

        let mut result = Vec::new();
        for line in text.split_inclusive(|byte| *byte == b'\n') {
            if !removed.contains(line.trim_ascii()) {
                result.extend(line);
            } else if let Some(replacement) = replacements.remove(first_word(line.trim_ascii())) {
                present.insert(replacement);
                push_line(&mut result, replacement);
            }
        }

        for line in &self.added {
            let is_new = present.insert(line);
            if !is_new {
                continue;
            }
            if !result.is_empty() && !result.ends_with(b"\n") {
                result.push(b'\n');
            }
            push_line(&mut result, line);
        }
        if result == *text { file.to_vec() } else { result }
    }
}

/// Returns whether the keys that both lists have are in another order.
pub(super) fn is_reordered(one: &[u8], other: &[u8]) -> bool {
    let [one, other] = [one, other].map(decode_bytes);
    common_keys(&one, &other) != common_keys(&other, &one)
}

/// Returns the keys that both lists have, in the order in which they first appear in `text`.
fn common_keys<'a>(text: &'a [u8], other: &[u8]) -> Vec<&'a [u8]> {
    let mut unseen: HashSet<&[u8]> =
        lines(other).map(first_word).filter(|key| !key.starts_with(b"#")).collect();
    let mut keys = Vec::new();
    for key in lines(text).map(first_word) {
        if unseen.remove(key) {
            keys.push(key);
        }
    }
    keys
}

/// Repositions the lines that `merged` has in addition to `base`. `reference` is the content from which those lines
/// came, and each line moves in front of the key that follows it there. The order matters in a map of regular
/// expressions or prefixes, where the first match wins.
pub(super) fn restore_order(merged: Vec<u8>, base: &[u8], reference: &[u8]) -> Vec<u8> {
    let [text, base, reference] = [merged.as_slice(), base, reference].map(decode_bytes);
    let base_keys: HashSet<&[u8]> = lines(&base).map(first_word).collect();
    let present: HashSet<&[u8]> = lines(&text).collect();
    // Anchors are the keys that stay where they are.
    let anchors: HashSet<&[u8]> =
        lines(&text).map(first_word).filter(|key| base_keys.contains(key)).collect();

    // Group the added lines by the anchor that follows them in `reference`.
    let mut lines_before_anchor: HashMap<&[u8], Vec<&[u8]>> = HashMap::new();
    let mut pending = Vec::new();
    for line in lines(&reference).filter(|line| !line.starts_with(b"#")) {
        let key = first_word(line);
        if !anchors.contains(key) {
            if present.contains(line) {
                pending.push(line);
            }
        } else if !pending.is_empty() {
            lines_before_anchor.entry(key).or_default().append(&mut pending);
        }
    }

    let moved: HashSet<&[u8]> = lines_before_anchor.values().flatten().copied().collect();
    let mut result = Vec::new();
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        if moved.contains(line.trim_ascii()) {
            continue;
        }
        let added_lines = lines_before_anchor.remove(first_word(line.trim_ascii())).unwrap_or_default();
        for added in added_lines {
            push_line(&mut result, added);
        }
        result.extend(line);
    }
    if result == text { merged } else { result }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Returns `text` as editors save it.
    fn encodings(text: &str) -> Vec<Vec<u8>> {
        let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        vec![
            text.into(),
            text.replace('\n', "\r").into(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            marked.into(),
        ]
    }

    #[test]
    fn an_encoding_changes_no_key() {
        let edit = Difference::between(b"guest\n", b"ban\n");
        for file in encodings("guest\nann\n") {
            assert!(Difference::between(b"guest\nann\n", &file).is_empty());
            assert!(is_reordered(b"ann\nguest\n", &file));
            assert_eq!(edit.apply(&file), b"ann\nban\n");
            assert_eq!(restore_order(b"ann\nguest\n".to_vec(), b"ann\n", &file), b"guest\nann\n");
        }
    }

    #[test]
    fn a_stored_list_in_utf16_without_a_mark_equals_its_conversion() {
        assert!(Difference::between(b"a\0\xe9\0\n\0", "a\u{e9}\n".as_bytes()).is_empty());
        assert!(Difference::between(b"\0a\0\n", b"a\n").is_empty());
    }

    #[test]
    fn a_file_that_is_no_text_is_not_edited() {
        let truncated = b"\xff\xfea\0\n";
        assert_eq!(Difference::between(b"", b"ban\n").apply(truncated), truncated);
    }

    #[test]
    fn a_file_without_a_change_keeps_its_bytes() {
        for file in encodings("ann\nbob\n") {
            assert_eq!(Difference::between(b"guest\n", b"ann\n").apply(&file), file);
            assert_eq!(restore_order(file.clone(), &file, &file), file);
        }
    }

    #[test]
    fn the_undecoded_lines_of_an_earlier_release_keep_their_meaning() {
        for old in encodings("ann\nguest\n") {
            let new = b"ann\nban\n";
            let stored = (lines_missing_from(new, &old), lines_missing_from(&old, new));
            let edit: Difference = postcard::from_bytes(&postcard::to_allocvec(&stored).unwrap()).unwrap();
            assert_eq!(edit, Difference::between(b"guest\n", b"ban\n"));
        }
    }
}
