//! State of one HTTP request and its response, as used by rules, logs and statistics.
//!
//! An [`Exchange`] holds no socket. The exchange loop in `serve::http` drives it, and rules and
//! logs only read and modify it, so they can be tested without I/O.

mod captures;
mod deferred;
mod document;
mod failure;
mod headers;
mod inspection;
mod meter;
mod times;
mod tracking;

pub(crate) use document::Document;
pub(crate) use headers::HeaderGuard;
pub(crate) use inspection::Inspection;
pub(crate) use meter::Meter;
pub(crate) use times::StageTimes;
pub use times::Times;

use crate::base::http::error_reason::ErrorReason;
use crate::base::peeked::Peeked;
use crate::base::table::{Key, Table, Tracked};
use crate::model::connect::{Attachment, ConnectFailure};
use crate::model::filter::Chain;
use crate::model::proxy::deliveries::Delivery;
use crate::model::proxy::{Backend, Frontend, Listener, Persist, ProxyCounters};
use crate::model::rule::Room;
use crate::model::sample::{VarKey, Vars};
use crate::model::server::{Priority, Server};
use haproxy_cfg_parser::model::{Mode, Place as RulePlace};
use lb_tls::SessionInfo;
use lb_wire::http::{Request, Response, h2};
use lb_wire::net::{Fault, Marking};
use lb_wire::proxy_protocol::Header;
use lb_wire::sessions::{Identity, SessionSummary};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::oneshot;

/// State of a client connection that is visible to rules and logs. Outlives the exchanges on the
/// connection.
#[derive(Debug, Clone)]
pub struct Session {
    /// Sequence number of the connection, unique within its thread.
    pub number: u64,
    /// Client address, possibly overridden by a PROXY header or rules. `None` for a Unix socket.
    pub src: Option<SocketAddr>,
    /// Destination address, possibly overridden by a PROXY header or rules. `None` for a Unix
    /// socket.
    pub(crate) dst: Option<SocketAddr>,
    /// Source and destination of the connection itself (`fc_src`, `fc_dst`). Only `tcp-request connection`
    /// rules change them.
    pub ends: (Option<SocketAddr>, Option<SocketAddr>),
    /// Listener that accepted the connection.
    pub listener: Arc<Listener>,
    /// Client socket, for sample fetches that query the kernel, such as `fc_rtt`. Only set for a TCP socket,
    /// and only if the frontend uses such a fetch.
    pub(crate) socket: Weak<TcpStream>,
    /// HTTP version forced by a `switch-mode` rule: `true` for HTTP/2, `false` for HTTP/1.
    pub(crate) protocol: Option<bool>,
    /// Wall-clock time of the accept, for logs.
    pub(crate) accepted_at: SystemTime,
    /// Monotonic time of the accept, for timers.
    pub(crate) accepted: Instant,
    /// Variables of scope `sess`.
    pub vars: Vars,
    /// Whether a PROXY protocol or NetScaler header must come first, as set by `tcp-request connection`
    /// rules.
    pub(crate) expects: Expects,
    /// Received PROXY protocol header.
    pub(crate) proxied: Option<Box<Header>>,
    /// TLS session information. `None` for a cleartext connection.
    pub tls: Option<Arc<SessionInfo>>,
    /// Error from the PROXY header or the TLS handshake.
    pub(crate) fault: Option<&'static Fault>,
    /// Last rule that terminated a connection or session ruleset.
    pub(crate) last_rule: Option<RulePlace>,
    /// Number of requests on this connection, including the current one.
    pub(crate) requests: u64,
    /// Stick counters tracked by connection and session rules.
    pub(crate) tracked: Option<Arc<Tracked>>,
    /// The client's HTTP/2 connection, from which sample fetches read stream and glitch counts. `None` for
    /// other protocols.
    pub shared: Option<h2::Shared>,
    /// Reverse HTTP server that this connection will be attached to (`attach-srv`).
    pub(crate) attached: Option<Box<Attachment>>,
    /// ID of the HTTP/2 stream that this copy of the session belongs to, or 0 for other protocols.
    pub stream_id: u32,
    /// Milliseconds from the accept to the end of the PROXY header and the TLS handshake.
    pub(crate) handshake_millis: u32,
    /// Whether this node has taken the connection over from another node (`option session-failover`). That node has
    /// already counted the connection in the stick tables.
    pub(crate) is_resumed: bool,
}

impl Session {
    /// Creates the session of a client that has just arrived. `ends` holds the source and the destination.
    #[inline]
    pub(crate) fn new(
        listener: Arc<Listener>,
        ends: (Option<SocketAddr>, Option<SocketAddr>),
        accepted: Instant,
        accepted_at: SystemTime,
    ) -> Self {
        Self {
            number: 0,
            socket: Weak::new(),
            src: ends.0,
            dst: ends.1,
            ends,
            listener,
            accepted_at,
            accepted,
            vars: Vars::default(),
            expects: Expects::default(),
            proxied: None,
            protocol: None,
            tls: None,
            fault: None,
            last_rule: None,
            requests: 0,
            tracked: None,
            shared: None,
            attached: None,
            stream_id: 0,
            handshake_millis: 0,
            is_resumed: false,
        }
    }
}

/// The headers that a client must send before its payload, as set by `tcp-request connection` rules.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Expects {
    /// Whether a PROXY protocol header is expected (`tcp-request connection expect-proxy`).
    pub(crate) proxy: bool,
    /// Whether a NetScaler client IP header is expected (`tcp-request connection expect-netscaler-cip`).
    pub(crate) netscaler: bool,
}

/// Per-exchange overrides from `set-timeout` and `set-retries` rules. `None` selects the proxy's
/// setting.
#[derive(Clone, Copy, Debug, Default)]
pub struct Limits {
    pub(crate) client: Option<Duration>,
    pub(crate) server: Option<Duration>,
    pub(crate) tunnel: Option<Duration>,
    pub(crate) connect: Option<Duration>,
    pub(crate) queue: Option<Duration>,
    pub tarpit: Option<Duration>,
    /// Maximum number of connection retries.
    pub(crate) retries: Option<u32>,
}

/// First character of the termination state (manual 8.5): the event that ended the exchange.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum Cause {
    /// `-`: normal completion.
    #[default]
    Normal = b'-',
    /// `C`: the client aborted.
    Client = b'C',
    /// `S`: the server aborted or refused the connection.
    Server = b'S',
    /// `P`: the proxy blocked the request or response.
    Proxy = b'P',
    /// `L`: handled by the proxy itself.
    Local = b'L',
    /// `R`: a resource was exhausted.
    Resource = b'R',
    /// `I`: an internal error.
    Internal = b'I',
    /// `D`: the server was marked down.
    Down = b'D',
    /// `U`: killed on a backup server because an active server came up.
    Up = b'U',
    /// `K`: killed by an operator.
    Killed = b'K',
    /// `c`: the client timed out.
    ClientTimeout = b'c',
    /// `s`: the server timed out.
    ServerTimeout = b's',
}

/// Second character of the termination state: the phase in which the exchange ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum Phase {
    /// `-`: the data transfer had completed.
    #[default]
    Done = b'-',
    /// `R`: waiting for a valid request.
    Request = b'R',
    /// `Q`: in the queue.
    Queue = b'Q',
    /// `C`: connecting.
    Connect = b'C',
    /// `H`: waiting for response headers.
    Headers = b'H',
    /// `D`: transferring data.
    Data = b'D',
    /// `L`: sending the last data.
    Last = b'L',
    /// `T`: tarpitted.
    Tarpit = b'T',
}

/// The four characters of the termination state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Termination {
    /// Event that ended the exchange.
    pub cause: Cause,
    /// Phase in which the exchange ended.
    pub phase: Phase,
    /// State of the request's persistence cookie, as the third character of HAProxy's termination state:
    /// one of `N I D V E O U -`.
    pub(crate) request_cookie: u8,
    /// What was done to the persistence cookie in the response, as the fourth character of HAProxy's
    /// termination state: one of `N I P R U D -`.
    pub(crate) response_cookie: u8,
}

impl Default for Termination {
    fn default() -> Self {
        Self { cause: Cause::Normal, phase: Phase::Done, request_cookie: b'-', response_cookie: b'-' }
    }
}

/// Pending DNS lookup started by a `do-resolve` rule.
#[derive(Debug)]
pub struct Lookup {
    /// Variable in which `do-resolve` stores the resolved IP address.
    pub(crate) variable: VarKey,
    /// Receiver for the resolved address. Fails if the name does not resolve.
    pub(crate) address: oneshot::Receiver<IpAddr>,
}

/// Information about the server connection, for sample fetches and logs.
#[derive(Clone, Debug, Default)]
pub struct ServerConnection {
    /// Whether the connection was used by an earlier exchange.
    pub(crate) reused: bool,
    /// Round-trip time in microseconds. Only collected if the configuration uses it (`bc_rtt`).
    pub(crate) rtt: Option<u32>,
    /// Variance of the round-trip time, in microseconds.
    pub(crate) rtt_variance: Option<u32>,
    /// TLS session information. Only collected if the configuration uses it (`ssl_bc`,
    /// `ssl_s_der`).
    pub(crate) tls: Option<Arc<SessionInfo>>,
    /// The server's HTTP/2 connection, from which sample fetches read stream and glitch counts. `None` for
    /// other protocols.
    pub shared: Option<h2::Shared>,
    /// Reason why the last connection attempt failed.
    pub(crate) unopened: Option<Arc<ConnectFailure>>,
    /// ID of the HTTP/2 stream that carries the request, or 0 for other protocols.
    pub stream_id: u32,
    /// Status of the server's response before any rule changed it, or 0 without a response.
    pub status: u16,
    /// Whether NTLM or Negotiate may have authenticated the connection. Only set if the exchange has filters.
    pub is_authenticated: bool,
    /// Whether `engine pingora` has forwarded the request over HTTP/2.
    pub(crate) is_engine_http2: bool,
    /// Number of bytes that filters added to the request body; negative after compression.
    pub request_growth: i64,
    /// Number of bytes that filters added to the response body; negative after compression.
    pub response_growth: i64,
    /// Microseconds from the connection until the request's body was sent.
    pub(crate) upload_micros: u64,
    /// Whether the exchange counts among those for which the server must act next.
    pub(crate) is_awaited: bool,
    /// Whether the connection has become a tunnel.
    pub(crate) is_tunnel: bool,
    /// Whether the client has given up, and the loss has been counted although the request continues.
    pub(crate) is_abandoned: bool,
    /// A loss that neither the status nor the termination state shows, such as a failed gRPC call.
    pub(crate) delivery: Option<Delivery>,
}

/// A request and its response in flight.
#[derive(Debug)]
pub struct Exchange {
    /// State of the client connection.
    pub session: Box<Session>,
    /// Request head. Its arena is reused between exchanges.
    pub request: Box<Request>,
    /// Response head. The status is 0 until a response exists.
    pub response: Box<Response>,
    /// Body bytes of the request that have been read already (`option http-buffer-request`, `req.body`).
    pub request_body: Vec<u8>,
    /// Response body bytes that were buffered for rules.
    pub response_body: Vec<u8>,
    /// Frontend that received the request.
    pub frontend: Arc<Frontend>,
    /// The backend, once chosen.
    pub backend: Option<Arc<Backend>>,
    /// The HTTP backend that a TCP frontend has selected, which switches the connection to HTTP. Set only while the
    /// frontend processes the connection's first request.
    pub(crate) upgrade_backend: Option<Arc<Backend>>,
    /// The server, once chosen.
    pub server: Option<Arc<Server>>,
    /// Name of the internal service that responds instead of a server, as logged (`<STATS>`).
    pub service: Option<&'static str>,
    /// Variables of the `txn`, `req` and `res` scopes.
    pub vars: Box<Vars>,
    /// Stick counters tracked by this exchange's rules; see [`Self::tracker`].
    pub tracked: Tracked,
    /// Filter states and any suspended operation. `None` for most exchanges.
    pub(crate) filters: Option<Box<Chain>>,
    /// Stick-table keys under which the chosen server will be stored.
    pub sticky: Vec<(Arc<Table>, Key)>,
    /// Captured request headers, indexed by the frontend's capture slot (`capture request header`,
    /// `http-request capture`).
    pub request_captures: Vec<Option<Vec<u8>>>,
    /// Captured response headers, indexed by the frontend's capture slot.
    pub response_captures: Vec<Option<Vec<u8>>>,
    /// Captured cookie of the request, `name=value`.
    pub request_cookie: Option<Vec<u8>>,
    /// Captured cookie of the response.
    pub response_cookie: Option<Vec<u8>>,
    /// Timestamps for the log timers.
    pub times: Times,
    /// Termination state, as logged.
    pub termination: Termination,
    /// The fault in the request or the response, if there is one (`txn.error_reason`).
    pub(crate) error_reason: Option<ErrorReason>,
    /// Set while the request is bound to fail, because a rule could not be evaluated.
    pub(crate) failure: OnceLock<Box<failure::Failure>>,
    /// The variables and captures whose rules have failed. Reading one is a failure.
    pub(crate) unknown_values: Vec<VarKey>,
    /// Bytes read from the client, head included (`%U`).
    pub bytes_in: u64,
    /// Bytes sent to the client, head included (`%B`).
    pub bytes_out: u64,
    /// Connection attempts after the first (`%rc`).
    pub retries: u32,
    /// Whether the last attempt was redispatched to another server (`+` before `%rc`).
    pub redispatched: bool,
    /// Number of requests ahead of this one in the backend's queue (`%bq`).
    pub backend_queue: u32,
    /// Number of requests ahead of this one in the server's queue (`%sq`).
    pub server_queue: u32,
    /// Level set by `http-request set-log-level`. `Some(None)` means `silent`.
    pub log_level: Option<Option<u8>>,
    /// Set by `http-request disable-l7-retry`, which overrides `retry-on` for this request.
    pub retry_forbidden: bool,
    /// Result of the backend's `force-persist` and `ignore-persist` lines.
    #[doc(hidden)]
    pub persist: Persist,
    /// Timeout and retry overrides set by rules.
    pub limits: Limits,
    /// Lazily generated unique ID (`unique-id-format`); see `log::unique_id`.
    pub unique_id: OnceLock<Vec<u8>>,
    /// Local and remote address of the server connection (`%bi`, `bc_dst`). Only collected if the
    /// configuration uses them.
    pub server_ends: (Option<SocketAddr>, Option<SocketAddr>),
    /// Information about the server connection.
    pub server_connection: ServerConnection,
    /// Priority in backend and server queues.
    pub priority: Priority,
    /// Pending DNS lookup of a `do-resolve` rule.
    pub lookup: Option<Box<Lookup>>,
    /// Source address set by `http-request set-src`. Overrides the session's.
    pub src_override: Option<SocketAddr>,
    /// Destination address set by `http-request set-dst`. Overrides the session's.
    pub dst_override: Option<SocketAddr>,
    /// Buffered payload that content rules may inspect before it is forwarded. `None` in
    /// `mode http`.
    pub peeked: Option<Box<Peeked>>,
    /// The state of content rules in `mode http`.
    pub(crate) inspection: Inspection,
    /// Packet mark and TOS from `set-fc-mark` and `set-fc-tos` rules, waiting to be applied to the client
    /// socket.
    pub marking: Marking,
    /// Packet mark and TOS for the server connection, from `set-bc-mark` and `set-bc-tos` rules.
    pub server_marking: Marking,
    /// Size limit for rewrites of the request head.
    pub request_room: Room,
    /// Size limit for rewrites of the response head.
    pub response_room: Room,
    /// Whether rewrites that exceed the size limit are skipped (`strict-mode off`). Lasts until the
    /// end of the ruleset.
    pub lenient: bool,
    /// The last rule that ended a ruleset (`last_rule_file`).
    pub last_rule: Option<RulePlace>,
    /// Number of this request, unique in the process and logged as `%rt`.
    pub number: u32,
    /// Nonzero if an `errorfile` changed the status of an error, for example by sending a 200 page for a 503.
    /// The upper 16 bits hold the original status (503) and the lower 16 bits the status sent (200).
    pub stand_in: AtomicU32,
    /// Data that scripts keep for this exchange. Unlike a filter state, a sample fetch can set it.
    #[doc(hidden)]
    pub script_data: OnceLock<Box<dyn std::any::Any + Send + Sync>>,
    /// Records the evaluated rules, for a live trace or for a simulated request such as that of `lb explain`.
    #[doc(hidden)]
    pub recorder: Option<Arc<crate::model::recorder::Recorder>>,
}

/// Buffers of a finished [`Exchange`], kept for reuse by the next one. The large fields are boxed so that
/// they are cheap to move.
#[derive(Debug, Default)]
pub(crate) struct Parts {
    pub(crate) request: Box<Request>,
    pub(crate) response: Box<Response>,
    pub(crate) request_body: Vec<u8>,
    pub(crate) response_body: Vec<u8>,
    pub(crate) vars: Box<Vars>,
}

impl Exchange {
    /// Creates an exchange with an empty request and response.
    pub fn new(session: Box<Session>, frontend: Arc<Frontend>, times: Times) -> Self {
        Self::with_parts(session, frontend, times, Parts::default())
    }

    /// Creates an exchange that reuses the allocations of an earlier one.
    #[inline(always)]
    pub(crate) fn with_parts(
        session: Box<Session>,
        frontend: Arc<Frontend>,
        times: Times,
        parts: Parts,
    ) -> Self {
        let Parts { request, response, request_body, response_body, vars } = parts;
        Self {
            session,
            request,
            response,
            request_body,
            response_body,
            frontend,
            backend: None,
            upgrade_backend: None,
            server: None,
            service: None,
            vars,
            tracked: Tracked::default(),
            filters: None,
            sticky: Vec::new(),
            request_captures: Vec::new(),
            response_captures: Vec::new(),
            request_cookie: None,
            response_cookie: None,
            times,
            termination: Default::default(),
            error_reason: None,
            failure: OnceLock::new(),
            unknown_values: Vec::new(),
            bytes_in: 0,
            bytes_out: 0,
            retries: 0,
            redispatched: false,
            backend_queue: 0,
            server_queue: 0,
            log_level: None,
            retry_forbidden: false,
            persist: Persist::Normal,
            limits: Limits::default(),
            unique_id: Default::default(),
            server_ends: (None, None),
            server_connection: ServerConnection::default(),
            priority: Priority::default(),
            lookup: None,
            src_override: None,
            dst_override: None,
            peeked: None,
            inspection: Inspection::default(),
            request_room: Room::default(),
            response_room: Room::default(),
            lenient: false,
            last_rule: None,
            marking: Marking::default(),
            server_marking: Marking::default(),
            number: 0,
            stand_in: AtomicU32::new(0),
            script_data: OnceLock::new(),
            recorder: None,
        }
    }

    /// Calls `count` on this thread's frontend counters, and on its backend counters if a backend has been
    /// chosen.
    pub fn count(&self, count: impl Fn(&ProxyCounters)) {
        count(self.frontend.stats.counters.mine());
        if let Some(backend) = &self.backend {
            count(backend.stats.counters.mine());
        }
    }

    /// Builds this exchange's entry for `show sess`, before a backend is chosen. `generation` identifies the
    /// configuration under which the exchange runs.
    #[inline]
    pub fn row(&self, generation: u64) -> SessionSummary {
        let session = &self.session;
        let times = &self.times;
        SessionSummary {
            src: session.src,
            dst: session.dst,
            listener: session.listener.id,
            request: session.requests,
            generation,
            frontend: Identity::of(&self.frontend),
            ..SessionSummary::new(times.first_byte, times.began_at)
        }
    }

    /// Assigns the backend. This discards the timeouts and retries that frontend rules have set, except the
    /// client and tarpit timeouts. Nothing is discarded if both sides are the same `listen` section.
    #[inline(always)]
    pub fn enter(&mut self, backend: Arc<Backend>) {
        if backend.name != self.frontend.name {
            self.limits =
                Limits { client: self.limits.client, tarpit: self.limits.tarpit, ..Limits::default() };
        }
        let has_extras = backend.extras.is_some();
        self.backend = Some(backend);
        if has_extras {
            self.persist = self.backend_extras().map_or(Persist::Normal, |extras| extras.persist(self));
        }
    }

    /// Returns the rarely used settings of the selected backend.
    #[inline]
    pub(super) fn backend_extras(&self) -> Option<&crate::model::proxy::Extras> {
        self.backend.as_ref()?.extras.as_deref()
    }

    /// Returns the backend whose settings apply to the response. A `listen` section is its own backend even if
    /// its rules respond before one is selected.
    #[inline]
    pub(crate) fn responding_backend(&self) -> Option<&Arc<Backend>> {
        if let Some(backend) = &self.backend {
            return Some(backend);
        }
        self.frontend.default_backend.get().filter(|backend| backend.id == self.frontend.id)
    }

    /// Returns the HTTP status for logs and statistics. For an error that lb generated, this is the error's
    /// status, even if the `errorfile` sent to the client has a different one.
    #[inline]
    pub fn status(&self) -> u16 {
        let statuses = self.stand_in.load(Relaxed);
        let error_status = (statuses >> 16) as u16;
        let sent_status = statuses as u16;
        if statuses != 0 && sent_status == self.response.status {
            return error_status;
        }
        self.response.status
    }

    /// Returns the four characters of `%tsc`. In a backend that manages a persistence cookie, a cookie flag that was
    /// never set (`-`) is reported as `N`, for "no cookie".
    pub(crate) fn termination_state(&self) -> [u8; 4] {
        let is_managed = self.manages_cookie() && !crate::model::log::lacks_valid_request(self);
        let flag = |flag| if is_managed && flag == b'-' { b'N' } else { flag };
        let end = &self.termination;
        [end.cause as u8, end.phase as u8, flag(end.request_cookie), flag(end.response_cookie)]
    }

    /// Returns whether the backend inserts, rewrites or removes a persistence cookie.
    fn manages_cookie(&self) -> bool {
        let Some(backend) = self.responding_backend() else { return false };
        let Some(cookie) = &backend.cookie else { return false };
        backend.mode == Mode::Http && (cookie.mode.is_some() || cookie.indirect)
    }

    /// Returns whether the exchange has no HTTP request: either it is a TCP session, or the client sent
    /// something other than HTTP.
    pub fn has_no_request(&self) -> bool {
        self.peeked.is_some()
    }

    /// Records the two statuses of an `errorfile` response. `error` is the status of the error, such as 503.
    /// `page` is the status written in the file, which may differ.
    pub(super) fn record_error_page(&self, page: u16, error: u16) {
        let statuses = if page == error { 0 } else { u32::from(error) << 16 | u32::from(page) };
        self.stand_in.store(statuses, Relaxed);
    }

    /// Returns `timeout client`, or its override by a rule.
    pub fn client_timeout(&self) -> Option<Duration> {
        self.limits.client.or(self.frontend.timeouts.client)
    }

    /// Returns the backend's `timeout server`, or its override by a rule.
    pub fn server_timeout(&self, backend: &Backend) -> Option<Duration> {
        self.limits.server.or(backend.timeouts.server)
    }

    /// Returns the backend's `timeout tunnel`, or its override by a rule.
    pub fn tunnel_timeout(&self, backend: &Backend) -> Option<Duration> {
        self.limits.tunnel.or(backend.timeouts.tunnel)
    }

    /// Returns the backend's `timeout connect`, or its override by a rule.
    pub fn connect_timeout(&self, backend: &Backend) -> Option<Duration> {
        self.limits.connect.or(backend.timeouts.connect)
    }

    /// Returns the backend's `timeout queue`, or its override by a rule. Falls back to
    /// `timeout connect`.
    pub fn queue_timeout(&self, backend: &Backend) -> Option<Duration> {
        self.limits.queue.or(backend.timeouts.queue).or_else(|| self.connect_timeout(backend))
    }

    /// Returns the tarpit timeout: a rule's override, else `timeout tarpit`, else `timeout connect`. The last
    /// two come from the backend if one has been chosen, otherwise from the frontend.
    pub fn tarpit_timeout(&self) -> Option<Duration> {
        let backend = self.backend.as_ref().map(|backend| &backend.timeouts);
        let timeouts = backend.unwrap_or(&self.frontend.timeouts);
        self.limits.tarpit.or(timeouts.tarpit).or(timeouts.connect)
    }

    /// Records the location of the rule that terminated a ruleset, if any.
    #[inline]
    pub fn ended_by(&mut self, rule: Option<&RulePlace>) {
        if rule.is_some() {
            self.last_rule = rule.cloned();
        }
    }

    /// Returns the client address, including any override by a rule.
    pub fn src(&self) -> Option<SocketAddr> {
        self.src_override.or(self.session.src)
    }

    /// Returns the destination address, including any override by a rule.
    pub fn dst(&self) -> Option<SocketAddr> {
        self.dst_override.or(self.session.dst)
    }
}
