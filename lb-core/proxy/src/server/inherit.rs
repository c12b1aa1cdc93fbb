//! Copies a server's state from its previous instance on reload, or from the server that it follows with
//! `track`.

use super::{Operational, Server, admin};
use std::sync::atomic::Ordering::Relaxed;

/// Administrative state bits set by operators or the configuration.
const OPERATOR_BITS: u8 = admin::FORCED_MAINT | admin::CONFIG_MAINT | admin::FORCED_DRAIN;
const INHERITED: u8 = admin::INHERITED_MAINT | admin::INHERITED_DRAIN;

impl Server {
    /// Carries a server's runtime state across a reload. `previous` is the same server in the old
    /// configuration. Must be called before the new server carries traffic.
    ///
    /// A setting changed through the runtime API, such as the weight, is kept unless the reload changes that
    /// setting too. Health check results are kept only if `healthy` is true. The caller sets it when the
    /// check and its target are unchanged.
    pub(crate) fn inherit(&self, previous: &Self, healthy: bool) {
        if self.config.disabled == previous.config.disabled {
            let bits =
                self.admin.load(Relaxed) & !OPERATOR_BITS | previous.admin.load(Relaxed) & OPERATOR_BITS;
            self.admin.store(bits, Relaxed);
        }
        if self.config.weight == previous.config.weight {
            self.weight.store(previous.weight.load(Relaxed), Relaxed);
        }
        if self.config.maxconn == previous.config.maxconn && self.config.minconn == previous.config.minconn {
            self.maxconn.store(previous.maxconn.load(Relaxed), Relaxed);
        }
        self.served_max.store(previous.served_max.load(Relaxed), Relaxed);
        self.queued_max.store(previous.queued_max.load(Relaxed), Relaxed);
        for (own, before) in [
            (&self.last_session, &previous.last_session),
            (&self.downs, &previous.downs),
            (&self.downtime, &previous.downtime),
            (&self.observed.reactions, &previous.observed.reactions),
        ] {
            own.store(before.load(Relaxed), Relaxed);
        }
        // Do not inherit the health check state if the reload moves the server into or out of maintenance.
        let healthy = healthy && previous.in_maintenance() == self.in_maintenance();
        let probes = [(&self.check, &previous.check), (&self.agent, &previous.agent)];
        for (own, before) in probes {
            if let (Some(own), Some(before)) = (own, before) {
                own.inherit(before, healthy);
            }
        }
        if self.in_maintenance() {
            self.halt();
        } else if healthy {
            self.operational.store(previous.operational.load(Relaxed), Relaxed);
            self.changed.store(previous.changed.load(Relaxed), Relaxed);
        }
    }

    /// Copies the state of the tracked server without logging. Returns whether it changed.
    pub(crate) fn copy_tracked_state(&self, tracked: &Self) -> bool {
        let theirs = tracked.admin.load(Relaxed);
        let mut inherited = 0;
        if theirs & admin::MAINT != 0 {
            inherited |= admin::INHERITED_MAINT;
        }
        if theirs & admin::DRAIN != 0 {
            inherited |= admin::INHERITED_DRAIN;
        }
        let before = (self.admin.load(Relaxed), self.state());
        self.admin.store(before.0 & !INHERITED | inherited, Relaxed);
        if self.in_maintenance() {
            self.halt();
        } else {
            self.operational.store(tracked.state() as u8, Relaxed);
        }
        before != (self.admin.load(Relaxed), self.state())
    }

    /// Initialises a server added through the runtime API: in maintenance, with its checks
    /// disabled.
    pub(crate) fn init_dynamic(&self) {
        self.admin.fetch_or(admin::FORCED_MAINT, Relaxed);
        for probe in [&self.check, &self.agent].into_iter().flatten() {
            probe.enabled.store(false, Relaxed);
        }
        self.halt();
    }

    /// Stops the server and pauses its checks, as maintenance requires.
    pub(super) fn halt(&self) {
        self.operational.store(Operational::Stopped as u8, Relaxed);
        self.pause_checks();
    }
}
