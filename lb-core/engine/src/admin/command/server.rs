//! Commands that read or change one server's weight, state, address and `maxconn`.

use super::{Call, Command, Outcome, check_target, ids};
use haproxy_cfg_parser::model::Level;
use lb_proxy::change::find;
use lb_proxy::model::server::numbers::{parse_maxconn, parse_weight};
use lb_proxy::model::server::{Operational, Server};
use lb_wire::change::{Change, ServerState};
use std::net::IpAddr;
use std::sync::Arc;

pub(super) const DISABLE: Command = Command {
    words: &["disable", "server"],
    usage: "disable server (DEPRECATED)",
    doc: "disable a server for maintenance (use 'set server' instead)",
    level: Level::Admin,
    run: |call| state(call, ServerState::Disabled).into(),
};

pub(super) const ENABLE: Command = Command {
    words: &["enable", "server"],
    usage: "enable server  (DEPRECATED)",
    doc: "enable a disabled server (use 'set server' instead)",
    level: Level::Admin,
    run: |call| state(call, ServerState::Enabled).into(),
};

pub(super) const GET_WEIGHT: Command = Command {
    words: &["get", "weight"],
    usage: "get weight <bk>/<srv>",
    doc: "report a server's current weight",
    level: Level::User,
    run: |call| get_weight(call).into(),
};

pub(super) const SET_MAXCONN: Command = Command {
    words: &["set", "maxconn", "server"],
    usage: "set maxconn server <bk>/<srv>",
    doc: "change a server's maxconn setting",
    level: Level::Admin,
    run: |call| set_maxconn(call).into(),
};

pub(super) const SET_WEIGHT: Command = Command {
    words: &["set", "weight"],
    usage: "set weight <bk>/<srv>  (DEPRECATED)",
    doc: "change a server's weight (use 'set server' instead)",
    level: Level::Admin,
    run: |call| set_weight(call, call.arg(1)).into(),
};

pub(super) const SET: Command = Command {
    words: &["set", "server"],
    usage: "set server <bk>/<srv> [opts]",
    doc: "change a server's state, weight, address, FQDN, name or ssl",
    level: Level::Admin,
    run: |call| set(call).into(),
};

/// Resolves the `<backend>/<server>` argument to the backend name, server name and server.
pub(super) fn server_arg(call: &Call<'_>) -> Result<(String, String, Arc<Server>), String> {
    let named = call.arg(0).split_once('/').filter(|(_, server)| !server.is_empty());
    let (backend, server) = named.ok_or("Require 'backend/server'.")?;
    let backend = ids::backend_name(call.plan, backend);
    let server = ids::server_name(call.plan, &backend, server);
    let found = find(call.plan, &backend, &server)?;
    Ok((backend, server, found))
}

fn state(call: &Call<'_>, state: ServerState) -> Result<Outcome, String> {
    let (backend, server, _) = server_arg(call)?;
    Ok(Outcome::Change(Change::State { backend, server, state }))
}

fn get_weight(call: &Call<'_>) -> Result<Outcome, String> {
    let (_, _, server) = server_arg(call)?;
    let weight = server.weight();
    Ok(Outcome::Dump(format!("{weight} (initial {})\n", server.config.weight)))
}

fn set_weight(call: &Call<'_>, word: &str) -> Result<Outcome, String> {
    let (backend, server, found) = server_arg(call)?;
    let weight = parse_weight(word, found.config.weight)?;
    Ok(Outcome::Change(Change::Weight { backend, server, weight }))
}

fn set_maxconn(call: &Call<'_>) -> Result<Outcome, String> {
    let (backend, server, _) = server_arg(call)?;
    let maxconn = parse_maxconn(call.arg(1))?;
    Ok(Outcome::Change(Change::ServerMaxconn { backend, server, maxconn }))
}

fn set(call: &Call<'_>) -> Result<Outcome, String> {
    let (backend, server, found) = server_arg(call)?;
    match call.arg(1) {
        "weight" => set_weight(call, call.arg(2)),
        "state" => {
            let state = match call.arg(2) {
                "ready" => ServerState::Ready,
                "drain" => ServerState::Drain,
                "maint" => ServerState::Maint,
                _ => return Err("'set server <srv> state' expects 'ready', 'drain' and 'maint'.".into()),
            };
            Ok(Outcome::Change(Change::State { backend, server, state }))
        }
        "addr" => set_addr(call, backend, server, &found),
        "name" => super::rename::rename(call, &found),
        "fqdn" => set_fqdn(call, backend, server, &found),
        "ssl" if found.transport.tls.is_none() => {
            Err("'set server <srv> ssl' cannot be set.  default-server should define ssl settings".into())
        }
        "ssl" if found.config.is_quic() => Err("'set server <srv> ssl' cannot be set on a QUIC server.".into()),
        "ssl" => {
            let encrypted = match call.arg(2) {
                "on" => true,
                "off" => false,
                _ => return Err("'set server <srv> ssl' expects 'on' or 'off'.".into()),
            };
            let message = "server ssl setting updated.".to_owned();
            Ok(Outcome::ChangeWithMessage(Change::Encryption { backend, server, encrypted }, message))
        }
        "health" => {
            let state = match call.arg(2) {
                "up" => Operational::Running,
                "stopping" => Operational::Stopping,
                "down" => Operational::Stopped,
                _ => return Err("'set server <srv> health' expects 'up', 'stopping', or 'down'.".into()),
            };
            Ok(Outcome::Change(Change::Health { backend, server, health: state as u8 }))
        }
        "agent" | "agent-addr" | "agent-port" | "agent-send" | "check-addr" | "check-port" => {
            check_target::set(call, backend, server, &found)
        }
        _ => Err(
            "usage: set server <backend>/<server> addr | agent | agent-addr | agent-port | agent-send | check-addr | check-port | fqdn | health | name | ssl | state | weight".into(),
        ),
    }
}

/// Handles `addr <ip> [port <port>]`, reporting the change in HAProxy's wording.
fn set_addr(call: &Call<'_>, backend: String, server: String, found: &Server) -> Result<Outcome, String> {
    let text = call.arg(2);
    if text.is_empty() {
        return Err("set server <b>/<s> addr requires an address and optionally a port.".into());
    }
    let ip: IpAddr = text.parse().map_err(|_| format!("Invalid addr '{text}'"))?;
    let before = found.address();
    let port = if call.arg(3) == "port" { Some(port(call.arg(4))?) } else { None };

    let mut message = Vec::new();
    if before.ip() != Some(ip) {
        let old = before.ip().map_or_else(|| "(none)".to_owned(), |ip| ip.to_string());
        message.push(format!("IP changed from '{old}' to '{ip}'"));
    }
    if let Some(port) = port.filter(|port| *port != before.port()) {
        let old =
            found.port_offset().map_or_else(|| before.port().to_string(), |offset| format!("+{offset}"));
        message.push(format!("port changed from '{old}' to '{port}'"));
    }

    let text = if message.is_empty() {
        "nothing changed".to_owned()
    } else {
        format!("{} by 'stats socket command'", message.join(", "))
    };
    let change = Change::Address { backend, server, ip: Some(ip), port };
    Ok(Outcome::ChangeWithOutput(change, Box::new(Outcome::Warning(text))))
}

fn port(text: &str) -> Result<u16, String> {
    let number: i64 = text.parse().map_err(|_| format!("problem converting port '{text}' to an int"))?;
    if text.starts_with(['+', '-']) {
        return Err(format!("A relative port such as '{text}' can only be set in the configuration file."));
    }
    u16::try_from(number).map_err(|_| format!("invalid port '{text}'"))
}

/// Handles `set server ... fqdn <name>`, which changes the host name that is resolved to get the server's
/// address.
fn set_fqdn(call: &Call<'_>, backend: String, server: String, found: &Server) -> Result<Outcome, String> {
    let name = call.arg(2);
    if name.is_empty() {
        return Err("set server <b>/<s> fqdn requires a FQDN.".into());
    }
    if found.config.resolve.resolvers.is_none() {
        return Err("set server <b>/<s> fqdn failed because no resolution is configured.".into());
    }
    if found.service().is_some() {
        return Err("set server <b>/<s> fqdn failed because SRV resolution is configured.".into());
    }

    const BY: &str = "by 'stats socket command'";
    let message = match found.hostname().as_deref() {
        Some(before) if before.eq_ignore_ascii_case(name) => format!("no need to change the FDQN {BY}"),
        before => {
            let before = before.map_or("(null)", String::as_str);
            format!("{backend}/{server} changed its FQDN from {before} to {name} {BY}")
        }
    };
    let change = Change::Fqdn { backend, server, name: name.to_owned() };
    Ok(Outcome::ChangeWithOutput(change, Box::new(Outcome::Warning(message))))
}
