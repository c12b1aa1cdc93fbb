//! The `prefer` and `notify` cluster directives.

use crate::cluster::fixture::Nodes;
use crate::cluster::watch::Watch;
use crate::support::cluster::layout::{self, members};
use lb_harness::wait;
use nix::sys::signal::Signal;
use std::collections::HashSet;
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

/// Time for which a preferred node must be healthy before it takes over.
const PREEMPT_DELAY: Duration = Duration::from_secs(10);

/// Several times the `preempt-delay` of the tests that set it.
const QUIET_TIME: Duration = Duration::from_secs(1);

/// One call of the `notify` script.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Notification {
    node: String,
    event: String,
    term: u64,
}

/// Returns the notifications that the script logged.
fn notifications(site: &Nodes) -> Vec<Notification> {
    let text = fs::read_to_string(site.path("told")).unwrap_or_default();
    let line = |line: &str| {
        let words: Vec<_> = line.split(' ').collect();
        Notification {
            node: words[0].to_owned(),
            event: words[1].to_owned(),
            term: words[2].parse().unwrap(),
        }
    };
    text.lines().map(line).collect()
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn preferred_node_takes_over_after_a_delay_and_moves_are_notified() {
    let mut site = Nodes::new();
    let script = site.path("moved");
    let log = site.path("told");
    let text = format!("#!/bin/sh\necho $LB_NODE $* >> {}\n", log.display());
    // Let a child process write the script. If this process held the file open for writing, executing the
    // script could fail with ETXTBSY.
    let write = "cat > \"$0\" <<'E'\n".to_owned() + &text + "E\nchmod 700 \"$0\"";
    assert!(Command::new("sh").args(["-ec", &write]).arg(&script).status().unwrap().success());
    site.append_config(&format!(" prefer lb2\n notify {} timeout 20s\n", script.display()));
    site.start_all();
    site.holder_among(|index| index == 1);

    site.stop_node(1, Signal::SIGKILL);
    let other = site.holder();
    assert_ne!(other, 1);
    let begun = Instant::now();
    site.start_node(1);
    site.holder_among(|index| index == 1);
    assert!(begun.elapsed() > PREEMPT_DELAY, "{:?}", begun.elapsed());
    site.wait_for_log(other, "a preferred node is healthy and stable");
    site.stop_node(1, Signal::SIGTERM);
    let last = site.holder();

    // The scripts of different nodes run concurrently, so only the terms give the order of their lines.
    let latest_holder = || {
        let acquired = notifications(&site).into_iter().filter(|call| call.event == "acquired");
        acquired.max_by_key(|call| call.term).map(|call| call.node)
    };
    wait::for_value(Some(Nodes::name(last)), latest_holder);

    // A holder repeats "acquired" if its predecessor was killed before that one's call was known to have ended.
    let mut all = notifications(&site);
    let mut seen = HashSet::new();
    all.retain(|call| {
        let may_repeat = call.node == Nodes::name(other) && call.event == "acquired";
        if may_repeat { seen.insert(call.clone()) } else { true }
    });
    for index in members() {
        let own: Vec<_> = all.iter().filter(|call| call.node == Nodes::name(index)).collect();
        for pair in own.windows(2) {
            let earlier = pair[0];
            let later = pair[1];
            // Check two consecutive notifications from one node. In the same term, they must be "acquired"
            // and then "released". In different terms any events are valid, because a killed node never sends
            // "released".
            let is_release = earlier.event == "acquired" && later.event == "released";
            let follows = earlier.term < later.term || earlier.term == later.term && is_release;
            assert!(follows, "{all:?}");
        }
    }

    let mut terms: Vec<_> = all.iter().filter(|call| call.event == "acquired").collect();
    terms.sort_by_key(|call| call.term);
    assert!(terms.windows(2).all(|pair| pair[0].term < pair[1].term), "{all:?}");
}

/// Starts nodes that prefer lb1, and waits until it holds the VIP.
fn start_preferring_lb1() -> Nodes {
    let mut site = Nodes::new();
    site.args = vec!["-W"];
    site.append_config(" prefer lb1\n preempt-delay 100ms\n");
    site.start_all();
    site.holder_among(|index| index == 0);
    site
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn changing_prefer_node_by_node_restarts_nothing_and_moves_the_vip_once() {
    let site = start_preferring_lb1();
    let workers = || Vec::from_iter(members().map(|index| site.worker(index)));
    let before = workers();
    let last = Nodes::name(layout::last());

    // The holder comes first, so its successor still prefers it for a while.
    let watch = Watch::start(site.front);
    watch.wait_for_responses("lb1");
    for index in members() {
        let config = site.config(index).replace("prefer lb1", &format!("prefer {last}"));
        fs::write(site.node(index).dir().join("haproxy.cfg"), config).unwrap();
        site.reload(index);
        std::thread::sleep(QUIET_TIME);
    }
    watch.wait_for_responses(&last);
    assert_eq!(watch.stop().holders(), ["lb1", last.as_str()]);
    assert_eq!(workers(), before);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn step_down_to_a_node_suspends_prefer_while_that_node_holds_the_vip() {
    let site = start_preferring_lb1();
    let last = Nodes::name(layout::last());
    let step_down = format!("cluster step-down {last}");
    let moved = format!(
        "{last} holds the VIPs.\n'prefer' is suspended until it is changed, or {last} loses the VIPs.\n"
    );

    // The command works on a standby, and succeeds again without a move.
    assert_eq!(site.command(1, &step_down).trim_end(), moved.trim_end());
    site.holder_among(|index| index == layout::last());
    let watch = Watch::start(site.front);
    assert_eq!(site.command(0, &step_down).trim_end(), moved.trim_end());
    std::thread::sleep(QUIET_TIME);
    watch.stop().assert_all_by(&last);

    assert_eq!(site.command(0, "cluster step-down lb1").trim_end(), "lb1 holds the VIPs.");
    site.holder_among(|index| index == 0);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn step_down_to_an_unhealthy_node_or_a_witness_is_refused() {
    let mut site = Nodes::new();
    site.witness = members().nth(2);
    site.append_config(" prefer lb1\n");
    site.start_node(0);
    site.append_config(" track-script /bin/false\n");
    for index in members().skip(1) {
        site.start_node(index);
    }
    site.holder_among(|index| index == 0);
    site.wait_for_status(1, "\nholder: lb1\n");

    site.wait_for_output(0, "cluster step-down lb2", "lb2 is unhealthy");
    if !layout::is_pair() {
        site.wait_for_output(0, "cluster step-down lb3", "lb3 is a witness");
    }
    assert_eq!(site.holder(), 0);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn step_down_to_a_node_is_refused_with_the_cause() {
    let mut site = start_preferring_lb1();
    let assert_refused = |site: &Nodes, operands: &str, cause: &str| {
        let response = site.command(0, &format!("cluster step-down {operands}"));
        assert!(response.contains(cause), "{operands}: {response}");
    };
    assert_refused(&site, "lb9", "has no node 'lb9'");
    assert_refused(&site, "lb2 192.0.2.1", "is not a VIP");
    assert_refused(&site, "192.0.2.1 lb2", "Expects a node name");
    assert_eq!(site.command(0, "cluster maintenance on lb2"), "\n");
    assert_refused(&site, "lb2", "lb2 is in maintenance");
    site.stop_node(1, Signal::SIGKILL);
    assert_refused(&site, "lb2", "lb2 is down");
    assert_eq!(site.holder(), 0);
}
