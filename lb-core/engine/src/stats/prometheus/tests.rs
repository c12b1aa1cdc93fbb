#![allow(clippy::unwrap_used)]

use super::*;
use crate::stats::tests::{plan, process};
use crate::stats::{COLUMNS, FIELDS};
use lb_proxy::model::exchange::Times;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime};

fn scrape(query: &str) -> String {
    let source = Source { plan: plan(), process: process(), query: Query::parse(query).unwrap() };
    scrape_from(&Arc::new(source))
}

fn scrape_from(source: &Arc<Source>) -> String {
    let mut pieces = Scrape {
        streamed: Vec::new(),
        source: Arc::clone(source),
        families: family::all(),
        current: None,
        rows: None,
        added: Vec::new(),
    };
    let mut text = String::new();
    let mut piece = String::new();
    loop {
        piece.clear();
        let more = pieces.next(&mut piece);
        text.push_str(&piece);
        if !more {
            return text;
        }
    }
}

/// Returns the name and type of each metric family in a scrape.
fn types(text: &str) -> BTreeMap<&str, &str> {
    text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' ')).collect()
}

/// Returns true for metrics that need resolvers, stick tables or health checks. The test configuration has
/// none of these.
fn is_unused(name: &str) -> bool {
    name.starts_with("resolver_")
        || name.starts_with("sticktable_")
        || ["server_check_code", "server_check_duration_seconds", "server_check_status"].contains(&name)
}

#[test]
fn names_and_types_match_haproxy() {
    let text = scrape("");
    let ours = types(&text);
    let theirs = include_str!("testdata/names.txt").lines().filter_map(|line| line.split_once(' '));
    let mut known = BTreeSet::new();
    for (name, kind) in theirs {
        let full = format!("haproxy_{name}");
        match ours.get(full.as_str()) {
            Some(ours) => assert_eq!(*ours, kind, "{name}"),
            None => assert!(is_unused(name), "{name} is missing"),
        }
        known.insert(full);
    }
    for name in ours.keys().filter(|name| !name.starts_with("lb_")) {
        assert!(known.contains(*name), "{name} is not a HAProxy metric");
    }
}

#[test]
fn dashboard_metrics_exist() {
    let text = scrape("");
    let ours = types(&text);
    for name in include_str!("testdata/dashboard.txt").lines() {
        let short = name.strip_prefix("haproxy_").unwrap();
        assert!(ours.contains_key(name) || is_unused(short), "{name}");
    }
}

#[test]
fn name_servers_have_metrics() {
    let text = "resolvers dns\n nameserver d 127.0.0.1:53\n";
    let plan = Arc::new(lb_proxy::testing::plan(text, None).unwrap());
    let query = Query::parse("scope=resolver").unwrap();
    let text = scrape_from(&Arc::new(Source { plan, process: process(), query }));
    assert!(text.contains("haproxy_resolver_sent{resolver=\"dns\",nameserver=\"d\"} 0\n"), "{text}");
    let theirs = include_str!("testdata/names.txt").lines().filter(|line| line.starts_with("resolver_"));
    let ours = types(&text);
    assert!(theirs.clone().count() == ours.len() && ours.len() == 16);
    for (name, kind) in theirs.filter_map(|line| line.split_once(' ')) {
        assert_eq!(ours.get(format!("haproxy_{name}").as_str()), Some(&kind), "{name}");
    }
}

#[test]
fn sources_exist() {
    for metric in metric::METRICS {
        assert!(COLUMNS.iter().any(|column| column.name == metric.column), "{}", metric.name);
    }
    for metric in metric::PROCESS_METRICS {
        if let metric::ValueSource::Field(name) = metric.source {
            assert!(FIELDS.iter().any(|field| field.name == name), "{name}");
        }
    }
    for family in family::all() {
        let valid = prometheus::core::Desc::new(
            family.name(),
            family.help().to_owned(),
            Vec::new(),
            Default::default(),
        );
        assert!(valid.is_ok(), "{}", family.name());
    }
}

#[test]
fn no_metric_in_seconds_is_described_in_milliseconds() {
    for family in family::all().filter(|family| family.name().contains("_seconds")) {
        assert!(!family.help().contains("millisecond"), "{}", family.name());
    }
}

#[test]
fn labels_and_values_match_haproxy() {
    let text = scrape("");
    for line in [
        "haproxy_server_status{proxy=\"be\",server=\"s1\",state=\"UP\"} 1",
        "haproxy_server_status{proxy=\"be\",server=\"s3\",state=\"MAINT\"} 1",
        "haproxy_backend_status{proxy=\"be\",state=\"UP\"} 1",
        "haproxy_backend_agg_server_status{proxy=\"be\",state=\"MAINT\"} 1",
        "haproxy_frontend_http_responses_total{proxy=\"fe\",code=\"other\"} 0",
        "haproxy_server_limit_sessions{proxy=\"be\",server=\"s1\"} 10",
        "haproxy_server_limit_sessions{proxy=\"be\",server=\"s2\"} NaN",
        "haproxy_server_last_session_seconds{proxy=\"be\",server=\"s1\"} -1",
        "haproxy_server_downtime_seconds_total{proxy=\"be\",server=\"s2\"} NaN",
        "haproxy_process_node{node=\"n1\"} 1",
        "haproxy_process_build_info{version=\"3.5-test\"} 1",
        "lb_server_total_time_seconds_count{proxy=\"be\",server=\"s1\"} 0",
        "lb_backend_queue_time_seconds_bucket{proxy=\"be\",le=\"+Inf\"} 0",
    ] {
        assert!(text.lines().any(|found| found == line), "{line}\n{text}");
    }
}

#[test]
fn rows_of_several_batches_appear_once_under_one_header() {
    let listen =
        |n| format!("listen l{n}\n bind 127.0.0.1:{} name b{n}\n server s{n} 127.0.0.1:1\n", 2000 + n);
    let text = "defaults\n option socket-stats\n".to_owned() + &(0..300).map(listen).collect::<String>();
    let plan = Arc::new(lb_proxy::testing::plan(&text, None).unwrap());
    let source = Arc::new(Source { plan, process: process(), query: Query::parse("").unwrap() });
    assert_each_row_appears_once(&scrape_from(&source));
    assert!(scrape_from(&source).contains("\nhaproxy_listener_res_bytes_out_total{"));
    let stalled: Vec<_> = (0..100).map(|_| rows::Rows::new(query::Scope::Server, &source.plan)).collect();
    assert!(stalled.iter().filter(|rows| rows.is_reusable_for(query::Scope::Server)).count() <= 4);
    assert_each_row_appears_once(&scrape_from(&source));
}

fn assert_each_row_appears_once(text: &str) {
    for (scope, label) in [("frontend", "proxy=\"l"), ("listener", "listener=\"b"), ("server", "server=\"s")]
    {
        let name = format!("haproxy_{scope}_current_sessions");
        let lines: Vec<&str> = text.lines().filter(|line| line.contains(&name)).collect();
        assert_eq!(lines.len(), 302, "{scope}");
        assert!(lines[2..].iter().enumerate().all(|(n, line)| line.contains(&format!("{label}{n}\"}}"))));
    }
}

#[test]
fn query_filters_metrics() {
    assert!(Query::parse("scope=foo").is_none() && Query::parse("scope").is_none());
    assert_eq!(scrape("scope="), "");
    // No listener in the test configuration has `option socket-stats`.
    assert_eq!(scrape("scope=listener"), "");
    assert_eq!(types(&scrape("scope=*")), types(&scrape("foo=bar")));
    let text = scrape("scope=%73erver&no-maint");
    assert!(text.contains("server=\"s1\"") && !text.contains("server=\"s3\"") && !text.contains("_process_"));
    let text = scrape("metrics=haproxy_process_nbthread,backend_active_servers");
    assert_eq!(types(&text).len(), 2);
    assert!(!scrape("metrics=-haproxy_server_status").contains("haproxy_server_status"));
}

#[test]
fn no_server_histograms_omits_nothing_else() {
    let full = scrape("");
    let reduced = scrape("no-server-histograms");
    let kept = types(&reduced);
    let omitted: Vec<&str> = types(&full).into_keys().filter(|name| !kept.contains_key(name)).collect();
    let expected =
        ["connect", "queue", "response", "total"].map(|stage| format!("lb_server_{stage}_time_seconds"));
    assert_eq!(omitted, expected);
}

#[test]
fn times_fall_into_buckets() {
    let plan = plan();
    let now = Instant::now();
    let mut times = Times::begin(now, SystemTime::now());
    times.request = Some(now);
    times.dequeued = Some(now + Duration::from_micros(300));
    let server = plan.backends.load()[0].servers.load()[0].clone();
    let latency = server.counters.mine().latency.get_or_init(Box::default);
    latency.record(&times, now + Duration::from_secs(20));
    let query = Query::parse("scope=server").unwrap();
    let text = scrape_from(&Arc::new(Source { plan, process: process(), query }));
    let labels = "proxy=\"be\",server=\"s1\"";
    for line in [
        format!("lb_server_queue_time_seconds_bucket{{{labels},le=\"0.00025\"}} 0"),
        format!("lb_server_queue_time_seconds_bucket{{{labels},le=\"0.0005\"}} 1"),
        format!("lb_server_queue_time_seconds_sum{{{labels}}} 0.0003"),
        format!("lb_server_connect_time_seconds_count{{{labels}}} 0"),
        format!("lb_server_total_time_seconds_bucket{{{labels},le=\"10\"}} 0"),
        format!("lb_server_total_time_seconds_bucket{{{labels},le=\"+Inf\"}} 1"),
        format!("lb_server_total_time_seconds_sum{{{labels}}} 20"),
    ] {
        assert!(text.lines().any(|found| found == line), "{line}");
    }
}
