//! `lb status`: lists the problems of a running lb, with an exit code for monitoring systems.

use super::client::Target;
use super::errors;
use super::path_value;
use crate::cli::Fallible;
use crate::cli::message::show;
use lb_engine::status::Report;
use lexopt::prelude::*;
use std::time::Duration;

const USAGE: &str = "\
Usage: lb status [-f FILE] [--socket ADDRESS] [--json]

Lists the problems of this lb, or of all nodes of its cluster, each with its remedy.
    -f  the configuration that names the socket (default: $LB_CONFIG, or /etc/haproxy/haproxy.cfg)

Exit code: 0 no problem; 1 a warning; 2 clients are not served; 3 no answer from lb.
";

const TIMEOUT: Duration = Duration::from_secs(10);
const EXIT_UNKNOWN: u8 = 3;

pub(super) fn run(words: &[String]) -> u8 {
    query(words).unwrap_or_else(|error| errors::report(error, "status", USAGE, EXIT_UNKNOWN))
}

fn query(words: &[String]) -> Fallible<u8> {
    let mut parser = lexopt::Parser::from_args(words);
    let mut target = Target::default();
    let mut is_json = false;
    while let Some(argument) = parser.next()? {
        match argument {
            Short('f') => target.files.push(path_value(&mut parser)?),
            Short('s') | Long("socket") => target.socket = Some(parser.value()?.string()?),
            Long("json") => is_json = true,
            Short('h') | Long("help") => {
                show(USAGE);
                return Ok(0);
            }
            other => return Err(other.unexpected().into()),
        }
    }

    let report = target.query("show problems json", TIMEOUT).map_err(String::from).and_then(|text| {
        serde_json::from_str::<Report>(&text).map_err(|error| format!("Unexpected answer: {error}"))
    });
    // An unknown command is answered with the list of commands, so keep only the first line of an error.
    let report = report.map_err(|error| error.lines().next().unwrap_or_default().to_owned());

    let output = match (&report, is_json) {
        (Ok(report), true) => format!("{}\n", serde_json::json!(report)),
        (Ok(report), false) => report.to_string(),
        (Err(error), true) => format!("{}\n", serde_json::json!({ "state": "unknown", "error": error })),
        (Err(error), false) => format!("UNKNOWN: {error}\n"),
    };
    show(&output);
    Ok(report.map_or(EXIT_UNKNOWN, |report| report.state as u8))
}
