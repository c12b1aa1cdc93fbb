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

pub(crate) use endpoint::{Download, chunk_response, download_from_voters};
use endpoint::{send_request, voter_endpoints};
pub(crate) use supervisor::supervise_trials;
pub(crate) use traffic::gather_baseline;

use super::compose::Composed;
use super::staging::{RestoreNotes, Text};
use crate::messages::config::{ConfigRequest, ConfigResponse, Digest, PushId};
use crate::raft::{Node, Undecided};
use crate::register::{Register, Trial, Version};
use crate::runtime::{Tasks, incarnation_id, now, since, sleep};
use crate::{Files, join_names};
use endpoint::{Endpoints, witness_endpoints};
use futures_util::future::join_all;
use lb_proxy::change::deploy::DeployError::{Conflict, Interrupted, Rejected, Unavailable};
use lb_proxy::change::deploy::{Accepted, DeployError, Deployment, RollbackOn};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};
use validation::{Validation, format_objections, format_warnings, validate_on_all, validate_on_witnesses};

/// Default time for which servers are monitored before a pushed configuration is accepted, in seconds.
pub const WATCH: u64 = 60;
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
    pub(super) change: Deployment,
    pub(super) reply: oneshot::Sender<Result<Accepted, DeployError>>,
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
async fn push(node: &Node, files: &Files, me: &str, mut change: Deployment) -> Result<Accepted, DeployError> {
    // A follower may not have applied the outcome of the previous push yet. An error is ignored here, because the
    // validation names the nodes that do not respond. `start_trial` tries again.
    let _ = catch_up(node, files).await;
    let mut register = files.register();
    let accepted = register.accepted_number();
    super::store::check_base(&change, accepted)?;
    // A change without a configuration (`lb cluster store`) reuses this node's, which must therefore be current.
    if change.config.is_none() && files.version() != accepted {
        return Err(Conflict(format!(
            "Nothing was changed: this node does not run version {accepted} at the moment."
        )));
    }

    let mut version = Version::for_change(&change, register.kept.as_ref());
    let Composed { text, notes, lost_with_force, changed_files } = files.compose(&mut change).await?;
    version.summarise(&change, &changed_files);
    version.digest = Digest::of(&text);
    version.length = text.len();
    version.asked = me.to_owned();

    if let Some(running) = &register.trial {
        let number = running.version.number;
        // A repeated push waits for the outcome of the first.
        if running.version.digest == version.digest {
            return await_outcome(node, files, me, running).await;
        }
        return Err(Conflict(format!(
            "Nothing was changed: version {number} is still on trial. Push again when the trial has \
             finished."
        )));
    }

    // Before the first push, add the running configuration to the history, so that a rollback can return to it.
    if accepted == 0
        && let Ok(original) = files.running_version().await
    {
        register = register.with_original(&Version { asked: me.to_owned(), ..original });
    }

    files.apply_default_level(&mut change);
    let trial = Trial::new(version, &change);
    let (start, warnings) = match validate_and_start(node, files, me, &register, trial, Text::new(text)).await
    {
        Ok(started) => started,
        // The objection may suggest `force`, so list what that would discard.
        Err(Conflict(reason)) => {
            return Err(Conflict(format!("{reason}\n{lost_with_force}").trim_end().to_owned()));
        }
        Err(error) => return Err(error),
    };
    let result = match start {
        PushStart::Trial(trial) => await_outcome(node, files, me, &trial).await?,
        PushStart::Unchanged(result) => result,
    };
    Ok(result.with_warnings(&(notes + &warnings)))
}

/// Validates `text` on all nodes, and starts `trial` if none objects. Also returns the nodes' warnings.
async fn validate_and_start(
    node: &Node,
    files: &Files,
    me: &str,
    register: &Register,
    trial: Trial,
    text: Text,
) -> Result<(PushStart, String), DeployError> {
    let digest = trial.version.digest.clone();
    files.staging().cache(digest.clone(), Arc::clone(&text));
    let id: PushId = (node.status().node, incarnation_id());
    let mut endpoints = voter_endpoints(node, me);
    if endpoints.iter().all(|(name, _)| name != me) {
        return Err(Unavailable(NOT_JOINED_MESSAGE.to_owned()));
    }

    // This request also reserves the nodes for this push.
    let request = ConfigRequest::Check { push: id, digest, length: text.len() };
    let (validations, sampling_start) = validate_on_all(files, me, &mut endpoints, &request).await;
    let force = trial.version.ignores_local_edits();
    let mut witnesses = Vec::new();
    if format_objections(&validations, force).is_none() {
        witnesses = validate_on_witnesses(files, me, witness_endpoints(node, me), &text).await;
    }
    let start = match format_objections(&witnesses, force) {
        None => start_trial(node, files, register, trial, &validations, sampling_start).await,
        Some(objections) => Err(Rejected(objections)),
    };

    // Release the nodes whatever the result. If a request is lost, that node's reservation expires.
    let withdrawals = endpoints
        .iter_mut()
        .map(async |(_, endpoint)| send_request(files, me, endpoint, ConfigRequest::Withdraw(id)).await);
    join_all(withdrawals).await;
    Ok((start?, format_warnings(&validations) + &format_warnings(&witnesses)))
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

/// Starts the trial period of a pushed configuration by committing it to the Raft log. Fails if
/// `validations` shows that a node objects to the configuration, or if `register` may be outdated. The nodes have been
/// sampling their traffic since `sampling_start`.
async fn start_trial(
    node: &Node,
    files: &Files,
    register: &Register,
    mut trial: Trial,
    validations: &[(String, Validation)],
    sampling_start: Instant,
) -> Result<PushStart, DeployError> {
    let force = trial.version.ignores_local_edits();
    if let Some(objections) = format_objections(validations, force) {
        let is_conflict = validations.iter().any(|(_, validation)| validation.is_conflict());
        return Err(if is_conflict { Conflict(objections) } else { Rejected(objections) });
    }
    require_latest(node, files, register).await?;

    let mut nodes = Vec::new();
    let mut results = Vec::new();
    for (name, validation) in validations {
        if let Validation::Checked(result) = validation {
            nodes.push(name.clone());
            results.push(result);
        }
    }

    // No trial is needed if every node already runs this content unedited.
    if let Some(kept) = &register.kept
        && kept.digest == trial.version.digest
        && !force
        && trial.version.reverts.is_empty()
        && results.iter().all(|result| result.version == kept.number && result.edited.is_none())
    {
        let report = format!("Version {} runs on {} already.\n", kept.number, join_names(&nodes));
        return Ok(PushStart::Unchanged(Accepted { version: kept.number, report }));
    }

    trial.nodes = nodes;
    trial.version.number = register.next_number();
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
async fn require_latest(node: &Node, files: &Files, register: &Register) -> Result<(), DeployError> {
    catch_up(node, files).await?;
    if files.register().turn() == register.turn() {
        Ok(())
    } else {
        Err(Conflict(SUPERSEDED_MESSAGE.to_owned()))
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
