//! Tracks the exchanges with each peer, to decide whether this node may have missed a command. No I/O.
//!
//! Commands such as `purge cache` are sent directly to each node, without Raft. A node that may have missed one must
//! empty its caches before it serves a VIP.
//!
//! A node that receives a command from a client delays its response until each peer has confirmed it, or has been
//! out of contact for longer than [`SYNC_VALIDITY`]. A node that has synchronised with a majority within that time
//! thus has every answered command that a majority has confirmed.

use crate::messages::broadcasts::{Origins, ResetKey};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Time after an exchange for which this node assumes that it has all of the peer's commands. It is shorter than a
/// command's timeout, so that the issuing node can wait for it to expire.
pub(super) const SYNC_VALIDITY: Duration = Duration::from_millis(1500);

#[derive(Default)]
pub(super) struct Peer {
    /// The peer's version vector of commands, and its key for QUIC's stateless resets, according to its last message.
    pub(super) origins: Option<Origins>,
    pub(super) reset_key: Option<ResetKey>,
    /// Creation time of the peer's log. A change shows that the peer has restarted.
    pub(super) created: Option<u64>,
    /// Send time of the last request that the peer has answered.
    pub(super) last_synced: Option<Instant>,
    /// Time of the peer's last message.
    pub(super) last_received: Option<Instant>,
}

impl Peer {
    pub(super) fn is_synced(&self, now: Instant) -> bool {
        self.last_synced.is_some_and(|at| now < at + SYNC_VALIDITY)
    }
}

/// The other nodes that run proxies, by name, so that a replaced machine counts as a restarted one.
#[derive(Default)]
pub(super) struct Peers {
    all: BTreeMap<String, Peer>,
    /// The names of the voters, or `None` until this node is a member.
    voters: Option<Vec<String>>,
}

impl Peers {
    /// Returns the state of the peer `name`, creating it if necessary.
    pub(super) fn get(&mut self, name: &str) -> &mut Peer {
        self.all.entry(name.to_owned()).or_default()
    }

    pub(super) fn set_members(&mut self, voters: Vec<String>, is_member: impl Fn(&str) -> bool) {
        self.all.retain(|name, _| is_member(name));
        self.voters = Some(voters);
    }

    /// Returns whether this node has synchronised with every voter since its start.
    pub(super) fn has_synced_with_all(&self) -> bool {
        let Some(voters) = &self.voters else { return false };
        voters.iter().all(|name| self.all.get(name).is_some_and(|peer| peer.last_synced.is_some()))
    }

    /// Returns whether this node has recently synchronised with a majority.
    pub(super) fn is_up_to_date(&self, now: Instant) -> bool {
        let Some(voters) = &self.voters else { return false };

        // Both counts include this node.
        let total = voters.len() + 1;
        let peers = voters.iter().filter_map(|name| self.all.get(name));
        let synced = peers.filter(|peer| peer.is_synced(now)).count() + 1;
        synced * 2 > total
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_current_while_a_majority_is_synced() {
        let mut peers = Peers::default();
        let now = Instant::now();
        assert!(!peers.is_up_to_date(now), "not a member");
        peers.set_members(Vec::new(), |_| true);
        assert!(peers.is_up_to_date(now), "the only node");
        peers.set_members(vec!["b".into()], |_| true);
        assert!(!peers.is_up_to_date(now), "half of a pair");
        peers.set_members(vec!["b".into(), "c".into()], |_| true);
        peers.get("b").last_synced = Some(now);
        assert!(
            peers.is_up_to_date(now)
                && !peers.is_up_to_date(now + SYNC_VALIDITY)
                && !peers.has_synced_with_all()
        );
        peers.get("c").last_synced = Some(now);
        assert!(peers.is_up_to_date(now) && peers.has_synced_with_all());
    }
}
