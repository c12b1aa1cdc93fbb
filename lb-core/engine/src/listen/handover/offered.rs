//! Holds the sockets received from another process until they are matched to `bind` lines.

use super::wire::SocketMetadata;
use crate::listen::succession::Offer;
use haproxy_cfg_parser::model::BindOptions;
use lb_proxy::compile::BindSpec;
use socket2::{SockAddr, Socket, Type};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::Path;

/// Listening sockets received from another process.
#[derive(Debug, Default)]
pub struct Offered {
    /// The sockets received through `-x`.
    sockets: Vec<OfferedSocket>,
    /// The sockets of the worker that this process replaces in a reload.
    pub(in super::super) predecessor: Option<Offer>,
}

#[derive(Debug)]
struct OfferedSocket {
    socket: Socket,
    address: SockAddr,
    interface: Vec<u8>,
}

impl Offered {
    pub(super) fn new(sockets: impl Iterator<Item = (Socket, SocketMetadata)>) -> Self {
        let mut offered = Self::default();
        for (socket, SocketMetadata { namespace, interface }) in sockets {
            let is_stream = socket.r#type().is_ok_and(|kind| kind == Type::STREAM);
            if is_stream
                && namespace.is_empty()
                && let Ok(address) = socket.local_addr()
            {
                offered.sockets.push(OfferedSocket { socket, address, interface });
            }
        }
        offered
    }

    /// Wraps the descriptors that `Engine::offer_sockets` returned in the previous worker, in their original order.
    pub fn from_predecessor(fds: Vec<OwnedFd>) -> Self {
        Self { sockets: Vec::new(), predecessor: Some(Offer::parse(fds)) }
    }

    /// Returns the sockets that match a TCP `bind` line's address and options.
    pub(in super::super) fn inet(&self, spec: &BindSpec, address: SocketAddr) -> io::Result<Vec<Socket>> {
        self.matching(|offered| {
            let is_multipath =
                offered.socket.protocol().is_ok_and(|used| used == Some(socket2::Protocol::MPTCP));
            offered.address.as_socket() == Some(address)
                && is_multipath == spec.socket.is_multipath
                && offered.is_compatible(&spec.options, address)
        })
    }

    /// Returns the sockets bound to `path`, or to the temporary path that was renamed to it.
    pub(in super::super) fn unix(&self, path: &Path) -> io::Result<Vec<Socket>> {
        self.matching(|offered| is_bound_to(&offered.address, path))
    }

    /// Returns the sockets bound to the abstract address `name`.
    pub(in super::super) fn named(&self, name: &[u8]) -> io::Result<Vec<Socket>> {
        self.matching(|offered| offered.address.as_abstract_namespace() == Some(name))
    }

    /// Returns duplicates of the received sockets that satisfy `predicate`. The originals are kept for a retry:
    /// if one address fails to bind, all addresses are bound again.
    fn matching(&self, predicate: impl Fn(&OfferedSocket) -> bool) -> io::Result<Vec<Socket>> {
        self.sockets
            .iter()
            .filter(|offered| predicate(offered))
            .map(|offered| offered.socket.try_clone())
            .collect()
    }
}

impl OfferedSocket {
    /// Returns true if this inherited socket matches the `bind` line in all options that cannot be changed
    /// after binding.
    fn is_compatible(&self, options: &BindOptions, address: SocketAddr) -> bool {
        let interface = options.interface.as_deref().unwrap_or_default().as_bytes();
        let transparent =
            address.is_ipv6() || self.socket.ip_transparent_v4().is_ok_and(|on| on == options.transparent);
        // The kernel sets `IPV6_V6ONLY` on a socket that is bound to a specific address.
        let is_wildcard = address.is_ipv6() && address.ip().is_unspecified();
        let by_default = || Some(!lb_wire::net::is_dual_stack_by_default());
        let family = !is_wildcard
            || self.socket.only_v6().ok() == crate::listen::bind::v6_only(options).or_else(by_default);
        interface == self.interface && transparent && family
    }
}

/// Returns true if `address` is `path`, or the temporary path that was renamed to it.
pub(in super::super) fn is_bound_to(address: &SockAddr, path: &Path) -> bool {
    let path = path.as_os_str().as_encoded_bytes();
    let bound = address.as_pathname().map(|bound| bound.as_os_str().as_encoded_bytes());
    bound.is_some_and(|bound| bound == path || is_temporary_path(bound, path))
}

/// Returns true if `bound` has the form `<path>.<pid>.tmp`.
fn is_temporary_path(bound: &[u8], path: &[u8]) -> bool {
    let middle = bound.strip_prefix(path).and_then(|rest| rest.strip_prefix(b".")?.strip_suffix(b".tmp"));
    middle.is_some_and(|pid| !pid.is_empty() && pid.iter().all(u8::is_ascii_digit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_paths_are_known() {
        assert!(is_temporary_path(b"/run/a.sock.17364.tmp", b"/run/a.sock"));
        assert!(!is_temporary_path(b"/run/a.sock.x.tmp", b"/run/a.sock"));
        assert!(!is_temporary_path(b"/run/a.sock..tmp", b"/run/a.sock"));
        assert!(!is_temporary_path(b"/run/b.sock.1.tmp", b"/run/a.sock"));
        assert!(!is_temporary_path(b"/run/a.sock", b"/run/a.sock"));
    }
}
