//! The `set server` subcommands for checks: `check-addr`, `check-port`, `agent-addr`, `agent-port`,
//! `agent-send` and `agent`.

use super::{Call, Outcome};
use lb_proxy::model::server::Server;
use lb_wire::change::{Change, CheckTarget};
use std::net::IpAddr;
use std::sync::atomic::Ordering;

/// Changes a check's destination or `agent-send` string, or forces the agent state.
pub(super) fn set(
    call: &Call<'_>,
    backend: String,
    server: String,
    current: &Server,
) -> Result<Outcome, String> {
    let setting = call.arg(1);
    let value = call.arg(2);
    let agent = setting.starts_with("agent");
    let probe = if agent { &current.agent } else { &current.check };
    let is_enabled = probe.as_ref().is_some_and(|probe| probe.enabled.load(Ordering::Relaxed));
    let kind = if agent { "agent" } else { "health" };

    if value.is_empty() && (setting.ends_with("-port") || setting.ends_with("-addr")) {
        let expected = if setting.ends_with("-port") { "a port" } else { "an address and optionally a port" };
        return Err(format!("set server <b>/<s> {setting} requires {expected}."));
    }
    if !is_enabled {
        let period = if setting == "agent" || setting == "agent-send" { "." } else { "" };
        return Err(format!("{kind} checks are not enabled on this server{period}"));
    }

    let target = match setting {
        "agent" => match value {
            "up" => return Ok(Outcome::Change(Change::Agent { backend, server, up: true })),
            "down" => return Ok(Outcome::Change(Change::Agent { backend, server, up: false })),
            _ => return Err("'set server <srv> agent' expects 'up' or 'down'.".into()),
        },
        "agent-send" => CheckTarget { send: Some(value.to_owned()), ..CheckTarget::default() },
        "agent-port" | "check-port" => CheckTarget { port: Some(port(value)?), ..CheckTarget::default() },
        _ => {
            let ip: IpAddr = value.parse().map_err(|_| format!("invalid addr '{value}'"))?;
            let port = if call.arg(3) == "port" { Some(port(call.arg(4))?) } else { None };
            CheckTarget { ip: Some(ip), port, ..CheckTarget::default() }
        }
    };
    Ok(Outcome::Change(Change::Aim { backend, server, agent, aim: target }))
}

fn port(text: &str) -> Result<u16, String> {
    let number: i64 = text.parse().map_err(|_| "provided port is not an integer".to_owned())?;
    u16::try_from(number).map_err(|_| "provided port is invalid".to_owned())
}
