//! The event loop of one socket: receives datagrams, drives the connections that have work, and sends their output.
//!
//! One iteration is a *round* (`Task::poll_round`). A connection has work when a datagram, a timer or one of its
//! requests has *scheduled* it, which adds its handle to the `ReadyList`. To *drive* it means to process its events and
//! collect its packets in the `Outbox`. A *review* makes all connections check whether a reload, a stop or the move of
//! a VIP requires them to close.

use crate::accept::{Acceptor, Decision, options_of};
use crate::connection::{Connection, DriveContext, ReadyList};
use crate::crypto::{ResetKey, Secret, Tls};
use crate::outbox::Outbox;
use crate::report::Event;
use crate::routing::{Datagram, IdGenerator, Inbox, Message, id_prefix, scope};
use crate::send_buffer::Gauge;
use crate::succession::Succession;
use crate::unstarted::{Start, Unstarted};
use haproxy_cfg_parser::setting;
use lb_proxy::base::gate::GateWatch;
use lb_proxy::model::plan::current;
use lb_proxy::model::proxy::Listener;
use lb_proxy::serve::datagram::Standby;
use lb_proxy::serve::http::carried::{NewRequest, wake_on_free_capacity};
use lb_wire::lease::{Covered, ListenLease};
use lb_wire::net::Deadline;
use lb_wire::sys::datagram::{BATCH_SIZE, Batch, prepare_for_quic, register, report_destinations};
use lb_wire::thread::handshake_queue::Step;
use lb_wire::thread::{Phase, phase, watch_phase};
use quinn_proto::crypto::HmacKey;
use quinn_proto::{DatagramEvent, Endpoint, EndpointConfig};
use socket2::Socket;
use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::io::unix::AsyncFd;

/// Maximum size of one receive, in which the kernel may coalesce several datagrams (GRO).
pub(crate) const MAX_RECEIVE_SIZE: usize = 65_535;

/// Number of datagrams that one system call may receive while the load is light.
const SMALL_BATCH_SIZE: usize = 6;

/// The size that is requested for each of the socket's buffers, unless it is configured. All clients share them.
pub(crate) const SOCKET_BUFFER: usize = 4 << 20;

/// Interval at which the rate limits are checked while clients are in the backlog.
const ADMISSION_INTERVAL: Duration = Duration::from_millis(10);

/// Maximum number of further batches that are received before a request with a body starts.
const MAX_UPLOAD_DELAY_ROUNDS: u8 = 4;

/// Time to wait for room in the socket's send buffer.
pub(crate) const SEND_RETRY: Duration = Duration::from_millis(1);

/// Interval at which connections are checked against VIP handovers and the progress of a soft stop.
const REVIEW_INTERVAL: Duration = Duration::from_millis(20);

thread_local! {
    /// The receive buffers, which all QUIC sockets of a thread share.
    pub(crate) static BATCH: RefCell<Batch> = RefCell::default();
}

struct ConnectionEntry {
    connection: Arc<Connection>,
    /// The time under which the connection is listed in [`Task::timers`]. It is not updated when the connection's
    /// timeout moves later, because a spurious wake-up is cheaper.
    wakes_at: Option<Instant>,
    needs_review: bool,
    /// The IP address that the rules have admitted. Datagrams from any other one are dropped, so that the connection
    /// cannot migrate there. The port may change, as when a NAT renews its mapping.
    client: IpAddr,
    /// The VIP to which the client has connected, if any.
    vip: Option<IpAddr>,
}

/// The lease of a VIP, with its state at the last review.
struct WatchedLease {
    lease: ListenLease,
    /// Identifies the period for which this node holds the VIP without interruption; `None` if it does not hold it.
    term: Option<u64>,
    is_draining: bool,
}

struct Task {
    acceptor: Acceptor,
    /// Wakes the task to admit its backlog when the frontend is enabled.
    gate: GateWatch,
    endpoint: Endpoint,
    /// Datagrams that other sockets have received for this socket's connections.
    inbox: Inbox,
    outbox: Outbox,
    /// The clients that wait for their turn to start a handshake, oldest first.
    unstarted: VecDeque<Box<Unstarted>>,
    /// The connections by their handle.
    entries: Vec<Option<ConnectionEntry>>,
    ready: Arc<ReadyList>,
    /// The handles that were taken from `ready` and have not been driven yet.
    queue: VecDeque<usize>,
    /// The handles of the established connections that wait for admission, oldest first. They still count as
    /// half-open, which bounds their number.
    backlog: VecDeque<usize>,
    /// The requests with a body that have not started, each with the number of rounds for which it has waited.
    uploads: Vec<(NewRequest, u8)>,
    /// The next timeout of each connection, with its handle.
    timers: BTreeSet<(Instant, usize)>,
    /// Wakes the task for the earliest of `timers`, or for the next review, admission or send retry.
    timer: Deadline,
    leases: Vec<WatchedLease>,
    standby: Standby,
    /// Shares the socket with the previous and the next worker process around a reload.
    succession: Succession,
    /// Whether the last batch had at least [`SMALL_BATCH_SIZE`] datagrams.
    is_under_load: bool,
    /// Whether the worker was running, draining or stopped at the last review.
    phase: Phase,
    reviewed_at: Instant,
}

/// Starts the task that serves `socket`.
pub(crate) fn spawn(listener: Arc<Listener>, socket: Socket) -> io::Result<()> {
    let local = socket.local_addr()?.as_socket().ok_or(io::ErrorKind::InvalidInput)?;
    let plan = current::plan().ok_or(io::ErrorKind::NotFound)?;
    if local.ip().is_unspecified() {
        report_destinations(&socket, local)?;
    }
    if !plan.config.global.has(setting::RCVBUF_FRONTEND) {
        socket.set_recv_buffer_size(SOCKET_BUFFER)?;
    }
    if !plan.config.global.has(setting::SNDBUF_FRONTEND) {
        socket.set_send_buffer_size(SOCKET_BUFFER)?;
    }

    let gauge = Gauge::new(socket.send_buffer_size()?);
    let scope = scope(local, options_of(&plan, &listener).ok_or(io::ErrorKind::NotFound)?);
    let may_probe_mtu = prepare_for_quic(&socket, local);
    let inbox = Inbox::new(scope.clone())?;

    let secret = plan.config.global.bytes(setting::CLUSTER_SECRET).map(|secret| secret.as_bytes());
    let key = |purpose: &str| Secret::new(secret, purpose, &scope);
    let reset_key: Arc<dyn HmacKey> =
        if secret.is_some() { key("reset")? } else { Arc::new(ResetKey::new(&scope)?) };
    let mut config = EndpointConfig::new(reset_key);
    let prefix = id_prefix(inbox.number)?;
    // Do not rate-limit stateless resets: after a failover, all clients need one at once. They cannot amplify an
    // attack, because a reset is smaller than the datagram that causes it.
    config.min_reset_interval(Duration::ZERO).supported_versions(vec![1]).grease_quic_bit(false);
    config.cid_generator(move || Box::new(IdGenerator(prefix)));

    let token_key = key("token")?;
    let socket = register(socket)?;
    let mut seed = [0; 32];
    getrandom::fill(&mut seed)?;
    let succession = Succession::new(socket.get_ref(), &inbox)?;

    tokio::spawn(async move {
        let _watch = poll_fn(|cx| Poll::Ready(watch_phase(cx.waker()))).await;
        let gate = poll_fn(|cx| Poll::Ready(GateWatch::new(cx.waker()))).await;
        // Watch the lease of the listener's own VIP, and those of the VIPs that a wildcard address covers.
        let covered = listener.covered.iter().flat_map(Covered::distinct_leases);
        let leases = listener
            .permit
            .iter()
            .cloned()
            .chain(covered)
            .map(|lease| WatchedLease { lease, term: None, is_draining: false })
            .collect();
        let Some(acceptor) = Acceptor::new(listener, local, token_key, gauge.pressure.clone()) else {
            return;
        };
        let mut task = Box::new(Task {
            endpoint: Endpoint::new(
                Arc::new(config),
                Some(acceptor.config(Tls::default())),
                may_probe_mtu,
                Some(seed),
            ),
            acceptor,
            gate,
            inbox,
            outbox: Outbox::new(gauge),
            unstarted: VecDeque::new(),
            entries: Vec::new(),
            ready: Arc::default(),
            queue: VecDeque::new(),
            backlog: VecDeque::new(),
            uploads: Vec::new(),
            timers: BTreeSet::new(),
            timer: Deadline::default(),
            leases,
            standby: Standby::default(),
            succession,
            is_under_load: false,
            phase: phase(),
            reviewed_at: Instant::now(),
        });

        // A VIP handover identifies the packets of this socket's connections by their port and connection ID prefix.
        let registration = Arc::new((local.port(), prefix));
        for watched in &task.leases {
            watched.lease.register_quic_socket(&registration);
        }

        while poll_fn(|cx| task.poll_round(&socket, cx)).await {
            // Let the thread poll its other sockets, so that a flood does not starve them.
            tokio::task::yield_now().await;
        }
    });
    Ok(())
}

impl Task {
    /// Processes one batch of datagrams. Returns `true` if more work is waiting, and `false` when the task must end.
    fn poll_round(&mut self, socket: &AsyncFd<Socket>, cx: &mut Context<'_>) -> Poll<bool> {
        let now = Instant::now();
        self.review(now);
        if self.succession.is_reader() {
            self.standby.update(&self.acceptor.listener, socket.get_ref());
        }
        self.admit_backlog(cx, now);

        let mut has_more_work = BATCH.with_borrow_mut(|batch| self.receive(socket, batch, cx, now));
        has_more_work |= self.read_inbox(socket.get_ref(), cx, now);
        while let Some(&(_, handle)) = self.timers.first().filter(|(at, _)| *at <= now) {
            self.timers.pop_first();
            if let Some(Some(entry)) = self.entries.get_mut(handle) {
                entry.wakes_at = None;
                entry.connection.schedule();
            }
        }

        self.drive(socket.get_ref(), now);
        if !self.unstarted.is_empty() {
            self.start_handshakes(socket.get_ref(), cx, now);
            self.drive(socket.get_ref(), now);
        }
        self.start_uploads(has_more_work);
        let is_blocked = !self.outbox.is_empty();
        let has_connections = self.endpoint.open_connections() > 0 || !self.unstarted.is_empty();
        if self.phase == Phase::Stopped || !has_connections && self.acceptor.is_closing() {
            return Poll::Ready(false);
        }

        let needs_review = has_connections && (!self.leases.is_empty() || self.phase == Phase::Draining);
        let review = needs_review.then(|| self.reviewed_at + REVIEW_INTERVAL);
        let next_timer = self.timers.first().map(|(at, _)| *at);
        let admission = (!self.backlog.is_empty()).then(|| now + ADMISSION_INTERVAL);
        let retry = is_blocked.then(|| now + SEND_RETRY);
        self.timer.set([next_timer, review, retry, admission].into_iter().flatten().min());
        if !is_blocked {
            has_more_work |= if self.queue.is_empty() { self.ready.has_more_or_register(cx) } else { true };
        }
        if has_more_work || self.timer.poll(cx) { Poll::Ready(true) } else { Poll::Pending }
    }

    /// Admits waiting clients as far as the limits allow.
    fn admit_backlog(&mut self, cx: &mut Context<'_>, now: Instant) {
        let Acceptor { plan, frontend, listener, .. } = &self.acceptor;
        while let Some(&handle) = self.backlog.front() {
            if !self.acceptor.can_admit(&mut self.gate) {
                wake_on_free_capacity(plan, frontend, listener, cx);
                return;
            }
            self.backlog.pop_front();
            if let Some(Some(entry)) = self.entries.get(handle) {
                entry.connection.admit(plan, now);
            }
        }
    }

    /// Starts requests with a body once the queued datagrams have been read, so that rules see the part of the body
    /// that arrived with the head.
    fn start_uploads(&mut self, has_more_input: bool) {
        let is_due = |(_, rounds): &mut (NewRequest, u8)| {
            *rounds += 1;
            !has_more_input || *rounds > MAX_UPLOAD_DELAY_ROUNDS
        };
        for (request, _) in self.uploads.extract_if(.., is_due) {
            request.spawn();
        }
    }

    /// Schedules all connections if a reload, a stop or a VIP handover may affect them.
    fn review(&mut self, now: Instant) {
        let mut has_changed = self.acceptor.follow_reload();
        let previous_phase = std::mem::replace(&mut self.phase, phase());
        has_changed |= self.phase != previous_phase;
        if self.acceptor.listener.is_retired() {
            has_changed |= self.inbox.retire();
        }
        if now >= self.reviewed_at + REVIEW_INTERVAL {
            self.reviewed_at = now;
            has_changed |= self.phase == Phase::Draining;
        }
        for watched in &mut self.leases {
            let term = watched.lease.current_term();
            let is_draining = watched.lease.is_draining();
            has_changed |= term != watched.term || is_draining != watched.is_draining;
            watched.term = term;
            watched.is_draining = is_draining;
        }

        if has_changed {
            for entry in self.entries.iter_mut().flatten() {
                entry.needs_review = true;
                entry.connection.schedule();
            }
        }
    }

    /// Handles one batch of datagrams from the socket. Returns whether more may be queued.
    fn receive(
        &mut self,
        socket: &AsyncFd<Socket>,
        batch: &mut Batch,
        cx: &mut Context<'_>,
        now: Instant,
    ) -> bool {
        if !self.succession.is_reader() {
            return false;
        }
        let Poll::Ready(Ok(mut readiness)) = socket.poll_read_ready(cx) else { return false };
        // Preparing a large batch costs time even if it stays empty.
        let limit = if self.is_under_load { BATCH_SIZE } else { SMALL_BATCH_SIZE };
        batch.reset(MAX_RECEIVE_SIZE);
        let has_failed = batch
            .receive(socket.get_ref(), limit)
            .is_err_and(|error| error.kind() != io::ErrorKind::WouldBlock);

        for index in 0..batch.len() {
            let Some(source) = batch.source(index) else { continue };
            let destination = batch.destination(index);
            for payload in batch.segments(index) {
                match self.inbox.forward(Datagram { source, destination, payload: payload.into() }) {
                    Some(datagram) => self.on_datagram(socket.get_ref(), datagram, now),
                    None => Event::Forwarded.count(),
                }
            }
        }

        self.is_under_load = batch.len() >= SMALL_BATCH_SIZE;
        if has_failed || batch.len() == limit {
            return true;
        }
        readiness.clear_ready();
        // Register for the next event.
        socket.poll_read_ready(cx).is_ready()
    }

    /// Handles forwarded datagrams and `show quic` requests. Returns whether more may be queued.
    fn read_inbox(&mut self, socket: &Socket, cx: &mut Context<'_>, now: Instant) -> bool {
        for _ in 0..BATCH_SIZE {
            match self.inbox.messages.poll_recv(cx) {
                Poll::Ready(Some(Message::Datagram(datagram))) => self.on_datagram(socket, datagram, now),
                Poll::Ready(Some(Message::List(reply))) => {
                    let Acceptor { frontend, local, .. } = &self.acceptor;
                    let mut lines = String::new();
                    for entry in self.entries.iter().flatten() {
                        entry.connection.describe(&frontend.name, *local, &mut lines);
                    }
                    // The client of `show quic` may have disconnected.
                    let _ = reply.send(lines);
                }
                Poll::Ready(None) | Poll::Pending => return false,
            }
        }
        true
    }

    fn on_datagram(
        &mut self,
        socket: &Socket,
        Datagram { source, destination, payload }: Datagram,
        now: Instant,
    ) {
        let Self { acceptor, endpoint, entries, outbox, unstarted, .. } = self;
        let local = destination.map_or(acceptor.local, |ip| SocketAddr::new(ip, acceptor.local.port()));
        let lease = acceptor.listener.lease_for(Some(local));
        if lease.is_some_and(|lease| !lease.is_granted()) {
            Event::Dropped.count();
            return;
        }

        ResetKey::select(reset_key_vip(lease, local));
        let has_short_header = payload.first().is_some_and(|byte| byte & 0x80 == 0);
        let size = payload.len();
        let covers_vips = acceptor.listener.covered.is_some();
        let may_reset = is_sole_endpoint(lease, covers_vips) && !self.succession.has_successor();

        if outbox.is_full() {
            outbox.send(socket);
        }
        // The closure returns the packet, if any, with which the endpoint itself answers the datagram.
        outbox.add(|buffer| match endpoint.handle(now, source, destination, None, payload, buffer)? {
            DatagramEvent::ConnectionEvent(handle, event) => {
                let entry = entries.get(handle.0)?.as_ref()?;
                // Closing the connection instead would let third parties end it (RFC 9000, section 9).
                if source.ip().to_canonical() == entry.client {
                    entry.connection.receive(Some(event), size);
                } else {
                    Event::Dropped.count();
                }
                None
            }
            // The response to a short header with an unknown connection ID is a stateless reset.
            DatagramEvent::Response(response) if has_short_header => {
                if !may_reset {
                    return None;
                }
                Event::StatelessReset.count();
                Some(response)
            }
            DatagramEvent::Response(response) => Some(response),
            DatagramEvent::NewConnection(incoming) => {
                match acceptor.decide(endpoint, incoming, size, buffer, now) {
                    Decision::Respond(response) => response,
                    Decision::Accept(client) => {
                        unstarted.push_back(client);
                        None
                    }
                }
            }
        });
    }

    /// Starts the handshakes whose turn has come.
    fn start_handshakes(&mut self, socket: &Socket, cx: &Context<'_>, now: Instant) {
        while let Some(mut client) = self.unstarted.pop_front() {
            let lease = self.acceptor.listener.lease_for(Some(client.local));
            let has_lost_vip = lease.is_some_and(|lease| !lease.is_granted());
            if has_lost_vip || self.phase == Phase::Stopped || client.has_expired(now) {
                client.discard(&mut self.endpoint);
                continue;
            }
            let Poll::Ready(_turn) = client.ticket.poll_turn(Step::First, cx) else {
                self.unstarted.push_front(client);
                break;
            };

            let vip = reset_key_vip(lease, client.local);
            ResetKey::select(vip);
            let address = client.incoming.remote_address().ip().to_canonical();
            let Self { endpoint, entries, outbox, ready, .. } = self;
            if outbox.is_full() {
                outbox.send(socket);
            }
            outbox.add(|buffer| match client.start(endpoint, ready, buffer, now) {
                Start::Failure(response) => response,
                Start::Connection(handle, connection) => {
                    entries.resize_with(entries.len().max(handle.0 + 1), || None);
                    *entries.get_mut(handle.0)? = Some(ConnectionEntry {
                        connection,
                        wakes_at: None,
                        needs_review: false,
                        client: address,
                        vip,
                    });
                    None
                }
            });
        }

        // New clients take their places now, so that they need not wait behind later clients of other sockets.
        let first_new = self.unstarted.partition_point(|client| client.ticket.is_waiting());
        for client in self.unstarted.range_mut(first_new..) {
            client.ticket.take_place(Step::First, cx);
        }
    }

    /// Drives the scheduled connections, until the socket's send buffer is full.
    fn drive(&mut self, socket: &Socket, now: Instant) {
        self.ready.take(&mut self.queue);
        loop {
            if self.outbox.is_full() {
                self.outbox.send(socket);
            }
            if self.outbox.is_full() {
                break;
            }
            let Some(handle) = self.queue.pop_front() else { break };
            let Some(slot) = self.entries.get_mut(handle) else { continue };
            let Some(entry) = slot else { continue };

            let Self { acceptor, gate, endpoint, outbox, timers, backlog, uploads, .. } = self;
            let drive_context = DriveContext {
                acceptor,
                gate,
                endpoint,
                outbox,
                backlog,
                uploads,
                needs_review: std::mem::take(&mut entry.needs_review),
                now,
            };
            ResetKey::select(entry.vip);
            // `None` means that the connection has ended.
            let next_timeout = entry.connection.drive(drive_context);

            let is_earlier = |at: Instant| entry.wakes_at.is_none_or(|scheduled| at < scheduled);
            if next_timeout.is_none_or(is_earlier) {
                if let Some(at) = entry.wakes_at {
                    timers.remove(&(at, handle));
                }
                if let Some(at) = next_timeout {
                    timers.insert((at, handle));
                }
                entry.wakes_at = next_timeout;
            }
            if next_timeout.is_none() {
                *slot = None;
                backlog.retain(|waiting| *waiting != handle);
            }
        }
        self.outbox.send(socket);
    }
}

/// Returns the VIP that selects the key for the stateless resets of the address `local`, whose lease is `lease`.
fn reset_key_vip(lease: Option<&ListenLease>, local: SocketAddr) -> Option<IpAddr> {
    lease.filter(|lease| !lease.is_anycast()).map(|_| local.ip().to_canonical())
}

/// Returns whether no other node serves connections with the stateless reset key of a local address. Otherwise a reset
/// could end such a connection, or reveal its token (RFC 9000, section 21.11).
///
/// `lease` is the granted lease of the address, or `None` if it is not a VIP. `covers_vips` is true for a wildcard
/// listener that also serves VIPs.
fn is_sole_endpoint(lease: Option<&ListenLease>, covers_vips: bool) -> bool {
    match lease {
        // During a drain, an unknown connection ID may belong to the VIP's next holder.
        Some(lease) => !lease.is_draining() && !lease.is_sparing(),
        // With `cluster-secret`, a wildcard listener has one key for the VIPs and the node's own addresses.
        None => !covers_vips,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_draining_node_nor_an_own_address_resets_for_a_vip() {
        let lease = ListenLease::default();
        assert!(is_sole_endpoint(Some(&lease), true));
        lease.start_draining();
        assert!(!is_sole_endpoint(Some(&lease), true));
        lease.admit();
        assert!(is_sole_endpoint(Some(&lease), true));
        lease.set_sparing(true);
        assert!(!is_sole_endpoint(Some(&lease), true));
        lease.set_sparing(false);
        assert!(!is_sole_endpoint(None, true));
        assert!(is_sole_endpoint(None, false));
    }
}
