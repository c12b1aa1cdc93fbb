//! Samples of single requests, from which `lb status` learns which clients each port and route serves.

use super::Listener;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Number of visits that a thread records for one frontend between two samples of the status.
pub(super) const MAX_VISITS: usize = 256;

/// A hash of a client's IPv4 address or IPv6 /64 prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClientId(pub u32);

impl ClientId {
    pub(crate) fn of(address: Option<SocketAddr>) -> Self {
        Self(match address.map(|address| address.ip().to_canonical()) {
            Some(IpAddr::V4(ip)) => xxh3_64(&ip.octets()) as u32,
            Some(IpAddr::V6(ip)) => xxh3_64(&ip.octets()[..8]) as u32,
            None => 0,
        })
    }
}

/// A hash of a listener's address and protocol, which stays the same if its frontend is renamed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortId(pub u64);

impl PortId {
    pub fn of(listener: &Listener) -> Self {
        Self(xxh3_64_with_seed(listener.address.as_bytes(), listener.is_datagram.into()))
    }
}

/// A hash of a request's *route*: its host and the first segment of its path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RouteHash(pub u32);

/// An HTTP request, a TCP session, a datagram or a refused connection.
#[derive(Debug)]
pub struct Visit {
    pub port: PortId,
    /// The source of the connection, which is a proxy's address if a rule takes the client's from a header.
    pub peer: ClientId,
    pub request: Option<Request>,
    pub outcome: Outcome,
}

#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub client: ClientId,
    pub route: RouteHash,
}

#[derive(Debug)]
pub enum Outcome {
    Served,
    /// A further response in a TCP session or tunnel. It does not show that a new one would be served.
    Continued,
    /// The client has sent data and left, which is normal in a protocol without responses.
    Unconfirmed,
    Unserved(Arc<Refusal>),
}

/// The details of a visit that was not served. They contain no secret.
#[derive(Clone, Debug, Default)]
pub struct Refusal {
    /// Whether a rule or an operator has asked for it.
    pub is_intended: bool,
    /// Whether lb or a server has failed, which no client can provoke at will.
    pub is_failure: bool,
    /// Whether the request was for a page or host that does not exist, other than the home page.
    pub is_probe: bool,
    pub backend: Option<String>,
    /// The host and the first path segment of an HTTP request.
    pub route_name: Option<String>,
    pub error: String,
}
