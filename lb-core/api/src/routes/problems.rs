//! The problems of all nodes, and the load that shows their cause.

use crate::call::{Call, text};
use crate::message::{Result, reply};
use crate::record::{fields, record};
use crate::route::{Route, Scope, read};
use crate::shape::Shape;
use crate::shape::Shape::Choice;
use lb_engine::status::{self, Report, Settings, load, load::History, load::Load};
use lb_proxy::base::problems::Problem;
use lb_proxy::compile::Plan;
use lb_proxy::model::proxy::Frontend;
use lb_proxy::model::server::Server;
use std::sync::atomic::Ordering::Relaxed;

/// Number of rows in a response.
const MAX_ROWS: usize = 25;

const STATE: Shape = Choice("ok warning critical");

record! {
    struct Entry {
        severity: String = STATE,
        code: String,
        object: String,
        text: String,
        remedy: String,
        since: Option<u64>,
        nodes: Vec<String>,
        last_error: Option<String>,
        last_change: Option<String>,
    }

    struct Problems {
        state: String = STATE,
        problems: Vec<Entry>,
        silenced: Vec<Entry>,
        /// What the responding node has checked, as phrases.
        checked: Vec<String>,
    }

    pub(super) struct Row {
        name: String,
        /// Requests and errors per second.
        rate: f64,
        errors: f64,
        /// The most frequent kind of error.
        cause: Option<&'static str>,
        latency_ms: Option<f64>,
        queued: u32,
        sessions: u32,
        /// For a frontend, its `maxconn`, and whether it accepts no client.
        limit: Option<u32>,
        is_stopped: Option<bool>,
    }

    struct Loads {
        total: usize,
        rows: Vec<Row>,
    }
}

pub(super) const ROUTES: &[Route] = &[
    read("GET /lb/v1/problems", "List the problems of all nodes, with their remedies", |call| {
        Box::pin(problems(call))
    })
    .scope(Scope::Cluster)
    .replies::<Problems>(),
    read("GET /lb/v1/load", "Show the recent errors, latency and queues, worst first", |call| {
        Box::pin(loads(call))
    })
    .query(fields! {
        kind: Option<String> = Choice("frontend backend server"),
        sort: Option<String> = Choice("errors latency queued sessions rate"),
        search: Option<String>,
    })
    .replies::<Loads>(),
];

async fn problems(call: &Call) -> Result {
    let entry =
        |Problem { severity, text, code, object, since, remedy, nodes, last_error, last_change }| Entry {
            severity: severity.word().to_lowercase(),
            code,
            object,
            text,
            remedy,
            since,
            nodes,
            last_error,
            last_change,
        };
    let Report { state, problems, silenced, checked } = status::report(&call.context).await;
    let problems = problems.into_iter().map(entry).collect();
    let silenced = silenced.into_iter().map(entry).collect();
    reply(Problems { state: state.word().to_lowercase(), problems, silenced, checked })
}

impl Row {
    fn new(name: String, load: &Load, queued: u32, sessions: u32) -> Self {
        Self {
            name,
            rate: load.rate(),
            errors: load.error_rate(),
            latency_ms: load.latency(),
            cause: (load.error_rate() > 0.005).then(|| load.cause()),
            limit: None,
            is_stopped: None,
            queued,
            sessions,
        }
    }

    pub(super) fn from_server(server: &Server, history: &History) -> Self {
        let name = format!("{}/{}", server.backend, server.name);
        Self::new(name, &history.of_server(server), server.queued.load(Relaxed), server.served.load(Relaxed))
    }

    /// Builds the row of a frontend, which has the queues and the mean latency of its backends.
    fn from_frontend(frontend: &Frontend, plan: &Plan, history: &History) -> Self {
        let mut queued: u32 = 0;
        let mut weighted_latency = 0.0;
        let mut rate = 0.0;
        for name in load::targets(frontend) {
            let Some(backend) = plan.backends.find(name) else { continue };
            queued = queued.saturating_add(load::queued(&backend));
            let load = history.of_backend(&backend);
            if let Some(latency) = load.latency() {
                weighted_latency += latency * load.rate();
                rate += load.rate();
            }
        }

        let sessions = frontend.connections.current();
        Self {
            latency_ms: (rate > 0.0).then(|| weighted_latency / rate),
            limit: Some(frontend.connections.max()),
            is_stopped: Some(!frontend.gate.is_open()),
            ..Self::new(frontend.name.clone(), &history.of_frontend(frontend), queued, sessions)
        }
    }

    fn key(&self, sort: &str) -> f64 {
        match sort {
            "latency" => self.latency_ms.unwrap_or(0.0),
            "queued" => self.queued.into(),
            "sessions" => self.sessions.into(),
            "rate" => self.rate,
            // Errors that have faded away do not count.
            _ => (self.errors * 100.0).round(),
        }
    }
}

/// Calls `visit` with the row of each object of this `kind`.
fn each_row(plan: &Plan, history: &History, kind: &str, mut visit: impl FnMut(Row)) {
    if kind == "frontend" {
        let settings = Settings::of(plan);
        for frontend in &plan.frontends {
            if settings.as_ref().is_none_or(|settings| !settings.is_api(frontend)) {
                visit(Row::from_frontend(frontend, plan, history));
            }
        }
        return;
    }

    for backend in plan.backends.snapshot().iter() {
        if kind == "backend" {
            let sessions = backend.stats.current.load(Relaxed);
            visit(Row::new(
                backend.name.clone(),
                &history.of_backend(backend),
                load::queued(backend),
                sessions,
            ));
            continue;
        }
        for server in backend.servers.load().iter() {
            visit(Row::from_server(server, history));
        }
    }
}

async fn loads(call: &Call) -> Result {
    let sort = text(&call.query, "sort");
    let search = text(&call.query, "search").trim().to_lowercase();
    let keep_worst = |rows: &mut Vec<Row>| {
        let keys = |row: &Row| (row.key(sort), row.key("latency"));
        rows.sort_by(|one, other| keys(other).partial_cmp(&keys(one)).unwrap_or(std::cmp::Ordering::Equal));
        rows.truncate(MAX_ROWS);
    };

    let mut rows = Vec::new();
    let mut total = 0;
    status::with_history(&call.context.active_plan, |history| {
        each_row(&call.plan(), history, text(&call.query, "kind"), |row| {
            if search.is_empty() || row.name.to_lowercase().contains(&search) {
                total += 1;
                rows.push(row);
            }
            if rows.len() == 4 * MAX_ROWS {
                keep_worst(&mut rows);
            }
        });
    });
    keep_worst(&mut rows);
    reply(Loads { total, rows })
}
