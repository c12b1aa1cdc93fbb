//! Checks the alert rules and the Grafana dashboard in `examples/monitoring`, and the runbook's tables.

use crate::cluster::fixture::{Nodes, TIMEOUT};
use lb_harness::{debian, eventually, framing, http_request};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const ALERTS: &str = "examples/monitoring/cluster-alerts.yml";
const TRAFFIC_ALERTS: &str = "examples/monitoring/traffic-alerts.yml";
const ALERT_TESTS: &str = "examples/monitoring/cluster-alerts.test.yml";
const DASHBOARD: &str = "examples/monitoring/cluster-dashboard.json";
const ALERTS_PAGE: &str = "docs/alerts.md";
const CODES_PAGE: &str = "docs/problem-codes.md";
const METRICS_PAGE: &str = "docs/metrics.md";
const METRIC_PREFIX: &str = "lb_cluster_";

fn repository_path(file: &str) -> PathBuf {
    Path::new(env!("LB_ROOT")).join(file)
}

fn read(file: &str) -> String {
    fs::read_to_string(repository_path(file)).unwrap()
}

/// Runs `program` with `args` followed by `path`, and panics with its output if it fails.
fn run(program: &Path, args: &[&str], path: &Path) {
    let output = Command::new(program).args(args).arg(path).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?} {}:\n{stdout}{stderr}", path.display());
}

/// Returns the identifiers in `text` that start with `prefix`.
fn identifiers(text: &str, prefix: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with(prefix)).map(str::to_owned).collect()
}

/// Returns the identifiers that start with `prefix` in the first column of the tables of `page`.
fn documented(page: &str, prefix: &str) -> BTreeSet<String> {
    let text = read(page);
    let rows = text.lines().filter(|line| line.starts_with('|'));
    let cells: Vec<&str> = rows.filter_map(|row| row.split('|').nth(1)).collect();
    identifiers(&cells.join(" "), prefix)
}

/// Appends every `expr` in `value` to `found`, including those of panels nested in collapsed rows.
fn collect_expressions(value: &Value, found: &mut Vec<String>) {
    if let Some(expression) = value["expr"].as_str() {
        found.push(expression.to_owned());
    }
    for key in ["panels", "targets"] {
        for child in value[key].as_array().into_iter().flatten() {
            collect_expressions(child, found);
        }
    }
}

/// Returns the Prometheus exposition of one node.
fn scrape(site: &Nodes, index: usize) -> String {
    let response = http_request(site.own(index), "GET /metrics?scope=global", &[], "").unwrap();
    let body = framing::unchunked(&response.body).unwrap_or(response.body);
    String::from_utf8(body).unwrap()
}

/// Returns the cluster metric families that the `# TYPE` lines of `exposition` declare.
fn families(exposition: &str) -> BTreeSet<String> {
    let lines: Vec<&str> = exposition.lines().filter(|line| line.starts_with("# TYPE ")).collect();
    identifiers(&lines.join("\n"), METRIC_PREFIX)
}

/// Returns the names of the cluster's time series in a Prometheus scrape. Histogram names keep their
/// suffixes, such as `_bucket`.
fn series(exposition: &str) -> BTreeSet<String> {
    let lines: Vec<&str> = exposition.lines().filter(|line| !line.starts_with('#')).collect();
    identifiers(&lines.join("\n"), METRIC_PREFIX)
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn alert_rules_are_valid_and_pass_their_unit_tests() {
    let Some(promtool) = debian::PROMTOOL.require() else { return };
    run(&promtool, &["check", "rules"], &repository_path(ALERTS));
    run(&promtool, &["test", "rules"], &repository_path(ALERT_TESTS));
}

#[test]
fn every_alert_is_tested_and_documented() {
    let alerts = identifiers(&read(ALERTS), "LbCluster");
    assert!(!alerts.is_empty());
    assert_eq!(alerts, identifiers(&read(ALERT_TESTS), "LbCluster"), "{ALERT_TESTS} is out of date");
    assert_eq!(alerts, documented(ALERTS_PAGE, "LbCluster"), "{ALERTS_PAGE} is out of date");
}

#[test]
fn alerts_select_only_problem_codes_that_exist() {
    let rules = read(ALERTS) + &read(TRAFFIC_ALERTS);
    let patterns = rules.split("{code").skip(1).map(|matcher| matcher.split('"').nth(1).unwrap());
    let codes: BTreeSet<&str> = patterns.flat_map(|pattern| pattern.split('|')).collect();
    assert!(!codes.is_empty());

    let page = read(CODES_PAGE);
    for code in codes {
        assert!(page.contains(&format!("| `{code}` |")), "{code} is not in {CODES_PAGE}");
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn dashboard_expressions_are_valid_promql() {
    let Some(promtool) = debian::PROMTOOL.require() else { return };
    let dashboard: Value = serde_json::from_str(&read(DASHBOARD)).unwrap();
    let mut expressions = Vec::new();
    collect_expressions(&dashboard, &mut expressions);
    assert!(!expressions.is_empty());

    let mut rules = Vec::new();
    for (index, expression) in expressions.iter().enumerate() {
        let name = format!("dashboard:query{index}");
        // Replace the dashboard's variables with sample values, as Grafana does before it sends a query.
        let expression = expression.replace("$__rate_interval", "5m").replace("$job", "lb");
        rules.push(json!({ "record": name, "expr": expression }));
    }
    // `promtool` expects a YAML rule file. Write JSON, which is valid YAML.
    let groups = json!({ "groups": [{ "name": "dashboard", "rules": rules }] });
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("rules.yml");
    fs::write(&file, serde_json::to_string_pretty(&groups).unwrap()).unwrap();
    run(&promtool, &["check", "rules"], &file);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn exported_metrics_match_the_alerts_dashboard_and_runbook() {
    // Authenticate the nodes with certificates. With a shared secret, they would not export
    // `lb_cluster_certificate_days`.
    let mut site = Nodes::new();
    site.create_keys();
    site.start_all();

    let mut used = identifiers(&read(ALERTS), METRIC_PREFIX);
    used.extend(identifiers(&read(DASHBOARD), METRIC_PREFIX));
    assert!(!used.is_empty());
    let mut in_runbook = documented(METRICS_PAGE, METRIC_PREFIX);
    // Skip the metrics that only a two-node cluster (`pair on`) exports. The `vip::pair` tests check those.
    for name in ["lb_cluster_pair_alone", "lb_cluster_pair_tie_breaker_up"] {
        assert!(used.remove(name) && in_runbook.remove(name), "{name}");
    }
    in_runbook.retain(|name| !name.starts_with("lb_cluster_pair_address_"));
    // Only a node with routed addresses exports this metric. The `vip::routes` tests check it.
    assert!(in_runbook.remove("lb_cluster_announces_address"));

    // Per-peer metrics appear only after the peers have reported.
    let mut exposition = String::new();
    let complete = eventually(TIMEOUT, || {
        exposition = scrape(&site, 0);
        used.is_subset(&series(&exposition)) && in_runbook.is_subset(&families(&exposition))
    });
    let missing = &used - &series(&exposition);
    assert!(missing.is_empty(), "used by the alerts or the dashboard, but not exported: {missing:?}");
    assert_eq!(families(&exposition), in_runbook, "the metrics table in {METRICS_PAGE} is out of date");
    assert!(complete);
}
