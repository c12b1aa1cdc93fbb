//! Temporary changes (`--for`) in a cluster.

use crate::cluster::replication::trio::Trio;
use crate::support::cluster::layout::members;
use lb_harness::wait;

/// Returns a node's runtime changes, without their remaining times.
fn changes(trio: &Trio, index: usize) -> Vec<String> {
    let shown = trio.command(index, "show changes").replace(&trio.map(), "MAP");
    let without_time = |line: &str| match line.strip_prefix("--for ").and_then(|rest| rest.split_once(' ')) {
        Some((_, command)) => format!("--for {command}"),
        None => line.to_owned(),
    };
    shown.lines().filter(|line| !line.is_empty()).map(without_time).collect()
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn timers_outlast_the_nodes_and_are_cancelled_on_all() {
    let mut trio = Trio::start();
    for command in [
        "set weight b/s1 5",
        "--for 1h set weight b/s1 6",
        "--for 1h add map MAP again 1",
        "add map MAP again 1",
        "--for 1h set server b/s2 state drain",
        "--for 3s set server b/s2 state maint",
        "--for 3s set map MAP a 1",
        "--for 3s add map MAP brief 1",
    ] {
        assert_eq!(trio.command(0, &command.replace("MAP", &trio.map())), "\n", "{command}");
    }
    let response = trio.command(0, "@local --for 1h set weight b/s2 2");
    assert!(response.contains("cannot be limited to one node"), "{response}");

    for index in members() {
        trio.kill(index);
    }
    for index in members().skip(1) {
        trio.start_node(index);
    }
    let expected = ["add map MAP again 1", "set server b/s1 weight 5", "--for set server b/s1 weight 6"];
    wait::until("the short timers to expire", || changes(&trio, 1) == expected);

    trio.start_node(0);
    for index in members() {
        wait::until("the same changes on each node", || changes(&trio, index) == expected);
    }
}
