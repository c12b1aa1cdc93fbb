//! Parsers for the `server` options `proto`, `ssl-min-ver`, `ssl-max-ver` and `namespace`.

use super::set::store_verbatim;
use crate::context::Cx;
use crate::model::ServerLine;

/// Multiplexer protocols accepted by `proto` (manual 5.2).
const PROTOCOLS: [&str; 6] = ["fcgi", "h1", "h2", "none", "quic", "spop"];

pub(crate) fn proto(
    cx: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    value: &str,
) -> Result<(), String> {
    check_protocol(name, value)?;
    store_verbatim(cx, server, name, value)
}

/// Returns an error unless `value` is a known multiplexer protocol.
pub(crate) fn check_protocol(name: &str, value: &str) -> Result<(), String> {
    match value {
        "" => Err(format!("'{name}' : missing value")),
        "qmux" => Err(format!("'{name}' : {}", crate::model::Refusal::Multiplexer)),
        _ if !PROTOCOLS.contains(&value) => Err(format!("'{name}' :  unknown MUX protocol '{value}'")),
        _ => Ok(()),
    }
}

pub(crate) fn tls_version(
    cx: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    value: &str,
) -> Result<(), String> {
    crate::value::check_tls_version(name, value)?;
    store_verbatim(cx, server, name, value)
}

pub(crate) fn namespace(
    cx: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    value: &str,
) -> Result<(), String> {
    if value.is_empty() {
        return Err(format!("'{name}' : expects <name> as argument"));
    }
    store_verbatim(cx, server, name, value)
}
