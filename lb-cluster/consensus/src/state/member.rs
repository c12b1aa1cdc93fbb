//! Identity and address of cluster nodes.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};

/// Raft node ID. It is chosen at random and stored in the data directory. A node whose data directory is
/// wiped therefore gets a new ID, and cannot vote a second time in the same term under its old one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl From<u64> for NodeId {
    fn from(id: u64) -> Self {
        Self(id)
    }
}

/// A node's configuration entry (`node NAME ADDRESS:PORT [witness]`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Node name, which must appear in its certificate.
    pub name: String,
    /// Address on which the node listens. Its outgoing connections use the same IP address.
    pub address: SocketAddr,
    /// Whether the node is a witness, which votes but carries no traffic and never holds a VIP.
    pub witness: bool,
}

impl Default for Member {
    fn default() -> Self {
        Self { name: String::new(), address: (Ipv4Addr::UNSPECIFIED, 0).into(), witness: false }
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let witness = if self.witness { " witness" } else { "" };
        write!(f, "{} {}{witness}", self.name, self.address)
    }
}

/// SHA-256 of a public key in DER.
pub type KeyHash = [u8; 32];

/// A node with the key by which the others authenticate it under `membership invited`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pinned {
    pub member: Member,
    pub key: KeyHash,
}
