//! The values that keys can have.

use crate::Stamp;
use lb_wire::change::{self, Change};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The value of a [`Key`](crate::Key). It does not depend on the earlier value. lb 0.8 knows the variants up to
/// `FromAgent`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Value {
    /// The entry, variable, server, backend or DNS record does not exist.
    Absent,
    /// An entry as a rule writes it where the order has no effect: the key exists, and all its entries have this value.
    Entry(Option<String>),
    Variable(change::Value),
    /// The change that gives the setting its value.
    Setting(Box<Change>),
    DnsSlot(DnsSlot),
    /// Like `Setting`, for a value that the server's agent has reported.
    FromAgent(Box<Change>),
    /// The entries of one key, of which there is at least one. An ACL's have no value.
    Entries {
        values: Vec<Option<String>>,
        /// When each of the last entries was appended to the list. The entries before those have lines in the file.
        positions: Vec<Stamp>,
    },
    Versions {
        current: u32,
        /// The latest prepared version.
        next: u32,
    },
    /// The encoded content of a TLS file or a secret. The table has only files without a private key.
    File(Vec<u8>),
    /// The server or backend exists as the files declare it, because its deletion was cancelled.
    Declared,
}

/// The DNS record that a server uses. lb 0.8 knows the variants up to `Service`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DnsSlot {
    Address(IpAddr),
    /// The target and the port of an SRV record.
    Service(String, u16),
    /// Like `Service`, with all that a node without DNS needs in order to use the server.
    ResolvedService {
        target: String,
        port: u16,
        ip: IpAddr,
        /// The weight that the record gives the server.
        weight: u32,
        priority: Option<u16>,
    },
}

impl Value {
    pub fn setting(change: Change) -> Self {
        Self::Setting(Box::new(change))
    }

    /// Returns the value of a key whose entries have `values`.
    pub fn from_entries(values: Vec<Option<String>>) -> Self {
        if values.is_empty() { Self::Absent } else { Self::Entries { values, positions: Vec::new() } }
    }

    /// Returns the values of a list key's entries, in order.
    pub fn entries(&self) -> &[Option<String>] {
        match self {
            Self::Entry(value) => std::slice::from_ref(value),
            Self::Entries { values, .. } => values,
            _ => &[],
        }
    }

    pub fn change(&self) -> Option<&Change> {
        match self {
            Self::Setting(change) | Self::FromAgent(change) => Some(change),
            _ => None,
        }
    }

    pub(crate) fn positions(&self) -> &[Stamp] {
        match self {
            Self::Entries { positions, .. } => positions,
            _ => &[],
        }
    }
}
