//! Command-line options of the test runner.

use crate::test::Test;
use lb_harness::listing::Tier;
use lexopt::prelude::{Long, Short, Value, ValueExt};
use std::num::NonZeroUsize;
use std::thread;

/// Text of `--help`.
pub const USAGE: &str = "\
usage: tests/run [OPTION...] [FILTER...]
Runs the tests whose names contain a FILTER. With no FILTER, suite or package, runs the main tests.
  --all                 also the slow tests, all cluster and VIP tests, and third-party suites
  --extended            only the tests that --all adds
  --test SUITE          only this suite, for example cluster, vtc or lb_core
  -p, --package NAME    only this package
  --lib                 only unit tests of libraries; with -p, nothing else is built
  --skip FILTER         leave out the tests whose names contain FILTER
  --ignored             run the long campaigns instead; --include-ignored: as well
  -j, --jobs NUMBER     most tests at a time (default: 10 per CPU core); the measured load decides how many
  -v, --verbose         print the result, duration and CPU time of every test; --nocapture: also its output
  --release             test an optimised build
  --list                print the names only
  --no-run              build only
  --no-default-features test the build with the system's OpenSSL
  --locked, --offline, --timings    passed to Cargo";

/// Default maximum of concurrent tests per CPU core. Most tests spend their time waiting.
pub const JOBS_PER_CORE: usize = 10;
/// Upper bound on the default number of concurrent tests. More would not shorten a run, which lasts at
/// least as long as its longest test.
const MAX_DEFAULT_JOBS: usize = 64;

/// Treatment of the campaigns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Ignored {
    #[default]
    Exclude,
    Include,
    Only,
}

impl Ignored {
    /// Returns whether a test runs, given whether it is a campaign.
    pub fn runs(self, is_ignored: bool) -> bool {
        match self {
            Self::Exclude => !is_ignored,
            Self::Include => true,
            Self::Only => is_ignored,
        }
    }
}

/// What is printed for a test that did not fail.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verbosity {
    #[default]
    Quiet,
    /// One line per suite.
    Suites,
    /// One line with the result and the times.
    Results,
    /// That line and the test's output.
    Output,
}

/// Parsed arguments; see [`USAGE`].
#[derive(Debug, Default)]
pub struct Options {
    filters: Vec<String>,
    skipped: Vec<String>,
    all: bool,
    only_extended: bool,
    pub suites: Vec<String>,
    pub packages: Vec<String>,
    pub only_libraries: bool,
    pub ignored: Ignored,
    pub jobs: usize,
    pub verbosity: Verbosity,
    pub list: bool,
    pub build_only: bool,
    pub cargo_flags: Vec<String>,
}

impl Options {
    /// Parses the arguments. Returns `None` for `--help`.
    pub fn parse(mut arguments: lexopt::Parser) -> Result<Option<Self>, lexopt::Error> {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let mut options = Self { jobs: MAX_DEFAULT_JOBS.min(JOBS_PER_CORE * cores), ..Self::default() };
        loop {
            // Skip a `--` argument. `cargo test` requires it before test harness flags, so this runner
            // accepts it too.
            if let Some(mut raw) = arguments.try_raw_args() {
                raw.next_if(|word| word == "--");
            }
            let Some(argument) = arguments.next()? else { return Ok(Some(options)) };
            match argument {
                Value(filter) => options.filters.push(filter.string()?),
                Long(flag @ ("all" | "extended")) => {
                    options.all = true;
                    options.only_extended = flag == "extended";
                    options.verbosity = options.verbosity.max(Verbosity::Suites);
                }
                Long("skip") => options.skipped.push(arguments.value()?.string()?),
                Long("test") => options.suites.push(arguments.value()?.string()?),
                Short('p') | Long("package") => options.packages.push(arguments.value()?.string()?),
                Long("lib") => options.only_libraries = true,
                Long("ignored") => options.ignored = Ignored::Only,
                Long("include-ignored") => options.ignored = Ignored::Include,
                Short('j') | Long("jobs" | "test-threads") => {
                    options.jobs = arguments.value()?.parse::<NonZeroUsize>()?.get();
                }
                Short('v') | Long("verbose") => options.verbosity = Verbosity::Results,
                Long("nocapture" | "no-capture") => options.verbosity = Verbosity::Output,
                Long("list") => options.list = true,
                Long("no-run") => options.build_only = true,
                // Accept this `cargo test` flag and ignore it, because a failure never stops the run.
                Long("no-fail-fast") => {}
                Long(flag @ ("release" | "locked" | "offline" | "timings" | "no-default-features")) => {
                    options.cargo_flags.push(format!("--{flag}"))
                }
                Short('h') | Long("help") => return Ok(None),
                other => return Err(other.unexpected()),
            }
        }
    }

    /// Returns whether `test` passes the filters by name, suite and tier.
    pub fn selects(&self, test: &Test) -> bool {
        let matches = |filter: &String| test.name.contains(filter);
        (self.suites.is_empty() || self.suites.iter().any(|suite| suite == test.suite()))
            && (self.filters.is_empty() || self.filters.iter().any(matches))
            && !self.skipped.iter().any(matches)
            && !(self.only_extended && test.tier == Tier::Main)
    }

    /// Returns whether the run includes the selected tests that are [extended](Tier::Extended).
    pub fn includes_extended(&self) -> bool {
        let has_selection = !(self.filters.is_empty() && self.suites.is_empty() && self.packages.is_empty());
        self.all || has_selection || self.ignored != Ignored::Exclude
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn parse(line: &str) -> Result<Option<Options>, lexopt::Error> {
        Options::parse(lexopt::Parser::from_args(line.split_whitespace()))
    }

    #[test]
    fn filters_combine() {
        let selects = |line| parse(line).unwrap().unwrap().selects(&Test::shell("cluster::moves::kill", ""));
        for line in ["", "moves", "other moves", "--test cluster", "--test cluster -- --nocapture kill"] {
            assert!(selects(line), "{line}");
        }
        for line in ["other", "--test moves", "--test cluster other", "moves --skip kill"] {
            assert!(!selects(line), "{line}");
        }
    }

    #[test]
    fn ignored_tests_run_only_on_request() {
        let runs = |line| [false, true].map(|ignored| parse(line).unwrap().unwrap().ignored.runs(ignored));
        assert_eq!(runs(""), [true, false]);
        assert_eq!(runs("--all"), [true, false]);
        assert_eq!(runs("-- --ignored"), [false, true]);
        assert_eq!(runs("--include-ignored"), [true, true]);
    }

    #[test]
    fn extended_tests_run_with_all_or_a_selection() {
        let includes = |line| parse(line).unwrap().unwrap().includes_extended();
        for line in ["--all", "random", "--test vtc", "-p lb", "--ignored", "--include-ignored"] {
            assert!(includes(line), "{line}");
        }
        for line in ["", "--verbose", "--lib", "--skip vip::"] {
            assert!(!includes(line), "{line}");
        }
    }

    #[test]
    fn extended_run_leaves_out_exactly_the_main_tests() {
        let options = parse("--extended").unwrap().unwrap();
        assert!(options.includes_extended());
        assert!(!options.selects(&Test::shell("a::b", "")));
        assert!(options.selects(&Test { tier: Tier::Extended, ..Test::shell("a::b", "") }));
    }

    #[test]
    fn cargo_receives_its_settings() {
        let options = parse("--offline --no-default-features name").unwrap().unwrap();
        assert_eq!(options.cargo_flags, ["--offline", "--no-default-features"]);
    }

    #[test]
    fn bad_arguments_are_refused() {
        for line in ["--unknown", "-j 0", "--test"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
