//! Views of the traffic whose size does not grow with the configuration.

use crate::call::{Call, text};
use crate::history;
use crate::message::Result;
use crate::route::{Route, read};
use crate::shape::Shape;
use crate::shape::Shape::{Choice, Flag, Integer, List, Object, Text, UpTo};
use haproxy_cfg_parser::model::Mode;
use lb_core::clock;
use lb_core::proxy::{Backend, Frontend, SwitchTarget, latency};
use lb_core::server::Server;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

/// Frontends and backends in the map.
const MAX_SECTIONS: usize = 30;
/// Servers of a backend, and addresses of a frontend, in the map.
const MAX_MEMBERS: usize = 8;
const PAGE_SIZE: usize = 50;

const SERVER: Shape = Object(&[
    ("backend! name! address! check", Text),
    ("state!", Choice("up down drain maint")),
    ("weight! rate! sessions!", Integer),
]);
const FRONTEND: Shape = Object(&[
    ("name!", Text),
    ("addresses! backends!", List(&Text)),
    ("rate!", Integer),
    ("has_computed_backends!", Flag),
]);
const BACKEND: Shape =
    Object(&[("name!", Text), ("rate! usable! down! total!", Integer), ("servers!", List(&SERVER))]);
const MAP: Shape = Object(&[
    ("frontends!", List(&FRONTEND)),
    ("backends!", List(&BACKEND)),
    ("omitted! servers! usable!", Integer),
]);
const SAMPLE: Shape = Object(&[("time! requests! errors!", Integer), ("latency!", List(&Integer))]);

pub(super) const ROUTES: &[Route] = &[
    read(
        "GET /lb/v1/traffic",
        "Show the requests, errors and response times of the last 15 minutes",
        |call| Box::pin(traffic(call)),
    )
    .query(&[("after", Integer)])
    .returns(Object(&[
        ("interval!", Integer),
        ("latency_bounds_us!", List(&Integer)),
        ("samples!", List(&SAMPLE)),
    ])),
    read("GET /lb/v1/topology", "Show the frontends and backends, those with problems first", |call| {
        Box::pin(topology(call))
    })
    .query(&[("search", Text)])
    .returns(MAP),
    read("GET /lb/v1/servers", "Search all servers by backend, name, address or state", |call| {
        Box::pin(servers(call))
    })
    .query(&[("search", Text), ("offset", UpTo(u32::MAX as u64))])
    .returns(Object(&[("total!", Integer), ("servers!", List(&SERVER))])),
];

async fn traffic(call: &Call) -> Result {
    let samples = history::after(call.query["after"].as_u64().unwrap_or(0));
    Ok(json!({ "interval": history::INTERVAL_SECONDS, "latency_bounds_us": latency::BOUNDS, "samples": samples }).into())
}

fn state(server: &Server) -> &'static str {
    match () {
        () if server.in_maintenance() => "maint",
        () if !server.up() => "down",
        () if server.draining() => "drain",
        () => "up",
    }
}

fn address(server: &Server) -> String {
    let current = server.address();
    current.ip().map_or_else(
        || server.config.address_text.clone(),
        |ip| std::net::SocketAddr::new(ip, current.port()).to_string(),
    )
}

fn describe_server(server: &Server) -> Value {
    let check = server.check.as_ref().map(|probe| {
        let report = &probe.last().report;
        let details = [
            (report.code != 0).then(|| format!(", {}", report.code)),
            report.duration.map(|time| format!(", {time} ms")),
        ];
        report.status.text().to_owned() + &String::from_iter(details.into_iter().flatten())
    });
    json!({
        "backend": server.backend,
        "name": server.name,
        "address": address(server),
        "state": state(server),
        "weight": server.weight.load(Relaxed),
        "rate": server.counters.rate(clock::millis(), |own| &own.sess_rate),
        "sessions": server.served.load(Relaxed),
        "check": check,
    })
}

async fn servers(call: &Call) -> Result {
    let (search, offset) =
        (text(&call.query, "search").to_lowercase(), call.query["offset"].as_u64().unwrap_or(0) as usize);
    let is_wanted = |server: &Server| {
        let line = format!("{}/{} {} state:{}", server.backend, server.name, address(server), state(server))
            .to_lowercase();
        // `app/` names one backend, and must not find the servers of `webapp`.
        let is_path = |word: &str| word.find('/').is_some_and(|at| at > 0) && !word.contains('@');
        search
            .split_whitespace()
            .all(|word| if is_path(word) { line.starts_with(word) } else { line.contains(word) })
    };
    let mut found = Vec::new();
    for backend in call.plan().backends.snapshot().iter() {
        found.extend(
            backend.servers.load().iter().filter(|server| search.is_empty() || is_wanted(server)).cloned(),
        );
    }
    let page =
        Value::from_iter(found.iter().skip(offset).take(PAGE_SIZE).map(|server| describe_server(server)));
    Ok(json!({ "total": found.len(), "servers": page }).into())
}

/// Returns the names of the backends that a frontend can select, except for computed ones.
fn targets(frontend: &Frontend) -> BTreeSet<&str> {
    let fixed = frontend.switching.iter().filter_map(|switch| {
        if let SwitchTarget::Fixed(backend, _) = &switch.target { backend.get() } else { None }
    });
    fixed.chain(frontend.default_backend.get()).map(|backend| backend.name.as_str()).collect()
}

fn describe_frontend(frontend: &Frontend, shown: &BTreeSet<&str>) -> Value {
    let addresses = frontend
        .listeners
        .iter()
        .filter_map(|listener| Some(listener.upgrade()?.address.clone()))
        .take(MAX_MEMBERS);
    let is_http = frontend.mode == Mode::Http;
    json!({
        "name": frontend.name,
        "addresses": BTreeSet::from_iter(addresses),
        "backends": &targets(frontend) & shown,
        "has_computed_backends": frontend.switching.iter().any(|switch| matches!(switch.target, SwitchTarget::Computed(_))),
        "rate": frontend.stats.counters.rate(clock::millis(), |own| if is_http { &own.req_rate } else { &own.sess_rate }),
    })
}

struct Health<'a> {
    backend: &'a Backend,
    usable: usize,
    down: usize,
    total: usize,
}

impl<'a> Health<'a> {
    fn of(backend: &'a Backend) -> Self {
        let all = backend.servers.load();
        let (usable, down) = (
            all.iter().filter(|server| server.usable()),
            all.iter().filter(|server| state(server) == "down"),
        );
        Self { backend, usable: usable.count(), down: down.count(), total: all.len() }
    }

    fn describe(&self) -> Value {
        let Self { backend, usable, down, total } = self;
        let mut servers = Vec::from_iter(backend.servers.load().iter().cloned());
        if servers.len() > MAX_MEMBERS {
            servers.sort_by_cached_key(|server| state(server) != "down");
        }
        let servers =
            Value::from_iter(servers.iter().take(MAX_MEMBERS).map(|server| describe_server(server)));
        let rate = backend.stats.counters.rate(clock::millis(), |own| &own.sess_rate);
        json!({ "name": backend.name, "rate": rate, "usable": usable, "down": down, "total": total, "servers": servers })
    }
}

async fn topology(call: &Call) -> Result {
    let (plan, search) = (call.plan(), text(&call.query, "search").trim().to_lowercase());
    let (snapshot, is_wanted) =
        (plan.backends.snapshot(), |name: &str| search.is_empty() || name.to_lowercase().contains(&search));
    let mut backends = Vec::from_iter(snapshot.iter().map(|backend| Health::of(backend)));
    let (servers, usable) =
        backends.iter().fold((0, 0), |(servers, usable), own| (servers + own.total, usable + own.usable));
    let reached: BTreeSet<&str> = plan
        .frontends
        .iter()
        .filter(|frontend| is_wanted(&frontend.name))
        .flat_map(|frontend| targets(frontend))
        .collect();
    backends.retain(|own| is_wanted(&own.backend.name) || reached.contains(own.backend.name.as_str()));
    if backends.len() > MAX_SECTIONS {
        backends.sort_by_key(|own| (own.usable > 0 || own.total == 0, own.down == 0));
    }
    let shown: BTreeSet<&str> =
        backends.iter().take(MAX_SECTIONS).map(|own| own.backend.name.as_str()).collect();
    let mut frontends = Vec::from_iter(
        plan.frontends
            .iter()
            .filter(|frontend| is_wanted(&frontend.name) || !targets(frontend).is_disjoint(&shown)),
    );
    frontends.sort_by_cached_key(|frontend| targets(frontend).is_disjoint(&shown));
    Ok(json!({
        "frontends": Value::from_iter(frontends.iter().take(MAX_SECTIONS).map(|frontend| describe_frontend(frontend, &shown))),
        "backends": Value::from_iter(backends.iter().take(MAX_SECTIONS).map(Health::describe)),
        "omitted": frontends.len().saturating_sub(MAX_SECTIONS) + backends.len() - shown.len(),
        "servers": servers,
        "usable": usable,
    }).into())
}
