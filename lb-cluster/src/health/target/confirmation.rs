//! Decides which cluster-wide health state (a `Ruling`) to propose for a server, from the check results of
//! this node and its peers.

use super::{CHECK_GRACE, CONFIRMING_PEERS, Outputs, PeerResult, Target, request_confirmation};
use crate::health::assignment::ProbeGroup;
use crate::health::flapping::FlapDetector;
use crate::health::votes::tally;
use crate::messages::health::Standing;
use crate::state::{NodeId, Ruling};
use std::time::Duration;

/// Delay before a node other than a server's assigned checker proposes a health state for it, multiplied by
/// that node's position in the server's ranking of nodes. Staggering avoids duplicate proposals.
const PROPOSAL_STAGGER: Duration = Duration::from_millis(50);
/// Delay before proposing a server's health state to Raft again, if the first proposal has not taken
/// effect.
const PROPOSAL_RETRY_DELAY: Duration = Duration::from_millis(500);

impl Target {
    /// Returns the cluster-wide health state to propose for the server. Returns `None` if the current state
    /// is still correct or check results are outstanding. `votes` lists the check result of each node that
    /// contributed to the current state.
    pub fn decide(
        &mut self,
        group: &ProbeGroup,
        votes: &[(NodeId, bool)],
        now: Duration,
        out: &mut Outputs,
    ) -> Option<Ruling> {
        let own = self.local.as_ref().filter(|_| group.quorum)?.view.standing;
        let ruling = match self.ruling {
            Ruling::Up | Ruling::Stopping if own == Standing::Down => self.confirm(group, now, out)?,
            _ if !group.is_prober() => return None,
            Ruling::Up | Ruling::Stopping => own.ruling(),
            Ruling::Disputed => self.settle_dispute(own, group, now)?,
            Ruling::Down => {
                if own == Standing::Down {
                    self.consult(group, votes, out);
                }
                self.reconsider(group, now)?
            }
            Ruling::Held if FlapDetector::hold_expired(self.passing_since, self.inter, now) => own.ruling(),
            Ruling::Held => return None,
        };
        let ruling = if self.flapping.would_flap(ruling, self.inter, now) { Ruling::Held } else { ruling };
        let waits = self.proposed.is_some_and(|(same, at)| same == ruling && now < at + PROPOSAL_RETRY_DELAY);
        if ruling == self.ruling || waits {
            return None;
        }
        self.proposed = Some((ruling, now));
        Some(ruling)
    }

    /// Counts the other nodes that confirm a health check failure seen by this node. Only a few nodes are
    /// queried at first, and all of them if those disagree.
    pub(super) fn confirm(&mut self, group: &ProbeGroup, now: Duration, out: &mut Outputs) -> Option<Ruling> {
        let suspicion = self.suspicion.as_mut()?;
        let (round, raised) = suspicion.down_round?;
        if now < raised + PROPOSAL_STAGGER * group.rank() {
            return None;
        }
        let all = group.others().count();
        suspicion.all_queried |= all <= CONFIRMING_PEERS;
        let late = now >= raised + self.inter * 2 + CHECK_GRACE;
        let (mut good, mut bad, mut pending) = (0, 1, 0);
        for node in group.others().take(if suspicion.all_queried { all } else { CONFIRMING_PEERS }) {
            // Ask the peer to check the server, unless it has been asked already. A peer can be new here
            // because the query was widened to all peers, or because it replaces an unreachable peer.
            if suspicion.queried.insert(node) {
                request_confirmation(self.id, round, std::iter::once(node), out);
            }
            match self.peer_results.get(&node) {
                Some(heard) if heard.round >= round => {
                    *if heard.view.good { &mut good } else { &mut bad } += 1
                }
                // Also count a failed check that the peer reported in response to an earlier request to
                // check this server. The peer must have run that check after the server first failed on
                // this node.
                Some(heard) if heard.round >= suspicion.first_round && !heard.view.good => bad += 1,
                _ if late => {}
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

    /// Returns a peer's check result if it is recent. Peers report every check while the nodes disagree, or
    /// while their own result contradicts the cluster's agreed state for the server.
    pub(super) fn recent_result(&self, node: NodeId, now: Duration) -> Option<&PeerResult> {
        self.peer_results.get(&node).filter(|heard| now <= heard.at + self.inter * 3 + CHECK_GRACE)
    }

    /// Returns the health state that ends a disagreement between the nodes about a server, once all of them
    /// agree.
    pub(super) fn settle_dispute(&self, own: Standing, group: &ProbeGroup, now: Duration) -> Option<Ruling> {
        let late = now >= self.since + self.inter * 3 + CHECK_GRACE;
        let (mut good, mut bad, mut pending) = if own.is_up() { (1, 0, 0) } else { (0, 1, 0) };
        for node in group.others() {
            match self.recent_result(node, now).map(|heard| heard.view.standing.is_up()) {
                Some(true) => good += 1,
                Some(false) => bad += 1,
                None if late => {}
                None => pending += 1,
            }
        }
        match (good, bad, pending) {
            (_, _, 1..) => None,
            // No node reports the server down. Still wait until three check intervals have passed since the
            // nodes began to disagree, so that a server that passes only some checks is not marked up too
            // early.
            (_, 0, _) if now < self.since + self.inter * 3 => None,
            (_, 0, _) => Some(own.ruling()),
            (0, _, _) => Some(Ruling::Down),
            _ => None,
        }
    }

    /// Requests checks from the peers that did not vote when the server was declared down, if their results
    /// could overturn that decision. A node that voted alone may be the only one unable to reach the
    /// server.
    fn consult(&mut self, group: &ProbeGroup, votes: &[(NodeId, bool)], out: &mut Outputs) {
        let has_voted =
            |node: &NodeId| self.consulted.contains(node) || votes.iter().any(|(known, _)| known == node);
        let heard = group.others().filter(has_voted).count();
        if heard >= CONFIRMING_PEERS || (1 + heard) * 2 > group.all.len() {
            return;
        }
        let others: Vec<_> = group.others().filter(|node| !has_voted(node)).collect();
        self.round = self.round.saturating_add(1);
        request_confirmation(self.id, self.round, others.iter().copied(), out);
        self.consulted.extend(others);
    }

    /// Returns the new cluster-wide health state for a server marked down, if it has recovered or other
    /// nodes can reach it.
    pub(super) fn reconsider(&self, group: &ProbeGroup, now: Duration) -> Option<Ruling> {
        let own = &self.local.as_ref()?.view;
        let heard = || group.others().filter_map(|node| self.recent_result(node, now));
        let good = heard().filter(|heard| heard.view.is_sure() == Some(true)).count();
        if self.dissents {
            return Some(Ruling::Disputed);
        }
        match self.passing_since.filter(|_| own.standing.is_up()) {
            // The nodes disagree: a peer has reported the server down since this node's checks began to
            // pass.
            Some(since) if heard().any(|heard| !heard.view.standing.is_up() && heard.at > since) => {
                Some(Ruling::Disputed)
            }
            Some(_) => Some(own.standing.ruling()),
            None if good * 2 >= group.all.len() => Some(Ruling::Disputed),
            None => None,
        }
    }
}
