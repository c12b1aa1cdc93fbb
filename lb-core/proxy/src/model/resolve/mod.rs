//! Runtime DNS resolution of server names (HAProxy manual 5.3).
//!
//! This module holds the `resolvers` sections and their counters. The task that sends the DNS queries is in
//! the `lb-core` crate.

mod families;
mod init_addr;
pub(crate) mod names;

pub use families::Families;
pub use init_addr::METHODS;
pub(crate) use init_addr::{InitialAddress, initial_address, is_service};

use crate::model::connect::TransportOptions;
use crate::model::proxy::Backend;
use crate::model::server::{Server, admin};
use haproxy_cfg_parser::model;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::sync::{mpsc, oneshot, watch};

/// A record from a DNS response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// An A or AAAA record.
    Address(IpAddr),
    /// An SRV record.
    Service(Service),
}

/// The data of an SRV record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// The target host, in lower case and without a trailing dot.
    pub target: String,
    /// The service's port on the target.
    pub port: u16,
    /// The weight, 0 to 65535.
    pub weight: u16,
    /// The target's addresses from the response's additional section.
    pub addresses: Vec<IpAddr>,
}

impl Service {
    /// Scales the record's weight to a server weight from 0 to 256. Rounds up, so that only weight
    /// 0 gets no traffic.
    pub fn server_weight(&self) -> u32 {
        u32::from(self.weight).div_ceil(256)
    }
}

/// Preferred address family for a lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    Ipv4First,
    Ipv6First,
}

/// A `resolvers` section at run time.
#[derive(Debug)]
pub struct Resolvers {
    /// The section's configuration.
    pub config: Arc<model::Resolvers>,
    /// The section's name servers and their counters.
    pub nameservers: Arc<[Nameserver]>,
    pub families: Families,
    /// The name servers that use TCP, by name.
    pub streams: HashMap<String, Arc<StreamOptions>>,
    requests: mpsc::Sender<Request>,
    /// The receiver of `requests`, until the resolver task takes it.
    pub incoming: Mutex<Option<mpsc::Receiver<Request>>>,
    /// Backends whose servers may use this `resolvers` section.
    pub backends: watch::Sender<Vec<Arc<Backend>>>,
}

/// The connection options of a name server that uses TCP.
#[derive(Debug, Default)]
pub struct StreamOptions {
    pub transport: TransportOptions,
    pub sni: Option<String>,
}

/// Maximum number of pending requests from rules and runtime API commands.
const MAX_PENDING_REQUESTS: usize = 65_536;

impl Resolvers {
    /// Creates the runtime state for a `resolvers` section.
    pub(crate) fn new(config: &model::Resolvers) -> Self {
        let (requests, incoming) = mpsc::channel(MAX_PENDING_REQUESTS);
        Self {
            nameservers: config
                .nameservers
                .iter()
                .map(|line| Nameserver {
                    name: line.name.clone(),
                    address: line.address,
                    counters: Counters::default(),
                })
                .collect(),
            config: Arc::new(config.clone()),
            families: Families::Both,
            streams: HashMap::new(),
            requests,
            incoming: Mutex::new(Some(incoming)),
            backends: watch::Sender::new(Vec::new()),
        }
    }

    /// Replaces the list of backends. This `resolvers` section resolves the host name of each server in them
    /// that is configured to use it.
    pub fn serve(&self, backends: Vec<Arc<Backend>>) {
        self.backends.send_replace(backends);
    }

    /// Requests an address for `name` (`do-resolve`), using a cached answer within `hold valid`.
    /// The receiver fails if the name does not resolve. Returns `None` if the request queue is full.
    pub(crate) fn look_up(&self, name: String, lookup: Lookup) -> Option<oneshot::Receiver<IpAddr>> {
        let (reply, address) = oneshot::channel();
        match self.requests.try_send(Request::LookUp { name, lookup, reply }) {
            Err(mpsc::error::TrySendError::Full(_)) => None,
            // Without a resolver task, `reply` is dropped, and the name does not resolve.
            Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => Some(address),
        }
    }

    /// Restricts DNS results to the given address families: IPv4, IPv6 or both (`dns-accept-family`).
    pub(crate) fn accepting(self, families: Families) -> Self {
        Self { families, ..self }
    }

    /// Resolves `name` and returns all its addresses in the preferred family (IPv4 or IPv6). If there are
    /// none, returns those in the other family.
    async fn addresses(&self, name: String, lookup: Lookup) -> Vec<IpAddr> {
        let (reply, addresses) = oneshot::channel();
        // If the request queue is full, `reply` is dropped, so this function returns an empty list.
        let _ = self.requests.try_send(Request::Addresses { name, lookup, reply });
        addresses.await.unwrap_or_default()
    }

    /// Changes a server's host name (`set server fqdn`), and stores it immediately, so that the next runtime API command
    /// sees it. Returns false if the request queue is full.
    pub(crate) fn rename(&self, backend: String, server: &Arc<Server>, name: &str) -> bool {
        let Ok(permit) = self.requests.try_reserve() else { return false };
        let name = canonical(name);
        set_hostname(server, Some(&name));
        server.history.mark_readdressed();
        // A staged server belongs to a plan that is not active yet. The resolver reads its name on activation.
        if !server.history.is_staged() {
            permit.send(Request::Follow { backend, server: server.name.clone(), name, is_renamed: true });
        }
        true
    }
}

/// A request to a section's resolver task.
#[derive(Debug)]
pub enum Request {
    /// Resolves `name` to one address.
    LookUp { name: String, lookup: Lookup, reply: oneshot::Sender<IpAddr> },
    /// Resolves `name` to all its addresses of one family.
    Addresses { name: String, lookup: Lookup, reply: oneshot::Sender<Vec<IpAddr>> },
    /// Resolves `name` for a server from now on. `is_renamed` means that the sender has already stored the name there.
    Follow { backend: String, server: String, name: String, is_renamed: bool },
}

/// A name server and its statistics.
#[derive(Debug)]
pub struct Nameserver {
    /// The name given on the `nameserver` line.
    pub name: String,
    /// The name server's IP address and port.
    pub address: SocketAddr,
    /// Query and response counters.
    pub counters: Counters,
}

/// Query and response counters of a name server (`show resolvers`).
#[derive(Debug, Default)]
pub struct Counters {
    pub sent: AtomicU64,
    pub snd_error: AtomicU64,
    pub valid: AtomicU64,
    pub update: AtomicU64,
    pub cname: AtomicU64,
    pub cname_error: AtomicU64,
    pub any_err: AtomicU64,
    pub nx: AtomicU64,
    pub timeout: AtomicU64,
    pub refused: AtomicU64,
    pub other: AtomicU64,
    pub invalid: AtomicU64,
    pub too_big: AtomicU64,
    pub truncated: AtomicU64,
    pub tcp_fallback: AtomicU64,
    pub outdated: AtomicU64,
}

impl Counters {
    /// Returns all counters with their names, in the order of `show resolvers`.
    pub fn all(&self) -> [(&'static str, &AtomicU64); 16] {
        [
            ("sent", &self.sent),
            ("snd_error", &self.snd_error),
            ("valid", &self.valid),
            ("update", &self.update),
            ("cname", &self.cname),
            ("cname_error", &self.cname_error),
            ("any_err", &self.any_err),
            ("nx", &self.nx),
            ("timeout", &self.timeout),
            ("refused", &self.refused),
            ("other", &self.other),
            ("invalid", &self.invalid),
            ("too_big", &self.too_big),
            ("truncated", &self.truncated),
            ("tcp_fallback", &self.tcp_fallback),
            ("outdated", &self.outdated),
        ]
    }
}

/// DNS query type. The discriminants are the record type numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Question {
    /// IPv4 addresses.
    A = 1,
    /// IPv6 addresses.
    Aaaa = 28,
    /// Service locations.
    Srv = 33,
}

/// Normalises a name for queries and comparisons: lower case, without a trailing dot.
pub fn canonical(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// Sets a server's host name and returns whether it changed.
pub fn set_hostname(server: &Arc<Server>, name: Option<&str>) -> bool {
    if server.hostname().as_deref().map(String::as_str) == name {
        return false;
    }
    server.set_hostname(name.map(str::to_owned));
    server.set_admin(admin::HOSTNAME, 0);
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected weights match HAProxy 3.2.
    #[test]
    fn weights_of_records() {
        for (record, server) in
            [(0, 0), (1, 1), (255, 1), (256, 1), (257, 2), (512, 2), (513, 3), (65535, 256)]
        {
            let service = Service { target: String::new(), port: 0, weight: record, addresses: Vec::new() };
            assert_eq!(service.server_weight(), server, "{record}");
        }
    }
}
