//! Lease terms. A term is one uninterrupted period in which this node holds a VIP. A client connection to the
//! VIP must close when its term ends, unless a planned move keeps it. These terms are unrelated to Raft's election
//! terms.

use super::roster::Ticket;
use super::{ListenLease, ListenLeases, SharedSocket};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// Guard held by each client connection to a VIP. It detects whether this node has lost the VIP since the
/// connection was accepted. It also counts the connection as open, so that a handover can wait for it.
#[derive(Debug)]
pub struct LeaseTerm {
    lease: ListenLease,
    number: u64,
    /// Whether the connection was accepted during a drain.
    began_in_drain: bool,
    /// Whether the connection can continue without the lease. QUIC cannot, because it shares the listener's socket.
    is_tcp: bool,
    /// The connection's entry in the list of connections that the next holder resets, if it has one.
    reset_entry: Option<Ticket>,
}

impl LeaseTerm {
    /// Creates the guard for a new connection to a VIP. Returns `None` if the VIP's lease is not granted.
    pub fn of(lease: &ListenLease) -> Option<Self> {
        let number = lease.current_term()?;
        let began_in_drain = lease.is_draining();
        lease.connection_counter(began_in_drain).fetch_add(1, Ordering::AcqRel);
        Some(Self { lease: lease.clone(), number, began_in_drain, is_tcp: false, reset_entry: None })
    }

    /// Like [`Self::of`], for a TCP connection that the next holder must reset if this node dies or loses the
    /// lease. If this returns `None`, the caller must close the connection.
    pub fn of_tcp(lease: &ListenLease, endpoints: Option<(SocketAddr, SocketAddr)>) -> Option<Self> {
        let mut term = Self::of(lease);
        if let Some(term) = &mut term {
            term.is_tcp = true;
        }
        if let Some((failover, endpoints)) = lease.failover().zip(endpoints) {
            match &mut term {
                Some(term) => term.reset_entry = failover.roster.insert(endpoints),
                None => failover.abandon(endpoints),
            }
        }
        term
    }

    /// Returns true if the lease term has ended, in which case all work started in it must stop.
    #[inline]
    pub fn is_over(&self) -> bool {
        self.lease.is_over(self.number) && !self.is_kept()
    }

    /// Like [`Self::is_over`], for a caller that has just read the clock.
    #[inline]
    pub fn is_over_at(&self, now: Instant) -> bool {
        self.lease.term_at(now) != Some(self.number) && !self.is_kept()
    }

    #[cold]
    fn is_kept(&self) -> bool {
        self.is_tcp && self.number <= self.lease.0.kept_term.load(Ordering::Acquire)
    }

    /// Returns true if the VIP is being drained for a handover, so that the connection holding this guard
    /// should close early.
    #[inline]
    pub fn is_draining(&self) -> bool {
        self.lease.is_draining()
    }

    /// Returns whether the connection must close when it is idle. See [`ListenLease::close_idle`].
    #[inline]
    pub fn closes_idle(&self) -> bool {
        self.lease.0.closes_idle.load(Ordering::Acquire)
    }
}

impl Drop for LeaseTerm {
    fn drop(&mut self) {
        if let Some((failover, reset_entry)) = self.lease.failover().zip(self.reset_entry)
            && let Some(endpoints) = failover.roster.remove(reset_entry)
            && self.is_over()
        {
            failover.abandon(endpoints);
        }
        self.lease.connection_counter(self.began_in_drain).fetch_sub(1, Ordering::AcqRel);
    }
}

/// The VIPs served by a listener on a wildcard address such as `0.0.0.0`, each with its listen lease.
#[derive(Clone, Debug)]
pub struct Covered {
    /// Each VIP with its listen lease, sorted by address.
    ips: Arc<[(IpAddr, ListenLease)]>,
}

impl Covered {
    /// Creates a set of VIPs that each use their own group's lease.
    pub fn new(ips: impl IntoIterator<Item = IpAddr>, leases: &ListenLeases) -> Self {
        let mut ips: Vec<_> = ips.into_iter().map(|ip| (ip, leases.of(ip))).collect();
        ips.sort_by_key(|(ip, _)| *ip);
        Self { ips: ips.into() }
    }

    /// Returns true if this node holds the lease for any of the VIPs.
    #[inline]
    pub fn is_granted(&self) -> bool {
        self.ips.iter().any(|(_, lease)| lease.is_granted())
    }

    /// Returns the distinct leases of the VIPs.
    pub fn distinct_leases(&self) -> Vec<ListenLease> {
        let mut leases: Vec<ListenLease> = Vec::new();
        for (_, lease) in &*self.ips {
            if !leases.iter().any(|known| known.ptr_eq(lease)) {
                leases.push(lease.clone());
            }
        }
        leases
    }

    /// Registers a wildcard socket with the leases of these VIPs, so that a handover can block a VIP on it.
    /// Dropping the returned value undoes the registration.
    ///
    /// # Errors
    /// Fails if the descriptor cannot be duplicated.
    pub fn register_socket(&self, socket: BorrowedFd<'_>) -> io::Result<Arc<SharedSocket>> {
        let socket = Arc::new(SharedSocket::new(socket.try_clone_to_owned()?));
        for lease in self.distinct_leases() {
            let ips = self.ips.iter().filter(|(_, owner)| owner.ptr_eq(&lease)).map(|(ip, _)| *ip).collect();
            lease.register_wildcard_socket(&socket, ips);
        }
        Ok(socket)
    }

    /// Returns the listen lease that this node must hold to accept a connection to the local address
    /// `local`, or `None` if that address is not a VIP.
    #[inline]
    pub fn at(&self, local: SocketAddr) -> Option<&ListenLease> {
        // A dual-stack socket reports IPv4 addresses as IPv4-mapped IPv6.
        let local = local.ip().to_canonical();
        let index = self.ips.binary_search_by_key(&local, |(ip, _)| *ip).ok()?;
        self.ips.get(index).map(|(_, lease)| lease)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::time::{Duration, Instant};

    const LONG: Duration = Duration::from_secs(600);

    #[test]
    fn term_ends_when_lease_is_revoked() {
        let lease = ListenLease::default();
        assert!(LeaseTerm::of(&lease).is_none());
        lease.grant(Instant::now() + LONG);
        let term = LeaseTerm::of(&lease).unwrap();
        lease.grant(Instant::now() + 2 * LONG);
        assert!(!term.is_over());
        lease.withdraw();
        // Grant the lease again at once. `term` must still detect the revocation, although it was not
        // checked during the gap.
        lease.grant(Instant::now() + LONG);
        assert!(term.is_over() && !LeaseTerm::of(&lease).unwrap().is_over());
    }

    #[test]
    fn work_started_during_drain_is_counted_separately() {
        let lease = ListenLease::default();
        lease.grant(Instant::now() + LONG);
        let before = LeaseTerm::of(&lease);
        lease.start_draining();
        let since = LeaseTerm::of(&lease);
        // The pair counts the connections from before the drain, and all connections.
        assert_eq!(lease.running(), (1, 2));
        drop(before);
        assert_eq!(lease.running(), (0, 1));
        lease.refuse();
        assert!(lease.is_granted() && !lease.is_accepting() && !since.as_ref().unwrap().is_over());
        drop(since);
        assert_eq!(lease.running(), (0, 0));
    }

    #[test]
    fn only_connections_that_close_without_their_lease_are_abandoned() {
        let ends = |port| (SocketAddr::from(([10, 0, 0, 1], port)), SocketAddr::from(([10, 0, 0, 9], 80)));
        let lease = ListenLease::default();
        let failover = super::super::Failover::new(1, |_, _| None).0;
        lease.set_failover(Arc::clone(&failover));
        lease.grant(Instant::now() + LONG);
        drop(LeaseTerm::of_tcp(&lease, Some(ends(1))));
        let open = LeaseTerm::of_tcp(&lease, Some(ends(2)));

        lease.withdraw();
        drop(open);
        assert!(LeaseTerm::of_tcp(&lease, Some(ends(3))).is_none());
        assert_eq!(failover.take_abandoned(), [ends(2), ends(3)]);
    }

    #[test]
    fn only_covered_vips_need_a_lease() {
        let covered = Covered::new(["10.0.0.9".parse().unwrap()], &ListenLeases::default());
        let needs = |address: &str| covered.at(address.parse().unwrap()).is_some();
        assert!(needs("10.0.0.9:80") && needs("[::ffff:10.0.0.9]:80"));
        assert!(!needs("10.0.0.1:80") && !needs("[::1]:80"));
    }
}
