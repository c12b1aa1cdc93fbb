//! The console of a cluster: with skewed clocks, during a partition, and while nodes are missing.

use super::page::Console;
use super::{NODES, crash, send_traffic};
use crate::management::api::cluster::start_nodes_with;
use crate::management::api::{Client, USERS, certificate};
use crate::support::browser::Browser;
use crate::support::origin::Origin;
use crate::support::pki::Ca;
use crate::support::site::Site;
use lb_harness::loopback::Network;
use lb_harness::wait;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

/// The seconds by which each node's clock is ahead of the browser's.
const CLOCK_OFFSETS: [i32; 3] = [-1201, 600, 1800];
/// The file that cuts a node off from the others while it exists.
const CUT: &str = "cut";

struct Nodes {
    sites: [Site; 3],
    ca: Ca,
    shop: SocketAddr,
}

/// Compiles `faults.c`. Uses `cc`, which Rust needs too.
fn build_faults(site: &Site) -> PathBuf {
    site.write("faults.c", include_str!("faults.c"));
    let library = site.path("faults.so");
    let output =
        Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(&library).arg(site.path("faults.c")).output();
    assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{output:?}");
    library
}

impl Nodes {
    fn start(origin: SocketAddr) -> Self {
        let network = Network::reserve().unwrap();
        let links = network.host(1);
        let vip = network.host(100);
        let mut sites = [(); 3].map(|()| Site::new());
        let ca = Ca::new(sites[0].directory(), "ca.pem");
        let pem = certificate(&ca, "shop.example");
        for site in &mut sites {
            site.at[2].set_ip(links);
            site.write("shop.pem", &pem);
        }

        let config = format!(
            r#"{USERS}
frontend admin
    bind "$API"
    http-request use-service api
frontend shop
    bind {vip}:8080
    bind {vip}:8443 ssl crt shop.pem
    default_backend pages
backend pages
    server web1 {origin}
    server web2 {origin}"#
        );
        let settings = format!("virtual-ip {vip} bind-only\n election-timeout 1s 2s");
        let library = build_faults(&sites[0]);
        let cuts = sites.each_ref().map(|site| site.path(CUT));
        start_nodes_with(&mut sites, NODES, &config, &settings, |index, launch| {
            launch
                .env("LD_PRELOAD", &library)
                .env("LB_TEST_CLOCK_OFFSET", CLOCK_OFFSETS[index].to_string())
                .env("LB_TEST_LINKS", links.to_string())
                .env("LB_TEST_CUT", &cuts[index])
        });
        Self { sites, ca, shop: SocketAddr::new(vip, 8080) }
    }

    /// Waits until all nodes answer, and returns the holder.
    fn holder(&self) -> usize {
        let client = Client::new(&self.sites[0], "viewer");
        wait::for_some("a holder among three nodes", || {
            let state = client.get("/lb/v1/cluster");
            if state["nodes"].as_array()?.iter().any(|node| node["is_up"] == false) {
                return None;
            }
            NODES.iter().position(|name| state["vips"][0]["holder"] == *name)
        })
    }

    fn open(&self, console: &Console, node: usize) {
        console.open(self.sites[node].at[0], "admin");
        console.shows_traffic();
    }
}

fn check_skewed_clocks(console: &Console, nodes: &Nodes) {
    console.shows(".node", "20 min behind");
    console.shows(".node", "30 min ahead of");

    // By the nodes' own clocks, the second command precedes the first by 50 minutes. Both must appear as recent.
    console.go("timeline");
    for (node, weight) in [(2, 3), (0, 2)] {
        nodes.sites[node].cli(&format!("@local set weight pages/web1 {weight}"));
        console.shows(".events", &format!("pages/web1 {weight}"));
        let shown =
            console.0.evaluate("Date.parse(document.querySelector('.events time').dateTime) - Date.now()");
        assert!(shown.as_i64().unwrap().abs() < 300_000, "{shown}");
    }
}

fn check_values_of_the_holder(console: &Console, nodes: &Nodes, holder: usize) {
    nodes.sites[holder].cli("@local set weight pages/web2 7");
    console.go("servers");
    wait::for_value("7", || console.0.evaluate("document.getElementById('weight-pages/web2').value"));
    console.shows("td", &format!("{}: 1", NODES[(holder + 1) % 3]));

    console.go("certificates");
    let replace = format!("PUT runtime/ssl_certs/shop.pem?node={}", NODES[holder]);
    let renewed = certificate(&nodes.ca, "renewed.example");
    Client::new(&nodes.sites[holder], "admin").upload(200, &replace, "shop.pem", &renewed);
    console.shows("td b", "renewed.example");
}

/// Cuts off the node that serves the console. The others keep serving the clients.
fn check_partition(console: &Console, nodes: &Nodes, isolated: usize) {
    nodes.open(console, isolated);
    nodes.sites[isolated].write(CUT, "");
    console.shows(".chart.unknown", "unknown since");
    console.shows(".verdict.critical", "none of them serves clients");
    for view in ["servers", "map", "certificates"] {
        console.go(view);
        console.shows("#source", &format!("the values of {}", NODES[isolated]));
        console.shows("#state .critical", "problem");
    }

    std::fs::remove_file(nodes.sites[isolated].path(CUT)).unwrap();
    console.go("overview");
    console.shows_traffic();
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn console_shows_what_clients_get_or_that_it_is_unknown() {
    let Some(console) = Browser::start().map(Console) else { return };
    let origin = Origin::start(|_| b"HTTP/1.1 204 No Content\r\n\r\n".into());
    let nodes = Nodes::start(origin.address);
    let traffic = send_traffic(nodes.shop);

    let holder = nodes.holder();
    nodes.open(&console, (holder + 1) % 3);
    check_skewed_clocks(&console, &nodes);
    check_values_of_the_holder(&console, &nodes, holder);
    check_partition(&console, &nodes, holder);

    // The holder's figures stay current without the other standby, even when they fall to zero.
    let holder = nodes.holder();
    nodes.open(&console, (holder + 1) % 3);
    let other = (holder + 2) % 3;
    crash(&nodes.sites[other]);
    console.shows("main", &format!("No current data from {}", NODES[other]));
    console.shows_traffic();
    drop(traffic);
    wait::for_value("0/s", || console.0.texts(".chart b").remove(0));

    crash(&nodes.sites[holder]);
    console.shows(".chart.unknown", "unknown since");
    assert_eq!(console.0.texts(".chart b"), ["–"; 3]);
}
