//! Tests which nodes are eligible to hold the VIP. A node is ineligible if its frontend accepts no
//! connections. It is also ineligible if it cannot reach backend servers that other nodes can reach.

use crate::cluster::backend::BackendServer;
use crate::cluster::fixture::Nodes;
use crate::support::cluster::layout::members;
use lb_harness::http_request;
use nix::sys::signal::Signal;

#[test]
#[ignore = "runs with ./tests/run --all"]
fn vip_moves_only_to_a_node_that_can_serve_it() {
    let site = Nodes::start();
    let first = site.holder();
    // The node checks its own frontend by connecting to it. Wait for a few of these checks, which must not
    // appear in the frontend's connection counter.
    let counted = || {
        let metrics = http_request(site.own(first), "GET /metrics", &[], "").unwrap().text();
        let name = "haproxy_frontend_connections_total{proxy=\"site\"} ";
        metrics.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok()).unwrap()
    };
    site.wait_until("a constant connection count", || {
        let before = counted();
        std::thread::sleep(std::time::Duration::from_secs(2));
        counted() == before
    });

    assert_eq!(site.command(first, "@local disable frontend site"), "\n");
    let second = site.holder_among(|index| index != first);
    site.wait_for_output(first, "show cluster events", "released the VIPs");
    site.wait_for_output(first, "show cluster events", "this node is unhealthy");

    // If the frontend is disabled on every node, the VIP stays where it is until some node can serve it
    // again. Disable the holder last, or it could hand over to the third node between the two commands.
    let third = members().find(|index| ![first, second].contains(index));
    for index in third.into_iter().chain([second]) {
        assert_eq!(site.command(index, "@local disable frontend site"), "\n");
        site.wait_for_log(index, "clients cannot be served");
    }
    std::thread::sleep(std::time::Duration::from_secs(1));
    site.wait_for_status(second, &format!("\nholder: {}\n", Nodes::name(second)));
    assert_eq!(site.responder(site.front), None);
    assert_eq!(site.command(first, "@local enable frontend site"), "\n");
    site.holder_among(|index| index == first);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn holder_cut_off_from_its_servers_hands_over() {
    let mut site = Nodes::new();
    let web = BackendServer::start();
    site.frontend_lines = " use_backend farm if { path /slow }\n".into();
    site.append_config(&format!(
        "backend farm
             option httpchk
             timeout check 10s
             source %SOURCE%
             server s {} check inter 200ms fall 2 rise 2\n",
        web.at
    ));
    site.start_all();
    let first = site.holder();
    site.wait_for_output(first, "show cluster health", "farm/s up up lb");

    web.cut(Some(site.source(first)));
    // Keep sending requests while waiting for the VIP to move. Another node may be running the health checks.
    // The VIP holder then needs failed requests to detect that it cannot reach the server.
    let second = site.holder_among(|index| {
        let _ = http_request(site.front, "GET /slow", &[], "");
        index != first
    });
    site.wait_for_log(first, "this node is unhealthy");
    site.wait_for_log(first, "backend farm is reachable only from other nodes");

    // The VIP does not move if no node can reach the servers.
    web.kill();
    site.wait_for_output(second, "show cluster health", "farm/s down down ");
    std::thread::sleep(std::time::Duration::from_secs(1));
    assert_eq!(site.holder(), second);
}

/// Starts the nodes with one backend for each of `servers`, named `farm0` and so on. `more` extends the `cluster`
/// section.
fn start_with_backends(servers: &[BackendServer], more: &str) -> Nodes {
    let mut site = Nodes::new();
    site.frontend_lines = " use_backend %[req.hdr(farm)] if { path /slow }\n".into();
    site.append_config(more);
    for (index, server) in servers.iter().enumerate() {
        site.append_config(&format!(
            "backend farm{index}
                 option httpchk
                 timeout check 10s
                 source %SOURCE%
                 server s {} check inter 200ms fall 2 rise 2\n",
            server.at
        ));
    }
    site.start_all();
    site
}

#[test]
fn standby_without_traffic_detects_that_it_is_cut_off_and_is_no_successor() {
    let servers = [BackendServer::start()];
    let mut site = start_with_backends(&servers, "");
    let first = site.holder();
    site.wait_for_output(first, "show cluster health", "farm0/s up up lb");
    let health = site.command(first, "show cluster health");
    let is_prober = |index| health.contains(&format!("farm0/s up up {} ", Nodes::name(index)));
    let blind = members().find(|index| *index != first && !is_prober(*index)).unwrap();

    servers[0].cut(Some(site.source(blind)));
    site.wait_for_log(blind, "backend farm0 is reachable only from other nodes");
    site.wait_for_output(first, "show cluster status", "cut off from a backend");

    site.stop_node(first, Signal::SIGKILL);
    site.holder_among(|index| index != first && index != blind);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn backend_that_only_a_standby_cannot_reach_is_a_warning() {
    let mut site = Nodes::new();
    let server = BackendServer::start();
    // A `listen` section's servers are essential, so their loss is critical even without requests.
    site.append_config(&format!(
        " shared-health off
         listen farm
             bind %WORK%
             option httpchk
             timeout check 10s
             source %SOURCE%
             server s {} check inter 200ms fall 2 rise 2\n",
        server.at
    ));
    site.start_all();
    let holder = site.holder();
    let standby = members().find(|index| *index != holder).unwrap();

    server.cut(Some(site.source(standby)));
    let name = Nodes::name(standby);
    site.wait_for_output(holder, "show problems", &format!("WARNING backend-down farm, on {name}"));
    site.wait_for_output(
        holder,
        "show cluster status",
        &format!("a failover to {name} would lose backend farm"),
    );

    site.command(holder, "disable server farm/s");
    site.wait_for_output(holder, "show problems", "CRITICAL backend-down farm");
}

#[test]
fn without_shared_health_the_node_that_reaches_most_backends_holds_the_vip() {
    let servers: Vec<_> = (0..5).map(|_| BackendServer::start()).collect();
    let site = start_with_backends(&servers, " shared-health off\n");
    let first = site.holder();
    let standbys: Vec<_> = members().filter(|index| *index != first).collect();

    // Every node loses a backend, so the VIP goes to a poor successor: the one that loses only one.
    let best = standbys[1];
    for (server, node) in servers.iter().zip([best, standbys[0], standbys[0], first, first]) {
        server.cut(Some(site.source(node)));
    }
    for index in members() {
        site.wait_for_log(index, "is reachable only from other nodes");
    }
    site.holder_among(|index| index == best);
}

#[test]
fn status_claims_no_readiness_for_backends_without_health_checks() {
    let server = BackendServer::start();
    let mut site = Nodes::new();
    site.append_config(&format!("backend farm\n server s {}\n", server.at));
    site.start_node(0);
    let expected = "the standbys' access to the backends (not for 1 backend without health checks)";
    site.wait_for_output(0, "show problems json", expected);
}

#[test]
fn started_node_takes_the_vip_only_after_it_has_reached_the_backends() {
    let server = BackendServer::start();
    let mut site = Nodes::new();
    site.frontend_lines = " use_backend farm if { path /slow }\n".into();
    site.append_config(&format!(
        "    prefer lb1
             preempt-delay 100ms
         backend farm
             option httpchk
             source %SOURCE%
             server s {} check inter 3s fall 2\n",
        server.at
    ));
    site.start_all();
    site.holder_among(|index| index == 0);
    site.stop_node(0, Signal::SIGTERM);
    site.holder_among(|index| index != 0);

    server.cut(Some(site.source(0)));
    site.start_node(0);
    site.wait_for_log(0, "backend farm is reachable only from other nodes");
    let events = site.command(0, "show cluster events");
    assert!(!events.contains("this node holds"), "{events}");
}

/// Cuts each standby off from one of `servers`, and returns the holder.
fn cut_off_standbys(site: &Nodes, servers: &[BackendServer]) -> usize {
    let holder = site.holder();
    for (server, standby) in servers.iter().zip(members().filter(|index| *index != holder)) {
        server.cut(Some(site.source(standby)));
        site.wait_for_log(standby, "is reachable only from other nodes");
        let warning = format!("{} is cut off from a backend", Nodes::name(standby));
        site.wait_for_output(holder, "show cluster status", &warning);
    }
    holder
}

#[test]
fn step_down_fails_if_every_standby_is_cut_off() {
    let servers = [BackendServer::start(), BackendServer::start()];
    let site = start_with_backends(&servers, "");
    let holder = cut_off_standbys(&site, &servers);

    site.wait_until("a refusal", || site.command(holder, "cluster step-down").contains("Cannot step down"));
    assert_eq!(site.holder(), holder);
}
