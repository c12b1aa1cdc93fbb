//! Tests of two-node clusters (`pair on`). When the nodes lose contact, each pings its default gateway to
//! decide whether it may hold the VIP. In these tests, the client's host is that gateway.

mod alone;
mod certificates;
mod cloud;
mod layouts;
mod readiness;
mod wildcard;

use crate::vip::fault::{Fault, cut, reconnect};
use crate::vip::fixture::{Failover, Lan, OBSERVATION_TIME, TIMEOUT};
use crate::vip::takeover::{addresses, responds, sessions, site_with_local_servers_in};
use crate::vip::world::World;
use lb_harness::{debian, eventually};
use nix::sys::signal::Signal;
use std::time::{Duration, Instant};

/// Network partitions, each with a description, nftables bridge rules, and the expected number of VIP
/// holders with lb and with keepalived. In the rules, `H` stands for the holder, `S` for the standby and
/// `G` for the gateway.
const PARTITIONS: [(&str, &str, [usize; 2]); 7] = [
    ("the standby's frames are lost", "iifname { pS, qS } oifname != G drop", [1, 1]),
    ("the holder's frames are lost", "iifname { pH, qH } oifname != G drop", [1, 2]),
    ("IP between the nodes", "iifname { pH, qH, pS, qS } oifname != G ether type ip drop", [1, 2]),
    ("the standby is isolated", "iifname { pS, qS } drop\n oifname { pS, qS } drop", [1, 2]),
    ("the holder is isolated", "iifname { pH, qH } drop\n oifname { pH, qH } drop", [1, 2]),
    ("both nodes are isolated", "drop", [0, 2]),
    ("both reach only the gateway", "iifname != G oifname != G drop", [2, 2]),
];

fn world(name: &str) -> Option<World> {
    let world = World::new(name, 2)?;
    world.add_default_routes();
    Some(world)
}

/// Starts a two-node cluster.
fn start(name: &str) -> Option<Lan> {
    world(name).map(|world| start_in(world, ""))
}

/// Like [`start`], with more `lines` in or after the `cluster` section.
fn start_in(world: World, lines: &str) -> Lan {
    let more = format!(" pair on\n{lines}");
    let front = "\
        listen sessions
            mode tcp
            timeout client 2m
            timeout server 2m
            bind 10.77.0.100:82
            bind fd77::100:82
            server s 127.0.0.1:83\n";
    let failover = Failover::Lb { long_timeouts: true, arguments: &["-W"], more: more.leak(), front };
    let site = site_with_local_servers_in(world, failover);
    wait_for_quorum(&site);
    site
}

fn wait_for_quorum(site: &Lan) {
    let is_normal = |host| {
        let status = site.command(host, "show cluster");
        status.contains("\nquorum: yes\n")
            && status.contains("\npair: not serving alone, tie-breaker responds\n")
    };
    site.wait_until("a quorum on both nodes", || is_normal(0) && is_normal(1));
}

fn holders(site: &Lan) -> Vec<usize> {
    (0..2).filter(|host| addresses(site, *host).contains("10.77.0.100/32")).collect()
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn survivor_serves_alone_and_accepts_changes() {
    let Some(mut site) = start("pa") else { return };
    let first = site.holder();
    let second = 1 - first;
    site.signal_all(first, Signal::SIGKILL);
    site.holder_among(|host| host == second);
    assert!(site.command(second, "show cluster").contains("\npair: serving alone"));
    let own = format!("10.77.0.{}:8080", second + 1).parse().unwrap();
    let metrics =
        site.world.on_client(move || lb_harness::http_request(own, "GET /", &[], "").unwrap().text());
    let metrics = metrics.join().unwrap();
    for name in ["lb_cluster_pair_alone", "lb_cluster_pair_tie_breaker_up"] {
        assert!(metrics.contains(&format!("\n{name} 1\n")), "{name}");
    }
    let mut kept = sessions(&site, 2);
    let socket = site.socket(second);
    let response = lb_harness::command(&socket, "set maxconn frontend site 77", TIMEOUT).unwrap();
    assert_eq!(response, "\n");
    let has_new_limit = |site: &Lan, host| {
        let statistics = site.command(host, "@local show stat");
        let row = statistics.lines().find(|row| row.starts_with("site,FRONTEND,"));
        row.and_then(|row| row.split(',').nth(6)) == Some("77")
    };
    assert!(has_new_limit(&site, second));

    // The surviving node keeps its client connections when it reloads, when the crashed peer restarts, and
    // when that peer crashes again.
    site.reload(second);
    assert!(kept.iter_mut().all(responds), "{}", site.all_logs());
    site.restart(first);
    wait_for_quorum(&site);
    site.wait_until("the change on both nodes", || {
        has_new_limit(&site, first) && has_new_limit(&site, second)
    });
    site.wait_until("a new change", || site.command(first, "set maxconn frontend site 78") == "\n");
    assert!(kept.iter_mut().all(responds), "{}", site.all_logs());
    site.signal_all(first, Signal::SIGKILL);
    site.wait_for_status(second, "\npair: serving alone");
    assert!(kept.iter_mut().all(responds), "{}", site.all_logs());

    // A node that starts while its peer is down must take the VIP.
    site.restart(second);
    assert_eq!(site.holder(), second);

    // Start a node with an empty data directory while its peer is down. It must take the VIP even though it
    // has no Raft state. It must also keep its client connections when the peer returns.
    site.signal_all(second, Signal::SIGKILL);
    site.reap(second);
    for host in 0..2 {
        std::fs::remove_dir_all(site.data_dir(host)).unwrap();
    }
    site.start_host(second);
    assert_eq!(site.holder(), second);
    let mut kept = sessions(&site, 2);
    site.restart(first);
    wait_for_quorum(&site);
    assert!(kept.iter_mut().all(responds), "{}", site.all_logs());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn pair_fails_over_without_two_holders() {
    let Some(mut site) = start("pf") else { return };
    for fault in [Fault::Stop, Fault::LinkDown, Fault::DataDown, Fault::Isolation, Fault::Terminate] {
        let episode = site.run_fault(fault, 0);
        assert_eq!(episode.seen.claims.overlap(), Duration::ZERO, "{fault:?}\n{}", site.all_logs());
        wait_for_quorum(&site);
    }
}

/// Applies each of `PARTITIONS` and checks the number of VIP holders. `column` selects the expected count:
/// 0 for lb, 1 for keepalived.
fn assert_holders_in_partitions(site: &Lan, column: usize, settle: impl Fn(&Lan)) {
    for (name, rules, counts) in PARTITIONS {
        settle(site);
        let mut found = Vec::new();
        let has_one_holder = eventually(TIMEOUT, || {
            found = holders(site);
            found.len() == 1
        });
        assert!(has_one_holder, "before: {name}\n{}", site.all_logs());

        let holder = found[0];
        let rules = rules.replace('H', &holder.to_string()).replace('S', &(1 - holder).to_string());
        cut(site, &rules.replace('G', "client"));
        if column == 0 && name == "the holder is isolated" {
            site.holder_among(|host| host != holder);
        }

        // The number of VIP holders must reach the expected value and stay there. Watch it for longer than
        // lb or keepalived needs to react to the partition.
        let mut expected_since = Instant::now();
        let may_overlap = column == 1 || counts[0] == 2 || name == "the holder's frames are lost";
        let is_stable = eventually(TIMEOUT, || {
            let count = holders(site).len();
            // `holders` queries one host after the other. If the VIP moves in between, both appear to hold
            // it, so query again before failing.
            assert!(
                count < 2 || may_overlap || holders(site).len() < 2,
                "{name}: two holders\n{}",
                site.all_logs()
            );
            if count != counts[column] {
                expected_since = Instant::now();
            }
            expected_since.elapsed() > 4 * OBSERVATION_TIME
        });
        assert!(is_stable, "{name}: {:?} hold the VIP\n{}", holders(site), site.all_logs());
        reconnect(site);
    }
    site.wait_until("one holder", || holders(site).len() == 1);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn only_the_documented_partition_produces_two_holders() {
    let Some(site) = start("pp") else { return };
    assert_holders_in_partitions(&site, 0, wait_for_quorum);
    site.holder();
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn keepalived_has_two_holders_in_more_partitions() {
    let Some(world) = debian::KEEPALIVED.require().and_then(|_| world("pk")) else { return };
    assert_holders_in_partitions(&Lan::start_in(world, Failover::Keepalived("0.2")), 1, elect_by_priority);
}

/// Makes the keepalived with the higher priority the master. With `nopreempt`, the first to start stays master, and
/// in a one-way partition a master with the lower priority would hear the other and step down.
fn elect_by_priority(site: &Lan) {
    if holders(site) == [0] {
        cut(site, "drop");
        site.wait_until("two masters", || holders(site) == [0, 1]);
        reconnect(site);
    }
    site.wait_until("one master", || holders(site) == [1]);
}
