//! Applies `http-reuse` and the pool's limits to a backend with an [`Engine`](crate::model::connect::Engine).
//!
//! An engine, such as `engine pingora`, forwards requests in place of lb's own HTTP code and keeps its own pool. lb
//! still selects the server and opens the connections, and passes the rules for reuse along with each request.

use crate::base::http::connection_auth;
use crate::model::connect::{ConnectionClass, Engine, EngineRequest};
use crate::model::exchange::Exchange;
use crate::model::server::Server;
use crate::upstream::pool;
use crate::upstream::proxy_header::reuse_key;
use haproxy_cfg_parser::model::HttpReuse;
use lb_wire::http::Link;
use lb_wire::http::h1::ConnectionHeader;
use lb_wire::http::h2::Stream;
use lb_wire::net::{Closing, Io};
use std::sync::Arc;
use std::time::Duration;

/// Number of idle connections that a thread may keep even at low load. Each reuse key needs its own.
const MIN_IDLE: usize = 5;

/// Describes `exchange` for an engine. `address_changes` is [`Server::address_changes`] at the start of the attempt.
pub(crate) fn describe<'a>(
    server: &'a Arc<Server>,
    exchange: &'a Exchange,
    policy: HttpReuse,
    address_changes: u32,
) -> EngineRequest<'a> {
    let is_reuse_risky = super::pool::is_reuse_risky(exchange);
    let key = if server.restricts_reuse() { reuse_key(server, exchange) } else { Vec::new() };
    // Other threads could not close an idle connection to make room for a new one.
    let disables_pooling = server.transport().has_strict_maxconn
        || server.is_single_use()
        || server.config.pool_purge_delay == Some(Duration::ZERO);
    let min_idle = MIN_IDLE.max(server.config.pool_low_conn.unwrap_or(0) as usize);
    EngineRequest {
        exchange,
        server,
        class: ConnectionClass { key, address_changes, marking: exchange.server_marking },
        header: ConnectionHeader::None,
        needs_http2: server.http_versions().requires_h2(exchange),
        // The number of responses that a pooled connection must have delivered. `None` rules out the shared pool.
        min_responses: match policy {
            HttpReuse::Never => None,
            HttpReuse::Safe if is_reuse_risky => None,
            HttpReuse::Aggressive if is_reuse_risky => Some(2),
            HttpReuse::Safe | HttpReuse::Aggressive | HttpReuse::Always => Some(0),
        },
        is_private: policy == HttpReuse::Never,
        shares_at_once: policy == HttpReuse::Always,
        max_reserved: if policy == HttpReuse::Safe { super::shared::MAX_RESERVED } else { 0 },
        authenticates: connection_auth::has_credentials(&exchange.request),
        is_reused: false,
        max_idle: if disables_pooling { 0 } else { pool::demand(server).max(min_idle).min(pool::MAX_IDLE) },
    }
}

/// Starts `request` on `io`.
pub(crate) fn open(engine: &Arc<dyn Engine>, mut io: Io, request: &EngineRequest<'_>) -> Link {
    io.set_closing(Closing::Reset);
    let is_http2 = !request.is_reused && request.server.http_versions().is_h2(&io, request.exchange);
    Link::Stream(Stream::carried_by(Arc::clone(engine).open(io, is_http2, request)))
}

/// Starts `request` on a pooled connection.
pub(crate) fn reuse(engine: &Arc<dyn Engine>, request: &EngineRequest<'_>) -> Option<Link> {
    Arc::clone(engine).reuse(request).map(|carrier| Link::Stream(Stream::carried_by(carrier)))
}
