//! Runs the `notify-master`, `notify-backup`, `notify-fault` and `notify-stop` scripts of one VIP group.
//!
//! As in keepalived, a script receives only its configured arguments, and has no influence on which node holds
//! the VIPs. It runs once per transition, except that `notify-master` is repeated if another node may have run its own.

use super::Progress;
use super::state::{Observation, State, Transitions};
use crate::track::{Account, child};
use lb_wire::channel::{Channel, Message};
use lb_wire::process::{self, Severity};
use socket2::SockRef;
use std::time::Duration;
use std::{io, thread};

/// A command that runs when the group enters `state`.
#[derive(Clone, Debug)]
pub struct StateScript {
    pub state: State,
    /// The executable followed by its arguments.
    pub words: Vec<String>,
    /// This node's name, passed as `LB_NODE`.
    pub node: String,
    /// Time after which the script is killed.
    pub limit: Duration,
    pub account: Option<Account>,
}

/// The node's end of the channel to a [`StateRunner`].
#[derive(Debug)]
pub struct StateSender {
    channel: Channel<State, MasterResult>,
    has_master_script: bool,
    /// Number of times that `Master` was sent and has no result yet.
    pending_master_runs: u32,
    has_failed: bool,
    transitions: Transitions,
    /// The latest state, if it could not be sent because slow scripts have left the socket's buffer full.
    unsent: Option<State>,
}

/// The privileged end, which runs the scripts.
#[derive(Debug)]
pub(crate) struct StateRunner {
    channel: Channel<MasterResult, State>,
    scripts: Vec<StateScript>,
}

/// Whether all `notify-master` scripts have succeeded.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
struct MasterResult(bool);

impl Message for State {}
impl Message for MasterResult {}

impl StateSender {
    pub(crate) fn open(scripts: Vec<StateScript>) -> io::Result<(Self, StateRunner)> {
        let (ours, theirs) = Channel::pair()?;
        SockRef::from(&ours).set_nonblocking(true)?;
        let sender = Self {
            channel: ours,
            has_master_script: scripts.iter().any(|script| script.state == State::Master),
            pending_master_runs: 0,
            has_failed: false,
            transitions: Transitions::default(),
            unsent: None,
        };
        Ok((sender, StateRunner { channel: theirs, scripts }))
    }

    /// Triggers the scripts of any state that the group enters. Does not block.
    pub fn observe(&mut self, observation: Observation, now: Duration) {
        let unsent = self.unsent.take();
        if let Some(state) = self.transitions.step(observation, now).or(unsent) {
            match self.channel.send(&state) {
                Ok(()) if state == State::Master => self.pending_master_runs += 1,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.unsent = Some(state),
                // Any other error means that the runner has stopped.
                Ok(()) | Err(_) => {}
            }
        }

        while self.pending_master_runs > 0
            && let Ok(MasterResult(succeeded)) = self.channel.receive()
        {
            self.pending_master_runs -= 1;
            self.has_failed = !succeeded;
        }
    }

    /// Returns the progress of the latest run of the `notify-master` scripts, or `None` if there are none.
    pub(crate) fn master_progress(&self) -> Option<Progress> {
        if !self.has_master_script {
            None
        } else if self.pending_master_runs > 0 || self.unsent.is_some() {
            Some(Progress::Pending)
        } else if self.has_failed {
            Some(Progress::Failing)
        } else {
            Some(Progress::Succeeded)
        }
    }
}

impl StateRunner {
    /// Runs the scripts of each state in turn, until the node stops or dies.
    pub(crate) fn run(self) {
        let mut last = None;
        let is_orderly = loop {
            match self.channel.receive() {
                Ok(State::Stop) => break true,
                Ok(state) => {
                    last = Some(state);
                    let succeeded = self.enter(state);
                    if state == State::Master {
                        // This fails only if the node has stopped.
                        let _ = self.channel.send(&MasterResult(succeeded));
                    }
                }
                // Linux reports this once if the node has closed its socket with a result unread. The node's last
                // messages can still be received afterwards.
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {}
                Err(_) => break false,
            }
        };

        // Give the scripts a chance to undo the work of `notify-master`.
        if last == Some(State::Master) {
            self.enter(if is_orderly { State::Backup } else { State::Fault });
        }
        // Skip `notify-stop` if the node never started, because the script could disturb another running instance.
        if last.is_some() {
            self.enter(State::Stop);
        }
    }

    /// Runs the scripts of `state`, and returns whether all have succeeded.
    fn enter(&self, state: State) -> bool {
        let mut succeeded = true;
        for script in self.scripts.iter().filter(|script| script.state == state) {
            let Some((program, arguments)) = script.words.split_first() else { continue };
            let mut command = child::command(program, &script.node, script.account.as_ref());
            let wait = |pause| {
                thread::sleep(pause);
                true
            };
            if let Some(Err(failure)) = child::run(command.args(arguments), script.limit, wait) {
                let text = format!("cluster: state script '{}' {}.", script.words.join(" "), failure.text);
                process::report(Severity::Warning, &text);
                succeeded = false;
            }
        }
        succeeded
    }
}
