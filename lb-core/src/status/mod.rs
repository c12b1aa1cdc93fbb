//! The list of problems, which `lb status`, `lb cluster status`, the console and the metric `lb_problem` all show.
//!
//! Each node finds its own: `load` passes the counters to the judge, `traffic` names what it finds, and `certificates`
//! reads the TLS files. Tasks and modules add theirs. A cluster joins the lists, and adds its readiness for a failover.

mod capacity;
mod certificates;
mod coverage;
mod demand;
mod episodes;
mod files;
mod leader_check;
pub mod load;
mod report;
mod roles;
mod sampler;
mod settings;
mod shortage;
mod totals;
mod traffic;

pub use coverage::checked;
pub use report::{Report, merge};
pub(crate) use sampler::Sampler;
pub use settings::{Settings, serves_api};
pub(crate) use shortage::describe_shortage;

use crate::admin::{Context, management};
use crate::compile::Plan;
use crate::module::{self, Metric, Module, Reading};
use crate::problems::{self, Problem, State, codes};
use crate::timeline;
use haproxy_cfg_parser::Severity;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// Interval between samples of the counters.
const INTERVAL: Duration = Duration::from_millis(1900);
/// Age up to which a query, and a periodic sample, reuse the findings about certificates.
const EXPIRY_AGES: [Duration; 2] = [Duration::from_secs(3), Duration::from_secs(60)];
/// Limit on a node's problems of one code. The last entry counts the rest.
const MAX_PER_CODE: usize = 50;

pub(crate) static MODULE: Module =
    Module { name: "status", compile: Some(settings::compile), metrics: Some(metrics), ..Module::EMPTY };

#[derive(Default)]
struct Memory {
    sampled: Option<Instant>,
    history: load::History,
    /// The findings about certificates, with their time and the plan's generation.
    expiry: Option<(Instant, u64, Vec<Problem>)>,
    former_chains: crate::tls::FormerChains,
    episodes: episodes::Episodes,
}

/// The last results, for Prometheus scrapes. Those run on a traffic thread, and must not wait for a sample.
#[derive(Default)]
struct Latest {
    of_node: Vec<Problem>,
    of_cluster: Vec<Problem>,
    of_files: Option<Problem>,
    context: Weak<Context>,
}

static MEMORY: std::sync::LazyLock<Mutex<Memory>> = std::sync::LazyLock::new(Mutex::default);
static LATEST: std::sync::LazyLock<Mutex<Latest>> = std::sync::LazyLock::new(Mutex::default);

/// Samples the counters if that is due.
fn sample(context: &Arc<Context>) {
    let (plan, now) = (context.stage.plan(), Instant::now());
    let mut memory = MEMORY.lock();
    if memory.sampled.is_some_and(|last| now - last < INTERVAL) {
        return;
    }
    let elapsed = memory.sampled.replace(now).map(|last| now - last);
    memory.history.add(&plan, elapsed);
    memory.find(&plan, EXPIRY_AGES[1]);
    LATEST.lock().context = Arc::downgrade(context);
}

/// Calls `read` with the recent load of all sections and servers.
pub fn with_history<T>(read: impl FnOnce(&load::History) -> T) -> T {
    read(&MEMORY.lock().history)
}

impl Memory {
    fn find(&mut self, plan: &Plan, expiry_age: Duration) -> Vec<Problem> {
        self.expiry
            .take_if(|(at, generation, _)| at.elapsed() >= expiry_age || *generation != plan.generation);
        let (.., expiring) = self.expiry.get_or_insert_with(|| {
            (Instant::now(), plan.generation, certificates::find(plan, &mut self.former_chains))
        });
        let mut found = [traffic::find(plan, &self.history), expiring.clone(), problems::raised()].concat();
        found.extend(module::all().iter().filter_map(|module| module.problems).flat_map(|find| find(plan)));
        found.extend(capacity::full_tables(plan));
        found.extend(LATEST.lock().of_files.clone());
        let mut found = limited(found, Settings::of(plan).as_deref());

        let now = Instant::now();
        let begun = self.episodes.record(&mut found, now, problems::unix_seconds());
        for problem in Report::new(begun, Settings::of(plan).as_deref()).problems {
            let severity =
                if problem.severity == State::Critical { Severity::Alert } else { Severity::Warning };
            announce(&problem.code, severity, &problem.text);
        }
        for (code, object) in self.episodes.take_ended(now) {
            announce(&code, Severity::Notice, format!("Over: {code} {object}").trim_end());
        }
        LATEST.lock().of_node.clone_from(&found);
        found
    }
}

/// Adds the start or the end of a problem to the timeline, unless its cause has an event there.
fn announce(code: &str, severity: Severity, text: &str) {
    if [codes::SERVER_DOWN, codes::BACKEND_DOWN, codes::RELOAD_FAILED].iter().all(|own| own.name != code) {
        timeline::record(timeline::Kind::Problem, severity, text);
    }
}

/// Keeps the first of each code. A silenced problem displaces no other.
fn limited(mut all: Vec<Problem>, settings: Option<&Settings>) -> Vec<Problem> {
    let is_silenced = |problem: &Problem| settings.is_some_and(|settings| settings.silences(problem));
    all.sort_by_cached_key(|problem| {
        (problem.code.clone(), is_silenced(problem), std::cmp::Reverse(problem.severity))
    });
    let mut kept = Vec::new();
    for same in all.chunk_by(|one, other| one.code == other.code) {
        kept.extend_from_slice(&same[..same.len().min(MAX_PER_CODE)]);
        let rest = same.iter().skip(MAX_PER_CODE).filter(|problem| !is_silenced(problem));
        kept.extend(rest.clone().next().map(|next| Problem {
            object: String::new(),
            text: format!("{} more have the problem {}.", rest.count(), next.code),
            ..next.clone()
        }));
    }
    kept
}

/// Returns this node's own problems, including the silenced ones. It must run on the management thread.
pub(crate) fn of_node(context: &Context) -> impl Future<Output = Vec<Problem>> + Send + use<> {
    let stage = Arc::clone(&context.stage);
    let store = context.authority.config_store();
    async move {
        if let Some(store) = store {
            let problem = files::find(&*store).await;
            LATEST.lock().of_files = problem;
        }
        MEMORY.lock().find(&stage.plan(), EXPIRY_AGES[0])
    }
}

/// Returns the problems of all nodes. It must run on the management thread.
pub fn report(context: &Context) -> impl Future<Output = Report> + Send + use<> {
    let (stage, peers, own) = (Arc::clone(&context.stage), context.authority.peers(), of_node(context));
    async move {
        let all = match peers {
            Some(peers) => peers.problems().await,
            None => own.await,
        };
        let is_of_cluster = |problem: &&Problem| codes::OF_NODE.iter().all(|code| code.name != problem.code);
        LATEST.lock().of_cluster = all.iter().filter(is_of_cluster).cloned().collect();
        let plan = stage.plan();
        Report { checked: checked(&plan), ..Report::new(all, Settings::of(&plan).as_deref()) }
    }
}

/// Exports this node's problems and the cluster's. What needs a query is as of the previous scrape.
fn metrics(plan: &Plan) -> Vec<Metric> {
    static REFRESH: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(1);
    let (all, context) = {
        let latest = LATEST.lock();
        ([&latest.of_node[..], &latest.of_cluster].concat(), latest.context.upgrade())
    };
    if let (Some(context), Ok(turn), Ok(runtime)) = (context, REFRESH.try_acquire(), management::runtime()) {
        let report = report(&context);
        runtime.spawn(async move { drop((report.await, turn)) });
    }
    let Report { problems, .. } = Report::new(all, Settings::of(plan).as_deref());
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
    Vec::from_iter((!samples.is_empty()).then_some(Metric {
        name: "lb_problem",
        doc,
        counter: false,
        samples,
    }))
}
