//! `spread on`: each VIP has its own holder.

use crate::cluster::fixture::Nodes;
use crate::cluster::watch::Watch;
use lb_harness::{http_request, wait};
use nix::sys::signal::Signal;
use std::net::SocketAddr;

/// A cluster with three VIPs.
struct Spread {
    site: Nodes,
    fronts: [SocketAddr; 3],
}

impl Spread {
    fn start() -> Self {
        let mut site = Nodes::new();
        let fronts = [100, 101, 102].map(|host| SocketAddr::new(site.network.host(host), site.front.port()));
        let more = &fronts[1..];
        site.append_config(" spread on\n");
        for front in more {
            site.append_config(&format!(" virtual-ip {} bind-only\n", front.ip()));
        }
        site.frontend_lines = more.iter().map(|front| format!(" bind {front}\n")).collect();
        for index in 0..3 {
            site.start_node(index);
        }
        Self { site, fronts }
    }

    /// Returns the node that serves each VIP.
    fn holders(&self) -> [Option<usize>; 3] {
        self.fronts.map(|front| self.site.responder(front))
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn each_node_holds_one_vip_and_a_crash_moves_only_that_one() {
    let mut spread = Spread::start();
    wait::for_value([Some(0), Some(1), Some(2)], || spread.holders());
    let [first, second, third] = spread.fronts;
    for index in 0..3 {
        spread.site.wait_for_output(
            index,
            "show cluster",
            &format!("address: {} (bind-only), held by lb3\n", third.ip()),
        );
    }
    let metric = format!("lb_cluster_holds_address{{address=\"{}\"}} 1\n", second.ip());
    let scraped = http_request(spread.site.own(1), "GET /metrics", &[], "").unwrap().text();
    assert!(scraped.contains(&metric), "{metric} is not in\n{scraped}");

    // Killing lb1 must not interrupt traffic to the VIPs on lb2 and lb3, even if lb1 was the Raft leader.
    let others = [second, third].map(Watch::start);
    spread.site.stop_node(0, Signal::SIGKILL);
    wait::for_value([Some(1), Some(1), Some(2)], || spread.holders());
    for (watch, name) in others.into_iter().zip(["lb2", "lb3"]) {
        watch.wait_for_responses(name);
        watch.stop().assert_all_by(name);
    }
    spread.site.start_node(0);
    wait::for_value([Some(0), Some(1), Some(2)], || spread.holders());

    // When lb3 steps down, its VIP moves to lb1 and later returns to lb3.
    let watch = Watch::start(first);
    let step_down = format!("cluster step-down {}", third.ip());
    assert!(spread.site.command(1, &step_down).contains("This node does not hold"));
    assert_eq!(spread.site.command(2, &step_down), "\n");
    wait::for_value([Some(0), Some(1), Some(0)], || spread.holders());
    wait::for_value([Some(0), Some(1), Some(2)], || spread.holders());
    watch.stop().assert_all_by("lb1");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn step_down_to_a_node_moves_one_group_or_all() {
    let spread = Spread::start();
    wait::for_value([Some(0), Some(1), Some(2)], || spread.holders());
    let third = spread.fronts[2].ip();
    spread.site.wait_for_status(0, &format!("address: {third} (bind-only), held by lb3\n"));

    let response = spread.site.command(0, &format!("cluster step-down lb2 {third}"));
    assert!(response.starts_with(&format!("lb2 holds {third}.")), "{response}");
    wait::for_value([Some(0), Some(1), Some(1)], || spread.holders());
    let response = spread.site.command(1, "cluster step-down lb3");
    assert!(response.starts_with("lb3 holds the VIPs."), "{response}");
    wait::for_value([Some(2); 3], || spread.holders());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn wiped_node_regains_its_vote_for_every_vip() {
    let mut spread = Spread::start();
    wait::for_value([Some(0), Some(1), Some(2)], || spread.holders());
    spread.site.stop_node(2, Signal::SIGKILL);
    std::fs::remove_dir_all(spread.site.path("lb3")).unwrap();
    spread.site.start_node(2);
    spread
        .site
        .wait_for_log(2, "already belongs to a cluster; waiting for 'cluster add-node' to add this node.");

    // If lb3 was the leader, lb1 still reports a quorum for a moment, but cannot forward a command.
    let has_leader = || {
        let status = spread.site.command(0, "show cluster");
        status.contains("\nquorum: yes\n")
            && ["lb1", "lb2"].iter().any(|name| status.contains(&format!("\nleader: {name}\n")))
    };
    wait::until("a new leader", has_leader);
    let added = format!("cluster add-node lb3 {}", spread.site.link(2));
    assert_eq!(spread.site.command(0, &added), "\n");
    wait::for_value([Some(0), Some(1), Some(2)], || spread.holders());

    // The two remaining nodes form a quorum for all three VIPs.
    spread.site.stop_node(0, Signal::SIGKILL);
    wait::for_value([Some(1), Some(1), Some(2)], || spread.holders());
}
