//! Installs the guard, the packet filter for the VIPs, and sets its timers.
//!
//! Starting or stopping a timer takes an nftables transaction. A running one is extended with frames on the loopback
//! interface where possible, because frequent transactions would starve other firewall tools.
//!
//! The guard drops packets only while it is *armed*, that is, while one of the two `ARMED` timers runs. They are kept
//! running for longer than any VIP can stay on its interface. If lb is killed, the addresses thus expire first, and the
//! guard then stops blocking them for other programs.

use super::{GuardKind, Kernel, Linux};
use crate::Moment;
use crate::kernel::clock;
use crate::kernel::guard::{ARMED, Limits, Renewer};
use crate::kernel::nftables::wall_clock;
use lb_wire::process::{self, Severity};
use std::io;
use std::time::Duration;

/// Minimum time by which the guard outlasts the addresses of a killed or frozen lb. The maximum is twice as long.
const ARMING_MARGIN: Duration = Duration::from_secs(5);
/// Maximum number of times that one change of the timers installs a guard that another program has deleted.
const MAX_REPAIRS: usize = 3;

impl Linux {
    /// Lets the next guard renew a lease of up to `lease`, and a drain of up to `drain`, without a transaction.
    pub(crate) fn enable_renewals(&mut self, lease: Duration, drain: Duration) -> io::Result<()> {
        if self.kind == GuardKind::Kernel {
            self.renewer = Some(Renewer::open()?);
            self.limits = Limits { lease, drain };
        }
        Ok(())
    }

    /// Keeps the guard of an idle node in force. Returns when to call this again.
    pub(crate) fn keep_armed(&mut self) -> Option<Moment> {
        if clock() >= self.arming_due()? {
            self.set_timers(Duration::ZERO, []).ok()?;
        }
        self.arming_due()
    }

    /// Returns the time at which an `ARMED` timer must be renewed, or `None` if the guard is not working.
    fn arming_due(&self) -> Option<Moment> {
        Some(self.armed_until?.saturating_sub(self.lifetime + ARMING_MARGIN))
    }

    /// Returns the timeout of the `ARMED` timers when the guard opens for `time`. For any normal lease or drain the
    /// result is the same, because the rule that renews these timers has a constant timeout.
    pub(super) fn arming_time(&self, time: Duration) -> Duration {
        time.max(self.limits.lease + ARMING_MARGIN) + self.lifetime + ARMING_MARGIN
    }

    /// Replaces the guard by a closed one that blocks the VIPs for `armed_time`.
    pub(super) fn install_guard(&mut self, armed_time: Duration) -> io::Result<()> {
        let renewal_time = self.arming_time(Duration::ZERO);
        if let Some(renewer) = &self.renewer {
            self.guard.accept_renewals(renewer, self.limits, renewal_time);
        }
        self.running_timers = ARMED.into();

        self.filter.execute(&self.guard.build(armed_time))?;
        for batch in self.guard.delete_unused_tables() {
            // This fails if the kernel lacks the table's family.
            let _ = self.filter.execute(&batch);
        }

        if !self.has_installed_guard && self.guard.uses_output_hooks {
            process::report(
                Severity::Notice,
                "cluster: the kernel has no netdev egress hook (Linux 5.16), so the guard uses the output hooks.",
            );
        }
        self.has_installed_guard = true;
        Ok(())
    }

    /// Restarts each of the `timers`, or stops it if its duration is zero. Also keeps the guard armed until any address
    /// that is added within `time` has expired.
    pub(super) fn set_timers(
        &mut self,
        time: Duration,
        timers: impl IntoIterator<Item = (&'static str, Duration)>,
    ) -> io::Result<()> {
        if self.kind == GuardKind::Weak {
            return Ok(());
        }
        let start = wall_clock();
        let now = clock();
        let mut timers: Vec<_> = timers.into_iter().collect();
        let was_in_force = self.is_guard_in_force();
        let armed_time = self.arming_time(time);

        // Renew the two `ARMED` timers alternately, because a lookup can miss a timer while it is being renewed.
        if self.arming_due().is_none_or(|due| now + time >= due) {
            timers.push((self.arming_order[0], armed_time));
            self.armed_until = Some(now + armed_time);
            self.arming_order.reverse();
        }
        if was_in_force && self.renew(start, &timers) {
            return Ok(());
        }

        let batch = self.guard.set_timers(start, &timers);
        let mut result = self.filter.execute(&batch);
        // `NotFound` means that another program has deleted the guard, so install it and repeat the batch. That cannot
        // extend the lease, because the batch has absolute deadlines.
        for _ in 0..MAX_REPAIRS {
            if !was_in_force || !result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
                break;
            }
            self.armed_until = Some(now + armed_time);
            result = self.install_guard(armed_time).and_then(|()| self.filter.execute(&batch));
        }
        self.record_transaction(&timers, result.is_ok());
        if result.is_err() {
            self.armed_until = None;
        }
        result
    }

    /// Restarts `timers` at the wall-clock time `start` with frames. Returns false if that needs a transaction.
    pub(super) fn renew(&mut self, start: Duration, timers: &[(&'static str, Duration)]) -> bool {
        let Some(renewer) = &mut self.renewer else { return false };
        if timers.iter().any(|(timer, time)| time.is_zero() || !self.running_timers.contains(timer)) {
            return false;
        }

        let result = self.guard.renew(renewer, &mut self.filter, start, timers);
        if let Err(error) = &result {
            tracing::debug!("cluster: cannot renew the nftables guard without a transaction: {error}");
        }
        result.is_ok()
    }

    fn record_transaction(&mut self, timers: &[(&'static str, Duration)], is_committed: bool) {
        for &(timer, time) in timers {
            if is_committed && time.as_millis() > 0 {
                self.running_timers.insert(timer);
            } else {
                self.running_timers.remove(timer);
            }
        }
    }
}
