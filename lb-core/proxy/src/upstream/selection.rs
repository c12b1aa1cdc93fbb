//! Obtains a server connection for an HTTP request or TCP session: server selection, queueing,
//! connecting and retries.
//!
//! [`connect_to_server`] is the loop, with one iteration for each attempt. HTTP, TCP and lb's own requests share it by
//! implementing [`Waiter`]. A *slot* is one unit of a server's `maxconn`, and a *redispatch* is a retry on another
//! server. The counters have the names of HAProxy's statistics: `econ` for connection errors, `wretr` for retries and
//! `wredis` for redispatches.

use crate::base::check::Event;
use crate::model::connect::{ConnectFailure, OpenError};
use crate::model::exchange::{Cause, Exchange, Phase};
use crate::model::proxy::deliveries::Delivery;
use crate::model::proxy::{Backend, Persist};
use crate::model::server::{RequestKey, Server, Slot, Turn};
use crate::upstream::admission::{Admission, Refusal, admit_avoiding_failures};
use crate::upstream::attempts::Attempts;
use crate::upstream::burst::{self, Joined};
use crate::upstream::connection::Upstream;
use crate::upstream::judgement::record_abandoned;
use crate::upstream::opening::ConnectParams;
use crate::upstream::{first_check, outage, pool, quic};
use haproxy_cfg_parser::model::Mode;
use lb_wire::clock;
use lb_wire::connect::ConnectError;
use lb_wire::http::h2::Stream;
use lb_wire::net::{Deadline, Io, ServerAddress};
use lb_wire::process::shortage::Resource;
use lb_wire::sessions::{Entry, Stage};
use std::future::{Future, pending};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Reason why no server connection was obtained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoConnection {
    /// No server is available, or the queue was full or timed out.
    Refused(Refusal),
    /// The client disconnected during the given phase.
    Aborted(Phase),
    /// All attempts failed, the last one with a timeout.
    TimedOut,
    /// All attempts failed.
    Failed,
    /// `on-marked-down` or `on-marked-up` ended the last attempt.
    ShutDown(Cause),
    /// A local resource, such as sockets, is exhausted.
    Resource,
    /// The exchange was killed during the given phase.
    Killed(Phase),
    /// The selected server has `redir`, so the client must be redirected instead.
    Redirected,
    /// A rule that selects the server could not be evaluated.
    RuleFailed,
}

impl NoConnection {
    /// Returns the termination state for the log.
    pub(crate) fn termination(self) -> (Cause, Phase) {
        match self {
            Self::Refused(Refusal::NoServer) | Self::Failed => (Cause::Server, Phase::Connect),
            Self::Refused(Refusal::QueueFull) => (Cause::Server, Phase::Queue),
            Self::Refused(Refusal::QueueTimeout) => (Cause::ServerTimeout, Phase::Queue),
            Self::TimedOut => (Cause::ServerTimeout, Phase::Connect),
            Self::ShutDown(cause) => (cause, Phase::Connect),
            Self::Resource => (Cause::Resource, Phase::Connect),
            Self::Aborted(phase) => (Cause::Client, phase),
            Self::Killed(Phase::Connect) => (Cause::Killed, Phase::Connect),
            Self::Killed(_) => (Cause::Killed, Phase::Done),
            Self::Redirected => (Cause::Local, Phase::Connect),
            Self::RuleFailed => (Cause::Proxy, Phase::Request),
        }
    }

    /// Returns whether the request timed out or was aborted while queued.
    pub(crate) fn is_from_queue(self) -> bool {
        matches!(self, Self::Refused(Refusal::QueueTimeout) | Self::Aborted(Phase::Queue))
    }
}

/// Maximum delay before retrying a server that refused the connection, as in HAProxy.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);

/// An HTTP request or TCP session that is waiting for a server connection, with access to its client
/// connection.
pub(crate) trait Waiter {
    /// The connection or stream that the exchange uses.
    type ServerConnection;

    /// Returns the exchange that needs the connection.
    fn exchange(&mut self) -> &mut Exchange;

    /// Returns the exchange's entry in the session table.
    fn entry(&self) -> Option<&Entry>;

    /// Awaits the future `future` while watching for the client to disconnect. Returns `None` if the timeout
    /// `limit` expires first.
    ///
    /// # Errors
    /// Fails if the client disconnects or an operator kills the exchange.
    async fn wait_watching_client<T>(
        &mut self,
        backend: &Backend,
        phase: Phase,
        limit: Option<Duration>,
        future: impl Future<Output = T>,
    ) -> Result<Option<T>, NoConnection>;

    /// Called when the exchange starts to wait for the end of an outage (`option wait-for-server`).
    fn on_hold(&mut self, _backend: &Backend) {}

    /// Returns whether the client has disconnected, even if unread data hides that from [`Self::wait_watching_client`].
    fn has_client_left(&self, _backend: &Backend) -> bool {
        false
    }

    /// Called when `server` is selected for the next attempt.
    fn on_server_selected(&mut self, _server: &Arc<Server>) {}

    /// Returns the local address from which to connect to `server`, unless the configuration sets a `source`.
    #[inline]
    fn source(&self, _backend: &Backend, _server: &ServerAddress) -> Option<SocketAddr> {
        None
    }

    /// Returns whether a TCP session has data that it will write as soon as it is connected.
    #[inline]
    fn has_data(&mut self) -> bool {
        false
    }

    /// Called when an attempt has failed for lack of a local resource, such as file descriptors.
    fn on_shortage(&self) {}

    /// Returns whether the client must be redirected instead of being connected to `server` (`redir`).
    fn is_redirected(&self, _server: &Server) -> bool {
        false
    }

    /// Returns an existing connection to the server that the exchange may reuse.
    fn reuse(&mut self, _backend: &Backend, _server: &Arc<Server>) -> Option<Self::ServerConnection> {
        None
    }

    /// Wraps the newly opened socket `io` in the protocol's connection type. For HTTP/2, the result is one
    /// stream of the new connection.
    fn wrap_connection(
        &mut self,
        backend: &Backend,
        server: &Arc<Server>,
        io: Io,
        in_use: &pool::InUse,
    ) -> Self::ServerConnection;

    /// Wraps the first stream of a new QUIC connection. Returns `None` if the waiter does not use HTTP.
    fn wrap_stream(&mut self, _stream: Stream) -> Option<Self::ServerConnection> {
        None
    }
}

/// Connects to a server, retrying while attempts remain. `preferred` is the server required by a rule or cookie,
/// if any.
///
/// `payload` is the start of the request, which may be sent during connection setup. Returns the connection and
/// the number of bytes of `payload` that were sent.
///
/// # Errors
/// Returns the reason why no connection was obtained.
#[allow(clippy::too_many_lines, reason = "a nested async function would enlarge every request's future")]
pub(crate) async fn connect_to_server<W: Waiter>(
    waiter: &mut W,
    backend: &Arc<Backend>,
    mut preferred: Option<&Arc<Server>>,
    attempts: &mut Attempts,
    payload: &[u8],
) -> Result<(Box<Upstream<W::ServerConnection>>, usize), NoConnection> {
    loop {
        // Select a server and reserve one of its slots.
        let acquired = match attempts.slot.take() {
            Some(kept) => Ok(kept),
            None if backend.extras.is_some() && outage::must_wait(backend, waiter.exchange(), attempts) => {
                Box::pin(outage::wait(waiter, backend, attempts)).await
            }
            None => {
                let required = attempts.direct(preferred);
                acquire_slot(waiter, backend, required.as_ref(), attempts).await
            }
        };
        let slot = match acquired {
            Err(NoConnection::Refused(Refusal::NoServer)) => {
                handle_missing_server(waiter.exchange(), attempts, backend)?;
                continue;
            }
            acquired => acquired?,
        };
        let Some(server) = slot.server() else {
            return Err(count_refusal(Refusal::NoServer, backend, None));
        };
        if server.is_unproven()
            && !Box::pin(first_check::confirm(waiter, backend, server, preferred, attempts)).await?
        {
            preferred = None;
            continue;
        }
        let now = clock::now();
        record_attempt(waiter, backend, server, attempts, now);
        // `force-persist` and `redir` are among the rarely used settings in `extras`.
        if backend.extras.is_some() {
            attempts.is_forced = waiter.exchange().persist == Persist::Forced;
            if waiter.is_redirected(server) {
                return Err(NoConnection::Redirected);
            }
        }

        // Prefer an existing connection.
        let in_use = pool::begin(server);
        if let Some(io) = waiter.reuse(backend, server) {
            record_reuse(waiter.exchange(), backend, server, now);
            return Ok((new_upstream(waiter, io, true, in_use, slot), 0));
        }
        if waiter.exchange().is_rehearsal() {
            let io = connect_to_stand_in(waiter.exchange(), now).ok_or(NoConnection::Failed)?;
            let io = waiter.wrap_connection(backend, server, io, &in_use);
            return Ok((new_upstream(waiter, io, false, in_use, slot), 0));
        }
        if server.is_reverse_http() {
            // A reverse HTTP server opens its own connections to lb, so lb cannot open one. None of the
            // existing connections is idle, so the attempt fails.
            count_connect_error(backend, server);
            return Err(NoConnection::Failed);
        }
        if server.transport().has_strict_maxconn {
            pool::close_excess(server);
        }

        // Wait for an HTTP/2 connection that another request is already opening.
        set_stage(waiter, Stage::Connect);
        let mut limit = waiter.exchange().connect_timeout(backend);
        // If this request must connect itself, other requests wait for it until this guard is dropped.
        let mut shared_attempt = None;
        if burst::can_share(backend, server, waiter.exchange()) {
            match Box::pin(burst::join(waiter, backend, server, &mut limit)).await {
                Ok(Joined::Stream(io)) => {
                    let is_recalled = outage::recall(server, attempts);
                    if is_recalled {
                        continue;
                    }
                    record_reuse(waiter.exchange(), backend, server, clock::now());
                    return Ok((new_upstream(waiter, io, true, in_use, slot), 0));
                }
                Ok(Joined::MustConnect(attempt)) => shared_attempt = attempt,
                Err(reason) => {
                    handle_interruption(reason, waiter.exchange(), attempts, backend, server, now)?;
                    continue;
                }
            }
        }

        // Open a new connection.
        server.counters.mine().connect.inc();
        backend.stats.counters.mine().connect.inc();
        // `connect` requires a deadline. Give it one that never expires, because `wait_watching_client` below
        // enforces the connect timeout.
        let mut no_deadline = Deadline::default();
        // `payload` is the start of the request, to be sent during connection setup. Only HTTP/1 allows that,
        // because HTTP/2 must send its connection preface first.
        let is_http1 = server.http_versions().requires_h2(waiter.exchange()) == Some(false);
        let payload = if is_http1 && !outage::is_recallable(server, attempts) { payload } else { b"" };
        let local_address = OnceLock::new();
        // The result has three layers: an interruption, then `None` for a timeout, then the outcome of the attempt.
        let attempt_result = if let Some(dialer) = server.http_versions().quic.as_deref() {
            match Box::pin(quic::connect(waiter, dialer, backend, server, limit)).await {
                Ok(Ok(io)) => {
                    let is_recalled = outage::recall(server, attempts);
                    if is_recalled {
                        continue;
                    }
                    server.record_acceptance();
                    return Ok((new_upstream(waiter, io, false, in_use, slot), 0));
                }
                Ok(Err(failure)) => Ok(Some(Err(failure))),
                Err(reason) => Err(reason),
            }
        } else {
            let params = connect_params(waiter, backend, server, &local_address);
            // The caller refuses a request whose hash key or server name could not be evaluated.
            let payload = if waiter.exchange().has_failure() { b"" } else { payload };
            // Pass the future as a pinned reference to save memory. If it were passed by value, the async
            // function `wait_watching_client` would reserve space for a second copy.
            let connecting = pin!(params.connect(payload, &mut no_deadline));
            // Only a server with a kill registry can have its sessions shut down by `on-marked-down` or `on-marked-up`.
            if server.kill_registry.get().is_some() {
                Box::pin(wait_unless_shut_down(waiter, backend, server, limit, connecting)).await
            } else {
                waiter.wait_watching_client(backend, Phase::Connect, limit, connecting).await
            }
        };
        if let Some(address) = local_address.get() {
            let (local, _) = &mut waiter.exchange().server_ends;
            *local = Some(*address);
        }

        let error = match attempt_result {
            Ok(Some(Ok((io, sent)))) => {
                let is_recalled = outage::recall(server, attempts);
                if is_recalled {
                    continue;
                }
                on_connected(&io, waiter.exchange(), backend, server, now);
                let io = waiter.wrap_connection(backend, server, io, &in_use);
                return Ok((new_upstream(waiter, io, false, in_use, slot), sent));
            }
            Ok(Some(Err(error))) => error,
            Ok(None) => OpenError::Connection(ConnectError::Timeout),
            Err(reason) => {
                handle_interruption(reason, waiter.exchange(), attempts, backend, server, now)?;
                continue;
            }
        };

        // The attempt has failed. Retry if the backend allows it.
        let is_transient = outage::is_transient(&error);
        if !is_transient && matches!(error, OpenError::Tls(_)) {
            // The server has returned, so the requests that wait for it must get the same error.
            server.record_acceptance();
        }
        let failure = record_open_error(error, waiter.exchange(), server);
        let server = Arc::clone(server);
        drop(in_use);
        drop(shared_attempt);
        on_connect_failure(&failure, waiter, backend, &server, now);
        if is_transient && outage::hold_after_failure(backend, &server, waiter.exchange(), attempts) {
            continue;
        }
        if attempts.left == 0 || !backend.retry_on.conn_failure {
            count_connect_error(backend, &server);
            return Err(match failure {
                failure if failure.is_timeout() => NoConnection::TimedOut,
                ConnectError::Resource(_) => NoConnection::Resource,
                _ => NoConnection::Failed,
            });
        }
        let exchange = waiter.exchange();
        exchange.retries += 1;
        server.counters.mine().deliveries().count_failed_attempt(Delivery::ConnectFailed, &failure);
        attempts.fail(Arc::clone(&server), exchange.retries, backend);
        attempts.keep_slot(slot);
        if failure.is_refusal() && !server.is_unix_socket() {
            Box::pin(delay_retry(waiter, backend, &server, attempts)).await?;
        }
    }
}

/// Connects to the stand-in that replaces the servers in a rehearsal, such as `lb explain`.
#[cold]
fn connect_to_stand_in(exchange: &mut Exchange, now: Instant) -> Option<Io> {
    let io = exchange.recorder.as_ref()?.connect(exchange)?;
    exchange.times.connected = Some(now);
    Some(io)
}

/// Describes a new connection to `server`, and arranges to record the addresses that the log format needs.
#[inline]
fn connect_params<'a>(
    waiter: &mut impl Waiter,
    backend: &Backend,
    server: &'a Server,
    local_address: &'a OnceLock<SocketAddr>,
) -> ConnectParams<'a> {
    let mut params = ConnectParams::for_exchange(server, waiter.exchange());
    params.has_data = waiter.has_data();

    let exchange = waiter.exchange();
    if exchange.frontend.log.asks_near {
        params.local_address = Some(local_address);
    }
    if exchange.frontend.log.asks_far
        && let ServerAddress::Inet(address) = &params.route.to
    {
        let (_, remote) = &mut exchange.server_ends;
        *remote = Some(*address);
    }
    if let Some(source) = waiter.source(backend, &params.route.to) {
        params.route.from.address.get_or_insert(source);
    }
    params
}

/// Sets the socket options of a new connection, and records the success of the attempt that began at `started_at`.
#[inline]
fn on_connected(
    io: &Io,
    exchange: &mut Exchange,
    backend: &Backend,
    server: &Arc<Server>,
    started_at: Instant,
) {
    if let Io::Tls(tls) = io {
        server.counters.mine().protocols().count_handshake(Some(tls.ssl().session_reused()));
    }
    if let Some(keepalive) = &backend.probes {
        keepalive.apply(io);
    }
    exchange.server_marking.apply(io);

    // Read the precise clock rather than the cached one, because connecting to a nearby server
    // can finish within one poll.
    exchange.times.connected = Some(clock::refresh());
    exchange.server_connection.unopened = None;
    server.observe(Event::Connected);
    server.record_acceptance();
    if backend.balance.uses_latency() && backend.mode != Mode::Http {
        backend.balance.record_latency(server, started_at, false);
    }
}

/// Stores the details of `error` for rules and logs, and reduces it to its class.
#[cold]
fn record_open_error(error: OpenError, exchange: &mut Exchange, server: &Server) -> ConnectError {
    if matches!(error, OpenError::Tls(_)) {
        server.counters.mine().protocols().count_handshake(None);
    }
    exchange.server_connection.unopened = Some(Arc::new(ConnectFailure::from_error(&error)));
    ConnectError::from(error)
}

/// Reports a failed attempt to health observation and load balancing, and frees local resources if they ran out.
#[cold]
fn on_connect_failure(
    failure: &ConnectError,
    waiter: &impl Waiter,
    backend: &Backend,
    server: &Arc<Server>,
    started_at: Instant,
) {
    // A lack of descriptors or memory affects all servers alike, so it does not count against this server.
    if !matches!(failure, ConnectError::Resource(error) if Resource::of(error).is_some()) {
        server.observe(Event::NotConnected);
        backend.balance.record_latency(server, started_at, true);
    }
    if matches!(failure, ConnectError::Resource(_)) {
        pool::close_idle_while(server, || true);
        waiter.on_shortage();
    }
}

#[cold]
fn count_connect_error(backend: &Backend, server: &Server) {
    server.counters.mine().econ.inc();
    backend.stats.counters.mine().econ.inc();
}

/// Waits before retrying after a refused connection, unless the retry can go to another server.
async fn delay_retry(
    waiter: &mut impl Waiter,
    backend: &Backend,
    server: &Server,
    attempts: &mut Attempts,
) -> Result<(), NoConnection> {
    let changes_server = attempts.redispatch && backend.balance.has_alternatives(&backend.servers);
    let timeout = waiter.exchange().connect_timeout(backend);
    let delay = timeout.unwrap_or(MAX_RETRY_DELAY).min(MAX_RETRY_DELAY);
    if changes_server || delay.is_zero() {
        return Ok(());
    }

    let Err(reason) = wait_unless_shut_down(waiter, backend, server, Some(delay), pending::<()>()).await
    else {
        return Ok(());
    };
    if matches!(reason, NoConnection::ShutDown(_)) {
        let is_redispatched = attempts.redispatch_next(backend);
        if is_redispatched || outage::hold(backend, waiter.exchange(), attempts) {
            return Ok(());
        }
    }

    attempts.slot = None;
    // A retry is normally counted when its attempt starts. This one never starts, but the log reports it, so count it
    // here.
    server.counters.mine().wretr.inc();
    backend.stats.counters.mine().wretr.inc();
    Err(reason)
}

/// Handles a selection that found no server. Returns `Ok` if the request waits for one.
#[cold]
fn handle_missing_server(
    exchange: &mut Exchange,
    attempts: &mut Attempts,
    backend: &Backend,
) -> Result<(), NoConnection> {
    if outage::hold(backend, exchange, attempts) {
        return Ok(());
    }
    if attempts.redispatch
        && let Some(server) = exchange.server.take()
    {
        server.counters.mine().wredis.inc();
        backend.stats.counters.mine().wredis.inc();
        exchange.redispatched = true;
    }
    Err(count_refusal(Refusal::NoServer, backend, None))
}

/// Awaits a connection attempt, which `on-marked-down` or `on-marked-up` may end.
pub(super) async fn wait_unless_shut_down<T>(
    waiter: &mut impl Waiter,
    backend: &Backend,
    server: &Server,
    limit: Option<Duration>,
    attempt: impl Future<Output = T>,
) -> Result<Option<T>, NoConnection> {
    let shutdown = server.wait_for_shutdown(backend.uses_down_servers(waiter.exchange()));
    tokio::select! {
            biased;
            cause = shutdown => Err(NoConnection::ShutDown(cause)),
    waited = waiter.wait_watching_client(backend, Phase::Connect, limit, attempt) => waited,
        }
}

#[inline(always)]
fn record_reuse(exchange: &mut Exchange, backend: &Backend, server: &Arc<Server>, now: Instant) {
    server.record_acceptance();
    exchange.times.connected = Some(now);
    exchange.server_connection.unopened = None;
    server.counters.mine().reuse.inc();
    backend.stats.counters.mine().reuse.inc();
}

/// Takes over the server connection of a session that has failed over from another node. The connection gets a slot
/// even if that exceeds the server's `maxconn`.
pub(crate) fn adopt_connection<W: Waiter>(
    waiter: &mut W,
    backend: &Backend,
    server: &Arc<Server>,
    io: Io,
) -> Box<Upstream<W::ServerConnection>> {
    record_attempt(waiter, backend, server, &Attempts::new(0, None), clock::now());
    if let Some(keepalive) = &backend.probes {
        keepalive.apply(&io);
    }
    if server.transport().user_timeout.is_some() {
        // The session also works without `tcp-ut`, so a failure must not end it.
        let _ = socket2::SockRef::from(&io.fd()).set_tcp_user_timeout(server.transport().user_timeout);
    }
    let in_use = pool::begin(server);
    let io = waiter.wrap_connection(backend, server, io, &in_use);
    new_upstream(waiter, io, false, in_use, Slot::force(server))
}

/// Handles the interruption of the attempt that began at `started_at`. Returns `Ok` if another server can be tried.
#[cold]
fn handle_interruption(
    reason: NoConnection,
    exchange: &mut Exchange,
    attempts: &mut Attempts,
    backend: &Backend,
    server: &Arc<Server>,
    started_at: Instant,
) -> Result<(), NoConnection> {
    if matches!(reason, NoConnection::ShutDown(_)) {
        let is_redispatched = attempts.redispatch_from(server, backend);
        if is_redispatched || outage::hold_after_attempt(backend, server, exchange, attempts) {
            exchange.retries += 1;
            return Ok(());
        }
    }

    server.observe_abandoned_connect(started_at);
    if matches!(reason, NoConnection::Aborted(_)) {
        record_abandoned(backend, server, RequestKey::of(exchange), started_at);
    }
    Err(reason)
}

/// Records the start of an attempt on `server` in the counters, the exchange and the session table.
#[inline]
fn record_attempt(
    waiter: &mut impl Waiter,
    backend: &Backend,
    server: &Arc<Server>,
    attempts: &Attempts,
    now: Instant,
) {
    let is_redispatch = attempts.count(backend, server, clock::at(now));
    waiter.on_server_selected(server);
    let exchange = waiter.exchange();
    // Set the dequeue time only on the first attempt or after a change of server, so that retries on the same
    // server do not count as queue time.
    if is_redispatch || exchange.times.dequeued.is_none() {
        exchange.times.dequeued = Some(now);
    }
    exchange.redispatched |= is_redispatch;
    exchange.server = Some(Arc::clone(server));
    let retries = exchange.retries;
    if let Some(entry) = waiter.entry() {
        entry.at_server(server, retries);
    }
}

/// Records the request's current processing stage in the table of live sessions.
fn set_stage(waiter: &impl Waiter, stage: Stage) {
    if let Some(entry) = waiter.entry() {
        entry.enter(stage);
    }
}

/// Bundles a server connection with its reserved `maxconn` slot. While the result exists, `on-marked-down` and
/// `on-marked-up` can end the session.
fn new_upstream<P>(
    waiter: &mut impl Waiter,
    io: P,
    reused: bool,
    in_use: pool::InUse,
    slot: Slot,
) -> Box<Upstream<P>> {
    let exchange = waiter.exchange();
    // `on-marked-down` must not close a connection that deliberately goes to a server that is down.
    let is_deliberate = |server: &Server| {
        !server.up() && exchange.backend.as_ref().is_some_and(|backend| backend.uses_down_servers(exchange))
    };
    let kill_handle =
        slot.server().filter(|server| !is_deliberate(server)).and_then(|server| server.kill_handle());
    if let Some(kill_handle) = &kill_handle
        && let Some(entry) = waiter.entry()
    {
        kill_handle.attach(entry);
    }
    Box::new(Upstream { kill_handle, io, in_use, slot, reused })
}

/// Reserves one of a server's `maxconn` connection slots, queueing the request if none is free.
async fn acquire_slot<W: Waiter>(
    waiter: &mut W,
    backend: &Backend,
    required: Option<&Arc<Server>>,
    attempts: &mut Attempts,
) -> Result<Slot, NoConnection> {
    let mut required = required;
    loop {
        let mut waiting =
            match admit_avoiding_failures(backend, waiter.exchange(), required, attempts.failures().as_ref())
            {
                Admission::Slot(slot) => return Ok(slot),
                // The caller counts this refusal, unless the request waits for a server.
                Admission::Refused(Refusal::NoServer) => {
                    return Err(NoConnection::Refused(Refusal::NoServer));
                }
                Admission::Refused(refusal) => return Err(count_refusal(refusal, backend, None)),
                Admission::Wait(waiting) => waiting,
            };

        set_stage(waiter, Stage::Queue);
        // A server that refuses connections appears busy while a probe has its last slot.
        if outage::is_ongoing(backend) {
            waiter.on_hold(backend);
        }
        let limit = outage::queue_limit(backend, waiter.exchange(), attempts);
        let turn = {
            let turn = pin!(waiting.turn());
            waiter.wait_watching_client(backend, Phase::Queue, limit, turn).await.map(Option::flatten)
        };

        // Record the queue position for the log. A request that failed in a server's queue also logs that server.
        let position = match &turn {
            Ok(Some(Turn::Slot(_, position) | Turn::Again(position))) => *position,
            _ => waiting.position().max(1),
        };
        let exchange = waiter.exchange();
        if let Some(server) = waiting.server() {
            exchange.server_queue += position;
            if !matches!(turn, Ok(Some(_))) {
                exchange.server = Some(Arc::clone(server));
            }
        } else {
            exchange.backend_queue += position;
        }

        match turn?.ok_or_else(|| count_refusal(Refusal::QueueTimeout, backend, waiting.server()))? {
            Turn::Slot(slot, _) => return Ok(slot),
            // `force-persist` keeps the request on its server even after that has gone down.
            Turn::Again(_) if exchange.persist == Persist::Forced => {}
            Turn::Again(_) => required = None,
        }
    }
}

/// Counts a request that obtained no slot as a connection error of its backend, and of the server in whose queue
/// it waited.
#[cold]
pub(super) fn count_refusal(
    refusal: Refusal,
    backend: &Backend,
    queued_at: Option<&Arc<Server>>,
) -> NoConnection {
    backend.stats.counters.mine().econ.inc();
    if let Some(server) = queued_at {
        server.counters.mine().econ.inc();
    }
    NoConnection::Refused(refusal)
}
