//! Server state transitions and their effects on queued requests, logs and tracking servers.
//!
//! A server has two states. Health checks change the *operational* state, such as running or stopped. Operators, agents
//! and DNS resolution change the *administrative* state, which has one bit for each reason for maintenance or drain.
//! A change updates the queues and is logged under the server's state lock, and is then repeated on each server that
//! has a `track` option for this one.

use super::events::{Event, publish};
use super::inherit::{INHERITED, inherited_bits};
use super::{Operational, Server, admin};
use crate::base::check::Report;
use crate::model::check::{Announcer, CheckLog, Moved};
use lb_wire::change::ServerState;
use lb_wire::clock;
use parking_lot::MutexGuard;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

/// Cause of an operational state change.
#[derive(Clone, Copy, Debug)]
pub enum Cause<'a> {
    /// A check result.
    Check(&'a Report),
    /// A textual reason, such as `changed from CLI`.
    Reason(&'a str),
    /// No reason to log: it has been logged already, or the change comes from a tracked server.
    Unsaid,
}

/// A change of a server's [`admin`] bits, with the context of its log messages.
struct AdminChange<'a> {
    server: &'a Server,
    announcer: Option<&'a Announcer>,
    from: u8,
    to: u8,
    /// The operational state before the change.
    state: Operational,
    /// The numbers of active and backup servers in use before the change.
    in_use: (u32, u32),
    /// The suffix that names the tracked server, if the change involves it.
    via: String,
}

impl AdminChange<'_> {
    fn clears(&self, bit: u8) -> bool {
        self.from & !self.to & bit != 0
    }

    fn log(&self, text: &str) {
        if let Some(announcer) = self.announcer {
            announcer.log_admin_change(self.server, text, false, None);
        }
    }

    /// Logs `text` with the numbers of remaining servers and of requeued `requests`.
    fn log_with_counts(&self, text: &str, is_alert: bool, state: Operational, requests: u32) {
        if let Some(announcer) = self.announcer {
            let moved = Moved { requests, before: self.in_use };
            announcer.log_admin_change(self.server, text, is_alert, Some((state, moved)));
        }
    }
}

impl Server {
    /// Sets the operational state for a runtime API command. Returns whether it changed.
    pub fn set_operational(self: &Arc<Self>, state: Operational) -> bool {
        if let Some(probe) = &self.check {
            probe.set_health(|health| match state {
                Operational::Stopped => health.set(0),
                _ => health.set(health.top()),
            });
        }
        let has_changed = self.turn(state, Cause::Reason("changed from CLI"));
        self.mark_checked();
        has_changed
    }

    /// Sets the operational state and returns whether it changed. Has no effect during maintenance.
    pub(crate) fn turn(self: &Arc<Self>, to: Operational, cause: Cause<'_>) -> bool {
        self.set_state_after_check(to, cause, None)
    }

    /// Sets the operational state as the result of a check. The check's pending log line, `check`, is written after
    /// the new state is stored, and before the state change is logged.
    pub(crate) fn set_state_after_check(
        self: &Arc<Self>,
        to: Operational,
        cause: Cause<'_>,
        check: Option<CheckLog<'_>>,
    ) -> bool {
        let state_lock = self.lock_state();
        let from = self.state();
        let is_unchanged = match to {
            Operational::Starting | Operational::Running => {
                matches!(from, Operational::Starting | Operational::Running)
            }
            other => from == other,
        };
        if is_unchanged || self.in_maintenance() {
            return false;
        }

        let to = self.with_slow_start(to);
        let was_stopping = from == Operational::Stopping || self.admin.load(Relaxed) & admin::DRAIN != 0;
        let announcer = self.announcer();
        // The log message needs the numbers of active and backup servers that were in use before the change.
        let before = announcer.as_deref().map_or((0, 0), Announcer::in_use);
        let requests = self.enter_state(from, to);
        if to == Operational::Stopped {
            self.record_down_transition();
        }

        // Dropping the check writes its log line.
        drop(check);
        publish(self, Event::State { from, to, cause: Some(cause), requeued: requests });
        if let Some(announcer) = &announcer {
            announcer.log_operational_change(self, was_stopping, to, &cause, Moved { requests, before });
        }
        drop(state_lock);

        for tracker in self.live_trackers() {
            tracker.turn(to, Cause::Unsaid);
        }
        true
    }

    /// Sets the administrative state requested by an operator or agent. Returns whether it changed.
    pub fn administer(self: &Arc<Self>, state: ServerState) -> bool {
        use super::state::admin::{FORCED_DRAIN, FORCED_MAINT};
        let (set, clear) = match state {
            ServerState::Ready | ServerState::Enabled => (0, FORCED_MAINT | FORCED_DRAIN),
            ServerState::Drain => (FORCED_DRAIN, FORCED_MAINT),
            ServerState::Maint | ServerState::Disabled => (FORCED_MAINT, FORCED_DRAIN),
        };
        self.set_admin(set, clear)
    }

    /// Sets and clears [`admin`] bits and returns whether any changed. A server that leaves
    /// maintenance comes up unless its checks consider it down.
    pub fn set_admin(self: &Arc<Self>, set: u8, clear: u8) -> bool {
        self.set_admin_for(set, clear, "")
    }

    /// Like [`Server::set_admin`], with a `cause` to log on entering maintenance, such as
    /// `" (DNS NX status)"`.
    pub fn set_admin_for(self: &Arc<Self>, set: u8, clear: u8, cause: &str) -> bool {
        let state_lock = self.lock_state();
        let from = self.admin.load(Relaxed);
        let to = (from & !clear) | set;
        if from == to {
            return false;
        }

        let state = self.state();
        let queued = self.queued.load(Relaxed);
        self.change_admin(from, to, cause);
        publish(self, Event::Admin { from, to, cause });
        if self.state() != state {
            let requeued = queued.saturating_sub(self.queued.load(Relaxed));
            publish(self, Event::State { from: state, to: self.state(), cause: None, requeued });
        }
        drop(state_lock);

        // Servers that `track` this one inherit its maintenance and drain states.
        let inherited = inherited_bits(to);
        for tracker in self.live_trackers() {
            tracker.set_admin_for(inherited, INHERITED & !inherited, cause);
        }
        true
    }

    /// Stores the new [`admin`] bits, and applies and logs their effects.
    fn change_admin(self: &Arc<Self>, from: u8, to: u8, cause: &str) {
        let announcer = self.announcer();
        let announcer = announcer.as_deref();
        let change = AdminChange {
            server: self,
            announcer,
            from,
            to,
            in_use: announcer.map_or((0, 0), Announcer::in_use),
            state: self.state(),
            via: self.via_suffix(from, to),
        };
        self.admin.store(to, Relaxed);

        let was_in_maintenance = from & admin::MAINT != 0;
        if to & admin::MAINT == 0 {
            if was_in_maintenance {
                self.leave_maintenance(&change);
            }
            self.change_drain(&change);
        } else if was_in_maintenance {
            self.log_continued_maintenance(&change);
        } else {
            self.enter_maintenance(&change, cause);
        }

        // Even the reason for a continued maintenance matters, because it decides whether the server is spare capacity.
        self.pool.server_changed(self);
        if let Some(announcer) = announcer {
            announcer.update_availability(change.in_use != (0, 0));
        }
    }

    /// Returns ` via BACKEND/SERVER` if the log attributes a change of the [`admin`] bits to the tracked server.
    fn via_suffix(&self, from: u8, to: u8) -> String {
        let Some(tracked) = self.tracked() else { return String::new() };
        let is_forced = to & (admin::FORCED_MAINT | admin::FORCED_DRAIN) != 0;
        let has_only_inherited_maintenance =
            to & (admin::FORCED_MAINT | admin::INHERITED_MAINT) == admin::INHERITED_MAINT;
        let enters_inherited_maintenance = to & !from & admin::INHERITED_MAINT != 0;

        if !is_forced || has_only_inherited_maintenance || enters_inherited_maintenance {
            format!(" via {}/{}", tracked.backend, tracked.name)
        } else {
            String::new()
        }
    }

    fn enter_maintenance(self: &Arc<Self>, change: &AdminChange<'_>, cause: &str) {
        let via = &change.via;
        self.pause_checks();
        self.ejection.store(self.ejection().cleared());
        if change.state == Operational::Stopped {
            self.pool.server_changed(self);
            change.log(&format!("was DOWN and now enters maintenance{cause}{via}"));
            return;
        }

        let requests = self.enter_state(change.state, Operational::Stopped);
        self.record_down_transition();
        let was_stopping = change.state == Operational::Stopping || change.from & admin::DRAIN != 0;
        let text = format!("is going DOWN for maintenance{cause}{via}");
        change.log_with_counts(&text, !was_stopping, Operational::Stopped, requests);
    }

    /// Logs the end of one reason for maintenance, while another remains.
    fn log_continued_maintenance(&self, change: &AdminChange<'_>) {
        let via = &change.via;
        if change.clears(admin::FORCED_MAINT) {
            change.log(&format!("is leaving forced maintenance but remains in maintenance{via}"));
        } else if change.clears(admin::INHERITED_MAINT) {
            change.log("remains in forced maintenance");
        } else if change.clears(admin::RESOLUTION_MAINT) {
            change.log(&format!("{}resolves again but remains in maintenance", self.quoted_hostname()));
        }
    }

    /// Resumes the checks and brings the server up, unless a check or the tracked server prevents it.
    fn leave_maintenance(self: &Arc<Self>, change: &AdminChange<'_>) {
        self.resume_checks();
        // Test the health counter even if the check is disabled, as it is after `add server`, so that
        // `init-state down` still keeps the server down.
        let checks_allow_up = self.check.as_ref().is_none_or(|check| check.last().health.is_up())
            && self.agent.as_ref().is_none_or(|agent| agent.allows_up());
        let tracked_state = self.tracked().map(|tracked| tracked.state());
        if !checks_allow_up || tracked_state == Some(Operational::Stopped) {
            self.pool.server_changed(self);
        } else if tracked_state == Some(Operational::Stopping) {
            self.enter_state(change.state, Operational::Stopping);
        } else {
            self.enter_state(change.state, self.with_slow_start(Operational::Running));
        }

        let up = self.up_or_down();
        let ready = if change.to & admin::DRAIN != 0 { "DRAIN" } else { "READY" };
        if change.clears(admin::FORCED_MAINT) {
            change.log(&format!("is {up}/{ready} (leaving forced maintenance)"));
        } else if change.clears(admin::RESOLUTION_MAINT) {
            change.log(&format!("{}is {up}/{ready} (resolves again)", self.quoted_hostname()));
        } else {
            change.log(&format!("is {up}/{ready} (leaving maintenance)"));
        }

        if change.to & admin::FORCED_DRAIN != 0 {
            change.log("remains in forced drain mode");
        } else if change.to & admin::INHERITED_DRAIN != 0
            && let Some(tracked) = self.tracked()
        {
            change.log(&format!("remains in drain mode via {}/{}", tracked.backend, tracked.name));
        }
    }

    /// Applies and logs any change of the drain bits, for a server that is not in maintenance.
    ///
    /// As in HAProxy, the time of the last change stays as it is, so `lastchg` and any slow start continue.
    fn change_drain(self: &Arc<Self>, change: &AdminChange<'_>) {
        let via = &change.via;
        let was_draining = change.from & admin::DRAIN != 0;
        let is_draining = change.to & admin::DRAIN != 0;

        if is_draining && !was_draining {
            // If the server has just left maintenance, `leave_maintenance` has already logged the drain.
            if change.from & admin::MAINT == 0 {
                let requests = self.update_queues();
                change.log_with_counts(&format!("enters drain state{via}"), false, self.state(), requests);
            }
        } else if was_draining && !is_draining {
            self.update_queues();
            let up = self.up_or_down();
            if change.clears(admin::FORCED_DRAIN) {
                change.log(&format!("is {up} (leaving forced drain)"));
            } else {
                change.log(&format!("is {up} (leaving drain){via}"));
            }
        } else if change.clears(admin::FORCED_DRAIN) {
            change.log(&format!("is leaving forced drain but remains in drain mode{via}"));
        } else if change.clears(admin::INHERITED_DRAIN) {
            change.log("remains in forced drain mode");
        }
    }

    /// Counts a transition to down (`chkdown`), unless the server's plan is not active yet.
    fn record_down_transition(&self) {
        let earlier_downs = if self.history.is_staged() {
            self.downs.load(Relaxed)
        } else {
            self.downs.fetch_add(1, Relaxed)
        };
        if earlier_downs == 0 && self.dynamic {
            // A server added at runtime counts as spare capacity until it first goes down. Recompute the health of its
            // tier, for which it now counts as lost capacity.
            self.pool.server_changed(self);
        }
    }

    fn up_or_down(&self) -> &'static str {
        if self.state() == Operational::Stopped { "DOWN" } else { "UP" }
    }

    /// Formats the host name for log messages, as in `('a.test') `.
    fn quoted_hostname(&self) -> String {
        format!("('{}') ", self.hostname().as_deref().map_or("", String::as_str))
    }

    /// Maps `Running` to `Starting` if the server has `slowstart`. Otherwise returns `to` unchanged.
    pub(super) fn with_slow_start(&self, to: Operational) -> Operational {
        match to {
            Operational::Running if self.config.slowstart.is_some() => Operational::Starting,
            other => other,
        }
    }

    /// Raises the weight of a server in slow start, and lets it take queued requests as its connection limit rises. Ends a
    /// slow start that has run its time, and logs that the server is up.
    pub fn advance_slow_start(self: &Arc<Self>) {
        if Operational::of(self.operational.load(Relaxed)) != Operational::Starting {
            return;
        }
        self.pool.advance_slow_starts();
        if self.is_warming() {
            self.pool.dispatch(self);
            return;
        }

        let _state_lock = self.lock_state();
        if !self.is_slow_start_overdue() {
            return;
        }
        let from = Operational::Starting;
        let to = Operational::Running;
        let announcer = self.announcer();
        let before = announcer.as_deref().map_or((0, 0), Announcer::in_use);
        let requests = self.enter_state(from, to);

        publish(self, Event::State { from, to, cause: Some(Cause::Unsaid), requeued: requests });
        if let Some(announcer) = announcer {
            announcer.log_operational_change(self, false, to, &Cause::Unsaid, Moved { requests, before });
        }
    }

    /// Starts the slow start of a running server again, if it has one.
    pub(super) fn repeat_slow_start(self: &Arc<Self>) {
        if self.config.slowstart.is_none() {
            return;
        }
        let _state_lock = self.lock_state();
        let from = self.state();
        if matches!(from, Operational::Starting | Operational::Running) {
            self.enter_state(from, Operational::Starting);
        }
    }

    /// Stores the new state and updates queues and sessions. Returns the number of requests
    /// dequeued.
    fn enter_state(self: &Arc<Self>, from: Operational, to: Operational) -> u32 {
        if from == Operational::Stopped && to != Operational::Stopped {
            self.downtime.fetch_add(clock::since(&self.changed), Relaxed);
        }
        self.store_state(to);
        self.clear_refusal();
        let requests = self.update_queues();

        match (from, to) {
            (_, Operational::Stopped) => self.apply_on_marked_down(),
            (Operational::Stopped | Operational::Stopping, Operational::Starting | Operational::Running)
                if self.is_active() =>
            {
                self.apply_on_marked_up()
            }
            _ => {}
        }
        requests
    }

    /// Stores the operational state and the time of the change, from which `lastchg` and slow start are measured.
    pub(super) fn store_state(&self, state: Operational) {
        self.operational.store(state as u8, Relaxed);
        self.changed.store(clock::millis(), Relaxed);
    }

    /// Updates the request queues after the server's state has changed. Returns the number of requests
    /// dequeued.
    ///
    /// A server that is up takes queued requests. A server that is down gives up its own queue to other
    /// servers, if `redistribute` allows it. A draining server keeps its queue, because persistence binds
    /// those requests to it.
    pub(super) fn update_queues(self: &Arc<Self>) -> u32 {
        self.pool.server_changed(self);
        let requests =
            if self.is_up_or_in_panic() { self.pool.dispatch(self) } else { self.pool.redistribute(self) };

        // If no active or backup server is left, nothing would ever take the requests in the backend's queue.
        match self.announcer() {
            Some(announcer) if announcer.in_use() == (0, 0) && !self.pool.is_panicking() => {
                requests + self.pool.flush_backend_queue()
            }
            _ => requests,
        }
    }

    pub(super) fn pause_checks(&self) {
        if let Some(probe) = &self.check {
            probe.paused.store(true, Relaxed);
            probe.set_health(|health| health.set(0));
        }
    }

    /// Resumes health checks and resets the health counter (`rise`/`fall`) according to `init-state`.
    pub(super) fn resume_checks(&self) {
        if let Some(probe) = &self.check {
            probe.paused.store(false, Relaxed);
        }
        self.apply_init_state();
    }

    /// Returns the server whose state this one tracks (`track`).
    pub fn tracked(&self) -> Option<Arc<Self>> {
        self.tracked.load_full()
    }

    /// Sets the server whose state this one tracks.
    pub(crate) fn set_tracked(&self, tracked: Option<Arc<Self>>) {
        // Skip needless stores: `ArcSwap` scans every thread's slots on each, and a reload calls this for every server.
        if tracked.is_some() || self.tracked.load().is_some() {
            self.tracked.store(tracked);
        }
    }

    /// Replaces the list of servers that track this one.
    pub(crate) fn set_trackers(&self, trackers: Vec<Weak<Self>>) {
        if !trackers.is_empty() || !self.trackers.load().is_empty() {
            self.trackers.store(Arc::new(trackers));
        }
    }

    /// Adds a server that tracks this one.
    pub(crate) fn add_tracker(&self, tracker: &Arc<Self>) {
        self.trackers.rcu(|current| {
            let mut trackers = Vec::clone(current);
            trackers.push(Arc::downgrade(tracker));
            trackers
        });
    }

    /// Removes a server that no longer tracks this one.
    pub(crate) fn remove_tracker(&self, tracker: &Self) {
        self.trackers.rcu(|current| {
            let mut trackers = Vec::clone(current);
            trackers.retain(|other| other.upgrade().is_some_and(|other| other.uid != tracker.uid));
            trackers
        });
    }

    /// Returns the tracking servers, most recently added first, as in HAProxy.
    pub fn live_trackers(&self) -> Vec<Arc<Self>> {
        self.trackers.load().iter().rev().filter_map(Weak::upgrade).collect()
    }

    /// Takes the lock that serialises state changes.
    pub(super) fn lock_state(&self) -> MutexGuard<'_, ()> {
        self.state_lock.lock()
    }
}
