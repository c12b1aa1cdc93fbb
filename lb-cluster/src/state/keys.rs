//! The public keys of invited nodes. Like the maintenance flags, they are stored as the sections of a fake node.

use super::{Decision, NodeId, Sections, State};
use crate::transport::trust::Pinned;
use xxhash_rust::xxh3::xxh3_64;

const PREFIX: &str = "(key) ";

impl Decision {
    /// Replaces the key of the node's name.
    pub(crate) fn pin(node: &Pinned) -> Self {
        let name = format!("{PREFIX}{}", node.member.name);
        let sections = [(serde_json::to_string(node).unwrap_or_default(), 0)].into();
        Self::Sections(Sections { node: NodeId(xxh3_64(name.as_bytes())), name, sections })
    }
}

impl State {
    pub(crate) fn keys(&self) -> Vec<Pinned> {
        let records = self.files().nodes().filter(|record| record.name.starts_with(PREFIX));
        records.filter_map(|record| serde_json::from_str(record.sections.keys().next()?).ok()).collect()
    }
}
