//! State machine of a planned VIP handover, on the node that gives the VIPs away. It performs no I/O.
//!
//! 1. **Prepare.** The node confirms that its successor can be elected leader. If not, it keeps the VIPs.
//!    If open connections can survive the move, it also checks that the successor will relay their packets.
//! 2. **Release.** [`Holder`](super::Holder) releases the VIPs and transfers the leadership.
//! 3. **Drain.** The node accepts new connections until the successor serves the VIPs. It then refuses new
//!    connections, sends those of local programs to the successor, and serves the open ones until they end.

use super::Moment;
use crate::state::NodeId;
use lb_wire::backoff::Backoff;
use std::time::Duration;

/// Delay before retrying a VIP handover after finding that the chosen successor cannot be elected Raft
/// leader.
const PREPARE_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Initial and maximum delay before the next automatic VIP handover after a failed one. A handover has
/// failed if the VIPs returned to this node before any other node served them. Each such failure causes a
/// short outage.
const BOUNCE_BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(600));
/// Interval between extensions of the time for which draining connections may pass the guard (the VIP
/// packet filter).
const DRAIN_EXTEND_INTERVAL: Duration = Duration::from_millis(300);
/// Interval at which the list of draining connections is refreshed.
const LIST_INTERVAL: Duration = Duration::from_millis(300);
/// Replaces `LIST_INTERVAL` while at least `LONG_LIST` connections remain.
const LONG_LIST_INTERVAL: Duration = Duration::from_secs(2);
const LONG_LIST: usize = 10_000;
/// Time for which the old VIP holder still accepts connections after the new holder has started serving, so
/// that clients can learn that the VIPs have moved.
const ACCEPT_GRACE: Duration = Duration::from_millis(400);
/// Time allowed for TCP handshakes in progress once new connections are refused.
const HANDSHAKE_GRACE: Duration = Duration::from_millis(30);
/// Maximum time from releasing the VIPs until this node first lists its draining connections. The
/// successor, which relays their packets, waits five seconds for that list.
const FIRST_LIST_DEADLINE: Duration = Duration::from_secs(3);
/// Maximum time for another node to acquire the VIPs.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time for which the previous VIP holder keeps accepting connections while it waits for the new
/// holder's `notify` command to succeed.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum time for draining connections after a handover in which the new VIP holder does not relay their
/// packets. It starts when this node stops accepting connections.
const UNRELAYED_DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Reason for a planned handover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The operator ran `cluster step-down`.
    Operator,
    /// A node that the configuration prefers as VIP holder is available.
    Preferred,
    /// Another node is healthier.
    Unhealthy,
    Maintenance,
    /// The process is stopping, so it gives up the VIPs even without a successor.
    Retirement,
}

impl Cause {
    /// Returns whether keeping the VIPs is worse than risking the open connections.
    pub fn is_urgent(self) -> bool {
        matches!(self, Self::Unhealthy | Self::Retirement)
    }
}

/// Request to hand the VIPs over to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request {
    pub cause: Cause,
    pub successor: Option<NodeId>,
    pub term: u64,
}

/// Result of [`Action::Prepare`], the check that the chosen successor can take over the VIPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preparation {
    /// The chosen successor cannot be elected Raft leader at present.
    Failed,
    /// The successor can be elected Raft leader. `relays` is true if it will forward the packets of this
    /// node's established connections to this node.
    Confirmed { relays: bool },
    /// The successor can be elected, but has not responded to the request to relay.
    Unanswered,
}

/// Progress of the next holder in taking over the VIPs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Takeover {
    #[default]
    None,
    /// Another node holds the VIPs, but its `notify` command has not succeeded yet.
    Acquired,
    Serving,
}

/// Inputs to one step of the handover state machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct Inputs {
    pub now: Moment,
    pub request: Option<Request>,
    /// Whether this node holds the VIPs.
    pub holds: bool,
    /// Whether the previous VIP holder has yet to send the list of its draining connections. The VIPs must
    /// not move again until it has, or relayed packets could loop between nodes.
    pub awaits_predecessor: bool,
    pub preparation: Option<Preparation>,
    pub takeover: Takeover,
    /// Number of sessions and sockets still draining, or `None` until the latest listing of connections
    /// ([`Action::List`]) has finished.
    pub remaining: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Starts checking that the given node can take over the VIPs, cancelling any earlier check of this
    /// kind.
    Prepare(NodeId),
    /// Reports that the handover to the given node was cancelled.
    Abandon(Cause, NodeId),
    /// Extends the time for which the guard (the VIP packet filter) admits packets of established
    /// connections.
    ExtendDrain,
    /// Routes the new connections of programs on this node to the new holder. It is repeated with each extension,
    /// because a late extension undoes it.
    Divert,
    /// Stops accepting connections.
    Refuse,
    /// Lists the draining connections and sends the changes to the other nodes.
    List,
    /// Stops draining connections and blocks all VIP traffic. If connections are still open, the string is
    /// reported as the reason for ending them.
    EndDrain(&'static str),
}

/// A VIP handover whose preparation has finished, so that this node may now release the VIPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ready {
    pub request: Request,
    /// Whether the next VIP holder will relay the packets of draining connections back to this node.
    pub relays: bool,
}

#[derive(Clone, Copy, Debug, Default)]
enum Phase {
    #[default]
    Idle,
    Preparing {
        request: Request,
        /// Whether this node held the VIPs when the preparation started.
        held: bool,
    },
    Ready(Ready),
}

/// Progress of a drain. Each time records the last action of its kind, and is `None` before the first.
#[derive(Clone, Copy, Debug)]
struct Drain {
    /// Whether the new holder forwards the packets of this node's connections.
    relayed: bool,
    started_at: Moment,
    extended_at: Moment,
    /// Time at which the new holder was first observed serving the VIPs.
    served_at: Option<Moment>,
    refused_at: Option<Moment>,
    listed_at: Option<Moment>,
}

/// State of planned VIP handovers on the node that gives the VIPs away.
#[derive(Clone, Debug, Default)]
pub struct Handover {
    phase: Phase,
    drain: Option<Drain>,
    /// Whether this node has released the VIPs and has not yet seen another node take them.
    awaits_takeover: bool,
    /// Earliest time of the next automatic handover.
    not_before: Moment,
    /// Earliest time at which a failed preparation is repeated.
    retry_at: Moment,
    backoff: Duration,
}

impl Handover {
    /// Returns the prepared handover, if the VIPs may be released.
    pub fn ready(&self) -> Option<Ready> {
        if let Phase::Ready(ready) = self.phase { Some(ready) } else { None }
    }

    pub fn is_draining(&self) -> bool {
        self.drain.is_some()
    }

    /// Returns whether this node is draining after a handover but still accepts new connections.
    pub fn is_accepting(&self) -> bool {
        self.drain.is_some_and(|drain| drain.refused_at.is_none())
    }

    /// Clears the backoff delay, so that the next automatic VIP handover may start at once.
    pub fn reset_backoff(&mut self) {
        self.not_before = Moment::ZERO;
        self.backoff = Duration::ZERO;
    }

    pub fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle) && self.drain.is_none()
    }

    /// Advances the state machine and returns the actions to execute.
    pub fn step(&mut self, inputs: &Inputs) -> Vec<Action> {
        let mut actions = Vec::new();
        if inputs.takeover != Takeover::None && self.awaits_takeover {
            self.awaits_takeover = false;
            self.backoff = Duration::ZERO;
        }
        self.phase = self.next_phase(inputs, &mut actions);
        if let Some(drain) = self.drain {
            self.drain = drain.step(inputs, &mut actions);
        }
        actions
    }

    /// Records that the VIPs were released. If `drains` is true, this node keeps serving the established
    /// connections to them.
    pub fn released(&mut self, now: Moment, drains: bool) {
        let relayed = self.ready().is_some_and(|ready| ready.relays);
        let drain = Drain {
            relayed,
            started_at: now,
            extended_at: now,
            served_at: None,
            refused_at: None,
            listed_at: None,
        };
        self.phase = Phase::Idle;
        self.drain = drains.then_some(drain);
        self.awaits_takeover = true;
    }

    /// Starts a drain on a node that resumes from a pause and finds that another node has taken over. The caller must
    /// already refuse new connections.
    pub fn returned(&mut self, now: Moment) {
        self.drain = Some(Drain {
            relayed: true,
            started_at: now,
            extended_at: now,
            served_at: None,
            refused_at: Some(now),
            listed_at: None,
        });
    }

    /// Records that the caller has cut the drain short.
    pub fn abort_drain(&mut self) {
        self.drain = None;
    }

    /// Records that this node acquired the VIPs, which ends any drain.
    pub fn acquired(&mut self, now: Moment) {
        self.drain = None;
        // The VIPs have come back without any other node serving them, so the handover has failed.
        if std::mem::take(&mut self.awaits_takeover) {
            self.backoff = BOUNCE_BACKOFF.after(self.backoff);
            self.not_before = now + self.backoff;
        }
    }

    fn next_phase(&mut self, inputs: &Inputs, actions: &mut Vec<Action>) -> Phase {
        let Some(request) = inputs.request else { return Phase::Idle };
        match self.phase {
            Phase::Ready(ready) if ready.request.term == request.term => self.phase,
            Phase::Preparing { request: started, held }
                if started.term == request.term && held == inputs.holds =>
            {
                let request = Request { successor: started.successor, ..request };
                self.continue_preparation(request, inputs, actions)
            }
            _ => self.start_preparation(request, inputs, actions),
        }
    }

    fn start_preparation(&self, request: Request, inputs: &Inputs, actions: &mut Vec<Action>) -> Phase {
        let earliest = match request.cause {
            Cause::Retirement => Moment::ZERO,
            Cause::Operator => self.retry_at,
            Cause::Preferred | Cause::Unhealthy | Cause::Maintenance => self.retry_at.max(self.not_before),
        };
        if inputs.now < earliest || (inputs.holds && inputs.awaits_predecessor) {
            return Phase::Idle;
        }

        match request.successor {
            Some(successor) => {
                actions.push(Action::Prepare(successor));
                Phase::Preparing { request, held: inputs.holds }
            }
            None if request.cause == Cause::Retirement => Phase::Ready(Ready { request, relays: false }),
            None => Phase::Idle,
        }
    }

    fn continue_preparation(
        &mut self,
        request: Request,
        inputs: &Inputs,
        actions: &mut Vec<Action>,
    ) -> Phase {
        let Some(preparation) = inputs.preparation else { return self.phase };
        let relays = match preparation {
            Preparation::Confirmed { relays } => relays,
            Preparation::Failed if request.cause == Cause::Retirement => false,
            // Assume that only the response was lost. Otherwise the successor starts relaying once it receives the
            // list of connections.
            Preparation::Unanswered if request.cause.is_urgent() => true,
            Preparation::Failed | Preparation::Unanswered => {
                self.retry_at = inputs.now + PREPARE_RETRY_DELAY;
                if let Some(successor) = request.successor {
                    actions.push(Action::Abandon(request.cause, successor));
                }
                return Phase::Idle;
            }
        };
        Phase::Ready(Ready { request, relays })
    }
}

impl Drain {
    /// Advances the draining of this node's connections after a VIP handover. Returns `None` once draining
    /// has ended.
    fn step(mut self, inputs: &Inputs, actions: &mut Vec<Action>) -> Option<Self> {
        let now = inputs.now;
        if let Some(reason) = self.reason_to_end(inputs) {
            actions.push(Action::EndDrain(reason));
            return None;
        }

        let extends = now >= self.extended_at + DRAIN_EXTEND_INTERVAL;
        if extends {
            self.extended_at = now;
            actions.push(Action::ExtendDrain);
        }

        let is_served = inputs.takeover == Takeover::Serving || now >= self.started_at + NOTIFY_TIMEOUT;
        if is_served && (extends || self.served_at.is_none()) {
            self.served_at.get_or_insert(now);
            actions.push(Action::Divert);
        }
        if self.refused_at.is_none()
            && self.served_at.is_some_and(|served_at| now >= served_at + ACCEPT_GRACE)
        {
            self.refused_at = Some(now);
            actions.push(Action::Refuse);
        }

        if self.is_listing_due(inputs) {
            self.listed_at = Some(now);
            actions.push(Action::List);
        }
        Some(self)
    }

    fn is_listing_due(&self, inputs: &Inputs) -> bool {
        let have_handshakes_ended =
            self.refused_at.is_some_and(|refused_at| inputs.now >= refused_at + HANDSHAKE_GRACE);
        if have_handshakes_ended && !self.has_final_list() {
            return true;
        }

        let Some(listed_at) = self.listed_at else {
            return inputs.now >= self.started_at + FIRST_LIST_DEADLINE;
        };
        let Some(remaining) = inputs.remaining else { return false };
        let interval = if remaining < LONG_LIST { LIST_INTERVAL } else { LONG_LIST_INTERVAL };
        inputs.now >= listed_at + interval
    }

    /// Returns whether the list of draining connections is complete. That is the case if the list was made at
    /// least `HANDSHAKE_GRACE` after this node stopped accepting connections.
    fn has_final_list(&self) -> bool {
        self.refused_at
            .zip(self.listed_at)
            .is_some_and(|(refused_at, listed_at)| listed_at >= refused_at + HANDSHAKE_GRACE)
    }

    fn reason_to_end(&self, inputs: &Inputs) -> Option<&'static str> {
        let is_overdue =
            self.refused_at.is_some_and(|refused_at| inputs.now >= refused_at + UNRELAYED_DRAIN_TIMEOUT);
        if self.has_final_list() && inputs.remaining == Some(0) {
            Some("the drain has ended")
        } else if inputs.takeover == Takeover::None && inputs.now >= self.started_at + TAKEOVER_TIMEOUT {
            Some("no other node has taken over the VIPs")
        } else {
            (is_overdue && !self.relayed).then_some("the new VIP holder does not relay their packets")
        }
    }
}

#[cfg(test)]
mod tests;
