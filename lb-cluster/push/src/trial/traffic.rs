//! Detects whether a pushed configuration harms this node's traffic during its trial, so that it can be rolled back.
//!
//! `reach` finds the sections (frontends and backends) that the change can have affected. Two comparisons with the
//! earlier traffic then run side by side, and both use the statistics of lb-engine's `find_rollback_reason`:
//!
//! - `sections` uses *tallies*, which count all requests of a section by their result.
//! - `watch` uses *samples* of single requests. Those identify the client, so that `clients` can discount errors that
//!   one client provokes.
//!
//! A third comparison, `lockout`, counts the clients that are served. It runs at every level of `rollback-on`. Below
//! the level `lockout`, it only causes a warning. `stickiness` notes clients that have lost their servers.
//!
//! Sampling starts when a configuration arrives for validation. What was sampled until its installation is the
//! *baseline*. The samples are processed on the management thread.
//!
//! Outlier ejection would end a server's errors before they are judged. The ejection of a server that the push has
//! introduced therefore fails the trial. That of another server is only deferred, because a client may have provoked
//! it.

mod clients;
mod listeners;
mod lockout;
mod reach;
mod section;
mod sections;
mod sharing;
mod stickiness;
mod watch;

pub(crate) use listeners::UsedListener;
pub(crate) use reach::{ChangeScope, Hashes};
pub(crate) use sections::History;
pub(crate) use sharing::Observations;
pub(crate) use watch::Baseline;

use crate::Files;
use crate::messages::config::{TrafficNote, TrafficReport};
use crate::register::{Findings, Trial};
use crate::runtime::{now, since, sleep};
use haproxy_cfg_parser::setting::RollbackLevel;
use lb_engine::admin::management;
use lb_engine::status::failing_backends;
use lb_proxy::change::deploy::{Deployment, RollbackOn};
use lb_proxy::compile::Plan;
use lb_proxy::serve::outcomes;
use lockout::LockoutWatch;
use sections::Sections;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use stickiness::StickinessWatch;
use watch::SampleWatch;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Time after which sampling stops if no trial has begun. It exceeds the timeout for validation.
const BASELINE_TIMEOUT: Duration = Duration::from_secs(150);
/// Time for a committed trial to reach this node after the end of the validation.
const COMMIT_DELAY: Duration = Duration::from_secs(5);
const MIN_BASELINE_TIME: Duration = Duration::from_secs(1);
const MAX_BASELINE_TIME: Duration = Duration::from_secs(5);
/// Number of samples for which a push waits, for at most `MAX_BASELINE_TIME`. It is large enough to include a route
/// that has 3 % of the traffic.
const TARGET_SAMPLES: usize = 150;
/// Time for which outlier ejections are deferred. It lets `watch` evaluate three batches of the maximum length.
const EJECTION_DEFERRAL: Duration = Duration::from_secs(30);

/// The clients before a change. A new worker inherits them as JSON.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientBaseline {
    visits: outcomes::Visits,
    /// The backends whose clients stayed with their servers.
    placements: BTreeMap<String, outcomes::Placements>,
    /// The time for which the clients were recorded.
    time: Duration,
}

/// The state of traffic sampling, shared by the cluster thread and the background task that processes the samples.
#[derive(Default)]
pub(crate) struct Sampler {
    phase: Phase,
    /// Whether the background task is running.
    has_task: bool,
    /// The number of the last version that was watched.
    version: u64,
    /// Messages for the operator about how the traffic has changed under that version.
    notes: Vec<TrafficNote>,
    /// The notes about the listeners that this version has removed.
    removed_listeners: Vec<TrafficNote>,
    /// The traffic since `baseline_began`.
    tallies: outcomes::Tallies,
    baseline_began: Option<Instant>,
    /// The number of requests since the version was loaded, or `usize::MAX` if its changes affect no traffic.
    request_count: usize,
    /// Whether the trial must go on, because it is not yet clear whether requests hang.
    is_undecided: bool,
}

/// The progress of sampling. A push goes through the variants in order, and then returns to `Idle`.
#[derive(Default)]
enum Phase {
    #[default]
    Idle,
    /// The baseline is being collected, at most until the deadline.
    CollectingBaseline(Baseline, Instant),
    /// The version with this number is on trial. The comparisons are `None` while the background task runs them outside
    /// the lock, and after they have failed the trial, in which case the task's next iteration stops sampling.
    OnTrial(u64, Option<Box<Comparisons>>),
}

/// The comparisons of a trial.
struct Comparisons {
    /// The level of all but `lockouts`.
    rollback_on: RollbackOn,
    rolls_back_lockout: bool,
    watch: SampleWatch,
    lockouts: LockoutWatch,
    stickiness: StickinessWatch,
    /// Absent if no node has kept the hashes of the previous version.
    reach: Option<ChangeScope>,
    /// Absent if this node has no counts from before the change.
    sections: Option<Sections>,
}

/// Returns whether a push with a trial of `trial_seconds` seconds has observed the traffic for long enough.
pub(crate) fn is_baseline_complete(samples: usize, elapsed: Duration, trial_seconds: u64) -> bool {
    let limit = MAX_BASELINE_TIME.min(Duration::from_secs(trial_seconds));
    // A node without any samples is idle, so waiting would not help it.
    let needs_more_samples = (1..TARGET_SAMPLES).contains(&samples);
    elapsed >= limit || (elapsed >= MIN_BASELINE_TIME && !needs_more_samples)
}

impl Files {
    /// Gives `change` the running version's `rollback-on` or the default, unless it has a level of its own or `min-up 0`.
    /// The pushed file's setting does not count, so that a mistake cannot disable its own rollback.
    pub(crate) fn apply_default_level(&self, change: &mut Deployment) {
        if change.rollback_on.is_some() || change.min_up == 0 {
            return;
        }
        let configured = self.running_plan().and_then(|plan| plan.config.rollback_on());
        change.rollback_on = Some(match configured.unwrap_or(RollbackLevel::Lockout) {
            RollbackLevel::None => RollbackOn::None,
            RollbackLevel::Failures => RollbackOn::Failures,
            RollbackLevel::Lockout => RollbackOn::Lockout,
            RollbackLevel::Denials => RollbackOn::Denials,
        });
    }

    pub(crate) fn start_baseline(&self) {
        let mut sampler = self.0.sampler.lock();
        sampler.tallies = outcomes::Tallies::default();
        sampler.baseline_began = Some(now());
        drop(sampler);

        self.enter_phase(Phase::CollectingBaseline(Baseline::default(), now() + BASELINE_TIMEOUT));
    }

    /// Stops collecting the baseline soon, unless a trial begins.
    pub(crate) fn expire_baseline_soon(&self) {
        if let Phase::CollectingBaseline(_, deadline) = &mut self.0.sampler.lock().phase {
            *deadline = now() + COMMIT_DELAY;
        }
    }

    /// Returns the traffic before version `number`.
    pub(crate) fn baseline(&self, number: u64) -> Baseline {
        if let Some((version, saved)) = &self.staging().results.traffic
            && *version == number
        {
            return saved.clone();
        }
        match &self.0.sampler.lock().phase {
            Phase::CollectingBaseline(baseline, _) => baseline.clone(),
            _ => Baseline::default(),
        }
    }

    /// Saves the state of the servers and the traffic, just before version `number` is installed. They are stored in
    /// `staging().results`, which a new worker inherits, so that the trial continues if the version needs a restart.
    pub(crate) fn save_baseline(&self, number: u64, mut baseline: Baseline) {
        if let Some(active_plan) = self.0.active_plan.get() {
            let plan = active_plan.plan();
            let servers = outcomes::KnownServers::of(&plan);
            self.staging().results.servers = Some(servers);

            let mut sampler = self.0.sampler.lock();
            let mut tallies = std::mem::take(&mut sampler.tallies);
            let began = sampler.baseline_began.take();
            drop(sampler);
            tallies.merge(outcomes::take_tallies());
            let time = began.map(since).unwrap_or_default();
            let mut placements = std::mem::take(&mut tallies.placements);
            stickiness::retain_sticky(&mut placements);
            let clients = ClientBaseline { visits: std::mem::take(&mut tallies.visits), placements, time };
            self.staging().results.listeners = listeners::used(&plan, &clients.visits);
            self.staging().results.clients = clients;
            let history = History::new(&plan, &failing_backends(active_plan), tallies, time);
            let sections = (Hashes::new(&plan), history);
            self.staging().results.sections = Some(sections);
            self.staging().results.reach = None;

            let backends = plan.backends.snapshot();
            let with_servers = backends.iter().filter(|backend| !backend.servers.load().is_empty());
            baseline.backends = with_servers.map(|backend| backend.name.clone()).collect();
            baseline.frontends = plan.frontends.iter().map(|frontend| frontend.name.clone()).collect();
        }

        let before = self.availability();
        let results = &mut self.staging().results;
        results.before = before;
        results.traffic = Some((number, baseline));
    }

    /// Starts to compare the traffic with the baseline, if this node runs the version of `trial`. Idempotent.
    pub(crate) fn watch_traffic(&self, trial: &Trial) {
        let number = trial.version.number;
        let Some(active_plan) = self.0.active_plan.get() else { return };
        if self.version() != number || self.0.sampler.lock().version == number {
            return;
        }

        // Set up the comparison of samples.
        let rollback_on = if trial.is_lenient { RollbackOn::None } else { trial.rollback_on() };
        let rolls_back_lockout = trial.rollback_on() >= RollbackOn::Lockout;
        let frontends = active_plan.plan().frontends.iter().map(|frontend| frontend.name.clone()).collect();
        let watch = SampleWatch::new(self.baseline(number), &frontends, rollback_on, trial.watch, now());
        let removed = self.judge_removed_listeners(trial, &active_plan.plan());

        let mut sampler = self.0.sampler.lock();
        sampler.removed_listeners = removed;
        sampler.version = number;
        sampler.notes.clear();
        sampler.is_undecided = false;
        drop(sampler);

        // Set up the comparison of tallies, if this node has saved its counts from before this version.
        let is_saved = self.staging().results.traffic.as_ref().is_some_and(|(version, _)| *version == number);
        let before = if is_saved { self.staging().results.sections.clone() } else { None };
        let sections = before.map(|(hashes, history)| {
            Sections::new(history, ChangeScope::between(&hashes, &active_plan.plan()), now())
        });
        if let Some(sections) = &sections {
            self.staging().results.reach = Some(sections.reach.clone());
        }
        self.0.sampler.lock().request_count = sections.as_ref().map_or(0, Sections::request_count);

        let clients =
            if is_saved { self.staging().results.clients.clone() } else { ClientBaseline::default() };
        let mut lockouts = LockoutWatch::new(&clients.visits, clients.time, Duration::from_secs(trial.watch));
        if trial.is_lenient {
            lockouts.tolerate_single_client();
        }
        let stickiness = StickinessWatch::new(clients.placements);
        let reach = self.staging().results.reach.clone();
        let comparisons =
            Comparisons { rollback_on, rolls_back_lockout, watch, lockouts, stickiness, reach, sections };
        self.enter_phase(Phase::OnTrial(number, Some(Box::new(comparisons))));

        let known = self.staging().results.servers.clone();
        if rollback_on != RollbackOn::None
            && let Some(known) = known
        {
            outcomes::defer_ejections(known, EJECTION_DEFERRAL);
        }
    }

    /// Returns the notes about the used listeners that `plan` lacks. Their clients are denied, and those that were served
    /// are locked out, either of which may fail the trial.
    fn judge_removed_listeners(&self, trial: &Trial, plan: &Plan) -> Vec<TrafficNote> {
        let mut used = self.staging().results.listeners.clone();
        let mut notes = listeners::removed(&used, plan);
        used.retain(|listener| listener.has_served);
        let lockout = listeners::removed(&used, plan).into_iter().next();

        let reason = match trial.rollback_on() {
            RollbackOn::None | RollbackOn::Failures => None,
            RollbackOn::Lockout => lockout.as_ref(),
            RollbackOn::Denials => notes.first(),
        };
        let mut tolerated = None;
        if let Some(reason) = reason {
            self.reject(trial.version.number, reason);
        } else if let Some(lockout) = lockout {
            notes.retain(|note| *note != lockout);
            tolerated = Some(TrafficNote::Lockout(lockout));
        }
        notes.into_iter().map(TrafficNote::Other).chain(tolerated).collect()
    }

    /// Keeps the messages about local edits from installing version `number`.
    pub(crate) fn save_install_notes(&self, number: u64, notes: Vec<String>) {
        self.staging().results.notes = (number, notes);
    }

    /// Describes an ejected server whose address the version on trial has introduced.
    fn find_new_outlier(&self) -> Option<String> {
        let plan = self.0.active_plan.get()?.plan();
        for backend in plan.backends.snapshot().iter() {
            for server in backend.servers.load().iter().filter(|server| server.is_ejected()) {
                if self.staging().results.servers.as_ref()?.is_new(server) {
                    return Some(format!(
                        "server {}/{}, whose address is new, was ejected as an outlier.",
                        backend.name, server.name
                    ));
                }
            }
        }
        None
    }

    pub(crate) fn is_trial_undecided(&self) -> bool {
        let sampler = self.0.sampler.lock();
        sampler.is_undecided && matches!(sampler.phase, Phase::OnTrial(..))
    }

    pub(crate) fn end_traffic_watch(&self) {
        let mut sampler = self.0.sampler.lock();
        if matches!(sampler.phase, Phase::OnTrial(..)) {
            sampler.phase = Phase::Idle;
        }
    }

    /// Returns the notes on version `number`, with the size of the baseline before its trial, or the number of
    /// requests once the trial has begun.
    pub(crate) fn traffic_report(&self, number: u64) -> TrafficReport {
        let (installed, file_notes) = self.staging().results.notes.clone();
        let sampler = self.0.sampler.lock();
        let samples = match &sampler.phase {
            Phase::CollectingBaseline(baseline, _) => baseline.size(),
            _ if sampler.version == number => sampler.request_count,
            _ => 0,
        };

        let mut notes = Vec::new();
        if sampler.version == number {
            if installed == number {
                notes.extend(file_notes.into_iter().map(TrafficNote::Other));
            }
            notes.extend_from_slice(&sampler.removed_listeners);
            notes.extend_from_slice(&sampler.notes);
        }
        TrafficReport { samples, notes }
    }

    /// Switches to `phase`, and starts sampling and the background task unless they are running.
    fn enter_phase(&self, phase: Phase) {
        let Ok(runtime) = management::runtime() else { return };
        let mut sampler = self.0.sampler.lock();
        sampler.phase = phase;
        outcomes::enable(true);
        if !sampler.has_task {
            sampler.has_task = true;
            let files = self.clone();
            runtime.spawn(async move {
                while files.process_samples() {
                    sleep(SAMPLE_INTERVAL).await;
                }
            });
        }
    }

    /// Adds the latest traffic to the baseline, or evaluates it during a trial. Returns `false` once sampling has
    /// stopped.
    fn process_samples(&self) -> bool {
        let mut sampler = self.0.sampler.lock();
        let (number, mut comparisons) = match &mut sampler.phase {
            Phase::CollectingBaseline(baseline, deadline) if now() < *deadline => {
                baseline.add(outcomes::take());
                sampler.tallies.merge(outcomes::take_tallies());
                return true;
            }
            Phase::OnTrial(number, comparisons) if comparisons.is_some() => (*number, comparisons.take()),
            _ => {
                sampler.phase = Phase::Idle;
                sampler.has_task = false;
                outcomes::enable(false);
                return false;
            }
        };

        // The cluster thread must not wait for the comparison.
        drop(sampler);
        if let Some(active) = &mut comparisons
            && let Some(reason) = self.find_rollback_reason(active)
        {
            self.reject(number, &reason);
            comparisons = None;
        }

        let mut notes = Vec::new();
        let mut request_count = None;
        let mut is_undecided = false;
        if let Some(active) = &comparisons {
            notes.extend(active.watch.notes().into_iter().map(TrafficNote::Other));
            notes.extend(active.stickiness.notes().into_iter().map(TrafficNote::Other));
            notes.extend(active.lockouts.lockout().map(TrafficNote::Lockout));
            if let Some(sections) = &active.sections {
                notes.extend(sections.notes().into_iter().map(TrafficNote::Other));
                request_count = Some(sections.request_count());
                is_undecided = active.rollback_on != RollbackOn::None && sections.are_undecided();
            }
        }

        // Put the comparisons back, unless the trial has ended while the lock was released.
        let mut sampler = self.0.sampler.lock();
        if matches!(sampler.phase, Phase::OnTrial(current, None) if current == number) {
            sampler.phase = Phase::OnTrial(number, comparisons);
            sampler.version = number;
            sampler.notes = notes;
            sampler.is_undecided = is_undecided;
            sampler.request_count = request_count.unwrap_or(sampler.request_count);
        }
        true
    }

    /// Processes the latest traffic of a trial. Returns the reason if the version must be rolled back.
    fn find_rollback_reason(&self, comparisons: &mut Comparisons) -> Option<String> {
        let mut samples = outcomes::take();
        let mut tallies = outcomes::take_tallies();
        if let Some(reach) = &comparisons.reach {
            let visits = std::mem::take(&mut tallies.visits);
            comparisons.lockouts.add(visits, &|backend| reach.touches(backend), now());
            for (backend, placements) in std::mem::take(&mut tallies.placements) {
                if reach.touches(&backend) {
                    comparisons.stickiness.add(backend, placements);
                }
            }
            discard_unrelated_failures(&mut samples, reach);
        }
        let mut loss = None;
        if let Some(sections) = &mut comparisons.sections
            && let Some(active_plan) = self.0.active_plan.get()
        {
            loss = sections.add(&active_plan.plan(), &failing_backends(active_plan), tallies, now());
        }

        if let Some(reason) = comparisons.watch.add(samples, now()) {
            return Some(reason);
        }
        if comparisons.rollback_on != RollbackOn::None
            && let Some(reason) = self.find_new_outlier().or(loss)
        {
            return Some(reason);
        }
        if comparisons.rolls_back_lockout { comparisons.lockouts.lockout() } else { None }
    }
}

/// Removes the failed requests that have passed through no changed section.
fn discard_unrelated_failures(samples: &mut outcomes::Samples, scope: &ChangeScope) {
    for (frontend, samples) in samples {
        if scope.directly_affects(frontend) {
            continue;
        }
        samples.retain(|(sample, backend)| {
            let is_failure =
                clients::ErrorClass::from_outcome(sample.outcome) == Some(clients::ErrorClass::Failure);
            !is_failure || backend.as_ref().is_some_and(|name| scope.directly_affects(name))
        });
    }
}

/// Returns the findings of an accepted `trial`, from each node's name and report. A single node has no name.
pub(crate) fn findings(
    trial: &Trial,
    reports: impl IntoIterator<Item = (Option<String>, TrafficReport)>,
) -> Findings {
    let reports = Vec::from_iter(reports);
    let mut notes = Vec::new();
    let mut lockout = None;
    let is_unverified = sections::is_unverified(reports.iter().map(|(_, report)| report.samples));
    for (node, report) in reports {
        let prefix = node.map(|name| format!("on {name}, ")).unwrap_or_default();
        for note in &report.notes {
            match note {
                TrafficNote::Lockout(text) if lockout.is_none() => lockout = Some(format!("{prefix}{text}")),
                TrafficNote::Lockout(text) | TrafficNote::Other(text) => {
                    notes.push(format!("{prefix}{text}"))
                }
            }
        }
    }
    if is_unverified && lockout.is_none() && trial.rollback_on() != RollbackOn::None && !trial.is_lenient {
        notes.insert(
            0,
            "the version is unverified, because too few clients got to send a request.".to_owned(),
        );
    }
    Findings { notes, lockout }
}
