//! The one merge of `docs/changing-configuration.md`. No I/O.
//!
//! [`merge`] applies the difference between `base` and `mine` to `theirs`. Lists and maps merge by key. If both sides have
//! changed any other file, `mine` must already contain the other change. `mine` wins each conflict, and the caller
//! decides whether that is acceptable.

pub(crate) mod blob;
pub(crate) mod commands;
pub(crate) mod crl;
pub(crate) mod list;
pub(crate) mod pem;
pub(crate) mod tls_files;

pub(crate) use blob::Blob;
pub(crate) use list::{List, ListKind, Lists};
pub(crate) use tls_files::{TlsFiles, TlsRole};

use list::Keys;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

/// The name of the first `-f` file in a [`FileTree`]. Its real name may differ between nodes.
pub(crate) const CONFIG: &str = "";
/// Time after which the comparison of two texts becomes coarser, which can only add conflicts.
const DIFF_TIMEOUT: Duration = Duration::from_secs(2);

/// The files of a configuration, by name.
pub(crate) type FileTree = BTreeMap<String, Blob>;
/// Replacements for some files of a [`FileTree`]. `None` deletes the file.
pub(crate) type Replacements = BTreeMap<String, Option<Blob>>;

/// The part of a file that a change sets. It counts as changed even where it equals the base of a merge, and it ends the
/// runtime commands for its keys. `C` is a content, or the digest of one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Write<C> {
    Whole,
    /// The keys in which the two contents differ. A file that is no list has only one key.
    Difference {
        from: Option<C>,
        to: Option<C>,
    },
}

pub(crate) type Writes = BTreeMap<String, Write<Blob>>;

impl Write<Blob> {
    /// Returns the written keys of a list, or `None` if it is written as a whole.
    pub(crate) fn keys(&self, kind: ListKind) -> Option<Keys> {
        let Self::Difference { from, to } = self else { return None };
        Some(
            List::parse_or_empty(from.as_ref(), kind)?
                .written_keys(&List::parse_or_empty(to.as_ref(), kind)?),
        )
    }
}

pub(crate) struct Merged {
    pub(crate) tree: FileTree,
    /// The files in which `mine` has won a conflict.
    pub(crate) conflicts: BTreeSet<String>,
}

pub(crate) fn overlay(tree: &FileTree, replacements: &Replacements) -> FileTree {
    let mut result = tree.clone();
    for (name, content) in replacements {
        set(&mut result, name, content.clone());
    }
    result
}

pub(crate) fn set(tree: &mut FileTree, name: &str, content: Option<Blob>) {
    match content {
        Some(content) => tree.insert(name.to_owned(), content),
        None => tree.remove(name),
    };
}

/// Returns the contents that `tree` has for `names`.
pub(crate) fn select<'a>(tree: &FileTree, names: impl IntoIterator<Item = &'a String>) -> Replacements {
    names.into_iter().map(|name| (name.clone(), tree.get(name).cloned())).collect()
}

pub(crate) fn changed_names(old: &FileTree, new: &FileTree) -> BTreeSet<String> {
    old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name)).cloned().collect()
}

pub(crate) fn difference(old: &FileTree, new: &FileTree) -> Writes {
    let mut writes = Writes::new();
    for name in changed_names(old, new) {
        let write = Write::Difference { from: old.get(&name).cloned(), to: new.get(&name).cloned() };
        writes.insert(name, write);
    }
    writes
}

pub(crate) fn merge(
    lists: &Lists,
    base: &FileTree,
    theirs: &FileTree,
    mine: &FileTree,
    written: &Writes,
) -> Merged {
    let mut merged = Merged { tree: mine.clone(), conflicts: BTreeSet::new() };
    for name in changed_names(base, theirs) {
        let sides = Sides { base: base.get(&name), theirs: theirs.get(&name), mine: mine.get(&name) };
        let write = written.get(&name);
        if sides.theirs == sides.mine {
            continue;
        }
        if sides.mine == sides.base && write.is_none() {
            set(&mut merged.tree, &name, sides.theirs.cloned());
            continue;
        }

        let has_conflict = match lists.kind(&name).and_then(|kind| sides.merge_keys(kind, write)) {
            Some(list) => {
                merged.tree.insert(name.clone(), list.content);
                list.has_conflict
            }
            None => !sides.mine_contains_theirs(),
        };
        if has_conflict {
            merged.conflicts.insert(name);
        }
    }
    merged
}

/// The three contents of one file.
struct Sides<'a> {
    base: Option<&'a Blob>,
    theirs: Option<&'a Blob>,
    mine: Option<&'a Blob>,
}

struct MergedList {
    content: Blob,
    has_conflict: bool,
}

impl Sides<'_> {
    /// Returns `None` if the file must be taken as a whole.
    fn merge_keys(&self, kind: ListKind, write: Option<&Write<Blob>>) -> Option<MergedList> {
        let base = List::parse(self.base?, kind)?;
        let theirs = List::parse(self.theirs?, kind)?;
        let mine = List::parse(self.mine?, kind)?;

        let mut my_keys = base.changed_keys(&mine);
        if let Some(write) = write {
            my_keys.extend(write.keys(kind)?);
        }
        let collisions =
            my_keys.intersection(&base.changed_keys(&theirs)).intersection(&theirs.changed_keys(&mine));
        Some(MergedList {
            content: theirs.with_keys_of(&mine, &my_keys),
            has_conflict: !collisions.is_empty(),
        })
    }

    /// Returns whether a merge by lines, such as diff3, would leave `mine` as it is.
    fn mine_contains_theirs(&self) -> bool {
        let Self { base: Some(base), theirs: Some(theirs), mine: Some(mine) } = *self else { return false };
        let base = lines(base);
        let my_hunks = hunks(&base, &lines(mine));
        hunks(&base, &lines(theirs)).iter().all(|hunk| my_hunks.contains(hunk))
    }
}

fn lines(text: &[u8]) -> Vec<&[u8]> {
    text.split_inclusive(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_end).collect()
}

/// Returns each changed range of the lines `old`, with the lines of `new` that replace it.
fn hunks<'a>(old: &[&'a [u8]], new: &[&'a [u8]]) -> Vec<(Range<usize>, Vec<&'a [u8]>)> {
    let deadline = Instant::now() + DIFF_TIMEOUT;
    let operations =
        similar::capture_diff_slices_deadline(similar::Algorithm::Myers, old, new, Some(deadline));
    let changes = operations.iter().filter(|operation| operation.tag() != similar::DiffTag::Equal);
    changes.map(|change| (change.old_range(), new[change.new_range()].to_vec())).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns a tree of files, in whose contents a comma separates the lines.
    pub(crate) fn tree(files: &[(&str, &str)]) -> FileTree {
        let content =
            |text: &str| text.split_terminator(',').flat_map(|line| [line, "\n"]).collect::<String>();
        files.iter().map(|(name, text)| ((*name).to_owned(), content(text).into_bytes().into())).collect()
    }

    pub(crate) fn lists() -> Lists {
        [("bans".to_owned(), ListKind::Acl), ("roles".to_owned(), ListKind::Map)].into_iter().collect()
    }

    /// Asserts the result of merging the file `name`, whose contents are base, theirs and mine.
    #[track_caller]
    fn assert_merges(name: &str, sides: [&str; 3], expected: &str, has_conflict: bool) {
        let [base, theirs, mine] = sides.map(|text| tree(&[(name, text)]));
        let merged = merge(&lists(), &base, &theirs, &mine, &Writes::new());
        assert_eq!(str::from_utf8(&merged.tree[name]), str::from_utf8(&tree(&[(name, expected)])[name]));
        assert_eq!(merged.conflicts.contains(name), has_conflict);
    }

    #[test]
    fn lists_merge_by_key() {
        assert_merges("bans", ["a,b", "a,b,c", "b,d"], "b,c,d", false);
        assert_merges("bans", ["a", "a,c", "a,c,d"], "a,c,d", false);
        assert_merges("roles", ["a 1,b 1", "a 2,b 1", "a 1,b 3"], "a 2,b 3", false);
        assert_merges("roles", ["a 1,b 1", "a 2,b 1,c 1", "a 3,b 1"], "a 3,b 1,c 1", true);
        assert_merges("roles", ["a 1,b 1", "a 2,b 1", "b 1"], "b 1", true);
    }

    #[test]
    fn a_new_key_goes_before_the_next_common_one() {
        assert_merges(
            "roles",
            ["a 1,z 1", "a 1,m 1,z 1", "first 1,a 1,z 1,last 1"],
            "first 1,a 1,m 1,z 1,last 1",
            false,
        );
    }

    #[test]
    fn the_order_counts_as_a_key() {
        assert_merges("roles", ["a 1,b 1", "a 1,c 1,b 2", "b 1,a 1"], "c 1,b 2,a 1", false);
        assert_merges("roles", ["a 1,b 1,c 1", "b 1,a 1,c 1", "a 1,c 1,b 1"], "a 1,c 1,b 1", true);
    }

    #[test]
    fn another_encoding_or_spacing_changes_no_key() {
        assert_merges("roles", ["a 1,b 1", "\u{feff}a   1\r,,b 2\r", "a 3,b 1"], "a 3,,b 2", false);
    }

    #[test]
    fn any_other_file_must_contain_the_other_change() {
        assert_merges("page", ["a,b,c,d", "A,b,c,d", "A,b,c,D"], "A,b,c,D", false);
        assert_merges("page", ["a,b,c,d", "A,b,c,d", "a,b,c,D"], "a,b,c,D", true);
        assert_merges("page", ["a", "A", "a"], "A", false);
    }

    #[test]
    fn a_written_key_counts_as_changed() {
        let base = tree(&[("bans", "a"), ("page", "a")]);
        let theirs = tree(&[("bans", "a,b,c"), ("page", "b")]);
        let mut written = difference(&tree(&[("bans", "a,b")]), &tree(&[("bans", "a")]));
        written.insert("page".to_owned(), Write::Whole);
        let merged = merge(&lists(), &base, &theirs, &base, &written);
        assert_eq!(merged.tree, tree(&[("bans", "a,c"), ("page", "a")]));
        assert_eq!(merged.conflicts.len(), 2);
    }

    #[test]
    fn a_file_without_a_base_conflicts_if_it_differs() {
        let theirs = tree(&[("bans", "a"), ("page", "a"), ("roles", "a 1")]);
        let merged =
            merge(&lists(), &tree(&[]), &theirs, &tree(&[("bans", "b"), ("page", "a")]), &Writes::new());
        assert_eq!(merged.tree, tree(&[("bans", "b"), ("page", "a"), ("roles", "a 1")]));
        assert_eq!(Vec::from_iter(merged.conflicts), ["bans"]);
    }
}
