//! A cluster-wide stick table while a node is cut off from the others.

use crate::vip::fault::{cut, reconnect};
use crate::vip::fixture::{Failover, Lan};
use lb_harness::http_request;
use std::thread::sleep;
use std::time::Duration;

/// Duration of a cut, after which the nodes need a full synchronisation.
const CUT_TIME: Duration = Duration::from_secs(3);

/// Sends a request to port 81 of a host's own address, and returns the status.
pub(super) fn status(site: &Lan, host: usize, path: &str) -> u16 {
    let address = format!("10.77.0.{}:81", host + 1).parse().unwrap();
    let request = format!("GET {path}");
    site.world.on_client(move || http_request(address, &request, &[], "").unwrap().status).join().unwrap()
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_returning_standby_restores_no_revoked_or_cleared_entry() {
    let front = "\
        frontend tokens
            bind :81
            stick-table type string size 1k store gpt0 cluster
            http-request return status 404 unless { path,in_table(tokens) }
            http-request deny unless { path,table_gpt0(tokens) eq 1 }
            http-request return status 200\n";
    let failover = Failover::Lb { long_timeouts: true, arguments: &[], more: "", front };
    let Some(site) = Lan::start("tc", failover) else { return };
    let holder = site.holder();
    let standby = (holder + 1) % 3;
    let run = |host, line: &str| assert_eq!(site.command(host, line), "\n");
    let wait_for_status = |path: &str, expected| {
        site.wait_until(&format!("status {expected} for {path} on all nodes"), || {
            (0..3).all(|host| status(&site, host, path) == expected)
        });
    };
    for path in ["/revoked", "/cleared"] {
        run(holder, &format!("set table tokens key {path} data.gpt0 1"));
        wait_for_status(path, 200);
    }

    let ports = format!("{{ p{standby}, q{standby} }}");
    cut(&site, &format!("iifname {ports} drop\n oifname {ports} drop"));
    site.wait_for_status(standby, "quorum: no");
    run(holder, "set table tokens key /revoked data.gpt0 0");
    run(holder, "clear table tokens key /cleared");
    sleep(CUT_TIME);
    reconnect(&site);

    // Once this entry has arrived, the other nodes also have whatever else the standby sends on its return.
    site.wait_until_follower(standby);
    run(standby, "set table tokens key /marker data.gpt0 1");
    site.wait_for_output(holder, "show table tokens", "key=/marker ");
    wait_for_status("/marker", 200);

    wait_for_status("/revoked", 403);
    wait_for_status("/cleared", 404);
    for host in 0..3 {
        let shown = site.command(host, "show table tokens");
        assert!(shown.contains("key=/revoked ") && !shown.contains("key=/cleared "), "{shown}");
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_holder_that_was_just_cut_off_confirms_no_write() {
    let front = "\
        backend bans
            stick-table type string size 1k store gpt0\n";
    let failover = Failover::Lb { long_timeouts: true, arguments: &[], more: "", front };
    let Some(site) = Lan::start("tu", failover) else { return };
    for host in 0..3 {
        site.wait_until_following(host);
    }
    let holder = site.holder();
    assert_eq!(site.command(holder, "set table bans key early data.gpt0 1"), "\n");
    for host in 0..3 {
        let shown = site.command(host, "@local show table bans");
        assert!(shown.contains("key=early "), "{shown}");
    }

    let ports = format!("{{ p{holder}, q{holder} }}");
    cut(&site, &format!("iifname {ports} drop\n oifname {ports} drop"));
    let line = "set table bans key late data.gpt0 1";
    let response = lb_harness::command(&site.socket(holder), line, lb_harness::wait::TIMEOUT).unwrap();
    assert!(response.contains("not confirmed by"), "{response}");

    // The others still have a quorum, so the missing node does not fail their commands.
    let successor = site.holder_among(|host| host != holder);
    site.wait_until("a confirmed write", || site.command(successor, line) == "\n");
}
