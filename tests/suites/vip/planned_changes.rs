//! A reload with a new worker and the removal of a node end no session that one HAProxy would keep.

use crate::vip::fault::Fault;
use crate::vip::fixture::{Failover, Lan, OBSERVATION_TIME};
use crate::vip::takeover::{has_address, responds, session, sessions, site_with_sessions};
use lb_harness::eventually;
use nix::sys::signal::Signal;
use std::fs;
use std::io::{ErrorKind, Read};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// Exceeds the 30 s for which a reload waits for the connections to the VIPs.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(90);

/// Starts a reload of `host` with another number of threads, which needs a new worker.
fn start_reload(site: &Lan, host: usize) {
    let file = site.node_file(host, "cfg");
    fs::write(&file, fs::read_to_string(&file).unwrap().replace("nbthread 1", "nbthread 2")).unwrap();
    site.signal(host, Signal::SIGUSR2);
}

fn wait_for_reload(site: &Lan, host: usize) {
    // The start has logged the message too.
    let is_reloaded = || site.stderr(host).matches("Loading success.").count() > 1;
    assert!(eventually(RELOAD_TIMEOUT, is_reloaded), "{}", site.all_logs());
}

/// Uses the sessions for long enough that a lease or a relay which nobody renews would expire.
fn assert_sessions_last(site: &Lan, kept: &mut [TcpStream]) {
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_secs(12) {
        assert!(kept.iter_mut().all(responds), "{}", site.all_logs());
        std::thread::sleep(OBSERVATION_TIME);
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn sessions_outlive_a_new_worker_and_delay_its_soft_stop() {
    let Some(mut site) = site_with_sessions("pw") else { return };
    let first = site.holder();
    let mut kept = sessions(&site, 2);
    start_reload(&site, first);
    site.wait_for_log(first, "planned handover");
    let problems = site.command(first, "show problems json");
    assert!(problems.contains("\"problems\"") && !problems.contains("files-unchecked"), "{problems}");

    wait_for_reload(&site, first);
    site.wait_until_following(first);
    site.signal(first, Signal::SIGUSR1);
    assert_sessions_last(&site, &mut kept);

    drop(kept);
    site.reap(first);
    assert!(!has_address(&site, first));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn replaced_worker_serves_no_further_request_on_an_idle_connection() {
    let front = "\
        frontend idle
            mode http
            timeout client 10m
            bind 10.77.0.100:82
            http-request return status 200\n";
    let failover = Failover::Lb { long_timeouts: true, arguments: &["-W"], more: "", front };
    let Some(site) = Lan::start("pk", failover) else { return };
    let first = site.holder();
    let mut idle = session(&site, "10.77.0.100:82");
    start_reload(&site, first);
    wait_for_reload(&site, first);
    assert!(!responds(&mut idle), "{}", site.all_logs());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn sessions_outlive_a_new_worker_on_the_only_node() {
    let Some(site) = site_with_sessions("po") else { return };
    let holder = site.holder();
    let mut kept = sessions(&site, 2);
    for other in (0..site.world.hosts).filter(|host| *host != holder) {
        site.wait_until("the removal", || {
            site.command(holder, &format!("cluster remove-node {}", Lan::name(other))) == "\n"
        });
    }
    start_reload(&site, holder);
    wait_for_reload(&site, holder);
    site.wait_until_following(holder);
    assert_sessions_last(&site, &mut kept);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn clients_of_a_replaced_worker_are_reset_only_when_its_node_fails() {
    let Some(mut site) = site_with_sessions("pi") else { return };
    let first = site.holder();
    let mut waiting = sessions(&site, 2);
    start_reload(&site, first);
    wait_for_reload(&site, first);
    site.wait_until_following(first);

    // The holder now probes the connections in the replaced worker's list, which must not reset them.
    let second = site.holder_among(|host| host != first);
    std::thread::sleep(4 * OBSERVATION_TIME);
    assert!(waiting.iter_mut().all(responds), "{}", site.all_logs());

    // Moving the VIPs back ends those probes, so that only the new worker's list can lead to a reset.
    for other in (0..site.world.hosts).filter(|host| ![first, second].contains(host)) {
        assert_eq!(site.command(second, &format!("cluster maintenance on {}", Lan::name(other))), "\n");
    }
    site.wait_until("the step-down", || site.command(second, "cluster step-down") == "\n");
    site.holder_among(|host| host == first);
    std::thread::sleep(4 * OBSERVATION_TIME);
    assert!(waiting.iter_mut().all(responds), "{}", site.all_logs());

    Fault::Isolation.inject(&mut site, first, 0);
    site.kill_all(first);
    site.holder_among(|host| host != first);
    for mut stream in waiting {
        let result = stream.read(&mut [0]).map_err(|error| error.kind());
        assert_eq!(result, Err(ErrorKind::ConnectionReset), "{}", site.all_logs());
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn node_is_removed_only_after_its_drain() {
    let Some(site) = site_with_sessions("pr") else { return };
    let first = site.holder();
    let mut kept = sessions(&site, 2);
    let second = site.step_down(first);
    let remove = format!("cluster remove-node {}", Lan::name(first));
    site.wait_for_output(second, &remove, "is still draining connections");
    assert!(kept.iter_mut().all(responds), "{}", site.all_logs());

    drop(kept);
    site.wait_until("the removal", || site.command(second, &remove) == "\n");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn removal_of_the_holder_waits_for_its_sessions() {
    let Some(site) = site_with_sessions("ph") else { return };
    let first = site.holder();
    let mut kept = sessions(&site, 2);
    let remove = format!("cluster remove-node {}", Lan::name(first));
    let socket = site.socket(first);
    let removal = std::thread::spawn(move || lb_harness::command(&socket, &remove, RELOAD_TIMEOUT).unwrap());
    site.holder_among(|host| host != first);
    std::thread::sleep(4 * OBSERVATION_TIME);
    assert!(kept.iter_mut().all(responds), "{}", site.all_logs());
    assert!(!removal.is_finished(), "{}", site.all_logs());

    drop(kept);
    assert_eq!(removal.join().unwrap(), "\n");
}
