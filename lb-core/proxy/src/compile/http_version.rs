//! Determines the HTTP version used towards a server from its `proto`, `alpn` and `ws` options.
//!
//! Traffic, WebSocket requests and health checks each get their own version. A *gateway* is a protocol that a module
//! provides in place of HTTP, such as `proto fcgi`.

use super::http2;
use crate::model::connect::HttpVersions;
use crate::model::module;
use crate::model::plan::Context;
use haproxy_cfg_parser::model::{Address, Refusal, ServerLine};
use haproxy_cfg_parser::setting::{self, Key, Line, Text};
use lb_tls::Protocols;
use lb_wire::http::h2;

/// Compiles the HTTP version settings of a `server` line.
///
/// # Errors
/// Fails if lb does not support the requested protocol.
pub(super) fn http_version(line: &ServerLine, context: &Context<'_>) -> Result<HttpVersions, String> {
    let find_gateway = |key: Key<Line, Text>| {
        module::all()
            .iter()
            .filter_map(|module| module.gateway)
            .find(|(keyword, _)| Some(*keyword) == line.get(key))
    };
    let build_gateway = |key| find_gateway(key).map(|(_, build)| build(context)).transpose();
    let gateway = build_gateway(setting::PROTO)?;
    let check_gateway =
        build_gateway(if line.has(setting::CHECK_PROTO) { setting::CHECK_PROTO } else { setting::PROTO })?;

    // `Some(true)` selects HTTP/2, `Some(false)` HTTP/1, and `None` leaves the version open.
    let forces_http2 = |key: Key<Line, Text>| match line.get(key) {
        None | Some("none" | "spop") => Ok(None),
        _ if find_gateway(key).is_some() => Ok(None),
        Some("quic") if line.is_quic() => Ok(None),
        Some("quic") => {
            Err(format!("'{} quic' requires a server address with 'quic4@' or 'quic6@'.", key.name))
        }
        Some("h1") => Ok(Some(false)),
        Some("h2") => Ok(Some(true)),
        Some(other) => Err(format!("'{}' : '{other}' : {}.", key.name, Refusal::Multiplexer)),
    };

    let limits = http2(&context.config.global, "be");
    if line.is_quic() {
        let build = module::all().iter().find_map(|module| module.dialer).ok_or("this build has no QUIC.")?;
        let dialer =
            build(line, (limits.head, limits.headers), context).map_err(|reason| format!("{reason}."))?;
        // As with `proto h2`, every request needs a stream.
        return Ok(HttpVersions {
            protocol: Some(true),
            websockets: Some(true),
            checks: forces_http2(setting::CHECK_PROTO)?,
            may_share: true,
            limits,
            check_gateway,
            quic: Some(dialer),
            ..HttpVersions::default()
        });
    }

    let is_reversed = matches!(&line.address, Address::Other(kind, _) if kind == "rhttp");
    // Reverse HTTP always uses HTTP/2.
    let protocol = if is_reversed { Some(true) } else { forces_http2(setting::PROTO)? };
    let alpn_list = if line.ssl && protocol.is_none() { line.get(setting::ALPN) } else { None };
    let offers = |name| alpn_list.is_some_and(|list| list.split(',').any(|protocol| protocol == name));
    // By default, WebSocket uses HTTP/1.1 whenever ALPN offers it.
    let websockets = match line.get(setting::WS) {
        Some("h1") => Some(false),
        Some("h2") => Some(true),
        _ if offers("http/1.1") => Some(false),
        _ => protocol,
    };
    // A WebSocket request offers only its own version in ALPN.
    let overrides_alpn = line.ssl && line.get(setting::ALPN).is_some() && websockets != protocol;
    let offered = match websockets {
        Some(true) if overrides_alpn => Some("h2"),
        Some(false) if overrides_alpn => Some("http/1.1"),
        _ => None,
    };
    let offered = offered.map(|name| Protocols::read(name, false)).transpose();

    let total = line.max_reuse.and_then(|limit| u32::try_from(limit).ok());
    Ok(HttpVersions {
        protocol,
        websockets,
        checks: forces_http2(setting::CHECK_PROTO)?.or(protocol),
        offered: offered.map_err(|error| error.to_string())?,
        may_share: gateway.is_some() || protocol == Some(true) || websockets == Some(true) || offers("h2"),
        limits: h2::Limits {
            total: total.map_or(0, |limit| limit.saturating_add(1)),
            streams: limits.streams.max(1),
            ..limits
        },
        gateway,
        check_gateway,
        quic: None,
    })
}
