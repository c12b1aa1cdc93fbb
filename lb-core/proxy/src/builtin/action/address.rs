//! The `set-src`, `set-src-port`, `set-dst` and `set-dst-port` actions.

use crate::model::exchange::Exchange;
use crate::model::rule::action::{ActionBuilder, ActionSpec, BuildResult, act, action};
use crate::model::rule::{Kind, Verdict};
use std::net::SocketAddr;

const EARLY: &[Kind] = &[Kind::TcpConnection, Kind::TcpSession, Kind::TcpContent, Kind::HttpRequest];

pub(super) const ROWS: &[ActionSpec] = &[
    action("set-src", EARLY, |build| address(build, End::Source)),
    action("set-src-port", EARLY, |build| port(build, End::Source)),
    action("set-dst", EARLY, |build| address(build, End::Destination)),
    action("set-dst-port", EARLY, |build| port(build, End::Destination)),
];

/// One endpoint of the client connection.
#[derive(Clone, Copy)]
enum End {
    Source,
    Destination,
}

fn address(build: &mut ActionBuilder<'_, '_>, end: End) -> BuildResult {
    act((build.expr(0)?, build.kind), move |(expr, kind), exchange| {
        if let Some(ip) = expr.eval(exchange).and_then(|sample| sample.to_ip()) {
            let port = end.of(exchange).map_or(0, |address| address.port());
            end.set(*kind, exchange, SocketAddr::new(ip, port));
        }
        Verdict::Continue
    })
}

fn port(build: &mut ActionBuilder<'_, '_>, end: End) -> BuildResult {
    act((build.expr(0)?, build.kind), move |(expr, kind), exchange| {
        let port = expr.eval(exchange).and_then(|sample| sample.to_int());
        if let (Some(port), Some(address)) = (port, end.of(exchange)) {
            end.set(*kind, exchange, SocketAddr::new(address.ip(), port as u16));
        }
        Verdict::Continue
    })
}

impl End {
    fn of(self, exchange: &Exchange) -> Option<SocketAddr> {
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
        let (own, seen, now) = match self {
            Self::Source => (&mut session.ends.0, &mut session.src, &mut exchange.src_override),
            Self::Destination => (&mut session.ends.1, &mut session.dst, &mut exchange.dst_override),
        };
        match kind {
            Kind::TcpConnection => (*own, *seen) = (Some(address), Some(address)),
            Kind::TcpSession => *seen = Some(address),
            _ => *now = Some(address),
        }
    }
}
