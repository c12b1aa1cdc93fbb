//! Runs HAProxy's regression tests against lb. See `tests/README.md`.
//!
//! A test in `passing.txt` that fails four attempts fails the run, and those in `racy.txt` run last and alone. Warnings
//! are fatal, except for the tests in `warned.txt`. The logs are in `target/tmp/regression-logs`.
//!
//! The QUIC tests need the source of HAProxy 3.3 or later. Run them from its `reg-tests` directory:
//! `OPENSSL_CONF=/dev/null HAPROXY_PROGRAM=/path/to/lb HAPROXY_ARGS=-dW vtest -k -b 8m quic/*.vtc`.

#[allow(clippy::unwrap_used)]
#[path = "../../../support/programs.rs"]
mod programs;
mod ratchet;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use lb_harness::regtest::{Build, Requirements};
use lb_harness::suite::{self, Options, Outcomes};
use lb_harness::vtest::{self, Outcome, Vtest};
use lb_harness::{debian, oracle};
use ratchet::Ratchet;

/// Extra attempts for a test listed in `passing.txt`. HAProxy's tests run unchanged, and some
/// assume an order of events between threads that is not guaranteed.
const RERUNS: usize = 3;

/// Timeout per test. HAProxy's own script allows 10 s, assuming an idle machine.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Tests whose configuration causes warnings in HAProxy 3.2 itself, one per line. `#` starts a
/// comment.
const TESTS_WITH_WARNINGS: &str = include_str!("warned.txt");

/// Returns the command-line flags with which HAProxy's own regression test script starts the proxy. They
/// make configuration warnings fatal, except for tests on which HAProxy 3.2 also warns.
fn proxy_arguments(name: &str) -> &'static str {
    if TESTS_WITH_WARNINGS.lines().any(|line| line == name) { "-dM -dI" } else { "-dM -dI -dW" }
}

/// Returns whether the test expects a server connection or a stick table entry to be released as soon as the
/// client has the response. With several threads, the test's next step can overtake the release.
fn is_single_threaded(name: &str) -> bool {
    name.starts_with("connection/http_reuse_") || name == "stick-table/converteers_ref_cnt_never_dec.vtc"
}

/// Returns whether the optional programs that the text of a test looks for are installed. If not, marks the
/// test as skipped.
fn require_tools(text: &str) -> bool {
    ["socat", "openssl"]
        .into_iter()
        .filter(|program| text.contains(&format!("command -v {program}")))
        .all(|program| debian::Tool { program, package: program }.require().is_some())
}

fn main() -> ExitCode {
    let options = match Options::parse("regression") {
        Ok(options) => options,
        Err(error) => {
            eprintln!("regression: {error}");
            return ExitCode::from(2);
        }
    };
    match run(&options) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("regression: {error}");
            ExitCode::FAILURE
        }
    }
}

/// The tests in `passing.txt` that skip themselves unless the TLS library is OpenSSL.
const NEED_OPENSSL: [&str; 5] = [
    "ssl/set_ssl_cert_bundle.vtc",
    "ssl/ssl_crt-list_filters.vtc",
    "ssl/ssl_curves.vtc",
    "ssl/ssl_errors.vtc",
    "ssl/ssl_reuse.vtc",
];

/// Runs the selected tests and prints the results. Returns false if a test listed in `passing.txt`
/// failed.
fn run(options: &Options) -> io::Result<bool> {
    let ratchet = Ratchet::read()?;
    if options.only_ignored {
        return Ok(true);
    }
    if options.list {
        for name in ratchet.names().filter(|name| options.wants(name)) {
            println!("{name}: test");
        }
        return Ok(true);
    }

    let Some(program) = debian::VTEST.require() else { return Ok(true) };
    let lb = PathBuf::from(programs::lb());
    let runner = Vtest {
        program,
        proxy: options.program.clone().unwrap_or(lb),
        proxy_arguments,
        is_single_threaded,
        logs: Path::new(env!("CARGO_TARGET_TMPDIR")).join("regression-logs"),
        base_dir: oracle::regression_tests().map_err(io::Error::other)?,
        timeout: TIMEOUT,
    };
    let build = Build::of(&runner.proxy)?;
    println!("{} reports version {}", runner.proxy.display(), build.version);

    let mut outcomes = Outcomes::new();
    let mut applicable = Vec::new();
    // These get no outcome, so that `--update` keeps them in `passing.txt`.
    let mut lacking_tools: Vec<String> = Vec::new();
    let is_wanted = |name: &String| options.wants(name) && (options.run || ratchet.contains(name));
    for name in vtest::files_below(&runner.base_dir)?.into_iter().filter(is_wanted) {
        let text = String::from_utf8_lossy(&fs::read(runner.base_dir.join(&name))?).into_owned();
        if cfg!(feature = "aws-lc") && NEED_OPENSSL.contains(&name.as_str()) {
            lb_harness::skip::because("the test runs only with OpenSSL");
            lacking_tools.push(name);
            continue;
        }
        match Requirements::parse(&text).skip_reason(&build) {
            Some(reason) => {
                outcomes.insert(name, Outcome::Skipped(reason));
            }
            None if !require_tools(&text) => lacking_tools.push(name),
            None => applicable.push(name),
        }
    }

    // Tests missing from `passing.txt` are expected to fail. Most use no CPU: the proxy rejects their
    // configuration and they wait for a timeout. So run them with four times as many jobs.
    let (listed, others): (Vec<_>, Vec<_>) = applicable.into_iter().partition(|name| ratchet.contains(name));
    let jobs = options.jobs.unwrap_or(2);
    for (names, jobs) in [(listed, jobs), (others, jobs * 4)] {
        runner.run_all(&names, jobs, |name, outcome| {
            outcomes.insert(name.into(), outcome);
        })?;
    }

    if options.program.is_some() {
        // When testing a binary other than lb, only print the report, because `passing.txt` lists the tests
        // that lb must pass.
        println!("\n{}", suite::report(&outcomes));
        return Ok(true);
    }

    for name in ratchet.names() {
        for _ in 0..RERUNS {
            if let Some(outcome @ Outcome::Failed(_)) = outcomes.get_mut(name) {
                println!("running {name} again after {outcome:?}");
                *outcome = runner.run(name)?;
            }
        }
    }

    println!("\n{}", suite::report(&outcomes));
    for (name, outcome) in &outcomes {
        if *outcome == Outcome::Passed && !ratchet.contains(name) {
            println!("candidate for passing.txt: {name}");
        }
    }
    if options.update {
        ratchet.write(&outcomes)?;
        return Ok(true);
    }

    let mut lost = ratchet.regressions(&outcomes, |name| options.wants(name));
    lost.retain(|name| !lacking_tools.contains(name));
    for name in &lost {
        println!("REGRESSED: {name}");
    }
    if lost.is_empty() {
        outcomes.retain(|name, _| ratchet.contains(name));
        suite::print_result(&outcomes);
    }
    Ok(lost.is_empty())
}
