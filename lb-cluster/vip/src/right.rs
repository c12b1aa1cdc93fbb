//! Decides whether this node has the right to serve the VIPs, and until when. It performs no I/O.
//!
//! The caller collects the [`Grounds`], and passes the result of [`Right::decide`] to the [`Holder`](super::Holder).
//! The grounds are independent observations, so the order in which they are collected cannot extend a lease.

use super::{Lease, Moment};
use lb_consensus::raft::{Rank, SelfReport};

/// A node's right to accept new connections on the VIPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// A quorum has acknowledged this leader, and elects no other before `until`.
    Quorum {
        until: Moment,
    },
    /// An [`Exception`] lets this node serve without a quorum.
    Alone {
        until: Moment,
    },
    Withheld(Obstacle),
}

/// The reason for which a node does not serve the VIPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    NotLeader,
    NoQuorum,
    /// The time that an [`Exception`] has granted is over.
    ExceptionExpired,
    /// Another node may be serving alone.
    Uncleared,
    /// See [`Rival::Serving`].
    Rival,
    CatchingUp,
    /// The node has released the VIPs in this term.
    Transferring,
    Witness,
    Stopping,
    Handover,
    /// Another node serves alone, and must become the leader.
    HeldElsewhere,
    /// A `track-script` fails on this node, and passes on its successor.
    FailedScript,
    // The remaining reasons only explain to an operator why a node is not, or not yet, the holder.
    Starting,
    Unable,
    Maintenance,
    Unhealthy,
    Acquiring,
}

impl Obstacle {
    /// Returns the reason as a clause about the node.
    pub fn describe(self) -> &'static str {
        match self {
            Self::NotLeader => "another node leads",
            Self::NoQuorum => "it has no quorum",
            Self::ExceptionExpired => "the tie-breaker's last reply is too old",
            Self::Uncleared => "it is checking that no other node holds the VIPs",
            Self::Rival => "an lb outside its cluster holds the VIPs",
            Self::CatchingUp => "it is catching up with the cluster's changes",
            Self::Transferring | Self::Handover => "it is handing over to another node",
            Self::Witness => "it is a witness",
            Self::Stopping => "it is stopping",
            Self::HeldElsewhere => "another node holds the VIPs without a quorum",
            Self::FailedScript => "a track-script fails on it",
            Self::Starting => "it is starting",
            Self::Unable => "it cannot use a VIP's interface, or is a copy of another node",
            Self::Maintenance => "it is in maintenance",
            Self::Unhealthy => "a check of its health fails",
            Self::Acquiring => "it has just been elected, and has yet to take over",
        }
    }

    /// Returns whether the node leaves voluntarily, and so transfers its leadership.
    pub fn is_departure(self) -> bool {
        matches!(
            self,
            Self::Witness | Self::Stopping | Self::Handover | Self::HeldElsewhere | Self::FailedScript
        )
    }

    /// Returns whether the open connections are reset instead of drained. A script may test whether this node has the
    /// primary database, which must then receive no further writes.
    pub fn resets_connections(self) -> bool {
        self == Self::FailedScript
    }
}

/// This node's term as the leader, once it has committed an entry in that term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    pub term: u64,
    /// Send time of the latest request that a quorum has acknowledged.
    pub acked: Option<Moment>,
    pub clearance: Clearance,
    /// Whether this node has given up the VIPs in `term`.
    pub is_transferring: bool,
}

/// A leader's evidence that no other node serves alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clearance {
    Complete,
    /// The peer of a pair did not serve when it was queried at this time. It cannot start within a lease from then.
    AsOf(Moment),
    Missing,
}

/// Permission to serve without a quorum, from a pair's tie-breaker, `cluster serve-alone` or `bootstrap auto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exception {
    pub term: u64,
    /// Time of the last renewal. It lasts for one lease, so that the guard still fences a paused node.
    pub renewed_at: Moment,
    /// End of the permission, or `Moment::MAX` if it has none.
    pub limit: Moment,
}

/// An lb outside the cluster that has the same VIPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rival {
    Absent,
    /// This node has just started, and would not have received a rival's signal yet.
    Possible,
    Serving,
}

/// The lease under which this node holds the VIPs. It may have expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tenure {
    pub until: Moment,
    pub is_alone: bool,
}

/// The ways in which this node could come to serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidacy {
    pub leadership: Option<Leadership>,
    pub exception: Option<Exception>,
    pub rival: Rival,
}

/// The observations from which the [`Right`] follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grounds {
    pub now: Moment,
    pub lease: Lease,
    pub candidacy: Candidacy,
    pub tenure: Option<Tenure>,
    /// Whether this node must apply the cluster's changes before it acquires the VIPs.
    pub is_catching_up: bool,
    /// The reason to leave, for which [`Obstacle::is_departure`] is true.
    pub departure: Option<Obstacle>,
}

impl Leadership {
    /// Returns the end of the lease that the quorum's acknowledgement and the clearance allow together.
    pub fn lease_end(&self, lease: Lease) -> Option<Moment> {
        let acked = self.acked?;
        match self.clearance {
            Clearance::Complete => Some(lease.end(acked)),
            Clearance::AsOf(queried) => Some(lease.end(acked.min(queried))),
            Clearance::Missing => None,
        }
    }
}

impl Candidacy {
    /// Returns the term in which this node would serve, if there is one.
    pub fn term(&self) -> Option<u64> {
        if self.rival == Rival::Serving {
            return None;
        }
        match self.exception {
            Some(exception) => Some(exception.term),
            None => self.leadership.filter(|leader| !leader.is_transferring).map(|leader| leader.term),
        }
    }
}

impl Right {
    pub fn decide(grounds: &Grounds) -> Self {
        let granted = Self::grant(grounds);
        // A holder whose lease has lapsed cannot hand over in order.
        let has_lapsed = grounds.tenure.is_some() && granted.until().is_none();
        match grounds.departure {
            Some(obstacle) if !has_lapsed => Self::Withheld(obstacle),
            _ => granted,
        }
    }

    /// Returns the end of the lease, unless the right is withheld.
    pub fn until(self) -> Option<Moment> {
        match self {
            Self::Quorum { until } | Self::Alone { until } => Some(until),
            Self::Withheld(_) => None,
        }
    }

    /// Returns whether the node must release the VIPs and transfer its leadership.
    pub fn is_departure(self) -> bool {
        matches!(self, Self::Withheld(obstacle) if obstacle.is_departure())
    }

    /// See [`Obstacle::resets_connections`].
    pub fn resets_connections(self) -> bool {
        matches!(self, Self::Withheld(obstacle) if obstacle.resets_connections())
    }

    /// Returns the right of a node that does not intend to leave.
    fn grant(grounds: &Grounds) -> Self {
        let Candidacy { leadership, exception, rival } = grounds.candidacy;
        let right = match (exception, leadership) {
            _ if rival == Rival::Serving => Self::Withheld(Obstacle::Rival),
            (Some(exception), _) => Self::by_exception(exception, grounds),
            (None, Some(leadership)) => Self::by_quorum(leadership, grounds),
            (None, None) => Self::Withheld(Obstacle::NotLeader),
        };

        // The remaining obstacles only delay an acquisition.
        if grounds.tenure.is_some() || right.until().is_none() {
            right
        } else if rival == Rival::Possible {
            Self::Withheld(Obstacle::Uncleared)
        } else if grounds.is_catching_up {
            Self::Withheld(Obstacle::CatchingUp)
        } else {
            right
        }
    }

    fn by_exception(exception: Exception, grounds: &Grounds) -> Self {
        let running = grounds.tenure.map_or(Moment::ZERO, |tenure| tenure.until);
        let until = grounds.lease.end(exception.renewed_at).min(exception.limit).max(running);
        if grounds.now < until { Self::Alone { until } } else { Self::Withheld(Obstacle::ExceptionExpired) }
    }

    fn by_quorum(leadership: Leadership, grounds: &Grounds) -> Self {
        if leadership.is_transferring {
            return Self::Withheld(Obstacle::Transferring);
        }

        // A lease that a quorum has granted runs to its end, although a membership change resets Raft's record of
        // acknowledgements, and a new follower with a shorter election timeout shortens the later leases.
        let running = grounds.tenure.filter(|tenure| !tenure.is_alone).map(|tenure| tenure.until);
        let has_quorum = leadership.acked.is_some_and(|acked| grounds.now < grounds.lease.end(acked));
        match leadership.lease_end(grounds.lease).max(running) {
            Some(until) if grounds.now < until => Self::Quorum { until },
            _ if has_quorum => Self::Withheld(Obstacle::Uncleared),
            _ => Self::Withheld(Obstacle::NoQuorum),
        }
    }
}

/// Returns whether `peer` could serve, and passes a script that fails on this node. A report has only the sum of all
/// failing checks, so a script that fails on both nodes never counts.
pub fn passes_more_scripts(peer: SelfReport, own_failing_scripts: u8) -> bool {
    peer.rank > Rank::Unable && peer.defects.checks < own_failing_scripts
}

#[cfg(test)]
mod tests;
