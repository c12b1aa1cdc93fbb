//! The edits on a node, which stay there on top of each version until they are stored or pushed. No I/O.

use crate::merge::commands::CommandsByList;
use crate::merge::list::Keys;
use crate::merge::{
    Blob, FileTree, List, ListKind, Lists, Replacements, Writes, changed_names, merge, overlay, select, set,
};
use std::collections::BTreeSet;

#[derive(Clone, Debug)]
pub(crate) struct NodeFiles {
    /// The last version that the node has installed.
    pub(crate) version: FileTree,
    /// That version, with the edits that a reload has read.
    pub(crate) loaded: FileTree,
    /// That version, with all edits.
    pub(crate) disk: FileTree,
}

impl NodeFiles {
    /// Returns the node's files under the version `tree`, and those in which that version overwrites an edit. `read` has
    /// the files that the change has taken from this node's disk, whose edits are now a part of `tree`.
    pub(crate) fn carry(
        &self,
        lists: &Lists,
        tree: &FileTree,
        written: &Writes,
        read: &Replacements,
    ) -> (Self, BTreeSet<String>) {
        let base = overlay(&self.version, &select(&self.loaded, read.keys()));
        let loaded = merge(lists, &base, &self.loaded, tree, written);
        let disk = merge(lists, &overlay(&self.loaded, read), &self.disk, &loaded.tree, written);
        let conflicts = &loaded.conflicts | &disk.conflicts;
        (Self { version: tree.clone(), loaded: loaded.tree, disk: disk.tree }, conflicts)
    }

    /// Returns the node's files under the version `tree`, which only records edits that are in force.
    pub(crate) fn with_recorded(&self, lists: &Lists, tree: &FileTree) -> Self {
        let loaded = merge(lists, &self.version, &self.loaded, tree, &Writes::new()).tree;
        let disk = merge(lists, &self.loaded, &loaded, &self.disk, &Writes::new()).tree;
        Self { version: tree.clone(), loaded, disk }
    }

    /// Replaces all states of the files `names` with those in `other`.
    pub(crate) fn take_files(&mut self, other: &Self, names: &[String]) {
        self.version = overlay(&self.version, &select(&other.version, names));
        self.loaded = overlay(&self.loaded, &select(&other.loaded, names));
        self.disk = overlay(&self.disk, &select(&other.disk, names));
    }

    /// Returns the node's files after a failed trial, which has changed them from `before` to `after`. An edit that was
    /// made during the trial stays on the disk.
    pub(crate) fn restore(&self, lists: &Lists, before: &Self, after: &Self) -> Self {
        Self {
            version: before.version.clone(),
            loaded: merge(lists, &after.loaded, &self.loaded, &before.loaded, &Writes::new()).tree,
            disk: merge(lists, &after.disk, &before.disk, &self.disk, &Writes::new()).tree,
        }
    }
}

/// Returns `tree`, the version of all `nodes`, with the edits of the lists' keys that are in force on every one of them.
/// On each node, such a key has its value from one of the node's commands, or else from the loaded file.
pub(crate) fn with_common_keys(
    lists: &Lists,
    tree: &FileTree,
    nodes: &[(NodeFiles, &CommandsByList)],
) -> FileTree {
    let mut result = tree.clone();
    let edited = nodes
        .iter()
        .flat_map(|(node, _)| &changed_names(tree, &node.loaded) | &changed_names(tree, &node.disk));
    for name in BTreeSet::from_iter(edited) {
        if let Some(kind) = lists.kind(&name)
            && let Some(list) = list_with_common_keys(&name, kind, tree, nodes)
        {
            set(&mut result, &name, Some(list));
        }
    }
    result
}

fn list_with_common_keys(
    name: &str,
    kind: ListKind,
    tree: &FileTree,
    nodes: &[(NodeFiles, &CommandsByList)],
) -> Option<Blob> {
    let parse = |files: &FileTree| List::parse(files.get(name)?, kind);
    let version = parse(tree)?;
    let loaded: Vec<List> = nodes.iter().map(|(node, _)| parse(&node.loaded)).collect::<Option<_>>()?;
    let loaded_entries = Vec::from_iter(loaded.iter().map(List::entries));

    let mut result = tree.get(name)?.clone();
    for edited in nodes.iter().flat_map(|(node, _)| [&node.loaded, &node.disk]).filter_map(parse) {
        let entries = edited.entries();
        let is_in_force = |key: &[u8]| {
            nodes.iter().zip(&loaded_entries).all(|((_, commands), loaded)| {
                let by_command = commands.get(name).and_then(|commands| commands.agrees(key, &entries));
                by_command.unwrap_or_else(|| loaded.get(key) == entries.get(key))
            })
        };
        let mut names = version.changed_keys(&edited).names;
        names.retain(|key| is_in_force(key));
        if !names.is_empty() {
            result = List::parse(&result, kind)?.with_keys_of(&edited, &Keys { names, has_order: false });
        }
    }
    Some(result)
}
