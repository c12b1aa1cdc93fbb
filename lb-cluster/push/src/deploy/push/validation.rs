//! Validation of a pushed configuration by the nodes, and the report of their results to the operator.

use super::endpoint::{Endpoint, Endpoints, send_request};
use super::{POLL_INTERVAL, PUSH_DISABLED_MESSAGE, join_names};
use crate::disk::writer::{Order, Report};
use crate::messages::config::{CheckResult, ConfigRequest, ConfigResponse, Digest};
use crate::runtime::{now, sleep};
use crate::{Files, transport};
use futures_util::future::join_all;
use haproxy_cfg_parser::PID_SUFFIX;
use std::fmt::Write;
use std::time::Duration;

/// Maximum time for a node to validate a configuration.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(120);
/// Time that a busy node is given to apply the outcome of the previous push.
const BUSY_TIMEOUT: Duration = Duration::from_secs(2);

/// Result of requesting validation from one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Validation {
    Checked(CheckResult),
    Busy,
    Disabled,
    /// The node is unreachable, for the given reason.
    Unreachable(String),
}

impl Validation {
    /// Returns the files in which the version would overwrite an edit on the node.
    pub(super) fn conflicts(&self) -> impl Iterator<Item = &str> {
        let edited = if let Self::Checked(result) = self { result.edited.as_deref() } else { None };
        edited.unwrap_or_default().lines()
    }
}

/// Validates the configuration on all nodes.
///
/// The first reachable node is reserved before the others. Simultaneous pushes could otherwise each reserve some of
/// the nodes, and all fail.
pub(super) async fn validate_on_all(
    files: &Files,
    me: &str,
    endpoints: &mut [(String, Endpoint)],
    request: &ConfigRequest,
) -> Vec<(String, Validation)> {
    // Contact the nodes one by one until one is reserved, which `poll` reports as `None`.
    let mut validations = Vec::new();
    for (name, endpoint) in endpoints.iter_mut() {
        match poll(files, me, endpoint, request, PollUntil::Reserved).await {
            None => break,
            Some(Validation::Busy) => return vec![(name.clone(), Validation::Busy)],
            Some(validation) => validations.push((name.clone(), validation)),
        }
    }

    // Poll the reserved node and the remaining ones in parallel.
    let mut rest = Vec::new();
    for (name, endpoint) in endpoints.iter_mut().skip(validations.len()) {
        rest.push(async move {
            Some((name.clone(), poll(files, me, endpoint, request, PollUntil::Validated).await?))
        });
    }
    validations.extend(join_all(rest).await.into_iter().flatten());
    validations
}

/// Validates the version `digest` on the `witnesses` if it changes the VIP groups. A group is served only once
/// every member runs it, so a witness that cannot take the change rejects it.
pub(super) async fn validate_on_witnesses(
    files: &Files,
    me: &str,
    witnesses: Endpoints,
    digest: &Digest,
) -> Vec<(String, Validation)> {
    let refusal =
        |reason: String| Validation::Checked(CheckResult { refused: Some(reason), ..CheckResult::default() });
    if witnesses.is_empty() {
        return Vec::new();
    }

    // The privileged process returns the lines that a witness needs, but only if the VIP groups change.
    let lines = match files.call_writer(Order::Regrouping(digest.clone())).await {
        Ok(Report::Text(lines)) => lines,
        Ok(_) => return Vec::new(),
        Err(failure) => return vec![(me.to_owned(), refusal(failure.text))],
    };

    let mut validations = Vec::new();
    for (name, mut endpoint) in witnesses {
        let reason =
            match send_request(files, me, &mut endpoint, ConfigRequest::CheckLines(lines.clone())).await {
                Ok(ConfigResponse::Checked(checked)) => {
                    validations.push((name, Validation::Checked(checked)));
                    continue;
                }
                Ok(_) => {
                    "accepts no pushes. Set 'shared-config restricted' in its 'cluster' section and reload it"
                        .to_owned()
                }
                Err(error) => format!("does not answer ({error}). Start it"),
            };
        let reason =
            format!("The file changes the VIP groups, but this witness {reason}, or edit every node's file.");
        validations.push((name, refusal(reason)));
    }
    validations
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PollUntil {
    Reserved,
    Validated,
}

/// Polls a node until it has validated the configuration, declined, or timed out. With [`PollUntil::Reserved`], returns
/// `None` as soon as the node is reserved for this push and has begun to validate.
async fn poll(
    files: &Files,
    me: &str,
    endpoint: &mut Endpoint,
    request: &ConfigRequest,
    until: PollUntil,
) -> Option<Validation> {
    let deadline = now() + VALIDATION_TIMEOUT;
    let busy_deadline = now() + BUSY_TIMEOUT;
    let revision = files.register().turn();
    // A busy node may just not have applied the end of the previous push yet. However, a new revision of the register
    // means that a concurrent push has won, so waiting longer cannot help.
    let may_be_lagging = || now() < busy_deadline && files.register().turn() == revision;

    let mut last_request_failed = false;
    loop {
        match send_request(files, me, endpoint, request.clone()).await {
            Ok(ConfigResponse::Checked(checked)) => return Some(Validation::Checked(checked)),
            Ok(ConfigResponse::Busy) if !may_be_lagging() => return Some(Validation::Busy),
            Ok(ConfigResponse::Closed) => return Some(Validation::Disabled),
            Ok(ConfigResponse::Wait) if until == PollUntil::Reserved => return None,
            Ok(_) => last_request_failed = false,
            // A node that has lost its data has a new ID, and refuses all requests until it is added again.
            Err(transport::Error::Refused(_)) => {
                let reason =
                    "its node ID has changed: add it again with 'lb cluster invite' or 'cluster add-node'";
                return Some(Validation::Unreachable(reason.to_owned()));
            }
            // Retry once: the first error may come from a stale connection.
            Err(error) if last_request_failed => {
                return Some(Validation::Unreachable(error.to_string()));
            }
            Err(_) => last_request_failed = true,
        }

        if now() >= deadline {
            return Some(Validation::Unreachable("validation timed out after two minutes".to_owned()));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Lists each node that objects to the configuration, with its reason. Returns `None` if none does.
pub(super) fn format_objections(validations: &[(String, Validation)]) -> Option<String> {
    let mut out = String::new();
    let refusals = validations.iter().filter_map(|(name, validation)| match validation {
        Validation::Checked(CheckResult { refused: Some(reason), .. }) => Some((name, reason.as_str())),
        _ => None,
    });
    for (nodes, reason) in group_by_message(refusals) {
        // Writing to a string cannot fail.
        let _ = writeln!(out, "{} rejected the file:\n{}", join_names(&nodes), reason.trim_end());
    }

    for (name, _) in validations.iter().filter(|(_, validation)| *validation == Validation::Disabled) {
        let _ = writeln!(out, "{name}: {PUSH_DISABLED_MESSAGE}");
    }
    if out.is_empty() { None } else { Some(out + "Nothing was changed.") }
}

/// Removes a prefix such as `[WARNING] (1234) : `, whose PID differs between nodes.
fn strip_log_prefix(line: &str) -> &str {
    match line.split_once(PID_SUFFIX) {
        Some((_, message)) if line.starts_with('[') => message,
        _ => line,
    }
}

/// Groups nodes by identical message, ignoring log prefixes.
fn group_by_message<'a>(
    messages: impl Iterator<Item = (&'a String, &'a str)>,
) -> Vec<(Vec<String>, &'a str)> {
    let is_same =
        |one: &str, other: &str| one.lines().map(strip_log_prefix).eq(other.lines().map(strip_log_prefix));
    let mut groups: Vec<(Vec<String>, &str)> = Vec::new();
    for (name, text) in messages {
        match groups.iter_mut().find(|(_, known)| is_same(known, text)) {
            Some((names, _)) => names.push(name.clone()),
            None => groups.push((vec![name.clone()], text)),
        }
    }
    groups
}

/// Formats the unreachable nodes and the validation warnings for the operator.
pub(super) fn format_warnings(validations: &[(String, Validation)]) -> String {
    let mut out = String::new();
    for (name, validation) in validations {
        if let Validation::Unreachable(reason) = validation {
            let _ =
                writeln!(out, "{name} is unreachable ({reason}); it will install the file when it rejoins.");
        }
    }

    let warnings = validations.iter().filter_map(|(name, validation)| match validation {
        Validation::Checked(checked) if !checked.warnings.is_empty() => {
            Some((name, checked.warnings.as_str()))
        }
        _ => None,
    });
    for (nodes, warnings) in group_by_message(warnings) {
        let _ = writeln!(out, "{} reported warnings:\n{}", join_names(&nodes), warnings.trim_end());
    }
    out
}
