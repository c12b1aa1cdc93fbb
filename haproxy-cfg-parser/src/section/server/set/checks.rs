//! Parsers for the `server` options of health checks, agent checks and `observe`.

use super::{OptionResult, nonzero_time, number, require_value};
use crate::context::Cx;
use crate::model::{Address, InitState, Observe, OnError, ServerLine};
use crate::section::proxy::timeout::missing_unit_advice;
use crate::{setting, value};
use std::time::Duration;

pub(crate) fn addr(
    cx: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    value: &str,
) -> OptionResult {
    // A QUIC prefix on the address implies `check-proto quic`.
    let udp_address = value::address(value, &cx.env).ok().as_ref().and_then(value::without_quic_prefix);
    server.check.addr = Some(parse_check_address(cx, udp_address.as_deref().unwrap_or(value), name)?);
    if udp_address.is_some() {
        server.others.push((setting::CHECK_PROTO.name, vec!["quic".into()]));
    }
    Ok(())
}

pub(crate) fn port(_: &mut Cx<'_>, server: &mut ServerLine, name: &'static str, value: &str) -> OptionResult {
    server.check.port = parse_port(value, name)?;
    Ok(())
}

pub(crate) fn inter(
    cx: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    value: &str,
) -> OptionResult {
    server.check.inter = parse_check_interval(cx, server, value, name)?;
    Ok(())
}

pub(crate) fn fastinter(
    cx: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    value: &str,
) -> OptionResult {
    server.check.fastinter = parse_check_interval(cx, server, value, name)?;
    Ok(())
}

pub(crate) fn downinter(
    cx: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    value: &str,
) -> OptionResult {
    server.check.downinter = parse_check_interval(cx, server, value, name)?;
    Ok(())
}

pub(crate) fn rise(_: &mut Cx<'_>, server: &mut ServerLine, name: &'static str, value: &str) -> OptionResult {
    server.check.rise = parse_positive(value, name)?;
    Ok(())
}

pub(crate) fn fall(_: &mut Cx<'_>, server: &mut ServerLine, name: &'static str, value: &str) -> OptionResult {
    server.check.fall = parse_positive(value, name)?;
    Ok(())
}

pub(crate) fn init_state(
    _: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    value: &str,
) -> OptionResult {
    server.check.initial = match value {
        "fully-up" => InitState::FullyUp,
        "up" => InitState::Up,
        "none" => InitState::Unset,
        "down" => InitState::Down,
        "fully-down" => InitState::FullyDown,
        _ => {
            return Err(format!(
                "'{name}' expects one of 'fully-up', 'up', 'down', or 'fully-down' but got '{value}'"
            ));
        }
    };
    Ok(())
}

pub(crate) fn track(
    _: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    value: &str,
) -> OptionResult {
    server.check.track = Some(require_value(value, name, "[<proxy>/]<server>")?);
    Ok(())
}

pub(crate) fn agent_addr(
    cx: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    value: &str,
) -> OptionResult {
    server.check.agent.addr = Some(parse_check_address(cx, value, name)?);
    Ok(())
}

pub(crate) fn agent_port(
    _: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    value: &str,
) -> OptionResult {
    server.check.agent.port = parse_port(value, name)?;
    if server.check.agent.port.is_none() {
        return Err(format!("'{name}' expects a port number between 1 and 65535"));
    }
    Ok(())
}

pub(crate) fn agent_inter(
    cx: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    value: &str,
) -> OptionResult {
    server.check.agent.inter = parse_check_interval(cx, server, value, name)?;
    Ok(())
}

pub(crate) fn agent_send(
    _: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    value: &str,
) -> OptionResult {
    server.check.agent.send = Some(require_value(value, name, "a string")?.into());
    Ok(())
}

pub(crate) fn observe(
    _: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    value: &str,
) -> OptionResult {
    server.check.observe = match value {
        "none" => None,
        "layer4" => Some(Observe::Layer4),
        "layer7" => Some(Observe::Layer7),
        _ => return Err(format!("'{name}' expects one of 'none', 'layer4', 'layer7' but got '{value}'")),
    };
    Ok(())
}

pub(crate) fn error_limit(
    _: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    value: &str,
) -> OptionResult {
    server.check.error_limit = parse_positive(value, name)?;
    Ok(())
}

pub(crate) fn on_error(
    _: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    value: &str,
) -> OptionResult {
    server.check.on_error = Some(match value {
        "fastinter" => OnError::FastInter,
        "fail-check" => OnError::FailCheck,
        "sudden-death" => OnError::SuddenDeath,
        "mark-down" => OnError::MarkDown,
        _ => {
            return Err(format!(
                "'{name}' expects one of 'fastinter', 'fail-check', 'sudden-death' or 'mark-down' but got '{value}'"
            ));
        }
    });
    Ok(())
}

pub(crate) fn on_marked_down(
    _: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    value: &str,
) -> OptionResult {
    if value != "shutdown-sessions" {
        return Err(format!("'{name}' expects 'shutdown-sessions' but got '{value}'"));
    }
    server.check.shutdown_sessions = true;
    Ok(())
}

pub(crate) fn on_marked_up(
    _: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    value: &str,
) -> OptionResult {
    if value != "shutdown-backup-sessions" {
        return Err(format!("'{name}' expects 'shutdown-backup-sessions' but got '{value}'"));
    }
    server.check.shutdown_backup_sessions = true;
    Ok(())
}

/// Parses the address of a health check or agent check.
fn parse_check_address(cx: &Cx<'_>, value: &str, name: &str) -> Result<Address, String> {
    let value = require_value(value, name, "<addr>")?;
    crate::section::proxy::check::address(cx, &value).map_err(|error| format!("'{name}' : {error}"))
}

/// Parses the interval of a check, and warns if its unit seems to be missing.
fn parse_check_interval(
    cx: &mut Cx<'_>,
    server: &ServerLine,
    value: &str,
    name: &str,
) -> Result<Option<Duration>, String> {
    if let Some(advice) = missing_unit_advice(value) {
        let owner = if server.name.is_empty() { "default-server" } else { server.name.as_str() };
        cx.advise_line(format!("'{name} {value}' in server '{owner}' is {advice}"));
    }
    nonzero_time(server, value, name)
}

/// Parses an integer that must be above 0.
fn parse_positive(value: &str, name: &str) -> Result<Option<u32>, String> {
    match number(&require_value(value, name, "an integer")?) {
        0 => Err(format!("'{name}' has to be > 0.")),
        count => Ok(Some(count)),
    }
}

/// Parses a port number. Returns `None` if it is not between 1 and 65535.
fn parse_port(value: &str, name: &str) -> Result<Option<u16>, String> {
    let port = number(&require_value(value, name, "a port number")?);
    Ok(u16::try_from(port).ok().filter(|port| *port > 0))
}
