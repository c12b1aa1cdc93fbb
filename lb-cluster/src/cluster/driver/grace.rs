//! Implements `pause-grace`: a new VIP holder *spares* (does not reset) the connections of a previous holder that has
//! fallen silent, because that node may only be paused.
//!
//! The new holder serves new connections at once. For the length of the *grace*, its kernel sends no resets for
//! connections that it does not have. If the silent node, its *predecessor*, resumes in that time, it *returns*
//! (`pause_recovery`) and sends the list of its connections, whose packets this node then relays to it. A second grace
//! follows that list, for the sessions with `option session-failover`, which are transferred instead of relayed.
//!
//! Pauses can overlap, so holders from before the predecessor may also return during a grace. They do not extend it.

use super::Driver;
use crate::runtime::now;
use crate::state::LeaseTerm;
use lb_consensus::raft::Status;
use lb_vip::MAX_PAUSE;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Minimum grace that remains when this node reacquires the VIPs. The predecessor could not return while this node had
/// no lease, so it needs more time.
const MIN_REMAINDER: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Grace {
    /// The `pause-grace`.
    pub(super) length: Duration,
    /// Number of predecessors that have returned in time.
    pub(super) returns: u64,
    /// The earlier holders that have returned, apart from the direct predecessor.
    pub(super) earlier_holders: BTreeSet<String>,
    period: Option<Period>,
    /// The last lease of another node for which a grace has started.
    spared_lease: Option<LeaseTerm>,
    /// The last lease whose holder is known to have died, because its supervising process has reported that.
    dead_holder: Option<LeaseTerm>,
}

/// A time in which this node resets no unknown connections.
struct Period {
    until: Instant,
    /// The silent node from which this one has taken over. `None` if this node is itself returning from a pause.
    predecessor: Option<String>,
    stage: Stage,
}

/// The progress of the predecessor's return.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The predecessor has not made contact.
    Silent,
    /// It has requested that its connections be relayed.
    Returned,
    /// It has sent the list of those connections, or its time for that is over.
    Listed,
}

impl Grace {
    pub(super) fn new(length: Duration) -> Self {
        Self { length, ..Self::default() }
    }

    pub(super) fn is_running(&self) -> bool {
        self.period.is_some()
    }

    /// Returns the name of the node whose connections are spared.
    pub(super) fn awaited_predecessor(&self) -> Option<&str> {
        let period = self.period.as_ref()?;
        if period.stage == Stage::Listed { None } else { period.predecessor.as_deref() }
    }

    /// Records the return of `node`. The predecessor's return extends the grace until it has listed its connections.
    pub(super) fn record_return(&mut self, node: &str) {
        let Some(period) = &mut self.period else { return };
        if period.predecessor.as_deref() != Some(node) {
            self.earlier_holders.insert(node.to_owned());
        } else if period.stage == Stage::Silent {
            period.stage = Stage::Returned;
            period.until = now() + MAX_PAUSE;
            self.returns += 1;
        }
    }
}

impl Driver {
    /// Starts the grace if the previous holder has neither released the VIPs nor died for certain. Must precede the
    /// opening of the guard, the VIP packet filter.
    pub(super) fn start_grace(&mut self, status: &Status) {
        if self.grace.length.is_zero() || !self.config.backend.guards_all_vips() || self.is_handover_recent()
        {
            return;
        }
        if let Some(period) = &mut self.grace.period {
            period.until = period.until.max(now() + MIN_REMAINDER.min(self.grace.length));
        }

        let Some(previous) = self.node.holder() else { return };
        if previous.node == status.node || self.grace.dead_holder == Some(previous) {
            return;
        }

        let name = status.name(previous.node);
        // The same node may have held the VIPs again since the running grace began.
        let is_new_lease = self.grace.spared_lease.replace(previous) != Some(previous);
        if is_new_lease || self.grace.awaited_predecessor() != Some(name.as_str()) {
            self.grace.earlier_holders.remove(&name);
            self.invalidate_list(&name);
            self.suspend_resets(Some(name));
        }
    }

    /// Resets no unknown connections for the `pause-grace`, or until the `predecessor` has listed its own.
    pub(super) fn suspend_resets(&mut self, predecessor: Option<String>) {
        self.start_period(predecessor, Stage::Silent);
    }

    fn start_period(&mut self, predecessor: Option<String>, stage: Stage) {
        self.grace.period = Some(Period { until: now() + self.grace.length, predecessor, stage });
        self.config.backend.set_sparing(true);
    }

    pub(super) fn advance_grace(&mut self) {
        if self.node.leader_departed_at().is_some() {
            self.grace.dead_holder = self.node.holder();
        }
        let may_hold_again = self.pause_recovery.is_some();
        if !self.holds_vips() && !may_hold_again {
            self.grace.earlier_holders.clear();
        }
        let Some(period) = &self.grace.period else { return };

        // Wait for the queued relay updates too. Until they apply, the kernel would reset the returned node's
        // connections.
        if self.is_over(period) && !may_hold_again && !self.config.backend.has_relay_backlog() {
            self.end_period();
        }
        let has_predecessor = self.grace.period.as_ref().is_some_and(|period| period.predecessor.is_some());
        self.node.relay_inbox().set_sparing(self.holds_vips() && has_predecessor);
    }

    fn end_period(&mut self) {
        if let Some(Period { predecessor, stage: Stage::Returned, .. }) = self.grace.period.take() {
            // Start the second grace. Sessions with `option session-failover` are not relayed, so they must not be
            // reset while the predecessor is still transferring them.
            self.start_period(predecessor, Stage::Listed);
        } else {
            self.config.backend.set_sparing(false);
        }
    }

    /// Returns whether `period` has expired, or the predecessor has listed its connections or has ended its relay.
    fn is_over(&self, period: &Period) -> bool {
        if now() >= period.until {
            return true;
        }
        let Some(name) = self.grace.awaited_predecessor() else { return false };
        let has_left = period.stage == Stage::Returned && !self.relays.contains_key(name);
        has_left || self.listed_locations(name).is_some()
    }
}
