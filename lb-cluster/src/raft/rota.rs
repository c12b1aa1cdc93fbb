//! Alternating heartbeat schedule. The leader and half of its followers form a quorum, so while all
//! respond, each heartbeat goes to one half in turn. The lease is renewed just as often, at half
//! the cost.

use super::Types;
use crate::state::NodeId;
use openraft::RaftMetrics;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Number of heartbeats sent to all followers after one of them fails to respond in time.
const PROBATION: u32 = 20;

/// Shared handle to a leader's heartbeat schedule.
#[derive(Clone, Debug, Default)]
pub(super) struct Rota(Arc<Mutex<Turns>>);

#[derive(Debug, Default)]
struct Turns {
    /// Whether the heartbeat interval is too long for any follower to be skipped.
    are_rare: bool,
    /// Remaining number of heartbeats that go to all followers.
    probation: u32,
    /// Selects the half of the followers that was skipped last.
    odd: bool,
    /// Followers skipped in the current heartbeat.
    off: BTreeSet<NodeId>,
    /// Followers that have not yet responded to the current heartbeat.
    waited: BTreeSet<NodeId>,
}

impl Rota {
    /// Creates a schedule. Followers are skipped only if each still receives three heartbeats per
    /// maximum election timeout.
    pub(super) fn new(heartbeat: Duration, election: Duration) -> Self {
        Self(Arc::new(Mutex::new(Turns { are_rare: heartbeat * 2 * 3 > election, ..Turns::default() })))
    }

    fn lock(&self) -> MutexGuard<'_, Turns> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a heartbeat round. `others` lists the other voters, or is empty if skipping half of
    /// them is unsafe.
    pub(super) fn begin(&self, others: &[NodeId]) {
        self.lock().begin(others);
    }

    /// Returns whether to skip `node` in the current round. Returns true at most once per round.
    pub(super) fn leaves_out(&self, node: NodeId) -> bool {
        self.lock().off.remove(&node)
    }

    /// Records a heartbeat response from `node`.
    pub(super) fn answered(&self, node: NodeId) {
        self.lock().waited.remove(&node);
    }
}

impl Turns {
    fn begin(&mut self, others: &[NodeId]) {
        let all_well = self.waited.is_empty() && !others.is_empty() && !self.are_rare;
        self.probation = if all_well { self.probation.saturating_sub(1) } else { PROBATION };
        self.odd = !self.odd;
        let is_off = |index: usize| self.probation == 0 && (index % 2 == 1) == self.odd;
        let (off, on): (Vec<_>, Vec<_>) = others.iter().enumerate().partition(|(index, _)| is_off(*index));
        self.off = off.into_iter().map(|(_, node)| *node).collect();
        self.waited = on.into_iter().map(|(_, node)| *node).collect();
    }
}

/// Returns the other voters if half of them plus this node form a quorum, and an empty list
/// otherwise. That requires an odd number of voters and no joint consensus.
pub(super) fn others(metrics: &RaftMetrics<Types>) -> Vec<NodeId> {
    let [voters] = metrics.membership_config.membership().get_joint_config().as_slice() else {
        return Vec::new();
    };
    let is_fair = voters.contains(&metrics.id) && voters.len() % 2 == 1;
    voters.iter().copied().filter(|node| is_fair && *node != metrics.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts a round and returns the IDs of the nodes that receive the heartbeat.
    fn beat(rota: &Rota, others: &[NodeId]) -> Vec<u64> {
        rota.begin(others);
        others.iter().filter(|node| !rota.leaves_out(**node)).map(|node| node.0).collect()
    }

    fn answer(rota: &Rota, nodes: &[u64]) {
        nodes.iter().for_each(|node| rota.answered(NodeId(*node)));
    }

    #[test]
    fn halves_take_turns_while_all_answer() {
        let (rota, others) = (Rota::default(), [2, 3, 4, 5].map(NodeId));
        let mut heard = Vec::new();
        for _ in 0..4 {
            heard.push(beat(&rota, &others));
            answer(&rota, &heard[heard.len() - 1]);
        }
        assert_eq!(heard, [[2, 4], [3, 5], [2, 4], [3, 5]]);
    }

    #[test]
    fn all_hear_a_leader_that_one_has_not_answered() {
        let (rota, others) = (Rota::default(), [2, 3].map(NodeId));
        assert_eq!(beat(&rota, &others), [2]);
        for _ in 0..PROBATION {
            assert_eq!(beat(&rota, &others), [2, 3]);
            answer(&rota, &[2, 3]);
        }
        assert_eq!(beat(&rota, &others).len(), 1);
    }

    #[test]
    fn all_hear_each_heartbeat_where_heartbeats_are_rare() {
        let (others, election) = ([2, 3].map(NodeId), Duration::from_millis(300));
        for (heartbeat, heard) in [(50, 1), (51, 2), (100, 2)] {
            let rota = Rota::new(Duration::from_millis(heartbeat), election);
            assert_eq!(beat(&rota, &others).len(), heard, "{heartbeat}");
        }
    }

    #[test]
    fn a_node_is_left_out_of_one_heartbeat_only() {
        let (rota, others) = (Rota::default(), [2, 3].map(NodeId));
        rota.begin(&others);
        assert!(rota.leaves_out(NodeId(3)) && !rota.leaves_out(NodeId(3)));
    }
}
