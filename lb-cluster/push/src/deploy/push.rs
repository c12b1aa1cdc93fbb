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
mod traffic;
mod validation;

pub(crate) use endpoint::{chunk_response, download_from_voters};
use endpoint::{send_request, voter_endpoints};
pub(crate) use supervisor::supervise_trials;
pub(crate) use traffic::gather_baseline;

use super::compose::{Change, ChangeError, Prepared, conflict_error};
use super::config_store::Deployer;
use super::staging::RestoreNotes;
use crate::messages::config::{ConfigRequest, ConfigResponse, PushId};
use crate::raft::{Node, Undecided};
use crate::register::{Register, Trial};
use crate::runtime::{Tasks, incarnation_id, now, since, sleep};
use crate::state::FeatureLevel;
use crate::{Files, join_names};
use endpoint::{Endpoints, witness_endpoints};
use futures_util::future::join_all;
use lb_proxy::change::deploy::DeployError::{Conflict, Interrupted, Rejected, Unavailable};
use lb_proxy::change::deploy::{Accepted, DeployError, RollbackOn};
use std::sync::Arc;
use std::time::{Duration, Instant};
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

/// Error message of a node that has not joined a cluster yet.
pub(crate) const NOT_JOINED_MESSAGE: &str =
    "Not committed: this node has not joined a cluster yet. Nothing was changed.";
const SUPERSEDED_MESSAGE: &str = "Another push was committed first. This push changed nothing.";

/// Timeout for committing the start or the outcome of a configuration push to the Raft log.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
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
pub(crate) async fn serve(
    node: &Arc<Node>,
    files: &Files,
    me: &str,
    mut requests: mpsc::Receiver<PushRequest>,
) {
    let mut pushes = Tasks::new();
    loop {
        tokio::select! {
            biased;
            Some(request) = requests.recv() => {
                let node = Arc::clone(node);
                let files = files.clone();
                let me = me.to_owned();
                pushes.spawn(async move {
                    let PushRequest { change, reply } = request;
                    let result = push(&node, &files, &me, change).await;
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
async fn push(node: &Node, files: &Files, me: &str, change: Change) -> Result<Accepted, ChangeError> {
    // A follower may not have applied the outcome of the previous push yet. An error is ignored here, because the
    // validation names the nodes that do not respond. `start_trial` tries again.
    let _ = catch_up(node, files).await;
    let register = files.register();
    super::config_store::check_base(&change.options, register.accepted_number())?;
    if let Some(running) = &register.trial {
        // A repeated push waits for the outcome of the first.
        if files.repeats(&change, &register, running).await {
            return Ok(await_outcome(node, files, me, running).await?);
        }
        return Err(change.refusal_during(running));
    }

    let turn = register.turn();
    let prepared = match files.prepare(&change, register, me, &files.replaced_tls_files()).await {
        Ok(prepared) => prepared,
        // The refusal may stem from the files of a concurrent change.
        Err(_) if files.register().turn() != turn => {
            return Err(ChangeError::Busy(SUPERSEDED_MESSAGE.to_owned()));
        }
        Err(error) => return Err(error.into()),
    };
    // An older member cannot read the version, not even in order to confirm that it runs it.
    if let Some(name) = files.replica().and_then(|replica| replica.member_below(FeatureLevel::V0_8)) {
        if prepared.is_unchanged {
            let version = prepared.register.accepted_number();
            return Ok(Accepted { version, report: format!("Version {version} runs on {me} already.\n") });
        }
        let text =
            format!("Nothing was changed: {name} needs a newer version of lb. Upgrade it, or remove it.");
        return Err(Unavailable(text).into());
    }

    let notes = prepared.notes.clone();
    let (start, warnings) = validate_and_start(node, files, me, prepared, change.is_store()).await?;
    let result = match start {
        PushStart::Trial(trial) => await_outcome(node, files, me, &trial).await?,
        PushStart::Unchanged(result) => result,
    };
    Ok(result.with_warnings(&(notes + &warnings)))
}

/// Validates a version on all nodes, and starts its trial if none objects. Also returns the nodes' warnings.
async fn validate_and_start(
    node: &Node,
    files: &Files,
    me: &str,
    prepared: Prepared,
    is_store: bool,
) -> Result<(PushStart, String), ChangeError> {
    let version = prepared.trial.version.clone();
    let id: PushId = (node.status().node, incarnation_id());
    let mut endpoints = voter_endpoints(node, me);
    if endpoints.iter().all(|(name, _)| name != me) {
        return Err(Unavailable(NOT_JOINED_MESSAGE.to_owned()).into());
    }

    // This request also reserves the nodes for this push.
    let request = ConfigRequest::Check { push: id, digest: version.digest.clone(), length: version.length };
    let (mut validations, sampling_start) = validate_on_all(files, me, &mut endpoints, &request).await;
    let mut warnings = String::new();
    if is_store {
        warnings = leave_out_outdated(&mut validations);
    }
    let mut witnesses = Vec::new();
    let mut verdict = judge(&validations, version.force);
    if verdict.is_ok() {
        witnesses = validate_on_witnesses(files, me, witness_endpoints(node, me), &version.digest).await;
        verdict = judge(&witnesses, version.force);
    }
    let start = match verdict {
        Ok(()) => start_trial(node, files, prepared, &validations, sampling_start).await,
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

/// Waits until this node has applied all committed entries.
pub(super) async fn catch_up(node: &Node, files: &Files) -> Result<(), DeployError> {
    let replica = files.replica().ok_or_else(|| Unavailable(NOT_JOINED_MESSAGE.to_owned()))?;
    super::follow::catch_up(node, replica).await.map_err(not_committed)
}

fn not_committed(reason: impl std::fmt::Display) -> DeployError {
    Unavailable(format!("Not committed: {reason}. Nothing was changed."))
}

/// Outcome of validating a pushed configuration on the nodes, before any of them loads it.
enum PushStart {
    /// The configuration is valid on all reachable nodes, and its trial period has started.
    Trial(Box<Trial>),
    /// All nodes already run this configuration.
    Unchanged(Accepted),
}

/// Starts the trial of a version that has passed its `validations`, by committing it to the Raft log. The nodes have been
/// sampling their traffic since `sampling_start`.
async fn start_trial(
    node: &Node,
    files: &Files,
    prepared: Prepared,
    validations: &[(String, Validation)],
    sampling_start: Instant,
) -> Result<PushStart, ChangeError> {
    let Prepared { register, mut trial, is_unchanged, .. } = prepared;
    let register = &register;
    require_latest(node, files, register).await?;

    let checked = validations.iter().filter(|(_, validation)| matches!(validation, Validation::Checked(_)));
    trial.nodes = checked.map(|(name, _)| name.clone()).collect();
    if is_unchanged {
        let version = register.accepted_number();
        let report = format!("Version {version} runs on {} already.\n", join_names(&trial.nodes));
        return Ok(PushStart::Unchanged(Accepted { version, report }));
    }

    // The trial compares the traffic with a sample from before the change, so wait until that sample is large enough.
    if trial.rollback_on() != RollbackOn::None {
        traffic::await_baseline(node, files, &trial.version.asked, &trial, sampling_start).await;
        require_latest(node, files, register).await?;
    }
    trial.version.log_index = files.replica().map(|replica| replica.look(|_, index| index));
    commit(node, files, register, &trial).await?;
    Ok(PushStart::Trial(Box::new(trial)))
}

/// Fails if a concurrent push has changed the register. The commit is unconditional, so this must be checked while the
/// nodes are reserved for this push.
async fn require_latest(node: &Node, files: &Files, register: &Register) -> Result<(), ChangeError> {
    catch_up(node, files).await?;
    if files.register().turn() == register.turn() {
        Ok(())
    } else {
        Err(ChangeError::Busy(SUPERSEDED_MESSAGE.to_owned()))
    }
}

/// Commits the Raft log entry that makes the nodes load a pushed configuration on trial, and waits for this
/// node to apply that entry.
async fn commit(node: &Node, files: &Files, register: &Register, trial: &Trial) -> Result<(), DeployError> {
    let decision = register.tried(trial.clone()).decision();
    let deadline = now() + COMMIT_TIMEOUT;
    match node.commit(decision, deadline).await {
        Ok(_) => {}
        Err(Undecided::Not(reason)) => return Err(not_committed(reason)),
        Err(Undecided::Unknown(reason)) => {
            return Err(Interrupted(format!(
                "Commit status unknown: {reason}. Check 'show cluster config'; it is safe to push again."
            )));
        }
    }

    while files.register().turn() <= register.turn() && now() < deadline + COMMIT_TIMEOUT {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Waits until the cluster keeps or rolls back the pushed configuration, and returns the response for the
/// operator.
async fn await_outcome(node: &Node, files: &Files, me: &str, trial: &Trial) -> Result<Accepted, DeployError> {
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
            let report = format!("Version {number} runs on {}.\n{notes}", join_names(&trial.nodes));
            return Ok(Accepted { version: number, report });
        }

        // A waiting change may have followed since the last poll.
        if register.history.has_accepted(&trial.version) {
            return Ok(Accepted {
                version: number,
                report: format!("Version {number} runs on {}.\n", join_names(&trial.nodes)),
            });
        }

        let Some(undone) = register.undone.filter(|undone| undone.number == number) else {
            return Err(Conflict(SUPERSEDED_MESSAGE.to_owned()));
        };
        let rollback_summary = await_rollback(node, files, me, trial).await;
        let notes = gather_restore_notes(files, number).await;
        return Err(Rejected(format!(
            "Rolled back version {number}: {}\n{notes}{rollback_summary}",
            undone.why
        )));
    }
    Err(Interrupted(format!(
        "The outcome of version {number} is not known yet; check 'show cluster config'."
    )))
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
async fn await_rollback(node: &Node, files: &Files, me: &str, trial: &Trial) -> String {
    let mut endpoints = voter_endpoints(node, me);
    endpoints.retain(|(name, _)| trial.nodes.contains(name));
    endpoints.extend(witness_endpoints(node, me));

    let started = now();
    loop {
        let pending = PendingRollbacks::poll(files, me, &mut endpoints, trial.version.number).await;
        if pending.in_progress.is_empty() && pending.unreachable.is_empty() {
            return "All nodes run their previous configuration.".to_owned();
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
