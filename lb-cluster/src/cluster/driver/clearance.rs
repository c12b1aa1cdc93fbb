//! Keeps a leader from starting a lease while another node holds the VIPs without a quorum.
//!
//! The *lease* is the time for which the leader may serve the VIPs. While there was no quorum, another node may have
//! begun to serve them *alone*, as the survivor of two nodes or by `cluster serve-alone`. The leader therefore needs a
//! [`Clearance`] besides the quorum's acknowledgement, and queries the other nodes first:
//!
//! - If none holds the VIPs, the lease starts. The query counts as contact with the leader, so no node can
//!   take the VIPs alone during the lease.
//! - If one does, the leader transfers the leadership to it. The VIPs stay there, now under a Raft lease.

use super::contact::Contact;
use super::context::{Context, Local};
use super::leader_term;
use crate::runtime::since;
use crate::state::NodeId;
use lb_consensus::raft::{Fitness, Status};
use lb_vip::Moment;
use lb_vip::right::Clearance;
use lb_wire::backoff::Backoff;
use std::time::Duration;

/// Number of election timeouts for which a leader waits for the report of a node that answers heartbeats.
const REPORT_TIMEOUTS: u32 = 12;

/// Number of leadership transfers to a pair's lone holder that are attempted without a delay.
const IMMEDIATE_TRANSFERS: u32 = 3;
/// Delays before the later transfers.
const TRANSFER_BACKOFF: Backoff = Backoff::new(Duration::from_secs(4), Duration::from_secs(60));

/// Another node that holds the VIPs alone, as the leader knows it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OtherHolder {
    Absent,
    /// The leadership must go to that node now.
    TransferDue,
    /// Earlier transfers to that node have failed.
    TransferPostponed,
}

/// Back-off for leadership transfers to a node that holds the VIPs alone. They keep failing if that node cannot connect
/// to this one, and each attempt interrupts the cluster's commits.
#[derive(Default)]
struct TransferBackoff {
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

#[derive(Default)]
pub(super) struct OtherHolders {
    transfer_backoff: TransferBackoff,
}

impl OtherHolders {
    /// Returns what the other nodes have reported about holding the VIPs alone. `own` is this node's fitness.
    pub(super) fn check(
        &mut self,
        cx: &Context,
        local: Local,
        contact: Contact,
        status: &Status,
        own: Fitness,
        now: Moment,
    ) -> (Clearance, OtherHolder) {
        let is_leader = leader_term(status).is_some();
        // Another node leads, so any transfer has succeeded.
        if !is_leader && cx.has_quorum(status) && status.leader.is_some_and(|leader| leader != status.node) {
            self.transfer_backoff = TransferBackoff::default();
        }
        // Only a leader that is about to start a Raft lease must check.
        if !is_leader || local.holds_at(now) && !local.holds_alone {
            return (Clearance::Complete, OtherHolder::Absent);
        }

        let (clearance, must_transfer) = match only_peer(status) {
            Some(peer) => clearance_by_peer(cx, peer),
            None if contact.follows_outage() => clearance_after_outage(cx, contact, status, now),
            None => (Clearance::Complete, false),
        };
        if !must_transfer {
            return (clearance, OtherHolder::Absent);
        }

        // Back off only with two nodes, and only if the holder is at least as fit as this node.
        let outranks = |peer| {
            let latest = cx.node.eligibility().peer(peer);
            latest.is_some_and(|peer| peer.report.fitness() < own)
        };
        let may_wait = only_peer(status).is_some_and(|peer| !outranks(peer));
        if may_wait && self.transfer_backoff.record_and_postpone(status.term, now) {
            (clearance, OtherHolder::TransferPostponed)
        } else {
            (clearance, OtherHolder::TransferDue)
        }
    }
}

/// Returns the clearance in a two-node cluster, and whether `peer` holds the VIPs.
///
/// The clearance dates from the last query to which the peer responded that it does not hold them.
fn clearance_by_peer(cx: &Context, peer: NodeId) -> (Clearance, bool) {
    let peer =
        cx.node.eligibility().peer(peer).filter(|peer| since(peer.queried) < cx.config.election_timeout);
    let non_holder = peer.filter(|peer| !peer.report.holds_alone);
    let queried = non_holder.and_then(|peer| peer.queried.checked_duration_since(cx.origin));
    let is_holder = peer.is_some_and(|peer| peer.report.holds_alone);
    (queried.map_or(Clearance::Missing, Clearance::AsOf), is_holder)
}

/// Returns the clearance after an outage, and whether a reachable member holds the VIPs. Each member must have
/// reported that it does not, or have timed out. The timeout is short for an unreachable one, which is probably down.
fn clearance_after_outage(cx: &Context, contact: Contact, status: &Status, now: Moment) -> (Clearance, bool) {
    // The simulator disables safety rule 5, the wait after a restart, to prove that it detects two holders. Waiting
    // here would prevent that overlap, so skip this wait too.
    if crate::simulation::is_rule_disabled(5) {
        return (Clearance::Complete, false);
    }

    let election = cx.config.election_timeout;
    let waited = now.saturating_sub(contact.quorum_since().unwrap_or(now));
    let mut clearance = Clearance::Complete;
    let mut must_transfer = false;
    for node in status.proxy_peers().into_keys() {
        let peer = cx.node.eligibility().peer(node).filter(|peer| since(peer.queried) < waited + election);
        let is_reachable = status.acked.get(&node).is_some_and(|at| since(*at) < election);
        let allows_lease = match peer {
            Some(peer) => !peer.report.holds_alone,
            None if is_reachable => waited >= election * REPORT_TIMEOUTS,
            None => waited >= election / 2,
        };
        if !allows_lease {
            clearance = Clearance::Missing;
        }
        must_transfer |= is_reachable && peer.is_some_and(|peer| peer.report.holds_alone);
    }
    (clearance, must_transfer)
}

/// Returns the other voter of a cluster with two voters, unless it is a witness.
pub(super) fn only_peer(status: &Status) -> Option<NodeId> {
    let mut others = status.seats.iter().filter(|seat| seat.voter && seat.node != status.node);
    let peer = others.next()?;
    let has_more = others.next().is_some();
    if has_more || peer.member.witness {
        return None;
    }
    Some(peer.node)
}
