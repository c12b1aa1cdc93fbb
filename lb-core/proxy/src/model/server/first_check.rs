//! Keeps traffic away from a server until its first health check has ended.
//!
//! A server is *unchecked* after it has been created, has left maintenance or has changed its address. The balancer
//! selects it as usual, so that hashes, backups and tiers do not depend on the order of the results, and the request
//! starts the check ahead of the schedule and waits for it. If the check is overdue, the server is withheld while an active
//! one can take the request, and is used otherwise. A slow check is no failure, so it never moves traffic to a backup.

use super::{Operational, Server, ServerList};
use crate::model::check::Probe;
use haproxy_cfg_parser::model::InitState;
use lb_wire::clock;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicU8, AtomicU64};
use std::time::Duration;
use tokio::sync::Notify;

/// Time for which requests wait for a first check before it is *overdue*.
const MAX_WAIT: Duration = Duration::from_secs(2);
/// Time for which requests wait for one first check before they start those of the backend's other servers.
const HEAD_START: Duration = Duration::from_millis(250);

/// The effect of a server's first check on requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum FirstCheck {
    /// The server needs no first check, or has been up since it ended.
    Done = 0,
    /// Requests for the server wait for the check.
    Awaited,
    /// Requests cannot wait any longer and an active server can take them, so the balancer skips this one.
    Withheld,
    /// The check is overdue and no active server can take the requests, so this one gets them.
    Presumed,
    /// The server was not up after the check. A request that selected it earlier must select again.
    Failed,
}

impl FirstCheck {
    fn is_pending(self) -> bool {
        matches!(self, Self::Awaited | Self::Withheld | Self::Presumed)
    }
}

#[derive(Debug, Default)]
pub(super) struct FirstCheckCell {
    state: AtomicU8,
    /// The time at which a request first needed the pending check, or 0.
    needed_since: AtomicU64,
    changed: Notify,
}

impl FirstCheckCell {
    fn load(&self) -> FirstCheck {
        match self.state.load(SeqCst) {
            1 => FirstCheck::Awaited,
            2 => FirstCheck::Withheld,
            3 => FirstCheck::Presumed,
            4 => FirstCheck::Failed,
            _ => FirstCheck::Done,
        }
    }

    /// Changes the state if it is `from`, and returns whether it was.
    fn replace(&self, from: FirstCheck, to: FirstCheck) -> bool {
        let is_replaced = self.state.compare_exchange(from as u8, to as u8, SeqCst, SeqCst).is_ok();
        if is_replaced {
            self.changed.notify_waiters();
        }
        is_replaced
    }

    /// Applies `next` to the state, and returns the previous state.
    fn update(&self, next: impl Fn(FirstCheck) -> FirstCheck) -> FirstCheck {
        loop {
            let from = self.load();
            if self.replace(from, next(from)) {
                return from;
            }
        }
    }
}

impl Server {
    fn first_check(&self) -> FirstCheck {
        self.first_check.load()
    }

    /// Returns whether a request that has selected this server may have to wait or to select again.
    #[inline]
    pub(crate) fn is_unproven(&self) -> bool {
        self.first_check.state.load(SeqCst) != FirstCheck::Done as u8
    }

    /// Returns whether the server counts as up only because its first check has not ended.
    pub fn is_unchecked(&self) -> bool {
        self.first_check().is_pending()
    }

    pub(crate) fn is_withheld(&self) -> bool {
        self.first_check.state.load(SeqCst) == FirstCheck::Withheld as u8
    }

    /// Returns whether a request must wait for the first check. One that `is_bound` to this server, as by a cookie, also
    /// waits while the server is withheld.
    pub(crate) fn holds_request(&self, is_bound: bool) -> bool {
        match self.first_check() {
            FirstCheck::Awaited => true,
            FirstCheck::Withheld => is_bound,
            FirstCheck::Done | FirstCheck::Presumed | FirstCheck::Failed => false,
        }
    }

    /// Waits until [`Self::holds_request`] is false. Cancel safe.
    pub(crate) async fn wait_for_first_check(&self, is_bound: bool) {
        loop {
            // Subscribe before reading the state, so that no change is missed.
            let changed = self.first_check.changed.notified();
            if !self.holds_request(is_bound) {
                return;
            }
            changed.await;
        }
    }

    /// Starts the first check of this server, or of the one that it tracks, ahead of the schedule. Returns the time until
    /// the check is overdue, or `None` if it already is.
    pub(crate) fn hasten_first_check(&self) -> Option<Duration> {
        if let Some(probe) = &self.check {
            probe.hasten_first_check();
        }
        if let Some(tracked) = self.tracked() {
            tracked.hasten_first_check();
        }

        let needed_since = &self.first_check.needed_since;
        if needed_since.load(Relaxed) == 0 {
            needed_since.store(clock::millis(), Relaxed);
        }
        self.remaining_of(MAX_WAIT)
    }

    /// Returns the time until the other first checks of the backend must start too, or `None` if it has passed.
    /// It counts from the first call of [`Self::hasten_first_check`].
    pub(crate) fn first_check_head_start(&self) -> Option<Duration> {
        self.remaining_of(HEAD_START)
    }

    fn remaining_of(&self, limit: Duration) -> Option<Duration> {
        let waited = Duration::from_millis(clock::since(&self.first_check.needed_since));
        limit.checked_sub(waited).filter(|remaining| !remaining.is_zero())
    }

    /// Makes the next health check a first check. Without an `init-state`, the server is unchecked until then.
    pub(super) fn request_first_check(&self) {
        let Some(probe) = self.check.as_deref().filter(|probe| probe.enabled.load(Relaxed)) else { return };
        if self.config.check.initial == InitState::Unset {
            self.mark_unchecked();
        }
        probe.request_first_check();
    }

    /// Discards the check results of the previous address, so that the next result decides the state.
    pub(super) fn forget_health(&self) {
        let _state_lock = self.lock_state();
        let Some(probe) = self.check.as_deref().filter(|probe| probe.is_active()) else { return };
        let is_up = self.state() != Operational::Stopped;
        let assumed = match (is_up, self.config.check.initial) {
            (true, InitState::FullyUp) => InitState::FullyUp,
            (true, _) => InitState::Up,
            (false, InitState::FullyDown) => InitState::FullyDown,
            (false, _) => InitState::Down,
        };
        probe.set_health(|health| health.assume(assumed));
        probe.request_first_check();

        if !is_up {
            // No request selects a server that is down, and its next check may be a whole `downinter` away.
            probe.hasten_first_check();
        } else if !matches!(self.config.check.initial, InitState::Up | InitState::FullyUp) {
            // `init-state down` must not make a new address less safe than the default does.
            self.mark_unchecked();
        }
    }

    /// Returns whether the check of `probe` that starts now is a first check, which [`Self::finish_first_check`] must end.
    pub fn begin_check(&self, probe: &Probe) -> bool {
        if !probe.needs_first_check() {
            return false;
        }
        // Wait for the change that has requested the check, because `http-check send-state` reports its result.
        let _state_lock = self.lock_state();
        probe.begin_first_check()
    }

    /// Ends the first check of `probe`, once its result has been applied or the check has been skipped. Has no effect if
    /// another first check has been requested meanwhile.
    pub fn finish_first_check(self: &Arc<Self>, probe: &Probe) {
        let _state_lock = self.lock_state();
        if probe.end_first_check() && !probe.agent {
            self.mark_checked();
        }
    }

    fn mark_unchecked(&self) {
        if !self.is_unchecked() {
            self.first_check.needed_since.store(0, Relaxed);
        }
        self.first_check.update(|state| if state.is_pending() { state } else { FirstCheck::Awaited });
        for tracker in self.live_trackers() {
            tracker.mark_unchecked();
        }
    }

    /// Releases the requests that wait for this server or its trackers, whose states are now known.
    pub(super) fn mark_checked(self: &Arc<Self>) {
        let result = if self.up() { FirstCheck::Done } else { FirstCheck::Failed };
        let previous = self.first_check.update(|state| if state.is_pending() { result } else { state });
        if previous == FirstCheck::Withheld {
            self.pool.server_changed(self);
            self.pool.dispatch(self);
        }
        if previous.is_pending() && self.is_active() {
            self.apply_on_marked_up();
        }
        for tracker in self.live_trackers() {
            tracker.mark_checked();
        }
    }

    /// Makes this server unchecked exactly if `tracked` is.
    pub(super) fn copy_first_check(self: &Arc<Self>, tracked: &Self) {
        if tracked.is_unchecked() {
            self.mark_unchecked();
        }
        // Test again, because the check may have ended just before this server was marked.
        if !tracked.is_unchecked() && self.is_unchecked() {
            self.mark_checked();
        }
    }

    /// Returns later requests to the common path, if the server has come up since it failed its first check.
    pub(crate) fn clear_failed_first_check(&self) {
        if self.first_check() == FirstCheck::Failed && self.up() {
            self.first_check.replace(FirstCheck::Failed, FirstCheck::Done);
        }
    }
}

impl ServerList {
    /// Starts the first check of one unchecked server ahead of the schedule.
    pub fn hasten_next_first_check(&self) {
        let servers = self.load();
        let mut unchecked = servers.iter().filter(|server| server.is_unchecked() && server.usable());
        if let Some(probe) = unchecked.find_map(|server| server.check.as_deref()) {
            probe.hasten_first_check();
        }
    }

    /// Withholds or releases the servers whose first checks are overdue.
    pub(crate) fn review_first_checks(&self) {
        self.review(true);
    }

    /// Withholds all unchecked servers if a checked active one is up. This is for datagrams and log messages, which
    /// cannot wait.
    #[cold]
    pub(crate) fn withhold_unchecked(&self) {
        self.review(false);
    }

    /// Also starts all pending first checks, so that a request does not wait for one silent server after another.
    fn review(&self, can_wait: bool) {
        let servers = self.load();
        let mut pending = Vec::new();
        let mut has_active = false;
        let mut has_awaited_active = false;
        for server in servers.iter() {
            let is_substitute = server.usable() && !server.config.backup;
            if server.is_unchecked() {
                let is_overdue = server.hasten_first_check().is_none();
                has_awaited_active |= is_substitute && !is_overdue;
                pending.push((server, is_overdue));
            } else {
                has_active |= is_substitute;
            }
        }
        let Some(&(first, _)) = pending.first() else { return };
        let pool = &first.pool;

        let mut has_withheld = false;
        let mut moved = Vec::new();
        for (server, is_overdue) in pending {
            let from = server.first_check();
            if !from.is_pending() {
                continue;
            }
            let is_skipped = has_active && (!can_wait || from == FirstCheck::Withheld);
            let to = if is_skipped || (is_overdue && (has_active || has_awaited_active)) {
                FirstCheck::Withheld
            } else if is_overdue {
                FirstCheck::Presumed
            } else {
                FirstCheck::Awaited
            };

            has_withheld |= to == FirstCheck::Withheld;
            let affects_balancer = from == FirstCheck::Withheld || to == FirstCheck::Withheld;
            if from != to && server.first_check.replace(from, to) && affects_balancer {
                moved.push(server);
            }
        }

        pool.has_withheld_servers.fetch_or(has_withheld, SeqCst);
        if !moved.is_empty() {
            pool.changed();
        }
        for server in moved {
            pool.dispatch(server);
        }
    }
}
