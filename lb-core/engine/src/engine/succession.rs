//! The steps of a reload that wait for all traffic threads, mostly to make way for a new worker.
//!
//! When a new worker (the *successor*) replaces this one, the binary calls `offer_sockets`, then `hold_runtime_api`
//! so that the exported state stays current, and `retire` once the successor serves.
//!
//! These methods block, so they must be called outside a runtime.

use super::Engine;
use crate::listen;
use crate::status::HasSuccessor;
use lb_wire::{process, sessions, thread};
use std::collections::HashSet;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// Maximum time for which a reload waits for a traffic thread that is stuck.
const THREAD_TIMEOUT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(1);

impl Engine {
    /// Returns the descriptors for [`listen::Offered::from_predecessor`]. The engine keeps serving. Every process
    /// that relays the descriptors must close its copies.
    ///
    /// # Errors
    /// Fails at the descriptor limit.
    pub fn offer_sockets(&self) -> io::Result<Vec<OwnedFd>> {
        self.shared.active_plan.engine_state::<HasSuccessor>().set(true);
        listen::offer(&self.plan())
    }

    /// Makes new clients of the stats sockets queue, and waits briefly for the commands of accepted ones. With
    /// `false`, resumes normal service after the successor has failed.
    pub fn hold_runtime_api(&self, is_held: bool) {
        lb_proxy::transfer::set_under_way(is_held);
        if !is_held {
            self.shared.active_plan.engine_state::<HasSuccessor>().set(false);
            listen::reclaim(&self.plan());
        }
        self.repeat_on_threads(move || {
            listen::hold_stats_sockets(is_held);
            if !is_held {
                // Paused listeners stop their sockets again, in case the successor has listened on them.
                thread::wake_all();
            }
            !(is_held && listen::has_new_sessions())
        });
    }

    /// Leaves the listening sockets to the successor and starts a soft stop. Unlike in [`Self::soft_stop`], idle
    /// connections get a grace period for one more request.
    pub fn retire(&self) {
        process::live().handed_over.store(true, Relaxed);
        self.shared.is_superseded.store(true, Relaxed);
        self.repeat_on_threads(|| {
            if !thread::is_superseded() {
                listen::hold_stats_sockets(true);
                thread::supersede();
            }
            !listen::is_accepting()
        });
        self.soft_stop();
    }

    /// Closes the idle connections to the VIPs, which must be draining, as a soft stop would. With `close-spread-time`,
    /// leaves that to the soft stop.
    pub fn close_idle_vip_connections(&self) {
        let plan = self.plan();
        if plan.tuning.close_spread.is_some() {
            return;
        }
        for lease in plan.permits.all() {
            lease.close_idle();
        }
        // An idle HTTP/2 connection notices the drain only when it is woken.
        self.repeat_on_threads(|| {
            thread::wake_all();
            true
        });
    }

    /// Terminates the sessions to `addresses`, and waits until they have closed, so that their clients learn of it
    /// before the addresses are removed.
    pub fn end_sessions_to(&self, addresses: HashSet<IpAddr>) {
        self.repeat_on_threads(move || {
            sessions::kill(|row| row.dst.is_some_and(|dst| addresses.contains(&dst.ip().to_canonical()))) == 0
        });
    }

    /// Runs `step` on all traffic threads that are not stuck, until it returns true on each.
    fn repeat_on_threads(&self, step: impl Fn() -> bool + Clone + Send + 'static) {
        let deadline = Instant::now() + THREAD_TIMEOUT;
        let remaining = || deadline.checked_duration_since(Instant::now());
        while remaining().is_some() && !self.is_finished() {
            let (sender, results) = mpsc::channel();
            let step = step.clone();
            // `query_all` queues the jobs at once. Awaiting its future would need a runtime, so the results arrive
            // through the channel instead.
            drop(self.shared.admin.mailboxes.query_all(move || sender.send(step())));
            let results = std::iter::from_fn(|| results.recv_timeout(remaining()?).ok());
            let running = self.shared.threads - self.shared.stuck.borrow().len();
            if results.take(running).filter(|is_done| *is_done).count() == running {
                return;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}
