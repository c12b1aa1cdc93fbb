//! Compiled frontends and backends, and their counters, which persist across reloads.

mod average_times;
mod backends;
mod check_index;
mod counters;
pub mod deliveries;
mod extras;
mod handshakes;
pub mod latency;
mod listener;
mod page;
mod stick;
mod switch;
mod totals;
pub mod visits;

pub use average_times::average_time;
pub use backends::{Backends, Roster};
pub use check_index::CheckIndex;
pub use counters::{ProxyCounters, ProxyStats};
pub use extras::{Extras, InitialAction, Persist};
pub use latency::Latency;
pub use listener::{Calls, Listener};
pub use page::Page;
pub(crate) use page::{DEFAULT_REALM, DEFAULT_URI};
pub use stick::Stick;
pub use switch::RouteId;
pub use totals::Totals;

use crate::base::access::Refusal;
use crate::base::discover::Discovery;
use crate::base::gate::Gate;
use crate::base::http::case::Cases;
use crate::base::http::compression::Compression;
use crate::base::http::header_names::HeaderNames;
use crate::base::sys::thread_safe;
use crate::model::acl::{Condition, Selector};
use crate::model::balance::Balance;
use crate::model::check::{Announcer, CheckSpec};
use crate::model::exchange::{Exchange, ServerConnection};
use crate::model::filter::FilterEntry;
use crate::model::forwarded::Forwarded;
use crate::model::guard::RouteGuard;
use crate::model::log::{Format, Logger};
use crate::model::rule::{Replies, Ruleset};
use crate::model::server::{Server, ServerList, ServerPool};
use arc_swap::ArcSwap;
use haproxy_cfg_parser::model::{self, UnusualNames};
use lb_tls::SessionInfo;
use lb_wire::http::HeaderKey;
use lb_wire::net::{Io, Probes, ServerAddress};
use lb_wire::thread::Limit;
use lb_wire::{rdp, sys};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

thread_safe!(
    /// A compiled frontend.
    #[derive(Debug)]
    // Keeps the fields off the cache line of the reference count, which all threads write.
    #[repr(align(64))]
    pub struct Frontend {
        /// Name of the `frontend` or `listen` section.
        pub name: String,
        /// Text of the `description` directive.
        pub description: Option<String>,
        /// Numeric proxy ID (`iid` in the statistics).
        pub id: u32,
        /// Proxy mode, set by `mode`.
        pub mode: model::Mode,
        /// Current connection count and its `maxconn` limit, which defaults to the global one.
        pub connections: Arc<Limit>,
        /// Controls whether the frontend accepts connections.
        pub gate: Arc<Gate>,
        /// The configured `maxconn`, unaffected by runtime API changes.
        pub maxconn: u32,
        /// Limit set by `rate-limit sessions`; 0 means unlimited.
        pub rate_limit: u32,
        /// Values of the `timeout` directives.
        pub timeouts: model::Timeouts,
        /// `option idle-close-on-response`: a soft stop leaves idle connections open until their next
        /// response or their timeout.
        pub keeps_idle: bool,
        /// Whether a method such as `delete` gets 400, because it would pass the rules that test the method.
        pub refuses_miscased_methods: bool,
        /// Whether clients may start with cleartext HTTP/2. Cleared by `option disable-h2-upgrade`.
        pub turns_to_h2: bool,
        /// TCP keep-alive settings for client connections, if enabled.
        pub probes: Option<Probes>,
        /// Flags set by `option` directives.
        pub options: model::Options,
        /// Compiled `option forwardfor`.
        pub forwardfor: Option<ForwardFor>,
        /// Compiled `option originalto`.
        pub originalto: Option<ForwardFor>,
        /// The frontend's TCP and HTTP rulesets.
        pub rules: Rules,
        /// Maximum time to wait for request data (`tcp-request inspect-delay`).
        pub inspect_delay: Option<Duration>,
        /// Whether any expression needs kernel TCP statistics of the client connection, such as
        /// `fc_rtt`.
        pub asks_kernel: bool,
        /// Whether received data must be parsed as HTTP although the frontend is in `mode tcp`, because an
        /// expression uses an HTTP fetch.
        pub reads_http: bool,
        /// `use_backend` rules in order.
        pub switching: Vec<Switch>,
        /// Lookup index over the `use_backend` conditions, used to skip rules that cannot match. Only built for
        /// long rule lists.
        pub switch_selector: Option<Box<Selector>>,
        /// Set if the `use_backend` rules test the path, or if another reading could select a refusing backend.
        pub route_guard: Option<Box<RouteGuard>>,
        /// The file and line of each rule in `switching`, followed by those of `default_backend`.
        pub switch_places: Box<[model::Place]>,
        /// All backends by name, for dynamic `use_backend` rules. Set once the whole configuration is compiled.
        pub backends: OnceLock<Arc<Backends>>,
        /// The `default_backend`, or a `listen` section's own backend. Set once the whole configuration is
        /// compiled.
        pub default_backend: OnceLock<Arc<Backend>>,
        /// Log targets and formats.
        pub log: Logging,
        /// Error responses, set by `errorfile` and `errorloc`.
        pub replies: Arc<Replies>,
        /// URI that the frontend answers itself for external health checks (`monitor-uri`).
        pub monitor_uri: Option<Vec<u8>>,
        /// `monitor fail` conditions. If any is true, the monitor URI responds with 503.
        pub monitor_fail: Vec<Condition>,
        /// Statistics page, configured by the `stats` directives.
        pub page: Option<Arc<Page>>,
        /// Header name and maximum length of each `capture request header`. Slots from
        /// `declare capture request` have no name.
        pub request_captures: Vec<(Option<HeaderKey>, usize)>,
        /// Header name and maximum length of each `capture response header`. Slots from
        /// `declare capture response` have no name.
        pub response_captures: Vec<(Option<HeaderKey>, usize)>,
        /// Cookie name and maximum length from `capture cookie`.
        pub cookie_capture: Option<(Vec<u8>, usize)>,
        /// Compiled `unique-id-format` and optional `unique-id-header`.
        pub unique_id: Option<(Format, Option<HeaderKey>)>,
        /// Header name case adjustments for clients that require a specific case.
        pub cases: Option<Arc<Cases>>,
        /// Settings of the `compression` directives.
        pub compression: Option<Compression>,
        /// The proxy's filters, in the order in which they run.
        pub filters: Box<[Arc<FilterEntry>]>,
        /// Rarely used settings. `None` if the proxy has none.
        pub extras: Option<Box<Extras>>,
        /// Status codes counted as errors (`http-err-codes`) and failures (`http-fail-codes`).
        pub status_codes: model::StatusCodes,
        /// Statistics counters.
        pub stats: Arc<ProxyStats>,
        /// The frontend's listeners. Weak, because each listener holds a strong reference to the
        /// frontend.
        pub listeners: Vec<Weak<Listener>>,
    }
);

thread_safe!(
    /// A compiled backend.
    #[derive(Debug)]
    // Keeps the fields off the cache line of the reference count, which all threads write.
    #[repr(align(64))]
    pub struct Backend {
        /// The configured settings for dynamic cookies. [`Self::pool`] holds them with any runtime changes.
        pub dynamic_cookie: Box<crate::model::server::cookie::DynamicCookie>,
        /// Whether rules may select this backend; they skip an unpublished one. Persists across
        /// reloads.
        pub published: Arc<AtomicBool>,
        /// Name of the `backend` or `listen` section.
        pub name: String,
        /// Text of the `description` directive.
        pub description: Option<String>,
        /// Numeric proxy ID (`iid` in the statistics).
        pub id: u32,
        /// Parsed configuration section of a backend that was added through the runtime API; `None` for a
        /// backend from the configuration file.
        pub section: Option<Arc<model::Proxy>>,
        /// Proxy mode, set by `mode`.
        pub mode: model::Mode,
        /// Values of the `timeout` directives.
        pub timeouts: model::Timeouts,
        /// TCP keep-alive settings for server connections, if enabled.
        pub probes: Option<Probes>,
        /// Flags set by `option` directives.
        pub options: model::Options,
        /// Compiled `option forwarded`.
        pub forwarded: Option<Box<Forwarded>>,
        /// Compiled `option forwardfor`.
        pub forwardfor: Option<ForwardFor>,
        /// Compiled `option originalto`.
        pub originalto: Option<ForwardFor>,
        /// The backend's TCP and HTTP rulesets.
        pub rules: Rules,
        /// Statistics page, configured by the `stats` directives. `None` in a `listen` section, where the page
        /// belongs to the frontend.
        pub page: Option<Arc<Page>>,
        /// Maximum time to wait for request data (`tcp-request inspect-delay`).
        pub inspect_delay: Option<Duration>,
        /// For a `listen` section, the rules for traffic from other frontends. The section's own clients use `rules`,
        /// which omits the rules that have already run in its frontend. `None` if `rules` applies to all traffic.
        pub listen_rules: Option<Box<Rules>>,
        /// Maximum time to wait for response data (`tcp-response inspect-delay`).
        pub response_delay: Option<Duration>,
        /// Whether received data must be parsed as HTTP although the backend is in `mode tcp`, because an
        /// expression uses an HTTP fetch.
        pub reads_http: bool,
        /// Name of the RDP cookie that selects a server (`persist rdp-cookie`).
        pub rdp_cookie: Option<Vec<u8>>,
        /// `use-server` rules in order.
        pub use_server: Vec<UseServer>,
        /// Lookup index over the `use-server` conditions, used to skip rules that cannot match. Only built for
        /// long rule lists.
        pub server_selector: Option<Box<Selector>>,
        /// Header name case adjustments for servers that require a specific case.
        pub cases: Option<Arc<Cases>>,
        /// Settings of the `compression` directives.
        pub compression: Option<Compression>,
        /// The proxy's filters, in the order in which they run.
        pub filters: Box<[Arc<FilterEntry>]>,
        /// Rarely used settings. `None` if the proxy has none.
        pub extras: Option<Box<Extras>>,
        /// `stick` rules in order.
        pub stick: Vec<Stick>,
        /// Servers in configuration order, followed by those added through the runtime API.
        pub servers: Arc<ServerList>,
        /// The `discover` directives, which add servers through service discovery.
        pub discoveries: Vec<Arc<Discovery>>,
        /// Health checks of the backend's servers.
        pub watches: ArcSwap<Vec<Arc<CheckSpec>>>,
        pub check_index: CheckIndex,
        /// Hash of the section's health check settings, used to detect whether a reload changed them.
        pub checks: u64,
        /// Reports state changes of the backend's servers.
        pub announcer: Arc<Announcer>,
        /// Load counters and request queues shared by the backend's servers.
        pub pool: Arc<ServerPool>,
        /// Load balancing algorithm, with its state and the backend's queue.
        pub balance: Balance,
        /// Maximum number of retries after a failed attempt (`retries`).
        pub retries: u32,
        /// Failures that trigger a retry (`retry-on`).
        pub retry_on: RetryOn,
        /// Cookie persistence settings (`cookie`).
        pub cookie: Option<model::Cookie>,
        /// Policy for reusing idle server connections (`http-reuse`).
        pub http_reuse: model::HttpReuse,
        /// Backend load at which servers reach their `maxconn` (`fullconn`).
        pub fullconn: u32,
        /// Error responses, set by `errorfile` and `errorloc`.
        pub replies: Arc<Replies>,
        /// Logger for server state changes; `None` disables these messages.
        pub logger: Option<Arc<Logger>>,
        /// Statistics counters.
        pub stats: Arc<ProxyStats>,
    }
);

impl Backend {
    /// Returns the rules for the traffic of `frontend`.
    #[inline]
    pub fn rules_for(&self, frontend: &Frontend) -> &Rules {
        match &self.listen_rules {
            Some(rules) if self.id != frontend.id => rules,
            _ => &self.rules,
        }
    }

    /// Returns whether the backend forwards every request of `frontend`.
    pub(crate) fn is_open_to(&self, frontend: &Frontend) -> bool {
        !self.rules_for(frontend).can_stop && self.filters.is_empty() && self.page.is_none()
    }

    /// Returns whether rules may select this backend (see `unpublish backend`).
    #[inline]
    pub fn is_published(&self) -> bool {
        self.published.load(Ordering::Relaxed)
    }

    /// Returns the server designated by the client's RDP cookie.
    pub(crate) fn rdp_server(&self, exchange: &Exchange) -> Option<Arc<Server>> {
        let name = self.rdp_cookie.as_ref()?;
        let rdp::Cookie::Found(value) = rdp::cookie(exchange.peeked.as_ref()?.request.filled(), name) else {
            return None;
        };
        let address = ServerAddress::Inet(rdp::server(value)?);
        let servers = self.servers.load();
        let server = servers.iter().find(|server| server.address() == address);
        server.filter(|server| server.is_up_or_in_panic() || self.options.persist).cloned()
    }
}

/// RAII guard that counts an exchange in its backend's current sessions.
#[derive(Debug)]
pub(crate) struct InBackend(Arc<ProxyStats>);

impl InBackend {
    /// Increments the backend's current session count until the guard is dropped.
    pub(crate) fn new(backend: Arc<Backend>) -> Self {
        Self::enter(&backend)
    }

    /// Like [`Self::new`], without writing to the backend's reference count.
    #[inline]
    pub(crate) fn enter(backend: &Backend) -> Self {
        let stats = Arc::clone(&backend.stats);
        let sessions = stats.current.fetch_add(1, Ordering::Relaxed) + 1;
        if sessions > stats.current_max.load(Ordering::Relaxed) {
            stats.current_max.fetch_max(sessions, Ordering::Relaxed);
        }
        Self(stats)
    }

    /// Moves the session to `backend` after a reload. It is only counted again if `backend` has different statistics.
    pub(crate) fn follow(&mut self, backend: &Backend) {
        if !Arc::ptr_eq(&self.0, &backend.stats) {
            *self = Self::enter(backend);
        }
    }
}

impl Drop for InBackend {
    fn drop(&mut self) {
        self.0.current.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Rulesets of a proxy.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    pub tcp_request_connection: Ruleset,
    pub tcp_request_session: Ruleset,
    pub tcp_request_content: Ruleset,
    pub tcp_response_content: Ruleset,
    pub http_request: Ruleset,
    /// Handling of header names with unusual characters (`option http-restrict-req-hdr-names`), applied
    /// after the `http-request` rules.
    pub(crate) unusual_names: UnusualNames,
    /// Whether the section states `unusual_names`, instead of leaving it at the default.
    pub(crate) has_name_policy: bool,
    /// The request headers that the section uses.
    pub(crate) header_names: Option<Arc<HeaderNames>>,
    /// Whether the section has `option literal-rules`.
    pub is_literal: bool,
    /// Whether a refusal by the section, or by a backend that it can select, depends on a field of a form or JSON body.
    pub(crate) tests_documents: bool,
    /// Whether the request rules refuse.
    pub(crate) refusal: Refusal,
    /// Whether a rule may stop a request or its response, as a redirect or a script can.
    pub(crate) can_stop: bool,
    pub redirect: Ruleset,
    pub http_response: Ruleset,
    pub http_after_response: Ruleset,
}

/// A compiled `use_backend` rule.
#[derive(Debug)]
pub struct Switch {
    /// The rule's `if` or `unless` condition.
    pub(crate) condition: Option<Condition>,
    /// Backend to select when the rule applies.
    pub target: SwitchTarget,
}

/// Target of a `use_backend` rule.
#[derive(Debug)]
pub enum SwitchTarget {
    /// A constant backend name. The backend is looked up once the whole configuration is compiled.
    Fixed(OnceLock<Arc<Backend>>, String),
    /// A name evaluated for each request. An unknown name falls back to the default backend.
    Computed(Format),
}

/// A compiled `use-server` rule.
#[derive(Debug)]
pub struct UseServer {
    /// The rule's `if` or `unless` condition.
    pub(crate) condition: Option<Condition>,
    /// A fixed server (`Ok`), or a format that yields the server's name (`Err`).
    pub(crate) target: Result<Arc<Server>, Format>,
}

/// Compiled `option forwardfor` or `option originalto`.
#[derive(Clone, Debug)]
pub struct ForwardFor {
    /// Name of the header to add.
    pub(crate) header: HeaderKey,
    /// Networks (address and prefix length) for which the header is not added (`except`).
    pub(crate) except: Vec<(IpAddr, u8)>,
    /// Whether to add the header only if the request lacks it (`if-none`).
    pub(crate) if_none: bool,
}

/// The conditions listed in `retry-on`, one flag each.
#[derive(Clone, Debug, Default)]
pub struct RetryOn {
    pub(crate) conn_failure: bool,
    pub(crate) empty_response: bool,
    pub(crate) junk_response: bool,
    pub(crate) response_timeout: bool,
    pub(crate) zero_rtt_rejected: bool,
    /// Response status codes that trigger a retry.
    pub(crate) statuses: Vec<u16>,
}

impl RetryOn {
    /// Returns whether `retry-on` lists failures that occur after the request was sent, in which case
    /// requests must be buffered for resending.
    pub(crate) fn needs_request(&self) -> bool {
        self.empty_response || self.junk_response || self.response_timeout || !self.statuses.is_empty()
    }
}

/// Log targets and formats of a frontend.
#[derive(Debug, Default)]
pub struct Logging {
    /// Log targets; `None` disables logging.
    pub logger: Option<Arc<Logger>>,
    /// Log format for a finished exchange.
    pub(crate) format: Option<Format>,
    /// Whether the log format or any expression uses the local address of the server connection
    /// (`%bi`, `%bp`, `bc_src`), which costs a system call.
    pub(crate) asks_near: bool,
    /// Whether any expression uses the remote address of the server connection (`bc_dst`), which
    /// costs a system call.
    pub(crate) asks_far: bool,
    /// Whether any expression needs kernel TCP statistics of the server connection, such as
    /// `bc_rtt`.
    pub(crate) asks_server_kernel: bool,
    /// Whether any expression needs the TLS session (`ssl_bc`) or certificate of the server
    /// connection.
    pub(crate) asks_server_tls: bool,
    /// Whether to log a session as soon as the server is connected. HAProxy does this in `mode tcp` if no log
    /// field has to wait for the session to end.
    pub(crate) early: bool,
    /// Whether to log only requests that could be parsed, as HAProxy does with the default log format of
    /// `mode http`.
    pub(crate) readable_only: bool,
    /// Format for the start of the log line about an early connection failure, such as a failed TLS
    /// handshake.
    pub refusal: Option<Format>,
    /// Compiled `error-log-format`.
    pub(crate) error_format: Option<Format>,
    /// Lines logged so far (`%lc`).
    pub(crate) lines: AtomicU32,
}

impl Logging {
    /// Returns the local and remote addresses of a server connection. An address that no log format or
    /// expression uses is returned as `None`, which saves a system call.
    #[inline]
    pub(crate) fn server_addresses(&self, io: &Io) -> (Option<SocketAddr>, Option<SocketAddr>) {
        let local = if self.asks_near { io.local_address() } else { None };
        let remote = if self.asks_far { io.peer_address() } else { None };
        (local, remote)
    }

    /// Records the state of a server connection that has delivered no response, with any TLS error.
    #[cold]
    pub(crate) fn record_server_failure(&self, io: &Io, connection: &mut ServerConnection) {
        self.record_server_info(io, connection);
        connection.unopened = crate::model::connect::ConnectFailure::after_handshake(io).map(Arc::new);
    }

    /// Records the RTT and TLS session of a server connection, each only if the configuration uses
    /// it.
    #[inline]
    pub(crate) fn record_server_info(&self, io: &Io, connection: &mut ServerConnection) {
        if self.asks_server_kernel
            && let Ok(info) = sys::tcp_info(&io.fd())
        {
            connection.rtt = Some(info.tcpi_rtt);
            connection.rtt_variance = Some(info.tcpi_rttvar);
        }
        if self.asks_server_tls
            && let Io::Tls(tls) = io
        {
            connection.tls = Some(Arc::new(SessionInfo::of(tls.ssl(), None)));
        }
    }

    /// Returns the number of lines logged so far (`%lc`).
    pub(crate) fn count(&self) -> u32 {
        self.lines.load(Ordering::Relaxed)
    }
}
