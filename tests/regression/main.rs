//! HAProxy's regression tests, run on lb: what they are and how to use them stands in `README.md` beside this file.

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

/// Further attempts for a listed test. The tests are HAProxy's and run unchanged, and some of them assume an order
/// of events between threads that nothing guarantees.
const RERUNS: usize = 3;

/// For one test; HAProxy's own script gives 10 s to a machine that does nothing else.
const LIMIT: Duration = Duration::from_secs(20);

/// Tests of whose files HAProxy 3.2 itself warns, one a line; `#` begins a remark.
const WARNED: &str = include_str!("warned.txt");

/// Flags that HAProxy's own script gives to the proxy: warnings are fatal where HAProxy 3.2 has none.
fn proxy_arguments(name: &str) -> &'static str {
    if WARNED.lines().any(|line| line == name) { "-dM -dI" } else { "-dM -dI -dW" }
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

/// Runs the wanted tests and prints what came of them. False when a listed one failed.
fn run(options: &Options) -> io::Result<bool> {
    let ratchet = Ratchet::read()?;
    if options.only_ignored {
        return Ok(true);
    }
    if options.list {
        ratchet.names().filter(|name| options.wants(name)).for_each(|name| println!("{name}: test"));
        return Ok(true);
    }
    let Some(program) = debian::VTEST.require() else { return Ok(true) };
    let lb = PathBuf::from(lb_harness::program_under_test(env!("CARGO_BIN_EXE_lb")));
    let runner = Vtest {
        program,
        proxy: options.program.clone().unwrap_or(lb),
        proxy_arguments,
        logs: Path::new(env!("CARGO_TARGET_TMPDIR")).join("regression-logs"),
        folder: oracle::regression_tests().map_err(io::Error::other)?,
        limit: LIMIT,
    };
    let build = Build::of(&runner.proxy)?;
    println!("{} says that it is version {}", runner.proxy.display(), build.version);

    let mut outcomes = Outcomes::new();
    let mut applicable = Vec::new();
    let is_wanted = |name: &String| options.wants(name) && (options.run || ratchet.holds(name));
    for name in vtest::files_below(&runner.folder)?.into_iter().filter(is_wanted) {
        let text = String::from_utf8_lossy(&fs::read(runner.folder.join(&name))?).into_owned();
        match Requirements::parse(&text).skip_reason(&build) {
            Some(reason) => {
                outcomes.insert(name, Outcome::Skipped(reason));
            }
            None => applicable.push(name),
        }
    }
    // Those that are not listed mostly wait for a program that refused its file: many of them go at once.
    let (listed, others): (Vec<_>, Vec<_>) = applicable.into_iter().partition(|name| ratchet.holds(name));
    let jobs = options.jobs.unwrap_or(2);
    for (names, jobs) in [(listed, jobs), (others, jobs * 4)] {
        runner.run_all(&names, jobs, |name, outcome| {
            outcomes.insert(name.into(), outcome);
        })?;
    }

    if options.program.is_some() {
        // Another program is only looked at: the list is about lb.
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
        if *outcome == Outcome::Passed && !ratchet.holds(name) {
            println!("candidate for passing.txt: {name}");
        }
    }
    if options.update {
        ratchet.write(&outcomes)?;
        return Ok(true);
    }
    let lost = ratchet.lost(&outcomes, |name| options.wants(name));
    lost.iter().for_each(|name| println!("REGRESSED: {name}"));
    if lost.is_empty() {
        outcomes.retain(|name, _| ratchet.holds(name));
        suite::print_result(&outcomes);
    }
    Ok(lost.is_empty())
}
