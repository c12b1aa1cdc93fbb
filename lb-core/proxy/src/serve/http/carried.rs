//! Client connections whose transport a module provides, as for HTTP/3. They are admitted, counted and logged like TCP
//! connections, and each request runs the same exchange code as an HTTP/2 stream.
//!
//! The module creates a [`Candidate`] for a client's first packet. After the handshake, [`Candidate::admit`] turns it
//! into a [`CarriedClient`]. For each request, the module then calls [`CarriedClient::open`] with a [`Carrier`], the
//! stream that transports the request and its response.

use super::multiplex::{NewStream, log_malformed};
use super::private::PrivatePool;
use super::work::{self, Work};
use crate::base::table::Event;
use crate::model::exchange::{Cause, Exchange, Phase, Session, Times};
use crate::model::plan::{Plan, current};
use crate::model::proxy::{Frontend, InitialAction, Listener, ProxyCounters, ProxyStats};
use crate::model::rule::{Ruleset, Verdict};
use crate::serve::arrival::{Counted, count_handshake};
use crate::serve::delivery;
use crate::serve::delivery::Rejection;
use crate::serve::trace;
use haproxy_cfg_parser::model::Timeouts;
use lb_tls::{Failure, quic};
use lb_wire::http::carrier::Carrier;
use lb_wire::http::defect::Defect;
use lb_wire::http::{Link, Request, h1, h2};
use lb_wire::lease::LeaseTerm;
use lb_wire::thread::{self, Counter, RateLimit};
use lb_wire::{clock, process};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Context;
use std::time::Instant;

/// Returns whether the connection and rate limits allow another client of `listener`.
pub fn has_room(plan: &Plan, frontend: &Frontend, listener: &Listener) -> bool {
    let session_rate = || frontend.stats.counters.rate(clock::millis(), |counters| &counters.sess_rate);
    [&plan.connections, &frontend.connections, &listener.connections].iter().all(|limit| !limit.is_full())
        && [&plan.connection_rate, &plan.session_rate, &plan.tls_rate]
            .iter()
            .all(|rate| rate.delay().is_none())
        && process::shortage::has_memory_for_client()
        && RateLimit::delay_at(frontend.rate_limit, session_rate).is_none()
}

/// Wakes the task when a connection ends, if a `maxconn` that applies to `listener` has been reached.
pub fn wake_on_free_capacity(plan: &Plan, frontend: &Frontend, listener: &Listener, cx: &mut Context<'_>) {
    for limit in [&plan.connections, &frontend.connections, &listener.connections] {
        // The call only registers the waker. `has_room` reports the state.
        let _ = limit.poll_ready(cx);
    }
}

/// A client that has not completed its handshake. Its address may be forged, so it is not counted yet.
pub struct Candidate(Exchange);

/// Reason why a client that has completed its handshake is not served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The listener was removed, or the VIP was lost, during the handshake.
    Unavailable,
    /// A rule rejected the client.
    Denied,
    /// A rule demands that the client is not notified.
    Silent,
}

impl Candidate {
    /// Creates a candidate. `ends` holds the source and destination addresses of its first packet.
    pub fn new(
        listener: Arc<Listener>,
        frontend: Arc<Frontend>,
        ends: (SocketAddr, SocketAddr),
    ) -> Box<Self> {
        let now = Instant::now();
        let wall = clock::wall_time(now);
        let session = Session::new(listener, (Some(ends.0), Some(ends.1)), now, wall);
        Box::new(Self(Exchange::new(Box::new(session), frontend, Times::begin(now, wall))))
    }

    /// Runs the `quic-initial` rules.
    pub fn initial_action(&mut self) -> InitialAction {
        let Some(extras) = &self.0.frontend.extras else { return InitialAction::Accept };
        for (action, condition) in &extras.quic_rules {
            let applies = condition.as_ref().is_none_or(|condition| condition.holds(&self.0));
            if applies && !self.0.has_failure() {
                if matches!(action, InitialAction::Drop | InitialAction::Reject) {
                    delivery::count_rejection(&self.0.frontend, Some(&self.0.session), Rejection::Rule);
                }
                return *action;
            }
        }
        if self.0.take_failure(None) { InitialAction::Reject } else { InitialAction::Accept }
    }

    /// Returns whether the client has connected to a VIP that this node is handing over or has lost.
    pub fn must_drain(&self) -> bool {
        let Session { listener, dst, .. } = &*self.0.session;
        listener.lease_for(*dst).is_some_and(|lease| !lease.is_accepting())
    }

    /// Records a handshake that has ended without a result from TLS, for example by a timeout. It is not logged,
    /// because the client's address may be forged.
    pub fn record_failure(&mut self, failure: &Failure) {
        // A reload may have replaced the listener during the handshake.
        let session = &mut *self.0.session;
        if let Some(frontend) = Listener::serving(&mut session.listener) {
            session.listener.handshakes.count(Some(failure));
            delivery::count_rejection(&frontend, Some(session), Rejection::Handshake(failure));
        }
    }

    /// Records the end of the TLS handshake.
    fn record_handshake(&mut self, plan: &Plan, outcome: quic::Outcome) -> Option<Failure> {
        let Exchange { session, frontend, number, .. } = &mut self.0;
        let was_resumed = outcome.failure.is_none().then_some(outcome.info.resumed);
        count_handshake(plan, frontend, &session.listener, was_resumed, outcome.stapled);
        session.tls = Some(Arc::new(outcome.info));
        *number = process::live().next_exchange();
        session.end_handshake();
        session.fault = outcome.failure.as_ref().map(Failure::fault);
        session.listener.handshakes.count(outcome.failure.as_ref());
        if let Some(failure) = &outcome.failure {
            delivery::count_rejection(frontend, Some(session), Rejection::Handshake(failure));
        }
        outcome.failure
    }

    fn log(&mut self, reason: &str) {
        self.0.termination.cause = Cause::Proxy;
        self.0.termination.phase = Phase::Request;
        crate::model::log::refused(&self.0, reason, Instant::now());
        if self.0.session.fault.is_some() {
            trace::end_as_rejected(&mut self.0, reason);
        }
    }

    fn run_rules(
        &mut self,
        rules: &Ruleset,
        denial_counter: fn(&ProxyCounters) -> &Counter,
    ) -> Result<(), Refusal> {
        let verdict = trace::run_connection_rules(rules, &mut self.0);
        let Exchange { session, frontend, last_rule, .. } = &mut self.0;
        if let Some(place) = last_rule.take() {
            session.last_rule = Some(place);
        }
        // No PROXY header can precede the handshake, so a rule that demands one refuses the client.
        if matches!(verdict, Verdict::Continue | Verdict::Accept)
            && !session.expects.proxy
            && !session.expects.netscaler
        {
            return Ok(());
        }

        denial_counter(frontend.stats.counters.mine()).inc();
        delivery::count_rejection(frontend, Some(session), Rejection::Rule);
        session.listener.count(|counters| denial_counter(counters).inc());
        Err(if matches!(verdict, Verdict::SilentDrop { .. }) { Refusal::Silent } else { Refusal::Denied })
    }

    /// Takes the result of the TLS handshake, and runs the connection and session rules that are now in effect.
    /// The caller first waits for [`has_room`].
    ///
    /// # Errors
    /// Fails if the connection must be closed.
    pub fn admit(mut self: Box<Self>, outcome: quic::Outcome) -> Result<CarriedClient, Refusal> {
        let plan = current::plan().ok_or(Refusal::Unavailable)?;
        let frontend = Listener::serving(&mut self.0.session.listener).ok_or(Refusal::Unavailable)?;
        self.0.frontend = Arc::clone(&frontend);
        if let Some(failure) = self.record_handshake(&plan, outcome) {
            self.log(&failure.to_string());
            return Err(Refusal::Denied);
        }

        let Session { listener, dst, .. } = &*self.0.session;
        let term = match listener.lease_for(*dst) {
            Some(lease) => Some(LeaseTerm::of(lease).ok_or(Refusal::Unavailable)?),
            None => None,
        };
        let counted = Counted::new(&plan, listener, &frontend);
        self.0.session.number = crate::serve::arrival::next_number();
        self.run_rules(&frontend.rules.tcp_request_connection, |counters| &counters.dcon)?;
        if let Err(refusal) = self.run_rules(&frontend.rules.tcp_request_session, |counters| &counters.dses) {
            // HAProxy logs this text, because no connection error has occurred.
            self.log("Success");
            return Err(refusal);
        }

        let mut session = self.0.session;
        counted.count_session(&plan, Some(&session));
        session.count_tracked(&[(Event::Session, 1)]);
        let counters = frontend.stats.counters.mine().protocols();
        counters.h3sess.inc();
        counters.h3_open_connections.inc();
        // As over HTTP/2, start at 1 so that `http-reuse safe` and `http_first_req` treat no stream as a first request.
        session.requests = 1;
        session.vars.share();
        Ok(CarriedClient {
            last_request_at: session.accepted,
            session,
            private: PrivatePool::default(),
            term: term.map(Arc::new),
            stats: Arc::clone(&frontend.stats),
            defect: None,
            _counted: counted,
        })
    }
}

/// An admitted connection. It counts against `maxconn` until it is dropped.
pub struct CarriedClient {
    session: Box<Session>,
    private: PrivatePool,
    /// This node's lease on the VIP to which the client has connected, if any.
    term: Option<Arc<LeaseTerm>>,
    last_request_at: Instant,
    stats: Arc<ProxyStats>,
    /// The defect of a malformed request that has not been logged yet.
    defect: Option<Defect>,
    _counted: Counted,
}

/// The storage for a request head that is being decoded.
pub struct RequestHead(Box<Work>);

impl Default for RequestHead {
    fn default() -> Self {
        Self(work::take_bare())
    }
}

impl RequestHead {
    /// Returns the request, which is initially empty.
    pub fn request(&mut self) -> &mut Request {
        &mut self.0.parts.get_or_insert_default().request
    }
}

/// A request whose exchange has not started.
pub struct NewRequest(NewStream);

impl NewRequest {
    /// Starts the exchange in a task of its own.
    pub fn spawn(self) {
        self.0.spawn();
    }
}

impl CarriedClient {
    /// Returns the timeouts of the frontend.
    pub fn timeouts(&mut self) -> Timeouts {
        Listener::with_frontend(&mut self.session.listener, |frontend| frontend.timeouts).unwrap_or_default()
    }

    /// Returns the number of requests so far, without the 1 at which the session's count starts.
    pub fn requests(&self) -> u64 {
        self.session.requests.saturating_sub(1)
    }

    /// Returns whether the connection must close at once, because the VIP was lost or the process has stopped.
    pub fn must_abort(&self) -> bool {
        thread::phase() == thread::Phase::Stopped || self.term.as_ref().is_some_and(|term| term.is_over())
    }

    /// Returns whether a reload has removed the listener, or has changed the checks that the handshake passed.
    pub fn is_outdated(&mut self) -> bool {
        Listener::with_frontend(&mut self.session.listener, |_| ()).is_none()
            || self.session.listener.is_closing()
    }

    /// Returns whether the connection must take no further requests, because of a reload, a soft stop or a handover.
    pub fn must_drain(&mut self) -> bool {
        self.is_outdated()
            || thread::must_close(self.session.number)
            || self.term.as_ref().is_some_and(|term| term.is_draining())
    }

    /// Returns the time until which new requests are still served during a soft stop or a handover of the VIP, counted
    /// from `now`. Returns `None` if neither is in progress, or if a reload has outdated the connection.
    pub fn handover_deadline(&mut self, now: Instant) -> Option<Instant> {
        (self.must_drain() && !self.is_outdated()).then(|| now + super::multiplex::HANDOVER_GRACE_PERIOD)
    }

    /// Returns the lease term if the client has connected to a VIP. While the caller holds the term, a handover of that
    /// VIP counts the connection as not yet drained.
    pub fn lease_term(&self) -> Option<Arc<LeaseTerm>> {
        self.term.clone()
    }

    /// Keeps the defect of a `head` that could not be decoded, for the next call to [`Self::count_glitch`] to log.
    #[cold]
    pub fn keep_defect(&mut self, head: &mut RequestHead) {
        self.defect = head.request().defect;
    }

    /// Counts a violation of the protocol, and logs it if it concerns a request.
    pub fn count_glitch(&mut self, is_request: bool) {
        self.session.count_tracked(&[(Event::Glitch, 1)]);
        let defect = self.defect.take().unwrap_or_default();
        if is_request {
            log_malformed(&mut self.session, defect);
        }
    }

    /// Prepares the exchange of a decoded request. `options` is `None` if the request gets a 400 response.
    pub fn open(
        &mut self,
        plan: Arc<Plan>,
        (head, options): (RequestHead, Option<h1::Connection>),
        stream_id: u64,
        carrier: Box<dyn Carrier>,
    ) -> NewRequest {
        self.stats.counters.mine().protocols().h3req.inc();
        self.session.stream_id = stream_id as u32;
        let stream = NewStream {
            link: Link::Stream(h2::Stream::carried_by(carrier)),
            session: self.session.clone(),
            private: self.private.clone(),
            plan,
            lease_term: self.term.clone(),
            head: options,
            since: std::mem::replace(&mut self.last_request_at, clock::now()),
            work: head.0,
        };
        self.session.requests += 1;
        NewRequest(stream)
    }
}

impl Drop for CarriedClient {
    fn drop(&mut self) {
        // The addition wraps, and so decrements the gauge.
        self.stats.counters.mine().protocols().h3_open_connections.add(u64::MAX);
    }
}
