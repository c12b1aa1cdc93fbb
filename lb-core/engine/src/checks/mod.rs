//! Schedules checks: one task per server and check kind, all on the control thread.
//!
//! A task runs its check and passes the report to the [`ProbePolicy`], which decides the server's state. In a cluster,
//! the policy can also skip a check or request an extra one. A [`CheckSpec`], called a *watch* in field names,
//! describes what to check. A [`Probe`] holds the check's runtime state.

mod agent;
mod h2;
mod lookup;
mod script;
#[cfg(test)]
mod tests;
mod udp;

use agent::Administrative;
use haproxy_cfg_parser::model::Mode;
use lb_proxy::base::check::{Report, Status, pace};
use lb_proxy::model::check::{CheckContext, CheckSpec, Method, Probe, ProbePolicy, Wake};
use lb_proxy::model::plan::Plan;
use lb_proxy::model::proxy::Backend;
use lb_proxy::model::server::numbers::parse_maxconn;
use lb_proxy::model::server::{Operational, Server};
use lb_wire::change::ServerState;
use script::CheckTarget;
use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::task::{AbortHandle, JoinSet};

/// All check tasks, spawned on the calling thread's `LocalSet`. Dropping this aborts them.
pub(crate) struct CheckTasks {
    policy: Arc<dyn ProbePolicy>,
    /// Reference time for aligning check schedules.
    started: Instant,
    /// The generation of the most recently applied plan.
    generation: u64,
    tasks: JoinSet<()>,
    /// The task that looks up the names of servers that are down.
    lookups: Option<AbortHandle>,
    /// The running tasks. The key is the server's unique ID and a flag that is true for an agent check.
    running: HashMap<(usize, bool), CheckTask>,
}

struct CheckTask {
    server: Arc<Server>,
    task: AbortHandle,
    config: Rc<RefCell<TaskConfig>>,
}

/// Configuration of a check task. A reload may replace it between two checks.
#[derive(Clone)]
struct TaskConfig {
    plan: Arc<Plan>,
    backend: Arc<Backend>,
    watch: Arc<CheckSpec>,
}

impl CheckTasks {
    pub(crate) fn new(policy: Arc<dyn ProbePolicy>) -> Self {
        Self {
            policy,
            started: Instant::now(),
            generation: 0,
            tasks: JoinSet::new(),
            lookups: None,
            running: HashMap::new(),
        }
    }

    /// Switches to a newly loaded configuration: keeps the check tasks of servers that remain, aborts those
    /// of removed servers and starts tasks for new ones.
    pub(crate) fn serve(&mut self, plan: &Arc<Plan>) {
        if self.generation != plan.generation {
            self.generation = plan.generation;
            recheck_down_servers(plan);
        }

        if let Some(previous) = self.lookups.take() {
            previous.abort();
        }
        self.lookups = lookup::task(plan).map(|task| self.tasks.spawn_local(task));

        let previous_tasks = std::mem::take(&mut self.running);
        self.replace(plan, previous_tasks, &plan.backends.load(), |_| true);
    }

    /// Starts, updates or aborts the tasks of `servers`, which a command has added, changed or deleted.
    pub(crate) fn update_servers(&mut self, plan: &Arc<Plan>, servers: &[Arc<Server>]) {
        let uids: BTreeSet<usize> = servers.iter().map(|server| server.uid).collect();
        let keys = uids.iter().flat_map(|&uid| [(uid, false), (uid, true)]);
        let previous_tasks = keys.filter_map(|key| self.running.remove_entry(&key)).collect();

        let names: BTreeSet<&str> = servers.iter().map(|server| server.backend.as_str()).collect();
        let backends: Vec<_> = names.into_iter().filter_map(|name| plan.backends.find(name)).collect();
        self.replace(plan, previous_tasks, &backends, |server| uids.contains(&server.uid));
    }

    /// Runs the checks of the selected servers of `backends`. Continues those of `previous_tasks` that run one of these
    /// checks, and aborts the others.
    fn replace(
        &mut self,
        plan: &Arc<Plan>,
        mut previous_tasks: HashMap<(usize, bool), CheckTask>,
        backends: &[Arc<Backend>],
        is_selected: impl Fn(&Server) -> bool,
    ) {
        let mut added = Vec::new();
        for backend in backends {
            for watch in backend.watches.load().iter().filter(|watch| is_selected(&watch.server)) {
                let key = (watch.server.uid, watch.agent);
                let config = TaskConfig {
                    plan: Arc::clone(plan),
                    backend: Arc::clone(backend),
                    watch: Arc::clone(watch),
                };
                match previous_tasks.remove(&key) {
                    Some(running) => {
                        running.config.replace(config);
                        self.running.insert(key, running);
                    }
                    None => added.push(config),
                }
            }
        }

        for ((_, agent), removed) in previous_tasks {
            removed.task.abort();
            self.policy.rests(&removed.server, agent);
        }
        // Reap the tasks that have ended.
        while self.tasks.try_join_next().is_some() {}

        let interval =
            |config: &TaskConfig| config.watch.probe().map_or(Duration::ZERO, |probe| probe.interval(false));
        let intervals: Vec<Duration> = added.iter().map(interval).collect();
        let delays = pace::initial_delays(&intervals, plan.checks.max_spread);
        for (config, delay) in added.into_iter().zip(delays) {
            self.spawn(config, delay);
        }
    }

    fn spawn(&mut self, config: TaskConfig, delay: Duration) {
        let server = Arc::clone(&config.watch.server);
        let agent = config.watch.agent;
        let key = (server.uid, agent);
        if !agent && let Some(probe) = config.watch.probe() {
            probe.set_shared(self.policy.is_shared());
        }

        let config = Rc::new(RefCell::new(config));
        let task = self.tasks.spawn_local({
            let server = Arc::clone(&server);
            let config = Rc::clone(&config);
            let policy = Arc::clone(&self.policy);
            let started = self.started;
            async move {
                let probe = if agent { &server.agent } else { &server.check };
                if let Some(probe) = probe {
                    CheckLoop { server: &server, probe, config, started }.run(delay, &*policy).await;
                }
            }
        });
        self.running.insert(key, CheckTask { server, task, config });
    }
}

impl Drop for CheckTasks {
    fn drop(&mut self) {
        for ((_, agent), running) in self.running.drain() {
            self.policy.rests(&running.server, agent);
        }
    }
}

/// The state of one task, which repeats one server's health check or agent check.
struct CheckLoop<'a> {
    server: &'a Arc<Server>,
    probe: &'a Probe,
    config: Rc<RefCell<TaskConfig>>,
    started: Instant,
}

/// Guard that marks a check as in progress until it is dropped.
struct InProgressGuard<'a>(&'a Probe);

impl<'a> InProgressGuard<'a> {
    fn new(probe: &'a Probe) -> Self {
        probe.running.store(true, Relaxed);
        Self(probe)
    }
}

impl Drop for InProgressGuard<'_> {
    fn drop(&mut self) {
        self.0.running.store(false, Relaxed);
    }
}

impl CheckLoop<'_> {
    /// Runs checks until the task is aborted. `delay` is the task's offset in the schedule.
    ///
    /// `policy` decides whether this node runs a check (`wants`), and receives its result (`found`). It is also notified
    /// when the checks stop (`rests`), and when the server's state must be derived again from earlier results (`look`).
    async fn run(&self, delay: Duration, policy: &dyn ProbePolicy) {
        let Self { server, probe, .. } = *self;
        // An inherited time may follow from a longer interval than the present one.
        let latest = Instant::now() + 2 * probe.interval(server.state() == Operational::Stopped);
        let mut due = probe.due().filter(|due| *due <= latest).unwrap_or_else(|| Instant::now() + delay);
        // Time of the next scheduled check. An on-demand check that finishes earlier counts towards `rise` or
        // `fall` only if its outcome differs from the previous one.
        let mut scheduled_at = due;
        loop {
            probe.set_due(due);
            due = self.wait(due, policy).await;
            scheduled_at = scheduled_at.min(due);

            let outdated = probe.outdated();
            let is_first = server.begin_check(probe);

            let config = self.config.borrow().clone();
            let watch = &config.watch;
            let context = CheckContext { server, probe, watch };
            // An inactive probe is disabled, or its server is in maintenance. Notify the policy that its checks
            // have stopped.
            if !probe.is_active() {
                policy.rests(server, probe.agent);
            }
            if !probe.is_active() || !policy.wants(context) {
                if is_first {
                    server.finish_first_check(probe);
                }
                due = next_due_after_skip(due, probe.pace.inter);
                continue;
            }

            let in_progress = InProgressGuard::new(probe);
            // `early` becomes true if this is an extra, on-demand check that leaves the schedule unchanged.
            //
            // Boxing the check's future keeps idle tasks small and lets successive checks reuse the memory.
            let mut early = false;
            let check = Box::pin(self.check(&config, watch, |mut report| {
                // An on-demand check normally replaces the next scheduled check. The schedule stays unchanged
                // only if the check finishes before that one is due and repeats the previous outcome.
                early = !is_first
                    && Instant::now() < scheduled_at
                    && probe.last().outcome == report.status.outcome();
                report.early = early;
                // Apply an agent's reply before closing the connection, because the agent may treat the
                // close as confirmation that the reply took effect.
                if watch.agent && probe.is_active() {
                    self.apply_agent_reply(&config.backend, report)
                } else {
                    report
                }
            }));
            let report = tokio::select! {
                biased;
                () = outdated => continue,
                report = check => report,
            };
            drop(in_progress);

            // Discard the result if the server entered maintenance during the check.
            if probe.is_active() {
                policy.found(context, &report);
            }
            if is_first {
                server.finish_first_check(probe);
                // A backend without a working server must not count as up for `nbsrv` or for a push's trial.
                if !probe.agent && server.state() == Operational::Stopped {
                    config.backend.servers.hasten_next_first_check();
                }
            }

            if early {
                continue;
            }
            let interval = probe.interval(server.state() == Operational::Stopped);
            let mut next = pace::spread(interval, config.plan.checks.spread, fastrand::f64());
            if is_first {
                // The check may have run ahead of the schedule. Return to that, so that the later checks are spread.
                next += due.saturating_duration_since(Instant::now()).min(interval);
            }
            due = self.started + pace::align_to_slot(self.started.elapsed() + next, interval);
            scheduled_at = due;
        }
    }

    /// Waits until the check is `due`, or until a request or the cluster needs one at once. Errors in live
    /// traffic can move `due` earlier. Returns the final value of `due`.
    async fn wait(&self, mut due: Instant, policy: &dyn ProbePolicy) -> Instant {
        let probe = self.probe;
        loop {
            if probe.is_first_check_urgent() {
                return due;
            }
            tokio::select! {
                () = tokio::time::sleep_until(due.into()) => return due,
                () = probe.wakeup.notified() => {}
            }

            // Pass on a failure that `observe` has detected in live traffic.
            if let Some(report) = probe.take_observed()
                && probe.is_active()
            {
                let watch = Arc::clone(&self.config.borrow().watch);
                policy.found(CheckContext { server: self.server, probe, watch: &watch }, &report);
            }
            // Re-evaluate the server's state from the existing results, without a new check.
            if probe.take_wake_request(Wake::Look) && probe.is_active() {
                let watch = Arc::clone(&self.config.borrow().watch);
                policy.look(CheckContext { server: self.server, probe, watch: &watch });
            }
            if probe.take_wake_request(Wake::Soon) {
                let soon = self.server.config.check.fastinter.unwrap_or(probe.pace.inter);
                due = due.min(Instant::now() + soon);
            }
            if probe.take_wake_request(Wake::Now) {
                return due;
            }
        }
    }

    async fn check(
        &self,
        config: &TaskConfig,
        watch: &CheckSpec,
        on_report: impl FnOnce(Report) -> Report,
    ) -> Report {
        let TaskConfig { plan, backend, .. } = config;
        let script = match &watch.method {
            Method::Script(script) => script,
            Method::External(program) => {
                return on_report(program.run(self.server, backend, self.probe.pace.inter).await);
            }
        };

        let exchange = script.is_dynamic().then(|| {
            let mut exchange = plan.checks.exchange();
            exchange.backend = Some(Arc::clone(backend));
            exchange.server = Some(Arc::clone(self.server));
            if let Some(format) = &script.unique_id {
                exchange.unique_id = format.text(&exchange).into();
            }
            exchange
        });

        let target = CheckTarget {
            server: self.server,
            address: watch.address.as_ref(),
            port: watch.port,
            proxy_header: watch.proxy_header,
            is_health_check: !watch.agent,
            timeouts: &backend.timeouts,
            reuse: backend.http_reuse,
            inter: self.probe.pace.inter,
            bufsize: plan.bufsize,
            max_headers: plan.max_headers,
            accepts_violations: backend.mode == Mode::Http && backend.options.accept_invalid_response,
            hardening: plan.hardening.checks(self.server.transport.hardening),
            exchange,
        };
        script::run(script, target, on_report).await
    }

    /// Applies an agent's reply to the server and returns the report to log.
    fn apply_agent_reply(&self, backend: &Backend, report: Report) -> Report {
        let Self { server, probe, .. } = *self;
        let line = match report.status {
            Status::Checked => String::from_utf8_lossy(&report.info).into_owned(),
            // If the agent's reply line is incomplete, keep the previous status and update only the
            // description.
            Status::Unknown => return Report { status: probe.last().report.status, ..report },
            _ => return report,
        };

        let reply = agent::parse(&line);
        let before = server.agent_settings();
        if let Some((_, up)) = reply.health {
            probe.set_health(|health| health.set(if up { health.top() } else { 0 }));
        }
        server.track_agent_changes(|| apply_admin_state(server, reply.admin));

        let mut warning = None;
        if let Some(word) = reply.weight {
            match agent::weight(word, server.config.weight, backend.balance.is_dynamic()) {
                Ok(weight) => server.track_agent_changes(|| server.set_weight(weight)),
                Err(text) => warning = Some(text),
            }
        }
        if let Some(word) = reply.maxconn {
            match parse_maxconn(word) {
                Ok(maxconn) => server.track_agent_changes(|| server.set_maxconn(maxconn)),
                Err(text) => warning = warning.or(Some(text)),
            }
        }
        server.share_agent_changes(before);

        let duration = report.duration;
        let new_report = |status, info: String| Report { duration, ..Report::new(status, info) };
        match (reply.health, reply.unknown, warning) {
            (Some((word, up)), unknown, warning) => {
                // Choose the text for the check's description. An unknown word or a parse warning normally
                // replaces the agent's comment. If the agent reports the server down, its comment is kept.
                let text = match unknown.or(warning) {
                    Some(text) if up || reply.comment.is_empty() => text,
                    _ => reply.comment,
                };
                let text = if text.is_empty() { String::new() } else { format!(" ({text})") };
                new_report(
                    if up { Status::L7Ok } else { Status::L7Status },
                    format!("via agent : {word}{text}"),
                )
            }
            (None, Some(word), _) => new_report(Status::Checked, format!("agent reports an error : {word}")),
            (None, None, Some(text)) => new_report(Status::Checked, format!("agent warns : {text}")),
            (None, None, None) => new_report(Status::Checked, String::new()),
        }
    }
}

/// Schedules an early check of each server that is down and waiting for `downinter`. A reload can remove the cause of
/// a failure without changing the server, for example with a new CA file or a longer timeout.
fn recheck_down_servers(plan: &Plan) {
    for backend in plan.backends.load().iter() {
        for server in backend.servers.load().iter() {
            if let Some(probe) = &server.check
                && server.config.check.downinter.is_some()
                && server.state() == Operational::Stopped
            {
                probe.signal(Wake::Soon);
            }
        }
    }
}

/// Returns when a check that was skipped is next due. Advancing by a whole interval keeps the checks of
/// different servers staggered.
fn next_due_after_skip(due: Instant, inter: Duration) -> Instant {
    let now = Instant::now();
    if due > now { due } else { (due + inter).max(now) }
}

fn apply_admin_state(server: &Arc<Server>, word: Option<Administrative>) {
    let state = match word {
        Some(Administrative::Ready) => ServerState::Ready,
        Some(Administrative::Drain) => ServerState::Drain,
        Some(Administrative::Maint) => ServerState::Maint,
        None => return,
    };
    server.administer(state);
}
