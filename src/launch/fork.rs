//! The second half of startup: forks the processes and drops the worker's privileges.
//!
//! The *worker* carries the traffic. Its parent, the *monitor*, stays privileged and serves it over several channels:
//! `Control` for reloads, the `Broker` for file access, and the filter agent for the sockets' packet filters.
//! In daemon mode, the `Starter` is the link to the original process, which waits until lb is ready.

use super::{Role, Startup, predecessors};
use crate::channel::Control;
use crate::channel::helpers::HelperHandles;
use crate::channel::reload_socket::ReloadSocket;
use crate::cli::Options;
use crate::cli::message::{Messages, cannot, in_main};
use crate::load::fixed::FixedSettings;
use crate::load::reload::Reloader;
use crate::monitor::daemon;
use crate::monitor::daemon::{Side, Starter};
use crate::monitor::master::{Generation, Monitor, MonitorMode, SIGNALS, SupervisorLink};
use crate::monitor::notify::Notify;
use crate::monitor::supervisor::Supervisor;
use crate::sys;
use crate::sys::signals;
use crate::sys::signals::Signals;
use crate::worker::{Host, MemoryFiles, Node, Resources};
use lb_consensus::urgency;
use lb_engine::listen;
use lb_proxy::base::privileged::{self, Broker};
use lb_wire::lease::filter_agent;
use nix::sys::prctl;
use nix::sys::signal::Signal;
use nix::unistd::{ForkResult, Pid, getppid};
use std::sync::Arc;

/// The monitor's ends of the channels to its worker.
struct MonitorChannels {
    control: Control,
    broker: Broker,
}

/// A worker process, as seen by the monitor that has just forked it.
struct ForkedWorker {
    pid: Pid,
    channels: MonitorChannels,
}

impl Startup {
    /// Starts lb, forking first for daemon or master-worker mode. Each resulting process returns from this
    /// function with its own exit code.
    pub(super) fn launch(
        mut self,
        role: Role,
        options: &Arc<Options>,
        messages: &Arc<Messages>,
    ) -> Result<u8, String> {
        lb_proxy::base::log::date::zone(); // load the time zone before the worker can chroot
        signals::block_all();
        let mut starter = Starter::default();
        if self.layout.background {
            // While the parent has the helpers' sockets open, a monitor whose worker has failed cannot exit.
            let close_helper_sockets = || drop(std::mem::take(&mut self.helpers));
            match daemon::detach(close_helper_sockets).map_err(|error| cannot("fork", &error))? {
                Side::Parent(code) => return Ok(code),
                Side::Daemon(waiting) => starter = waiting,
            }
        }

        match self.layout.monitor {
            Some(mode) => self.fork_worker(role, mode, starter, options, messages),
            None => self.run_single_process(starter, options, messages),
        }
    }

    /// Serves in a single process.
    fn run_single_process(
        mut self,
        mut starter: Starter,
        options: &Arc<Options>,
        messages: &Arc<Messages>,
    ) -> Result<u8, String> {
        let reloader = self.reloader(options, messages);
        let vip_helpers = self.helpers.vip_reload();
        let (writer_client, writer) = self.config_writer.take().unzip();
        let node = self.prepare_node(writer_client)?;
        let memory_files = MemoryFiles::open();
        self.drop_privileges(messages)?;

        let mut pidfile = self.pidfile.take();
        let helpers = std::mem::take(&mut self.helpers).start_in_process()?;
        let host = Host::InProcess {
            pushes: writer.map(|writer| Box::new(writer) as _),
            on_vip_change: Box::new(move |config| vip_helpers.apply(config)),
        };

        let ready = || {
            if let Some(pidfile) = &mut pidfile
                && let Err(error) = pidfile.write()
            {
                messages.alert(&in_main(&cannot("write the pidfile", &error)));
            }
            predecessors::stop(options.predecessors.as_ref());
            starter.ready();
        };
        self.into_worker(reloader, node, helpers, memory_files).run(host, ready)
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
        let pair_error = |error| cannot("create a socket pair", &error);
        let (control, to_monitor) = Control::pair().map_err(pair_error)?;
        let (broker, to_broker) = Broker::pair().map_err(pair_error)?;
        let monitor_channels = MonitorChannels { control, broker };
        let filters = if self.config.cluster.is_some() {
            Some(filter_agent::pair().map_err(pair_error)?)
        } else {
            None
        };

        let monitor_pid = Pid::this();
        let reloader = self.reloader(options, messages);

        match sys::fork().map_err(|error| cannot("fork", &error))? {
            ForkResult::Child => {
                drop(monitor_channels);
                role.drop_in_worker();
                privileged::connect(to_broker);
                if let Some((client, agent)) = filters {
                    drop(agent);
                    client.install();
                }
                self.pidfile = None;
                self.master_socket = None;

                // The privileged helper threads run in the parent process, so the worker keeps only the
                // sockets for sending requests to them.
                let helpers = std::mem::take(&mut self.helpers).into_handles();
                let (writer_client, _) = self.config_writer.take().unzip();
                let node = self.prepare_node(writer_client)?;
                let memory_files = MemoryFiles::open();
                self.drop_privileges(messages)?;

                // Have the kernel kill this worker if its parent, the monitor, dies. This must come after
                // dropping privileges, which clears the setting. Then check that the parent is still alive.
                let death_signal = prctl::set_pdeathsig(Signal::SIGKILL);
                if death_signal.is_err() || getppid() != monitor_pid {
                    return Ok(1);
                }
                self.into_worker(reloader, node, helpers, memory_files)
                    .run(Host::Monitor(to_monitor), || starter.detach_worker())
            }
            ForkResult::Parent { child } => {
                drop((to_monitor, to_broker));
                if let Some((client, agent)) = filters {
                    drop(client);
                    // The worker's cluster thread blocks on this thread's replies, so it gets the same high priority.
                    urgency::spawn("lb-filter", move || agent.run())
                        .map_err(|error| cannot("start a thread", &error))?;
                }
                self.run_monitor(
                    role,
                    mode,
                    ForkedWorker { pid: child, channels: monitor_channels },
                    starter,
                    reloader,
                )
            }
        }
    }

    /// Turns the parent of the fork into the worker's monitor.
    fn run_monitor(
        self,
        role: Role,
        mode: MonitorMode,
        worker: ForkedWorker,
        starter: Starter,
        reloader: Reloader,
    ) -> Result<u8, String> {
        let options = Arc::clone(&reloader.options);
        let messages = &Arc::clone(&reloader.messages);
        let MonitorChannels { control, mut broker } = worker.channels;
        broker
            .extend(&lb_proxy::compile::grants(&self.plan))
            .map_err(|error| cannot("start a thread", &error))?;

        // The worker's cluster node sends configuration files over a channel to this privileged
        // process, which writes them to disk. Keep the receiving end and close the worker's end.
        let config_writer = self.config_writer.map(|(_, config_writer)| config_writer);
        let addresses = listen::addresses(&self.plan);
        // Close this process's copies of the listening sockets. Otherwise they would stay open
        // after the worker closes its own.
        drop((self.sockets, self.plan, self.inherited_state));
        crate::load::free_config(self.config);

        if mode != MonitorMode::Transparent || matches!(role, Role::Successor(_)) {
            messages.notice(&format!("Initializing new worker ({})", worker.pid));
        }
        crate::load::scheduling::undo_startup_renice(messages);
        let vip_helpers = self.helpers.vip_reload();
        let helpers = self.helpers.start_threads()?;
        let supervisor = Supervisor { reloader, addresses, broker, vip_helpers, helpers, config_writer };

        let failed = |error| cannot("supervise the worker", &error);
        let invocation = match role {
            Role::First(invocation) => invocation,
            Role::Successor(successor) => {
                return successor
                    .supervise(worker.pid, control, supervisor, self.settings, messages)
                    .map_err(failed);
            }
        };

        let supervisor_link = SupervisorLink::Local(Box::new(supervisor));
        let monitor = Monitor {
            messages,
            mode,
            current: Generation::new(worker.pid, control, supervisor_link, invocation.binary),
            former: Vec::new(),
            invocation,
            settings: self.settings,
            has_pidfile: self.layout.has_pidfile(),
            pidfile_argument: options.pidfile.clone(),
            notify: Notify { enabled: options.notify },
            signals: Signals::install(SIGNALS).map_err(failed)?,
            stop_signal: None,
            program_failure: None,
            master_socket: self.master_socket,
            reload_socket: ReloadSocket::open(messages),
            starter,
            programs: Default::default(),
        };

        let mut pidfile = self.pidfile;
        let on_ready = || {
            predecessors::stop(options.predecessors.as_ref());
            if let Some(pidfile) = &mut pidfile {
                pidfile.write().map_err(|error| cannot("write the pidfile", &error))?;
            }
            Ok(())
        };
        monitor.run(on_ready).map_err(failed)
    }

    /// Creates the reloader, which re-reads the configuration.
    fn reloader(&self, options: &Arc<Options>, messages: &Arc<Messages>) -> Reloader {
        Reloader {
            options: Arc::clone(options),
            messages: Arc::clone(messages),
            fixed: FixedSettings::new(&self.config, self.plan.threads),
            protected: crate::load::restricted::Protected::new(&options.files, &self.config),
            has_monitor: self.layout.monitor.is_some(),
            privileges: self.identity.clone(),
            scripts_use_system: lb_lua::scripts_use_system(&self.plan),
            valid_lists: Arc::clone(&self.plan.list_cache).into(),
        }
    }

    /// Prepares the cluster node while the process still has its privileges.
    fn prepare_node(&mut self, writer: Option<lb_push::disk::writer::ConfigWriter>) -> Result<Node, String> {
        let is_writable = self.config.shared_config() != haproxy_cfg_parser::setting::SharedConfig::Off;
        let Some(membership) = self.membership.take() else {
            let standalone = writer.map(|writer| lb_push::Standalone::new(writer, is_writable));
            return Ok(Node { prepared: None, identity: None, standalone: standalone.unwrap_or_default() });
        };

        // Let the cluster's threads raise their scheduling priority after the privileges are dropped.
        urgency::allow();
        let identity = Some(membership.identity());
        let prepared = Some(membership.prepare(writer, is_writable)?);
        Ok(Node { prepared, identity, standalone: lb_push::Standalone::default() })
    }

    fn drop_privileges(&self, messages: &Messages) -> Result<(), String> {
        crate::load::scheduling::renice_for_runtime(&self.config.global, messages);
        let switch_identity =
            || self.identity.assume(&self.config.global, |text| messages.warning(&in_main(text)));
        if self.config.cluster.is_none() || self.identity.is_unchanged() {
            return switch_identity();
        }
        urgency::preserve_across(switch_identity)
            .map_err(|error| cannot("set the cluster's priority", &error))?
    }

    fn into_worker(
        self,
        reloader: Reloader,
        node: Node,
        helpers: HelperHandles,
        memory_files: Option<MemoryFiles>,
    ) -> Resources {
        let Self { config, plan, sockets, inherited_state, .. } = self;
        Resources { config, plan, sockets, inherited_state, reloader, node, helpers, memory_files }
    }
}
