//! Start-up, from a validated configuration to the exit code. It runs with the privileges that lb was started with, and
//! turns the process into either:
//!
//! - a single process, in the foreground or as a daemon (`-D`); or
//! - a [`monitor`](crate::monitor) and a [`worker`](crate::worker), with `-W` or when the configuration makes the worker drop
//!   privileges.
//!
//! A reload that needs a new worker executes lb again, as a [`Successor`].
//!
//! Every privileged step that can fail (limits, sockets, the PID file) happens before any fork, and
//! every fork happens before any thread is spawned.
//!
//! The worker changes its user and root directory, then reports readiness to the monitor. Signals
//! stay blocked until the process that handles them is ready, and then arrive through a descriptor
//! in its poll loop.

mod fork;
mod predecessors;

use crate::channel::protocol::MasterSettings;
use crate::cli::Options;
use crate::cli::message::{Messages, cannot, in_main};
use crate::load::cluster::Membership;
use crate::load::identity::Identity;
use crate::load::{self, LoadKind, Loaded, Replaced, limits};
use crate::monitor::config_writer::ConfigWriter;
use crate::monitor::helpers::PrivilegedHelpers;
use crate::monitor::invocation::Invocation;
use crate::monitor::master::MonitorMode;
use crate::monitor::master_cli::MasterSocket;
use crate::monitor::pidfile::PidFile;
use crate::monitor::successor::Successor;
use crate::sys;
use crate::worker::inheritance::Inheritance;
use haproxy_cfg_parser::model::Config;
use lb_engine::listen::{self, Offered, Sockets};
use lb_proxy::compile::Plan;
use lb_wire::process;
use nix::sys::prctl;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Process layout: foreground or daemon, with or without a monitor process that supervises the worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Layout {
    background: bool,
    /// Mode of the parent process that supervises the worker. `None` if lb runs as a single process.
    monitor: Option<MonitorMode>,
}

impl Layout {
    /// A successor leaves the terminal, the PID file and the master socket to its master.
    const SUCCESSOR: Self = Self { background: false, monitor: Some(MonitorMode::Transparent) };

    fn new(options: &Options, config: &Config, identity: &Identity) -> Self {
        // `-Ws` overrides the `daemon` keyword, because systemd waits for the process that it started.
        // Debian's package combines the two: `daemon` in its configuration and `-Ws` in its unit file.
        let foreground = options.foreground || options.debug || options.notify;
        let background = (options.daemon || config.global.daemon) && !foreground;
        let monitor = match &config.global.master_worker {
            Some(_) => Some(MonitorMode::Master),
            None if options.worker => Some(MonitorMode::Master),
            None if !identity.is_unchanged() => Some(MonitorMode::Transparent),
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

/// Who has started this process.
pub(crate) enum Role {
    /// A user or a service manager.
    First(Invocation),
    /// A master, in order to replace its worker.
    Successor(Successor),
}

impl Role {
    /// Drops a forked worker's copy of this value. The destructor of `socket_files` is skipped, because it would
    /// restore the old Unix socket files, which is the parent's decision.
    fn drop_in_worker(self) {
        if let Self::Successor(successor) = self {
            std::mem::forget(successor.socket_files);
        }
    }

    /// Returns the worker that this process replaces, if any.
    pub(crate) fn replaced(&self) -> Option<Replaced<'_>> {
        match self {
            Self::First(_) => None,
            Self::Successor(successor) => Some(Replaced {
                sources: &successor.sources,
                kind: &successor.kind,
                data_dir: successor.data_dir.as_deref(),
            }),
        }
    }
}

/// Runs the proxy and returns the exit code.
pub(crate) fn run(options: &Arc<Options>, mut role: Role, loaded: Loaded, messages: &Arc<Messages>) -> u8 {
    process::trimming::set_trimmer(crate::sys::memory::release_freed);

    let old_socket = match role {
        Role::First(_) => options.old_socket.as_deref(),
        Role::Successor(_) => None,
    };
    let Some(offered) = predecessors::sockets(old_socket, messages) else { return 1 };

    let prepared = prepare(options, &mut role, loaded, offered, messages);
    match prepared.and_then(|startup| startup.launch(role, options, messages)) {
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
    settings: MasterSettings,
    /// The state of the worker that this one replaces.
    inherited_state: Option<Inheritance>,
    pidfile: Option<PidFile>,
    master_socket: Option<MasterSocket>,
    membership: Option<Membership>,
    helpers: PrivilegedHelpers,
    /// Channel over which the cluster node has a pushed configuration written to disk. The first element is
    /// the node's end; the second is the privileged end that writes the file.
    config_writer: Option<(lb_push::disk::writer::ConfigWriter, ConfigWriter)>,
}

/// Performs the startup steps that can fail, such as binding the listeners. Prints each detailed error as
/// it occurs, and returns a summary for the caller to print last. The messages match HAProxy's.
fn prepare(
    options: &Options,
    role: &mut Role,
    loaded: Loaded,
    offered: Offered,
    messages: &Messages,
) -> Result<Startup, String> {
    if !loaded.has_work() {
        return Err("No enabled listener found (check for 'bind' directives) ! Exiting.".into());
    }
    let settings = MasterSettings::new(&loaded);
    let Loaded { config, identity, plan, limits, membership, .. } = loaded;

    if let Some(mib) = options.memory_mib {
        limits::limit_memory(mib)
            .map_err(|error| format!("Cannot limit the memory to {mib} megs: {error}."))?;
        process::live().memory.store(mib, Relaxed);
    }
    // Raise the limits before binding: with many addresses or threads, the listeners alone may
    // exceed them.
    limits::apply(&limits, &config, messages).map_err(|error| error.to_string())?;

    if let Some(membership) = &membership {
        membership.create_data_dir()?;
    }
    let bind_failed = |errors: Vec<listen::BindError>| {
        for error in errors {
            messages.alert(&error.to_string());
        }
        "Some protocols failed to start their listeners! Exiting.".to_owned()
    };
    // A successor proceeds in steps that its master requests. The first `next_step` returns the old worker's listening
    // sockets, and the second one the files with its state.
    let (offered, old_processes) = match role {
        Role::First(_) => {
            if let Some(membership) = &membership {
                membership.check_not_running()?;
            }
            (offered, options.predecessors.as_ref())
        }
        Role::Successor(successor) => {
            // Find the errors of the later steps now, before the running cluster node stops.
            load::check_restart(&config, &load::HostWorld::new(options))
                .map_err(|error| error.to_string())?;
            // Refuse cluster settings with which this node could not rejoin its peers.
            if let (Some(old), Some(new)) = (&successor.terms, &settings.terms) {
                old.check_change(new, false).map_err(|error| error.to_string())?;
            }
            let files = listen::SocketFiles::prepare(&listen::addresses(&plan), &plan);
            successor.socket_files = Some(files.map_err(bind_failed)?);
            (Offered::from_predecessor(successor.next_step()?), None)
        }
    };

    let sockets =
        predecessors::take_over(old_processes, || listen::bind(&plan, &offered)).map_err(bind_failed)?;
    drop(offered);

    load::trim_memory(&config);
    if membership.is_some() {
        // Disable transparent huge pages, which saves 18 MB on an idle node. Most cluster nodes are idle
        // standbys. Failure is harmless.
        let _ = prctl::set_thp_disable(true);
        // Huge pages that were allocated earlier still occupy about 6 MB of unused, zero-filled memory.
        // Return it to the kernel. Failure is harmless.
        let _ = sys::release_zero_pages();
    }

    let mut inherited_state = None;
    let layout = match role {
        Role::First(_) => Layout::new(options, &config, &identity),
        Role::Successor(successor) => {
            let state_files = successor.next_step()?;
            inherited_state = Some(Inheritance::new(state_files, successor.is_fallback()));
            Layout::SUCCESSOR
        }
    };
    let helpers = match &membership {
        Some(membership) => PrivilegedHelpers::new(membership)?,
        None => PrivilegedHelpers::default(),
    };
    let mut config_writer =
        ConfigWriter::create(options, &config).map_err(|error| cannot("create a socket pair", &error))?;

    if let (Some((_, writer)), Role::Successor(successor)) = (&mut config_writer, &mut *role) {
        writer.set_running_sources(&successor.sources);
        if !matches!(std::mem::replace(&mut successor.kind, LoadKind::Full), LoadKind::Full) {
            writer.invalidate_startup_check();
        }
    }

    let master_socket = match role {
        Role::First(_) => open_master_socket(options, layout, messages)?,
        Role::Successor(_) => None,
    };
    let pidfile = if layout.has_pidfile() { open_pidfile(options, &config)? } else { None };
    Ok(Startup {
        config,
        identity,
        layout,
        plan,
        sockets,
        settings,
        inherited_state,
        pidfile,
        master_socket,
        membership,
        helpers,
        config_writer,
    })
}

/// Opens the listeners of the master CLI, if there are any.
fn open_master_socket(
    options: &Options,
    layout: Layout,
    messages: &Messages,
) -> Result<Option<MasterSocket>, String> {
    let arguments = MasterSocket::arguments(options);
    if arguments.is_empty() {
        return Ok(None);
    }
    if layout.monitor != Some(MonitorMode::Master) {
        messages
            .warning("config : a master CLI socket was defined, but master-worker mode (-W) is not enabled.");
        return Ok(None);
    }

    match MasterSocket::open(&arguments) {
        Ok(socket) => Ok(Some(socket)),
        Err(error) => {
            messages.alert("config : Cannot create the listener of the master CLI");
            messages.alert(&format!("config : {error}"));
            Err("Can't create the master's CLI.".to_owned())
        }
    }
}

/// Opens the file that `-p` or else `pidfile` names.
fn open_pidfile(options: &Options, config: &Config) -> Result<Option<PidFile>, String> {
    let configured = config.global.pidfile.as_ref().map(|path| path.as_path().to_owned());
    let Some(path) = options.pidfile.clone().or(configured) else { return Ok(None) };
    let pidfile = PidFile::open(&path).map_err(|_| format!("Cannot create pidfile {}", path.display()))?;
    Ok(Some(pidfile))
}

#[cfg(test)]
mod tests {
    use super::*;
    use haproxy_cfg_parser::model::MasterWorker;

    fn layout(set: impl FnOnce(&mut Options, &mut Config)) -> Layout {
        let mut options = Options::default();
        let mut config = Config::default();
        set(&mut options, &mut config);
        let identity = Identity::resolve(&config).unwrap_or_default();
        Layout::new(&options, &config, &identity)
    }

    #[test]
    fn single_process_is_the_default() {
        assert_eq!(layout(|_, _| {}), Layout { background: false, monitor: None });
        assert_eq!(layout(|o, _| o.worker = true).monitor, Some(MonitorMode::Master));
        assert_eq!(layout(|_, c| c.global.chroot = Some("/".into())).monitor, Some(MonitorMode::Transparent));
        let keyword = Some(MasterWorker::default());
        assert_eq!(layout(|_, c| c.global.master_worker = keyword).monitor, Some(MonitorMode::Master));
    }

    #[test]
    fn debugging_and_systemd_stay_in_the_foreground() {
        assert!(layout(|o, _| o.daemon = true).background);
        assert!(layout(|_, c| c.global.daemon = true).background);

        let with_daemon_keyword = |flags: Options| {
            layout(|options, config| {
                *options = flags;
                config.global.daemon = true;
            })
        };
        assert!(!with_daemon_keyword(Options { foreground: true, ..Options::default() }).background);
        assert!(!layout(|o, _| *o = Options { debug: true, daemon: true, ..Options::default() }).background);
        assert!(
            !with_daemon_keyword(Options { worker: true, notify: true, ..Options::default() }).background
        );
        assert!(with_daemon_keyword(Options { worker: true, ..Options::default() }).background);
    }

    #[test]
    fn pid_file_is_written_only_by_masters_and_daemons() {
        assert!(!layout(|_, _| {}).has_pidfile());
        assert!(!layout(|_, c| c.global.chroot = Some("/".into())).has_pidfile());
        assert!(layout(|o, _| o.worker = true).has_pidfile());
        assert!(layout(|_, c| c.global.daemon = true).has_pidfile());
    }
}
