//! `check-reuse-pool`: lends the connections of traffic threads to health checks.

use crate::model::connect::idle::Wanted;
use crate::model::server::Server;
use crate::upstream::pool::{self, Loan};
use haproxy_cfg_parser::model::HttpReuse;
use haproxy_cfg_parser::setting;
use lb_wire::http::h2::Stream;
use lb_wire::net::{Io, ServerAddress};

/// An established connection that a health check may use.
pub enum Borrowed {
    /// An HTTP/1 connection, which must be returned through its [`Loan`] to be used again.
    Http1(Io, Loan),
    /// A stream on an HTTP/2 or HTTP/3 connection, whose own task performs the I/O.
    Http2(Stream),
}

/// Borrows a connection to `server`, if its `server` line asks for that and one is available. `reuse` is the
/// backend's policy, which treats a check like the first request of a client.
pub fn borrow(server: &Server, reuse: HttpReuse) -> Option<Borrowed> {
    let config = &server.config;
    let name = || {
        config
            .bytes(setting::CHECK_POOL_CONN_NAME)
            .or(config.bytes(setting::CHECK_SNI))
            .map(|name| name.as_bytes())
    };
    // A reverse HTTP server can only be reached over the connections that it has opened to lb.
    if server.is_reverse_http() {
        return server.arrivals.take(name()).map(Borrowed::Http2);
    }

    let reuses_pool = config.has(setting::CHECK_REUSE_POOL);
    let has_own_transport = config.has(setting::CHECK_ALPN) || config.has(setting::CHECK_PROTO);
    if !reuses_pool
        || has_own_transport
        || server.receives_client_identity()
        || server.depends_on_client_destination()
    {
        return None;
    }

    let requirement = match reuse {
        HttpReuse::Never | HttpReuse::Safe => return None,
        HttpReuse::Aggressive => Wanted::Proven,
        HttpReuse::Always => Wanted::Any,
    };

    // The layout is that of `reuse_key`: no source, no destination, and the pool name.
    let key = server.transport().has_dynamic_name().then(|| [&[0, 0], name().unwrap_or_default()].concat());
    if let Some(dialer) = &server.http_versions().quic
        && let ServerAddress::Inet(to) = server.address()
    {
        return dialer.lend(to, key.as_deref()).map(Stream::carried_by).map(Borrowed::Http2);
    }
    let is_tls = server.transport().encryption().is_some();
    if let Some(stream) = server.offers.open(&server.address(), is_tls, key.as_deref()) {
        return Some(Borrowed::Http2(stream));
    }
    let (io, loan) = pool::lend(server, requirement, key.as_deref())?;
    Some(Borrowed::Http1(io, loan))
}
