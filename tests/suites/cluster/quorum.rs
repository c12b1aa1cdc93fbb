//! Loss of quorum, and a restart of the whole cluster.

use crate::cluster::fixture::{Nodes, TIMEOUT};
use lb_harness::{try_get, wait};
use nix::sys::signal::Signal;

/// Returns the highest Raft term in a node's log output.
fn highest_term(output: &str) -> u64 {
    let terms = output.lines().filter_map(|line| {
        line.rsplit_once(" is the leader. [election term=")?.1.trim_end_matches(']').parse().ok()
    });
    terms.max().unwrap_or(0)
}

#[test]
fn minority_releases_the_vip_and_cluster_survives_a_full_restart() {
    let mut site = Nodes::start();
    let holder = site.holder();
    let others: Vec<_> = (0..3).filter(|index| *index != holder).collect();
    for index in &others {
        site.stop_node(*index, Signal::SIGKILL);
    }
    site.wait_for_log(holder, "the lease expired.");
    site.wait_for_log(holder, "quorum lost");
    assert_eq!(site.responder(site.front), None);
    assert_eq!(try_get(site.own(holder), TIMEOUT), Some(Nodes::name(holder)));

    // Restore the quorum, then kill all nodes and restart them together.
    site.start_node(others[0]);
    site.holder();
    let output = [holder, others[0]].map(|index| highest_term(&site.stop_node(index, Signal::SIGKILL)));
    let before = output.into_iter().max().unwrap();
    assert_ne!(before, 0);
    wait::until("the end of the service", || site.responder(site.front).is_none());
    for index in 0..3 {
        site.start_node(index);
    }
    let holder = site.holder();
    // A Raft term higher than before the restart shows that the nodes resumed the old cluster instead of
    // bootstrapping a new one.
    wait::until("a higher term", || highest_term(&site.node(holder).stderr()) > before);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_command_on_a_lone_node_outlasts_its_reload_and_its_crash() {
    let mut site = Nodes::new();
    site.append_config("backend web\n server a 127.0.0.1:1\n");
    site.start_all();
    site.wait_until("the first command", || site.command(0, "set weight web/a 5") == "\n");
    site.stop_node(1, Signal::SIGKILL);
    site.stop_node(2, Signal::SIGKILL);
    site.wait_for_output(0, "cluster serve-alone on force", "serves the VIPs alone");
    site.wait_until("the second command", || site.command(0, "set weight web/a 7") == "\n");

    site.reload(0);
    site.wait_for_output(0, "@local get weight web/a", "7 (initial 1)");
    site.stop_node(0, Signal::SIGKILL);
    site.start_node(0);
    site.wait_for_status(0, "\nquorum: no\n");
    site.wait_for_output(0, "@local get weight web/a", "7 (initial 1)");
    site.start_node(1);
    site.wait_for_output(1, "get weight web/a", "7 (initial 1)");
}
