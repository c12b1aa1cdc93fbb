//! Finds other processes that listen on lb's TCP addresses. With `SO_REUSEPORT`, binding succeeds for both, and the
//! kernel divides the clients between them. A socket with a narrower address gets all clients of that address.
//!
//! The sockets come from `sock_diag(7)`, which needs no privileges. Unlike `/proc/net/tcp`, it works in a `chroot`, and
//! does not scan the established connections.

use lb_proxy::base::problems::{Problem, codes};
use lb_proxy::compile::{BindSpec, Plan};
use socket2::{Domain, Protocol, Socket, Type};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Size of `nlmsghdr`.
const HEADER_SIZE: usize = 16;
/// Size of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_SIZE: usize = 72;
/// Size of `inet_diag_msg`.
const MESSAGE_SIZE: usize = 72;
/// Size of `nlattr`.
const ATTRIBUTE_HEADER_SIZE: usize = 4;
/// Limit on the size of one datagram of a dump.
const MAX_DATAGRAM_SIZE: usize = 32 << 10;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// `NLM_F_REQUEST | NLM_F_DUMP`.
const DUMP_FLAGS: u16 = 0x301;
const TCP_LISTEN: u32 = 10;
/// The attribute with the value of `IPV6_V6ONLY`, which every listening IPv6 socket has.
const INET_DIAG_SKV6ONLY: u16 = 11;

/// The sockets of other processes that the last check has found, by inode.
#[derive(Default)]
pub(super) struct SharedPorts(HashSet<u64>);

impl SharedPorts {
    /// Returns a problem for each proxy that shares an address. A socket must appear in two checks in a row, because
    /// the old and the new process briefly overlap in a reload or restart.
    pub(super) fn check(&mut self, plan: &Plan) -> Vec<Problem> {
        let mut own: HashMap<u64, &BindSpec> = HashMap::new();
        for spec in &plan.binds {
            if let Some(descriptors) = &*spec.listener.descriptors.lock() {
                own.extend(descriptors.keys().map(|inode| (*inode, spec)));
            }
        }

        let mut sockets = Vec::new();
        for family in [libc::AF_INET, libc::AF_INET6] {
            // The kernel may lack IPv6 or `sock_diag`, and then there is nothing to report.
            sockets.extend(listening_sockets(family as u8).unwrap_or_default());
        }
        let mut own_endpoints = Endpoints::default();
        for socket in &sockets {
            if let Some(spec) = own.get(&socket.inode) {
                own_endpoints.insert(socket, *spec);
            }
        }

        let previous = std::mem::take(&mut self.0);
        let mut shared = BTreeMap::new();
        for socket in sockets.iter().filter(|socket| !own.contains_key(&socket.inode)) {
            for spec in own_endpoints.losing_to(socket) {
                self.0.insert(socket.inode);
                if previous.contains(&socket.inode) {
                    shared.insert(&spec.proxy, socket.address);
                }
            }
        }

        let mut problems = Vec::new();
        for (proxy, address) in shared {
            let text = format!("Another process listens on {address}, and takes clients from {proxy}.");
            problems.push(Problem::warning(codes::PORT_SHARED, proxy, text));
        }
        problems
    }
}

/// lb's listening sockets with their owners, by each of their [`ListeningSocket::destinations`].
struct Endpoints<T>(HashMap<SocketAddr, Vec<(ListeningSocket, T)>>);

impl<T> Default for Endpoints<T> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<T: Copy> Endpoints<T> {
    fn insert(&mut self, socket: &ListeningSocket, owner: T) {
        for destination in socket.destinations() {
            self.0.entry(destination).or_default().push((*socket, owner));
        }
    }

    /// Returns the owners from which `other` takes clients. The kernel prefers a specific address to a wildcard, and
    /// among equal addresses an IPv4 socket to an IPv6 socket.
    fn losing_to(&self, other: &ListeningSocket) -> Vec<T> {
        let mut owners = Vec::new();
        for destination in other.destinations() {
            let mut rivals = self.preferred(destination, other);
            if rivals.is_empty() {
                rivals = self.preferred(wildcard(destination), other);
            } else if other.address.is_ipv6() {
                rivals.retain(|(socket, _)| socket.address.is_ipv6());
            }
            owners.extend(rivals.into_iter().map(|(_, owner)| owner));
        }
        owners
    }

    /// Returns the sockets for exactly `destination` that would get the clients on the interface of `other`.
    fn preferred(&self, destination: SocketAddr, other: &ListeningSocket) -> Vec<(ListeningSocket, T)> {
        let mut found = self.0.get(&destination).cloned().unwrap_or_default();
        found.retain(|(socket, _)| socket.shares_interface(other));
        if found.iter().any(|(socket, _)| socket.address.is_ipv4()) {
            found.retain(|(socket, _)| socket.address.is_ipv4());
        }
        found
    }
}

/// Returns the wildcard address with the family and port of `address`.
fn wildcard(address: SocketAddr) -> SocketAddr {
    match address {
        SocketAddr::V4(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port())),
        SocketAddr::V6(_) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port())),
    }
}

#[derive(Clone, Copy)]
struct ListeningSocket {
    address: SocketAddr,
    /// The index of the interface to which the socket is bound, or 0 for none.
    interface: u32,
    is_v6_only: bool,
    inode: u64,
}

impl ListeningSocket {
    /// Parses an `inet_diag_msg` and its attributes.
    fn parse(body: &[u8]) -> Option<Self> {
        let ip = if i32::from(*body.first()?) == libc::AF_INET {
            IpAddr::from(field::<4>(body, 8)?)
        } else {
            IpAddr::from(field::<16>(body, 8)?)
        };
        let v6_only = attribute(body.get(MESSAGE_SIZE..)?, INET_DIAG_SKV6ONLY);
        Some(Self {
            address: SocketAddr::new(ip, u16::from_be_bytes(field(body, 4)?)),
            interface: u32::from_ne_bytes(field(body, 40)?),
            is_v6_only: v6_only.and_then(<[u8]>::first) == Some(&1),
            inode: u32::from_ne_bytes(field(body, 68)?).into(),
        })
    }

    /// Returns the addresses to which the socket's clients connect. An IPv6 socket has IPv4 clients if its address is
    /// IPv4-mapped or a dual-stack wildcard.
    fn destinations(&self) -> Vec<SocketAddr> {
        let port = self.address.port();
        let mut destinations = vec![SocketAddr::new(self.address.ip().to_canonical(), port)];
        if self.address.ip() == IpAddr::V6(Ipv6Addr::UNSPECIFIED) && !self.is_v6_only {
            destinations.push(SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)));
        }
        destinations
    }

    fn shares_interface(&self, other: &Self) -> bool {
        self.interface == 0 || other.interface == 0 || self.interface == other.interface
    }
}

/// Returns the value of the netlink attribute of type `kind`.
fn attribute(mut attributes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(u16::from_ne_bytes(field(attributes, 0)?));
        let value = attributes.get(ATTRIBUTE_HEADER_SIZE..length)?;
        if u16::from_ne_bytes(field(attributes, 2)?) == kind {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

fn field<const SIZE: usize>(bytes: &[u8], offset: usize) -> Option<[u8; SIZE]> {
    bytes.get(offset..)?.first_chunk().copied()
}

/// Lists the listening TCP sockets of all processes in this network namespace.
fn listening_sockets(family: u8) -> io::Result<Vec<ListeningSocket>> {
    let protocol = Protocol::from(libc::NETLINK_SOCK_DIAG);
    let mut netlink = Socket::new(Domain::from(libc::AF_NETLINK), Type::DGRAM, Some(protocol))?;
    // The kernel produces a dump synchronously, so no read needs to wait.
    netlink.set_nonblocking(true)?;
    netlink.send(&dump_request(family))?;

    let mut sockets = Vec::new();
    let mut buffer = vec![0; MAX_DATAGRAM_SIZE];
    loop {
        let received = netlink.read(&mut buffer)?;
        let mut rest = &buffer[..received];
        while let Some(length) = field(rest, 0).map(u32::from_ne_bytes) {
            // Any other type of message is the end of the dump, or an error.
            if field(rest, 4).map(u16::from_ne_bytes) != Some(SOCK_DIAG_BY_FAMILY) {
                return Ok(sockets);
            }
            let length = length as usize;
            let body = rest.get(HEADER_SIZE..length).ok_or(io::ErrorKind::InvalidData)?;
            sockets.extend(ListeningSocket::parse(body));
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

fn dump_request(family: u8) -> Vec<u8> {
    let mut request = Vec::new();
    request.extend((REQUEST_SIZE as u32).to_ne_bytes());
    request.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request.extend(DUMP_FLAGS.to_ne_bytes());
    request.resize(HEADER_SIZE, 0);

    request.extend([family, libc::IPPROTO_TCP as u8, 0, 0]);
    request.extend((1_u32 << TCP_LISTEN).to_ne_bytes());
    // A socket ID of zeros matches every socket.
    request.resize(REQUEST_SIZE, 0);
    request
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Parses an address, which `v6only` or the index of an interface may follow.
    fn socket(text: &str) -> ListeningSocket {
        let (address, option) = text.split_once(' ').unwrap_or((text, ""));
        ListeningSocket {
            address: address.parse().unwrap(),
            interface: option.parse().unwrap_or(0),
            is_v6_only: option == "v6only",
            inode: 0,
        }
    }

    fn losers(own: &[&'static str], other: &str) -> Vec<&'static str> {
        let mut endpoints = Endpoints::default();
        for &text in own {
            endpoints.insert(&socket(text), text);
        }
        endpoints.losing_to(&socket(other))
    }

    #[test]
    fn equal_or_preferred_address_takes_clients() {
        for (own, other) in [
            ("192.0.2.1:80", "192.0.2.1:80"),
            ("0.0.0.0:80", "192.0.2.1:80"),
            ("0.0.0.0:80", "[::ffff:192.0.2.1]:80"),
            ("0.0.0.0:80", "0.0.0.0:80 2"),
            ("[::]:80", "0.0.0.0:80"),
            ("[::]:80", "192.0.2.1:80"),
            ("[::]:80 v6only", "[::]:80"),
            ("[::]:80 v6only", "[2001:db8::1]:80"),
            ("[::ffff:192.0.2.1]:80", "192.0.2.1:80"),
        ] {
            assert_eq!(losers(&[own], other), [own], "{other}");
        }
    }

    #[test]
    fn wider_or_separate_address_takes_no_clients() {
        for (own, other) in [
            ("0.0.0.0:80", "0.0.0.0:81"),
            ("192.0.2.1:80", "192.0.2.2:80"),
            ("192.0.2.1:80", "0.0.0.0:80"),
            ("192.0.2.1:80", "[::ffff:192.0.2.1]:80"),
            ("[2001:db8::1]:80", "[::]:80"),
            ("0.0.0.0:80", "[::]:80"),
            ("0.0.0.0:80", "[2001:db8::1]:80"),
            ("[::]:80 v6only", "192.0.2.1:80"),
            ("0.0.0.0:80 2", "0.0.0.0:80 3"),
        ] {
            assert!(losers(&[own], other).is_empty(), "{own} and {other}");
        }
    }

    #[test]
    fn only_the_listener_that_had_the_clients_loses_them() {
        let own = ["[::]:80", "0.0.0.0:80", "192.0.2.1:80"];
        assert_eq!(losers(&own, "192.0.2.1:80"), ["192.0.2.1:80"]);
        assert_eq!(losers(&own, "192.0.2.2:80"), ["0.0.0.0:80"]);
    }

    #[test]
    fn attribute_is_found_after_a_padded_one() {
        let mut attributes = Vec::new();
        for (kind, value) in [(8, 0), (INET_DIAG_SKV6ONLY, 1)] {
            attributes.extend(5_u16.to_ne_bytes());
            attributes.extend(u16::to_ne_bytes(kind));
            attributes.extend([value, 0, 0, 0]);
        }
        assert_eq!(attribute(&attributes, INET_DIAG_SKV6ONLY), Some([1_u8].as_slice()));
        assert_eq!(attribute(&attributes, 1), None);
        assert_eq!(attribute(&[0; 8], 1), None);
    }
}
