//! Multiplexed HTTP/2 connections to servers. Each request and its response use one stream.
//!
//! Each connection belongs to one thread, where a task performs its I/O. A request first searches its own
//! thread for a connection with the right destination, source address, PROXY header and pool name. If there
//! is none, the thread may take over an idle connection from another thread. For that purpose, every connection that
//! any client may use is listed in the server's `offers`.

mod retirement;

pub(crate) use retirement::ClientBinding;
pub use retirement::purge;

use crate::base::http::connection_auth;
use crate::base::http::h2_io::H2Io;
use crate::model::connect::offers::Offer;
use crate::model::exchange::Exchange;
use crate::model::server::Server;
use crate::upstream::pool::PURGE_DELAY;
use crate::upstream::proxy_header::reuse_key;
use haproxy_cfg_parser::model::HttpReuse;
use lb_wire::http::Link;
use lb_wire::http::h2::{IdlePing, Liveness, Shared, Stream};
use lb_wire::net::{Closing, Deadline, Io, Marking, ServerAddress};
use std::cell::RefCell;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Instant;

/// Maximum number of a thread's busy connections to one server that `http-reuse safe` reserves for their current
/// clients. Connections beyond this number are shared, which bounds the search for a usable connection.
pub(super) const MAX_RESERVED: usize = 64;

/// Restriction on which exchanges may use a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sharing {
    /// Only exchanges from the client connection with this number may use the server connection.
    Private(u64),
    /// Like `Private`, because NTLM or Negotiate may have authenticated the server connection.
    Authenticated(u64),
    /// Reserved for the client connection with this number until the first response completes. After that,
    /// other clients may share the server connection.
    Unproven(u64),
    /// Any exchange may use the connection if its destination and reuse key (PROXY header, addresses and
    /// pool name) match.
    All,
}

/// An HTTP/2 connection in this thread's pool.
struct Pooled {
    connection: Shared,
    server: Arc<Server>,
    /// Destination address.
    to: ServerAddress,
    /// Encodes the connection's PROXY header, addresses and pool name (see [`reuse_key`]). Only exchanges
    /// with an equal key may reuse the connection.
    reuse_key: Box<[u8]>,
    marking: Marking,
    /// Whether the connection uses TLS, which `set server ssl` can change for later ones.
    is_encrypted: bool,
    /// [`Server::address_changes`] when the connection was opened.
    address_changes: u32,
    sharing: Sharing,
    /// The number of the client connection whose end also closes this connection. See [`ClientBinding`].
    client: Option<u64>,
    /// The number of the client connection that opened the latest stream.
    last_user: u64,
    /// Value of the connection's takeover counter when this thread acquired it. If the counter has increased
    /// since, another thread has taken the connection over.
    takeovers: u32,
}

impl Pooled {
    /// Makes the connection available for takeover by other threads while it is idle.
    fn offer(&self) {
        self.server.offers.all().push(Offer {
            connection: self.connection.clone(),
            to: self.to.clone(),
            reuse_key: self.reuse_key.clone(),
            marking: self.marking,
            is_encrypted: self.is_encrypted,
            address_changes: self.address_changes,
        });
    }
}

thread_local! {
    /// This thread's HTTP/2 connections, indexed by the server's `uid`.
    static POOL: RefCell<Vec<Vec<Pooled>>> = const { RefCell::new(Vec::new()) };
}

/// Calls `act` with this thread's connections to `server`.
fn with_pool<T>(server: &Server, act: impl FnOnce(&mut Vec<Pooled>) -> T) -> T {
    POOL.with_borrow_mut(|pooled| {
        if pooled.len() <= server.uid {
            pooled.resize_with(server.uid + 1, Vec::new);
        }
        act(&mut pooled[server.uid])
    })
}

/// Opens a stream on an established connection that `exchange` is allowed to use.
pub(crate) fn take(server: &Arc<Server>, exchange: &Exchange, reuse: HttpReuse) -> Option<Stream> {
    if server.is_reverse_http() {
        return server.arrivals.take(server.transport().name(exchange).as_deref());
    }
    if let Some(dialer) = server.http_versions().quic.as_deref() {
        return super::quic::join(dialer, server, exchange, reuse);
    }

    let is_reuse_risky = super::pool::is_reuse_risky(exchange);
    let authenticates = connection_auth::has_credentials(&exchange.request);
    let stream = with_pool(server, |connections| {
        if connections.is_empty() {
            return None;
        }
        let to = server.destination(exchange.dst());
        let key = reuse_key(server, exchange);
        let client = exchange.session.number;

        let mut busy_count = 0;
        for pooled in connections {
            let is_allowed = match pooled.sharing {
                Sharing::Private(number) | Sharing::Authenticated(number) | Sharing::Unproven(number) => {
                    number == client
                }
                Sharing::All if authenticates => false,
                Sharing::All if reuse != HttpReuse::Safe => true,
                // With `http-reuse safe`, a client's first request must not use an idle connection: the
                // server may be closing it, and that request could not be retried.
                Sharing::All if pooled.connection.lock().is_idle() => !is_reuse_risky,
                // Prefer not to share a busy connection with another client, whose lost packet or long response would
                // delay this one (head-of-line blocking).
                Sharing::All => {
                    busy_count += 1;
                    pooled.last_user == client || busy_count > MAX_RESERVED
                }
            };
            let is_suitable = is_allowed
                && Arc::ptr_eq(&pooled.server, server)
                && pooled.to == to
                && pooled.address_changes == server.address_changes()
                && pooled.is_encrypted == server.transport().encryption().is_some()
                && *pooled.reuse_key == *key
                && pooled.marking == exchange.server_marking;
            if !is_suitable {
                continue;
            }

            let Some(stream) = pooled.connection.open() else { continue };
            pooled.last_user = client;
            if authenticates {
                pooled.sharing = Sharing::Authenticated(client);
            }
            return Some(stream);
        }
        None
    });

    if stream.is_some() || authenticates || (is_reuse_risky && reuse == HttpReuse::Safe) {
        return stream;
    }
    take_over(server, exchange)
}

/// Moves an idle connection from another thread to this one and opens a stream on it.
#[cold]
fn take_over(server: &Arc<Server>, exchange: &Exchange) -> Option<Stream> {
    let to = server.destination(exchange.dst());
    let key = reuse_key(server, exchange);
    let marking = exchange.server_marking;
    let is_encrypted = server.transport().encryption().is_some();
    let address_changes = server.address_changes();

    let offers = server.offers.all();
    let mut suitable = offers.iter().filter(|offer| {
        offer.to == to
            && offer.address_changes == address_changes
            && *offer.reuse_key == *key
            && offer.marking == marking
            && offer.is_encrypted == is_encrypted
    });
    let connection = suitable.find(|offer| offer.connection.take_over())?.connection.clone();
    drop(offers);

    let pooled = Pooled {
        connection: connection.clone(),
        server: Arc::clone(server),
        to,
        reuse_key: key.into(),
        marking,
        is_encrypted,
        address_changes,
        sharing: Sharing::All,
        client: None,
        last_user: exchange.session.number,
        takeovers: connection.lock().takeovers(),
    };
    with_pool(server, |all| all.push(pooled));
    let stream = connection.open();
    tokio::spawn(Driver::new(connection, Arc::clone(server)).run());
    stream
}

/// Starts HTTP/2 on a new connection, adds it to the pool and opens a stream for `exchange`.
#[cold]
fn begin(server: &Arc<Server>, io: Io, exchange: &Exchange, reuse: HttpReuse) -> Stream {
    let is_encrypted = matches!(io, Io::Tls(_));
    let connection = Shared::to_server(server.http_versions().limits, io);
    let number = exchange.session.number;
    let pooled = Pooled {
        connection: connection.clone(),
        server: Arc::clone(server),
        to: server.destination(exchange.dst()),
        reuse_key: reuse_key(server, exchange).into(),
        marking: exchange.server_marking,
        is_encrypted,
        address_changes: server.address_changes(),
        sharing: match reuse {
            _ if connection_auth::has_credentials(&exchange.request) => Sharing::Authenticated(number),
            HttpReuse::Never => Sharing::Private(number),
            HttpReuse::Safe | HttpReuse::Aggressive => Sharing::Unproven(number),
            HttpReuse::Always => Sharing::All,
        },
        last_user: number,
        takeovers: 0,
        client: None,
    };

    // If no stream can be opened on the new connection, return a dummy stream that never receives data.
    let stream = connection.open().unwrap_or_else(|| connection.stream(usize::MAX));
    if pooled.sharing == Sharing::All {
        pooled.offer();
    }
    with_pool(server, |all| {
        retirement::close_surplus(server, all);
        all.push(pooled);
    });
    tokio::spawn(Driver::new(connection, Arc::clone(server)).run());
    stream
}

/// Records that a response completed on `stream`, so that `http-reuse` may share the connection with other
/// clients. `is_authenticated` prevents this sharing. It is set for connection-based authentication, such as NTLM.
pub(crate) fn mark_proven(server: &Server, stream: &Stream, is_authenticated: bool) {
    if server.is_reverse_http() {
        if is_authenticated {
            server.arrivals.remove(stream.shared());
            stream.shared().lock().go_away();
        }
        return;
    }
    with_pool(server, |connections| {
        let Some(pooled) = connections.iter_mut().find(|pooled| pooled.connection.is(stream.shared())) else {
            return;
        };
        pooled.sharing = match pooled.sharing {
            Sharing::Unproven(number) | Sharing::Private(number) if is_authenticated => {
                Sharing::Authenticated(number)
            }
            Sharing::Unproven(_) => {
                pooled.offer();
                Sharing::All
            }
            Sharing::All if is_authenticated => {
                // The connection is already shared and has no single owner, so stop it from accepting new streams.
                pooled.connection.lock().go_away();
                Sharing::All
            }
            other => other,
        };
    });
}

/// Returns whether NTLM or Negotiate may have authenticated the connection of `stream` in an earlier exchange.
pub(crate) fn is_authenticated(server: &Server, stream: &Stream) -> bool {
    let is_match = |pooled: &Pooled| {
        matches!(pooled.sharing, Sharing::Authenticated(_)) && pooled.connection.is(stream.shared())
    };
    match stream.carrier() {
        Some(carrier) => {
            carrier.details().is_some_and(|details| details.is_authenticated)
                || carrier.forwarding().is_some_and(|forwarding| forwarding.is_authenticated)
        }
        None => with_pool(server, |pooled| pooled.iter().any(is_match)),
    }
}

/// Clears this thread's pool of HTTP/2 connections.
pub fn clear() {
    POOL.take();
}

/// Task that performs the I/O of one connection.
struct Driver {
    io: H2Io,
    server: Arc<Server>,
    deadline: Deadline,
    /// Time since which the connection has been idle.
    idle_since: Option<Instant>,
    ping: Option<Box<IdlePing>>,
    /// Value of the connection's takeover counter when this task started. If the counter has increased since,
    /// another thread has taken the connection over.
    takeovers: u32,
}

impl Driver {
    fn new(connection: Shared, server: Arc<Server>) -> Self {
        let takeovers = connection.lock().takeovers();
        let ping = server.transport().idle_ping.map(IdlePing::new);
        Self {
            io: H2Io::new(connection),
            server,
            deadline: Deadline::default(),
            idle_since: None,
            ping,
            takeovers,
        }
    }

    async fn run(mut self) {
        poll_fn(|cx| {
            let polled = self.poll(cx);
            if polled.is_pending() {
                // Add the connection's frame and stream counts to the server's statistics, as a still open connection.
                self.io.connection.lock().report(self.server.counters.mine().protocols(), false);
            }
            polled
        })
        .await;
    }

    /// Drives the connection. Returns `Ready` when it must be closed, or when another thread has taken it over.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        {
            let mut connection = self.io.connection.lock();
            if connection.takeovers() != self.takeovers {
                return Poll::Ready(());
            }
            connection.drive(cx.waker());
        }
        loop {
            let is_written = self.io.poll_flush(cx).is_ready();
            let connection = self.io.connection.lock();
            if connection.is_over() && is_written {
                return Poll::Ready(());
            }
            let is_flooded = connection.is_flooded();
            let is_idle = connection.is_idle();
            drop(connection);
            if self.update_idle(is_idle) {
                continue;
            }
            // Stop reading until the server has accepted the output that is already queued.
            if is_flooded {
                return Poll::Pending;
            }
            if !ready!(self.poll_receive(cx)) {
                return Poll::Ready(());
            }
        }
    }

    /// Updates the idle count and timer. Returns `true` if the connection became idle and is being
    /// closed instead of pooled.
    fn update_idle(&mut self, is_idle: bool) -> bool {
        if is_idle == self.idle_since.is_some() {
            return false;
        }
        if !is_idle {
            self.idle_since = None;
            self.server.idle.fetch_sub(1, Relaxed);
            self.deadline.set(None);
            return false;
        }

        let config = &self.server.config;
        let other_idle_count = self.server.idle.fetch_add(1, Relaxed);
        let max_idle = config.pool_max_conn.and_then(|max_idle| u32::try_from(max_idle).ok());
        let now = Instant::now();
        self.idle_since = Some(now);
        self.io.shrink();
        let delay = config.pool_purge_delay.unwrap_or(PURGE_DELAY);
        self.deadline.after(now, Some(delay));

        let mut connection = self.io.connection.lock();
        // A `pool-purge-delay` of zero disables pooling.
        let is_kept = connection.room() > 0
            && !delay.is_zero()
// `strict-maxconn` requires that any thread can close an idle connection, which HTTP/2 does not support.
            && !self.server.transport().has_strict_maxconn
            && max_idle.is_none_or(|max_idle| other_idle_count < max_idle)
            && !self.server.retired.load(Relaxed);
        if !is_kept {
            connection.go_away();
        }
        !is_kept
    }

    /// Reads more frames and enforces the idle timeout. Returns `false` when the connection has
    /// ended.
    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        let received = self.io.poll_receive(cx);
        if received.is_pending()
            && let Some(ping) = &mut self.ping
        {
            match ping.poll(cx, &self.io.connection) {
                Liveness::Waiting => {}
                liveness => return Poll::Ready(liveness == Liveness::Pinged),
            }
        }
        if received.is_pending() && self.idle_since.is_some() && self.deadline.poll(cx) {
            let mut connection = self.io.connection.lock();
            // The idle timeout has expired, so queue a GOAWAY frame. If an earlier GOAWAY is still waiting to
            // be sent, give up and close the connection.
            let was_closing = connection.is_going_away();
            connection.go_away();
            return Poll::Ready(!was_closing);
        }
        received
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if self.idle_since.is_some() {
            self.server.idle.fetch_sub(1, Relaxed);
        }
        let mut connection = self.io.connection.lock();
        let is_taken_over = connection.takeovers() != self.takeovers;
        if is_taken_over {
            // Another thread has taken over the connection. Wake that thread's task, because the socket's
            // read waker may still point to the task that is ending here.
            connection.wake_task();
        } else {
            // Report the connection as open and then as closed. The first report is needed if the connection ended
            // before `run` could report it.
            for is_closed in [false, true] {
                connection.report(self.server.counters.mine().protocols(), is_closed);
            }
            connection.mark_lost();
        }
        drop(connection);

        // Ignore an access error: the thread-local pool may already have been destroyed if the thread is
        // exiting.
        let _ = POOL.try_with(|pool| {
            if let Some(connections) = pool.borrow_mut().get_mut(self.server.uid) {
                connections.retain(|pooled| {
                    !pooled.connection.is(&self.io.connection) || pooled.takeovers != self.takeovers
                });
            }
        });
        if !is_taken_over {
            self.server.offers.all().retain(|offer| !offer.connection.is(&self.io.connection));
        }
    }
}

/// Prepares the new server connection `io` for `exchange`. For HTTP/2, starts the protocol and returns a
/// stream. Otherwise returns the connection itself.
#[inline]
pub(crate) fn into_link(server: &Arc<Server>, mut io: Io, exchange: &Exchange, reuse: HttpReuse) -> Link {
    io.set_closing(Closing::Reset);
    if let Some(gateway) = &server.http_versions().gateway {
        Link::Stream(Stream::carried_by(Arc::clone(gateway).open(io, server, Some(exchange))))
    } else if server.http_versions().is_h2(&io, exchange) {
        Link::Stream(begin(server, io, exchange, reuse))
    } else {
        Link::Own(io)
    }
}
