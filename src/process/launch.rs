//! The second half of startup: forks the processes, drops privileges and starts the cluster node and the
//! engine.

use super::channel::Channel;
use super::daemon::{self, Side, Starter};
use super::fixed::FixedSettings;
use super::helpers::{HelperHandles, VipReload};
use super::inheritance::Inheritance;
use super::monitor::{Generation, Monitor, MonitorMode, Privileged, SIGNALS};
use super::notify::Notify;
use super::pidfile::PidFile;
use super::reload::Reloader;
use super::signals::Signals;
use super::supervisor::Supervisor;
use super::{Role, Startup, affinity, cannot, in_main, limits, predecessors, signals, worker};
use crate::cli::Options;
use crate::cluster::{self, Membership};
use crate::message::Messages;
use crate::{sys, version};
use lb_cluster::raft::Prepared;
use lb_cluster::vip::{DefaultVipBackend, VipBackend};
use lb_cluster::{Cluster, files, urgency};
use lb_core::engine::{Engine, Hooks};
use lb_core::privileged::{self, Broker};
use lb_core::process::{self, Facts};
use lb_core::{admin, check, clock, listen, log, stats};
use nix::sys::prctl;
use nix::sys::signal::Signal;
use nix::unistd::{ForkResult, Pid, getppid};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

/// Default for `stats timeout`.
const DEFAULT_STATS_TIMEOUT: Duration = Duration::from_secs(10);

impl Startup {
    /// Starts lb, forking first for daemon or master-worker mode. Each resulting process returns from this
    /// function with its own exit code.
    pub(super) fn launch(
        mut self,
        role: Role,
        options: &Arc<Options>,
        messages: &Arc<Messages>,
    ) -> Result<u8, String> {
        log::date::zone(); // load the time zone before the worker can chroot
        signals::block_all();
        let mut starter = Starter::default();
        if self.layout.background {
            // While the parent has the helpers' sockets open, a monitor whose worker has failed cannot exit.
            let release = || drop(std::mem::take(&mut self.helpers));
            match daemon::detach(release).map_err(|error| cannot("fork", &error))? {
                Side::Parent(code) => return Ok(code),
                Side::Daemon(waiting) => starter = waiting,
            }
        }
        match self.layout.monitor {
            Some(mode) => self.fork_worker(role, mode, starter, options, messages),
            None => self.serve(starter, options, messages),
        }
    }

    /// Serves in a single process.
    fn serve(
        mut self,
        mut starter: Starter,
        options: &Arc<Options>,
        messages: &Arc<Messages>,
    ) -> Result<u8, String> {
        let mut reloader = self.reloader(options, messages);
        let (ours, clerk) = self.config_writer.take().unzip();
        let (node, standalone) = self.prepare_node(ours)?;
        self.drop_privileges(messages)?;
        let mut pidfile = self.pidfile.take();
        let ends = std::mem::take(&mut self.helpers).start_in_process()?;
        let cluster = self.start_node(node, ends)?;
        let engine = self.start_engine(cluster.as_ref(), standalone, &mut reloader)?;
        let ready = || {
            if let Some(Err(error)) = pidfile.as_mut().map(PidFile::write) {
                messages.alert(&in_main(&cannot("write the pidfile", &error)));
            }
            predecessors::stop(options.predecessors.as_ref());
            starter.ready();
        };
        worker::serve(engine, cluster, reloader, None, clerk, None, ready)
            .map_err(|error| cannot("serve", &error))
    }

    /// Forks into a monitor and a worker process.
    fn fork_worker(
        mut self,
        role: Role,
        mode: MonitorMode,
        mut starter: Starter,
        options: &Arc<Options>,
        messages: &Arc<Messages>,
    ) -> Result<u8, String> {
        let (ours, theirs) = Channel::pair().map_err(|error| cannot("create a socket pair", &error))?;
        let (mut broker, to_broker) =
            Broker::pair().map_err(|error| cannot("create a socket pair", &error))?;
        let monitor = Pid::this();
        let mut reloader = self.reloader(options, messages);
        match sys::fork().map_err(|error| cannot("fork", &error))? {
            ForkResult::Child => {
                drop((ours, broker));
                role.leave_to_parent();
                privileged::connect(to_broker);
                (self.pidfile, self.master) = (None, None);
                reloader.vip_helpers = VipReload::default();
                // The privileged helper threads run in the parent process, so the worker keeps only the
                // sockets for sending requests to them.
                let ends = std::mem::take(&mut self.helpers).into_handles();
                let (ours, _) = self.config_writer.take().unzip();
                let (node, standalone) = self.prepare_node(ours)?;
                self.drop_privileges(messages)?;
                // Have the kernel kill this worker if its parent, the monitor, dies. This must come after
                // dropping privileges, which clears the setting. Then check that the parent is still alive.
                let tied = prctl::set_pdeathsig(Signal::SIGKILL);
                if tied.is_err() || getppid() != monitor {
                    return Ok(1);
                }
                let cluster = self.start_node(node, ends)?;
                let increments = self.inherited_state.as_mut().and_then(Inheritance::take_increments);
                let engine = self.start_engine(cluster.as_ref(), standalone, &mut reloader)?;
                worker::serve(engine, cluster, reloader, Some(theirs), None, increments, || {
                    starter.detach_worker()
                })
                .map_err(|error| cannot("serve", &error))
            }
            ForkResult::Parent { child } => {
                drop((theirs, to_broker));
                broker
                    .extend(&lb_core::compile::grants(&self.plan))
                    .map_err(|error| cannot("start a thread", &error))?;
                reloader.broker = Some(broker);
                let Self {
                    mut pidfile,
                    master,
                    sockets,
                    plan,
                    helpers,
                    config_writer,
                    settings,
                    layout,
                    inherited_state,
                    config,
                    ..
                } = self;
                // The worker's cluster node sends configuration files over a channel to this privileged
                // process, which writes them to disk. Keep the receiving end and close the worker's end.
                let config_writer = config_writer.map(|(_, config_writer)| config_writer);
                let addresses = listen::addresses(&plan);
                // Close this process's copies of the listening sockets. Otherwise they would stay open
                // after the worker closes its own.
                drop((sockets, plan, inherited_state, config));
                if mode != MonitorMode::Plain || matches!(role, Role::Successor(_)) {
                    messages.notice(&format!("Initializing new worker ({child})"));
                }
                super::scheduling::undo_startup_renice(messages);
                let supervisor =
                    Supervisor { reloader, addresses, helpers: helpers.start_threads()?, config_writer };
                let failed = |error| cannot("supervise the worker", &error);
                let invocation = match role {
                    Role::First(invocation) => invocation,
                    Role::Successor(successor) => {
                        return successor
                            .supervise(child, ours, supervisor, settings, messages)
                            .map_err(failed);
                    }
                };
                let monitor = Monitor {
                    messages,
                    mode,
                    current: Generation::new(
                        child,
                        ours,
                        Privileged::Local(Box::new(supervisor)),
                        invocation.binary,
                    ),
                    former: Vec::new(),
                    invocation,
                    settings,
                    has_pidfile: layout.has_pidfile(),
                    pidfile_argument: options.pidfile.clone(),
                    notify: Notify { enabled: options.notify },
                    signals: Signals::install(SIGNALS).map_err(failed)?,
                    stop_signal: None,
                    program_failure: None,
                    master,
                    starter,
                    programs: Default::default(),
                };
                let ready = || {
                    predecessors::stop(options.predecessors.as_ref());
                    let written = pidfile.as_mut().map_or(Ok(()), PidFile::write);
                    written.map_err(|error| cannot("write the pidfile", &error))
                };
                monitor.run(ready).map_err(failed)
            }
        }
    }

    /// Creates the reloader, which re-reads the configuration.
    fn reloader(&self, options: &Arc<Options>, messages: &Arc<Messages>) -> Reloader {
        Reloader {
            options: Arc::clone(options),
            messages: Arc::clone(messages),
            fixed: FixedSettings::new(&self.config, self.plan.threads),
            protected: crate::restricted::Protected::new(&options.files, &self.config),
            has_monitor: self.layout.monitor.is_some(),
            privileges: self.identity.clone(),
            scripts_use_system: lb_core::scripts_use_system(&self.plan),
            process: None,
            identity: self.membership.as_ref().map(Membership::identity),
            broker: None,
            vip_helpers: self.helpers.vip_reload(),
            observer: None,
        }
    }

    /// Prepares the cluster node while the process still has its privileges.
    fn prepare_node(
        &mut self,
        clerk: Option<files::writer::ConfigWriter>,
    ) -> Result<(Option<Prepared>, files::Standalone), String> {
        if self.membership.is_some() {
            urgency::allow();
        }
        let node = self.membership.take().map(Membership::prepare).transpose()?;
        let files = node.as_ref().and_then(|node| node.settings().shares.files());
        let is_writable = self.config.shared_config() != haproxy_cfg_parser::setting::SharedConfig::Off;
        match (files, clerk) {
            (Some(files), Some(writer)) => files.attach_writer(writer, is_writable),
            (None, Some(writer)) => return Ok((node, files::Standalone::new(writer, is_writable))),
            (_, None) => {}
        }
        Ok((node, files::Standalone::default()))
    }

    fn drop_privileges(&self, messages: &Messages) -> Result<(), String> {
        super::scheduling::renice_for_runtime(&self.config.global, messages);
        let assume = || self.identity.assume(&self.config.global, |text| messages.warning(&in_main(text)));
        if self.config.cluster.is_none() || self.identity.is_unchanged() {
            return assume();
        }
        urgency::preserve_across(assume).map_err(|error| cannot("set the cluster's priority", &error))?
    }

    /// Builds the process information that the runtime API reports.
    fn process_info(&self, messages: &Messages) -> stats::Process {
        let global = &self.config.global;
        let files = limits::current().map_or(0, |limit| limit.soft);
        stats::Process {
            product: "HAProxy".to_owned(),
            version: version::VERSION.to_owned(),
            release_date: version::DATE.to_owned(),
            pid: std::process::id(),
            node: global.node.clone().unwrap_or_else(process::hostname),
            description: global.description.clone(),
            started: SystemTime::now(),
            files: u32::try_from(files).unwrap_or(u32::MAX).into(),
            hard_maxconn: self.plan.connections.max().into(),
            warnings: u32::try_from(messages.warnings()).unwrap_or(u32::MAX).into(),
            startup_logs: messages.end_record(),
            environment: self.config.environment.clone(),
            sockets: stats::Process::sockets_of(&self.config),
        }
    }

    /// Starts the cluster node, which controls when the proxy may accept connections on the VIPs.
    fn start_node(&self, node: Option<Prepared>, ends: HelperHandles) -> Result<Option<Cluster>, String> {
        let guards = |section| cluster::vip_guards(section, &self.config.cluster_options);
        let addresses = self.config.cluster.as_ref().map(guards).unwrap_or_default();
        let watch = ends.watch.map(|watch| Arc::new(Mutex::new(watch)));
        let backends = self.plan.permits.all().zip(ends.groups).map(|(lease, group)| {
            let backend = DefaultVipBackend::new(lease.clone(), group.agent).watching_with(watch.clone());
            (
                Box::new(backend.with_prober(group.prober).with_policy(group.policy)) as Box<dyn VipBackend>,
                group.notify,
            )
        });
        let start = |node| {
            let mut cluster = Cluster::start_spread(node, addresses, backends.collect())?;
            if let Some(client) = ends.routes {
                cluster.announce_routes(client, self.plan.permits.clone(), watch.clone())?;
            }
            Ok(cluster)
        };
        node.map(start).transpose().map_err(|error| cannot("start the cluster thread", &error))
    }

    fn start_engine(
        self,
        cluster: Option<&Cluster>,
        standalone: files::Standalone,
        reloader: &mut Reloader,
    ) -> Result<Arc<Engine>, String> {
        reloader.observer = cluster.map(|cluster| cluster.observer().clone());
        let messages = &reloader.messages;
        let process = reloader.process.insert(Arc::new(self.process_info(messages)));
        let config = Arc::clone(&self.config);
        let for_threads = Arc::clone(messages);
        let extension = cluster.map_or_else(|| standalone.extension(), Cluster::extension);
        let hooks = Hooks {
            thread_start: Box::new(move |thread| {
                if let Err(error) = affinity::bind(&config.global.cpu_map, thread) {
                    for_threads.warning(&format!(
                        "cpu-map: cannot set the CPU affinity of thread {}: {error}",
                        thread + 1
                    ));
                }
            }),
            authority: cluster
                .map_or_else(|| Arc::new(standalone) as Arc<dyn admin::Authority>, Cluster::authority),
            process: Arc::clone(process),
            probes: cluster.map_or_else(|| Arc::new(check::Unconditional) as _, Cluster::probes),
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
            state.import(&self.plan, cluster, messages);
        }
        if let Some(observer) = reloader.observer.clone() {
            let thread = std::thread::Builder::new().name("lb-rejoin".into());
            thread
                .spawn(move || observer.end_restart_turn())
                .map_err(|error| cannot("start a thread", &error))?;
        }
        let engine = Engine::start(self.plan, self.sockets, hooks);
        engine.map(Arc::new).map_err(|error| cannot("start the traffic threads", &error))
    }
}
