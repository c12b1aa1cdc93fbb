//! Server addresses, including those that still await DNS resolution.

use haproxy_cfg_parser::ByteString;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// Address of a server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ServerAddress {
    /// An IP address and TCP port.
    Inet(SocketAddr),
    /// Path of a Unix socket.
    Unix(Arc<ByteString>),
    /// Name of an abstract Unix socket.
    Abstract(Arc<ByteString>),
    /// A host name that has not been resolved yet, with its port.
    Unresolved(u16),
    /// A reverse HTTP server. It has no address, because it opens the connections to lb.
    Reversed,
}

haproxy_cfg_parser::pin_enums! { ServerAddress { Inet(a), Unix(a), Abstract(a), Unresolved(a), Reversed } }

impl ServerAddress {
    /// Returns the IP address, or `None` for Unix sockets and servers without an address.
    #[inline]
    pub fn ip(&self) -> Option<IpAddr> {
        match self {
            Self::Inet(address) => Some(address.ip()),
            _ => None,
        }
    }

    /// Returns the port, or 0 for Unix sockets and reverse HTTP servers.
    #[inline]
    pub fn port(&self) -> u16 {
        match self {
            Self::Inet(address) => address.port(),
            Self::Unresolved(port) => *port,
            Self::Unix(_) | Self::Abstract(_) | Self::Reversed => 0,
        }
    }
}

impl fmt::Display for ServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Inet(address) => address.fmt(f),
            Self::Unix(_) | Self::Abstract(_) => f.write_str("unix"),
            Self::Unresolved(port) => write!(f, "-:{port}"),
            Self::Reversed => f.write_str("-"),
        }
    }
}
