//! Finds the names whose values depend on something that the table does not store. The model leaves those open, and the
//! nodes must still agree on them.
//!
//! The table dates a key without a record by its whole section or file, and learns of a differing file only from its node.

use crate::simulation::files::{Configured, Files, LOOPBACK, Name, SERVERS, Word};
use crate::simulation::model::Cluster;
use crate::simulation::network::Network;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct BlindSpots {
    /// The last files that a node has loaded since one without a quorum has queued an edit.
    uncommitted: Option<Files>,
    /// The names that those loads have changed. A further edit hides when they did.
    changed: BTreeSet<Name>,
    /// The names that were written while a node was absent.
    unreported: BTreeMap<Name, Unreported>,
    /// The entries in which the files differed at a `clear`. They have no record, so their list's next edit dates them.
    undated: BTreeSet<Name>,
    /// The lists in which a load may or may not end a `clear`, because the nodes have learnt of the two in different orders.
    loose_lists: BTreeSet<Word>,
    open: BTreeSet<Name>,
}

struct Unreported {
    /// The writer's value, which the table assumes for all nodes.
    assumed: Configured,
    is_wrong: bool,
    is_queued: bool,
}

fn is_absent(network: &Network, node: usize) -> bool {
    !network.has_quorum(node) || network.lagging == Some(node)
}

impl BlindSpots {
    pub fn note_write(&mut self, network: &Network, model: &Cluster, writer: usize, name: Name) {
        let assumed = model.files[writer].configured(name);
        let is_queued = is_absent(network, writer);
        let absent =
            Vec::from_iter((0..model.files.len()).filter(|node| is_queued || is_absent(network, *node)));
        if !absent.is_empty() {
            let is_wrong = absent.iter().any(|node| model.files[*node].configured(name) != assumed)
                || self.unreported.get(&name).is_some_and(|earlier| earlier.is_wrong);
            self.unreported.insert(name, Unreported { assumed, is_wrong, is_queued });
        }
    }

    pub fn note_clear(&mut self, network: &Network, model: &Cluster, writer: usize, list: Word) {
        let differing = model.files.iter().flat_map(|files| files.differences(&model.files[0]));
        self.undated.extend(differing.filter(|name| name.object() == list));

        let has_unreported_file = (0..model.files.len()).any(|node| {
            is_absent(network, node) && model.files[node].lists[list] != model.files[writer].lists[list]
        });
        if is_absent(network, writer) || has_unreported_file {
            self.loose_lists.insert(list);
        }
    }

    pub fn note_reread(&mut self, list: Word) {
        self.loose_lists.insert(list);
    }

    pub fn note_edit(&mut self) {
        self.open.append(&mut self.undated);
    }

    /// Call this before `model` loads `files`.
    pub fn note_load(&mut self, network: &Network, model: &Cluster, node: usize, files: &Files) {
        for list in &model.cleared {
            let is_loose =
                self.loose_lists.contains(list) || self.uncommitted.is_some() || is_absent(network, node);
            if is_loose && model.loaded_lists[node][list] != files.lists[list] {
                self.open.extend(Name::entries_of(list));
            }
        }
        if model.files[node] == *files {
            return;
        }

        let changed = model.files[node].differences(files);
        // An absent node may still run an added server that another node's edit has removed.
        for server in SERVERS {
            let line = Name::Line(server);
            if is_absent(network, node) && changed.contains(&line) && model.is_edit(line, files) {
                self.open.extend([Name::Weight(server), Name::State(server)]);
            }
        }
        for (name, Unreported { assumed, is_wrong, is_queued }) in &self.unreported {
            let is_edited = changed.contains(name) && model.is_edit(*name, files);
            let has_assumed = files.configured(*name) == *assumed;
            // An absent node reports only its last value, with the date of its last file.
            let is_misdated = *is_wrong && !has_assumed && is_absent(network, node);
            // No other node keeps a command for a server on loopback from being forgotten too early.
            let is_fragile = *is_queued && name.object() == LOOPBACK;
            if (is_edited && (*is_wrong || has_assumed)) || is_misdated || is_fragile {
                self.open.insert(*name);
            }
            // An absent node has yet to add the server that the file adopts.
            if let Name::Line(server) = name
                && is_edited
            {
                self.open.extend([Name::Weight(server), Name::State(server)]);
            }
        }

        if self.uncommitted.is_some() || !network.has_quorum(node) {
            self.changed.extend(changed);
            if self.uncommitted.replace(files.clone()).is_some_and(|last| last != *files) {
                self.open.extend(&self.changed);
            }
        }
    }

    /// Call this after messages have been delivered.
    pub fn update(&mut self, network: &Network, model: &mut Cluster) {
        for name in &self.open {
            model.leave_open(*name, None);
        }
        if network.has_empty_queues() {
            self.uncommitted = None;
            self.changed.clear();
            self.open.clear();
        }
        if network.is_whole() && network.lagging.is_none() {
            self.unreported.clear();
        }
        self.undated.retain(|name| model.files.iter().any(|files| model.is_edit(*name, files)));
    }
}
