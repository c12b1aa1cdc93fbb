//! Schedules the ticks of the cluster thread's event loop. An idle node wakes only to send or receive
//! heartbeats.
//!
//! Each tick normally runs a *step* of the VIP state machines. The interval depends on the node's state:
//!
//! | State | Meaning | Next tick |
//! |---|---|---|
//! | Passive | No lease on the VIPs to renew, and none to release. | `PASSIVE_TICK` |
//! | Idle follower | Passive, in contact with the leader, and in no handover. | With a heartbeat; most skip the step. |
//! | Stable holder | Serves the VIPs, and is in no handover. | When the next heartbeat is due; its response runs the step. |
//! | Active | Anything else. | `ACTIVE_TICK` |

use super::context::Context;
use crate::runtime::{Interval, now, since};
use lb_consensus::raft::{DEFAULT_ELECTION_TIMEOUT, Role, Status};
use std::time::{Duration, Instant};

/// Tick interval while a VIP transition may be in progress.
pub(super) const ACTIVE_TICK: Duration = Duration::from_millis(4);
/// Tick interval of a non-leader that holds no VIPs but is not idle. Examples are a node that drains
/// connections after a handover and a node that has lost its leader.
const PASSIVE_TICK: Duration = Duration::from_millis(40);
/// Maximum tick interval of a stable VIP holder. Heartbeat responses, which renew its lease, also
/// wake it.
const HOLDER_TICK: Duration = Duration::from_millis(50);
/// Minimum delay from a received heartbeat to an idle follower's next tick. Once due, the tick waits
/// briefly for another event to wake the thread, normally a later heartbeat. This saves a wake-up.
const IDLE_TICK_DELAY: Duration = Duration::from_millis(75);
/// Interval at which an idle follower runs its VIP and handover state machines. To save CPU, the ticks in
/// between only publish the time of the last message from the leader.
const FULL_STEP_INTERVAL: Duration = Duration::from_millis(500);
/// Duration for which a follower runs its VIP state machine on every tick after a health query from the
/// leader. An idle follower otherwise skips most ticks.
const HEALTH_QUERY_WINDOW: Duration = Duration::from_millis(150);
/// Minimum delay before an idle follower's next event loop tick.
const MIN_TICK_DELAY: Duration = Duration::from_millis(10);

/// The kinds of work that a node has.
#[derive(Clone, Copy)]
pub(super) struct Activity {
    /// Whether this node has no lease to renew and no VIPs to release. Such a node can tick slowly, because any event
    /// that gives it work also wakes the event loop.
    pub(super) is_passive: bool,
    /// Whether this node holds the VIPs with no handover pending.
    pub(super) is_stable_holder: bool,
    /// Whether this node is neither handing the VIPs over, draining connections nor taking the VIPs over.
    pub(super) is_handover_idle: bool,
}

pub(super) struct Ticks {
    next_heartbeat: Instant,
    /// Time at which an idle follower next runs the VIP state machines. It skips earlier ticks to save CPU.
    next_full_step: Instant,
    /// Time until which no tick is skipped, so that a leader that polls this node's health gets fresh results.
    no_skip_until: Instant,
}

impl Ticks {
    pub(super) fn new(origin: Instant) -> Self {
        Self { next_heartbeat: origin, next_full_step: origin, no_skip_until: origin }
    }

    /// Updates the timeouts, and sends a heartbeat if this node is the leader and one is due.
    ///
    /// Returns the time of the leader's last message, if this node is a follower and that message is
    /// recent.
    pub(super) fn drive_raft_timer(&mut self, cx: &mut Context, status: &Status) -> Option<Instant> {
        let now = now();
        self.adopt_timing(cx, status.role);
        let follows_leader = status.role == Role::Follower && cx.node.leader_departed_at().is_none();
        let leader_contact = match cx.node.last_leader_contact() {
            Some(at) if follows_leader && now < at + cx.config.election_timeout / 2 => Some(at),
            _ => None,
        };

        // Raft's own timer stays off, because it would wake the thread between the ticks. Repeating the call has no
        // effect.
        cx.node.pause_heartbeats(true);
        let is_leader = status.role == Role::Leader;
        if is_leader {
            // Clear the time of the previous leader's last message. Otherwise, when this node steps down,
            // its election timeout would appear to have expired, and it would campaign against its
            // successor.
            cx.node.forget_leader_contact();
        }
        if is_leader && now >= self.next_heartbeat {
            self.next_heartbeat = now + cx.config.heartbeat;
            cx.node.send_heartbeat();
        }
        leader_contact
    }

    /// Switches to the timeouts for `role`, which on a leader depend on those of its followers.
    fn adopt_timing(&mut self, cx: &mut Context, role: Role) {
        let timing = cx.node.timing(role);
        if timing.election_timeout != cx.config.election_timeout {
            cx.config.election_timeout = timing.election_timeout;
            cx.config.heartbeat = timing.heartbeat;
            self.next_heartbeat = now();
        }
    }

    /// Handles a health query from the leader by starting a check of whether this node can hold the VIPs.
    /// To pick up the result promptly, the event loop skips no ticks for `HEALTH_QUERY_WINDOW`.
    pub(super) fn on_health_query(&mut self, cx: &mut Context) {
        cx.config.backend.check_health();
        self.no_skip_until = now() + HEALTH_QUERY_WINDOW;
    }

    /// On an idle follower, publishes `leader_contact` in place of a full step, and returns true. Otherwise returns
    /// false, and restarts the `FULL_STEP_INTERVAL` for the step that the caller must run.
    pub(super) fn try_skip_step(
        &mut self,
        cx: &Context,
        activity: Activity,
        leader_contact: Option<Instant>,
    ) -> bool {
        let now = now();
        let is_idle_follower = leader_contact.is_some()
            && !cx.is_catching_up()
            && activity.is_passive
            && activity.is_handover_idle;
        if !is_idle_follower || now >= self.next_full_step || now < self.no_skip_until {
            self.next_full_step = now + FULL_STEP_INTERVAL;
            return false;
        }
        cx.config.view_tx.send_modify(|view| {
            if let Some(view) = view {
                view.leader_heard = leader_contact;
            }
        });
        true
    }

    /// Returns whether a stable holder has just sent a heartbeat, and a quorum has acknowledged the previous one. The
    /// response then runs the next step, or the next tick does if there is no response.
    pub(super) fn expects_renewal(&self, cx: &Context, activity: Activity, status: &Status) -> bool {
        let heartbeat = cx.config.heartbeat;
        let has_just_sent = now() + heartbeat < self.next_heartbeat + ACTIVE_TICK;
        // The second bound keeps a long heartbeat interval from delaying the reaction to a lost quorum.
        let max_age = (heartbeat * 3 / 2).min(cx.config.election_timeout / 2);
        has_just_sent
            && status.quorum_acked.is_some_and(|acked| since(acked) < max_age)
            && activity.is_stable_holder
    }

    /// Schedules the next tick according to the node's role and activity.
    pub(super) fn schedule_tick(
        &self,
        cx: &Context,
        activity: Activity,
        tick: &mut Interval,
        leader_contact: Option<Instant>,
        is_election_near: bool,
    ) {
        let now = now();
        if let Some(contact) = leader_contact
            && activity.is_passive
            && activity.is_handover_idle
        {
            if cx.config.election_timeout < DEFAULT_ELECTION_TIMEOUT {
                tick.reset_exact(contact + cx.config.election_timeout / 2);
            } else if now + MIN_TICK_DELAY < contact + IDLE_TICK_DELAY {
                tick.reset_coarse(contact + IDLE_TICK_DELAY);
            } else {
                tick.reset_coarse(now + IDLE_TICK_DELAY);
            }
        } else if activity.is_stable_holder {
            tick.reset_exact(self.next_heartbeat.min(now + HOLDER_TICK));
        } else if is_election_near || !activity.is_passive {
            tick.set_period(ACTIVE_TICK);
        } else {
            tick.set_period(PASSIVE_TICK);
        }
    }
}
