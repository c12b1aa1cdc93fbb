//! Selection of the HTTP version used with a server (manual 5.2 "proto", "alpn", "ws").

use super::{Dialer, Gateway};
use crate::model::exchange::Exchange;
use lb_tls::Protocols;
use lb_wire::http::{HeaderId, h2};
use lb_wire::net::Io;
use std::sync::Arc;

/// HTTP version settings of a `server` line.
#[derive(Debug, Default)]
pub struct HttpVersions {
    /// `true` for HTTP/2, `false` for HTTP/1. `None` negotiates by ALPN, or uses HTTP/1 without
    /// TLS.
    pub(crate) protocol: Option<bool>,
    /// HTTP version for WebSocket requests: `true` for HTTP/2.
    pub(crate) websockets: Option<bool>,
    /// HTTP version for HTTP health checks: `true` for HTTP/2.
    pub checks: Option<bool>,
    /// ALPN protocols for WebSocket requests, which override `alpn`.
    pub(crate) offered: Option<Protocols>,
    /// Whether any connection to the server may use another protocol than HTTP/1.
    pub(crate) may_share: bool,
    /// Limits of HTTP/2 connections (`tune.h2.be.*`, `max-reuse`).
    pub limits: h2::Limits,
    /// The protocol that replaces HTTP for traffic (`proto fcgi`).
    pub gateway: Option<Arc<dyn Gateway>>,
    /// The protocol that replaces HTTP for health checks.
    pub check_gateway: Option<Arc<dyn Gateway>>,
    /// The connections to a server with a QUIC address.
    pub quic: Option<Arc<dyn Dialer>>,
}

impl HttpVersions {
    /// Returns whether connections with these settings can also serve `other`. Always `false` if either has a gateway.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        let Self { protocol, websockets, checks, offered, may_share, limits, gateway, check_gateway, quic } =
            self;
        let has_gateway =
            [gateway, check_gateway, &other.gateway, &other.check_gateway].into_iter().any(Option::is_some);
        let quic_settings =
            |quic: &Option<Arc<dyn Dialer>>| quic.as_ref().map(|dialer| dialer.settings_hash());

        !has_gateway
            && *protocol == other.protocol
            && *websockets == other.websockets
            && *checks == other.checks
            && *offered == other.offered
            && *may_share == other.may_share
            && *limits == other.limits
            && quic_settings(quic) == quic_settings(&other.quic)
    }

    /// Returns whether `exchange` must use HTTP/2, or `None` if ALPN or a gateway decides.
    #[inline]
    pub(crate) fn requires_h2(&self, exchange: &Exchange) -> Option<bool> {
        if !self.may_share {
            return Some(false);
        }
        if self.gateway.is_some() {
            return None;
        }
        if is_websocket(exchange) { self.websockets } else { self.protocol }
    }

    /// Returns the ALPN protocols for `exchange` if they differ from the server's `alpn`.
    #[inline]
    pub(crate) fn offered(&self, exchange: &Exchange) -> Option<&Protocols> {
        let protocols = self.offered.as_ref()?;
        is_websocket(exchange).then_some(protocols)
    }

    /// Returns whether the new connection `io` uses HTTP/2.
    #[inline]
    pub(crate) fn is_h2(&self, io: &Io, exchange: &Exchange) -> bool {
        if !self.may_share {
            return false;
        }
        let negotiated = match io {
            Io::Tls(tls) if self.protocol.is_none() => tls.ssl().selected_alpn_protocol(),
            _ => None,
        };
        match negotiated {
            Some(name) => name == b"h2",
            None => self.requires_h2(exchange) == Some(true),
        }
    }
}

/// Returns whether the request is a WebSocket upgrade.
fn is_websocket(exchange: &Exchange) -> bool {
    let headers = &exchange.request.headers;
    let names_websocket = |value: &[u8]| value.eq_ignore_ascii_case(b"websocket");
    headers.upgrades() && headers.first_of(HeaderId::Upgrade).is_some_and(names_websocket)
}
