//! Lease terms, which tie connections to the period in which this node holds a VIP.

use super::{Permit, Permits, SharedSocket};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A reference to one lease term. While alive, it counts as active work under the lease.
#[derive(Debug)]
pub struct Tenure {
    permit: Permit,
    number: u64,
    /// Index of the lease's work counter that this reference incremented.
    age: usize,
}

impl Tenure {
    /// Returns a reference to the current lease term, or `None` if the lease is not granted.
    pub fn of(permit: &Permit) -> Option<Self> {
        let number = permit.tenure()?;
        let age = permit.age();
        permit.count(age).fetch_add(1, Ordering::AcqRel);
        Some(Self { permit: permit.clone(), number, age })
    }

    /// Returns true if the lease term has ended, in which case all work started in it must stop.
    #[inline]
    pub fn is_over(&self) -> bool {
        self.permit.is_over(self.number)
    }

    /// Returns true if the lease term is draining, so that work started in it should finish early.
    #[inline]
    pub fn parts(&self) -> bool {
        self.permit.parts()
    }
}

impl Drop for Tenure {
    fn drop(&mut self) {
        self.permit.count(self.age).fetch_sub(1, Ordering::AcqRel);
    }
}

/// The VIPs that a wildcard listener covers.
#[derive(Clone, Debug)]
pub struct Covered {
    /// Each VIP with its listen lease.
    ips: Arc<[(IpAddr, Permit)]>,
    /// The listen lease of the first VIP.
    permit: Permit,
}

impl Covered {
    /// Creates a set of VIPs that all use the same lease.
    pub fn new(ips: impl IntoIterator<Item = IpAddr>, permit: &Permit) -> Self {
        Self { ips: ips.into_iter().map(|ip| (ip, permit.clone())).collect(), permit: permit.clone() }
    }

    /// Creates a set of VIPs that each use their own group's lease.
    pub(crate) fn each(ips: impl IntoIterator<Item = IpAddr>, permits: &Permits) -> Self {
        let ips: Arc<[_]> = ips.into_iter().map(|ip| (ip, permits.of(ip))).collect();
        let permit = ips.first().map(|(_, permit)| permit.clone()).unwrap_or_default();
        Self { ips, permit }
    }

    /// Returns the listen lease of the first VIP.
    pub fn permit(&self) -> &Permit {
        &self.permit
    }

    /// Returns true if this node holds the lease for any of the VIPs.
    pub(crate) fn is_granted(&self) -> bool {
        self.ips.iter().any(|(_, permit)| permit.is_granted())
    }

    /// Returns the distinct leases of the VIPs.
    pub(crate) fn permits(&self) -> Vec<Permit> {
        let mut permits: Vec<Permit> = Vec::new();
        for (_, permit) in &*self.ips {
            if !permits.iter().any(|known| known.is(permit)) {
                permits.push(permit.clone());
            }
        }
        permits
    }

    /// Registers a wildcard socket with each VIP's lease for as long as the result is alive.
    ///
    /// # Errors
    /// Fails if the descriptor cannot be duplicated.
    pub(crate) fn share(&self, socket: BorrowedFd<'_>) -> io::Result<Arc<SharedSocket>> {
        let socket = Arc::new(SharedSocket::new(socket.try_clone_to_owned()?));
        for permit in self.permits() {
            let ips = self.ips.iter().filter(|(_, of)| of.is(&permit)).map(|(ip, _)| *ip).collect();
            permit.share(&socket, ips);
        }
        Ok(socket)
    }

    /// Returns the lease required for a connection to `reached`, or `None` if that address is not a
    /// VIP.
    pub fn at(&self, reached: SocketAddr) -> Option<&Permit> {
        // A dual-stack socket reports IPv4 addresses as IPv4-mapped IPv6.
        let reached = reached.ip().to_canonical();
        self.ips.iter().find(|(ip, _)| *ip == reached).map(|(_, permit)| permit)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::time::{Duration, Instant};

    const LONG: Duration = Duration::from_secs(600);

    #[test]
    fn what_began_in_a_tenure_ends_with_it() {
        let permit = Permit::default();
        assert!(Tenure::of(&permit).is_none());
        permit.grant(Instant::now() + LONG);
        let tenure = Tenure::of(&permit).unwrap();
        permit.grant(Instant::now() + 2 * LONG);
        assert!(!tenure.is_over());
        permit.withdraw();
        // The term has ended even though the gap before the next grant was never observed.
        permit.grant(Instant::now() + LONG);
        assert!(tenure.is_over() && !Tenure::of(&permit).unwrap().is_over());
    }

    #[test]
    fn what_runs_is_counted_apart_once_it_is_to_part() {
        let permit = Permit::default();
        permit.grant(Instant::now() + LONG);
        let before = Tenure::of(&permit);
        permit.part();
        let since = Tenure::of(&permit);
        assert_eq!(permit.running(), (1, 2));
        drop(before);
        assert_eq!(permit.running(), (0, 1));
        permit.refuse();
        assert!(permit.is_granted() && !permit.takes_more() && !since.as_ref().unwrap().is_over());
        drop(since);
        assert_eq!(permit.running(), (0, 0));
    }

    #[test]
    fn leave_is_needed_at_what_is_covered_alone() {
        let covered = Covered::new(["10.0.0.9".parse().unwrap()], &Permit::default());
        let needs = |address: &str| covered.at(address.parse().unwrap()).is_some();
        assert!(needs("10.0.0.9:80") && needs("[::ffff:10.0.0.9]:80"));
        assert!(!needs("10.0.0.1:80") && !needs("[::1]:80"));
    }
}
