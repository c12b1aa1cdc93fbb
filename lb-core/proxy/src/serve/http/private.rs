//! Server connections that only one client may use, because of connection-level authentication, a
//! client-specific PROXY header or source address, or `http-reuse never`.

use crate::model::proxy::Backend;
use crate::model::server::Server;
use crate::upstream::connection::Private;
use crate::upstream::shared::ClientBinding;
use haproxy_cfg_parser::model::HttpReuse;
use lb_wire::http::h2::Stream;
use lb_wire::net::Io;
use parking_lot::Mutex;
use std::cell::RefCell;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

/// Maximum number of idle server connections reserved for one client. Equals the default of HAProxy's
/// `max-session-srv-conns`.
const DEFAULT_MAX_CONNECTIONS: usize = 5;

thread_local! {
    /// The pools of this thread's clients that may hold an idle connection.
    static POOLS: RefCell<Vec<Weak<Mutex<Connections>>>> = const { RefCell::new(Vec::new()) };
}

/// Frees ports and descriptors by closing this thread's idle private connections, except authenticated ones.
#[cold]
pub(super) fn close_idle() {
    for pool in POOLS.take().iter().filter_map(Weak::upgrade).map(PrivatePool) {
        let mut connections = pool.0.lock();
        connections.is_listed = false;
        connections.idle.retain(|entry| entry.has_connection_auth);
    }
}

/// Closes this thread's idle private connections whose server has closed them or is in maintenance. An authenticated
/// one stays, because it also selects the server of its client's next request. Called about once a second.
pub fn purge_private() {
    let is_useful = |entry: &mut PrivateEntry| {
        let Private { server, io, .. } = &mut entry.connection;
        entry.has_connection_auth || (!server.in_maintenance() && io.is_quiet())
    };
    POOLS.with_borrow(|pools| {
        for pool in pools.iter().filter_map(Weak::upgrade) {
            pool.lock().idle.retain_mut(is_useful);
        }
    });
}

/// Idle server connections reserved for one client, most recently used last. The streams of an HTTP/2
/// client connection share one list; they run on one thread, so the lock is never contended.
#[derive(Clone, Default)]
pub(super) struct PrivatePool(Arc<Mutex<Connections>>);

#[derive(Default)]
struct Connections {
    idle: Vec<PrivateEntry>,
    /// Whether the pool is in [`POOLS`].
    is_listed: bool,
    /// Guards that close the client's HTTP/2 server connections when it leaves. The connections themselves stay in the
    /// thread's pool.
    multiplexed: Vec<ClientBinding>,
}

struct PrivateEntry {
    connection: Private,
    /// Key that a request must match to reuse the connection, built by [`crate::connect::reuse_key`]. Empty
    /// if any request may use the connection.
    reuse_key: Box<[u8]>,
    /// Whether the server requested connection-level authentication (NTLM, Negotiate).
    has_connection_auth: bool,
}

impl PrivatePool {
    /// Makes the HTTP/2 connection of `stream` close with this client, whose connection number is `client`.
    pub(super) fn bind(&self, client: u64, server: &Server, stream: &Stream) {
        match stream.carrier() {
            Some(carrier) => carrier.tie_to_client(Arc::downgrade(&self.0) as _),
            None => ClientBinding::add(&mut self.0.lock().multiplexed, client, server, stream),
        }
    }

    /// Stores a connection, closing the least recently used one if the list is full.
    pub(super) fn put(
        &self,
        connection: Private,
        has_connection_auth: bool,
        reuse_key: Box<[u8]>,
        limit: Option<usize>,
    ) {
        let mut connections = self.0.lock();
        if !connections.is_listed {
            connections.is_listed = true;
            POOLS.with_borrow_mut(|pools| {
                // Remove the pools of disconnected clients only when the vector is full, to amortise the scan.
                if pools.len() == pools.capacity() {
                    pools.retain(|pool| pool.strong_count() > 0);
                    pools.reserve(pools.len());
                }
                pools.push(Arc::downgrade(&self.0));
            });
        }

        let idle = &mut connections.idle;
        idle.push(PrivateEntry { connection, reuse_key, has_connection_auth });
        let excess = idle.len().saturating_sub(limit.unwrap_or(DEFAULT_MAX_CONNECTIONS));
        idle.drain(..excess);
    }

    /// Returns the server of `backend` to prefer for the next request, because of connection-level
    /// authentication or `option prefer-last-server`.
    pub(super) fn preferred(&self, backend: &Backend) -> Option<Arc<Server>> {
        // As in HAProxy, a connection that is private only for its PROXY header or source does not affect balancing.
        let prefers_last = backend.options.prefer_last_server
            && backend.http_reuse == HttpReuse::Never
            && backend.balance.varies_on_retry();

        let idle = &self.0.lock().idle;
        let entry = idle.iter().rfind(|entry| {
            let server = &entry.connection.server;
            let may_queue = || {
                let limit = backend.extras.as_ref().and_then(|extras| extras.max_keep_alive_queue);
                limit.is_none_or(|limit| server.has_room() || server.queued.load(Ordering::Relaxed) < limit)
            };
            (entry.has_connection_auth || (prefers_last && !server.is_on_standby() && may_queue()))
                && server.backend == backend.name
                && (server.usable() || server.is_in_panic())
                && !server.retired.load(Ordering::Relaxed)
        });
        entry.map(|entry| Arc::clone(&entry.connection.server))
    }

    /// Takes an idle connection to `server` that was stored under the key `reuse_key`. Also returns whether the
    /// connection uses NTLM or Negotiate authentication.
    pub(super) fn take(&self, server: &Arc<Server>, reuse_key: &[u8]) -> Option<(Io, bool)> {
        let is_match = |entry: &PrivateEntry| {
            Arc::ptr_eq(&entry.connection.server, server) && *entry.reuse_key == *reuse_key
        };
        let idle = &mut self.0.lock().idle;
        while let Some(index) = idle.iter().rposition(is_match) {
            let PrivateEntry {
                connection: Private { mut io, address_changes, .. }, has_connection_auth, ..
            } = idle.remove(index);
            // Drop the connection if the server's address has changed, or if the server has closed it or sent data.
            if address_changes == server.address_changes() && io.is_quiet() {
                return Some((io, has_connection_auth));
            }
        }
        None
    }
}
