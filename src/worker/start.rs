//! Starts the cluster node and the engine, after the process has dropped its privileges.

use super::cgroup::{MemoryFiles, MemoryWatch};
use super::inheritance::{Inheritance, Links, VipConnections};
use super::reload::{VipListener, WorkerReloader};
use crate::channel::helpers::HelperHandles;
use crate::channel::{Control, PushHandler};
use crate::cli::message::{Messages, cannot};
use crate::cli::version;
use crate::load::reload::Reloader;
use crate::load::{affinity, cluster, limits};
use haproxy_cfg_parser::model::Config;
use lb_cluster::Cluster;
use lb_cluster::raft::Prepared;
use lb_consensus::transport::Identity;
use lb_engine::engine::{Engine, Hooks};
use lb_engine::listen::{ClientHold, Sockets};
use lb_engine::stats;
use lb_proxy::compile::Plan;
use lb_proxy::model::check;
use lb_vip::{DefaultVipBackend, VipBackend};
use lb_wire::clock;
use lb_wire::process::{self, Facts};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

/// Default for `stats timeout`.
const DEFAULT_STATS_TIMEOUT: Duration = Duration::from_secs(10);

/// Everything that a worker receives from the privileged part of the start-up.
pub(crate) struct Resources {
    pub(crate) config: Arc<Config>,
    pub(crate) plan: Arc<Plan>,
    pub(crate) sockets: Sockets,
    pub(crate) inherited_state: Option<Inheritance>,
    pub(crate) reloader: Reloader,
    pub(crate) node: Node,
    pub(crate) helpers: HelperHandles,
    pub(crate) memory_files: Option<MemoryFiles>,
}

/// The cluster node, ready to start, and its credentials. Without a cluster both are `None`, and `standalone`
/// handles configuration pushes.
pub(crate) struct Node {
    pub(crate) prepared: Option<Prepared>,
    pub(crate) identity: Option<Identity>,
    pub(crate) standalone: lb_push::Standalone,
}

/// Where the privileged operations of a worker run.
pub(crate) enum Host {
    /// In a monitor. The worker exits when this channel closes.
    Monitor(Control),
    /// In the only process, which has not dropped any privileges.
    InProcess { pushes: Option<Box<dyn PushHandler>>, on_vip_change: VipListener },
}

impl Resources {
    /// Serves traffic until the proxy stops, and returns the exit code. Calls `ready` once signal handlers are
    /// installed.
    pub(crate) fn run(mut self, host: Host, ready: impl FnOnce()) -> Result<u8, String> {
        let links = self.take_links();
        self.discard_state_if_joining().map_err(|error| cannot("query the other nodes", &error))?;
        let client_hold = self.lacks_cluster_state().then(ClientHold::begin);
        let has_tables = self.plan.tables.newest_shared() != 0;
        let listing = self.node.prepared.as_ref().map(Prepared::listing);
        let cluster = self.start_node().map_err(|error| cannot("start the cluster thread", &error))?;
        let node = cluster.as_ref();
        let observer = node.map(|node| node.observer().clone());
        if let (Some(node), Some(section)) = (&observer, &self.config.cluster) {
            node.set_preferences(section);
        }

        let messages = &self.reloader.messages;
        let process = Arc::new(self.process_info(messages));
        let cpu_map = self.config.global.thread_groups.pinning(self.plan.threads);
        let standalone = self.node.standalone;
        let thread_messages = Arc::clone(messages);
        let extension = node.map_or_else(|| standalone.extension(), Cluster::extension);
        // A cluster node extends the runtime API, replicates its changes and decides which health checks run here.
        // Without a cluster, `standalone` handles the commands and all checks run.
        let hooks = Hooks {
            thread_start: Box::new(move |thread| {
                if let Err(error) = affinity::bind(&cpu_map, thread) {
                    thread_messages.warning(&format!(
                        "cpu-map: cannot set the CPU affinity of thread {}: {error}",
                        thread + 1
                    ));
                }
            }),
            authority: match node {
                Some(node) => node.authority(),
                None => Arc::new(standalone),
            },
            process: Arc::clone(&process),
            probes: match node {
                Some(node) => node.probes(),
                None => Arc::new(check::Unconditional),
            },
            admin_timeout: self.config.global.stats_timeout.unwrap_or(DEFAULT_STATS_TIMEOUT),
            extension,
        };

        process::set_facts(Facts {
            pid: std::process::id(),
            node: self.config.global.node.clone().unwrap_or_else(process::hostname),
            hostname: process::hostname(),
            started_at: SystemTime::now(),
            started: clock::start(),
            threads: self.plan.threads,
        });
        if let Some(state) = self.inherited_state {
            state.import(&self.plan, node, messages);
        }
        // Once this node has rejoined, it accepts clients and releases the cluster-wide lock with which nodes restart
        // one at a time.
        if let Some(observer) = observer.clone() {
            let rejoin = move || {
                if let Some(client_hold) = client_hold {
                    observer.wait_until_current(has_tables);
                    drop(client_hold);
                }
                observer.end_restart_turn();
            };
            let thread = std::thread::Builder::new().name("lb-rejoin".into());
            thread.spawn(rejoin).map_err(|error| cannot("start a thread", &error))?;
        }

        let engine = Engine::start(self.plan, self.sockets, hooks)
            .map_err(|error| cannot("start the traffic threads", &error))?;
        if let Some(text) = super::reload::describe_changes(&engine.plan()) {
            self.reloader.messages.notice(&text);
        }
        // Let the first reload free the configuration.
        drop(self.config);
        let memory_watch = watch_memory(self.memory_files, &self.reloader.messages);

        let (monitor, pushes, on_vip_change) = match host {
            Host::Monitor(monitor) => (Some(monitor), None, None),
            Host::InProcess { pushes, on_vip_change } => (None, pushes, Some(on_vip_change)),
        };
        let reloader = WorkerReloader {
            shared: self.reloader,
            process,
            identity: self.node.identity,
            listing,
            observer,
            on_vip_change,
            failure: Default::default(),
            memory_watch,
        };
        super::serve(Arc::new(engine), cluster, reloader, monitor, pushes, links, ready)
            .map_err(|error| cannot("serve", &error))
    }

    /// Discards the state of a running lb that joins a cluster, because its drains, bans and table entries would override
    /// those of all nodes. Must precede [`Self::start_node`].
    fn discard_state_if_joining(&mut self) -> std::io::Result<()> {
        if self.inherited_state.as_ref().is_some_and(Inheritance::has_state)
            && let Some(node) = &self.node.prepared
            && node.joins_existing_cluster()?
        {
            self.inherited_state = None;
            self.reloader.messages.notice(
                "This node joins an existing cluster, whose runtime changes and stick tables replace its own.",
            );
        }
        Ok(())
    }

    /// Returns whether other nodes may have table entries or a pushed version that this worker lacks. Must precede
    /// [`Self::start_node`].
    fn lacks_cluster_state(&self) -> bool {
        !self.inherited_state.as_ref().is_some_and(Inheritance::has_state)
            && self.node.prepared.as_ref().is_some_and(Prepared::expects_tables)
    }

    /// Takes the links to the replaced workers. Must precede [`Self::start_node`], because the node continues the drain
    /// of their connections.
    fn take_links(&mut self) -> Links {
        let Some(state) = &mut self.inherited_state else {
            return Links { increments: None, vip_connections: VipConnections::default() };
        };
        let leases: Vec<_> = self.plan.permits.all().take(self.helpers.groups.len()).cloned().collect();
        let vip_connections = state.take_vip_connections(&leases);
        Links { increments: state.take_increments(), vip_connections }
    }

    /// Builds the process information that the runtime API reports.
    fn process_info(&self, messages: &Messages) -> stats::Process {
        let global = &self.config.global;
        let fd_limit = limits::current().map_or(0, |limit| limit.soft);
        stats::Process {
            product: "HAProxy".to_owned(),
            version: version::VERSION.to_owned(),
            release_date: version::DATE.to_owned(),
            pid: std::process::id(),
            node: global.node.clone().unwrap_or_else(process::hostname),
            description: global.description.clone(),
            started: SystemTime::now(),
            files: u32::try_from(fd_limit).unwrap_or(u32::MAX).into(),
            hard_maxconn: self.plan.connections.max().into(),
            warnings: u32::try_from(messages.warnings()).unwrap_or(u32::MAX).into(),
            startup_logs: messages.end_record().text,
            environment: self.config.environment.clone(),
            sockets: stats::Process::sockets_of(&self.config),
        }
    }

    /// Starts the cluster node, which controls when the proxy may accept connections on the VIPs.
    fn start_node(&mut self) -> std::io::Result<Option<Cluster>> {
        let helpers = std::mem::take(&mut self.helpers);
        let Some(node) = self.node.prepared.take() else { return Ok(None) };
        let addresses = match &self.config.cluster {
            Some(section) => cluster::vip_kinds(section),
            None => Vec::new(),
        };

        // Each group of VIPs gets its own backend. All groups share `watch`, which has the results of the track
        // scripts.
        let watch = helpers.watch.map(|watch| Arc::new(Mutex::new(watch)));
        let mut backends = Vec::new();
        for (index, (lease, group)) in self.plan.permits.all().zip(helpers.groups).enumerate() {
            let backend = DefaultVipBackend::new(lease.clone(), group.agent)
                .with_unguarded_vips(cluster::has_unguarded_vips(&self.config, index))
                .watching(watch.clone())
                .with_sessions(group.sessions, self.plan.threads)
                .with_prober(group.prober)
                .with_policy(group.policy);
            backends.push((Box::new(backend) as Box<dyn VipBackend>, group.notify));
        }

        let events = node.settings().events.clone();
        let mut cluster = Cluster::start_spread(node, addresses, backends)?;
        if let Some(client) = helpers.routes {
            cluster.announce_routes(client, self.plan.permits.clone(), watch)?;
        }
        if let Some(channel) = helpers.inspection {
            super::inspection::start(channel, cluster.observer().clone(), events)?;
        }
        Ok(Some(cluster))
    }
}

/// Starts watching the cgroup's memory limit. lb can serve without that, so a failure is only a warning.
fn watch_memory(files: Option<MemoryFiles>, messages: &Messages) -> Option<MemoryWatch> {
    match files?.watch() {
        Ok(watch) => Some(watch),
        Err(error) => {
            messages.warning(&cannot("watch the cgroup's memory limit", &error));
            None
        }
    }
}
