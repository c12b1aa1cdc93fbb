//! Task on every node that validates pushed configurations, and installs or rolls them back as the log dictates.
//!
//! The [`Register`] in the log names three versions: the accepted one (`kept`), the one on trial (`trial`), and the
//! last one that was rolled back (`undone`). Whenever it changes, this task compares it with the version on this node's
//! disk, downloads the right content from a peer, and has the privileged process load that. A node that was down
//! catches up in the same way.

use super::log::Log;
use super::staging::{Candidate, RestoreNotes};
use super::step::{self, FileStatus, Step};
use super::{observe, witness};
use crate::Files;
use crate::disk::config_file::{InstallOptions, Participation};
use crate::disk::writer::{Failure, Order, Report};
use crate::messages::config::CheckResult;
use crate::raft::Role;
use crate::register::{Register, Version};
use crate::runtime::{now, sleep, timeout};
use futures_util::future::join;
use lb_wire::backoff::Backoff;
use lb_wire::process::Severity;
use lb_wire::{operation, timeline};
use std::time::{Duration, Instant};
use tracing::Instrument;

/// Timeout for a request to another node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before a failed attempt to bring the local configuration in line with the cluster's is retried.
const STEP_RETRY_DELAY: Duration = Duration::from_secs(3);
/// Delay before a failed fetch of the configuration is retried.
const FETCH_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Polling interval while a starting node has yet to install the accepted version.
const INSTALL_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Debounce delay after a commit, so that one pass handles a burst of log entries.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(20);
/// Delays between attempts to reach the accepted version, after one has failed.
const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(300));
/// Time in which a node that has restarted for a version must rejoin the cluster, plus `REJOIN_ELECTIONS` election
/// timeouts.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(10);
const REJOIN_ELECTIONS: u32 = 3;
const VERSION_MISMATCH_PROBLEM: &str = "other-version";

/// Validates, installs and rolls back configurations until the future is dropped.
pub(crate) async fn follow(log: &Log, files: &Files, me: &str) {
    let start = async {
        await_current_register(log, files).await;
        if matches!(log, Log::Raft { .. }) && !files.0.is_witness {
            adopt_original(files).await;
            fetch_history(files).await;
        }
    };
    join(start, follow_register(log, files, me)).await;
}

/// Takes version 0 from the older nodes, before an edit can hide which files this node shares with them.
async fn adopt_original(files: &Files) {
    while files.register().is_ahead_of(files.version()) {
        sleep(INSTALL_POLL_INTERVAL).await;
    }
    let accepted = files.register().kept.unwrap_or_default();
    // After a failure, the next start or change tries again.
    _ = files.adopt_from_peers(&accepted).await;
}

/// Fetches the listed versions that this node has missed, so that they outlive the nodes that have run them.
async fn fetch_history(files: &Files) {
    let digests = files.register().history.digests();
    for digest in digests.into_iter().rev() {
        // After a failure, the next start tries again, as does a change that needs the version.
        _ = files.call_with_contents(Order::RequireVersion(digest)).await;
    }
}

/// Records when this node has the register that the cluster had at the node's start.
async fn await_current_register(log: &Log, files: &Files) {
    while matches!(log, Log::Raft { .. }) && log.catch_up(files).await.is_err() {
        sleep(FETCH_RETRY_DELAY).await;
    }
    files.set_has_current_register();
}

async fn follow_register(log: &Log, files: &Files, me: &str) {
    rejoin_or_restore(log, files).await;

    let mut commits = log.commits(files);
    let mut follower = Follower { log, files, me, last_logged: None };
    // The revision of the register for which there is nothing more to do, except a retry at `retry_at`.
    let mut reconciled: Option<Register> = None;
    let mut retry_at: Option<Instant> = None;
    loop {
        if let Some(candidate) = files.next_candidate() {
            let checked = validate_candidate(files, me, &candidate).await;
            files.staging().set_result(candidate.push, checked);
            continue;
        }

        let register = files.local_register();
        let is_retry = retry_at.is_some_and(|at| now() >= at);
        if is_retry || reconciled.as_ref() != Some(&register) {
            reconciled = None;
            retry_at = None;
            match follower.reconcile(&register, is_retry).await {
                Progress::Done => {
                    files.set_is_stuck(false);
                    files.0.events.resolve(VERSION_MISMATCH_PROBLEM, "");
                    reconciled = Some(register);
                }
                Progress::CheckAgain => continue,
                Progress::RetryLater => {}
                Progress::Stuck(text) => {
                    files.set_is_stuck(true);
                    files.0.events.raise(VERSION_MISMATCH_PROBLEM, "", text);
                    retry_at = Some(now() + files.next_retry_delay());
                    reconciled = Some(register);
                }
            }
        }

        let delay = retry_at.map_or(STEP_RETRY_DELAY, |at| at.saturating_duration_since(now()));
        tokio::select! {
            biased;
            () = files.0.wake.notified() => {}
            Ok(()) = commits.changed() => sleep(DEBOUNCE_DELAY).await,
            () = sleep(delay), if reconciled.is_none() || retry_at.is_some() => {}
        }
    }
}

/// Waits for this node to rejoin the cluster after it has restarted with a new version. If it does not rejoin in time,
/// restores the previous files: the version may have cut the node off, so that the cluster's rollback cannot reach it.
async fn rejoin_or_restore(log: &Log, files: &Files) {
    let restarted_for = files.staging().results.restarted_for.take();
    // After a crash, only the stored log shows that the installed version was still on trial.
    let on_trial = || files.register().trial.map(|trial| trial.version.number);
    if let Some(number) = restarted_for.or_else(on_trial) {
        let span = operation::push(number);
        if restarted_for.is_some() {
            span.in_scope(|| report_inherited_load(files, number));
        }
        await_rejoin(log, files, number).instrument(span).await;
    }
}

/// Logs that version `number` runs. The worker that has installed it was replaced before it could do so.
fn report_inherited_load(files: &Files, number: u64) {
    let register = files.register();
    let mut versions = register.trial.map(|trial| trial.version).into_iter().chain(register.kept);
    if let Some(version) = versions.find(|version| version.number == number) {
        files.0.events.record(Severity::Notice, loaded_message(&version));
    }
}

fn loaded_message(version: &Version) -> String {
    match version.asked.as_str() {
        "" => "loaded the pushed configuration.".to_owned(),
        node => format!("loaded the configuration pushed via {node}."),
    }
}

/// Records that version `number` runs, as a possible cause of later problems.
fn record_change(register: &Register, number: u64) {
    let Ok(entry) = register.history.find(number) else { return };
    let author = if entry.revision.by.is_empty() { "an operator" } else { &entry.revision.by };
    let (kind, undo) = if entry.is_store() {
        ("stored", format!("--only {number}"))
    } else {
        ("pushed", register.history.number_before(number).to_string())
    };
    timeline::record_change(&format!(
        "Version {number}, which {author} has {kind}, was loaded. 'lb cluster rollback {undo}' undoes it."
    ));
}

/// Performs [`rejoin_or_restore`] if version `number` is installed.
async fn await_rejoin(log: &Log, files: &Files, number: u64) {
    if !inspect_file(files).await.is_ok_and(|file| file.installed == number) {
        return;
    }
    files.report_inherited_notes(number).await;
    record_change(&files.register(), number);

    let Log::Raft { node, mut view } = log.clone() else { return };
    let limit = REJOIN_TIMEOUT + node.timing(Role::Follower).election_timeout * REJOIN_ELECTIONS;
    let rejoined =
        async { view.wait_for(|view| view.as_ref().is_some_and(|view| view.quorum)).await.is_ok() };
    if timeout(limit, rejoined).await.is_ok() {
        return;
    }

    let reason = format!("the node did not rejoin the cluster within {} s", limit.as_secs());
    let text = format!("restoring the files from before the pushed configuration, with which {reason}.");
    files.0.events.record(Severity::Alert, text);
    files.staging().results.failed = Some((number, format!("With that version, {reason}.")));
    if let Err(Failure { text: error, .. }) = files.restore().await {
        let text = format!("cannot roll back the pushed configuration on this node: {}", error.trim_end());
        files.0.events.record(Severity::Alert, text);
    }
}

/// Result of one attempt to update this node's configuration file to the cluster's version.
enum Progress {
    /// Nothing more to do until the cluster commits a change to its list of configuration versions.
    Done,
    /// The configuration file may still be out of date. Check again immediately.
    CheckAgain,
    /// Updating the configuration file failed. Retry after a delay.
    RetryLater,
    /// The node cannot reach the accepted version at present. Report this text, and retry with back-off.
    Stuck(String),
}

/// Returns [`Progress::Stuck`] for the accepted version `number`.
fn stuck(number: u64, reason: &str) -> Progress {
    Progress::Stuck(format!(
        "this node does not run the accepted configuration version {number}, so it holds VIPs only if no current node \
         can; it tries again at intervals. {}",
        reason.split_whitespace().collect::<Vec<_>>().join(" ")
    ))
}

/// Keeps this node's files in line with the register, the replicated record of which version the nodes must run.
struct Follower<'a> {
    log: &'a Log,
    files: &'a Files,
    me: &'a str,
    /// Last message logged, with the label of its version, to suppress repeats.
    last_logged: Option<String>,
}

impl Follower<'_> {
    /// Installs or rolls back a configuration version, if needed. A version that has failed to load is attempted again
    /// only if `is_retry` is set.
    async fn reconcile(&mut self, register: &Register, is_retry: bool) -> Progress {
        let files = self.files;
        let accepted = register.accepted_number();
        // Lower this node's rank for holding VIPs at once, because reading the file's status can take a while.
        if register.is_ahead_of(files.version()) {
            files.set_lacks_version(true);
        }

        let file_status = match inspect_file(files).await {
            Ok(file_status) => file_status,
            Err(error) => {
                self.log_once(
                    Severity::Warning,
                    format!("cannot read this node's configuration file: {error}."),
                );
                return Progress::RetryLater;
            }
        };
        let installed = file_status.installed;
        files.record_installed(installed, register);

        // Skip the version that has failed to load, unless it is the accepted one and its retry is due.
        let failed = files.last_failure();
        let skipped = match failed {
            Some((number, _)) if !(is_retry && number == accepted) => Some(number),
            _ => None,
        };
        // A witness validates nothing, but takes part in every trial.
        let takes_part =
            files.0.is_witness || register.trial.as_ref().is_some_and(|trial| trial.includes(self.me));
        // A single node that cannot read its state file keeps the version that it has.
        let is_unknown = matches!(self.log, Log::File) && register.history.find(installed).is_err();
        let step = step::next(
            register,
            takes_part,
            if is_unknown { installed.min(accepted) } else { installed },
            skipped,
        );
        // A node also counts as outdated while it repeatedly fails to leave a rolled-back version.
        files.set_lacks_version(register.is_ahead_of(installed) || (is_retry && step == Step::Restore));
        if step == Step::Idle {
            return match failed {
                Some((_, reason)) if installed < accepted => stuck(accepted, &reason),
                _ => Progress::Done,
            };
        }

        // A restarted node replays old Raft log entries, which may name an outdated configuration version.
        // Apply all committed entries before changing the configuration file. A rollback of the installed
        // version needs no quorum, because version numbers are never reused.
        let is_rolled_back = step == Step::Restore
            && register.undone.as_ref().is_some_and(|undone| undone.number == installed);
        if !is_rolled_back {
            let Ok(()) = self.log.catch_up(files).await else { return Progress::RetryLater };
        }
        if files.local_register() != *register {
            return Progress::CheckAgain;
        }

        match step {
            Step::Idle => Progress::Done,
            Step::Restore => self.restore(register, installed).instrument(operation::push(installed)).await,
            Step::Install(version) => {
                self.install(&version, register).instrument(operation::push(version.number)).await
            }
        }
    }

    /// Restores the previous configuration file, because the cluster has rolled back the installed `version`.
    async fn restore(&mut self, register: &Register, version: u64) -> Progress {
        let notes = match self.files.restore().await {
            Ok(notes) => notes,
            Err(error) => {
                let text = format!("cannot roll back the pushed configuration on this node: {error}.");
                self.log_once(Severity::Alert, text);
                return stuck(register.accepted_number(), &error.cause);
            }
        };

        self.files.forget_losses().await;
        timeline::record_change(&format!("Version {version} was rolled back."));
        let reason = register.undone.as_ref().map_or("", |undone| &undone.why);
        let text = format!("rolled back the pushed configuration on this node: {reason}");
        self.log_once(Severity::Warning, text);
        for note in notes.lines() {
            self.log_once(Severity::Warning, note.to_owned());
        }
        self.files.staging().restored = RestoreNotes { version, notes };
        Progress::CheckAgain
    }

    /// Fetches `version`, writes it to this node's configuration file and loads it.
    async fn install(&mut self, version: &Version, register: &Register) -> Progress {
        let files = self.files;
        let number = version.number;
        let is_accepted = register.accepted_number() == number;

        let mut own_document = None;
        if files.0.is_witness
            && let Log::Raft { node, .. } = self.log
        {
            own_document = witness::obtain(node, files, version).await;
            if own_document.is_none() {
                return self.report_unavailable(number, is_accepted);
            }
        }

        if let Some(trial) = register.trial.as_ref().filter(|trial| trial.version.number == number)
            && !files.0.is_witness
        {
            observe::save_baseline(self.log, files, self.me, trial).await;
        }

        // If the version needs a new worker, this task ends before the response.
        files.begin_install(number, is_accepted);
        let result = match own_document {
            // A push replaces only a witness's shared lines, so it has no conflicts.
            Some(Ok(digest)) => {
                let options = InstallOptions { force: true, is_full: true, ..InstallOptions::default() };
                files.call_writer(Order::Install(number, digest, options)).await.map(drop)
            }
            Some(Err(failure)) => Err(failure),
            None => files.install(version, register).await,
        };
        files.end_install(number, &result);

        match result {
            Ok(()) => {
                record_change(register, number);
                self.log_once(Severity::Notice, loaded_message(version));
            }
            Err(failure) if failure.is_missing => return self.report_unavailable(number, is_accepted),
            Err(failure) => {
                let text = format!(
                    "cannot load the pushed configuration, keeping the running configuration: {}",
                    failure.text.trim_end()
                );
                self.log_once(Severity::Alert, text);
            }
        }
        Progress::CheckAgain
    }

    /// Handles a version whose content no reachable node could supply.
    fn report_unavailable(&mut self, number: u64, is_accepted: bool) -> Progress {
        if is_accepted {
            return stuck(number, "No reachable node has that version; start one, or push again.");
        }
        // That is normal for a witness, which gets a version only from a node that has loaded it.
        if !self.files.0.is_witness {
            let text = "no reachable node has the pushed configuration; this node keeps its current one.";
            self.log_once(Severity::Warning, text.to_owned());
        }
        Progress::RetryLater
    }

    fn log_once(&mut self, severity: Severity, text: String) {
        let line = Some(operation::label(&text));
        if self.last_logged != line {
            self.files.0.events.record(severity, text);
            self.last_logged = line;
        }
    }
}

pub(crate) async fn inspect_file(files: &Files) -> Result<FileStatus, Failure> {
    match files.call_writer(Order::Look).await? {
        Report::Status(file_status) => Ok(file_status),
        _ => Err(Failure::unexpected_response()),
    }
}

/// Fetches a version and validates it on this node.
async fn validate_candidate(files: &Files, me: &str, candidate: &Candidate) -> CheckResult {
    let Candidate { digest, from, .. } = candidate;
    let participation = if from == me { Participation::Sender } else { Participation::Peer };
    let order = Order::Check { digest: digest.clone(), participation };
    let deadline = now() + REQUEST_TIMEOUT;
    let refused = loop {
        match files.call_with_contents_from(order.clone(), Some(from)).await {
            Ok(Report::Checked { warnings, conflicts }) => {
                let edited = (!conflicts.is_empty()).then(|| conflicts.join("\n"));
                return CheckResult { refused: None, warnings, version: files.version(), edited };
            }
            Ok(_) => break Failure::unexpected_response().text,
            // A node that has just joined may not have received the membership yet, and so has no peer to fetch from.
            Err(failure) if failure.is_missing && now() < deadline => sleep(FETCH_RETRY_DELAY).await,
            Err(failure) => break failure.text,
        }
    };
    CheckResult { refused: Some(refused), ..CheckResult::default() }
}

impl Files {
    /// Returns whether this node is fetching or loading a version that the cluster has accepted without it.
    pub fn is_installing_missed_version(&self) -> bool {
        self.staging().results.is_catching_up
    }

    fn next_candidate(&self) -> Option<Candidate> {
        self.staging().next()
    }

    /// Records the version that is on the disk, and the last one whose trial has ended.
    fn record_installed(&self, installed: u64, register: &Register) {
        let mut staging = self.staging();
        staging.version = installed;
        staging.last_finished_trial = register.accepted_number().max(register.rolled_back_number());
    }

    /// Returns the last version that this node failed to load, with the cause.
    fn last_failure(&self) -> Option<(u64, String)> {
        let results = &self.staging().results;
        let (number, text) = results.failed.clone()?;
        Some((number, results.cause.clone().unwrap_or(text)))
    }

    fn begin_install(&self, number: u64, is_accepted: bool) {
        let results = &mut self.staging().results;
        results.loading = Some(number);
        results.cause = None;
        results.is_catching_up = is_accepted;
        if results.failed.as_ref().is_none_or(|(failed, _)| *failed != number) {
            results.retry_delay = Duration::ZERO;
        }
    }

    fn end_install(&self, number: u64, result: &Result<(), Failure>) {
        let mut staging = self.staging();
        staging.results.loading = None;
        staging.results.is_catching_up = false;

        match result {
            Ok(()) => {
                staging.version = number;
                staging.results.failed.take_if(|(failed, _)| *failed == number);
            }
            // Another node may supply the content soon.
            Err(failure) if failure.is_missing => {}
            Err(failure) => {
                staging.results.cause = Some(failure.cause.clone());
                staging.results.failed = Some((number, failure.text.clone()));
            }
        }
    }

    fn next_retry_delay(&self) -> Duration {
        let results = &mut self.staging().results;
        results.retry_delay = RETRY_DELAYS.after(results.retry_delay);
        results.retry_delay
    }
}
