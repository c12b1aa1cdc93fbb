//! The `set-src`, `set-src-port`, `set-dst` and `set-dst-port` actions.

use crate::model::exchange::Exchange;
use crate::model::rule::action::{ActionBuilder, ActionSpec, BuildResult, act, action};
use crate::model::rule::{Kind, Verdict};
use std::net::SocketAddr;

const REQUEST_RULESETS: &[Kind] =
    &[Kind::TcpConnection, Kind::TcpSession, Kind::TcpContent, Kind::HttpRequest];

pub(super) const ROWS: &[ActionSpec] = &[
    action("set-src", REQUEST_RULESETS, |build| address(build, Endpoint::Source)),
    action("set-src-port", REQUEST_RULESETS, |build| port(build, Endpoint::Source)),
    action("set-dst", REQUEST_RULESETS, |build| address(build, Endpoint::Destination)),
    action("set-dst-port", REQUEST_RULESETS, |build| port(build, Endpoint::Destination)),
];

/// One endpoint of the client connection.
#[derive(Clone, Copy)]
enum Endpoint {
    Source,
    Destination,
}

fn address(build: &mut ActionBuilder<'_, '_>, endpoint: Endpoint) -> BuildResult {
    act((build.expr(0)?, build.kind), move |(expr, kind), exchange| {
        if let Some(ip) = expr.eval(exchange).and_then(|sample| sample.to_ip()) {
            let port = endpoint.get(exchange).map_or(0, |address| address.port());
            endpoint.set(*kind, exchange, SocketAddr::new(ip, port));
        }
        Verdict::Continue
    })
}

fn port(build: &mut ActionBuilder<'_, '_>, endpoint: Endpoint) -> BuildResult {
    act((build.expr(0)?, build.kind), move |(expr, kind), exchange| {
        let port = expr.eval(exchange).and_then(|sample| sample.to_int());
        if let (Some(port), Some(address)) = (port, endpoint.get(exchange)) {
            // As in HAProxy, a number that is out of range is truncated to 16 bits.
            endpoint.set(*kind, exchange, SocketAddr::new(address.ip(), port as u16));
        }
        Verdict::Continue
    })
}

impl Endpoint {
    fn get(self, exchange: &Exchange) -> Option<SocketAddr> {
        match self {
            Self::Source => exchange.src(),
            Self::Destination => exchange.dst(),
        }
    }

    /// Overrides the source or destination address. The scope of the change depends on the ruleset: the
    /// connection for `tcp-request connection`, the session for `tcp-request session`, and otherwise the
    /// current request.
    fn set(self, kind: Kind, exchange: &mut Exchange, address: SocketAddr) {
        let session = &mut exchange.session;
        let (connection_src, connection_dst) = &mut session.ends;
        let (connection_address, session_address, request_address) = match self {
            Self::Source => (connection_src, &mut session.src, &mut exchange.src_override),
            Self::Destination => (connection_dst, &mut session.dst, &mut exchange.dst_override),
        };
        match kind {
            Kind::TcpConnection => {
                *connection_address = Some(address);
                *session_address = Some(address);
            }
            Kind::TcpSession => *session_address = Some(address),
            _ => *request_address = Some(address),
        }
    }
}
