//! Maintenance flags of the nodes.
//!
//! A flag has no entry type of its own, so that the format of the Raft log and snapshots stays unchanged.
//! Instead it is stored as a [`Decision::Sections`] entry, which normally holds hashes of a node's
//! configuration, under a node ID that no real node has. That ID is derived from the node's name, so the
//! flag still applies to a replacement node with the same name.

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
