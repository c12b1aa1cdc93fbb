//! The master's handle to one worker.
//!
//! Each worker has a privileged [`Supervisor`] that reloads it. The first worker's runs in the master. Every later
//! worker is forked by a *successor*, a new lb process that stays as that worker's monitor and runs its supervisor.

use crate::channel::protocol::{Attempt, Message};
use crate::channel::{Control, Envelope, LOAD_TIMEOUT};
use crate::cli::message::Messages;
use crate::load::LoadKind;
use crate::monitor::exit::WorkerExit;
use crate::monitor::master_cli::WorkerInfo;
use crate::monitor::supervisor::Supervisor;
use crate::sys::signals::{Signals, is_readable};
use crate::sys::{FileId, memory_file};
use lb_wire::operation;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::{Duration, Instant};

/// Time after which a worker that does not respond counts as hung.
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// A worker process and the link to its supervisor.
pub(crate) struct Generation {
    pub(super) worker: Pid,
    /// The master's child: the worker itself, or its monitor.
    pub(super) child: Pid,
    pub(super) channel: Control,
    pub(super) supervisor_link: SupervisorLink,
    pub(super) version: String,
    /// The identity of the worker's executable file, which reveals an upgrade.
    pub(super) binary: Option<FileId>,
    /// Number of reloads since the worker was last the current one.
    pub(super) reloads: u32,
    /// Whether the worker has stopped its cluster node for a successor.
    pub(super) has_left_cluster: bool,
    /// Whether the worker failed to respond at the start of the last reload.
    pub(super) is_hung: bool,
    /// Whether the worker has reported a thread that stays stuck.
    pub(super) is_stuck: bool,
    /// Whether `channel` is still open.
    pub(super) is_connected: bool,
    pub(super) exit: Option<WorkerExit>,
    started: Instant,
}

/// Where a worker's [`Supervisor`] runs.
pub(crate) enum SupervisorLink {
    /// In the master, which has forked its first worker.
    Local(Box<Supervisor>),
    /// In a successor, at the other end of this channel.
    Remote(Control),
    /// The successor has exited.
    Gone,
}

impl Generation {
    pub(crate) fn new(
        worker: Pid,
        channel: Control,
        supervisor_link: SupervisorLink,
        binary: Option<FileId>,
    ) -> Self {
        Self {
            worker,
            child: worker,
            channel,
            supervisor_link,
            version: crate::cli::version::VERSION.to_owned(),
            binary,
            reloads: 0,
            has_left_cluster: false,
            is_hung: false,
            is_stuck: false,
            is_connected: true,
            exit: None,
            started: Instant::now(),
        }
    }

    pub(super) fn info(&self) -> WorkerInfo {
        WorkerInfo {
            pid: self.worker.as_raw(),
            version: self.version.clone(),
            uptime: self.started.elapsed(),
            reloads: self.reloads,
        }
    }

    pub(super) fn signal(&self, signal: Signal) {
        if self.exit.is_none() {
            let _ = kill(self.child, signal); // fails if the child has exited, in which case it is reaped next
        }
    }

    /// Reaps the worker if it has exited, and waits until its VIPs are removed. Returns `None` if the worker is still
    /// running or was reaped earlier.
    pub(super) fn reap(&mut self) -> io::Result<Option<WorkerExit>> {
        if self.exit.is_some() {
            return Ok(None);
        }
        self.exit = WorkerExit::reap(self.child)?;
        if self.exit.is_some() {
            match std::mem::replace(&mut self.supervisor_link, SupervisorLink::Gone) {
                SupervisorLink::Local(mut supervisor) => supervisor.join_helpers(),
                // The child was a successor, which reports the signal that killed its worker as an exit code.
                _ => self.exit = self.exit.map(WorkerExit::decode_signal),
            }
        }
        Ok(self.exit)
    }

    pub(super) fn supervisor(&mut self) -> Option<&mut Supervisor> {
        match &mut self.supervisor_link {
            SupervisorLink::Local(supervisor) => Some(supervisor),
            _ => None,
        }
    }

    /// Returns the descriptor that becomes readable when a configuration is pushed to the worker.
    pub(super) fn push_fd(&self) -> Option<BorrowedFd<'_>> {
        match &self.supervisor_link {
            SupervisorLink::Local(supervisor) => supervisor.config_writer.as_ref().map(AsFd::as_fd),
            SupervisorLink::Remote(monitor) => Some(monitor.as_fd()),
            SupervisorLink::Gone => None,
        }
    }

    /// Tests whether the worker responds and can receive a descriptor, and updates `is_hung`.
    pub(super) fn ping(&mut self, signals: &mut Signals) -> Result<(), String> {
        // If this process has no free descriptor itself, the ping goes without one.
        let fds = match memory_file::create(&[]) {
            Ok(file) => vec![file],
            Err(_) => Vec::new(),
        };
        let reply = self.channel.call(Message::Ping, fds, PING_TIMEOUT, signals);
        self.is_hung = reply.is_err();
        reply.map(drop)
    }

    /// Reads a pending message of the worker, and returns whether it reports a stuck thread.
    pub(super) fn poll_replacement_request(&mut self) -> bool {
        if !self.is_connected || !is_readable(self.channel.as_fd()) {
            return false;
        }
        let received = self.channel.read().ok().flatten();
        self.is_connected = received.is_some();
        self.is_stuck = received.is_some_and(|envelope| matches!(envelope.message, Message::ReloadWanted));
        self.is_stuck
    }

    /// Returns the pending reload request of the worker's monitor, which sends one after it has written a push.
    pub(super) fn take_reload_request(&mut self) -> Option<Envelope> {
        let SupervisorLink::Remote(monitor) = &self.supervisor_link else { return None };
        let mut request = monitor.take_deferred();
        if request.is_none() && is_readable(monitor.as_fd()) {
            request = monitor.read().ok().flatten();
            if request.is_none() {
                self.supervisor_link = SupervisorLink::Gone;
            }
        }
        request.filter(|request| matches!(request.message, Message::ReloadWanted))
    }

    /// Makes the worker's supervisor attempt a reload in place.
    pub(super) fn reload(
        &mut self,
        kind: &LoadKind,
        hard: bool,
        signals: &mut Signals,
        messages: &Messages,
    ) -> Result<Attempt, String> {
        let reply = match &mut self.supervisor_link {
            SupervisorLink::Local(supervisor) => {
                return supervisor.reload(&self.channel, kind, hard, signals);
            }
            SupervisorLink::Remote(monitor) => {
                let request = Message::Reload { hard, number: operation::reload_number() };
                Some(monitor.call(request, Vec::new(), 2 * LOAD_TIMEOUT, signals)?.message)
            }
            SupervisorLink::Gone => None,
        };

        let Some(Message::Attempted { result, logs }) = reply else {
            return Err("The worker did not report the result of the reload.".to_owned());
        };
        messages.add_to_record(&logs);
        result
    }

    /// Waits until the worker's privileged helper threads have removed the VIPs and exited.
    pub(super) fn join_helpers(&mut self, signals: &mut Signals) -> Result<(), String> {
        match &mut self.supervisor_link {
            SupervisorLink::Local(supervisor) => supervisor.join_helpers(),
            SupervisorLink::Remote(monitor) => {
                monitor.call(Message::JoinHelpers, Vec::new(), LOAD_TIMEOUT, signals)?;
            }
            SupervisorLink::Gone => {}
        }
        Ok(())
    }
}
