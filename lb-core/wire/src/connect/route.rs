//! Addressing and socket options of one server connection.

use crate::net::ServerAddress;
use nix::sys::socket::{setsockopt, sockopt::IpBindAddressNoPort};
use socket2::Socket;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

/// Destination, source and transport options of a connection.
#[derive(Debug)]
pub struct Route<'a> {
    /// Destination address.
    pub to: ServerAddress,
    /// Source address settings.
    pub from: Origin<'a>,
    /// SOCKS4 proxy to connect through.
    pub via: Option<&'a ServerAddress>,
    /// Maximum time that sent data may remain unacknowledged (`TCP_USER_TIMEOUT`).
    pub user_timeout: Option<Duration>,
    /// Whether to use TCP Fast Open.
    pub fast_open: bool,
    /// Rarely used socket options.
    pub socket: Option<&'a crate::net::SocketOptions>,
}

impl Route<'_> {
    /// Creates a direct route to `to` with default options.
    #[inline]
    pub fn direct(to: ServerAddress) -> Self {
        Self { to, from: Origin::default(), via: None, user_timeout: None, fast_open: false, socket: None }
    }
}

/// Range of source ports, used round-robin.
#[derive(Debug)]
pub struct Ports {
    low: u16,
    count: u16,
    next: AtomicU16,
}

/// Maximum number of source ports tried for one connection.
const MAX_PORT_ATTEMPTS: u16 = 1024;

impl Ports {
    /// Creates the inclusive range from `low` to `high`.
    pub fn new(low: u16, high: u16) -> Self {
        Self { low, count: high.saturating_sub(low).saturating_add(1), next: AtomicU16::new(0) }
    }

    fn next(&self) -> u16 {
        let count = self.next.fetch_add(1, Ordering::Relaxed);
        self.low.saturating_add(count % self.count.max(1))
    }
}

/// Source address settings of one connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct Origin<'a> {
    /// Local address to bind. `None` lets the kernel choose.
    pub address: Option<SocketAddr>,
    /// Range of source ports, used round-robin.
    pub ports: Option<&'a Ports>,
    /// Network interface to bind to.
    pub interface: Option<&'a str>,
    /// Non-local source address, for transparent proxying.
    pub foreign: Option<SocketAddr>,
}

impl Origin<'_> {
    /// Returns whether no source is configured, so that the kernel chooses.
    #[inline]
    pub(super) fn is_unspecified(&self) -> bool {
        self.address.is_none() && self.interface.is_none() && self.foreign.is_none()
    }

    /// Returns the number of source ports to try.
    pub(super) fn tries(&self) -> u16 {
        self.ports.map_or(1, |ports| ports.count.min(MAX_PORT_ATTEMPTS))
    }

    /// Binds `socket` to the configured source interface, address and port. `to` is the destination.
    /// `shares_port` sets `SO_REUSEADDR`.
    pub(super) fn bind(&self, socket: &Socket, to: SocketAddr, shares_port: bool) -> io::Result<()> {
        if let Some(interface) = self.interface {
            // Ignore a failure, such as a missing permission, as HAProxy does. The routing table then
            // determines the interface.
            let _ = socket.bind_device(Some(interface.as_bytes()));
        }

        let foreign = self.foreign.filter(|foreign| foreign.is_ipv4() == to.is_ipv4());
        let Some(mut address) = foreign.or(self.address) else { return Ok(()) };
        socket.set_reuse_address(shares_port)?;
        if foreign.is_some() {
            allow_foreign_address(socket, to)?;
        } else if let Some(ports) = self.ports {
            address.set_port(ports.next());
        }

        if shares_port && address.port() == 0 {
            // Let `connect` select the port, so that each server has the whole range. Failure is harmless.
            let _ = setsockopt(socket, IpBindAddressNoPort, &true);
        }
        socket.bind(&address.into())
    }
}

/// Lets `socket` bind a non-local address. Falls back to `IP_FREEBIND`, which needs no privilege.
fn allow_foreign_address(socket: &Socket, to: SocketAddr) -> io::Result<()> {
    if to.is_ipv4() {
        socket.set_ip_transparent_v4(true).or_else(|_| socket.set_freebind_v4(true))
    } else {
        socket.set_ip_transparent_v6(true).or_else(|_| socket.set_freebind_v6(true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_used_round_robin() {
        let ports = Ports::new(10, 12);
        let taken: Vec<u16> = (0..5).map(|_| ports.next()).collect();
        assert_eq!(taken, [10, 11, 12, 10, 11]);
        assert_eq!(Ports::new(0, u16::MAX).count, u16::MAX);
    }
}
