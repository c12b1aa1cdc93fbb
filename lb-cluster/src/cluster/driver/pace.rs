//! Tick scheduling for the driver. An idle node wakes only to send or receive heartbeats.

use super::{Departure, Driver};
use crate::raft::{Role, Status};
use crate::runtime::{Interval, now};
use std::time::{Duration, Instant};

/// Tick interval while a VIP transition may be in progress.
pub(super) const TICK: Duration = Duration::from_millis(4);
/// Tick interval of a node that neither leads nor holds the VIPs, while it drains, relays or has no
/// leader.
const CALM: Duration = Duration::from_millis(40);
/// Maximum tick interval of a stable VIP holder. Heartbeat responses, which renew its lease, also
/// wake it.
const STEADY: Duration = Duration::from_millis(50);
/// Delay from a heartbeat to an idle follower's coarse tick, chosen so that the next heartbeat
/// triggers the tick.
const REST: Duration = Duration::from_millis(75);
/// Interval between full steps of an idle follower, and (below) how long it steps on every tick
/// after a health query from the leader.
const ALL: Duration = Duration::from_millis(500);
const ATTENTIVE: Duration = Duration::from_millis(150);
/// Minimum delay before an idle follower's next tick.
const SOON: Duration = Duration::from_millis(10);

impl Driver {
    /// Pauses Raft's 100 Hz timer when it is not needed. A leader needs it only for heartbeats,
    /// which this function sends instead; a follower needs it only after missing its leader for
    /// half an election timeout.
    ///
    /// Returns the time of the last leader contact if this node is a follower with recent contact.
    pub(super) fn wind(&mut self, status: &Status) -> Option<Instant> {
        let now = now();
        let heard = self.node.leader_heard().filter(|heard| now < *heard + self.election / 2);
        let heard = heard.filter(|_| status.role == Role::Follower);
        let leads = status.role == Role::Leader;
        self.node.rest(leads || heard.is_some());
        if leads && now >= self.heartbeat.1 {
            self.heartbeat.1 = now + self.heartbeat.0;
            self.node.beat();
        }
        heard
    }

    /// Handles the leader's health query: refreshes the backend's status and runs full steps
    /// briefly to pick up the result.
    pub(super) fn attend(&mut self) {
        self.hands.look();
        self.looks.1 = now() + ATTENTIVE;
    }

    /// Returns whether an idle follower with recent leader contact can skip the full step.
    pub(super) fn dozes(&mut self, status: &Status, heard: Option<Instant>) -> bool {
        let now = now();
        let dozes = heard.is_some() && self.is_calm(status) && self.has_moved();
        if !dozes || now >= self.looks.0 || now < self.looks.1 {
            self.looks.0 = now + ALL;
            return false;
        }
        self.shown.send_modify(|view| view.iter_mut().for_each(|view| view.leader_heard = heard));
        true
    }

    /// Schedules the next tick according to the node's role and activity.
    pub(super) fn set(&self, tick: &mut Interval, status: &Status, heard: Option<Instant>, waits: bool) {
        let now = now();
        match heard.filter(|_| self.is_calm(status) && self.has_moved()) {
            Some(heard) if now + SOON < heard + REST => tick.after(heard + REST),
            Some(_) => tick.after(now + REST),
            None if self.is_steady(status) => tick.at(self.heartbeat.1.min(now + STEADY)),
            None => tick.pace(if waits || !self.is_calm(status) { TICK } else { CALM }),
        }
    }

    /// Returns whether this node has no lease to renew and no VIPs to release. Any change to that
    /// wakes the loop.
    fn is_calm(&self, status: &Status) -> bool {
        let rests = self.stopping.is_none() && (self.retires.is_none() || self.abstains);
        rests && status.role != Role::Leader && self.holder.held_until().is_none()
    }

    /// Returns whether this node holds the VIPs with no handover pending.
    fn is_steady(&self, status: &Status) -> bool {
        let is_asked = self.stopping.is_some() || self.retires.is_some() || self.leaving == Some(status.term);
        status.role == Role::Leader && self.holder.held_until().is_some() && !is_asked && self.has_moved()
    }

    /// Returns whether this node takes no part in a handover, either draining or relaying.
    fn has_moved(&self) -> bool {
        matches!(self.departure, Departure::None) && self.relays.is_empty()
    }
}
