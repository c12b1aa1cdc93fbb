//! Decides whether the first packet of a connection is accepted, refused, dropped or answered with a Retry, which makes
//! the client prove its address (RFC 9000, section 8.1). The `quic-initial` rules, the connection limits and the number
//! of unfinished (half-open) handshakes determine the result.

use crate::connection::Handshake;
use crate::crypto::{OutcomeSlot, Secret, Tls};
use crate::report::{Event, HalfOpen, recent_failures};
use crate::send_buffer::Pressure;
use crate::settings::Settings;
use crate::unstarted::Unstarted;
use haproxy_cfg_parser::model::BindOptions;
use lb_proxy::base::gate::GateWatch;
use lb_proxy::model::plan::{Plan, current};
use lb_proxy::model::proxy::{Frontend, InitialAction, Listener};
use lb_proxy::serve::http::carried::{Candidate, has_room};
use lb_tls::Failure;
use lb_wire::thread::handshake_queue::Ticket;
use lb_wire::thread::{Phase, is_in_grace_period, is_superseded, phase};
use quinn_proto::{Endpoint, Incoming, ServerConfig, Transmit};
use std::cell::Cell;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Maximum number of unfinished handshakes in the process.
const MAX_HALF_OPEN: u64 = 4096;

/// Maximum duration of a handshake, whatever the frontend's timeouts are.
const MAX_HANDSHAKE_TIME: Duration = Duration::from_secs(30);

/// Maximum size of the further datagrams that are buffered for one [`Unstarted`] client, and for all those of a socket.
const MAX_BUFFERED: u64 = 64 << 10;
const MAX_BUFFERED_TOTAL: u64 = 8 << 20;

pub(crate) struct Acceptor {
    pub(crate) listener: Arc<Listener>,
    pub(crate) frontend: Arc<Frontend>,
    pub(crate) plan: Arc<Plan>,
    pub(crate) settings: Settings,
    pub(crate) local: SocketAddr,
    /// The key that protects Retry tokens.
    token_key: Arc<Secret>,
    /// Whether the socket's send buffer is filling.
    pressure: Pressure,
    has_sent_retry: Cell<bool>,
}

pub(crate) enum Decision {
    Accept(Box<Unstarted>),
    /// No connection is created. The packet, if any, is a Retry or a refusal.
    Respond(Option<Transmit>),
}

/// Returns the options of `listener`. During a reload, `plan` may not contain this listener, so another one with the
/// same address is used.
pub(crate) fn options_of<'a>(plan: &'a Plan, listener: &Listener) -> Option<&'a BindOptions> {
    let mut specs =
        plan.binds.iter().filter(|spec| spec.options.is_quic() && spec.listener.address == listener.address);
    let exact = specs.clone().find(|spec| std::ptr::eq(&*spec.listener, listener));
    exact.or_else(|| specs.next()).map(|spec| &spec.options)
}

fn settings_of(plan: &Plan, listener: &Listener, pressure: &Pressure) -> Option<Settings> {
    Settings::new(&plan.config.global, options_of(plan, listener)?, pressure.clone()).ok()
}

impl Acceptor {
    pub(crate) fn new(
        mut listener: Arc<Listener>,
        local: SocketAddr,
        token_key: Arc<Secret>,
        pressure: Pressure,
    ) -> Option<Self> {
        let frontend = Listener::current(&mut listener)?;
        let plan = current::plan()?;
        let settings = settings_of(&plan, &listener, &pressure)?;
        Some(Self {
            settings,
            listener,
            frontend,
            plan,
            local,
            token_key,
            pressure,
            has_sent_retry: Cell::new(false),
        })
    }

    /// Adopts the configuration of a reload. Returns whether there was one.
    pub(crate) fn follow_reload(&mut self) -> bool {
        let mut has_changed = current::refresh(&mut self.plan);
        if let Some(frontend) = Listener::current(&mut self.listener) {
            has_changed |= !Arc::ptr_eq(&frontend, &self.frontend);
            self.frontend = frontend;
        }
        if has_changed && let Some(settings) = settings_of(&self.plan, &self.listener, &self.pressure) {
            self.settings = settings;
        }
        has_changed
    }

    /// Returns whether a reload has removed the listener, or the process is stopping.
    pub(crate) fn is_closing(&self) -> bool {
        let phase = phase();
        let is_stopping = if is_superseded() {
            // A new worker has taken over. A client returns its Retry token to the worker that issued it, so a worker
            // that has sent a Retry keeps accepting during the grace period.
            !(self.has_sent_retry.get() && is_in_grace_period())
        } else {
            phase == Phase::Draining && !self.listener.outlasts_draining()
        };
        self.listener.is_retired() || phase == Phase::Stopped || is_stopping
    }

    fn is_paused(&self) -> bool {
        phase() == Phase::Paused || !self.frontend.gate.is_open()
    }

    /// Returns whether a client that has completed its handshake can leave the backlog. As over TCP, a closing
    /// listener empties its backlog regardless of the limits.
    pub(crate) fn can_admit(&self, gate: &mut GateWatch) -> bool {
        let is_open = gate.is_open(&self.frontend.gate) && phase() != Phase::Paused;
        self.is_closing() || is_open && has_room(&self.plan, &self.frontend, &self.listener)
    }

    pub(crate) fn config(&self, tls: Tls) -> Arc<ServerConfig> {
        let mut config = ServerConfig::new(Arc::new(tls), self.token_key.clone());
        config.transport_config(Arc::clone(&self.settings.transport));
        config.incoming_buffer_size(MAX_BUFFERED).incoming_buffer_size_total(MAX_BUFFERED_TOTAL);
        Arc::new(config)
    }

    fn action(&self, candidate: &mut Candidate, incoming: &Incoming, local: SocketAddr) -> InitialAction {
        // Drop instead of refusing, so that the client retransmits. By then a connection slot may be free, or another
        // node may hold the virtual IP address.
        if self.settings.rejects_privileged_ports && incoming.remote_address().port() < 1024
            || self.listener.lease_for(Some(local)).is_some_and(|lease| !lease.is_accepting())
        {
            return InitialAction::Drop;
        }
        if !has_room(&self.plan, &self.frontend, &self.listener) {
            candidate.record_failure(&Failure::Full);
            return InitialAction::Drop;
        }

        let is_open = !self.is_closing() && !self.is_paused();
        let half_open = HalfOpen::count();
        let is_validated = incoming.remote_address_validated();
        // Require a Retry under load, so that forged addresses cannot use up the half-open slots or cause unlimited TLS
        // work. `recent_failures(0)` reads this second's count of failed handshakes without adding to it.
        let is_flooded =
            half_open + recent_failures(0) >= self.settings.retry_threshold.min(MAX_HALF_OPEN / 2);
        match candidate.initial_action() {
            InitialAction::Drop => InitialAction::Drop,
            InitialAction::Reject => InitialAction::Reject,
            _ if !is_open => InitialAction::Reject,
            action if !is_validated && (action == InitialAction::Retry || is_flooded) => InitialAction::Retry,
            _ if half_open >= MAX_HALF_OPEN => {
                candidate.record_failure(&Failure::Full);
                InitialAction::Drop
            }
            _ => InitialAction::Accept,
        }
    }

    /// Accepts a connection, or writes the response to its first datagram, of `size` bytes, to `buffer`.
    pub(crate) fn decide(
        &self,
        endpoint: &mut Endpoint,
        incoming: Incoming,
        size: usize,
        buffer: &mut Vec<u8>,
        now: Instant,
    ) -> Decision {
        // As over TCP, both ends of an IPv4 connection to a dual-stack socket have the form `::ffff:192.0.2.1`.
        let local_ip = match incoming.local_ip().unwrap_or(self.local.ip()) {
            IpAddr::V4(ip) if self.local.is_ipv6() => ip.to_ipv6_mapped().into(),
            ip => ip,
        };
        let local = SocketAddr::new(local_ip, self.local.port());
        let addresses = (incoming.remote_address(), local);
        let mut candidate = Candidate::new(Arc::clone(&self.listener), Arc::clone(&self.frontend), addresses);

        let (event, response) = match self.action(&mut candidate, &incoming, local) {
            InitialAction::Accept => return Decision::Accept(self.accept(incoming, size, candidate, now)),
            InitialAction::Reject => (Event::Refused, Some(endpoint.refuse(incoming, buffer))),
            InitialAction::Retry => {
                self.has_sent_retry.set(true);
                match endpoint.retry(incoming, buffer) {
                    Ok(response) => (Event::Retry, Some(response)),
                    Err(error) => {
                        endpoint.ignore(error.into_incoming());
                        (Event::Retry, None)
                    }
                }
            }
            InitialAction::Drop => {
                endpoint.ignore(incoming);
                (Event::Dropped, None)
            }
        };
        event.count();
        Decision::Respond(response)
    }

    fn accept(
        &self,
        incoming: Incoming,
        size: usize,
        candidate: Box<Candidate>,
        now: Instant,
    ) -> Box<Unstarted> {
        let outcome = OutcomeSlot::default();
        let destination = incoming.local_ip().unwrap_or(self.local.ip());
        let tls = Tls::new(
            self.listener.tls.clone(),
            outcome.clone(),
            self.settings.limits,
            self.plan.http2.head,
            destination,
        );
        let config = self.config(tls);

        let timeouts = &self.frontend.timeouts;
        let limit = timeouts.client_hs.or(timeouts.client).filter(|time| !time.is_zero());
        let deadline = now + limit.unwrap_or(MAX_HANDSHAKE_TIME).min(MAX_HANDSHAKE_TIME);
        let handshake = Box::new(Handshake {
            candidate,
            outcome,
            deadline: Some(deadline),
            // Until the client's address is validated, lb may only send in proportion to what it has received.
            amplification_budget: (!incoming.remote_address_validated()).then_some(0),
            error: None,
            _half_open_guard: HalfOpen::new(),
        });

        Box::new(Unstarted {
            incoming,
            config,
            limits: self.settings.limits,
            handshake,
            local: SocketAddr::new(destination, self.local.port()),
            size,
            ticket: Ticket::default(),
        })
    }
}
