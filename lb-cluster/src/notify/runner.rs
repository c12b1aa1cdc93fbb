//! Thread that runs the `notify` command, and the channel that feeds it.

use super::attempts::{Attempts, Job};
use super::queue::Queue;
use super::{Command, Notice, Progress, Verification};
use lb_core::process::{self, Severity};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, killpg};
use nix::sys::socket::{
    AddressFamily, MsgFlags, Shutdown, SockFlag, SockType, recv, send, shutdown, socketpair,
};
use nix::unistd::Pid;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::Stdio;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Interval at which a running command is polled for exit.
const CHILD_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum size of a notification packet, in bytes.
const MAX_PACKET_SIZE: usize = 32;

/// Message from the thread that runs the `notify` command to the cluster node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) enum RunnerEvent {
    /// Progress of the `notify` command for the VIP acquisition in the given Raft term.
    Progress(u64, Progress),
    /// It is time to retry `notify` or to run `notify-verify`. The value is the Raft term in which the node
    /// acquired the VIPs.
    ///
    /// The command runs only once the node has resent its "acquired" notification, to confirm that it still
    /// holds the VIPs. Otherwise a node that was paused could take them back from the new holder.
    Due(u64),
}

/// Creates the notification channel. Its two ends may be used in different processes.
///
/// # Errors
/// Fails if the socket pair cannot be created.
pub fn pair() -> io::Result<(Sender, OwnedFd)> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let (ours, theirs) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, flags)?;
    Ok((Sender { socket: ours, runner: None }, theirs))
}

/// Sends notifications to the thread that runs the `notify` command. If this sender owns that thread,
/// dropping it blocks until the pending notifications have been processed.
#[derive(Debug)]
pub struct Sender {
    socket: OwnedFd,
    runner: Option<Runner>,
}

impl Sender {
    /// Takes ownership of `runner`, the thread that runs the `notify` command, so that dropping this sender
    /// joins the thread.
    pub fn with(mut self, runner: Runner) -> Self {
        self.runner = Some(runner);
        self
    }

    /// Returns the runner's next message without blocking.
    pub(crate) fn event(&self) -> Option<RunnerEvent> {
        let mut packet = [0; MAX_PACKET_SIZE];
        let length = recv(self.socket.as_raw_fd(), &mut packet, MsgFlags::empty()).ok()?;
        postcard::from_bytes(packet.get(..length)?).ok()
    }

    /// Sends a notification without blocking.
    pub fn tell(&self, notice: Notice) {
        let packet = postcard::to_allocvec(&notice).unwrap_or_default();
        if let Err(error) = send(self.socket.as_raw_fd(), &packet, MsgFlags::MSG_NOSIGNAL) {
            tracing::debug!("cluster: cannot send a notification: {error}");
        }
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        if let Some(runner) = self.runner.take() {
            let _ = shutdown(self.socket.as_raw_fd(), Shutdown::Both);
            runner.wait();
        }
    }
}

/// Handle to the thread that runs the `notify` command.
#[derive(Debug)]
pub struct Runner(JoinHandle<()>);

impl Runner {
    /// Spawns the thread that runs `command` for the notifications received on `notices`. The thread exits
    /// once the sender has disconnected and all queued notifications have been processed.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn start(notices: OwnedFd, command: Command) -> io::Result<Self> {
        Self::start_verified(notices, command, None)
    }

    /// Like [`Self::start`], but also takes the optional `notify-verify` command, which checks that traffic
    /// to the VIPs reaches this node after it has acquired them.
    #[doc(hidden)]
    pub fn start_verified(
        notices: OwnedFd,
        command: Command,
        verify: Option<Verification>,
    ) -> io::Result<Self> {
        let work = move || run(&notices, &command, verify.as_ref());
        Ok(Self(thread::Builder::new().name("lb-notify".into()).spawn(work)?))
    }

    /// Waits for the thread to exit.
    pub fn wait(self) {
        let _ = self.0.join();
    }
}

/// Runs the `notify` command for each notification received on `notices`, and the `notify-verify` command
/// if one is configured. Returns once the sender has disconnected and no notification is queued.
fn run(notices: &OwnedFd, command: &Command, verify: Option<&Verification>) {
    let mut inbox = Inbox { notices, queue: Queue::default(), is_open: true, has_received: false };
    let report = |event: RunnerEvent| {
        // Ignore errors: sending fails only if the cluster node at the other end of the socket has stopped.
        let _ = send(
            notices.as_raw_fd(),
            &postcard::to_allocvec(&event).unwrap_or_default(),
            MsgFlags::MSG_NOSIGNAL,
        );
    };
    let mut attempts = Attempts::new(verify.map(|verify| verify.interval));
    let mut scheduled: Option<(Job, Instant)> = None;
    loop {
        let job = match (inbox.queue.pop(), scheduled) {
            (Some(notice), _) => {
                attempts.reset();
                Job::Notify(notice)
            }
            (None, _) if !inbox.is_open => return,
            (None, Some((job, due))) if Instant::now() >= due => {
                inbox.has_received = false;
                report(RunnerEvent::Due(job.term()));
                while inbox.is_open && !inbox.has_received {
                    inbox.wait(None);
                }
                if !inbox.queue.is_empty() {
                    continue;
                }
                job
            }
            (None, _) => {
                inbox.wait(scheduled.map(|(_, due)| due.saturating_duration_since(Instant::now())));
                continue;
            }
        };
        let (program, event, term) = match (job, verify) {
            (Job::Notify(notice), _) => (&command.program, notice.name(), notice.term),
            (Job::Verify(term), verify) => {
                (verify.map_or(&command.program, |verify| &verify.program), "verify", term)
            }
        };
        let result = execute(program, event, term, command, &mut inbox);
        if let Err(problem) = &result {
            process::report(
                Severity::Warning,
                &format!("cluster: notify '{program} {event} {term} ...' {problem}."),
            );
        }
        let (progress, next) = attempts.finish(job, result.is_ok());
        scheduled = next.map(|(job, delay)| (job, Instant::now() + delay));
        if let Some((term, progress)) = progress {
            report(RunnerEvent::Progress(term, progress));
        }
    }
}

/// Receiving end of the notification channel.
struct Inbox<'a> {
    notices: &'a OwnedFd,
    queue: Queue,
    is_open: bool,
    /// Whether any notification has arrived. A duplicate notification also sets this flag, although it is
    /// not queued.
    has_received: bool,
}

impl Inbox<'_> {
    /// Waits at most `limit` for notifications and queues them.
    fn wait(&mut self, limit: Option<Duration>) {
        if !self.is_open {
            return thread::sleep(limit.unwrap_or_default());
        }
        let to_timeout =
            |limit: Duration| PollTimeout::try_from(limit.as_millis() + 1).unwrap_or(PollTimeout::MAX);
        let mut sources = [PollFd::new(self.notices.as_fd(), PollFlags::POLLIN)];
        if poll(&mut sources, limit.map_or(PollTimeout::NONE, to_timeout)).is_ok_and(|ready| ready > 0) {
            self.has_received = true;
            self.is_open = receive(self.notices, &mut self.queue);
            if !self.is_open {
                self.queue.end();
            }
        }
    }
}

/// Queues all received notifications. Returns false if the channel is closed or broken.
fn receive(notices: &OwnedFd, queue: &mut Queue) -> bool {
    let mut packet = [0; MAX_PACKET_SIZE];
    loop {
        match recv(notices.as_raw_fd(), &mut packet, MsgFlags::empty()) {
            Ok(0) => return false,
            Ok(length) => match postcard::from_bytes(packet.get(..length).unwrap_or_default()) {
                Ok(notice) => queue.push(notice),
                Err(_) => return false,
            },
            Err(Errno::EINTR) => {}
            Err(Errno::EAGAIN) => return true,
            Err(_) => return false,
        }
    }
}

/// Runs `program` until it exits, or kills it on timeout. Notifications of VIP changes that arrive in the
/// meantime are queued.
fn execute(
    program: &str,
    event: &str,
    term: u64,
    command: &Command,
    inbox: &mut Inbox<'_>,
) -> Result<(), String> {
    let mut child = process::program(program)
        .args([event, &term.to_string()])
        .args(command.addresses.iter().map(ToString::to_string))
        .env("LB_CLUSTER", &command.cluster)
        .env("LB_NODE", &command.node)
        .stdin(Stdio::null())
        .process_group(0)
        .spawn()
        .map_err(|error| format!("could not be started: {error}"))?;
    let deadline = Instant::now() + command.limit;
    loop {
        match child.try_wait().map_err(|error| format!("could not be waited for: {error}"))? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => return Err(format!("failed ({status})")),
            None if Instant::now() < deadline => inbox.wait(Some(CHILD_POLL_INTERVAL)),
            None => break,
        }
    }
    // Kill the whole process group, including the command's children.
    if let Ok(group) = i32::try_from(child.id()) {
        let _ = killpg(Pid::from_raw(group), Signal::SIGKILL);
    }
    let _ = child.wait();
    Err(format!("timed out and was killed after {} ms", command.limit.as_millis()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::fs;
    use std::path::Path;

    fn command(home: &Path, script: &str, limit: Duration) -> Command {
        let program = home.join("moved");
        // Write the script from a subprocess. If this process opened the file for writing, a child forked
        // by a concurrent test could inherit the descriptor, and executing the script would fail with
        // `ETXTBSY`.
        let write = "printf '#!/bin/sh\\n%s\\n' \"$1\" > \"$0\"; chmod 700 \"$0\"";
        let written =
            std::process::Command::new("sh").args(["-ec", write]).arg(&program).arg(script).status();
        assert!(written.unwrap().success());
        let addresses = vec!["10.0.0.1".parse().unwrap(), "::9".parse().unwrap()];
        let program = program.display().to_string();
        Command { program, limit, cluster: "edge".into(), node: "lb1".into(), addresses }
    }

    fn tell(command: Command, notices: &[(bool, u64)]) {
        let (sender, socket) = pair().unwrap();
        let sender = sender.with(Runner::start(socket, command).unwrap());
        notices.iter().for_each(|(acquired, term)| sender.tell(Notice { acquired: *acquired, term: *term }));
    }

    #[test]
    fn notifications_run_in_order_with_a_final_release() {
        let home = tempfile::tempdir().unwrap();
        let log = home.path().join("log");
        let script = format!("sleep 0.05; echo \"$* $LB_CLUSTER $LB_NODE\" >> {}", log.display());
        tell(command(home.path(), &script, Duration::from_secs(30)), &[(true, 3), (false, 3), (true, 7)]);
        let line = |problem: &str| format!("{problem} 10.0.0.1 ::9 edge lb1\n");
        let expected = ["acquired 3", "released 3", "acquired 7", "released 7"].map(line).concat();
        assert_eq!(fs::read_to_string(log).unwrap(), expected);
    }

    #[test]
    fn command_cannot_inherit_or_gain_realtime_priority() {
        let home = tempfile::tempdir().unwrap();
        let log = home.path().join("log");
        crate::urgency::allow();
        // In `/proc/self/stat`, field 41 is the scheduling policy and field 19 the nice value.
        let script = format!(
            "(cut -d')' -f2 /proc/self/stat | cut -d' ' -f18,40; \
             grep -cE '^Max (nice|realtime) priority +0 +0 ' /proc/self/limits) > {}",
            log.display()
        );
        let command = command(home.path(), &script, Duration::from_secs(30));
        let claimed = thread::spawn(move || {
            crate::urgency::raise_priority();
            tell(command, &[(true, 3)]);
        });
        claimed.join().unwrap();
        assert_eq!(fs::read_to_string(log).unwrap(), "0 0\n2\n");
    }

    #[test]
    fn failed_command_is_repeated_only_while_the_node_confirms_its_lease() {
        let home = tempfile::tempdir().unwrap();
        let log = home.path().join("log");
        let script = format!("echo $1 >> {}; exit 1", log.display());
        let (sender, socket) = pair().unwrap();
        let command = command(home.path(), &script, Duration::from_secs(30));
        let sender = sender.with(Runner::start(socket, command).unwrap());
        for _ in 0..2 {
            sender.tell(Notice { acquired: true, term: 3 });
            while sender.event() != Some(RunnerEvent::Due(3)) {
                thread::sleep(CHILD_POLL_INTERVAL);
            }
        }
        drop(sender);
        assert_eq!(fs::read_to_string(log).unwrap(), "acquired\nacquired\nreleased\n");
    }

    #[test]
    fn hung_command_is_killed_and_the_next_runs() {
        let home = tempfile::tempdir().unwrap();
        let log = home.path().join("log");
        let script = format!("[ $1 = acquired ] && sleep 600; echo $1 >> {}", log.display());
        // The timeout also applies to the second run, which must finish even on a busy machine.
        tell(command(home.path(), &script, Duration::from_secs(2)), &[(true, 3)]);
        assert_eq!(fs::read_to_string(log).unwrap(), "released\n");
    }
}
