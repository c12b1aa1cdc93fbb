//! `program` sections: external programs that the monitor starts and stops together with the worker.

use super::exit::SIGNAL_EXIT_BASE;
use crate::channel::protocol::MasterSettings;
use crate::cli::message::Messages;
use crate::load::program::{ProgramSettings, command};
use crate::sys;
use haproxy_cfg_parser::ByteString;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

/// Time that the programs get to exit after the worker, before they are killed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of programs from before a reload that may still be running. Beyond it, the oldest is killed.
const MAX_FORMER: usize = 50;

/// The running programs.
#[derive(Default)]
pub(crate) struct Programs(Vec<RunningProgram>);

struct RunningProgram {
    name: String,
    child: Child,
    started: Instant,
    /// Whether a reload has signalled the program to stop.
    is_former: bool,
}

impl RunningProgram {
    fn signal(&self, signal: Signal) {
        // This cannot hit another process, because the child has not been reaped.
        let _ = kill(Pid::from_raw(self.child.id().cast_signed()), signal);
    }
}

impl Programs {
    /// Starts the programs of `config`. On a reload, their earlier instances receive SIGUSR1, except those with
    /// `no option start-on-reload`, which keep running. Returns false if a program could not be started.
    pub(super) fn apply(&mut self, config: &MasterSettings, is_detaching: bool, messages: &Messages) -> bool {
        let sections = &config.programs;
        let is_kept =
            |name: &str| sections.iter().any(|section| section.name == name && section.kept_on_reload);
        for running in self.0.iter_mut().filter(|running| !running.is_former && !is_kept(&running.name)) {
            running.is_former = true;
            running.signal(Signal::SIGUSR1);
        }
        let former = self.0.iter().filter(|running| running.is_former);
        for running in former.rev().skip(MAX_FORMER) {
            running.signal(Signal::SIGKILL);
        }

        let mut all_started = true;
        for section in sections {
            let name = &section.name;
            if self.0.iter().any(|running| running.name == *name && !running.is_former) {
                continue;
            }
            match spawn(section, config, is_detaching) {
                Ok(child) => {
                    messages.notice(&format!("New program '{name}' ({}) forked", child.id()));
                    self.0.push(RunningProgram {
                        name: name.clone(),
                        child,
                        started: Instant::now(),
                        is_former: false,
                    });
                }
                Err(error) => {
                    messages
                        .alert(&format!("Cannot execute program '{name}': {}.", crate::sys::reason(&error)));
                    all_started = false;
                }
            }
        }
        all_started
    }

    pub(super) fn signal(&self, signal: Signal) {
        for running in &self.0 {
            running.signal(signal);
        }
    }

    /// Reaps the programs that have exited. Returns the exit code of a current program that has failed.
    pub(super) fn reap(&mut self, messages: &Messages) -> Option<u8> {
        let mut failure = None;
        self.0.retain_mut(|running| {
            let Ok(Some(status)) = running.child.try_wait() else { return true };
            let code = status.code().unwrap_or_else(|| SIGNAL_EXIT_BASE + status.signal().unwrap_or(0));
            let cause = status.signal().map_or_else(|| "Exit".to_owned(), sys::signal_name);
            let age = if running.is_former { "Former" } else { "Current" };
            let name = &running.name;
            let pid = running.child.id();
            let text = format!("{age} program '{name}' ({pid}) exited with code {code} ({cause})");

            let was_stopped = matches!(code - SIGNAL_EXIT_BASE, libc::SIGINT | libc::SIGTERM);
            if running.is_former || code == 0 || was_stopped {
                messages.warning(&text);
            } else {
                messages.alert(&text);
                failure = u8::try_from(code).ok();
            }
            false
        });
        failure
    }

    /// Terminates the remaining programs and waits for them.
    pub(super) fn stop(&mut self, messages: &Messages) {
        self.signal(Signal::SIGTERM);
        let deadline = Instant::now() + EXIT_TIMEOUT;
        while !self.0.is_empty() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(10));
            self.reap(messages);
        }
        self.signal(Signal::SIGKILL);
    }

    /// Returns the PID, name and uptime of each program, for `show proc`.
    pub(super) fn list(&self) -> Vec<(u32, String, Duration)> {
        self.0
            .iter()
            .map(|running| (running.child.id(), running.name.clone(), running.started.elapsed()))
            .collect()
    }
}

fn spawn(section: &ProgramSettings, config: &MasterSettings, is_detaching: bool) -> io::Result<Child> {
    let mut command = command(section)?;
    command.env_clear();
    for (name, value) in &config.environment {
        command.env(name, ByteString::from(value.as_str()).as_os_str());
    }
    if is_detaching {
        // A daemon's programs must not hold the streams of the shell that started it.
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    }
    sys::isolate_child(&mut command);
    command.spawn()
}
