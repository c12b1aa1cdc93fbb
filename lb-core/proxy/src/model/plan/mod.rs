//! The plan: a compiled configuration that is immutable and shared by all threads.

mod address;
mod context;
pub mod current;
mod dependencies;
mod directory;
pub mod guid;
pub mod http_client;
mod inheritance;
mod inputs;
mod limits;
mod lookup;
mod memo;
mod revision;
mod routes;
mod saved;
mod variables;

pub(crate) use address::{literal_address, server_address};
pub use context::Context;
pub(crate) use context::SharedObjects;
pub use dependencies::{Dependencies, DependencyIndex};
pub use directory::Directory;
pub(crate) use inheritance::ReloadState;
pub use inheritance::{Inheritance, keeps_changes};
pub use inputs::Inputs;
pub(crate) use inputs::{Recording, list_path};
pub use limits::MessageLimits;
pub(crate) use memo::Memo;
pub use revision::Revision;
pub use routes::{Routes, can_select, connects};
pub use saved::Saved;
pub(crate) use saved::States;
pub(crate) use saved::{Overrides, mark};
pub use variables::Variables;

use crate::base::http::case::Cases;
use crate::base::log::ring::Ring;
use crate::base::pattern::{ListCache, Reference};
use crate::base::sys::thread_safe;
use crate::base::table::Tables;
use crate::model::check::Settings;
use crate::model::log::Outlet;
use crate::model::module;
use crate::model::peers::Section;
use crate::model::proxy::{Backends, Frontend, Listener};
use crate::model::resolve::Resolvers;
use crate::model::server::Server;
use haproxy_cfg_parser::model::{Acme, Address, BindOptions, Config, Place};
use lb_tls::Store;
use lb_wire::http::h2;
use lb_wire::lease::{ListenLease, ListenLeases};
use lb_wire::thread::{Limit, RateLimit};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::watch;

/// Pairs of a tracking server and the server that it tracks.
pub(crate) type TrackingPairs = Vec<(Arc<Server>, Arc<Server>)>;

thread_safe!(
    /// A compiled configuration.
    #[derive(Debug)]
    // Keeps the fields off the cache line of the reference count, which all threads write.
    #[repr(align(64))]
    pub struct Plan {
        /// Number of traffic threads.
        pub threads: usize,
        /// Size of each buffer in bytes, which also limits the size of a message head (`tune.bufsize`).
        pub bufsize: usize,
        /// Maximum size of a form or JSON body that access rules can test (`tune.bufsize.large`).
        pub large_bufsize: usize,
        /// Bytes of each buffer reserved for header rewrites (`tune.maxrewrite`).
        pub maxrewrite: usize,
        /// Whether any expression reads the request body (`req.body` and related fetches). Without `option
        /// http-buffer-request` or `wait-for-body`, these fetches get only the part that arrived with the head.
        pub shows_bodies: bool,
        /// Whether any expression reads the response body (`res.body` and related fetches).
        pub shows_answers: bool,
        /// Maximum number of splice pipes: `maxpipes`, by default a quarter of the global `maxconn`, or
        /// 0 with `nosplice`.
        pub pipes: u32,
        /// Maximum number of headers per message (`tune.http.maxhdr`).
        pub max_headers: usize,
        /// Limits for HTTP/2 clients (`tune.h2.*`).
        pub http2: h2::Limits,
        /// The process-wide connection count and its limit (`maxconn`).
        pub connections: Arc<Limit>,
        /// The connection rate and its limit (`maxconnrate`).
        pub connection_rate: RateLimit,
        /// The session rate and its limit (`maxsessrate`).
        pub session_rate: RateLimit,
        /// The rate of client TLS connections and its limit (`maxsslrate`).
        pub tls_rate: RateLimit,
        /// The rates of full, non-resumed TLS handshakes with clients and with servers.
        pub tls_keys: [RateLimit; 2],
        /// Maximum concurrent TLS sessions with clients and servers (`maxsslconn`), or 0 for unlimited.
        pub tls_max: u32,
        /// The global `maxconn` as configured or derived from system limits, without runtime changes.
        pub maxconn: u32,
        /// The number by which an automatic `maxconn` was lowered to keep some file descriptors in reserve. lb 0.4
        /// and earlier kept no such reserve.
        pub maxconn_reserve: u32,
        /// The addresses to bind, with their listeners.
        pub binds: Vec<BindSpec>,
        /// Frontends in file order.
        pub frontends: Vec<Arc<Frontend>>,
        /// All backends, including those added at runtime.
        pub backends: Arc<Backends>,
        /// Maps and ACL pattern lists, ordered by ID.
        pub references: Vec<Arc<Reference>>,
        /// What the next compilation can reuse of the lists.
        pub list_cache: Arc<ListCache>,
        /// The loaded certificates and other TLS files.
        pub store: Arc<Store>,
        /// The data that each module built for this configuration, such as its caches.
        pub modules: module::States,
        /// The `acme` sections.
        pub acmes: Vec<Arc<Acme>>,
        /// The `peers` sections that include this process.
        pub peers: Vec<Arc<Section>>,
        /// Stick tables in configuration order.
        pub tables: Arc<Tables>,
        /// In-memory log buffers: the `ring` sections and the built-in rings.
        pub rings: Vec<Arc<Ring>>,
        /// The servers to which rings forward their messages.
        pub outlets: Vec<Arc<Outlet>>,
        /// The compiled `resolvers` sections.
        pub resolvers: Vec<Arc<Resolvers>>,
        /// Settings shared by all health checks.
        pub checks: Settings,
        /// The `track` relations between servers.
        pub tracking: TrackingPairs,
        /// Settings of lb's internal HTTP client.
        pub http_client: Arc<http_client::Settings>,
        /// The `set-var` lines of the `global` section.
        pub variables: Variables,
        /// The configuration from which this plan was compiled.
        pub config: Arc<Config>,
        /// Entries of server state files that have not been applied yet, each with its server.
        pub saved: Mutex<Vec<(Saved, Arc<Server>)>>,
        /// The files that were read for this plan.
        pub inputs: Inputs,
        /// What the plan has inherited at a reload.
        pub inheritance: Mutex<Inheritance>,
        /// UIDs of servers that the configuration references, which therefore cannot be deleted.
        pub pinned: HashSet<usize>,
        /// Names of backends that the configuration references, which therefore cannot be deleted.
        pub referenced_backends: HashSet<String>,
        /// Lookup of proxies by name, for sample expressions that refer to another proxy.
        pub directory: Arc<Directory>,
        /// The header spellings from `h1-case-adjust`, for backends that are added at runtime.
        pub header_cases: Option<Arc<Cases>>,
        /// Signalled when servers, backends or check targets change at runtime.
        pub revised: watch::Sender<Revision>,
        /// The lease that allows this node to listen on the VIPs of the first VIP group. It survives reloads.
        pub permit: ListenLease,
        /// The leases that allow this node to listen on VIPs, one per VIP group.
        pub permits: ListenLeases,
        /// Number of configurations that this process loaded before this one.
        pub generation: u64,
        /// How long connections may outlive a soft stop or a reload (`hard-stop-after`).
        pub hard_stop_after: Option<Duration>,
        /// Settings that each thread installs while it works for this plan.
        pub tuning: lb_wire::tuning::Tuning,
        /// `maxcomprate` in kB/s, with runtime changes, or 0 for unlimited.
        pub compression_rate: std::sync::atomic::AtomicU64,
        /// The `http-hardening` profiles, with runtime changes.
        pub hardening: lb_wire::http::hardening::Profiles,
    }
);

impl Plan {
    /// Returns true if the `maxsslconn` limit has been reached.
    pub(crate) fn is_at_tls_limit(&self) -> bool {
        self.tls_max != 0 && lb_wire::process::live().tls_now.load(Relaxed) >= self.tls_max
    }

    /// Counts a full TLS handshake with a client (`SslFrontendKeyRate`).
    pub(crate) fn count_client_key_exchange(&self) {
        let [with_clients, _] = &self.tls_keys;
        with_clients.count(lb_wire::clock::millis());
    }

    /// Counts a full TLS handshake with a server (`SslBackendKeyRate`).
    pub(crate) fn count_server_key_exchange(&self) {
        let [_, with_servers] = &self.tls_keys;
        with_servers.count(lb_wire::clock::millis());
    }
}

/// An address to bind, with its listener.
#[derive(Debug)]
pub struct BindSpec {
    /// The section type for error messages, such as `frontend` or `proxy`.
    pub kind: &'static str,
    /// The frontend's name.
    pub proxy: String,
    /// The address to bind, with a single port.
    pub address: Address,
    /// The location of the `bind` line.
    pub place: Place,
    /// The options of the `bind` line.
    pub options: BindOptions,
    /// Maximum length of the accept queue.
    pub backlog: i32,
    /// The listener that serves connections to this address.
    pub listener: Arc<Listener>,
    /// The address as written on the line.
    pub address_text: String,
    /// Rarely used socket options.
    pub socket: lb_wire::net::SocketOptions,
    /// Whether the sockets use `SO_REUSEPORT`, which `noreuseport` disables.
    pub shares_port: bool,
}
