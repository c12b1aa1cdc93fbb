//! Changes made through the runtime API, such as `set weight`, as serialisable values. They refer to backends
//! and servers by name, so that they can be replicated to other cluster nodes before they are applied.
//!
//! lb-consensus stores these types with postcard, so their fields and the order of their variants must not change.
//! lb-proxy's `change` validates and applies them.

mod timer;
pub mod tls;

pub use timer::{TIMER_CANCELLED, Target, TargetValue, Timer};

use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::ops::RangeInclusive;

/// Error returned when another session prepared the same map or ACL version concurrently.
pub const VERSION_CONFLICT: &str =
    "This version has been prepared by another session meanwhile, repeat the command.";

/// A change to the runtime state, requested through the runtime API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Sets a server's weight.
    Weight {
        /// The backend name.
        backend: String,
        /// The server name.
        server: String,
        /// The new weight, from 0 to 256.
        weight: u32,
    },
    /// Sets a server's administrative state.
    State {
        /// The backend name.
        backend: String,
        /// The server name.
        server: String,
        /// The new administrative state.
        state: ServerState,
    },
    /// Forces a server's operational state, as if health checks had determined it.
    Health {
        /// The backend name.
        backend: String,
        /// The server name.
        server: String,
        /// The new state, encoded as in `srv_op_state`.
        health: u8,
    },
    /// Sets a server's `maxconn`.
    ServerMaxconn {
        /// The backend name.
        backend: String,
        /// The server name.
        server: String,
        /// The connection limit, or 0 for unlimited.
        maxconn: u32,
    },
    /// Sets a frontend's `maxconn`.
    FrontendMaxconn {
        /// The frontend name.
        frontend: String,
        /// The connection limit, or 0 for unlimited.
        maxconn: u32,
    },
    /// Sets the global `maxconn`.
    GlobalMaxconn {
        /// The process-wide connection limit.
        maxconn: u32,
    },
    /// Sets a server's address and port.
    Address {
        /// The backend name.
        backend: String,
        /// The server name.
        server: String,
        /// The new IP address, or `None` to keep the current one.
        ip: Option<IpAddr>,
        /// The new port, or `None` to keep the current one.
        port: Option<u16>,
    },
    /// Creates a backend (`add backend`).
    AddBackend {
        /// The name of the new backend.
        backend: String,
        /// The named `defaults` section that the backend inherits from.
        defaults: String,
        /// True for `mode http`, false for `mode tcp`, or `None` to inherit the mode from the
        /// `defaults` section.
        http: Option<bool>,
        /// The backend's `guid`, if given.
        guid: Option<String>,
    },
    /// Deletes a backend (`del backend`).
    DeleteBackend {
        /// The backend name.
        backend: String,
    },
    /// Adds a server to a backend (`add server`).
    AddServer {
        /// The backend name.
        backend: String,
        /// The name of the new server.
        server: String,
        /// The address and options, as they would follow the name on a `server` line.
        words: Vec<String>,
    },
    /// Removes a server from a backend (`del server`).
    DeleteServer {
        /// The backend name.
        backend: String,
        /// The server name.
        server: String,
    },
    /// Enables or disables a server's health checks or agent checks.
    Checks {
        /// The backend name.
        backend: String,
        /// The server name.
        server: String,
        /// True for the agent check, false for the health check.
        agent: bool,
        /// Whether the checks run.
        enabled: bool,
    },
    /// Enables, disables or shuts down a frontend.
    Frontend {
        /// The frontend name.
        frontend: String,
        /// Whether the frontend accepts new connections after the change.
        entrance: FrontendState,
    },
    /// Publishes or unpublishes a backend.
    Publish {
        /// The backend name.
        backend: String,
        /// Whether rules may select the backend.
        published: bool,
    },
    /// Sets the address, port or `agent-send` string of a server's checks.
    Aim {
        /// The backend name.
        backend: String,
        /// The server name.
        server: String,
        /// True for the agent check, false for the health check.
        agent: bool,
        /// The check settings to change.
        aim: CheckTarget,
    },
    /// Forces a server up or down, as if its agent had reported that state.
    Agent {
        /// The backend name.
        backend: String,
        /// The server name.
        server: String,
        /// Whether the server is marked as up.
        up: bool,
    },
    /// Sets the hostname from which a server's address is resolved.
    Fqdn {
        /// The backend name.
        backend: String,
        /// The server name.
        server: String,
        /// The new hostname.
        name: String,
    },
    /// Edits a map or an ACL pattern list.
    Patterns {
        /// The list's name, in one of three forms: its file name; `#u<id>` for an ACL that has `-u <id>`, is unused
        /// or has no patterns; or `#<position>`, where the position ignores `-u`, and skips ACLs of the last two kinds.
        list: String,
        /// The edit to apply.
        edit: PatternEdit,
    },
    /// Sets a process-wide rate limit.
    RateLimit {
        /// True for the session rate, false for the connection rate.
        sessions: bool,
        /// The limit per second, or 0 for unlimited.
        max: u32,
    },
    /// Sets a process-wide variable.
    Variable {
        /// The variable name, including its scope.
        name: String,
        /// The new value.
        value: Value,
    },
    /// Edits a certificate or another file in the TLS store.
    Tls(tls::Edit),
    /// Resets all counters of one server.
    ClearServer {
        /// The backend name.
        backend: String,
        /// The server name.
        server: String,
    },
    /// Resets the recorded maxima, or all counters (`clear counters`).
    ClearCounters {
        /// Whether to reset every counter rather than only the maxima.
        all: bool,
    },
    /// Enables or disables TLS towards a server.
    Encryption {
        /// The backend name.
        backend: String,
        /// The server name.
        server: String,
        /// Whether connections to the server use TLS.
        encrypted: bool,
    },
    /// In the journal of lb 0.8, starts the timer that undoes the preceding change (`--for`).
    Timer(Box<Timer>),
    /// Ends such a timer, and is refused if that was cancelled. The changes that follow restore the earlier value.
    Expiry(Box<Timer>),
}

impl Change {
    /// Returns true if the change is replicated to the other nodes through the Raft log. These changes are
    /// not:
    /// - Clearing counters, because each node has its own.
    /// - Editing certificates, because private keys must never enter the log. See lb-proxy's
    ///   `Authority::spread`.
    pub fn is_shared(&self) -> bool {
        !matches!(self, Self::ClearCounters { .. } | Self::ClearServer { .. } | Self::Tls(_))
    }

    /// Returns the list name and the edit, if this change edits a map or ACL.
    pub fn as_patterns(&self) -> Option<(&str, &PatternEdit)> {
        match self {
            Self::Patterns { list, edit } => Some((list, edit)),
            _ => None,
        }
    }

    /// Returns the backend and server names, if this is a replicated change that targets a server.
    pub fn server(&self) -> Option<(&str, &str)> {
        match self {
            Self::Weight { backend, server, .. }
            | Self::State { backend, server, .. }
            | Self::Health { backend, server, .. }
            | Self::ServerMaxconn { backend, server, .. }
            | Self::Address { backend, server, .. }
            | Self::AddServer { backend, server, .. }
            | Self::DeleteServer { backend, server }
            | Self::Checks { backend, server, .. }
            | Self::Aim { backend, server, .. }
            | Self::Agent { backend, server, .. }
            | Self::Encryption { backend, server, .. }
            | Self::Fqdn { backend, server, .. } => Some((backend, server)),
            _ => None,
        }
    }

    /// Returns the targets whose timers this change cancels or replaces.
    pub fn timer_scope(&self) -> Vec<RangeInclusive<Target>> {
        let only = |target: Target| target.clone()..=target;
        let weight = |backend: &str, server: &str| {
            only(Target::Weight { backend: backend.into(), server: server.into() })
        };
        let state = |backend: &str, server: &str| {
            only(Target::State { backend: backend.into(), server: server.into() })
        };
        match self {
            Self::Weight { backend, server, .. } => vec![weight(backend, server)],
            Self::State { backend, server, .. } => vec![state(backend, server)],
            Self::AddServer { backend, server, .. } | Self::DeleteServer { backend, server } => {
                vec![weight(backend, server), state(backend, server)]
            }
            Self::Patterns { list, edit } => edit.timer_scope(list),
            Self::Timer(timer) | Self::Expiry(timer) => vec![only(timer.target.clone())],
            _ => Vec::new(),
        }
    }
}

/// The value of a variable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Value {
    Bool(bool),
    Int(i64),
    Ip(IpAddr),
    Str(Vec<u8>),
    Bin(Vec<u8>),
}

/// An edit to a map or an ACL pattern list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PatternEdit {
    /// Adds entries to the list.
    Add {
        /// The version to add to, or `None` for the current one.
        version: Option<u32>,
        /// The patterns to add, each with a value if the list is a map.
        entries: Vec<(String, Option<String>)>,
    },
    /// Replaces the value of every entry with a given key.
    Set {
        /// The key, or `#<entry id>`.
        key: String,
        /// The new value.
        value: String,
    },
    /// Removes every entry with a given key.
    Delete {
        /// The key, or `#<entry id>`.
        key: String,
    },
    /// Removes all entries from one version of the list.
    Clear {
        /// The version to clear, or `None` for the current one.
        version: Option<u32>,
    },
    /// Allocates new versions of a map or ACL pattern list, up to and including `version` (`prepare map`,
    /// `prepare acl`).
    Prepare {
        /// The new version number.
        version: u32,
    },
    /// Makes a prepared version the current one.
    Commit {
        /// The version to commit.
        version: u32,
    },
    /// Replaces the value of a single entry, identified by key and position.
    SetNth {
        /// The key of the entry.
        key: String,
        /// Zero-based index among the entries with this key.
        nth: u32,
        /// The new value.
        value: String,
    },
    /// Removes a single entry, identified by key and position.
    DeleteNth {
        /// The key of the entry.
        key: String,
        /// Zero-based index among the entries with this key.
        nth: u32,
    },
}

impl PatternEdit {
    /// Returns the targets whose timers this edit of `list` cancels.
    pub fn timer_scope(&self, list: &str) -> Vec<RangeInclusive<Target>> {
        let target = |list: &str, key: &str| Target::Key { list: list.to_owned(), key: key.to_owned() };
        let only = |key: &str| target(list, key)..=target(list, key);
        match self {
            Self::Add { version: None, entries } => entries.iter().map(|(key, _)| only(key)).collect(),
            Self::Set { key, .. }
            | Self::SetNth { key, .. }
            | Self::Delete { key }
            | Self::DeleteNth { key, .. } => {
                vec![only(key)]
            }
            // The name with a NUL sorts right after all keys of the list, and no file has it.
            Self::Clear { version: None } | Self::Commit { .. } => {
                vec![target(list, "")..=target(&format!("{list}\0"), "")]
            }
            Self::Add { .. } | Self::Clear { .. } | Self::Prepare { .. } => Vec::new(),
        }
    }
}

/// Administrative states of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerState {
    /// `ready`: in normal service.
    Ready,
    /// `drain`: accepts no new sessions.
    Drain,
    /// `maint`: out of service.
    Maint,
    /// `disable server`: equivalent to `maint`.
    Disabled,
    /// `enable server`: equivalent to `ready`.
    Enabled,
}

/// Whether a frontend accepts new connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[repr(u8)]
pub enum FrontendState {
    /// The frontend accepts connections.
    #[default]
    Open = 0,
    /// The frontend refuses connections until it is enabled again (`disable frontend`).
    Paused = 1,
    /// The frontend's addresses refuse connections until a reload (`shutdown frontend`).
    Shut = 2,
}

/// New destination and `agent-send` string of a check. `None` keeps the current setting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckTarget {
    pub ip: Option<IpAddr>,
    pub port: Option<u16>,
    pub send: Option<String>,
}

haproxy_cfg_parser::pin_structs! { CheckTarget { ip, port, send } }

impl CheckTarget {
    /// Overrides the settings that `newer` has.
    pub fn merge(&mut self, newer: &Self) {
        self.ip = newer.ip.or(self.ip);
        self.port = newer.port.or(self.port);
        if newer.send.is_some() {
            self.send.clone_from(&newer.send);
        }
    }
}

/// Identifies the runtime API connection that requested a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requester {
    /// The socket on which the command arrived, as written in the configuration.
    pub socket: String,
    /// The runtime API client that sent the command.
    pub peer: String,
}
