//! Tracks this node's contact with a leader or, on a leader, with a quorum.

use super::context::Context;
use crate::cluster::permit;
use lb_consensus::raft::Status;
use lb_vip::Moment;
use std::time::Duration;

#[derive(Clone, Copy, Default)]
pub(super) struct Contact {
    quorum_since: Option<Moment>,
    latest: Option<Moment>,
    follows_outage: bool,
}

impl Contact {
    /// Records the latest contact with a leader or a quorum, and detects outages.
    pub(super) fn track(&mut self, cx: &Context, status: &Status, is_leader: bool, now: Moment) {
        let acked = if is_leader { status.quorum_acked } else { None };
        let contact = acked.max(cx.node.last_leader_contact()).max(cx.node.eligibility().last_query());
        let election = cx.config.election_timeout;
        let is_older = |contact: Option<Moment>, age: Duration| contact.is_none_or(|at| now > at + age);

        // A long gap in the contact is an outage, after which a leader must query the members (see `clearance`). An
        // ordinary failover is shorter. A follower that had contact at its last step is exempt: it skips steps while
        // idle, so its stored time can be old although heartbeats have kept arriving.
        let was_cut_off = self.quorum_since.is_none() || is_leader;
        if was_cut_off && is_older(self.latest, election * (permit::QUIET_TIMEOUTS - 1)) {
            self.follows_outage = true;
            self.quorum_since = None;
        }

        self.latest = self.latest.max(contact.map(|at| at.saturating_duration_since(cx.origin)));
        if is_older(self.latest, election) {
            self.quorum_since = None;
        } else {
            self.quorum_since.get_or_insert(now);
        }
    }

    /// Records that a node serves under a Raft lease.
    pub(super) fn end_outage(&mut self) {
        self.follows_outage = false;
    }

    /// Returns the start of the current contact.
    pub(super) fn quorum_since(&self) -> Option<Moment> {
        self.quorum_since
    }

    pub(super) fn latest(&self) -> Option<Moment> {
        self.latest
    }

    /// Returns whether the quorum was lost for long enough that another node may have a permit, and no lease has begun
    /// since.
    pub(super) fn follows_outage(&self) -> bool {
        self.follows_outage
    }
}
