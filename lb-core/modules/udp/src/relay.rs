//! The session table of one listening socket, and the forwarding of datagrams through it.
//!
//! A session binds a *flow* (a client's address and the local address) to one server, and has a socket that is
//! connected to that server. A session's *key* is its index in the table, and also its socket's token in the epoll
//! set. A periodic *sweep* closes the sessions that have timed out. Without an explicit `maxconn`, finished sessions are
//! *evicted* before the table is full, or else one-way sessions.

use crate::section::{self, Outcome, Section};
use crate::send_buffer::SendBuffer;
use lb_proxy::model::exchange::Cause;
use lb_proxy::model::plan::current;
use lb_proxy::model::proxy::{Frontend, Listener};
use lb_proxy::serve::datagram::{DatagramSession, Refusal, SessionFactory};
use lb_wire::connect::dial_datagram;
use lb_wire::lease::ListenLease;
use lb_wire::net::ServerAddress;
use lb_wire::sys::datagram::{BATCH_SIZE, Batch, EMSGSIZE, Epoll, Outgoing};
use lb_wire::thread::{Phase, PhaseWatch, phase};
use slab::Slab;
use socket2::Socket;
use std::collections::HashMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Bounds of the interval at which expired sessions are removed.
const MIN_SWEEP_INTERVAL: Duration = Duration::from_millis(10);
const MAX_SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of sockets that sessions without responses share.
const MAX_SHARED_SOCKETS: usize = 16;

/// Eviction starts when less than this fraction of the table is free, which leaves room for the section's other
/// sockets. It ends the same fraction of a socket's sessions, so that few clients pay for a scan of the table.
const EVICTION_DIVISOR: u32 = 16;

/// The client's address and the local address to which it sends.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Flow {
    client: SocketAddr,
    local: SocketAddr,
}

/// Restores the IPv4 addresses that a socket of both families reports in their IPv6 form.
fn canonical(flow: Flow) -> (SocketAddr, SocketAddr) {
    let restore = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
    (restore(flow.client), restore(flow.local))
}

struct Session {
    flow: Flow,
    state: DatagramSession,
    socket: Arc<Socket>,
    destination: ServerAddress,
    /// Whether `socket` is in the epoll set to receive responses. False with `proxy-responses 0`.
    expects_responses: bool,
    requests: u32,
    /// Number of responses still expected, with `proxy-responses`.
    outstanding_responses: u32,
    /// Time of the oldest datagram since the server's last response.
    unanswered_since: Option<Instant>,
    started: Instant,
    last_activity: Instant,
}

impl Session {
    /// Returns the time from which the session counts as finished: it has been idle for as long as it had lasted, so a
    /// single answered query is finished at once. A session that awaits a response is not.
    fn finished_at(&self) -> Option<Instant> {
        let duration = self.last_activity.saturating_duration_since(self.started);
        (!self.awaits_response()).then_some(self.last_activity + duration)
    }

    /// Returns whether the server has never responded, and `proxy-responses` does not announce that it will.
    fn is_one_way(&self) -> bool {
        self.unanswered_since == Some(self.started) && self.outstanding_responses == 0
    }

    fn awaits_response(&self) -> bool {
        self.expects_responses && self.unanswered_since.is_some()
    }
}

pub(crate) struct Relay {
    pub(crate) listener: Arc<Listener>,
    frontend: Arc<Frontend>,
    section: Arc<Section>,
    /// The generation of the configuration from which `frontend` and `section` come.
    generation: u64,
    local: SocketAddr,
    watch: PhaseWatch,
    sessions: Slab<Session>,
    /// The key of the session that takes each flow's next datagram. A session that has reached `proxy-requests` is
    /// detached from its flow, and only waits for its responses.
    by_flow: HashMap<Flow, usize>,
    /// Sockets for short sessions that expect no response, each with its server's `uid` and its destination.
    shared_sockets: Vec<(usize, ServerAddress, Arc<Socket>)>,
    send_buffer: SendBuffer,
    next_sweep: Option<Instant>,
    /// The time of the last eviction that found no session to end.
    fruitless_eviction: Option<Instant>,
}

impl Relay {
    pub(crate) fn new(mut listener: Arc<Listener>, local: SocketAddr, watch: PhaseWatch) -> Option<Self> {
        let frontend = Listener::current(&mut listener)?;
        let plan = current::plan()?;
        Some(Self {
            section: section::find(&plan, &frontend.name)?,
            generation: plan.generation,
            listener,
            frontend,
            local,
            watch,
            sessions: Slab::new(),
            by_flow: HashMap::new(),
            shared_sockets: Vec::new(),
            send_buffer: SendBuffer::default(),
            next_sweep: None,
            fruitless_eviction: None,
        })
    }

    /// Adopts the configuration of a reload. Each session follows at its next request or the next sweep.
    pub(crate) fn follow_reload(&mut self) {
        let Some(frontend) = Listener::current(&mut self.listener) else { return };
        let Some(plan) = current::plan() else { return };
        if plan.generation != self.generation || !Arc::ptr_eq(&frontend, &self.frontend) {
            if let Some(section) = section::find(&plan, &frontend.name) {
                self.section = section;
            }
            self.frontend = frontend;
            self.generation = plan.generation;
        }
    }

    /// Returns whether a reload has removed the listener, or the process is stopping.
    pub(crate) fn must_close(&self) -> bool {
        let phase = phase();
        self.listener.is_retired()
            || phase == Phase::Stopped
            || phase == Phase::Draining && !self.listener.outlasts_draining()
    }

    pub(crate) fn awaits_responses(&self) -> bool {
        self.sessions.iter().any(|(_, session)| session.awaits_response())
    }

    /// Returns whether this node may use `local`, which is false for a VIP that it does not hold.
    fn may_use_address(&self, local: SocketAddr) -> bool {
        self.listener.lease_for(Some(local)).is_none_or(ListenLease::is_granted)
    }

    /// Forwards one batch of the clients' datagrams. Returns whether more may be queued.
    pub(crate) fn forward_requests(
        &mut self,
        socket: &Socket,
        epoll: &Epoll,
        batch: &mut Batch,
        now: Instant,
    ) -> bool {
        batch.reset(self.section.max_payload);
        match batch.receive(socket, BATCH_SIZE) {
            Ok(_) => {}
            Err(error) => return error.kind() != ErrorKind::WouldBlock,
        }

        let mut routed: Vec<(Arc<Socket>, usize)> = Vec::with_capacity(batch.len());
        for index in 0..batch.len() {
            let Some(client) = batch.source(index) else { continue };
            let local =
                batch.destination(index).map_or(self.local, |ip| SocketAddr::new(ip, self.local.port()));
            let Some(payload) = batch.payload(index) else {
                self.section.count(Outcome::TooLarge, 1);
                self.session_factory().record_oversized(client);
                continue;
            };
            match self.route(Flow { client, local }, payload.len(), epoll, now) {
                Ok(upstream) => routed.push((upstream, index)),
                Err(outcome) => self.section.count(outcome, 1),
            }
        }

        // The sort is stable, so each socket's datagrams stay in order.
        routed.sort_by_key(|(upstream, _)| Arc::as_ptr(upstream));
        for group in routed.chunk_by(|one, next| Arc::ptr_eq(&one.0, &next.0)) {
            let [(upstream, _), ..] = group else { continue };
            let sent = batch.send(upstream, group.iter().map(|(_, index)| Outgoing::connected(*index)));
            self.section.count(Outcome::ToServer, sent);
            self.section.count(Outcome::SocketError, group.len() - sent);
        }
        batch.len() == BATCH_SIZE
    }

    /// Accounts for a client's datagram in its session, and returns the socket on which to send it.
    fn route(
        &mut self,
        flow: Flow,
        length: usize,
        epoll: &Epoll,
        now: Instant,
    ) -> Result<Arc<Socket>, Outcome> {
        if !self.may_use_address(flow.local) {
            return Err(Outcome::NotServing);
        }

        // Whether `by_flow` already leads to the session that takes this datagram.
        let mut is_attached = false;
        let key = if let Some(&key) = self.by_flow.get(&flow)
            && let Some(session) = self.sessions.get(key)
        {
            if let Some(cause) = self.termination_cause(session, now) {
                self.close(key, cause, now);
                self.open(flow, epoll, now)?
            } else if session.state.belongs_to(&self.frontend) && session.state.is_server_usable() {
                is_attached = true;
                key
            } else {
                self.renew(key, epoll, now)?
            }
        } else {
            self.open(flow, epoll, now)?
        };

        let session = self.sessions.get_mut(key).ok_or(Outcome::SocketError)?;
        session.state.count(length, 0);
        if session.expects_responses {
            session.state.record_request(now);
        } else {
            session.state.record_success();
        }
        session.requests = session.requests.saturating_add(1);
        session.outstanding_responses =
            session.outstanding_responses.saturating_add(self.section.responses.unwrap_or(0));
        session.unanswered_since.get_or_insert(now);
        session.last_activity = now;
        let socket = Arc::clone(&session.socket);

        let is_last_request = self.section.max_requests.is_some_and(|max| session.requests >= max);
        if is_last_request && session.expects_responses {
            self.detach_from_flow(flow, key);
        } else if is_last_request {
            self.close(key, Cause::Normal, now);
        } else if !is_attached {
            self.by_flow.insert(flow, key);
        }
        Ok(socket)
    }

    fn session_factory(&self) -> SessionFactory<'_> {
        let Self { listener, frontend, generation, section, watch, .. } = self;
        SessionFactory {
            listener,
            frontend,
            generation: *generation,
            tracking: section.tracking,
            task: watch,
        }
    }

    /// Applies the frontend's limits and rules, and selects a server. `server` is the previous server of a session that
    /// is being renewed; such a session continues even if the frontend accepts no new ones.
    fn admit(&self, flow: Flow, server: Option<&str>, now: Instant) -> Result<DatagramSession, Outcome> {
        if server.is_none() && (!self.frontend.gate.is_open() || phase() == Phase::Paused) {
            return Err(Outcome::NotServing);
        }
        self.session_factory().open(canonical(flow), server, now).map_err(|refusal| match refusal {
            Refusal::Full => Outcome::SessionLimit,
            Refusal::Denied => Outcome::Denied,
            Refusal::NoServer => Outcome::NoServer,
        })
    }

    fn open(&mut self, flow: Flow, epoll: &Epoll, now: Instant) -> Result<usize, Outcome> {
        self.evict(now);
        let state = self.admit(flow, None, now)?;
        self.connect(flow, state, epoll, now)
    }

    /// Ends some sessions if the table is nearly full, unless the file or `set maxconn frontend` has set the limit.
    fn evict(&mut self, now: Instant) {
        let limit = &self.frontend.connections;
        if self.section.default_maxconn != Some(u64::from(limit.max()))
            || limit.current() < limit.max() - limit.max() / EVICTION_DIVISOR
            || self.fruitless_eviction.is_some_and(|time| now < time + MIN_SWEEP_INTERVAL)
        {
            return;
        }
        let mut evicted = self.sorted_by_time(|session| session.finished_at().filter(|time| *time <= now));
        evicted.truncate(self.sessions.len().div_ceil(EVICTION_DIVISOR as usize));
        if evicted.is_empty() {
            // These come last, because a late response is lost, or reaches the client that gets the same port.
            // Rounding down spares a socket that merely has a few queries in flight.
            evicted = self.sorted_by_time(|session| session.is_one_way().then_some(session.last_activity));
            evicted.truncate(evicted.len() / EVICTION_DIVISOR as usize);
        }

        self.fruitless_eviction = evicted.is_empty().then_some(now);
        for (_, key) in evicted {
            if let Some(session) = self.sessions.get_mut(key) {
                session.state.stop_waiting(false);
            }
            self.close(key, Cause::Normal, now);
        }
    }

    /// Returns the keys of the sessions for which `time_of` returns a time, with the earliest first.
    fn sorted_by_time(&self, time_of: impl Fn(&Session) -> Option<Instant>) -> Vec<(Instant, usize)> {
        let mut found: Vec<(Instant, usize)> =
            self.sessions.iter().filter_map(|(key, session)| Some((time_of(session)?, key))).collect();
        found.sort_unstable();
        found
    }

    /// Continues a session after a reload or a change of its server. If it keeps its destination, it also keeps its
    /// socket, so that the server sees no change.
    fn renew(&mut self, key: usize, epoll: &Epoll, now: Instant) -> Result<usize, Outcome> {
        let Session {
            flow,
            mut state,
            socket,
            destination,
            expects_responses,
            requests,
            outstanding_responses,
            unanswered_since,
            started,
            ..
        } = self.sessions.try_remove(key).ok_or(Outcome::SocketError)?;
        self.detach_from_flow(flow, key);

        // `Ok(true)` means that the session continues, `Ok(false)` that it must be admitted again, and an error
        // that the new rules reject it.
        let adopted = self.session_factory().adopt(&mut state, canonical(flow));
        if adopted != Ok(true) {
            let server = Arc::clone(state.server());
            state.close(if server.up() { Cause::Normal } else { Cause::Down }, now);
            adopted.map_err(|_| Outcome::Denied)?;
            state = self.admit(flow, Some(&server.name), now)?;
        }

        if state.route().to != destination || expects_responses != (self.section.responses != Some(0)) {
            return self.connect(flow, state, epoll, now);
        }
        if expects_responses {
            epoll.modify(&socket, self.sessions.vacant_key()).map_err(|_| Outcome::SocketError)?;
        }
        let last_activity = now;
        Ok(self.sessions.insert(Session {
            flow,
            state,
            socket,
            destination,
            expects_responses,
            requests,
            outstanding_responses,
            unanswered_since,
            started,
            last_activity,
        }))
    }

    /// Gives an admitted session its socket and adds it to the table.
    fn connect(
        &mut self,
        flow: Flow,
        state: DatagramSession,
        epoll: &Epoll,
        now: Instant,
    ) -> Result<usize, Outcome> {
        let route = state.route();
        let uid = state.server().uid;
        let expects_responses = self.section.responses != Some(0);
        let is_shared = !expects_responses && self.section.max_requests.is_some();

        let mut open_socket = || -> std::io::Result<Arc<Socket>> {
            if is_shared
                && let Some((.., socket)) =
                    self.shared_sockets.iter().find(|(server, to, _)| *server == uid && *to == route.to)
            {
                return Ok(Arc::clone(socket));
            }
            let socket = Arc::new(dial_datagram(&route)?);
            if expects_responses {
                epoll.add(&socket, self.sessions.vacant_key())?;
            } else {
                // Nothing reads this socket, so keep unexpected responses from using memory.
                socket.set_recv_buffer_size(0)?;
            }
            if is_shared && self.shared_sockets.len() < MAX_SHARED_SOCKETS {
                self.shared_sockets.push((uid, route.to.clone(), Arc::clone(&socket)));
            }
            Ok(socket)
        };
        let socket = open_socket();
        let destination = route.to;
        let Ok(socket) = socket else {
            state.close(Cause::Resource, now);
            return Err(Outcome::SocketError);
        };

        self.next_sweep.get_or_insert(now + MIN_SWEEP_INTERVAL);
        Ok(self.sessions.insert(Session {
            flow,
            state,
            socket,
            destination,
            expects_responses,
            requests: 0,
            outstanding_responses: 0,
            unanswered_since: None,
            started: now,
            last_activity: now,
        }))
    }

    /// Forwards one batch of the servers' datagrams. Returns whether more may be queued.
    pub(crate) fn forward_responses(
        &mut self,
        socket: &Socket,
        epoll: &Epoll,
        batch: &mut Batch,
        now: Instant,
    ) -> bool {
        batch.reset(self.section.max_payload);
        let mut keys = [0; BATCH_SIZE];
        let ready = epoll.ready(&mut keys);
        // Share the batch among the sockets, so that one busy server cannot take it all.
        let share = BATCH_SIZE / ready.len().max(1);
        let mut has_more = ready.len() == BATCH_SIZE;

        let mut replies = Vec::with_capacity(BATCH_SIZE);
        for &key in ready {
            let may_use_address =
                self.sessions.get(key).is_some_and(|session| self.may_use_address(session.flow.local));
            let Some(session) = self.sessions.get_mut(key).filter(|session| session.expects_responses) else {
                continue;
            };
            let counts_responses = self.section.responses.is_some();
            let limit = if counts_responses {
                share.min(session.outstanding_responses.max(1) as usize)
            } else {
                share
            };
            let received = match batch.receive(&session.socket, limit) {
                Ok(received) => received,
                Err(error) if error.kind() == ErrorKind::WouldBlock => continue,
                // Path MTU discovery has reported a smaller MTU, which says nothing about the server.
                Err(error) if error.raw_os_error() == Some(EMSGSIZE) => {
                    has_more = true;
                    continue;
                }
                Err(_) => {
                    // The server's host has sent an ICMP error, which counts as a failure for `observe`.
                    session.state.observe(session.unanswered_since.unwrap_or(now), true, now);
                    self.close(key, Cause::Server, now);
                    continue;
                }
            };

            if let Some(sent_at) = session.unanswered_since.take() {
                session.state.observe(sent_at, false, now);
                if received.clone().any(|index| batch.payload(index).is_some()) {
                    session.state.record_success();
                } else {
                    session.state.record_oversized_response();
                }
            }
            session.last_activity = now;
            session.outstanding_responses =
                session.outstanding_responses.saturating_sub(received.len() as u32);
            session.unanswered_since = (session.outstanding_responses > 0).then_some(now);
            let is_complete = counts_responses && session.outstanding_responses == 0;
            has_more |= received.len() == limit && !is_complete;

            for index in received {
                match batch.payload(index) {
                    None => self.section.count(Outcome::TooLarge, 1),
                    Some(_) if !may_use_address => self.section.count(Outcome::NotServing, 1),
                    Some(payload) => {
                        session.state.count(0, payload.len());
                        let source = self.local.ip().is_unspecified().then(|| session.flow.local.ip());
                        replies.push(Outgoing { index, destination: Some(session.flow.client), source });
                    }
                }
            }
            if is_complete {
                self.close(key, Cause::Normal, now);
            }
        }

        let sent = self.send_buffer.send(socket, batch, &replies, now);
        self.section.count(Outcome::ToClient, sent);
        self.section.count(Outcome::SocketError, replies.len() - sent);
        has_more
    }

    /// Returns why a session must end now, if it must.
    fn termination_cause(&self, session: &Session, now: Instant) -> Option<Cause> {
        if session.state.take_kill() {
            return Some(Cause::Killed);
        }
        let idle = now.saturating_duration_since(session.last_activity);
        match session.outstanding_responses {
            0 => (idle >= self.section.client_timeout).then_some(Cause::Normal),
            _ => (idle >= self.section.server_timeout).then_some(Cause::ServerTimeout),
        }
    }

    /// Removes expired sessions if that is due. Returns the time of the next sweep.
    pub(crate) fn sweep(&mut self, epoll: &Epoll, now: Instant) -> Option<Instant> {
        if self.next_sweep? > now {
            return self.next_sweep;
        }

        for (_, session) in &mut self.sessions {
            session.state.check_silence(session.outstanding_responses > 0, now);
        }
        let mut ended = Vec::new();
        for (key, session) in &self.sessions {
            if let Some(cause) = self.termination_cause(session, now) {
                ended.push((key, cause));
            } else if !self.may_use_address(session.flow.local) {
                ended.push((key, Cause::Killed));
            }
        }
        for (key, cause) in ended {
            self.close(key, cause, now);
        }
        self.evict(now);
        self.renew_outdated(epoll, now);
        self.shared_sockets.clear();

        let timeout = self.section.client_timeout.min(self.section.server_timeout);
        self.next_sweep = Some(now + (timeout / 4).clamp(MIN_SWEEP_INTERVAL, MAX_SWEEP_INTERVAL));
        if self.sessions.is_empty() {
            // Free the tables' memory.
            self.sessions = Slab::new();
            self.by_flow = HashMap::new();
            self.next_sweep = None;
        }
        self.next_sweep
    }

    /// Applies a new configuration's rules to the clients that have sent nothing since the reload, which could
    /// otherwise receive a stream for ever.
    fn renew_outdated(&mut self, epoll: &Epoll, now: Instant) {
        let outdated = self.sessions.iter().filter(|(_, session)| !session.state.belongs_to(&self.frontend));
        let outdated: Vec<_> =
            outdated.map(|(key, session)| (key, session.flow, session.last_activity)).collect();
        for (key, flow, last_activity) in outdated {
            let is_attached = self.by_flow.get(&flow) == Some(&key);
            let Ok(key) = self.renew(key, epoll, now) else { continue };
            if let Some(session) = self.sessions.get_mut(key) {
                session.last_activity = last_activity;
            }
            if is_attached {
                self.by_flow.insert(flow, key);
            }
        }
    }

    /// Makes the client's next datagram start a new session.
    fn detach_from_flow(&mut self, flow: Flow, key: usize) {
        if self.by_flow.get(&flow) == Some(&key) {
            self.by_flow.remove(&flow);
        }
    }

    fn close(&mut self, key: usize, cause: Cause, now: Instant) {
        let Some(mut session) = self.sessions.try_remove(key) else { return };
        self.detach_from_flow(session.flow, key);
        if cause == Cause::ServerTimeout
            && let Some(sent_at) = session.unanswered_since
        {
            session.state.observe(sent_at, true, now);
        }
        session.state.close(cause, now);
    }

    pub(crate) fn close_all(&mut self, now: Instant) {
        for session in self.sessions.drain() {
            session.state.close(Cause::Normal, now);
        }
    }
}
