//! The monitor process, or master: it carries no traffic, keeps its privileges, reloads or replaces the worker,
//! forwards signals to it and exits when it does.
//!
//! A reload is *in place* if the running worker can switch to the new configuration. Otherwise the master executes
//! lb again. That process, the *successor*, forks the new worker and stays as its monitor (see [`replace`]).
//! A *push* is a configuration that arrives through `lb cluster push` or the HTTP API.

mod generation;
mod replace;

pub(crate) use generation::{Generation, SupervisorLink};

use super::daemon::Starter;
use super::exit::{MonitorExit, WorkerExit};
use super::invocation::Invocation;
use super::master_cli::{Master, MasterSocket, WorkerInfo};
use super::notify::Notify;
use super::pidfile::PidFile;
use super::programs::Programs;
use crate::channel::protocol::{Attempt, MasterSettings, Message};
use crate::channel::reload_socket::ReloadSocket;
use crate::channel::{ConfigHost, Envelope, PushHandler, ReloadOutcome};
use crate::cli::message::Messages;
use crate::cli::transcript::Transcript;
use crate::load::LoadKind;
use crate::sys::file_id;
use crate::sys::signals::{Signals, die_by, is_readable, wait_for};
use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::Severity;
use haproxy_cfg_parser::model::Level;
use lb_proxy::change::deploy::{Bundle, FilesVerdict};
use lb_wire::operation;
use nix::poll::PollFlags;
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::time::Duration;

/// Number of old workers above which the oldest is terminated, unless `mworker-max-reloads` is set.
const MAX_FORMER_WORKERS: usize = 50;

/// Signals that the monitor handles.
pub(crate) const SIGNALS: &[Signal] = &[
    Signal::SIGCHLD,
    Signal::SIGINT,
    Signal::SIGTERM,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
    Signal::SIGHUP,
    Signal::SIGQUIT,
    Signal::SIGTTOU,
    Signal::SIGTTIN,
];

/// Whether the monitor (the process that supervises the worker) presents itself as HAProxy's master or as a
/// single process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MonitorMode {
    /// `-W`: behaves like HAProxy's master process, with the same messages and exit codes.
    Master,
    /// Without `-W`: the monitor and the worker together behave like one HAProxy process. The monitor is only
    /// needed to keep the privileges that the worker drops.
    Transparent,
}

/// The origin of a reload request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReloadOrigin {
    /// A signal or the master CLI.
    Operator,
    /// The config writer, which has already validated the files. The check for compatibility with the peers is
    /// skipped, so that a node that a push has cut off from the cluster can still roll back.
    Push,
}

/// State of the monitor process.
pub(crate) struct Monitor<'a> {
    pub(crate) messages: &'a Messages,
    pub(crate) mode: MonitorMode,
    pub(crate) invocation: Invocation,
    pub(crate) settings: MasterSettings,
    /// Whether a PID file is written in this mode.
    pub(crate) has_pidfile: bool,
    /// `-p`, which overrides `pidfile`.
    pub(crate) pidfile_argument: Option<PathBuf>,
    /// Sender of systemd status notifications.
    pub(crate) notify: Notify,
    pub(crate) signals: Signals,
    /// The last stop signal received.
    pub(crate) stop_signal: Option<Signal>,
    /// The exit code of a `program` whose failure is stopping lb.
    pub(crate) program_failure: Option<u8>,
    pub(crate) current: Generation,
    /// Replaced workers that are finishing their connections, newest first.
    pub(crate) former: Vec<Generation>,
    /// The master CLI socket (`-S`).
    pub(crate) master_socket: Option<MasterSocket>,
    pub(crate) reload_socket: Option<ReloadSocket>,
    /// In daemon mode, the parent that waits for the worker to become ready.
    pub(crate) starter: Starter,
    pub(crate) programs: Programs,
}

impl Monitor<'_> {
    /// Runs until all workers have exited and returns the exit code. Calls `ready_callback` once the first worker
    /// accepts connections.
    ///
    /// # Errors
    /// Fails if waiting fails.
    pub(crate) fn run(mut self, ready_callback: impl FnOnce() -> Result<(), String>) -> io::Result<u8> {
        // The callback is `Some` while the first worker starts. If the start fails, it is dropped without being called.
        let mut ready_callback = Some(ready_callback);
        // A reload that is requested during start-up waits until the worker is ready, as do commands and pushes.
        let mut is_worker_ready = false;
        let mut is_reload_requested = false;
        let programs_started = self.programs.apply(&self.settings, self.starter.is_waiting(), self.messages);
        if !programs_started {
            self.on_program_failure(1);
        }

        loop {
            self.wait(ready_callback.is_some(), is_worker_ready)?;
            if ready_callback.is_some() && is_readable(self.current.channel.as_fd()) {
                let on_ready = ready_callback.take();
                is_worker_ready = self.current.channel.await_ready();
                if is_worker_ready && let Some(on_ready) = on_ready {
                    self.on_worker_ready(on_ready);
                }
            }

            is_reload_requested |= self.handle_signals();
            if is_worker_ready {
                if is_reload_requested {
                    is_reload_requested = false;
                    self.reload_and_record(ReloadOrigin::Operator, &LoadKind::Full);
                }
                self.serve_requests();
            }

            let program_failure = self.programs.reap(self.messages);
            if let Some(code) = program_failure
                && !self.is_stopping()
            {
                self.on_program_failure(code);
            }
            self.reap_workers()?;
            if let Some(exit) = self.current.exit
                && self.former.is_empty()
            {
                return Ok(self.finish(exit));
            }
        }
    }

    /// Serves the master CLI, `lb --reload`, pushes, and a worker's request to be replaced.
    fn serve_requests(&mut self) {
        // The socket is taken out, because its commands need the whole monitor.
        if let Some(mut master_socket) = self.master_socket.take() {
            master_socket.serve(self);
            self.master_socket = Some(master_socket);
        }
        if let Some(request) = self.reload_socket.as_ref().and_then(ReloadSocket::accept) {
            request.respond(&self.reload_and_record(ReloadOrigin::Operator, &LoadKind::Full));
        }
        self.serve_config_writer();
        self.serve_successors();

        let is_stuck = self.current.poll_replacement_request();
        if is_stuck && !self.is_stopping() {
            self.replace_stuck_worker();
        }
    }

    fn workers(&self) -> impl Iterator<Item = &Generation> {
        std::iter::once(&self.current).chain(&self.former)
    }

    fn is_stopping(&self) -> bool {
        self.stop_signal.is_some() || self.program_failure.is_some() || self.current.exit.is_some()
    }

    /// Blocks until there is something to do.
    fn wait(&self, is_worker_starting: bool, is_worker_ready: bool) -> io::Result<()> {
        let read = |fd| (fd, PollFlags::POLLIN);
        let mut sources = vec![read(self.signals.as_fd())];
        if is_worker_starting || (is_worker_ready && self.current.is_connected) {
            sources.push(read(self.current.channel.as_fd()));
        }
        if is_worker_ready {
            sources.extend(self.workers().filter_map(Generation::push_fd).map(read));
            sources.extend(self.reload_socket.as_ref().map(AsFd::as_fd).map(read));
            if let Some(master_socket) = &self.master_socket {
                sources.extend(master_socket.sources());
            }
        }

        wait_for(&sources, self.signals.deadline())?;
        Ok(())
    }

    /// Handles the pending signals. Returns whether one requests a reload.
    fn handle_signals(&mut self) -> bool {
        let mut is_reload_requested = false;
        for signal in self.signals.take_pending() {
            match signal {
                Signal::SIGCHLD => {}
                Signal::SIGINT | Signal::SIGTERM | Signal::SIGUSR1 => {
                    if self.stop_signal.is_none() && self.mode != MonitorMode::Transparent {
                        self.messages.warning("Exiting Master process...");
                    }
                    self.stop_signal = Some(signal);
                    self.notify.stopping();
                    self.programs.signal(signal);
                    for worker in self.workers() {
                        worker.signal(signal);
                    }
                }
                Signal::SIGUSR2 => is_reload_requested = true,
                Signal::SIGHUP if self.mode != MonitorMode::Transparent => is_reload_requested = true,
                _ => self.current.signal(signal),
            }
        }
        is_reload_requested
    }

    /// Serves a pending request of `lb cluster push`, if the current worker's config writer runs in this process.
    fn serve_config_writer(&mut self) {
        let Some(supervisor) = self.current.supervisor() else { return };
        let Some(mut writer) = supervisor.config_writer.take_if(|writer| is_readable(writer.as_fd())) else {
            return;
        };

        // The request may replace the worker, whose writer is then dropped.
        let is_open = writer.serve(self);
        if is_open && let Some(supervisor) = self.current.supervisor() {
            supervisor.config_writer = Some(writer);
        }
    }

    /// Returns a successor's pending request for a reload, and the PID of that successor.
    fn take_reload_request(&mut self) -> Option<(Envelope, Pid)> {
        for worker in std::iter::once(&mut self.current).chain(&mut self.former) {
            if let Some(request) = worker.take_reload_request() {
                return Some((request, worker.child));
            }
        }
        None
    }

    /// Performs the reloads that successors request after a push.
    fn serve_successors(&mut self) {
        while let Some((request, sender)) = self.take_reload_request() {
            let _push = request.push.map(|version| operation::push(version).entered());
            // Only a new worker needs the kind. For a reload in place, the successor reads the files itself.
            let ReloadOutcome { success, logs } = match LoadKind::from_fds(request.fds) {
                Ok(kind) => ConfigHost::reload(self, &kind),
                Err(error) => {
                    let text = crate::cli::message::cannot("receive the pushed files", &error);
                    ReloadOutcome { success: false, logs: Transcript::from_message(Severity::Alert, &text) }
                }
            };
            let sender = self.workers().find(|worker| worker.child == sender);
            if let Some(SupervisorLink::Remote(monitor)) = sender.map(|worker| &worker.supervisor_link) {
                // This fails only if the monitor has exited.
                let _ = monitor.reply(request.id, Message::Reloaded { success, logs }, Vec::new());
            }
        }
    }

    fn on_worker_ready(&mut self, ready: impl FnOnce() -> Result<(), String>) {
        if self.mode != MonitorMode::Transparent {
            self.messages.notice("Loading success.");
        }
        if let Err(text) = ready() {
            self.messages.alert(&crate::cli::message::in_main(&text));
        }
        let logs = self.messages.end_record();
        if let Some(master_socket) = &mut self.master_socket {
            master_socket.record_start(logs.text);
        }
        self.notify.ready();
        self.starter.ready();
    }

    /// Stops the workers because a program has failed with `code`, unless `no-exit-on-failure` is set.
    fn on_program_failure(&mut self, code: u8) {
        if !self.settings.no_exit_on_failure {
            self.program_failure = Some(code);
            self.terminate_workers_after_failure();
        }
    }

    fn terminate_workers_after_failure(&self) {
        if self.mode != MonitorMode::Transparent {
            self.messages.alert("exit-on-failure: killing every processes with SIGTERM");
        }
        for worker in self.workers() {
            worker.signal(Signal::SIGTERM);
        }
    }

    /// Reloads, and records the outcome for the master CLI.
    fn reload_and_record(&mut self, origin: ReloadOrigin, kind: &LoadKind) -> ReloadOutcome {
        let outcome = self.reload_and_notify(origin, kind, false);
        if let Some(master_socket) = &mut self.master_socket {
            master_socket.record_reload(&outcome);
        }
        outcome
    }

    /// Reloads, and reports the progress to the log and to systemd. With `hard`, the existing connections are closed.
    fn reload_and_notify(&mut self, origin: ReloadOrigin, kind: &LoadKind, hard: bool) -> ReloadOutcome {
        let messages = self.messages;
        if self.is_stopping() {
            // A reload would restart the programs and report the service as ready.
            let refuse = || messages.warning("Ignoring the reload signal, because the process is stopping.");
            let ((), logs) = messages.record(refuse);
            return ReloadOutcome { success: false, logs };
        }

        let _reload = operation::next_reload().entered();
        self.notify.reloading();
        messages.notice("Reloading HAProxy");
        let (result, logs) = messages.record(|| {
            let result = self.reload_or_replace_worker(origin, kind, hard);
            match &result {
                Ok(_) => messages.notice("Loading success."),
                Err(error) => {
                    tracing::error!(why = messages.masked(error), "configuration reload failed");
                    messages.alert(error);
                    messages.warning("Loading failure!");
                }
            }
            // The status quotes the error, and the mask ends with the record.
            result.map_err(|error| messages.masked(&error))
        });

        let success = result.is_ok();
        match result {
            Ok(settings) => {
                self.apply_settings(settings, hard);
                self.notify.ready();
            }
            Err(error) => {
                self.notify.reload_failed();
                if origin == ReloadOrigin::Operator && self.settings.reports_causes {
                    // This fails only if the worker has exited, which `reap_workers` reports.
                    let _ = self.current.channel.send(Message::ReloadFailedWith(error), Vec::new());
                }
            }
        }
        ReloadOutcome { success, logs }
    }

    /// Reloads in place if that is equivalent to a fresh start, and otherwise starts a new worker.
    fn reload_or_replace_worker(
        &mut self,
        origin: ReloadOrigin,
        kind: &LoadKind,
        hard: bool,
    ) -> Result<MasterSettings, String> {
        let attempt = if let Err(error) = self.current.ping(&mut self.signals) {
            if !hard {
                return Err(error);
            }
            Attempt::NeedsWorker("the worker does not respond".to_owned())
        } else if file_id(&self.invocation.program).is_some_and(|id| Some(id) != self.current.binary) {
            Attempt::NeedsWorker("the binary has changed".to_owned())
        } else if self.current.has_left_cluster {
            Attempt::NeedsWorker("the cluster node has stopped".to_owned())
        } else {
            self.current.reload(kind, hard, &mut self.signals, self.messages)?
        };

        match attempt {
            Attempt::Applied(settings) => Ok(settings),
            Attempt::NeedsWorker(reason) => {
                self.messages
                    .progress(Severity::Notice, &format!("Starting a new worker, because {reason}."));
                // The new worker checks its cluster settings against the running ones, except after a push.
                let rejoin_settings = match origin {
                    ReloadOrigin::Operator => self.settings.terms.clone(),
                    ReloadOrigin::Push => None,
                };
                self.replace_worker(kind, hard, rejoin_settings)
            }
        }
    }

    /// Applies the master's part of a configuration that the worker now runs. Failures are only reported.
    fn apply_settings(&mut self, settings: MasterSettings, hard: bool) {
        let old = std::mem::replace(&mut self.settings, settings);
        let configured = self.settings.pidfile.as_deref().map(ByteString::from);
        if self.has_pidfile
            && let Some(path) =
                self.pidfile_argument.as_deref().or(configured.as_ref().map(ByteString::as_path))
            && (old.pidfile != self.settings.pidfile || !path.exists())
        {
            let written = PidFile::open(path).and_then(|mut file| file.write());
            if let Err(error) = written {
                let action = format!("create pidfile {}", path.display());
                self.messages.alert(&crate::cli::message::cannot(&action, &error));
            }
        }

        for (index, worker) in self.former.iter_mut().enumerate() {
            worker.reloads = worker.reloads.saturating_add(1);
            let is_too_old = match self.settings.max_reloads {
                Some(max) => worker.reloads > max,
                None => index >= MAX_FORMER_WORKERS,
            };
            if hard || is_too_old {
                worker.signal(Signal::SIGTERM);
            }
        }
        self.programs.apply(&self.settings, self.starter.is_waiting(), self.messages);
    }

    /// Logs and forgets the workers that have exited.
    fn reap_workers(&mut self) -> io::Result<()> {
        for worker in &mut self.former {
            if let Some(exit) = worker.reap()? {
                self.messages.warning(&exit.describe("Former", worker.worker));
            }
        }
        self.former.retain(|worker| worker.exit.is_none());

        let Some(exit) = self.current.reap()? else { return Ok(()) };
        let text = exit.describe("Current", self.current.worker);
        match (self.mode, exit) {
            (MonitorMode::Transparent, WorkerExit::Exit(_)) => {}
            (MonitorMode::Transparent, WorkerExit::Signal(signal)) if self.stop_signal == Some(signal) => {}
            (_, WorkerExit::Signal(_)) => self.messages.alert(&text),
            (_, WorkerExit::Exit(_)) => self.messages.warning(&text),
        }

        if self.stop_signal.is_none() && exit.is_stop_signal() {
            for worker in &self.former {
                worker.signal(Signal::SIGTERM);
            }
        } else if self.stop_signal.is_none() && exit.code() != 0 {
            self.terminate_workers_after_failure();
        }
        Ok(())
    }

    /// Stops the programs and returns the exit code, unless the process must end by a signal.
    fn finish(mut self, exit: WorkerExit) -> u8 {
        self.programs.stop(self.messages);
        let code = match MonitorExit::after(self.mode, exit, self.stop_signal) {
            MonitorExit::End(code) => code,
            MonitorExit::DieBy(signal) => die_by(signal),
        };
        if self.mode != MonitorMode::Transparent {
            self.messages.warning(&format!("All workers exited. Exiting... ({code})"));
        }
        self.program_failure.unwrap_or(code)
    }
}

impl Master for Monitor<'_> {
    fn workers(&self) -> Vec<WorkerInfo> {
        Monitor::workers(self).map(Generation::info).collect()
    }

    fn reload(&mut self, hard: bool) -> ReloadOutcome {
        self.reload_and_notify(ReloadOrigin::Operator, &LoadKind::Full, hard)
    }

    fn environment(&self) -> &[(String, String)] {
        &self.settings.environment
    }

    fn programs(&self) -> Vec<(u32, String, Duration)> {
        self.programs.list()
    }

    fn hand_over_session(
        &mut self,
        worker: i32,
        socket: OwnedFd,
        level: Level,
        buffered: Vec<u8>,
    ) -> io::Result<()> {
        let target = Monitor::workers(self)
            .find(|generation| generation.worker.as_raw() == worker)
            .ok_or(io::ErrorKind::NotFound)?;
        target.channel.send(Message::Session { level, buffered }, vec![socket])?;
        Ok(())
    }
}

impl ConfigHost for Monitor<'_> {
    fn check(&mut self, changes: Bundle, kind: &LoadKind) -> Result<String, Transcript> {
        match self.current.supervisor() {
            Some(supervisor) => supervisor.reloader.check(changes, kind, None),
            None => Err(Transcript::from_message(Severity::Alert, "the worker has been replaced")),
        }
    }

    fn check_installed(&mut self) -> FilesVerdict {
        self.current
            .supervisor()
            .map_or(FilesVerdict::Unavailable, |supervisor| supervisor.reloader.check_installed())
    }

    fn reload(&mut self, kind: &LoadKind) -> ReloadOutcome {
        self.reload_and_record(ReloadOrigin::Push, kind)
    }
}
