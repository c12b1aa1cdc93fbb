//! Schedules checks: one task per server and check kind, all on the control thread.

use super::agent::{self, Administrative};
use super::script::run::{self, Subject};
use super::{Asked, Method, Probe, ProbePolicy, Report, Status, Wake, Watch, pace};
use crate::plan::Plan;
use crate::proxy::Backend;
use crate::server::{Operational, Server, ServerState};
use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::task::{AbortHandle, JoinSet};

/// All check tasks, spawned on the calling thread's `LocalSet`. Dropping this aborts them.
pub(crate) struct Drivers {
    policy: Arc<dyn ProbePolicy>,
    /// Reference time for aligning check schedules.
    started: Instant,
    tasks: JoinSet<()>,
    /// Tasks keyed by server uid and by whether they run an agent check.
    running: HashMap<(usize, bool), Running>,
}

struct Running {
    server: Arc<Server>,
    task: AbortHandle,
    orders: Rc<RefCell<Orders>>,
}

/// Configuration of a check task. A reload may replace it between two checks.
#[derive(Clone)]
struct Orders {
    plan: Arc<Plan>,
    backend: Arc<Backend>,
    watch: Arc<Watch>,
}

impl Drivers {
    pub(crate) fn new(policy: Arc<dyn ProbePolicy>) -> Self {
        Self { policy, started: Instant::now(), tasks: JoinSet::new(), running: HashMap::new() }
    }

    /// Switches to `plan`: keeps the tasks of retained servers, aborts those of removed servers and
    /// starts new ones.
    pub(crate) fn serve(&mut self, plan: &Arc<Plan>) {
        let mut before = std::mem::take(&mut self.running);
        let mut new = Vec::new();
        for backend in plan.backends.load().iter() {
            for watch in backend.watches.load().iter() {
                let key = (watch.server.uid, watch.agent);
                let (plan, backend, watch) = (Arc::clone(plan), Arc::clone(backend), Arc::clone(watch));
                let orders = Orders { plan, backend, watch };
                match before.remove(&key) {
                    Some(running) => {
                        running.orders.replace(orders);
                        self.running.insert(key, running);
                    }
                    None => new.push(orders),
                }
            }
        }
        for ((_, agent), gone) in before {
            gone.task.abort();
            self.policy.rests(&gone.server, agent);
        }
        while self.tasks.try_join_next().is_some() {}
        let interval =
            |orders: &Orders| orders.watch.probe().map_or(Duration::ZERO, |probe| probe.interval(false));
        let intervals: Vec<Duration> = new.iter().map(interval).collect();
        let delays = pace::first(&intervals, plan.checks.max_spread);
        for (orders, delay) in new.into_iter().zip(delays) {
            self.begin(orders, delay);
        }
    }

    fn begin(&mut self, orders: Orders, delay: Duration) {
        let (server, agent) = (Arc::clone(&orders.watch.server), orders.watch.agent);
        let key = (server.uid, agent);
        if let Some(probe) = orders.watch.probe().filter(|_| !agent) {
            probe.share(self.policy.is_shared());
        }
        let orders = Rc::new(RefCell::new(orders));
        let (own, policy, started) = (Rc::clone(&orders), Arc::clone(&self.policy), self.started);
        let held = Arc::clone(&server);
        let task = self.tasks.spawn_local(async move {
            if let Some(probe) = if agent { &server.agent } else { &server.check } {
                Driver { server: &server, probe, orders: own, started }.run(delay, &*policy).await;
            }
        });
        self.running.insert(key, Running { server: held, task, orders });
    }
}

impl Drop for Drivers {
    fn drop(&mut self) {
        for ((_, agent), running) in self.running.drain() {
            self.policy.rests(&running.server, agent);
        }
    }
}

struct Driver<'a> {
    server: &'a Arc<Server>,
    probe: &'a Probe,
    orders: Rc<RefCell<Orders>>,
    started: Instant,
}

/// Guard that marks a check as in progress until it is dropped.
struct Busy<'a>(&'a Probe);

impl<'a> Busy<'a> {
    fn new(probe: &'a Probe) -> Self {
        probe.running.store(true, Relaxed);
        Self(probe)
    }
}

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        self.0.running.store(false, Relaxed);
    }
}

impl Driver<'_> {
    /// Runs checks until the task is aborted.
    async fn run(&self, delay: Duration, policy: &dyn ProbePolicy) {
        let (server, probe) = (self.server, self.probe);
        let mut due = probe.due().unwrap_or_else(|| Instant::now() + delay);
        // Until this time, a check that repeats the previous outcome does not move the health
        // counter.
        let mut counts = due;
        loop {
            probe.set_due(due);
            due = self.wait(due, policy).await;
            counts = counts.min(due);
            let orders = self.orders.borrow().clone();
            let watch = &orders.watch;
            let asked = Asked { server, probe, watch };
            if !probe.is_active() {
                policy.rests(server, probe.agent);
            }
            if !probe.is_active() || !policy.wants(asked) {
                due = later(due, probe.pace.inter);
                continue;
            }
            let busy = Busy::new(probe);
            // Boxed so that idle tasks stay small and successive checks reuse the same memory.
            let mut early = false;
            let report = Box::pin(self.check(&orders, watch, |mut report| {
                // An unscheduled check that finishes after the next one is due replaces that check.
                early = Instant::now() < counts && probe.last().outcome == report.status.outcome();
                report.early = early;
                // Apply the reply before closing: an agent may take the close as confirmation.
                if watch.agent && probe.is_active() { self.heed(&orders.backend, report) } else { report }
            }))
            .await;
            drop(busy);
            // Discard the result if the server entered maintenance during the check.
            if probe.is_active() {
                policy.found(asked, &report);
            }
            if server.state() == Operational::Starting {
                // Slow start raises the connection limit even if no request finishes, so serve the
                // queue.
                server.farm.dispatch(server);
            }
            if early {
                continue;
            }
            let interval = probe.interval(server.state() == Operational::Stopped);
            let next = pace::spread(interval, orders.plan.checks.spread, fastrand::f64());
            due = self.started + pace::together(self.started.elapsed() + next, interval);
            counts = due;
        }
    }

    /// Waits until `due`, or until traffic or the policy requests an earlier check. Returns the due
    /// time, which traffic errors may have advanced.
    async fn wait(&self, mut due: Instant, policy: &dyn ProbePolicy) -> Instant {
        let probe = self.probe;
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(due.into()) => return due,
                () = probe.hurry.notified() => {}
            }
            if let Some(report) = probe.take_observed().filter(|_| probe.is_active()) {
                let watch = Arc::clone(&self.orders.borrow().watch);
                policy.found(Asked { server: self.server, probe, watch: &watch }, &report);
            }
            if probe.is_asked(Wake::Look) && probe.is_active() {
                let watch = Arc::clone(&self.orders.borrow().watch);
                policy.look(Asked { server: self.server, probe, watch: &watch });
            }
            if probe.is_asked(Wake::Soon) {
                let soon = self.server.config.check.fastinter.unwrap_or(probe.pace.inter);
                due = due.min(Instant::now() + soon);
            }
            if probe.is_asked(Wake::Now) {
                return due;
            }
        }
    }

    async fn check(&self, orders: &Orders, watch: &Watch, heed: impl FnOnce(Report) -> Report) -> Report {
        let Orders { plan, backend, .. } = orders;
        let script = match &watch.method {
            Method::Script(script) => script,
            Method::External(program) => {
                return heed(program.run(self.server, backend, self.probe.pace.inter).await);
            }
        };
        let exchange = script.evaluates().then(|| {
            let mut exchange = plan.checks.exchange();
            exchange.backend = Some(Arc::clone(backend));
            exchange.server = Some(Arc::clone(self.server));
            exchange
        });
        let subject = Subject {
            server: self.server,
            address: watch.address.as_ref(),
            port: watch.port,
            introduces: watch.introduces,
            health: !watch.agent,
            timeouts: &backend.timeouts,
            inter: self.probe.pace.inter,
            bufsize: plan.bufsize,
            max_headers: plan.max_headers,
            exchange,
        };
        run::run(script, subject, heed).await
    }

    /// Applies an agent's reply to the server and returns the report to log.
    fn heed(&self, backend: &Backend, report: Report) -> Report {
        let (server, probe) = (self.server, self.probe);
        let line = match report.status {
            Status::Checked => String::from_utf8_lossy(&report.info).into_owned(),
            // An incomplete line updates only the description.
            Status::Unknown => return Report { status: probe.last().report.status, ..report },
            _ => return report,
        };
        let words = agent::read(&line);
        if let Some((_, up)) = words.health {
            probe.set_health(|health| health.set(if up { health.top() } else { 0 }));
        }
        administer(server, words.admin);
        let mut warning = None;
        if let Some(word) = words.weight {
            match agent::weight(word, server.config.weight, backend.balance.is_dynamic()) {
                Ok(weight) => server.set_weight(weight),
                Err(text) => warning = Some(text),
            }
        }
        if let Some(word) = words.maxconn {
            match word.parse() {
                Ok(maxconn) => server.set_maxconn(maxconn),
                Err(_) => {
                    warning.get_or_insert("maxconn string empty or preceded by garbage");
                }
            }
        }
        let duration = report.duration;
        let new = |status, info: String| Report { duration, ..Report::new(status, info) };
        match (words.health, words.unknown, warning) {
            (Some((word, up)), unknown, warning) => {
                // A down reply keeps its comment as the reason; an up reply shows any error
                // instead.
                let odd = unknown.or(warning).filter(|_| up || words.comment.is_empty());
                let text = odd.unwrap_or(words.comment);
                let text = if text.is_empty() { String::new() } else { format!(" ({text})") };
                new(if up { Status::L7Ok } else { Status::L7Status }, format!("via agent : {word}{text}"))
            }
            (None, Some(word), _) => new(Status::Checked, format!("agent reports an error : {word}")),
            (None, None, Some(text)) => new(Status::Checked, format!("agent warns : {text}")),
            (None, None, None) => new(Status::Checked, String::new()),
        }
    }
}

/// Returns the next due time of a skipped check, preserving its offset from other checks.
fn later(due: Instant, inter: Duration) -> Instant {
    let now = Instant::now();
    if due > now { due } else { (due + inter).max(now) }
}

fn administer(server: &Arc<Server>, word: Option<Administrative>) {
    let state = match word {
        Some(Administrative::Ready) => ServerState::Ready,
        Some(Administrative::Drain) => ServerState::Drain,
        Some(Administrative::Maint) => ServerState::Maint,
        None => return,
    };
    server.administer(state);
}
