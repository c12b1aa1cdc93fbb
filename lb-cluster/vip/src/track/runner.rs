//! Runs each `track-script` on its own thread and reports the results to the node.

use super::Script;
use super::child::{self, Account};
use super::rise_fall::RiseFall;
use lb_wire::channel::{Channel, Message, Never};
use lb_wire::process::{self, Severity};
use parking_lot::Mutex;
use std::io;
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Message from the script threads to the node.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
enum Report {
    /// The number of failing scripts.
    Failing(u8),
    /// Every script has succeeded once.
    AllPassed,
}

impl Message for Report {}

/// The script threads' end of the channel.
type Reports = Channel<Report, Never>;

/// Creates the channel from the script threads to the node. Its two ends may be used in different
/// processes.
///
/// # Errors
/// Fails if the socket pair cannot be created.
pub fn pair() -> io::Result<(Watch, OwnedFd)> {
    let (channel, theirs) = Channel::nonblocking_pair()?;
    Ok((Watch { channel, failing: 0, have_all_passed: false, tracker: None }, theirs.into_socket()))
}

/// The node's end of the socket on which the `track-script` threads report their results. Dropping it stops
/// the scripts, and joins their threads if they run in this process.
#[derive(Debug)]
pub struct Watch {
    channel: Channel<Never, Report>,
    /// Number of failing scripts, as last reported.
    failing: u8,
    have_all_passed: bool,
    tracker: Option<Tracker>,
}

impl Watch {
    /// Takes ownership of the `track-script` threads that run in this process, so that dropping this value
    /// joins them.
    pub fn with(mut self, tracker: Tracker) -> Self {
        self.tracker = Some(tracker);
        self
    }

    /// Reads pending reports and returns whether all scripts are passing.
    pub(crate) fn is_passing(&mut self) -> bool {
        loop {
            match self.channel.receive() {
                Ok(Report::Failing(count)) => self.failing = count,
                Ok(Report::AllPassed) => self.have_all_passed = true,
                _ => return self.failing == 0,
            }
        }
    }

    /// Reads pending reports and returns the number of failing scripts.
    pub(crate) fn failing(&mut self) -> u8 {
        // Called only to read the pending reports.
        self.is_passing();
        self.failing
    }

    /// Returns whether, as of the last call of [`Self::is_passing`], every script has succeeded at least once.
    pub(crate) fn have_all_passed(&self) -> bool {
        self.have_all_passed
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        if let Some(tracker) = self.tracker.take() {
            self.channel.close();
            tracker.wait();
        }
    }
}

/// Handles to the threads that run the scripts.
#[derive(Debug)]
pub struct Tracker(Vec<JoinHandle<()>>);

impl Tracker {
    /// Spawns one thread per script, which runs it under its account. The threads exit when the node closes its end
    /// of the channel.
    ///
    /// # Errors
    /// Fails if a thread cannot be spawned.
    pub fn start(watch: OwnedFd, scripts: Vec<(Script, Option<Account>)>) -> io::Result<Self> {
        let watch = Arc::new(Channel::new(watch));
        let failing = Arc::<Mutex<u8>>::default();
        let never_passed = Arc::new(AtomicUsize::new(scripts.len()));

        let mut threads = Vec::new();
        for (script, account) in scripts {
            let watch = Arc::clone(&watch);
            let failing = Arc::clone(&failing);
            let never_passed = Arc::clone(&never_passed);
            let work = move || run(&script, account.as_ref(), &watch, &failing, &never_passed);
            threads.push(thread::Builder::new().name("lb-track".into()).spawn(work)?);
        }
        Ok(Self(threads))
    }

    /// Waits for all script threads to exit.
    pub fn wait(self) {
        for thread in self.0 {
            // The panic hook has already reported any panic.
            let _ = thread.join();
        }
    }
}

/// Returns whether the node has closed its end of the socket. The node never writes to it, so being readable
/// means that it has.
fn is_disconnected(channel: &Reports) -> bool {
    channel.wait(Some(Duration::ZERO))
}

/// Runs a script periodically. `never_passed` is the number of scripts that have never succeeded.
fn run(
    script: &Script,
    account: Option<&Account>,
    channel: &Reports,
    failing: &Mutex<u8>,
    never_passed: &AtomicUsize,
) {
    let mut hysteresis = RiseFall::default();
    let mut has_passed = false;
    while !is_disconnected(channel) {
        let begun = Instant::now();
        let Some(result) = run_once(script, account, channel) else { return };
        if result.is_ok() && !has_passed {
            has_passed = true;
            let was_last = never_passed.fetch_sub(1, Ordering::Relaxed) == 1;
            if was_last {
                // Sending fails only if the node has stalled or stopped.
                let _ = channel.send(&Report::AllPassed);
            }
        }

        if hysteresis.record(result.is_ok(), script.rise, script.fall) {
            let name = script.words.join(" ");
            let (severity, text) = match &result {
                Ok(()) => (Severity::Notice, format!("cluster: track-script '{name}' succeeds again.")),
                Err(reason) => {
                    let consequence = "the VIPs move to another node if one is healthy";
                    (Severity::Warning, format!("cluster: track-script '{name}' {reason}: {consequence}."))
                }
            };
            process::report(severity, &text);

            // Hold the lock while sending, so that the last message carries the current count.
            let mut failing = failing.lock();
            *failing = if result.is_ok() { failing.saturating_sub(1) } else { failing.saturating_add(1) };
            // Ignore send errors: a full socket means that the node has stalled and is unhealthy anyway.
            let _ = channel.send(&Report::Failing(*failing));
        }
        let clock = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        channel.wait(Some(time_to_next_run(script.interval, begun.elapsed(), clock)));
    }
}

/// Returns the wait after a run that has taken `elapsed`. `clock` is the time since the Unix epoch.
///
/// The next run moves to the nearest multiple of `interval` on the clock, so that all nodes run a script together. A
/// fault that they share would otherwise look like one node's own for up to an interval, and reset its connections.
fn time_to_next_run(interval: Duration, elapsed: Duration, clock: Duration) -> Duration {
    let remaining = interval.saturating_sub(elapsed);
    if remaining.is_zero() {
        return remaining;
    }
    let offset_nanos = (clock + remaining).as_nanos() % interval.as_nanos();
    let offset = Duration::from_nanos(u64::try_from(offset_nanos).unwrap_or(0));
    if offset <= interval / 2 {
        remaining.saturating_sub(offset)
    } else {
        remaining + interval.saturating_sub(offset)
    }
}

/// Runs the script once. Returns `Some(Err(reason))` if it fails, or `None` if the node has closed the
/// `channel` socket to stop the scripts.
fn run_once(script: &Script, account: Option<&Account>, channel: &Reports) -> Option<Result<(), String>> {
    let (program, arguments) = script.words.split_first()?;
    let mut command = child::command(program, &script.node, account);
    command.args(arguments).stdout(Stdio::null()).stderr(Stdio::null());
    let result = child::run(&mut command, script.limit, |pause| {
        thread::sleep(pause);
        !is_disconnected(channel)
    })?;
    Some(result.map_err(|failure| failure.text))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use lb_harness::wait;

    fn script(line: &str, limit: Duration) -> Script {
        let words = ["sh", "-c", line].map(str::to_owned).to_vec();
        Script { words, node: "lb1".to_owned(), interval: Duration::from_millis(5), limit, rise: 1, fall: 1 }
    }

    fn start(watch: OwnedFd, scripts: Vec<Script>) -> Tracker {
        Tracker::start(watch, scripts.into_iter().map(|script| (script, None)).collect()).unwrap()
    }

    #[test]
    fn failures_and_recoveries_are_reported() {
        let home = tempfile::tempdir().unwrap();
        let [first, second] = ["first", "second"].map(|name| home.path().join(name));
        let scripts = [&first, &second].map(|file| {
            let test = format!("test ! -e {}", file.display());
            script(&test, Duration::from_secs(30))
        });
        let (watch, theirs) = pair().unwrap();
        let mut watch = watch.with(start(theirs, scripts.to_vec()));
        assert!(watch.is_passing());
        std::fs::write(&first, "").unwrap();
        wait::until("the script fails", || !watch.is_passing());
        std::fs::write(&second, "").unwrap();
        wait::for_value(2_u8, || watch.failing());
        std::fs::remove_file(&first).unwrap();
        wait::for_value(1_u8, || watch.failing());
        assert!(!watch.is_passing(), "the second script still fails");
        std::fs::remove_file(&second).unwrap();
        wait::until("both scripts pass", || watch.is_passing());
    }

    #[test]
    fn runs_begin_at_multiples_of_the_interval() {
        let ms = Duration::from_millis;
        for (begun, elapsed, next) in [
            (10_000, 30, 12_000),
            (10_700, 30, 12_000),
            (11_300, 30, 14_000),
            // A slightly early run is not repeated.
            (9_999, 0, 12_000),
            // A slow script runs again at once.
            (10_700, 1_500, 12_200),
            (11_300, 2_500, 13_800),
        ] {
            let clock = ms(begun + elapsed);
            assert_eq!(clock + time_to_next_run(ms(2_000), ms(elapsed), clock), ms(next), "{begun}");
        }
    }

    #[test]
    fn script_receives_the_name_of_its_node() {
        let (watch, theirs) = pair().unwrap();
        let scripts = vec![script("test \"$LB_NODE\" = lb1", Duration::from_secs(30))];
        let mut watch = watch.with(start(theirs, scripts));
        wait::until("the script passes", || watch.is_passing() && watch.have_all_passed());
    }

    #[test]
    fn hung_script_fails_and_is_killed_on_shutdown() {
        let (watch, theirs) = pair().unwrap();
        let hangs = vec![script("sleep 600", Duration::from_millis(20))];
        let mut watch = watch.with(start(theirs, hangs));
        wait::until("the script fails", || !watch.is_passing());
        drop(watch);
        let (watch, theirs) = pair().unwrap();
        let hangs = vec![script("sleep 600", Duration::from_secs(600))];
        drop(watch.with(start(theirs, hangs)));
    }
}
