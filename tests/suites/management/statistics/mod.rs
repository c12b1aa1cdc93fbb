//! Compares statistics with HAProxy after the same 10,000 mixed requests: each `show stat` column, each
//! Prometheus metric, and the metrics that the common Grafana dashboard for HAProxy queries.

mod average_times;
mod parameters;
mod traffic;

use lb_harness::debian;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

fn lb() -> &'static Path {
    Path::new(crate::lb())
}

fn haproxy() -> Option<PathBuf> {
    debian::HAPROXY.require()
}

/// Columns that are not compared, with reasons. All others must match exactly.
const EXCLUDED_COLUMNS: &Exclusions = &[
    ("addr", "differs between runs"),
    ("bin", BYTES),
    ("check_duration", TIME),
    ("conn_rate", RATE),
    ("conn_rate_max", RATE),
    ("ctime", TIME),
    ("ctime_max", TIME),
    ("downtime", TIME),
    ("eresp", DOUBLE_COUNTED),
    ("h1_bytes_in", CODEC),
    ("h1_bytes_out", CODEC),
    ("h1_open_connections", CODEC),
    ("h1_total_connections", CODEC),
    ("h1_total_streams", CODEC),
    ("idle_conn_cur", POOL),
    ("lastchg", TIME),
    ("lastsess", TIME),
    ("need_conn_est", POOL),
    ("qtime", TIME),
    ("qtime_max", TIME),
    ("rate", RATE),
    ("rate_max", RATE),
    ("req_rate", RATE),
    ("req_rate_max", RATE),
    ("rtime", TIME),
    ("rtime_max", TIME),
    ("safe_conn_cur", POOL),
    ("srv_icur", POOL),
    ("ttime", TIME),
    ("ttime_max", TIME),
];

const TIME: &str = "depends on timing";
const RATE: &str = "per-second rate";
const CODEC: &str = "lb derives these from `bin` and other counters, which leave out health checks";
const DOUBLE_COUNTED: &str = "haproxy 3.2 counts a missing response twice";
const POOL: &str = "lb sizes each thread's idle pool by its recent peak concurrency";

type Exclusions = [(&'static str, &'static str)];

fn is_excluded(list: &Exclusions, name: &str) -> bool {
    list.iter().any(|(known, _)| *known == name)
}

/// Finds obsolete exclusions: returns an error message for each name in `list` that is missing from
/// HAProxy's output, `theirs`.
fn stale<'a>(list: &Exclusions, theirs: impl Iterator<Item = &'a str>) -> Vec<String> {
    let theirs: BTreeSet<&str> = theirs.collect();
    let gone = list.iter().filter(|(name, _)| !theirs.contains(name));
    gone.map(|(name, _)| format!("haproxy has no {name}")).collect()
}

/// Returns whether lb's and HAProxy's peak session counts are close enough. They can differ slightly,
/// because one client's session may still be closing when the next client connects.
fn peaks_agree(found: f64, expected: f64) -> bool {
    (found == 0.0) == (expected == 0.0) && (found - expected).abs() <= 2.0
}

fn peak_columns_agree(found: Option<&str>, expected: &str) -> bool {
    let read = |text: &str| text.parse().ok();
    found.and_then(read).zip(read(expected)).is_some_and(|(found, expected)| peaks_agree(found, expected))
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn show_stat_columns_match_haproxy() {
    let Some(haproxy) = haproxy() else { return };
    let rows = |program: &Path| {
        let (site, slow) = traffic::start(program);
        traffic::send(&site, &slow);
        traffic::columns(&site)
    };
    let theirs = rows(&haproxy);
    let ours = rows(lb());
    let names = |rows: &BTreeMap<String, _>| rows.keys().cloned().collect::<Vec<_>>();
    assert_eq!(names(&theirs), names(&ours));

    let columns = theirs.values().flat_map(|row| row.keys().map(String::as_str));
    let mut wrong = stale(EXCLUDED_COLUMNS, columns);
    for (name, row) in &theirs {
        for (column, expected) in row {
            let expected = match expected.as_str() {
                // lb has HAProxy 3.5's wording.
                "Connection refused" => "ECONNREFUSED returned by OS (Connection refused)",
                other => other,
            };
            let found = ours[name].get(column).map(String::as_str);
            // lb may omit a column, or leave it empty, where HAProxy reports zero.
            let same = found == Some(expected)
                || (found.is_none_or(str::is_empty) && matches!(expected, "" | "0"))
                || (column == "smax" && peak_columns_agree(found, expected));
            if !same && !is_excluded(EXCLUDED_COLUMNS, column) {
                wrong.push(format!("{name} {column}: {found:?}, haproxy: {expected}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    // The test traffic causes 15 response errors on this server: five truncated responses, five invalid
    // ones and five connections closed without a response.
    assert_eq!(ours["be/s2"]["eresp"], "15");
}

/// Metrics that are not compared, with reasons.
const EXCLUDED_METRICS: &Exclusions = &[
    ("haproxy_process_uptime_seconds", TIME),
    ("haproxy_process_start_time_seconds", TIME),
    ("haproxy_process_idle_time_percent", TIME),
    ("haproxy_process_current_connection_rate", RATE),
    ("haproxy_process_max_connection_rate", RATE),
    ("haproxy_process_current_session_rate", RATE),
    ("haproxy_process_max_session_rate", RATE),
    ("haproxy_process_bytes_out_rate", RATE),
    ("haproxy_process_bytes_out_total", "haproxy includes server and CLI traffic"),
    ("haproxy_process_build_info", "the versions differ"),
    ("haproxy_process_connections_total", "haproxy includes checks and CLI connections"),
    ("haproxy_process_requests_total", "haproxy includes CLI commands"),
    ("haproxy_process_current_tasks", "the programs have different tasks"),
    ("haproxy_process_jobs", "haproxy 3.2 has one more internal job"),
    ("haproxy_process_max_fds", "haproxy computes its limit; lb uses the system's"),
    ("haproxy_process_max_sockets", "haproxy computes its limit; lb uses the system's"),
    ("haproxy_process_max_pipes", "haproxy reserves no pipes without splicing"),
    ("haproxy_process_pool_allocated_bytes", "lb has no memory pools"),
    ("haproxy_process_pool_used_bytes", "lb has no memory pools"),
    ("haproxy_process_current_zlib_memory", "the oracle's haproxy is built without zlib"),
    ("haproxy_process_max_zlib_memory", "the oracle's haproxy is built without zlib"),
    ("haproxy_frontend_bytes_in_total", BYTES),
    ("haproxy_frontend_max_session_rate", RATE),
    ("haproxy_frontend_http_requests_rate_max", RATE),
    ("haproxy_frontend_connections_rate_max", RATE),
    ("haproxy_backend_bytes_in_total", BYTES),
    ("haproxy_backend_max_session_rate", RATE),
    ("haproxy_backend_response_errors_total", DOUBLE_COUNTED),
    ("haproxy_server_response_errors_total", DOUBLE_COUNTED),
    ("haproxy_frontend_current_session_rate", RATE),
    ("haproxy_backend_current_session_rate", RATE),
    ("haproxy_server_current_session_rate", RATE),
    ("haproxy_backend_check_last_change_seconds", TIME),
    ("haproxy_backend_downtime_seconds_total", TIME),
    ("haproxy_backend_last_session_seconds", TIME),
    ("haproxy_backend_queue_time_average_seconds", TIME),
    ("haproxy_backend_connect_time_average_seconds", TIME),
    ("haproxy_backend_response_time_average_seconds", TIME),
    ("haproxy_backend_total_time_average_seconds", TIME),
    ("haproxy_backend_max_queue_time_seconds", TIME),
    ("haproxy_backend_max_connect_time_seconds", TIME),
    ("haproxy_backend_max_response_time_seconds", TIME),
    ("haproxy_backend_max_total_time_seconds", TIME),
    ("haproxy_server_bytes_in_total", BYTES),
    ("haproxy_server_max_session_rate", RATE),
    ("haproxy_server_check_last_change_seconds", TIME),
    ("haproxy_server_downtime_seconds_total", TIME),
    ("haproxy_server_last_session_seconds", TIME),
    ("haproxy_server_queue_time_average_seconds", TIME),
    ("haproxy_server_connect_time_average_seconds", TIME),
    ("haproxy_server_response_time_average_seconds", TIME),
    ("haproxy_server_total_time_average_seconds", TIME),
    ("haproxy_server_max_queue_time_seconds", TIME),
    ("haproxy_server_max_connect_time_seconds", TIME),
    ("haproxy_server_max_response_time_seconds", TIME),
    ("haproxy_server_max_total_time_seconds", TIME),
    ("haproxy_server_check_duration_seconds", TIME),
    ("haproxy_server_idle_connections_current", POOL),
    ("haproxy_server_safe_idle_connections_current", POOL),
    ("haproxy_server_unsafe_idle_connections_current", POOL),
    ("haproxy_server_need_connections_current", POOL),
];

const BYTES: &str = "lb counts wire bytes; haproxy 2.6 counts its internal representation";

fn metric(sample: &str) -> &str {
    sample.split('{').next().unwrap()
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn prometheus_metrics_match_haproxy() {
    let Some(haproxy) = haproxy() else { return };
    let samples = |program: &Path| {
        let (site, slow) = traffic::start(program);
        traffic::send(&site, &slow);
        traffic::samples(&site)
    };
    let theirs = samples(&haproxy);
    let ours = samples(lb());

    let mut wrong = stale(EXCLUDED_METRICS, theirs.keys().map(|name| metric(name)));
    for (name, expected) in &theirs {
        let family = metric(name);
        let compared = !is_excluded(EXCLUDED_METRICS, family);
        match ours.get(name) {
            None if family != "haproxy_process_build_info" => wrong.push(format!("{name} is missing")),
            Some(found) if name.contains("_max_sessions") && peaks_agree(*found, *expected) => {}
            Some(found) if compared && found != expected && !(found.is_nan() && expected.is_nan()) => {
                wrong.push(format!("{name}: {found}, haproxy: {expected}"));
            }
            _ => {}
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Metrics that the common Grafana dashboard for HAProxy queries. A leading `+` marks those that must
/// change under traffic.
const DASHBOARD: &str = include_str!("dashboard.txt");

#[test]
#[ignore = "runs with ./tests/run --all"]
fn dashboard_metrics_exist_and_change_under_traffic() {
    let (site, slow) = traffic::start(lb());
    let before = traffic::samples(&site);
    traffic::send(&site, &slow);
    let after = traffic::samples(&site);
    let values = |samples: &BTreeMap<String, f64>, name: &str| -> Vec<f64> {
        let named = samples.iter().filter(|(known, _)| known.split('{').next() == Some(name));
        named.map(|(_, value)| *value).collect()
    };

    let mut wrong = Vec::new();
    for line in DASHBOARD.lines().filter(|line| !line.starts_with('#')) {
        let (name, must_change) = line.strip_prefix("+ ").map_or((line, false), |name| (name, true));
        let old_values = values(&before, name);
        let new_values = values(&after, name);
        if new_values.is_empty() {
            wrong.push(format!("{name} is missing"));
        } else if must_change && old_values == new_values {
            wrong.push(format!("{name} did not change: {new_values:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
