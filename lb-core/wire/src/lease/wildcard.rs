//! Wildcard listening sockets, on which individual VIPs can be blocked during a handover.

use super::filter;
use parking_lot::Mutex;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;

/// A wildcard listening socket. It may accept connections to several VIPs, each with a different lease.
#[derive(Debug)]
pub struct Socket {
    socket: socket2::Socket,
    /// The VIPs on which new connections are currently blocked.
    blocked: Mutex<Vec<IpAddr>>,
}

impl Socket {
    pub(super) fn new(socket: OwnedFd) -> Self {
        Self { socket: socket.into(), blocked: Mutex::default() }
    }

    pub(super) fn listener(&self) -> &socket2::Socket {
        &self.socket
    }

    /// Silently drops connection requests addressed to `ips`.
    pub(super) fn block(&self, ips: &[IpAddr]) -> io::Result<()> {
        let mut blocked = self.blocked.lock();
        blocked.extend(ips);
        self.attach(&blocked)
    }

    /// Accepts connections addressed to `ips` again, and also those to other VIPs until [`Self::restore`].
    pub(super) fn unblock(&self, ips: &[IpAddr]) {
        self.blocked.lock().retain(|ip| !ips.contains(ip));
        filter::detach(&self.socket);
    }

    /// Attaches the filter for the VIPs that are still blocked.
    pub(super) fn restore(&self) -> io::Result<()> {
        self.attach(&self.blocked.lock())
    }

    fn attach(&self, blocked: &[IpAddr]) -> io::Result<()> {
        if blocked.is_empty() {
            return Ok(());
        }
        filter::drop_syns(&self.socket, blocked)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::lease::filter::tests::assert_filtered;
    use lb_harness::host::Need;
    use lb_harness::skip;
    use std::net::TcpListener;

    #[test]
    fn addresses_are_blocked_individually() {
        if !skip::unless(&[Need::NetAdmin]) {
            return;
        }
        let listener = TcpListener::bind("0.0.0.0:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let socket = Socket::new(listener.into());
        let ip = |last| IpAddr::from([127, 0, 0, last]);
        socket.block(&[ip(7)]).unwrap();
        socket.block(&[ip(8)]).unwrap();
        assert_filtered(port, &["127.0.0.9"], &["127.0.0.7", "127.0.0.8"]);
        socket.unblock(&[ip(7)]);
        socket.restore().unwrap();
        assert_filtered(port, &["127.0.0.7", "127.0.0.9"], &["127.0.0.8"]);
        socket.unblock(&[ip(8)]);
        socket.restore().unwrap();
        assert_filtered(port, &["127.0.0.8"], &[]);
    }
}
