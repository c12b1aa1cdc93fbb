//! `hash-type ketama`: the ring of nginx's `hash ... consistent`.
//!
//! nginx derives a server's points from its address as written, so this file determines how lb's servers would be
//! written there.

use crate::model::server::Server;
use haproxy_cfg_parser::model::HashKey;
use lb_wire::net::ServerAddress;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// A server's host and port, as they would be written in nginx's `upstream` block.
struct Identity {
    host: String,
    port: Option<u16>,
}

impl Identity {
    fn seed(&self) -> u32 {
        let port = self.port.map(|port| port.to_string()).unwrap_or_default();
        crc32fast::hash(format!("{}\0{port}", self.host).as_bytes())
    }
}

/// A server's host name, with the address of its `server` line.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    host: Arc<String>,
    written: String,
}

/// The host names of a backend's servers, which identify them. The IP address is used instead if a server has no host
/// name, or shares the name with other servers, as in a `server-template`.
///
/// The servers that have no address yet count too. Otherwise resolving one could make a name ambiguous, which would
/// change another server's identity and so its points.
#[derive(Debug, Default)]
pub(in crate::model::balance) struct Names {
    by_index: BTreeMap<u32, Name>,
    /// The indices of the servers with each name.
    users: BTreeMap<Name, BTreeSet<u32>>,
}

impl Names {
    /// Records the name of the server at `index`, or its deletion. Adds to `namesakes` the indices of the servers whose
    /// name becomes unique or ambiguous.
    pub(in crate::model::balance) fn update(
        &mut self,
        index: u32,
        server: Option<&Server>,
        namesakes: &mut Vec<u32>,
    ) {
        let name = server.and_then(|server| {
            Some(Name { host: server.hostname()?, written: server.config.address_text.clone() })
        });
        if self.by_index.get(&index) == name.as_ref() {
            return;
        }

        if let Some(previous) = self.by_index.remove(&index)
            && let Some(users) = self.users.get_mut(&previous)
        {
            users.remove(&index);
            if users.len() == 1 {
                namesakes.extend(users.first());
            } else if users.is_empty() {
                self.users.remove(&previous);
            }
        }
        if let Some(name) = name {
            let users = self.users.entry(name.clone()).or_default();
            if users.len() == 1 {
                namesakes.extend(users.first());
            }
            users.insert(index);
            self.by_index.insert(index, name);
        }
    }

    /// Returns the seed of the points of `server`, which is at `index`.
    pub(in crate::model::balance) fn seed(&self, index: u32, server: &Server) -> u32 {
        let is_unique = |name: &&Name| self.users.get(*name).is_some_and(|users| users.len() == 1);
        let name = self.by_index.get(&index).filter(is_unique);
        identify(server, name.map(|name| name.host.as_str())).seed()
    }
}

/// Returns an IPv6 address as the `server` line spells it, unless it has changed since.
fn bracketed(ip: IpAddr, written: &str) -> String {
    let spelling = written.split(['[', ']']).find(|part| part.parse() == Ok(ip));
    spelling.map_or_else(|| format!("[{ip}]"), |spelling| format!("[{spelling}]"))
}

fn identify(server: &Server, name: Option<&str>) -> Identity {
    let address = match server.address() {
        ServerAddress::Inet(address) => address,
        ServerAddress::Unix(path) => return Identity { host: path.display().to_owned(), port: None },
        other => return Identity { host: other.to_string(), port: None },
    };

    let host = match name {
        Some(name) if server.config.hash_key != HashKey::AddrPort => name.to_string(),
        _ if address.is_ipv6() => bracketed(address.ip(), &server.config.address_text),
        _ => address.ip().to_string(),
    };
    let has_port = address.port() != 0 && server.config.hash_key != HashKey::Addr;
    Identity { host, port: has_port.then_some(address.port()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::balance::ring::{Claim, Ring, Scheme};
    use pingora_ketama::{Bucket, Continuum};
    use std::net::SocketAddr;

    #[test]
    fn ipv6_addresses_keep_their_spelling() {
        let ip = IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, 1]);
        assert_eq!(bracketed(ip, "[FD00:0::1]:80"), "[FD00:0::1]");
        assert_eq!(bracketed(ip, "[fd00::2]:80"), "[fd00::1]");
    }

    #[test]
    fn keys_are_placed_as_by_pingora() {
        let address = |owner: u32| SocketAddr::from(([10, 0, 0, owner as u8], 8080));
        let buckets: Vec<Bucket> = (1..6).map(|owner| Bucket::new(address(owner), owner)).collect();
        let continuum = Continuum::new(&buckets);

        let mut ring = Ring::new(Scheme::Ketama);
        ring.update((1..6).map(|owner| {
            let identity = Identity { host: address(owner).ip().to_string(), port: Some(8080) };
            Claim { owner, seed: identity.seed(), points: owner * Scheme::Ketama.points_per_weight() }
        }));
        for key in (0..2000).map(|number| format!("/{number}")) {
            let hash = crc32fast::hash(key.as_bytes());
            assert_eq!(ring.owner(hash).map(address), continuum.node(key.as_bytes()));
            assert!(
                ring.walk(hash).map(address).take(3).eq(continuum.node_iter(key.as_bytes()).copied().take(3))
            );
        }
    }
}
