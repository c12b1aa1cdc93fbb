//! Records when each peer last responded, and with which election timeout it runs.

use crate::runtime::{now, since};
use crate::simulation::{is_rule_disabled, rule};
use crate::state::NodeId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Maximum interval between a running peer's requests. Even on an idle path, the peer sends reachability checks.
const MAX_REQUEST_INTERVAL: Duration = Duration::from_secs(3);

/// State of the network path to a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reach {
    #[default]
    Full,
    TcpOnly,
    UdpOnly,
    Unreachable,
}

/// This node's observations of one peer.
#[derive(Clone, Debug, Default)]
pub struct Contact {
    name: String,
    pub reach: Reach,
    /// Time of the last request or response from the peer.
    pub last_message: Option<Instant>,
    /// Time of the last response.
    last_response: Option<Instant>,
    /// Time of the last request that arrived over UDP.
    last_datagram: Option<Instant>,
    /// Time of the last request that arrived while the peer was unreachable.
    last_one_way_request: Option<Instant>,
    /// Whether the last request failed.
    is_failing: bool,
    /// Time at which contact resumed: that of the last late response, or of the first message after a failed request.
    pub(super) resumed: Option<Instant>,
    /// The peer's maximum election timeout. After each heartbeat, the peer refuses to vote for this long.
    pub(super) election_timeout: Option<Duration>,
    /// Estimate of the time that the peer needs to store log entries.
    pub(super) write_time: Duration,
}

#[derive(Debug, Default)]
struct State {
    peers: BTreeMap<NodeId, Contact>,
    /// The set of voters, or two sets in joint consensus.
    voters: Vec<BTreeSet<NodeId>>,
}

/// Shared handle to the observations of all peers of one Raft instance.
#[derive(Clone, Debug, Default)]
pub struct Contacts(Arc<Mutex<State>>);

impl Contacts {
    pub fn get(&self, node: NodeId) -> Contact {
        self.0.lock().peers.get(&node).cloned().unwrap_or_default()
    }

    /// Updates the membership. A former member is remembered for `election_timeout` after its last response, because
    /// that response may have been part of the quorum that renewed the leader's current lease.
    pub(super) fn set_members(
        &self,
        names: BTreeMap<NodeId, String>,
        voters: Vec<BTreeSet<NodeId>>,
        election_timeout: Duration,
    ) {
        let mut state = self.0.lock();
        state.voters = voters;
        state
            .peers
            .retain(|node, peer| names.contains_key(node) || peer.has_responded_within(election_timeout));
        for (node, name) in names {
            state.peers.entry(node).or_default().name = name;
        }
    }

    pub(super) fn record_request(&self, name: &str, is_datagram: bool) {
        for peer in self.0.lock().peers.values_mut().filter(|peer| peer.name == name) {
            peer.record_message(false);
            peer.last_one_way_request =
                if peer.reach == Reach::Unreachable { peer.last_message } else { None };
            if is_datagram {
                peer.last_datagram = peer.last_message;
            }
        }
    }

    /// Records the response to a request that was `sent` at that time. A late response counts as an interruption.
    pub(super) fn record_response(
        &self,
        node: NodeId,
        sent: Instant,
        is_late: bool,
        election_timeout: Duration,
    ) {
        let mut state = self.0.lock();
        let peer = state.peers.entry(node).or_default();
        // A reordered response may date from before the peer's restart, so it may only lower the timeout.
        let is_in_order = peer.last_response.is_none_or(|last| last < sent);
        let is_shorter = peer.election_timeout.is_some_and(|known| election_timeout < known);
        if is_in_order || is_shorter {
            peer.election_timeout = Some(election_timeout);
        }
        peer.record_message(is_late);
        peer.last_response = peer.last_message;
    }

    /// Records the failure of a request, unless a message has arrived from `node` since the request was `sent`.
    pub(super) fn record_failure(&self, node: NodeId, sent: Instant) {
        if let Some(peer) = self.0.lock().peers.get_mut(&node)
            && peer.last_message.is_none_or(|last| last < sent)
        {
            peer.is_failing = true;
        }
    }

    /// Records that `node` needed at least `time` to store the entries of a request. The estimate falls by at most a
    /// quarter per call, because a retried request is misleadingly fast if the first attempt has stored the entries.
    pub(super) fn record_write(&self, node: NodeId, time: Duration) {
        if let Some(peer) = self.0.lock().peers.get_mut(&node) {
            peer.write_time = time.max(peer.write_time * 3 / 4);
        }
    }

    /// Stores the state of the path to `node`, and returns whether it has changed.
    pub(super) fn set_reach(&self, node: NodeId, reach: Reach) -> bool {
        let mut state = self.0.lock();
        let Some(peer) = state.peers.get_mut(&node) else { return false };
        let has_changed = peer.reach != reach;
        peer.reach = reach;
        has_changed
    }

    /// Returns the shortest maximum election timeout of this node, the voters and any peer that has responded recently.
    /// A leader's lease must not last longer than that.
    pub fn shortest_election_timeout(&self, own_timeout: Duration) -> Duration {
        // The simulator can disable this safety rule, to prove that its checks detect the resulting faults.
        if is_rule_disabled(rule::SHORTEST_TIMEOUT) {
            return own_timeout;
        }

        let state = self.0.lock();
        let is_voter = |node| state.voters.iter().any(|voters| voters.contains(node));
        let peers = state
            .peers
            .iter()
            .filter(|(node, peer)| is_voter(*node) || peer.has_responded_within(own_timeout));
        peers.filter_map(|(_, peer)| peer.election_timeout).fold(own_timeout, Duration::min)
    }

    /// Returns whether `me` and the peers that have responded within `time` form a quorum.
    pub(super) fn reaches_quorum(&self, me: NodeId, time: Duration) -> bool {
        self.spare_voters(me, |peer| peer.has_responded_within(time)).is_some()
    }

    /// Returns whether those of `nodes` that are `me` or have responded within `time` form a quorum.
    pub(super) fn reaches_quorum_among(&self, me: NodeId, nodes: &[NodeId], time: Duration) -> bool {
        let state = self.0.lock();
        let has_responded =
            |node: &NodeId| state.peers.get(node).is_some_and(|peer| peer.has_responded_within(time));
        state.spare_voters(|node| nodes.contains(node) && (*node == me || has_responded(node))).is_some()
    }

    /// Returns how many more voters can fail before the quorum is lost, or `None` if it is lost.
    pub(super) fn tolerated_failures(&self, me: NodeId) -> Option<usize> {
        self.spare_voters(me, |peer| peer.reach != Reach::Unreachable)
    }

    fn spare_voters(&self, me: NodeId, is_up: impl Fn(&Contact) -> bool) -> Option<usize> {
        let state = self.0.lock();
        state.spare_voters(|node| *node == me || state.peers.get(node).is_some_and(&is_up))
    }
}

impl State {
    /// Returns by how many the available voters exceed a quorum, or `None` if they are no quorum.
    fn spare_voters(&self, is_available: impl Fn(&NodeId) -> bool) -> Option<usize> {
        // Joint consensus needs a majority of each set of voters.
        let mut spare_per_set = Vec::new();
        for voters in &self.voters {
            let available = voters.iter().filter(|node| is_available(node)).count();
            let majority = voters.len() / 2 + 1;
            spare_per_set.push(available.checked_sub(majority)?);
        }
        Some(spare_per_set.into_iter().min().unwrap_or(0))
    }
}

impl Contact {
    /// Returns whether the peer sends requests, but answers none.
    pub fn is_one_way(&self) -> bool {
        self.last_one_way_request
            .is_some_and(|at| self.last_response < Some(at) && since(at) < MAX_REQUEST_INTERVAL)
    }

    /// Returns whether neither a response nor a datagram has arrived for `time`. Requests that arrive over TCP do not
    /// count, because they do not show whether UDP works.
    pub(super) fn is_untested_for(&self, time: Duration) -> bool {
        self.last_response.max(self.last_datagram).is_none_or(|at| since(at) >= time)
    }

    fn record_message(&mut self, is_late: bool) {
        self.last_message = Some(now());
        if self.is_failing || is_late {
            self.is_failing = false;
            self.resumed = self.last_message;
        }
    }

    fn has_responded_within(&self, time: Duration) -> bool {
        self.last_response.is_some_and(|at| since(at) < time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_request_from_an_unreachable_peer_shows_a_one_way_path() {
        let contacts = Contacts::default();
        let peer = NodeId(2);
        let election_timeout = Duration::from_secs(1);
        contacts.set_members([(peer, "b".to_owned())].into(), Vec::new(), election_timeout);
        contacts.record_request("b", true);
        contacts.set_reach(peer, Reach::Unreachable);
        assert!(!contacts.get(peer).is_one_way(), "the peer may have died since");
        contacts.record_request("b", false);
        assert!(contacts.get(peer).is_one_way());
        contacts.record_response(peer, now(), false, election_timeout);
        assert!(!contacts.get(peer).is_one_way());
    }
}
