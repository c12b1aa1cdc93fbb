//! The process that a master starts in order to replace its worker. It starts like any lb, in the steps that the
//! master requests (`monitor::master::replace`), forks the worker, and stays as that worker's monitor.

use super::exit::WorkerExit;
use super::master::SIGNALS;
use super::supervisor::Supervisor;
use crate::channel::protocol::{MasterSettings, Message};
use crate::channel::{ConfigHost, Control, Envelope, PushHandler, ReloadOutcome, RequestId};
use crate::cli::message::Messages;
use crate::cli::transcript::Transcript;
use crate::cli::version;
use crate::load::fixed::RejoinSettings;
use crate::load::{LoadKind, SavedFile};
use crate::sys;
use crate::sys::signals::{Signals, take_blocked_stop_signal, wait};
use haproxy_cfg_parser::Severity;
use lb_engine::listen::SocketFiles;
use lb_proxy::change::deploy::{Bundle, FilesVerdict};
use lb_wire::operation;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::io;
use std::os::fd::{AsFd, OwnedFd, RawFd};

/// A successor's link to the master during startup.
pub(crate) struct Successor {
    master: Control,
    /// The master's request for the startup step that is in progress, which awaits its reply.
    request: RequestId,
    /// Restores the Unix socket files of the old worker if this process fails.
    pub(crate) socket_files: Option<SocketFiles>,
    /// The configuration files to use instead of those on the disk. If this is empty, the disk is read.
    pub(crate) sources: Vec<SavedFile>,
    /// The files that a version loads from memory, so that the edits on the disk stay out of force.
    pub(crate) kind: LoadKind,
    /// The data directory of the cluster node that this process replaces.
    pub(crate) data_dir: Option<String>,
    /// The running cluster settings on which all nodes must agree. The new configuration must not conflict with them.
    pub(crate) terms: Option<Box<RejoinSettings>>,
}

impl Successor {
    /// Adopts the channel with the descriptor `number`, and copies all startup messages to the master.
    pub(crate) fn connect(number: &str, messages: &Messages) -> Option<Self> {
        let number: RawFd = number.parse().ok()?;
        let master = Control::from(sys::inherited(number).ok()?);
        nix::unistd::close(number).ok()?;

        let Ok(Some(Envelope { id, message, mut fds, .. })) = master.read() else { return None };
        let Message::Load { sources, data_dir, terms } = message else {
            return None;
        };
        messages.copy_until_started(fds.pop()?.into());
        let kind = LoadKind::from_fds(fds).ok()?;
        Some(Self { master, request: id, socket_files: None, sources, kind, data_dir, terms })
    }

    /// Returns whether this process starts the running configuration again instead of the files on the disk, as after
    /// another successor has failed.
    pub(crate) fn is_fallback(&self) -> bool {
        !self.sources.is_empty()
    }

    /// Reports the success of a step, waits for the next one, and returns the descriptors for it.
    pub(crate) fn next_step(&mut self) -> Result<Vec<OwnedFd>, String> {
        if take_blocked_stop_signal() {
            return Err("A signal has cancelled the reload.".to_owned());
        }
        match self.master.reply(self.request, Message::Done, Vec::new()).and_then(|()| self.master.read()) {
            Ok(Some(Envelope { id, message: Message::Bind | Message::Start, fds, .. })) => {
                self.request = id;
                Ok(fds)
            }
            Ok(Some(Envelope { message: Message::Failed(error), .. })) => Err(error),
            _ => Err("The master has cancelled the reload.".to_owned()),
        }
    }

    /// Supervises the forked `worker`, and returns its exit code.
    pub(crate) fn supervise(
        self,
        worker: Pid,
        channel: Control,
        supervisor: Supervisor,
        settings: MasterSettings,
        messages: &Messages,
    ) -> io::Result<u8> {
        let mut signals = Signals::install(SIGNALS)?;
        let is_ready = channel.await_ready();
        if is_ready && !signals.has_stop_signal() {
            if let Some(files) = self.socket_files {
                files.commit();
            }
            messages.started();
            let version = version::VERSION.to_owned();
            let started = Message::Started { worker: worker.as_raw(), version, settings };
            self.master.reply(self.request, started, vec![channel.as_fd().try_clone_to_owned()?])?;
        }

        let mut monitor =
            WorkerMonitor { master: self.master, worker, channel, supervisor, signals, messages };
        loop {
            if let Some(exit) = WorkerExit::reap(worker)? {
                monitor.supervisor.join_helpers();
                return Ok(exit.code());
            }
            monitor.handle_next_event(&LoadKind::Full)?;
        }
    }
}

/// The state of a successor once its worker runs.
struct WorkerMonitor<'a> {
    master: Control,
    worker: Pid,
    channel: Control,
    supervisor: Supervisor,
    signals: Signals,
    messages: &'a Messages,
}

impl WorkerMonitor<'_> {
    /// Waits for one event and handles it. Returns the outcome of a reload if the master has sent one.
    ///
    /// `kind` selects which files are reread if the master requests a reload, because that request does not specify it.
    fn handle_next_event(&mut self, kind: &LoadKind) -> io::Result<Option<ReloadOutcome>> {
        let writer = self.supervisor.config_writer.as_ref().map(AsFd::as_fd);
        let sources = [Some(self.master.as_fd()), writer, Some(self.signals.as_fd())];
        let [has_request, has_push, _] = wait(&sources, self.signals.deadline())?;

        for signal in self.signals.take_pending().into_iter().filter(|signal| *signal != Signal::SIGCHLD) {
            let _ = kill(self.worker, signal); // fails if the worker has exited
        }
        if has_request {
            return self.serve_master(kind);
        }
        if has_push && let Some(mut writer) = self.supervisor.config_writer.take() {
            let is_open = writer.serve(self);
            if is_open {
                self.supervisor.config_writer = Some(writer);
            }
        }
        Ok(None)
    }

    fn serve_master(&mut self, kind: &LoadKind) -> io::Result<Option<ReloadOutcome>> {
        let request = self.master.read()?.ok_or(io::ErrorKind::UnexpectedEof)?;
        let reply = match request.message {
            Message::Reloaded { success, logs } => return Ok(Some(ReloadOutcome { success, logs })),
            Message::Reload { hard, number } => {
                let _reload = number.map(|number| operation::reload(number).entered());
                let (result, logs) = self.messages.record(|| {
                    let result = self.supervisor.reload(&self.channel, kind, hard, &mut self.signals);
                    // The master prints the error, but has not read the files.
                    result.map_err(|error| self.messages.masked(&error))
                });
                Message::Attempted { result, logs }
            }
            Message::JoinHelpers => {
                self.supervisor.join_helpers();
                Message::Done
            }
            _ => Message::Failed("The worker's monitor received an unexpected request.".to_owned()),
        };
        self.master.reply(request.id, reply, Vec::new())?;
        Ok(None)
    }

    /// Requests a reload from the master, and serves the master's requests until it reports the outcome.
    fn request_reload(&mut self, kind: &LoadKind) -> io::Result<ReloadOutcome> {
        self.master.send(Message::ReloadWanted, kind.to_fds()?)?;
        loop {
            if let Some(outcome) = self.handle_next_event(kind)? {
                return Ok(outcome);
            }
        }
    }
}

impl ConfigHost for WorkerMonitor<'_> {
    fn check(&mut self, changes: Bundle, kind: &LoadKind) -> Result<String, Transcript> {
        self.supervisor.reloader.check(changes, kind, None)
    }

    fn check_installed(&mut self) -> FilesVerdict {
        self.supervisor.reloader.check_installed()
    }

    fn reload(&mut self, kind: &LoadKind) -> ReloadOutcome {
        let failed = |error| ReloadOutcome {
            success: false,
            logs: Transcript::from_message(
                Severity::Alert,
                &crate::cli::message::cannot("reach the master", &error),
            ),
        };
        self.request_reload(kind).unwrap_or_else(failed)
    }
}
