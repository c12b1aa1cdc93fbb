//! Where connections are accepted, and the way from there to the frontend that a reload has put in place.

use super::{Frontend, ProxyCounters, ProxyStats};
use crate::peers::Section;
use crate::permit::{Covered, Permit, Probe};
use crate::thread::Limit;
use crate::tls::Endpoint;
use haproxy_cfg_parser::model;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

/// Where connections come from that lb makes itself (`rhttp@BACKEND/SERVER`), and how they are.
#[derive(Debug)]
pub struct Calls {
    /// The backend of the server that is connected to.
    pub backend: String,
    /// The server.
    pub server: String,
    /// `nbconn`: how many connections there are to be.
    pub connections: u32,
    /// How many there are.
    pub standing: AtomicU32,
    /// What the log was told last: see [`crate::listen`].
    pub told: AtomicU8,
}

/// One `bind` address.
#[derive(Debug)]
pub struct Listener {
    /// `name`, else the number as HAProxy names it (`sock-1`).
    pub name: String,
    /// The id within the frontend.
    pub id: u32,
    /// The address as logs and statistics print it.
    pub address: String,
    /// The bound port; 0 for none.
    pub port: u16,
    /// The address that every connection to it reaches; none: a wildcard, or no TCP.
    pub bound: Option<SocketAddr>,
    /// `accept-proxy`.
    pub accept_proxy: bool,
    /// `accept-netscaler-cip`: the number that the header starts with.
    pub accept_netscaler: Option<u32>,
    /// `proto`: its clients speak HTTP/2, or HTTP/1; none: they choose.
    pub(crate) protocol: Option<bool>,
    /// `proto none`: no connection goes on as HTTP.
    pub(crate) stays_tcp: bool,
    /// `ssl`: what makes sessions for its clients.
    pub(crate) tls: Option<Arc<Endpoint>>,
    /// A `stats socket` of that level; none: it feeds a frontend.
    pub level: Option<model::Level>,
    /// Peers connect here.
    pub(crate) peers: Option<Arc<Section>>,
    /// Nothing is listened to: lb makes its connections.
    pub(crate) calls: Option<Calls>,
    /// `expose-fd listeners`: its sessions may take all listening sockets.
    pub exposes: bool,
    /// `cluster-write`: its sessions may change what other nodes have, too.
    pub shares: bool,
    /// Connections now, and `maxconn` (0: none of its own).
    pub connections: Arc<Limit>,
    /// Counters of its own (`option socket-stats`).
    pub stats: Option<Arc<ProxyStats>>,
    /// `guid-prefix` with its number on the line.
    pub guid: Option<String>,
    /// The frontend it feeds, once the plan is whole; none after a reload that gave its address to a successor.
    pub frontend: arc_swap::ArcSwapOption<Frontend>,
    /// After a reload, what accepts at its address now.
    pub successor: arc_swap::ArcSwapOption<Listener>,
    /// A reload has taken its address away: nothing more is accepted, and its idle connections end.
    pub retired: AtomicBool,
    /// Its connections end after their current request: a reload removed the address or changed who is admitted.
    pub(crate) closing: AtomicBool,
    /// The frontend that admitted its connections, kept for their last request once it is `closing`.
    pub(crate) last_frontend: OnceLock<Arc<Frontend>>,
    /// Leave to listen; none: the address is always this node's.
    pub permit: Option<Permit>,
    /// Addresses among its own that are not always this node's, where others are.
    pub covered: Option<Covered>,
    /// How this node finds out whether clients of addresses that are not always its own would be served.
    pub probe: Option<Arc<Probe>>,
}

impl Listener {
    /// One that nothing reaches, for expressions that ask for one where there is no client.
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
            stays_tcp: false,
            tls: None,
            level: None,
            peers: None,
            calls: None,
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

    /// Counts on its own counters, where it has some.
    #[inline]
    pub(crate) fn count(&self, count: impl FnOnce(&ProxyCounters)) {
        if let Some(stats) = &self.stats {
            count(stats.counters.mine());
        }
    }

    /// The connections begin with a header that says whom they are from.
    #[inline]
    pub fn announces(&self) -> bool {
        self.accept_proxy || self.accept_netscaler.is_some()
    }

    /// The connections begin with something else than what they are for: such a header, or a TLS handshake.
    #[inline]
    pub(crate) fn has_prelude(&self) -> bool {
        self.announces() || self.tls.is_some()
    }

    /// Leave that a connection goes on by: the listener's, or that of the address that it reached.
    #[inline]
    pub fn permit_for(&self, reached: Option<SocketAddr>) -> Option<&Permit> {
        match (&self.permit, &self.covered) {
            (None, Some(covered)) => covered.at(reached?),
            (permit, _) => permit.as_ref(),
        }
    }

    /// The listener is at an address that this node has now, and lets go of in good order: it accepts until then.
    pub fn outlasts_draining(&self) -> bool {
        let covered = || self.covered.as_ref().is_some_and(Covered::is_granted);
        self.permit.as_ref().map_or_else(covered, Permit::is_granted)
    }

    /// A reload has taken its address away.
    #[inline]
    pub fn is_retired(&self) -> bool {
        self.retired.load(Ordering::Relaxed)
    }

    /// Returns true if connections accepted here must end after their current request.
    #[inline]
    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Relaxed)
    }

    /// Returns the frontend for the next request of an open connection. Unlike [`Self::current`] it never
    /// crosses a reload that changed who is admitted.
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

    /// Looks at the frontend that serves an open connection, without a count that all threads share.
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

    /// The frontend that a connection's next request goes to; the connection moves on to the listener that has the
    /// address now. A reload may take the frontend away at any time: it is asked for once, never found and then fetched.
    pub fn current(listener: &mut Arc<Self>) -> Option<Arc<Frontend>> {
        loop {
            if let Some(frontend) = listener.frontend.load_full() {
                return Some(frontend);
            }
            *listener = listener.successor.load_full()?;
        }
    }
}
