//! Records how requests end, so that a newly pushed configuration can be compared with its predecessor.
//!
//! A pushed configuration first runs on *trial*, and is rolled back if it serves clients worse. Two kinds of evidence
//! are collected for that decision. A [`Sample`] is the outcome of one request, with hashes of its client and route.
//! [`Tallies`] count all requests by frontend and backend, and list the clients that each listener has served.
//!
//! While sampling is off, a request pays one relaxed load. While it is on, a request locks its thread's shard, which
//! keeps only the first few samples of each frontend until the next [`take`]. Redirects are always checked for loops,
//! because `lb status` reports those too.

mod placement;
mod redirects;
mod tally;
mod visits;

pub use placement::{Placement, Placements};
pub use tally::{Experience, Tallies, Tally};
pub use visits::{Clients, ListenerClients, MAX_CLIENTS, Visits};

use crate::model::exchange::{Cause, Exchange, Phase, Session};
use crate::model::plan::Plan;
use crate::model::proxy::{Backend, Frontend, Listener};
use crate::model::server::{Server, admin};
use haproxy_cfg_parser::pinned;
use lb_wire::http::HeaderId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use visits::Visit;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Maximum number of samples per shard and frontend. Each frontend has its own limit, so that a busy frontend does not
/// displace the samples of a quiet one.
const MAX_PENDING_SAMPLES: usize = 32;
const SHARD_COUNT: usize = 32;
/// Maximum number of bytes of a host, and of a path segment, in a message.
const MAX_ROUTE_PART: usize = 64;

/// The way in which a request ended. Nodes exchange this type with postcard, so variants may only be appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Outcome {
    Served,
    NoBackend,
    NoServer,
    ConnectFailed,
    /// A 5xx status, an invalid or truncated response, or none.
    ServerError,
    Denied,
    /// An error status from a rule, or a backend whose servers were all taken out of service.
    ErrorPage,
    /// A backend without any server, which is the classic way to serve a maintenance page.
    EmptyBackend,
    HandshakeFailed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// Hash of the client's IPv4 address or IPv6 /64 prefix.
    pub client: u32,
    /// Hash of the host and the first path segment, or 0 without an HTTP request.
    pub route: u32,
    pub outcome: Outcome,
}

/// Samples by the name of their frontend. The sample of a request that was not served is paired with its backend's
/// name.
pub type Samples = BTreeMap<String, Vec<(Sample, Option<String>)>>;

/// The evidence that the threads of one shard have collected.
struct ShardData {
    samples: Samples,
    /// The memory addresses of the listeners that have had traffic since [`enable`].
    used_listeners: BTreeSet<usize>,
    counter: tally::Counter,
    /// The time of the last call of [`enable`].
    sampling_since: Option<Instant>,
}

#[repr(align(128))]
struct Shard(Mutex<ShardData>);

// Sampling is global to the process, because a trial compares the traffic of two plans.
static IS_ENABLED: AtomicBool = AtomicBool::new(false);
static SHARDS: [Shard; SHARD_COUNT] = [const {
    Shard(Mutex::new(ShardData {
        samples: Samples::new(),
        used_listeners: BTreeSet::new(),
        counter: tally::Counter::new(),
        sampling_since: None,
    }))
}; SHARD_COUNT];

/// One table for the process, because a chain of redirects can pass through several threads and frontends.
static REDIRECTS: redirects::Chains = redirects::Chains::new();

/// The time until which `outlier-ejection` is suspended, and the servers for which it is. See [`defer_ejections`].
static EJECTION_DEFERRAL: Mutex<Option<(Instant, KnownServers)>> = Mutex::new(None);

/// Hashes of the addresses on a configuration's `server` lines.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KnownServers(BTreeSet<u64>);

impl KnownServers {
    pub fn of(plan: &Plan) -> Self {
        let mut hashes = BTreeSet::new();
        for backend in plan.backends.load().iter() {
            hashes.extend(backend.servers.load().iter().map(|server| pinned::hash(&server.config.address)));
        }
        Self(hashes)
    }

    /// Returns whether a later configuration has introduced the address of `server`.
    pub fn is_new(&self, server: &Server) -> bool {
        !server.dynamic && !self.0.contains(&pinned::hash(&server.config.address))
    }
}

/// Suspends `outlier-ejection` for `servers`, until `duration` has passed or [`enable`] is called. Ejecting a failing
/// server would hide its errors from the samples.
pub fn defer_ejections(servers: KnownServers, duration: Duration) {
    *EJECTION_DEFERRAL.lock() = Some((Instant::now() + duration, servers));
}

pub fn is_ejection_deferred(server: &Server) -> bool {
    EJECTION_DEFERRAL
        .lock()
        .as_ref()
        .is_some_and(|(end, known)| Instant::now() < *end && !known.is_new(server))
}

/// Starts or stops sampling, and discards the pending samples.
pub fn enable(is_enabled: bool) {
    *EJECTION_DEFERRAL.lock() = None;
    IS_ENABLED.store(is_enabled, Relaxed);
    take();
    for shard in &SHARDS {
        let mut shard = shard.0.lock();
        shard.used_listeners.clear();
        shard.counter = tally::Counter::new();
        shard.sampling_since = Some(Instant::now());
    }
}

/// Returns a test of whether a listener has open connections, or has had traffic since [`enable`].
pub fn listener_usage() -> impl Fn(&Listener) -> bool {
    let used: BTreeSet<usize> =
        SHARDS.iter().flat_map(|shard| shard.0.lock().used_listeners.clone()).collect();
    move |listener| listener.connections.current() > 0 || used.contains(&std::ptr::from_ref(listener).addr())
}

/// Removes and returns the pending samples.
pub fn take() -> Samples {
    let mut all = Samples::new();
    for shard in &SHARDS {
        let pending = std::mem::take(&mut shard.0.lock().samples);
        for (frontend, samples) in pending {
            all.entry(frontend).or_default().extend(samples);
        }
    }
    all
}

/// Removes and returns the counts since the last call.
pub fn take_tallies() -> Tallies {
    let mut all = Tallies::default();
    for shard in &SHARDS {
        let tallies = std::mem::take(&mut shard.0.lock().counter.tallies);
        all.merge(tallies);
    }
    all
}

fn lock_thread_shard() -> parking_lot::MutexGuard<'static, ShardData> {
    SHARDS[lb_wire::thread::index() % SHARD_COUNT].0.lock()
}

/// Records the end of a TCP session that has reached its server.
#[inline]
pub(super) fn record_session_end(exchange: &Exchange) {
    if IS_ENABLED.load(Relaxed) {
        count_session_end(exchange);
    }
}

#[cold]
#[inline(never)]
fn count_session_end(exchange: &Exchange) {
    let mut shard = lock_thread_shard();
    // Skip a session that began before sampling did, because it runs under the previous configuration.
    if shard.sampling_since <= Some(exchange.times.began) {
        shard.counter.add_session_end(exchange);
        if exchange.has_no_request()
            && let Some(visit) = Visit::of_session(exchange)
        {
            shard.counter.tallies.visits.add_session(exchange, visit);
        }
    }
}

/// Records the end of a client's TLS handshake.
pub(super) fn record_handshake(frontend: &Frontend, session: &Session, failure: Option<&lb_tls::Failure>) {
    let listener = &*session.listener;
    listener.handshakes.count(failure);
    if let Some(failure) = failure
        && IS_ENABLED.load(Relaxed)
    {
        let mut shard = lock_thread_shard();
        shard.counter.tallies.visits.add_refusal(frontend, listener, session.src);
        if failure.is_by_peer() {
            shard.counter.add_connection(frontend, Some(listener), Experience::Distrusted);
        }
    }
}

/// Records a request that is not valid HTTP. A connection that merely ends, such as a TCP probe, does not count.
pub(super) fn record_bad_request(exchange: &Exchange) {
    if IS_ENABLED.load(Relaxed) && !matches!(exchange.termination.cause, Cause::Client | Cause::ClientTimeout)
    {
        let listener = &*exchange.session.listener;
        lock_thread_shard().counter.add_connection(&exchange.frontend, Some(listener), Experience::Rejected);
        record_unserved(&exchange.frontend, Some(&*exchange.session));
    }
}

/// Records a finished or abandoned exchange, a tunnel that has opened, or a TCP session that has reached its server or
/// has ended without one.
#[inline]
pub(super) fn record(exchange: &Exchange) {
    if IS_ENABLED.load(Relaxed) {
        record_exchange(exchange, false);
    }
}

/// Records an HTTP exchange that has finished with `status`. Returns whether it is a redirect in a loop.
#[inline]
pub(super) fn record_response(exchange: &Exchange, status: u16) -> bool {
    if redirects::is_redirect(status) {
        return record_redirect(exchange);
    }
    if IS_ENABLED.load(Relaxed) {
        record_finished(exchange);
    }
    false
}

#[cold]
#[inline(never)]
fn record_finished(exchange: &Exchange) {
    // Like a TCP session, a tunnel was counted when it opened.
    if exchange.server_connection.is_tunnel {
        count_session_end(exchange);
    } else if !exchange.server_connection.is_abandoned {
        record_exchange(exchange, false);
    }
}

#[cold]
#[inline(never)]
fn record_redirect(exchange: &Exchange) -> bool {
    let is_loop = REDIRECTS.record(exchange, lb_wire::clock::at(exchange.times.first_byte));
    if IS_ENABLED.load(Relaxed) && !exchange.server_connection.is_abandoned {
        record_exchange(exchange, is_loop);
    }
    is_loop
}

/// Records a connection that lacks the PROXY or NetScaler header that its listener expects.
pub(super) fn record_missing_header(frontend: &Frontend, session: Option<&Session>) {
    if IS_ENABLED.load(Relaxed) {
        let listener = session.map(|session| &*session.listener);
        lock_thread_shard().counter.add_connection(frontend, listener, Experience::Rejected);
        record_unserved(frontend, session);
    }
}

/// Records the client of a connection that has ended without a valid request.
pub(super) fn record_unserved(frontend: &Frontend, session: Option<&Session>) {
    if let Some(session) = session {
        record_unserved_client(frontend, &session.listener, session.src);
    }
}

/// Records a client that `listener` has refused before it had a session.
pub(super) fn record_unserved_client(frontend: &Frontend, listener: &Listener, client: Option<SocketAddr>) {
    if IS_ENABLED.load(Relaxed) {
        lock_thread_shard().counter.tallies.visits.add_refusal(frontend, listener, client);
    }
}

/// Records a connection that was closed before its first request.
pub(super) fn record_refusal(frontend: &Frontend, session: Option<&Session>, outcome: Outcome) {
    if IS_ENABLED.load(Relaxed) {
        let client = hash_client(session.and_then(|session| session.src));
        if outcome == Outcome::Denied {
            let listener = session.map(|session| &*session.listener);
            lock_thread_shard().counter.add_connection(frontend, listener, Experience::Intended);
            record_unserved(frontend, session);
        }
        store_sample(frontend, None, || Some((Sample { client, route: 0, outcome }, None)));
    }
}

/// Records the outcome of a datagram.
#[inline]
pub(super) fn record_datagram(exchange: &Exchange, outcome: Outcome) {
    if IS_ENABLED.load(Relaxed) {
        count_datagram(exchange, outcome);
    }
}

#[cold]
#[inline(never)]
fn count_datagram(exchange: &Exchange, outcome: Outcome) {
    let visit = if outcome == Outcome::Served { Visit::Served } else { Visit::Unserved };
    lock_thread_shard().counter.tallies.visits.add_session(exchange, visit);
    // All samples have the same client, because forged source addresses could make one sender's errors count as many
    // clients'. They cannot hide that others are served.
    store_sample(&exchange.frontend, Some(&*exchange.session.listener), || {
        Some((Sample { client: 0, route: 0, outcome }, failing_backend(exchange, outcome)))
    });
}

#[cold]
#[inline(never)]
fn record_exchange(exchange: &Exchange, is_loop: bool) {
    let outcome = classify(exchange);
    let mut shard = lock_thread_shard();
    shard.counter.add_exchange(exchange, outcome, is_loop);
    let visits = &mut shard.counter.tallies.visits;
    if !exchange.has_no_request() {
        visits.add_request(exchange, Visit::of_request(exchange, is_loop));
    } else if exchange.times.connected.is_some() {
        visits.add_session(exchange, Visit::Connected);
    } else if let Some(visit) = Visit::of_session(exchange) {
        visits.add_session(exchange, visit);
    }
    drop(shard);

    store_sample(&exchange.frontend, Some(&*exchange.session.listener), || {
        let outcome = outcome?;
        let sample = Sample { client: hash_client(exchange.src()), route: hash_route(exchange), outcome };
        Some((sample, failing_backend(exchange, outcome)))
    });
}

/// Returns the name of the backend, unless the request was served.
fn failing_backend(exchange: &Exchange, outcome: Outcome) -> Option<String> {
    if outcome == Outcome::Served {
        return None;
    }
    exchange.backend.as_ref().map(|backend| backend.name.clone())
}

/// Marks `listener` as used, and stores the result of `sample` unless the frontend already has enough samples.
fn store_sample(
    frontend: &Frontend,
    listener: Option<&Listener>,
    sample: impl FnOnce() -> Option<(Sample, Option<String>)>,
) {
    let mut shard = lock_thread_shard();
    if let Some(listener) = listener {
        shard.used_listeners.insert(std::ptr::from_ref(listener).addr());
    }
    match shard.samples.get_mut(&frontend.name) {
        Some(pending) if pending.len() >= MAX_PENDING_SAMPLES => {}
        Some(pending) => pending.extend(sample()),
        None => {
            shard.samples.insert(frontend.name.clone(), Vec::from_iter(sample()));
        }
    }
}

/// Derives the outcome of an exchange from its termination state. Returns `None` if the outcome depends on neither the
/// configuration nor the servers, as when the client disconnects early.
fn classify(exchange: &Exchange) -> Option<Outcome> {
    // The status is 0 if no server has responded.
    let server_status = exchange.server_connection.status;
    // A built-in service always counts as served. The HTTP API, for example, returns an error status for a refused
    // change, which is no fault of the running configuration.
    if exchange.service.is_some() {
        return Some(Outcome::Served);
    }
    if server_status >= 500 {
        return Some(Outcome::ServerError);
    }
    if exchange.server_connection.is_abandoned {
        return None;
    }

    Some(match (exchange.termination.cause, exchange.termination.phase) {
        (Cause::Server | Cause::ServerTimeout | Cause::Resource, Phase::Connect | Phase::Queue) => {
            match (&exchange.backend, &exchange.server) {
                (None, _) => Outcome::NoBackend,
                (Some(backend), None) => classify_missing_server(backend),
                (Some(backend), _) if exchange.termination.phase == Phase::Queue => {
                    classify_missing_server(backend)
                }
                _ => Outcome::ConnectFailed,
            }
        }
        (Cause::Down, Phase::Connect) => Outcome::ConnectFailed,
        // The client has given up while its connection was being retried.
        (Cause::Client, Phase::Connect) if exchange.retries > 0 => Outcome::ConnectFailed,
        (Cause::Server | Cause::ServerTimeout, Phase::Request | Phase::Headers) | (Cause::Internal, _) => {
            Outcome::ServerError
        }
        (Cause::Server, Phase::Data) if server_status >= 200 => Outcome::ServerError,
        // lb has aborted the exchange before a valid response. A 5xx status blames the server, a 4xx the client.
        (Cause::Proxy, Phase::Headers) if server_status == 0 && exchange.server.is_some() => {
            if exchange.status() < 500 {
                return None;
            }
            Outcome::ServerError
        }
        (Cause::Proxy, _) => Outcome::Denied,
        (Cause::Local, _) if exchange.status() >= 400 => Outcome::ErrorPage,
        (Cause::Normal | Cause::Local, _) => Outcome::Served,
        _ if server_status == 0 => return None,
        _ => Outcome::Served,
    })
}

/// Classifies a request for which `backend` had no server, by whether the operator intended that.
pub(super) fn classify_missing_server(backend: &Backend) -> Outcome {
    const OUT_OF_SERVICE: u8 =
        admin::FORCED_MAINT | admin::INHERITED_MAINT | admin::FORCED_DRAIN | admin::INHERITED_DRAIN;
    let servers = backend.servers.load();
    if servers.is_empty() {
        Outcome::EmptyBackend
    } else if servers.iter().all(|server| server.admin_state() & OUT_OF_SERVICE != 0) {
        Outcome::ErrorPage
    } else {
        Outcome::NoServer
    }
}

fn hash_client(address: Option<SocketAddr>) -> u32 {
    match address.map(|address| address.ip().to_canonical()) {
        Some(IpAddr::V4(ip)) => xxh3_64(&ip.octets()) as u32,
        Some(IpAddr::V6(ip)) => xxh3_64(&ip.octets()[..8]) as u32,
        None => 0,
    }
}

fn original_target(exchange: &Exchange) -> &[u8] {
    exchange.request.original_line().split(|byte| *byte == b' ').nth(1).unwrap_or_default()
}

/// The host and the first path segment of a request.
struct Route<'a> {
    host: &'a [u8],
    segment: &'a [u8],
}

impl<'a> Route<'a> {
    /// Uses the target as it was received, because the old and the new configuration may rewrite it differently.
    fn of(exchange: &'a Exchange) -> Self {
        let target = original_target(exchange);
        // The absolute form has two more slashes before the path.
        let position = if target.starts_with(b"/") { 1 } else { 3 };
        let segment = target.split(|byte| matches!(byte, b'/' | b'?')).nth(position).unwrap_or_default();
        Self { host: exchange.request.headers.first_of(HeaderId::Host).unwrap_or_default(), segment }
    }

    fn hash(&self) -> u32 {
        xxh3_64_with_seed(self.segment, xxh3_64(self.host)) as u32
    }

    /// Returns the route as printable ASCII of a bounded length.
    fn name(&self) -> String {
        let host = self.host.get(..MAX_ROUTE_PART).unwrap_or(self.host);
        let segment = self.segment.get(..MAX_ROUTE_PART).unwrap_or(self.segment);
        format!("{}/{}", host.escape_ascii(), segment.escape_ascii())
    }
}

fn hash_route(exchange: &Exchange) -> u32 {
    if exchange.has_no_request() { 0 } else { Route::of(exchange).hash() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{exchange, http_frontend};

    #[test]
    fn an_attempt_that_on_marked_down_ends_has_failed() {
        let mut exchange = exchange(http_frontend(""), b"GET / HTTP/1.1\r\nhost: a\r\n\r\n");
        exchange.termination.cause = Cause::Down;
        exchange.termination.phase = Phase::Connect;
        assert_eq!(classify(&exchange), Some(Outcome::ConnectFailed));
    }

    #[test]
    fn only_a_server_that_cuts_a_body_has_failed() {
        let mut exchange = exchange(http_frontend(""), b"GET / HTTP/1.1\r\nhost: a\r\n\r\n");
        exchange.termination.phase = Phase::Data;
        for (cause, status, expected) in [
            (Cause::Server, 200, Some(Outcome::ServerError)),
            (Cause::Server, 101, Some(Outcome::Served)),
            (Cause::Client, 200, Some(Outcome::Served)),
            (Cause::Client, 0, None),
        ] {
            exchange.termination.cause = cause;
            exchange.server_connection.status = status;
            assert_eq!(classify(&exchange), expected);
        }
    }
}
