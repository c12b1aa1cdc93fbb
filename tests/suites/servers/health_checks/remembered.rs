//! A server gets no traffic before its first check, and keeps its health for as long as its address is unchanged.

use crate::support::client::get;
use crate::support::compare::{connect, read_until_closed};
use crate::support::{message::response, origin::Origin, site::Site};
use lb_harness::wait;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::net::TcpStream;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// The response of a [`Member`] to its checks.
#[derive(Clone, Copy, PartialEq)]
enum Check {
    Pass,
    Fail,
    /// No response until the value changes.
    Hang,
}

/// A server that responds to traffic with its name.
struct Member {
    origin: Origin,
    check: Arc<Mutex<Check>>,
}

impl Member {
    fn start(name: &'static str, check: Check) -> Self {
        let check = Arc::new(Mutex::new(check));
        let shared = Arc::clone(&check);
        let origin = Origin::start(move |request| {
            if !request.target.starts_with("/check") {
                return response(200, "", name);
            }
            while *shared.lock() == Check::Hang {
                thread::sleep(Duration::from_millis(5));
            }
            response(if *shared.lock() == Check::Pass { 200 } else { 503 }, "", "")
        });
        Self { origin, check }
    }

    fn set(&self, check: Check) {
        *self.check.lock() = check;
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.set(Check::Fail);
    }
}

impl std::fmt::Display for Member {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}", self.origin.address)
    }
}

/// Returns the names of the servers that several requests reach.
fn reached(site: &Site, headers: &[(&str, &str)]) -> String {
    let bodies = (0..6).map(|_| String::from_utf8(get(site.at[0], "/", headers).body).unwrap());
    bodies.collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>().join(" ")
}

fn wait_for_status(site: &Site, server: &str, status: &str) {
    wait::until(&format!("{server} is {status}"), || site.stat("l", server, "status") == status);
}

/// Returns a proxy whose scheduled checks never come, with `lines` added.
fn rarely_checked(lines: &str) -> String {
    format!(
        "listen l
             bind <0>
             balance roundrobin
             option httpchk GET /check
             default-server inter 1h
             {lines}"
    )
}

#[test]
fn requests_wait_for_the_first_checks() {
    let primary = Member::start("primary", Check::Hang);
    let replica = Member::start("replica", Check::Hang);
    let site = Site::running(&rarely_checked(&format!(
        "cookie server insert
         server replica {replica} check cookie replica
         server primary {primary} check cookie primary"
    )));

    thread::scope(|scope| {
        let balanced = scope.spawn(|| reached(&site, &[]));
        let sticky = scope.spawn(|| reached(&site, &[("cookie", "server=replica")]));
        wait::until("the requests wait", || site.stat("l", "BACKEND", "scur") == "2");
        replica.set(Check::Fail);
        primary.set(Check::Pass);
        assert_eq!(balanced.join().unwrap(), "primary");
        assert_eq!(sticky.join().unwrap(), "primary");
    });
}

#[test]
fn an_unchecked_server_is_used_only_while_no_checked_one_is_up() {
    let checked = Member::start("checked", Check::Pass);
    let slow = Member::start("slow", Check::Hang);
    let site = Site::running(&rarely_checked(&format!(
        "server checked {checked} check
         server slow {slow} check"
    )));
    assert_eq!(reached(&site, &[]), "checked");
    assert_eq!(site.stat("l", "BACKEND", "act"), "1");

    site.cli("set server l/checked health down");
    assert_eq!(reached(&site, &[]), "slow");

    site.cli("set server l/checked health up");
    slow.set(Check::Pass);
    wait_for_status(&site, "slow", "UP");
    wait::until("both servers are used", || reached(&site, &[]) == "checked slow");
}

#[test]
fn a_slow_first_check_does_not_move_traffic_to_the_backup() {
    let slow = Member::start("slow", Check::Hang);
    let spare = Member::start("spare", Check::Pass);
    let site = Site::running(&rarely_checked(&format!(
        "server slow {slow} check
         server spare {spare} check backup"
    )));
    assert_eq!(reached(&site, &[]), "slow");

    slow.set(Check::Fail);
    wait_for_status(&site, "slow", "DOWN");
    assert_eq!(reached(&site, &[]), "spare");
}

#[test]
fn a_withheld_server_precedes_the_backup() {
    let checked = Member::start("checked", Check::Pass);
    let slow = Member::start("slow", Check::Hang);
    let spare = Member::start("spare", Check::Pass);
    let site = Site::running(&rarely_checked(&format!(
        "server checked {checked} check
         server slow {slow} check
         server spare {spare} backup"
    )));
    assert_eq!(reached(&site, &[]), "checked");

    site.cli("set server l/checked health down");
    assert_eq!(reached(&site, &[]), "slow");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_cookie_does_not_lead_to_an_unchecked_server_however_slow_its_check_is() {
    let primary = Member::start("primary", Check::Pass);
    let replica = Member::start("replica", Check::Hang);
    let site = Site::running(&rarely_checked(&format!(
        "cookie server insert
         server primary {primary} check cookie primary
         server replica {replica} check cookie replica"
    )));

    thread::scope(|scope| {
        let sticky = scope.spawn(|| reached(&site, &[("cookie", "server=replica")]));
        thread::sleep(Duration::from_secs(6));
        replica.set(Check::Fail);
        assert_eq!(sticky.join().unwrap(), "primary");
    });
}

#[test]
fn a_state_file_from_before_the_first_check_does_not_replace_it() {
    let primary = Member::start("primary", Check::Pass);
    let replica = Member::start("replica", Check::Hang);
    let proxy = rarely_checked(&format!(
        "server primary {primary} check
         server replica {replica} check"
    ));
    let states = Site::running(&proxy).cli("show servers state");

    let mut site = Site::new();
    site.write("states", states);
    let path = site.path("states");
    site.start(&format!(
        "global\n server-state-file {}\n{proxy}\n load-server-state-from-file global",
        path.display()
    ));
    assert_eq!(reached(&site, &[]), "primary");
}

#[test]
fn an_explicit_init_state_up_needs_no_check() {
    let checked = Member::start("checked", Check::Pass);
    let slow = Member::start("slow", Check::Hang);
    for state in ["up", "fully-up"] {
        let site = Site::running(&rarely_checked(&format!(
            "server checked {checked} check
             server slow {slow} check init-state {state}"
        )));
        assert_eq!(reached(&site, &[]), "checked slow");
    }
}

#[test]
fn a_tracking_server_waits_for_the_check_of_the_tracked_one() {
    let primary = Member::start("primary", Check::Pass);
    let replica = Member::start("replica", Check::Hang);
    let site = Site::running(&format!(
        "listen l
             bind <0>
             balance roundrobin
             server replica {replica} track checks/replica
             server primary {primary} track checks/primary
         backend checks
             option httpchk GET /check
             server replica {replica} check inter 1h
             server primary {primary} check inter 1h"
    ));
    assert_eq!(reached(&site, &[]), "primary");
    replica.set(Check::Pass);
    wait::until("both servers are used", || reached(&site, &[]) == "primary replica");
}

#[test]
fn a_server_is_checked_after_maintenance_and_at_a_new_address() {
    let primary = Member::start("primary", Check::Pass);
    let replica = Member::start("replica", Check::Fail);
    let site = Site::running(&rarely_checked(&format!(
        "server primary {primary} check
         server other {replica} check disabled"
    )));
    let move_to = |member: &Member| {
        let address = member.origin.address;
        site.cli(&format!("set server l/other addr {} port {}", address.ip(), address.port()));
    };

    site.cli("enable server l/other");
    assert_eq!(reached(&site, &[]), "primary");
    wait_for_status(&site, "other", "DOWN");

    move_to(&primary);
    wait_for_status(&site, "other", "UP");
    move_to(&replica);
    assert_eq!(reached(&site, &[]), "primary");

    site.cli(&format!(
        "add server l/added {replica} check inter 1h; enable health l/added; enable server l/added"
    ));
    assert_eq!(reached(&site, &[]), "primary");
}

#[test]
fn health_survives_edits_to_the_checks() {
    let primary = Member::start("primary", Check::Pass);
    let replica = Member::start("replica", Check::Fail);
    let config = |path: &str, options: &str| {
        format!(
            "listen l
                 bind <0>
                 balance roundrobin
                 option httpchk GET {path}
                 default-server check inter 1h {options}
                 server primary {primary}
                 server replica {replica}"
        )
    };
    let mut site = Site::running(&config("/check", ""));
    assert_eq!(reached(&site, &[]), "primary");
    wait_for_status(&site, "primary", "UP");
    wait_for_status(&site, "replica", "DOWN");
    // Only the remembered results can now tell the servers apart.
    primary.set(Check::Hang);
    replica.set(Check::Hang);

    for (threads, path, options) in [
        (1, "/check", "inter 2h"),
        (1, "/check2", "rise 9"),
        (2, "/check3", "rise 1 fall 7"),
        (2, "/check", ""),
    ] {
        site.threads = threads;
        site.reload(&config(path, options));
        assert_eq!(site.stat("l", "primary", "status"), "UP", "{options}");
        assert_eq!(site.stat("l", "replica", "status"), "DOWN", "{options}");
        assert_eq!(reached(&site, &[]), "primary", "{options}");
    }

    primary.set(Check::Pass);
    replica.set(Check::Pass);
    site.reload(&config("/check", "inter 50ms"));
    wait_for_status(&site, "replica", "UP");
}

#[test]
fn health_ends_with_its_check() {
    let member = Member::start("member", Check::Fail);
    let site = Site::running(&rarely_checked(&format!("server s {member} check")));
    wait_for_status(&site, "s", "DOWN");
    site.reload(&rarely_checked(&format!("server s {member}")));
    assert_eq!(reached(&site, &[]), "member");
}

/// Opens a TCP session, and waits until it is the only one of `server`.
fn open_session(site: &Site, server: &str) -> TcpStream {
    let session = connect(site.at[0]);
    wait::until("the session is connected", || site.stat("l", server, "scur") == "1");
    session
}

#[test]
fn a_replaced_worker_ends_its_sessions_on_a_failed_server() {
    let member = Member::start("member", Check::Pass);
    let config = format!(
        "listen l
             mode tcp
             bind <0>
             timeout client 1h
             timeout server 1h
             option httpchk GET /check
             server s {member} check inter 50ms on-marked-down shutdown-sessions"
    );
    let mut site = Site::running(&config);
    wait_for_status(&site, "s", "UP");
    let mut session = open_session(&site, "s");
    site.threads = 2;
    site.reload(&config);

    member.set(Check::Fail);
    assert_eq!(read_until_closed(&mut session), b"");
}

#[test]
fn a_returning_backup_ends_the_sessions_of_a_later_one() {
    let member = Member::start("member", Check::Pass);
    let site = Site::running(&format!(
        "listen l
             mode tcp
             bind <0>
             timeout client 1h
             timeout server 1h
             server first {member} disabled on-marked-up shutdown-backup-sessions
             server second {member} disabled backup
             server third {member} backup"
    ));
    let mut on_third = open_session(&site, "third");
    site.cli("enable server l/second");
    assert_eq!(read_until_closed(&mut on_third), b"");

    let _on_second = open_session(&site, "second");
    site.cli("disable server l/third; enable server l/third");
    thread::sleep(Duration::from_millis(100));
    assert_eq!(site.stat("l", "second", "scur"), "1");
}

#[test]
fn queued_requests_go_to_the_backup() {
    for command in ["set server l/s health down", "set server l/s state drain", "set weight l/s 0"] {
        let active = Member::start("active", Check::Hang);
        let spare = Member::start("spare", Check::Pass);
        let site = Site::running(&format!(
            "listen l
                 bind <0>
                 balance roundrobin
                 timeout queue 1h
                 server s {active} maxconn 1
                 server spare {spare} maxconn 1 backup"
        ));
        thread::scope(|scope| {
            scope.spawn(|| get(site.at[0], "/check", &[]));
            wait::until("the server is full", || site.stat("l", "s", "scur") == "1");
            let queued = [(); 3].map(|()| scope.spawn(|| get(site.at[0], "/", &[]).body));
            wait::until("the requests are queued", || site.stat("l", "BACKEND", "qcur") == "3");
            site.cli(command);
            let bodies = queued.map(|request| request.join().ok());
            active.set(Check::Pass);
            assert_eq!(bodies, [(); 3].map(|()| Some(b"spare".to_vec())), "{command}");
        });
    }
}

#[test]
fn a_first_check_runs_early_only_for_a_request() {
    let first = Member::start("first", Check::Pass);
    let second = Member::start("second", Check::Pass);
    let idle = Member::start("idle", Check::Pass);
    let site = Site::running(&rarely_checked(&format!(
        "server first {first} check
         server second {second} check
         backend idle
             server-template s 20 {idle} check inter 1h"
    )));
    assert_eq!(reached(&site, &[]), "first second");
    assert_eq!(site.stat("l", "second", "check_status"), "L7OK");
    assert_eq!(site.stat("idle", "s1", "check_status"), "INI");
    assert_eq!(idle.origin.connections().len(), 0);
}

#[test]
fn no_session_reaches_a_replica_behind_silent_servers() {
    let silent = Member::start("silent", Check::Hang);
    let replica = Member::start("replica", Check::Fail);
    let primary = Member::start("primary", Check::Pass);
    let site = Site::running(&format!(
        "backend fleet
             option httpchk GET /check
             server-template s 100 {silent} check inter 10s
         listen postgres
             mode tcp
             bind <0>
             balance roundrobin
             timeout check 5s
             option httpchk GET /check
             http-check expect status 200
             default-server inter 3s fall 3 rise 2 on-marked-down shutdown-sessions
             server one {replica} maxconn 100 check
             server two {primary} maxconn 100 check
             server three {replica} maxconn 100 check"
    ));
    assert_eq!(reached(&site, &[]), "primary");
}

#[test]
fn a_silent_server_is_not_used_before_the_others_are_checked() {
    let silent = Member::start("silent", Check::Hang);
    let primary = Member::start("primary", Check::Pass);
    let site = Site::running(&rarely_checked(&format!(
        "server-template s 20 {silent} check
         server primary {primary} check"
    )));
    assert_eq!(reached(&site, &[]), "primary");
}

#[test]
fn a_slow_first_check_starts_the_others_before_it_is_overdue() {
    let slow = Member::start("slow", Check::Hang);
    let other = Member::start("other", Check::Pass);
    let site = Site::running(&format!(
        "listen l
             bind <0>
             balance first
             option httpchk GET /check
             default-server check inter 1h maxconn 10
             server slow {slow}
             server other {other}"
    ));

    thread::scope(|scope| {
        let request = scope.spawn(|| get(site.at[0], "/", &[]).body);
        wait::until("the other server is checked", || !other.origin.connections().is_empty());
        slow.set(Check::Pass);
        assert_eq!(request.join().unwrap(), b"slow");
    });
}

#[test]
fn a_failed_first_check_starts_the_next_without_a_request() {
    let broken = Member::start("broken", Check::Fail);
    let site = Site::running(&rarely_checked(&format!("server-template s 4 {broken} check")));
    wait_for_status(&site, "BACKEND", "DOWN");
}
