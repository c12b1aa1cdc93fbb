//! Writes a runtime change as the commands that make it.

use super::line::escape;
use super::timers::FOR_PREFIX;
use lb_proxy::change::{Override, find_list};
use lb_proxy::compile::Plan;
use lb_proxy::model::server::Operational;
use lb_wire::change::{Change, CheckTarget, FrontendState, PatternEdit, ServerState, Value};
use lb_wire::text::escape_controls;
use std::net::IpAddr;

type Words = Vec<String>;

/// Returns the line that `show changes` prints for `item`, without a newline.
pub(super) fn line(plan: &Plan, item: &Override) -> String {
    let commands = match item {
        Override::Permanent(change) => commands(plan, change),
        Override::Temporary(change, remaining) => {
            let seconds = format!("{}s", remaining.as_millis().div_ceil(1000).max(1));
            let prefixed = |command: Words| [words(&[FOR_PREFIX, &seconds]), command].concat();
            commands(plan, change).into_iter().map(prefixed).collect()
        }
        Override::Purge(Change::DeleteServer { backend, server }) => {
            vec![words(&["purge", "server", &format!("{backend}/{server}")])]
        }
        Override::Purge(Change::DeleteBackend { backend }) => vec![words(&["purge", "backend", backend])],
        Override::Purge(change) => commands(plan, change),
        Override::Broadcast(command) => vec![command.clone()],
        Override::Unreplayable(description) => return comment(description),
    };

    let join = |command: &Words| Vec::from_iter(command.iter().map(|word| escape(word))).join(" ");
    let mut text = Vec::from_iter(commands.iter().map(join)).join("; ");
    let all_words = commands.concat();
    let Some((last, others)) = all_words.split_last() else {
        return comment("an edit of one of several equal keys");
    };
    // A rule can store a client's text, which must not become a command of its own.
    if escape_controls(&text) != text || others.iter().any(String::is_empty) {
        return comment(&text);
    }
    if last.is_empty() {
        // A backslash at the end of a line is the only way to write an empty word.
        text.push('\\');
    }
    text
}

fn comment(description: &str) -> String {
    format!("# cannot be replayed: {}", escape_controls(description))
}

fn words(texts: &[&str]) -> Words {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

/// Returns the commands that make `change`. There are none for a change that no state implies, such as `prepare map`.
pub(super) fn commands(plan: &Plan, change: &Change) -> Vec<Words> {
    if let Some((backend, server)) = change.server() {
        return server_commands(&format!("{backend}/{server}"), change);
    }
    let command = match change {
        Change::Patterns { list, edit } => return list_commands(plan, list, edit),
        Change::Variable { name, value } => {
            return vec![
                words(&["experimental-mode", "on"]),
                words(&["set", "var", name, &expression(value)]),
            ];
        }
        Change::GlobalMaxconn { maxconn } => words(&["set", "maxconn", "global", &maxconn.to_string()]),
        Change::RateLimit { sessions, max } => {
            let kind = if *sessions { "sessions" } else { "connections" };
            words(&["set", "rate-limit", kind, "global", &max.to_string()])
        }
        Change::FrontendMaxconn { frontend, maxconn } => {
            words(&["set", "maxconn", "frontend", frontend, &maxconn.to_string()])
        }
        Change::Frontend { frontend, entrance } => {
            let verb = match entrance {
                FrontendState::Open => "enable",
                FrontendState::Paused => "disable",
                FrontendState::Shut => "shutdown",
            };
            words(&[verb, "frontend", frontend])
        }
        Change::Publish { backend, published } => {
            words(&[if *published { "publish" } else { "unpublish" }, "backend", backend])
        }
        Change::AddBackend { backend, defaults, http, guid } => {
            let mut command = words(&["add", "backend", backend, "from", defaults]);
            if let Some(is_http) = http {
                command.extend(words(&["mode", if *is_http { "http" } else { "tcp" }]));
            }
            if let Some(guid) = guid {
                command.extend(words(&["guid", guid]));
            }
            command
        }
        Change::DeleteBackend { backend } => words(&["del", "backend", backend]),
        _ => return Vec::new(),
    };
    vec![command]
}

/// Returns the commands for a change to the server `name`, which is `BACKEND/SERVER`.
fn server_commands(name: &str, change: &Change) -> Vec<Words> {
    let set = |setting: &str, value: &str| words(&["set", "server", name, setting, value]);
    let command = match change {
        Change::Weight { weight, .. } => set("weight", &weight.to_string()),
        Change::State { state, .. } => match state {
            ServerState::Ready | ServerState::Enabled => set("state", "ready"),
            ServerState::Drain => set("state", "drain"),
            ServerState::Maint | ServerState::Disabled => set("state", "maint"),
        },
        Change::Health { health, .. } if *health == Operational::Stopped as u8 => set("health", "down"),
        Change::Health { health, .. } if *health == Operational::Stopping as u8 => set("health", "stopping"),
        Change::Health { .. } => set("health", "up"),
        Change::ServerMaxconn { maxconn, .. } => {
            words(&["set", "maxconn", "server", name, &maxconn.to_string()])
        }
        Change::Address { ip: Some(ip), port, .. } => {
            let mut command = set("addr", &ip.to_string());
            if let Some(port) = port {
                command.extend(words(&["port", &port.to_string()]));
            }
            command
        }
        Change::Fqdn { name: host, .. } => set("fqdn", host),
        Change::Encryption { encrypted, .. } => set("ssl", if *encrypted { "on" } else { "off" }),
        Change::Checks { agent, enabled, .. } => words(&[
            if *enabled { "enable" } else { "disable" },
            if *agent { "agent" } else { "health" },
            name,
        ]),
        Change::Aim { agent, aim: CheckTarget { ip, port, send }, .. } => {
            let kind = if *agent { "agent" } else { "check" };
            let ip = ip.map(|ip| set(&format!("{kind}-addr"), &ip.to_string()));
            let port = port.map(|port| set(&format!("{kind}-port"), &port.to_string()));
            let send = send.as_deref().map(|text| set("agent-send", text));
            return [ip, port, send].into_iter().flatten().collect();
        }
        Change::AddServer { words: arguments, .. } => {
            [words(&["add", "server", name]), arguments.clone()].concat()
        }
        Change::DeleteServer { .. } => return vec![set("state", "maint"), words(&["del", "server", name])],
        _ => return Vec::new(),
    };
    vec![command]
}

fn list_commands(plan: &Plan, stored_name: &str, edit: &PatternEdit) -> Vec<Words> {
    let Ok(list) = find_list(plan, stored_name) else { return Vec::new() };
    let name = list.name();
    let kind = if list.is_map() { "map" } else { "acl" };
    match edit {
        PatternEdit::Add { version: None, entries } => {
            let add = |(key, value): &(String, Option<String>)| match value {
                Some(value) if list.is_map() => words(&["add", "map", &name, key, value]),
                _ => words(&["add", "acl", &name, key]),
            };
            entries.iter().map(add).collect()
        }
        PatternEdit::Set { key, value } => vec![words(&["set", "map", &name, key, value])],
        PatternEdit::Delete { key } => vec![words(&["del", kind, &name, key])],
        PatternEdit::Clear { version: None } => vec![words(&["clear", kind, &name])],
        _ => Vec::new(),
    }
}

/// Returns a sample expression whose result is `value`.
fn expression(value: &Value) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_./:@=".contains(byte);
    match value {
        Value::Bool(is_true) => format!("bool({})", u8::from(*is_true)),
        Value::Int(number) => format!("int({number})"),
        Value::Ip(IpAddr::V4(ip)) => format!("ipv4({ip})"),
        Value::Ip(IpAddr::V6(ip)) => format!("ipv6({ip})"),
        Value::Bin(bytes) => format!("bin({})", hex::encode(bytes)),
        Value::Str(bytes) if bytes.iter().all(is_plain) => format!("str({})", String::from_utf8_lossy(bytes)),
        // `concat` turns its input into a string.
        Value::Str(bytes) => format!("bin({}),concat()", hex::encode(bytes)),
    }
}
