//! Coordinates a configuration push on the initiating node.
//!
//! 1. The node merges the change with the running version.
//! 2. All nodes validate the result, which also reserves them against concurrent pushes.
//! 3. The node commits the start of a *trial* to the [`Register`], the replicated record of versions. All nodes load
//!    it.
//! 4. The leader's `supervisor` commits the verdict. The register then has the version as `kept` or as `undone`.
//!
//! Each change of the register increases its revision number, `turn`, which shows whether another push came first.

mod endpoint;
mod supervisor;
mod validation;

pub(crate) use endpoint::{
    Download, Endpoint, Endpoints, chunk_response, download_from_voters, endpoints, send_request,
};
pub(crate) use supervisor::supervise_trials;

use super::compose::{Change, ChangeError, Prepared, conflict_error};
use super::log::{COMMIT_TIMEOUT, Log};
use super::staging::RestoreNotes;
use crate::messages::config::{ConfigRequest, ConfigResponse};
use crate::raft::Undecided;
use crate::register::{Register, Trial};
use crate::runtime::{Tasks, now, since, sleep};
use crate::{Files, join_names};
use futures_util::future::join_all;
use lb_proxy::change::deploy::DeployError::{Conflict, Interrupted, Rejected};
use lb_proxy::change::deploy::{Accepted, DeployError, Selection};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use validation::{Validation, format_objections, format_warnings, validate_on_all, validate_on_witnesses};

/// Default time for which servers are monitored before a pushed configuration is accepted, in seconds.
pub const WATCH: u64 = 60;
/// Replaces [`WATCH`] for a store.
pub const STORE_WATCH: u64 = 3;
/// Start of the response of a node that stops during a push. The number of the version follows, if it has one.
pub(crate) const INTERRUPTED: &str = "This node is stopping; a committed push continues";
/// Error message of a node that does not accept pushes.
pub(crate) const PUSH_DISABLED_MESSAGE: &str = "Configuration pushes are disabled on this node: set \
    'shared-config restricted' in its 'cluster' section and reload it.";

pub(crate) const NOT_JOINED: &str = "this node has not joined a cluster yet";
const SUPERSEDED_MESSAGE: &str = "Another push was committed first. This push changed nothing.";

/// Time to wait for the outcome of a configuration push, in addition to its trial period. It allows for
/// loading the configuration and for a leader change.
pub const TRIAL_EXTRA_TIME: Duration = Duration::from_secs(420);
/// Polling interval while waiting for a pushed configuration to be validated, committed or rolled back.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum wait for reachable nodes to roll back.
pub(super) const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(30);
/// Time that an unreachable node has to reconnect and confirm its rollback of a pushed configuration.
const UNREACHABLE_ROLLBACK_TIMEOUT: Duration = Duration::from_secs(3);

/// A request to push a configuration.
pub(crate) struct PushRequest {
    pub(super) change: Change,
    pub(super) reply: oneshot::Sender<Result<Accepted, ChangeError>>,
}

/// Executes push requests until the future is dropped.
pub(crate) async fn serve(log: &Log, files: &Files, me: &str, mut requests: mpsc::Receiver<PushRequest>) {
    let mut pushes = Tasks::new();
    loop {
        tokio::select! {
            biased;
            Some(request) = requests.recv() => {
                let log = log.clone();
                let files = files.clone();
                let me = me.to_owned();
                pushes.spawn(async move {
                    let PushRequest { change, reply } = request;
                    let result = push(&log, &files, &me, change).await;
                    // Sending the result fails if the operator has disconnected, which does not affect the push.
                    let _ = reply.send(result);
                });
            }
            Some(_) = pushes.join_next() => {}
            else => std::future::pending().await,
        }
    }
}

/// Builds the version for `change`, starts its trial and waits for the outcome.
async fn push(log: &Log, files: &Files, me: &str, change: Change) -> Result<Accepted, ChangeError> {
    // A follower may not have applied the outcome of the previous push yet.
    log.catch_up(files).await.map_err(ChangeError::Leaderless)?;
    let register = files.register();
    // Without a cluster, an edit of the file counts as a version, which a client may have read.
    let current = match log {
        Log::Raft { .. } => register.accepted_number(),
        Log::File => files.fetch(Selection::None).await?.version,
    };
    super::config_store::check_base(&change.options, current)?;
    if let Some(running) = &register.trial {
        // A repeated push waits for the outcome of the first.
        if files.repeats(&change, &register, running).await {
            return Ok(await_outcome(log, files, me, running).await?);
        }
        let number = running.version.number;
        return Err(ChangeError::Busy(format!("Nothing was changed: version {number} is still on trial.")));
    }

    let turn = register.turn();
    let name = files.node_name().unwrap_or_default();
    let mut prepared = match files.prepare(&change, register, name, &files.replaced_tls_files()).await {
        Ok(prepared) => prepared,
        // The refusal may stem from the files of a concurrent change.
        Err(_) if files.register().turn() != turn => {
            return Err(ChangeError::Busy(SUPERSEDED_MESSAGE.to_owned()));
        }
        Err(error) => return Err(error.into()),
    };
    if change.replaces_config() {
        prepared.trial.version.number = prepared.trial.version.number.max(current + 1);
    }

    let notes = prepared.notes.clone();
    let (start, warnings) = validate_and_start(log, files, me, prepared, change.is_store()).await?;
    let result = match start {
        PushStart::Trial(trial) => await_outcome(log, files, me, &trial).await?,
        PushStart::Unchanged(result) => result,
    };
    Ok(result.with_warnings(&(notes + &warnings)))
}

/// Validates a version on all nodes, and starts its trial if none objects. Also returns the nodes' warnings.
async fn validate_and_start(
    log: &Log,
    files: &Files,
    me: &str,
    prepared: Prepared,
    is_store: bool,
) -> Result<(PushStart, String), ChangeError> {
    let version = prepared.trial.version.clone();
    let id = log.new_push_id();
    let mut endpoints = log.voters(me);
    if endpoints.iter().all(|(name, _)| name != me) {
        return Err(ChangeError::Leaderless(NOT_JOINED.to_owned()));
    }

    // This request also reserves the nodes for this push.
    let request = ConfigRequest::Check { push: id, digest: version.digest.clone(), length: version.length };
    let mut validations = validate_on_all(files, me, &mut endpoints, &request).await;
    let mut warnings = String::new();
    if is_store {
        warnings = leave_out_outdated(&mut validations);
    }
    let mut witnesses = Vec::new();
    let mut verdict = judge(&validations, version.force);
    if verdict.is_ok() {
        witnesses = validate_on_witnesses(files, me, log.witnesses(me), &version.digest).await;
        verdict = judge(&witnesses, version.force);
    }
    let start = match verdict {
        Ok(()) => start_trial(log, files, prepared, &validations).await,
        Err(error) => Err(error),
    };

    // Release the nodes whatever the result. If a request is lost, that node's reservation expires.
    let withdrawals = endpoints
        .iter_mut()
        .map(async |(_, endpoint)| send_request(files, me, endpoint, ConfigRequest::Withdraw(id)).await);
    join_all(withdrawals).await;
    Ok((start?, warnings + &format_warnings(&validations) + &format_warnings(&witnesses)))
}

/// Removes the nodes that a conflict keeps at an earlier version, because they must not hold up a store. Returns a warning
/// for each. If that concerns all nodes, they stay.
fn leave_out_outdated(validations: &mut Vec<(String, Validation)>) -> String {
    let is_outdated = |validation: &Validation| validation.conflicts().next().is_some();
    let is_ready = |(_, validation): &(String, Validation)| {
        matches!(validation, Validation::Checked(_)) && !is_outdated(validation)
    };
    if !validations.iter().any(is_ready) {
        return String::new();
    }
    let outdated = validations.extract_if(.., |(_, validation)| is_outdated(validation));
    let warnings = outdated
        .map(|(name, _)| format!("Warning: {name} stays at an earlier version, because of its own edits.\n"));
    warnings.collect()
}

/// Fails if one of the nodes objects to a version.
fn judge(validations: &[(String, Validation)], force: bool) -> Result<(), ChangeError> {
    if let Some((name, _)) = validations.iter().find(|(_, validation)| *validation == Validation::Busy) {
        return Err(ChangeError::Busy(format!("Nothing was changed: {name} is busy with another push.")));
    }
    if let Some(objections) = format_objections(validations) {
        return Err(Rejected(objections).into());
    }
    let conflicts = validations.iter().flat_map(|(node, validation)| {
        validation.conflicts().map(move |file| format!("{file}: edited on {node}"))
    });
    let mut conflicts = conflicts.peekable();
    if conflicts.peek().is_some() && !force { Err(conflict_error(conflicts).into()) } else { Ok(()) }
}

/// Outcome of validating a pushed configuration on the nodes, before any of them loads it.
enum PushStart {
    /// The configuration is valid on all reachable nodes, and its trial period has started.
    Trial(Box<Trial>),
    /// All nodes already run this configuration.
    Unchanged(Accepted),
}

/// Starts the trial of a version that has passed its `validations`, by committing it to the log.
async fn start_trial(
    log: &Log,
    files: &Files,
    prepared: Prepared,
    validations: &[(String, Validation)],
) -> Result<PushStart, ChangeError> {
    let Prepared { register, mut trial, is_unchanged, .. } = prepared;
    let register = &register;
    require_latest(log, files, register).await?;

    let checked = validations.iter().filter(|(_, validation)| matches!(validation, Validation::Checked(_)));
    if files.node_name().is_some() {
        trial.nodes = checked.map(|(name, _)| name.clone()).collect();
    }
    if is_unchanged {
        let version = register.accepted_number();
        let report = format!("Version {version} runs{} already.\n", on_nodes(&trial));
        return Ok(PushStart::Unchanged(Accepted { version, report }));
    }

    trial.version.log_index = files.replica().map(|replica| replica.look(|_, index| index));
    trial.version.stamp = files.stamp().await;
    commit(log, files, register, &trial).await?;
    Ok(PushStart::Trial(Box::new(trial)))
}

/// Fails if a concurrent push has changed the register. The commit is unconditional, so this must be checked while the
/// nodes are reserved for this push.
async fn require_latest(log: &Log, files: &Files, register: &Register) -> Result<(), ChangeError> {
    log.catch_up(files).await.map_err(ChangeError::Leaderless)?;
    if files.register().turn() == register.turn() {
        Ok(())
    } else {
        Err(ChangeError::Busy(SUPERSEDED_MESSAGE.to_owned()))
    }
}

/// Commits the start of `trial`, and waits for this node to apply that.
async fn commit(log: &Log, files: &Files, register: &Register, trial: &Trial) -> Result<(), ChangeError> {
    match log.commit(files, &register.tried(trial.clone())).await {
        Ok(()) => {}
        Err(Undecided::Not(reason)) => return Err(ChangeError::Leaderless(reason)),
        Err(Undecided::Unknown(reason)) => {
            return Err(Interrupted(format!(
                "Commit status unknown: {reason}. Check 'show cluster config'; it is safe to push again."
            ))
            .into());
        }
    }

    let deadline = now() + COMMIT_TIMEOUT;
    while files.register().turn() <= register.turn() && now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Waits until the cluster keeps or rolls back the pushed configuration, and returns the response for the
/// operator.
async fn await_outcome(log: &Log, files: &Files, me: &str, trial: &Trial) -> Result<Accepted, DeployError> {
    let number = trial.version.number;
    let deadline = now() + Duration::from_secs(trial.watch) + TRIAL_EXTRA_TIME;
    while now() < deadline {
        let register = files.local_register();
        if register.trial.as_ref().is_some_and(|running| running.version.is_same_push(&trial.version)) {
            sleep(POLL_INTERVAL).await;
            continue;
        }

        if register.kept.as_ref().is_some_and(|kept| kept.is_same_push(&trial.version)) {
            let notes = &register.notes;
            let report = format!("Version {number} runs{}.\n{notes}", on_nodes(trial));
            return Ok(Accepted { version: number, report });
        }

        // A waiting change may have followed since the last poll.
        if register.history.has_accepted(&trial.version) {
            return Ok(Accepted {
                version: number,
                report: format!("Version {number} runs{}.\n", on_nodes(trial)),
            });
        }

        let Some(undone) = register.undone.filter(|undone| undone.number == number) else {
            return Err(Conflict(SUPERSEDED_MESSAGE.to_owned()));
        };
        let rollback_summary = await_rollback(log, files, me, trial).await;
        let notes = gather_restore_notes(files, number).await;
        let text = format!("Rolled back version {number}: {}\n{notes}{rollback_summary}", undone.why);
        return Err(Rejected(text.trim_end().to_owned()));
    }
    Err(Interrupted(format!(
        "The outcome of version {number} is not known yet; check 'show cluster config'."
    )))
}

/// Returns the end of a sentence that names the nodes of `trial`, which is empty without a cluster.
fn on_nodes(trial: &Trial) -> String {
    if trial.nodes.is_empty() { String::new() } else { format!(" on {}", join_names(&trial.nodes)) }
}

/// Returns what the reachable nodes have discarded when they undid the trial of version `number`.
async fn gather_restore_notes(files: &Files, number: u64) -> String {
    let mut notes = files.rollback_notes(number);
    for (name, download) in download_from_voters(files, ConfigRequest::RestoreNotes).await {
        if let Some(restored) = download.decode::<RestoreNotes>()
            && restored.version == number
        {
            notes.extend(restored.notes.lines().map(|note| format!("{name}: {note}\n")));
        }
    }
    notes
}

/// Waits for the nodes to roll back and returns a message listing those that have not.
async fn await_rollback(log: &Log, files: &Files, me: &str, trial: &Trial) -> String {
    let mut endpoints = log.voters(me);
    endpoints.retain(|(name, _)| trial.includes(name));
    endpoints.extend(log.witnesses(me));

    let started = now();
    loop {
        let pending = PendingRollbacks::poll(files, me, &mut endpoints, trial.version.number).await;
        if pending.in_progress.is_empty() && pending.unreachable.is_empty() {
            let nodes = if trial.nodes.is_empty() { "This node runs its" } else { "All nodes run their" };
            return format!("{nodes} previous configuration.");
        }
        let limit =
            if pending.in_progress.is_empty() { UNREACHABLE_ROLLBACK_TIMEOUT } else { ROLLBACK_TIMEOUT };
        if since(started) >= limit {
            return pending.describe();
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The names of the nodes that have not confirmed a rollback.
#[derive(Default)]
struct PendingRollbacks {
    in_progress: Vec<String>,
    unreachable: Vec<String>,
}

impl PendingRollbacks {
    async fn poll(files: &Files, me: &str, endpoints: &mut Endpoints, version: u64) -> Self {
        let mut pending = Self::default();
        for (name, endpoint) in endpoints {
            match send_request(files, me, endpoint, ConfigRequest::RolledBack(version)).await {
                // `Noted` confirms the rollback. `Closed` comes from a witness that accepts no pushes, and so has
                // nothing to roll back.
                Ok(ConfigResponse::Noted | ConfigResponse::Closed) => {}
                Ok(_) => pending.in_progress.push(name.clone()),
                Err(_) => pending.unreachable.push(name.clone()),
            }
        }
        pending
    }

    fn describe(&self) -> String {
        let mut lines = Vec::new();
        if !self.in_progress.is_empty() {
            lines.push(format!(
                "The previous configuration is not yet restored on {}; check the logs there.",
                join_names(&self.in_progress)
            ));
        }
        if !self.unreachable.is_empty() {
            lines.push(format!(
                "{} will restore the previous configuration on rejoining.",
                join_names(&self.unreachable)
            ));
        }
        lines.join("\n")
    }
}
