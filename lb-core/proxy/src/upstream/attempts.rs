//! Retry state of a request's connection attempts (manual 4.2 "retries", "option redispatch").

use crate::model::balance::Failures;
use crate::model::proxy::Backend;
use crate::model::server::{Server, Slot};
use crate::upstream::outage::Hold;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Number of failed servers that a request remembers.
const MAX_EARLIER_FAILURES: usize = 32;

/// The remaining retries and the target of the next attempt.
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    /// Number of retries left.
    pub(crate) left: u32,
    /// The server of the last failed attempt.
    pub(super) failed: Option<Arc<Server>>,
    /// The [`Server::uid`] of each server that failed before `failed`.
    earlier_failures: Vec<usize>,
    /// Whether the next attempt avoids the failed server (`option redispatch`).
    pub(super) redispatch: bool,
    /// Whether the server was chosen by a cookie or rule and no redispatch has happened yet.
    is_pinned: bool,
    /// Whether `force-persist` applies, which disables redispatching.
    pub(super) is_forced: bool,
    /// The `maxconn` slot of the failed attempt, kept if the next attempt goes to the same server.
    pub(super) slot: Option<Slot>,
    pub(super) hold: Hold,
}

impl Attempts {
    /// Allows `left` retries after a first attempt, which goes to `pinned` if given.
    pub(crate) fn new(left: u32, pinned: Option<&Arc<Server>>) -> Self {
        Self { left, is_pinned: pinned.is_some(), ..Self::default() }
    }

    /// Returns the server that the next connection attempt must use, or `None` to let load balancing
    /// choose. The first attempt uses `pinned`, if given. A retry uses the server that just failed, unless
    /// it is a redispatch.
    pub(super) fn direct(&self, pinned: Option<&Arc<Server>>) -> Option<Arc<Server>> {
        match (&self.failed, self.redispatch) {
            (None, _) => pinned.cloned(),
            (Some(failed), false) => Some(Arc::clone(failed)),
            (Some(_), true) => None,
        }
    }

    pub(super) fn is_pinned(&self) -> bool {
        self.is_pinned
    }

    /// Returns the failed attempts if the next one is a redispatch.
    #[inline]
    pub(super) fn failures(&self) -> Option<Failures<'_>> {
        if !self.redispatch {
            return None;
        }
        let latest = self.failed.as_deref()?;
        Some(Failures { latest, earlier: &self.earlier_failures, is_last_retry: self.left == 0 })
    }

    /// Updates the statistics for a connection attempt on `server`. Returns `true` if the attempt is a
    /// redispatch, meaning that the previous attempt failed on a different server. `now` is the current time
    /// from [`lb_wire::clock`].
    pub(crate) fn count(&self, backend: &Backend, server: &Arc<Server>, now: u64) -> bool {
        let counters = server.counters.mine();
        counters.sess_tot.inc();
        counters.sess_rate.add(1, now);
        update_timestamp(&server.last_session, now);

        let Some(failed) = &self.failed else {
            update_timestamp(&backend.stats.last_session, now);
            return false;
        };
        let is_redispatch = !Arc::ptr_eq(failed, server);
        for counters in [backend.stats.counters.mine(), failed.counters.mine()] {
            if is_redispatch {
                counters.wredis.inc();
            } else {
                counters.wretr.inc();
            }
        }
        is_redispatch
    }

    /// Records a failed attempt on `server` and decides whether the next attempt is redispatched to another
    /// server. `retries` is the number of failures so far, including this one.
    pub(crate) fn fail(&mut self, server: Arc<Server>, retries: u32, backend: &Backend) {
        server.count_other_failure();
        let is_down = !server.up();
        if let Some(previous) = self.failed.replace(server)
            && self.earlier_failures.len() < MAX_EARLIER_FAILURES
        {
            self.earlier_failures.push(previous.uid);
        }

        self.left = self.left.saturating_sub(1);
        // In panic mode, servers that are down can be selected too. Otherwise several servers must be active.
        let can_select_other = || {
            backend.balance.varies_on_retry()
                && (backend.pool.is_panicking() || backend.balance.active_servers(&backend.servers) > 1)
        };
        let interval = if self.is_forced { None } else { backend.options.redispatch };
        self.decide_redispatch(retries, interval, can_select_other);
        if is_down {
            self.redispatch_next(backend);
        }
    }

    /// Excludes the `time` that a server has spent on a failed attempt from the request's wait for a server.
    pub(crate) fn exclude_from_wait(&mut self, time: Duration) {
        self.hold.extend(time);
    }

    /// Keeps the `slot` of a failed attempt for a retry on the same server, which could otherwise have to queue.
    pub(crate) fn keep_slot(&mut self, slot: Slot) {
        if !self.redispatch && slot.server().is_some_and(|server| server.limit() > 0) {
            self.slot = Some(slot);
        }
    }

    /// Spends a retry on a redispatch after `on-marked-down` or `on-marked-up` has ended the attempt on `server`.
    /// Returns `false`, and changes nothing, if no retry is left or the backend does not allow the redispatch.
    #[cold]
    pub(super) fn redispatch_from(&mut self, server: &Arc<Server>, backend: &Backend) -> bool {
        if self.left == 0 || !backend.retry_on.conn_failure {
            return false;
        }
        if !self.redispatch_next(backend) {
            return false;
        }
        self.left -= 1;
        self.failed = Some(Arc::clone(server));
        true
    }

    /// Redispatches the next attempt, regardless of the interval of `option redispatch`. Returns whether the backend
    /// allows that.
    #[cold]
    pub(super) fn redispatch_next(&mut self, backend: &Backend) -> bool {
        let is_allowed = backend.options.redispatch.is_some() && !self.is_forced;
        if is_allowed {
            self.redispatch = true;
            self.is_pinned = false;
            self.slot = None;
        }
        is_allowed
    }

    /// Decides whether the next retry is redispatched to another server.
    ///
    /// `interval` is the argument of `option redispatch`. N redispatches every Nth retry, -N the Nth retry
    /// from the end, and 0 none. `None` disables redispatching altogether.
    ///
    /// A retry is also redispatched early if no cookie or rule pins the request to its server and `can_select_other`
    /// returns true. `can_select_other` reports whether the balancing algorithm can select a different server.
    fn decide_redispatch(
        &mut self,
        retries: u32,
        interval: Option<i32>,
        can_select_other: impl FnOnce() -> bool,
    ) {
        let Some(interval) = interval else { return };
        let due = match interval {
            0 => false,
            every @ 1.. => retries.is_multiple_of(every.unsigned_abs()),
            from_end @ ..0 => self.left + 1 == from_end.unsigned_abs(),
        };
        self.redispatch = due || (!self.is_pinned && can_select_other());
        if self.redispatch {
            self.is_pinned = false;
        }
    }
}

/// Updates a timestamp that all threads share. Its cache line is written only about once per millisecond.
#[inline]
fn update_timestamp(timestamp: &AtomicU64, now: u64) {
    if timestamp.load(Relaxed) != now {
        timestamp.store(now, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates three retries and returns whether each one is redispatched to another server.
    fn redispatches(is_pinned: bool, interval: Option<i32>, can_select_other: bool) -> Vec<bool> {
        let mut attempts = Attempts { left: 3, is_pinned, ..Attempts::default() };
        let mut decide_redispatch = |retries| {
            attempts.left -= 1;
            attempts.decide_redispatch(retries, interval, || can_select_other);
            attempts.redispatch
        };
        (1..=3).map(&mut decide_redispatch).collect()
    }

    #[test]
    fn redispatch_follows_its_interval() {
        let elsewhere = |interval| redispatches(false, interval, false);
        assert_eq!(elsewhere(None), [false, false, false]);
        assert_eq!(elsewhere(Some(-1)), [false, false, true]);
        assert_eq!(elsewhere(Some(-2)), [false, true, false]);
        assert_eq!(elsewhere(Some(1)), [true, true, true]);
        assert_eq!(elsewhere(Some(2)), [false, true, false]);
    }

    #[test]
    fn unpinned_request_is_redispatched_immediately() {
        assert_eq!(redispatches(false, None, true), [false, false, false]);
        assert_eq!(redispatches(false, Some(0), true), [true, true, true]);
        assert_eq!(redispatches(true, Some(-1), true), [false, false, true]);
        // Persistence pins this request to a server, but only until its first redispatch. Every later retry
        // is therefore redispatched too.
        assert_eq!(redispatches(true, Some(-2), true), [false, true, true]);
    }
}
