//! Backend servers: address, state, weight, limits and statistics. A server survives reloads.
//!
//! This file defines [`Server`] and how connections to it are addressed. `transition` changes its state, `queue`
//! enforces its `maxconn`, and `history` and `inherit` carry it across reloads. The servers of one backend share a
//! [`ServerPool`], which HAProxy's manual calls a *farm*.

mod address;
mod agent;
pub(crate) mod census;
mod changes;
pub mod cookie;
mod ejection;
pub mod events;
mod first_check;
mod history;
mod inherit;
mod kill;
mod list;
mod load_log;
pub mod numbers;
mod pool_state;
pub mod queue;
mod refusals;
pub mod report;
pub mod slowstart;
mod state;
pub mod testing;
#[cfg(test)]
mod tests;
pub mod tiers;
mod transition;
mod uid;

pub use agent::AgentSettings;
pub(crate) use ejection::RequestKey;
pub use ejection::{Ejection, RequestOutcomes};
pub(crate) use history::ServerSetting;
pub(crate) use inherit::{InheritOptions, ServerRecord};
pub(crate) use kill::KillHandle;
pub use kill::{KillRegistry, KillStatus};
pub use list::ServerList;
pub(crate) use load_log::LoadLog;
pub use pool_state::ServerPool;
pub use queue::{Priority, Slot};
pub(crate) use queue::{Turn, Waiting};
pub use state::{Operational, admin};
pub use transition::Cause;

use crate::base::sys::thread_safe;
use crate::model::check::{Observed, Probe};
use crate::model::connect::idle::IdlePools;
use crate::model::connect::{HttpVersions, Offers, ReverseConnections, TransportOptions};
use crate::model::exchange::Exchange;
use crate::model::log::Format;
use crate::model::proxy::ProxyCounters;
use arc_swap::{ArcSwap, ArcSwapOption};
use haproxy_cfg_parser::model;
use lb_overrides::{Digest, ServerField};
use lb_wire::connect::Route;
use lb_wire::net::ServerAddress;
use lb_wire::proxy_protocol;
use lb_wire::thread::PerThread;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

/// The highest weight that a server can have.
const MAX_WEIGHT: u32 = 256;

thread_safe!(
    /// Runtime state of a backend server, shared by all threads.
    #[derive(Debug)]
    // The first 48 bytes share a cache line with the reference count. They hold what requests write, so that the other
    // fields stay in every core's cache.
    #[repr(C)]
    pub struct Server {
        /// Number of requests in flight (`scur`), counted against `maxconn`.
        pub served: AtomicU32,
        /// Peak number of requests in flight (`smax`).
        pub served_max: AtomicU32,
        /// Number of requests in this server's queue (`qcur`).
        pub queued: AtomicU32,
        /// Number of idle connections.
        pub idle: AtomicU32,
        /// Sequence number of the load balancing decision that last selected this server. `leastconn` breaks
        /// ties in favour of the least recently selected server.
        pub(crate) picked: AtomicU64,
        /// Time of the last session, in milliseconds since process start; 0 if there was none.
        pub last_session: AtomicU64,
        /// Number of transitions to down (`chkdown`).
        pub downs: AtomicU64,
        /// Accumulated downtime in milliseconds, up to the last state change.
        pub downtime: AtomicU64,
        /// The server's name, unique within its backend.
        pub name: String,
        /// The backend's name.
        pub backend: String,
        /// The initial address, as configured or as resolved at startup.
        pub start: ServerAddress,
        /// The id within the backend (`sid`).
        pub id: u32,
        /// Small integer that no other live server in the process has. Each thread uses it as an index to find
        /// its connection pool for this server.
        pub uid: usize,
        /// Keeps `uid` reserved until the server is dropped.
        _lease: uid::UidLease,
        /// Whether the server was added through the runtime API.
        pub dynamic: bool,
        /// The arguments of the `add server` command that created the server, if one did.
        pub added_with: Box<[String]>,
        /// Whether the server was added by service discovery (`discover`).
        pub discovered: bool,
        /// The host name that the address is resolved from.
        hostname: ArcSwapOption<String>,
        /// The current address; see [`Server::address`] and [`Server::set_address`].
        current_address: address::AddressCell,
        /// Offset added to the client's destination port when the `server` line has no fixed port. Applies
        /// until a runtime API command or an SRV record sets a fixed port.
        port_offset: Option<u16>,
        /// Whether the `server` line has a wildcard address, which forwards clients to their original
        /// destination.
        has_wildcard_address: bool,
        /// PROXY protocol header sent at the start of each connection.
        pub proxy_header: Option<proxy_protocol::Style>,
        /// Extra PROXY protocol v2 TLVs, by type (`set-proxy-v2-tlv-fmt`).
        pub(crate) tlvs: Vec<(u8, Format)>,
        /// Transport options for connections to this server.
        pub transport: TransportOptions,
        /// Unsent messages, for a stream server of a `mode log` backend.
        pub log_queue: Option<Box<crate::model::log::ServerQueue>>,
        /// The parsed `server` line.
        pub config: Arc<model::ServerLine>,
        /// State shared with the other servers of the backend.
        pub pool: Arc<ServerPool>,
        /// Current weight, before slow start scaling.
        weight: AtomicU32,
        /// Administrative state, bits of [`admin`].
        admin: AtomicU8,
        /// Operational state, an [`Operational`].
        operational: AtomicU8,
        /// Maximum number of concurrent requests; 0 means no limit.
        maxconn: AtomicU32,
        /// Peak queue length (`qmax`).
        pub queued_max: AtomicU32,
        /// Pools of idle connections.
        pub idle_connections: IdlePools,
        /// HTTP/2 connections to this server that other threads may take over while they are idle.
        pub(crate) offers: Offers,
        /// Connections that the backend server has opened to lb (reverse HTTP).
        pub(crate) arrivals: ReverseConnections,
        /// Time of the last state change (`lastchg`), in milliseconds since process start.
        pub changed: AtomicU64,
        /// Whether the server is in the backend's current load balancing table. For a backup server, this means
        /// that it is currently receiving traffic.
        pub(super) rotating: AtomicBool,
        /// Whether the next decrease of the load must be logged; see [`LoadLog::mark_full`].
        is_marked_full: AtomicBool,
        refusals: refusals::Refusals,
        first_check: first_check::FirstCheckCell,
        /// Average latency, for `balance ewma`.
        pub(crate) latency: crate::model::balance::PeakEwma,
        tier: tiers::ServerTier,
        /// Health check state, if health checks are configured.
        pub check: Option<Box<Probe>>,
        /// Agent check state, if agent checks are configured.
        pub agent: Option<Box<Probe>>,
        /// Errors observed in live traffic (`observe`).
        pub observed: Observed,
        /// State of `outlier-ejection`.
        ejection: ejection::EjectionCell,
        /// Number of failures that `econ`, `eresp` and `hrsp` omit: retried attempts, stalled response bodies, failed
        /// gRPC calls and unanswered TCP sessions.
        pub other_failures: AtomicU64,
        /// The server whose state this one tracks (`track`); see [`Server::tracked`].
        tracked: ArcSwapOption<Server>,
        /// The servers that track this one; see [`Server::set_trackers`].
        trackers: ArcSwap<Vec<Weak<Server>>>,
        /// Signals that end the server's sessions on a state change (`on-marked-down`, `on-marked-up`). Unset
        /// if no such option affects this server.
        pub kill_registry: OnceLock<KillRegistry>,
        /// Lock that serialises state changes.
        state_lock: Mutex<()>,
        /// Set once a reload has removed the server. Its connections are then not kept idle.
        pub retired: AtomicBool,
        /// The server's relation to its instances in other plans.
        pub(crate) history: history::History,
        /// The last digest that was derived from `config` and `start`, because one command needs it several times.
        pub(crate) setting_digest: Mutex<Option<(ServerField, Digest)>>,
        /// Per-thread statistics counters.
        pub counters: Arc<PerThread<ProxyCounters>>,
    }
);

impl Server {
    /// Creates a server from its `server` line. Its initial state is UP, or maintenance if the line has
    /// `disabled`. `threads` is the number of traffic threads.
    pub fn new(
        config: impl Into<Arc<model::ServerLine>>,
        backend: &str,
        id: u32,
        address: ServerAddress,
        pool: Arc<ServerPool>,
        threads: usize,
    ) -> Self {
        let uid_lease = uid::UidLease::take();
        let config = config.into();
        let hostname = match &config.address {
            model::Address::Inet { host: model::Host::Name(name), .. }
                if !crate::model::resolve::is_service(name, &config) =>
            {
                Some(Arc::new(name.clone()))
            }
            _ => None,
        };

        // A server without an address stays in maintenance until its name resolves.
        let unresolved = matches!(address, ServerAddress::Unresolved(_));
        let mut maintenance = if unresolved { admin::RESOLUTION_MAINT } else { 0 };
        if config.disabled {
            maintenance |= admin::FORCED_MAINT | admin::CONFIG_MAINT;
        }
        let operational = if maintenance == 0 { Operational::Running } else { Operational::Stopped };

        // `minconn` becomes the limit if it exceeds `maxconn` or `maxconn` is unset (manual 5.2
        // "minconn").
        let maxconn = config.maxconn.unwrap_or(0).max(config.minconn.unwrap_or(0));
        pool.tiers.is_used.fetch_or(crate::base::tiers::is_tiered(&config), Ordering::Relaxed);

        let server = Self {
            name: config.name.clone(),
            backend: backend.to_owned(),
            id,
            uid: uid_lease.number(),
            _lease: uid_lease,
            dynamic: false,
            added_with: Box::default(),
            discovered: false,
            start: address.clone(),
            current_address: address::AddressCell::new(address),
            port_offset: port_offset(&config.address),
            has_wildcard_address: is_wildcard(&config.address),
            proxy_header: proxy_protocol::Style::of(&config),
            tlvs: Vec::new(),
            transport: TransportOptions::default(),
            log_queue: None,
            pool,
            weight: AtomicU32::new(config.weight),
            admin: AtomicU8::new(maintenance),
            operational: AtomicU8::new(operational as u8),
            hostname: ArcSwapOption::new(hostname),
            maxconn: AtomicU32::new(maxconn),
            served: AtomicU32::new(0),
            served_max: AtomicU32::new(0),
            queued: AtomicU32::new(0),
            queued_max: AtomicU32::new(0),
            idle: AtomicU32::new(0),
            idle_connections: IdlePools::default(),
            offers: Offers::default(),
            arrivals: ReverseConnections::default(),
            last_session: AtomicU64::new(0),
            changed: AtomicU64::new(lb_wire::clock::millis()),
            rotating: AtomicBool::new(false),
            is_marked_full: AtomicBool::new(false),
            refusals: Default::default(),
            first_check: Default::default(),
            picked: AtomicU64::new(0),
            latency: Default::default(),
            tier: Default::default(),
            check: Probe::of_health(&config.check).map(Box::new),
            agent: Probe::of_agent(&config.check).map(Box::new),
            observed: Observed::default(),
            ejection: Default::default(),
            other_failures: AtomicU64::new(0),
            downs: AtomicU64::new(0),
            downtime: AtomicU64::new(0),
            tracked: ArcSwapOption::empty(),
            trackers: ArcSwap::default(),
            kill_registry: OnceLock::new(),
            state_lock: Mutex::new(()),
            retired: AtomicBool::new(false),
            history: history::History::default(),
            setting_digest: Mutex::new(None),
            counters: Arc::new(PerThread::sparse(threads)),
            config,
        };

        server.apply_init_state();
        if maintenance == 0 && server.check.as_ref().is_some_and(|check| !check.allows_up()) {
            server.operational.store(Operational::Stopped as u8, Ordering::Relaxed);
        }
        if server.config.disabled {
            server.pause_checks();
        }
        server
    }

    /// Initialises the health counter from `init-state`, and requests the first check.
    fn apply_init_state(&self) {
        let initial = self.config.check.initial;
        if let Some(check) = &self.check {
            check.set_health(|health| health.assume(initial));
        }
        self.request_first_check();
    }

    /// Returns the transport options of the `server` line.
    #[inline(always)]
    pub(crate) fn transport(&self) -> &TransportOptions {
        &self.transport
    }

    /// Returns the settings that select the HTTP version, or another protocol such as FastCGI.
    #[inline(always)]
    pub(crate) fn http_versions(&self) -> &HttpVersions {
        &self.transport.http_versions
    }

    /// Returns whether the server opens the connections itself (reverse HTTP, `rhttp@`).
    #[inline]
    pub(crate) fn is_reverse_http(&self) -> bool {
        self.start == ServerAddress::Reversed
    }

    /// Returns the address to connect to for a client whose destination was `dst`. A wildcard
    /// address or missing port is taken from `dst`.
    pub fn destination(&self, dst: Option<SocketAddr>) -> ServerAddress {
        let current = self.address();
        let ServerAddress::Inet(mut address) = current else { return current };
        if let Some(dst) = dst
            && self.is_wildcard(&address)
        {
            address.set_ip(dst.ip());
        }
        if let Some(offset) = self.port_offset
            && address.port() == 0
        {
            address.set_port(dst.map_or(0, |dst| dst.port()).wrapping_add(offset));
        }
        ServerAddress::Inet(address)
    }

    /// Returns whether the server's address or port depends on the client's destination.
    #[inline]
    pub(crate) fn depends_on_client_destination(&self) -> bool {
        (self.has_wildcard_address || self.port_offset.is_some()) && self.current_address_needs_destination()
    }

    /// Checks the current address, because a command or DNS may have replaced the wildcard or set a fixed port.
    #[cold]
    fn current_address_needs_destination(&self) -> bool {
        let ServerAddress::Inet(address) = self.address() else { return false };
        self.is_wildcard(&address) || (self.port_offset.is_some() && address.port() == 0)
    }

    /// Returns the offset from the client's destination port, unless a fixed port has been set.
    pub fn port_offset(&self) -> Option<u16> {
        let offset = self.port_offset?;
        (self.address().port() == 0).then_some(offset)
    }

    /// Returns whether the server was configured with a wildcard address and still has one.
    fn is_wildcard(&self, address: &SocketAddr) -> bool {
        self.has_wildcard_address && address.ip().is_unspecified()
    }

    /// Returns whether a connection to this server is tied to one client or request, which restricts its
    /// reuse. That is the case if the connection sends a PROXY header, if its source or destination address
    /// depends on the client, or if a name such as its SNI is computed per request.
    pub fn restricts_reuse(&self) -> bool {
        self.receives_client_identity()
            || self.depends_on_client_destination()
            || self.transport.has_dynamic_name()
    }

    /// Returns whether connections to this server carry the client's identity, in a PROXY header or as
    /// their source address.
    pub(crate) fn receives_client_identity(&self) -> bool {
        self.proxy_header.is_some() || self.transport.source.is_client_specific()
    }

    /// Returns whether a connection to this server can serve only one request, because its PROXY header or
    /// source address depends on that request.
    pub fn is_single_use(&self) -> bool {
        let has_request_data = |style: proxy_protocol::Style| style.unique_id || !self.tlvs.is_empty();
        self.proxy_header.is_some_and(has_request_data) || self.transport.source.is_request_specific()
    }

    /// Returns the destination address and transport settings for sending the request in `exchange` to this
    /// server.
    #[inline]
    pub(crate) fn route(&self, exchange: &Exchange) -> Route<'_> {
        self.transport.route(self.destination(exchange.dst()), exchange)
    }

    /// Returns the current concurrency limit, or 0 for none. It scales from `minconn` to `maxconn`
    /// with the backend's load relative to `fullconn` (manual 5.2 "minconn"), and is reduced during
    /// slow start.
    pub(crate) fn limit(&self) -> u32 {
        let maxconn = self.maxconn.load(Ordering::Relaxed);
        let limit = match self.config.minconn {
            Some(minconn) if minconn > 0 && minconn < maxconn => self.pool.dynamic_limit(minconn, maxconn),
            _ => maxconn,
        };
        if limit == 0 { 0 } else { self.throttled(limit) }
    }

    /// Returns whether the server is below its limit, even if requests are queued for it.
    pub(super) fn has_free_slot(&self) -> bool {
        let limit = self.limit();
        limit == 0 || self.served.load(Ordering::Relaxed) < limit
    }

    /// Returns the backend's load at which `minconn` lets this full server take another request, if any load does.
    pub(super) fn load_for_next_slot(&self) -> Option<u32> {
        let maxconn = self.maxconn.load(Ordering::Relaxed);
        let served = self.served.load(Ordering::Relaxed);
        let is_scaled = self.config.minconn.is_some_and(|minconn| minconn > 0 && minconn < maxconn);
        (is_scaled && served < maxconn).then(|| self.pool.load_for_limit(served + 1, maxconn))
    }

    /// Returns whether a new request would be served without queueing.
    pub(crate) fn has_room(&self) -> bool {
        let limit = self.limit();
        limit == 0
            || (self.queued.load(Ordering::Relaxed) == 0 && self.served.load(Ordering::Relaxed) < limit)
    }
}

/// Returns whether `address` is a wildcard address.
fn is_wildcard(address: &model::Address) -> bool {
    let model::Address::Inet { host, .. } = address else { return false };
    match host {
        model::Host::Ip(ip) => ip.is_unspecified(),
        model::Host::Any | model::Host::AnyV4 | model::Host::AnyV6 => true,
        model::Host::Name(_) => false,
    }
}

/// For a server without a fixed port, returns the offset to add to the port that the client connected to: 0
/// for `10.0.0.1`, or the signed offset in `10.0.0.1:+10` or `10.0.0.1:-10`. Returns `None` for other
/// addresses.
fn port_offset(address: &model::Address) -> Option<u16> {
    match address {
        model::Address::Inet { offset: Some(offset), .. } => Some(*offset as u16),
        model::Address::Inet { ports: (0, _), .. } => Some(0),
        _ => None,
    }
}
