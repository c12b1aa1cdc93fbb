//! Listen leases: time-limited permission to accept connections on a VIP.
//!
//! A lease expires by itself at the deadline set when it was granted. Once a revocation returns, no
//! socket is listening under that lease.
//!
//! For a `bind-only` VIP, the listen lease is the only fencing: every node binds the socket at
//! start-up, and listens on it only while the lease is valid.
//!
//! A planned move of the VIPs to another node (a handover) ends the lease in steps:
//!
//! 1. `start_draining` makes open connections close at their next opportunity.
//! 2. `refuse` drops new SYNs, so that their retransmissions reach the next holder.
//! 3. `withdraw` revokes the lease.
//!
//! `admit` undoes the first two steps. Established connections normally end with the lease, unless `keep_connections`
//! has preceded its revocation.

pub mod failover;
mod filter;
pub mod filter_agent;
mod groups;
mod probe;
mod roster;
pub mod route_cache;
mod sources;
mod term;
mod wildcard;

pub use groups::ListenLeases;
pub use groups::wait_any;
pub use probe::PROBE_TIMEOUT;
pub use probe::Probe;
pub use sources::Sources;
pub use term::{Covered, LeaseTerm};
pub use wildcard::Socket as SharedSocket;

use failover::Failover;
use parking_lot::Mutex;
use socket2::Socket;
use std::io;
use std::net::{IpAddr, Shutdown, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};

/// Maximum number of connections that are read from an accept queue when the lease ends. It is the kernel's default
/// limit for the queue, and bounds the delay of a revocation.
const MAX_ABANDONED_PER_QUEUE: usize = 4096;

/// The port of a QUIC socket, and the first bytes of all connection IDs that it issues.
type QuicSocket = (u16, [u8; 4]);

/// A lease to listen on a group of VIPs. Clones share the same state. A new lease starts out not
/// granted.
#[derive(Clone, Debug)]
pub struct ListenLease(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// The instant from which `until` is measured.
    origin: Instant,
    /// Expiry time in nanoseconds since `origin`, or 0 if the lease is revoked.
    until: AtomicU64,
    /// Counter that increases each time the lease is granted after a gap. Comparing two readings shows
    /// whether the lease was lost in between.
    term_number: AtomicU64,
    /// Number of the last term whose TCP connections may outlive it, or 0. Those of earlier terms may too, unless they
    /// were closed when their term ended.
    kept_term: AtomicU64,
    /// Signals grants and revocations. Expiry is not signalled; waiters use a timer for it.
    changes: watch::Sender<()>,
    /// Signals a request to run the listener self-test (a local test connection) immediately.
    probe_requested: Notify,
    /// Sockets that are listening under this lease, each with its backlog.
    sockets: Mutex<Vec<(Weak<Socket>, i32)>>,
    /// Sockets that start listening when the lease is granted, each with its backlog.
    waiting: Mutex<Vec<(Weak<Socket>, i32)>>,
    /// Sockets bound to a wildcard address such as `0.0.0.0`. Each is paired with the VIPs of this lease that
    /// it serves.
    wildcard_sockets: Mutex<Vec<(Weak<SharedSocket>, Vec<IpAddr>)>>,
    quic_sockets: Mutex<Vec<Weak<QuicSocket>>>,
    /// Number of open client connections that were accepted outside a drain, counted by their `LeaseTerm` guards.
    regular_connections: AtomicUsize,
    /// Number of open client connections that were accepted during a drain.
    late_connections: AtomicUsize,
    /// Whether the VIPs are being drained for a handover, so that their connections should close early.
    is_draining: AtomicBool,
    /// Whether the drain also closes idle HTTP/1 connections, which otherwise may send one more request.
    closes_idle: AtomicBool,
    /// Whether this node has released the VIPs, and keeps the lease only to drain their connections.
    is_handed_over: AtomicBool,
    /// Whether new connections are being refused.
    is_refusing: AtomicBool,
    /// Number of listeners on this lease's VIPs that currently fail their self-test (a local test
    /// connection).
    probe_failures: AtomicUsize,
    /// Number of listeners on this lease's VIPs with a backend that this node has yet to reach.
    unverified_listeners: AtomicUsize,
    /// Whether unknown connections to the VIPs must be spared from resets, because a paused node may still own them.
    is_sparing: AtomicBool,
    /// Whether every node holds this lease at once.
    is_anycast: AtomicBool,
    failover: OnceLock<Arc<Failover>>,
}

impl Default for ListenLease {
    fn default() -> Self {
        Self(Arc::new(Inner {
            origin: Instant::now(),
            until: AtomicU64::new(0),
            term_number: AtomicU64::new(0),
            kept_term: AtomicU64::new(0),
            changes: watch::Sender::new(()),
            probe_requested: Notify::new(),
            sockets: Mutex::default(),
            waiting: Mutex::default(),
            wildcard_sockets: Mutex::default(),
            quic_sockets: Mutex::default(),
            regular_connections: AtomicUsize::new(0),
            late_connections: AtomicUsize::new(0),
            is_draining: AtomicBool::new(false),
            closes_idle: AtomicBool::new(false),
            is_handed_over: AtomicBool::new(false),
            is_refusing: AtomicBool::new(false),
            probe_failures: AtomicUsize::new(0),
            unverified_listeners: AtomicUsize::new(0),
            is_sparing: AtomicBool::new(false),
            is_anycast: AtomicBool::new(false),
            failover: OnceLock::new(),
        }))
    }
}

impl ListenLease {
    /// Grants or extends the lease until `until`. Must not be called concurrently.
    pub fn grant(&self, until: Instant) {
        let nanos = u64::try_from(until.saturating_duration_since(self.0.origin).as_nanos());
        let begins_term = self.remaining().is_none();
        if begins_term {
            self.0.term_number.fetch_add(1, Ordering::Release);
        }
        self.0.until.store(nanos.unwrap_or(u64::MAX), Ordering::Release);
        if begins_term {
            self.start_listening();
            self.0.changes.send_replace(());
        }
    }

    /// Grants the lease of the anycast addresses, which every node holds at once.
    pub fn grant_anycast(&self, until: Instant) {
        self.0.is_anycast.store(true, Ordering::Relaxed);
        self.grant(until);
    }

    /// Makes the traffic threads report their connections to `failover`. Call this before they start.
    pub fn set_failover(&self, failover: Arc<Failover>) {
        self.0.failover.get_or_init(|| failover);
    }

    #[inline]
    pub fn failover(&self) -> Option<&Failover> {
        self.0.failover.get().map(Arc::as_ref)
    }

    /// Sets whether unknown connections to the VIPs must not be reset, because they may belong to a paused node.
    pub fn set_sparing(&self, is_sparing: bool) {
        self.0.is_sparing.store(is_sparing, Ordering::Release);
    }

    /// Returns whether unknown connections to the VIPs must not be reset.
    pub fn is_sparing(&self) -> bool {
        self.0.is_sparing.load(Ordering::Acquire)
    }

    /// Returns whether this is the lease of the anycast addresses.
    pub fn is_anycast(&self) -> bool {
        self.0.is_anycast.load(Ordering::Relaxed)
    }

    /// Calls `listen` on every socket that is waiting for this lease. Doing so here, during the grant, lets
    /// clients connect even before the traffic threads notice the lease.
    fn start_listening(&self) {
        let mut sockets = self.0.sockets.lock();
        let waiting = self.0.waiting.lock();
        if !self.is_accepting() {
            return;
        }

        for (socket, backlog) in waiting.iter() {
            let Some(socket) = socket.upgrade() else { continue };
            // An earlier handover may have left a filter.
            filter::detach(&socket);
            // The accept loop reports a failure.
            if socket.listen(*backlog).is_ok() {
                sockets.push((Arc::downgrade(&socket), *backlog));
            }
        }
    }

    /// Registers a socket to start listening as soon as the lease is granted. Dropping the result
    /// cancels the registration.
    ///
    /// # Errors
    /// Fails if the descriptor cannot be duplicated.
    pub fn listen_on_grant(&self, socket: &Socket, backlog: i32) -> io::Result<Arc<Socket>> {
        let duplicate = Arc::new(socket.try_clone()?);
        let mut waiting = self.0.waiting.lock();
        waiting.retain(|(socket, _)| socket.strong_count() > 0);
        waiting.push((Arc::downgrade(&duplicate), backlog));
        Ok(duplicate)
    }

    /// Revokes the lease immediately and stops listening on all its sockets.
    pub fn withdraw(&self) {
        let mut sockets = self.0.sockets.lock();
        self.0.until.store(0, Ordering::Release);

        // Move the sockets back to `waiting`. The next grant may come before the traffic threads have noticed this
        // revocation, and must then restart the sockets itself, or the VIP would be announced while nothing listens.
        let mut waiting = self.0.waiting.lock();
        waiting.retain(|(socket, _)| socket.strong_count() > 0);
        for (socket, backlog) in sockets.drain(..) {
            if let Some(socket) = socket.upgrade() {
                self.abandon_queue(&socket);
                stop_listening(&socket);
            }
            if !waiting.iter().any(|(known, _)| known.ptr_eq(&socket)) {
                waiting.push((socket, backlog));
            }
        }
        drop(waiting);
        drop(sockets);
        self.0.changes.send_replace(());
    }

    /// Starts listening on `socket`. Returns `None` if the lease is not granted. If the lease is refusing connections,
    /// the socket drops SYNs. While the returned handle exists, revoking the lease stops the socket from listening.
    ///
    /// # Errors
    /// Fails if the address is in use or the descriptor cannot be duplicated.
    pub fn listen(&self, socket: &Socket, backlog: i32) -> io::Result<Option<Arc<Socket>>> {
        let mut sockets = self.0.sockets.lock();
        if !self.is_granted() {
            return Ok(None);
        }
        if !self.0.is_refusing.load(Ordering::Acquire) {
            // An earlier handover may have left a filter.
            filter::detach(socket);
        } else if let Err(error) = filter::drop_syns(socket, &[]) {
            filter::report_failure(&error);
        }

        let duplicate = Arc::new(socket.try_clone()?);
        socket.listen(backlog)?;
        sockets.retain(|(socket, _)| socket.strong_count() > 0);
        sockets.push((Arc::downgrade(&duplicate), backlog));
        Ok(Some(duplicate))
    }

    /// Starts draining the VIPs before they move to another node. Open connections are asked to close early.
    /// Connections accepted from now on are counted separately from older ones.
    pub fn start_draining(&self) {
        self.0.is_draining.store(true, Ordering::Release);
    }

    /// Like [`Self::start_draining`], for a node that has released the VIPs.
    pub fn hand_over(&self) {
        self.0.is_handed_over.store(true, Ordering::Release);
        self.start_draining();
    }

    /// Returns whether the lease is granted to the holder of the VIPs, and not to a former one that drains them.
    pub fn is_held(&self) -> bool {
        self.is_granted() && !self.0.is_handed_over.load(Ordering::Acquire)
    }

    /// Makes the drain close idle HTTP/1 connections, once their tasks are woken.
    pub fn close_idle(&self) {
        self.0.closes_idle.store(true, Ordering::Release);
    }

    /// Lets the established TCP connections finish after the current term has ended. That works only if their packets
    /// keep reaching this node, as with a `bind-only` VIP.
    pub fn keep_connections(&self) {
        if let Some(term) = self.current_term() {
            self.0.kept_term.store(term, Ordering::Release);
            self.start_draining();
        }
    }

    /// Returns whether connections are still open that [`Self::keep_connections`] has kept beyond the lease.
    pub fn has_kept_connections(&self) -> bool {
        self.0.kept_term.load(Ordering::Acquire) > 0 && !self.is_granted() && self.running().1 > 0
    }

    /// Makes the sockets listening under this lease silently drop incoming SYNs. Connections that were
    /// already established are still served.
    pub fn refuse(&self) {
        if let Err(error) = self.try_refuse() {
            filter::report_failure(&error);
        }
    }

    /// Attaches the SYN filters. Stops at the first failure, because each attempt may wait for the privileged monitor
    /// process until a timeout.
    fn try_refuse(&self) -> io::Result<()> {
        let sockets = self.0.sockets.lock();
        self.0.is_refusing.store(true, Ordering::Release);
        for socket in sockets.iter().filter_map(|(socket, _)| socket.upgrade()) {
            filter::drop_syns(&socket, &[])?;
        }
        drop(sockets);

        for (socket, ips) in &*self.0.wildcard_sockets.lock() {
            if let Some(socket) = socket.upgrade() {
                socket.block(ips)?;
            }
        }
        Ok(())
    }

    /// Cancels a drain, so that new connections are accepted and kept open again.
    pub fn admit(&self) {
        let sockets = self.0.sockets.lock();
        self.0.is_draining.store(false, Ordering::Release);
        self.0.closes_idle.store(false, Ordering::Release);
        self.0.is_handed_over.store(false, Ordering::Release);
        if !self.0.is_refusing.swap(false, Ordering::AcqRel) {
            return;
        }
        for socket in sockets.iter().filter_map(|(socket, _)| socket.upgrade()) {
            filter::detach(&socket);
        }
        drop(sockets);

        // Unblocking removes a wildcard socket's whole filter, so restore it for the VIPs that other leases block.
        let mut restored = Ok(());
        for (socket, ips) in &*self.0.wildcard_sockets.lock() {
            let Some(socket) = socket.upgrade() else { continue };
            socket.unblock(ips);
            if restored.is_ok() {
                restored = socket.restore();
            }
        }
        if let Err(error) = restored {
            filter::report_failure(&error);
        }
    }

    /// Records that the wildcard socket `socket` serves this lease's VIPs `ips`, so that a handover can block
    /// them on it. The record lasts as long as the socket.
    fn register_wildcard_socket(&self, socket: &Arc<SharedSocket>, ips: Vec<IpAddr>) {
        let mut wildcard_sockets = self.0.wildcard_sockets.lock();
        wildcard_sockets.retain(|(socket, _)| socket.strong_count() > 0);
        wildcard_sockets.push((Arc::downgrade(socket), ips));
    }

    /// Records a QUIC socket that serves this lease's VIPs, until `socket` is dropped. After a handover, the new
    /// holder relays that socket's packets.
    pub fn register_quic_socket(&self, socket: &Arc<QuicSocket>) {
        let mut sockets = self.0.quic_sockets.lock();
        sockets.retain(|socket| socket.strong_count() > 0);
        sockets.push(Arc::downgrade(socket));
    }

    /// Returns the registered QUIC sockets.
    pub fn quic_sockets(&self) -> Vec<QuicSocket> {
        let sockets = self.0.quic_sockets.lock();
        sockets.iter().filter_map(|socket| Some(*socket.upgrade()?)).collect()
    }

    /// Returns true if both handles refer to the same lease.
    pub fn ptr_eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Returns true if the lease is granted and is not refusing new connections.
    #[inline]
    pub fn is_accepting(&self) -> bool {
        self.is_granted() && !self.0.is_refusing.load(Ordering::Acquire)
    }

    /// Returns whether the proxy listens at `address`, and no accept queue there is full. The kernel should then answer
    /// every SYN. This makes a system call for each of the lease's sockets.
    pub fn has_room_at(&self, address: SocketAddr) -> bool {
        let bound: Vec<_> = self.0.sockets.lock().iter().filter_map(|(socket, _)| socket.upgrade()).collect();
        let mut wildcards: Vec<Arc<SharedSocket>> = Vec::new();
        for (socket, ips) in &*self.0.wildcard_sockets.lock() {
            if ips.contains(&address.ip()) {
                wildcards.extend(socket.upgrade());
            }
        }

        let all = bound.iter().map(Arc::as_ref).chain(wildcards.iter().map(|socket| socket.listener()));
        let listeners: Vec<&Socket> = all.filter(|socket| listens_at(socket, address)).collect();
        self.is_accepting() && !listeners.is_empty() && listeners.into_iter().all(has_room)
    }

    /// Returns true if the VIPs are being drained for a handover, so that their connections should close
    /// early.
    #[inline]
    pub fn is_draining(&self) -> bool {
        self.0.is_draining.load(Ordering::Acquire)
    }

    /// Returns two counts of open client connections to the lease's VIPs. The first excludes those accepted
    /// during a handover drain ([`Self::start_draining`]). The second is the total.
    pub fn running(&self) -> (usize, usize) {
        let regular = self.0.regular_connections.load(Ordering::Acquire);
        let late = self.0.late_connections.load(Ordering::Acquire);
        (regular, regular + late)
    }

    fn connection_counter(&self, is_late: bool) -> &AtomicUsize {
        if is_late { &self.0.late_connections } else { &self.0.regular_connections }
    }

    /// Returns true if no listener on this lease's VIPs currently fails its self-test (a local test
    /// connection).
    pub fn is_served(&self) -> bool {
        self.failures() == 0
    }

    /// Returns the number of listeners and backends that currently cannot serve this lease's VIPs.
    pub fn failures(&self) -> u8 {
        self.0.probe_failures.load(Ordering::Relaxed).try_into().unwrap_or(u8::MAX)
    }

    /// Asks this lease's listeners to test themselves now with a local connection. Otherwise they do so only
    /// rarely while this node does not hold the lease.
    pub fn request_probes(&self) {
        self.0.probe_requested.notify_waiters();
    }

    /// Waits until a listener self-test (a local test connection) is requested or the lease is granted.
    pub async fn probe_due(&self) {
        tokio::select! {
            () = self.0.probe_requested.notified() => {}
            _ = self.wait_for_term_change(None) => {}
        }
    }

    /// Records that a listener fails its self-test (a local test connection), until the returned guard is
    /// dropped.
    pub fn report_failure(&self) -> FailureGuard {
        self.0.probe_failures.fetch_add(1, Ordering::Relaxed);
        FailureGuard(self.clone())
    }

    /// Records that this node has yet to reach one of a listener's backends, until the returned guard is dropped.
    pub fn report_unverified(&self) -> UnverifiedGuard {
        self.0.unverified_listeners.fetch_add(1, Ordering::Relaxed);
        UnverifiedGuard(self.clone())
    }

    /// Returns whether this node has yet to reach a backend of this lease's VIPs.
    pub fn has_unverified_backend(&self) -> bool {
        self.0.unverified_listeners.load(Ordering::Relaxed) > 0
    }

    /// Stops listening on `socket`. Holds the lease's lock, so that a concurrent grant or revocation cannot
    /// interfere.
    pub fn pause_socket(&self, socket: &Socket) {
        let _guard = self.0.sockets.lock();
        stop_listening(socket);
    }

    /// Like [`Self::pause_socket`], but leaves the socket alone if the lease has been granted in the meantime. Returns
    /// whether it stopped the socket.
    pub fn pause_unless_granted(&self, socket: &Socket) -> bool {
        let _guard = self.0.sockets.lock();
        let must_stop = !self.is_granted();
        if must_stop {
            self.abandon_queue(socket);
            stop_listening(socket);
        }
        must_stop
    }

    /// Resets the connections in the accept queue of `listener`, and records them for the next holder. Stopping the
    /// socket would reset them too, but would not reveal their addresses.
    fn abandon_queue(&self, listener: &Socket) {
        let Some(failover) = self.failover() else { return };
        if listener.set_nonblocking(true).is_err() {
            return;
        }

        for _ in 0..MAX_ABANDONED_PER_QUEUE {
            let Ok((connection, client)) = listener.accept() else { return };
            // After a failure, the client receives a FIN instead of a reset.
            let _ = connection.set_linger(Some(Duration::ZERO));
            let local = connection.local_addr().ok().and_then(|address| address.as_socket());
            if let Some(ends) = client.as_socket().zip(local) {
                failover.abandon(ends);
            }
        }
    }

    /// Returns true if the lease is granted and has not expired.
    #[inline]
    pub fn is_granted(&self) -> bool {
        self.remaining().is_some()
    }

    /// Returns the number of the current lease term (an uninterrupted period in which the lease is
    /// granted), or `None` if the lease is not granted.
    #[inline]
    pub fn current_term(&self) -> Option<u64> {
        self.term_at(Instant::now())
    }

    #[inline]
    fn term_at(&self, now: Instant) -> Option<u64> {
        // Check the expiry before reading the term number. In the opposite order, a new grant between the
        // two reads could make an ended lease term appear current.
        let until = Duration::from_nanos(self.0.until.load(Ordering::Acquire));
        if now.saturating_duration_since(self.0.origin) >= until {
            return None;
        }
        Some(self.0.term_number.load(Ordering::Acquire))
    }

    /// Returns true if the lease term with the given number has ended.
    #[inline]
    pub fn is_over(&self, term: u64) -> bool {
        self.current_term() != Some(term)
    }

    /// Waits until the lease is gained or lost. `seen` is the term number that the caller last got from
    /// [`Self::current_term`]. Returns the new term number, or `None` if the lease is not granted.
    pub async fn wait_for_term_change(&self, seen: Option<u64>) -> Option<u64> {
        let mut changes = self.0.changes.subscribe();
        loop {
            let term = self.current_term();
            if term != seen {
                return term;
            }
            // Zero if the lease has expired since it was read.
            let left = self.remaining().unwrap_or_default();
            tokio::select! {
                _ = changes.changed() => {}
                () = tokio::time::sleep(left), if term.is_some() => {}
            }
        }
    }

    fn remaining(&self) -> Option<Duration> {
        let until = Duration::from_nanos(self.0.until.load(Ordering::Acquire));
        until.checked_sub(self.0.origin.elapsed()).filter(|left| !left.is_zero())
    }
}

/// Guard that, until it is dropped, records that a listener on the lease's VIPs fails its self-test (a
/// local test connection).
#[derive(Debug)]
pub struct FailureGuard(ListenLease);

impl Drop for FailureGuard {
    fn drop(&mut self) {
        self.0.0.probe_failures.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The guard that [`ListenLease::report_unverified`] returns.
#[derive(Debug)]
pub struct UnverifiedGuard(ListenLease);

impl Drop for UnverifiedGuard {
    fn drop(&mut self) {
        self.0.0.unverified_listeners.fetch_sub(1, Ordering::Relaxed);
    }
}

fn listens_at(socket: &Socket, address: SocketAddr) -> bool {
    let Some(local) = socket.local_addr().ok().and_then(|local| local.as_socket()) else { return false };
    let ip = local.ip().to_canonical();
    local.port() == address.port()
        && (ip == address.ip() || ip.is_unspecified())
        && socket.is_listener().unwrap_or(false)
}

fn has_room(listener: &Socket) -> bool {
    // For a listener, these fields are the length of the accept queue and its limit.
    crate::sys::tcp_info(listener).is_ok_and(|info| info.tcpi_unacked <= info.tcpi_sacked)
}

/// Stops listening on a socket, resetting connections that have not been accepted yet.
pub fn stop_listening(socket: &Socket) {
    // Shutting down a non-listening socket would mark it as closed for reading, which later
    // accepted connections would inherit.
    if socket.is_listener().unwrap_or(false) {
        // This fails harmlessly if the socket was already shut down through a duplicate descriptor.
        let _ = socket.shutdown(Shutdown::Read);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::io::{Read, Write};

    const LONG: Duration = Duration::from_secs(600);

    #[tokio::test]
    async fn lease_ends_on_revocation_and_expiry() {
        let lease = ListenLease::default();
        assert!(!lease.is_granted());
        lease.grant(Instant::now() + LONG);
        let first = lease.wait_for_term_change(None).await;
        assert!(lease.is_granted() && first.is_some());
        let (next, ()) = tokio::join!(lease.wait_for_term_change(first), async { lease.withdraw() });
        assert_eq!(next, None);
        assert!(!lease.is_granted());
        lease.grant(Instant::now() + Duration::from_millis(5));
        lease.wait_for_term_change(first.map(|term| term + 1)).await;
        assert!(!lease.is_granted());
    }

    #[test]
    fn lease_is_unhealthy_while_any_probe_fails() {
        let lease = ListenLease::default();
        let failures = [lease.report_failure(), lease.report_failure()];
        for failure in failures {
            assert!(!lease.is_served());
            drop(failure);
        }
        assert!(lease.is_served());
    }

    #[test]
    fn waiting_sockets_listen_when_lease_is_granted() {
        let lease = ListenLease::default();
        let address = lb_harness::loopback::free_port().unwrap();
        let socket = Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        socket.bind(&address.into()).unwrap();
        let connects = || std::net::TcpStream::connect(address).is_ok();
        let waiting = lease.listen_on_grant(&socket, 8).unwrap();
        assert!(!connects());
        lease.grant(Instant::now() + LONG);
        assert!(connects());
        lease.withdraw();
        assert!(!connects());
        // Dropping this handle unregisters the socket, so the next grant must not make it listen.
        drop(waiting);
        lease.grant(Instant::now() + LONG);
        assert!(!connects());
    }

    #[test]
    fn a_grant_right_after_a_revocation_listens_without_the_traffic_thread() {
        let lease = ListenLease::default();
        let socket = Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        let address = lb_harness::loopback::free_port().unwrap();
        socket.bind(&address.into()).unwrap();
        let connects = || std::net::TcpStream::connect(address).is_ok();
        lease.grant(Instant::now() + LONG);
        let _listening = lease.listen(&socket, 8).unwrap();
        for _ in 0..3 {
            lease.withdraw();
            assert!(!connects());
            lease.grant(Instant::now() + LONG);
            assert!(connects());
            // The traffic thread notices the revocation only now.
            assert!(!lease.pause_unless_granted(&socket) && connects());
        }
    }

    #[test]
    fn socket_that_is_added_during_a_drain_serves_once_the_vip_returns() {
        let lease = ListenLease::default();
        let socket = Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        let address = lb_harness::loopback::free_port().unwrap();
        socket.bind(&address.into()).unwrap();
        lease.grant(Instant::now() + LONG);
        lease.refuse();

        // The accept loop repeats this call without waiting for as long as the lease is granted.
        let listening = lease.listen(&socket, 8).unwrap();
        assert!(listening.is_some());
        lease.admit();
        std::net::TcpStream::connect(address).unwrap();
    }

    #[test]
    fn queued_connections_are_abandoned_when_the_lease_ends() {
        for has_expired in [false, true] {
            let lease = ListenLease::default();
            let failover = Failover::new(1, |_, _| None).0;
            lease.set_failover(Arc::clone(&failover));
            let socket = Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
            let address = lb_harness::loopback::free_port().unwrap();
            socket.bind(&address.into()).unwrap();
            lease.grant(Instant::now() + LONG);
            let _listening = lease.listen(&socket, 8).unwrap();
            let client = std::net::TcpStream::connect(address).unwrap();
            let ends = (client.local_addr().unwrap(), address);
            lb_harness::wait::until("the handshake", || {
                // For a listener, this field is the length of the accept queue.
                crate::sys::tcp_info(&socket).unwrap().tcpi_unacked == 1
            });

            if has_expired {
                lease.grant(Instant::now());
                assert!(lease.pause_unless_granted(&socket));
            } else {
                lease.withdraw();
            }
            assert_eq!(failover.take_abandoned(), [ends]);
        }
    }

    #[test]
    fn only_a_listener_whose_queue_is_not_full_has_room() {
        let lease = ListenLease::default();
        let socket = Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        let address = lb_harness::loopback::free_port().unwrap();
        socket.bind(&address.into()).unwrap();
        lease.grant(Instant::now() + LONG);
        let _listening = lease.listen(&socket, 1).unwrap();
        assert!(lease.has_room_at(address));
        assert!(!lease.has_room_at(SocketAddr::new(address.ip(), address.port() ^ 1)));

        let _waiting: Vec<_> = (0..2).map(|_| std::net::TcpStream::connect(address).unwrap()).collect();
        lb_harness::wait::until("the queue is full", || !lease.has_room_at(address));
    }

    #[test]
    fn sockets_stop_listening_when_lease_is_revoked() {
        let lease = ListenLease::default();
        let socket = Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        // Use a fixed port: an ephemeral one would be released when the socket first stops
        // listening.
        let address = lb_harness::loopback::free_port().unwrap();
        socket.bind(&address.into()).unwrap();
        let connects = || std::net::TcpStream::connect(address).is_ok();
        assert!(lease.listen(&socket, 8).unwrap().is_none() && !connects());
        lease.grant(Instant::now() + LONG);
        let listening = lease.listen(&socket, 8).unwrap();
        assert!(listening.is_some() && connects());
        lease.withdraw();
        assert!(!connects());
        // Stop the socket a second time; the revocation above has already stopped it once. After the next
        // grant, it must still accept working connections.
        lease.pause_socket(&socket);
        lease.grant(Instant::now() + LONG);
        assert!(lease.listen(&socket, 8).unwrap().is_some());
        let mut client = std::net::TcpStream::connect(address).unwrap();
        client.write_all(b"heard").unwrap();
        let mut buffer = [0; 5];
        let (accepted, _) = socket.accept().unwrap();
        std::net::TcpStream::from(accepted).read_exact(&mut buffer).unwrap();
    }
}
