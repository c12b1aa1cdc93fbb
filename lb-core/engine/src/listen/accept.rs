//! Accepts connections within the limits of the process, the frontend and the `bind` line.
//!
//! Each traffic thread runs one accept loop per socket. Three things interrupt a loop:
//!
//! - A listener on a VIP accepts only while this node holds the VIP's *lease* (`Listener::permit`).
//! - A reload in place links a listener to its `successor`, or *retires* it if its address is removed.
//! - A worker is *superseded* when a new worker process takes over. It then empties its accept queues and stops.

use super::lease_binding::LeaseBinding;
use super::spread::{Dispatcher, Spreader};
use super::stats_socket::{admin_loop, is_takeover_pending};
use super::{SocketOwners, Sockets, reverse};
use crate::{admin, hold, syslog};
use haproxy_cfg_parser::model::Mode;
use lb_proxy::base::gate::GateWatch;
use lb_proxy::model::plan::{Plan, current};
use lb_proxy::model::proxy::{Frontend, Listener};
use lb_proxy::serve::arrival::Arrival;
use lb_proxy::serve::http::client;
use lb_proxy::serve::tcp;
use lb_wire::clock;
use lb_wire::lease::{LeaseTerm, ListenLease};
use lb_wire::net::{Closing, Deadline, Io, TcpAcceptor};
use lb_wire::process::shortage::{self, Resource};
use lb_wire::thread::{Phase, RateLimit, handshake_queue, is_superseded, phase, watch_phase};
use socket2::{SockRef, Socket};
use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::net::UnixListener;
use tokio::task::AbortHandle;

/// An accepted connection and, unless it is on a Unix socket, the client's address.
type Accepted = (Io, Option<SocketAddr>);

thread_local! {
    /// This thread's active acceptors, excluding those bound to VIPs.
    static LISTENING: RefCell<Vec<Weak<Acceptor>>> = const { RefCell::new(Vec::new()) };
    /// Counts this thread's frontend accept loops through its reference count: each loop holds a clone.
    static LOOP_COUNTER: Arc<()> = Arc::default();
}

/// Maximum number of queued connections that a superseded worker still accepts on one socket.
const MAX_FINAL_ACCEPTS: usize = 1024;

const FIRST_UNPRIVILEGED_PORT: u16 = 1024;

/// Backlog of a listener that is not in the thread's plan, as during a reload.
const FALLBACK_BACKLOG: i32 = 4096;

/// Interval between attempts to accept while descriptors or memory are short, or clients are held.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(20);

/// Returns whether the calling thread still runs an accept loop for a frontend.
pub(crate) fn is_accepting() -> bool {
    LOOP_COUNTER.with(Arc::strong_count) > 1
}

/// The accept loops of one thread.
#[derive(Default)]
pub(crate) struct Acceptors {
    /// Accept loops of the stats sockets. They keep running during a soft stop.
    admin: Vec<(Arc<Listener>, AbortHandle)>,
    /// Accept loops on the sockets of stuck threads.
    substitute_loops: Vec<AbortHandle>,
    owners: Arc<SocketOwners>,
    spreader: Arc<Spreader>,
}

impl Acceptors {
    pub(crate) fn new(owners: Arc<SocketOwners>, spreader: Arc<Spreader>) -> Self {
        Self { owners, spreader, ..Self::default() }
    }

    /// Stops accepting runtime API sessions because another process has taken over the sockets.
    pub(crate) fn close_stats_sockets(&mut self) {
        for (_, task) in self.admin.drain(..) {
            task.abort();
        }
        for task in self.substitute_loops.drain(..) {
            task.abort();
        }
    }

    /// Spawns an accept loop for each socket, and aborts the accept loops of stats sockets that a reload
    /// has removed. The loops of other removed listeners exit by themselves.
    pub(crate) fn take(&mut self, admin: &Arc<admin::Context>, sockets: Sockets) {
        self.admin.retain_mut(|(listener, task)| {
            while let Some(next) = listener.successor.load_full() {
                *listener = next;
            }
            if listener.is_retired() {
                task.abort();
            }
            !listener.is_retired()
        });

        for (listener, sockets) in sockets.all {
            if let Some(reverse_http) = &listener.reverse_http {
                reverse::start(&listener, reverse_http);
            }
            for socket in sockets {
                let listener = Arc::clone(&listener);
                if listener.is_datagram {
                    if let Err(error) = serve_datagrams(Arc::clone(&listener), socket) {
                        tracing::error!(address = listener.address, %error, "cannot listen");
                    }
                    continue;
                }
                self.owners.claim(&socket);
                if let Some(task) = spawn_loop(admin, &self.spreader, Arc::clone(&listener), socket)
                    && listener.level.is_some()
                {
                    self.admin.push((listener, task));
                }
            }
        }
    }

    /// Accepts on the stream sockets of the stuck `threads` too. Replaces the loops that the previous call started.
    pub(crate) fn accept_for_stuck_threads(
        &mut self,
        admin: &Arc<admin::Context>,
        plan: &Plan,
        threads: impl Iterator<Item = usize>,
    ) {
        for task in self.substitute_loops.drain(..) {
            task.abort();
        }
        if phase() >= Phase::Draining {
            return;
        }

        for thread in threads {
            for listener in
                plan.binds.iter().map(|spec| &spec.listener).filter(|listener| !listener.is_datagram)
            {
                // If the sockets cannot be duplicated, their connections stay queued until a new worker takes over.
                for socket in self.owners.sockets(thread, listener).unwrap_or_default() {
                    if let Some(task) = spawn_loop(admin, &self.spreader, Arc::clone(listener), socket) {
                        self.substitute_loops.push(task);
                    }
                }
            }
        }
    }
}

/// Spawns the accept loop for a stream socket.
fn spawn_loop(
    admin: &Arc<admin::Context>,
    spreader: &Arc<Spreader>,
    listener: Arc<Listener>,
    socket: Socket,
) -> Option<AbortHandle> {
    let task = match Acceptor::new(socket) {
        // Only a stats socket has a privilege level.
        Ok(acceptor) if listener.level.is_some() => {
            lb_wire::task::spawn(admin_loop(Arc::clone(admin), listener, acceptor))
        }
        Ok(acceptor) if listener.peers.is_some() => lb_wire::task::spawn(peers_loop(listener, acceptor)),
        Ok(acceptor) => tokio::spawn(accept_loop(listener, acceptor, Dispatcher::new(spreader))),
        Err(error) => {
            tracing::error!(address = listener.address, %error, "cannot listen");
            return None;
        }
    };
    Some(task.abort_handle())
}

/// Passes a datagram socket to the module that implements the mode of its frontend.
fn serve_datagrams(mut listener: Arc<Listener>, socket: Socket) -> io::Result<()> {
    let mode = Listener::with_frontend(&mut listener, |frontend| frontend.mode);
    let mut modules = lb_proxy::model::module::all().iter().filter_map(|module| module.datagrams);
    let (_, serve) = modules.find(|(own, _)| Some(*own) == mode).ok_or(io::ErrorKind::Unsupported)?;
    serve(listener, socket)
}

pub(super) enum Acceptor {
    Tcp(TcpAcceptor),
    Unix(UnixListener),
}

impl Acceptor {
    fn new(socket: Socket) -> io::Result<Self> {
        let unix = socket.local_addr()?.domain() == socket2::Domain::UNIX;
        let fd = OwnedFd::from(socket);
        Ok(if unix {
            Self::Unix(UnixListener::from_std(fd.into())?)
        } else {
            Self::Tcp(TcpAcceptor::new(fd.into())?)
        })
    }

    /// Adds the acceptor to this thread's [`LISTENING`] list, unless its socket must stay in this process.
    pub(super) fn register(self, listener: &Listener) -> Arc<Self> {
        let acceptor = Arc::new(self);
        if listener.permit.is_none() && listener.is_transferable {
            LISTENING.with_borrow_mut(|listening| {
                // Pruning only when the vector would grow keeps the amortised cost constant.
                if listening.len() == listening.capacity() {
                    listening.retain(|known| known.strong_count() > 0);
                    listening.reserve(listening.len());
                }
                listening.push(Arc::downgrade(&acceptor));
            });
        }
        acceptor
    }

    fn fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Tcp(listener) => listener.fd(),
            Self::Unix(listener) => listener.as_fd(),
        }
    }

    /// Stops accepting while `listener` is paused. As in HAProxy, a TCP socket refuses new connections
    /// and resets queued ones, while a Unix socket keeps them waiting.
    ///
    /// Returns `None` if the listener must close instead.
    async fn pause(
        self,
        lease: &mut LeaseBinding,
        listener: &mut Arc<Listener>,
        gate: &mut GateWatch,
    ) -> io::Result<Option<Self>> {
        let Self::Tcp(acceptor) = self else {
            wait_until_resumed(|| is_paused(listener, gate)).await;
            return Ok(Some(self));
        };

        // Remove the socket from the event loop before shutting it down. Otherwise the event loop would keep
        // reporting the shutdown as a new event.
        let socket = Socket::from(acceptor.into_inner());
        let mut last_reason = None;
        loop {
            // On every wake-up, put the socket into the state that the current reason for the pause requires.
            wait_until_resumed(|| {
                let reason = pause_reason(listener, gate);
                // A worker that is taking over may already listen on this socket, so do not stop it a second time.
                let must_not_touch_socket = is_takeover_pending() && reason == last_reason;
                last_reason = reason.or(last_reason);
                match reason {
                    _ if must_not_touch_socket => {}
                    Some(PauseReason::NoLease) => lease.await_lease(&socket, backlog(listener)),
                    Some(PauseReason::Pause) => lease.stop_listening(&socket),
                    // The lease is already back. Stopping the socket now would refuse clients.
                    None => {}
                }
                reason.is_some()
            })
            .await;

            // A soft stop also ends the wait. A listener that was paused must then close. One that waited for its lease
            // continues if the lease was granted at the same time, because the grant has made its socket listen.
            let was_paused = last_reason == Some(PauseReason::Pause);
            if is_superseded() || !is_serving(listener) || was_paused && phase() != Phase::Running {
                return Ok(None);
            }
            if lease.listen(&socket, backlog(listener))? {
                return Self::new(socket).map(Some);
            }
        }
    }

    pub(super) fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<Accepted>> {
        match self {
            Self::Tcp(listener) => {
                let (stream, source) = ready!(listener.poll_accept(cx))?;
                Poll::Ready(Ok((Io::Lazy(stream), Some(source))))
            }
            Self::Unix(listener) => {
                let (stream, _) = ready!(listener.poll_accept(cx))?;
                Poll::Ready(Ok((Io::Unix(stream), None)))
            }
        }
    }
}

/// Returns duplicates of the sockets on which the calling thread accepts, excluding those bound to
/// VIPs.
pub(super) fn listening() -> Vec<Socket> {
    LISTENING.with_borrow(|listening| {
        let duplicate = |acceptor: Arc<Acceptor>| acceptor.fd().try_clone_to_owned().ok().map(Socket::from);
        listening.iter().filter_map(Weak::upgrade).filter_map(duplicate).collect()
    })
}

/// Returns the configured backlog. The kernel caps it at `somaxconn`.
fn backlog(listener: &Arc<Listener>) -> i32 {
    let Some(plan) = current::plan() else { return FALLBACK_BACKLOG };
    plan.bind_of(listener).map_or(FALLBACK_BACKLOG, |spec| spec.backlog)
}

/// Waits until `is_paused` returns false. Any code that changes the condition must wake this task.
async fn wait_until_resumed(mut is_paused: impl FnMut() -> bool) {
    poll_fn(|_| if is_paused() { Poll::Pending } else { Poll::Ready(()) }).await;
}

async fn accept_loop(mut listener: Arc<Listener>, acceptor: Acceptor, mut dispatcher: Dispatcher) {
    let mut acceptor = acceptor.register(&listener);
    // A wildcard socket also accepts connections to VIPs. Share it with the lease of each VIP, so that the
    // lease can block new connections while its VIP moves to another node. If sharing fails, the socket
    // accepts them until the VIP is removed from this node.
    let _lease_registration =
        listener.covered.as_ref().and_then(|covered| covered.register_socket(acceptor.fd()).ok());
    let mut lease = LeaseBinding::new(listener.permit.clone());
    let _phase_watch = poll_fn(|cx| Poll::Ready(watch_phase(cx.waker()))).await;
    let mut gate = poll_fn(|cx| Poll::Ready(GateWatch::new(cx.waker()))).await;
    let mut retry_timer = Deadline::default();
    let _loop_count_guard = LOOP_COUNTER.with(Arc::clone);
    // After a takeover, the socket of a disabled frontend is not listening.
    let mut is_listening =
        listener.permit.is_some() || SockRef::from(&acceptor.fd()).is_listener().unwrap_or(true);
    let mut final_accepts = 0;
    let mut tls_accepts = 0;

    loop {
        // `None` means that the loop must stop accepting. The `match` below decides whether it pauses or ends.
        let accepted = poll_fn(|cx| {
            if is_listening && is_superseded() {
                final_accepts += 1;
            }
            if !is_listening || final_accepts > MAX_FINAL_ACCEPTS {
                return Poll::Ready(None);
            }
            match poll_connection(&mut listener, &acceptor, &lease, &mut gate, &mut retry_timer, cx) {
                // A superseded worker accepts what is queued, because the new worker may not share this socket. It
                // stops as soon as the queue is empty or a limit is reached.
                Poll::Pending if is_superseded() => Poll::Ready(None),
                polled => polled,
            }
        })
        .await;

        match accepted {
            None | Some(Err(_)) if is_superseded() => return,
            None if !is_listening
                || is_paused(&mut listener, &mut gate)
                || is_serving(&listener) && !lease.is_valid() =>
            {
                // `pause` returns an acceptor only once its socket is listening again.
                is_listening = true;
                // Pausing consumes the acceptor, so take it out of its `Arc`. The only other user,
                // `listening()`, holds its reference just long enough to duplicate the socket.
                let Some(paused) = Arc::into_inner(acceptor) else { return };
                match paused.pause(&mut lease, &mut listener, &mut gate).await {
                    Ok(Some(resumed)) => acceptor = resumed.register(&listener),
                    Ok(None) => return,
                    Err(error) => {
                        tracing::error!(address = listener.address, %error, "cannot resume listening");
                        return;
                    }
                }
            }
            None => return,
            Some(Ok((io, source))) => {
                let is_rate_limited =
                    clock::step(|| start_session(&mut listener, &mut dispatcher, io, source));
                if is_rate_limited {
                    // Yield so that the new session's task runs and is counted against the session rate
                    // limit before the next connection is accepted.
                    tokio::task::yield_now().await;
                } else if listener.tls.is_some() {
                    // Keep a crowd of new TLS clients from delaying the other connections.
                    tls_accepts += 1;
                    if tls_accepts >= handshake_queue::accepts_per_round() {
                        tls_accepts = 0;
                        tokio::task::yield_now().await;
                    }
                }
            }
            Some(Err(error)) => on_accept_error(&error).await,
        }
    }
}

/// Accepts the next connection once the connection and rate limits allow it. Returns `None` if the
/// listener must pause or close. `retry_timer` is the timer used to wait for the rate limits.
#[inline]
fn poll_connection(
    listener: &mut Arc<Listener>,
    acceptor: &Acceptor,
    lease: &LeaseBinding,
    gate: &mut GateWatch,
    retry_timer: &mut Deadline,
    cx: &mut Context<'_>,
) -> Poll<Option<io::Result<Accepted>>> {
    match phase() {
        Phase::Paused | Phase::Stopped => Poll::Ready(None),
        // This node is stopping and no longer holds the listener's VIP. Losing the VIP reset the queued
        // connections, so there are none left to accept.
        Phase::Draining if listener.permit.is_some() && !listener.outlasts_draining() => Poll::Ready(None),
        // Serve the connections already in the accept queue, then close the socket.
        Phase::Draining if !listener.outlasts_draining() => match acceptor.poll_accept(cx) {
            Poll::Ready(accepted) => Poll::Ready(Some(accepted)),
            Poll::Pending => Poll::Ready(None),
        },
        Phase::Draining | Phase::Running => {
            // Use an `ArcSwap` guard, because cloning the `Arc` would contend with the other threads. The frontend is
            // `None` after a reload, and `Listener::current` then switches to the listener's successor.
            let mut frontend = listener.frontend.load();
            if frontend.is_none() {
                frontend = arc_swap::Guard::from_inner(Listener::current(listener));
            }
            if listener.is_retired() {
                // A reload removed this address: drain the accept queue, then close.
                return match acceptor.poll_accept(cx) {
                    Poll::Ready(accepted) => Poll::Ready(Some(accepted)),
                    Poll::Pending => Poll::Ready(None),
                };
            }
            if !lease.is_valid() {
                return Poll::Ready(None);
            }

            let is_full = |plan: &Arc<Plan>| {
                plan.connections.poll_ready(cx).is_pending()
                    && !crate::status::Settings::has_reserve(plan, frontend.as_deref())
            };
            if current::with_plan(is_full) == Some(true) {
                return Poll::Pending;
            }
            if let Some(frontend) = &*frontend {
                if !gate.is_open(&frontend.gate) {
                    return Poll::Ready(None);
                }
                ready!(frontend.connections.poll_ready(cx));
            }
            ready!(listener.connections.poll_ready(cx));

            if let Some(frontend) = &*frontend
                && current::with_plan(|plan| {
                    poll_rates(retry_timer, plan, frontend, listener.tls.is_some(), cx)
                }) == Some(Poll::Pending)
            {
                return Poll::Pending;
            }
            while (hold::is_active() && !hold::is_exempt(frontend.as_deref()))
                || (shortage::is_any_resource_low() && !shortage::may_accept(acceptor.fd()))
            {
                retry_timer.after(Instant::now(), Some(ACCEPT_RETRY_DELAY));
                if !retry_timer.poll(cx) {
                    return Poll::Pending;
                }
            }
            acceptor.poll_accept(cx).map(Some)
        }
    }
}

/// Starts to serve an accepted connection. Drops the connection instead if, for example, it is
/// lb's own test connection. Returns true if the new session counts against a session rate limit.
#[inline]
fn start_session(
    listener: &mut Arc<Listener>,
    dispatcher: &mut Dispatcher,
    mut io: Io,
    source: Option<SocketAddr>,
) -> bool {
    let Some(frontend) = Listener::current(listener) else { return false };
    let Some(plan) = current::plan() else { return false };
    shortage::record_accepted(io.fd());

    // Find the address that the client connected to. It is the bound address, except on a
    // wildcard socket, which needs a system call.
    let destination = listener.bound.or_else(|| source.and_then(|_| io.local_address()));
    if is_probe(listener, source, destination) {
        io.abandon();
        return false;
    }
    if source.is_some_and(|source| source.port() < FIRST_UNPRIVILEGED_PORT)
        && lb_wire::tuning::current().rejects_privileged_ports
    {
        io.abandon();
        return false;
    }

    // The term identifies the current grant of the VIP's lease. The outer `Option` is `None` if the destination is not
    // a VIP, and the inner one if this node lacks the lease.
    let term = listener.lease_for(destination).map(|lease| LeaseTerm::of_tcp(lease, source.zip(destination)));
    if matches!(term, Some(None)) {
        // This node lost the VIP's lease while the connection was queued, so reset the connection.
        io.abandon();
        return false;
    }

    if let Some(probes) = &frontend.probes {
        probes.apply(&io);
    }
    if frontend.options.nolinger {
        io.set_closing(Closing::Brief);
    }

    let is_rate_limited = frontend.rate_limit != 0 || plan.session_rate.max() != 0;
    let arrival =
        Arrival::new(plan, Arc::clone(listener), frontend, io, (source, destination), term.flatten());
    // A session must count against a rate limit before the next one is accepted, and tokio has already registered a Unix
    // socket with this thread.
    if is_rate_limited || source.is_none() {
        spawn_session(arrival);
    } else {
        dispatcher.dispatch(arrival);
    }
    is_rate_limited
}

/// Spawns the task that serves a connection on the calling thread.
#[inline]
pub(super) fn spawn_session(arrival: Arrival) {
    match arrival.frontend.mode {
        Mode::Http => client::spawn(arrival),
        Mode::Tcp => tcp::spawn(arrival),
        Mode::Other(_) => syslog::spawn_stream(arrival),
    }
}

/// Accepts connections from stick-table peers and passes them to the task of their `peers` section, which
/// performs the handshake.
async fn peers_loop(mut listener: Arc<Listener>, acceptor: Acceptor) {
    let acceptor = acceptor.register(&listener);
    let _phase_watch = poll_fn(|cx| Poll::Ready(watch_phase(cx.waker()))).await;
    loop {
        let accepted = poll_fn(|cx| {
            while let Some(next) = listener.successor.load_full() {
                listener = next;
            }
            // Stop accepting if a reload has removed the listener. Also stop during a soft stop, so that
            // peers reach the new process, which listens on the same address.
            if phase() >= Phase::Draining || is_superseded() || listener.is_retired() {
                return Poll::Ready(None);
            }
            acceptor.poll_accept(cx).map(Some)
        });
        let Some(accepted) = accepted.await else { return };

        match (accepted, &listener.peers) {
            (Ok((io, _)), Some(section)) => {
                if let Ok(socket) = io.fd().try_clone_to_owned() {
                    section.enqueue_connection(socket);
                }
            }
            (Ok(_), None) => return,
            (Err(error), _) => on_accept_error(&error).await,
        }
    }
}

/// Returns `Ready` if the rate limits allow another connection. Otherwise schedules a wake-up for
/// the next attempt.
#[inline]
fn poll_rates(
    retry_timer: &mut Deadline,
    plan: &Plan,
    frontend: &Frontend,
    is_encrypted: bool,
    cx: &mut Context<'_>,
) -> Poll<()> {
    let limits =
        [frontend.rate_limit, plan.connection_rate.max(), plan.session_rate.max(), plan.tls_rate.max()];
    if limits == [0; 4] {
        return Poll::Ready(());
    }
    poll_limited_rates(retry_timer, plan, frontend, is_encrypted, cx)
}

#[inline(never)]
fn poll_limited_rates(
    retry_timer: &mut Deadline,
    plan: &Plan,
    frontend: &Frontend,
    is_encrypted: bool,
    cx: &mut Context<'_>,
) -> Poll<()> {
    loop {
        let frontend_delay = RateLimit::delay_at(frontend.rate_limit, || {
            frontend.stats.counters.rate(clock::millis(), |counters| &counters.sess_rate)
        });
        let tls_delay = if is_encrypted { plan.tls_rate.delay() } else { None };
        let Some(delay) =
            frontend_delay.max(plan.connection_rate.delay()).max(plan.session_rate.delay()).max(tls_delay)
        else {
            return Poll::Ready(());
        };
        retry_timer.after(Instant::now(), Some(delay));
        if !retry_timer.poll(cx) {
            return Poll::Pending;
        }
    }
}

/// The reason why a listener is temporarily not accepting connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PauseReason {
    /// This node does not hold the lease for the VIP.
    NoLease,
    /// The process or the frontend is paused.
    Pause,
}

/// Returns the reason why the listener is paused, if it is.
fn pause_reason(listener: &mut Arc<Listener>, gate: &mut GateWatch) -> Option<PauseReason> {
    let frontend = Listener::current(listener);
    let is_closed = frontend.is_some_and(|frontend| !gate.is_open(&frontend.gate));
    if is_superseded() {
        None
    } else if phase() == Phase::Paused || is_closed && is_running(listener) {
        Some(PauseReason::Pause)
    } else if !has_lease(listener) && is_running(listener) {
        Some(PauseReason::NoLease)
    } else {
        None
    }
}

fn is_paused(listener: &mut Arc<Listener>, gate: &mut GateWatch) -> bool {
    pause_reason(listener, gate).is_some()
}

/// Returns true if the engine is running and the listener has not been removed.
fn is_running(listener: &Listener) -> bool {
    phase() == Phase::Running && !listener.is_retired()
}

/// Like [`is_running`], but also true during a soft stop while this node holds the listener's VIP.
fn is_serving(listener: &Listener) -> bool {
    is_running(listener)
        || phase() == Phase::Draining && listener.outlasts_draining() && !listener.is_retired()
}

/// Returns true if this node opened the connection itself, to test that its listener works. Such a
/// connection is not counted as a session.
#[inline]
fn is_probe(listener: &Listener, source: Option<SocketAddr>, destination: Option<SocketAddr>) -> bool {
    match (&listener.probe, source) {
        (Some(probe), Some(source)) => probe.is_from(source, destination),
        _ => false,
    }
}

/// Returns true if the listener is not bound to a VIP, or if this node currently holds the lease on that
/// VIP.
fn has_lease(listener: &Listener) -> bool {
    listener.permit.as_ref().is_none_or(ListenLease::is_granted)
}

/// Handles a failed `accept`. If descriptors or memory ran out, sleeps briefly, because an immediate retry
/// would fail again. Other errors affect only one connection and are ignored.
pub(super) async fn on_accept_error(error: &io::Error) {
    if let Some(resource) = Resource::of(error) {
        resource.record();
        tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
    } else if error.raw_os_error() == Some(libc::EINVAL) {
        // Another thread or process that shares the socket has stopped listening on it.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}
