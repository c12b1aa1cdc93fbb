//! `lb cluster status`: prints the state of all nodes and VIPs, once or continuously.

use crate::cli::Fallible;
use crate::commands::client::{QueryError, Target};
use crate::commands::path_value;
use lb_cluster::status::overview::Overview;
use lexopt::prelude::*;
use std::io::{IsTerminal, Write, stdout};
use std::time::Duration;

pub(super) const USAGE: &str = "\
Usage: lb cluster status [-f FILE] [--socket ADDRESS] [--json] [--watch]

Queries all nodes, and shows their state, the VIPs, recent events and any problems.
    --watch  keep running, and show each change; with --json, one line each

Exit code: 0 all is well; 1 a problem; 2 a VIP is down or there is no quorum; 3 no answer from this node.
";

const TIMEOUT: Duration = Duration::from_secs(10);
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
const EXIT_UNKNOWN: u8 = 3;
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

/// Rewords the error of a `cluster` command that a single lb does not have.
pub(super) fn explain(error: QueryError) -> String {
    match error {
        QueryError::UnknownCommand(_) => "This lb is not in a cluster; see 'lb cluster init'.".into(),
        QueryError::Failed(message) => message,
    }
}

pub(super) fn read(target: &Target) -> Result<Overview, String> {
    let text = target.query("show cluster status json", TIMEOUT).map_err(explain)?;
    serde_json::from_str(&text).map_err(|error| format!("Unexpected answer: {error}"))
}

pub(super) fn run(words: &[String]) -> Fallible<u8> {
    let mut parser = lexopt::Parser::from_args(words);
    let mut target = Target::default();
    let mut is_json = false;
    let mut watches = false;
    while let Some(argument) = parser.next()? {
        match argument {
            Short('f') => target.files.push(path_value(&mut parser)?),
            Short('s') | Long("socket") => target.socket = Some(parser.value()?.string()?),
            Long("json") => is_json = true,
            Long("watch") => watches = true,
            other => return Err(other.unexpected().into()),
        }
    }

    let render = |status: &Result<Overview, String>| match (status, is_json) {
        (Ok(status), true) => format!("{}\n", serde_json::json!(status)),
        (Ok(status), false) => status.to_string(),
        (Err(error), true) => format!("{}\n", serde_json::json!({ "state": "unknown", "error": error })),
        (Err(error), false) => format!("UNKNOWN: {error}\n"),
    };
    let clear = if watches && !is_json && stdout().is_terminal() { CLEAR_SCREEN } else { "" };

    let mut shown = String::new();
    loop {
        let status = read(&target);
        let text = render(&status);
        let written = if text == shown { Ok(()) } else { write!(stdout(), "{clear}{text}") };
        if !watches || written.is_err() {
            return Ok(status.map_or(EXIT_UNKNOWN, |status| status.exit_code()));
        }
        shown = text;
        std::thread::sleep(WATCH_INTERVAL);
    }
}
