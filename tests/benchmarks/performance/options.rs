//! Command-line options of the benchmark.

use crate::scenario::Scenario;
use std::path::PathBuf;

/// Text printed by `--help`.
pub(crate) const USAGE: &str = "\
cargo bench --workspace --bench performance [-- OPTIONS]
  --scenario NAME    scenario to run, or a prefix such as 'h2*'; repeatable (default: not cache or HTTP/2)
  --list             print the scenario names
  --rounds N         rounds per scenario; each round runs every proxy in turn (default 21)
  --seconds N        seconds of load per proxy and round (default 1)
  --with PATH        measure this binary instead of the lb just built
  --against LIST     proxies to compare with: haproxy, nginx, floor (default all);
                     thresholds apply to the first";

/// A proxy to compare with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Baseline {
    /// HAProxy 3.2, with the same configuration as lb.
    Haproxy,
    /// nginx, with an equivalent configuration.
    Nginx,
    /// The proxy in `floor.rs`, which does no work of its own.
    Floor,
}

/// Selection and duration of the measurements.
#[derive(Debug)]
pub(crate) struct Options {
    /// Names of the scenarios to run. If empty, all but `cache` and the HTTP/2 ones run.
    pub(crate) scenarios: Vec<String>,
    /// Number of rounds, at least one.
    pub(crate) rounds: u32,
    /// Seconds of load per proxy and round; at least one.
    pub(crate) seconds: u32,
    /// The binary to measure.
    pub(crate) subject: PathBuf,
    /// Proxies to compare with, in output order. Never empty.
    pub(crate) baselines: Vec<Baseline>,
}

/// The action selected on the command line.
#[derive(Debug)]
pub(crate) enum Action {
    /// Run the benchmark.
    Run(Options),
    /// Print the scenarios' names.
    List,
    /// Print the usage.
    Help,
}

/// Returns whether a command-line name, which may end in `*`, matches `scenario`.
pub(crate) fn name_matches(name: &str, scenario: &Scenario) -> bool {
    name.strip_suffix('*').map_or(scenario.name == name, |start| scenario.name.starts_with(start))
}

impl Options {
    /// Returns whether `scenario` is selected.
    pub(crate) fn wants(&self, scenario: &Scenario) -> bool {
        match self.scenarios.is_empty() {
            true => scenario.is_default && !scenario.is_http2(),
            false => self.scenarios.iter().any(|name| name_matches(name, scenario)),
        }
    }
}

/// Parses the process's arguments. `subject` is the binary to measure unless `--with` overrides it.
///
/// # Errors
/// Fails on an unknown flag or an invalid value.
pub(crate) fn parse(subject: PathBuf) -> Result<Action, lexopt::Error> {
    use lexopt::prelude::*;
    let mut options = Options {
        scenarios: Vec::new(),
        rounds: 21,
        seconds: 1,
        subject,
        baselines: vec![Baseline::Haproxy, Baseline::Nginx, Baseline::Floor],
    };
    let mut arguments = lexopt::Parser::from_env();
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("scenario") => options.scenarios.push(arguments.value()?.string()?),
            Long("rounds") => options.rounds = arguments.value()?.parse_with(at_least_one)?,
            Long("seconds") => options.seconds = arguments.value()?.parse_with(at_least_one)?,
            Long("with") => options.subject = arguments.value()?.into(),
            Long("against") => options.baselines = arguments.value()?.parse_with(rivals)?,
            Long("list") => return Ok(Action::List),
            Long("help") | Short('h') => return Ok(Action::Help),
            // `cargo bench` always passes this flag.
            Long("bench") => {}
            other => return Err(other.unexpected()),
        }
    }
    Ok(Action::Run(options))
}

fn at_least_one(text: &str) -> Result<u32, String> {
    match text.parse() {
        Ok(0) => Err("must be at least 1".into()),
        Ok(number) => Ok(number),
        Err(error) => Err(format!("{error}")),
    }
}

fn rivals(text: &str) -> Result<Vec<Baseline>, String> {
    text.split(',')
        .map(|name| match name {
            "haproxy" => Ok(Baseline::Haproxy),
            "nginx" => Ok(Baseline::Nginx),
            "floor" => Ok(Baseline::Floor),
            other => Err(format!("'{other}' is not haproxy, nginx or floor")),
        })
        .collect()
}
