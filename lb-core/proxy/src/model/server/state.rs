//! Administrative and operational server states.

use super::{MAX_WEIGHT, Server};
use crate::model::check::Announcer;
use std::sync::Arc;
use std::sync::atomic::{Ordering, fence};

/// Bits of `Server::admin`, with the values of HAProxy's `srv_admin_state`
/// (`show servers state`).
pub mod admin {
    /// Forced into maintenance.
    pub const FORCED_MAINT: u8 = 0x01;
    /// Maintenance inherited from a tracked server.
    pub const INHERITED_MAINT: u8 = 0x02;
    /// The `server` line has `disabled`. This bit is only a record of that: it stays set after
    /// `enable server`, and does not by itself put the server in maintenance.
    pub(crate) const CONFIG_MAINT: u8 = 0x04;
    /// Forced into drain mode.
    pub const FORCED_DRAIN: u8 = 0x08;
    /// Drain mode inherited from a tracked server.
    pub(crate) const INHERITED_DRAIN: u8 = 0x10;
    /// In maintenance because the host name does not resolve.
    pub const RESOLUTION_MAINT: u8 = 0x20;
    /// The host name differs from the configured one.
    pub(crate) const HOSTNAME: u8 = 0x40;
    /// Mask of the bits that put a server in maintenance.
    pub const MAINT: u8 = FORCED_MAINT | INHERITED_MAINT | RESOLUTION_MAINT;
    /// Mask of the bits that put a server in drain mode.
    pub const DRAIN: u8 = FORCED_DRAIN | INHERITED_DRAIN;
}

/// Operational state, with the values of HAProxy's `srv_op_state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Operational {
    Stopped = 0,
    Starting = 1,
    Running = 2,
    Stopping = 3,
}

impl Operational {
    /// Converts a `srv_op_state` value. Unknown values mean stopped.
    pub(crate) fn of(number: u8) -> Self {
        match number {
            1 => Self::Starting,
            2 => Self::Running,
            3 => Self::Stopping,
            _ => Self::Stopped,
        }
    }
}

impl Server {
    /// Returns the operational state.
    pub fn state(&self) -> Operational {
        match Operational::of(self.operational.load(Ordering::Relaxed)) {
            // The stored state changes up to a second after the end of a slow start.
            Operational::Starting if !self.is_warming() => Operational::Running,
            state => state,
        }
    }

    /// Returns the administrative state, as bits of [`admin`].
    #[inline]
    pub fn admin_state(&self) -> u8 {
        self.admin.load(Ordering::Relaxed)
    }

    /// Returns the current weight, before slow start scaling.
    #[inline]
    pub fn weight(&self) -> u32 {
        self.weight.load(Ordering::Relaxed)
    }

    /// Returns the maximum number of concurrent requests; 0 means no limit.
    #[inline]
    pub fn maxconn(&self) -> u32 {
        self.maxconn.load(Ordering::Relaxed)
    }

    /// Returns whether the server is in maintenance for any reason.
    pub fn in_maintenance(&self) -> bool {
        self.admin.load(Ordering::Relaxed) & admin::MAINT != 0
    }

    /// Returns whether the server is in drain mode or has weight 0.
    pub fn draining(&self) -> bool {
        self.admin.load(Ordering::Relaxed) & admin::DRAIN != 0 || self.weight.load(Ordering::Relaxed) == 0
    }

    /// Returns whether the server may take new requests: running, with a non-zero weight, and not
    /// ejected, in maintenance, in drain or withheld until its first check.
    pub fn usable(&self) -> bool {
        matches!(self.state(), Operational::Starting | Operational::Running)
            && !self.in_maintenance()
            && !self.draining()
            && !self.is_ejected()
            && !self.is_withheld()
    }

    /// Returns whether the server may serve persistent sessions: not stopped, ejected or in
    /// maintenance.
    pub fn up(&self) -> bool {
        self.state() != Operational::Stopped && !self.in_maintenance() && !self.is_ejected()
    }

    /// Sets the weight of a server that is not in its backend yet, so that the balancer need not be informed.
    pub(crate) fn init_weight(&self, weight: u32) {
        self.weight.store(weight.min(MAX_WEIGHT), Ordering::Relaxed);
    }

    /// Sets the weight, from 0 to 256. With weight 0, only existing and persistent sessions are
    /// served.
    pub fn set_weight(self: &Arc<Self>, weight: u32) {
        let weight = weight.min(MAX_WEIGHT);
        let announcer = self.announcer();
        // The numbers of active and backup servers in use.
        let before = announcer.as_deref().map_or((0, 0), Announcer::in_use);
        let previous = self.weight.swap(weight, Ordering::Relaxed);
        if previous != weight {
            self.pool.server_changed(self);
            self.pool.dispatch(self);
            if let Some(announcer) = announcer {
                announcer.update_availability(before != (0, 0));
            }
        }
    }

    /// Sets the maximum number of concurrent requests; 0 means no limit.
    pub fn set_maxconn(self: &Arc<Self>, maxconn: u32) {
        self.maxconn.store(maxconn, Ordering::Relaxed);
        // A request that is queued too late for `dispatch` must see the new limit.
        fence(Ordering::SeqCst);
        self.pool.dispatch(self);
    }
}
