//! Sends a push, store or rollback command, and waits until the nodes have accepted the new version or rolled it back
//! at the end of its *trial* period.

use super::progress::Progress;
use super::{PushOutcome, explain, follow};
use crate::cli::message::note;
use crate::commands::client::{self, QueryError, Target};
use crate::sys::reason;
use lb_proxy::change::deploy::DeployError;
use lb_push::WATCH;
use lb_push::commands::Outcome;
use std::io::{Read, Write};

pub(super) struct Request<'a> {
    pub(super) command: String,
    pub(super) payload: Option<&'a str>,
}

impl Request<'_> {
    pub(super) fn text(&self) -> String {
        let command = format!("{} json", self.command);
        match self.payload {
            Some(payload) => client::with_payload(&command, payload),
            None => format!("{command}\n"),
        }
    }
}

/// Waits for the end of a trial of `watch` seconds.
pub(super) fn submit(target: &Target, request: &Request<'_>, watch: Option<u64>) -> PushOutcome {
    let watch = watch.unwrap_or(WATCH);
    let mut progress = None;
    let result = exchange(target, &request.text(), |socket| {
        note(&format!(
            "{socket}: waiting for the nodes to validate and load the file and to monitor their servers."
        ));
        progress = Progress::start(socket, watch);
    });

    let outcome = match result {
        Ok((socket, response)) => await_outcome(&socket, &response, watch),
        Err(outcome) => outcome,
    };
    drop(progress);
    outcome
}

/// Returns the outcome in `response`, or polls for it if the trial continues in a new worker.
fn await_outcome(socket: &str, response: &str, watch: u64) -> PushOutcome {
    let line = |text: &str| format!("{}\n", text.trim());
    // A response that is not JSON is the socket's own refusal of the command.
    let Ok(result) = serde_json::from_str::<Result<Outcome, DeployError>>(response) else {
        return PushOutcome::Refused(explain(QueryError::from_refusal(line(response))));
    };
    match result {
        Ok(Outcome { version, report }) => PushOutcome::Done(Outcome { version, report: line(&report) }),
        Err(DeployError::Continuing { version, message }) => {
            follow::outcome(socket, version, watch).unwrap_or(PushOutcome::Unknown(line(&message)))
        }
        Err(DeployError::Interrupted(message)) => PushOutcome::Unknown(line(&message)),
        Err(error) => PushOutcome::Refused(line(&error.to_string())),
    }
}

/// Returns the socket's address and its answer. Calls `on_sent` with the address before it waits for the answer.
fn exchange(
    target: &Target,
    request: &str,
    on_sent: impl FnOnce(&str),
) -> Result<(String, String), PushOutcome> {
    let (mut stream, socket) = target.connect().map_err(PushOutcome::Refused)?;
    let mut response = Vec::new();
    // Read the response even if the write fails: a node may reject the push before it has received the whole file.
    let written = stream.write_all(&haproxy_cfg_parser::raw::bytes(request));
    on_sent(&socket);

    let read = stream.read_to_end(&mut response);
    let response = String::from_utf8_lossy(&response).trim().to_owned();
    if !response.is_empty() {
        return Ok((socket, response));
    }

    let cause = match written.and(read) {
        Ok(_) => "the node closed the connection".to_owned(),
        Err(error) => reason(&error),
    };
    Err(PushOutcome::Unknown(format!(
        "{socket}: {cause}. A committed push continues without this node. Check 'show cluster config' on any node; it is \
         safe to push again."
    )))
}
