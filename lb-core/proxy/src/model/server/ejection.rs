//! A server's state under `outlier-ejection`, which takes a server out of service while it fails more requests than
//! its peers. This file stores the state and collects some of the evidence; lb-outlier makes the decisions.
//!
//! Ejection is separate from the operational state, so a successful health check does not end it. It is not copied
//! to tracking servers, other nodes or state files.

use super::events::{Event, publish};
use super::{Cause, Operational, Server};
use crate::model::check::{Announcer, Moved};
use crate::model::exchange::Exchange;
use lb_wire::clock;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::time::Duration;
use xxhash_rust::xxh32::xxh32;

/// Limit of each count in [`RequestOutcomes`]. Without `outlier-ejection`, nothing resets the counts, so they stay
/// at the limit and requests no longer write to them.
const MAX_OUTCOME_COUNT: u32 = 64;
/// Minimum time that a client must have waited for its disconnect to count against the server.
const MIN_WAIT: Duration = Duration::from_millis(500);

/// The numbers of requests or TCP sessions that have ended since the last [`Server::take_request_outcomes`].
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestOutcomes {
    pub served: u32,
    /// The number whose client gave up waiting for the server.
    pub abandoned: u32,
}

/// Identifies similar requests by their path, and TCP sessions by their client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestKey(u32);

impl RequestKey {
    #[inline(never)]
    pub(crate) fn of(exchange: &Exchange) -> Self {
        let client = if exchange.has_no_request() { exchange.src() } else { None };
        Self(match client.map(|address| address.ip()) {
            Some(IpAddr::V4(ip)) => xxh32(&ip.octets(), 0),
            Some(IpAddr::V6(ip)) => xxh32(&ip.octets(), 0),
            None => xxh32(exchange.request.path(), 0),
        })
    }
}

/// A small, lossy set of the requests that clients have abandoned, and that no server of the backend has served since.
/// Each slot holds one key, or 0 if it is empty.
///
/// A request in this set is not counted as abandoned again. It may be slow by design, and `balance leastconn` would
/// send each repetition to the same server, which would then be ejected although it is healthy.
#[derive(Debug, Default)]
pub(super) struct AbandonedRequests([AtomicU32; 32]);

impl AbandonedRequests {
    fn slot(&self, key: RequestKey) -> &AtomicU32 {
        &self.0[key.0 as usize % self.0.len()]
    }

    /// Returns whether `key` is new.
    fn insert(&self, key: RequestKey) -> bool {
        self.slot(key).swap(key.0, Relaxed) != key.0
    }

    fn remove(&self, key: RequestKey) {
        if self.slot(key).load(Relaxed) == key.0 {
            self.slot(key).store(0, Relaxed);
        }
    }
}

/// A snapshot of a server's ejections. It is part of the state that a new worker inherits.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Ejection {
    pub is_active: bool,
    /// Time since the last ejection began or, if it is over, ended.
    pub age_millis: u64,
    /// Number of ejections in close succession, which determines their length.
    pub streak: u32,
    /// Number of ejections in the server's lifetime.
    pub total: u32,
}

impl Ejection {
    /// Returns the state with no active ejection and no streak, but the same `total`.
    pub(super) fn cleared(self) -> Self {
        Self { total: self.total, ..Self::default() }
    }
}

/// The atomic storage of a server's [`Ejection`] and [`RequestOutcomes`].
#[derive(Debug, Default)]
pub(super) struct EjectionCell {
    is_active: AtomicBool,
    changed: AtomicU64,
    streak: AtomicU32,
    total: AtomicU32,
    served: AtomicU32,
    abandoned: AtomicU32,
}

impl EjectionCell {
    pub(super) fn store(&self, ejection: Ejection) {
        self.changed.store(clock::ago(ejection.age_millis), Relaxed);
        self.streak.store(ejection.streak, Relaxed);
        self.total.store(ejection.total, Relaxed);
        self.is_active.store(ejection.is_active, Relaxed);
    }
}

impl Server {
    #[inline]
    pub fn is_ejected(&self) -> bool {
        self.ejection.is_active.load(Relaxed)
    }

    /// Counts a failure that HAProxy's counters omit, such as a retried attempt.
    #[cold]
    pub(crate) fn count_other_failure(&self) {
        self.other_failures.fetch_add(1, Relaxed);
    }

    #[inline]
    pub(crate) fn count_served(&self, exchange: &Exchange) {
        if self.ejection.served.load(Relaxed) < MAX_OUTCOME_COUNT {
            self.ejection.served.fetch_add(1, Relaxed);
            self.pool.abandoned_requests.remove(RequestKey::of(exchange));
        }
    }

    /// Counts a request whose client disconnected after it had `waited` for this server.
    #[cold]
    pub(crate) fn count_abandoned(&self, key: RequestKey, waited: Duration) {
        if waited < MIN_WAIT || self.ejection.abandoned.load(Relaxed) >= MAX_OUTCOME_COUNT {
            return;
        }
        let is_new = self.pool.abandoned_requests.insert(key);
        if is_new {
            self.ejection.abandoned.fetch_add(1, Relaxed);
        }
    }

    pub fn take_request_outcomes(&self) -> RequestOutcomes {
        RequestOutcomes {
            served: self.ejection.served.swap(0, Relaxed),
            abandoned: self.ejection.abandoned.swap(0, Relaxed),
        }
    }

    pub fn ejection(&self) -> Ejection {
        Ejection {
            is_active: self.is_ejected(),
            age_millis: clock::since(&self.ejection.changed),
            streak: self.ejection.streak.load(Relaxed),
            total: self.ejection.total.load(Relaxed),
        }
    }

    /// Ejects the server if `is_active`, or else returns it to service through slow start, and logs `reason`. Running
    /// sessions continue.
    pub fn set_ejected(self: &Arc<Self>, is_active: bool, streak: u32, reason: &str) {
        let _state_lock = self.lock_state();
        let previous = self.ejection();
        let state = self.state();
        let announcer = self.announcer();
        // The log message needs the numbers of active and backup servers that were in use before the change.
        let before = announcer.as_deref().map_or((0, 0), Announcer::in_use);

        let is_new_ejection = is_active && !previous.is_active;
        let total = if is_new_ejection { previous.total.saturating_add(1) } else { previous.total };
        self.ejection.store(Ejection { is_active, age_millis: 0, streak, total });
        if is_active == previous.is_active || state == Operational::Stopped {
            self.pool.server_changed(self);
            return;
        }

        // An ejected server keeps running, but any slow start ends. Slow start begins again when the server returns.
        let new_state = match state {
            Operational::Stopping => state,
            _ if is_active => Operational::Running,
            _ => self.with_slow_start(Operational::Running),
        };
        self.store_state(new_state);
        let requests = self.update_queues();

        // Logs and events present an ejected server as down.
        let from = if is_active { state } else { Operational::Stopped };
        let to = if is_active { Operational::Stopped } else { new_state };
        let cause = Cause::Reason(reason);
        publish(self, Event::State { from, to, cause: Some(cause), requeued: requests });
        if let Some(announcer) = announcer {
            announcer.log_operational_change(self, false, to, &cause, Moved { requests, before });
        }
    }
}
