//! One client connection, which the UDP socket's task and the tasks of its requests share.
//!
//! The socket's task *drives* the connection: it processes events and timers, and collects the packets to send. A
//! connection passes through these phases:
//!
//! 1. Handshake: `State::handshake` is set and has a deadline.
//! 2. Backlog: the handshake is complete and has no deadline, but the client waits, for example for `maxconn`.
//! 3. Serving: the client has been *admitted*, and `State::client` replaces `State::handshake`.
//! 4. Closing: lb has set `State::closure`, or QUIC reports that the connection is closed.

pub(crate) mod carrier;
pub(crate) mod control;
mod flow;
mod lifetime;
mod requests;
pub(crate) mod stream;
mod truncation;

use crate::accept::Acceptor;
use crate::crypto::OutcomeSlot;
use crate::outbox::Outbox;
use crate::report::{Event, HalfOpen, LOST_PACKETS, SENT_PACKETS, describe, recent_failures};
use crate::settings::Limits;
use bytes::Bytes;
use control::ControlStreams;
use flow::Flow;
use lb_proxy::base::gate::GateWatch;
use lb_proxy::model::plan::Plan;
use lb_proxy::serve::http::carried::{Candidate, CarriedClient, NewRequest, Refusal};
use lb_tls::Failure;
use lb_wire::clock;
use lb_wire::http::h3::Code;
use lb_wire::lease::LeaseTerm;
use lifetime::Lifetime;
use parking_lot::{Mutex, MutexGuard};
use quinn_proto::{
    ConnectionError, ConnectionEvent, ConnectionHandle, Dir, Endpoint, EndpointEvent, StreamEvent, VarInt,
};
use requests::Requests;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Waker};
use std::time::Instant;

pub(crate) type Quic = quinn_proto::Connection;

/// Number of bytes that may be sent for each byte received from an unvalidated address (RFC 9000, section 8.1).
const AMPLIFICATION_LIMIT: usize = 3;

/// The error codes that carry a TLS alert (RFC 9001, section 4.8).
const CRYPTO_ERRORS: std::ops::Range<u64> = 0x100..0x200;

pub(crate) fn code(code: Code) -> VarInt {
    VarInt::from_u32(code as u32)
}

/// Wakes the task in `slot`, if there is one.
#[inline]
pub(crate) fn wake(slot: &mut Option<Waker>) {
    if let Some(waker) = slot.take() {
        waker.wake();
    }
}

/// The handles of the connections that have work, and the waker of their socket's task.
#[derive(Default)]
pub(crate) struct ReadyList(Mutex<Ready>);

#[derive(Default)]
struct Ready {
    handles: Vec<usize>,
    waker: Option<Waker>,
}

impl ReadyList {
    fn lock(&self) -> MutexGuard<'_, Ready> {
        self.0.lock()
    }

    pub(crate) fn take(&self, queue: &mut VecDeque<usize>) {
        queue.extend(self.lock().handles.drain(..));
    }

    /// Returns whether any connection has work. If none has, registers the task's waker.
    pub(crate) fn has_more_or_register(&self, cx: &Context<'_>) -> bool {
        let Ready { handles, waker } = &mut *self.lock();
        if handles.is_empty() && waker.is_none() {
            *waker = Some(cx.waker().clone());
        }
        !handles.is_empty()
    }
}

/// The state of a connection until its client is admitted.
pub(crate) struct Handshake {
    /// The client's session before its admission.
    pub(crate) candidate: Box<Candidate>,
    /// Receives the result of the TLS handshake.
    pub(crate) outcome: OutcomeSlot,
    /// `None` once the handshake is complete and the client is in the backlog.
    pub(crate) deadline: Option<Instant>,
    /// Number of bytes that may still be sent, or `None` once the client's address is validated. lb enforces this
    /// itself, because quinn-proto lets the last datagram exceed the limit.
    pub(crate) amplification_budget: Option<usize>,
    /// Why QUIC has ended the connection, if it has.
    pub(crate) error: Option<ConnectionError>,
    pub(crate) _half_open_guard: HalfOpen,
}

impl Handshake {
    /// Counts the failure, and logs it if TLS was its cause. Other causes may be forged packets.
    pub(crate) fn fail(mut self) {
        // A client in the backlog has completed its handshake, so it counts as refused.
        if self.deadline.is_none() {
            Event::Refused.count();
            // Without an error, lb has closed the connection because of a stop or the move of a VIP.
            if self.error.is_some() {
                self.candidate.record_failure(&Failure::Full);
            }
            return;
        }
        Event::HandshakeFailed.count();
        recent_failures(1);
        if let Some(outcome) = self.outcome.take().filter(|outcome| outcome.failure.is_some()) {
            // The admission logs the TLS failure, and always refuses the client.
            let _ = self.candidate.admit(outcome);
        } else {
            self.candidate.record_failure(&self.error.map_or(Failure::Timeout, failure_of));
        }
    }
}

/// Returns the failure that corresponds to `error` in a handshake over TCP.
fn failure_of(error: ConnectionError) -> Failure {
    match error {
        ConnectionError::TimedOut => Failure::Timeout,
        ConnectionError::ConnectionClosed(close) if CRYPTO_ERRORS.contains(&u64::from(close.error_code)) => {
            Failure::Aborted(close.error_code.to_string())
        }
        ConnectionError::ConnectionClosed(_)
        | ConnectionError::ApplicationClosed(_)
        | ConnectionError::Reset => Failure::Closed,
        other => Failure::Refused(other.to_string()),
    }
}

/// The state that a connection borrows from the socket's task while it is driven.
pub(crate) struct DriveContext<'a> {
    pub(crate) acceptor: &'a Acceptor,
    pub(crate) gate: &'a mut GateWatch,
    pub(crate) endpoint: &'a mut Endpoint,
    pub(crate) outbox: &'a mut Outbox,
    /// The handles of the connections that wait for admission.
    pub(crate) backlog: &'a mut VecDeque<usize>,
    /// New requests whose body is still arriving, each with the number of polls for which it has waited. They start
    /// after the queued datagrams have been read, so that rules can inspect the start of the body.
    pub(crate) uploads: &'a mut Vec<(NewRequest, u8)>,
    /// Whether a reload, a stop or a VIP handover may have affected the connection since it was last driven.
    pub(crate) needs_review: bool,
    pub(crate) now: Instant,
}

pub(crate) struct Connection {
    handle: ConnectionHandle,
    ready: Arc<ReadyList>,
    is_scheduled: AtomicBool,
    state: Mutex<State>,
}

/// How a connection must be closed.
#[derive(Clone, Copy, Debug)]
enum Closure {
    With(Code),
    Silently,
}

struct State {
    quic: Box<Quic>,
    limits: Limits,
    handshake: Option<Box<Handshake>>,
    /// Present from the admission until the connection has closed and its last request has ended.
    client: Option<CarriedClient>,
    /// The lease on the virtual IP address that the client has connected to. It is kept longer than `client`, so that a
    /// node that is giving up the address can still send and repeat CONNECTION_CLOSE.
    lease_term: Option<Arc<LeaseTerm>>,
    control: ControlStreams,
    requests: Requests,
    lifetime: Lifetime,
    flow: Flow,
    closure: Option<Closure>,
}

impl Connection {
    pub(crate) fn new(
        handle: ConnectionHandle,
        quic: Box<Quic>,
        handshake: Box<Handshake>,
        limits: Limits,
        ready: Arc<ReadyList>,
    ) -> Arc<Self> {
        let state = State {
            quic,
            limits,
            handshake: Some(handshake),
            client: None,
            lease_term: None,
            control: ControlStreams::default(),
            requests: Requests::default(),
            lifetime: Lifetime::default(),
            flow: Flow::default(),
            closure: None,
        };
        Arc::new(Self { handle, ready, is_scheduled: AtomicBool::new(false), state: Mutex::new(state) })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Makes the socket's task drive this connection.
    pub(crate) fn schedule(&self) {
        if !self.is_scheduled.swap(true, Relaxed) {
            let Ready { handles, waker } = &mut *self.ready.lock();
            handles.push(self.handle.0);
            wake(waker);
        }
    }

    /// Processes a datagram of `size` bytes. The first datagrams have no `event`, because quinn-proto has processed
    /// them while accepting the connection.
    pub(crate) fn receive(&self, event: Option<ConnectionEvent>, size: usize) {
        let State { quic, handshake, .. } = &mut *self.lock();
        if let Some(event) = event {
            quic.handle_event(event);
        }
        if let Some(handshake) = handshake
            && let Some(amplification_budget) = handshake.amplification_budget
        {
            let is_validated = handshake.outcome.has_handshake_packet();
            handshake.amplification_budget = if is_validated {
                None
            } else {
                Some(amplification_budget.saturating_add(AMPLIFICATION_LIMIT * size))
            };
        }
        self.schedule();
    }

    /// Serves a client that has waited in the backlog.
    pub(crate) fn admit(&self, plan: &Plan, now: Instant) {
        self.lock().admit(plan, now);
        self.schedule();
    }

    /// Processes events and timers, and queues the output. Returns when to do so next, or `None` once the connection
    /// has ended.
    pub(crate) fn drive(self: &Arc<Self>, context: DriveContext<'_>) -> Option<Instant> {
        self.is_scheduled.store(false, Relaxed);
        // A request locks the connection when it is dropped, so new ones are started after the lock is released.
        let mut new_requests = Vec::new();
        let next = self.lock().drive(self, context, &mut new_requests);
        for request in new_requests {
            request.spawn();
        }
        next
    }

    /// Appends the connection's line for `show quic`.
    pub(crate) fn describe(&self, frontend: &str, local: SocketAddr, out: &mut String) {
        let State { quic, client, requests, .. } = &*self.lock();
        let local = SocketAddr::new(quic.local_ip().unwrap_or(local.ip()), local.port());
        let total = client.as_ref().map_or(0, CarriedClient::requests);
        describe(quic, (lb_wire::thread::index(), frontend), local, (total, requests.active), out);
    }
}

impl State {
    fn drive(
        &mut self,
        shared: &Arc<Connection>,
        context: DriveContext<'_>,
        new_requests: &mut Vec<NewRequest>,
    ) -> Option<Instant> {
        let DriveContext { acceptor, gate, endpoint, outbox, backlog, uploads, needs_review, now } = context;
        if self.quic.poll_timeout().is_some_and(|at| at <= now) {
            self.quic.handle_timeout(now);
        }
        let has_connected = self.process_events();
        if has_connected {
            if backlog.is_empty() && acceptor.can_admit(gate) {
                self.admit(&acceptor.plan, now);
            } else if let Some(handshake) = &mut self.handshake {
                handshake.deadline = None;
                backlog.push_back(shared.handle.0);
            }
        }

        if self.is_serving()
            && let Err(reason) = self.control.read(&mut self.quic)
        {
            self.fail(reason);
        }
        self.read_requests(shared, &acceptor.plan, now, |request, is_request_complete| {
            if is_request_complete { new_requests.push(request) } else { uploads.push((request, 0)) }
        });

        let deadline = self.check_lifetime(needs_review, now);
        self.announce_credit();
        self.adjust_send_window();
        self.control.flush(&mut self.quic);
        self.requests.flush(&mut self.quic);
        let reset_deadline = self.reset_truncated_streams(now);

        if let Some(Closure::With(reason)) = self.closure {
            self.quic.close(now, code(reason), Bytes::new());
        }
        let mut ends_now = matches!(self.closure, Some(Closure::Silently));
        if self.handshake.is_some() && self.quic.is_closed() {
            // Send the close once and skip the closing period. A failed handshake counts against no limit, so such
            // connections could otherwise accumulate.
            self.transmit(outbox, 1, now);
            ends_now = true;
        }
        if ends_now || self.quic.is_closed() {
            self.abandon();
        }

        while let Some(event) = self.quic.poll_endpoint_events() {
            // This event would free the handle for reuse. It is sent below instead, when the connection is removed.
            if event.is_drained() {
                continue;
            }
            if let Some(reply) = endpoint.handle_event(shared.handle, event) {
                self.quic.handle_event(reply);
            }
        }
        if ends_now || self.quic.is_drained() {
            self.lease_term = None;
            endpoint.handle_event(shared.handle, EndpointEvent::drained());
            let path = self.quic.stats().path;
            SENT_PACKETS.fetch_add(path.sent_packets, Relaxed);
            LOST_PACKETS.fetch_add(path.lost_packets, Relaxed);
            return None;
        }

        self.transmit(outbox, outbox.max_segments(acceptor.settings.uses_gso), now);
        if outbox.is_full() || self.quic.is_drained() {
            shared.schedule();
        }
        let earliest = [self.quic.poll_timeout(), deadline, reset_deadline].into_iter().flatten().min();
        Some(earliest.unwrap_or(now + self.limits.idle_timeout))
    }

    fn transmit(&mut self, outbox: &mut Outbox, max_segments: usize, now: Instant) {
        let mut amplification_budget =
            self.handshake.as_mut().and_then(|handshake| handshake.amplification_budget.as_mut());
        let mut write = |buffer: &mut Vec<u8>| {
            let Some(amplification_budget) = &mut amplification_budget else {
                return self.quic.poll_transmit(now, max_segments, buffer);
            };
            let segments = max_segments.min(**amplification_budget / usize::from(self.quic.current_mtu()));
            if segments == 0 {
                return None;
            }
            let transmit = self.quic.poll_transmit(now, segments, buffer)?;
            **amplification_budget = amplification_budget.saturating_sub(transmit.size);
            Some(transmit)
        };

        while !outbox.is_full() {
            if !outbox.add(&mut write) {
                break;
            }
        }
    }

    /// Returns whether the handshake has just completed.
    fn process_events(&mut self) -> bool {
        let mut has_connected = false;
        while let Some(event) = self.quic.poll() {
            match event {
                quinn_proto::Event::Connected => has_connected = true,
                quinn_proto::Event::ConnectionLost { reason: ConnectionError::TransportError(_) }
                    if self.handshake.is_none() =>
                {
                    Event::ConnectionError.count();
                }
                quinn_proto::Event::ConnectionLost { reason } => {
                    if let Some(handshake) = &mut self.handshake {
                        handshake.error = Some(reason);
                    }
                }
                quinn_proto::Event::Stream(StreamEvent::Readable { id }) if id.dir() == Dir::Uni => {
                    self.control.is_readable = true;
                }
                quinn_proto::Event::Stream(StreamEvent::Opened { dir: Dir::Uni }) => {
                    self.control.is_readable = true
                }
                quinn_proto::Event::Stream(StreamEvent::Readable { id }) => self.requests.readable.push(id),
                quinn_proto::Event::Stream(StreamEvent::Stopped { id, .. }) if id.dir() == Dir::Uni => {
                    self.fail(Code::ClosedCriticalStream);
                }
                quinn_proto::Event::Stream(StreamEvent::Stopped { id, .. }) => {
                    self.requests.abort(&mut self.quic, id, Code::RequestCancelled);
                }
                _ => {}
            }
        }
        has_connected
    }

    fn is_serving(&self) -> bool {
        self.client.is_some() && self.closure.is_none() && !self.quic.is_closed()
    }

    fn admit(&mut self, plan: &Plan, now: Instant) {
        let Some(handshake) = self.handshake.take() else { return };
        let admitted = match handshake.outcome.take() {
            // Read the clock only once, so that the connection rate and the session rate count the same second.
            Some(outcome) => clock::step(|| handshake.candidate.admit(outcome)),
            None => Err(Refusal::Unavailable),
        };

        match admitted {
            Ok(client) => {
                Event::Established.count();
                self.quic.set_receive_window(self.limits.windows.connection.into());
                self.lease_term = client.lease_term();
                self.client = Some(client);
                self.lifetime = Lifetime::starting_at(now);
                if !self.control.open(&mut self.quic, plan.http2.head) {
                    self.fail(Code::GeneralProtocolError);
                }
            }
            Err(refusal) => {
                Event::Refused.count();
                self.closure = Some(match refusal {
                    Refusal::Unavailable => Closure::With(Code::ExcessiveLoad),
                    Refusal::Denied => Closure::With(Code::RequestRejected),
                    Refusal::Silent => Closure::Silently,
                });
            }
        }
    }

    /// Closes the connection because the client has violated the protocol.
    fn fail(&mut self, reason: Code) {
        if self.closure.is_none() {
            self.closure = Some(Closure::With(reason));
            if let Some(client) = &mut self.client {
                client.count_glitch(false);
            }
            Event::ConnectionError.count();
        }
    }

    /// Ends everything that depends on the connection.
    fn abandon(&mut self) {
        if let Some(handshake) = self.handshake.take() {
            handshake.fail();
        }
        self.requests.abandon();
        // The connection counts against `maxconn` until its last request has ended.
        if self.requests.active == 0 {
            self.client = None;
        }
    }
}
