//! The URL parameters of the statistics page and of the Prometheus exporter.

use crate::support::client::get;
use crate::support::compare::{on_both, on_newer};
use lb_harness::wait;

const CONFIG: &str = "\
frontend statistics
    bind <0>
    stats enable
    stats uri /stats
    stats refresh 5s
    http-request use-service prometheus-exporter if { path /metrics }
backend web
    description shop
    server srv_up <1>
    server srv_down <1>
    server srv_maint <1> disabled
backend other
    server srv_other <1>";

const SERVERS: [&str; 4] = ["srv_up", "srv_down", "srv_maint", "srv_other"];
const ALL: &str = "up down maint other";

/// Each target, a text that identifies the kind of response, and the servers that the response lists.
const CASES: &[(&str, &str, &str)] = &[
    ("/stats", "<html", ALL),
    ("/stats;unknown", "<html", ALL),
    ("/stats;csv", "# pxname", ALL),
    ("/stats/;csv/", "# pxname", ALL),
    ("/stats;typed", ".pxname.1:", ALL),
    ("/stats;typed;csv", ".pxname.1:", ALL),
    ("/stats;json", "objType", ALL),
    ("/stats;json;typed", "objType", ALL),
    ("/stats;json-schema", "$schema", ""),
    ("/stats;up", "<html", "up other"),
    ("/stats;csv;up", "# pxname", "up other"),
    ("/stats;no-maint;csv", "# pxname", "up down other"),
    ("/stats?scope=WE", "<html", "up down maint"),
    ("/stats;csv;scope=web;scope=other", "# pxname", "up down maint"),
    ("/stats;csv;scope=w+e", "# pxname", ALL),
    ("/metrics?unknown", "haproxy_process_", ALL),
    ("/metrics?scope=backend", "haproxy_backend_", ""),
    ("/metrics?scope=server&scope=global", "haproxy_process_", ALL),
    ("/metrics?scope=server&scope=&scope=global", "haproxy_process_", ""),
    ("/metrics?no-maint", "haproxy_server_", "up down other"),
    ("/metrics?no%2dmaint", "haproxy_server_", "up down other"),
    ("/metrics?desc-labels", "desc=\"shop\"", ALL),
    ("/metrics?metrics=haproxy_process_nbthread", "haproxy_process_nbthread 1", ""),
    ("/metrics?metrics=-haproxy_server_weight,haproxy_server_weight", "haproxy_server_weight{", ALL),
    ("/metrics?scope", "400 Bad request", ""),
    ("/metrics?scope=unknown", "400 Bad request", ""),
    ("/metrics?metrics", "400 Bad request", ""),
];

#[test]
fn url_parameters_select_the_format_and_the_servers() {
    on_both(|mut site| {
        site.start(CONFIG);
        site.cli("set server web/srv_down health down");
        for (target, marker, expected) in CASES {
            let body = get(site.at[0], target, &[]).text();
            assert!(body.contains(marker), "{target}: {body}");
            // The global scope names a server that is down as a problem, once the status has sampled it.
            let rows: Vec<&str> = body.lines().filter(|line| !line.starts_with("lb_problem{")).collect();
            let listed = SERVERS.into_iter().filter(|name| rows.iter().any(|row| row.contains(name)));
            let listed: Vec<&str> = listed.map(|name| name.trim_start_matches("srv_")).collect();
            assert_eq!(listed.join(" "), *expected, "{target}");
        }

        assert_eq!(get(site.at[0], "/stats", &[]).header("refresh"), Some("5"));
        assert_eq!(get(site.at[0], "/stats;norefresh", &[]).header("refresh"), None);
    });
}

#[test]
fn a_replicated_table_counts_its_local_updates() {
    on_newer(|mut site| {
        site.start(
            "global
                 localpeer own
             peers mesh
                 peer own <1>
                 peer other <2>
             frontend web
                 bind <0>
                 stick-table type string size 10 store http_req_cnt peers mesh
                 http-request use-service prometheus-exporter if { path /metrics }
                 http-request track-sc0 path
                 http-request return status 200",
        );
        let is_counted = || {
            let metrics = get(site.at[0], "/metrics", &[]).text();
            let line = metrics.lines().find(|line| line.starts_with("haproxy_sticktable_local_updates{"));
            !line.unwrap().ends_with(" 0")
        };
        assert!(!is_counted());
        assert_eq!(get(site.at[0], "/", &[]).status, 200);
        wait::until("the update", is_counted);
    });
}
