//! Decides whether this node is cut off from a server that its peers reach, which can move the VIP.
//!
//! Nodes check at different times, so their results also differ briefly whenever a server stops or restarts.
//! This node therefore counts as cut off only after a local failure, then a peer's success, and then another local
//! failure. A single outage of the server cannot cause that sequence.

use super::Target;
use crate::state::{NodeId, Ruling};
use std::time::Duration;

/// Check intervals after which the cluster would have declared a recovered server up.
const RECOVERY_INTERVALS: u32 = 3;

impl Target {
    /// Returns whether a peer has found the server up since the local checks began to fail.
    pub(super) fn is_failure_contradicted(&self) -> bool {
        let Some(since) = self.local.as_ref().and_then(|own| own.failing_since) else { return false };
        self.peer_results.values().any(|peer| peer.up_since.is_some() && peer.at > since)
    }

    /// Returns whether the cluster considers the server down, or the last check of each reporting peer has failed.
    pub(crate) fn is_down_elsewhere(&self) -> bool {
        let peers_fail =
            !self.peer_results.is_empty() && self.peer_results.values().all(|peer| !peer.view.good);
        self.ruling.is_up() == Some(false) || peers_fail
    }

    /// Returns the peers that reach the server although this node does not.
    pub(crate) fn reached_only_by(&self) -> impl Iterator<Item = NodeId> {
        let is_cut_off = move |up_since: Duration, reported: Duration| match (self.ruling, &self.local) {
            // No node uses a flapping server.
            (Ruling::Held, _) => false,
            (_, Some(own)) => own.fails_despite_peer,
            // This node has no result, because it follows the cluster's verdict. It is cut off if that stays down
            // although the peer has reported the server up for long enough to reverse it.
            (Ruling::Down, None) => {
                reported >= up_since.max(self.ruling_applied_at) + self.inter * RECOVERY_INTERVALS
            }
            (_, None) => false,
        };
        self.peer_results
            .iter()
            .filter_map(move |(node, peer)| is_cut_off(peer.up_since?, peer.at).then_some(*node))
    }
}
