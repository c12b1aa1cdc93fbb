//! Implements `pause-grace`: a new VIP holder *spares* (does not reset) the connections of a previous holder that has
//! fallen silent, because that node may only be paused.
//!
//! The new holder serves new connections at once. For the length of the *grace*, its kernel sends no resets for
//! connections that it does not have. If the silent node, its *predecessor*, resumes in that time, it *returns*
//! (`pause_recovery`) and sends the list of its connections, whose packets this node then relays to it. A second grace
//! follows that list, for the sessions with `option session-failover`, which are transferred instead of relayed.
//!
//! Pauses can overlap, so holders from before the predecessor may also return during a grace. They do not extend it.

use super::context::{Context, Local};
use super::relay::Relays;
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
    length: Duration,
    /// Number of predecessors that have returned in time.
    returns: u64,
    /// The earlier holders that have returned, apart from the direct predecessor.
    earlier_holders: BTreeSet<String>,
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

    pub(super) fn length(&self) -> Duration {
        self.length
    }

    pub(super) fn returns(&self) -> u64 {
        self.returns
    }

    pub(super) fn earlier_holders(&self) -> &BTreeSet<String> {
        &self.earlier_holders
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

    /// Starts the grace if the previous holder has neither released the VIPs nor died for certain. Must precede the
    /// opening of the guard, the VIP packet filter.
    pub(super) fn start(&mut self, cx: &mut Context, relays: &mut Relays, status: &Status) {
        if self.length.is_zero() || !cx.config.backend.guards_all_vips() || relays.is_handover_recent() {
            return;
        }
        if let Some(period) = &mut self.period {
            period.until = period.until.max(now() + MIN_REMAINDER.min(self.length));
        }

        let Some(previous) = cx.node.holder() else { return };
        if previous.node == status.node || self.dead_holder == Some(previous) {
            return;
        }

        let name = status.name(previous.node);
        // The same node may have held the VIPs again since the running grace began.
        let is_new_lease = self.spared_lease.replace(previous) != Some(previous);
        if is_new_lease || self.awaited_predecessor() != Some(name.as_str()) {
            self.earlier_holders.remove(&name);
            relays.invalidate_list(cx, &name);
            self.suspend_resets(cx, Some(name));
        }
    }

    /// Resets no unknown connections for the `pause-grace`, or until the `predecessor` has listed its own.
    pub(super) fn suspend_resets(&mut self, cx: &mut Context, predecessor: Option<String>) {
        self.start_period(cx, predecessor, Stage::Silent);
    }

    fn start_period(&mut self, cx: &mut Context, predecessor: Option<String>, stage: Stage) {
        self.period = Some(Period { until: now() + self.length, predecessor, stage });
        cx.config.backend.set_sparing(true);
    }

    /// Ends the grace once it is over. `may_hold_again` is whether this node is recovering from a pause.
    pub(super) fn advance(&mut self, cx: &mut Context, local: Local, relays: &Relays, may_hold_again: bool) {
        if cx.node.leader_departed_at().is_some() {
            self.dead_holder = cx.node.holder();
        }
        if !local.holds_vips() && !may_hold_again {
            self.earlier_holders.clear();
        }
        let Some(period) = &self.period else { return };

        // Wait for the queued relay updates too. Until they apply, the kernel would reset the returned node's
        // connections.
        if self.is_over(relays, period) && !may_hold_again && !cx.config.backend.has_relay_backlog() {
            self.end_period(cx);
        }
        let has_predecessor = self.period.as_ref().is_some_and(|period| period.predecessor.is_some());
        cx.node.relay_inbox().set_sparing(local.holds_vips() && has_predecessor);
    }

    fn end_period(&mut self, cx: &mut Context) {
        if let Some(Period { predecessor, stage: Stage::Returned, .. }) = self.period.take() {
            // Start the second grace. Sessions with `option session-failover` are not relayed, so they must not be
            // reset while the predecessor is still transferring them.
            self.start_period(cx, predecessor, Stage::Listed);
        } else {
            cx.config.backend.set_sparing(false);
        }
    }

    /// Returns whether `period` has expired, or the predecessor has listed its connections or has ended its relay.
    fn is_over(&self, relays: &Relays, period: &Period) -> bool {
        if now() >= period.until {
            return true;
        }
        let Some(name) = self.awaited_predecessor() else { return false };
        let has_left = period.stage == Stage::Returned && !relays.contains(name);
        has_left || relays.listed_locations(name).is_some()
    }
}
