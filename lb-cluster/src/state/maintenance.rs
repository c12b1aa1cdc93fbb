//! Maintenance flags of the nodes.
//!
//! A flag is stored in the Raft log as a [`Decision::Sections`] entry under a made-up node ID. Such entries
//! normally hold hashes of a node's configuration. Reusing that entry type keeps the format of the log and
//! snapshots unchanged.
//!
//! The made-up ID is a hash of the node's name, so the flag also applies to a replacement with the same name.

use super::{Decision, NodeId, Sections, State};
use xxhash_rust::xxh3::xxh3_64;

fn key(name: &str) -> (NodeId, String) {
    let key = format!("(maintenance {name})");
    (NodeId(xxh3_64(key.as_bytes())), key)
}

impl Decision {
    /// Returns the log entry that puts node `name` into maintenance or takes it out.
    pub(crate) fn maintenance(name: &str, on: bool) -> Self {
        let (node, name) = key(name);
        Self::Sections(Sections {
            node,
            name,
            sections: on.then(|| ("on".to_owned(), 0)).into_iter().collect(),
        })
    }
}

impl State {
    /// Returns whether node `name` is in maintenance.
    pub(crate) fn in_maintenance(&self, name: &str) -> bool {
        self.files.of(key(name).0).is_some_and(|flag| !flag.sections.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_of_different_nodes_are_independent() {
        let mut state = State::default();
        let mut set = |name, on| {
            state.apply(1, &Decision::maintenance(name, on));
            ["lb1", "lb2"].map(|name| state.in_maintenance(name))
        };
        assert_eq!(set("lb1", true), [true, false]);
        assert_eq!(set("lb2", true), [true, true]);
        assert_eq!(set("lb1", false), [false, true]);
    }
}
