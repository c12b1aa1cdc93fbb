//! The FastCGI settings of one server, and its connections that carry several requests.

use crate::accept::Unaccepted;
use crate::connection::{Connection, ID_COUNT};
use crate::params::Environment;
use crate::request::Request;
use crate::{filter, record};
use haproxy_cfg_parser::SystemWorld;
use haproxy_cfg_parser::model::HttpReuse;
use lb_proxy::base::pattern::Pattern;
use lb_proxy::model::connect::Gateway;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::plan::Context;
use lb_proxy::model::server::Server;
use lb_wire::http::carrier::Carrier;
use lb_wire::net::Io;
use lb_wire::thread;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};

/// Maximum number of concurrent requests on one connection, whatever the application allows.
const MAX_REQUESTS: usize = 1024;

/// An `fcgi-app` section as used by one server.
#[derive(Debug)]
pub(crate) struct Application {
    pub(crate) docroot: Vec<u8>,
    pub(crate) index: Vec<u8>,
    pub(crate) path_info: Option<Pattern>,
    pub(crate) software: String,
    pub(crate) keeps_connections: bool,
    /// Whether headers are passed on even if their names are ambiguous in CGI, such as `X_User`.
    pub(crate) preserves_names: bool,
    pub(crate) max_head: usize,
    pub(crate) max_headers: usize,
    /// Whether the application's limits are still to be queried (`option get-values`).
    needs_values: AtomicBool,
    is_multiplexed: AtomicBool,
    max_requests: AtomicUsize,
    /// Incremented whenever a socket is reused, so that consecutive requests on it have different IDs.
    next_id_offset: AtomicUsize,
    /// Number of requests whose response is complete, but whose script is still running.
    pub(crate) lingering: AtomicUsize,
    /// The connections that further requests may join.
    shared: Mutex<Vec<SharedConnection>>,
}

#[derive(Debug)]
struct SharedConnection {
    thread: usize,
    /// The number of times that the server's address had changed when the connection was registered. After a further
    /// change, no request joins the connection.
    address_changes: u32,
    connection: Weak<Connection>,
}

pub(crate) fn build(context: &Context<'_>) -> Result<Arc<dyn Gateway>, String> {
    let section = crate::section(context).ok_or("'proto fcgi' needs 'use-fcgi-app' in its backend.")?;
    let limits = context.message_limits();
    Ok(Arc::new(Application {
        docroot: section.docroot.as_deref().unwrap_or_default().to_vec(),
        index: section.index.as_deref().unwrap_or_default().to_vec(),
        path_info: section.path_info.as_deref().map(|text| Pattern::from_bytes(text, false)).transpose()?,
        software: format!(
            "HAProxy {}",
            context.read.map_or_else(|| SystemWorld::default().version, |world| world.version())
        ),
        keeps_connections: section.keep_conn.unwrap_or(true),
        preserves_names: context
            .proxy
            .is_some_and(|proxy| context.config.modules.preserving_proxies.contains(&proxy.place)),
        max_head: limits.bufsize,
        max_headers: limits.max_headers,
        needs_values: AtomicBool::new(section.get_values),
        is_multiplexed: AtomicBool::new(section.mpxs_conns),
        max_requests: AtomicUsize::new(section.max_reqs.map_or(1, |count| count as usize)),
        next_id_offset: AtomicUsize::new(0),
        lingering: AtomicUsize::new(0),
        shared: Mutex::default(),
    }))
}

impl Application {
    /// Returns how many requests one connection may carry at a time.
    fn capacity(&self) -> usize {
        let is_multiplexed = self.keeps_connections && self.is_multiplexed.load(Relaxed);
        if is_multiplexed { self.max_requests.load(Relaxed).min(MAX_REQUESTS) } else { 1 }
    }

    /// Applies the content of a `GET_VALUES_RESULT` record.
    pub(crate) fn set_values(&self, mut pairs: &[u8]) {
        self.needs_values.store(false, Relaxed);
        while let Some((name, value)) = record::take_pair(&mut pairs) {
            match (name, str::from_utf8(value).ok().and_then(|text| text.parse::<usize>().ok())) {
                (b"FCGI_MPXS_CONNS", Some(flag)) => self.is_multiplexed.store(flag == 1, Relaxed),
                (b"FCGI_MAX_REQS", Some(count @ 1..)) => self.max_requests.store(count, Relaxed),
                _ => {}
            }
        }
    }

    /// Returns the server's address-change counter, if `exchange` may share a connection with other clients.
    fn sharing_key(&self, exchange: &Exchange) -> Option<u32> {
        if self.capacity() <= 1 || exchange.backend.as_ref()?.http_reuse == HttpReuse::Never {
            return None;
        }
        let server = exchange.server.as_ref()?;
        if server.restricts_reuse() { None } else { Some(server.address_changes()) }
    }

    /// Starts a request on a socket that carries no other.
    fn begin(
        self: Arc<Self>,
        io: Io,
        unaccepted: Option<Unaccepted>,
        id_offset: usize,
        exchange: Option<&Exchange>,
    ) -> Box<dyn Carrier> {
        let (environment, logger) = match exchange {
            Some(exchange) => filter::evaluate(exchange),
            None => (health_check_environment(&io), None),
        };
        let connection =
            Connection::new(io, Arc::clone(&self), self.needs_values.load(Relaxed), unaccepted, id_offset);
        if let Some(address_changes) = exchange.and_then(|exchange| self.sharing_key(exchange)) {
            let mut shared = self.shared.lock();
            shared.retain(|known| known.connection.strong_count() > 0);
            shared.push(SharedConnection {
                thread: thread::index(),
                address_changes,
                connection: Arc::downgrade(&connection),
            });
        }
        Box::new(Request::new(connection, environment, logger, exchange))
    }
}

impl Gateway for Application {
    /// Starts a request on a new connection.
    fn open(self: Arc<Self>, io: Io, server: &Arc<Server>, exchange: Option<&Exchange>) -> Box<dyn Carrier> {
        // Without multiplexing, the connection may wait in the listen backlog until a process is free.
        let unaccepted = (self.capacity() == 1).then(|| Unaccepted::new(server));
        self.begin(io, unaccepted, 0, exchange)
    }

    /// Starts a request on an idle connection from the pool.
    fn start(self: Arc<Self>, io: Io, exchange: Option<&Exchange>) -> Box<dyn Carrier> {
        // The offset 0 is left to a socket's first request.
        let id_offset = 1 + self.next_id_offset.fetch_add(1, Relaxed) % (ID_COUNT - 1);
        self.begin(io, None, id_offset, exchange)
    }

    /// Starts a request on a multiplexed connection that already carries others.
    fn join(self: Arc<Self>, exchange: &Exchange) -> Option<Box<dyn Carrier>> {
        let address_changes = self.sharing_key(exchange)?;
        let connection = self
            .shared
            .lock()
            .iter()
            .filter(|shared| shared.thread == thread::index() && shared.address_changes == address_changes)
            .filter_map(|shared| shared.connection.upgrade())
            .find(|connection| connection.lock().has_room(self.capacity()))?;
        let (environment, logger) = filter::evaluate(exchange);
        Some(Box::new(Request::new(connection, environment, logger, Some(exchange))))
    }
}

/// Describes a health check, whose client is lb itself.
fn health_check_environment(io: &Io) -> Environment {
    Environment { client: io.local_address(), destination: io.peer_address(), ..Environment::default() }
}
