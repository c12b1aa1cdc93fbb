//! UDP sessions: access rules, server selection, counters and the log line.
//!
//! A *session* consists of the datagrams between one client address and one server. This file performs no I/O for it.
//! The module that owns the sockets calls [`SessionFactory::open`] for a new client, reports the traffic to the
//! resulting [`DatagramSession`], and calls [`SessionFactory::adopt`] for each session after a reload.

use crate::base::check::Event;
use crate::base::table::Event as TableEvent;
use crate::model::exchange::{Cause, Exchange, Meter, Phase, Session, Times};
use crate::model::proxy::deliveries::Delivery;
use crate::model::proxy::{Backend, Frontend, InBackend, Listener};
use crate::model::rule::Verdict;
use crate::model::server::{Server, Slot};
use crate::serve::delivery;
use crate::serve::delivery::Rejection;
use crate::upstream::admission::{Admission, admit};
use crate::upstream::attempts::Attempts;
use lb_wire::connect::Route;
use lb_wire::process::shortage::{self, Memory};
use lb_wire::sessions::{Entry, Stage};
use lb_wire::thread::{Limit, PhaseWatch};
use lb_wire::{clock, process};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant, SystemTime};

/// Time after which a datagram without a response counts as lost, however long its session lasts.
const MAX_SILENCE: Duration = Duration::from_secs(4);

/// Keeps the socket of a loopback VIP from receiving while another node holds that VIP. The nodes then run on one
/// machine, and the kernel would otherwise spread the clients over all of them.
#[derive(Debug, Default)]
pub struct Standby {
    is_standby: bool,
}

impl Standby {
    /// Applies the current state of the listener's lease.
    pub fn update(&mut self, listener: &Listener, socket: &socket2::Socket) {
        let is_loopback = listener.bound.is_some_and(|address| address.ip().is_loopback());
        let is_standby = is_loopback && listener.permit.as_ref().is_some_and(|lease| !lease.is_granted());
        if self.is_standby != is_standby {
            self.is_standby = is_standby;
            lb_wire::sys::datagram::set_receiving(socket, !is_standby);
        }
    }
}

/// Reason why a client's datagram starts no session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The `maxconn` of the section or of the listener was reached.
    Full,
    /// A rule rejected the client.
    Denied,
    /// No server is up and below its `maxconn`.
    NoServer,
}

/// The datagrams between one client address and one server.
pub struct DatagramSession {
    exchange: Exchange,
    server: Arc<Server>,
    /// Value of [`Server::address_changes`] when the server was selected.
    address_changes: u32,
    meter: Meter,
    entry: Entry,
    /// Counts the session against the server's `maxconn`.
    _slot: Slot,
    backend_guard: InBackend,
    frontend_guard: FrontendGuard,
    /// Value of [`SessionFactory::tracking`] when the session started.
    tracking: u64,
    /// The time of the client's oldest datagram that is neither answered nor counted as lost.
    silent_since: Option<Instant>,
}

/// Counts a session for its listener and frontend. Sessions do not count against the global `maxconn`, so that a
/// flood of datagrams cannot lock out TCP clients.
struct FrontendGuard {
    listener: Arc<Limit>,
    frontend: Arc<Frontend>,
}

impl FrontendGuard {
    fn new(listener: &Listener, frontend: &Arc<Frontend>) -> Self {
        listener.connections.enter();
        frontend.connections.enter();
        let stats = &frontend.stats;
        let current = stats.current.fetch_add(1, Relaxed) + 1;
        stats.current_max.fetch_max(current, Relaxed);
        Self { listener: Arc::clone(&listener.connections), frontend: Arc::clone(frontend) }
    }
}

impl Drop for FrontendGuard {
    fn drop(&mut self) {
        self.frontend.stats.current.fetch_sub(1, Relaxed);
        self.frontend.connections.leave();
        self.listener.leave();
    }
}

/// The configuration under which new sessions start.
pub struct SessionFactory<'a> {
    /// The listener that received the datagram.
    pub listener: &'a Arc<Listener>,
    /// The listener's frontend.
    pub frontend: &'a Arc<Frontend>,
    /// Generation of the configuration, for `show sess`.
    pub generation: u64,
    /// Hash of the `track-sc` rules and the identities of their tables.
    pub tracking: u64,
    /// The task to wake when an operator ends a session.
    pub task: &'a PhaseWatch,
}

impl SessionFactory<'_> {
    /// Creates the exchange of a new client, and runs the `tcp-request connection` rules on it.
    fn begin_exchange(&self, src: SocketAddr, dst: SocketAddr, now: Instant) -> Result<Exchange, Refusal> {
        let wall = SystemTime::now();
        let session = Box::new(Session::new(Arc::clone(self.listener), (Some(src), Some(dst)), now, wall));
        let mut exchange = Exchange::new(session, Arc::clone(self.frontend), Times::begin(now, wall));
        exchange.number = process::live().next_exchange();
        self.run_rules(&mut exchange)?;
        Ok(exchange)
    }

    fn run_rules(&self, exchange: &mut Exchange) -> Result<(), Refusal> {
        let verdict = self.frontend.rules.tcp_request_connection.run(exchange);
        // No datagram carries a PROXY header, so a rule that demands one refuses the client.
        let expects = exchange.session.expects;
        if matches!(verdict, Verdict::Continue | Verdict::Accept) && !expects.proxy && !expects.netscaler {
            return Ok(());
        }
        self.frontend.stats.counters.mine().dcon.inc();
        self.listener.count(|counters| counters.dcon.inc());
        delivery::count_rejection(self.frontend, Some(&exchange.session), Rejection::Rule);
        Err(Refusal::Denied)
    }

    /// Records a client's datagram that is dropped because of its size.
    pub fn record_oversized(&self, src: SocketAddr) {
        self.record_refusal(src, "A datagram exceeded 'accepted-payload-size'.");
    }

    fn record_refusal(&self, src: SocketAddr, reason: &str) {
        delivery::count_rejected_client(self.frontend, self.listener, Some(src), Rejection::Invalid(&reason));
    }

    /// Starts a session. If it continues a session on the server named `previous`, it is exempt from `maxconn` and
    /// keeps that server while it is up.
    ///
    /// # Errors
    /// Fails if the datagram must be dropped.
    pub fn open(
        &self,
        (src, dst): (SocketAddr, SocketAddr),
        previous: Option<&str>,
        now: Instant,
    ) -> Result<DatagramSession, Refusal> {
        let counters = self.frontend.stats.counters.mine();
        let millis = clock::at(now);
        counters.conn_tot.inc();
        counters.conn_rate.add(1, millis);
        self.listener.count(|counters| counters.conn_tot.inc());
        if previous.is_none()
            && (self.frontend.connections.is_full()
                || self.listener.connections.is_full()
                || shortage::memory() == Memory::Critical)
        {
            self.record_refusal(src, "A new client exceeded 'maxconn' or the memory limit.");
            return Err(Refusal::Full);
        }

        let frontend_guard = FrontendGuard::new(self.listener, self.frontend);
        let mut exchange = self.begin_exchange(src, dst, now)?;
        exchange.session.count_tracked(&[(TableEvent::Session, 1)]);
        exchange.times.request = Some(now);
        let backend = self.frontend.switch(&exchange).ok_or(Refusal::NoServer)?;
        exchange.enter(Arc::clone(&backend));
        self.listener.count(|counters| counters.sess_tot.inc());
        exchange.count(|counters| {
            counters.sess_tot.inc();
            counters.sess_rate.add(1, millis);
        });
        let backend_guard = InBackend::new(Arc::clone(&backend));

        let Some((server, slot)) = select_server(&backend, &mut exchange, previous) else {
            backend.stats.counters.mine().econ.inc();
            exchange.termination.cause = Cause::Server;
            exchange.termination.phase = Phase::Connect;
            exchange.notify_observers(now);
            crate::model::log::emit(&exchange, now, &mut Vec::new());
            delivery::count(&exchange, Delivery::ConnectFailed, 0);
            return Err(Refusal::NoServer);
        };

        // Update the server's session statistics. UDP has no retries, so this is always a first attempt.
        Attempts::default().count(&backend, &server, millis);
        exchange.server = Some(Arc::clone(&server));
        exchange.times.dequeued = Some(now);
        exchange.times.connected = Some(now);
        backend.store_sticky_server(&mut exchange);
        let entry = self.register(&exchange, &backend, &server);
        Ok(DatagramSession {
            exchange,
            address_changes: server.address_changes(),
            server,
            meter: Meter::default(),
            entry,
            _slot: slot,
            backend_guard,
            frontend_guard,
            tracking: self.tracking,
            silent_since: None,
        })
    }

    /// Moves a session of a replaced configuration to this one, without counting or logging it. Returns false if its
    /// server or the keys that it tracks have changed, so that it must start again.
    ///
    /// # Errors
    /// Fails if the reload has changed the rules, and they reject the client.
    pub fn adopt(
        &self,
        session: &mut DatagramSession,
        (src, dst): (SocketAddr, SocketAddr),
    ) -> Result<bool, Refusal> {
        let old = &session.server;
        let exchange = &mut session.exchange;
        let may_continue = session.tracking == self.tracking
            && old.address_changes() == session.address_changes
            && Arc::ptr_eq(&exchange.frontend.stats, &self.frontend.stats)
            && Arc::ptr_eq(&session.frontend_guard.listener, &self.listener.connections);
        let Some(backend) = self.frontend.switch(exchange) else { return Ok(false) };
        if !may_continue || exchange.has_failure() {
            return Ok(false);
        }
        let is_same = |server: &Arc<Server>| server.is_up_or_in_panic() && server.address() == old.address();
        let Some(server) = backend.servers.find(&old.name).filter(is_same) else { return Ok(false) };

        let listener = std::mem::replace(&mut exchange.session.listener, Arc::clone(self.listener));
        exchange.frontend = Arc::clone(self.frontend);
        // A reload that changes the admission rules marks the old listener as closing. If any listener between the
        // session's and the current one has that mark, run the current rules.
        let mut listener_chain =
            std::iter::successors(Some(listener), |listener| listener.successor.load_full());
        if listener_chain.any(|listener| listener.is_closing()) {
            // Restore the socket's addresses and clear the variables, which the old rules may have set. The session
            // keeps its sticky counters, so `track-sc` does not count it again.
            exchange.session.ends = (Some(src), Some(dst));
            (exchange.session.src, exchange.session.dst) = exchange.session.ends;
            exchange.session.vars.clear();
            self.run_rules(exchange)?;
        }

        session.entry = self.register(exchange, &backend, &server);
        session.backend_guard.follow(&backend);
        session.frontend_guard.frontend = Arc::clone(self.frontend);
        exchange.backend = Some(backend);
        exchange.server = Some(Arc::clone(&server));
        // The slot stays with the old server, whose load counts against the one that replaces it.
        session.address_changes = server.address_changes();
        session.server = server;
        Ok(true)
    }

    /// Adds a session to the table of `show sess`.
    fn register(&self, exchange: &Exchange, backend: &Arc<Backend>, server: &Arc<Server>) -> Entry {
        let entry = Entry::of(exchange.row(self.generation), self.task);
        entry.in_backend(backend);
        entry.at_server(server, 0);
        entry.enter(Stage::Data);
        entry
    }
}

/// Selects a server and reserves a slot on it. The server named `previous` is preferred while it is up.
fn select_server(
    backend: &Arc<Backend>,
    exchange: &mut Exchange,
    previous: Option<&str>,
) -> Option<(Arc<Server>, Slot)> {
    let find_usable = |name: &str| {
        backend
            .servers
            .load()
            .iter()
            .find(|server| server.name == name && server.is_up_or_in_panic())
            .cloned()
    };
    let preferred = previous.and_then(find_usable).or_else(|| backend.server_by_rules(exchange));
    let direct = backend.sticky_server(preferred, exchange);

    // A datagram never waits in a queue.
    let admission = admit(backend, exchange, direct.as_ref(), None);
    if exchange.take_failure(None) {
        return None;
    }
    let Admission::Slot(slot) = admission else { return None };
    let server = Arc::clone(slot.server()?);
    Some((server, slot))
}

impl DatagramSession {
    /// Returns the selected server.
    pub fn server(&self) -> &Arc<Server> {
        &self.server
    }

    /// Returns the addresses between which the server's socket must be opened.
    pub fn route(&self) -> Route<'_> {
        self.server.route(&self.exchange)
    }

    /// Returns whether the session was admitted by `frontend`, rather than by one that a reload has replaced.
    pub fn belongs_to(&self, frontend: &Arc<Frontend>) -> bool {
        Arc::ptr_eq(&self.exchange.frontend, frontend)
    }

    /// Returns whether the server is still up at the address that it had when it was selected.
    pub fn is_server_usable(&self) -> bool {
        self.server.is_up_or_in_panic()
            && self.server.address_changes() == self.address_changes
            && !self.server.retired.load(Relaxed)
    }

    /// Returns `true` once after an operator has killed the session. The caller must then close it.
    pub fn take_kill(&self) -> bool {
        self.entry.kill_watch().take_kill()
    }

    /// Counts forwarded bytes, from and to the client.
    pub fn count(&mut self, bytes_in: usize, bytes_out: usize) {
        let exchange = &mut self.exchange;
        exchange.bytes_in += bytes_in as u64;
        exchange.bytes_out += bytes_out as u64;
        self.meter.flush(exchange, exchange.bytes_in, exchange.bytes_out);
    }

    /// Records whether the server responded to a datagram that was sent at `sent_at`.
    pub fn observe(&mut self, sent_at: Instant, has_failed: bool, now: Instant) {
        self.server.observe(if has_failed { Event::NotConnected } else { Event::Connected });
        let Some(backend) = &self.exchange.backend else { return };
        backend.balance.record_latency(&self.server, sent_at, has_failed);
        if has_failed {
            backend.stats.counters.mine().econ.inc();
            self.server.counters.mine().econ.inc();
        } else {
            self.exchange.times.response.get_or_insert(now);
            self.silent_since = None;
        }
    }

    /// Records that the server has responded, or that a datagram needs no response.
    #[inline]
    pub fn record_success(&self) {
        delivery::count(&self.exchange, Delivery::Served, 0);
    }

    /// Records a response that is dropped because of its size.
    pub fn record_oversized_response(&self) {
        delivery::count(&self.exchange, Delivery::BadResponse, 0);
    }

    /// Records a datagram to which the server may respond.
    #[inline]
    pub fn record_request(&mut self, now: Instant) {
        self.silent_since.get_or_insert(now);
    }

    /// Counts a datagram that has had no response for too long. `is_response_due` is true with `proxy-responses`.
    pub fn check_silence(&mut self, is_response_due: bool, now: Instant) {
        if self.silent_since.is_some_and(|since| now.saturating_duration_since(since) >= MAX_SILENCE) {
            self.stop_waiting(is_response_due);
        }
    }

    /// Like [`Self::check_silence`], however short the silence has been.
    pub fn stop_waiting(&mut self, is_response_due: bool) {
        if self.silent_since.take().is_none() {
            return;
        }
        if is_response_due {
            self.count_silence(Delivery::BadResponse);
        } else if self.exchange.frontend.stats.regular_clients.is_empty() {
            delivery::count(&self.exchange, Delivery::Unconfirmed, 0);
        } else {
            self.count_silence(Delivery::Stalled);
        }
    }

    /// Counts a `loss`. A server may ignore a datagram because it does not understand the client.
    fn count_silence(&self, loss: Delivery) {
        delivery::count(&self.exchange, delivery::unless_stray(&self.exchange, loss), 0);
    }

    /// Ends and logs the session.
    pub fn close(mut self, cause: Cause, now: Instant) {
        if cause == Cause::ServerTimeout && self.silent_since.is_some() {
            self.count_silence(Delivery::BadResponse);
        }
        let exchange = &mut self.exchange;
        if cause != Cause::Normal {
            exchange.termination.cause = cause;
            exchange.termination.phase = Phase::Data;
        }
        if matches!(cause, Cause::Server | Cause::Resource) {
            delivery::count(exchange, Delivery::ConnectFailed, 0);
        }

        let times = exchange.times.stage_times(now);
        if let Some(backend) = &exchange.backend {
            times.count(backend.stats.counters.mine(), backend.stats.counters.shared_count());
        }
        times.count(self.server.counters.mine(), self.server.counters.shared_count());
        exchange.notify_observers(now);
        crate::model::log::emit(exchange, now, &mut Vec::new());
    }
}
