//! Compares the CPU time and memory that lb and HAProxy need to check a large configuration:
//! `cargo bench --workspace --bench load [-- ROUNDS]`.
//!
//! The configuration has 10,000 `use_backend` rules and 10,000 backends of 5 servers. The two
//! binaries alternate so that both see the same machine load, and their minimums are compared.
//! Fails if lb needs more CPU time or memory than HAProxy.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use lb_harness::debian;
use nix::sys::resource::{Usage, UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use std::fmt::Write as _;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::{env, fs};

/// Number of `use_backend` rules, and of backends, in the generated configuration.
const COUNT: usize = 10_000;
/// Number of servers per backend.
const SERVERS: usize = 5;
/// First argument that makes this binary run one proxy and print its resource usage.
const MEASURE: &str = "measure";

/// Resource usage of one run.
#[derive(Clone, Copy, Debug)]
struct Cost {
    /// CPU time, in milliseconds.
    cpu: i64,
    /// Peak resident memory, in KiB.
    memory: i64,
}

impl Cost {
    fn min(self, other: Self) -> Self {
        Self { cpu: self.cpu.min(other.cpu), memory: self.memory.min(other.memory) }
    }
}

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).filter(|word| !word.starts_with("--")).collect();
    if let [MEASURE, program, file] = arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        return run_helper(program, file);
    }
    let [haproxy] = match debian::find_all([debian::HAPROXY]) {
        Ok(found) => found,
        Err(reason) => {
            println!("load: skipped, {reason}");
            return if debian::tools_required() { ExitCode::FAILURE } else { ExitCode::SUCCESS };
        }
    };
    let rounds: usize = arguments.first().map_or(5, |text| text.parse().expect("invalid number of rounds"));
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("large.cfg");
    fs::write(&file, configuration()).unwrap();
    let lb = Path::new(env!("CARGO_BIN_EXE_lb"));
    let programs = [("haproxy", haproxy.as_path()), ("lb", lb)];
    let mut costs = [Cost { cpu: i64::MAX, memory: i64::MAX }; 2];
    for _ in 0..rounds.max(1) {
        for (least, (_, program)) in costs.iter_mut().zip(programs) {
            *least = least.min(measure(program, &file));
        }
    }
    for (cost, (name, _)) in costs.iter().zip(programs) {
        println!("{name:8} {:6} ms of CPU time {:8} KiB", cost.cpu, cost.memory);
    }
    let [theirs, ours] = costs;
    let good = ours.cpu <= theirs.cpu && ours.memory <= theirs.memory;
    let ratio = |ours: i64, theirs: i64| ours as f64 / theirs.max(1) as f64;
    println!(
        "load: {} (time {:.2}, memory {:.2} relative to HAProxy)",
        if good { "good" } else { "MORE THAN HAPROXY" },
        ratio(ours.cpu, theirs.cpu),
        ratio(ours.memory, theirs.memory)
    );
    if good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn configuration() -> String {
    let mut text = "global\n    maxconn 1000\ndefaults\n    mode http\n    timeout client 5s\n    timeout server 5s\n    \
        timeout connect 5s\nfrontend f\n    bind 127.0.0.1:18080\n"
        .to_owned();
    for index in 0..COUNT {
        writeln!(text, "    use_backend b{index} if {{ path_beg /{index} }}").unwrap();
    }
    for index in 0..COUNT {
        writeln!(text, "backend b{index}\n    balance roundrobin").unwrap();
        for server in 0..SERVERS {
            writeln!(text, "    server s{server} 127.0.0.1:80 check weight 10").unwrap();
        }
    }
    text
}

/// Measures the CPU time and peak memory that `program` needs to load `file`. Each measurement uses its own
/// helper process as the parent, because `getrusage` reports only the highest peak among all of a process's
/// children.
fn measure(program: &Path, file: &Path) -> Cost {
    let done = Command::new(env::current_exe().unwrap()).arg(MEASURE).args([program, file]).output().unwrap();
    let errors = String::from_utf8_lossy(&done.stderr);
    assert!(
        done.status.success(),
        "{} rejected the configuration ({}): {errors}",
        program.display(),
        done.status
    );
    let text = String::from_utf8(done.stdout).unwrap();
    let (cpu, memory) = text.trim().split_once(' ').unwrap();
    Cost { cpu: cpu.parse().unwrap(), memory: memory.parse().unwrap() }
}

fn run_helper(program: &str, file: &str) -> ExitCode {
    let mut command = Command::new(program);
    let done = command.args(["-c", "-f", file]).stdout(Stdio::null()).stderr(Stdio::null()).status();
    if !done.is_ok_and(|status| status.success()) {
        return ExitCode::FAILURE;
    }
    let usage: Usage = getrusage(UsageWho::RUSAGE_CHILDREN).unwrap();
    let cpu = usage.user_time().num_milliseconds() + usage.system_time().num_milliseconds();
    println!("{cpu} {}", usage.max_rss());
    ExitCode::SUCCESS
}
