//! Runtime state of a server's checks, and the effect of their results. Like the server, this state survives reloads.
//!
//! A result is processed in three steps, which `Server::checked` combines:
//!
//! 1. `record_check` stores the result and updates the rise/fall counter.
//! 2. `conclusion` derives the state that the server should now have.
//! 3. `set_state_after_check` changes the server's state and writes the log lines.
//!
//! If cluster nodes share their results, they agree on the state between steps 2 and 3, and each applies it with
//! `adopt`.
//! The `observe` methods implement passive checks, which derive results from live traffic.

use crate::base::check::observe::Reaction;
use crate::base::check::{Event, Health, Outcome, Pace, Report, Status};
use crate::model::server::{Cause, Operational, Server, events};
use haproxy_cfg_parser::model::CheckOptions;
use lb_wire::change::CheckTarget;
use lb_wire::clock;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// Default values of `rise` and `fall`.
pub const DEFAULT_RISE: u32 = 2;
const DEFAULT_FALL: u32 = 3;
/// Default `error-limit`: the number of consecutive errors that triggers `on-error`.
const DEFAULT_ERROR_LIMIT: u32 = 10;

// The values of `Probe::first_check`.
const FIRST_CHECK_DONE: u8 = 0;
const FIRST_CHECK_DUE: u8 = 1;
const FIRST_CHECK_URGENT: u8 = 2;
const FIRST_CHECK_RUNNING: u8 = 3;

/// Runtime state of one server's health check or agent check.
#[derive(Debug)]
pub struct Probe {
    /// Whether this is an agent check.
    pub agent: bool,
    /// The intervals between checks.
    pub pace: Pace,
    /// Whether the check is enabled (`enable health`, `disable agent`).
    pub enabled: AtomicBool,
    /// Set while the server is in maintenance.
    pub paused: AtomicBool,
    /// Set while a check is in progress.
    pub running: AtomicBool,
    /// Number of failed checks that lowered the health counter.
    pub failures: AtomicU64,
    /// Whether check results, including `observe` results, are shared with other nodes.
    is_shared: AtomicBool,
    /// Whether the check reaches another machine on each node of the cluster, as at 127.0.0.1.
    is_local: AtomicBool,
    /// Whether a reply of this agent has been marked for the other nodes.
    has_shared_reply: AtomicBool,
    /// Pending requests to the check task, as [`Wake`] bits.
    wake_requests: AtomicU8,
    /// Failure detected in live traffic (`observe`) that the check task has not processed yet.
    pending_failure: Mutex<Option<Report>>,
    /// Wakes the check task.
    pub wakeup: Notify,
    /// The progress of the first check, before which no earlier result is valid.
    first_check: AtomicU8,
    /// Interrupts a running check whose result would be outdated.
    outdated: Notify,
    /// Due time of the next check, once scheduled.
    due: Mutex<Option<Instant>>,
    last: Mutex<Last>,
    /// Time of the last result, in milliseconds since process start, or 0 before the first result.
    last_result_at: AtomicU64,
    /// The changes that the runtime API has made to the check's address, port and `agent-send` string.
    target: Mutex<CheckTarget>,
}

/// The state of a check that a reload can carry over.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ProbeRecord {
    pub(crate) is_disabled: bool,
    pub(crate) target: CheckTarget,
    /// Whether the result predates a change of the address or the end of maintenance.
    is_outdated: bool,
    health: u32,
    status: u8,
    code: i32,
    info: Vec<u8>,
    duration: Option<u64>,
    #[serde(skip)]
    due: Option<Instant>,
}

impl ProbeRecord {
    pub(crate) fn has_passed(&self) -> bool {
        Status::of(self.status).is_some_and(|status| status.outcome() >= Outcome::Passed)
    }

    pub(crate) fn is_fully_down(&self) -> bool {
        self.health == 0
    }
}

/// A request to a check task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Wake {
    /// Run the next check within `fastinter`.
    Soon = 1,
    /// Run the next check immediately.
    Now = 2,
    /// Re-evaluate the server's state from the existing check results, which may include those of other
    /// cluster nodes, without running a check.
    Look = 4,
}

/// State after the most recent check.
#[derive(Clone, Debug)]
pub struct Last {
    /// The rise/fall counter.
    pub health: Health,
    /// The result of the check.
    pub report: Report,
    /// Classification of the result as passed, failed or neither.
    pub outcome: Outcome,
}

impl Probe {
    /// Creates the health check state, or returns `None` if health checks are not configured.
    pub(crate) fn of_health(options: &CheckOptions) -> Option<Self> {
        let health = Health::new(options.rise.unwrap_or(DEFAULT_RISE), options.fall.unwrap_or(DEFAULT_FALL));
        options.enabled.then(|| Self::new(false, Pace::of_health(options), health))
    }

    /// Creates the agent check state, or returns `None` if agent checks are not configured.
    pub(crate) fn of_agent(options: &CheckOptions) -> Option<Self> {
        options.agent.enabled.then(|| Self::new(true, Pace::of_agent(options), Health::new(1, 1)))
    }

    fn new(agent: bool, pace: Pace, health: Health) -> Self {
        Self {
            agent,
            pace,
            enabled: AtomicBool::new(true),
            paused: AtomicBool::new(false),
            running: AtomicBool::new(false),
            failures: AtomicU64::new(0),
            is_shared: AtomicBool::new(false),
            is_local: AtomicBool::new(false),
            has_shared_reply: AtomicBool::new(false),
            wake_requests: AtomicU8::new(0),
            pending_failure: Mutex::default(),
            wakeup: Notify::new(),
            first_check: AtomicU8::new(FIRST_CHECK_DUE),
            outdated: Notify::new(),
            due: Mutex::default(),
            last_result_at: AtomicU64::new(0),
            target: Mutex::default(),
            last: Mutex::new(Last { health, report: Report::default(), outcome: Outcome::Unknown }),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Last> {
        self.last.lock()
    }

    /// Returns the state after the most recent check.
    pub fn last(&self) -> Last {
        self.lock().clone()
    }

    /// Returns the time since the last result in this process.
    pub fn age(&self) -> Option<Duration> {
        if self.last_result_at.load(Relaxed) == 0 {
            return None;
        }
        Some(Duration::from_millis(clock::since(&self.last_result_at)))
    }

    /// Returns whether the check is enabled and not paused.
    pub fn is_active(&self) -> bool {
        self.enabled.load(Relaxed) && !self.paused.load(Relaxed)
    }

    /// Returns whether this check lets the server be up: either the check is disabled, or its rise/fall
    /// counter has reached `rise`.
    pub fn allows_up(&self) -> bool {
        !self.enabled.load(Relaxed) || self.lock().health.is_up()
    }

    /// Updates the health counter, for an agent reply, a runtime API command or the end of
    /// maintenance.
    pub fn set_health(&self, set: impl FnOnce(&mut Health)) {
        set(&mut self.lock().health);
    }

    /// Returns the time to the next check, given whether the server is `down`.
    pub fn interval(&self, down: bool) -> Duration {
        self.pace.interval(&self.lock().health, down)
    }

    /// Sends the request `wake`, such as "check now", to the task that runs this check.
    pub fn signal(&self, wake: Wake) {
        self.wake_requests.fetch_or(wake as u8, Relaxed);
        self.wakeup.notify_one();
    }

    /// Returns whether the request `wake`, such as "check now", is pending for the check task, and clears it.
    pub fn take_wake_request(&self, wake: Wake) -> bool {
        let bit = wake as u8;
        let pending = self.wake_requests.fetch_and(!bit, Relaxed);
        pending & bit != 0
    }

    /// Makes the next check a first check. A running check is abandoned and repeated.
    pub(crate) fn request_first_check(&self) {
        let request = |state: u8| match state {
            FIRST_CHECK_DONE => Some(FIRST_CHECK_DUE),
            FIRST_CHECK_RUNNING => Some(FIRST_CHECK_URGENT),
            _ => None,
        };
        // An error means that a first check is already waiting to start.
        let _ = self.first_check.fetch_update(SeqCst, SeqCst, request);
        self.outdated.notify_waiters();
    }

    /// Starts the first check at once, if it is waiting for its place in the schedule.
    pub(crate) fn hasten_first_check(&self) {
        if self.first_check.compare_exchange(FIRST_CHECK_DUE, FIRST_CHECK_URGENT, SeqCst, SeqCst).is_ok() {
            self.wakeup.notify_one();
        }
    }

    /// Returns whether the first check must start ahead of the schedule.
    pub fn is_first_check_urgent(&self) -> bool {
        self.first_check.load(SeqCst) == FIRST_CHECK_URGENT
    }

    /// Returns whether a first check has been requested and has not ended.
    pub(crate) fn needs_first_check(&self) -> bool {
        self.first_check.load(SeqCst) != FIRST_CHECK_DONE
    }

    /// Records that a requested first check starts, and returns whether there is one.
    pub(crate) fn begin_first_check(&self) -> bool {
        let begin = |state: u8| (state != FIRST_CHECK_DONE).then_some(FIRST_CHECK_RUNNING);
        self.first_check.fetch_update(SeqCst, SeqCst, begin).is_ok()
    }

    /// Returns `false` if another first check has been requested since [`Self::begin_first_check`].
    pub(crate) fn end_first_check(&self) -> bool {
        self.first_check.compare_exchange(FIRST_CHECK_RUNNING, FIRST_CHECK_DONE, SeqCst, SeqCst).is_ok()
    }

    /// Returns a future that completes if a first check is requested after this call.
    pub fn outdated(&self) -> Notified<'_> {
        self.outdated.notified()
    }

    /// Sets whether results are shared with other nodes.
    pub fn set_shared(&self, shared: bool) {
        self.is_shared.store(shared, Relaxed);
    }

    /// Sets whether the check reaches another machine on each node of the cluster.
    pub fn set_local(&self, is_local: bool) {
        self.is_local.store(is_local, Relaxed);
    }

    pub(crate) fn is_local(&self) -> bool {
        self.is_local.load(Relaxed)
    }

    /// Records that a reply of this agent is marked for the other nodes, and returns whether it is the first.
    pub(crate) fn record_shared_reply(&self) -> bool {
        !self.has_shared_reply.swap(true, Relaxed)
    }

    /// Takes the failure detected in live traffic (`observe`), if one is waiting to be processed.
    pub fn take_observed(&self) -> Option<Report> {
        self.pending_failure.lock().take()
    }

    /// Adopts the check result of another cluster node and sets the rise/fall counter to fully up or fully
    /// down.
    fn adopt_result(&self, up: bool, report: &Report) {
        let mut last = self.lock();
        let value = if up { last.health.top() } else { 0 };
        last.health.set(value);
        if report.status.is_result() {
            self.last_result_at.store(clock::millis(), Relaxed);
            last.report = report.clone();
            last.outcome = report.status.outcome();
        }
    }

    /// Returns when the next check is due.
    pub fn due(&self) -> Option<Instant> {
        *self.due.lock()
    }

    pub fn set_due(&self, due: Instant) {
        *self.due.lock() = Some(due);
    }

    /// Locks the runtime changes to the check's destination.
    pub fn target(&self) -> MutexGuard<'_, CheckTarget> {
        self.target.lock()
    }

    /// Returns the state that a reload can carry over.
    pub(crate) fn to_record(&self) -> ProbeRecord {
        let Last { health, report, .. } = self.last();
        ProbeRecord {
            is_disabled: !self.enabled.load(Relaxed),
            target: self.target().clone(),
            is_outdated: self.needs_first_check(),
            health: health.value(),
            status: report.status as u8,
            code: report.code,
            info: report.info,
            duration: report.duration,
            due: self.due(),
        }
    }

    /// Continues from the last result of the same check in the previous configuration.
    pub(crate) fn inherit_result(&self, record: &ProbeRecord) {
        let status = Status::of(record.status).unwrap_or_default();
        if let Some(due) = record.due {
            self.set_due(due);
        }
        if status.is_result() && !record.is_outdated {
            self.first_check.store(FIRST_CHECK_DONE, SeqCst);
        }
        let mut last = self.lock();
        last.health.set(record.health);
        last.outcome = status.outcome();
        last.report = Report {
            code: record.code,
            duration: record.duration,
            ..Report::new(status, record.info.clone())
        };
    }

    /// Records a result. Returns the updated counter and whether the result should be logged.
    fn record(&self, report: &Report) -> (Health, bool) {
        let mut last = self.lock();
        self.last_result_at.store(clock::millis(), Relaxed);
        let previous_status = last.report.status;
        last.report = report.clone();
        last.outcome = report.status.outcome();

        let has_counter_changed = match last.outcome {
            // An unreachable agent does not affect the server's health.
            Outcome::Failed if self.agent && !report.status.has_code() => false,
            // An extra check, run on demand before the scheduled one, counts towards neither `rise` nor `fall`.
            _ if report.early => false,
            Outcome::Failed => {
                let has_counter_changed = last.health.fail();
                if has_counter_changed {
                    self.failures.fetch_add(1, Relaxed);
                }
                has_counter_changed
            }
            Outcome::Passed | Outcome::Conditional => last.health.pass(),
            Outcome::Unknown | Outcome::Neutral => false,
        };
        (last.health, has_counter_changed || report.status != previous_status)
    }
}

/// Errors and successes observed in a server's live traffic.
#[derive(Debug, Default)]
pub struct Observed {
    /// Number of consecutive errors, which is compared with `error-limit`.
    errors: AtomicU32,
    /// Number of times `on-error` was triggered (`hanafail`).
    pub reactions: AtomicU64,
    /// Time of the server's last good response, in milliseconds since process start. Maintained only when
    /// cluster nodes share their health check results.
    last_response: AtomicU64,
    /// Time of the last failed or broken connection, in milliseconds since process start.
    last_failure: AtomicU64,
}

/// A check result that is logged and published when this value is dropped. The caller changes the server's state first,
/// so that anyone who reacts to the log line already sees the new state.
pub struct CheckLog<'a> {
    server: &'a Server,
    report: &'a Report,
    health: Health,
    is_agent: bool,
}

impl Drop for CheckLog<'_> {
    fn drop(&mut self) {
        let Self { server, report, health, is_agent } = *self;
        events::publish(server, events::Event::Check { report, health: &health, is_agent });
        if let Some(announcer) = server.pool.announcer() {
            announcer.log_check(server, is_agent, report, &health);
        }
    }
}

impl Server {
    /// Records a check result, updates the server's state and logs both.
    pub fn checked(self: &Arc<Self>, probe: &Probe, report: &Report) {
        let log = self.record_check(probe, report);
        if let Some(state) = self.conclusion(probe, report) {
            self.set_state_after_check(state, self.cause(report), log);
        }
    }

    /// Records and logs a check result without changing the server's state.
    pub fn note(&self, probe: &Probe, report: &Report) {
        let log = self.record_check(probe, report);
        // Dropping the value writes the log line.
        drop(log);
    }

    /// Like [`Self::note`], but returns the log line instead of writing it.
    pub fn record_check<'a>(&'a self, probe: &Probe, report: &'a Report) -> Option<CheckLog<'a>> {
        if report.status.outcome() == Outcome::Neutral {
            probe.lock().report = report.clone();
            return None;
        }

        let (health, should_log) = probe.record(report);
        if report.status.outcome() >= Outcome::Passed {
            self.observed.errors.store(0, Relaxed);
        }
        if !should_log {
            return None;
        }
        Some(CheckLog { server: self, report, health, is_agent: probe.agent })
    }

    /// Returns the server state that the check result `report` implies, or `None` for no change. The result
    /// must already have been recorded with [`Self::note`].
    fn conclusion(&self, probe: &Probe, report: &Report) -> Option<Operational> {
        let allows_up = |probe: Option<&Probe>| probe.is_none_or(Probe::allows_up);
        let both_probes_allow_up = || allows_up(self.check.as_deref()) && allows_up(self.agent.as_deref());
        match report.status.outcome() {
            // Only an explicit reply from the agent can mark the server down; an unreachable agent cannot.
            Outcome::Failed if probe.agent && report.status != Status::L7Status => None,
            Outcome::Failed if probe.lock().health.value() == 0 => Some(Operational::Stopped),
            // An agent cannot override a stopping state set by the health check.
            Outcome::Passed if probe.agent && self.state() == Operational::Stopping => None,
            Outcome::Passed if both_probes_allow_up() => Some(Operational::Running),
            // A conditional pass is a 404 response under `http-check disable-on-404`.
            Outcome::Conditional if !probe.agent && both_probes_allow_up() => Some(Operational::Stopping),
            _ => None,
        }
    }

    /// Sets the server to `to`, the state that the cluster agreed on. `report` is the check result that one
    /// of the nodes obtained. Returns whether the state changed.
    pub fn adopt(self: &Arc<Self>, probe: &Probe, to: Operational, report: &Report) -> bool {
        self.adopt_after_check(probe, to, report, None)
    }

    /// Like [`Self::adopt`]. `check` is the pending log line of this node's own result, which is written after the
    /// state has changed.
    pub fn adopt_after_check(
        self: &Arc<Self>,
        probe: &Probe,
        to: Operational,
        report: &Report,
        check: Option<CheckLog<'_>>,
    ) -> bool {
        let up = to != Operational::Stopped;
        if probe.lock().health.is_up() != up {
            probe.adopt_result(up, report);
        }
        let agent_allows = self.agent.as_ref().is_none_or(|agent| agent.allows_up());
        if up && !agent_allows {
            return false;
        }
        self.set_state_after_check(to, self.cause(report), check)
    }

    /// Returns the cause to log with a state change.
    fn cause<'a>(&self, report: &'a Report) -> Cause<'a> {
        // Do not repeat the reason if the check result has already been logged.
        let already_logged = self.pool.announcer().is_some_and(|announcer| announcer.logs_checks());
        if already_logged { Cause::Unsaid } else { Cause::Check(report) }
    }

    /// Records a success or error from live traffic, for passive health checking (`observe`). It is cheap
    /// when unused: without `observe` or a cluster, it only reads two fields.
    #[inline]
    pub(crate) fn observe(self: &Arc<Self>, event: Event) {
        if let Some(probe) = &self.check
            && probe.is_shared.load(Relaxed)
        {
            self.record_traffic_event(probe, event);
        }
        if let Some(layer) = self.config.check.observe {
            match event.is_error(layer) {
                Some(true) => self.observe_error(event),
                Some(false) if self.observed.errors.load(Relaxed) != 0 => {
                    self.observed.errors.store(0, Relaxed)
                }
                _ => {}
            }
        }
    }

    /// Records that the client disconnected while lb was still connecting to the server. `started` is when the
    /// attempt started.
    ///
    /// In a cluster, a slow attempt counts as a failed connection, which makes this node check the server
    /// itself. Clients may all give up before `timeout connect` expires, and this node would otherwise never
    /// notice that it cannot reach the server.
    #[cold]
    pub(crate) fn observe_abandoned_connect(&self, started: std::time::Instant) {
        const SLOW_CONNECT: Duration = Duration::from_millis(100);
        if let Some(probe) = &self.check
            && probe.is_shared.load(Relaxed)
            && started.elapsed() >= SLOW_CONNECT
        {
            self.record_traffic_event(probe, Event::NotConnected);
        }
    }

    /// Records the time of a good response or failed connection in this node's live traffic, as evidence
    /// for the cluster's decision on the server's health.
    fn record_traffic_event(&self, probe: &Probe, event: Event) {
        let timestamp = match event {
            Event::GoodResponse => &self.observed.last_response,
            Event::NotConnected | Event::BrokenPipe => &self.observed.last_failure,
            _ => return,
        };

        let now = clock::millis();
        // All threads share this cache line, so write it at most once per millisecond.
        if timestamp.load(Relaxed) == now {
            return;
        }
        let previous = timestamp.swap(now, Relaxed);
        if previous != now && event != Event::GoodResponse {
            probe.signal(Wake::Look);
        }
    }

    /// Returns the time since the server's last good response, unless a connection has failed since.
    /// Maintained only when cluster nodes share their health check results.
    pub fn since_last_response(&self) -> Option<Duration> {
        let last_response = self.observed.last_response.load(Relaxed);
        let last_failure = self.observed.last_failure.load(Relaxed);
        let age = clock::millis().saturating_sub(last_response);
        (last_response > last_failure).then(|| Duration::from_millis(age))
    }

    /// Returns the time since the last failed connection to the server, unless a good response followed.
    /// Like [`Self::since_last_response`], maintained only when cluster nodes share their health check results.
    pub fn since_last_failure(&self) -> Option<Duration> {
        let last_response = self.observed.last_response.load(Relaxed);
        let last_failure = self.observed.last_failure.load(Relaxed);
        let age = clock::millis().saturating_sub(last_failure);
        (last_failure != 0 && last_failure >= last_response).then(|| Duration::from_millis(age))
    }

    /// Counts an error in live traffic, and applies `on-error` once `error-limit` is reached.
    #[cold]
    fn observe_error(self: &Arc<Self>, event: Event) {
        let Some(probe) = &self.check else { return };
        let errors = self.observed.errors.fetch_add(1, Relaxed) + 1;
        if errors < self.config.check.error_limit.unwrap_or(DEFAULT_ERROR_LIMIT) {
            return;
        }

        let reaction = Reaction::from(self.config.check.on_error.unwrap_or_default());
        // `prepare` adjusts the rise/fall counter as `on-error` requires, and returns whether to record a failed check.
        let counts_as_failed_check = reaction.prepare(&mut probe.lock().health);
        if counts_as_failed_check {
            let text = format!("Detected {errors} consecutive errors, last one was: {}", event.text());
            let report = Report::new(Status::Observed, text);
            if probe.is_shared.load(Relaxed) {
                // The cluster decides on the server's state, so pass the failure to the check task.
                *probe.pending_failure.lock() = Some(report);
                probe.wakeup.notify_one();
            } else {
                self.checked(probe, &report);
            }
        }

        self.observed.errors.store(0, Relaxed);
        self.observed.reactions.fetch_add(1, Relaxed);
        if self.config.check.fastinter.is_some() {
            probe.signal(Wake::Soon);
        }
    }
}
