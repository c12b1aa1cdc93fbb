//! The VIP state machine: takes a node's observations and returns the actions to execute, in order.

use super::{Announcer, Lease, Moment};
use std::time::Duration;

/// Minimum remaining lease time for which the VIPs are acquired.
const WORTHWHILE: Duration = Duration::from_millis(8);
/// Minimum extension for which the guard is renewed.
const GAIN: Duration = Duration::from_millis(5);
/// Time for which a node may be unhealthy before it hands over the VIPs.
const PATIENCE: Duration = Duration::from_millis(300);
/// Interval between refreshes of the VIPs, whose lifetime in the kernel is one second.
const REFRESH: Duration = Duration::from_millis(300);
/// Initial and maximum backoff before reacquiring the VIPs after losing the guard. The first loss
/// has no backoff; during a backoff, the VIPs go to a healthy node if there is one.
const SHY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
/// Time for which the guard must have held for the backoff to reset.
const TRUSTED: Duration = Duration::from_secs(10);

/// Inputs to one step of the VIP state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sight {
    /// Current monotonic time.
    pub now: Moment,
    /// Current term, if this node is the leader and has committed an entry in that term.
    pub leads: Option<u64>,
    /// Send time of the latest request acknowledged by a quorum.
    pub acked: Option<Moment>,
    /// Whether the interfaces have carrier and the listeners on the VIPs are responsive.
    pub fit: bool,
    /// Whether another node that is eligible to hold the VIPs is healthy.
    pub other_fit: bool,
    /// Whether the guard is installed and accepted the last renewal.
    pub guarded: bool,
    /// Whether the node must give up the VIPs, because of shutdown, an operator's request or a
    /// handover.
    pub leaving: bool,
    /// Whether a link or member recovered or another host claimed a VIP, which calls for new
    /// announcements.
    pub stirred: bool,
}

/// Action of the VIP state machine. The caller must execute all actions in order and recheck the
/// clock after `Guard`: a guard opened too late must be closed and reported as not guarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Installs the guard in the closed state.
    Rebuild,
    /// Opens the guard until the given time and no longer.
    Guard(Moment),
    /// Closes the guard.
    Close,
    /// Adds the VIPs to their interfaces or refreshes their lifetime.
    Address,
    /// Removes the VIPs from their interfaces and closes their connections.
    Remove,
    /// Announces the VIPs to the neighbours.
    Announce,
    /// Transfers leadership, which is safe because the VIPs are released.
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
    /// The guard was lost or could not be renewed.
    Unguarded,
    /// This node was unhealthy for 300 ms and another node is healthy.
    Unfit,
    /// A handover or shutdown was requested.
    Leaving,
}

/// State of the lease term in which this node currently holds the VIPs.
#[derive(Clone, Copy, Debug)]
struct Tenure {
    term: u64,
    since: Moment,
    until: Moment,
    refreshed: Moment,
    announcer: Announcer,
}

/// State machine that decides when this node acquires, renews and releases the VIPs.
#[derive(Clone, Debug)]
pub struct Holder {
    lease: Lease,
    /// Delay before a new leader acquires the VIPs, for guards that close after the lease ends.
    succession: Duration,
    /// Term in which this node is the leader, and the time it became leader.
    leads: Option<(u64, Moment)>,
    tenure: Option<Tenure>,
    /// Last term in which this node held the VIPs. It never acquires them in an earlier term.
    term: u64,
    /// Term in which this node handed over voluntarily. It does not reacquire the VIPs in that
    /// term.
    given_away: Option<u64>,
    unfit_since: Option<Moment>,
    /// Backoff after a lost guard: earliest time to reacquire the VIPs, and the next delay.
    shy: (Moment, Duration),
}

impl Holder {
    /// Creates a state machine that holds no VIPs. `succession` is how long a previous holder may
    /// keep responding after its lease.
    pub fn new(lease: Lease, succession: Duration) -> Self {
        Self {
            lease,
            succession,
            leads: None,
            tenure: None,
            term: 0,
            given_away: None,
            unfit_since: None,
            shy: (Moment::ZERO, Duration::ZERO),
        }
    }

    /// Returns the expiry of this node's VIP lease, or `None` if it is not the holder.
    pub fn held_until(&self) -> Option<Moment> {
        self.tenure.map(|tenure| tenure.until)
    }

    /// Advances the state machine and returns the actions to execute. Call every few milliseconds
    /// and whenever an input changes.
    pub fn step(&mut self, sight: &Sight) -> Vec<Action> {
        self.watch_fitness(sight);
        self.leads = sight.leads.map(|term| match self.leads {
            Some((before, since)) if before == term => (term, since),
            _ => (term, sight.now),
        });
        let lease = self.entitlement(sight);
        let mut actions = Vec::new();
        match self.tenure {
            Some(tenure) => {
                let reason = self.reason_to_release(&tenure, lease, sight);
                match (reason, lease) {
                    (Some(reason), _) => self.release(tenure, reason, sight, &mut actions),
                    (None, Some((_, until))) => self.prolong(tenure, until, sight, &mut actions),
                    (None, None) => self.release(tenure, Reason::Lapsed, sight, &mut actions),
                }
            }
            None => {
                if let Some((term, until)) = lease.filter(|(term, until)| self.may_take(*term, *until, sight))
                {
                    self.acquire(term, until, sight, &mut actions);
                } else if (sight.leaving
                    || (self.is_impatient(sight) || sight.now < self.shy.0) && sight.other_fit)
                    && sight.leads.is_some_and(|term| self.given_away != Some(term))
                {
                    self.give_away(sight, &mut actions);
                }
            }
        }
        actions
    }

    /// Returns the term and expiry of the lease, if this node leads and its quorum acknowledgement
    /// is recent enough.
    fn entitlement(&self, sight: &Sight) -> Option<(u64, Moment)> {
        let until = self.lease.end(sight.acked?);
        Some((sight.leads?, until)).filter(|_| sight.now < until)
    }

    fn may_take(&self, term: u64, until: Moment, sight: &Sight) -> bool {
        let worthwhile = sight.now + WORTHWHILE < until;
        let alone = self.leads.is_some_and(|(_, since)| sight.now >= since + self.succession);
        worthwhile
            && alone
            && sight.now >= self.shy.0
            && sight.fit
            && !sight.leaving
            && term >= self.term
            && self.given_away != Some(term)
    }

    fn reason_to_release(
        &self,
        tenure: &Tenure,
        lease: Option<(u64, Moment)>,
        sight: &Sight,
    ) -> Option<Reason> {
        if lease.is_none_or(|(term, _)| term != tenure.term) || sight.now >= tenure.until {
            Some(Reason::Lapsed)
        } else if !sight.guarded {
            Some(Reason::Unguarded)
        } else if sight.leaving {
            Some(Reason::Leaving)
        } else if self.is_impatient(sight) && sight.other_fit {
            Some(Reason::Unfit)
        } else {
            None
        }
    }

    fn acquire(&mut self, term: u64, until: Moment, sight: &Sight, actions: &mut Vec<Action>) {
        let mut announcer = Announcer::default();
        announcer.due(sight.now);
        if !sight.guarded {
            actions.push(Action::Rebuild);
        }
        actions.extend([Action::Guard(until), Action::Address, Action::Announce, Action::Acquired(term)]);
        self.term = term;
        self.tenure = Some(Tenure { term, since: sight.now, until, refreshed: sight.now, announcer });
    }

    fn prolong(&mut self, mut tenure: Tenure, until: Moment, sight: &Sight, actions: &mut Vec<Action>) {
        if until >= tenure.until + GAIN {
            tenure.until = until;
            actions.push(Action::Guard(until));
        }
        if sight.now >= tenure.refreshed + REFRESH {
            tenure.refreshed = sight.now;
            actions.push(Action::Address);
        }
        if sight.stirred {
            tenure.announcer.burst();
        }
        if tenure.announcer.due(sight.now) {
            actions.push(Action::Announce);
        }
        self.tenure = Some(tenure);
    }

    fn release(&mut self, tenure: Tenure, reason: Reason, sight: &Sight, actions: &mut Vec<Action>) {
        self.tenure = None;
        if reason == Reason::Unguarded {
            let (first, last) = SHY;
            let pause = if sight.now >= tenure.since + TRUSTED { Duration::ZERO } else { self.shy.1 };
            self.shy = (sight.now + pause, (pause * 2).clamp(first, last));
        }
        actions.extend([Action::Close, Action::Remove, Action::Released(tenure.term, reason)]);
        if matches!(reason, Reason::Unfit | Reason::Leaving) {
            self.give_away(sight, actions);
        }
    }

    /// Requests a leadership transfer. The VIPs must not be held, because a transfer bypasses
    /// leases.
    fn give_away(&mut self, sight: &Sight, actions: &mut Vec<Action>) {
        self.given_away = sight.leads;
        actions.push(Action::Transfer);
    }

    /// Returns whether this node has been unhealthy for at least `PATIENCE`.
    fn is_impatient(&self, sight: &Sight) -> bool {
        self.unfit_since.is_some_and(|since| sight.now >= since + PATIENCE)
    }

    fn watch_fitness(&mut self, sight: &Sight) {
        self.unfit_since = match (sight.fit, self.unfit_since) {
            (true, _) => None,
            (false, since) => since.or(Some(sight.now)),
        };
    }
}
