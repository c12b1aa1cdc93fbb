//! Thread that runs the `notify` command, and the channel that feeds it.
//!
//! In a cloud, the command moves the address through the provider's API, so the last call to finish wins. A node that
//! loses the VIPs during its call may thus take the address from the new holder. That is a *stray call*. The new holder
//! waits until such a call must have ended, and then repeats or verifies its own.

use super::attempts::{Attempts, Job, Outcome};
use super::queue::Queue;
use super::{Command, Notice, Progress, Verification};
use crate::track::{Account, child};
use lb_wire::channel::{Channel, Message};
use lb_wire::process::{self, Severity};
use std::io;
use std::os::fd::OwnedFd;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Time that a `notify` call is given to take effect, beyond its timeout.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// Time for which a running call may continue after this node has released the VIPs. It lets quick scripts finish.
const CANCEL_DELAY: Duration = Duration::from_millis(50);
/// Exit code for [`Outcome::Unknown`], from `sysexits.h`.
const EX_TEMPFAIL: i32 = 75;

/// Message from the thread that runs the `notify` command to the cluster node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum RunnerEvent {
    /// Progress of the `notify` command for the VIP acquisition in the given Raft term.
    Progress(u64, Progress),
    /// It is time to retry `notify` or to run `notify-verify`. The value is the Raft term in which the node
    /// acquired the VIPs.
    ///
    /// The command runs only once the node has resent its "acquired" notification, to confirm that it still
    /// holds the VIPs. Otherwise a node that was paused could take them back from the new holder.
    Due(u64),
    /// Whether `notify-verify` fails, but this node leaves the address where it is, because its peer may serve it.
    Displaced(bool),
    /// Whether the commands cannot determine that the address is still assigned to this node.
    Unverified(bool),
}

/// Message from the cluster node to the thread that runs the `notify` command.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
enum NodeEvent {
    /// The node has acquired or released the VIPs.
    Notice(Notice),
    /// See [`Sender::report_stray_call`].
    StrayCall,
    /// See [`Sender::report_alone`].
    Alone(bool),
}

impl Message for RunnerEvent {}
impl Message for NodeEvent {}

/// The runner's end of the channel.
type RunnerChannel = Channel<RunnerEvent, NodeEvent>;

/// Creates the notification channel. Its two ends may be used in different processes.
///
/// # Errors
/// Fails if the socket pair cannot be created.
pub fn pair() -> io::Result<(Sender, OwnedFd)> {
    let (channel, theirs) = Channel::nonblocking_pair()?;
    Ok((Sender { channel, runner: None }, theirs.into_socket()))
}

/// Sends notifications to the thread that runs the `notify` command. If this sender owns that thread,
/// dropping it blocks until the pending notifications have been processed.
#[derive(Debug)]
pub struct Sender {
    channel: Channel<NodeEvent, RunnerEvent>,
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
    pub fn event(&self) -> Option<RunnerEvent> {
        self.channel.receive().ok()
    }

    /// Sends a notification without blocking.
    pub fn notify(&self, notice: Notice) {
        self.send(NodeEvent::Notice(notice));
    }

    /// Reports that another node lost the VIPs while its `notify` command may have been running. That command could
    /// still move the address away, so this node repeats or verifies its own call once the other must have timed out.
    pub fn report_stray_call(&self) {
        self.send(NodeEvent::StrayCall);
    }

    /// Reports whether this node serves without its peer, which may then run the same commands.
    pub fn report_alone(&self, is_alone: bool) {
        self.send(NodeEvent::Alone(is_alone));
    }

    fn send(&self, event: NodeEvent) {
        if let Err(error) = self.channel.send(&event) {
            tracing::debug!("cluster: cannot send a notification: {error}");
        }
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        if let Some(runner) = self.runner.take() {
            self.channel.close();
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
    /// `verify` is the `notify-verify` command. Both commands run under `account`.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn start(
        notices: OwnedFd,
        command: Command,
        verify: Option<Verification>,
        account: Option<Account>,
    ) -> io::Result<Self> {
        let work = move || run(&Channel::new(notices), &command, verify.as_ref(), account.as_ref());
        Ok(Self(thread::Builder::new().name("lb-notify".into()).spawn(work)?))
    }

    /// Waits for the thread to exit.
    pub fn wait(self) {
        // The panic hook has already reported any panic.
        let _ = self.0.join();
    }
}

/// Runs the `notify` command for each notification received on `notices`, and the `notify-verify` command
/// if one is configured. Returns once the sender has disconnected and no notification is queued.
fn run(notices: &RunnerChannel, command: &Command, verify: Option<&Verification>, account: Option<&Account>) {
    let inbox = Inbox {
        notices,
        queue: Queue::default(),
        is_open: true,
        has_received_notice: false,
        stray_call_reported_at: None,
        is_alone: false,
    };
    let mut scheduler = Scheduler {
        inbox,
        attempts: Attempts::new(verify.map(|verify| verify.interval)),
        scheduled: None,
        after_stray_call: None,
        stray_call_timeout: command.limit + SETTLE_TIME,
        started_at: Instant::now(),
        is_displaced: false,
        is_unverified: false,
    };

    while let Some(job) = scheduler.wait_for_job() {
        let program = match (job, verify) {
            (Job::Verify(_), Some(verify)) => &verify.program,
            _ => &command.program,
        };
        scheduler.record_start();
        if let Some(outcome) = execute(program, job, command, account, &mut scheduler.inbox) {
            scheduler.record_outcome(job, outcome);
        }
    }
}

/// Selects the next job among notifications, retries and verifications.
struct Scheduler<'a> {
    inbox: Inbox<'a>,
    attempts: Attempts,
    /// The next retry or verification, and its time.
    scheduled: Option<(Job, Instant)>,
    /// The job to run once another node's stray call must have ended. Set only after this node's call has succeeded.
    after_stray_call: Option<Job>,
    /// Time after which a stray call must have ended.
    stray_call_timeout: Duration,
    started_at: Instant,
    // The values that were last reported to the node.
    is_displaced: bool,
    is_unverified: bool,
}

impl Scheduler<'_> {
    /// Returns `None` once the sender has disconnected and no notification is queued.
    fn wait_for_job(&mut self) -> Option<Job> {
        loop {
            // A node that serves without its peer backs off before it takes a lost address back. The peer's return
            // ends that back-off, so the scheduled job is due at once.
            let may_reclaim_now = self.attempts.reclaim_backoff.set_alone(self.inbox.is_alone);
            if may_reclaim_now && let Some((_, due)) = &mut self.scheduled {
                *due = Instant::now();
            }
            self.report_changes();

            if let Some(notice) = self.inbox.queue.pop() {
                if notice.acquired && !self.inbox.queue.is_empty() {
                    // The lease ended before its call could start.
                    continue;
                }
                self.attempts.reset();
                return Some(Job::Notify(notice));
            }
            if !self.inbox.is_open {
                return None;
            }

            let Some((job, due)) = self.earliest_job() else {
                self.inbox.wait(None);
                continue;
            };
            let now = Instant::now();
            if now < due {
                self.inbox.wait(Some(due - now));
            } else if self.confirm_lease(job.term()) {
                return Some(job);
            }
        }
    }

    fn earliest_job(&self) -> Option<(Job, Instant)> {
        let stray_call_end =
            self.inbox.stray_call_reported_at.map(|reported| reported + self.stray_call_timeout);
        [self.scheduled, self.after_stray_call.zip(stray_call_end)]
            .into_iter()
            .flatten()
            .min_by_key(|(_, due)| *due)
    }

    /// Waits for the node's next notification, and returns whether the node still holds the VIPs in `term`.
    fn confirm_lease(&mut self, term: u64) -> bool {
        self.inbox.has_received_notice = false;
        self.report(RunnerEvent::Due(term));
        while self.inbox.is_open && !self.inbox.has_received_notice {
            self.inbox.wait(None);
        }
        // The confirmation repeats the last notification, and is not queued. Anything queued means the lease has ended.
        self.inbox.queue.is_empty()
    }

    /// Clears the plans that the starting job makes obsolete. A stray call that may still be running is remembered.
    fn record_start(&mut self) {
        self.inbox
            .stray_call_reported_at
            .take_if(|reported| Instant::now() >= *reported + self.stray_call_timeout);
        self.scheduled = None;
        self.after_stray_call = None;
    }

    fn record_outcome(&mut self, job: Job, outcome: Outcome) {
        let (progress, next) = self.attempts.finish(job, outcome, self.started_at.elapsed());
        self.scheduled = next.map(|(job, delay)| (job, Instant::now() + delay));

        let Some((term, progress)) = progress else { return };
        if progress == Progress::Succeeded {
            self.after_stray_call = match next {
                Some((verification, _)) => Some(verification),
                None => Some(Job::Notify(Notice { acquired: true, term })),
            };
        }
        self.report(RunnerEvent::Progress(term, progress));
    }

    fn report_changes(&mut self) {
        if self.is_displaced != self.attempts.reclaim_backoff.is_waiting() {
            self.is_displaced = !self.is_displaced;
            self.report(RunnerEvent::Displaced(self.is_displaced));
        }
        if self.is_unverified != self.attempts.is_unverified() {
            self.is_unverified = !self.is_unverified;
            self.report(RunnerEvent::Unverified(self.is_unverified));
        }
    }

    fn report(&self, event: RunnerEvent) {
        // Sending fails only if the node has stopped.
        let _ = self.inbox.notices.send(&event);
    }
}

/// Receiving end of the notification channel.
struct Inbox<'a> {
    notices: &'a RunnerChannel,
    queue: Queue,
    is_open: bool,
    /// Whether any notification has arrived. A duplicate notification also sets this flag, although it is
    /// not queued.
    has_received_notice: bool,
    /// Time at which another node was last reported to have left a call unfinished.
    stray_call_reported_at: Option<Instant>,
    is_alone: bool,
}

impl Inbox<'_> {
    /// Waits at most `limit` for notifications and queues them.
    fn wait(&mut self, limit: Option<Duration>) {
        if !self.is_open {
            thread::sleep(limit.unwrap_or_default());
            return;
        }
        if self.notices.wait(limit) {
            self.is_open = receive(self);
            if !self.is_open {
                self.queue.end();
            }
        }
    }
}

/// Stores all received messages. Returns false if the channel is closed or broken.
fn receive(inbox: &mut Inbox<'_>) -> bool {
    loop {
        match inbox.notices.try_receive() {
            Ok(Some(NodeEvent::Notice(notice))) => {
                inbox.has_received_notice = true;
                inbox.queue.push(notice);
            }
            Ok(Some(NodeEvent::StrayCall)) => inbox.stray_call_reported_at = Some(Instant::now()),
            Ok(Some(NodeEvent::Alone(is_alone))) => inbox.is_alone = is_alone,
            Ok(None) => return true,
            Err(_) => return false,
        }
    }
}

/// Runs `program` for `job`, and queues the notifications that arrive in the meantime. Returns `None` if
/// the call was stopped because it concerns a lease that has ended.
fn execute(
    program: &str,
    job: Job,
    command: &Command,
    account: Option<&Account>,
    inbox: &mut Inbox<'_>,
) -> Option<Outcome> {
    let (event, needs_lease) = match job {
        Job::Notify(notice) => (notice.name(), notice.acquired),
        Job::Verify(_) => ("verify", true),
    };
    let term = job.term().to_string();
    let mut call = child::command(program, &command.node, account);
    call.args([event, &term]).args(command.addresses.iter().map(ToString::to_string));
    call.env("LB_CLUSTER", &command.cluster);

    // The closure returns whether the call may continue. A queued notification means that the lease has ended.
    let mut released: Option<Instant> = None;
    let result = child::run(&mut call, command.limit, |pause| {
        inbox.wait(Some(pause));
        if !needs_lease || inbox.queue.is_empty() {
            return true;
        }
        let released_at = released.get_or_insert_with(Instant::now);
        released_at.elapsed() < CANCEL_DELAY
    });

    let problem = match &result {
        Some(Ok(())) => return Some(Outcome::Success),
        Some(Err(failure)) => failure.text.as_str(),
        None if inbox.queue.holds() => "was killed, because this node holds the VIPs in a later term",
        None => "was killed, because this node released the VIPs",
    };
    process::report(Severity::Warning, &format!("cluster: notify '{program} {event} {term} ...' {problem}."));
    let is_unknown = result?.is_err_and(|failure| failure.exit_code == Some(EX_TEMPFAIL));
    Some(if is_unknown { Outcome::Unknown } else { Outcome::Failure })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use lb_harness::wait;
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

    fn notify_all(command: Command, notices: &[(bool, u64)]) {
        let (sender, socket) = pair().unwrap();
        let sender = sender.with(Runner::start(socket, command, None, None).unwrap());
        for &(acquired, term) in notices {
            sender.notify(Notice { acquired, term });
            if acquired {
                wait::for_some("the call has ended", || sender.event());
            }
        }
    }

    #[test]
    fn release_kills_the_running_call() {
        let home = tempfile::tempdir().unwrap();
        let log = home.path().join("log");
        let script = format!("echo $1 >> {}; [ $1 = released ] || sleep 600", log.display());
        let (sender, socket) = pair().unwrap();
        Runner::start(socket, command(home.path(), &script, Duration::from_secs(600)), None, None).unwrap();
        for (acquired, expected) in [(true, "acquired\n"), (false, "acquired\nreleased\n")] {
            sender.notify(Notice { acquired, term: 3 });
            wait::for_value(expected, || fs::read_to_string(&log).unwrap_or_default());
        }
    }

    #[test]
    fn notifications_run_in_order_with_a_final_release() {
        let home = tempfile::tempdir().unwrap();
        let log = home.path().join("log");
        let script = format!("sleep 0.05; echo \"$* $LB_CLUSTER $LB_NODE\" >> {}", log.display());
        notify_all(command(home.path(), &script, wait::TIMEOUT), &[(true, 3), (false, 3), (true, 7)]);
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
        let command = command(home.path(), &script, wait::TIMEOUT);
        let claimed = thread::spawn(move || {
            crate::urgency::raise_priority();
            notify_all(command, &[(true, 3)]);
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
        let command = command(home.path(), &script, wait::TIMEOUT);
        let sender = sender.with(Runner::start(socket, command, None, None).unwrap());
        for _ in 0..2 {
            sender.notify(Notice { acquired: true, term: 3 });
            wait::for_value(Some(RunnerEvent::Due(3)), || sender.event());
        }
        drop(sender);
        assert_eq!(fs::read_to_string(log).unwrap(), "acquired\nacquired\nreleased\n");
    }

    #[test]
    fn temporary_failure_of_the_verification_is_only_reported() {
        let home = tempfile::tempdir().unwrap();
        let command = command(home.path(), "[ $1 != verify ] || exit 75", wait::TIMEOUT);
        let verify = Verification { program: command.program.clone(), interval: wait::TIMEOUT };
        let (sender, socket) = pair().unwrap();
        let sender = sender.with(Runner::start(socket, command, Some(verify), None).unwrap());
        for expected in [RunnerEvent::Due(3), RunnerEvent::Unverified(true)] {
            sender.notify(Notice { acquired: true, term: 3 });
            assert_eq!(wait::for_some("the next event", || sender.event()), expected);
        }
    }

    #[test]
    fn hung_command_is_killed_and_the_next_runs() {
        let home = tempfile::tempdir().unwrap();
        let log = home.path().join("log");
        let script = format!("[ $1 = acquired ] && sleep 600; echo $1 >> {}", log.display());

        // The timeout also applies to the second call. The first call uses up one timeout, so the second was in
        // time if both took less than two. Otherwise the machine is too busy for this timeout.
        let mut limit = Duration::from_millis(250);
        wait::until("a second call that ends before its timeout", || {
            limit *= 2;
            fs::write(&log, "").unwrap();
            let command = command(home.path(), &script, limit);
            let start = Instant::now();
            notify_all(command, &[(true, 3)]);
            start.elapsed() < 2 * limit
        });
        assert_eq!(fs::read_to_string(log).unwrap(), "released\n");
    }
}
