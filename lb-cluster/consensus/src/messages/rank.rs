//! The rank that a node reports to the leader.

use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// Suitability of a node as the VIP holder, worst first. A node holds the VIPs in preference to any
/// node of a lower rank. Variant order is part of the wire format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Rank {
    /// The node cannot hold the VIPs: it is a witness (a node that only votes), it is stopping, or its
    /// network interface has lost its link.
    #[default]
    Unable,
    /// An operator has put the node into maintenance.
    Maintenance,
    /// The node's `notify` command keeps failing.
    NotifyFailing,
    /// The node could hold the VIPs, but a check of its own health fails, such as the self-test of its
    /// listeners.
    Degraded,
    Healthy,
}

/// The faults that make a node [`Rank::Degraded`]. They are counted, so that a check that fails on all nodes hides no
/// other. Field order is part of the wire format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Defects {
    /// Number of backends that only other nodes reach, or whose listener accepts no connections.
    pub services: u8,
    /// Whether the node's files or replicated state are older than those of other nodes.
    pub is_outdated: bool,
    /// Number of other failing checks, such as track scripts.
    pub checks: u8,
}

/// A node's suitability as the VIP holder. A greater value is better.
///
/// The fields are the one list by which nodes are ranked: the first that differs decides, and `prefer` breaks a tie.
/// [`Rank`] and [`Defects`] are the form in which the list is sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fitness {
    is_able: bool,
    is_in_service: bool,
    obtains_address: bool,
    unserved_backends: Reverse<u8>,
    is_current: bool,
    failing_checks: Reverse<u8>,
}

impl Fitness {
    pub fn new(rank: Rank, defects: Defects) -> Self {
        if rank == Rank::Unable {
            return Self::default();
        }
        // A degraded node ranks below a healthy one even if its report names no defect.
        let is_unexplained = rank == Rank::Degraded && defects == Defects::default();
        Self {
            is_able: true,
            is_in_service: rank > Rank::Maintenance,
            obtains_address: rank > Rank::NotifyFailing,
            unserved_backends: Reverse(defects.services),
            is_current: !defects.is_outdated,
            failing_checks: Reverse(if is_unexplained { 1 } else { defects.checks }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serving_matters_most_then_being_current_then_the_number_of_failing_checks() {
        let degraded = |services, is_outdated, checks| {
            Fitness::new(Rank::Degraded, Defects { services, is_outdated, checks })
        };
        let worst_first = [
            Fitness::new(Rank::Unable, Defects::default()),
            Fitness::new(Rank::Maintenance, Defects { services: u8::MAX, ..Defects::default() }),
            Fitness::new(Rank::Maintenance, Defects::default()),
            Fitness::new(Rank::NotifyFailing, Defects::default()),
            degraded(2, false, 0),
            degraded(1, false, 0),
            degraded(0, true, 0),
            degraded(0, false, 2),
            degraded(0, false, 1),
            Fitness::new(Rank::Healthy, Defects::default()),
        ];
        assert!(worst_first.is_sorted_by(|worse, better| worse < better));
    }
}
