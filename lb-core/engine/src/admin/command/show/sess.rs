//! The `show sess` command, which lists the active sessions of all threads.
//!
//! The format follows HAProxy's, without its internal details such as flags and buffer addresses.

use super::names::{ProxyIndex, SessionProxies};
use super::{Call, Command, Outcome};
use crate::admin::command::ids;
use haproxy_cfg_parser::model::Level;
use lb_proxy::base::log::date::stamp;
use lb_proxy::model::proxy::Frontend;
use lb_proxy::model::service::pieces_of;
use lb_wire::sessions::{self, Listed, SessionSummary};
use std::fmt::Write;
use std::net::SocketAddr;
use std::sync::Arc;

pub(in super::super) const SESS: Command = Command {
    words: &["show", "sess"],
    usage: "show sess [<id>|all] [show-uri] [susp] [older <age>] [backend <b>] [server <b/s>] [frontend <f>]",
    doc: "report the list of current sessions or dump this exact session",
    level: Level::Operator,
    run: sess,
};

/// The sessions that `show sess` selects. All conditions must hold.
#[derive(Default)]
struct Filter {
    id: Option<u64>,
    /// Print every detail instead of one line per session.
    detailed: bool,
    shows_uri: bool,
    only_suspicious: bool,
    /// Minimum age in milliseconds.
    min_age_ms: u64,
    frontend: Option<String>,
    backend: Option<String>,
    server: Option<String>,
}

impl Filter {
    fn parse(call: &Call<'_>) -> Result<Self, String> {
        let mut filter = Self::default();
        let mut words = call.args.iter().map(String::as_str);
        while let Some(word) = words.next() {
            let mut argument = |missing: &'static str| words.next().ok_or(missing);
            match word {
                "help" => return Err(format!("Usage: {}", SESS.usage)),
                "all" => filter.detailed = true,
                "show-uri" => filter.shows_uri = true,
                "susp" => filter.only_suspicious = true,
                "older" => {
                    let age = argument("Expects a minimum age (in seconds by default).")?;
                    filter.min_age_ms = milliseconds(age).ok_or("Invalid age.")?;
                    filter.detailed = true;
                }
                "frontend" => {
                    let name = ids::frontend_name(call.plan, argument("Missing frontend name.")?);
                    call.plan.frontend_named(&name).ok_or("No such frontend.")?;
                    filter.frontend = Some(name);
                }
                "backend" => {
                    let name = ids::backend_name(call.plan, argument("Missing backend name.")?);
                    call.plan.backends.find(&name).ok_or("No such backend.")?;
                    filter.backend = Some(name);
                }
                "server" => {
                    let names = argument("Missing server name.")?.split_once('/');
                    let (backend, server) = names.ok_or("Require 'backend/server'.")?;
                    let backend = ids::backend_name(call.plan, backend);
                    let server = ids::server_name(call.plan, &backend, server);
                    lb_proxy::change::find(call.plan, &backend, &server)?;
                    filter.backend = Some(backend);
                    filter.server = Some(server);
                }
                word => {
                    let unsupported = || format!("Unsupported option '{word}', try 'help' for more info.");
                    filter.id = Some(id(word).ok_or_else(unsupported)?);
                    filter.detailed = true;
                }
            }
        }
        Ok(filter)
    }

    fn matches(&self, row: &SessionSummary, names: &SessionProxies) -> bool {
        let allows = |required: &Option<String>, name: Option<&String>| {
            required.is_none() || required.as_ref() == name
        };
        row.age() >= self.min_age_ms
            && allows(&self.frontend, names.frontend.as_ref().map(|frontend| &frontend.name))
            && allows(&self.backend, names.backend.as_ref().map(|backend| &backend.name))
            && allows(&self.server, names.server.as_ref().map(|server| &server.name))
    }
}

/// Parses a time into milliseconds. A number without a unit is in seconds.
fn milliseconds(text: &str) -> Option<u64> {
    let time = haproxy_cfg_parser::parse_time_with_unit(text, "s")?;
    u64::try_from(time.as_micros().div_ceil(1000)).ok()
}

fn sess(call: &Call<'_>) -> Outcome {
    let filter = match Filter::parse(call) {
        Ok(filter) => filter,
        Err(text) => return Outcome::Error(text),
    };
    let shows_uri = filter.shows_uri;
    let wanted_id = filter.id;
    let is_wanted = move |row: &SessionSummary| wanted_id.is_none_or(|id| row.id == id);
    let replies = call.context.mailboxes.query_all(move || sessions::list(shows_uri, is_wanted));

    // A runtime API connection from before a reload lists only the sessions of its own configuration or an older one.
    // In HAProxy it would still reach the old worker, and haproxy-ingress relies on that: it shuts down every session
    // that such a connection lists.
    let is_old = call.generation_at_connect < call.plan.generation
        && !lb_proxy::model::plan::keeps_changes(&call.plan.config);
    let max_generation = if is_old { call.generation_at_connect } else { u64::MAX };
    let plans = (call.context.plans)();

    Outcome::DeferredChunks(Box::pin(async move {
        let mut rows: Vec<Listed> = replies.await.into_iter().flatten().flatten().collect();
        rows.retain(|Listed { row, .. }| row.generation <= max_generation);
        if rows.is_empty() && filter.id.is_some() {
            return Err("Session not found.".into());
        }
        rows.sort_by_key(|Listed { row, .. }| (row.began, row.id));
        let proxies = ProxyIndex::new(&rows, &plans);
        Ok(pieces_of(rows.into_iter(), move |Listed { row, is_suspicious, request_line }, out| {
            let names = proxies.find(&row);
            if filter.matches(&row, &names) && (is_suspicious || !filter.only_suspicious) {
                if filter.detailed {
                    describe(&row, &names, out)
                } else {
                    list(&row, &names, out)
                }
                if let Some(line) = request_line {
                    // The request line extends the last line of the output.
                    out.pop();
                    let _ = writeln!(out, " uri=\"{}\"", line.escape_ascii());
                }
            }
        }))
    }))
}

/// Parses a hexadecimal session ID as printed by `show sess`.
pub(in super::super) fn id(word: &str) -> Option<u64> {
    u64::from_str_radix(word.strip_prefix("0x")?, 16).ok()
}

/// Writes the one-line summary of a session.
fn list(row: &SessionSummary, names: &SessionProxies, out: &mut String) {
    let (proto, src) = endpoint(row, row.src);
    // Writing to a string cannot fail.
    let _ = writeln!(
        out,
        "{:#x}: proto={proto} src={src} fe={} be={} srv={} st={} thr={} req={} age={} rc={}",
        row.id,
        frontend(names),
        names.backend.as_ref().map_or("<NONE>", |backend| &backend.name),
        names.server.as_ref().map_or("<none>", |server| &server.name),
        row.stage.name(),
        row.thread + 1,
        row.request,
        format_age(row.age() / 1000),
        row.retries,
    );
}

/// Writes the detailed description of a session.
fn describe(row: &SessionSummary, names: &SessionProxies, out: &mut String) {
    let (proto, src) = endpoint(row, row.src);
    let (_, dst) = endpoint(row, row.dst);
    let mode = |frontend: &Arc<Frontend>| frontend.mode.name();
    let _ = writeln!(
        out,
        "{:#x}: [{}] id={} proto={proto} source={src}\n  state={}, conn_retries={}, request={}, age={}, thread={}\n  frontend={} (id={} mode={}), listener=? (id={}) addr={dst}",
        row.id,
        stamp(row.began_at),
        row.id,
        row.stage.name(),
        row.retries,
        row.request,
        format_age(row.age() / 1000),
        row.thread + 1,
        frontend(names),
        names.frontend.as_ref().map_or(0, |frontend| frontend.id),
        names.frontend.as_ref().map_or("tcp", mode),
        row.listener,
    );
    let _ = match &names.backend {
        Some(backend) => {
            writeln!(out, "  backend={} (id={} mode={})", backend.name, backend.id, backend.mode.name())
        }
        None => writeln!(out, "  backend=<NONE> (id=-1 mode=-)"),
    };
    let _ = match &names.server {
        Some(server) => {
            writeln!(out, "  server={} (id={}) addr={}", server.name, server.id, server.address())
        }
        None => writeln!(out, "  server=<none> (id=0)"),
    };
}

fn frontend(names: &SessionProxies) -> &str {
    names.frontend.as_ref().map_or("GLOBAL", |frontend| &frontend.name)
}

/// Returns the protocol name and formatted address of one connection endpoint.
fn endpoint(row: &SessionSummary, address: Option<SocketAddr>) -> (&'static str, String) {
    match address {
        Some(address) if address.is_ipv4() => ("tcpv4", address.to_string()),
        Some(address) => ("tcpv6", address.to_string()),
        None => ("unix_stream", format!("unix:{}", row.listener)),
    }
}

/// Formats a number of seconds using its two largest units.
fn format_age(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        3600..86_400 => format!("{}h{:02}m", seconds / 3600, seconds / 60 % 60),
        _ => format!("{}d{:02}h", seconds / 86_400, seconds / 3600 % 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_session_ids_and_formats_ages() {
        assert_eq!(id("0x1f00"), Some(0x1f00));
        assert_eq!((id("1f00"), id("all"), id("0x")), (None, None, None));
        assert_eq!(
            [format_age(59), format_age(61), format_age(3660), format_age(90_000)],
            ["59s", "1m01s", "1h01m", "1d01h"]
        );
    }
}
