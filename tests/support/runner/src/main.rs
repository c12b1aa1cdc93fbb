//! The program behind `./tests/run`: builds the tests with Cargo and runs each in a process of its own.
//!
//! This runner exists because `cargo test` runs only one test binary at a time. Most integration tests wait
//! for timers and sockets, so several can share a CPU core. The runner also lets a test skip itself at run
//! time, which neither `cargo test` nor cargo-nextest can report.

mod cargo;
mod execute;
mod options;
mod report;
mod schedule;
mod test;
mod throttle;
mod turn;

use lb_harness::listing::Tier;
use options::{Ignored, Options, Verbosity};
use report::Report;
use schedule::Schedule;
use std::error::Error;
use std::path::Path;
use std::process::ExitCode;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};
use test::{Phase, Test};
use throttle::Throttle;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Time between two lines that show how far a quiet run is.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

fn main() -> ExitCode {
    match run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("tests/run: {error}");
            ExitCode::from(2)
        }
    }
}

/// Builds and runs the selected tests. Returns false if one failed.
fn run() -> Result<bool> {
    let Some(options) = Options::parse(lexopt::Parser::from_env())? else {
        println!("{}", options::USAGE);
        return Ok(true);
    };

    let start = Instant::now();
    let workspace = cargo::Workspace::read()?;
    let binaries = workspace.build(&options)?;
    if options.build_only {
        return Ok(true);
    }

    let mut tests: Vec<Test> = Vec::new();
    for binary in &binaries {
        tests.extend(Test::list(binary)?);
    }
    let with_pingora: Vec<Test> = tests.iter().filter_map(Test::with_pingora).collect();
    tests.extend(with_pingora);
    if !options.only_libraries && options.packages.is_empty() {
        tests.push(Test::documentation(workspace.doc_tests(&options)));
        if options.suites.is_empty()
            && let Some(prefix) = test::unused_prefix(&tests)
        {
            return Err(format!(
                "no test name starts with '{prefix}': update tests/support/runner/src/test.rs"
            )
            .into());
        }
    }

    if let Some(suite) = options.suites.iter().find(|suite| tests.iter().all(|test| test.suite() != *suite)) {
        return Err(format!("there is no suite '{suite}'").into());
    }
    tests.retain(|test| options.selects(test));
    let (mut tests, left_out): (Vec<Test>, Vec<Test>) =
        tests.into_iter().partition(|test| options.ignored.runs(test.tier == Tier::Campaign));
    let extended =
        tests.extract_if(.., |test| test.tier == Tier::Extended && !options.includes_extended()).count();
    if tests.is_empty() {
        return Err("no test matches; campaigns need --ignored".into());
    }
    if options.list {
        for test in &tests {
            println!("{}", test.name);
        }
        return Ok(true);
    }

    println!("running {} tests, up to {} at a time", tests.len(), options.jobs);
    let ignored = left_out.iter().filter(|test| test.tier == Tier::Campaign).count();
    let mut report = Report::new(&tests, ignored, extended);
    let build_time = start.elapsed();
    run_all(&tests, &options, &mut report)?;
    print!("{}", report.summary(build_time, start.elapsed() - build_time));
    Ok(report.is_success())
}

/// Runs `tests`, phase by phase.
fn run_all(tests: &[Test], options: &Options, report: &mut Report) -> Result<()> {
    let scratch = execute::scratch_directory()?;
    execute::catch_interrupts()?;
    let has_realtime = lb_harness::host::Need::Realtime.is_met();
    for phase in Phase::ALL {
        let schedule = Schedule::new(tests, phase, options.jobs, has_realtime);
        if !schedule.is_empty() {
            let _turn = turn::wait_for(phase, Path::new("tests"))?;
            run_phase(schedule, Throttle::new(phase, options.jobs), scratch.path(), options, report);
        }
    }
    Ok(())
}

/// Runs the tests of `schedule` concurrently and prints each result as it arrives.
fn run_phase(
    mut schedule: Schedule<'_>,
    mut throttle: Throttle,
    scratch: &Path,
    options: &Options,
    report: &mut Report,
) {
    let (sender, results) = mpsc::channel();
    thread::scope(|scope| {
        // Detaching a thread that is exiting can crash: see `lb_harness::spawn_detached`.
        let mut threads: Vec<thread::ScopedJoinHandle<'_, ()>> = Vec::new();
        let mut progress_shown_at = Instant::now();
        loop {
            if options.verbosity == Verbosity::Quiet && progress_shown_at.elapsed() >= PROGRESS_INTERVAL {
                println!("{} tests to go", report.unfinished());
                progress_shown_at = Instant::now();
            }

            let admitted = throttle.poll(schedule.running());
            while !execute::is_interrupted()
                && let Some(test) = schedule.start(admitted)
            {
                // Apply no time limit when `#[ignore]` tests are included, because they can run for a long
                // time.
                let limit =
                    if options.ignored == Ignored::Exclude { execute::TIME_LIMIT } else { Duration::MAX };
                let sender = sender.clone();
                threads.push(scope.spawn(move || {
                    let run = execute::run(test, scratch, limit);
                    let _ = sender.send((test, run));
                }));
            }
            if schedule.running() == 0 {
                break;
            }

            let Ok((test, run)) = results.recv_timeout(throttle::SAMPLE_INTERVAL) else { continue };
            schedule.finish(test);
            print!("{}", report.record(test, &run, options.verbosity));
            for thread in threads.extract_if(.., |thread| thread.is_finished()) {
                join(thread);
            }
        }
        for thread in threads {
            join(thread);
        }
    });
}

/// Waits for `thread` and propagates its panic, if any.
fn join(thread: thread::ScopedJoinHandle<'_, ()>) {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
}
