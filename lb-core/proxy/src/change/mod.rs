//! Changes made through the runtime API, such as `set weight`, as serialisable values. They refer to backends
//! and servers by name, so that they can be replicated to other cluster nodes before they are applied.

pub use crate::model::check::CheckTarget;
pub use apply::VERSION_CONFLICT;

mod apply;
mod authority;
mod check;
mod clear;
pub mod deploy;
mod file;
mod overrides;
pub mod peers;
mod replicated;
mod setting;
mod temporary;
pub mod written;

pub use authority::{ActivePlan, Applied, Authority, Local, Requester};
pub use authority::{COMMIT_TIMEOUT, CommitError};
pub use overrides::Override;
pub use replicated::{added_servers, renumber_patterns, settle_patterns};
pub use temporary::{CANNOT_BE_UNDONE, TIMER_CANCELLED, apply_with_timers};

use crate::base::lease::FrontendState;
use crate::base::pattern::Reference;
use crate::base::sample::Sample;
use crate::model::plan::{Plan, Timer};
use crate::model::proxy::Backend;
use crate::model::server::{Server, ServerState};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;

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
    Tls(lb_tls::Edit),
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
    /// Starts the timer that undoes the preceding change (`--for`).
    Timer(Box<Timer>),
    /// Ends a timer, and is refused if that was cancelled. The changes that follow restore the earlier value.
    Expiry(Box<Timer>),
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

impl From<Sample<'_>> for Value {
    fn from(sample: Sample<'_>) -> Self {
        match sample {
            Sample::Bool(on) => Self::Bool(on),
            Sample::Int(number) => Self::Int(number),
            Sample::Ip(ip) => Self::Ip(ip),
            Sample::Str(text) | Sample::Method(_, text) => Self::Str(text.into_owned()),
            Sample::Bin(bytes) => Self::Bin(bytes.into_owned()),
        }
    }
}

impl From<&Value> for Sample<'static> {
    fn from(value: &Value) -> Self {
        match value {
            Value::Bool(on) => Self::Bool(*on),
            Value::Int(number) => Self::Int(*number),
            Value::Ip(ip) => Self::Ip(*ip),
            Value::Str(text) => Self::owned(text.clone()),
            Value::Bin(bytes) => Self::Bin(bytes.clone().into()),
        }
    }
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

/// Finds a map or ACL pattern list by its name in [`Change::Patterns`].
pub fn find_list<'a>(plan: &'a Plan, name: &str) -> Result<&'a Arc<Reference>, String> {
    let number = |prefix: &str| name.strip_prefix(prefix).and_then(|digits| digits.parse::<u32>().ok());
    let found = if let Some(position) = number("#") {
        plan.list_at_position(position)
    } else if let Some(id) = number("#u") {
        plan.lists_with_id(id).find(|reference| reference.stored_name() == name)
    } else {
        plan.list_from_file(name)
    };
    found.ok_or_else(|| "No such ACL or map.".to_owned())
}

/// Start of the error for a missing backend or server. It must not change: nodes of all versions report the result of
/// `wait` as text, in which the requesting node detects this prefix.
pub const NOT_FOUND_PREFIX: &str = "No such ";

/// Finds a backend by name.
pub fn backend(plan: &Plan, name: &str) -> Result<Arc<Backend>, String> {
    plan.backends.find(name).ok_or_else(|| format!("{NOT_FOUND_PREFIX}backend."))
}

/// Finds a server by backend name and server name.
pub fn find(plan: &Plan, backend_name: &str, server: &str) -> Result<Arc<Server>, String> {
    backend(plan, backend_name)?.servers.find(server).ok_or_else(|| format!("{NOT_FOUND_PREFIX}server."))
}
