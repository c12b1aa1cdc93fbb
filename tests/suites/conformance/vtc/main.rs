//! Protocol tests written as `.vtc` files (see vtc(7)). Every file must pass on both lb and HAProxy
//! 3.2, giving two tests: `lb::FILE` and `haproxy::FILE`. Files in `pending.txt` are skipped on lb. The logs
//! are in `target/tmp/vtc-logs`. See also `tests/README.md`.

#[allow(clippy::unwrap_used)]
#[path = "../../../support/programs.rs"]
mod programs;

use std::error::Error;
use std::fs;
use std::io;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use lb_harness::debian;
use lb_harness::regtest::{Build, Requirements};
use lb_harness::suite::{self, Options, Outcomes};
use lb_harness::vtest::{self, Outcome, Vtest};

/// Directory of the `.vtc` files.
const DIRECTORY: &str = concat!(env!("LB_ROOT"), "/tests/suites/conformance/vtc");

/// Time limit per file. It is generous because the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum attempts per `.vtc` file on HAProxy, whose results can depend on thread timing. One pass is
/// enough to show that the file is correct. lb gets only one attempt.
const HAPROXY_ATTEMPTS: usize = 3;

/// Files that lb does not pass yet, one per line. They run, and a failure counts as skipped.
const PENDING: &str = include_str!("pending.txt");

fn main() -> ExitCode {
    match run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("vtc: {error}");
            ExitCode::from(2)
        }
    }
}

/// Lists or runs the selected tests. Returns false if one failed.
fn run() -> Result<bool, Box<dyn Error>> {
    let options = Options::parse("vtc")?;
    let files = if options.only_ignored { Vec::new() } else { vtest::files_below(Path::new(DIRECTORY))? };
    let sides: &[&str] = if options.program.is_some() { &["other"] } else { &["haproxy", "lb"] };
    let mut outcomes = Outcomes::new();
    for &side in sides {
        let test_name = |file: &str| format!("{side}::{file}");
        let files: Vec<String> =
            files.iter().filter(|file| options.wants(&test_name(file))).cloned().collect();
        if options.list || files.is_empty() {
            for file in &files {
                println!("{}: test", test_name(file));
            }
            continue;
        }

        let proxy = match side {
            "haproxy" => debian::HAPROXY.require(),
            "lb" => Some(programs::lb().into()),
            _ => options.program.clone(),
        };
        let Some(vtest) = debian::VTEST.require() else { continue };
        let Some(proxy) = proxy else { continue };

        let mut results = run_files(&vtest, &proxy, files, options.jobs.unwrap_or(2))?;
        let attempts = if side == "haproxy" { HAPROXY_ATTEMPTS } else { 1 };
        for _ in 1..attempts {
            let failed = results.iter().filter(|(_, outcome)| matches!(outcome, Outcome::Failed(_)));
            let failed: Vec<String> = failed.map(|(file, _)| file.clone()).collect();
            results.extend(run_files(&vtest, &proxy, failed, 1)?);
        }

        for (file, outcome) in results {
            let is_pending = side == "lb" && PENDING.lines().any(|line| line == file);
            let outcome = match outcome {
                Outcome::Failed(reason) if is_pending => Outcome::Skipped(format!("pending: {reason}")),
                Outcome::Passed if is_pending => Outcome::Failed("passes; remove it from pending.txt".into()),
                outcome => outcome,
            };
            outcomes.insert(test_name(&file), outcome);
        }
    }

    if !options.list {
        println!("{}", suite::report(&outcomes));
        suite::print_result(&outcomes);
    }
    Ok(!outcomes.values().any(|outcome| matches!(outcome, Outcome::Failed(_))))
}

/// Runs `files` on one proxy, `jobs` at a time.
fn run_files(program: &Path, proxy: &Path, files: Vec<String>, jobs: usize) -> io::Result<Outcomes> {
    // If the proxy prints no build information, fall back to an empty feature list.
    let build = Build::of(proxy).unwrap_or_default();
    let runner = Vtest {
        program: program.into(),
        logs: Path::new(env!("CARGO_TARGET_TMPDIR"))
            .join("vtc-logs")
            .join(proxy.file_name().unwrap_or_default()),
        proxy: proxy.into(),
        // Make warnings fatal, since these files should cause none.
        proxy_arguments: |_| "-dM -dI -dW",
        is_single_threaded: |_| false,
        base_dir: DIRECTORY.into(),
        timeout: TIMEOUT,
    };

    let mut outcomes = Outcomes::new();
    let mut applicable = Vec::new();
    for file in files {
        let text = fs::read_to_string(Path::new(DIRECTORY).join(&file))?;
        match Requirements::parse(&text).skip_reason(&build) {
            Some(reason) => {
                outcomes.insert(file, Outcome::Skipped(reason));
            }
            None => applicable.push(file),
        }
    }
    runner.run_all(&applicable, jobs, |file, outcome| {
        outcomes.insert(file.into(), outcome);
    })?;
    Ok(outcomes)
}
