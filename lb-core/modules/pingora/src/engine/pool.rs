//! Finds a connection in Pingora's pool that a request may use.
//!
//! Pingora owns the idle connections, watches them and expires them, but does not support `http-reuse`, NTLM or
//! per-thread pools. Each connection therefore has a unique key in Pingora's pool. lb selects a connection from a
//! per-thread index, and makes Pingora look up that connection's key.

use super::connection::Connection;
use super::http2;
use foldhash::HashMap;
use lb_proxy::model::connect::{ConnectionClass, EngineRequest};
use lb_proxy::model::server::Server;
use pingora_core::connectors::ConnectorOptions;
use pingora_core::connectors::http::v2;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

const PURGE_INTERVAL: Duration = Duration::from_secs(1);

/// Idle HTTP/1 connections and all HTTP/2 connections to one server, oldest first.
type Entries = VecDeque<Weak<Connection>>;

thread_local! {
    /// This thread's connections, by pool and [`Server::uid`].
    static INDEX: RefCell<HashMap<(u64, usize), Entries>> = RefCell::default();
}

/// A connection's request counts, and the restrictions on its reuse.
#[derive(Debug)]
pub(super) struct Usage {
    /// The connection parameters, which a request must match to reuse the connection.
    class: ConnectionClass,
    /// The number of the only client connection that may use the connection.
    owner: Option<u64>,
    /// A weak reference that expires when the client connection `owner` closes.
    pub(super) client: Option<Weak<dyn Send + Sync>>,
    /// Whether the connection is reserved for `owner` permanently. Otherwise it is shared after its first response.
    is_private: bool,
    /// Whether NTLM or Negotiate has authenticated the connection.
    pub(super) is_authenticated: bool,
    /// The number of the client connection that has sent the latest request.
    last_user: u64,
    requests: u32,
    responses: u32,
    /// Number of requests in progress.
    active: u32,
    /// Present while the connection is idle.
    idle: Option<IdleGuard>,
}

impl Usage {
    pub(super) fn new(request: &EngineRequest<'_>) -> Self {
        let is_private = request.is_private || request.authenticates;
        Self {
            class: request.class.clone(),
            owner: if is_private || !request.shares_at_once {
                Some(request.exchange.session.number)
            } else {
                None
            },
            client: None,
            is_private,
            is_authenticated: false,
            last_user: request.exchange.session.number,
            requests: 0,
            responses: 0,
            active: 0,
            idle: None,
        }
    }

    /// Returns whether `request` may use the connection.
    fn allows(&self, request: &EngineRequest<'_>, is_http2: bool) -> bool {
        let may_share = match self.owner {
            Some(owner) => owner == request.exchange.session.number,
            // NTLM and Negotiate would authenticate the streams of other clients too.
            None if is_http2 && request.authenticates => false,
            // A busy HTTP/2 connection can be joined. For an idle connection, `http-reuse` sets `min_responses`.
            None => {
                self.active > 0
                    || request.min_responses.is_some_and(|minimum| is_http2 || self.responses >= minimum)
            }
        };
        may_share
            && self.class == request.class
            && request.needs_http2.is_none_or(|needed| needed == is_http2)
            && !(is_http2 && self.is_exhausted(request.server))
    }

    /// Returns whether the connection is shared, and busy with the request of another client.
    fn serves_other_client(&self, request: &EngineRequest<'_>) -> bool {
        self.owner.is_none() && self.active > 0 && self.last_user != request.exchange.session.number
    }

    /// Returns whether an HTTP/2 connection has reached `max-reuse`.
    fn is_exhausted(&self, server: &Server) -> bool {
        let limit = server.transport.http_versions.limits.total;
        limit != 0 && self.requests >= limit
    }
}

/// Counts a connection in its server's statistic of idle connections.
#[derive(Debug)]
struct IdleGuard(Arc<Server>);

impl IdleGuard {
    /// Returns `None` if the server has reached `pool-max-conn` or has been removed.
    fn new(server: &Arc<Server>) -> Option<Self> {
        let others = server.idle.fetch_add(1, Relaxed);
        // Dropping this value undoes the increment.
        let idle = Self(Arc::clone(server));

        let limit = server.config.pool_max_conn.and_then(|limit| u32::try_from(limit).ok());
        if limit.is_some_and(|limit| others >= limit) || server.retired.load(Relaxed) {
            return None;
        }
        Some(idle)
    }
}

impl Drop for IdleGuard {
    fn drop(&mut self) {
        self.0.idle.fetch_sub(1, Relaxed);
    }
}

/// One request's use of a connection.
pub(super) struct Lease {
    pub(super) connection: Arc<Connection>,
    /// The request's stream, over HTTP/2.
    pub(super) stream: Option<http2::ReservedStream>,
}

impl Lease {
    fn new(
        connection: Arc<Connection>,
        stream: Option<http2::ReservedStream>,
        request: &EngineRequest<'_>,
    ) -> Self {
        let mut usage = connection.usage.lock();
        usage.idle = None;
        usage.active += 1;
        usage.last_user = request.exchange.session.number;
        usage.requests = usage.requests.saturating_add(1);
        usage.is_authenticated |= request.authenticates;
        usage.is_private |= request.authenticates;
        drop(usage);
        Self { connection, stream }
    }
}

/// Returns whether `connection` is idle, and its server or its only client is gone.
fn is_obsolete(connection: &Connection) -> bool {
    let usage = connection.usage.lock();
    let is_orphan =
        usage.is_private && usage.client.as_ref().is_some_and(|client| client.strong_count() == 0);
    usage.idle.is_some()
        && (is_orphan || connection.server.in_maintenance() || connection.server.retired.load(Relaxed))
}

/// Closes this thread's obsolete connections periodically, until the index is empty.
async fn purge() {
    while INDEX.with_borrow(|index| !index.is_empty()) {
        tokio::time::sleep(PURGE_INTERVAL).await;
        INDEX.with_borrow_mut(|index| {
            for connection in index.values().flatten().filter_map(Weak::upgrade) {
                if is_obsolete(&connection) {
                    connection.revoke();
                }
            }
            index.retain(|_, entries| entries.iter().any(|entry| entry.strong_count() > 0));
        });
    }
}

/// The connections of one application. The proxy itself contains Pingora's pool for HTTP/1.
pub(super) struct Pool {
    id: u64,
    http2: Arc<v2::Connector>,
}

impl Pool {
    pub(super) fn new(size: usize) -> Self {
        // One counter for the process, because a thread's index has the pools of old and new plans.
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let http2 = Arc::new(v2::Connector::new(Some(ConnectorOptions::new(size))));
        Self { id: NEXT_ID.fetch_add(1, Relaxed), http2 }
    }

    /// Calls `act` with this thread's connections to `server`. Returns `None` if the thread is exiting.
    fn with_entries<T>(&self, server: &Server, act: impl FnOnce(&mut Entries) -> T) -> Option<T> {
        let key = (self.id, server.uid);
        let result = INDEX.try_with(|index| {
            let index = &mut *index.borrow_mut();
            if index.is_empty()
                && let Ok(runtime) = tokio::runtime::Handle::try_current()
            {
                runtime.spawn(purge());
            }
            act(index.entry(key).or_default())
        });
        result.ok()
    }

    /// Starts the first request of `connection`.
    pub(super) fn add(&self, connection: Arc<Connection>, request: &EngineRequest<'_>) -> Lease {
        let stream = if connection.is_http2 {
            http2::ReservedStream::on_new_connection(&self.http2, &connection)
        } else {
            None
        };
        if stream.is_some() {
            self.add_to_index(&connection, request.max_idle);
        }
        Lease::new(connection, stream, request)
    }

    /// Starts `request` on the most recent connection that it may use.
    pub(super) fn take(&self, request: &EngineRequest<'_>) -> Option<Lease> {
        // The request needs HTTP/1 and may not use an idle connection, so no pooled connection qualifies.
        if request.needs_http2 == Some(false) && request.min_responses.is_none() {
            return None;
        }

        self.with_entries(request.server, |entries| {
            let mut reserved = 0;
            for position in (0..entries.len()).rev() {
                let Some(connection) = entries.get(position).and_then(Weak::upgrade) else {
                    entries.remove(position);
                    continue;
                };
                if !Arc::ptr_eq(&connection.server, request.server)
                    || !connection.usage.lock().allows(request, connection.is_http2)
                {
                    continue;
                }

                if reserved < request.max_reserved && connection.usage.lock().serves_other_client(request) {
                    reserved += 1;
                    continue;
                }

                // An HTTP/2 connection stays in the index while it is in use.
                if !connection.is_http2 {
                    entries.remove(position);
                    if connection.is_pooled() {
                        return Some(Lease::new(connection, None, request));
                    }
                } else if let Some(stream) =
                    http2::ReservedStream::on_pooled_connection(&self.http2, &connection)
                {
                    return Some(Lease::new(connection, Some(stream), request));
                }
            }
            None
        })?
    }

    /// Records a complete response to the client connection `client`. Returns whether others may use `connection`.
    pub(super) fn record_response(connection: &Connection, client: u64, is_authenticated: bool) -> bool {
        let mut usage = connection.usage.lock();
        usage.responses = usage.responses.saturating_add(1);
        usage.is_authenticated |= is_authenticated;
        usage.is_private |= is_authenticated;
        usage.owner = usage.is_private.then(|| usage.owner.unwrap_or(client));
        !usage.is_private
    }

    /// Ends a lease. Closes the connection if it is idle, and either not reusable or beyond a limit.
    pub(super) fn release(&self, connection: &Arc<Connection>, is_reusable: bool, max_idle: usize) {
        let mut usage = connection.usage.lock();
        usage.active -= 1;
        if usage.active > 0 {
            return;
        }

        let is_exhausted = connection.is_http2 && usage.is_exhausted(&connection.server);
        usage.idle = if is_reusable && !is_exhausted && max_idle > 0 {
            IdleGuard::new(&connection.server)
        } else {
            None
        };
        let is_kept = usage.idle.is_some();
        drop(usage);

        if !is_kept {
            connection.revoke();
        } else if !connection.is_http2 {
            self.add_to_index(connection, max_idle);
        }
    }

    /// Adds `connection` to the index, and closes the oldest idle ones beyond `max_idle`.
    fn add_to_index(&self, connection: &Arc<Connection>, max_idle: usize) {
        self.with_entries(&connection.server, |entries| {
            let mut position = 0;
            while entries.len() - position >= max_idle.max(1) {
                let oldest = entries.get(position).and_then(Weak::upgrade);
                if oldest.as_ref().is_some_and(|oldest| oldest.usage.lock().idle.is_none()) {
                    position += 1;
                } else {
                    if let Some(oldest) = oldest {
                        oldest.revoke();
                    }
                    entries.remove(position);
                }
            }
            entries.push_back(Arc::downgrade(connection));
        });
    }
}
