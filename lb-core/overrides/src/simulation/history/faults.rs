//! The steps in which nodes stop, start, lag or lose each other.

use super::{History, SECOND};
use crate::simulation::files::Files;
use std::collections::BTreeSet;

impl History {
    /// A crash. Only the survivor of a pair is left without a quorum.
    pub(super) fn stop(&mut self, node: usize) -> Option<()> {
        let left = self.network.running().len() - 1;
        let is_pair = self.network.nodes.len() == 2 && left == 1;
        if self.network.cut_off.is_some() || (2 * left <= self.network.nodes.len() && !is_pair) {
            return None;
        }
        self.note(format!("node {node}: stop"));
        self.network.stop(node);
        self.model.stop(node);
        Some(())
    }

    /// The files of the node may have been updated while it was down.
    pub(super) fn start(&mut self, _: usize) -> Option<()> {
        let node = self.network.nodes.iter().position(|node| !node.is_running)?;
        let is_updated = self.random.bool() && self.model.files[node] != self.files;
        self.note(format!("node {node}: start{}", if is_updated { " with the newest files" } else { "" }));
        let files = if is_updated { self.files.clone() } else { self.model.files[node].clone() };
        self.start_with(node, &files);
        Some(())
    }

    fn start_with(&mut self, node: usize, files: &Files) {
        self.network.pass_time(SECOND);
        self.network.start(node, files);
        self.load_in_model(node, files, &BTreeSet::new());
    }

    pub(super) fn replace(&mut self, node: usize) -> Option<()> {
        if self.network.is_alone() || !self.network.is_whole() {
            return None;
        }
        self.note(format!("node {node}: replace"));
        self.network.replace(node, &self.files);
        self.model.replace(node, &self.files);
        Some(())
    }

    /// All running nodes crash, and start again.
    pub(super) fn stop_all(&mut self, _: usize) -> Option<()> {
        if self.network.is_alone() || self.network.cut_off.is_some() {
            return None;
        }
        self.note("all nodes restart".to_owned());
        let nodes = self.network.running();
        for node in &nodes {
            self.network.stop(*node);
        }
        self.model.stop_all();
        for node in nodes {
            self.start_with(node, &self.model.files[node].clone());
        }
        Some(())
    }

    /// Cuts `node` off, or ends the partition.
    pub(super) fn partition(&mut self, node: usize) -> Option<()> {
        if self.network.cut_off.is_some() {
            self.note("the partition ends".to_owned());
            self.network.heal();
        } else if self.network.is_whole() && !self.network.is_alone() && self.random.bool() {
            self.note(format!("node {node}: cut off"));
            self.network.cut_off = Some(node);
        } else {
            return None;
        }
        self.network.pass_time(SECOND);
        Some(())
    }

    /// Keeps `node` from following the log, or lets the lagging node catch up.
    pub(super) fn lag(&mut self, node: usize) -> Option<()> {
        if let Some(node) = self.network.lagging.take() {
            self.note(format!("node {node}: follow"));
        } else if self.network.is_alone() {
            return None;
        } else {
            self.note(format!("node {node}: lag"));
            self.network.lagging = Some(node);
        }
        Some(())
    }

    /// Ends all faults.
    pub(super) fn repair(&mut self) {
        if self.network.lagging.is_some() {
            self.lag(0);
        }
        if self.network.cut_off.is_some() {
            self.partition(0);
        }
        self.settle();
        while self.start(0).is_some() {
            self.settle();
        }
    }
}
