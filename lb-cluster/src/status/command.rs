//! The table of cluster runtime API commands, and the handlers of `show cluster`,
//! `show cluster events` and `cluster step-down`.

use super::{
    CommandError, NodeRole, Observer, Report, alone, health, maintenance, membership, removal, step_down,
};
use crate::events::Event;
use haproxy_cfg_parser::model::Level;
use lb_engine::extension::{Command, Run};
use lb_wire::process::Severity;
use std::fmt::Write;
use std::pin::Pin;
use std::time::UNIX_EPOCH;

/// A command that changes the members or moves the VIPs. Each is also a subcommand of `lb cluster`.
pub struct OperatorCommand {
    words: &'static [&'static str; 2],
    usage: &'static str,
    doc: &'static str,
    run: CommandHandler,
}

impl OperatorCommand {
    /// Returns the word after `cluster`.
    pub fn name(&self) -> &'static str {
        let [_, name] = *self.words;
        name
    }

    /// Returns the syntax of the arguments.
    pub fn synopsis(&self) -> &'static str {
        self.usage.splitn(3, ' ').nth(2).unwrap_or_default()
    }

    pub fn summary(&self) -> &'static str {
        self.doc
    }
}

pub const OPERATOR_COMMANDS: &[OperatorCommand] = &[
    OperatorCommand {
        words: &["cluster", "add-node"],
        usage: "cluster add-node <name> <ip>:<port> [witness]",
        doc: "add a running node with an empty data-dir, replacing any member of that name",
        run: membership::add,
    },
    OperatorCommand {
        words: &["cluster", "maintenance"],
        usage: "cluster maintenance on|off [<node>]",
        doc: "drain a node (by default this one) and keep the VIPs off it, or put it back into service",
        run: maintenance::maintenance,
    },
    OperatorCommand {
        words: &["cluster", "recover"],
        usage: "cluster recover [force]",
        doc: "make this node the only member, after the other nodes are lost for good",
        run: maintenance::recover,
    },
    OperatorCommand {
        words: &["cluster", "remove-node"],
        usage: "cluster remove-node <name>",
        doc: "move the VIPs off a node, and remove it from the cluster",
        run: removal::remove,
    },
    OperatorCommand {
        words: &["cluster", "serve-alone"],
        usage: "cluster serve-alone on [force]|off",
        doc: "serve the VIPs on this node until the quorum returns, unless another machine answers for them",
        run: alone::serve_alone,
    },
    OperatorCommand {
        words: &["cluster", "step-down"],
        usage: "cluster step-down [<node>] [<address>]",
        doc: "move the VIPs, or with 'spread on' the given VIP, to the given node or off this one",
        run: step_down::step_down,
    },
];

/// Returns all cluster commands of the runtime API.
pub(super) fn all(observer: &Observer) -> Vec<Command> {
    let command = |words: &'static [&'static str], usage, doc, run: CommandHandler| {
        let observer = observer.clone();
        let run: Run = Box::new(move |args| {
            let observer = observer.clone();
            Box::pin(async move {
                let response = run(&observer, &args)?;
                response.await.map_err(String::from)
            })
        });
        Command { words, usage, doc, level: Level::User, writes: false, run }
    };
    let mut commands = Vec::new();
    for &OperatorCommand { words, usage, doc, run } in OPERATOR_COMMANDS {
        commands.push(Command { level: Level::Admin, writes: true, ..command(words, usage, doc, run) });
    }

    commands.extend([
        command(
            &["show", "cluster"],
            "show cluster [json]",
            "show the nodes, leader and VIPs as seen by this node",
            |observer, args| {
                text_or_json(args, || Ok(text(&observer.report(), observer)), || json(&observer.report()))
            },
        ),
        command(
            &["show", "cluster", "routes"],
            "show cluster routes [json]",
            "show which routed and anycast addresses this node announces",
            |observer, args| text_or_json(args, || Ok(routes_text(observer)), || routes_json(observer)),
        ),
        command(
            &["show", "cluster", "health"],
            "show cluster health [json]",
            "show each server's health verdict, checking node and per-node results",
            |observer, args| {
                let report = health::Report::new(observer);
                text_or_json(args, || Ok(health::text(&report)), || json(&report))
            },
        ),
        command(
            &["show", "cluster", "events"],
            "show cluster events [json]",
            "show this node's recent cluster events, oldest first",
            |observer, args| {
                text_or_json(args, || Ok(events_text(&observer.history())), || events_json(observer))
            },
        ),
    ]);
    commands
}

type CommandResult = Result<String, CommandError>;
/// Future that resolves to a command's response.
pub(super) type ResponseFuture = Pin<Box<dyn Future<Output = CommandResult> + Send>>;
type CommandHandler = fn(&Observer, &[String]) -> Result<ResponseFuture, CommandError>;

fn ready(text: String) -> ResponseFuture {
    Box::pin(std::future::ready(Ok(text)))
}

/// Renders the response as text, or as JSON if the argument is `json`.
pub(super) fn text_or_json(
    args: &[String],
    text: impl Fn() -> CommandResult,
    json: impl Fn() -> CommandResult,
) -> Result<ResponseFuture, CommandError> {
    match args {
        [] => text().map(ready),
        [word] if word == "json" => json().map(ready),
        [word, ..] => {
            Err(CommandError::UnexpectedArgument { word: word.clone(), hint: "only 'json' is accepted" })
        }
    }
}

/// Fails unless this node is the Raft leader.
pub(super) fn require_leadership(report: &Report) -> Result<(), CommandError> {
    if report.role == NodeRole::Leader {
        return Ok(());
    }
    match &report.leader {
        Some(leader) => Err(CommandError::NotLeader { leader: leader.clone() }),
        None => Err(CommandError::NoLeader),
    }
}

pub(super) fn json(value: &impl serde::Serialize) -> Result<String, CommandError> {
    Ok(serde_json::to_string(value)? + "\n")
}

fn routes_text(observer: &Observer) -> String {
    let mut out = String::new();
    for (ip, state) in observer.routes() {
        // Writing to a string cannot fail.
        let _ = match state {
            Ok(()) => writeln!(out, "{ip}: announced"),
            Err(reason) => writeln!(out, "{ip}: withdrawn, {reason}"),
        };
    }
    out
}

fn routes_json(observer: &Observer) -> CommandResult {
    let mut routes = Vec::new();
    for (ip, state) in observer.routes() {
        routes.push(serde_json::json!({ "address": ip, "announced": state.is_ok(), "reason": state.err() }));
    }
    json(&routes)
}

/// Formats the text output of `show cluster`.
fn text(report: &Report, observer: &Observer) -> String {
    let or_none = |name: &Option<String>| name.clone().unwrap_or_else(|| "none".to_owned());
    let number = |number: Option<u64>| number.map_or_else(|| "-".to_owned(), |number| number.to_string());

    let mut out = format!("cluster: {}\n", report.cluster);
    let _ = writeln!(out, "node: {}, {}, term {}", report.node, report.role, report.term);
    let _ = writeln!(out, "quorum: {}", if report.quorum { "yes" } else { "no" });
    let _ = writeln!(out, "leader: {}", or_none(&report.leader));
    let _ = writeln!(out, "holder: {}", or_none(&report.holder));
    for address in &report.addresses {
        let held =
            if report.is_spread { format!(", held by {}", or_none(&address.holder)) } else { String::new() };
        let _ = writeln!(out, "address: {} ({}){held}", address.ip, address.guard);
    }

    let in_maintenance: Vec<&str> =
        report.nodes.iter().filter(|node| node.maintenance).map(|node| node.name.as_str()).collect();
    if !in_maintenance.is_empty() {
        let _ = writeln!(out, "maintenance: {}", in_maintenance.join(" "));
    }
    if let Some(pair) = report.pair {
        let mode = if pair.alone { "serving alone" } else { "not serving alone" };
        let tie_breaker = if pair.tie_breaker { "responds" } else { "does not respond" };
        let _ = writeln!(out, "pair: {mode}, tie-breaker {tie_breaker}");
    }
    out += &alone::status_lines(report, observer);
    out += &super::withheld::status_lines(report);
    if report.removed {
        let _ = writeln!(out, "removed: {}", crate::control::HOW_TO_REJOIN);
    }

    let left = report.lease_left.map_or_else(|| "not held".to_owned(), |left| format!("{left} ms left"));
    let _ = writeln!(out, "lease: {} ms, {left}", report.lease);
    let [shortest, longest] = report.election_timeout;
    let _ = writeln!(out, "election-timeout: {shortest} to {longest} ms, heartbeat {} ms", report.heartbeat);
    let _ = writeln!(out, "log: last {}, applied {}", number(report.last), number(report.applied));
    if let Some(days) = report.certificate_days {
        let _ = writeln!(out, "certificate: {days} days left");
    }

    let counters = report.transport;
    let _ = writeln!(
        out,
        "links: {} requests served; rejected: {} unknown sources, {} over limit, {} failed handshakes, {} \
         settings mismatches, {} malformed",
        counters.requests,
        counters.strangers,
        counters.crowded,
        counters.handshakes,
        counters.terms,
        counters.malformed
    );
    out += &super::reachability::status_lines(report);

    out.push_str("# node id address role votes heard_ms\n");
    for node in &report.nodes {
        let id = node.id.as_deref().unwrap_or("-");
        let votes = if node.votes { "yes" } else { "no" };
        let last_contact_ms = number(node.last_contact_ms);
        let _ = writeln!(out, "{} {id} {} {} {votes} {last_contact_ms}", node.name, node.address, node.role);
    }
    out
}

pub(super) fn severity(event: &Event) -> &'static str {
    match event.severity {
        Severity::Alert => "alert",
        Severity::Warning => "warning",
        _ => "notice",
    }
}

fn events_text(events: &[Event]) -> String {
    let mut out = String::new();
    for event in events {
        let at = jiff::Timestamp::try_from(event.at).unwrap_or_default();
        let _ = writeln!(out, "{at:.3} {} {}", severity(event), event.text);
    }
    out
}

#[derive(serde::Serialize)]
struct JsonEvent {
    /// Time of the event, in seconds since the Unix epoch.
    at: f64,
    severity: &'static str,
    text: String,
}

fn events_json(observer: &Observer) -> Result<String, CommandError> {
    let line = |event: &Event| JsonEvent {
        at: event.at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64(),
        severity: severity(event),
        text: event.text.clone(),
    };
    json(&observer.history().iter().map(line).collect::<Vec<_>>())
}
