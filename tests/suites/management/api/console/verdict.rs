//! Every view marks what the status reports.

use super::page::{Console, ENTER};
use super::send_traffic;
use crate::management::api::{Client, USERS, certificate};
use crate::support::browser::Browser;
use crate::support::origin::Origin;
use crate::support::pki::Ca;
use crate::support::site::Site;
use lb_harness::wait;
use serde_json::json;

fn check_certificates(console: &Console, site: &Site) {
    console.go("certificates");
    console.shows("tbody tr:nth-child(1)", "shop.pem expires within 2 days");
    console.shows("tbody tr:nth-child(2)", "clients.pem expires within 4 days");
    console.shows("tbody tr:nth-child(3)", "No problem");

    let shop = Client::new(site, "viewer").get("runtime/ssl_certs/shop.pem");
    assert!(shop["next_expiry"].as_str().unwrap() < shop["not_after"].as_str().unwrap(), "{shop}");
}

fn check_failing_servers(console: &Console) {
    console.go("map");
    console.shows(".box.server", "app1 · Failing");
    console.shows(".box.server .ok", "web1");
    console.shows(".box .problems", "since");

    console.go("servers");
    console.0.type_into("[type=search]", "failing");
    wait::for_value(["orders/app1", "orders/app2"], || console.0.texts("td b"));
}

fn check_evidence(console: &Console) {
    let problem = json!({
        "severity": "critical", "code": "server-errors", "object": "orders/app1", "text": "It fails.", "nodes": [],
        "last_error": "Status 500.", "last_change": "ann pushed version 3.",
    });
    let lines = console.call("problems", "problemLines", &json!([problem])).to_string();
    assert!(lines.contains("Last error: Status 500."), "{lines}");
    assert!(lines.contains("Last change: ann pushed version 3."), "{lines}");
}

fn check_large_text(console: &Console) {
    console.go("timeline");
    console.shows(".events time", ":");
    let lines = console.0.evaluate(
        "(() => {
            document.body.style.fontSize = '26px';
            const text = document.createRange();
            text.selectNodeContents(document.querySelector('.events time'));
            return text.getClientRects().length;
        })()",
    );
    assert_eq!(lines, 1);
}

fn check_results_of_actions(console: &Console, site: &Site) {
    console.go("overview");
    console.go("servers");
    console.press("Ready pages/web2");
    console.shows("aside .warning", "its weight is 0");

    console.go("requests");
    console.0.type_into("[name=source]", "nonsense");
    console.0.type_into("[name=url]", &format!("http://{}/{ENTER}", site.at[1]));
    console.shows("main .critical", "'source' must be an IP address, not 'nonsense'.");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn views_mark_failing_servers_and_expiring_authorities() {
    let Some(console) = Browser::start().map(Console) else { return };
    let healthy = Origin::start(|_| b"HTTP/1.1 204 No Content\r\n\r\n".into());
    let broken = Origin::start(|_| b"HTTP/1.1 500 Error\r\ncontent-length: 0\r\n\r\n".into());
    let mut site = Site::new();
    site.write("shop.pem", certificate(&Ca::expiring(site.directory(), "issuer.pem", 2), "shop.example"));
    site.write("blog.pem", certificate(&Ca::new(site.directory(), "ca.pem"), "blog.example"));
    Ca::expiring(site.directory(), "clients.pem", 4);
    site.start(&format!(
        "{USERS}
frontend api
    bind <0>
    http-request use-service api
frontend shop
    bind <1>
    bind <2> ssl crt blog.pem crt shop.pem ca-file clients.pem verify optional
    use_backend orders if {{ path_beg /orders }}
    default_backend pages
backend pages
    server web1 {healthy} check
    server web2 {healthy} weight 0
backend orders
    server app1 {broken} check
    server app2 {broken} check",
        healthy = healthy.address,
        broken = broken.address,
    ));
    let _traffic = send_traffic(site.at[1]);

    console.open(site.at[0], "admin");
    check_certificates(&console, &site);
    check_failing_servers(&console);
    check_evidence(&console);
    check_results_of_actions(&console, &site);
    check_large_text(&console);
}
