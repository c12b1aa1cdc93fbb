//! Logs leader changes and loss of quorum.

use super::Driver;
use crate::raft::{Role, Status};
use crate::runtime::{now, since};
use crate::state::NodeId;
use lb_core::process::Severity;
use std::time::Instant;

/// Leader and quorum state most recently logged.
pub(super) struct ReportedState {
    pub(super) leader: Option<(NodeId, u64)>,
    pub(super) quorum: bool,
    /// Time at which quorum was lost.
    pub(super) quorum_lost_at: Option<Instant>,
}

impl Driver {
    /// Returns whether a quorum (on the leader) or the leader (on other nodes) responded within the
    /// election timeout.
    pub(super) fn has_quorum(&self, status: &Status) -> bool {
        let heard = if status.role == Role::Leader { status.quorum_acked } else { self.node.leader_heard() };
        heard.is_some_and(|heard| since(heard) < self.election)
    }

    /// Logs a new leader, a restored quorum or a prolonged loss of quorum.
    pub(super) fn report(&mut self, status: &Status, quorum: bool) {
        if self.is_extra_group {
            return;
        }
        self.told.quorum_lost_at =
            if quorum { None } else { self.told.quorum_lost_at.or_else(|| Some(now())) };
        if let Some(leader) = status.leader.filter(|_| quorum).map(|leader| (leader, status.term))
            && (self.told.leader != Some(leader) || !self.told.quorum)
        {
            let text = format!("{} is the leader, term {}.", status.name(leader.0), leader.1);
            self.events.tell(Severity::Notice, text);
            if self.told.leader != Some(leader) {
                self.counts.leader_changes.inc();
            }
            (self.told.leader, self.told.quorum) = (Some(leader), true);
        }
        let lost = self.told.quorum_lost_at.is_some_and(|lost| since(lost) > self.election * 4);
        if lost && self.told.quorum {
            let text = if status.removed {
                "this node was removed from the cluster; to rejoin, empty its data-dir and run 'cluster \
                 add-node' on another node."
            } else {
                "quorum lost: this node cannot hold VIPs, but still serves its own addresses."
            };
            self.events.tell(Severity::Warning, text.to_owned());
            self.told.quorum = false;
        }
    }
}
