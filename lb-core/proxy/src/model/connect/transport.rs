//! Transport options of a `server` line, which determine how its connections are opened.

use super::HttpVersions;
use super::source::Source;
use crate::model::exchange::Exchange;
use crate::model::sample::Expr;
use haproxy_cfg_parser::model::ProfileId;
use lb_tls::{Connector, SniExpression, is_constant};
use lb_wire::connect::Route;
use lb_wire::net::ServerAddress;
use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::time::Duration;

// The values of `TransportOptions::tls_override`.
const TLS_ON: u8 = 1;
const TLS_OFF: u8 = 2;

/// Transport options of a server (manual 5.2 "source", "socks4", "tcp-ut", "tfo").
#[derive(Debug, Default)]
pub struct TransportOptions {
    /// `source`: the local address to connect from.
    pub(crate) source: Source,
    /// `socks4`: the proxy to go through.
    pub socks: Option<ServerAddress>,
    /// `check-via-socks4`: whether health checks also use the SOCKS4 proxy.
    pub checks_via_socks: bool,
    /// `tcp-ut`: maximum time that sent data may remain unacknowledged.
    pub(crate) user_timeout: Option<Duration>,
    /// `tfo`: whether to use TCP Fast Open.
    pub(crate) fast_open: bool,
    /// TLS connector for traffic or health checks.
    pub tls: Option<Arc<Connector>>,
    /// `pool-conn-name`: expression that names pooled connections, instead of the SNI.
    pub(crate) pool_name: Option<Expr>,
    /// HTTP version settings.
    pub http_versions: HttpVersions,
    /// Rarely used socket options.
    pub socket: Option<Box<lb_wire::net::SocketOptions>>,
    /// `idle-ping`: interval of the PING frames on idle HTTP/2 connections.
    pub idle_ping: Option<Duration>,
    /// `strict-maxconn`: whether idle connections count against `maxconn`.
    pub has_strict_maxconn: bool,
    /// `http-hardening`: the profile for the server's responses.
    pub hardening: ProfileId,
    /// The effect of `set server ssl`, or zero without that command. It cannot be stored in the connector, which all
    /// servers of a template share.
    pub(crate) tls_override: AtomicU8,
}

impl TransportOptions {
    /// Returns the TLS connector for traffic, or `None` if traffic is cleartext.
    #[inline]
    pub fn encryption(&self) -> Option<&Connector> {
        if self.ssl_state_code() == Some(1) { self.tls.as_deref() } else { None }
    }

    /// Returns the current `ssl` setting as server state files encode it, or `None` if the server has no connector.
    #[inline]
    pub fn ssl_state_code(&self) -> Option<i8> {
        let connector = self.tls.as_ref()?;
        match self.tls_override.load(Relaxed) {
            TLS_ON => Some(1),
            TLS_OFF => Some(0),
            _ => Some(connector.ssl_state_code()),
        }
    }

    /// Enables or disables TLS for new traffic connections.
    pub(crate) fn override_tls(&self, is_enabled: bool) {
        self.tls_override.store(if is_enabled { TLS_ON } else { TLS_OFF }, Relaxed);
    }

    /// Returns the pool name for `exchange`, from `pool-conn-name` or else the SNI, if there is
    /// one.
    pub(crate) fn name(&self, exchange: &Exchange) -> Option<Box<[u8]>> {
        let Some(expr) = &self.pool_name else {
            return server_name(self.encryption()?, exchange).map(|name| name.into_bytes().into());
        };
        let mut name = Vec::new();
        expr.eval(exchange)?.write_text(&mut name);
        Some(name.into())
    }

    /// Returns whether the pool name may differ between requests.
    pub(crate) fn has_dynamic_name(&self) -> bool {
        match &self.pool_name {
            Some(name) => !is_constant(name.text()),
            None => self.encryption().is_some_and(Connector::has_dynamic_sni),
        }
    }

    /// Builds the route to `to` for an exchange.
    pub(crate) fn route(&self, to: ServerAddress, exchange: &Exchange) -> Route<'_> {
        Route { via: self.socks.as_ref(), from: self.source.origin(Some(exchange)), ..self.direct_route(to) }
    }

    /// Returns the connection parameters for a health check of the address `to`. If `via_socks` is set, the
    /// check goes via the SOCKS4 proxy.
    pub fn check_route(&self, to: ServerAddress, via_socks: bool) -> Route<'_> {
        let via = if via_socks { self.socks.as_ref() } else { None };
        // Health checks do not use TCP Fast Open.
        Route { via, fast_open: false, ..self.direct_route(to) }
    }

    /// Builds a route to `to` without SOCKS4 or `usesrc`.
    pub(crate) fn direct_route(&self, to: ServerAddress) -> Route<'_> {
        let from = self.source.origin(None);
        Route {
            to,
            from,
            via: None,
            user_timeout: self.user_timeout,
            fast_open: self.fast_open,
            socket: self.socket.as_deref(),
        }
    }
}

impl SniExpression for Expr {
    fn source(&self) -> &str {
        self.text()
    }
}

/// Evaluates the SNI that `connector` sends for `exchange`.
pub(crate) fn server_name(connector: &Connector, exchange: &Exchange) -> Option<String> {
    let name = evaluate_sni(connector, exchange);
    let Some(default) = connector.default_name() else { return name };
    // A `Host` header may end with a dot, which a certificate's names never do.
    Some(name.as_deref().unwrap_or(default).trim_end_matches('.').to_owned())
}

fn evaluate_sni(connector: &Connector, exchange: &Exchange) -> Option<String> {
    let expression: &dyn Any = connector.name.as_deref()?;
    let mut name = Vec::new();
    expression.downcast_ref::<Expr>()?.eval(exchange)?.write_text(&mut name);
    if name.is_empty() {
        return None;
    }

    // Replace invalid UTF-8 instead of omitting the SNI. Without an SNI, the hostname in the server's
    // certificate would not be verified.
    Some(String::from_utf8_lossy(&name).into_owned())
}
