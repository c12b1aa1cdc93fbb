//! Health check messages between nodes, and the vote counting that turns the nodes' results into one
//! cluster-wide decision (ruling) per server. No I/O.

use crate::state::{Found, NodeId, Ruling, TargetId};
use serde::{Deserialize, Serialize};

/// Server state derived from one node's checks by `rise` and `fall`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// The server is up.
    Up,
    /// The server is up but accepts no new sessions.
    Stopping,
    /// The server is down.
    Down,
}

impl Standing {
    /// Returns whether the server is up or stopping.
    pub fn is_up(self) -> bool {
        self != Self::Down
    }

    /// Returns the cluster-wide health decision that corresponds to this local server state.
    pub fn ruling(self) -> Ruling {
        match self {
            Self::Up => Ruling::Up,
            Self::Stopping => Ruling::Stopping,
            Self::Down => Ruling::Down,
        }
    }
}

/// One node's latest check result for a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// Whether the last check passed.
    pub good: bool,
    /// Server state after applying `rise` and `fall`.
    pub standing: Standing,
    /// Details of the last check.
    pub found: Found,
}

impl View {
    /// Returns whether the server is up, or `None` if the last check disagrees with the server's state
    /// because the `rise` or `fall` threshold has not been reached yet.
    pub fn is_sure(&self) -> Option<bool> {
        match (self.good, self.standing.is_up()) {
            (true, true) => Some(true),
            (false, false) => Some(false),
            _ => None,
        }
    }

    /// Returns whether this result equals `told` in state, status and code, ignoring the check's
    /// duration.
    pub fn repeats(&self, told: &Self) -> bool {
        (self.good, self.standing) == (told.good, told.standing)
            && (self.found.status, self.found.code) == (told.found.status, told.found.code)
    }
}

/// Message between nodes about one server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Note {
    /// Confirmation request: the sender's checks are failing and the receiver should check
    /// immediately.
    Doubt {
        /// Server to check.
        target: TargetId,
        /// Sequence number of this request to recheck the server. It increases monotonically.
        round: u32,
    },
    /// The sender's latest check result.
    View {
        /// Server that was checked.
        target: TargetId,
        /// Sequence number of the latest recheck request (`Doubt`) that the sender had received for this
        /// server when the check started. It shows the requesting node whether the result is recent enough.
        round: u32,
        /// Result of the check.
        view: View,
    },
}

impl Note {
    /// Returns the server that the message concerns.
    pub fn target(&self) -> TargetId {
        match self {
            Self::Doubt { target, .. } | Self::View { target, .. } => *target,
        }
    }
}

/// Request or response that two nodes exchange to share health check results.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Frame {
    /// ID of the sender.
    pub from: NodeId,
    /// Whether the sender considers its own health checks reliable. It does not after most of the servers
    /// that it checks have failed at once, which suggests a local network fault.
    pub fit: bool,
    /// Digest of the set of backend servers for which the sending node shares health checks.
    pub digest: u64,
    /// Backend servers for which the sender shares health checks, included only on request.
    pub targets: Option<Vec<TargetId>>,
    /// Whether the sender requests the list of backend servers for which the receiver shares health checks.
    pub asks: bool,
    /// Health check results, and requests for the receiver to recheck servers.
    pub notes: Vec<Note>,
}

/// Decides a server's cluster-wide health from the numbers of passing, failing and outstanding check
/// results, or returns `None` if more results are needed. `whole` means that all peers have been queried.
pub fn tally(good: usize, bad: usize, pending: usize, whole: bool) -> Option<Ruling> {
    match (good, bad, pending) {
        (0, 0, _) => None,
        // Only some peers have been queried so far, and they can declare the server down only unanimously.
        // A mix of passing and failing results therefore means that the nodes disagree (`Disputed`).
        (1.., 1.., _) if !whole => Some(Ruling::Disputed),
        // Even if all outstanding checks fail, failures cannot reach a majority, so the server's health is
        // disputed.
        (1.., 1.., pending) if bad + pending <= good => Some(Ruling::Disputed),
        (good, bad, 1..) if bad > good + pending && good > 0 => Some(Ruling::Down),
        (_, _, 1..) => None,
        (_, 0, 0) => Some(Ruling::Up),
        (good, bad, 0) if bad > good => Some(Ruling::Down),
        _ => Some(Ruling::Disputed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_decides_and_a_split_is_disputed() {
        assert_eq!(tally(0, 3, 0, false), Some(Ruling::Down));
        assert_eq!(tally(0, 1, 2, false), None);
        assert_eq!(tally(1, 1, 1, false), Some(Ruling::Disputed), "disputed while more nodes are queried");
        assert_eq!(tally(1, 2, 0, true), Some(Ruling::Down));
        assert_eq!(tally(1, 1, 0, true), Some(Ruling::Disputed));
        assert_eq!(tally(3, 2, 0, true), Some(Ruling::Disputed));
        assert_eq!(tally(3, 1, 1, true), Some(Ruling::Disputed), "the last vote cannot change the result");
        assert_eq!(tally(1, 1, 1, true), None);
        assert_eq!(tally(1, 3, 1, true), Some(Ruling::Down));
        assert_eq!(tally(3, 0, 0, true), Some(Ruling::Up));
        assert_eq!(tally(0, 0, 0, true), None);
    }
}
