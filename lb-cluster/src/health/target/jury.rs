//! Decides which ruling to propose for a server, from local and peer check results.

use super::{CONFIRMERS, GRACE, Heard, Out, Target, ask};
use crate::health::duty::Circle;
use crate::health::flips::Flips;
use crate::health::view::{Standing, tally};
use crate::state::{NodeId, Ruling};
use std::time::Duration;

/// Delay per rank before a node other than the prober proposes, to avoid duplicate proposals.
const STAGGER: Duration = Duration::from_millis(50);
/// Delay before repeating a proposal that has not taken effect.
const AGAIN: Duration = Duration::from_millis(500);

impl Target {
    /// Returns the ruling to propose, or `None` if the current one holds or results are
    /// outstanding. `looked` lists the votes behind the current ruling.
    pub fn decide(
        &mut self,
        circle: &Circle,
        looked: &[(NodeId, bool)],
        now: Duration,
        out: &mut Out,
    ) -> Option<Ruling> {
        let own = self.own.as_ref().filter(|_| circle.quorum)?.view.standing;
        let ruling = match self.ruling {
            Ruling::Up | Ruling::Stopping if own == Standing::Down => self.confirm(circle, now, out)?,
            _ if !circle.probes() => return None,
            Ruling::Up | Ruling::Stopping => own.ruling(),
            Ruling::Disputed => self.settle_dispute(own, circle, now)?,
            Ruling::Down => {
                if own == Standing::Down {
                    self.consult(circle, looked, out);
                }
                self.reconsider(circle, now)?
            }
            Ruling::Held if Flips::is_over(self.well_since, self.inter, now) => own.ruling(),
            Ruling::Held => return None,
        };
        let ruling = if self.flips.too_many(ruling, self.inter, now) { Ruling::Held } else { ruling };
        let waits = self.proposed.is_some_and(|(same, at)| same == ruling && now < at + AGAIN);
        if ruling == self.ruling || waits {
            return None;
        }
        self.proposed = Some((ruling, now));
        Some(ruling)
    }

    /// Counts the peers' confirmations of a local failure, querying all peers if the first ones
    /// disagree.
    pub(super) fn confirm(&mut self, circle: &Circle, now: Duration, out: &mut Out) -> Option<Ruling> {
        let case = self.case.as_mut()?;
        let (round, raised) = case.raised?;
        if now < raised + STAGGER * circle.rank() {
            return None;
        }
        let all = circle.others().count();
        case.whole |= all <= CONFIRMERS;
        let late = now >= raised + self.inter * 2 + GRACE;
        let (mut good, mut bad, mut pending) = (0, 1, 0);
        for node in circle.others().take(if case.whole { all } else { CONFIRMERS }) {
            // Query peers not yet included: the vote was widened, or a peer replaces a lost one.
            if case.asked.insert(node) {
                ask(self.id, round, std::iter::once(node), out);
            }
            match self.heard.get(&node) {
                Some(heard) if heard.round >= round => {
                    *if heard.view.good { &mut good } else { &mut bad } += 1
                }
                // A failure reported after the first local failure also counts as confirmation.
                Some(heard) if heard.round >= case.doubt && !heard.view.good => bad += 1,
                _ if late => {}
                _ => pending += 1,
            }
        }
        let ruling = tally(good, bad, pending, case.whole);
        if ruling == Some(Ruling::Disputed) && !case.whole {
            case.whole = true;
            return self.confirm(circle, now, out);
        }
        ruling
    }

    /// Returns a peer's result if it is recent. Peers report every check during a dispute or while
    /// they contradict the ruling.
    pub(super) fn lately(&self, node: NodeId, now: Duration) -> Option<&Heard> {
        self.heard.get(&node).filter(|heard| now <= heard.at + self.inter * 3 + GRACE)
    }

    /// Returns the ruling that ends a dispute, once all nodes agree.
    pub(super) fn settle_dispute(&self, own: Standing, circle: &Circle, now: Duration) -> Option<Ruling> {
        let late = now >= self.since + self.inter * 3 + GRACE;
        let (mut good, mut bad, mut pending) = if own.is_up() { (1, 0, 0) } else { (0, 1, 0) };
        for node in circle.others() {
            match self.lately(node, now).map(|heard| heard.view.standing.is_up()) {
                Some(true) => good += 1,
                Some(false) => bad += 1,
                None if late => {}
                None => pending += 1,
            }
        }
        match (good, bad, pending) {
            (_, _, 1..) => None,
            // Wait three intervals, so that intermittent passes do not count as agreement.
            (_, 0, _) if now < self.since + self.inter * 3 => None,
            (_, 0, _) => Some(own.ruling()),
            (0, _, _) => Some(Ruling::Down),
            _ => None,
        }
    }

    /// Requests checks from peers that did not vote on the down verdict, if they could overturn it.
    /// A node that voted alone may be the only one unable to reach the server.
    fn consult(&mut self, circle: &Circle, looked: &[(NodeId, bool)], out: &mut Out) {
        let had_a_say =
            |node: &NodeId| self.consulted.contains(node) || looked.iter().any(|(known, _)| known == node);
        let heard = circle.others().filter(had_a_say).count();
        if heard >= CONFIRMERS || (1 + heard) * 2 > circle.all.len() {
            return;
        }
        let others: Vec<_> = circle.others().filter(|node| !had_a_say(node)).collect();
        self.round = self.round.saturating_add(1);
        ask(self.id, self.round, others.iter().copied(), out);
        self.consulted.extend(others);
    }

    /// Returns a new ruling for a down server that has recovered or that other nodes can reach.
    pub(super) fn reconsider(&self, circle: &Circle, now: Duration) -> Option<Ruling> {
        let own = &self.own.as_ref()?.view;
        let heard = || circle.others().filter_map(|node| self.lately(node, now));
        let good = heard().filter(|heard| heard.view.is_sure() == Some(true)).count();
        if self.dissents {
            return Some(Ruling::Disputed);
        }
        match self.well_since.filter(|_| own.standing.is_up()) {
            // A peer has reported the server down since it began passing locally.
            Some(since) if heard().any(|heard| !heard.view.standing.is_up() && heard.at > since) => {
                Some(Ruling::Disputed)
            }
            Some(_) => Some(own.standing.ruling()),
            None if good * 2 >= circle.all.len() => Some(Ruling::Disputed),
            None => None,
        }
    }
}
