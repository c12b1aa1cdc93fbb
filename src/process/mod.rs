//! Process lifecycle, from a validated configuration to the exit code. lb runs as either:
//!
//! - a single process, in the foreground or as a daemon (`-D`); or
//! - a [`monitor`] and a [`worker`], with `-W` or when the configuration makes the worker drop
//!   privileges.
//!
//! Every privileged step that can fail (limits, sockets, the PID file) happens before any fork, and
//! every fork happens before any thread is spawned.
//!
//! The worker changes its user and root directory, then reports readiness to the monitor. Signals
//! stay blocked until the process that handles them is ready, and then arrive through a descriptor
//! in its poll loop.

pub(crate) mod affinity;
mod bundle;
mod channel;
mod config_writer;
mod daemon;
mod helpers;
mod identity;
pub(crate) mod limits;
mod master_cli;
mod monitor;
mod notify;
mod pidfile;
mod postponed_stop;
mod predecessors;
mod reclaimer;
mod reload;
mod report;
mod signals;
mod worker;

use crate::cli::Options;
use crate::cluster::{self, Membership};
use crate::load::{self, Loaded};
use crate::message::Messages;
use crate::{sys, version};
use channel::Channel;
use config_writer::ConfigWriter;
use daemon::{Side, Starter};
use haproxy_cfg_parser::model::{Address, Config, Host, Level};
use helpers::{HelperHandles, PrivilegedHelpers};
pub(crate) use identity::Identity;
use lb_cluster::Cluster;
use lb_cluster::files;
use lb_cluster::raft::Prepared;
use lb_cluster::urgency;
use lb_cluster::vip::{DefaultVipBackend, VipBackend};
use lb_core::compile::Plan;
use lb_core::engine::{Engine, Hooks};
use lb_core::listen::{self, Offered, Sockets};
use lb_core::privileged::{self, Broker};
use lb_core::process::{self, Facts};
use lb_core::{admin, check, clock, log, stats};
use limits::Limits;
use master_cli::MasterSocket;
use monitor::{Monitor, MonitorMode};
use nix::sys::prctl;
use nix::sys::signal::Signal;
use nix::unistd::{ForkResult, Pid, getppid};
use notify::Notify;
use pidfile::PidFile;
use reload::Reloader;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

/// Default for `stats timeout`.
const DEFAULT_STATS_TIMEOUT: Duration = Duration::from_secs(10);

/// Process layout: foreground or daemon, with or without a monitor process that supervises the worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Layout {
    background: bool,
    /// Mode of the monitor process; `None` for a single process.
    monitor: Option<MonitorMode>,
}

impl Layout {
    fn of(options: &Options, config: &Config, identity: &Identity) -> Self {
        // `-Ws` overrides the `daemon` keyword, because systemd waits for the process that it started.
        // Debian's package combines the two: `daemon` in its configuration and `-Ws` in its unit file.
        let foreground = options.foreground || options.debug || options.notify;
        let background = (options.daemon || config.global.daemon) && !foreground;
        let monitor = match &config.global.master_worker {
            // `no-exit-on-failure` is ignored, because it only matters with several workers.
            Some(_) => Some(MonitorMode::Master),
            None if options.worker => Some(MonitorMode::Master),
            None if !identity.is_unchanged() => Some(MonitorMode::Plain),
            None => None,
        };
        Self { background, monitor }
    }

    /// Returns whether to write the PID file. HAProxy does so only in daemon and master-worker
    /// mode.
    fn has_pidfile(self) -> bool {
        self.background || matches!(self.monitor, Some(MonitorMode::Master))
    }
}

/// Runs the proxy and returns the exit code.
pub(crate) fn run(options: &Arc<Options>, loaded: Loaded, messages: &Arc<Messages>) -> u8 {
    let Some(offered) = predecessors::sockets(options.old_socket.as_deref(), messages) else { return 1 };
    match prepare(options, loaded, offered, messages).and_then(|start| start.launch(options, messages)) {
        Ok(code) => code,
        Err(text) => {
            messages.alert(&in_main(&text));
            1
        }
    }
}

/// Resources prepared before any process is forked or thread is spawned.
struct Startup {
    config: Arc<Config>,
    identity: Identity,
    layout: Layout,
    plan: Arc<Plan>,
    sockets: Sockets,
    pidfile: Option<PidFile>,
    master: Option<MasterSocket>,
    membership: Option<Membership>,
    helpers: PrivilegedHelpers,
    /// Both ends of the channel over which the cluster node requests writes of configuration files: first
    /// the node's end, then the privileged end that performs the writes.
    config_writer: Option<(files::writer::ConfigWriter, ConfigWriter)>,
}

/// Performs the startup steps that can fail, with the same error messages as HAProxy. Detailed errors are
/// printed as they occur. The returned error is the closing alert, which HAProxy prefixes with `main()`.
fn prepare(
    options: &Options,
    loaded: Loaded,
    offered: Offered,
    messages: &Messages,
) -> Result<Startup, String> {
    if !loaded.listens() {
        return Err("No enabled listener found (check for 'bind' directives) ! Exiting.".into());
    }
    let Loaded { config, identity, plan, limits, membership, renewed_credentials: _, is_witness } = loaded;
    if let Some(mib) = options.memory_mib {
        limits::limit_memory(mib)
            .map_err(|error| format!("Cannot limit the memory to {mib} megs: {error}."))?;
        process::live().memory.store(mib, Relaxed);
    }
    // Raise the limits before binding: with many addresses or threads, the listeners alone may
    // exceed them.
    raise_limits(&limits, config.global.strict_limits.unwrap_or(true), messages)?;
    let sockets = predecessors::take_over(options.predecessors.as_ref(), || listen::bind(&plan, &offered))
        .map_err(|errors| {
            errors.iter().for_each(|error| messages.alert(&error.to_string()));
            "Some protocols failed to start their listeners! Exiting.".to_owned()
        })?;
    if membership.is_some() {
        // Disable transparent huge pages: most cluster nodes are idle standbys, and use 18 MB less without
        // them. Failure is harmless.
        let _ = prctl::set_thp_disable(true);
        // Huge pages allocated before they were disabled stay resident and hold about 6 MB of zeros, so
        // release the zero-filled pages. A failure only costs memory.
        let _ = sys::release_zero_pages();
    }
    let helpers = membership.as_ref().map(PrivilegedHelpers::new).transpose()?.unwrap_or_default();
    let config_writer = match &membership {
        Some(_) if !is_witness => ConfigWriter::create(options, &config),
        _ => Ok(None),
    };
    let config_writer = config_writer.map_err(|error| cannot("create a socket pair", &error))?;
    let layout = Layout::of(options, &config, &identity);
    let master = match (&options.master_socket, layout.monitor) {
        (Some(words), Some(MonitorMode::Master)) => Some(MasterSocket::open(words).map_err(|error| {
            messages.alert("config : Cannot create the listener of the master CLI");
            messages.alert(&format!("config : {error}"));
            "Can't create the master's CLI.".to_owned()
        })?),
        (Some(_), _) => {
            messages.warning(
                "config : a master CLI socket was defined, but master-worker mode (-W) is not enabled.",
            );
            None
        }
        (None, _) => None,
    };
    let path = options.pidfile.clone().or_else(|| config.global.pidfile.as_ref().map(PathBuf::from));
    let pidfile = match path.filter(|_| layout.has_pidfile()) {
        Some(path) => {
            Some(PidFile::open(&path).map_err(|_| format!("Cannot create pidfile {}", path.display()))?)
        }
        None => None,
    };
    Ok(Startup {
        config,
        identity,
        layout,
        plan,
        sockets,
        pidfile,
        master,
        membership,
        helpers,
        config_writer,
    })
}

/// Raises the file descriptor limit. With `strict`, an insufficient limit is fatal.
fn raise_limits(limits: &Limits, strict: bool, messages: &Messages) -> Result<(), String> {
    let present = || limits::current().map_err(|error| format!("Cannot read the FD limit: {error}."));
    if let Err(error) = limits.raise(present()?) {
        if strict {
            return Err(error.to_string());
        }
        messages.warning(&in_main(&error.to_string()));
    }
    if let Err(error) = limits.check_sufficient(present()?.soft) {
        if strict {
            return Err(error.to_string());
        }
        messages.alert(&in_main(&error.to_string()));
    }
    Ok(())
}

impl Startup {
    /// Forks the required processes and runs them. Returns the exit code of the calling process.
    fn launch(self, options: &Arc<Options>, messages: &Arc<Messages>) -> Result<u8, String> {
        log::date::zone(); // load the time zone before the worker can chroot
        signals::block_all();
        let mut starter = Starter::default();
        if self.layout.background {
            match daemon::detach().map_err(|error| cannot("fork", &error))? {
                Side::Parent(code) => return Ok(code),
                Side::Daemon(waiting) => starter = waiting,
            }
        }
        match self.layout.monitor {
            Some(mode) => self.fork_worker(mode, starter, options, messages),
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
        let reloader = self.reloader(options, messages);
        let (ours, clerk) = self.config_writer.take().unzip();
        let node = self.prepare_node(ours)?;
        self.drop_privileges(messages)?;
        let mut pidfile = self.pidfile.take();
        let ends = std::mem::take(&mut self.helpers).start_in_process()?;
        let cluster = self.start_node(node, ends, messages)?;
        let engine = self.start_engine(cluster.as_ref(), messages)?;
        let ready = || {
            if let Some(Err(error)) = pidfile.as_mut().map(PidFile::write) {
                messages.alert(&in_main(&cannot("write the pidfile", &error)));
            }
            predecessors::stop(options.predecessors.as_ref());
            starter.ready();
        };
        worker::serve(engine, cluster, reloader, None, clerk, ready).map_err(|error| cannot("serve", &error))
    }

    /// Forks into a monitor and a worker process.
    fn fork_worker(
        mut self,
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
                privileged::connect(to_broker);
                (self.pidfile, self.master) = (None, None);
                // The worker keeps only its channels to the privileged helpers.
                let ends = std::mem::take(&mut self.helpers).into_handles();
                let (ours, _) = self.config_writer.take().unzip();
                let node = self.prepare_node(ours)?;
                self.drop_privileges(messages)?;
                // Request SIGKILL on the monitor's death only now, because changing user clears that
                // setting. Then check that the monitor has not already died.
                let tied = prctl::set_pdeathsig(Signal::SIGKILL);
                if tied.is_err() || getppid() != monitor {
                    return Ok(1);
                }
                let cluster = self.start_node(node, ends, messages)?;
                let engine = self.start_engine(cluster.as_ref(), messages)?;
                worker::serve(engine, cluster, reloader, Some(theirs), None, || starter.detach_worker())
                    .map_err(|error| cannot("serve", &error))
            }
            ForkResult::Parent { child } => {
                drop((theirs, to_broker));
                broker
                    .extend(&lb_core::compile::grants(&self.plan))
                    .map_err(|error| cannot("start a thread", &error))?;
                reloader.broker = Some(broker);
                let Self { mut pidfile, master, sockets, plan, helpers, config_writer, .. } = self;
                // The cluster node has configuration files written by a privileged process, over a channel.
                // The monitor is that process, so it keeps the privileged end and closes the node's end.
                let config_writer = config_writer.map(|(_, config_writer)| config_writer);
                let addresses = listen::addresses(&plan);
                drop((sockets, plan)); // otherwise the monitor would keep listeners open after the worker closes them
                if mode != MonitorMode::Plain {
                    messages.notice(&format!("Initializing new worker ({child})"));
                }
                let notify = Notify { enabled: options.notify };
                install_message_sink(messages);
                let helpers = helpers.start_threads()?;
                let monitor = Monitor {
                    messages,
                    mode,
                    notify,
                    worker: child,
                    channel: ours,
                    master,
                    starter,
                    reloader,
                    addresses,
                    helpers,
                    config_writer,
                };
                let ready = || {
                    predecessors::stop(options.predecessors.as_ref());
                    let written = pidfile.as_mut().map_or(Ok(()), PidFile::write);
                    written.map_err(|error| cannot("write the pidfile", &error))
                };
                monitor.run(ready).map_err(|error| cannot("supervise the worker", &error))
            }
        }
    }

    /// Creates the reloader, which re-reads the configuration.
    fn reloader(&self, options: &Arc<Options>, messages: &Arc<Messages>) -> Reloader {
        Reloader {
            options: Arc::clone(options),
            messages: Arc::clone(messages),
            config: Arc::clone(&self.config),
            threads: self.plan.threads,
            cluster: self.config.cluster.clone(),
            cluster_options: self.config.cluster_options.clone(),
            identity: self.membership.as_ref().map(Membership::identity),
            broker: None,
        }
    }

    /// Prepares the cluster node while the process still has its privileges.
    fn prepare_node(
        &mut self,
        clerk: Option<files::writer::ConfigWriter>,
    ) -> Result<Option<Prepared>, String> {
        if self.membership.is_some() {
            urgency::allow();
        }
        let node = self.membership.take().map(Membership::prepare).transpose()?;
        let files = node.as_ref().and_then(|node| node.settings().shares.files());
        if let Some((files, clerk)) = files.zip(clerk) {
            files.employ(clerk);
        }
        Ok(node)
    }

    fn drop_privileges(&self, messages: &Messages) -> Result<(), String> {
        let may_gain = self.config.uses.first(|word| word.name == "insecure-setuid-wanted").is_some();
        self.identity.assume(may_gain, |text| messages.warning(&in_main(text)))
    }

    /// Builds the process information that the runtime API reports.
    fn process_info(&self, messages: &Messages) -> stats::Process {
        let global = &self.config.global;
        let sockets = global.stats_sockets.iter().flat_map(|socket| {
            let level = match socket.bind.options.level.unwrap_or_default() {
                Level::User => "user",
                Level::Operator => "operator",
                Level::Admin => "admin",
            };
            socket.bind.addresses.iter().map(move |(address, text)| (with_family(address, text), level))
        });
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
            startup_logs: String::new(),
            environment: self.config.environment.clone(),
            sockets: sockets.collect(),
        }
    }

    /// Starts the cluster node, which grants and revokes the engine's listen leases.
    fn start_node(
        &self,
        node: Option<Prepared>,
        ends: HelperHandles,
        messages: &Arc<Messages>,
    ) -> Result<Option<Cluster>, String> {
        install_message_sink(messages);
        let addresses = self.config.cluster.as_ref().map(cluster::vip_guards).unwrap_or_default();
        let watch = ends.watch.map(|watch| Arc::new(Mutex::new(watch)));
        let backends = self.plan.permits.all().zip(ends.groups).map(|(lease, group)| {
            let backend = DefaultVipBackend::new(lease.clone(), group.agent).watching_with(watch.clone());
            (Box::new(backend.with_prober(group.prober)) as Box<dyn VipBackend>, group.notify)
        });
        let start = |node| Cluster::start_spread(node, addresses, backends.collect());
        node.map(start).transpose().map_err(|error| cannot("start the cluster thread", &error))
    }

    fn start_engine(
        self,
        cluster: Option<&Cluster>,
        messages: &Arc<Messages>,
    ) -> Result<Arc<Engine>, String> {
        let config = Arc::clone(&self.config);
        let for_threads = Arc::clone(messages);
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
                .map_or_else(|| Arc::new(admin::Local) as Arc<dyn admin::Authority>, Cluster::authority),
            process: Arc::new(self.process_info(messages)),
            probes: cluster.map_or_else(|| Arc::new(check::Unconditional) as _, Cluster::probes),
            admin_timeout: self.config.global.stats_timeout.unwrap_or(DEFAULT_STATS_TIMEOUT),
            extension: cluster.map(|cluster| cluster.observer().extension()).unwrap_or_default(),
        };
        process::set_facts(Facts {
            pid: std::process::id(),
            node: self.config.global.node.clone().unwrap_or_else(process::hostname),
            hostname: process::hostname(),
            started_at: SystemTime::now(),
            started: clock::start(),
            threads: self.plan.threads,
        });
        let engine = Engine::start(self.plan, self.sockets, hooks);
        engine.map(Arc::new).map_err(|error| cannot("start the traffic threads", &error))
    }
}

/// Routes operator messages from the library crates to `messages`.
fn install_message_sink(messages: &Arc<Messages>) {
    let operator = Arc::clone(messages);
    process::set_reporter(move |severity, text| operator.emit(severity, text));
}

/// Adds HAProxy's `[<argv0>.main()]` prefix to a startup error.
fn in_main(text: &str) -> String {
    let name = std::env::args_os().next().unwrap_or_default();
    format!("[{}.main()] {text}", name.to_string_lossy())
}

fn cannot(operation: &str, error: &io::Error) -> String {
    format!("Cannot {operation}: {}.", load::reason(error))
}

/// Formats an address with its family prefix, as `show cli sockets` does.
fn with_family(address: &Address, text: &str) -> String {
    let family = match address {
        Address::Unix(_) => "unix@",
        Address::Inet { host: Host::Ip(IpAddr::V6(_)) | Host::AnyV6, .. } => "ipv6@",
        Address::Inet { .. } => "ipv4@",
        _ => "",
    };
    if text.starts_with(family) { text.to_owned() } else { format!("{family}{text}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use haproxy_cfg_parser::model::MasterWorker;

    fn layout(set: impl FnOnce(&mut Options, &mut Config)) -> Layout {
        let (mut options, mut config) = (Options::default(), Config::default());
        set(&mut options, &mut config);
        let identity = Identity::resolve(&config).unwrap_or_default();
        Layout::of(&options, &config, &identity)
    }

    #[test]
    fn single_process_is_the_default() {
        assert_eq!(layout(|_, _| {}), Layout { background: false, monitor: None });
        assert_eq!(layout(|o, _| o.worker = true).monitor, Some(MonitorMode::Master));
        assert_eq!(layout(|_, c| c.global.chroot = Some("/".into())).monitor, Some(MonitorMode::Plain));
        let keyword = Some(MasterWorker::default());
        assert_eq!(layout(|_, c| c.global.master_worker = keyword).monitor, Some(MonitorMode::Master));
    }

    #[test]
    fn debugging_and_systemd_stay_in_the_foreground() {
        assert!(layout(|o, _| o.daemon = true).background);
        assert!(layout(|_, c| c.global.daemon = true).background);
        assert!(!layout(|o, c| (o.foreground, c.global.daemon) = (true, true)).background);
        assert!(!layout(|o, _| (o.debug, o.daemon) = (true, true)).background);
        assert!(!layout(|o, c| (o.worker, o.notify, c.global.daemon) = (true, true, true)).background);
        assert!(layout(|o, c| (o.worker, c.global.daemon) = (true, true)).background);
    }

    #[test]
    fn pid_file_is_written_only_by_masters_and_daemons() {
        assert!(!layout(|_, _| {}).has_pidfile());
        assert!(!layout(|_, c| c.global.chroot = Some("/".into())).has_pidfile());
        assert!(layout(|o, _| o.worker = true).has_pidfile());
        assert!(layout(|_, c| c.global.daemon = true).has_pidfile());
    }
}
