//! Errors that prevent a node from starting, and warnings about its configuration.

use crate::cluster::fixture::Nodes;
use lb_harness::Launch;
use std::fs;
use std::net::TcpListener;
use std::process::Command;

/// Starts lb with a configuration that must be rejected, and returns its output.
fn startup_error(config: &str) -> String {
    let (status, text) = Launch::new(crate::lb()).config(config).run_to_exit().unwrap();
    assert_eq!(status.code(), Some(1), "{text}");
    text
}

#[test]
fn startup_errors_name_the_cause_and_location() {
    let site = Nodes::new();
    let config = site.config(0);
    let wrong = |from: &str, to: &str| startup_error(&config.replacen(from, to, 1));

    let output = wrong("localpeer lb1", "localpeer other");
    assert!(output.contains("haproxy.cfg:19] : cluster 'edge' has no node 'other'"), "{output}");
    let output = wrong("secret-file ", "secret-file /nowhere");
    assert!(output.contains("cluster 'edge' cannot read '/nowhere"), "{output}");
    let output = wrong(" bind-only", " interface eth0");
    assert!(output.contains("on an interface: it is a loopback address"), "{output}");
    let output = wrong(" data-dir /", " data-dir /proc/nowhere/");
    assert!(output.contains("cluster 'edge' at [") && output.contains("/proc/nowhere/"), "{output}");

    let taken = TcpListener::bind(site.link(0)).unwrap();
    let output = startup_error(&config);
    assert!(output.contains("for cluster traffic: Address already in use"), "{output}");
    drop(taken);
}

#[test]
fn second_start_leaves_the_running_node_alone() {
    let mut site = Nodes::new();
    site.start_node(0);
    site.wait_for_status(0, "lb1");
    let output = startup_error(&site.config(0));
    assert!(output.contains("for cluster traffic: Address already in use"), "{output}");
    site.wait_for_status(0, "lb1");
}

#[test]
fn two_processes_do_not_share_a_data_dir() {
    let mut site = Nodes::new();
    site.start_node(0);
    // Wait until the node has locked its data directory. An open socket does not prove that, but a response
    // to a command does.
    site.wait_for_status(0, "lb1");
    let free = lb_harness::loopback::free_port().unwrap();
    let other = site.config(0).replace(&site.link(0).to_string(), &free.to_string());
    let output = startup_error(&other);
    assert!(output.contains("is in use by another process. Each node needs its own 'data-dir'."), "{output}");
}

/// Runs `lb ARGUMENTS FILE` on `config` with `zero-warning`, which must succeed, and returns the output.
fn check(site: &Nodes, arguments: &[&str], config: &str) -> String {
    let file = site.path("checked.cfg");
    fs::write(&file, format!("{config}\nglobal\n zero-warning\n")).unwrap();
    let output = Command::new(crate::lb()).args(arguments).arg(file).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{text}");
    text
}

#[test]
fn more_nodes_than_a_cluster_table_supports_are_reported() {
    const TABLE: &str = "backend counts\n stick-table type ip size 1k store gpc0 cluster\n";
    const WARNING: &str = "at most 16 nodes that carry traffic, but there are 17";
    let mut site = Nodes::new();
    while site.nodes.len() < 17 {
        site.allocate_node();
    }
    let warns = |site: &Nodes| check(site, &["-c", "-f"], &site.config(0)).contains(WARNING);
    assert!(!warns(&site));

    site.append_config(TABLE);
    site.witness = Some(16);
    assert!(!warns(&site));
    site.witness = None;
    assert!(warns(&site));

    site.start_node(0);
    site.wait_for_output(0, "show cluster status", WARNING);
}
