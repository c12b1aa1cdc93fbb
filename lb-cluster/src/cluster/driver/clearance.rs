//! Keeps a leader from starting a lease while another node holds the VIPs without a quorum.
//!
//! The *lease* is the time for which the leader may serve the VIPs. While there was no quorum, another node may have
//! begun to serve them *alone*, as the survivor of two nodes or by `cluster serve-alone`. The leader therefore
//! withholds the quorum's acknowledgement (`Inputs::acked`) from the VIP state machine, and queries the other nodes
//! first:
//!
//! - If none holds the VIPs, the lease starts. The query counts as contact with the leader, so no node can
//!   take the VIPs alone during the lease.
//! - If one does, the leader transfers the leadership to it. The VIPs stay there, now under a Raft lease.

use super::Driver;
use super::pair::only_peer;
use crate::runtime::since;
use crate::state::NodeId;
use lb_consensus::raft::Status;
use lb_vip::Inputs;
use lb_vip::Moment;
use lb_wire::backoff::Backoff;
use std::time::Duration;

/// Number of election timeouts for which a leader waits for the report of a node that answers heartbeats.
const REPORT_TIMEOUTS: u32 = 12;

/// Number of leadership transfers to a pair's lone holder that are attempted without a delay.
const IMMEDIATE_TRANSFERS: u32 = 3;
/// Delays before the later transfers.
const TRANSFER_BACKOFF: Backoff = Backoff::new(Duration::from_secs(4), Duration::from_secs(60));

/// Back-off for leadership transfers to a node that holds the VIPs alone. They keep failing if that node cannot connect
/// to this one, and each attempt interrupts the cluster's commits.
#[derive(Default)]
pub(super) struct TransferBackoff {
    term: u64,
    count: u32,
    delay: Duration,
    not_before: Moment,
}

impl TransferBackoff {
    /// Counts one attempt per `term`, and returns whether that attempt must still wait.
    fn record_and_postpone(&mut self, term: u64, now: Moment) -> bool {
        if self.term != term {
            self.term = term;
            self.count = self.count.saturating_add(1);
            if self.count > IMMEDIATE_TRANSFERS {
                self.delay = TRANSFER_BACKOFF.after(self.delay);
                self.not_before = now + self.delay;
            }
        }
        now < self.not_before
    }
}

impl Driver {
    /// Withholds the lease from `inputs` until it may start. Returns true if the leadership must go to a node that
    /// holds the VIPs.
    pub(super) fn check_other_holders(&mut self, status: &Status, holds: bool, inputs: &mut Inputs) -> bool {
        // Another node leads, so any transfer has succeeded.
        if inputs.leads.is_none()
            && self.has_quorum(status)
            && status.leader.is_some_and(|leader| leader != status.node)
        {
            self.serve_alone.transfer_backoff = TransferBackoff::default();
        }
        // Only a leader that is about to start a Raft lease must check.
        if inputs.leads.is_none() || holds && !self.holds_alone() {
            return false;
        }

        let must_transfer = match only_peer(status) {
            Some(peer) => self.limit_lease_by_peer(peer, inputs),
            None => self.serve_alone.follows_outage && self.withhold_lease_after_outage(status, inputs),
        };

        if !must_transfer {
            return false;
        }

        // Back off only with two nodes, and only if the holder is at least as fit as this node.
        let outranks = |peer| {
            let latest = self.node.eligibility().peer(peer);
            latest.is_some_and(|peer| peer.report.fitness() < self.own_report().fitness())
        };
        let may_wait = only_peer(status).is_some_and(|peer| !outranks(peer));
        let is_postponed = if may_wait {
            self.serve_alone.transfer_backoff.record_and_postpone(status.term, inputs.now)
        } else {
            false
        };
        // `leaving` makes the VIP state machine transfer the leadership.
        inputs.leaving |= !is_postponed;
        true
    }

    /// Limits the lease in a two-node cluster, and returns whether `peer` holds the VIPs.
    ///
    /// The lease is measured from the last query to which the peer responded that it does not hold them, if that is
    /// earlier than the quorum's acknowledgement.
    fn limit_lease_by_peer(&self, peer: NodeId, inputs: &mut Inputs) -> bool {
        let peer = self
            .node
            .eligibility()
            .peer(peer)
            .filter(|peer| since(peer.queried) < self.config.election_timeout);
        let non_holder = peer.filter(|peer| !peer.report.holds_alone);
        // `None` is the minimum, so there is no lease without such a query.
        inputs.acked =
            inputs.acked.min(non_holder.and_then(|peer| peer.queried.checked_duration_since(self.origin)));
        peer.is_some_and(|peer| peer.report.holds_alone)
    }

    /// Withholds the lease until each member has reported that it does not hold the VIPs, or has timed out. The timeout
    /// is short for an unreachable member, which is probably down. Returns whether a reachable member holds the VIPs.
    fn withhold_lease_after_outage(&self, status: &Status, inputs: &mut Inputs) -> bool {
        // The simulator disables safety rule 5, the wait after a restart, to prove that it detects two holders. Waiting
        // here would prevent that overlap, so skip this wait too.
        if crate::simulation::is_rule_disabled(5) {
            return false;
        }

        let election = self.config.election_timeout;
        let waited = inputs.now.saturating_sub(self.serve_alone.quorum_since.unwrap_or(inputs.now));
        let mut must_transfer = false;
        for node in status.proxy_peers().into_keys() {
            let peer =
                self.node.eligibility().peer(node).filter(|peer| since(peer.queried) < waited + election);
            let is_reachable = status.acked.get(&node).is_some_and(|at| since(*at) < election);
            let allows_lease = match peer {
                Some(peer) => !peer.report.holds_alone,
                None if is_reachable => waited >= election * REPORT_TIMEOUTS,
                None => waited >= election / 2,
            };
            if !allows_lease {
                inputs.acked = None;
            }
            must_transfer |= is_reachable && peer.is_some_and(|peer| peer.report.holds_alone);
        }
        must_transfer
    }
}
