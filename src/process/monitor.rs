//! The monitor process: it carries no traffic, keeps its privileges, forwards signals to the worker
//! and exits when the worker does.

use super::channel::{Channel, ChannelMessage, Session};
use super::config_writer::{ConfigHost, ConfigWriter};
use super::daemon::Starter;
use super::helpers::HelperThreads;
use super::master_cli::{Master, MasterSocket, ReloadOutcome};
use super::notify::Notify;
use super::reload::Reloader;
use super::signals::{Signals, die_by, wait_for};
use crate::message::Messages;
use crate::sys;
use lb_core::admin::Level;
use nix::poll::PollFlags;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

/// Signals that the monitor handles.
const SIGNALS: &[Signal] = &[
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
    Plain,
}

/// State of the monitor process, which supervises one worker.
pub(crate) struct Monitor<'a> {
    pub(crate) messages: &'a Messages,
    /// Whether the monitor behaves as a master or as a single process.
    pub(crate) mode: MonitorMode,
    /// Sender of systemd status notifications.
    pub(crate) notify: Notify,
    pub(crate) worker: Pid,
    /// Channel to the worker.
    pub(crate) channel: Channel,
    /// The master CLI socket (`-S`).
    pub(crate) master: Option<MasterSocket>,
    /// In daemon mode, the parent that waits for the worker to become ready.
    pub(crate) starter: Starter,
    pub(crate) reloader: Reloader,
    /// Addresses that the worker currently listens on.
    pub(crate) addresses: Vec<String>,
    /// Threads that do privileged work for the worker, such as adding and removing VIPs. They are joined
    /// after the worker exits.
    pub(crate) helpers: HelperThreads,
    /// Replaces the configuration file when another cluster node pushes a new one. Only set with
    /// `shared-config`.
    pub(crate) config_writer: Option<ConfigWriter>,
    pub(super) programs: super::programs::Programs,
}

impl Monitor<'_> {
    /// Runs until the worker exits and returns the exit code. Calls `ready` once the worker accepts
    /// connections.
    ///
    /// # Errors
    /// Fails if setting up signal handling or waiting fails.
    pub(crate) fn run(mut self, ready: impl FnOnce() -> Result<(), String>) -> io::Result<u8> {
        let mut signals = Signals::install(SIGNALS)?;
        let mut ready = Some(ready);
        let mut stop_signal = None; // the last stop signal received
        let mut program_failure = None;
        let (mut is_worker_ready, mut is_reload_requested) = (false, false);
        if !self.programs.apply(&self.reloader.config, self.starter.is_waiting(), self.messages) {
            program_failure = self.on_program_failure(1);
        }
        loop {
            // Poll the channel to the worker only until the worker has sent `Ready`. All its later messages
            // are replies, and the code that sends a request reads the reply itself.
            let channel = ready.as_ref().map(|_| self.channel.as_fd());
            let read = |fd| (fd, PollFlags::POLLIN);
            // Until the worker is ready, do not read requests to rewrite the configuration file.
            let clerk =
                self.config_writer.as_ref().filter(|_| ready.is_none()).map(|clerk| read(clerk.as_fd()));
            let mut sources = vec![Some(read(signals.as_fd())), channel.map(read), clerk];
            // Defer master CLI commands until the worker is ready.
            let master = self.master.iter().filter(|_| ready.is_none());
            sources.extend(master.flat_map(MasterSocket::sources).map(Some));
            let readable = wait_for(&sources, None)?;
            let (worker_readable, writer_readable) =
                (readable.get(1) == Some(&true), readable.get(2) == Some(&true));
            drop(sources);
            if writer_readable && let Some(mut clerk) = self.config_writer.take() {
                let is_open = clerk.serve(&mut MonitorHost { monitor: &mut self });
                self.config_writer = Some(clerk).filter(|_| is_open);
            }
            if worker_readable
                && let Some(ready) = ready.take()
                && let Ok(Some(ChannelMessage::Ready)) = self.channel.receive()
            {
                self.on_worker_ready(ready);
                is_worker_ready = true;
            }
            if ready.is_none()
                && let Some(mut master) = self.master.take()
            {
                master.serve(&mut MonitorHost { monitor: &mut self });
                self.master = Some(master);
            }
            for signal in signals.pending() {
                match signal {
                    Signal::SIGCHLD => {}
                    Signal::SIGINT | Signal::SIGTERM | Signal::SIGUSR1 => {
                        if stop_signal.is_none() && self.mode != MonitorMode::Plain {
                            self.messages.warning("Exiting Master process...");
                        }
                        stop_signal = Some(signal);
                        self.notify.stopping();
                        self.programs.signal(signal);
                        self.forward_signal(signal);
                    }
                    Signal::SIGUSR2 => is_reload_requested = true,
                    Signal::SIGHUP if self.mode != MonitorMode::Plain => is_reload_requested = true,
                    _ => self.forward_signal(signal),
                }
            }
            // A reload that is requested during start-up waits until the worker is ready. One during a stop is
            // dropped, because it would restart the programs and report the service as ready.
            if is_worker_ready && std::mem::take(&mut is_reload_requested) {
                if stop_signal.is_some() || program_failure.is_some() {
                    self.messages.warning("Ignoring the reload signal, because the process is stopping.");
                } else {
                    self.reload_and_record();
                }
            }
            if let Some(code) = self.programs.reap(self.messages).filter(|_| stop_signal.is_none()) {
                program_failure = program_failure.or_else(|| self.on_program_failure(code));
            }
            if let Some(ending) = self.reap()? {
                self.programs.stop(self.messages);
                // Wait for the privileged helpers to remove the VIPs, so that the addresses are gone by the
                // time the monitor exits.
                std::mem::take(&mut self.helpers).wait();
                match self.decide_exit(ending, stop_signal) {
                    MonitorExit::End(code) => return Ok(program_failure.unwrap_or(code)),
                    MonitorExit::DieBy(signal) => die_by(signal),
                }
            }
        }
    }

    fn on_worker_ready(&mut self, ready: impl FnOnce() -> Result<(), String>) {
        if self.mode != MonitorMode::Plain {
            self.messages.notice("Loading success.");
        }
        if let Err(text) = ready() {
            self.messages.alert(&super::in_main(&text));
        }
        self.notify.ready();
        self.starter.ready();
    }

    /// Stops the worker because a program has failed with `code`, unless `no-exit-on-failure` is set. Returns the
    /// monitor's exit code if it stops.
    fn on_program_failure(&self, code: u8) -> Option<u8> {
        if self.reloader.config.global.master_worker.as_ref().is_some_and(|mode| mode.no_exit_on_failure) {
            return None;
        }
        self.messages.alert("exit-on-failure: killing every processes with SIGTERM");
        self.forward_signal(Signal::SIGTERM);
        Some(code)
    }

    /// Reloads the configuration, and records the outcome for the master CLI.
    fn reload_and_record(&mut self) -> ReloadOutcome {
        let outcome = self.reload(false);
        if let Some(master) = &mut self.master {
            master.record_reload(&outcome);
        }
        outcome
    }

    /// Reloads the configuration. Returns whether the worker applied it, and the messages logged.
    fn reload(&mut self, hard: bool) -> ReloadOutcome {
        self.notify.reloading();
        self.messages.notice("Reloading HAProxy");
        let (success, logs) = self.messages.record(|| {
            match self.reloader.reload_in_monitor(&self.channel, &mut self.addresses, hard) {
                Ok(()) => {
                    self.messages.notice("Loading success.");
                    true
                }
                Err(why) => {
                    self.messages.alert(&why);
                    self.messages.warning("Loading failure!");
                    false
                }
            }
        });
        if success {
            // A program that cannot be started is reported, but must not stop the running proxy.
            self.programs.apply(&self.reloader.config, self.starter.is_waiting(), self.messages);
            self.config_writer.iter_mut().for_each(ConfigWriter::loaded);
            self.notify.ready();
        } else {
            self.notify.reload_failed();
        }
        ReloadOutcome { success, logs }
    }

    fn forward_signal(&self, signal: Signal) {
        let _ = kill(self.worker, signal); // fails if the worker has exited, in which case it is reaped next
    }

    fn reap(&self) -> io::Result<Option<WorkerExit>> {
        match waitpid(self.worker, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::Exited(_, code)) => Ok(Some(WorkerExit::Exit(u8::try_from(code).unwrap_or(1)))),
            Ok(WaitStatus::Signaled(_, signal, _)) => Ok(Some(WorkerExit::Signal(signal))),
            Ok(_) | Err(nix::Error::EINTR) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Logs how the worker exited. Returns the exit code or signal with which the monitor process must end.
    fn decide_exit(&self, ending: WorkerExit, stop_signal: Option<Signal>) -> MonitorExit {
        let failed = ending.code() != 0 && !ending.is_stop_signal();
        if let MonitorMode::Plain = self.mode {
            return match ending {
                WorkerExit::Exit(code) => MonitorExit::End(code),
                WorkerExit::Signal(signal) if stop_signal == Some(signal) => MonitorExit::DieBy(signal),
                WorkerExit::Signal(_) => {
                    self.messages.alert(&ending.describe(self.worker));
                    MonitorExit::End(ending.code())
                }
            };
        }
        match ending {
            WorkerExit::Signal(_) => self.messages.alert(&ending.describe(self.worker)),
            WorkerExit::Exit(_) => self.messages.warning(&ending.describe(self.worker)),
        }
        if failed && stop_signal.is_none() {
            self.messages.alert("exit-on-failure: killing every processes with SIGTERM");
        }
        // As in HAProxy, termination by SIGTERM counts as success, but SIGINT does not.
        let code = if ending == WorkerExit::Signal(Signal::SIGTERM) { 0 } else { ending.code() };
        self.messages.warning(&format!("All workers exited. Exiting... ({code})"));
        MonitorExit::End(code)
    }
}

/// How the worker process exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WorkerExit {
    Exit(u8),
    Signal(Signal),
}

impl WorkerExit {
    /// Returns the exit code as a shell reports it, with 128 + N for signal N.
    fn code(self) -> u8 {
        match self {
            Self::Exit(code) => code,
            Self::Signal(signal) => u8::try_from(128 + signal as i32).unwrap_or(255),
        }
    }

    fn is_stop_signal(self) -> bool {
        matches!(self, Self::Signal(Signal::SIGINT | Signal::SIGTERM))
    }

    fn describe(self, worker: Pid) -> String {
        let name = match self {
            Self::Exit(_) => "Exit".to_owned(),
            Self::Signal(signal) => sys::signal_name(signal as i32),
        };
        format!("Current worker ({worker}) exited with code {} ({name})", self.code())
    }
}

/// How the monitor exits: with a code, or by raising a signal.
#[derive(Debug, PartialEq, Eq)]
enum MonitorExit {
    End(u8),
    DieBy(Signal),
}

/// Wrapper through which master CLI commands and configuration pushes call the monitor process, for example
/// to reload.
struct MonitorHost<'a, 'b> {
    monitor: &'a mut Monitor<'b>,
}

impl Master for MonitorHost<'_, '_> {
    fn worker(&self) -> i32 {
        self.monitor.worker.as_raw()
    }

    fn reload(&mut self, hard: bool) -> ReloadOutcome {
        self.monitor.reload(hard)
    }

    fn programs(&self) -> Vec<(u32, String, std::time::Duration)> {
        self.monitor.programs.list()
    }

    fn pass(&mut self, socket: OwnedFd, level: Level, buffered: Vec<u8>) -> io::Result<()> {
        self.monitor.channel.send_session(Session { socket, level, buffered })
    }
}

impl ConfigHost for MonitorHost<'_, '_> {
    fn check(&mut self, text: Vec<u8>) -> Result<String, String> {
        self.monitor.reloader.check(text, None)
    }

    fn reload(&mut self) -> ReloadOutcome {
        self.monitor.reload_and_record()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::sync::Arc;

    fn judge(mode: MonitorMode, ending: WorkerExit, stop_signal: Option<Signal>) -> MonitorExit {
        let messages = Messages::new(true, false);
        let (channel, _) = Channel::pair().unwrap();
        let notify = Notify { enabled: false };
        let starter = Starter::default();
        let reloader = Reloader {
            options: Arc::default(),
            messages: Arc::default(),
            config: Arc::default(),
            threads: 1,
            cluster: None,
            cluster_options: Default::default(),
            identity: None,
            broker: None,
        };
        let monitor = Monitor {
            messages: &messages,
            mode,
            notify,
            worker: Pid::this(),
            channel,
            master: None,
            starter,
            reloader,
            addresses: Vec::new(),
            helpers: HelperThreads::default(),
            config_writer: None,
            programs: Default::default(),
        };
        monitor.decide_exit(ending, stop_signal)
    }

    #[test]
    fn a_master_ends_with_the_code_of_its_worker() {
        assert_eq!(
            judge(MonitorMode::Master, WorkerExit::Signal(Signal::SIGKILL), None),
            MonitorExit::End(137)
        );
        assert_eq!(
            judge(MonitorMode::Master, WorkerExit::Signal(Signal::SIGTERM), Some(Signal::SIGTERM)),
            MonitorExit::End(0)
        );
        assert_eq!(
            judge(MonitorMode::Master, WorkerExit::Signal(Signal::SIGINT), Some(Signal::SIGINT)),
            MonitorExit::End(130)
        );
        assert_eq!(judge(MonitorMode::Master, WorkerExit::Exit(1), None), MonitorExit::End(1));
        assert_eq!(judge(MonitorMode::Master, WorkerExit::Exit(0), None), MonitorExit::End(0));
    }

    #[test]
    fn a_plain_monitor_dies_as_the_single_process_would() {
        let sigint = Signal::SIGINT;
        assert_eq!(
            judge(MonitorMode::Plain, WorkerExit::Signal(sigint), Some(sigint)),
            MonitorExit::DieBy(sigint)
        );
        assert_eq!(
            judge(MonitorMode::Plain, WorkerExit::Signal(Signal::SIGKILL), None),
            MonitorExit::End(137)
        );
        assert_eq!(
            judge(MonitorMode::Plain, WorkerExit::Exit(0), Some(Signal::SIGUSR1)),
            MonitorExit::End(0)
        );
    }

    #[test]
    fn worker_exit_uses_haproxys_wording() {
        let pid = Pid::from_raw(7);
        assert_eq!(WorkerExit::Exit(0).describe(pid), "Current worker (7) exited with code 0 (Exit)");
        let killed = WorkerExit::Signal(Signal::SIGKILL).describe(pid);
        assert_eq!(killed, "Current worker (7) exited with code 137 (Killed)");
    }
}
