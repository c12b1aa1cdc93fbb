//! Chooses which node runs each server's health checks. That node is called the server's prober. No I/O.
//!
//! All nodes compute the same ranking of nodes for a server, by rendezvous hashing. The prober is the
//! highest-ranked node that trusts its own checks. A node loses that trust when most of its checks fail at
//! once. When a node joins or leaves, only the servers assigned to that node change prober.

use crate::state::{NodeId, TargetId};
use std::cmp::Reverse;
use xxhash_rust::xxh3::xxh3_64;

/// Sorts `nodes` by their priority for running the health checks of the server `target`.
pub(super) fn order(target: TargetId, nodes: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
    let mut nodes: Vec<_> = nodes.into_iter().collect();
    nodes.sort_by_key(|node| Reverse((weight(target, *node), *node)));
    nodes
}

fn weight(target: TargetId, node: NodeId) -> u64 {
    let mut bytes = [0; 24];
    let (target_bytes, node_bytes) = bytes.split_at_mut(16);
    target_bytes.copy_from_slice(&target.0.to_le_bytes());
    node_bytes.copy_from_slice(&node.0.to_le_bytes());
    xxh3_64(&bytes)
}

/// The nodes that can check one server, from this node's point of view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProbeGroup {
    /// This node's ID.
    pub(super) me: NodeId,
    /// Reachable nodes on which the server is registered, including this node, in order of priority for
    /// checking the server.
    pub(super) all: Vec<NodeId>,
    /// Node responsible for checking the server.
    pub(super) prober: NodeId,
    /// Whether the cluster can commit a health state for the server, which requires a quorum.
    pub(super) quorum: bool,
}

impl ProbeGroup {
    /// Returns whether this node is the one responsible for checking the server.
    pub(super) fn is_prober(&self) -> bool {
        self.prober == self.me
    }

    /// Iterates over the other nodes in priority order.
    pub(super) fn others(&self) -> impl Iterator<Item = NodeId> {
        self.all.iter().copied().filter(|node| *node != self.me)
    }

    /// Returns this node's position in the line of nodes that can check the server. Only the node currently
    /// assigned to check it gets 0.
    pub(super) fn rank(&self) -> u32 {
        if self.is_prober() {
            return 0;
        }
        let before = self.all.iter().take_while(|node| **node != self.me).count();
        u32::try_from(before).unwrap_or(u32::MAX).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    #[test]
    fn servers_are_spread_evenly() {
        let nodes = [NodeId(0x1234), NodeId(0x9999), NodeId(7)];
        let mut counts = BTreeMap::<NodeId, usize>::new();
        for target in 0..3000 {
            *counts.entry(order(TargetId(target), nodes)[0]).or_default() += 1;
        }
        assert!(counts.values().all(|count| (900..1100).contains(count)), "{counts:?}");
    }

    proptest! {
        /// Removing a node leaves the relative order of the others unchanged.
        #[test]
        fn removing_a_node_moves_only_its_servers(target: u128, nodes in prop::collection::btree_set(any::<u64>(), 2..7)) {
            let before = order(TargetId(target), nodes.iter().copied().map(NodeId));
            for gone in &before {
                let after = order(TargetId(target), before.iter().copied().filter(|node| node != gone));
                let kept: Vec<_> = before.iter().copied().filter(|node| node != gone).collect();
                prop_assert_eq!(after, kept);
            }
        }
    }
}
