//! Multiplexed HTTP/2 connections to servers. Each is driven by a task on one thread, until a
//! thread without a usable connection takes it over.

use super::Wire;
use super::introduce::identity;
use super::pool::PURGE_DELAY;
use crate::exchange::Exchange;
use crate::http::Link;
use crate::http::h2::{Shared, Stream};
use crate::net::{Deadline, Io, Marking, ServerAddress};
use crate::server::Server;
use haproxy_cfg_parser::model::HttpReuse;
use std::cell::RefCell;
use std::future::poll_fn;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Instant;

/// Restriction on which exchanges may use a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Use {
    /// Only exchanges of the client connection with this number.
    Private(u64),
    /// Only exchanges of the client connection with this number, until one response has completed.
    Unproven(u64),
    /// Any exchange with a matching destination and reuse key.
    All,
}

/// An HTTP/2 connection in this thread's pool.
struct Kept {
    connection: Shared,
    server: Arc<Server>,
    /// Destination address.
    to: ServerAddress,
    /// Reuse key (see [`identity`]).
    said: Box<[u8]>,
    marking: Marking,
    may_use: Use,
    /// The connection's takeover count when this thread acquired it.
    moves: u32,
}

/// A connection that any thread may take over while it is idle.
#[derive(Debug)]
struct Offer {
    connection: Shared,
    to: ServerAddress,
    said: Box<[u8]>,
    marking: Marking,
}

/// HTTP/2 connections to one server that other threads may take over while they are idle.
#[derive(Debug, Default)]
pub struct Offers(Mutex<Vec<Offer>>);

impl Offers {
    fn all(&self) -> MutexGuard<'_, Vec<Offer>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Kept {
    /// Makes the connection available for takeover by other threads while it is idle.
    fn offer(&self) {
        let (connection, to, said) = (self.connection.clone(), self.to.clone(), self.said.clone());
        self.server.offers.all().push(Offer { connection, to, said, marking: self.marking });
    }
}

thread_local! {
    /// This thread's HTTP/2 connections, indexed by the server's `uid`.
    static KEPT: RefCell<Vec<Vec<Kept>>> = const { RefCell::new(Vec::new()) };
}

/// Calls `act` with this thread's connections to `server`.
fn with_kept<T>(server: &Server, act: impl FnOnce(&mut Vec<Kept>) -> T) -> T {
    KEPT.with_borrow_mut(|kept| {
        if kept.len() <= server.uid {
            kept.resize_with(server.uid + 1, Vec::new);
        }
        act(&mut kept[server.uid])
    })
}

/// Opens a stream on an established connection that `exchange` is allowed to use.
pub(crate) fn take(server: &Arc<Server>, exchange: &Exchange, reuse: HttpReuse) -> Option<Stream> {
    if server.connects_itself() {
        return server.arrivals.take(server.way.name(exchange).as_deref());
    }
    let first = exchange.session.requests == 1;
    let own = with_kept(server, |kept| {
        if kept.is_empty() {
            return None;
        }
        let (to, said) = (server.reach(exchange.dst()), identity(server, exchange));
        let own = exchange.session.number;
        kept.iter().find_map(|kept| {
            let may = match kept.may_use {
                Use::Private(number) | Use::Unproven(number) => number == own,
                // The server may be closing an idle connection, and a client's first request could
                // not be retried.
                Use::All => !first || reuse != HttpReuse::Safe || !kept.connection.lock().is_idle(),
            };
            let suits = may
                && Arc::ptr_eq(&kept.server, server)
                && kept.to == to
                && *kept.said == *said
                && kept.marking == exchange.server_marking;
            suits.then(|| kept.connection.open()).flatten()
        })
    });
    if own.is_some() || (first && reuse == HttpReuse::Safe) {
        return own;
    }
    take_over(server, exchange)
}

/// Moves an idle connection from another thread to this one and opens a stream on it.
#[cold]
fn take_over(server: &Arc<Server>, exchange: &Exchange) -> Option<Stream> {
    let (to, said) = (server.reach(exchange.dst()), identity(server, exchange));
    let marking = exchange.server_marking;
    let offers = server.offers.all();
    let mut suitable =
        offers.iter().filter(|offer| offer.to == to && *offer.said == *said && offer.marking == marking);
    let connection = suitable.find(|offer| offer.connection.take_over())?.connection.clone();
    drop(offers);
    let kept = Kept {
        connection: connection.clone(),
        server: Arc::clone(server),
        to,
        said: said.into(),
        marking,
        may_use: Use::All,
        moves: connection.lock().moves(),
    };
    with_kept(server, |all| all.push(kept));
    let stream = connection.open();
    tokio::spawn(Driver::new(connection, Arc::clone(server)).run());
    stream
}

/// Starts HTTP/2 on a new connection, adds it to the pool and opens a stream for `exchange`.
#[cold]
pub(crate) fn begin(server: &Arc<Server>, io: Io, exchange: &Exchange, reuse: HttpReuse) -> Stream {
    let connection = Shared::to_server(server.way.speech.limits, io);
    let number = exchange.session.number;
    let kept = Kept {
        connection: connection.clone(),
        server: Arc::clone(server),
        to: server.reach(exchange.dst()),
        said: identity(server, exchange).into(),
        marking: exchange.server_marking,
        may_use: match reuse {
            HttpReuse::Never => Use::Private(number),
            HttpReuse::Safe | HttpReuse::Aggressive => Use::Unproven(number),
            HttpReuse::Always => Use::All,
        },
        moves: 0,
    };
    // If the connection allows no stream at all, return a dummy stream that never receives data.
    let stream = connection.open().unwrap_or_else(|| connection.stream(usize::MAX));
    if kept.may_use == Use::All {
        kept.offer();
    }
    with_kept(server, |all| all.push(kept));
    tokio::spawn(Driver::new(connection, Arc::clone(server)).run());
    stream
}

/// Records that a response completed on `stream`, which allows wider reuse. `bound` means that the
/// server authenticated the connection, so other clients must not use it.
pub(crate) fn proven(server: &Server, stream: &Stream, bound: bool) {
    if server.connects_itself() {
        if bound {
            server.arrivals.forget(stream.shared());
            stream.shared().lock().leave();
        }
        return;
    }
    with_kept(server, |kept| {
        let Some(kept) = kept.iter_mut().find(|kept| kept.connection.is(stream.shared())) else { return };
        kept.may_use = match kept.may_use {
            Use::Unproven(number) if bound => Use::Private(number),
            Use::Unproven(_) => {
                kept.offer();
                Use::All
            }
            Use::All if bound => {
                kept.connection.lock().leave();
                Use::All
            }
            other => other,
        };
    });
}

/// Clears this thread's pool of HTTP/2 connections.
pub(crate) fn clear() {
    KEPT.take();
}

/// Task that performs the I/O of one connection.
struct Driver {
    wire: Wire,
    server: Arc<Server>,
    deadline: Deadline,
    /// Time since which the connection has been idle.
    idle: Option<Instant>,
    /// The connection's takeover count when this task started.
    moves: u32,
}

impl Driver {
    fn new(connection: Shared, server: Arc<Server>) -> Self {
        let moves = connection.lock().moves();
        Self { wire: Wire::new(connection), server, deadline: Deadline::default(), idle: None, moves }
    }

    async fn run(mut self) {
        poll_fn(|cx| self.poll(cx)).await;
    }

    /// Drives the connection. Returns `Ready` when it must be closed.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        {
            let mut connection = self.wire.connection.lock();
            if connection.moves() != self.moves {
                return Poll::Ready(());
            }
            connection.drive(cx.waker());
        }
        loop {
            let is_written = self.wire.poll_flush(cx).is_ready();
            let connection = self.wire.connection.lock();
            if connection.is_over() && is_written {
                return Poll::Ready(());
            }
            let (is_flooded, is_idle) = (connection.is_flooded(), connection.is_idle());
            drop(connection);
            if self.rest(is_idle) {
                continue;
            }
            if is_flooded {
                return Poll::Pending;
            }
            if !ready!(self.poll_hear(cx)) {
                return Poll::Ready(());
            }
        }
    }

    /// Updates the idle count and timer. Returns `true` if the connection became idle and is being
    /// closed instead of pooled.
    fn rest(&mut self, is_idle: bool) -> bool {
        if is_idle == self.idle.is_some() {
            return false;
        }
        if !is_idle {
            self.idle = None;
            self.server.idle.fetch_sub(1, Relaxed);
            self.deadline.set(None);
            return false;
        }
        let config = &self.server.config;
        let others = self.server.idle.fetch_add(1, Relaxed);
        let most = config.pool_max_conn.and_then(|most| u32::try_from(most).ok());
        let now = Instant::now();
        self.idle = Some(now);
        self.wire.rest();
        let delay = config.pool_purge_delay.unwrap_or(PURGE_DELAY);
        self.deadline.after(now, Some(delay));
        let mut connection = self.wire.connection.lock();
        // A `pool-purge-delay` of zero disables pooling.
        let is_wanted = connection.room() > 0
            && !delay.is_zero()
            && most.is_none_or(|most| others < most)
            && !self.server.retired.load(Relaxed);
        if !is_wanted {
            connection.leave();
        }
        !is_wanted
    }

    /// Reads more frames and enforces the idle timeout. Returns `false` when the connection has
    /// ended.
    fn poll_hear(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        let heard = self.wire.poll_hear(cx);
        if heard.is_pending() && self.idle.is_some() && self.deadline.poll(cx) {
            let mut connection = self.wire.connection.lock();
            // If an earlier GOAWAY is still unsent, close without waiting for it.
            let is_told = connection.is_left();
            connection.leave();
            return Poll::Ready(!is_told);
        }
        heard
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if self.idle.is_some() {
            self.server.idle.fetch_sub(1, Relaxed);
        }
        let mut connection = self.wire.connection.lock();
        let is_taken = connection.moves() != self.moves;
        if is_taken {
            // This task may hold the socket's read waker, so wake the new owner.
            connection.stir();
        } else {
            connection.lose();
        }
        drop(connection);
        // The thread-local may already be destroyed during thread exit.
        let _ = KEPT.try_with(|kept| {
            if let Some(kept) = kept.borrow_mut().get_mut(self.server.uid) {
                kept.retain(|kept| !kept.connection.is(&self.wire.connection) || kept.moves != self.moves);
            }
        });
        if !is_taken {
            self.server.offers.all().retain(|offer| !offer.connection.is(&self.wire.connection));
        }
    }
}

/// Wraps a new connection in a link for `exchange`: a stream for HTTP/2, otherwise the connection
/// itself.
#[inline]
pub(crate) fn carry(server: &Arc<Server>, io: Io, exchange: &Exchange, reuse: HttpReuse) -> Link {
    if server.way.speech.is_shared(&io, exchange) {
        Link::Stream(begin(server, io, exchange, reuse))
    } else {
        Link::Own(io)
    }
}
