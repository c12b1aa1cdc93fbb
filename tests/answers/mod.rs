//! Tests the requests that health checks send and how they evaluate valid, invalid, truncated,
//! endless and binary responses. Each case was recorded from HAProxy 3.2, which is also run if
//! `tests/oracle` has fetched it. `README.md` in this directory describes the case format.

mod case;
mod peer;

use case::{Case, Seen};
use lb_harness::{Launch, Syslog, debian, eventually, loopback};
use peer::Peer;
use std::error::Error;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{env, fs};

/// Timeout for all check results of one binary. Generous, because the machine may be compiling at
/// the same time.
const PATIENCE: Duration = Duration::from_secs(40);
/// Extra time to wait in order to catch unexpected log lines.
const SILENCE: Duration = Duration::from_millis(500);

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

type Done = Result<(), Box<dyn Error>>;

#[test]
fn tcp() -> Done {
    judge("tcp.txt")
}

#[test]
fn http() -> Done {
    judge("http.txt")
}

#[test]
fn protocols() -> Done {
    judge("protocols.txt")
}

#[test]
fn socks4() -> Done {
    judge("socks4.txt")
}

#[test]
fn agents() -> Done {
    judge("agents.txt")
}

#[test]
fn sequences() -> Done {
    judge("sequences.txt")
}

/// Names of the cases that lb does not pass yet, one per line. `#` starts a comment.
const PENDING: &str = include_str!("pending.txt");

/// Maximum attempts per case on HAProxy, because a delay on a busy machine does not invalidate the
/// recording.
const TRIES: usize = 3;

/// Runs the cases in `file` on HAProxy, if available, and on lb. Both must match the recorded
/// results.
fn judge(file: &str) -> Done {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/answers").join(file);
    let text = fs::read_to_string(&path)?;
    let cases = case::read(&text)?;
    if env::var_os("LB_RECORD").is_some() {
        let haproxy = debian::HAPROXY.require().ok_or("no haproxy to record from")?;
        let seen = run(&haproxy, &cases.iter().collect::<Vec<_>>())?;
        return Ok(fs::write(&path, case::write(&text, &seen))?);
    }
    let mut wrong = String::new();
    let haproxy = debian::HAPROXY.require().map(|program| (program, TRIES));
    let lb = PathBuf::from(crate::lb());
    for (program, tries) in haproxy.into_iter().chain([(lb.clone(), 1)]) {
        for (case, seen) in unexpected(&program, cases.iter().collect(), tries)? {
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

/// Returns the cases that differ from the recording in all `tries` attempts.
fn unexpected<'a>(
    program: &Path,
    mut cases: Vec<&'a Case>,
    tries: usize,
) -> Result<Vec<(&'a Case, Seen)>, Box<dyn Error>> {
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
fn run(program: &Path, cases: &[&Case]) -> Result<Vec<Seen>, Box<dyn Error>> {
    let syslog = Syslog::start()?;
    let front = loopback::free_port()?;
    let mut config = format!("{GLOBAL}frontend none\n    bind {front}\n").replacen(
        "global\n",
        &format!("global\n    log {} local0 debug\n", syslog.addr()),
        1,
    );
    let (mut peers, pid) = (Vec::new(), Arc::new(OnceLock::new()));
    for (case, index) in cases.iter().zip(0..) {
        let peer = Peer::start(case, Arc::clone(&pid))?;
        config.push_str(&case.backend(index, peer.addr()));
        peers.push(peer);
    }
    let proxy = Launch::new(program).config(&config).listening_on(front).start()?;
    // Pauses only wait for lb to become idle: HAProxy busy-polls for the rest of a SOCKS4 reply.
    let _ = pid.set((program == Path::new(crate::lb())).then(|| proxy.pid()));
    let lines = || case::sorted(&syslog.lines(), cases.len());
    let recording = env::var_os("LB_RECORD").is_some();
    if recording {
        std::thread::sleep(Duration::from_secs(15));
    } else {
        let enough = |lines: &[Vec<String>]| {
            cases.iter().zip(lines).all(|(case, lines)| lines.len() >= case.expected.lines.len())
        };
        let _ = eventually(PATIENCE, || enough(&lines()));
        std::thread::sleep(SILENCE);
    }
    let lines = lines();
    drop(proxy);
    let seen = |((case, peer), lines): ((&&Case, &Peer), Vec<String>)| case.seen(peer, lines, recording);
    Ok(cases.iter().zip(&peers).zip(lines).map(seen).collect())
}
