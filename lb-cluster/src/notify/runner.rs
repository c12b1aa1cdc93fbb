//! Thread that runs the `notify` command, and the channel that feeds it.

use super::queue::Queue;
use super::{Command, Notice};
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
use std::process::{Child, Stdio};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Interval at which a running command is polled for exit.
const CHILD_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum size of a notification packet, in bytes.
const MAX_PACKET_SIZE: usize = 32;

/// Creates the notification channel. Its two ends may be used in different processes.
///
/// # Errors
/// Fails if the socket pair cannot be created.
pub fn pair() -> io::Result<(Sender, OwnedFd)> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let (ours, theirs) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, flags)?;
    Ok((Sender { socket: ours, runner: None }, theirs))
}

/// Sending end of the notification channel. If it owns the runner thread, dropping it waits for the
/// pending notifications to be processed.
#[derive(Debug)]
pub struct Sender {
    socket: OwnedFd,
    runner: Option<Runner>,
}

impl Sender {
    /// Takes ownership of a runner thread in this process, to join it on drop.
    pub fn with(mut self, runner: Runner) -> Self {
        self.runner = Some(runner);
        self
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
    /// Spawns the thread. It exits once the sender has disconnected and the queue is empty.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn start(notices: OwnedFd, command: Command) -> io::Result<Self> {
        let work = move || run(&notices, &command);
        Ok(Self(thread::Builder::new().name("lb-notify".into()).spawn(work)?))
    }

    /// Waits for the thread to exit.
    pub fn wait(self) {
        let _ = self.0.join();
    }
}

/// Invocation of the `notify` command in progress.
struct Running {
    child: Child,
    notice: Notice,
    deadline: Instant,
}

fn run(notices: &OwnedFd, command: &Command) {
    let mut queue = Queue::default();
    let mut running: Option<Running> = None;
    let mut open = true;
    loop {
        running = running.take().and_then(|running| poll_child(running, command));
        if running.is_none() {
            match queue.pop() {
                Some(notice) => running = start(notice, command),
                None if !open => return,
                None => {}
            }
        }
        let poll_ms = u16::try_from(CHILD_POLL_INTERVAL.as_millis()).unwrap_or(u16::MAX);
        let timeout = if running.is_some() { PollTimeout::from(poll_ms) } else { PollTimeout::NONE };
        if !open {
            thread::sleep(CHILD_POLL_INTERVAL);
        } else if poll(&mut [PollFd::new(notices.as_fd(), PollFlags::POLLIN)], timeout).is_ok_and(|n| n > 0) {
            open = receive(notices, &mut queue);
            if !open {
                queue.end();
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

fn start(notice: Notice, command: &Command) -> Option<Running> {
    let addresses: Vec<_> = command.addresses.iter().map(ToString::to_string).collect();
    let started = process::program(&command.program)
        .args([notice.name(), &notice.term.to_string()])
        .args(&addresses)
        .env("LB_CLUSTER", &command.cluster)
        .env("LB_NODE", &command.node)
        .stdin(Stdio::null())
        .process_group(0)
        .spawn();
    match started {
        Ok(child) => Some(Running { child, notice, deadline: Instant::now() + command.limit }),
        Err(error) => {
            log_failure(command, notice, &format!("could not be started: {error}"));
            None
        }
    }
}

/// Polls the child and kills it on timeout. Returns `None` once it has exited.
fn poll_child(mut running: Running, command: &Command) -> Option<Running> {
    match running.child.try_wait() {
        Ok(None) if Instant::now() < running.deadline => return Some(running),
        Ok(None) => {
            // Kill the whole process group, including the command's children.
            if let Ok(group) = i32::try_from(running.child.id()) {
                let _ = killpg(Pid::from_raw(group), Signal::SIGKILL);
            }
            let _ = running.child.wait();
            let text = format!("timed out and was killed after {} ms", command.limit.as_millis());
            log_failure(command, running.notice, &text);
        }
        Ok(Some(status)) if status.success() => {}
        Ok(Some(status)) => log_failure(command, running.notice, &format!("failed ({status})")),
        Err(error) => log_failure(command, running.notice, &format!("could not be waited for: {error}")),
    }
    None
}

fn log_failure(command: &Command, notice: Notice, problem: &str) {
    let (program, name, term) = (&command.program, notice.name(), notice.term);
    let text = format!("cluster: notify '{program} {name} {term} ...' {problem}.");
    process::report(Severity::Warning, &text);
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::fs;
    use std::path::Path;

    fn command(home: &Path, script: &str, limit: Duration) -> Command {
        let program = home.join("moved");
        // Write the script from a subprocess: another test's child could inherit a writable
        // descriptor and cause `ETXTBSY`.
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
    fn hung_command_is_killed_and_the_next_runs() {
        let home = tempfile::tempdir().unwrap();
        let log = home.path().join("log");
        let script = format!("[ $1 = acquired ] && sleep 600; echo $1 >> {}", log.display());
        tell(command(home.path(), &script, Duration::from_millis(300)), &[(true, 3)]);
        assert_eq!(fs::read_to_string(log).unwrap(), "released\n");
    }
}
