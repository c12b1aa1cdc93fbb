//! Runs the `notify-master`, `notify-backup`, `notify-fault` and `notify-stop` scripts of one VIP group.
//!
//! As in keepalived, a script receives only its configured arguments, runs once per transition, and has no
//! influence on the VIPs.

use super::state::{Observation, State, Transitions};
use crate::track::{Account, child};
use lb_core::process::{self, Severity};
use nix::errno::Errno;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, recv, send, socketpair};
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;
use std::{io, thread};

/// A command that runs when the group enters `state`.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct StateScript {
    pub state: State,
    /// The executable followed by its arguments.
    pub words: Vec<String>,
    pub limit: Duration,
    pub account: Option<Account>,
}

/// The node's end of the channel to a [`StateRunner`].
#[derive(Debug)]
pub(crate) struct StateSender {
    socket: OwnedFd,
    transitions: Transitions,
    /// The latest state, while slow scripts keep the socket full.
    unsent: Option<State>,
}

/// The privileged end, which runs the scripts.
#[derive(Debug)]
pub(crate) struct StateRunner {
    socket: OwnedFd,
    scripts: Vec<StateScript>,
}

impl StateSender {
    pub(crate) fn open(scripts: Vec<StateScript>) -> io::Result<(Self, StateRunner)> {
        let (ours, theirs) =
            socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)?;
        let sender = Self { socket: ours, transitions: Transitions::default(), unsent: None };
        Ok((sender, StateRunner { socket: theirs, scripts }))
    }

    /// Triggers the scripts of any state that the group enters. Does not block.
    pub(crate) fn observe(&mut self, seen: Observation, now: Duration) {
        self.unsent = self.transitions.step(seen, now).or(self.unsent).filter(|state| {
            let packet = postcard::to_allocvec(state).unwrap_or_default();
            let flags = MsgFlags::MSG_NOSIGNAL | MsgFlags::MSG_DONTWAIT;
            send(self.socket.as_raw_fd(), &packet, flags) == Err(Errno::EAGAIN)
        });
    }
}

impl StateRunner {
    /// Runs the scripts of each state in turn, until the node stops or dies.
    pub(crate) fn run(self) {
        let mut last = None;
        let is_orderly = loop {
            match self.receive() {
                Some(State::Stop) => break true,
                Some(state) => self.enter(*last.insert(state)),
                None => break false,
            }
        };
        // Give the scripts a chance to undo the work of `notify-master`.
        if last == Some(State::Master) {
            self.enter(if is_orderly { State::Backup } else { State::Fault });
        }
        // A node that failed to start has entered no state, and another instance may be running.
        if last.is_some() {
            self.enter(State::Stop);
        }
    }

    fn receive(&self) -> Option<State> {
        let mut packet = [0];
        loop {
            match recv(self.socket.as_raw_fd(), &mut packet, MsgFlags::empty()) {
                Ok(1) => return postcard::from_bytes(&packet).ok(),
                Err(Errno::EINTR) => {}
                _ => return None,
            }
        }
    }

    fn enter(&self, state: State) {
        for script in self.scripts.iter().filter(|script| script.state == state) {
            let Some((program, arguments)) = script.words.split_first() else { continue };
            let mut command = child::command(program, script.account.as_ref());
            let wait = |pause| {
                thread::sleep(pause);
                true
            };
            if let Some(Err(problem)) = child::run(command.args(arguments), script.limit, wait) {
                let text = format!("cluster: state script '{}' {problem}.", script.words.join(" "));
                process::report(Severity::Warning, &text);
            }
        }
    }
}
