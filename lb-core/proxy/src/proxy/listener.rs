//! Listeners, and how their connections find the current frontend after a reload.

use super::{Frontend, ProxyCounters, ProxyStats};
use crate::lease::{Covered, ListenLease, Probe};
use crate::peers::Section;
use crate::thread::Limit;
use crate::tls::Endpoint;
use haproxy_cfg_parser::model;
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
    /// The `ReverseStatus` last logged for this reverse HTTP listener, stored so that repeats are not
    /// logged; see [`crate::listen`].
    pub told: AtomicU8,
}

/// A listener for one `bind` address.
#[derive(Debug)]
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
    /// TLS settings for client sessions (`ssl`).
    #[doc(hidden)]
    pub tls: Option<Arc<Endpoint>>,
    /// Access level of a `stats socket`; `None` for a frontend's listener.
    pub level: Option<model::Level>,
    /// The `peers` section whose connections this listener accepts.
    #[doc(hidden)]
    pub peers: Option<Arc<Section>>,
    /// Reverse HTTP state. If set, lb opens the connections instead of listening.
    #[doc(hidden)]
    pub reverse_http: Option<Calls>,
    /// Whether clients may retrieve all listening sockets (`expose-fd listeners`).
    pub exposes: bool,
    /// Whether clients may make changes that replicate to other cluster nodes (`cluster-write`).
    pub shares: bool,
    /// Current connection count and the listener's own `maxconn` (0 if unset).
    pub connections: Arc<Limit>,
    /// Per-listener counters (`option socket-stats`).
    pub stats: Option<Arc<ProxyStats>>,
    /// GUID made of `guid-prefix` and the listener's index on its `bind` line.
    pub guid: Option<String>,
    /// The listener's frontend, set once the plan is compiled. Cleared when a reload passes the address to
    /// a new listener (`successor`).
    pub frontend: arc_swap::ArcSwapOption<Frontend>,
    /// Listener that took over this address in a reload.
    pub successor: arc_swap::ArcSwapOption<Listener>,
    /// Whether a reload has removed the address, so that accepting stops and idle connections
    /// close.
    pub retired: AtomicBool,
    /// Whether connections must close after their current request, because a reload removed the
    /// address or changed which clients are admitted.
    #[doc(hidden)]
    pub closing: AtomicBool,
    /// The frontend that accepted this listener's connections. Once `closing` is set, it is kept to serve
    /// the last request on each of them.
    #[doc(hidden)]
    pub last_frontend: OnceLock<Arc<Frontend>>,
    /// Lease that this node must hold to listen on the address, if it is a VIP. `None` for an ordinary
    /// address.
    pub permit: Option<ListenLease>,
    /// For a wildcard listener, the VIPs on which it accepts connections in addition to this node's own
    /// addresses.
    pub covered: Option<Covered>,
    /// Self-check that determines whether this node could serve clients of the listener's VIPs.
    pub probe: Option<Arc<Probe>>,
}

impl Listener {
    /// Creates a placeholder listener for evaluating expressions without a client connection.
    pub fn nowhere() -> Self {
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
            tls: None,
            level: None,
            peers: None,
            reverse_http: None,
            exposes: false,
            shares: false,
            connections: Arc::default(),
            stats: None,
            guid: None,
            frontend: Default::default(),
            successor: Default::default(),
            retired: Default::default(),
            closing: Default::default(),
            last_frontend: OnceLock::new(),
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
    pub fn announces(&self) -> bool {
        self.accept_proxy || self.accept_netscaler.is_some()
    }

    /// Returns whether a PROXY header, NetScaler header or TLS handshake precedes the application
    /// data.
    #[inline]
    pub(crate) fn has_prelude(&self) -> bool {
        self.announces() || self.tls.is_some()
    }

    /// Returns the VIP lease that this node must hold to serve a connection: the listener's own or, for a
    /// wildcard listener, that of the VIP in `reached`, the connection's destination.
    #[inline]
    pub fn permit_for(&self, reached: Option<SocketAddr>) -> Option<&ListenLease> {
        match (&self.permit, &self.covered) {
            (None, Some(covered)) => covered.at(reached?),
            (permit, _) => permit.as_ref(),
        }
    }

    /// Returns whether the listener serves a VIP that this node holds. Such a listener keeps accepting
    /// during a soft stop until the VIP is handed over.
    pub fn outlasts_draining(&self) -> bool {
        let covered = || self.covered.as_ref().is_some_and(Covered::is_granted);
        self.permit.as_ref().map_or_else(covered, ListenLease::is_granted)
    }

    /// Returns whether a reload has removed the listener's address.
    #[inline]
    pub fn is_retired(&self) -> bool {
        self.retired.load(Ordering::Relaxed)
    }

    /// Returns true if connections accepted here must end after their current request.
    #[inline]
    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Relaxed)
    }

    /// Returns the frontend for the next request of an open connection. Unlike [`Self::current`], this
    /// still returns the old frontend after a reload that changed which clients the listener admits, so
    /// that the connection can finish its last request.
    pub(crate) fn serving(listener: &mut Arc<Self>) -> Option<Arc<Frontend>> {
        loop {
            if let Some(frontend) =
                listener.frontend.load_full().or_else(|| listener.last_frontend.get().cloned())
            {
                return Some(frontend);
            }
            *listener = listener.successor.load_full()?;
        }
    }

    /// Calls `look` with the frontend that serves an open connection of `listener`. Borrows the frontend
    /// instead of cloning its `Arc`, whose reference count is shared by all threads.
    pub fn look<T>(listener: &mut Arc<Self>, look: impl FnOnce(&Frontend) -> T) -> Option<T> {
        loop {
            if let Some(frontend) = &*listener.frontend.load() {
                return Some(look(frontend));
            }
            if let Some(frontend) = listener.last_frontend.get() {
                return Some(look(frontend));
            }
            let next = listener.successor.load_full()?;
            *listener = next;
        }
    }

    /// Returns the frontend for a connection's next request, advancing `listener` to the one that
    /// now owns the address.
    ///
    /// A reload can clear the frontend at any time, so it is loaded in one step instead of being
    /// checked and then fetched.
    pub fn current(listener: &mut Arc<Self>) -> Option<Arc<Frontend>> {
        loop {
            if let Some(frontend) = listener.frontend.load_full() {
                return Some(frontend);
            }
            *listener = listener.successor.load_full()?;
        }
    }
}
