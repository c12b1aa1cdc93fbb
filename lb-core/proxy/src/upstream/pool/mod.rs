//! Pool of idle HTTP/1 server connections. Each thread has its own pool, and takes connections from the pools of other
//! threads when its own is empty.
//!
//! The pool size follows demand: a thread keeps as many idle connections to a server as it recently
//! used concurrently, and closes half of the unused ones per `pool-purge-delay`.
//!
//! - A connection is *proven* once it has been reused successfully, and *fresh* until then.
//! - A *named* connection has a reuse key, which encodes properties such as its SNI or PROXY header. Only a request
//!   with the same key may take it. HAProxy calls the key a name, as in `pool-conn-name`.
//! - A *takeover* moves an idle connection from another thread's pool to this thread.

mod backlog;
mod loan;

use crate::model::connect::idle::{Idle, ThreadPool, Wanted};
use crate::model::exchange::Exchange;
use crate::model::server::Server;
pub use backlog::Backlogged;
use lb_wire::net::Io;
pub use loan::Loan;
pub(super) use loan::lend;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// One thread's connection usage for one server. It determines how many idle connections to that server the
/// thread keeps.
struct Demand {
    server: Arc<Server>,
    /// Last value of the server's address-change counter that this thread read. Used to detect the next
    /// address change.
    address_changes: u32,
    /// Target size of the idle pool: a moving average of this thread's peak number of connections in use.
    target: usize,
    /// Peak of concurrently used connections since the last purge.
    peak: usize,
    /// Number of connections now in use.
    used: usize,
    /// Connections taken from other threads since the last purge.
    takeovers: u32,
    /// When unused connections were last closed.
    halved_at: Option<Instant>,
}

thread_local! {
    /// This thread's connection usage for each server, indexed by the server's `uid`. It determines how many
    /// idle connections to keep.
    static DEMANDS: RefCell<Vec<Option<Demand>>> = const { RefCell::new(Vec::new()) };
}

/// Maximum number of idle connections per server and thread.
pub(super) const MAX_IDLE: usize = 4096;

/// Number of idle connections that a pool may keep even at low load, if they have a reuse key such as a
/// `pool-conn-name`. Each key needs its own connection, even if only one is in use at a time.
const MIN_NAMED_IDLE: usize = 5;

/// Number of takeovers within a second after which a thread opens one more connection of its own.
const TAKEOVERS_PER_CONNECTION: u32 = 128;

/// Default for `pool-purge-delay`, the time an idle connection is kept.
pub const PURGE_DELAY: Duration = Duration::from_secs(5);

/// Calls `f` with this thread's connection usage statistics for `server`, creating them on first use.
#[inline]
fn with_demand<T>(server: &Arc<Server>, f: impl FnOnce(&mut Demand) -> T) -> T {
    DEMANDS.with_borrow_mut(|demands| {
        if demands.len() <= server.uid {
            demands.resize_with(server.uid + 1, || None);
        }
        let demand = demands[server.uid].get_or_insert_with(|| Demand {
            server: Arc::clone(server),
            address_changes: server.address_changes(),
            target: 0,
            peak: 0,
            used: 0,
            takeovers: 0,
            halved_at: None,
        });
        demand.drop_if_address_changed();
        f(demand)
    })
}

impl Demand {
    /// Closes idle connections to the server's previous address after an address change.
    #[inline(always)]
    fn drop_if_address_changed(&mut self) {
        let address_changes = self.server.address_changes();
        if self.address_changes != address_changes {
            self.follow_address(address_changes);
        }
    }

    #[cold]
    fn follow_address(&mut self, address_changes: u32) {
        self.address_changes = address_changes;
        let mut pool = self.server.idle_connections.mine(&self.server);
        pool.retain(&self.server, |idle| idle.address_changes == address_changes);
    }
}

/// Returns how many connections or streams to `server` this thread has recently used at once.
pub(super) fn demand(server: &Arc<Server>) -> usize {
    with_demand(server, |demand| demand.target.max(demand.peak))
}

/// Returns the number of idle connections on this thread.
pub fn idle() -> usize {
    DEMANDS.with_borrow(|demands| {
        demands.iter().flatten().map(|demand| demand.server.idle_connections.mine(&demand.server).len()).sum()
    })
}

/// Guard that counts one connection as in use on this thread until dropped.
#[derive(Debug)]
pub struct InUse {
    /// The server's `uid`.
    server: usize,
    address_changes: u32,
}

impl InUse {
    /// Returns the value that the server's address-change counter had when this connection was requested.
    pub fn address_changes(&self) -> u32 {
        self.address_changes
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        DEMANDS.with_borrow_mut(|demands| {
            if let Some(Some(demand)) = demands.get_mut(self.server) {
                demand.used = demand.used.saturating_sub(1);
            }
        });
    }
}

/// Counts a connection to `server` as in use until the returned guard is dropped.
#[inline]
pub fn begin(server: &Arc<Server>) -> InUse {
    with_demand(server, |demand| {
        demand.used += 1;
        demand.peak = demand.peak.max(demand.used);
        InUse { server: server.uid, address_changes: demand.address_changes }
    })
}

/// Returns whether the request would fail if its server closed an idle connection just as it is reused.
///
/// This applies only to the first request of a client connection, because clients retry later requests themselves.
/// It does not apply if `retry-on` makes lb retry such a failure.
#[inline]
pub(crate) fn is_reuse_risky(exchange: &Exchange) -> bool {
    exchange.session.requests == 1
        && !exchange.backend.as_ref().is_some_and(|backend| {
            let retry_on = &backend.retry_on;
            retry_on.empty_response && retry_on.response_timeout && retry_on.conn_failure
        })
}

/// Takes an open idle connection: this thread's most recently used, or else one from another
/// thread.
#[inline]
pub(crate) fn take(server: &Arc<Server>, requirement: Wanted) -> Option<Io> {
    take_from_any_pool(server, |pool| pool.take(server, requirement))
}

/// Takes an open idle connection whose reuse key is `name`.
pub(crate) fn take_named(server: &Arc<Server>, requirement: Wanted, name: &[u8]) -> Option<Io> {
    take_from_any_pool(server, |pool| pool.named.as_mut()?.take(server, requirement, name))
}

/// Applies `take` to this thread's pool and then to those of other threads, until it returns a connection.
#[inline]
fn take_from_any_pool(
    server: &Arc<Server>,
    mut take: impl FnMut(&mut ThreadPool) -> Option<Idle>,
) -> Option<Io> {
    if server.idle.load(Ordering::Relaxed) == 0 {
        return None;
    }
    let pools = server.idle_connections.all(server);
    let own = take(&mut server.idle_connections.mine(server));
    if let Some(idle) = own {
        return Some(idle.io);
    }
    if count_takeover_and_check_limit(server) {
        return None;
    }
    // Try the other threads' pools, but skip any that is locked. Missing an idle connection is harmless,
    // because the request can open a new one.
    for pool in pools.others() {
        let Some(mut pool) = pool.try_lock() else { continue };
        if let Some(idle) = take(&mut pool) {
            drop(pool);
            // Register the socket with this thread's event loop.
            return idle.io.moved_here();
        }
    }
    None
}

/// Counts a takeover, and returns `true` for every [`TAKEOVERS_PER_CONNECTION`]th, which is replaced by a new
/// connection. Without that, busy threads would keep passing too few connections between them. Always returns `false`
/// for a server whose connections are limited, or that uses a gateway protocol such as FastCGI.
fn count_takeover_and_check_limit(server: &Arc<Server>) -> bool {
    let is_limited = server.maxconn() > 0
        || server.config.pool_max_conn.is_some_and(|limit| limit >= 0)
        || server.http_versions().gateway.is_some();
    if is_limited {
        return false;
    }
    with_demand(server, |demand| {
        demand.takeovers = (demand.takeovers + 1) % TAKEOVERS_PER_CONNECTION;
        demand.takeovers == 0
    })
}

/// Puts a reusable connection into the idle pool. `proven` means that it has already been reused
/// successfully.
///
/// The connection is closed instead if the server's address has changed, if a pool limit is reached, or if
/// the pool is already large enough for the recent load.
#[inline]
pub fn give(server: &Arc<Server>, in_use: InUse, io: Io, proven: bool, now: Instant) {
    give_with_key(server, in_use, io, proven, now, None);
}

/// Like [`give`], but if `name` is set, only requests with that reuse key may take the connection.
#[inline]
pub(crate) fn give_with_key(
    server: &Arc<Server>,
    in_use: InUse,
    io: Io,
    proven: bool,
    now: Instant,
    name: Option<Box<[u8]>>,
) {
    let address_changes = in_use.address_changes;
    drop(in_use);
    let (wanted, has_moved) = with_demand(server, |demand| {
        let wanted = demand.target.max(demand.peak).saturating_sub(demand.used);
        (wanted, demand.address_changes != address_changes)
    });

    let mut pool = server.idle_connections.mine(server);
    // A server such as PHP-FPM dedicates a process to each connection, even an idle one. Keep no idle connection
    // while new ones wait for a process in its accept backlog.
    let allows_pooling =
        server.config.pool_purge_delay != Some(Duration::ZERO) && server.idle_connections.backlog.is_empty();
    let min_named = if name.is_some() { MIN_NAMED_IDLE } else { 0 };
    let min_idle = min_named.max(server.config.pool_low_conn.unwrap_or(0) as usize);
    let limit = server.config.pool_max_conn.and_then(|limit| u32::try_from(limit).ok());
    let has_room = |pool: &ThreadPool| {
        let needed = pool.len() < wanted.max(min_idle);
        let allowed = limit.is_none_or(|limit| server.idle.load(Ordering::Relaxed) < limit);
        needed && allowed && allows_pooling && pool.len() < MAX_IDLE
    };

    if has_moved || server.retired.load(Ordering::Relaxed) {
        return;
    }
    // Make room if necessary: first drop closed connections, and only then evict an open one. Each step changes
    // the pool, so `has_room` is evaluated again.
    if !has_room(&pool) {
        pool.drop_closed(server);
        if name.is_some() && allows_pooling && !has_room(&pool) {
            // The pool is full. Evict an older connection that has a reuse key, and keep this one: its key
            // was used last, so it is the most likely to be needed again.
            pool.drop_named(server);
        }
        if !has_room(&pool) {
            return;
        }
    }

    let idle = Idle { io, since: now, address_changes, proven };
    match name {
        Some(name) => pool.named.get_or_insert_default().put(name, idle),
        None if proven => pool.proven.push_back(idle),
        None => pool.fresh.push_back(idle),
    }
    server.idle.fetch_add(1, Ordering::Relaxed);
}

/// Drops this thread's pooled connections that the server closed, and half of those that exceeded
/// `pool-purge-delay`. Called about once a second.
pub fn purge(now: Instant) {
    DEMANDS.with_borrow_mut(|demands| {
        for slot in demands.iter_mut() {
            let Some(demand) = slot else { continue };
            let server = &demand.server;
            let mut pool = server.idle_connections.mine(server);
            if demand.used == 0 && server.retired.load(Ordering::Relaxed) {
                pool.retain(server, |_| false);
                drop(pool);
                *slot = None;
                continue;
            }

            demand.target = demand.used.max(demand.target.midpoint(demand.peak));
            demand.peak = demand.used;
            demand.takeovers = 0;

            let delay = server.config.pool_purge_delay.unwrap_or(PURGE_DELAY);
            let has_expired = |since: Instant| now.saturating_duration_since(since) >= delay;
            let is_due = demand.halved_at.is_none_or(has_expired);
            // Close only every second expired connection, so that a burst after a pause still finds some.
            let expired = Cell::new(0_usize);
            pool.retain(server, |idle| {
                let mut is_surplus = false;
                if is_due && has_expired(idle.since) {
                    is_surplus = expired.get().is_multiple_of(2);
                    expired.set(expired.get() + 1);
                }
                !is_surplus && !server.in_maintenance() && idle.io.is_quiet()
            });
            if expired.get() > 0 {
                demand.halved_at = Some(now);
            }
            drop(pool);
            demand.drop_if_address_changed();
        }
    });
}

/// Closes idle connections of any thread until they and the connections in use fit in the server's `maxconn`
/// (`strict-maxconn`). The caller already holds the slot of the connection that it is about to open.
#[cold]
pub(super) fn close_excess(server: &Arc<Server>) {
    if server.http_versions().gateway.is_some() {
        backlog::replace_idle(server);
    }
    let limit = server.maxconn();
    if limit > 0 {
        close_idle_while(server, || {
            server.served.load(Ordering::SeqCst) + server.idle.load(Ordering::SeqCst) > limit
        });
    }
}

/// Closes idle connections of any thread, as long as `must_close` returns `true`.
pub(super) fn close_idle_while(server: &Server, mut must_close: impl FnMut() -> bool) {
    for pool in server.idle_connections.all(server).iter() {
        pool.lock().close_while(server, &mut must_close);
    }
}

/// Drops all of this thread's idle connections.
pub fn clear() {
    DEMANDS.with_borrow_mut(|demands| {
        for demand in demands.drain(..).flatten() {
            demand.server.idle_connections.mine(&demand.server).retain(&demand.server, |_| false);
        }
    });
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::testing::http_frontend;
    use lb_wire::thread;
    use lb_wire::thread::PerThread;
    use std::future::poll_fn;
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::UnixStream;

    #[tokio::test]
    async fn released_connection_replaces_a_closed_one() {
        let server = server(" server s 127.0.0.1:81");
        let (mut first, ended) = connected();
        drop(ended);
        // Wait until the event loop has noticed the close.
        poll_fn(|cx| first.poll_read_ready(cx)).await.unwrap();
        let in_use = begin(&server);
        give(&server, in_use, first, false, Instant::now());

        // Simulate a request that may not reuse an idle connection (`http-reuse safe`): it opens a second
        // one and then returns it to the pool.
        let (second, mut open) = connected();
        let in_use = begin(&server);
        give(&server, in_use, second, false, Instant::now());
        assert_eq!(server.idle.load(Ordering::Relaxed), 1);
        let mut taken = take(&server, Wanted::Any).unwrap();
        open.write_all(b"x").await.unwrap();
        let mut byte = [0];
        assert_eq!(poll_fn(|cx| taken.poll_read(cx, &mut byte)).await.unwrap(), 1);
        assert_eq!(server.idle.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn unused_connections_halve_with_each_purge_delay() {
        let server = server(" server s 127.0.0.1:81 pool-low-conn 4");
        let now = Instant::now();
        let _open = [(); 4].map(|()| {
            let (connection, peer) = connected();
            give(&server, begin(&server), connection, true, now);
            peer
        });
        for (seconds, left) in [(4, 4), (5, 2), (6, 2), (10, 1), (15, 0)] {
            purge(now + Duration::from_secs(seconds));
            assert_eq!(server.idle.load(Ordering::Relaxed), left);
        }
    }

    #[tokio::test]
    async fn pool_max_conn_zero_keeps_nothing() {
        let server = server(" server s 127.0.0.1:81 pool-max-conn 0");
        let (connection, _open) = connected();
        let in_use = begin(&server);
        give(&server, in_use, connection, false, Instant::now());
        assert!(take(&server, Wanted::Any).is_none());
    }

    #[tokio::test]
    async fn connection_with_one_request_is_not_proven() {
        let server = server(" server s 127.0.0.1:81");
        for proven in [true, false] {
            let (connection, _open) = connected();
            let in_use = begin(&server);
            give(&server, in_use, connection, proven, Instant::now());
            assert_eq!(take(&server, Wanted::Proven).is_some(), proven);
        }
    }

    #[tokio::test]
    async fn named_connection_is_only_found_by_its_name() {
        let server = server(" server s 127.0.0.1:81 pool-low-conn 3");
        let name = |text: &str| Some(text.as_bytes().into());
        let mut open = Vec::new();
        for text in ["a", "b"] {
            let (connection, peer) = connected();
            open.push(peer);
            give_with_key(&server, begin(&server), connection, text == "b", Instant::now(), name(text));
        }
        assert!(take(&server, Wanted::Any).is_none());
        assert!(take_named(&server, Wanted::Any, b"c").is_none());
        assert!(take_named(&server, Wanted::Proven, b"a").is_none());
        assert!(take_named(&server, Wanted::Proven, b"b").is_some());
        assert_eq!(server.idle.load(Ordering::Relaxed), 1);
        // With `pool-max-conn 1`, return a connection with reuse key "a" and then one with key "b". The
        // pool must evict "a" and keep "b".
        let (connection, peer) = connected();
        open.push(peer);
        let scarce = self::server(" server s 127.0.0.1:81 pool-max-conn 1");
        give_with_key(&scarce, begin(&scarce), connection, true, Instant::now(), name("a"));
        let (connection, peer) = connected();
        open.push(peer);
        give_with_key(&scarce, begin(&scarce), connection, true, Instant::now(), name("b"));
        assert!(take_named(&scarce, Wanted::Any, b"a").is_none());
        assert!(take_named(&scarce, Wanted::Any, b"b").is_some());
        assert_eq!(scarce.idle.load(Ordering::Relaxed), 0);
        // Close the server's end of the last pooled connection, which `purge` must then drop.
        open.clear();
        tokio::task::yield_now().await;
        purge(Instant::now() + PURGE_DELAY);
        assert!(take_named(&server, Wanted::Any, b"a").is_none());
        assert_eq!(server.idle.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn thread_with_empty_pool_takes_from_another_thread() {
        let server = server(" server s 127.0.0.1:81");
        server.idle_connections.threads.set(PerThread::new(3)).unwrap();
        let (connection, mut open) = connected();
        let in_use = begin(&server);
        give(&server, in_use, connection, false, Instant::now());
        let other = Arc::clone(&server);
        let task = std::thread::spawn(move || {
            thread::set_index(1);
            let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
            runtime.block_on(async {
                assert!(take(&other, Wanted::Proven).is_none());
                assert!(take_named(&other, Wanted::Any, b"a").is_none());
                let mut io = take(&other, Wanted::Any).unwrap();
                assert!(io.is_quiet());
                let mut byte = [0];
                poll_fn(|cx| io.poll_read(cx, &mut byte)).await.unwrap();
                byte
            })
        });
        open.write_all(b"x").await.unwrap();
        assert_eq!(task.join().unwrap(), *b"x");
        assert_eq!(server.idle.load(Ordering::Relaxed), 0);
    }

    fn server(line: &str) -> Arc<Server> {
        let frontend = http_frontend(line);
        let backend = frontend.default_backend.get().cloned().unwrap();
        backend.servers.load()[0].clone()
    }

    fn connected() -> (Io, UnixStream) {
        let (local, peer) = UnixStream::pair().unwrap();
        (Io::Unix(local), peer)
    }
}
