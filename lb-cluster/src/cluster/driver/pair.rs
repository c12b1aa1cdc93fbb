//! Connects the failover logic for two-node clusters (`vip::pair`) to Raft and to the VIP state machine.
//!
//! A node that has lost contact with its peer may hold the VIPs *alone*, without a quorum. It may still
//! hold them when the peer becomes the Raft leader. A leader therefore queries the other node before it
//! starts a VIP lease:
//!
//! - If the other node does not hold the VIPs, the lease starts. The query counts as contact with the
//!   leader, so the other node cannot take the VIPs alone during the lease.
//! - If the other node holds the VIPs, the leader transfers the leadership to that node. The VIPs then stay
//!   where they are, now under a Raft lease.

use super::{Driver, DriverConfig};
use crate::raft::{Rank, Status};
use crate::runtime::since;
use crate::state::{Decision, LeaseTerm, NodeId};
use crate::vip::pair::{self, Pair};
use crate::vip::{Inputs, Lease, Moment, VipStatus};
use lb_core::process::Severity;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Interval at which a node that holds the VIPs without a quorum renews the packet filter rule that lets
/// VIP traffic through.
const RENEWAL_INTERVAL_MS: u32 = 50;

pub(super) struct PairMode {
    pub(super) machine: Pair,
    /// Time of the last contact with the peer, if there has been one.
    contact: Option<Moment>,
    /// Whether this node may be serving the VIPs without a Raft lease.
    pub(super) holds_alone: bool,
}

impl PairMode {
    pub(super) fn new(origin: Instant, config: &DriverConfig) -> Self {
        let machine = Pair::new(origin, config.is_senior, config.heartbeat, config.election);
        Self { machine, contact: None, holds_alone: false }
    }
}

/// Returns the other voter of a cluster with two voters, unless it is a witness.
pub(super) fn only_peer(status: &Status) -> Option<NodeId> {
    let mut others = status.seats.iter().filter(|seat| seat.voter && seat.node != status.node);
    others.next().filter(|seat| !seat.member.witness && others.next().is_none()).map(|seat| seat.node)
}

impl Driver {
    /// Returns whether this node may be serving the VIPs without a Raft lease.
    pub(super) fn holds_alone(&self) -> bool {
        self.pair.as_ref().is_some_and(|pair| pair.holds_alone)
    }

    /// Adjusts the inputs of the VIP state machine for a cluster of two nodes.
    pub(super) fn apply_pair_rules(&mut self, status: &Status, backend: &VipStatus, inputs: &mut Inputs) {
        let holds = self.holder.held_until().is_some_and(|until| inputs.now < until);
        let must_yield = self.await_clearance(status, holds, inputs);
        let lease = Lease::new(self.config.election);
        let has_lease = inputs.leads.is_some()
            && !self.is_transferring(status)
            && inputs.acked.is_some_and(|acked| inputs.now < lease.end(acked));
        let alone_until = self.step_pair(status, inputs, holds, has_lease || must_yield);
        let is_transferring = self.is_transferring(status);
        let Some(pair) = &mut self.pair else { return };
        let held_alone = pair.holds_alone;
        if let Some(limit) = alone_until {
            pair.holds_alone = true;
            let term = self.holder.held_term().unwrap_or(status.term);
            self.holder.continue_in(term);
            let ticks =
                inputs.now.as_millis() / u128::from(RENEWAL_INTERVAL_MS) * u128::from(RENEWAL_INTERVAL_MS);
            let renewed = Duration::from_millis(u64::try_from(ticks).unwrap_or(u64::MAX));
            let until = lease.end(renewed).min(limit).max(self.holder.held_until().unwrap_or_default());
            let acked = until.checked_sub(lease.length());
            *inputs = Inputs { leads: Some(term), acked, fit: true, other_fit: false, ..*inputs };
        } else if held_alone && holds && has_lease {
            pair.holds_alone = false;
            self.holder.continue_in(status.term);
            self.propose_in_background(Decision::Acquired(LeaseTerm {
                node: status.node,
                term: status.term,
            }));
        } else {
            pair.holds_alone &= self.holder.held_until().is_some() || !backend.settled;
            // During a leadership transfer, the VIP state machine must treat this node as a non-leader.
            // Otherwise it could reacquire the VIPs, because `Holder::continue_in` erases its record of the
            // transfer.
            inputs.leads = inputs.leads.filter(|_| !is_transferring);
        }
        self.report_pair(has_lease, inputs.now);
    }

    /// Delays a new VIP lease until the peer has confirmed that it does not hold the VIPs. In a two-node
    /// cluster, the peer may be holding them without a quorum. The lease starts no later than the query
    /// that the peer confirmed.
    ///
    /// Returns true if the peer holds the VIPs. This node must then transfer the leadership to the peer.
    fn await_clearance(&self, status: &Status, holds: bool, inputs: &mut Inputs) -> bool {
        let Some(peer) = only_peer(status).filter(|_| inputs.leads.is_some()) else { return false };
        if holds && !self.holds_alone() {
            return false;
        }
        let peer =
            self.node.eligibility().peer(peer).filter(|peer| since(peer.queried) < self.config.election);
        let cleared = peer.filter(|peer| !peer.report.holds_alone);
        inputs.acked =
            inputs.acked.min(cleared.and_then(|peer| peer.queried.checked_duration_since(self.origin)));
        let must_yield = peer.is_some_and(|peer| peer.report.holds_alone);
        inputs.leaving |= must_yield;
        must_yield
    }

    /// Steps the state machine for two-node failover. Returns the time until which this node may hold the
    /// VIPs without a quorum.
    fn step_pair(
        &mut self,
        status: &Status,
        inputs: &Inputs,
        holds: bool,
        raft_decides: bool,
    ) -> Option<Moment> {
        let (pair, prober) = (self.pair.as_mut()?, self.config.backend.prober()?);
        let acked = status.quorum_acked.filter(|_| inputs.leads.is_some());
        let contact = acked.max(self.node.leader_heard()).max(self.node.eligibility().last_query());
        pair.contact = pair.contact.max(contact.map(|at| at.saturating_duration_since(self.origin)));
        // Before the first contact with the peer, assume a contact two election timeouts after start-up.
        // This leaves time for an election before the peer counts as unreachable.
        let contact = pair.contact.unwrap_or(self.config.election * 2);
        while let Some(event) = prober.receive() {
            pair.machine.observe(event, inputs.now);
        }
        let is_pair = match status.seats.iter().filter(|seat| seat.voter).count() {
            // Zero voters means that this node has not joined a cluster yet. If it has found a cluster to
            // join, it may keep the VIPs but must not acquire them.
            0 => holds || !self.node.has_found_cluster.load(Ordering::Relaxed),
            voters => voters <= 2 && !status.removed,
        };
        let rank = if is_pair { self.standing.rank } else { Rank::Unable };
        let inputs = pair::Inputs { now: inputs.now, contact, rank, holds, raft_decides };
        if let Some(probe) = pair.machine.step(&inputs) {
            prober.send(probe);
        }
        pair.machine.alone_until()
    }

    fn report_pair(&self, has_lease: bool, now: Moment) {
        let Some(pair) = &self.pair else { return };
        let (flags, events, addresses) = (&self.config.flags, &self.config.events, &self.config.addresses);
        // Warn about serving without a quorum only after the VIP lease has expired. A shorter loss of
        // contact is not worth a warning.
        let was_alone = flags.holds_alone.load(Ordering::Relaxed);
        let is_alone = pair.holds_alone && (was_alone || !has_lease);
        flags.holds_alone.store(is_alone, Ordering::Relaxed);
        if is_alone && !was_alone {
            let text = format!(
                "the other node does not respond, but the tie-breaker does: serving {addresses} alone. Cluster-wide \
                 changes are refused until it is back."
            );
            events.tell(Severity::Warning, text);
        } else if was_alone && !is_alone {
            events.tell(Severity::Notice, format!("no longer serving {addresses} alone."));
        }
        let is_down = !pair.machine.tie_breaker_responds(now);
        match (flags.tie_breaker_down.swap(is_down, Ordering::Relaxed), is_down) {
            (false, true) => {
                let text = format!(
                    "the tie-breaker does not answer ping, so this node cannot serve {addresses} alone; check the \
                     default route of the VIP's interface, or set 'tie-breaker'."
                );
                events.tell(Severity::Warning, text);
            }
            (true, false) => events.tell(Severity::Notice, "the tie-breaker answers again.".to_owned()),
            _ => {}
        }
    }
}
