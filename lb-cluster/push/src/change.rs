//! Pushes, stores and rollbacks, each as one [`merge`] into the current version. No I/O.
//!
//! These are rules 3 to 5 of `docs/changing-configuration.md`. `node` has rule 6, by which a node keeps its edits.

pub(crate) mod node;
#[cfg(test)]
mod tests;

use crate::merge::list::EntryCounts;
use crate::merge::{
    CONFIG, FileTree, List, Lists, Merged, Replacements, Write, Writes, changed_names, difference, merge,
    overlay, pem, select,
};
use std::collections::BTreeSet;
use xxhash_rust::xxh3::Xxh3;

/// Number of earlier pushes that a push names. It exceeds the number of pushes in the history.
const MAX_ANCESTORS: usize = 64;

/// An accepted push from a checkout, as it was sent, but without the stored changes that the checkout has copied from a
/// node. `T` is its tree, or the manifest of that.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Push<T> {
    /// 0 stands for version 0.
    pub(crate) id: u64,
    /// The IDs of the pushes that it follows, newest first.
    pub(crate) ancestors: Vec<u64>,
    pub(crate) files: T,
    /// Whether a checkout has sent it. The ID does not show that for a push that equals version 0.
    #[serde(default)]
    pub(crate) is_sent: bool,
    /// The time of the last git commit that was pushed, in seconds since the Unix epoch.
    #[serde(default)]
    pub(crate) commit_time: Option<u64>,
}

impl<T> Push<T> {
    pub(crate) fn with_files<U>(&self, files: U) -> Push<U> {
        let Self { id, is_sent, commit_time, .. } = *self;
        Push { id, ancestors: self.ancestors.clone(), files, is_sent, commit_time }
    }

    /// Returns whether this only stands for version 0, because no checkout has been pushed.
    pub(crate) fn is_placeholder(&self) -> bool {
        self.id == 0 && !self.is_sent
    }
}

impl Push<FileTree> {
    fn follows(&self, other: &Self) -> bool {
        self.id == other.id || self.ancestors.contains(&other.id)
    }

    fn successor(&self, files: FileTree) -> Self {
        let mut hasher = Xxh3::with_seed(self.id);
        for name in changed_names(&self.files, &files) {
            hasher.update(name.as_bytes());
            hasher.update(
                files.get(&name).and_then(|content| content.digest().hex()).unwrap_or("-").as_bytes(),
            );
        }
        let ancestors = std::iter::once(self.id).chain(self.ancestors.iter().copied()).take(MAX_ANCESTORS);
        Self { id: hasher.digest(), ancestors: ancestors.collect(), ..self.with_files(files) }
    }
}

/// A version, as far as the next change needs it.
#[derive(Clone, Debug)]
pub(crate) struct State {
    pub(crate) tree: FileTree,
    /// The last push in force, which is the base of the next one.
    pub(crate) head: Push<FileTree>,
    /// The last push from a checkout without a record, such as a pipeline's clone.
    pub(crate) unrecorded: Push<FileTree>,
}

/// An earlier version, with what it has replaced.
pub(crate) struct Step {
    pub(crate) before: FileTree,
    pub(crate) tree: FileTree,
    pub(crate) head_before: Push<FileTree>,
    pub(crate) head: Push<FileTree>,
}

/// The files that a change takes from the disk of the node that receives it, the *sender*.
#[derive(Default)]
pub(crate) struct Installed {
    /// The sender's version, which is their base.
    pub(crate) version: FileTree,
    pub(crate) files: Replacements,
}

pub(crate) struct Checkout {
    /// Empty for a push of installed files.
    pub(crate) files: Replacements,
    /// The push that the checkout's record names.
    pub(crate) record: Option<Push<FileTree>>,
    /// The files that the checkout had in place of those of `record`, because it is a copy of an installed directory.
    pub(crate) copied: Replacements,
    /// The time of its git commit, in seconds since the Unix epoch.
    pub(crate) commit_time: Option<u64>,
}

/// A new version.
pub(crate) struct Change {
    pub(crate) state: State,
    pub(crate) written: Writes,
    /// The files in which the change overwrites somebody else's.
    pub(crate) conflicts: BTreeSet<String>,
    /// The files in which the checkout lacks another push.
    pub(crate) stale: BTreeSet<String>,
    /// The files in which a first push removes an entry or a certificate that its checkout may never have had.
    pub(crate) unseen: BTreeSet<String>,
    /// The files in which an older commit differs from the last push.
    pub(crate) superseded: BTreeSet<String>,
}

impl State {
    fn change(&self, Merged { tree, conflicts }: Merged, written: Writes) -> Change {
        Change {
            state: Self { tree, ..self.clone() },
            written,
            conflicts,
            stale: BTreeSet::new(),
            unseen: BTreeSet::new(),
            superseded: BTreeSet::new(),
        }
    }

    /// Applies the difference between `checkout` and its origin, which is the last push plus the stored changes that it
    /// has copied. `is_config` recognises the `-f` files, in which the checkout must contain every change.
    pub(crate) fn push(
        &self,
        lists: &Lists,
        checkout: Checkout,
        installed: &Installed,
        is_config: impl Fn(&str) -> bool,
    ) -> Change {
        let last = &self.head.files;
        let seen = checkout.record.as_ref().unwrap_or(&self.unrecorded);
        let copied = overlay(&seen.files, &checkout.copied);
        let origin = merge(lists, &seen.files, &copied, last, &Writes::new()).tree;
        let sent = overlay(&origin, &checkout.files);
        let base = overlay(&origin, &select(&installed.version, installed.files.keys()));
        let mine = overlay(&sent, &installed.files);

        let mut written = difference(&base, &mine);
        let configs = checkout.files.keys().chain(installed.files.keys()).filter(|name| is_config(name));
        written.extend(configs.map(|name| (name.clone(), Write::Whole)));
        let mut change = self.change(merge(lists, &base, &self.tree, &mine, &written), written);
        if checkout.files.is_empty() {
            return change;
        }

        if !seen.follows(&self.head) {
            change.stale = merge(lists, &seen.files, last, &sent, &difference(&seen.files, last)).conflicts;
        }
        if self.head.is_placeholder() && checkout.record.is_none() {
            let names = checkout
                .files
                .keys()
                .filter(|name| loses_content(lists, name, &self.tree, &change.state.tree));
            change.unseen = names.cloned().collect();
        }

        let pushed = merge(lists, &origin, last, &sent, &change.written).tree;
        if checkout.commit_time.is_some() && checkout.commit_time < self.head.commit_time {
            change.superseded = changed_names(last, &pushed);
        }
        let head = &mut change.state.head;
        if pushed == *last {
            head.commit_time = head.commit_time.max(checkout.commit_time);
        } else {
            *head = self.head.successor(pushed);
            // A forced push sets the time back, so that a commit with a wrong date does not block the later ones.
            head.commit_time = checkout.commit_time.or(head.commit_time);
        }
        head.is_sent = true;
        if checkout.record.is_none() {
            change.state.unrecorded = change.state.head.clone();
        }
        change
    }

    /// Replaces the configuration and `files`. The caller has checked the version on which they are based.
    pub(crate) fn replace(&self, files: &Replacements) -> Change {
        let tree = overlay(&self.tree, files);
        let mut written = difference(&self.tree, &tree);
        written.insert(CONFIG.to_owned(), Write::Whole);
        self.change(Merged { tree, conflicts: BTreeSet::new() }, written)
    }

    /// Applies the difference between the files of `installed` and the sender's version, and wins its conflicts.
    /// `is_exact` makes lists exactly like those files too.
    pub(crate) fn store(&self, lists: &Lists, installed: &Installed, is_exact: bool) -> Change {
        let mine = overlay(&installed.version, &installed.files);
        let mut written = difference(&installed.version, &mine);
        let whole = installed.files.keys().filter(|name| is_exact || lists.kind(name).is_none());
        written.extend(whole.map(|name| (name.clone(), Write::Whole)));

        let tree = merge(lists, &installed.version, &self.tree, &mine, &written).tree;
        self.change(Merged { tree, conflicts: BTreeSet::new() }, written)
    }

    /// Returns to the version before `pushes`, which are ordered oldest first, plus the stores since. Returns `None` if
    /// there is no push.
    pub(crate) fn roll_back(&self, lists: &Lists, pushes: &[Step]) -> Option<Change> {
        let first = pushes.first()?;
        let mut result = Merged { tree: first.before.clone(), conflicts: BTreeSet::new() };
        // The stores between two pushes are replayed as one, so the history need not keep each.
        let after_stores = pushes.iter().skip(1).map(|push| &push.before).chain([&self.tree]);
        for (push, stored) in pushes.iter().zip(after_stores) {
            let merged = merge(lists, &push.tree, stored, &result.tree, &Writes::new());
            result.tree = merged.tree;
            result.conflicts.extend(merged.conflicts);
        }

        let mut change = self.change_to(result);
        // The same checkout can then push its change again.
        change.state.head = first.head_before.clone();
        Some(change)
    }

    /// Undoes one store, and nothing else.
    pub(crate) fn undo(&self, lists: &Lists, store: &Step) -> Change {
        self.change_to(merge(lists, &store.tree, &self.tree, &store.before, &Writes::new()))
    }

    /// Applies a version again whose trial has failed.
    pub(crate) fn repeat(&self, lists: &Lists, failed: &Step) -> Change {
        let mut change =
            self.change_to(merge(lists, &failed.before, &self.tree, &failed.tree, &Writes::new()));
        if failed.head_before.id == self.head.id {
            change.state.head = failed.head.clone();
        }
        change
    }

    fn change_to(&self, merged: Merged) -> Change {
        let written = difference(&self.tree, &merged.tree);
        self.change(merged, written)
    }
}

/// Returns whether the file `name` has a list entry or a certificate in `old` that it lacks in `new`.
fn loses_content(lists: &Lists, name: &str, old: &FileTree, new: &FileTree) -> bool {
    let new = new.get(name);
    let Some(old) = old.get(name).filter(|old| Some(*old) != new) else { return false };
    match lists.kind(name) {
        Some(kind) => List::parse(old, kind)
            .zip(List::parse_or_empty(new, kind))
            .is_some_and(|(old, new)| EntryCounts::between(&old, &new).removed > 0),
        None => {
            let kept = new.map(|new| pem::certificates(new)).unwrap_or_default();
            !pem::certificates(old).is_subset(&kept)
        }
    }
}
