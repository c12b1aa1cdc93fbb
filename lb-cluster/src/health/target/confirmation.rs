//! Decides which cluster-wide health state (a `Ruling`) to propose for a server, from the check results of
//! this node and its peers.

use super::{CHECK_GRACE, CONFIRMING_PEERS, Outputs, PeerResult, Target, request_confirmation};
use crate::health::assignment::ProbeGroup;
use crate::health::flapping::FlapDetector;
use crate::health::votes::tally;
use crate::messages::health::Standing;
use crate::state::{NodeId, Ruling};
use std::time::Duration;

/// Keeps several nodes from proposing the same server failure to Raft at once. The node assigned to check the
/// server proposes immediately. The next node in line waits this long, the one after it twice as long, and so
/// on.
const PROPOSAL_STAGGER: Duration = Duration::from_millis(50);
/// Delay before proposing a server's health state to Raft again, if the first proposal has not taken
/// effect.
const PROPOSAL_RETRY_DELAY: Duration = Duration::from_millis(500);

impl Target {
    /// Returns the health state, such as up or down, that this node should propose to Raft for the server.
    /// Returns `None` if nothing needs to change or more check results are needed.
    ///
    /// `votes` lists the nodes whose checks led to the current state, each with whether its check passed.
    pub(crate) fn decide(
        &mut self,
        group: &ProbeGroup,
        votes: &[(NodeId, bool)],
        now: Duration,
        out: &mut Outputs,
    ) -> Option<Ruling> {
        if !group.quorum {
            return None;
        }

        let own = self.local.as_ref().filter(|own| !own.is_stale)?.view.standing;
        let ruling = match self.ruling {
            Ruling::Up | Ruling::Stopping if own == Standing::Down => self.confirm(group, now, out)?,
            _ if !group.is_prober() => return None,
            Ruling::Up | Ruling::Stopping => own.ruling(),
            Ruling::Disputed => self.settle_dispute(own, group, now)?,
            Ruling::Down => {
                if own == Standing::Down {
                    self.request_second_opinion(group, votes, out);
                }
                self.reconsider(group, now)?
            }
            Ruling::Held if FlapDetector::hold_expired(self.passing_since, self.inter, now) => own.ruling(),
            Ruling::Held => return None,
        };

        let ruling = if self.flapping.would_flap(ruling, self.inter, now) { Ruling::Held } else { ruling };
        let is_proposed =
            self.proposed.is_some_and(|(same, at)| same == ruling && now < at + PROPOSAL_RETRY_DELAY);
        if ruling == self.ruling || is_proposed {
            return None;
        }
        self.proposed = Some((ruling, now));
        Some(ruling)
    }

    /// Requests that peers confirm a server failure seen by this node, and returns the outcome once enough of
    /// them have responded. Starts with `CONFIRMING_PEERS` peers. If one of them finds the server up, extends
    /// the request to all peers.
    fn confirm(&mut self, group: &ProbeGroup, now: Duration, out: &mut Outputs) -> Option<Ruling> {
        let suspicion = self.suspicion.as_mut()?;
        let (round, requested) = suspicion.down_round?;
        if now < requested + PROPOSAL_STAGGER * group.rank() {
            return None;
        }

        let total_peers = group.others().count();
        suspicion.all_queried |= total_peers <= CONFIRMING_PEERS;
        let has_timed_out = now >= requested + self.inter * 2 + CHECK_GRACE;
        let mut good = 0;
        // This node's own failed check is the first vote.
        let mut bad = 1;
        let mut pending = 0;
        let peer_count = if suspicion.all_queried { total_peers } else { CONFIRMING_PEERS };
        for node in group.others().take(peer_count) {
            // Send the recheck request to each peer that has not had it yet, such as one that replaces an
            // unreachable peer.
            if suspicion.queried.insert(node) {
                request_confirmation(self.id, round, std::iter::once(node), out);
            }
            match self.peer_results.get(&node) {
                Some(peer) if peer.round >= round && peer.view.good => good += 1,
                Some(peer) if peer.round >= round => bad += 1,
                // The peer has only answered an earlier recheck request, but its check failed. Count that
                // too, because the check ran after the server first failed on this node.
                Some(peer) if peer.round >= suspicion.first_round && !peer.view.good => bad += 1,
                _ if has_timed_out => {}
                _ => pending += 1,
            }
        }

        let ruling = tally(good, bad, pending, suspicion.all_queried);
        if ruling == Some(Ruling::Disputed) && !suspicion.all_queried {
            suspicion.all_queried = true;
            return self.confirm(group, now, out);
        }
        ruling
    }

    /// Returns the last check result from peer `node`, unless it is more than about three check intervals
    /// old. A peer that disagrees about the server's health reports every check, so its result stays fresh.
    fn recent_result(&self, node: NodeId, now: Duration) -> Option<&PeerResult> {
        self.peer_results.get(&node).filter(|peer| now <= peer.at + self.inter * 3 + CHECK_GRACE)
    }

    /// Handles a server on whose health the nodes have disagreed. Returns its new state once they all agree
    /// again, and `None` until then.
    fn settle_dispute(&self, own: Standing, group: &ProbeGroup, now: Duration) -> Option<Ruling> {
        let has_timed_out = now >= self.ruling_applied_at + self.inter * 3 + CHECK_GRACE;
        for node in group.others() {
            match self.recent_result(node, now) {
                Some(peer) if peer.view.standing.is_up() != own.is_up() => return None,
                None if !has_timed_out => return None,
                _ => {}
            }
        }

        if !own.is_up() {
            return Some(Ruling::Down);
        }
        // All nodes now report the server up. Wait until the disagreement is three check intervals old anyway,
        // because a server that fails intermittently may fail again.
        if now < self.ruling_applied_at + self.inter * 3 {
            return None;
        }
        Some(own.ruling())
    }

    /// Requests a second opinion on a server that too few nodes have declared down. For example, a single
    /// node may have done so only because it cannot reach the server. The request goes to the peers that did
    /// not vote.
    fn request_second_opinion(&mut self, group: &ProbeGroup, votes: &[(NodeId, bool)], out: &mut Outputs) {
        let has_voted = |node: &NodeId| {
            self.second_opinion_peers.contains(node) || votes.iter().any(|(known, _)| known == node)
        };
        let voters = group.others().filter(has_voted).count();
        if voters >= CONFIRMING_PEERS || (1 + voters) * 2 > group.all.len() {
            return;
        }
        let others: Vec<_> = group.others().filter(|node| !has_voted(node)).collect();
        self.round = self.round.saturating_add(1);
        request_confirmation(self.id, self.round, others.iter().copied(), out);
        self.second_opinion_peers.extend(others);
    }

    /// Returns the new cluster-wide health state for a server marked down, if it has recovered or other
    /// nodes can reach it.
    fn reconsider(&self, group: &ProbeGroup, now: Duration) -> Option<Ruling> {
        let own = &self.local.as_ref()?.view;
        if self.passes_despite_down_ruling {
            return Some(Ruling::Disputed);
        }

        let mut peers = group.others().filter_map(|node| self.recent_result(node, now));
        if own.standing.is_up()
            && let Some(since) = self.passing_since
        {
            // The nodes disagree if a peer reported the server down after this node's checks began to pass.
            let is_disputed = peers.any(|peer| !peer.view.standing.is_up() && peer.at > since);
            return Some(if is_disputed { Ruling::Disputed } else { own.standing.ruling() });
        }

        let passing = peers.filter(|peer| peer.view.confirmed_state() == Some(true)).count();
        (passing * 2 >= group.all.len()).then_some(Ruling::Disputed)
    }
}
