//! Socket handover between lb and HAProxy processes under load, as observed by clients.

use crate::reloads::fixture::TIMEOUT;
use crate::reloads::load::{Load, LoadProfile, Outcome};
use lb_harness::{Launch, OkServer, Proxy, debian, eventually, loopback};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The addresses and settings shared by the old and new process.
struct Fixture {
    folder: TempDir,
    front: SocketAddr,
    server: SocketAddr,
    /// Whether to enable `option idle-close-on-response`.
    idle_close_on_response: bool,
}

impl Fixture {
    fn cli(&self) -> PathBuf {
        self.folder.path().join("cli")
    }

    fn launch(&self, program: &Path) -> Launch {
        let option = if self.idle_close_on_response { " option idle-close-on-response\n" } else { "" };
        let text = format!(
            "global\n nbthread 1\n stats socket {} level admin expose-fd listeners\n\
             defaults\n mode http\n timeout client 5s\n timeout connect 5s\n timeout server 5s\n balance roundrobin\n\
             frontend f\n bind {}\n{option} default_backend b\nbackend b\n server s {}\n",
            self.cli().display(),
            self.front,
            self.server,
        );
        Launch::new(program).config(&text).listening_on(self.front)
    }

    /// Starts a process that takes over the sockets of `old`, and asserts that `old` exits.
    fn start_successor(&self, program: &Path, mut old: Proxy, master: bool) -> Proxy {
        let launch = self.launch(program).arg("-x").arg(self.cli()).arg("-sf").arg(old.pid().to_string());
        let new = if master { launch.arg("-W") } else { launch }.start().unwrap();
        let status = old.wait(TIMEOUT);
        assert!(status.is_some_and(|status| status.success()), "the old process: {status:?}");
        new
    }
}

/// Hands the listening sockets over from the first binary to the second, `rounds` times, while clients send
/// `rate` requests per second. Returns the clients' results.
fn hand_over(
    programs: [&Path; 2],
    rounds: usize,
    rate: usize,
    idle_close_on_response: bool,
    master: bool,
) -> Outcome {
    let mut all = Outcome::default();
    for _ in 0..rounds {
        let fixture = Fixture {
            folder: tempfile::Builder::new().prefix("lbh").tempdir().unwrap(),
            front: loopback::free_port().unwrap(),
            server: OkServer::start().unwrap().address(),
            idle_close_on_response,
        };
        let launch = fixture.launch(programs[0]);
        let old = if master { launch.arg("-W") } else { launch }.start().unwrap();
        let load =
            Load::start(LoadProfile { to: fixture.front, keep_alive_clients: 8, one_shot_clients: 4, rate });
        // Waits for the number of responses that 300 ms of load produces.
        let wait_for_responses = || {
            let target = load.answered() + rate * 3 / 10;
            assert!(eventually(TIMEOUT, || load.answered() >= target), "the clients receive no responses");
        };
        wait_for_responses();
        let _new = fixture.start_successor(programs[1], old, master);
        wait_for_responses();
        let outcome = load.finish();
        all.samples.extend(outcome.samples);
        all.failures.extend(outcome.failures);
    }
    all
}

/// Tests socket handover between combinations of lb and HAProxy as the old and new process, with and
/// without `option idle-close-on-response`.
fn compare_with_haproxy(rounds: usize, rate: usize) {
    let lb = PathBuf::from(crate::lb());
    let Some(haproxy) = debian::HAPROXY.require() else { return };
    let (lb, haproxy) = (lb.as_path(), haproxy.as_path());
    let races = |outcome: &Outcome| outcome.failures.iter().filter(|failure| failure.reused).count();
    let theirs = races(&hand_over([haproxy, haproxy], rounds, rate, false, false));
    let ways = [
        ("lb to lb", [lb, lb], false),
        ("lb to lb with monitors", [lb, lb], true),
        ("haproxy to lb", [haproxy, lb], false),
    ];
    for (name, programs, master) in ways {
        let outcome = hand_over(programs, rounds, rate, true, master);
        assert!(outcome.failures.is_empty(), "{name}, idle-close-on-response: {:?}", outcome.failures);
        let outcome = hand_over(programs, rounds, rate, false, master);
        let new: Vec<_> = outcome.failures.iter().filter(|failure| !failure.reused).collect();
        assert!(new.is_empty(), "{name}: {new:?}");
        println!(
            "{name}: {} requests, {} lost on connections that were closed; haproxy to haproxy: {theirs}",
            outcome.samples.len(),
            races(&outcome)
        );
        // A request fails if it arrives just as the old process closes its idle connection. As the old
        // process, lb must not cause more such failures than HAProxy does.
        if programs[0] == lb {
            assert!(
                races(&outcome) <= theirs,
                "{name}: {} races, haproxy to haproxy {theirs}",
                races(&outcome)
            );
        }
    }
}

#[test]
fn no_request_fails_with_idle_close_on_response() {
    let lb = Path::new(crate::lb());
    for master in [false, true] {
        let outcome = hand_over([lb, lb], 1, 400, true, master);
        assert!(outcome.failures.is_empty(), "{:?}", outcome.failures);
        assert!(!outcome.samples.is_empty());
    }
}

#[test]
#[ignore = "takes a minute and the whole machine: `just reloads`"]
fn handovers_are_no_worse_than_haproxys() {
    compare_with_haproxy(5, 5_000);
}
