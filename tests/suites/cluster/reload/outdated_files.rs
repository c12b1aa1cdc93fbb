//! Files that another tool distributes: the VIP never moves to older ones by itself.

use crate::cluster::fixture::Nodes;
use crate::cluster::watch::Watch;
use crate::support::cluster::layout::{self, members};
use nix::sys::signal::Signal;
use std::fs;
use std::time::Duration;

const RULE: &str = " http-request deny if { path /private }\n";
/// Several times the `preempt-delay`.
const QUIET_TIME: Duration = Duration::from_secs(4);

/// Starts nodes that prefer lb1, and waits until it holds the VIP.
fn start(lines: &str) -> Nodes {
    let mut site = Nodes::new();
    site.append_config(&format!(" prefer lb1\n preempt-delay 500ms\n{lines}"));
    site.start_all();
    site.holder_among(|index| index == 0);
    site
}

fn add_rule(site: &Nodes, index: usize) {
    let config = site.config(index).replace("frontend site\n", &format!("frontend site\n{RULE}"));
    fs::write(site.node(index).dir().join("haproxy.cfg"), config).unwrap();
    site.reload(index);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn node_that_missed_a_change_holds_the_vip_only_as_a_last_resort() {
    let mut site = start("");
    site.stop_node(0, Signal::SIGKILL);
    let holder = site.holder();
    for index in members().skip(1) {
        add_rule(&site, index);
    }
    let watch = Watch::start(site.front);
    site.start_node(0);
    site.wait_for_output(holder, "show cluster status", "files lack a change to frontend site");
    std::thread::sleep(QUIET_TIME);
    watch.stop().assert_all_by(&Nodes::name(holder));

    site.stop_node(holder, Signal::SIGKILL);
    if !layout::is_pair() {
        let current = site.holder();
        assert_eq!(current, 3 - holder, "{}", site.all_logs());
        let response = site.command(current, "cluster maintenance on");
        assert!(response.contains("would move to lb1, which has older files"), "{response}");
        // lb1 is the last resort once the current node is gone, and the third one has returned in maintenance.
        let line = format!("cluster maintenance on {}", Nodes::name(holder));
        assert_eq!(site.command(current, &line), "\n");
        site.start_node(holder);
        site.wait_for_status(holder, "quorum: yes");
        site.stop_node(current, Signal::SIGKILL);
    }
    site.holder_among(|index| index == 0);
    add_rule(&site, 0);
    site.wait_for_log(0, "files are current again");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn rolling_distribution_does_not_move_the_vip() {
    let site = start("");
    let watch = Watch::start(site.front);
    for index in members().rev() {
        add_rule(&site, index);
        std::thread::sleep(QUIET_TIME / 2);
    }
    watch.stop().assert_all_by("lb1");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn files_that_differ_per_node_do_not_block_the_preferred_node() {
    let mut site = start("backend local\n server own %WORK%\n");
    site.wait_for_output(0, "show cluster config", "differs backend local");
    site.stop_node(0, Signal::SIGKILL);
    site.reload(site.holder());
    site.start_node(0);
    site.holder_among(|index| index == 0);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn maintenance_moves_the_vip_only_to_a_node_with_the_change_of_the_holder() {
    let site = start("");
    add_rule(&site, 0);
    for index in members().skip(1) {
        site.wait_for_log(index, "files lack a change to frontend site");
    }
    for index in [0, 1] {
        let response = site.command(index, "cluster maintenance on lb1");
        assert!(response.contains("has older files or state than lb1"), "{response}");
    }
    assert_eq!(site.holder(), 0);

    add_rule(&site, 1);
    assert_eq!(site.command(0, "cluster maintenance on"), "\n");
    site.holder_among(|index| index == 1);
}
