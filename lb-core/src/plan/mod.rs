//! What a configuration becomes: immutable, shared by all threads.

mod address;
mod context;
pub(crate) mod current;
mod directory;
mod fingerprint;
pub(crate) mod guid;
mod saved;
mod variables;

pub(crate) use address::{literal_address, server_address};
pub use context::Context;
pub use directory::Directory;
pub use fingerprint::fingerprint;
pub(crate) use fingerprint::said;
pub use saved::{Saved, States};
pub use variables::Variables;

use crate::acl::Reference;
use crate::acme;
use crate::cache::Cache;
use crate::check::Settings;
use crate::http::h2;
use crate::log::{Outlet, Ring};
use crate::peers::Section;
use crate::permit::{Permit, Permits};
use crate::proxy::{Backends, Frontend, Listener};
use crate::resolve::Resolvers;
use crate::server::Server;
use crate::table::Tables;
use crate::thread::{Limit, RateLimit};
use crate::tls::Store;
use haproxy_cfg_parser::model::{Address, BindOptions, Config, Place};
use std::collections::HashSet;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;

/// Servers with those that they follow.
pub(crate) type Follows = Vec<(Arc<Server>, Arc<Server>)>;

/// A compiled configuration.
#[derive(Debug)]
pub struct Plan {
    /// Traffic threads.
    pub threads: usize,
    /// `tune.bufsize`: bytes of each buffer, and the longest head.
    pub bufsize: usize,
    /// `tune.maxrewrite`: bytes of a buffer kept free for rewriting a head.
    pub maxrewrite: usize,
    /// Something looks at requests' bodies (`req.body` and its like): at what has come with the head, if nothing waits for more.
    pub shows_bodies: bool,
    /// Something looks at responses' bodies (`res.body` and its like).
    pub shows_answers: bool,
    /// `maxpipes`, else a quarter of the process's `maxconn`; 0 with `nosplice`.
    pub pipes: u32,
    /// `tune.http.maxhdr`.
    pub max_headers: usize,
    /// What clients of HTTP/2 may do (`tune.h2.*`).
    pub http2: h2::Limits,
    /// Connections now, and the process's `maxconn`.
    pub connections: Arc<Limit>,
    /// Connections per second, and `maxconnrate`.
    pub connection_rate: RateLimit,
    /// Sessions per second, and `maxsessrate`.
    pub session_rate: RateLimit,
    /// TLS connections of clients per second, and `maxsslrate`.
    pub tls_rate: RateLimit,
    /// Full handshakes per second, with clients and with servers: sessions that resumed no earlier one.
    pub tls_keys: [RateLimit; 2],
    /// `maxsslconn`: TLS sessions at once, with clients and servers; 0: no limit.
    pub tls_max: u32,
    /// The process's `maxconn` as the file, or the system, has it.
    pub maxconn: u32,
    /// Addresses to bind.
    pub binds: Vec<BindSpec>,
    /// Frontends in file order.
    pub frontends: Vec<Arc<Frontend>>,
    /// Backends.
    pub backends: Arc<Backends>,
    /// Lists of patterns, by their numbers.
    pub references: Vec<Arc<Reference>>,
    /// Certificates, and what else TLS has read.
    pub store: Arc<Store>,
    /// `acme` sections that certificates come from.
    pub acmes: Vec<Arc<acme::Section>>,
    /// Caches.
    pub caches: Vec<Arc<Cache>>,
    /// `peers` sections that this process is in.
    pub peers: Vec<Arc<Section>>,
    /// Stick tables, in the order of the file.
    pub tables: Arc<Tables>,
    /// Messages that are kept in memory: `ring` sections, and the built-in one.
    pub rings: Vec<Arc<Ring>>,
    /// The servers that they send their lines to.
    pub outlets: Vec<Arc<Outlet>>,
    /// `resolvers` sections.
    pub resolvers: Vec<Arc<Resolvers>>,
    /// What holds for all health checks.
    pub checks: Settings,
    /// The servers that follow others (`track`).
    pub(crate) follows: Follows,
    /// Settings for lb's own requests.
    pub(crate) http_client: Arc<crate::http_client::Settings>,
    /// `set-var` lines.
    pub variables: Variables,
    /// The configuration.
    pub config: Arc<Config>,
    /// Servers that begin in a state that a file says, until they have it.
    pub(crate) saved: Mutex<Vec<(Saved, Arc<Server>)>>,
    /// Servers, by their uid, that the configuration refers to, so that they cannot be deleted.
    pub(crate) pinned: HashSet<usize>,
    /// Names of backends that the configuration refers to, so that they cannot be deleted.
    pub(crate) named: HashSet<String>,
    /// Proxies by name, for expressions.
    pub(crate) directory: Arc<Directory>,
    /// Tells that commands have added or removed servers or backends.
    pub(crate) revised: watch::Sender<()>,
    /// Tells that commands have opened or closed entrances of frontends.
    pub(crate) entrances: watch::Sender<()>,
    /// Leave to listen on addresses that are not always this node's, those of the first group. It outlives plans.
    pub permit: Permit,
    /// The same for all groups of such addresses.
    pub permits: Permits,
    /// How many plans there were before it.
    pub generation: u64,
    /// `hard-stop-after`: how long connections may go on that a stop, or a later plan, has left behind.
    pub hard_stop_after: Option<Duration>,
}

impl Plan {
    /// There are as many TLS sessions as there may be.
    pub(crate) fn is_full_of_tls(&self) -> bool {
        self.tls_max != 0 && crate::process::live().tls_now.load(Relaxed) >= self.tls_max
    }
}

/// An address to bind, and what accepts on it.
#[derive(Debug)]
pub struct BindSpec {
    /// `frontend` or `proxy`, as error messages say.
    pub kind: &'static str,
    /// The frontend's name.
    pub proxy: String,
    /// The address, of one port.
    pub address: Address,
    /// Where the line stands.
    pub place: Place,
    /// The line's options.
    pub options: BindOptions,
    /// Length of the queue of connections not accepted yet.
    pub backlog: i32,
    /// What accepts.
    pub listener: Arc<Listener>,
}
