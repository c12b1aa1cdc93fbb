//! Runs an operator's script as a child process, with a timeout and optionally as another user.

use lb_wire::backoff::Backoff;
use lb_wire::process;
use lb_wire::process::child::{ChildGuard, ChildState};
use nix::sys::signal::Signal;
use nix::unistd::{Group, User};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Maximum interval at which a running script is polled for exit.
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(20);
const POLL_INTERVAL: Backoff = Backoff::new(Duration::from_millis(1), MAX_POLL_INTERVAL);

/// The user and group under which a script runs. The script has no supplementary groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account(User);

impl Account {
    /// Looks up a user, and a group that replaces the user's primary group.
    ///
    /// # Errors
    /// Returns a message that names the unknown user or group.
    pub fn find(user: &str, group: Option<&str>) -> Result<Self, String> {
        let mut user =
            User::from_name(user).ok().flatten().ok_or_else(|| format!("unknown user '{user}'"))?;
        if let Some(name) = group {
            user.gid =
                Group::from_name(name).ok().flatten().ok_or_else(|| format!("unknown group '{name}'"))?.gid;
        }
        Ok(Self(user))
    }
}

/// An unsuccessful run of a script.
pub(crate) struct Failure {
    /// The words that follow the script's name in a log message.
    pub(crate) text: String,
    pub(crate) exit_code: Option<i32>,
}

impl Failure {
    fn new(text: String) -> Self {
        Self { text, exit_code: None }
    }
}

/// Prepares a script for [`run`]. `node` is this node's name.
pub(crate) fn command(program: &str, node: &str, account: Option<&Account>) -> Command {
    let mut command = process::program(program);
    command.stdin(Stdio::null()).env("LB_NODE", node);
    if let Some(Account(user)) = account {
        command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
        command.env("HOME", &user.dir).env("USER", &user.name).env("LOGNAME", &user.name);
    }
    command
}

/// Runs `command`, and returns its result or `None` if it was cancelled. Between polls, `wait` pauses for at
/// most the given time and returns false to cancel. A timeout or cancellation kills the whole process group.
pub(crate) fn run(
    command: &mut Command,
    limit: Duration,
    mut wait: impl FnMut(Duration) -> bool,
) -> Option<Result<(), Failure>> {
    let mut child = match ChildGuard::spawn_group(command) {
        Ok(child) => child,
        Err(error) => return Some(Err(Failure::new(format!("could not be started ({error})")))),
    };

    let mut pause = POLL_INTERVAL.first;
    let outcome = loop {
        match child.poll(limit) {
            Ok(ChildState::Exited(status)) if status.success() => return Some(Ok(())),
            Ok(ChildState::Exited(status)) => {
                return Some(Err(Failure { text: format!("failed ({status})"), exit_code: status.code() }));
            }
            Err(error) => return Some(Err(Failure::new(format!("could not be waited for ({error})")))),
            Ok(ChildState::TimedOut) => {
                break Some(Err(Failure::new(format!("timed out after {} ms", limit.as_millis()))));
            }
            Ok(ChildState::Running) => {
                if !wait(pause) {
                    break None;
                }
                pause = POLL_INTERVAL.after(pause);
            }
        }
    };

    // Kill the process group explicitly. `ChildGuard` would leave the script's children running if the script itself
    // has just exited. An error means that the processes are already gone.
    let _ = child.signal(Signal::SIGKILL);
    let _ = child.wait();
    outcome
}
