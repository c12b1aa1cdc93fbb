//! The VIP state machine: takes a node's observations and returns the actions to execute, in order.
//!
//! It is a pure step function of the time, the [`Right`] to serve and the state of the guard (the nftables filter
//! on VIP traffic). Being the Raft leader is not enough to hold the VIPs, because a partitioned leader
//! still considers itself the leader.
//!
//! When the lease expires, the connections may be *paused*: their sockets stay open behind the closed guard, and
//! continue if this node reacquires the VIPs before another node does.

use super::right::Right;
use super::{Announcer, Moment};
use lb_wire::backoff::Backoff;
use std::time::Duration;

/// Minimum time that must remain of the lease for this node to acquire the VIPs.
const MIN_LEASE_REMAINING: Duration = Duration::from_millis(8);
/// The VIP packet filter's deadline is updated only if a lease renewal extends it by at least this much.
const MIN_RENEWAL_GAIN: Duration = Duration::from_millis(5);
/// Time for which a node may be unhealthy before it hands over the VIPs.
const UNHEALTHY_GRACE: Duration = Duration::from_millis(300);
/// Interval at which the VIPs are added to their interfaces again. The kernel removes a VIP that has not been
/// refreshed for one second.
const ADDRESS_REFRESH_INTERVAL: Duration = Duration::from_millis(300);
/// Initial and maximum delay before this node reacquires the VIPs after its VIP packet filter failed. The
/// first failure causes no delay. During a delay, the VIPs move to another healthy node if there is one.
const GUARD_LOSS_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// Time for which the VIP packet filter must work without failing before the backoff from earlier failures is
/// reset.
const BACKOFF_RESET_TIME: Duration = Duration::from_secs(10);

/// Maximum time for which connections are kept behind the closed guard, in case this node reacquires the VIPs.
pub const MAX_PAUSE: Duration = Duration::from_secs(10);

/// Inputs to one step of the VIP state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Inputs {
    /// Current monotonic time.
    pub now: Moment,
    /// Term in which this node leads, or may serve alone.
    pub leads: Option<u64>,
    pub right: Right,
    /// Whether the interfaces have carrier and the listeners on the VIPs are responsive.
    pub fit: bool,
    /// Whether another node that is eligible to hold the VIPs is healthy.
    pub other_fit: bool,
    /// Whether the guard (the VIP packet filter) is installed and accepted the last lease renewal.
    pub guarded: bool,
    /// Whether the VIPs must be announced again, because a network link or cluster member recovered or
    /// another host claimed a VIP.
    pub stirred: bool,
}

/// Action of the VIP state machine. The caller must execute all actions in order.
///
/// `Guard` opens the VIP packet filter until a deadline. After executing it, the caller must check the clock.
/// If the deadline has already passed, the caller must close the filter and set `Inputs::guarded` to false.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Installs the guard (the VIP packet filter) in the closed state, blocking VIP traffic.
    Rebuild,
    /// Opens the guard (the VIP packet filter), admitting VIP traffic until the given time and no longer.
    Guard(Moment),
    /// Makes the packet filter block VIP traffic.
    Close,
    /// Adds the VIPs to their interfaces or refreshes their lifetime.
    Address,
    /// Removes the VIPs from their interfaces and closes their connections.
    Remove,
    /// Announces the VIPs to the neighbours.
    Announce,
    /// Transfers Raft leadership to another node. This action is emitted only after the VIPs have been
    /// released, so the new leader can safely take them.
    Transfer,
    /// Reports to the cluster and the operator that the VIPs were acquired in this term.
    Acquired(u64),
    /// Reports that the VIPs held in this term were released.
    Released(u64, Reason),
}

/// Reason for releasing the VIPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The lease expired, because this node lost leadership or contact with a quorum.
    Lapsed,
    /// The guard (the VIP packet filter) was removed, or its timeout could not be renewed.
    Unguarded,
    /// This node was unhealthy for 300 ms and another node is healthy.
    Unfit,
    /// A handover or shutdown was requested.
    Leaving,
}

/// The VIP lease that this node currently holds, with the Raft term in which it is valid.
#[derive(Clone, Copy, Debug)]
struct ActiveLease {
    term: u64,
    since: Moment,
    until: Moment,
    refreshed_at: Moment,
    announcer: Announcer,
}

/// State machine that decides when this node acquires, renews and releases the VIPs.
#[derive(Clone, Debug)]
pub struct Holder {
    /// Delay before a new leader acquires the VIPs, in case the previous holder keeps responding on them
    /// after its lease has expired.
    succession_delay: Duration,
    /// Term in which this node is the leader, and the time it became leader.
    leads: Option<(u64, Moment)>,
    active_lease: Option<ActiveLease>,
    /// Last Raft term in which this node held the VIPs. The node never acquires the VIPs in an earlier term.
    term: u64,
    /// Term in which this node handed over voluntarily. It does not reacquire the VIPs in that
    /// term.
    handed_over_term: Option<u64>,
    unhealthy_since: Option<Moment>,
    /// Earliest time to reacquire the VIPs after losing the guard (the VIP packet filter).
    not_before: Moment,
    /// Delay to apply after the next loss of the guard.
    next_backoff: Duration,
    /// Term and time of the release since which the connections have been paused.
    paused: Option<(u64, Moment)>,
}

impl Holder {
    /// Creates a state machine that holds no VIPs. `succession_delay` is how long a previous holder may keep
    /// responding on the VIPs after its lease has expired.
    pub fn new(succession_delay: Duration) -> Self {
        Self {
            succession_delay,
            leads: None,
            active_lease: None,
            term: 0,
            handed_over_term: None,
            unhealthy_since: None,
            not_before: Moment::ZERO,
            next_backoff: Duration::ZERO,
            paused: None,
        }
    }

    /// Returns the expiry of this node's VIP lease, or `None` if it is not the holder.
    pub fn held_until(&self) -> Option<Moment> {
        self.active_lease.map(|active| active.until)
    }

    /// Returns when this node acquired the VIPs, if it holds them.
    pub fn held_since(&self) -> Option<Moment> {
        self.active_lease.map(|active| active.since)
    }

    /// Switches to the Raft term `term` without releasing the VIPs. If this node does not hold the VIPs, it
    /// may now acquire them in that term. A two-node cluster uses this to keep serving when it loses or
    /// regains its quorum.
    pub fn continue_in(&mut self, term: u64) {
        self.active_lease = self.active_lease.map(|active| ActiveLease { term, ..active });
        self.term = term;
        self.handed_over_term = None;
    }

    /// Returns the term in which this node holds the VIPs.
    pub fn held_term(&self) -> Option<u64> {
        self.active_lease.map(|active| active.term)
    }

    /// Records that the connections outlive the release of the VIPs.
    pub fn pause(&mut self, now: Moment) {
        self.paused = Some((self.term, now));
    }

    /// Records that the paused connections have been reset or have begun to drain.
    pub fn cancel_pause(&mut self) {
        self.paused = None;
    }

    /// Ends the pause if the connections can no longer resume, and returns the reason. `other_term` returns the
    /// term in which another node is known to have acquired the VIPs.
    pub fn end_pause(
        &mut self,
        now: Moment,
        is_stopping: bool,
        other_term: impl FnOnce() -> Option<u64>,
    ) -> Option<&'static str> {
        let (term, since) = self.paused?;
        let reason = if other_term().is_some_and(|other| other >= term) {
            "another node has taken over the VIPs"
        } else if is_stopping {
            "this node is stopping"
        } else if now >= since + MAX_PAUSE {
            "this node has not regained the lease"
        } else {
            return None;
        };
        self.paused = None;
        Some(reason)
    }

    /// Advances the state machine and returns the actions to execute. Call every few milliseconds
    /// and whenever an input changes.
    pub fn step(&mut self, inputs: &Inputs) -> Vec<Action> {
        self.track_health(inputs);
        self.leads = inputs.leads.map(|term| match self.leads {
            Some((before, since)) if before == term => (term, since),
            _ => (term, inputs.now),
        });

        let lease = inputs.leads.zip(inputs.right.until());
        let mut actions = Vec::new();
        match self.active_lease {
            Some(active) => {
                let reason = self.reason_to_release(&active, inputs);
                match (reason, lease) {
                    (Some(reason), _) => self.release(active, reason, inputs, &mut actions),
                    (None, Some((_, until))) => self.renew(active, until, inputs, &mut actions),
                    (None, None) => self.release(active, Reason::Lapsed, inputs, &mut actions),
                }
            }
            None => {
                if let Some((term, until)) = lease
                    && self.may_acquire(term, until, inputs)
                {
                    self.acquire(term, until, inputs, &mut actions);
                } else if self.should_transfer(inputs) {
                    self.request_transfer(inputs, &mut actions);
                }
            }
        }
        actions
    }

    /// Returns whether a node without the VIPs is the leader, and should let another node lead.
    fn should_transfer(&self, inputs: &Inputs) -> bool {
        let is_unfit = self.unhealthy_too_long(inputs) || inputs.now < self.not_before;
        let can_transfer = inputs.leads.is_some_and(|term| self.handed_over_term != Some(term));
        can_transfer && (inputs.right.is_departure() || (is_unfit && inputs.other_fit))
    }

    fn may_acquire(&self, term: u64, until: Moment, inputs: &Inputs) -> bool {
        let has_time_left = inputs.now + MIN_LEASE_REMAINING < until;
        let predecessor_expired =
            self.leads.is_some_and(|(_, since)| inputs.now >= since + self.succession_delay);
        has_time_left
            && predecessor_expired
            && inputs.now >= self.not_before
            && inputs.fit
            && term >= self.term
            && self.handed_over_term != Some(term)
    }

    fn reason_to_release(&self, active: &ActiveLease, inputs: &Inputs) -> Option<Reason> {
        let is_leaving = inputs.right.is_departure();
        let is_revoked = inputs.right.until().is_none() && !is_leaving;
        if is_revoked || inputs.leads != Some(active.term) || inputs.now >= active.until {
            Some(Reason::Lapsed)
        } else if !inputs.guarded {
            Some(Reason::Unguarded)
        } else if is_leaving {
            Some(Reason::Leaving)
        } else if self.unhealthy_too_long(inputs) && inputs.other_fit {
            Some(Reason::Unfit)
        } else {
            None
        }
    }

    fn acquire(&mut self, term: u64, until: Moment, inputs: &Inputs, actions: &mut Vec<Action>) {
        let mut announcer = Announcer::default();
        // Consume the first scheduled announcement, which is sent below.
        announcer.due(inputs.now);
        if !inputs.guarded {
            actions.push(Action::Rebuild);
        }
        actions.extend([Action::Guard(until), Action::Address, Action::Announce, Action::Acquired(term)]);
        self.term = term;
        self.paused = None;
        self.active_lease =
            Some(ActiveLease { term, since: inputs.now, until, refreshed_at: inputs.now, announcer });
    }

    fn renew(&mut self, mut active: ActiveLease, until: Moment, inputs: &Inputs, actions: &mut Vec<Action>) {
        if until >= active.until + MIN_RENEWAL_GAIN {
            active.until = until;
            actions.push(Action::Guard(until));
        }
        if inputs.now >= active.refreshed_at + ADDRESS_REFRESH_INTERVAL {
            active.refreshed_at = inputs.now;
            actions.push(Action::Address);
        }
        let needs_announcement = inputs.stirred;
        if needs_announcement {
            active.announcer.burst();
        }
        if active.announcer.due(inputs.now) {
            actions.push(Action::Announce);
        }
        self.active_lease = Some(active);
    }

    fn release(&mut self, active: ActiveLease, reason: Reason, inputs: &Inputs, actions: &mut Vec<Action>) {
        self.active_lease = None;
        if reason == Reason::Unguarded {
            let delay = if inputs.now >= active.since + BACKOFF_RESET_TIME {
                Duration::ZERO
            } else {
                self.next_backoff
            };
            self.not_before = inputs.now + delay;
            self.next_backoff = GUARD_LOSS_BACKOFF.after(delay);
        }

        actions.extend([Action::Close, Action::Remove, Action::Released(active.term, reason)]);
        if matches!(reason, Reason::Unfit | Reason::Leaving) {
            self.request_transfer(inputs, actions);
        }
    }

    /// Requests a Raft leadership transfer. The VIPs must already be released, because the new leader is
    /// elected without waiting for this node's lease to expire.
    fn request_transfer(&mut self, inputs: &Inputs, actions: &mut Vec<Action>) {
        self.handed_over_term = inputs.leads;
        actions.push(Action::Transfer);
    }

    /// Returns whether this node has been unhealthy for at least `UNHEALTHY_GRACE`.
    fn unhealthy_too_long(&self, inputs: &Inputs) -> bool {
        self.unhealthy_since.is_some_and(|since| inputs.now >= since + UNHEALTHY_GRACE)
    }

    fn track_health(&mut self, inputs: &Inputs) {
        if inputs.fit {
            self.unhealthy_since = None;
        } else {
            self.unhealthy_since.get_or_insert(inputs.now);
        }
    }
}
