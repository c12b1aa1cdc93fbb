//! Per-section fingerprints of the nodes' configurations, used to detect drift.

use super::NodeId;
use super::records::LEVEL_SECTION;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum size in bytes of one node's list of configuration section hashes, which must fit in one Raft log
/// entry.
const MAX_SIZE: usize = 48 << 10;
/// Bytes that a section needs besides its name: the name's length and the hash.
const SECTION_OVERHEAD: usize = 12;
/// Placeholder section name. Configuration sections that do not fit in `MAX_SIZE` share one hash, stored
/// under this name.
const OVERFLOW_SECTION: &str = "(all others)";

/// Fingerprints of one node's configuration sections.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sections {
    /// ID of the node.
    pub node: NodeId,
    /// Name of the node.
    pub name: String,
    /// Fingerprint of each section, by section name.
    pub sections: BTreeMap<String, u64>,
}

impl Sections {
    /// Builds a node's list of configuration section hashes. If the list would exceed `MAX_SIZE`, the
    /// remaining sections share one combined hash.
    pub fn new(node: NodeId, name: String, mut sections: Vec<(String, u64)>) -> Self {
        sections.sort();

        let mut size = 0;
        let mut hashes = BTreeMap::new();
        let mut overflow_hash = 0_u64;
        for (section, hash) in sections {
            size += section.len() + SECTION_OVERHEAD;
            if size > MAX_SIZE {
                overflow_hash = overflow_hash.rotate_left(5) ^ hash;
            } else {
                hashes.insert(section, hash);
            }
        }
        if overflow_hash != 0 {
            hashes.insert(OVERFLOW_SECTION.to_owned(), overflow_hash);
        }
        Self { node, name, sections: hashes }
    }

    /// Lists the sections in which `other` differs from this node's configuration.
    fn differences_from(&self, other: &Self) -> Vec<Difference> {
        let difference =
            |section: &String, how| Difference { node: other.name.clone(), section: section.clone(), how };

        let mut differences = Vec::new();
        for (section, hash) in &self.sections {
            match other.sections.get(section) {
                None => differences.push(difference(section, How::Missing)),
                Some(other_hash) if other_hash != hash => differences.push(difference(section, How::Differs)),
                Some(_) => {}
            }
        }
        for section in other.sections.keys() {
            if !self.sections.contains_key(section) {
                differences.push(difference(section, How::Added));
            }
        }
        differences
    }
}

/// Configuration fingerprints of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Files {
    nodes: BTreeMap<NodeId, Sections>,
}

/// Kind of difference between a local section and another node's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum How {
    /// Both nodes have the section, with different content.
    Differs,
    /// Only this node has the section.
    Missing,
    /// Only the other node has the section.
    Added,
}

/// Configuration section that differs between this node and another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Difference {
    /// Name of the other node.
    pub node: String,
    /// Name of the section.
    pub section: String,
    /// Kind of difference.
    pub how: How,
}

impl Files {
    /// Stores the hashes of a node's configuration sections, replacing those stored under the same node name.
    pub(super) fn insert(&mut self, published: &Sections) {
        self.nodes.retain(|_, known| known.name != published.name);
        self.nodes.insert(published.node, published.clone());
    }

    /// Returns the fingerprints of the configuration sections that `node` last published to the cluster.
    pub fn of(&self, node: NodeId) -> Option<&Sections> {
        self.nodes.get(&node)
    }

    /// Iterates over the fingerprints of all nodes that have published theirs.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &Sections> {
        self.nodes.values()
    }

    /// Lists the configuration sections that differ between this node (`own`) and each node for which
    /// `should_compare` returns true. Nodes without proxy sections, such as witnesses, are skipped.
    pub fn differences(&self, own: &Sections, should_compare: impl Fn(NodeId) -> bool) -> Vec<Difference> {
        let mut differences = Vec::new();
        for other in self.nodes.values() {
            if other.node != own.node && should_compare(other.node) && !other.sections.is_empty() {
                differences.extend(own.differences_from(other));
            }
        }
        // This pseudo-section only advertises a node's feature level, and is not part of its configuration.
        differences.retain(|difference| difference.section != LEVEL_SECTION);
        differences
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fingerprints(node: u64, sections: &[(&str, u64)]) -> Sections {
        let sections = sections.iter().map(|(name, number)| ((*name).to_owned(), *number));
        Sections::new(NodeId(node), format!("lb{node}"), sections.collect())
    }

    #[test]
    fn differences_name_node_and_section() {
        let mut files = Files::default();
        let own = fingerprints(1, &[("backend a", 1), ("backend b", 2)]);
        for node in
            [own.clone(), fingerprints(2, &[("backend a", 1), ("backend b", 2)]), fingerprints(3, &[])]
        {
            files.insert(&node);
        }
        assert!(files.differences(&own, |_| true).is_empty());
        files.insert(&fingerprints(2, &[("backend a", 9), ("backend c", 3)]));
        let found = files.differences(&own, |_| true);
        let found: Vec<_> = found.iter().map(|one| (&*one.node, &*one.section, one.how)).collect();
        let expected = [
            ("lb2", "backend a", How::Differs),
            ("lb2", "backend b", How::Missing),
            ("lb2", "backend c", How::Added),
        ];
        assert_eq!(found, expected);
        assert!(files.differences(&own, |node| node != NodeId(2)).is_empty());
        // A node whose data directory was wiped has a new ID but the same name, so its fingerprints replace
        // those stored under its old ID.
        let mut again = fingerprints(2, &[("backend a", 1), ("backend b", 2)]);
        again.node = NodeId(7);
        files.insert(&again);
        assert!(files.differences(&own, |_| true).is_empty());
    }

    #[test]
    fn sections_beyond_the_size_limit_are_combined() {
        let many = |changed: u64| {
            let section = |number: u64| (format!("backend number-{number:05}"), u64::from(number == changed));
            Sections::new(NodeId(1), "lb1".into(), (0..5000).map(section).collect())
        };
        let one = many(4999);
        let other = many(4998);
        assert!(one.sections.len() < 2000 && one.sections.contains_key(OVERFLOW_SECTION));
        assert_ne!(one, other);
    }
}
