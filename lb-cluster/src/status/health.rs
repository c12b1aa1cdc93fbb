//! Status of shared health checks: `show cluster health`, metrics and the statistics page section.

use super::Observer;
use super::metrics::{Labels, bool_value, counter, gauge, histogram, number, unlabelled};
use crate::health::{HealthSnapshot, ServerHealth, Standing, View};
use crate::state::{NodeId, Ruling};
use lb_engine::extension::{Panel, RowStatus};
use lb_proxy::base::check::Status;
use lb_proxy::model::module::{Metric, Reading};
use serde::Serialize;
use std::fmt::Write;

const VERDICTS: [Ruling; 5] = [Ruling::Up, Ruling::Stopping, Ruling::Down, Ruling::Disputed, Ruling::Held];

/// One node's view of server health. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Report {
    /// Whether the nodes share their health check results: `on`, `off`, or `alone` if sharing is enabled
    /// but suspended for lack of a quorum.
    sharing: &'static str,
    /// Whether this node trusts the results of its own health checks. It stops doing so when most of the
    /// servers that it checks fail at once, which suggests a local network fault.
    trusts_itself: bool,
    /// Servers in this node's configuration.
    servers: Vec<Server>,
    /// Cluster-wide health states of servers that are configured on other nodes but not on this one.
    elsewhere: Vec<ForeignServer>,
}

/// Shared health status of one server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Server {
    /// Server name, as `BACKEND/SERVER`.
    name: String,
    /// Identifier shared by all nodes that check this server with the same settings.
    id: String,
    /// Health verdict that the cluster has agreed on, or `own` if this node uses only its own checks.
    verdict: &'static str,
    /// Time at which the cluster agreed on the server's current health state, in milliseconds since the
    /// Unix epoch; `None` for a server that is up.
    since: Option<u64>,
    /// The server state that this node currently uses when it routes traffic.
    here: &'static str,
    /// Node responsible for checking the server.
    prober: Option<String>,
    /// The health check result of each node that currently checks the server.
    views: Vec<Observation>,
}

/// One node's health check result for a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Observation {
    /// Name of the observing node.
    node: String,
    /// The server's state according to the health checks of the observing node.
    sees: &'static str,
    /// Whether the last check passed.
    passed: bool,
    /// Status code of the last check, such as `L4OK`.
    status: &'static str,
}

/// A server that is configured only on other nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct ForeignServer {
    /// Server name, as `BACKEND/SERVER`.
    name: String,
    /// Health verdict that the cluster has agreed on.
    verdict: &'static str,
    /// Node that proposed this health verdict to the cluster.
    by: String,
}

impl Report {
    pub(super) fn new(observer: &Observer) -> Self {
        let view = observer.view();
        let name =
            |node: NodeId| view.as_ref().map_or_else(|| node.to_string(), |view| view.status.name(node));
        let HealthSnapshot { enabled, shared, fit, servers, foreign } = observer.health.server_states();
        let servers: Vec<_> = servers.into_iter().map(|health| server(health, &name)).collect();

        let mut report = Self {
            sharing: match (enabled, shared) {
                (false, _) => "off",
                (true, false) => "alone",
                (true, true) => "on",
            },
            trusts_itself: fit,
            servers,
            elsewhere: foreign
                .into_iter()
                .map(|verdict| ForeignServer {
                    verdict: verdict.ruling.name(),
                    by: name(verdict.by),
                    name: verdict.name,
                })
                .collect(),
        };
        report.servers.sort_by(|a, b| a.name.cmp(&b.name));
        report
    }
}

fn server(health: ServerHealth, name: &impl Fn(NodeId) -> String) -> Server {
    let observation = |(node, view): (NodeId, View)| Observation {
        node: name(node),
        sees: state_name(view.standing),
        passed: view.good,
        status: Status::of(view.found.status).unwrap_or_default().code(),
    };
    Server {
        id: health.target.to_string(),
        verdict: if health.prober.is_some() { health.ruling.name() } else { "own" },
        since: health.at,
        here: state_name(health.state),
        prober: health.prober.map(name),
        views: health.views.into_iter().map(observation).collect(),
        name: health.name,
    }
}

fn state_name(state: Standing) -> &'static str {
    state.ruling().name()
}

/// Formats each node's health check result for the server, such as `lb1=up(L4OK)`. Adds `?` if a node's
/// last check disagrees with its state because `rise` or `fall` has not been reached yet.
fn views(server: &Server) -> String {
    let observation = |observation: &Observation| {
        let marker = if observation.passed == (observation.sees != "down") { "" } else { "?" };
        format!("{}={}{marker}({})", observation.node, observation.sees, observation.status)
    };
    server.views.iter().map(observation).collect::<Vec<_>>().join(" ")
}

/// Formats the text output of `show cluster health`.
pub(super) fn text(report: &Report) -> String {
    let trust = if report.trusts_itself { "" } else { "; this node distrusts its own checks" };
    let mut out = format!("sharing: {}{trust}\n# server verdict here prober views\n", report.sharing);
    for server in &report.servers {
        let prober = server.prober.as_deref().unwrap_or("-");
        // Writing to a string cannot fail.
        let _ =
            writeln!(out, "{} {} {} {prober} {}", server.name, server.verdict, server.here, views(server));
    }
    for ForeignServer { name, verdict, by } in &report.elsewhere {
        let _ = writeln!(out, "{name} {verdict} - {by} (not in this node's configuration)");
    }
    out
}

/// Builds the health check section of the statistics page. Returns `None` if nodes do not share health
/// checks or there are no servers.
pub(super) fn panel(report: &Report) -> Option<Panel> {
    if report.sharing == "off" || report.servers.is_empty() {
        return None;
    }

    let mut servers: Vec<_> = report.servers.iter().collect();
    // Servers with problems come first, because the page cuts off a long list.
    servers.sort_by_key(|server| matches!((server.verdict, server.here), ("up", _) | ("own", "up")));
    let rows = servers.iter().map(|server| {
        let row_status = match server.here {
            "down" => RowStatus::Bad,
            _ if server.verdict == "disputed" => RowStatus::Unknown,
            _ => RowStatus::Good,
        };
        let prober = server.prober.as_deref().unwrap_or("-");
        let cells = [&server.name, server.verdict, server.here, prober, &views(server)];
        (row_status, cells.map(str::to_owned).to_vec())
    });

    let mode = match report.sharing {
        "on" => "each server is checked by one node",
        _ => "no quorum: this node checks every server",
    };
    let trust = if report.trusts_itself { "" } else { "; this node distrusts its own checks" };
    Some(Panel {
        title: "shared health".to_owned(),
        summary: format!("{mode}{trust}"),
        head: vec![Panel::SERVER_COLUMN, "Verdict", "Here", "Checked by", "Views"],
        rows: rows.collect(),
    })
}

/// Returns the metrics for shared health checks.
pub(super) fn metrics(observer: &Observer) -> Vec<Metric> {
    let counts = &observer.counts.health;
    let summary = observer.health.summary();
    let servers_with = |ruling| summary.rulings.get(&ruling).copied().unwrap_or_default();
    let verdicts: Vec<(Labels, Reading)> = VERDICTS
        .iter()
        .map(|ruling| {
            (vec![("verdict", ruling.name().to_owned())], Reading::Number(number(servers_with(*ruling))))
        })
        .collect();
    vec![
        gauge(
            "lb_cluster_health_shared",
            "Whether health verdicts are shared with other nodes",
            unlabelled(bool_value(summary.is_sharing)),
        ),
        gauge(
            "lb_cluster_health_trusted",
            "Whether this node trusts its own health checks",
            unlabelled(bool_value(summary.fit)),
        ),
        gauge("lb_cluster_health_servers", "Number of servers on this node, by cluster verdict", verdicts),
        counter(
            "lb_cluster_probes_total",
            "Total number of health checks run by this node",
            unlabelled(number(counts.made.get())),
        ),
        counter(
            "lb_cluster_probes_saved_total",
            "Total number of health checks skipped because another node ran them",
            unlabelled(number(counts.saved.get())),
        ),
        counter(
            "lb_cluster_confirmations_total",
            "Total number of locally detected server failures that reached a cluster verdict",
            unlabelled(number(counts.confirmations.get())),
        ),
        counter(
            "lb_cluster_disputes_total",
            "Total number of disagreements between nodes on a server's health",
            unlabelled(number(counts.disputes.get())),
        ),
        histogram(
            "lb_cluster_verdict_seconds",
            "Time from the first failed local check to the cluster's down verdict",
            &counts.latency,
        ),
        histogram(
            "lb_cluster_verdict_commit_seconds",
            "Time taken to commit health verdicts",
            &counts.commits,
        ),
        counter(
            "lb_cluster_verdicts_uncommitted_total",
            "Total number of health verdicts proposed by this node that were not committed",
            unlabelled(number(counts.uncommitted.get())),
        ),
    ]
}
