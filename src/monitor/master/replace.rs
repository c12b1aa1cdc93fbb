//! Replaces the worker with a new one, while the old one keeps serving.
//!
//! The master executes lb again. That process, the *successor*, forks the new worker and stays as its monitor.
//!
//! 1. A successor loads the configuration, and binds with the old worker's sockets.
//! 2. The old worker exports its state. In a cluster it also stops its node, because a machine can run only one.
//! 3. The successor starts its worker with that state.
//! 4. The old worker stops accepting, and exits when its connections have ended.

use super::Monitor;
use super::generation::{Generation, SupervisorLink};
use crate::channel::protocol::{MasterSettings, Message};
use crate::channel::{Control, Envelope, LOAD_TIMEOUT, VIP_DRAIN_TIMEOUT};
use crate::cli::message::cannot;
use crate::load::fixed::RejoinSettings;
use crate::load::{LoadKind, SavedFile, limits};
use crate::monitor::exit::WorkerExit;
use crate::sys::{file_id, memory_file};
use haproxy_cfg_parser::Severity;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::waitpid;
use nix::unistd::Pid;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Time for a worker to respond to a request that needs no slow work.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for a failed successor to print its messages and exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

impl Monitor<'_> {
    /// Replaces the worker with one that runs the binary on the disk, and the files that a load of `kind` reads.
    ///
    /// `rejoin_settings` are the running cluster settings on which all nodes must agree. The new worker refuses to
    /// start if its configuration conflicts with them. `None` skips that check. With `hard`, existing connections are
    /// not drained.
    pub(super) fn replace_worker(
        &mut self,
        kind: &LoadKind,
        hard: bool,
        rejoin_settings: Option<Box<RejoinSettings>>,
    ) -> Result<MasterSettings, String> {
        // If the installed binary has been deleted, the running one loads the new configuration.
        let running = self.running_program();
        let running_id = self.current.binary;
        let installed_id = file_id(&self.invocation.program);
        let program = if installed_id.is_some() { self.invocation.program.clone() } else { running.clone() };

        let result = self.hand_over_to(&program, self.load_request(Vec::new(), rejoin_settings), kind, hard);
        if result.is_ok() {
            self.current.binary = installed_id.or(running_id);
        } else if self.current.has_left_cluster && !self.signals.has_stop_signal() {
            // A worker cannot restart its cluster node, so another successor starts the running binary with the running
            // configuration. The reload still counts as failed.
            self.messages
                .progress(Severity::Warning, "Restarting the cluster node with the previous configuration.");
            let load = self.load_request(self.settings.cluster_sources.clone(), None);
            match self.hand_over_to(&running, load, &LoadKind::Full, false) {
                Ok(_) => self.current.binary = running_id,
                Err(error) => self.messages.progress(
                    Severity::Alert,
                    &format!("{error} This node stays out of the cluster until a reload succeeds."),
                ),
            }
        }
        result
    }

    /// Replaces a worker that has a stuck thread. Nobody has requested a reload, so the binary and the configuration
    /// stay the same, whatever is on the disk.
    pub(super) fn replace_stuck_worker(&mut self) {
        self.messages.warning("Starting a new worker, because a thread is stuck.");
        let program = self.running_program();
        let binary = self.current.binary;
        let was_responsive = self.current.ping(&mut self.signals).is_ok();
        let load = self.load_request(self.settings.sources(), None);
        let mut result = self.hand_over_to(&program, load, &LoadKind::Full, false);

        // The handover fails if the stuck thread holds a lock on the state, and the worker then stops responding. A
        // failed `ping` marks it as hung, so that the second attempt kills it instead of requesting its state.
        if result.is_err() && was_responsive {
            let is_hung = self.current.ping(&mut self.signals).is_err();
            if is_hung {
                let load = self.load_request(self.settings.sources(), None);
                result = self.hand_over_to(&program, load, &LoadKind::Full, false);
            }
        }

        match result {
            Ok(_) => {
                self.current.binary = binary;
                self.messages.notice("The stuck worker has been replaced.");
            }
            Err(error) => self.messages.alert(&format!("Cannot replace the stuck worker. {error}")),
        }
    }

    /// Returns a path to the current worker's binary, even if an upgrade has replaced the file.
    fn running_program(&self) -> PathBuf {
        if file_id(&self.invocation.program).is_some_and(|id| Some(id) == self.current.binary) {
            return self.invocation.program.clone();
        }
        // The worker runs the same binary as its parent, which is either this process or a successor.
        let pid = if self.current.child == self.current.worker { Pid::this() } else { self.current.child };
        format!("/proc/{pid}/exe").into()
    }

    /// Builds a successor's first request. If `sources` is empty, the successor reads the files on the disk.
    fn load_request(&self, sources: Vec<SavedFile>, rejoin_settings: Option<Box<RejoinSettings>>) -> Message {
        Message::Load { sources, data_dir: self.settings.data_dir.clone(), terms: rejoin_settings }
    }

    /// Executes `program` as a successor, and makes its worker the current one. After a failure, the old worker
    /// resumes. After a success, the caller must set the new worker's `binary`.
    fn hand_over_to(
        &mut self,
        program: &Path,
        load: Message,
        kind: &LoadKind,
        hard: bool,
    ) -> Result<MasterSettings, String> {
        let failed = |error| cannot(&format!("execute {}", program.display()), &error);
        // All listening sockets pass through this process.
        limits::raise_to_hard_limit();
        let log = memory_file::create(&[]).map_err(failed)?;
        let mut load_fds = kind.to_fds().map_err(failed)?;
        load_fds.push(log.try_clone().map_err(failed)?);
        let (successor, successor_end) = Control::pair().map_err(failed)?;
        let child = self.invocation.spawn_successor(program, successor_end.as_fd()).map_err(failed)?;
        drop(successor_end);

        let result = match self.run_startup_steps(&successor, load, load_fds, hard) {
            Ok(Envelope { message: Message::Started { worker, version, settings }, mut fds, .. })
                if !fds.is_empty() =>
            {
                let channel = fds.remove(0).into();
                let monitor = SupervisorLink::Remote(successor);
                let mut generation = Generation::new(Pid::from_raw(worker), channel, monitor, None);
                generation.child = child;
                generation.version = version;
                self.replace_current(generation);
                Ok(settings)
            }
            other => {
                // The channel is readable if the successor has closed it. Test that first, because dropping this end
                // makes the successor exit too.
                let has_exited = crate::sys::signals::is_readable(successor.as_fd());
                drop(successor);
                let code = end_successor(child).code();
                let _ = self.current.channel.send(Message::Resume, Vec::new()); // fails if the worker has exited
                // If the successor has exited on its own, the error only reports the closed channel. The cause is in
                // `log`.
                match other {
                    Err(error) if !has_exited => Err(error),
                    _ => Err(format!("The new worker ({child}) failed to start, with code {code}.")),
                }
            }
        };

        let printed = String::from_utf8_lossy(&memory_file::read(log).unwrap_or_default()).into_owned();
        self.messages.add_to_record(&printed.into());
        result
    }

    /// Takes the successor through its startup, which begins with the request `load`, and returns its last reply.
    fn run_startup_steps(
        &mut self,
        successor: &Control,
        load: Message,
        load_fds: Vec<OwnedFd>,
        hard: bool,
    ) -> Result<Envelope, String> {
        let old = &mut self.current;
        let signals = &mut self.signals;
        successor.call(load, load_fds, LOAD_TIMEOUT, signals)?;

        if old.is_hung {
            // Killing the old worker frees its sockets and VIPs, and the successor starts without them or any state.
            kill_and_reap(old);
            successor.call(Message::Bind, Vec::new(), LOAD_TIMEOUT, signals)?;
            return successor.call(Message::Start, Vec::new(), LOAD_TIMEOUT, signals);
        }

        let sockets = old.channel.call(Message::OfferSockets, Vec::new(), REPLY_TIMEOUT, signals)?;
        successor.call(Message::Bind, sockets.fds, LOAD_TIMEOUT, signals)?;
        // Wait until no other cluster node is restarting.
        old.channel.call(Message::AwaitTurn { hard }, Vec::new(), LOAD_TIMEOUT, signals)?;

        // Only a cluster node has `cluster_sources`, and `Release` stops that node. Record that first, because the node
        // may stop even if the request fails.
        let is_cluster_node = !self.settings.cluster_sources.is_empty();
        old.has_left_cluster = is_cluster_node;
        // A stuck thread may hold a lock on the state, and the worker then never replies. Wait only for its VIPs to
        // drain.
        let timeout = if old.is_stuck { VIP_DRAIN_TIMEOUT + REPLY_TIMEOUT } else { LOAD_TIMEOUT };
        let state = old.channel.call(Message::Release { hard }, Vec::new(), timeout, signals)?;

        // The old node's helpers must have removed the VIPs before the new node starts.
        old.join_helpers(signals)?;
        successor.call(Message::Start, state.fds, LOAD_TIMEOUT, signals)
    }

    /// Makes `new` the current worker, and stops the previous one.
    fn replace_current(&mut self, new: Generation) {
        let mut old = std::mem::replace(&mut self.current, new);
        if old.channel.call(Message::Retire, Vec::new(), REPLY_TIMEOUT, &mut self.signals).is_err() {
            old.signal(Signal::SIGUSR1);
        }
        // The master serves only the current worker's config writer, but polls all that are open.
        if let Some(supervisor) = old.supervisor() {
            supervisor.config_writer = None;
        }
        self.former.insert(0, old);
    }
}

/// Kills a hung worker, and waits up to [`REPLY_TIMEOUT`] for it to exit.
fn kill_and_reap(hung: &mut Generation) {
    // The call fails only if the worker has already exited.
    let _ = kill(hung.worker, Signal::SIGKILL);
    let deadline = Instant::now() + REPLY_TIMEOUT;
    loop {
        let reaped = hung.reap();
        if reaped.is_err() || hung.exit.is_some() || Instant::now() >= deadline {
            break;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Reaps a successor whose channel is closed, killing it if necessary.
fn end_successor(child: Pid) -> WorkerExit {
    let deadline = Instant::now() + EXIT_TIMEOUT;
    while Instant::now() < deadline {
        if let Ok(Some(exit)) = WorkerExit::reap(child) {
            return exit;
        }
        std::thread::sleep(POLL_INTERVAL);
    }

    let _ = kill(child, Signal::SIGKILL).and_then(|()| waitpid(child, None)); // nothing else can be done
    WorkerExit::Signal(Signal::SIGKILL)
}
