//! Runs one task per `discover` directive. The task watches a file, Consul, Docker or Kubernetes, and updates
//! the backend's servers. If that source is unreachable, the backend keeps its current servers.

use super::consul::{CONNECTION_LIMIT_ADVICE, DEFAULT_CONNECTION_LIMIT, Service};
use super::docker::DockerSource;
use super::error::SourceError;
use super::file::FileSource;
use super::kubernetes::KubernetesSource;
use super::snapshot::{Notes, Snapshot};
use super::{Discovery, Needs, ServerChange};
use haproxy_cfg_parser::Severity;
use haproxy_cfg_parser::model::{Directory, Mode};
use lb_proxy::base::problems::{Problem, codes};
use lb_proxy::base::tiers::Listing;
use lb_proxy::compile::{Plan, configures_tiers};
use lb_proxy::model::module::{Host, Task};
use lb_proxy::model::server::Server;
use lb_wire::backoff::Backoff;
use lb_wire::process;
use std::collections::{HashMap, HashSet};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// Callback that applies discovered server changes to the running configuration. Does nothing if a reload
/// has removed the `discover` directive.
type ApplyChanges = Rc<dyn Fn(&Arc<Discovery>, Vec<ServerChange>)>;

/// Initial and maximum delay before retrying after a discovery error, such as Consul being unreachable.
const RETRY_DELAY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(15));
/// Minimum interval between updates, so that rapid changes are batched.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_millis(200);
/// Interval between attempts to delete draining servers.
const DELETE_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of distinct errors that are remembered during an outage, so that they are not logged again.
const MAX_REMEMBERED_ERRORS: usize = 16;

/// The running tasks, one for each `discover` directive in the current configuration.
pub(crate) struct Tasks {
    apply: ApplyChanges,
    running: Vec<Watcher>,
    /// The URLs of the Consul agents whose default connection limit is too low for the configuration.
    crowded_agents: HashSet<String>,
}

/// The task of one `discover` directive. Dropping this value aborts it.
struct Watcher {
    discovery: Arc<Discovery>,
    /// The backend's needs when the task started.
    needs: Needs,
    task: JoinHandle<()>,
}

impl Tasks {
    pub(crate) fn new(host: Rc<dyn Host>) -> Self {
        Self {
            apply: Rc::new(move |discovery, changes| crate::apply::apply_changes(&*host, discovery, changes)),
            running: Vec::new(),
            crowded_agents: HashSet::new(),
        }
    }

    /// Reports each Consul agent to which lb alone needs more connections than Consul accepts by default. Over TLS,
    /// Consul closes the excess connections without a response, so the errors cannot name this cause.
    fn report_crowded_agents(&mut self) {
        let mut counts: HashMap<&str, usize> = HashMap::new();
        for watcher in &self.running {
            if let Directory::Consul { url, .. } = &watcher.discovery.line.directory {
                *counts.entry(url.as_str()).or_default() += 1;
            }
        }

        let reported = std::mem::take(&mut self.crowded_agents);
        for (url, count) in counts.into_iter().filter(|(_, count)| *count > DEFAULT_CONNECTION_LIMIT) {
            if !reported.contains(url) {
                let text = format!("discover: {count} lines query {url}. {CONNECTION_LIMIT_ADVICE}.");
                process::report(Severity::Notice, &text);
            }
            self.crowded_agents.insert(url.to_owned());
        }
    }
}

impl Task for Tasks {
    /// Starts tasks for new `discover` directives and aborts those of removed ones.
    fn update_servers(&mut self, plan: &Plan, servers: &[Arc<Server>]) {
        // A server's options can change what the `discover` lines of its backend need.
        let mut backends = servers.iter().filter_map(|server| plan.backends.find(&server.backend));
        if backends.any(|backend| !backend.discoveries.is_empty()) {
            self.update(plan);
        }
    }

    fn update(&mut self, plan: &Plan) {
        let mut directives = Vec::new();
        for backend in plan.backends.load().iter().filter(|backend| !backend.discoveries.is_empty()) {
            let needs =
                Needs { has_tiers: configures_tiers(plan, backend), is_udp: backend.mode == Mode::UDP };
            directives.extend(backend.discoveries.iter().map(|discovery| (Arc::clone(discovery), needs)));
        }

        self.running.retain(|watcher| {
            directives.iter().any(|(discovery, needs)| {
                Arc::ptr_eq(discovery, &watcher.discovery) && *needs == watcher.needs
            })
        });
        for (discovery, needs) in directives {
            if !self.running.iter().any(|watcher| Arc::ptr_eq(&discovery, &watcher.discovery)) {
                let task = lb_wire::task::spawn_local(watch_source(
                    Arc::clone(&discovery),
                    needs,
                    Rc::clone(&self.apply),
                ));
                self.running.push(Watcher { discovery, needs, task });
            }
        }
        self.report_crowded_agents();
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The system from which a `discover` directive gets its server list.
enum Source {
    File(FileSource),
    Consul(Service),
    Docker(DockerSource),
    Kubernetes(Box<KubernetesSource>),
}

impl Source {
    fn new(discovery: &Discovery, needs: Needs) -> Self {
        match &discovery.line.directory {
            Directory::File(path) => Self::File(FileSource::new(path)),
            Directory::Consul { url, service, token } => {
                Self::Consul(Service::new(url, service, token.as_deref(), needs.has_tiers))
            }
            Directory::Docker(docker) => Self::Docker(DockerSource::new(docker)),
            Directory::Kubernetes(service) => Self::Kubernetes(Box::new(KubernetesSource::new(service))),
        }
    }

    /// Returns whether the latest snapshot ends an outage. Kubernetes may permit every list but refuse every watch,
    /// which must not be logged as a series of outages.
    fn has_recovered(&self) -> bool {
        !matches!(self, Self::Kubernetes(slices) if slices.is_watch_refused)
    }

    async fn next(&mut self, discovery: &Discovery, needs: Needs) -> Result<Snapshot, SourceError> {
        match self {
            Self::File(file) => file.next().await,
            Self::Consul(service) => service.next(discovery).await,
            Self::Docker(containers) => containers.next(needs.has_tiers).await,
            Self::Kubernetes(slices) => slices.next(discovery, needs).await,
        }
    }
}

/// Keeps the servers of `discovery` up to date.
async fn watch_source(discovery: Arc<Discovery>, needs: Needs, apply: ApplyChanges) {
    let mut source = Source::new(&discovery, needs);
    let report = |severity, text: &str| {
        process::report(severity, &format!("backend '{}': discover: {text}", discovery.backend))
    };
    let mut retry_delay = RETRY_DELAY.first;
    // Each of these problems stays in the status for as long as its guard is kept here.
    let mut failure = None;
    let mut over_limit = None;
    let mut logged_notes = Notes::default();
    let mut logged_errors: HashSet<String> = HashSet::new();

    loop {
        match next_update(&mut source, &discovery, needs, &apply).await {
            Ok(mut snapshot) => {
                failure = None;
                if !logged_errors.is_empty() && source.has_recovered() {
                    report(Severity::Notice, "the discovery source is available again.");
                    logged_errors.clear();
                }

                snapshot.skip_duplicates();
                let Snapshot { servers: mut discovered, notes } = snapshot;
                for message in notes.messages_since(&logged_notes) {
                    report(message.severity, &format!("{}.", message.text));
                }
                logged_notes = notes;

                // A backend without tiers ignores the discovered tier and zone, unless the source enforces them.
                for server in
                    discovered.iter_mut().filter(|server| !needs.has_tiers && !server.listing.overrides)
                {
                    server.listing = Listing::default();
                }

                let max = discovery.line.max;
                if discovered.len() <= max {
                    over_limit = None;
                } else if over_limit.is_none() {
                    let count = discovered.len();
                    report(
                        Severity::Warning,
                        &format!("{count} servers were discovered, but only {max} are used ('max')."),
                    );
                    let text =
                        format!("Backend {} uses only {max} of the discovered servers.", discovery.backend);
                    over_limit =
                        Some(Problem::warning(codes::SERVERS_OMITTED, &discovery.backend, text).raise());
                }

                retry_delay = RETRY_DELAY.first;
                apply(&discovery, discovery.diff(&discovered));
                sleep(MIN_UPDATE_INTERVAL).await;
            }
            Err(error) => {
                // Log each new cause, such as the next invalid line of a file whose first one has been corrected.
                if !logged_errors.contains(&error.message) {
                    report(Severity::Warning, &format!("{}. The servers are left unchanged.", error.message));
                    if logged_errors.len() == MAX_REMEMBERED_ERRORS {
                        logged_errors.clear();
                    }
                    logged_errors.insert(error.message.clone());
                }
                if failure.is_none() {
                    let text = format!(
                        "Service discovery fails for backend {}; the log has the error.",
                        discovery.backend
                    );
                    failure = Some(Problem::warning(codes::SOURCE_FAILING, &discovery.backend, text).raise());
                }
                sleep(error.retry_delay(retry_delay)).await;
                retry_delay = RETRY_DELAY.after(retry_delay);
            }
        }
    }
}

/// Waits for the next server list from `source`. Meanwhile, periodically retries deleting the servers that
/// have left the list and are draining.
async fn next_update(
    source: &mut Source,
    discovery: &Arc<Discovery>,
    needs: Needs,
    apply: &ApplyChanges,
) -> Result<Snapshot, SourceError> {
    let mut next = pin!(source.next(discovery, needs));
    loop {
        tokio::select! {
            result = &mut next => return result,
            () = sleep(DELETE_RETRY_INTERVAL) => {
                let leaving = discovery.pending_deletions();
                if !leaving.is_empty() {
                    apply(discovery, leaving);
                }
            }
        }
    }
}
