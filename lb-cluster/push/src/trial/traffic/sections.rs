//! Monitors all frontends and backends (*sections*) that a pushed configuration can have affected, during its trial.
//!
//! [`History`] has their traffic before the push. [`Sections`] passes each section's new request counts (*tallies*) to
//! its [`SectionMonitor`], which reports whether clients are served worse. A changed section with too few requests to
//! show that is reported as *unverified*. A changed backend also fails if the status, whose history is longer, begins to
//! report its errors.

use super::reach::ChangeScope;
use super::section::{AttributableFailures, Backlog, SectionBaseline, SectionMonitor};
use haproxy_cfg_parser::model::Mode;
use lb_engine::status::load::FailingBackends;
use lb_proxy::compile::Plan;
use lb_proxy::model::proxy::ProxyStats;
use lb_proxy::serve::outcomes::{Experience, Tallies, Tally};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// Number of requests from which a section counts as verified.
const MIN_VERIFIED: u32 = 3;
/// Maximum number of sections that each kind of note names.
const MAX_NAMES: usize = 5;

/// The sections that had traffic before a change, by a description such as `backend web`. A new worker inherits it as
/// JSON.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct History(BTreeMap<String, SectionBaseline>);

struct Section<'a> {
    name: &'a str,
    description: String,
    stats: &'a ProxyStats,
    backlog: Backlog,
    tally: Tally,
    /// The share of a backend's requests that fail, if the status reports that as a problem.
    failing_share: Option<f64>,
}

/// Calls `visit` for each frontend and backend whose name `is_selected`.
fn each_section(
    plan: &Plan,
    failing: &FailingBackends,
    mut tallies: Tallies,
    is_selected: impl Fn(&str) -> bool,
    mut visit: impl FnMut(Section<'_>),
) {
    let is_full = |limit: &lb_wire::thread::Limit| limit.max() > 0 && limit.current() >= limit.max();
    for frontend in plan.frontends.iter().filter(|frontend| is_selected(&frontend.name)) {
        let is_full = is_full(&frontend.connections) || is_full(&plan.connections);
        visit(Section {
            name: &frontend.name,
            description: format!("frontend {}", frontend.name),
            stats: &frontend.stats,
            backlog: Backlog { waiting: is_full.into(), is_full },
            tally: tallies.frontends.remove(&frontend.name).unwrap_or_default(),
            failing_share: None,
        });
    }
    for backend in plan.backends.load().iter().filter(|backend| is_selected(&backend.name)) {
        let waiting = if backend.mode == Mode::Http { &backend.stats.current } else { &backend.stats.queued };
        visit(Section {
            name: &backend.name,
            description: format!("backend {}", backend.name),
            stats: &backend.stats,
            backlog: Backlog {
                waiting: waiting.load(Relaxed),
                is_full: backend.stats.queued.load(Relaxed) > 0,
            },
            tally: tallies.backends.remove(&backend.name).unwrap_or_default(),
            failing_share: failing.get(&backend.name).copied(),
        });
    }
}

impl History {
    /// Records the traffic before a change. `tallies` cover only the last `time`, so the cumulative counters of `plan`
    /// determine whether a section has worked.
    pub(super) fn new(plan: &Plan, failing: &FailingBackends, tallies: Tallies, time: Duration) -> Self {
        let mut sections = BTreeMap::new();
        let record = |Section { description, stats, backlog, mut tally, failing_share, .. }: Section<'_>| {
            let mut sessions = 0;
            let mut failed = 0;
            let mut has_answered = false;
            for counters in stats.counters.iter() {
                // HAProxy's statistics: `hrsp` counts responses by class, `econ` connection errors, and `bout` response
                // bytes.
                let [.., server_errors, _other] = &counters.hrsp;
                sessions += counters.sess_tot.get();
                failed += counters.econ.get() + server_errors.get();
                has_answered |= counters.bout.get() > 0;
            }
            if sessions == 0 && tally.counts.is_empty() {
                return;
            }

            tally.routes.retain(|_, route| route.count(Experience::Served) >= MIN_VERIFIED);
            let has_worked = has_answered && failed * 10 <= sessions;
            let was_healthy = has_worked && failing_share.is_none() && tally.count(Experience::Failed) == 0;
            sections.insert(
                description,
                SectionBaseline {
                    tally,
                    time,
                    has_worked,
                    has_answered,
                    was_healthy,
                    waiting: backlog.waiting,
                },
            );
        };
        each_section(plan, failing, tallies, |_| true, record);
        Self(sections)
    }
}

/// The monitors of all affected sections during one trial.
pub(super) struct Sections {
    history: History,
    pub(super) reach: ChangeScope,
    /// The monitors by section description. The flag is true if the section's own lines have changed.
    monitors: BTreeMap<String, (SectionMonitor, bool)>,
    last_added: Instant,
    requests: usize,
}

impl Sections {
    pub(super) fn new(history: History, reach: ChangeScope, now: Instant) -> Self {
        Self { history, reach, monitors: BTreeMap::new(), last_added: now, requests: 0 }
    }

    /// Adds the latest traffic. Returns the reason if a section has lost its service.
    pub(super) fn add(
        &mut self,
        plan: &Plan,
        failing: &FailingBackends,
        tallies: Tallies,
        now: Instant,
    ) -> Option<String> {
        let counts = tallies.frontends.values().flat_map(|tally| tally.counts.values());
        self.requests = counts.fold(self.requests, |total, count| total.saturating_add(*count as usize));
        let seconds = now.saturating_duration_since(self.last_added).as_secs_f64();
        self.last_added = now;

        let reach = &self.reach;
        let unknown = SectionBaseline::default();
        let mut loss = None;
        let add = |section: Section<'_>| {
            let Section { name, description, backlog, tally, failing_share, .. } = section;
            let before = self.history.0.get(&description).unwrap_or(&unknown);
            let (monitor, _) = self.monitors.entry(description.clone()).or_insert_with(|| {
                let errors = reach.changes_forwarding_of(name);
                let attributable = AttributableFailures {
                    errors,
                    timeouts: reach.changes_timeouts_of(name),
                    unanswered: errors && before.has_answered,
                };
                (SectionMonitor::new(before, attributable), reach.changed.contains(name))
            });
            if let Some(symptom) = monitor.add(&tally, backlog, seconds) {
                loss = Some(format!("in {description}, {symptom}"));
            } else if let Some(share) = failing_share
                && before.was_healthy
                && reach.directly_affects(name)
            {
                let percent = share * 100.0;
                loss = Some(format!(
                    "in {description}, {percent:.0} % of the requests fail; before, it was healthy."
                ));
            }
        };
        each_section(plan, failing, tallies, |name| reach.touches(name), add);
        loss
    }

    pub(super) fn are_undecided(&self) -> bool {
        self.monitors.values().any(|(monitor, _)| monitor.is_undecided())
    }

    /// Returns the warnings for the operator if the version is accepted: new redirects and timeouts, and unverified
    /// sections.
    pub(super) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for (description, (monitor, _)) in &self.monitors {
            let Some(before) = self.history.0.get(description) else { continue };
            for symptom in [monitor.new_redirects(before), monitor.new_timeouts(before)].into_iter().flatten()
            {
                notes.push(format!("in {description}, {symptom}"));
            }
        }
        notes.truncate(MAX_NAMES);
        notes.extend(self.unverified());
        notes
    }

    /// Names the changed sections that have had too little traffic, on a node that has had some.
    fn unverified(&self) -> Option<String> {
        let idle = self
            .monitors
            .iter()
            .filter(|(_, (monitor, is_changed))| *is_changed && monitor.total() < MIN_VERIFIED);
        let mut names = Vec::from_iter(idle.map(|(description, _)| description.clone()));
        if self.requests < MIN_VERIFIED as usize || names.is_empty() {
            return None;
        }

        if names.len() > MAX_NAMES {
            let omitted = names.len() - MAX_NAMES;
            names.truncate(MAX_NAMES);
            names.push(format!("{omitted} more"));
        }
        Some(format!("the version is unverified for {}, for lack of traffic.", names.join(", ")))
    }

    /// Returns the number of requests since the change. Returns `usize::MAX` if the change affects no section, so that
    /// it counts as verified without any traffic.
    pub(super) fn request_count(&self) -> usize {
        if self.reach.is_empty() { usize::MAX } else { self.requests }
    }
}

/// Returns whether every node's [`Sections::request_count`] is too low to verify the version.
pub(super) fn is_unverified(mut request_counts: impl Iterator<Item = usize>) -> bool {
    request_counts.all(|requests| requests < MIN_VERIFIED as usize)
}
