//! The monitor process: it carries no traffic, keeps its privileges, forwards signals to the worker
//! and exits when the worker does.

use super::attendants::Threads;
use super::channel::{Channel, Session, Word};
use super::clerk::{Clerk, Office};
use super::daemon::Starter;
use super::master_cli::{Master, MasterSocket, Reloaded};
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

/// Externally visible behaviour of the monitor process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Face {
    /// `-W`: behaves like HAProxy's master process, with the same messages and exit codes.
    Master,
    /// The monitor exists only because the worker drops privileges, and behaves like a single
    /// HAProxy process.
    Plain,
}

/// State of the monitor process, which supervises one worker.
pub(crate) struct Monitor<'a> {
    pub(crate) messages: &'a Messages,
    /// Whether the monitor behaves as a master or as a single process.
    pub(crate) face: Face,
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
    /// Privileged helper threads of the worker's cluster node, joined after the worker exits.
    pub(crate) attendants: Threads,
    /// The config writer, if `shared-config` lets other nodes replace the configuration file.
    pub(crate) clerk: Option<Clerk>,
}

impl Monitor<'_> {
    /// Runs until the worker exits and returns the exit code. Calls `ready` once the worker accepts
    /// connections.
    ///
    /// # Errors
    /// Fails if setting up signal handling or waiting fails.
    pub(crate) fn run(mut self, ready: impl FnOnce() -> Result<(), String>) -> io::Result<u8> {
        let mut signals = Signals::take(SIGNALS)?;
        let mut ready = Some(ready);
        let mut asked = None; // the last stop signal received
        loop {
            // After `Ready`, the worker only sends responses, so the channel need not be polled.
            let channel = ready.as_ref().map(|_| self.channel.as_fd());
            let read = |fd| (fd, PollFlags::POLLIN);
            // Defer config writer requests until the worker is ready.
            let clerk = self.clerk.as_ref().filter(|_| ready.is_none()).map(|clerk| read(clerk.as_fd()));
            let mut sources = vec![Some(read(signals.as_fd())), channel.map(read), clerk];
            // Defer master CLI commands until the worker is ready.
            let master = self.master.iter().filter(|_| ready.is_none());
            sources.extend(master.flat_map(MasterSocket::sources).map(Some));
            let readable = wait_for(&sources, None)?;
            let (spoken, asked_for) = (readable.get(1) == Some(&true), readable.get(2) == Some(&true));
            drop(sources);
            if asked_for && let Some(mut clerk) = self.clerk.take() {
                let goes_on = clerk.serve(&mut Serving { monitor: &mut self });
                self.clerk = Some(clerk).filter(|_| goes_on);
            }
            if spoken
                && let Some(ready) = ready.take()
                && let Ok(Some(Word::Ready)) = self.channel.receive()
            {
                self.announce(ready);
            }
            if ready.is_none()
                && let Some(mut master) = self.master.take()
            {
                master.serve(&mut Serving { monitor: &mut self });
                self.master = Some(master);
            }
            for signal in signals.arrived() {
                match signal {
                    Signal::SIGCHLD => {}
                    Signal::SIGINT | Signal::SIGTERM | Signal::SIGUSR1 => {
                        if asked.is_none() && self.face != Face::Plain {
                            self.messages.warning("Exiting Master process...");
                        }
                        asked = Some(signal);
                        self.notify.stopping();
                        self.pass(signal);
                    }
                    Signal::SIGUSR2 => self.reload_by_signal(ready.is_none()),
                    Signal::SIGHUP if self.face != Face::Plain => self.reload_by_signal(ready.is_none()),
                    _ => self.pass(signal),
                }
            }
            if let Some(ending) = self.reap()? {
                // Wait for the helpers to remove the VIPs before the worker's exit becomes visible.
                std::mem::take(&mut self.attendants).wait();
                match self.judge(ending, asked) {
                    Verdict::End(code) => return Ok(code),
                    Verdict::DieBy(signal) => die_by(signal),
                }
            }
        }
    }

    fn announce(&mut self, ready: impl FnOnce() -> Result<(), String>) {
        if self.face != Face::Plain {
            self.messages.notice("Loading success.");
        }
        if let Err(text) = ready() {
            self.messages.alert(&super::in_main(&text));
        }
        self.notify.ready();
        self.starter.ready();
    }

    fn reload_by_signal(&mut self, is_ready: bool) {
        let outcome = self.reload(is_ready, false);
        if let Some(master) = &mut self.master {
            master.note(&outcome);
        }
    }

    /// Reloads the configuration. Returns whether the worker applied it, and the messages logged.
    fn reload(&mut self, is_ready: bool, hard: bool) -> Reloaded {
        if !is_ready {
            let logs = "The worker is not ready yet.\n".to_owned();
            return Reloaded { success: false, logs };
        }
        self.notify.reloading();
        self.messages.notice("Reloading HAProxy");
        let (success, logs) =
            self.messages.record(|| match self.reloader.through(&self.channel, &mut self.addresses, hard) {
                Ok(()) => {
                    self.messages.notice("Loading success.");
                    true
                }
                Err(why) => {
                    self.messages.alert(&why);
                    self.messages.warning("Loading failure!");
                    false
                }
            });
        if success {
            self.clerk.iter_mut().for_each(Clerk::loaded);
            self.notify.ready();
        } else {
            self.notify.reload_failed();
        }
        Reloaded { success, logs }
    }

    fn pass(&self, signal: Signal) {
        let _ = kill(self.worker, signal); // fails if the worker has exited, in which case it is reaped next
    }

    fn reap(&self) -> io::Result<Option<Ending>> {
        match waitpid(self.worker, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::Exited(_, code)) => Ok(Some(Ending::Exit(u8::try_from(code).unwrap_or(1)))),
            Ok(WaitStatus::Signaled(_, signal, _)) => Ok(Some(Ending::Signal(signal))),
            Ok(_) | Err(nix::Error::EINTR) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Logs how the worker exited and decides how the monitor exits.
    fn judge(&self, ending: Ending, asked: Option<Signal>) -> Verdict {
        let failed = ending.code() != 0 && !ending.is_asked_for();
        if let Face::Plain = self.face {
            return match ending {
                Ending::Exit(code) => Verdict::End(code),
                Ending::Signal(signal) if asked == Some(signal) => Verdict::DieBy(signal),
                Ending::Signal(_) => {
                    self.messages.alert(&ending.describe(self.worker));
                    Verdict::End(ending.code())
                }
            };
        }
        match ending {
            Ending::Signal(_) => self.messages.alert(&ending.describe(self.worker)),
            Ending::Exit(_) => self.messages.warning(&ending.describe(self.worker)),
        }
        if failed && asked.is_none() {
            self.messages.alert("exit-on-failure: killing every processes with SIGTERM");
        }
        // As in HAProxy, termination by SIGTERM counts as success, but SIGINT does not.
        let code = if ending == Ending::Signal(Signal::SIGTERM) { 0 } else { ending.code() };
        self.messages.warning(&format!("All workers exited. Exiting... ({code})"));
        Verdict::End(code)
    }
}

/// How the worker process exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    Exit(u8),
    Signal(Signal),
}

impl Ending {
    /// Returns the exit code as a shell reports it, with 128 + N for signal N.
    fn code(self) -> u8 {
        match self {
            Self::Exit(code) => code,
            Self::Signal(signal) => u8::try_from(128 + signal as i32).unwrap_or(255),
        }
    }

    fn is_asked_for(self) -> bool {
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
enum Verdict {
    End(u8),
    DieBy(Signal),
}

/// Adapter that exposes the monitor to the master CLI and the config writer.
struct Serving<'a, 'b> {
    monitor: &'a mut Monitor<'b>,
}

impl Master for Serving<'_, '_> {
    fn worker(&self) -> i32 {
        self.monitor.worker.as_raw()
    }

    fn reload(&mut self, hard: bool) -> Reloaded {
        self.monitor.reload(true, hard)
    }

    fn pass(&mut self, socket: OwnedFd, level: Level, said: Vec<u8>) -> io::Result<()> {
        self.monitor.channel.send_session(Session { socket, level, said })
    }
}

impl Office for Serving<'_, '_> {
    fn check(&mut self, text: Vec<u8>) -> Result<String, String> {
        self.monitor.reloader.check(text, None)
    }

    fn reload(&mut self) -> Reloaded {
        let outcome = self.monitor.reload(true, false);
        if let Some(master) = &mut self.monitor.master {
            master.note(&outcome);
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::sync::Arc;

    fn judge(face: Face, ending: Ending, asked: Option<Signal>) -> Verdict {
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
            identity: None,
            broker: None,
        };
        let monitor = Monitor {
            messages: &messages,
            face,
            notify,
            worker: Pid::this(),
            channel,
            master: None,
            starter,
            reloader,
            addresses: Vec::new(),
            attendants: Threads::default(),
            clerk: None,
        };
        monitor.judge(ending, asked)
    }

    #[test]
    fn a_master_ends_with_the_code_of_its_worker() {
        assert_eq!(judge(Face::Master, Ending::Signal(Signal::SIGKILL), None), Verdict::End(137));
        assert_eq!(
            judge(Face::Master, Ending::Signal(Signal::SIGTERM), Some(Signal::SIGTERM)),
            Verdict::End(0)
        );
        assert_eq!(
            judge(Face::Master, Ending::Signal(Signal::SIGINT), Some(Signal::SIGINT)),
            Verdict::End(130)
        );
        assert_eq!(judge(Face::Master, Ending::Exit(1), None), Verdict::End(1));
        assert_eq!(judge(Face::Master, Ending::Exit(0), None), Verdict::End(0));
    }

    #[test]
    fn a_plain_monitor_dies_as_the_single_process_would() {
        let sigint = Signal::SIGINT;
        assert_eq!(judge(Face::Plain, Ending::Signal(sigint), Some(sigint)), Verdict::DieBy(sigint));
        assert_eq!(judge(Face::Plain, Ending::Signal(Signal::SIGKILL), None), Verdict::End(137));
        assert_eq!(judge(Face::Plain, Ending::Exit(0), Some(Signal::SIGUSR1)), Verdict::End(0));
    }

    #[test]
    fn endings_are_told_in_haproxys_words() {
        let pid = Pid::from_raw(7);
        assert_eq!(Ending::Exit(0).describe(pid), "Current worker (7) exited with code 0 (Exit)");
        let killed = Ending::Signal(Signal::SIGKILL).describe(pid);
        assert_eq!(killed, "Current worker (7) exited with code 137 (Killed)");
    }
}
