//! Checks the traffic alerts and dashboard in `examples/monitoring` on a real Prometheus that scrapes lb.

use crate::support::pki::with_days_left;
use lb_harness::{Launch, Proxy, Script, Server, debian, framing, http_request, loopback, wait};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

const ALERTS: &str = concat!(env!("LB_ROOT"), "/examples/monitoring/traffic-alerts.yml");
const ALERT_TESTS: &str = concat!(env!("LB_ROOT"), "/examples/monitoring/traffic-alerts.test.yml");
const DASHBOARD: &str = concat!(env!("LB_ROOT"), "/examples/monitoring/traffic-dashboard.json");
const RUNBOOK: &str = concat!(env!("LB_ROOT"), "/docs/alerts.md");
/// Values that Grafana substitutes before it sends a query.
const VARIABLES: [(&str, &str); 5] = [
    ("$__rate_interval", "5m"),
    ("$job", "lb"),
    ("$instance", ".*"),
    ("$frontend", "site"),
    ("$backend", "app"),
];

#[test]
fn traffic_alerts_are_documented_and_pass_their_unit_tests() {
    let names = |file: &str| -> BTreeSet<String> {
        let text = fs::read_to_string(file).unwrap();
        let words = text.split(|c: char| !c.is_ascii_alphanumeric());
        words.filter(|word| word.starts_with("LbTraffic")).map(str::to_owned).collect()
    };
    assert_eq!(names(ALERTS), names(ALERT_TESTS));
    assert_eq!(names(ALERTS), names(RUNBOOK));
    let Some(promtool) = debian::PROMTOOL.require() else { return };
    let output = Command::new(promtool).args(["test", "rules", ALERT_TESTS]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn every_traffic_query_returns_data_on_a_real_prometheus() {
    let Some(program) = debian::PROMETHEUS.require() else { return };
    let server = Server::start(Script::answer(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok")).unwrap();
    let site = loopback::free_port().unwrap();
    let closed = loopback::free_port().unwrap();
    let secure = loopback::free_port().unwrap();
    let console = loopback::free_port().unwrap();
    let lost = loopback::free_port().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let certificate = directory.path().join("site.pem");
    fs::write(&certificate, with_days_left("site", 60)).unwrap();
    let config = format!(
        "defaults
             mode http
             timeout client 30s
             timeout connect 30s
             timeout server 30s
             retries 0
         userlist api
             group viewer
             user ann insecure-password SECRET groups viewer
         frontend console
             bind {console}
             http-request use-service api
         frontend site
             bind {site}
             bind {secure} ssl crt {certificate}
             http-request use-service prometheus-exporter if {{ path /metrics }}
         use_backend gone if {{ path /gone }}
             default_backend app
         backend app
             http-reuse never
             server s1 {live}
             server s2 {live} disabled
         backend spare
             server s1 {live}
             server dead {closed} check
         frontend lost
             bind {lost}
             default_backend gone
         backend gone
             server s1 {closed} check\n",
        live = server.addr(),
        certificate = certificate.display(),
    );
    let _lb = Launch::new(crate::lb()).config(&config).listening_on(site).start().unwrap();
    let prometheus = Prometheus::start(&program, site);

    // Rates need a sample from before the traffic.
    prometheus.series("haproxy_process_build_info");
    for (request, status) in [("GET /", 200), ("GET /gone", 503)].repeat(30) {
        assert_eq!(http_request(site, request, &[], "").unwrap().status, status);
    }

    assert_eq!(http_request(console, "GET /console/", &[], "").unwrap().status, 401);

    let dashboard = fs::read_to_string(DASHBOARD).unwrap();
    let dashboard = VARIABLES.iter().fold(dashboard, |text, (name, value)| text.replace(*name, value));
    let dashboard: Value = serde_json::from_str(&dashboard).unwrap();
    for panel in list(&dashboard["panels"]).iter().filter(|panel| panel["type"] != "row") {
        for target in list(&panel["targets"]) {
            let series = prometheus.series(text(&target["expr"]));
            for placeholder in text(&target["legendFormat"]).split("{{").skip(1) {
                let (label, _) = placeholder.split_once("}}").unwrap();
                assert!(series[0][label].is_string(), "{target}: {series:?}");
            }
        }
    }

    check_overview(&prometheus, &dashboard);

    for variable in list(&dashboard["templating"]["list"]).iter().filter(|item| item["type"] == "query") {
        let arguments = text(&variable["query"]).strip_prefix("label_values(").unwrap();
        let (selector, label) = arguments.trim_end_matches(')').rsplit_once(", ").unwrap();
        assert!(prometheus.series(selector)[0][label].is_string(), "{variable}");
    }

    check_alerts(&prometheus);
}

/// Checks that each rule selects the site's problems by the labels that lb really exports.
fn check_alerts(prometheus: &Prometheus) {
    let rules = prometheus.get("rules").unwrap();
    for rule in list(&rules["groups"][0]["rules"]) {
        let (label, expected) = match text(&rule["name"]) {
            "LbTrafficProblem" => ("object", "gone"),
            "LbTrafficServerDown" => ("server", "dead"),
            _ => ("job", "lb"),
        };
        // The scrapes succeed, so the rule for failed ones is inverted.
        let query = text(&rule["query"]).replace("up == 0", "up == 1");
        let series = prometheus.series(&query);
        assert!(series.iter().any(|series| series[label] == expected), "{query}: {series:?}");
    }
}

/// Checks that the panels show the site's problem and certificate, and that the totals omit the console's requests.
fn check_overview(prometheus: &Prometheus, dashboard: &Value) {
    let query = |title: &str| {
        let panel = list(&dashboard["panels"]).iter().find(|panel| panel["title"] == title).unwrap();
        text(&panel["targets"][0]["expr"]).to_owned()
    };
    prometheus.series(&format!(r#"{} and on (code) lb_problem{{code="backend-down"}}"#, query("Problems")));
    prometheus.series(&format!("{} > 59 < 61", query("Days until a site's certificate expires")));

    let of_console = |title: &str| query(title).replace(r#""site""#, r#""console""#);
    prometheus.series(&format!("{} > 0", of_console("Requests by frontend")));
    for title in ["Requests", "Requests by node"] {
        prometheus.series(&format!("absent({})", of_console(title)));
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

struct Prometheus {
    address: SocketAddr,
    _process: Proxy,
    _directory: TempDir,
}

impl Prometheus {
    fn start(program: &Path, target: SocketAddr) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let address = loopback::free_port().unwrap();
        let file = directory.path().join("prometheus.yml");
        // JSON is valid YAML.
        let config = json!({
            "global": {"scrape_interval": "1s"},
            "rule_files": [ALERTS],
            "scrape_configs": [{"job_name": "lb", "static_configs": [{"targets": [target.to_string()]}]}],
        });
        fs::write(&file, config.to_string()).unwrap();
        let launch = Launch::server(program)
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--storage.tsdb.path={}", directory.path().join("data").display()))
            .arg(format!("--web.listen-address={address}"));
        Self { address, _process: launch.start().unwrap(), _directory: directory }
    }

    /// Returns the data of an API response, or `None` while Prometheus is starting.
    fn get(&self, path: &str) -> Option<Value> {
        let response = http_request(self.address, &format!("GET /api/v1/{path}"), &[], "").ok()?;
        assert!(matches!(response.status, 200 | 503), "{}", response.text());
        let body = framing::unchunked(&response.body).unwrap_or(response.body);
        serde_json::from_slice::<Value>(&body).ok()?.get("data").cloned()
    }

    /// Waits until `query` returns series with finite values, and returns their labels.
    fn series(&self, query: &str) -> Vec<Value> {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let is_finite = |series: &&Value| text(&series["value"][1]).parse().is_ok_and(f64::is_finite);
        wait::for_some(query, || {
            let data = self.get(&format!("query?query={encoded}"))?;
            let finite = list(&data["result"]).iter().filter(is_finite);
            let labels: Vec<Value> = finite.map(|series| series["metric"].clone()).collect();
            (!labels.is_empty()).then_some(labels)
        })
    }
}
