//! API routes for the web console's traffic charts, topology map and server search. The responses are truncated or
//! paged, so that their size does not grow with the configuration.

use super::problems::Row;
use crate::call::{Call, text};
use crate::history;
use crate::message::{Result, reply};
use crate::record::{UpTo, fields, record};
use crate::route::{Route, read};
use crate::shape::Shape::Choice;
use haproxy_cfg_parser::model::Mode;
use lb_engine::status::load::{has_computed_targets, targets};
use lb_engine::status::with_history;
use lb_proxy::change::ActivePlan;
use lb_proxy::model::proxy::{Backend, Frontend, latency};
use lb_proxy::model::server::Server;
use lb_wire::clock;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Maximum number of frontends, and of backends, in the topology.
const MAX_SECTIONS: usize = 30;
/// Maximum number of servers per backend, and of addresses per frontend, in the topology.
const MAX_MEMBERS: usize = 8;
/// Errors per second below which they count as having faded away.
const MIN_ERROR_RATE: f64 = 0.005;
const PAGE_SIZE: usize = 50;

record! {
    struct ServerView {
        backend: String,
        name: String,
        address: String,
        state: &'static str = Choice("up down drain maint"),
        weight: u32,
        rate: u64,
        sessions: u32,
        check: Option<String>,
        /// Seconds since the last check.
        check_age: Option<u64>,
        /// Whether it is the only usable server of its backend.
        is_last: Option<bool>,
        load: Row,
    }

    struct ServerPage {
        total: usize,
        servers: Vec<ServerView>,
    }

    struct FrontendView {
        name: String,
        addresses: BTreeSet<String>,
        backends: Vec<String>,
        has_computed_backends: bool,
        rate: u64,
        /// The recent requests per second. `rate` covers one second, and is rounded down.
        mean_rate: f64,
    }

    struct BackendView {
        name: String,
        rate: u64,
        mean_rate: f64,
        usable: usize,
        down: usize,
        total: usize,
        servers: Vec<ServerView>,
    }

    struct Topology {
        frontends: Vec<FrontendView>,
        backends: Vec<BackendView>,
        omitted: usize,
        servers: usize,
        usable: usize,
    }

    struct Traffic {
        interval: u64,
        latency_bounds_us: [u64; latency::BOUNDS.len()],
        samples: Vec<history::Sample>,
    }
}

pub(super) const ROUTES: &[Route] = &[
    read(
        "GET /lb/v1/traffic",
        "Show the requests, errors and response times of the last 15 minutes",
        |call| Box::pin(traffic(call)),
    )
    .query(fields! { after: Option<i64> })
    .replies::<Traffic>(),
    read("GET /lb/v1/topology", "Show the frontends and backends, those with problems first", |call| {
        Box::pin(topology(call))
    })
    .query(fields! { search: Option<String> })
    .replies::<Topology>(),
    read("GET /lb/v1/servers", "Search all servers by backend, name, address or state", |call| {
        Box::pin(servers(call))
    })
    .query(fields! { search | first: Option<String>, offset: Option<UpTo<{ u32::MAX as u64 }>> })
    .replies::<ServerPage>(),
];

async fn traffic(call: &Call) -> Result {
    let samples = history::after(&call.context.active_plan, call.query["after"].as_u64().unwrap_or(0));
    reply(Traffic { interval: history::INTERVAL_SECONDS, latency_bounds_us: latency::BOUNDS, samples })
}

fn state(server: &Server) -> &'static str {
    if server.in_maintenance() {
        "maint"
    } else if !server.up() {
        "down"
    } else if server.draining() {
        "drain"
    } else {
        "up"
    }
}

fn address(server: &Server) -> String {
    let current = server.address();
    current.ip().map_or_else(
        || server.config.address_text.clone(),
        |ip| std::net::SocketAddr::new(ip, current.port()).to_string(),
    )
}

fn describe_server(server: &Server, active_plan: &ActivePlan) -> ServerView {
    let check = server.check.as_ref().map(|probe| {
        let report = &probe.last().report;
        let mut text = report.status.text().to_owned();
        if report.code != 0 {
            text += &format!(", {}", report.code);
        }
        if let Some(time) = report.duration {
            text += &format!(", {time} ms");
        }
        text
    });
    ServerView {
        backend: server.backend.to_string(),
        name: server.name.clone(),
        address: address(server),
        state: state(server),
        weight: server.weight(),
        rate: server.counters.rate(clock::millis(), |thread| &thread.sess_rate),
        sessions: server.served.load(Relaxed),
        check,
        check_age: server.check.as_ref().and_then(|probe| probe.age()).map(|age| age.as_secs()),
        is_last: None,
        load: with_history(active_plan, |history| Row::from_server(server, history)),
    }
}

/// Moves the servers that `first` lists to the front, in its order. Each word is `BACKEND/SERVER` or `state:STATE`.
///
/// The client chooses the order, because nodes that sorted by their own load would return different pages.
fn move_to_front(servers: &mut [Arc<Server>], first: &str) {
    let ranks: HashMap<&str, usize> = first.split_whitespace().zip(0..).collect();
    let rank = |word: String| ranks.get(word.as_str()).copied().unwrap_or(usize::MAX);
    servers.sort_by_cached_key(|server| {
        let by_name = rank(format!("{}/{}", server.backend, server.name));
        let by_state = rank(format!("state:{}", state(server)));
        by_name.min(by_state)
    });
}

async fn servers(call: &Call) -> Result {
    let search = text(&call.query, "search").to_lowercase();
    let offset = call.query["offset"].as_u64().unwrap_or(0) as usize;
    let matches_search = |server: &Server| {
        // The console shows the whole word, which starts with the state's short name.
        let state_word = match state(server) {
            "drain" => "draining",
            "maint" => "maintenance",
            whole => whole,
        };
        let line = format!("{}/{} {} state:{state_word}", server.backend, server.name, address(server))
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
            backend
                .servers
                .load()
                .iter()
                .filter(|server| search.is_empty() || matches_search(server))
                .cloned(),
        );
    }
    move_to_front(&mut found, text(&call.query, "first"));

    let page = Vec::from_iter(found.iter().skip(offset).take(PAGE_SIZE).map(|server| {
        let has_other = |backend: Arc<Backend>| {
            backend.servers.load().iter().any(|other| other.usable() && other.name != server.name)
        };
        let is_last = server.usable() && !call.plan().backends.find(&server.backend).is_some_and(has_other);
        ServerView { is_last: Some(is_last), ..describe_server(server, &call.context.active_plan) }
    }));
    reply(ServerPage { total: found.len(), servers: page })
}

fn describe_frontend(frontend: &Frontend, shown: &BTreeSet<&str>, active_plan: &ActivePlan) -> FrontendView {
    let addresses = frontend
        .listeners
        .iter()
        .filter_map(|listener| Some(listener.upgrade()?.address.clone()))
        .take(MAX_MEMBERS);
    let is_http = frontend.mode == Mode::Http;
    FrontendView {
        name: frontend.name.clone(),
        addresses: addresses.collect(),
        backends: targets(frontend).intersection(shown).map(ToString::to_string).collect(),
        has_computed_backends: has_computed_targets(frontend),
        mean_rate: with_history(active_plan, |history| history.of_frontend(frontend).rate()),
        rate: frontend
            .stats
            .counters
            .rate(clock::millis(), |thread| if is_http { &thread.req_rate } else { &thread.sess_rate }),
    }
}

struct Health<'a> {
    backend: &'a Backend,
    usable: usize,
    down: usize,
    total: usize,
}

impl<'a> Health<'a> {
    fn new(backend: &'a Backend) -> Self {
        let all = backend.servers.load();
        let usable = all.iter().filter(|server| server.usable());
        let down = all.iter().filter(|server| state(server) == "down");
        Self { backend, usable: usable.count(), down: down.count(), total: all.len() }
    }

    fn describe(&self, active_plan: &ActivePlan) -> BackendView {
        let Self { backend, usable, down, total } = *self;
        let mut servers = Vec::from_iter(backend.servers.load().iter().cloned());
        if servers.len() > MAX_MEMBERS {
            // Servers that are down come first, then those that fail requests.
            with_history(active_plan, |history| {
                servers.sort_by_cached_key(|server| {
                    (state(server) != "down", history.of_server(server).error_rate() < MIN_ERROR_RATE)
                });
            });
        }
        let servers = Vec::from_iter(
            servers.iter().take(MAX_MEMBERS).map(|server| describe_server(server, active_plan)),
        );
        let rate = backend.stats.counters.rate(clock::millis(), |thread| &thread.sess_rate);
        let mean_rate = with_history(active_plan, |history| history.of_backend(backend).rate());
        BackendView { name: backend.name.clone(), rate, mean_rate, usable, down, total, servers }
    }
}

async fn topology(call: &Call) -> Result {
    let plan = call.plan();
    let search = text(&call.query, "search").trim().to_lowercase();
    let matches_search = |name: &str| search.is_empty() || name.to_lowercase().contains(&search);

    let snapshot = plan.backends.snapshot();
    let mut backends: Vec<_> = snapshot.iter().map(|backend| Health::new(backend)).collect();
    let servers = backends.iter().map(|health| health.total).sum();
    let usable = backends.iter().map(|health| health.usable).sum();

    // Show the backends that match, and those behind a frontend that matches.
    let reached: BTreeSet<&str> = plan
        .frontends
        .iter()
        .filter(|frontend| matches_search(&frontend.name))
        .flat_map(|frontend| targets(frontend))
        .collect();
    backends.retain(|health| {
        matches_search(&health.backend.name) || reached.contains(health.backend.name.as_str())
    });
    if backends.len() > MAX_SECTIONS {
        // Backends without a usable server come first, then those that fail requests or have a server that is down.
        with_history(&call.context.active_plan, |history| {
            backends.sort_by_cached_key(|health| {
                let is_free_of_errors = history.of_backend(health.backend).error_rate() < MIN_ERROR_RATE;
                (health.usable > 0 || health.total == 0, is_free_of_errors, health.down == 0)
            });
        });
    }
    let shown: BTreeSet<&str> =
        backends.iter().take(MAX_SECTIONS).map(|health| health.backend.name.as_str()).collect();

    let mut frontends = Vec::from_iter(
        plan.frontends
            .iter()
            .filter(|frontend| matches_search(&frontend.name) || !targets(frontend).is_disjoint(&shown)),
    );
    // Frontends that lead to a shown backend come first.
    frontends.sort_by_cached_key(|frontend| targets(frontend).is_disjoint(&shown));

    reply(Topology {
        frontends: frontends
            .iter()
            .take(MAX_SECTIONS)
            .map(|frontend| describe_frontend(frontend, &shown, &call.context.active_plan))
            .collect(),
        backends: backends
            .iter()
            .take(MAX_SECTIONS)
            .map(|health| health.describe(&call.context.active_plan))
            .collect(),
        omitted: frontends.len().saturating_sub(MAX_SECTIONS) + backends.len() - shown.len(),
        servers,
        usable,
    })
}
