//! `resolvers` sections (manual 5.3) and the DNS options of servers.

use super::Place;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// A `resolvers` section.
#[derive(Clone, Debug)]
pub struct Resolvers {
    /// Name of the section.
    pub name: String,
    /// Location of the section header.
    pub place: Place,
    /// Name servers from `nameserver` lines and from `parse-resolv-conf`.
    pub nameservers: Vec<Nameserver>,
    /// `resolve_retries`: number of queries sent before a resolution fails.
    pub retries: u32,
    /// `timeout resolve`: interval between resolutions of a name.
    pub interval: Duration,
    /// `timeout retry`: interval between the queries of one resolution.
    pub retry: Duration,
    /// Periods set by the `hold` lines.
    pub hold: Hold,
    /// `accepted_payload_size`: maximum response size advertised to name servers, in bytes.
    pub payload: u16,
    /// Connection options of the name servers that use TCP. Each has the name of its `nameserver` line.
    pub streams: Vec<super::ServerLine>,
}

impl Resolvers {
    /// Creates a section with default settings and no name servers.
    pub fn new(name: &str, place: Place) -> Self {
        Self {
            name: name.to_owned(),
            place,
            nameservers: Vec::new(),
            retries: 3,
            interval: Duration::from_secs(1),
            retry: Duration::from_secs(1),
            hold: Hold::default(),
            payload: 512,
            streams: Vec::new(),
        }
    }
}

/// A DNS server of a `resolvers` section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Nameserver {
    /// Name given on the `nameserver` line.
    pub name: String,
    /// Address of the DNS server.
    pub address: SocketAddr,
    /// Location of the line that declares the DNS server.
    pub place: Place,
}

/// `hold` periods: how long the last DNS result is kept after each kind of response, e.g. NXDOMAIN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // fields are named after the statuses of `hold`
pub struct Hold {
    pub valid: Duration,
    pub obsolete: Duration,
    pub nx: Duration,
    pub refused: Duration,
    pub timeout: Duration,
    pub other: Duration,
}

impl Default for Hold {
    fn default() -> Self {
        let error = Duration::from_secs(30);
        Self {
            valid: Duration::from_secs(10),
            obsolete: Duration::ZERO,
            nx: error,
            refused: error,
            timeout: error,
            other: error,
        }
    }
}

/// DNS resolution options of a server (manual 5.2 "resolve-opts", "resolve-prefer", "resolve-net").
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolveOptions {
    /// Name of the `resolvers` section to use.
    pub resolvers: Option<String>,
    /// True for `resolve-prefer ipv4`; otherwise IPv6 addresses are preferred.
    pub prefer_ipv4: bool,
    /// `resolve-net`: networks whose addresses are preferred.
    pub networks: Vec<(IpAddr, u8)>,
    /// `allow-dup-ip`: servers of one backend may have the same address.
    pub allow_duplicates: bool,
    /// `ignore-weight`: ignore the weights of SRV records.
    pub ignore_weight: bool,
}
