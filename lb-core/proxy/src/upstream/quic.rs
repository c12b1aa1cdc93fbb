//! Obtains HTTP/3 streams to servers from their [`Dialer`].
//!
//! The dialer belongs to the QUIC module, which opens and pools the connections. This file describes each request to
//! it, and applies lb's timeouts and counters. To *join* a connection is to open another stream on it.

use crate::base::check::Event;
use crate::base::http::connection_auth;
use crate::model::connect::transport::server_name;
use crate::model::connect::{Dialer, Dialing, OpenError, ReuseTerms};
use crate::model::exchange::Exchange;
use crate::model::proxy::Backend;
use crate::model::server::Server;
use crate::upstream::proxy_header::reuse_key;
use crate::upstream::selection::{NoConnection, Waiter, wait_unless_shut_down};
use haproxy_cfg_parser::model::HttpReuse;
use lb_tls::SessionInfo;
use lb_wire::connect::{ConnectError, Route, classify, dial_datagram};
use lb_wire::http::Link;
use lb_wire::http::h2::Stream;
use lb_wire::net::{Deadline, ServerAddress};
use socket2::Socket;
use std::future::poll_fn;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

/// Number of retries that may use an existing connection.
const MAX_SHARED_RETRIES: u32 = 1;

/// Returns the properties that decide which connections `exchange` may share, or `None` if the server has no IP
/// address.
fn reuse_terms(server: &Server, exchange: &Exchange, policy: HttpReuse) -> Option<ReuseTerms> {
    let ServerAddress::Inet(to) = server.destination(exchange.dst()) else { return None };
    Some(ReuseTerms {
        to,
        key: reuse_key(server, exchange),
        marking: exchange.server_marking,
        policy,
        client: exchange.session.number,
        is_first: super::pool::is_reuse_risky(exchange),
        authenticates: connection_auth::has_credentials(&exchange.request),
    })
}

/// Returns the criteria for opening a stream on an existing connection, or `None` if `exchange` needs a new connection.
///
/// A request that has been retried repeatedly gets a new connection. A server that limits the requests per connection
/// may reject any stream but the first, so the request could otherwise use up its retries on existing connections.
fn joining_terms(server: &Server, exchange: &Exchange, policy: HttpReuse) -> Option<ReuseTerms> {
    if exchange.retries > MAX_SHARED_RETRIES {
        return None;
    }
    reuse_terms(server, exchange, policy)
}

fn open_socket(route: &Route<'_>) -> Result<Socket, OpenError> {
    dial_datagram(route).map_err(|error| OpenError::Connection(classify(error)))
}

/// Opens a stream on an established connection that `exchange` is allowed to use.
#[inline(never)]
pub(super) fn join(
    dialer: &dyn Dialer,
    server: &Server,
    exchange: &Exchange,
    policy: HttpReuse,
) -> Option<Stream> {
    dialer.join(joining_terms(server, exchange, policy)?).map(Stream::carried_by)
}

/// Opens a stream on a new connection for `waiter` within `limit`. The inner error is the failure of this attempt.
///
/// # Errors
/// Fails if the exchange must end without another attempt.
pub(super) async fn connect<W: Waiter>(
    waiter: &mut W,
    dialer: &dyn Dialer,
    backend: &Backend,
    server: &Arc<Server>,
    mut limit: Option<Duration>,
) -> Result<Result<W::ServerConnection, OpenError>, NoConnection> {
    let timed_out = || OpenError::Connection(ConnectError::Timeout);
    // If another request is already opening a suitable connection, wait for it instead of starting a second handshake.
    let pending = joining_terms(server, waiter.exchange(), backend.http_reuse)
        .and_then(|terms| dialer.watch_handshake(terms));
    if let Some(pending) = pending {
        let start = Instant::now();
        if wait_unless_shut_down(waiter, backend, server, limit, pending).await?.is_none() {
            return Ok(Err(timed_out()));
        }
        if let Some(stream) = join(dialer, server, waiter.exchange(), backend.http_reuse) {
            return finish_connect(waiter, stream).map(Ok);
        }
        limit = super::burst::remaining_timeout(limit, start);
    }

    let dialing = match dial(dialer, server, waiter.exchange(), backend.http_reuse) {
        Ok(dialing) => dialing,
        Err(failure) => return Ok(Err(failure)),
    };
    let stream = match wait_unless_shut_down(waiter, backend, server, limit, dialing).await? {
        Some(Ok(stream)) => stream,
        Some(Err(failure)) => return Ok(Err(failure)),
        None => return Ok(Err(timed_out())),
    };

    let tls = stream.carrier().and_then(|carrier| carrier.details()?.tls.downcast::<SessionInfo>().ok());
    server.counters.mine().protocols().count_handshake(tls.map(|tls| tls.resumed));
    server.observe(Event::Connected);
    finish_connect(waiter, stream).map(Ok)
}

/// Records that the exchange is connected, and converts `stream` to the waiter's connection type.
fn finish_connect<W: Waiter>(waiter: &mut W, stream: Stream) -> Result<W::ServerConnection, NoConnection> {
    let exchange = waiter.exchange();
    exchange.times.connected = Some(lb_wire::clock::refresh());
    exchange.server_connection.unopened = None;
    waiter.wrap_stream(stream).ok_or(NoConnection::Failed)
}

fn dial(
    dialer: &dyn Dialer,
    server: &Arc<Server>,
    exchange: &Exchange,
    policy: HttpReuse,
) -> Result<Dialing, OpenError> {
    let socket = open_socket(&server.route(exchange))?;
    exchange.server_marking.apply_to(socket.as_fd());
    let sni = server.transport().tls.as_deref().and_then(|connector| server_name(connector, exchange));
    dialer.dial(server, socket, sni, reuse_terms(server, exchange, policy))
}

/// Opens a connection to `to` for one health check.
///
/// # Errors
/// Fails if the handshake fails or exceeds the deadline.
pub async fn dial_check(
    dialer: &dyn Dialer,
    server: &Arc<Server>,
    to: ServerAddress,
    sni: Option<String>,
    deadline: &mut Deadline,
) -> Result<Stream, OpenError> {
    let socket = open_socket(&server.transport().check_route(to, false))?;
    let mut dialing = dialer.dial(server, socket, sni, None)?;
    poll_fn(|cx| match Pin::new(&mut dialing).poll(cx) {
        Poll::Pending if deadline.poll(cx) => Poll::Ready(Err(OpenError::Connection(ConnectError::Timeout))),
        polled => polled,
    })
    .await
}

/// Stores the properties of `link` for rules and logs, if it is an HTTP/3 stream.
#[inline(never)]
pub(crate) fn record(link: &Link, exchange: &mut Exchange) {
    let Some(details) = link.stream().and_then(|stream| stream.carrier()?.details()) else { return };
    exchange.server_ends = (Some(details.local), Some(details.remote));
    let connection = &mut exchange.server_connection;
    connection.rtt = u32::try_from(details.rtt.as_micros()).ok();
    connection.stream_id = u32::try_from(details.stream_id).unwrap_or(u32::MAX);
    connection.tls = details.tls.downcast().ok();
}
