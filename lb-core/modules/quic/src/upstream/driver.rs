//! The task that performs the I/O of one connection to a server.
//!
//! The task alternates between `drive`, which processes timers and events and sends packets, and waiting for a
//! datagram, a timer or a wake-up from a request. The request that opened the connection waits on a channel, through
//! which it receives either its stream (a `Carrier`) or the handshake's error.

use super::connection::{Connection, State};
use super::lifetime::Lifetime;
use super::pool::PoolEntry;
use super::report::{Event, Listing};
use super::socket_error;
use crate::crypto::OutcomeSlot;
use crate::endpoint::{BATCH, MAX_RECEIVE_SIZE, SEND_RETRY, SOCKET_BUFFER};
use crate::outbox::Outbox;
use crate::send_buffer::Gauge;
use lb_proxy::model::connect::OpenError;
use lb_proxy::model::plan::current;
use lb_proxy::model::server::Server;
use lb_tls::quic::Outcome;
use lb_tls::{Failure, HandshakeError};
use lb_wire::connect::ConnectError;
use lb_wire::http::carrier::Carrier;
use lb_wire::http::h3::Code;
use lb_wire::net::Deadline;
use lb_wire::sys::datagram::{Batch, EMSGSIZE};
use lb_wire::thread::watch_phase;
use quinn_proto::{ConnectionError, ConnectionHandle, DatagramEvent, Endpoint};
use std::future::poll_fn;
use std::io;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};
use tokio::io::Interest;
use tokio::sync::oneshot;

/// Number of datagrams, or groups that the kernel has coalesced, that are received before other tasks get a turn.
const BATCH_SIZE: usize = 16;

/// Lower bound on the idle timeout that a server announces, which determines the rate of pings.
const MIN_IDLE_TIMEOUT: Duration = Duration::from_millis(100);

/// The state of a connection until its first stream is open.
pub(super) struct Handshake {
    /// Where the TLS session stores the result of its handshake.
    pub(super) outcome: OutcomeSlot,
    pub(super) sender: oneshot::Sender<Result<Box<dyn Carrier>, OpenError>>,
}

pub(super) struct Driver {
    connection: Arc<Connection>,
    endpoint: Endpoint,
    handle: ConnectionHandle,
    outbox: Outbox,
    handshake: Option<Handshake>,
    /// The connection's entry in the server's pool; `None` for the connection of a health check.
    pool_entry: Option<PoolEntry>,
    lifetime: Lifetime,
    /// Why the connection has ended, unless lb has closed it.
    failure: Option<OpenError>,
    /// Keeps the connection listed in `show quic`.
    _listing: Listing,
}

/// Converts the cause of a connection's end to the error of its handshake.
fn open_error(cause: &ConnectionError) -> OpenError {
    let reason = match cause {
        ConnectionError::TimedOut => return OpenError::Connection(ConnectError::Timeout),
        // The server's own text is left out, because the message reaches the logs.
        ConnectionError::ConnectionClosed(close) => close.error_code.to_string(),
        ConnectionError::ApplicationClosed(_) => return OpenError::Tls(Failure::Closed.into()),
        other => other.to_string(),
    };
    OpenError::Tls(Failure::Refused(reason).into())
}

impl Driver {
    pub(super) fn new(
        connection: Arc<Connection>,
        server: &Arc<Server>,
        (endpoint, handle): (Endpoint, ConnectionHandle),
        handshake: Handshake,
        pool_entry: Option<PoolEntry>,
    ) -> Self {
        // A connection outside the pool serves only its health check.
        if pool_entry.is_none() {
            connection.lock().settings.total_streams = 1;
        }
        Self {
            _listing: Listing::new(&connection, server),
            connection,
            endpoint,
            handle,
            outbox: Outbox::new(Gauge::new(SOCKET_BUFFER)),
            handshake: Some(handshake),
            pool_entry,
            lifetime: Lifetime::new(Arc::clone(server)),
            failure: None,
        }
    }

    pub(super) async fn run(mut self) {
        let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
        let _watch = if self.pool_entry.is_some() { Some(watch_phase(&waker)) } else { None };
        let connection = Arc::clone(&self.connection);
        let mut timer = Deadline::default();

        while let ControlFlow::Continue(next) = self.drive(&connection, &waker) {
            timer.set(next);
            // Only this future, unlike `poll_read_ready`, reports the errors that ICMP causes.
            let mut ready = pin!(connection.socket.ready(Interest::READABLE | Interest::ERROR));
            let mut was_polled = false;
            let readiness = poll_fn(|cx| {
                if let Poll::Ready(readiness) = ready.as_mut().poll(cx) {
                    return Poll::Ready(Some(readiness));
                }
                // Any other wake-up, such as one from a request, also ends the wait.
                if was_polled {
                    return Poll::Ready(None);
                }
                was_polled = true;
                if timer.poll(cx) { Poll::Ready(None) } else { Poll::Pending }
            });

            match readiness.await {
                None => {}
                Some(Ok(mut readiness)) if !readiness.ready().is_read_closed() => {
                    if BATCH.with_borrow_mut(|batch| self.receive(batch)) {
                        // More datagrams are queued, but other tasks run first.
                        tokio::task::yield_now().await;
                    } else {
                        readiness.clear_ready();
                    }
                }
                Some(_) => return,
            }
        }
    }

    /// Passes one batch of datagrams to QUIC. Returns whether more may be queued.
    fn receive(&mut self, batch: &mut Batch) -> bool {
        let Connection { socket, remote, .. } = &*self.connection;
        batch.reset(MAX_RECEIVE_SIZE);
        let error = batch.receive(socket.get_ref(), BATCH_SIZE).err();
        let error = error.filter(|error| error.kind() != io::ErrorKind::WouldBlock);

        let mut state = self.connection.lock();
        let now = Instant::now();
        let mut ignored_response = Vec::new();
        for payload in (0..batch.len()).flat_map(|index| batch.segments(index)) {
            let event = self.endpoint.handle(now, *remote, None, None, payload.into(), &mut ignored_response);
            if let Some(DatagramEvent::ConnectionEvent(_, event)) = event {
                state.quic.handle_event(event);
            }
            ignored_response.clear();
        }

        // The kernel reports an error ahead of the datagrams that arrived before it, which must still be read.
        let has_more = error.is_some() || batch.len() == BATCH_SIZE;
        // A closed port always ends the connection. Other ICMP errors do so only during the handshake, and never if
        // they merely report that a datagram was too large.
        let is_fatal = |error: &io::Error| {
            error.kind() == io::ErrorKind::ConnectionRefused
                || state.tls.is_none() && error.raw_os_error() != Some(EMSGSIZE)
        };
        if let Some(error) = error.filter(is_fatal) {
            self.failure = Some(socket_error(error));
            state.is_draining = true;
        } else if !has_more && self.failure.is_some() {
            // Everything that arrived before the fatal error has now been read.
            state.close(Code::NoError);
        }
        has_more
    }

    /// Processes events and timers, and sends the output. Returns `Continue` with the time at which the next call is
    /// due, or `Break` once the connection is closed.
    fn drive(&mut self, connection: &Connection, waker: &Waker) -> ControlFlow<(), Option<Instant>> {
        let now = Instant::now();
        self.process(&mut connection.lock(), now);
        // These two steps take the connection's lock themselves.
        self.open_first_stream(waker);
        if let Some(pool_entry) = &mut self.pool_entry {
            pool_entry.update();
        }

        let state = &mut *connection.lock();
        state.driver.get_or_insert_with(|| waker.clone());
        let lifetime_check =
            if self.handshake.is_none() { Some(self.lifetime.check(state, now)) } else { None };
        state.flush();

        let segments = self.outbox.max_segments(state.settings.uses_gso);
        while !self.outbox.is_full() {
            let is_added = self.outbox.add(|buffer| state.quic.poll_transmit(now, segments, buffer));
            if !is_added {
                break;
            }
        }
        state.track_credit();
        let has_more = self.outbox.is_full();
        self.outbox.send(connection.socket.get_ref());
        if state.quic.is_closed() {
            return ControlFlow::Break(());
        }

        if has_more && self.outbox.is_empty() {
            state.schedule();
        } else if state.active == 0 {
            self.outbox.shrink();
        }
        let retry = (!self.outbox.is_empty()).then(|| now + SEND_RETRY);
        ControlFlow::Continue([state.quic.poll_timeout(), lifetime_check, retry].into_iter().flatten().min())
    }

    /// Handles expired timers, QUIC events and the end of the TLS handshake.
    fn process(&mut self, state: &mut State, now: Instant) {
        if state.quic.poll_timeout().is_some_and(|at| at <= now) {
            state.quic.handle_timeout(now);
        }
        while let Some(event) = state.quic.poll_endpoint_events() {
            if let Some(reply) = self.endpoint.handle_event(self.handle, event) {
                state.quic.handle_event(reply);
            }
        }
        if let Some(cause) = state.process_events() {
            self.failure = Some(open_error(&cause));
        }

        if state.tls.is_none() && !state.quic.is_handshaking() {
            match self.handshake.as_ref().and_then(|handshake| handshake.outcome.take()) {
                Some(Outcome { failure: Some(why), info, .. }) => {
                    self.failure = Some(OpenError::Tls(HandshakeError { error: info.error, ..why.into() }));
                }
                Some(outcome) if !state.quic.is_closed() => Self::establish(state, outcome),
                _ => {}
            }
        }
    }

    /// Records a successful handshake, and opens the HTTP/3 control stream.
    fn establish(state: &mut State, Outcome { info, .. }: Outcome) {
        Event::Established.count();
        if !info.resumed
            && let Some(plan) = current::plan()
        {
            // Index 1 is the rate of full handshakes with servers.
            plan.tls_keys[1].count(lb_wire::clock::millis());
        }
        state.tls = Some(Arc::new(info));
        // lb's TLS session exposes the server's idle timeout as its handshake data.
        let announced = state.quic.crypto_session().handshake_data();
        if let Some(timeout) = announced.and_then(|data| data.downcast_ref::<Duration>().copied()) {
            state.settings.idle_timeout = state.settings.idle_timeout.min(timeout.max(MIN_IDLE_TIMEOUT));
        }
        if !state.control.open(&mut state.quic, state.settings.head_limits.0) {
            state.fail(Code::GeneralProtocolError);
        }
    }

    /// Passes a stream to the request that opened the connection, once the server allows one.
    fn open_first_stream(&mut self, waker: &Waker) {
        let Some(mut handshake) = self.handshake.take() else { return };
        if let Some(carrier) = self.connection.open_if(|state| state.tls.is_some()) {
            // If the request has ended meanwhile, dropping the carrier releases the stream.
            let _ = handshake.sender.send(Ok(carrier));
            // Dropping the senders wakes the other requests that wait for the handshake.
            self.connection.lock().handshake_waiters = Vec::new();
            return;
        }

        // Abandon the handshake if the request has stopped waiting, or if the connection has become unusable.
        let mut state = self.connection.lock();
        if handshake.sender.poll_closed(&mut Context::from_waker(waker)).is_ready() || state.is_draining {
            state.close(Code::NoError);
        }
        self.handshake = Some(handshake);
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        let mut state = self.connection.lock();
        state.close(Code::NoError);
        if let Some(Handshake { sender, .. }) = self.handshake.take() {
            Event::HandshakeFailed.count();
            let failure = self.failure.take().unwrap_or_else(|| OpenError::Tls(Failure::Closed.into()));
            // The request may have stopped waiting.
            let _ = sender.send(Err(failure));
        } else if self.failure.is_some() && state.active > 0 {
            Event::Lost.count();
        }
    }
}
