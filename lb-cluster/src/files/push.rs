//! Coordinates a configuration push on the initiating node. On the leader, supervises the trial: the period
//! after which a pushed version is kept or rolled back.

use super::register::{Register, Trial, Version};
use super::staging::Text;
use super::trial::{TrialMonitor, Verdict};
use super::{Files, MAX_TEXT};
use crate::control::View;
use crate::messages::config::{CheckResult, ConfigRequest, ConfigResponse, Digest, PushId};
use crate::raft::{Line, Node, Role, Undecided};
use crate::runtime::{Tasks, incarnation_id, now, since, sleep, wall_millis};
use crate::transport;
use futures_util::future::join_all;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

/// Default minimum percentage of each backend's servers that must stay up while a pushed configuration is
/// monitored, or else it is rolled back.
pub const MIN_UP: u8 = 50;
/// Default time for which servers are monitored before a pushed configuration is accepted, in seconds.
pub const WATCH: u64 = 60;
/// First word of the response to a successful push. No other response starts with it.
pub const DONE: &str = "Version";
/// Error message of a node that does not accept pushes.
pub(super) const PUSH_DISABLED_MESSAGE: &str = "Configuration pushes are disabled on this node: add \
    'shared-config on' to its 'cluster' section and restart it.";

/// Error message of a node that has not joined a cluster yet.
pub(super) const NOT_JOINED_MESSAGE: &str =
    "Not committed: this node has not joined a cluster yet. Nothing was changed.";

/// Timeout for a request to another node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time for a node to validate a configuration.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for committing, through Raft, a change to the replicated record of configuration versions
/// (`Register`).
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Extra time, beyond the period in which server health is monitored, within which the cluster must keep or
/// roll back a pushed configuration. It allows for loading the configuration and for a leader change.
const TRIAL_EXTRA_TIME: Duration = Duration::from_secs(420);
/// Interval between polls of the replicated record of configuration versions (`Register`), or of a node
/// that is validating a pushed configuration.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Interval at which the leader polls the nodes while it monitors a pushed configuration.
const TRIAL_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum wait for reachable nodes to roll back.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(30);
/// Shorter timeout for the rollback of a pushed configuration, used when the only nodes still awaited are
/// unreachable.
const UNREACHABLE_ROLLBACK_TIMEOUT: Duration = Duration::from_secs(3);

/// An operator's request to push a configuration.
#[derive(Debug)]
pub struct PushRequest {
    /// Content of the configuration file.
    pub text: String,
    /// Minimum percentage of each backend's servers that must be up; see [`MIN_UP`].
    pub min_up: u8,
    /// Time for which servers are monitored before the pushed configuration is accepted, in seconds; see
    /// [`WATCH`].
    pub watch: u64,
    /// Whether to replace a node's configuration file even if it has been edited locally.
    pub force: bool,
    /// Channel that returns the result to the runtime API session.
    pub answer: oneshot::Sender<Result<String, String>>,
}

/// Result of requesting validation from one node.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Validation {
    Checked(CheckResult),
    Busy,
    Disabled,
    /// The node runs a version of lb that does not support pushes.
    Unsupported,
    /// The node is unreachable, for the given reason.
    Unreachable(String),
}

/// Recipient of a push request: this node or a peer.
enum Endpoint {
    Local,
    Remote(Box<Line>),
}

/// Push recipients with their node names.
type Endpoints = Vec<(String, Endpoint)>;

/// Executes push requests until the future is dropped.
pub(super) async fn serve(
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
                let (node, files, me) = (Arc::clone(node), files.clone(), me.to_owned());
                pushes.spawn(async move {
                    let PushRequest { text, min_up, watch, force, answer } = request;
                    let trial = Trial { version: Version::default(), nodes: Vec::new(), min_up, watch };
                    // Sending the result fails if the operator has disconnected, which does not affect the
                    // configuration push.
                    let _ = answer.send(push(&node, &files, &me, text, trial, force).await);
                });
            }
            Some(_) = pushes.join_next() => {}
            else => std::future::pending().await,
        }
    }
}

async fn push(
    node: &Node,
    files: &Files,
    me: &str,
    text: String,
    trial: Trial,
    force: bool,
) -> Result<String, String> {
    if text.len() > MAX_TEXT {
        return Err(format!("The file is larger than {MAX_TEXT} bytes."));
    }
    if text.contains(char::REPLACEMENT_CHARACTER) {
        return Err("The file is not valid UTF-8.".to_owned());
    }
    let (digest, length) = (Digest::of(text.as_bytes()), text.len());
    let register = files.register();
    if let Some(running) = &register.trial {
        let number = running.version.number;
        if running.version.digest == digest {
            return outcome(node, files, me, running).await;
        }
        return Err(format!(
            "Nothing was changed: version {number} is still on trial. Push again when the trial has \
             finished."
        ));
    }
    files.staging().cache(digest.clone(), Text::new(text.into_bytes()));
    let id: PushId = (node.status().node, incarnation_id());
    let mut endpoints = voter_endpoints(node, me);
    if endpoints.iter().all(|(name, _)| name != me) {
        return Err(NOT_JOINED_MESSAGE.to_owned());
    }
    let ask = ConfigRequest::Check { push: id, digest: digest.clone(), length };
    let validations = join_all(
        endpoints
            .iter_mut()
            .map(async |(name, endpoint)| (name.clone(), validate_on(files, me, endpoint, &ask).await)),
    );
    let validations = validations.await;
    let version = Version { number: 0, digest, length, at: wall_millis(), asked: me.to_owned(), force };
    let begun = start_trial(node, files, &register, Trial { version, ..trial }, &validations).await;
    let withdraw = endpoints
        .iter_mut()
        .map(async |(_, endpoint)| send_request(files, me, endpoint, ConfigRequest::Withdraw(id)).await);
    join_all(withdraw).await;
    let said = format_warnings(&validations);
    match begun? {
        PushStart::Trial(trial) => Ok(outcome(node, files, me, &trial).await? + &said),
        PushStart::Unchanged(text) => Ok(text + &said),
    }
}

/// Outcome of validating a pushed configuration on the nodes, before any of them loads it.
enum PushStart {
    /// The nodes accepted the configuration, and the start of its trial (the period after which it is kept
    /// or rolled back) has been committed through Raft.
    Trial(Trial),
    /// All nodes already run this configuration.
    Unchanged(String),
}

/// Validates the pushed configuration on every reachable node. If all accept it, commits the start of its
/// trial, the period after which it is kept or rolled back.
async fn start_trial(
    node: &Node,
    files: &Files,
    register: &Register,
    mut trial: Trial,
    validations: &[(String, Validation)],
) -> Result<PushStart, String> {
    check_objections(validations, trial.version.force)?;
    let checked = validations.iter().filter_map(|(name, validation)| match validation {
        Validation::Checked(checked) => Some((name.clone(), checked)),
        _ => None,
    });
    let (nodes, checked): (Vec<_>, Vec<_>) = checked.unzip();
    if let Some(kept) = register.kept.as_ref().filter(|kept| kept.digest == trial.version.digest)
        && checked.iter().all(|checked| checked.version == kept.number && checked.edited.is_none())
    {
        return Ok(PushStart::Unchanged(format!(
            "{DONE} {} runs on {} already.\n",
            kept.number,
            list(&nodes)
        )));
    }
    trial.nodes = nodes;
    trial.version.number = register.next_number();
    commit(node, files, register, &trial).await?;
    Ok(PushStart::Trial(trial))
}

/// Returns an endpoint for each non-witness voter, sorted by name.
fn voter_endpoints(node: &Node, me: &str) -> Endpoints {
    let status = node.status();
    let seats = status.seats.into_iter().filter(|seat| seat.voter && !seat.member.witness);
    let endpoint = |seat: crate::raft::Seat| {
        let name = seat.member.name.clone();
        let endpoint = if name == me {
            Endpoint::Local
        } else {
            Endpoint::Remote(Box::new(node.line(seat.node, seat.member)))
        };
        (name, endpoint)
    };
    let mut endpoints: Vec<_> = seats.map(endpoint).collect();
    endpoints.sort_by(|(one, _), (other, _)| one.cmp(other));
    endpoints
}

async fn send_request(
    files: &Files,
    me: &str,
    endpoint: &mut Endpoint,
    ask: ConfigRequest,
) -> Result<ConfigResponse, transport::Error> {
    match endpoint {
        Endpoint::Local => Ok(files.handle_request(me, ask).await),
        Endpoint::Remote(line) => line.send_config_request(ask, REQUEST_TIMEOUT).await,
    }
}

/// Polls a node until it has validated the configuration, declined, or timed out.
async fn validate_on(files: &Files, me: &str, endpoint: &mut Endpoint, ask: &ConfigRequest) -> Validation {
    let deadline = now() + VALIDATION_TIMEOUT;
    let mut silent = None;
    loop {
        match send_request(files, me, endpoint, ask.clone()).await {
            Ok(ConfigResponse::Checked(checked)) => return Validation::Checked(checked),
            Ok(ConfigResponse::Busy) => return Validation::Busy,
            Ok(ConfigResponse::Closed) => return Validation::Disabled,
            Ok(_) => silent = None,
            Err(transport::Error::Refused(_)) => return classify_refusal(endpoint).await,
            // Retry once: the first error may come from a stale connection.
            Err(error) if silent.replace(now()).is_some() => {
                return Validation::Unreachable(error.to_string());
            }
            Err(_) => {}
        }
        if now() >= deadline {
            return Validation::Unreachable("validation timed out after two minutes".to_owned());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Determines why a node refused a request: it runs an lb version without push support, or it has lost its
/// data. In the latter case it has a new ID and refuses all requests for the old one until an operator
/// re-adds it.
async fn classify_refusal(endpoint: &mut Endpoint) -> Validation {
    if let Endpoint::Remote(line) = endpoint
        && !line.is_reachable(REQUEST_TIMEOUT).await
    {
        return Validation::Unreachable(
            "its node ID has changed: add it again with 'cluster add-node'".to_owned(),
        );
    }
    Validation::Unsupported
}

/// Checks that no node objects to the configuration. The error lists each objecting node and its
/// reason.
fn check_objections(validations: &[(String, Validation)], force: bool) -> Result<(), String> {
    let mut out = String::new();
    let refusals = validations.iter().filter_map(|(name, validation)| match validation {
        Validation::Checked(CheckResult { refused: Some(why), .. }) => Some((name, why.as_str())),
        _ => None,
    });
    for (nodes, why) in group_by_message(refusals) {
        let _ = writeln!(out, "{} rejected the file:\n{}", list(&nodes), why.trim_end());
    }
    for (name, validation) in validations {
        let _ = match validation {
            Validation::Checked(CheckResult { edited: Some(path), refused: None, version, .. }) if !force => {
                writeln!(
                    out,
                    "{name}: {path} was edited locally since version {version}; use 'force' to replace it \
                     (the running configuration is backed up)."
                )
            }
            Validation::Busy => {
                writeln!(out, "{name} is busy with another push; try again when it has finished.")
            }
            Validation::Disabled => writeln!(out, "{name}: {PUSH_DISABLED_MESSAGE}"),
            Validation::Unsupported => {
                writeln!(out, "{name} runs a version of lb that does not support pushes; upgrade it first.")
            }
            Validation::Checked(_) | Validation::Unreachable(_) => Ok(()),
        };
    }
    if out.is_empty() { Ok(()) } else { Err(out + "Nothing was changed.") }
}

/// Groups nodes by identical message, ignoring the PID in log prefixes.
fn group_by_message<'a>(all: impl Iterator<Item = (&'a String, &'a str)>) -> Vec<(Vec<String>, &'a str)> {
    let plain = |text: &str| -> Vec<String> {
        let line = |line: &str| match line.split_once(") : ") {
            Some((_, said)) if line.starts_with('[') => said.to_owned(),
            _ => line.to_owned(),
        };
        text.lines().map(line).collect()
    };
    let mut groups: Vec<(Vec<String>, &str)> = Vec::new();
    for (name, text) in all {
        match groups.iter_mut().find(|(_, known)| plain(known) == plain(text)) {
            Some((names, _)) => names.push(name.clone()),
            None => groups.push((vec![name.clone()], text)),
        }
    }
    groups
}

/// Formats the unreachable nodes and the validation warnings for the operator.
fn format_warnings(validations: &[(String, Validation)]) -> String {
    let mut out = String::new();
    for (name, validation) in validations {
        if let Validation::Unreachable(why) = validation {
            let _ = writeln!(out, "{name} is unreachable ({why}); it will install the file when it rejoins.");
        }
    }
    let warnings = validations.iter().filter_map(|(name, validation)| match validation {
        Validation::Checked(checked) if !checked.said.is_empty() => Some((name, checked.said.as_str())),
        _ => None,
    });
    for (nodes, said) in group_by_message(warnings) {
        let _ = writeln!(out, "{} reported warnings:\n{}", list(&nodes), said.trim_end());
    }
    out
}

fn list(names: &[String]) -> String {
    match names {
        [] => "no node".to_owned(),
        [one] => one.clone(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

/// Commits the Raft log entry that makes the nodes load a pushed configuration on trial, and waits for this
/// node to apply that entry.
async fn commit(node: &Node, files: &Files, register: &Register, trial: &Trial) -> Result<(), String> {
    let decision = register.tried(trial.clone()).decision();
    let deadline = now() + COMMIT_TIMEOUT;
    match node.agree(decision, deadline).await {
        Ok(_) => {}
        Err(Undecided::Not(why)) => return Err(format!("Not committed: {why}. Nothing was changed.")),
        Err(Undecided::Unknown(why)) => {
            return Err(format!(
                "Commit status unknown: {why}. Check 'show cluster config'; it is safe to push again."
            ));
        }
    }
    while files.register().turn() <= register.turn() && now() < deadline + COMMIT_TIMEOUT {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Waits until the cluster keeps or rolls back the pushed configuration, and returns the response for the
/// operator.
async fn outcome(node: &Node, files: &Files, me: &str, trial: &Trial) -> Result<String, String> {
    let number = trial.version.number;
    let deadline = now() + Duration::from_secs(trial.watch) + TRIAL_EXTRA_TIME;
    while now() < deadline {
        let register = files.register();
        let is = |version: &Version| *version == trial.version;
        if register.trial.as_ref().is_some_and(|trial| is(&trial.version)) {
            sleep(POLL_INTERVAL).await;
            continue;
        }
        if register.kept.as_ref().is_some_and(is) {
            return Ok(format!("{DONE} {number} runs on {}.\n", list(&trial.nodes)));
        }
        let Some(undone) = register.undone.filter(|undone| undone.number == number) else {
            return Err("Another push was committed first. This push changed nothing.".to_owned());
        };
        let end = await_rollback(node, files, me, trial).await;
        return Err(format!("Rolled back version {number}: {}\n{end}", undone.why));
    }
    Err(format!("The outcome of version {number} is not known yet; check 'show cluster config'."))
}

/// Waits for the nodes to roll back and returns a message listing those that have not.
async fn await_rollback(node: &Node, files: &Files, me: &str, trial: &Trial) -> String {
    let mut endpoints = voter_endpoints(node, me);
    endpoints.retain(|(name, _)| trial.nodes.contains(name));
    let begun = now();
    loop {
        let (mut late, mut silent) = (Vec::new(), Vec::new());
        for (name, endpoint) in &mut endpoints {
            match send_request(files, me, endpoint, ConfigRequest::State).await {
                Ok(ConfigResponse::State(condition)) if condition.version != trial.version.number => {}
                Ok(_) => late.push(name.clone()),
                Err(_) => silent.push(name.clone()),
            }
        }
        if late.is_empty() && silent.is_empty() {
            return "All nodes run their previous configuration.".to_owned();
        }
        if since(begun) < if late.is_empty() { UNREACHABLE_ROLLBACK_TIMEOUT } else { ROLLBACK_TIMEOUT } {
            sleep(POLL_INTERVAL).await;
            continue;
        }
        let late = (!late.is_empty()).then(|| {
            format!(
                "The previous configuration is not yet restored on {}; check the logs there.",
                list(&late)
            )
        });
        let silent = (!silent.is_empty())
            .then(|| format!("{} will restore the previous configuration on rejoining.", list(&silent)));
        return late.into_iter().chain(silent).collect::<Vec<_>>().join("\n");
    }
}

/// While this node is the leader, monitors each pushed configuration during its trial period and commits
/// the decision to keep it or roll it back.
pub(super) async fn supervise_trials(
    node: &Arc<Node>,
    files: &Files,
    me: &str,
    mut view: watch::Receiver<Option<View>>,
) {
    let mut bench: Option<(u64, TrialMonitor, Endpoints)> = None;
    let Some((replica, _)) = files.0.place.get() else { return };
    let mut places = replica.places();
    loop {
        let register = files.register();
        let Some(trial) = register.trial.clone() else {
            bench = None;
            if places.changed().await.is_err() {
                return;
            }
            sleep(POLL_INTERVAL).await;
            continue;
        };
        let leads = view
            .borrow_and_update()
            .as_ref()
            .is_some_and(|view| view.status.role == Role::Leader && view.quorum);
        if !leads {
            bench = None;
            sleep(TRIAL_POLL_INTERVAL).await;
            continue;
        }
        let number = trial.version.number;
        let (_, bench, endpoints) = match &mut bench {
            Some(known) if known.0 == number => known,
            other => {
                let mut endpoints = voter_endpoints(node, me);
                endpoints.retain(|(name, _)| trial.nodes.contains(name));
                other.insert((number, TrialMonitor::new(now()), endpoints))
            }
        };
        let told = join_all(endpoints.iter_mut().map(async |(name, endpoint)| {
            let told = send_request(files, me, endpoint, ConfigRequest::State).await;
            let condition = match told {
                Ok(ConfigResponse::State(condition)) => Some(condition),
                _ => None,
            };
            (name.clone(), condition)
        }));
        let next = match bench.evaluate(&trial, &told.await, now()) {
            Some(Verdict::Keep) => Some(register.settled()),
            Some(Verdict::Undo(why)) => Some(register.taken_back(&why)),
            None => None,
        };
        if let Some(next) = next {
            // If the Raft commit fails, the next iteration reaches the same decision (keep or roll back the
            // pushed configuration) and retries.
            let _ = node.agree(next.decision(), now() + COMMIT_TIMEOUT).await;
        }
        sleep(TRIAL_POLL_INTERVAL).await;
    }
}
