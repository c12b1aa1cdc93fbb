//! The settings and list entries that can be overridden.

use crate::Member;
use lb_wire::change::Change;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Something that is written as a whole. lb 0.8 knows the variants up to `DnsSlot`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Key {
    /// The entries of an ACL or map that have this key.
    Entry {
        list: String,
        key: String,
    },
    /// A `proc` variable, by its name with the scope.
    Variable(String),
    Server {
        backend: String,
        server: String,
        field: ServerField,
    },
    /// The state of a frontend.
    Frontend(String),
    DnsSlot {
        backend: String,
        server: String,
    },
    FrontendMaxconn(String),
    /// Whether a backend exists.
    Backend(String),
    Published(String),
    Limit(Limit),
    /// Whether `clear` or `commit` hides the entries of a list's file.
    Cleared(String),
    /// The version numbers of a list, as in `prepare map`.
    Versions(String),
    /// The entries that one command has added to a prepared version of a list.
    Part {
        list: String,
        version: u32,
        number: u64,
    },
    /// Whether a backend has dynamic cookies.
    DynamicCookie(String),
    DynamicCookieKey(String),
    Secret(Secret),
    /// Written whenever this node has not confirmed a `purge cache`. It has no value.
    MissedPurge(Member),
    /// A file of the TLS store, by its kind and name.
    Tls(String),
    /// A section or a whole file. It is never overridden, and its edits date those of the keys that it configures.
    Source(String),
    /// The checks that an `http-hardening` profile enables.
    Hardening(String),
}

/// A setting of a server. lb 0.8 knows the variants up to `AgentHealth`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ServerField {
    State,
    Weight,
    Maxconn,
    Address,
    Health,
    Check,
    Agent,
    /// Whether the agent lets the server be up.
    AgentHealth,
    /// Whether the server exists.
    Line,
    Fqdn,
    Encryption,
    CheckTarget,
    AgentTarget,
}

/// A limit of the whole process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Limit {
    Maxconn,
    ConnectionRate,
    SessionRate,
    TlsRate,
    CompressionRate,
}

/// A random value that all nodes must share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Secret {
    /// The secrets from which the keys of TLS session tickets are derived, with the time of their last rotation.
    TicketSeeds,
    /// The key of QUIC's stateless resets.
    ResetKey,
}

impl Key {
    /// The source of the limits and variables.
    pub fn global_source() -> Self {
        Self::Source("global".to_owned())
    }

    pub fn backend_source(name: &str) -> Self {
        Self::Source(format!("backend {name}"))
    }

    pub fn frontend_source(name: &str) -> Self {
        Self::Source(format!("frontend {name}"))
    }

    pub fn list_source(name: &str) -> Self {
        Self::Source(format!("list {name}"))
    }

    pub fn hardening_source(name: &str) -> Self {
        Self::Source(format!("http-hardening {name}"))
    }

    pub fn tls_source(name: &str) -> Self {
        Self::Source(format!("tls {name}"))
    }

    pub fn server(backend: &str, server: &str, field: ServerField) -> Self {
        Self::Server { backend: backend.to_owned(), server: server.to_owned(), field }
    }

    pub fn entry(list: &str, key: &str) -> Self {
        Self::Entry { list: list.to_owned(), key: key.to_owned() }
    }

    /// Returns the key that `change` writes. Returns `None` for edits of lists and TLS files, and for counters.
    pub fn of(change: &Change) -> Option<Self> {
        let field = match change {
            Change::Variable { name, .. } => return Some(Self::Variable(name.clone())),
            Change::Frontend { frontend, .. } => return Some(Self::Frontend(frontend.clone())),
            Change::FrontendMaxconn { frontend, .. } => return Some(Self::FrontendMaxconn(frontend.clone())),
            Change::AddBackend { backend, .. } | Change::DeleteBackend { backend } => {
                return Some(Self::Backend(backend.clone()));
            }
            Change::Publish { backend, .. } => return Some(Self::Published(backend.clone())),
            Change::GlobalMaxconn { .. } => return Some(Self::Limit(Limit::Maxconn)),
            Change::RateLimit { sessions: false, .. } => return Some(Self::Limit(Limit::ConnectionRate)),
            Change::RateLimit { sessions: true, .. } => return Some(Self::Limit(Limit::SessionRate)),
            Change::State { .. } => ServerField::State,
            Change::Weight { .. } => ServerField::Weight,
            Change::ServerMaxconn { .. } => ServerField::Maxconn,
            Change::Address { .. } => ServerField::Address,
            Change::Health { .. } => ServerField::Health,
            Change::Checks { agent: false, .. } => ServerField::Check,
            Change::Checks { agent: true, .. } => ServerField::Agent,
            Change::Agent { .. } => ServerField::AgentHealth,
            Change::AddServer { .. } | Change::DeleteServer { .. } => ServerField::Line,
            Change::Fqdn { .. } => ServerField::Fqdn,
            Change::Encryption { .. } => ServerField::Encryption,
            Change::Aim { agent: false, .. } => ServerField::CheckTarget,
            Change::Aim { agent: true, .. } => ServerField::AgentTarget,
            Change::Patterns { .. }
            | Change::Tls(_)
            | Change::ClearServer { .. }
            | Change::ClearCounters { .. }
            | Change::Timer(_)
            | Change::Expiry(_) => return None,
        };
        let (backend, server) = change.server()?;
        Some(Self::server(backend, server, field))
    }

    /// Returns the list to which the key belongs.
    pub fn list(&self) -> Option<&str> {
        match self {
            Self::Entry { list, .. }
            | Self::Part { list, .. }
            | Self::Cleared(list)
            | Self::Versions(list) => Some(list),
            _ => None,
        }
    }

    pub(crate) fn is_server_setting(&self) -> bool {
        matches!(self, Self::Server { field, .. } if *field != ServerField::Line)
    }

    /// Returns the section or file that configures the key.
    pub(crate) fn source(&self) -> Option<Self> {
        Some(match self {
            Self::Entry { list, .. }
            | Self::Part { list, .. }
            | Self::Cleared(list)
            | Self::Versions(list) => Self::list_source(list),
            Self::Server { backend, .. }
            | Self::DnsSlot { backend, .. }
            | Self::Backend(backend)
            | Self::DynamicCookie(backend)
            | Self::DynamicCookieKey(backend)
            | Self::Published(backend) => Self::backend_source(backend),
            Self::Frontend(name) | Self::FrontendMaxconn(name) => Self::frontend_source(name),
            Self::Variable(_) | Self::Limit(_) => Self::global_source(),
            Self::Hardening(name) => Self::hardening_source(name),
            // The lines for one certificate are named `line CERTIFICATE in list PATH`.
            Self::Tls(name) => {
                let line = name.strip_prefix("line ").and_then(|rest| rest.split_once(" in "));
                Self::tls_source(line.map_or(name.as_str(), |(_, list)| list))
            }
            Self::Secret(_) | Self::MissedPurge(_) | Self::Source(_) => return None,
        })
    }

    /// Returns the name of the backend that the key belongs to.
    pub(crate) fn backend(&self) -> Option<&str> {
        match self {
            Self::Server { backend, .. }
            | Self::DnsSlot { backend, .. }
            | Self::Backend(backend)
            | Self::DynamicCookie(backend)
            | Self::DynamicCookieKey(backend)
            | Self::Published(backend) => Some(backend),
            _ => None,
        }
    }

    /// Returns the key whose writes end the older overrides of this one. For example, `del server` ends a weight.
    pub(crate) fn parent(&self) -> Option<Self> {
        match self {
            Self::Entry { list, .. } => Some(Self::Cleared(list.clone())),
            Self::Server { backend, field: ServerField::Line, .. } | Self::Published(backend) => {
                Some(Self::Backend(backend.clone()))
            }
            Self::Server { backend, server, .. } => Some(Self::server(backend, server, ServerField::Line)),
            _ => None,
        }
    }

    /// Returns the first key of each range that has keys within this one. [`Self::contains`] finds the end of a range.
    pub(crate) fn ranges_within(&self) -> Vec<Self> {
        match self {
            Self::Cleared(list) => vec![Self::entry(list, "")],
            Self::Server { backend, server, field: ServerField::Line } => {
                vec![Self::server(backend, server, ServerField::State)]
            }
            Self::Backend(name) => {
                vec![Self::server(name, "", ServerField::State), Self::Published(name.clone())]
            }
            _ => Vec::new(),
        }
    }

    /// Returns whether `other` belongs to the list, server or backend that this key stands for.
    pub(crate) fn contains(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Cleared(name), Self::Entry { list, .. }) => name == list,
            (Self::Backend(name), Self::Server { backend, .. } | Self::Published(backend)) => name == backend,
            (
                Self::Server { backend, server, .. },
                Self::Server { backend: in_backend, server: name, .. },
            ) => backend == in_backend && server == name,
            _ => false,
        }
    }

    /// Returns whether the key belongs to the TLS store, which a load creates anew.
    pub(crate) fn is_in_tls_store(&self) -> bool {
        matches!(self, Self::Tls(_) | Self::Secret(_))
    }

    /// Returns whether two nodes that write this key at the same time must not both succeed.
    pub(crate) fn is_exclusive(&self) -> bool {
        matches!(self, Self::Versions(_) | Self::Backend(_) | Self::Server { field: ServerField::Line, .. })
    }
}

/// Names the setting, or the list of an entry. An entry's key is left out, because it may be a secret.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Entry { list, .. }
            | Self::Part { list, .. }
            | Self::Cleared(list)
            | Self::Versions(list) => {
                write!(f, "list {list}")
            }
            Self::Variable(name) => write!(f, "variable {name}"),
            Self::Server { backend, server, field } => {
                write!(f, "server {backend}/{server} {}", field.name())
            }
            Self::DnsSlot { backend, server } => write!(f, "server {backend}/{server} record"),
            Self::Frontend(name) => write!(f, "frontend {name} state"),
            Self::FrontendMaxconn(name) => write!(f, "frontend {name} maxconn"),
            Self::Backend(name) => write!(f, "backend {name} presence"),
            Self::Published(name) => write!(f, "backend {name} state"),
            Self::Limit(Limit::Maxconn) => f.write_str("global maxconn"),
            Self::Limit(Limit::ConnectionRate) => f.write_str("global maxconnrate"),
            Self::Limit(Limit::SessionRate) => f.write_str("global maxsessrate"),
            Self::Limit(Limit::TlsRate) => f.write_str("global maxsslrate"),
            Self::Limit(Limit::CompressionRate) => f.write_str("global maxcomprate"),
            Self::DynamicCookie(name) => write!(f, "backend {name} dynamic-cookie"),
            Self::DynamicCookieKey(name) => write!(f, "backend {name} dynamic-cookie-key"),
            Self::Hardening(name) => write!(f, "http-hardening {name} checks"),
            Self::Secret(Secret::TicketSeeds) => f.write_str("the ticket secrets"),
            Self::Secret(Secret::ResetKey) => f.write_str("the reset key"),
            Self::MissedPurge(_) => f.write_str("the record of a missed purge"),
            Self::Tls(name) | Self::Source(name) => f.write_str(name),
        }
    }
}

impl ServerField {
    fn name(self) -> &'static str {
        match self {
            Self::State => "state",
            Self::Weight => "weight",
            Self::Maxconn => "maxconn",
            Self::Address => "addr",
            Self::Health => "health",
            Self::Check => "check",
            Self::Agent => "agent",
            Self::AgentHealth => "agent-health",
            Self::Line => "presence",
            Self::Fqdn => "fqdn",
            Self::Encryption => "ssl",
            Self::CheckTarget => "check-target",
            Self::AgentTarget => "agent-target",
        }
    }
}
