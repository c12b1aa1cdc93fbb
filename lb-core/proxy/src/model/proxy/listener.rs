//! Listeners, and how their connections find the current frontend after a reload.
//!
//! An open connection keeps a reference to the listener that accepted it. A reload creates a new listener for the same
//! address, stores it as the old one's `successor`, and clears the old one's `frontend`. At its next request, the
//! connection follows the chain of successors to the listener that has a frontend.
//!
//! If the reload removes the address or changes the checks on new connections, the old listener is marked `closing`.
//! Its connections then serve one more request with `last_frontend`, and close.

use super::handshakes::Handshakes;
use super::{Frontend, ProxyCounters, ProxyStats};
use crate::model::peers::Section;
use haproxy_cfg_parser::model;
use lb_tls::Endpoint;
use lb_wire::lease::{Covered, ListenLease, Probe};
use lb_wire::thread::Limit;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

/// Target and state of a reverse HTTP listener (`rhttp@BACKEND/SERVER`), whose connections lb opens
/// itself.
#[derive(Debug)]
pub struct Calls {
    /// Name of the backend that contains the target server.
    pub backend: String,
    /// Name of the server to connect to.
    pub server: String,
    /// Number of connections to keep open (`nbconn`).
    pub connections: u32,
    /// Number of connections currently open.
    pub standing: AtomicU32,
    /// Last status that was logged: initiating, running or error. It is stored so that an unchanged status is
    /// not logged again.
    pub logged_status: AtomicU8,
}

/// A listener for one `bind` address.
#[derive(Debug)]
// Keeps the fields off the cache line of the reference count, which all threads write.
#[repr(align(64))]
pub struct Listener {
    /// The `name` option, or else a HAProxy-style default such as `sock-1`.
    pub name: String,
    /// Listener ID, unique within the frontend.
    pub id: u32,
    /// The address as logs and statistics print it.
    pub address: String,
    /// The bound port; 0 for none.
    pub port: u16,
    /// Local address of every accepted connection; `None` for a wildcard or non-TCP listener.
    pub bound: Option<SocketAddr>,
    /// Whether connections start with a PROXY protocol header (`accept-proxy`).
    pub accept_proxy: bool,
    /// Magic number that starts the NetScaler client IP header (`accept-netscaler-cip`).
    pub accept_netscaler: Option<u32>,
    /// Protocol forced by `proto`: true for HTTP/2, false for HTTP/1. With `None`, the client
    /// chooses.
    pub(crate) protocol: Option<bool>,
    /// Whether connections are never upgraded to HTTP (`proto none`).
    pub(crate) tcp_only: bool,
    /// Whether the socket receives datagrams instead of connections (`dgram-bind`).
    pub is_datagram: bool,
    /// Whether the socket may be passed to another process (`-x`). False with a network namespace or a TCP MD5 key,
    /// because the receiving process could not detect either.
    pub is_transferable: bool,
    /// Whether only one thread accepts on this address, because it belongs to a large port range.
    pub has_one_socket: bool,
    /// Interval of the PING frames on idle HTTP/2 connections (`idle-ping`).
    pub(crate) idle_ping: Option<std::time::Duration>,
    /// The `http-hardening` profiles for the requests.
    pub(crate) hardening: model::ClientHardening,
    /// TLS settings for client sessions (`ssl`).
    pub tls: Option<Arc<Endpoint>>,
    /// Access level of a `stats socket`; `None` for a frontend's listener.
    pub level: Option<model::Level>,
    /// The `peers` section whose connections this listener accepts.
    pub peers: Option<Arc<Section>>,
    /// Reverse HTTP state. If set, lb opens the connections instead of listening.
    pub reverse_http: Option<Calls>,
    /// Whether clients of this `stats socket` may retrieve all listening sockets (`expose-fd listeners`).
    pub exposes: bool,
    /// Whether clients of this `stats socket` may run the commands that manage the cluster (`cluster-write`).
    pub may_write_cluster: bool,
    /// Current connection count and the listener's own `maxconn` (0 if unset).
    pub connections: Arc<Limit>,
    /// Per-listener counters (`option socket-stats`).
    pub stats: Option<Arc<ProxyStats>>,
    /// Results of the TLS handshakes.
    pub handshakes: Handshakes,
    /// GUID made of `guid-prefix` and the listener's index on its `bind` line.
    pub guid: Option<String>,
    /// The frontend that serves this listener's connections. It is set once the configuration is compiled,
    /// and cleared when a reload replaces this listener.
    pub frontend: arc_swap::ArcSwapOption<Frontend>,
    /// Listener that took over this address in a reload.
    pub successor: arc_swap::ArcSwapOption<Listener>,
    /// Whether a reload has removed this `bind` address. If so, the listener stops accepting and closes its
    /// idle connections.
    pub retired: AtomicBool,
    /// Whether connections must close after their current request. A reload sets this if it removes the
    /// `bind` address or changes the checks on new connections, such as `tcp-request connection` rules.
    pub closing: AtomicBool,
    /// The frontend from before a reload. It is kept when connections must close because of the reload, so
    /// that it can serve their last request.
    pub last_frontend: OnceLock<Arc<Frontend>>,
    /// Whether an idle connection may stay open despite `closing`, if the successor's rules admit it.
    pub may_readmit: AtomicBool,
    /// The descriptor number of each listening socket, by inode. `None` before the engine has received the sockets, and
    /// after a reload has passed them on.
    pub descriptors: parking_lot::Mutex<Option<std::collections::BTreeMap<u64, std::os::fd::RawFd>>>,
    /// If the `bind` address is a VIP, the lease that allows this node to listen on it. `None` for an
    /// ordinary address.
    pub permit: Option<ListenLease>,
    /// If the listener is bound to a wildcard address such as `0.0.0.0`, the VIPs that also reach it.
    pub covered: Option<Covered>,
    /// Opens test connections to this listener, to check that this node could serve clients on a VIP.
    pub probe: Option<Arc<Probe>>,
}

impl Listener {
    /// Returns whether this is the result of [`Self::placeholder`].
    pub(crate) fn is_placeholder(&self) -> bool {
        self.address.is_empty()
    }

    /// Creates a placeholder listener for evaluating expressions without a client connection.
    pub(crate) fn placeholder() -> Self {
        Self {
            name: String::new(),
            id: 0,
            address: String::new(),
            port: 0,
            bound: None,
            accept_proxy: false,
            accept_netscaler: None,
            protocol: None,
            tcp_only: false,
            is_datagram: false,
            is_transferable: true,
            has_one_socket: false,
            idle_ping: None,
            hardening: model::ClientHardening::default(),
            tls: None,
            level: None,
            peers: None,
            reverse_http: None,
            exposes: false,
            may_write_cluster: false,
            connections: Arc::default(),
            stats: None,
            guid: None,
            frontend: Default::default(),
            successor: Default::default(),
            retired: Default::default(),
            closing: Default::default(),
            last_frontend: OnceLock::new(),
            may_readmit: Default::default(),
            descriptors: Default::default(),
            handshakes: Default::default(),
            permit: None,
            covered: None,
            probe: None,
        }
    }

    /// Updates the listener's own counters, if it has any.
    #[inline]
    pub(crate) fn count(&self, count: impl FnOnce(&ProxyCounters)) {
        if let Some(stats) = &self.stats {
            count(stats.counters.mine());
        }
    }

    /// Returns whether connections start with a PROXY or NetScaler header that carries the client's
    /// address.
    #[inline]
    fn expects_proxy_header(&self) -> bool {
        self.accept_proxy || self.accept_netscaler.is_some()
    }

    /// Returns whether a PROXY header, NetScaler header or TLS handshake precedes the application
    /// data.
    #[inline]
    pub(crate) fn has_prelude(&self) -> bool {
        self.expects_proxy_header() || self.tls.is_some()
    }

    /// Returns the VIP lease that this node must hold to serve a connection. A listener bound to a VIP has
    /// its own lease. A wildcard listener looks up the lease by the connection's destination address,
    /// `destination`.
    #[inline]
    pub fn lease_for(&self, destination: Option<SocketAddr>) -> Option<&ListenLease> {
        match (&self.permit, &self.covered) {
            (None, Some(covered)) => covered.at(destination?),
            (lease, _) => lease.as_ref(),
        }
    }

    /// Returns whether the listener serves a VIP that this node holds. Such a listener keeps accepting
    /// during a soft stop until the VIP is handed over.
    pub fn outlasts_draining(&self) -> bool {
        match &self.permit {
            Some(lease) => lease.is_granted(),
            None => self.covered.as_ref().is_some_and(Covered::is_granted),
        }
    }

    /// Returns whether a reload has removed the listener's address.
    #[inline]
    pub fn is_retired(&self) -> bool {
        self.retired.load(Ordering::Relaxed)
    }

    /// Returns true if connections accepted here must end after their current request.
    #[inline]
    pub fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Relaxed)
    }

    /// Returns the frontend for the next request of an open connection.
    ///
    /// A reload may require the connection to close, for example because the TLS checks changed. This method
    /// then returns the old frontend to serve the last request, whereas [`Self::current`] returns the new
    /// one.
    pub fn serving(listener: &mut Arc<Self>) -> Option<Arc<Frontend>> {
        loop {
            if let Some(frontend) = listener.frontend.load_full() {
                return Some(frontend);
            }
            if let Some(frontend) = listener.last_frontend.get() {
                return Some(Arc::clone(frontend));
            }
            *listener = listener.successor.load_full()?;
        }
    }

    /// Calls `read` with the frontend that serves the open connections of `listener`. The frontend is only
    /// borrowed, because cloning its `Arc` would make all threads contend on the reference count.
    pub fn with_frontend<T>(listener: &mut Arc<Self>, read: impl FnOnce(&Frontend) -> T) -> Option<T> {
        loop {
            if let Some(frontend) = &*listener.frontend.load() {
                return Some(read(frontend));
            }
            if let Some(frontend) = listener.last_frontend.get() {
                return Some(read(frontend));
            }
            let next = listener.successor.load_full()?;
            *listener = next;
        }
    }

    /// Returns the frontend for a connection's next request. If a reload has replaced the listener, this also
    /// updates `listener` to point to the replacement.
    ///
    /// The `frontend` field is read only once per listener, because a reload could clear it between two
    /// reads.
    pub fn current(listener: &mut Arc<Self>) -> Option<Arc<Frontend>> {
        loop {
            if let Some(frontend) = listener.frontend.load_full() {
                return Some(frontend);
            }
            *listener = listener.successor.load_full()?;
        }
    }
}
