//! What this node has received from each peer. No I/O.

use crate::state::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Time without a request after which a peer counts as gone.
const PEER_TIMEOUT: Duration = Duration::from_secs(4);
/// Time after a node's start within which all nodes have exchanged a request, and so agree on the time.
const CLOCK_SETTLING_TIME: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Peers {
    /// This node's ID, once it has started.
    me: Option<NodeId>,
    states: BTreeMap<NodeId, PeerState>,
    /// This node's latest probe.
    probe: u64,
    /// The peers whose open connections must be removed from the tables.
    to_discount: BTreeSet<NodeId>,
    /// The peers that respond but send nothing, because their proxy has not started or shares no state this way.
    indifferent: BTreeSet<NodeId>,
    /// Whether a peer has started or gone since [`Self::take_change`].
    has_changed: bool,
    /// The time at which this node last received the first request of a peer's run.
    last_start: Option<Instant>,
}

struct PeerState {
    /// The ID of the peer's current run.
    incarnation: u64,
    /// The peer's time in its newest request.
    sent_at: u64,
    /// Time of the peer's last request, or `None` once it counts as gone.
    last_received: Option<Instant>,
    /// Whether the tables may count connections of the peer.
    has_connections: bool,
    /// Generation of the local tables when the current full sync from this peer started. The generation changes
    /// whenever a table is recreated.
    sync_generation: u64,
    /// Generation of the local tables at the last completed full sync from this peer, or 0 if another is needed.
    synced_generation: u64,
    /// The peer's latest probe.
    probe: u64,
    /// This node's latest probe that the peer has answered.
    answered_probe: u64,
}

/// What this node reports to one peer once it has sent it all queued updates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// This node's latest probe.
    pub(super) probe: u64,
    /// The ID of the peer's run, or 0 until the peer has sent a request.
    pub(super) incarnation: u64,
    /// The peer's latest probe.
    pub(super) answered_probe: u64,
}

impl Peers {
    pub(super) fn me(&self) -> Option<NodeId> {
        self.me
    }

    pub(super) fn set_me(&mut self, me: NodeId) {
        self.me = Some(me);
    }

    /// Records the arrival of a request that `peer` sent at `sent_at` on its clock. Returns false for a request that the
    /// peer has abandoned and a later one has overtaken.
    pub(super) fn start_request(
        &mut self,
        peer: NodeId,
        incarnation: u64,
        sent_at: u64,
        now: Instant,
    ) -> bool {
        if let Some(state) = self.states.get_mut(&peer).filter(|state| state.incarnation == incarnation) {
            if sent_at < state.sent_at {
                return false;
            }
            state.sent_at = sent_at;
            state.last_received = Some(now);
            state.has_connections = true;
            return true;
        }

        self.indifferent.remove(&peer);
        // The connections of an earlier run have ended with it.
        self.discount_connections(peer);
        self.has_changed = true;
        self.last_start = Some(now);
        let state = PeerState {
            incarnation,
            sent_at,
            last_received: Some(now),
            has_connections: true,
            sync_generation: 0,
            synced_generation: 0,
            probe: 0,
            answered_probe: 0,
        };
        self.states.insert(peer, state);
        true
    }

    /// Records that a request was applied to the tables of `generation`. `full_sync_flags` marks the first and the last request of a
    /// full sync. Returns whether this node needs a full sync from the peer.
    pub(super) fn finish_request(
        &mut self,
        peer: NodeId,
        full_sync_flags: Option<(bool, bool)>,
        generation: u64,
    ) -> bool {
        let Some(state) = self.states.get_mut(&peer) else { return true };
        let (starts_full_sync, ends_full_sync) = full_sync_flags.unwrap_or_default();
        if starts_full_sync {
            state.sync_generation = generation;
        }
        if ends_full_sync {
            state.synced_generation = state.sync_generation;
        }
        state.synced_generation != generation
    }

    /// Returns whether the nodes' clocks agree. A node that has just started may be behind the others, or raise theirs.
    pub(super) fn have_clocks_settled(&self, now: Instant) -> bool {
        self.last_start.is_some_and(|start| now.saturating_duration_since(start) > CLOCK_SETTLING_TIME)
    }

    /// Records a peer's probe. Returns whether it is new.
    pub(super) fn receive_probe(&mut self, peer: NodeId, probe: u64) -> bool {
        self.states.get_mut(&peer).is_some_and(|state| raise(&mut state.probe, probe))
    }

    /// Records a peer's answer to a probe of this node. Returns whether it is new.
    pub(super) fn receive_answer(&mut self, peer: NodeId, probe: u64) -> bool {
        self.states.get_mut(&peer).is_some_and(|state| raise(&mut state.answered_probe, probe))
    }

    pub(super) fn start_probe(&mut self) -> u64 {
        self.probe += 1;
        self.probe
    }

    /// Records that `peer` wants no full sync from this node. Returns true if that shows that it runs no stream.
    pub(super) fn record_indifference(&mut self, peer: NodeId) -> bool {
        !self.states.contains_key(&peer) && self.indifferent.insert(peer)
    }

    pub(super) fn has_answered(&self, peer: NodeId, probe: u64) -> bool {
        self.indifferent.contains(&peer)
            || self.states.get(&peer).is_some_and(|state| state.answered_probe >= probe)
    }

    /// Returns the peers that do not count as gone.
    pub(super) fn present(&self) -> Vec<NodeId> {
        self.states.iter().filter(|(_, state)| state.last_received.is_some()).map(|(peer, _)| *peer).collect()
    }

    pub(super) fn has_synced(&self, peer: NodeId) -> bool {
        self.states.get(&peer).is_some_and(|state| state.synced_generation != 0)
    }

    /// Returns whether the tables of `generation` have received a full sync from `peer`.
    pub(super) fn has_synced_generation(&self, peer: NodeId, generation: u64) -> bool {
        self.states.get(&peer).is_some_and(|state| state.synced_generation == generation)
    }

    /// Returns whether a peer that is in contact has yet to complete its full sync.
    pub(super) fn is_receiving_sync(&self) -> bool {
        self.unsynced().next().is_some()
    }

    /// Returns whether such a peer is known to have data. The full sync of one without any is a single request.
    pub(super) fn lacks_data(&self) -> bool {
        self.unsynced().any(|state| state.sync_generation != 0)
    }

    fn unsynced(&self) -> impl Iterator<Item = &PeerState> {
        self.states.values().filter(|state| state.last_received.is_some() && state.synced_generation == 0)
    }

    pub(super) fn progress_for(&self, peer: NodeId) -> Progress {
        let state = self.states.get(&peer);
        Progress {
            probe: self.probe,
            incarnation: state.map_or(0, |state| state.incarnation),
            answered_probe: state.map_or(0, |state| state.probe),
        }
    }

    /// Queues the removal of a peer's connections from the tables. If the peer is still running, its next request fails to
    /// find this node in sync, and a full sync brings them back.
    pub(super) fn discount_connections(&mut self, peer: NodeId) {
        if let Some(state) = self.states.get_mut(&peer).filter(|state| state.has_connections) {
            state.has_connections = false;
            state.sync_generation = 0;
            state.synced_generation = 0;
            self.to_discount.insert(peer);
        }
    }

    pub(super) fn take_discounted(&mut self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.to_discount)
    }

    /// Gives up on the peers that have been silent for [`PEER_TIMEOUT`], and forgets those that are no members either.
    pub(super) fn expire(&mut self, is_member: impl Fn(NodeId) -> bool, now: Instant) {
        let mut gone = Vec::new();
        for (peer, state) in &mut self.states {
            if state.last_received.take_if(|at| now.saturating_duration_since(*at) > PEER_TIMEOUT).is_some() {
                gone.push(*peer);
            }
        }
        for peer in gone {
            self.discount_connections(peer);
            self.has_changed = true;
        }
        self.indifferent.retain(|peer| is_member(*peer));
        self.states.retain(|peer, state| state.last_received.is_some() || is_member(*peer));
    }

    pub(super) fn has_changed(&self) -> bool {
        self.has_changed
    }

    /// Returns whether a peer has started or gone since the previous call.
    pub(super) fn take_change(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }
}

/// Raises `number` to `new`, and returns whether that has changed it.
fn raise(number: &mut u64, new: u64) -> bool {
    let is_raised = new > *number;
    *number = new.max(*number);
    is_raised
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(2);

    fn synced(now: Instant) -> Peers {
        let mut peers = Peers::default();
        assert!(peers.start_request(PEER, 7, 100, now));
        assert!(!peers.finish_request(PEER, Some((true, true)), 1));
        assert!(peers.take_change() && peers.take_discounted().is_empty());
        peers
    }

    #[test]
    fn overtaken_request_is_dropped_unless_the_peer_has_restarted() {
        let now = Instant::now();
        let mut peers = synced(now);
        assert!(!peers.start_request(PEER, 7, 99, now));
        assert!(peers.start_request(PEER, 8, 1, now));
        assert!(peers.take_change());
        assert_eq!(peers.take_discounted(), [PEER].into());
    }

    #[test]
    fn discounted_peer_needs_a_whole_new_full_sync() {
        let now = Instant::now();
        let mut peers = synced(now);
        peers.finish_request(PEER, Some((true, false)), 1);
        peers.discount_connections(PEER);
        assert!(peers.finish_request(PEER, Some((false, true)), 1));
        assert!(!peers.finish_request(PEER, Some((true, true)), 1));
    }

    #[test]
    fn sync_is_awaited_for_as_long_as_its_sender_is_in_contact() {
        let start = Instant::now();
        let mut peers = Peers::default();
        for seconds in 0..60 {
            let now = start + Duration::from_secs(seconds);
            peers.start_request(PEER, 7, seconds, now);
            peers.finish_request(PEER, Some((seconds == 0, false)), 1);
            peers.expire(|_| true, now);
            assert!(peers.is_receiving_sync() && peers.lacks_data());
        }
        peers.expire(|_| true, start + Duration::from_secs(70));
        assert!(!peers.is_receiving_sync());
        assert!(!synced(start).is_receiving_sync());
    }

    #[test]
    fn silent_peer_is_given_up_once() {
        let now = Instant::now();
        let mut peers = synced(now);
        for (seconds, is_given_up) in [(3, false), (5, true), (6, false)] {
            peers.expire(|_| true, now + Duration::from_secs(seconds));
            assert_eq!([peers.take_change(), !peers.take_discounted().is_empty()], [is_given_up; 2]);
        }
    }
}
