//! The web console in Chromium. With `LB_SCREENSHOTS=DIRECTORY`, the first test saves a picture of every view.

mod cluster;
mod page;
mod verdict;

use super::cluster::start_nodes;
use super::{Client, USERS, certificate};
use crate::support::browser::Browser;
use crate::support::origin::Origin;
use crate::support::pki::Ca;
use crate::support::site::Site;
use lb_harness::loopback::Network;
use lb_harness::{http_request, wait};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use page::{Console, ENTER};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

const NODES: [&str; 3] = ["lb1", "lb2", "lb3"];

/// Starts three nodes. The VIP has the site on port 8080, and the console on the three ports from 8081, because a
/// browser keeps one login per port.
fn start(vip: std::net::IpAddr, origin: SocketAddr) -> [Site; 3] {
    let mut sites = [(); 3].map(|()| Site::new());
    let pem = certificate(&Ca::new(sites[0].directory(), "ca.pem"), "shop.example");
    let config = format!(
        r#"{USERS}
frontend admin
    bind "$API",{vip}:8081-8083
    http-request use-service api
frontend shop
    bind {vip}:8080
    bind {vip}:8443 ssl crt shop.pem
    acl is_private path_beg /private
    http-request set-header x-site shop
    http-request deny if is_private
    use_backend orders if {{ path_beg /orders }}
    default_backend pages
backend pages
    server web1 {origin} check inter 5s
    server web2 {origin} check inter 5s
backend orders
    server app1 {origin} check inter 5s
    server app2 {origin}"#
    );
    for site in &sites {
        site.write("shop.pem", &pem);
    }
    start_nodes(&mut sites, NODES, &config, &format!("virtual-ip {vip} bind-only\n election-timeout 1s 2s"));
    wait::until("the cluster", || Client::new(&sites[0], "viewer").get("/lb/v1/cluster")["state"] == "ok");
    sites
}

/// Sends requests until the result is dropped.
fn send_traffic(address: SocketAddr) -> Arc<()> {
    let guard = Arc::new(());
    let running = Arc::downgrade(&guard);
    std::thread::spawn(move || {
        for line in
            ["GET /", "GET /orders", "GET /about"].iter().cycle().take_while(|_| running.strong_count() > 0)
        {
            _ = http_request(address, line, &[], "");
            std::thread::sleep(Duration::from_millis(50));
        }
    });
    guard
}

fn crash(site: &Site) {
    let pid = Client::new(site, "viewer").get("runtime/info")["info"]["pid"].as_i64().unwrap();
    kill(Pid::from_raw(pid as i32), Signal::SIGKILL).unwrap();
}

fn check_figures(console: &Console) {
    for (milliseconds, text) in [(0.25, "0.25 ms"), (999.7, "1 s"), (4003.0, "4 s"), (90_000.0, "1.5 min")] {
        assert_eq!(console.call("widgets", "duration", &json!([milliseconds])), text);
    }

    let sample = json!({"latency": [0, 2, 0], "latency_sum_us": 8_000_000});
    assert_eq!(console.call("chart", "meanTime", &json!([sample])), 4000);
    let tail = console.call("chart", "tail", &json!([sample, [2_500_000, 10_000_000]]));
    assert_eq!(tail, "mean, 99 % within 10 s");
}

/// Checks that a standby's scrapes do not pass for the traffic of a holder whose history is lost.
fn check_gap_after_a_failover(console: &Console, client: &Client) {
    wait::until("two standbys", || {
        let nodes = client.expect(207, "GET /lb/v1/traffic?node=all", "").text();
        let nodes: Vec<Value> = serde_json::from_str(&nodes).unwrap();
        let latest = nodes.iter().filter_map(|node| node["body"]["samples"].as_array()?.last());
        latest.filter(|sample| sample["is_standby"] == true).count() == NODES.len() - 1
    });

    let scraped = json!({"time": 2, "requests": 1, "errors": 0, "latency": [], "is_standby": true});
    let serving = json!({"time": 4, "requests": 90, "errors": 0, "latency": [], "is_standby": false});
    let arguments = json!([4, ["lb1", "lb2"], [["lb2", [scraped, serving]]]]);
    assert_eq!(console.call("chart", "combine", &arguments), json!([serving]));
}

fn check_order(console: &Console) {
    let server = |name: &str, errors: u32, latency_ms: u32| {
        let load = json!({"name": name, "rate": 10, "errors": errors, "latency_ms": latency_ms});
        json!({"load": load, "isDown": name == "stopped", "problems": []})
    };
    let [healthy, slow, failing, stopped] =
        [server("healthy", 0, 5), server("slow", 0, 4000), server("failing", 3, 5), server("stopped", 0, 0)];
    let sorted = console.call("load", "sorted", &json!([[healthy, slow, failing, stopped], "errors"]));
    assert_eq!(sorted, json!([stopped, failing, slow, healthy]));
}

fn check_rows_of_a_ban(console: &Console) {
    let events = json!([
        {"id": 6, "node": "lb1", "text": "Reloaded the configuration."},
        {"id": 5, "node": "lb1", "text": "API: deploy: PUT storage/maps/banned.acl version 1: 202"},
        {"id": 4, "node": "lb2", "text": "loaded the configuration pushed via lb1. [push version=1]"},
        {"id": 3, "node": "lb2", "text": "Reloaded the configuration."},
        {"id": 2, "node": "lb1", "text": "loaded the configuration pushed via lb1. [push version=1]"},
        {"id": 1, "node": "lb1", "text": "Reloaded the configuration."},
    ]);
    let version = json!({"version": 1, "at": "1970-01-01T00:00:00Z", "by": "deploy", "node": "lb1"});

    let rows = console.call("timeline", "withPushes", &json!([events, [version]]));
    assert_eq!(rows[0]["text"], "deploy pushed version 1 (PUT storage/maps/banned.acl).");
    assert_eq!(rows[0]["nodes"], json!(["lb1", "lb2"]));
    assert_eq!(rows[1]["id"], 6, "a later reload keeps its row");
    assert_eq!(rows.as_array().unwrap().len(), 2);
}

fn trace_requests(console: &Console, shop: SocketAddr) {
    console.go("requests");
    console.0.type_into("[name=url]", &format!("http://{shop}/private/<b>x{ENTER}"));
    console.shows("div.trace h3", "403 from lb");
    console.shows("div.trace", "\"/private/<b>x\"");
    console.0.type_into("[name=condition]", &format!("{{ status 403 }}{ENTER}"));
    console.shows("main", "Listening");
    http_request(shop, "GET /private", &["Cookie: id=SECRET", "User-Agent: <img src=x>"], "").unwrap();
    console.shows("details", "user-agent: <img src=x>");
    assert!(console.0.find("main img").is_empty() && !console.0.texts("main")[0].contains("SECRET"));
}

fn push_and_roll_back(console: &Console, admin: &Client) {
    let before = admin.configuration();
    admin.expect(
        202,
        &format!("POST configuration/raw?skip_version=true&{}", super::QUICK),
        &before.replace("x-site shop", "x-site store"),
    );
    console.go("changes");
    console.press("Differences of version 1");
    console.shows("ins", "x-site store");
    console.press("Compare with current version 0");
    console.shows("main h2", "From version 1 to 0");
    console.shows("del", "x-site store");
    console.press("Roll back to this version 0");
    console.shows("aside .ok", "Version 2");
    assert_eq!(admin.configuration(), before);
    console.go("timeline");
    console.shows(".events", "rolled back to version 0, as version 2");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn operators_drain_a_server_and_watch_a_failover() {
    let Some(console) = Browser::start().map(Console) else { return };
    let vip = Network::reserve().unwrap().host(100);
    let origin = Origin::start(|_| b"HTTP/1.1 204 No Content\r\n\r\n".into());
    let sites = start(vip, origin.address);
    let at = |port| SocketAddr::new(vip, port);
    let admin = Client::new(&sites[0], "admin");
    let _traffic = send_traffic(at(8080));

    console.open(at(8081), "viewer");
    console.shows(".verdict", "3 of 3 nodes and 4 of 4 servers");
    check_figures(&console);
    check_gap_after_a_failover(&console, &admin);
    check_order(&console);
    check_rows_of_a_ban(&console);
    console.shows_traffic();
    console.go("servers");
    console.shows("td", "lb3: Layer4 check passed");
    assert!(console.0.find("td button, .node button").is_empty());

    console.open(at(8082), "operator");
    console.go("servers");
    console.0.type_into("[type=search]", "web2");
    wait::until("the search", || console.0.find("tbody tr").len() == 1);
    console.press("Drain pages/web2");
    console.shows("td .badge", "Draining");
    assert_eq!(console.0.evaluate("document.activeElement.textContent"), "Drain");
    assert_eq!(admin.get("/lb/v1/servers?search=draining")["total"], 1);
    for site in &sites {
        wait::until("the drain", || site.stat("pages", "web2", "status") == "DRAIN");
    }
    console.0.type_into("[name=weight]", "9");
    console.shows("td", "In effect: 1");
    console.go("requests");
    console.shows("main", "need the role admin");

    console.open(at(8083), "admin");
    trace_requests(&console, at(8080));
    push_and_roll_back(&console, &admin);
    console.tour("healthy");

    console.go("timeline");
    console.shows(".events", "servers/web2 state drain");

    let holder = admin.get("/lb/v1/cluster")["vips"][0]["holder"].take();
    let index = NODES.iter().position(|name| holder == *name).unwrap();
    crash(&sites[index]);
    console.shows(".events", &format!("Failover: the VIPs moved from {}", NODES[index]));
    sites[(index + 1) % 3].cli("@local set server orders/app2 health down");
    sites[(index + 2) % 3].cli("@local set server orders/app2 health down");
    console.shows(".events", "set server orders/app2 health down");

    console.go("overview");
    console.shows(".verdict", "does not answer");
    console.shows(".verdict", "Server orders/app2 is down");
    console.picture("failover");
    console.0.type_into(".verdict a[href^='#servers']", ENTER);
    wait::until("the server's row", || console.0.find("tbody tr").len() == 1);

    console.go("servers");
    console.shows("td b", "orders/app1");
    console.shows("tr.critical", "orders/app2");
    console.shows("tbody tr:first-child", "Down");
    console.0.type_into(".toolbar button:nth-child(2)", ENTER);
    console.shows("td a", "orders");

    console.press("Theme: auto");
    console.press("Theme: light");
    console.tour("failure");

    drop(sites);
    console.shows("#stale", "Stale data from");
    console.shows(".verdict", "State unknown");
    console.picture("stale");
    let log = console.log();
    assert!(log.as_array().unwrap().iter().all(|entry| entry["source"] == "network"), "{log}");
}

#[test]
fn files_need_a_login_and_are_small() {
    let (site, _ca) = super::start();
    let viewer = Client::new(&site, "viewer");
    let mut size = 0;
    let page = viewer.send("GET /console/", &[("sec-fetch-site", "cross-site")], "");
    assert!(page.header("content-security-policy").unwrap().contains("script-src 'self';"));
    for name in
        page.text().split('"').filter(|word| [".js", ".css", ".svg"].iter().any(|end| word.ends_with(end)))
    {
        let line = format!("GET /console/{name}");
        size += viewer.expect(200, &line, "").body.len();
        assert_eq!(viewer.send(&line, &[("sec-fetch-site", "cross-site")], "").status, 403);
        assert_eq!(http_request(site.at[0], &line, &[], "").unwrap().status, 401);
    }
    println!("{size} bytes");
    assert!((10_000..300_000).contains(&size));
    viewer.expect(404, "GET /console/../Cargo.toml", "");
}

#[test]
fn search_for_a_backend_needs_its_whole_name() {
    let (site, _ca) = super::start();
    let viewer = Client::new(&site, "viewer");
    for (search, total) in [("app_pool/", 1), ("pool/", 0), ("pool", 1), ("/one", 1)] {
        assert_eq!(viewer.get(&format!("/lb/v1/servers?search={search}"))["total"], total, "{search}");
    }
}

#[test]
fn dead_and_named_servers_reach_the_first_page() {
    let site = Site::running(&format!(
        "{USERS}
frontend api
    bind <0>
    http-request use-service api
backend app
    server-template s 60 <1>"
    ));
    site.cli("set server app/s60 health down");

    let page = Client::new(&site, "viewer").get("/lb/v1/servers?first=state:down%20app/s55%20app/gone");
    for (index, name) in ["app/s60", "app/s55", "app/s1"].into_iter().enumerate() {
        assert_eq!(page["servers"][index]["load"]["name"], name);
    }
}

#[test]
fn poll_of_a_removed_user_gets_no_challenge() {
    let (site, _ca) = super::start();
    let refusal =
        Client::new(&site, "removed").send("GET /lb/v1/whoami", &[("x-requested-with", "console")], "");
    assert!(refusal.status == 401 && refusal.header("www-authenticate").is_none());
}

#[test]
#[ignore = "a measurement: `just bench report LB management`"]
fn first_view_with_10000_servers() {
    let Some(console) = Browser::start().map(Console) else { return };
    let backends: String =
        (0..1000).map(|index| format!("backend b{index}\n server-template s 10 <1>\n")).collect();
    let site =
        Site::running(&format!("{USERS}frontend api\n bind <0>\n http-request use-service api\n{backends}"));
    for _ in 0..5 {
        console.0.command("POST", "/url", &json!({"url": "about:blank"}));
        let began = Instant::now();
        console.open(site.at[0], "viewer");
        console.shows(".verdict", "10,000 of 10,000 servers");
        println!("first view after {:?}", began.elapsed());
    }
    console.tour("large");
}
