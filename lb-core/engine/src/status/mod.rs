//! The list of problems, which `lb status`, `lb cluster status`, the console and the metric `lb_problem` all show.
//!
//! Each node finds its own problems. `load` samples the counters and detects lost requests with `judge`,
//! `losses` describes them, `traffic` selects those that are causes, and `certificates` audits the TLS files. Tasks and
//! modules raise further problems. A cluster merges the nodes' lists, and adds whatever would prevent a failover.
//! [`change`] shows the same losses to the trial of a push.

mod capacity;
mod certificates;
pub mod change;
mod coverage;
mod demand;
mod episodes;
mod evidence;
mod files;
mod leader_check;
pub mod load;
mod losses;
mod report;
mod roles;
mod sampler;
mod settings;
mod shared_ports;
mod shortage;
mod totals;
mod traffic;

pub(crate) use files::{Freshness, HasSuccessor};
pub use losses::{Loss, Section, Source, Symptom};
pub use report::{Report, merge};
pub(crate) use sampler::Sampler;
pub use settings::{Settings, serves_api};
pub(crate) use shortage::describe_shortage;

use crate::admin::{Context, management};
use haproxy_cfg_parser::Severity;
use lb_proxy::base::problems::{self, Problem, State, codes};
use lb_proxy::change::ActivePlan;
use lb_proxy::compile::Plan;
use lb_proxy::model::module::{self, Metric, Module, Reading};
use lb_wire::timeline;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// Interval between samples of the counters.
const INTERVAL: Duration = Duration::from_millis(1900);
/// Maximum age of a cached certificate audit when a user queries the status.
const MAX_QUERY_AUDIT_AGE: Duration = Duration::from_secs(3);
/// Maximum age of a cached certificate audit during periodic sampling.
const MAX_SAMPLE_AUDIT_AGE: Duration = Duration::from_secs(60);
/// Limit on a node's problems of one code. The last entry counts the rest.
const MAX_PER_CODE: usize = 50;

pub(crate) static MODULE: Module = Module {
    name: "status",
    compile: Some(settings::compile),
    metrics: Some(settings::metrics),
    ..Module::EMPTY
};

/// The problems with the certificates of one plan.
struct Audit {
    time: Instant,
    generation: u64,
    problems: Vec<Problem>,
}

/// The state that the status keeps between samples.
#[derive(Default)]
struct Tracker {
    last_sample_at: Option<Instant>,
    /// The time of [`change::begin`].
    changed_at: Option<Instant>,
    history: load::History,
    audit: Option<Audit>,
    routing: Option<traffic::Routing>,
    former_chains: lb_tls::FormerChains,
    episodes: episodes::Episodes,
}

/// The last results, for Prometheus scrapes. Those run on a traffic thread, and must not wait for a sample.
#[derive(Default)]
struct Latest {
    node_problems: Vec<Problem>,
    cluster_problems: Vec<Problem>,
    file_problem: Option<Problem>,
    certificate_expiry: Option<Metric>,
    evidence: evidence::Evidence,
    /// Whether the counters have been sampled. Scrapes start no refresh until then.
    has_sample: bool,
}

/// The status of one engine, which survives reloads. Code that needs both locks takes `tracker` first.
struct EngineStatus {
    tracker: Mutex<Tracker>,
    latest: Mutex<Latest>,
    /// Has one permit, which the running refresh of `latest` holds.
    refresh: Arc<Semaphore>,
}

impl Default for EngineStatus {
    fn default() -> Self {
        Self { tracker: Mutex::default(), latest: Mutex::default(), refresh: Arc::new(Semaphore::new(1)) }
    }
}

/// Samples the counters if that is due.
fn sample(context: &Context) {
    let status = context.active_plan.engine_state::<EngineStatus>();
    let mut tracker = status.tracker.lock();
    if tracker.last_sample_at.is_none_or(|last| last.elapsed() >= INTERVAL) {
        tracker.sample(&context.active_plan.plan(), &status.latest);
    }
}

/// Returns a phrase for each kind of object that this node has, and one for the traffic that it has served.
pub fn checked(active_plan: &ActivePlan) -> Vec<String> {
    let evidence = active_plan.engine_state::<EngineStatus>().latest.lock().evidence;
    coverage::checked(&active_plan.plan(), evidence)
}

/// Calls `read` with the recent load of all sections and servers.
pub fn with_history<T>(active_plan: &ActivePlan, read: impl FnOnce(&load::History) -> T) -> T {
    let status = active_plan.engine_state::<EngineStatus>();
    let tracker = status.tracker.lock();
    read(&tracker.history)
}

impl Tracker {
    fn sample(&mut self, plan: &Plan, latest: &Mutex<Latest>) {
        let now = Instant::now();
        let elapsed = self.last_sample_at.replace(now).map(|last| now - last);
        self.history.add(plan, elapsed, lb_wire::clock::unix_seconds().cast_unsigned());
        self.update_problems(plan, latest, MAX_SAMPLE_AUDIT_AGE);
        let mut latest = latest.lock();
        latest.has_sample = true;
        latest.evidence = self.history.recent_traffic.sum();
    }

    fn certificate_problems(
        &mut self,
        plan: &Plan,
        latest: &Mutex<Latest>,
        max_age: Duration,
    ) -> Vec<Problem> {
        if let Some(audit) = &self.audit
            && audit.time.elapsed() < max_age
            && audit.generation == plan.generation
        {
            return audit.problems.clone();
        }

        let time = Instant::now();
        let problems = certificates::find(plan, &mut self.former_chains);
        let expiry = certificates::expiry_metric(plan);
        latest.lock().certificate_expiry = Some(expiry);
        self.audit = Some(Audit { time, generation: plan.generation, problems: problems.clone() });
        problems
    }

    /// Returns this node's problems, and adds their starts and ends to the timeline.
    fn update_problems(
        &mut self,
        plan: &Plan,
        latest: &Mutex<Latest>,
        max_audit_age: Duration,
    ) -> Vec<Problem> {
        let certificates = self.certificate_problems(plan, latest, max_audit_age);
        self.routing.take_if(|routing| routing.generation != plan.generation);
        let routing = self.routing.get_or_insert_with(|| traffic::Routing::new(plan));
        let mut found =
            [traffic::find(plan, routing, &self.history), certificates, problems::raised()].concat();
        for find in module::all().iter().filter_map(|module| module.problems) {
            found.extend(find(plan));
        }
        found.extend(capacity::full_tables(plan));
        found.extend(latest.lock().file_problem.clone());
        let mut found = limit_per_code(found, Settings::of(plan).as_deref());

        let now = Instant::now();
        let new_problems =
            self.episodes.record(&mut found, now, lb_wire::clock::unix_seconds().cast_unsigned());
        for problem in Report::new(new_problems, Settings::of(plan).as_deref()).problems {
            let severity =
                if problem.severity == State::Critical { Severity::Alert } else { Severity::Warning };
            add_to_timeline(&problem.code, severity, &problem.text);
        }
        for (code, object) in self.episodes.take_ended(now) {
            add_to_timeline(&code, Severity::Notice, format!("Over: {code} {object}").trim_end());
        }
        latest.lock().node_problems.clone_from(&found);
        found
    }
}

/// Adds the start or the end of a problem to the timeline, except for problems whose cause is already logged there.
fn add_to_timeline(code: &str, severity: Severity, text: &str) {
    if [codes::SERVER_DOWN, codes::BACKEND_DOWN, codes::RELOAD_FAILED]
        .iter()
        .all(|logged| logged.name != code)
    {
        timeline::record(timeline::Kind::Problem, severity, text);
    }
}

/// Keeps at most [`MAX_PER_CODE`] problems of each code, and adds one that counts the rest. Silenced problems are
/// dropped first.
fn limit_per_code(mut all: Vec<Problem>, settings: Option<&Settings>) -> Vec<Problem> {
    let is_silenced = |problem: &Problem| settings.is_some_and(|settings| settings.silences(problem));
    all.sort_by_cached_key(|problem| {
        (problem.code.clone(), is_silenced(problem), std::cmp::Reverse(problem.severity))
    });

    let mut kept = Vec::new();
    for same_code in all.chunk_by(|one, other| one.code == other.code) {
        kept.extend_from_slice(&same_code[..same_code.len().min(MAX_PER_CODE)]);
        let omitted: Vec<_> =
            same_code.iter().skip(MAX_PER_CODE).filter(|problem| !is_silenced(problem)).collect();
        if let Some(&first) = omitted.first() {
            let text = format!("{} more have the problem {}.", omitted.len(), first.code);
            kept.push(Problem { object: String::new(), text, ..first.clone() });
        }
    }
    kept
}

/// Returns this node's own problems, including the silenced ones. It must run on the management thread.
pub(crate) fn of_node(
    context: &Context,
    freshness: Freshness,
) -> impl Future<Output = Vec<Problem>> + Send + use<> {
    let active_plan = Arc::clone(&context.active_plan);
    let status = active_plan.engine_state::<EngineStatus>();
    let store = context.authority.config_store();
    async move {
        if let Some(store) = store {
            let last_verdict = active_plan.engine_state::<files::LastVerdict>();
            let has_successor = active_plan.engine_state::<HasSuccessor>();
            let problem = files::find(&*store, &last_verdict, &has_successor, freshness).await;
            status.latest.lock().file_problem = problem;
        }
        status.tracker.lock().update_problems(&active_plan.plan(), &status.latest, MAX_QUERY_AUDIT_AGE)
    }
}

/// Returns the problems of all nodes. It must run on the management thread.
pub fn report(context: &Context) -> impl Future<Output = Report> + Send + use<> {
    collect_report(context, Freshness::Current)
}

fn collect_report(context: &Context, freshness: Freshness) -> impl Future<Output = Report> + Send + use<> {
    let active_plan = Arc::clone(&context.active_plan);
    let status = active_plan.engine_state::<EngineStatus>();
    let peers = context.authority.peers();
    let local_problems = of_node(context, freshness);
    async move {
        let mut all = match peers {
            Some(peers) if freshness == Freshness::Recent => peers.recent_problems().await,
            Some(peers) => peers.problems().await,
            None => local_problems.await,
        };
        let is_cluster_problem =
            |problem: &&Problem| codes::OF_NODE.iter().all(|code| code.name != problem.code);
        for problem in all.iter_mut().filter(|problem| problem.last_change.is_none()) {
            problem.last_change = problem.since.and_then(timeline::last_change_until);
        }
        status.latest.lock().cluster_problems = all.iter().filter(is_cluster_problem).cloned().collect();
        let plan = active_plan.plan();
        Report { checked: checked(&active_plan), ..Report::new(all, Settings::of(&plan).as_deref()) }
    }
}

/// Updates [`Latest`] in the background, unless an update is already running.
fn refresh_latest(context: &Context, status: &EngineStatus) {
    let Ok(permit) = Arc::clone(&status.refresh).try_acquire_owned() else { return };
    let Ok(runtime) = management::runtime() else { return };
    let report = collect_report(context, Freshness::Recent);
    runtime.spawn(async move {
        report.await;
        drop(permit);
    });
}

/// Exports the certificates' expiry, and the problems of this node and of the cluster. Problems that require disk
/// access or other nodes are collected in the background, so they appear only in the next scrape.
pub(crate) fn metrics(context: &Context, plan: &Plan) -> Vec<Metric> {
    let status = context.active_plan.engine_state::<EngineStatus>();
    let latest = status.latest.lock();
    let all = [&latest.node_problems[..], &latest.cluster_problems].concat();
    let has_sample = latest.has_sample;
    let mut metrics = Vec::from_iter(latest.certificate_expiry.clone());
    drop(latest);
    if has_sample {
        refresh_latest(context, &status);
    }

    let Report { problems, .. } = Report::new(all, Settings::of(plan).as_deref());
    if problems.is_empty() {
        return metrics;
    }

    let labels = |problem: Problem| {
        vec![
            ("code", problem.code),
            ("object", problem.object),
            ("severity", problem.severity.word().to_lowercase()),
        ]
    };
    let series = std::collections::BTreeSet::from_iter(problems.into_iter().map(labels));
    let samples = Vec::from_iter(series.into_iter().map(|labels| (labels, Reading::Number(1.0))));
    let doc = "A current problem that is not silenced, as 'lb status' lists it";
    metrics.push(Metric { name: "lb_problem", doc, counter: false, samples });
    metrics
}
