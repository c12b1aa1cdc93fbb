//! The VIP agent, a privileged helper that adds, removes and announces the VIPs for the cluster thread.
//!
//! If lb runs as several processes, the agent runs in the privileged one, the monitor. It reads the VIPs from
//! the configuration, so a command cannot make it manage other addresses.
//!
//! The agent also controls the guard, an nftables filter that blocks VIP traffic unless it is opened. The
//! agent does not trust its client, the cluster thread. Each command to open the guard therefore carries a
//! deadline on the system's monotonic clock, at most one lease ahead. The agent releases the VIPs by itself
//! when the deadline passes, the guard cannot be restored or the client disconnects.
//!
//! The client never blocks on a response, so a slow kernel operation cannot stall Raft. A leadership
//! transfer is deferred until the agent reports that the guard is closed.

mod rate_limit;
mod remote;
mod serve;
mod updates;
mod wire;

pub use remote::Remote;
pub use serve::{Service, pair};
pub use serve::{report, run_iteration};
pub use updates::VipUpdates;
use wire::Order;
pub use wire::Report;

use super::Moment;
use super::kernel::{Connection, Kernel, KernelEvents, VipLocation};
use crate::transport::Farewell;
use rate_limit::RateLimiter;
use std::time::Duration;

/// Time limit for `Kernel::open`, which admits VIP traffic for a given duration. Any delay in that call extends the
/// admission beyond the end of the lease by the same amount.
const MAX_OPEN_DURATION: Duration = Duration::from_millis(3);
/// Maximum number of attempts to open the VIP packet filter. An attempt that takes longer than
/// `MAX_OPEN_DURATION` is repeated, because it could leave the filter open after the lease ends.
const MAX_OPEN_ATTEMPTS: u32 = 3;
/// Delay before retrying a failed installation of the guard, the nftables filter on VIP traffic.
const REBUILD_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum time for which one `Drain` command keeps established connections working after the VIPs are
/// released.
const MAX_DRAIN_EXTENSION: Duration = Duration::from_secs(2);
/// Shortest time for which the VIP packet filter can be set to admit traffic, since the kernel counts
/// timeouts in milliseconds.
const MIN_GUARD_TIMEOUT: Duration = Duration::from_millis(1);

/// The traffic that the agent lets through the guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The guard is closed.
    Released,
    /// The guard admits all VIP traffic until the given time.
    Held(Moment),
    /// The VIPs are released, but established connections may continue until the given time.
    Draining(Moment),
    /// The guard is closed and the VIPs are removed, only because a renewal was late. The cluster thread may still
    /// count as the holder, so the agent restores the VIPs by itself at the next valid renewal.
    AwaitingRenewal,
}

impl Phase {
    /// Returns the time at which the guard stops admitting traffic.
    fn deadline(self) -> Option<Moment> {
        match self {
            Self::Held(until) | Self::Draining(until) => Some(until),
            Self::Released | Self::AwaitingRenewal => None,
        }
    }
}

/// State of the VIP agent, the privileged helper that executes the cluster thread's VIP commands on a
/// `Kernel`.
#[derive(Debug)]
pub struct VipAgent<K> {
    kernel: K,
    /// Length of the VIP lease: the maximum time for which one command can make the packet filter admit VIP
    /// traffic.
    lease: Duration,
    phase: Phase,
    /// Whether the guard (the VIP packet filter) is installed.
    is_installed: bool,
    /// Whether the last command for the guard (the VIP packet filter) failed, or the guard was lost. Renewals are
    /// ignored until the cluster thread acknowledges that with `Close` or `Rebuild`.
    failed: bool,
    /// Time of the next attempt to install the guard (the VIP packet filter), after a failure.
    retry_install_at: Option<Moment>,
    announcements: RateLimiter,
    must_announce: bool,
    /// The status for the cluster thread. Its `done` counter acknowledges the commands, so each one must increment it.
    report: Report,
    /// The prepared datagrams that report the worker's exit to the peers.
    farewell: Option<Farewell>,
}

impl<K: Kernel> VipAgent<K> {
    /// Creates an agent that has not yet changed the kernel's state.
    pub fn new(kernel: K, lease: Duration) -> Self {
        let report = Report { carrier: kernel.carrier(), able: true, ..Report::default() };
        Self {
            kernel,
            lease,
            phase: Phase::Released,
            is_installed: false,
            failed: false,
            retry_install_at: None,
            announcements: RateLimiter::default(),
            must_announce: false,
            farewell: None,
            report,
        }
    }

    /// Returns the kernel interface.
    fn kernel(&mut self) -> &mut K {
        &mut self.kernel
    }

    /// Executes one command.
    fn obey(&mut self, order: Order) {
        self.report.done += 1;
        match order {
            Order::Rebuild => self.install_guard(),
            Order::Guard(until) => self.open(until),
            Order::Close => {
                self.close();
                self.failed = false;
            }
            Order::Address if self.is_open() => self.add_addresses(),
            Order::Announce if self.is_open() => {
                self.must_announce = true;
                self.announce_if_due();
            }
            // The guard is closed. A later renewal that opens it adds and announces the VIPs.
            Order::Address | Order::Announce => {}
            Order::Remove => {
                self.must_announce = false;
                self.kernel.remove();
            }
            Order::Drain(until) => self.drain(until),
            Order::Relay(locations) => {
                log_relay_error("set up the connection relay", self.kernel.relay(&locations));
            }
            Order::Settle => self.kernel.settle(),
            Order::RelayNoMore(locations) => self.kernel.relay_no_more(&locations),
        }
    }

    /// Starts or stops forwarding the packets of `connections` to a previous VIP holder that still serves
    /// them. `locations` holds that node's MAC addresses, and `relays` is true to start.
    fn route(&mut self, locations: &[VipLocation], connections: &[Connection], relays: bool) {
        self.report.done += 1;
        log_relay_error(
            "update the connection relay",
            self.kernel.set_relayed(locations, connections, relays),
        );
    }

    fn divert(&mut self) {
        self.report.done += 1;
        if matches!(self.phase, Phase::Draining(_)) {
            self.kernel.divert();
        }
    }

    /// Executes a command that is harmless in any state.
    fn run(&mut self, command: impl FnOnce(&mut K)) {
        self.report.done += 1;
        command(&mut self.kernel);
    }

    fn set_farewell(&mut self, encoded: &[u8]) {
        self.report.done += 1;
        self.farewell = Farewell::from_bytes(encoded);
    }

    /// Closes the guard after the worker has exited. If that is confirmed, lets the peers elect a successor
    /// without waiting for the lease to expire.
    pub fn report_exit(&mut self) {
        self.close();
        if let Some(farewell) = self.farewell.take()
            && self.kernel.is_guard_in_force()
        {
            farewell.send();
        }
    }

    /// Handles kernel events: removal of the VIP packet filter or of a VIP, link changes and address
    /// conflicts.
    fn handle_events(&mut self, events: KernelEvents) {
        let held = self.is_open();
        if events.guard_lost {
            self.reinstall_guard();
        }
        let is_needed = matches!(self.phase, Phase::Held(_) | Phase::Draining(_));
        if events.address_lost && is_needed {
            self.add_addresses();
        }

        self.report.carrier = self.kernel.carrier();
        if held && (events.address_lost || events.link_up || events.claims > 0) {
            // A change of `stirred` makes the cluster thread announce the VIPs again.
            self.report.stirred += 1;
            self.report.claims += u64::from(events.claims);
        }
    }

    /// Handles expired deadlines, retries a failed installation of the VIP packet filter and sends pending
    /// VIP announcements.
    fn tick(&mut self) {
        let now = self.kernel.now();
        match self.phase {
            Phase::Held(until) if now >= until => self.withdraw_until_renewed(),
            Phase::Draining(until) if now >= until => {
                self.close();
                self.kernel.remove();
            }
            _ => {}
        }
        if self.retry_install_at.is_some_and(|retry_install_at| now >= retry_install_at) {
            self.install_guard();
            // The new guard is closed. Report it as failed until the cluster thread closes or rebuilds it.
            self.failed = true;
        }
        self.announce_if_due();
    }

    /// Returns the time at which `tick` must be called next.
    pub fn due(&self) -> Option<Moment> {
        let announcement = self.must_announce.then(|| self.announcements.next());
        [self.phase.deadline(), self.retry_install_at, announcement].into_iter().flatten().min()
    }

    /// At shutdown, stops relaying connections and removes the VIPs and the guard (the VIP packet filter).
    /// If a VIP cannot be removed, the guard stays and keeps blocking its traffic.
    pub fn end(&mut self) {
        self.close();
        self.kernel.relay_no_more(&[]);
        if self.kernel.remove() {
            self.kernel.demolish();
        }
    }

    /// Returns the status to send to the cluster thread.
    fn report(&self) -> Report {
        // The node is able to hold the VIPs if the guard could be installed and the link of the VIPs is up.
        let able = self.report.able && (self.report.carrier || self.kernel.vip_carrier());
        let unanswered = self.kernel.unanswered();
        Report { guarded: self.is_installed && !self.failed, able, unanswered, ..self.report }
    }

    fn is_open(&self) -> bool {
        matches!(self.phase, Phase::Held(_))
    }

    /// Installs a closed guard, or schedules a retry.
    fn install_guard(&mut self) {
        if self.phase != Phase::AwaitingRenewal {
            self.phase = Phase::Released;
        }
        self.failed = false;
        self.is_installed = match self.kernel.build() {
            Ok(()) => true,
            Err(error) => {
                tracing::debug!("cluster: cannot install the nftables guard: {error}");
                false
            }
        };

        self.report.able = self.is_installed;
        self.retry_install_at = (!self.is_installed).then(|| self.kernel.now() + REBUILD_RETRY_DELAY);
        self.report.carrier = self.kernel.carrier();
    }

    /// Replaces the guard without giving up the lease or the drain.
    fn reinstall_guard(&mut self) {
        let phase = self.phase;
        let failed = self.failed;
        self.install_guard();
        self.failed = failed;

        if !self.is_installed {
            self.force_release();
        } else if let Phase::Held(until) = phase {
            self.open(until);
            self.restore_addresses();
        } else if let Phase::Draining(until) = phase {
            self.drain(until);
        } else {
            // A new VIP may already be on the interface.
            self.kernel.remove();
        }
    }

    /// Opens the guard until the time `until`. Releases the VIPs if that fails, or is more than one lease ahead.
    fn open(&mut self, until: Moment) {
        if !self.is_installed || self.failed {
            return;
        }

        // The guard opens for a duration, not until a fixed time, so a slow call admits traffic beyond `until`.
        // The next attempt corrects that, and deducts the expected delay in case it is as slow.
        let mut expected_delay = Duration::ZERO;
        for attempt in 0..MAX_OPEN_ATTEMPTS {
            let now = self.kernel.now();
            let Some(remaining) = until.checked_sub(now).filter(|remaining| *remaining >= MIN_GUARD_TIMEOUT)
            else {
                if attempt > 0 || self.phase != Phase::AwaitingRenewal {
                    // The deadline has already passed. `fenced` counts such late renewals, once per interruption.
                    self.report.fenced += 1;
                    self.withdraw_until_renewed();
                }
                return;
            };

            expected_delay = expected_delay.min(remaining / 2);
            if remaining > self.lease || self.kernel.open(remaining - expected_delay).is_err() {
                break;
            }
            let elapsed = self.kernel.now().saturating_sub(now);
            if elapsed <= expected_delay + MAX_OPEN_DURATION {
                self.record_guard_open(until);
                return;
            }
            expected_delay = elapsed * 2;
        }

        self.report.fenced += 1;
        self.force_release();
    }

    fn record_guard_open(&mut self, until: Moment) {
        if !self.is_open() {
            self.announcements = RateLimiter::default();
        }
        let previous = std::mem::replace(&mut self.phase, Phase::Held(until));
        if previous == Phase::AwaitingRenewal {
            self.restore_addresses();
        }
    }

    fn add_addresses(&mut self) {
        if self.kernel.add().is_err() {
            self.force_release();
        }
    }

    /// Withdraws the VIPs until a renewal arrives in time.
    fn withdraw_until_renewed(&mut self) {
        self.close();
        self.kernel.remove();
        self.phase = Phase::AwaitingRenewal;
    }

    /// Adds and announces the VIPs if the guard is open.
    fn restore_addresses(&mut self) {
        if self.is_open() {
            self.add_addresses();
        }
        // Check again, because a failure to add the VIPs closes the guard.
        if self.is_open() {
            self.report.stirred += 1;
        }
        self.must_announce = true;
        self.announce_if_due();
    }

    fn close(&mut self) {
        self.phase = Phase::Released;
        self.must_announce = false;
        self.kernel.close();
    }

    /// Releases the VIPs but lets established connections continue. Does nothing if the VIP packet filter is
    /// missing or has failed, because those connections have then already been cut off.
    fn drain(&mut self, until: Moment) {
        if !self.is_installed || self.failed {
            return;
        }

        let remaining = until.saturating_sub(self.kernel.now()).min(MAX_DRAIN_EXTENSION);
        if remaining < MIN_GUARD_TIMEOUT {
            self.withdraw_until_renewed();
        } else if self.kernel.drain(remaining).is_ok() && self.kernel.add().is_ok() {
            self.phase = Phase::Draining(until);
            self.must_announce = false;
        } else {
            self.force_release();
        }
    }

    /// Blocks VIP traffic and removes the VIPs after an error. The next status report
    /// tells the cluster thread that the VIP packet filter has failed.
    fn force_release(&mut self) {
        self.close();
        self.kernel.remove();
        self.failed = true;
    }

    fn announce_if_due(&mut self) {
        let now = self.kernel.now();
        self.must_announce &= self.is_open();
        if self.must_announce && now >= self.announcements.next() {
            self.must_announce = false;
            self.announcements.record(now, self.kernel.frames());
            self.kernel.announce_all();
        }
    }
}

/// Logs a failure to relay packets to a draining node. Such a failure is not fatal: it only breaks
/// established connections, as an unplanned failover would.
fn log_relay_error(action: &str, result: std::io::Result<()>) {
    if let Err(error) = result {
        tracing::debug!("cluster: cannot {action}: {error}");
    }
}

#[cfg(test)]
mod tests;
