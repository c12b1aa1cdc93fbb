//! Tests the requests that health checks send and how they evaluate valid, invalid, truncated,
//! endless and binary responses. Each case was recorded from HAProxy 3.2, which is also run if
//! `tests/oracle` has fetched it. `case.rs` describes the format, and `LB_RECORD=1` records the cases again.

mod case;
mod peer;

use case::{Case, Observed};
use lb_harness::{Launch, Syslog, debian, eventually, loopback};
use peer::Peer;
use std::error::Error;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{env, fs};

/// Time allowed for lb or HAProxy to report the health check results of all cases in one run. Generous,
/// because the machine may be compiling at the same time.
const TIMEOUT: Duration = Duration::from_secs(40);
/// Extra time to wait in order to catch unexpected log lines.
const QUIET_PERIOD: Duration = Duration::from_millis(500);

const GLOBAL: &str = "global
    node here
    external-check
    insecure-fork-wanted
    max-spread-checks 1s
defaults
    mode tcp
    balance roundrobin
    log global
    option log-health-checks
    timeout connect 2s
    timeout client 5s
    timeout server 5s
    timeout check 2s
";

type TestResult = Result<(), Box<dyn Error>>;

#[test]
fn tcp() -> TestResult {
    check_cases("tcp.txt")
}

#[test]
fn http() -> TestResult {
    check_cases("http.txt")
}

#[test]
fn protocols() -> TestResult {
    check_cases("protocols.txt")
}

#[test]
fn socks4() -> TestResult {
    check_cases("socks4.txt")
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn agents() -> TestResult {
    check_cases("agents.txt")
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn sequences() -> TestResult {
    check_cases("sequences.txt")
}

/// Names of the cases that lb does not pass yet, one per line. `#` starts a comment.
const PENDING: &str = include_str!("pending.txt");

/// Text that HAProxy sometimes appends to a SOCKS4 error. It describes whatever `errno` an earlier system call
/// left behind, and has nothing to do with the check.
const STALE_ERRNO: &str = " (Message too long)";

/// HAProxy 3.2's description of a refused connection.
pub(super) const FORMER_REFUSAL: &str = "info: \"Connection refused";
/// HAProxy 3.5's description of a refused connection, which lb and the recordings have.
pub(super) const REFUSAL: &str = "info: \"ECONNREFUSED returned by OS (Connection refused)";

/// Maximum attempts per test case on HAProxy. On a busy machine, even HAProxy sometimes fails to reproduce
/// its own recorded results.
const HAPROXY_ATTEMPTS: usize = 3;

/// Runs the cases in `file` on HAProxy, if available, and on lb. Both must match the recorded
/// results.
fn check_cases(file: &str) -> TestResult {
    let path = Path::new(env!("LB_ROOT")).join("tests/suites/servers/health_checks/protocols").join(file);
    let text = fs::read_to_string(&path)?;
    let cases = case::read(&text)?;
    if env::var_os("LB_RECORD").is_some() {
        let haproxy = debian::HAPROXY.require().ok_or("recording requires haproxy")?;
        let seen = run(&haproxy, &cases.iter().collect::<Vec<_>>())?;
        return Ok(fs::write(&path, case::write(&text, &seen))?);
    }

    let mut wrong = String::new();
    let haproxy = debian::reference().map(|program| (program, HAPROXY_ATTEMPTS));
    let lb = PathBuf::from(crate::lb());
    for (program, tries) in haproxy.into_iter().chain([(lb.clone(), 1)]) {
        for (case, seen) in mismatches(&program, cases.iter().collect(), tries)? {
            if program == lb && PENDING.lines().any(|name| name == case.name) {
                continue;
            }
            writeln!(
                wrong,
                "{} [{}]\nexpected {:#?}\nbut {seen:#?}",
                program.display(),
                case.name,
                case.expected
            )?;
        }
    }
    if wrong.is_empty() { Ok(()) } else { Err(wrong.into()) }
}

/// Returns the test cases whose results differ from the recorded ones in all `tries` attempts.
fn mismatches<'a>(
    program: &Path,
    mut cases: Vec<&'a Case>,
    tries: usize,
) -> Result<Vec<(&'a Case, Observed)>, Box<dyn Error>> {
    let mut wrong = Vec::new();
    for _ in 0..tries {
        let seen = run(program, &cases)?;
        wrong = cases.into_iter().zip(seen).filter(|(case, seen)| case.expected != *seen).collect();
        cases = wrong.iter().map(|(case, _)| *case).collect();
        if cases.is_empty() {
            break;
        }
    }
    Ok(wrong)
}

/// Runs all cases on one binary and returns the check requests and log lines of each.
fn run(program: &Path, cases: &[&Case]) -> Result<Vec<Observed>, Box<dyn Error>> {
    let syslog = Syslog::start()?;
    let front = loopback::free_port()?;
    let mut config = format!("{GLOBAL}frontend none\n    bind {front}\n").replacen(
        "global\n",
        &format!("global\n    log {} local0 debug\n", syslog.addr()),
        1,
    );
    let mut peers = Vec::new();
    let pid = Arc::new(OnceLock::new());
    for (case, index) in cases.iter().zip(0..) {
        let peer = Peer::start(case, Arc::clone(&pid))?;
        config.push_str(&case.backend(index, peer.addr()));
        peers.push(peer);
    }

    let proxy = Launch::new(program).config(&config).listening_on(front).start()?;
    // Give lb's PID to the scripted servers, whose pause steps wait until that process is idle. Do not do
    // this for HAProxy, which is never idle while it busy-polls for the rest of a SOCKS4 reply.
    let _ = pid.set((program == Path::new(crate::lb())).then(|| proxy.pid()));

    let lines = || case::group_by_backend(&syslog.lines(), cases.len());
    let recording = env::var_os("LB_RECORD").is_some();
    if recording {
        std::thread::sleep(Duration::from_secs(15));
    } else {
        let enough = |lines: &[Vec<String>]| {
            cases.iter().zip(lines).all(|(case, lines)| lines.len() >= case.expected.lines.len())
        };
        let _ = eventually(TIMEOUT, || enough(&lines()));
        std::thread::sleep(QUIET_PERIOD);
    }
    let lines = lines();
    drop(proxy);

    let seen = |((case, peer), mut lines): ((&&Case, &Peer), Vec<String>)| {
        if program != Path::new(crate::lb()) {
            for line in &mut lines {
                *line = line.replace(STALE_ERRNO, "").replace(FORMER_REFUSAL, REFUSAL);
            }
        }
        case.observed(peer, lines, recording)
    };
    Ok(cases.iter().zip(&peers).zip(lines).map(seen).collect())
}
