//! The previous VIP holder's report on the connections that it still serves.

use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};

/// Endpoints of a TCP connection to a VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Connection {
    /// Client address and port.
    pub client: SocketAddr,
    /// The local end: the VIP and its port.
    pub address: SocketAddr,
}

impl Connection {
    /// Creates a connection from the addresses of a socket, which for a dual-stack one can be IPv4-mapped.
    pub fn canonical(client: SocketAddr, address: SocketAddr) -> Self {
        let canonical = |end: SocketAddr| SocketAddr::new(end.ip().to_canonical(), end.port());
        Self { client: canonical(client), address: canonical(address) }
    }
}

/// A VIP and the MAC address at which its previous holder can be reached.
///
/// An entry can also stand for one of that node's QUIC sockets, which is then encoded in `ip`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VipLocation {
    /// The virtual IP address.
    pub ip: IpAddr,
    /// MAC address of the interface that carried the VIP.
    pub mac: [u8; 6],
}

impl VipLocation {
    /// Returns the port and the connection ID prefix of the QUIC socket that this entry stands for, if it is not a VIP.
    ///
    /// The wire format has no field for QUIC sockets, so each is sent as an address in the discard prefix `100::/64`
    /// (RFC 6666), whose last six bytes hold the port and the connection ID prefix.
    pub fn quic_socket(&self) -> Option<(u16, [u8; 4])> {
        let IpAddr::V6(ip) = self.ip else { return None };
        let [1, 0, 0, 0, 0, 0, 0, 0, 0, 0, high, low, prefix @ ..] = ip.octets() else { return None };
        Some((u16::from_be_bytes([high, low]), prefix))
    }
}
