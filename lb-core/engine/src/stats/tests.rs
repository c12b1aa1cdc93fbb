#![allow(clippy::unwrap_used, clippy::expect_used)]

use super::*;
use haproxy_cfg_parser::model;
use lb_proxy::compile::{Plan, Variables, check_settings};
use lb_proxy::model::balance::Balance;
use lb_proxy::model::check::Announcer;
use lb_proxy::model::proxy::{Backend, Backends, Frontend, Logging, ProxyStats, RetryOn, Rules};
use lb_proxy::model::server::{Server, ServerList, ServerPool, testing};
use lb_wire::net::ServerAddress;
use lb_wire::thread::{Limit, RateLimit};
use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

fn frontend(name: &str, id: u32, mode: model::Mode) -> Arc<Frontend> {
    Arc::new(Frontend {
        switch_places: Box::default(),
        route_guard: None,
        refuses_miscased_methods: false,
        cases: None,
        compression: None,
        filters: Box::default(),
        extras: None,
        status_codes: Default::default(),
        name: name.into(),
        description: None,
        id,
        mode,
        rate_limit: 0,
        connections: Arc::new(Limit::new(1000)),
        gate: Arc::default(),
        maxconn: 1000,
        keeps_idle: false,
        turns_to_h2: false,
        probes: None,
        timeouts: model::Timeouts::default(),
        options: model::Options::default(),
        forwardfor: None,
        originalto: None,
        rules: Rules::default(),
        inspect_delay: None,
        asks_kernel: false,
        reads_http: false,
        switching: vec![],
        switch_selector: None,
        backends: OnceLock::new(),
        default_backend: OnceLock::new(),
        log: Logging::default(),
        replies: Arc::default(),
        monitor_uri: None,
        monitor_fail: vec![],
        page: None,
        request_captures: vec![],
        response_captures: vec![],
        cookie_capture: None,
        unique_id: Default::default(),
        stats: Arc::new(ProxyStats::new(1)),
        listeners: vec![],
    })
}

fn backend(
    name: &str,
    id: u32,
    mode: model::Mode,
    algorithm: &'static str,
    fullconn: u32,
    lines: Vec<model::ServerLine>,
) -> Arc<Backend> {
    let stats = Arc::new(ProxyStats::new(1));
    let pool = ServerPool::new(stats.clone(), fullconn, false);
    let servers: Vec<_> = lines
        .into_iter()
        .zip(1u32..)
        .map(|(line, sid)| {
            let address = match line.address_text.parse() {
                Ok(address) => ServerAddress::Inet(address),
                Err(_) => ServerAddress::Abstract(Arc::new("foo".into())),
            };
            Arc::new(Server::new(line, name, sid, address, pool.clone(), 1))
        })
        .collect();
    let lineup = Arc::new(ServerList::new(servers.clone()));
    let announcer = Announcer {
        kind: "backend",
        name: name.into(),
        logger: None,
        log_checks: false,
        mailbox: None,
        stats: Arc::clone(&stats),
        servers: Arc::downgrade(&lineup),
    };
    let mut proxy = testing::proxy();
    proxy.balance = Some(model::Balance { algorithm, args: vec![], expr: None, place: testing::place() });
    let balance = Balance::new(&proxy, &servers, None).unwrap();
    Arc::new(Backend {
        dynamic_cookie: Default::default(),
        cases: None,
        compression: None,
        filters: Box::default(),
        extras: None,
        stick: Vec::new(),
        published: Arc::new(true.into()),
        name: name.into(),
        description: None,
        id,
        section: None,
        mode,
        probes: None,
        timeouts: model::Timeouts::default(),
        options: model::Options::default(),
        forwarded: None,
        forwardfor: None,
        originalto: None,
        rules: Rules::default(),
        page: None,
        inspect_delay: None,
        response_delay: None,
        listen_rules: None,
        reads_http: false,
        rdp_cookie: None,
        use_server: vec![],
        server_selector: None,
        servers: lineup,
        discoveries: Vec::new(),
        watches: Default::default(),
        check_index: Default::default(),
        checks: 0,
        announcer: Arc::new(announcer),
        pool,
        balance,
        retries: 3,
        retry_on: RetryOn::default(),
        cookie: None,
        http_reuse: model::HttpReuse::Safe,
        fullconn,
        replies: Arc::default(),
        logger: None,
        stats,
    })
}

fn line(name: &str, address: &str, edit: impl Fn(&mut model::ServerLine)) -> model::ServerLine {
    let mut line = testing::line(name, 1);
    line.address_text = address.into();
    edit(&mut line);
    line
}

/// Builds the configuration that HAProxy was running when the output in `testdata` was recorded.
#[allow(clippy::too_many_lines, reason = "a list of counter values")]
pub(crate) fn plan() -> Arc<Plan> {
    use model::Mode::{Http, Tcp};
    let mut be = backend(
        "be",
        3,
        Http,
        "roundrobin",
        100,
        vec![
            line("s1", "127.0.0.1:8080", |line| {
                line.cookie = Some("c1".into());
                line.maxconn = Some(10);
                line.maxqueue = Some(5);
            }),
            line("s2", "127.0.0.1:8081", |line| {
                line.weight = 5;
                line.backup = true;
            }),
            line("s3", "abns@foo", |line| line.disabled = true),
        ],
    );
    Arc::get_mut(&mut be).unwrap().cookie = Some(model::Cookie {
        name: "SRV".into(),
        mode: Some(model::CookieMode::Insert),
        indirect: false,
        nocache: false,
        postonly: false,
        preserve: false,
        httponly: false,
        secure: false,
        domains: vec![],
        maxidle: None,
        maxlife: None,
        dynamic: false,
        attrs: vec![],
        place: testing::place(),
    });
    let st = vec![line("x", "127.0.0.1:1", |_| {}), line("y", "127.0.0.1:1", |line| line.weight = 20)];
    let backends = vec![
        be,
        backend("st", 4, Http, "source", 1, st),
        backend("li", 5, Tcp, "roundrobin", 100, vec![line("z", "127.0.0.1:9", |_| {})]),
    ];
    Arc::new(Plan {
        tuning: lb_wire::tuning::current(),
        maxconn_reserve: 0,
        compression_rate: 0.into(),
        hardening: Default::default(),
        http_client: Arc::default(),
        modules: Default::default(),
        peers: Vec::new(),
        tables: Default::default(),
        http2: lb_wire::http::h2::Limits {
            total: 0,
            streams: 100,
            window: 65_536,
            table: 4096,
            head: 16_384,
            headers: 101,
            glitches: 0,
        },
        pipes: 0,
        threads: 1,
        bufsize: 16384,
        large_bufsize: 1 << 20,
        maxrewrite: 1024,
        shows_bodies: false,
        shows_answers: false,
        max_headers: 101,
        connection_rate: RateLimit::new(1, 0),
        session_rate: RateLimit::new(1, 0),
        tls_rate: RateLimit::new(1, 0),
        store: Arc::default(),
        acmes: Vec::new(),
        tls_keys: [RateLimit::new(1, 0), RateLimit::new(1, 0)],
        tls_max: 0,
        connections: Arc::new(Limit::new(1000)),
        maxconn: 1000,
        binds: vec![],
        frontends: vec![frontend("fe", 2, Http), frontend("li", 5, Tcp)],
        references: vec![],
        resolvers: vec![],
        rings: vec![],
        outlets: vec![],
        backends: Arc::new(Backends::new(backends)),
        checks: check_settings(&model::Config::default(), &lb_proxy::testing::options(None)),
        tracking: vec![],
        inputs: Default::default(),
        inheritance: Default::default(),
        variables: Variables::default(),
        config: Arc::new(model::Config {
            proxies: [
                (model::ProxyKind::Frontend, "fe"),
                (model::ProxyKind::Backend, "be"),
                (model::ProxyKind::Backend, "st"),
                (model::ProxyKind::Listen, "li"),
            ]
            .map(|(kind, name)| {
                let mut proxy = testing::proxy();
                proxy.kind = kind;
                proxy.name = name.into();
                proxy
            })
            .into(),
            ..model::Config::default()
        }),
        saved: Default::default(),
        pinned: Default::default(),
        referenced_backends: Default::default(),
        directory: Default::default(),
        header_cases: None,
        revised: tokio::sync::watch::Sender::default(),
        list_cache: Arc::default(),
        permit: Default::default(),
        permits: Default::default(),
        generation: 0,
        hard_stop_after: None,
    })
}

pub(crate) fn process() -> Arc<Process> {
    Arc::new(Process {
        product: "HAProxy".into(),
        version: "3.5-test".into(),
        release_date: "2026/11/01".into(),
        pid: 42,
        node: "n1".into(),
        description: Some("a \"description\"".into()),
        // In the future, so that the uptime stays zero.
        started: SystemTime::now() + std::time::Duration::from_secs(3600),
        files: AtomicU32::new(2064),
        hard_maxconn: AtomicU32::new(1000),
        warnings: AtomicU32::new(0),
        startup_logs: String::new(),
        environment: vec![("HOME".into(), "/root".into()), ("A".into(), String::new())],
        sockets: vec![("unix@/run/a".into(), "admin")],
    })
}

/// Columns whose values depend on the current time.
const TIMED: &[&str] = &["lastchg"];

fn print_stat(filter: RowFilter, style: Style) -> String {
    let plan = plan();
    let walk = row::Walk::new(&plan);
    let mut pieces = print::stream_stat(plan, walk, Arc::default(), style, move |row| filter.wants(row));
    let mut text = String::new();
    loop {
        let mut piece = String::new();
        let has_more = pieces.next(&mut piece);
        text.push_str(&piece);
        if !has_more {
            return text;
        }
    }
}

#[test]
fn values_match_haproxy() {
    let style = Style { private: true, ..Style::default() };
    let ours = print_stat(RowFilter::default(), style);
    let table = |text: &str| -> Vec<Vec<String>> {
        text.lines().map(|line| line.trim_start_matches("# ").split(',').map(Into::into).collect()).collect()
    };
    let ours = table(&ours);
    let theirs = table(include_str!("testdata/stat-2.6.12.csv"));
    assert_eq!(ours.len(), theirs.len());
    let mut skipped = BTreeSet::new();
    for (our_row, their_row) in ours.iter().zip(&theirs).skip(1) {
        let their: HashMap<&str, &str> =
            theirs[0].iter().map(String::as_str).zip(their_row.iter().map(String::as_str)).collect();
        for (name, value) in ours[0].iter().zip(our_row) {
            let Some(expected) = their.get(name.as_str()) else { continue };
            if value.is_empty()
                && !expected.is_empty()
                && !name.starts_with("h1_")
                && !name.starts_with("h2_")
            {
                skipped.insert(name.clone());
            } else if !value.is_empty() && !TIMED.contains(&name.as_str()) {
                assert_eq!(value, expected, "{name} of {},{}", our_row[0], our_row[1]);
            }
        }
    }
    assert!(skipped.is_empty(), "{skipped:?}");
}

/// Columns that later versions of HAProxy print and 2.6 does not.
const NEWER: [&str; 10] = [
    ".srid.1:MGP:u32:0",
    ".req_other.1:MCP:u64:0",
    ".h3sess.1:MCP:u64:0",
    ".h3req.1:MCP:u64:0",
    ".cache_hint_hits.1:MCP:u64:0",
    ".sess_other.1:MCP:u64:0",
    ".h1sess.1:MCP:u64:0",
    ".h1req.1:MCP:u64:0",
    ".h2sess.1:MCP:u64:0",
    ".h2req.1:MCP:u64:0",
];

#[test]
fn typed_lines_match_haproxy() {
    let style = Style { typed: true, private: true, ..Style::default() };
    let ours = print_stat(RowFilter::default(), style);
    let theirs: BTreeSet<String> = include_str!("testdata/stat-2.6.12.typed").lines().map(shape).collect();
    for line in ours.lines() {
        let newer = NEWER.iter().any(|end| line.ends_with(end));
        // The recording lacks the columns of the protocol modules, and the bytes by direction.
        let newer = newer || [".h1_", ".h2_", ".ssl_"].iter().any(|prefix| line.contains(prefix));
        let newer = newer || [".reqb", ".resb"].iter().any(|prefix| line.contains(prefix));
        assert!(newer || theirs.contains(&shape(line)), "{line}");
    }
}

/// Normalises a line of `show stat typed` output by removing the column position, which depends on the
/// modules built into HAProxy, and any time-dependent value.
fn shape(line: &str) -> String {
    let mut parts: Vec<&str> = line.splitn(6, '.').collect();
    parts.remove(3);
    let shape = parts.join(".");
    if TIMED.iter().any(|name| parts[3] == *name) { shape.rsplit_once(':').unwrap().0.into() } else { shape }
        // HAProxy 2.6 mistakenly tags backend rates as gauges.
        .replace("rate.1:MGP", "rate.1:MRP")
        .replace("rate_max.1:MGP", "rate_max.1:MMP")
        .replace("act.1:MGP", "act.1:SGP")
        .replace("bck.1:MGP", "bck.1:SGP")
}

#[test]
fn bytes_by_direction_have_values() {
    let text = print_stat(RowFilter::default(), Style { typed: true, ..Style::default() });
    for name in [".reqbin.", ".reqbout.", ".resbin.", ".resbout."] {
        assert_eq!(text.matches(name).count(), text.matches(".bin.").count(), "{name}");
    }
}

#[test]
fn columns_are_described_and_unique() {
    let names: BTreeSet<_> = COLUMNS.iter().map(|column| column.name).collect();
    assert_eq!((names.len(), COLUMNS.len()), (COLUMNS.len(), 146));
    let names: BTreeSet<_> = FIELDS.iter().map(|field| field.name).collect();
    assert_eq!(names.len(), FIELDS.len());
    assert!(COLUMNS.iter().all(|column| !column.doc.is_empty()) && FIELDS.iter().all(|f| !f.doc.is_empty()));
}

#[test]
fn users_do_not_see_addresses() {
    let text = print_stat(RowFilter::default(), Style::default());
    assert!(!text.contains("127.0.0.1") && !text.contains("c1") && !text.contains("roundrobin"));
}

#[test]
fn rows_are_selected() {
    let names = |only: RowFilter| -> Vec<String> {
        let plan = plan();
        rows(&plan, only)
            .iter()
            .map(|row| format!("{}{}{}", row.letter(), row.proxy_id(), row.id()))
            .collect()
    };
    let all = ["F20", "S31", "S32", "S33", "B30", "S41", "S42", "B40", "F50", "S51", "B50"];
    assert_eq!(names(RowFilter::default()), all);
    assert_eq!(names(RowFilter { proxy: Some(3), kinds: 4, ..RowFilter::default() }), ["S31", "S32", "S33"]);
    assert_eq!(names(RowFilter { server: Some(3), kinds: 4, ..RowFilter::default() }), ["S33"]);
    assert_eq!(names(RowFilter { up: true, proxy: Some(3), ..RowFilter::default() }), ["S31", "S32", "B30"]);
    assert_eq!(
        names(RowFilter { no_maint: true, proxy: Some(3), ..RowFilter::default() }),
        ["S31", "S32", "B30"]
    );
}

#[test]
fn json_has_haproxys_shape() {
    let style = Style { json: true, ..Style::default() };
    let text = print_stat(RowFilter { proxy: Some(2), ..RowFilter::default() }, style);
    let first = "[[{\"objType\":\"Frontend\",\"proxyId\":2,\"id\":0,\"field\":{\"pos\":0,\"name\":\"pxname\"},\
                 \"processNum\":1,\"tags\":{\"origin\":\"Key\",\"nature\":\"Name\",\"scope\":\"Service\"},\
                 \"value\":{\"type\":\"str\",\"value\":\"fe\"}},";
    assert!(text.starts_with(first), "{text}");
    assert!(text.ends_with("}]]\n"));
    let text = print_info(&plan(), &process(), style);
    assert!(text.contains("\"value\":\"a \\\"description\\\"\""), "{text}");
    assert!(text.contains("{\"field\":{\"pos\":3,\"name\":\"Nbthread\"},\"processNum\":1,\"tags\":{\"origin\":\"Config\",\"nature\":\"Gauge\",\"scope\":\"Service\"},\"value\":{\"type\":\"u32\",\"value\":1}}"));
}

/// `show info` must print the same fields as HAProxy, in the same order. Two differences are allowed: lb
/// lacks the `Patterns*` fields, and prints `description` even when it is unset.
#[test]
fn info_has_haproxys_lines_in_its_order() {
    let text = print_info(&plan(), &process(), Style::default());
    let ours: Vec<&str> = text.lines().filter_map(|line| line.split(':').next()).collect();
    // The program sets the identifiers.
    let theirs = include_str!("testdata/info-3.5.txt").lines().filter(|name| !name.ends_with("_id"));
    let ours: Vec<&str> = ours.into_iter().filter(|name| *name != "description").collect();
    assert_eq!(ours, theirs.collect::<Vec<_>>());
}

#[test]
fn info_has_the_fields_hatop_needs() {
    let text = print_info(&plan(), &process(), Style::default());
    let names: BTreeSet<&str> =
        text.lines().filter_map(|line| line.split_once(": ")).map(|(name, _)| name).collect();
    for name in "Name Version Release_date Nbproc Process_num Pid Uptime Maxconn CurrConns Maxpipes PipesUsed Tasks Run_queue node".split(' ') {
        assert!(names.contains(name), "{name}");
    }
    assert!(text.contains("\nUptime: 0d 0h00m00s\nUptime_sec: 0\n"), "{text}");
    let typed = print_info(&plan(), &process(), Style { typed: true, desc: true, ..Style::default() });
    assert!(typed.starts_with("0.Name.1:POS:str:HAProxy:\"Product name\"\n"), "{typed}");
    let float = print_info(&plan(), &process(), Style { float: true, ..Style::default() });
    assert!(float.contains("\nUptime_sec: 0.0"), "{float}");
}
