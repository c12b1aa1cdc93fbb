//! Collects the grounds from which `lb_vip::right` decides whether this node may serve the VIPs.

use super::clearance::OtherHolder;
use super::{Driver, alone, leader_term};
use crate::runtime::since;
use crate::state::LeaseTerm;
use lb_consensus::raft::{Rank, Role, Status};
use lb_vip::handover::Cause;
use lb_vip::right::{Candidacy, Grounds, Leadership, Obstacle, Right, Tenure};
use lb_vip::{Lease, Moment, VipStatus};

impl Driver {
    /// Steps the state machines that contribute to the right to serve, and returns their results. `is_claimed` is
    /// whether another machine has claimed a VIP.
    pub(super) fn collect_grounds(
        &mut self,
        status: &Status,
        backend: &VipStatus,
        is_claimed: bool,
    ) -> Grounds {
        let now = since(self.cx.origin);
        let lease = Lease::new(self.cx.config.election_timeout);
        let leader_term = leader_term(status);
        let local = self.local();
        let report = self.ranking.own_report(&self.cx, local);

        self.contact.track(&self.cx, status, leader_term.is_some(), now);
        let (clearance, other_holder) =
            self.other_holders.check(&self.cx, local, self.contact, status, report.fitness(), now);
        let leadership = leader_term.map(|term| Leadership {
            term,
            acked: status.quorum_acked.and_then(|acked| acked.checked_duration_since(self.cx.origin)),
            clearance,
            is_transferring: self.succession.is_transferring(status),
        });

        // Determine whether any node serves under a Raft lease, which ends an outage.
        let has_lease = leadership.is_some_and(|leadership| self.has_raft_lease(leadership, now));
        let is_other = |holder: LeaseTerm| holder.node != status.node && holder.term == status.term;
        let is_leased_elsewhere = self.cx.has_quorum(status) && self.cx.node.holder().is_some_and(is_other);
        let is_leased_anywhere = (has_lease && local.holds_at(now)) || is_leased_elsewhere;
        if is_leased_anywhere {
            self.contact.end_outage();
        }

        let inputs = alone::Inputs {
            now,
            local,
            contact: self.contact,
            rank: self.ranking.rank(),
            report,
            has_lease,
            is_leased_anywhere,
            must_yield: other_holder != OtherHolder::Absent,
            is_settled: backend.settled,
        };
        let exception = self.serve_alone.step(&mut self.cx, &mut self.holder, status, &inputs);

        let local = self.local();
        let rival = self.serve_alone.step_conflict(&mut self.cx, local, status, is_claimed, now);
        let candidacy = Candidacy { leadership, exception, rival };
        let is_catching_up =
            self.takeover_wait.awaits_catch_up(&mut self.cx, local, self.contact, status, candidacy.term());

        Grounds {
            now,
            lease,
            candidacy,
            tenure: local.held_until.map(|until| Tenure { until, is_alone: local.holds_alone }),
            is_catching_up,
            departure: self.departure(status, other_holder),
        }
    }

    /// Publishes the reason for which this node does not serve, for the status.
    pub(super) fn publish_obstacle(&self, status: &Status, right: Right) {
        let obstacle = match right {
            _ if self.holds_vips() => None,
            Right::Withheld(Obstacle::NotLeader) if !self.cx.has_quorum(status) => Some(Obstacle::NoQuorum),
            Right::Withheld(Obstacle::NotLeader) => self.handicap().or(Some(Obstacle::NotLeader)),
            Right::Withheld(obstacle) => Some(obstacle),
            Right::Quorum { .. } | Right::Alone { .. } => self.handicap().or(Some(Obstacle::Acquiring)),
        };
        self.cx.config.flags.update_standing(|standing| standing.obstacle = obstacle);
    }

    /// Returns the reason for which a healthy node would be preferred to this one.
    fn handicap(&self) -> Option<Obstacle> {
        match self.ranking.rank() {
            Rank::Unable => Some(Obstacle::Unable),
            Rank::Maintenance => Some(Obstacle::Maintenance),
            _ if self.cx.config.backend.failing_scripts() > 0 => Some(Obstacle::FailedScript),
            Rank::NotifyFailing | Rank::Degraded => Some(Obstacle::Unhealthy),
            Rank::Healthy => self.cx.is_catching_up().then_some(Obstacle::CatchingUp),
        }
    }

    /// Returns whether this leader has a lease from a quorum, and so needs no exception.
    ///
    /// A leader uses the shortest election timeout among the nodes, so a new follower can shorten its leases. The
    /// running lease still counts, because the quorum that granted it did not include that follower.
    fn has_raft_lease(&self, leadership: Leadership, now: Moment) -> bool {
        let election = self.cx.config.election_timeout;
        let is_shortened = election < self.cx.node.timing(Role::Follower).election_timeout;
        let keeps_longer_lease = is_shortened
            && self.holder.held_term() == Some(leadership.term)
            && !self.serve_alone.is_active()
            && self.local().holds_at(now);
        let is_renewed = leadership.lease_end(Lease::new(election)).is_some_and(|end| now < end);
        !leadership.is_transferring && (is_renewed || keeps_longer_lease)
    }

    /// Returns the reason for which this node gives up the VIPs and the leadership now, if it does.
    fn departure(&self, status: &Status, other_holder: OtherHolder) -> Option<Obstacle> {
        // A retirement ends by making this node ineligible.
        let is_prepared = self.handover.ready().is_some_and(|ready| ready.request.cause != Cause::Retirement);
        let is_stopping = self.lifecycle.is_ineligible() || self.lifecycle.is_stopping();
        if (is_prepared || is_stopping) && self.handover.resets_on_release(&self.cx) {
            Some(Obstacle::FailedScript)
        } else if self.lifecycle.is_ineligible() && self.cx.config.witness {
            Some(Obstacle::Witness)
        } else if is_stopping {
            Some(Obstacle::Stopping)
        } else if is_prepared || self.ranking.yields_after_lapses(&self.cx, self.local(), status) {
            Some(Obstacle::Handover)
        } else if other_holder == OtherHolder::TransferDue {
            Some(Obstacle::HeldElsewhere)
        } else {
            None
        }
    }
}
