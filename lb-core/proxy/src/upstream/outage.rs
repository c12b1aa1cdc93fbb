//! Holds requests in their backend's queue while it has no server (`option wait-for-server`).
//!
//! An *outage* lasts while no server is both usable and accepting connections. Where `selection` would fail a request
//! that no server has received, it calls [`hold`] or one of its variants. Its next iteration then calls [`wait`]
//! instead of selecting a server.

mod current_pool;

use crate::model::connect::OpenError;
use crate::model::exchange::{Exchange, Phase};
use crate::model::plan::current::with_plan;
use crate::model::proxy::Backend;
use crate::model::proxy::deliveries::Delivery;
use crate::model::server::{Priority, Server, Slot, Turn, Waiting};
use crate::upstream::admission::Refusal;
use crate::upstream::attempts::Attempts;
use crate::upstream::selection::{NoConnection, Waiter, count_refusal};
use current_pool::CurrentPool;
use lb_tls::Failure;
use lb_wire::connect::ConnectError;
use lb_wire::net::Io;
use lb_wire::sessions::Stage;
use lb_wire::thread::Limit;
use lb_wire::{clock, sys};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// One in this many connections is reserved for the clients of other backends.
const RESERVED_SHARE: u64 = 10;
/// Interval at which a waiting request calls [`Waiter::has_client_left`] and [`CurrentPool::refresh`].
const CLIENT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A request's progress through an outage.
#[derive(Debug, Default)]
pub(super) struct Hold {
    /// Whether the next attempt must begin with [`wait`].
    is_due: bool,
    /// Whether the request has been in [`wait`].
    has_waited: bool,
    /// The time from which `timeout queue` runs: the start of the first wait in any queue.
    since: Option<Instant>,
}

impl Hold {
    /// Starts `timeout queue` unless it is running, and returns its end.
    fn deadline(&mut self, backend: &Backend, exchange: &Exchange) -> Option<Instant> {
        let since = *self.since.get_or_insert_with(clock::now);
        since.checked_add(exchange.queue_timeout(backend).filter(|timeout| !timeout.is_zero())?)
    }

    /// Extends `timeout queue` by the `time` that a server has spent on the request.
    pub(super) fn extend(&mut self, time: Duration) {
        self.since = self.since.and_then(|since| since.checked_add(time));
    }
}

/// Returns the time limit for a wait behind busy servers. With `option wait-for-server`, all waits of a request share
/// one `timeout queue`.
pub(super) fn queue_limit(
    backend: &Backend,
    exchange: &Exchange,
    attempts: &mut Attempts,
) -> Option<Duration> {
    if !backend.waits_for_server() {
        return exchange.queue_timeout(backend);
    }
    let remaining = attempts.hold.deadline(backend, exchange)?.saturating_duration_since(clock::now());
    // Zero would mean no limit.
    Some(remaining.max(Duration::from_millis(1)))
}

/// Returns whether `backend` holds requests, and has no server that accepts them.
pub(crate) fn is_ongoing(backend: &Backend) -> bool {
    backend.waits_for_server() && !backend.pool.has_accepting_server()
}

/// Returns whether the request may wait. One that must try a server that is down may not go to another.
fn may_wait(backend: &Backend, exchange: &Exchange, attempts: &Attempts) -> bool {
    backend.waits_for_server() && !(attempts.is_pinned() && backend.uses_down_servers(exchange))
}

/// Returns whether the next attempt begins with [`wait`]. During an outage, a new request joins those that wait.
#[inline(never)]
pub(super) fn must_wait(backend: &Backend, exchange: &Exchange, attempts: &Attempts) -> bool {
    attempts.hold.is_due
        || (backend.pool.waiting() > 0
            && may_wait(backend, exchange, attempts)
            && !backend.pool.has_accepting_server())
}

/// Makes a request that has no server wait for one. Returns `false` if it must fail instead.
#[cold]
pub(super) fn hold(backend: &Backend, exchange: &Exchange, attempts: &mut Attempts) -> bool {
    attempts.hold.is_due = may_wait(backend, exchange, attempts);
    if attempts.hold.is_due {
        attempts.slot = None;
    }
    attempts.hold.is_due
}

/// Returns whether a restart of the server can explain `error`. Waiting would only hide any other error from the log.
pub(super) fn is_transient(error: &OpenError) -> bool {
    match error {
        OpenError::Connection(error) => !matches!(error, ConnectError::Resource(_)),
        OpenError::Tls(error) => matches!(error.why, Failure::Timeout | Failure::Closed | Failure::Broken),
    }
}

/// Like [`hold`], after a failed attempt to connect to `server`. While another server accepts connections, the request
/// first uses its ordinary retries.
#[cold]
pub(super) fn hold_after_failure(
    backend: &Backend,
    server: &Arc<Server>,
    exchange: &mut Exchange,
    attempts: &mut Attempts,
) -> bool {
    if !backend.waits_for_server() {
        return false;
    }
    server.record_refusal();

    if backend.retry_on.conn_failure && attempts.left > 0 && backend.pool.has_accepting_server() {
        return false;
    }
    let is_held = hold_after_attempt(backend, server, exchange, attempts);
    if is_held {
        exchange.retries += 1;
        let error =
            exchange.server_connection.unopened.as_ref().map_or("no connection", |failure| &failure.reason);
        server.counters.mine().deliveries().count_failed_attempt(Delivery::ConnectFailed, error);
    }
    is_held
}

/// Like [`hold`], after an attempt to connect to `server` has failed or has been interrupted.
#[cold]
pub(super) fn hold_after_attempt(
    backend: &Backend,
    server: &Arc<Server>,
    exchange: &Exchange,
    attempts: &mut Attempts,
) -> bool {
    if !backend.retry_on.conn_failure && sends_while_connecting(server) {
        return false;
    }
    let is_held = hold(backend, exchange, attempts);
    if is_held {
        attempts.failed = Some(Arc::clone(server));
    }
    is_held
}

/// Returns whether `server` may have received a request although the attempt to connect has failed.
fn sends_while_connecting(server: &Server) -> bool {
    let transport = server.transport();
    transport.fast_open || transport.encryption().is_some_and(|tls| tls.allows_early_data())
}

/// Returns whether [`recall`] applies to an attempt on `server`, which must then send nothing while it connects.
#[inline]
pub(super) fn is_recallable(server: &Server, attempts: &Attempts) -> bool {
    attempts.hold.has_waited && !sends_while_connecting(server)
}

/// Returns a request that has waited to the queue if `server` was taken out of service while it connected. Such an
/// attempt may last for seconds, during which the operator assumes that the server gets no new request. Returns whether
/// the request waits again.
#[inline]
pub(super) fn recall(server: &Server, attempts: &mut Attempts) -> bool {
    if !is_recallable(server, attempts) || server.takes_new_requests() {
        return false;
    }
    attempts.hold.is_due = true;
    true
}

/// Waits in the backend's queue until a server takes the request.
///
/// # Errors
/// Fails after `timeout queue`, if the client leaves, or if too few connections are left for other backends.
pub(super) async fn wait<W: Waiter>(
    waiter: &mut W,
    backend: &Backend,
    attempts: &mut Attempts,
) -> Result<Slot, NoConnection> {
    attempts.hold.is_due = false;
    let exchange = waiter.exchange();
    // Until a server takes the request, it has none, and its time counts as `%Tw`.
    exchange.server = None;
    exchange.times.dequeued = None;
    // No server arrives during a rehearsal, such as `lb explain`.
    if exchange.is_rehearsal() {
        return Err(NoConnection::Refused(Refusal::QueueTimeout));
    }
    if !attempts.hold.has_waited && !leaves_room(exchange) {
        return Err(count_refusal(Refusal::QueueFull, backend, None));
    }

    attempts.hold.has_waited = true;
    let deadline = attempts.hold.deadline(backend, exchange);
    waiter.on_hold(backend);
    if let Some(entry) = waiter.entry() {
        entry.leave_server();
        entry.enter(Stage::Queue);
    }

    loop {
        let mut pool = CurrentPool::find(backend, waiter.exchange());
        let mut waiting = pool.get().wait_for_current_server(original_priority(waiter.exchange()));
        let turn = await_turn(waiter, backend, &mut pool, &mut waiting, deadline).await;
        match turn {
            Ok(Some(Turn::Slot(slot, position))) => {
                waiter.exchange().backend_queue = position;
                return Ok(slot);
            }
            // The queue is flushed whenever a change leaves the backend without a server, and a rename moves it.
            Ok(Some(Turn::Again(_))) => {}
            failure => {
                waiter.exchange().backend_queue = waiting.position().max(1);
                failure?;
                return Err(count_refusal(Refusal::QueueTimeout, backend, None));
            }
        }
    }
}

/// Returns `None` if the request must fail, because of the `deadline` or of `option adaptive-lifo`.
async fn await_turn<W: Waiter>(
    waiter: &mut W,
    backend: &Backend,
    pool: &mut CurrentPool,
    waiting: &mut Waiting,
    deadline: Option<Instant>,
) -> Result<Option<Turn>, NoConnection> {
    loop {
        let remaining =
            deadline.map_or(Duration::MAX, |deadline| deadline.saturating_duration_since(Instant::now()));
        if remaining.is_zero() {
            return Ok(None);
        }

        let limit = Some(remaining.min(CLIENT_CHECK_INTERVAL));
        let turn = pin!(waiting.turn());
        let result = waiter.wait_watching_client(backend, Phase::Queue, limit, turn).await?;
        if waiter.has_client_left(backend) {
            return Err(NoConnection::Aborted(Phase::Queue));
        }
        if let Some(turn) = result {
            return Ok(turn);
        }
        let has_moved = pool.refresh(backend, waiter.exchange());
        if has_moved {
            return Ok(Some(Turn::Again(0)));
        }
    }
}

/// Returns whether the peer of `io` has reset the connection or, if `aborts_on_close`, has closed it. Unlike a read, this
/// sees the end behind data that lb has no room for.
pub(crate) fn has_peer_left(io: &Io, aborts_on_close: bool) -> bool {
    // The values of `tcpi_state`.
    const CLOSE: u8 = 7;
    const CLOSE_WAIT: u8 = 8;
    let state = sys::tcp_info(&io.fd()).map(|info| info.tcpi_state);
    state.is_ok_and(|state| state == CLOSE || (aborts_on_close && state == CLOSE_WAIT))
}

/// Returns the priority that ranks the request by the time of its arrival, however often it enters the queue.
fn original_priority(exchange: &Exchange) -> Priority {
    let arrival = clock::at(exchange.times.request.unwrap_or(exchange.times.began));
    let age = i32::try_from(clock::millis().saturating_sub(arrival)).unwrap_or(i32::MAX);
    Priority { offset: exchange.priority.offset.saturating_sub(age), ..exchange.priority }
}

/// Returns whether the reserved connections of the request's listener, frontend and process are still free.
fn leaves_room(exchange: &Exchange) -> bool {
    has_reserve(&exchange.session.listener.connections)
        && has_reserve(&exchange.frontend.connections)
        && with_plan(|plan| has_reserve(&plan.connections)).unwrap_or(true)
}

fn has_reserve(connections: &Limit) -> bool {
    let free = connections.max().saturating_sub(connections.current());
    u64::from(free) * RESERVED_SHARE >= u64::from(connections.max())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of connections that may be open when a request starts to wait.
    fn max_open(maxconn: u32) -> usize {
        let limit = Limit::new(maxconn);
        let enters = |_: &u32| {
            limit.enter();
            has_reserve(&limit)
        };
        (0..5000).take_while(enters).count()
    }

    #[test]
    fn a_tenth_of_the_connections_stays_free() {
        assert_eq!([1, 2, 10, 15, 1000].map(max_open), [0, 1, 9, 13, 900]);
        assert_eq!(max_open(0), 5000);
    }
}
