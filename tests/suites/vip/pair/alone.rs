//! A node that serves without a quorum: as one of a pair, or by `cluster serve-alone`.

use super::{start, start_in, wait_for_quorum, world};
use crate::vip::fault::{cut, reconnect};
use crate::vip::fixture::{Lan, TIMEOUT};
use crate::vip::takeover::{responds, sessions, site_with_sessions};
use lb_harness::http_request;
use nix::sys::signal::Signal;
use std::thread::sleep;
use std::time::{Duration, Instant};

fn command(site: &Lan, host: usize, line: &str) -> String {
    lb_harness::command(&site.socket(host), line, TIMEOUT).unwrap()
}

/// Returns the term in which `host` last acquired the VIPs.
fn acquired_term(site: &Lan, host: usize) -> u64 {
    let term = |line: &str| {
        line.split_once("this node holds the VIPs. [election term=")?.1.trim_end_matches(']').parse().ok()
    };
    site.log(host).lines().rev().find_map(term).unwrap_or_default()
}

fn get(site: &Lan, at: &str, path: &str) -> (u16, String) {
    let at = at.parse().unwrap();
    let request = format!("GET {path}");
    let fetch =
        move || http_request(at, &request, &[], "").map(|response| (response.status, response.text()));
    site.world.on_client(fetch).join().unwrap().unwrap_or_default()
}

#[test]
fn all_groups_fail_over_without_pings_and_without_a_gateway_on_their_lan() {
    let Some(world) = world("pg") else { return };
    // The nodes have gateways of different families, to cover both ARP and NDP.
    world.sh(&format!("ip -n {} route del default", world.host(1)));
    let site = start_in(world, " spread on\n virtual-ip 10.78.0.100 interface eth1\n prefer lb1 lb2\n");
    // The other node may have won the first election.
    site.wait_for_status(0, "10.78.0.100 (kernel), held by lb1\n");

    cut(
        &site,
        "icmp type echo-request drop\n icmpv6 type echo-request drop\n iifname { q0, q1 } ether type ip drop",
    );
    site.wait_for_status(0, "\npair: serving alone");
    site.wait_for_status(0, "10.78.0.100 (kernel), held by lb1\n");

    site.signal_all(0, Signal::SIGKILL);
    site.holder_among(|host| host == 1);
    site.wait_for_status(1, "10.78.0.100 (kernel), held by lb2\n");
    for name in ["alone", "tie_breaker_up"] {
        let sample = format!("\nlb_cluster_pair_address_{name}{{address=\"10.78.0.100\"}} 1\n");
        site.wait_until(&sample, || get(&site, "10.77.0.2:8080", "/").1.contains(&sample));
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn survivor_is_quiet_admits_the_whole_limit_and_gets_a_new_peer() {
    let Some(world) = world("pq") else { return };
    let vips: String = (1..=20).map(|host| format!(" virtual-ip 10.80.0.{host} interface eth0\n")).collect();
    let limited = "\
        frontend limited
            bind 10.77.0.100:81
            stick-table type string size 1k store http_req_cnt cluster
            http-request track-sc0 path
            http-request deny if { sc_http_req_cnt(0) gt 10 }
            http-request return\n";
    let mut site = start_in(world, &(vips + limited));
    let holder = site.holder();
    let lost = 1 - holder;
    site.signal_all(lost, Signal::SIGKILL);
    site.reap(lost);
    site.wait_for_status(holder, "\npair: serving alone");

    let mut kept = sessions(&site, 2);
    site.signal(holder, Signal::SIGSTOP);
    sleep(Duration::from_millis(160));
    site.signal(holder, Signal::SIGCONT);

    let mut paths = (0..).map(|number| format!("/{number}"));
    site.wait_until("the whole rate limit", || {
        let path = paths.next().unwrap();
        let statuses = (0..12).map(|_| get(&site, "10.77.0.100:81", &path).0);
        statuses.filter(|status| *status == 200).count() == 10
    });

    cut(&site, "oifname client arp saddr ip 0.0.0.0 counter");
    let probes = || -> f64 {
        let list = ["netns", "exec", &site.world.net(), "nft", "list table bridge cut"];
        let text =
            String::from_utf8(std::process::Command::new("ip").args(list).output().unwrap().stdout).unwrap();
        text.split_once("packets ").unwrap().1.split(' ').next().unwrap().parse().unwrap()
    };
    site.wait_until("a low rate of probes", || {
        let begun = Instant::now();
        let before = probes();
        sleep(Duration::from_secs(1));
        (1.0..10.0).contains(&((probes() - before) / begun.elapsed().as_secs_f64()))
    });

    let add = format!("cluster add-node {} {}", Lan::name(lost), site.link(lost));
    let response = command(&site, holder, &add);
    assert!(response.contains("start it with an empty data-dir. Nothing was changed."), "{response}");
    std::fs::remove_dir_all(site.data_dir(lost)).unwrap();
    site.start_host(lost);
    site.wait_for_status(lost, ", learner, ");
    assert_eq!(command(&site, holder, &add), "\n");
    wait_for_quorum(&site);
    assert!(kept.iter_mut().all(responds), "{}", site.all_logs());
    site.signal_all(holder, Signal::SIGKILL);
    site.holder_among(|host| host == lost);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn vips_follow_the_healthy_node_in_rising_terms_while_the_cluster_port_is_blocked() {
    let Some(site) = start("pb") else { return };
    let assert_moves_from = |old: usize| {
        let new = site.holder_among(|host| host != old);
        site.wait_until("a higher term", || acquired_term(&site, new) > acquired_term(&site, old));
    };

    let first = site.holder();
    cut(&site, "iifname { q0, q1 } drop");
    for holder in [first, 1 - first] {
        assert_eq!(command(&site, holder, "@local disable frontend site"), "\n");
        assert_moves_from(holder);
        assert_eq!(command(&site, holder, "@local enable frontend site"), "\n");
    }

    reconnect(&site);
    wait_for_quorum(&site);
    let holder = site.holder();
    site.wait_until("the step-down", || command(&site, holder, "cluster step-down") == "\n");
    assert_moves_from(holder);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn last_of_three_serves_on_command_until_the_quorum_returns() {
    let Some(mut site) = site_with_sessions("ps") else { return };
    let holder = site.holder();
    let last = (holder + 1) % 3;
    let third = (holder + 2) % 3;
    let serve_alone = |site: &Lan, words: &str, expected: &str| {
        let response = command(site, last, &format!("cluster serve-alone {words}"));
        assert!(response.contains(expected), "{response}{}", site.all_logs());
    };

    site.wait_until_following(last);
    site.wait_until_following(third);
    serve_alone(&site, "perhaps", "Expects 'on'");
    serve_alone(&site, "on force", "the cluster has a quorum");

    cut(&site, &format!("iifname q{last} drop\n oifname q{last} drop"));
    site.wait_for_status(last, "\nquorum: no\n");
    // The last node misses this entry, so a returning node wins the election and must yield.
    site.wait_until("the change", || command(&site, holder, "set maxconn frontend site 77") == "\n");
    site.wait_until("the loss of the quorum", || {
        !command(&site, last, "cluster serve-alone on").contains("has a quorum")
    });
    serve_alone(&site, "on", "another machine answers for a VIP");

    site.signal_all(holder, Signal::SIGKILL);
    site.signal_all(third, Signal::SIGKILL);
    reconnect(&site);
    // A killed node's kernel answers until the lease has expired.
    site.wait_until("serving alone", || {
        command(&site, last, "cluster serve-alone on").contains("serves the VIPs alone")
    });
    assert_eq!(site.holder(), last);
    serve_alone(&site, "off", "");
    site.wait_until("the release of the VIP", || site.responder("10.77.0.100").is_none());
    serve_alone(&site, "on force", "serves the VIPs alone");
    site.wait_for_status(last, "\nserve-alone: on");

    let mut kept = sessions(&site, 2);
    let term = acquired_term(&site, holder);
    site.restart(holder);
    site.wait_until("the end of serving alone", || {
        !command(&site, last, "show cluster").contains("serve-alone")
    });
    site.wait_for_status(holder, &format!("\nholder: {}\n", Lan::name(last)));
    assert!(kept.iter_mut().all(responds), "{}", site.all_logs());
    assert_eq!(acquired_term(&site, holder), term, "{}", site.all_logs());
    site.wait_until("the replicated change", || command(&site, last, "show stat").contains(",77,"));
    site.signal_all(holder, Signal::SIGKILL);
    site.wait_for_status(last, "not held");
}
