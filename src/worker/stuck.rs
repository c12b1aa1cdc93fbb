//! Ends a worker that has a thread which stays stuck, if possible after the master has replaced it.

use crate::channel::Control;
use crate::channel::protocol::Message;
use lb_engine::engine::{Engine, Watchdog};
use lb_wire::process::Severity;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Interval between requests for a new worker. One is lost if it arrives during a reload.
const REQUEST_INTERVAL: Duration = Duration::from_secs(15);
/// Number of requests without a reaction after which the worker exits.
const MAX_IGNORED_REQUESTS: u32 = 4;
/// Time for the other threads to finish their connections. Those of the stuck thread hang until the process exits.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct StuckThreads {
    pub(super) watchdog: Watchdog,
    last_request: Option<Instant>,
    ignored_requests: u32,
    draining_since: Option<Instant>,
}

impl StuckThreads {
    pub(super) fn new(engine: Arc<Engine>) -> Self {
        Self {
            watchdog: Watchdog::new(engine),
            last_request: None,
            ignored_requests: 0,
            draining_since: None,
        }
    }

    /// Records that the master has begun a reload or a replacement.
    pub(super) fn on_ping(&mut self) {
        self.ignored_requests = 0;
    }

    /// Runs the watchdog if it is due. Does not return if the process must end.
    pub(super) fn check(&mut self, monitor: Option<&Control>, is_stopping: bool) {
        if Instant::now() < self.watchdog.next_check() {
            return;
        }
        let stays_stuck = self.watchdog.check();
        if !stays_stuck {
            return;
        }

        if is_stopping {
            let since = self.draining_since.get_or_insert_with(Instant::now);
            if since.elapsed() >= DRAIN_TIMEOUT || self.watchdog.is_out_of_threads() {
                self.abort();
            }
        } else if self.last_request.is_none_or(|at| at.elapsed() >= REQUEST_INTERVAL) {
            let Some(monitor) = monitor else { self.abort() };
            if self.ignored_requests >= MAX_IGNORED_REQUESTS {
                self.abort();
            }
            if monitor.send(Message::ReloadWanted, Vec::new()).is_err() {
                self.abort();
            }
            self.last_request = Some(Instant::now());
            self.ignored_requests += 1;
        }
    }

    /// Ends the process with SIGABRT, as HAProxy does, so that a core dump can show the thread's stack.
    fn abort(&self) -> ! {
        self.watchdog.log(vec![(Severity::Alert, "A thread is still stuck; aborting.".to_owned())]);
        std::process::abort()
    }
}
