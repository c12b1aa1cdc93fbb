//! Keeps a replaced worker's connections to the VIPs open, although its cluster node has stopped.
//!
//! Such connections depend on a *drain*: the node keeps its packet filter open for them, and lists them for the holder,
//! which relays their packets. The node finds them in the kernel, so it can do that for another process too.
//!
//! For each VIP group, a socket pair links the replaced worker with the current one. Nothing is written to it:
//!
//! - The replaced worker closes its end when its last connection has ended. Until then, the current worker counts the
//!   link as one open connection. Its node therefore starts with a drain, and its stop waits.
//! - The current worker closes its end when it loses the group's lease. The replaced worker then closes its connections.
//!
//! A worker passes its predecessors' links on to its successor, together with its own.

use crate::sys::memory_file;
use crate::sys::signals::is_readable;
use lb_wire::lease::{LeaseTerm, ListenLease, ListenLeases};
use serde::{Deserialize, Serialize};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Time for which connections stay open while neither worker has a running node.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);
/// Length of a replaced worker's lease without `hard-stop-after`.
const UNLIMITED_LEASE: Duration = Duration::from_secs(10 * 365 * 86_400);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The port of a QUIC socket, and the prefix of its connection IDs.
type QuicSocket = (u16, [u8; 4]);

/// The description of a link. Workers of different versions exchange it as JSON.
#[derive(Serialize, Deserialize)]
struct Description {
    /// The index of the VIP group.
    group: usize,
    /// The replaced worker's QUIC sockets, whose packets the holder must relay too.
    quic_sockets: Vec<QuicSocket>,
}

/// The current worker's end of a link.
struct Predecessor {
    socket: OwnedFd,
    group: usize,
    /// Keeps the sockets registered with the lease.
    quic_sockets: Vec<Arc<QuicSocket>>,
    /// Counts the link as an open connection. `None` for a link that this worker has created for its successor.
    term: Option<LeaseTerm>,
}

/// The replaced worker's end of a link.
struct OwnLink {
    socket: UnixStream,
    lease: ListenLease,
    /// The time at which `hard-stop-after` ends the connections.
    deadline: Instant,
}

/// This worker's links to the workers before and after it.
#[derive(Default)]
pub(crate) struct VipConnections {
    predecessors: Vec<Predecessor>,
    own: Vec<OwnLink>,
}

impl VipConnections {
    /// Takes the result of a predecessor's [`Self::share`]. `leases` has one entry for each VIP group. Must precede the
    /// start of the node.
    pub(super) fn inherit(mut fds: impl Iterator<Item = OwnedFd>, leases: &[ListenLease]) -> Self {
        let bytes = fds.next().and_then(|file| memory_file::read(file).ok()).unwrap_or_default();
        let descriptions: Vec<Description> = serde_json::from_slice(&bytes).unwrap_or_default();

        let mut predecessors = Vec::new();
        for (Description { group, quic_sockets }, socket) in descriptions.into_iter().zip(fds) {
            let Some(lease) = leases.get(group) else { continue };
            lease.hand_over();
            lease.refuse();
            lease.grant(Instant::now() + RESTART_TIMEOUT);

            let quic_sockets: Vec<_> = quic_sockets.into_iter().map(Arc::new).collect();
            for quic_socket in &quic_sockets {
                lease.register_quic_socket(quic_socket);
            }
            predecessors.push(Predecessor { socket, group, quic_sockets, term: LeaseTerm::of(lease) });
        }
        Self { predecessors, own: Vec::new() }
    }

    /// Creates a link for each group whose connections were draining when this worker's node stopped. `deadline` is
    /// the end of `hard-stop-after`.
    pub(crate) fn keep_open(&mut self, leases: &ListenLeases, deadline: Option<Instant>) -> io::Result<()> {
        let now = Instant::now();
        let deadline = deadline.unwrap_or(now + UNLIMITED_LEASE);
        for (group, lease) in leases.all().enumerate() {
            let is_draining = lease.is_granted() && lease.is_draining() && !lease.is_anycast();
            if !is_draining || lease.running().1 == 0 || deadline <= now {
                continue;
            }

            let (socket, successor_end) = UnixStream::pair()?;
            let quic_sockets = lease.quic_sockets().into_iter().map(Arc::new).collect();
            lease.grant(deadline.min(now + RESTART_TIMEOUT));
            self.own.push(OwnLink { socket, lease: lease.clone(), deadline });
            self.predecessors.push(Predecessor {
                socket: successor_end.into(),
                group,
                quic_sockets,
                term: None,
            });
        }
        Ok(())
    }

    /// Returns a file with the descriptions of the links, followed by their sockets. This worker keeps its copies,
    /// because the successor may fail.
    pub(super) fn share(&self) -> io::Result<Vec<OwnedFd>> {
        let mut descriptions = Vec::new();
        let mut fds = Vec::new();
        for link in &self.predecessors {
            let quic_sockets = link.quic_sockets.iter().map(|socket| **socket).collect();
            descriptions.push(Description { group: link.group, quic_sockets });
            fds.push(link.socket.try_clone()?);
        }
        fds.insert(0, memory_file::create(&serde_json::to_vec(&descriptions)?)?);
        Ok(fds)
    }

    /// Leaves the links to the successor, which is now running.
    pub(crate) fn retire(&mut self) {
        self.close_predecessors();
        for link in self.own.iter().filter(|link| link.lease.is_granted()) {
            link.lease.grant(link.deadline);
        }
    }

    /// Closes this worker's end of the predecessors' links. Their connections end unless a successor has a copy.
    pub(crate) fn close_predecessors(&mut self) {
        self.predecessors.clear();
    }

    /// Returns whether a replaced worker still has connections that depend on this worker's node.
    pub(crate) fn has_predecessors(&self) -> bool {
        !self.predecessors.is_empty()
    }

    /// Closes the links that have ended. Returns the time for the next call, if any link remains.
    pub(crate) fn poll(&mut self) -> Option<Instant> {
        self.predecessors.retain(|link| {
            !is_readable(link.socket.as_fd()) && !link.term.as_ref().is_some_and(LeaseTerm::is_over)
        });
        self.own.retain(|link| {
            if is_readable(link.socket.as_fd()) {
                link.lease.withdraw();
            }
            link.lease.is_granted() && link.lease.running().1 > 0
        });

        let has_links = self.has_predecessors() || !self.own.is_empty();
        has_links.then(|| Instant::now() + POLL_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use lb_harness::wait;

    /// A worker with one VIP group.
    struct Worker {
        leases: ListenLeases,
        lease: ListenLease,
        links: VipConnections,
    }

    impl Worker {
        fn start(fds: Vec<OwnedFd>) -> Self {
            let leases = ListenLeases::default();
            let lease = leases.all().next().unwrap().clone();
            let links = VipConnections::inherit(fds.into_iter(), std::slice::from_ref(&lease));
            Self { leases, lease, links }
        }

        fn with_draining_connection() -> (Self, LeaseTerm) {
            let worker = Self::start(Vec::new());
            worker.lease.grant(Instant::now() + RESTART_TIMEOUT);
            let connection = LeaseTerm::of(&worker.lease).unwrap();
            worker.lease.start_draining();
            (worker, connection)
        }

        fn replace(&mut self, deadline: Option<Instant>) -> Self {
            self.links.keep_open(&self.leases, deadline).unwrap();
            let successor = Self::start(self.links.share().unwrap());
            self.links.retire();
            successor
        }
    }

    #[test]
    fn a_connection_counts_in_each_later_worker_until_it_ends() {
        let (mut first, connection) = Worker::with_draining_connection();
        let mut second = first.replace(None);
        let mut third = second.replace(None);
        assert!(second.links.poll().is_none());
        assert!(first.links.poll().is_some() && third.links.poll().is_some());
        assert!(!connection.is_over() && third.leases.running() > 0 && !third.lease.is_accepting());

        drop(connection);
        first.links.poll();
        wait::until("the end of the links", || third.links.poll().is_none());
        assert_eq!(third.leases.running(), 0);
    }

    #[test]
    fn a_connection_ends_with_the_lease_of_the_current_worker() {
        let (mut first, connection) = Worker::with_draining_connection();
        let mut second = first.replace(None);
        second.lease.withdraw();
        second.links.poll();
        wait::until("the end of the link", || first.links.poll().is_none());
        assert!(connection.is_over());
    }

    #[test]
    fn nothing_is_passed_on_after_the_deadline() {
        let (mut first, _connection) = Worker::with_draining_connection();
        let second = first.replace(Some(Instant::now()));
        assert!(!second.links.has_predecessors() && !second.lease.is_granted());
    }
}
