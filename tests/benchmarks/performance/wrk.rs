//! Runs the load generators (wrk and h2load) and parses their reports.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::scenario::{Client, Scenario};
use crate::stand::{HUGE_FILE, OPENSSL_CONF};

/// Paths of the load generators.
#[derive(Debug)]
pub(crate) struct LoadGenerators {
    pub(crate) wrk: PathBuf,
    /// Path of h2load. May be empty if no selected scenario uses HTTP/2.
    pub(crate) h2load: PathBuf,
}

/// Results of one load generator run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct LoadReport {
    /// Number of responses received.
    pub(crate) requests: u64,
    /// Responses per second.
    pub(crate) per_second: f64,
    /// Bytes per response, including its head, or `None` if the load generator does not report them.
    pub(crate) bytes: Option<f64>,
}

/// Runs a scenario's load generator against the proxy on `port` for `seconds`. The large upload and
/// download scenarios instead run until one file from `folder` has been transferred.
///
/// # Errors
/// Fails if the load generator cannot run or reports a failed connection or non-2xx response, which would
/// invalidate the result.
pub(crate) fn run(
    loads: &LoadGenerators,
    folder: &Path,
    scenario: &Scenario,
    port: u16,
    seconds: u32,
) -> io::Result<LoadReport> {
    report(scenario, &command(loads, folder, scenario, port, seconds).output()?)
}

/// Returns the command that [`run`] runs.
pub(crate) fn command(
    loads: &LoadGenerators,
    folder: &Path,
    scenario: &Scenario,
    port: u16,
    seconds: u32,
) -> Command {
    let duration = format!("--duration={seconds}");
    let mut command = Command::new(if scenario.is_http2() { &loads.h2load } else { &loads.wrk });
    command.env(OPENSSL_CONF.0, OPENSSL_CONF.1);
    match scenario.client {
        Client::Wrk => {
            command.arg("--threads=1").arg(format!("--connections={}", scenario.connections)).arg(duration);
        }
        Client::Streams { connections, each } => {
            command
                .arg(format!("--clients={connections}"))
                .arg(format!("--max-concurrent-streams={each}"))
                .arg(duration);
        }
        // Use 2^30-byte flow control windows, so that the proxy never has to wait.
        Client::Huge { sends } => {
            command.args(["--requests=1", "--clients=1", "--window-bits=30", "--connection-window-bits=30"]);
            if sends {
                command.arg("--data").arg(folder.join(HUGE_FILE));
            }
        }
    }
    for header in scenario.headers {
        command.args(["--header", header]);
    }
    let scheme = if scenario.tls { "https" } else { "http" };
    command.arg(format!("{scheme}://127.0.0.1:{port}{}", scenario.path));
    command
}

/// Parses the output of a [`command`].
///
/// # Errors
/// Fails if the load generator failed, or reports a failed connection or non-2xx response.
pub(crate) fn report(scenario: &Scenario, output: &Output) -> io::Result<LoadReport> {
    let (name, parse): (_, fn(&str) -> _) =
        if scenario.is_http2() { ("h2load", parse_h2load) } else { ("wrk", parse) };
    let text = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        return Err(io::Error::other(format!(
            "{name} failed: {text}{}",
            String::from_utf8_lossy(&output.stderr)
        )));
    }
    parse(&text).map_err(|what| io::Error::other(format!("{what} in the report of {name}:\n{text}")))
}

fn parse_h2load(report: &str) -> Result<LoadReport, &'static str> {
    let line = |start: &str| report.lines().find_map(|line| line.strip_prefix(start));
    let counts = line("requests: ").ok_or("no request count")?;
    let count = |what: &str| -> Option<u64> {
        counts.split(", ").find_map(|part| part.strip_suffix(what)?.trim().parse().ok())
    };
    let requests = count("succeeded").filter(|count| *count > 0).ok_or("no successful requests")?;
    let failures = [count("failed"), count("errored"), count("timeout")];
    if failures != [Some(0); 3]
        || !line("status codes: ").is_some_and(|codes| codes.contains(" 0 3xx, 0 4xx, 0 5xx"))
    {
        return Err("failed requests");
    }
    let rate =
        line("finished in ").and_then(|rest| rest.split(", ").nth(1)?.strip_suffix(" req/s")?.parse().ok());
    Ok(LoadReport { requests, per_second: rate.ok_or("no request rate")?, bytes: None })
}

fn parse(report: &str) -> Result<LoadReport, &'static str> {
    if report.contains("Socket errors:") || report.contains("Non-2xx") {
        return Err("failed requests");
    }
    let after = |label: &str| report.lines().find_map(|line| line.trim().strip_prefix(label)).map(str::trim);
    let (requests, _) = report.split_once(" requests in ").ok_or("no request count")?;
    let per_second = after("Requests/sec:").and_then(|rate| rate.parse().ok()).ok_or("no request rate")?;
    Ok(LoadReport {
        requests: requests
            .rsplit(char::is_whitespace)
            .next()
            .and_then(|count| count.parse().ok())
            .filter(|count| *count > 0)
            .ok_or("no request count")?,
        per_second,
        bytes: after("Transfer/sec:").and_then(size).map(|bytes| bytes / per_second),
    })
}

/// Parses a size as printed by wrk, such as `1.25MB`.
fn size(text: &str) -> Option<f64> {
    let scaled = |(power, unit)| Some(text.strip_suffix(unit)?.parse::<f64>().ok()? * 1024_f64.powi(power));
    (0..).zip(["B", "KB", "MB", "GB"]).find_map(scaled)
}
