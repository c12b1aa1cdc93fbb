//! Collects the grounds from which `lb_vip::right` decides whether this node may serve the VIPs.

use super::Driver;
use super::clearance::OtherHolder;
use crate::runtime::since;
use lb_consensus::raft::{Rank, Role, Status};
use lb_vip::handover::Cause;
use lb_vip::right::{Candidacy, Grounds, Leadership, Obstacle, Right, Tenure};
use lb_vip::{Lease, Moment, VipStatus};

impl Driver {
    /// Steps the state machines that contribute to the right to serve, and returns their results. `leader_term` is the
    /// current term if this node is the established leader. `is_claimed` is whether another machine has claimed a VIP.
    pub(super) fn collect_grounds(
        &mut self,
        status: &Status,
        leader_term: Option<u64>,
        backend: &VipStatus,
        is_claimed: bool,
    ) -> Grounds {
        let now = since(self.origin);
        let lease = Lease::new(self.config.election_timeout);

        self.track_contact(status, leader_term.is_some(), now);
        let (clearance, other_holder) = self.check_other_holders(status, leader_term.is_some(), now);
        let leadership = leader_term.map(|term| Leadership {
            term,
            acked: status.quorum_acked.and_then(|acked| acked.checked_duration_since(self.origin)),
            clearance,
            is_transferring: self.is_transferring(status),
        });

        let has_lease = leadership.is_some_and(|leadership| self.has_raft_lease(leadership, now));
        let exception = self.step_alone(status, backend, now, has_lease, other_holder != OtherHolder::Absent);
        let rival = self.step_conflict(status, is_claimed, now);
        let candidacy = Candidacy { leadership, exception, rival };
        let is_catching_up = self.awaits_catch_up(status, candidacy.term());

        Grounds {
            now,
            lease,
            candidacy,
            tenure: self.holder.held_until().map(|until| Tenure { until, is_alone: self.holds_alone() }),
            is_catching_up,
            departure: self.departure(status, other_holder),
        }
    }

    /// Publishes the reason for which this node does not serve, for the status.
    pub(super) fn publish_obstacle(&self, status: &Status, right: Right) {
        let obstacle = match right {
            _ if self.holds_vips() => None,
            Right::Withheld(Obstacle::NotLeader) if !self.has_quorum(status) => Some(Obstacle::NoQuorum),
            Right::Withheld(Obstacle::NotLeader) => self.handicap().or(Some(Obstacle::NotLeader)),
            Right::Withheld(obstacle) => Some(obstacle),
            Right::Quorum { .. } | Right::Alone { .. } => self.handicap().or(Some(Obstacle::Acquiring)),
        };
        self.config.flags.update_standing(|standing| standing.obstacle = obstacle);
    }

    /// Returns the reason for which a healthy node would be preferred to this one.
    fn handicap(&self) -> Option<Obstacle> {
        match self.ranking.rank {
            Rank::Unable => Some(Obstacle::Unable),
            Rank::Maintenance => Some(Obstacle::Maintenance),
            _ if self.config.backend.failing_scripts() > 0 => Some(Obstacle::FailedScript),
            Rank::NotifyFailing | Rank::Degraded => Some(Obstacle::Unhealthy),
            Rank::Healthy => self.is_catching_up().then_some(Obstacle::CatchingUp),
        }
    }

    /// Returns whether this leader has a lease from a quorum, and so needs no exception.
    ///
    /// A leader uses the shortest election timeout among the nodes, so a new follower can shorten its leases. The
    /// running lease still counts, because the quorum that granted it did not include that follower.
    fn has_raft_lease(&self, leadership: Leadership, now: Moment) -> bool {
        let election = self.config.election_timeout;
        let is_shortened = election < self.node.timing(Role::Follower).election_timeout;
        let keeps_longer_lease = is_shortened
            && self.holder.held_term() == Some(leadership.term)
            && !self.holds_alone()
            && self.holds_at(now);
        let is_renewed = leadership.lease_end(Lease::new(election)).is_some_and(|end| now < end);
        !leadership.is_transferring && (is_renewed || keeps_longer_lease)
    }

    /// Returns the reason for which this node gives up the VIPs and the leadership now, if it does.
    fn departure(&self, status: &Status, other_holder: OtherHolder) -> Option<Obstacle> {
        // A retirement ends by making this node ineligible.
        let is_prepared =
            self.handover.machine.ready().is_some_and(|ready| ready.request.cause != Cause::Retirement);
        let is_stopping = self.ineligible || self.stopping_since.is_some();
        if (is_prepared || is_stopping) && self.resets_on_release() {
            Some(Obstacle::FailedScript)
        } else if self.ineligible && self.config.witness {
            Some(Obstacle::Witness)
        } else if is_stopping {
            Some(Obstacle::Stopping)
        } else if is_prepared || self.yields_after_lapses(status) {
            Some(Obstacle::Handover)
        } else if other_holder == OtherHolder::TransferDue {
            Some(Obstacle::HeldElsewhere)
        } else {
            None
        }
    }
}
