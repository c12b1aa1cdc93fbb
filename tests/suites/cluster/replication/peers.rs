//! `clear table` on tables that the nodes share through a `peers` section.

use crate::cluster::replication::trio::{Trio, socket_command};
use crate::support::cluster::layout::{self, members};
use lb_harness::http_request;
use nix::sys::signal::Signal;

/// Starts nodes with the table `b`, which stores strings, and `edge/raw`, which stores each request's path as bytes.
fn start() -> Trio {
    let ports = layout::free_ports();
    let peers: Vec<_> =
        members().map(|index| format!("peer {} {}", Trio::name(index), ports[index])).collect();
    let peers = peers.join("\n");
    Trio::start_with(|_| {
        format!(
            "stick-table type string len 32 size 100 store gpc0 peers edge
             http-request track-sc0 path table edge/raw
             http-request return status 200
             peers edge
                 {peers}
                 table raw type binary len 8 size 100 store http_req_cnt\n"
        )
    })
}

/// Bans the key `k` through node 0, and waits until all nodes have the entry.
fn ban(trio: &Trio, value: u32) {
    assert_eq!(trio.command(0, &format!("set table b key k data.gpc0 {value}")), "\n");
    for index in members() {
        trio.wait_for_output(index, "show table b key k", &format!("gpc0={value}"));
    }
}

/// Returns the nodes on which `table` has entries.
fn nodes_with_entries(trio: &Trio, table: &str) -> Vec<usize> {
    members().filter(|index| trio.command(*index, &format!("show table {table}")).contains("key=")).collect()
}

/// Returns the command that clears the first entry of `table` by its pointer on node 1.
fn clear_by_pointer(trio: &Trio, table: &str) -> String {
    let shown = trio.command(1, &format!("show table {table}"));
    let (pointer, _) = shown.lines().nth(1).unwrap().split_once(':').unwrap();
    format!("clear table {table} ptr {pointer}")
}

#[test]
fn every_form_of_clear_table_acts_on_all_nodes() {
    let trio = start();
    let assert_clears = |table: &str, line: &str| {
        assert_eq!(trio.command(1, line), "\n", "{line}");
        assert!(nodes_with_entries(&trio, table).is_empty(), "{line}");
    };
    for line in ["clear table b key k", "clear table b data.gpc0 gt 0", "clear table b"] {
        ban(&trio, 1);
        assert_clears("b", line);
    }
    ban(&trio, 1);
    assert_clears("b", &clear_by_pointer(&trio, "b"));

    // `@local` changes one node. A node without the entry still reaches the others.
    ban(&trio, 1);
    assert_eq!(trio.command(1, "@local clear table b key k"), "\n");
    assert_eq!(nodes_with_entries(&trio, "b"), members().filter(|index| *index != 1).collect::<Vec<_>>());
    assert_clears("b", "clear table b key k");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_binary_key_is_cleared_on_all_nodes_by_its_pointer() {
    let trio = start();
    assert_eq!(http_request(trio.front(0), "GET /b", &["Connection: close"], "").unwrap().status, 200);
    for index in members() {
        trio.wait_for_output(index, "show table edge/raw", "use=0");
    }
    // An update that the request has caused must not arrive after the deletion. Updates arrive in order.
    ban(&trio, 1);
    ban(&trio, 2);
    assert_eq!(trio.command(1, &clear_by_pointer(&trio, "edge/raw")), "\n");
    assert!(nodes_with_entries(&trio, "edge/raw").is_empty());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_node_that_misses_a_clear_is_named_and_does_not_replay_it() {
    let trio = start();
    let paused = layout::last();
    ban(&trio, 1);
    trio.signal_all(paused, Signal::SIGSTOP);
    let response = socket_command(&trio.socket(0), "clear table b key k").unwrap();
    trio.signal_all(paused, Signal::SIGCONT);
    assert!(response.contains(&format!("not confirmed by {} (", Trio::name(paused))), "{response}");

    trio.settle();
    assert_eq!(nodes_with_entries(&trio, "b"), [paused]);
}
