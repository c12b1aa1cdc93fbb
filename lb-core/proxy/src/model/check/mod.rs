//! Health checks and agent checks, and their effect on server state.
//!
//! The rise/fall counter (`Health`), the check intervals (`Pace`), passive checks (`observe`) and response parsing
//! perform no I/O. The `lb-engine` crate runs the checks on a background thread.
//!
//! In a cluster, the `ProbePolicy` trait decides which node runs a check and whether its result counts. When
//! a result changes a server's state, `Server::turn` applies the change, logs it and redistributes queued
//! requests.

mod announce;
mod external;
mod policy;
mod probe;
pub mod script;
pub mod status_text;
#[cfg(test)]
mod tests;

pub use announce::Announcer;
pub(crate) use announce::Moved;
pub use external::External;
pub use policy::{CheckContext, ProbePolicy, Unconditional};
pub(crate) use probe::CheckLog;
pub use probe::DEFAULT_RISE;
pub(crate) use probe::ProbeRecord;
pub use probe::{Last, Observed, Probe, Wake};
pub use script::Script;
pub use status_text::status_text;

use crate::model::exchange::{Exchange, Session, Times};
use crate::model::proxy::{Frontend, Listener};
use crate::model::server::Server;
use haproxy_cfg_parser::pinned;
use haproxy_cfg_parser::raw;
use lb_wire::net::ServerAddress;
use lb_wire::proxy_protocol::Style;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

/// Configuration of one server's health check or agent check.
#[derive(Clone, Debug)]
pub struct CheckSpec {
    /// The checked server.
    pub server: Arc<Server>,
    /// Whether this is an agent check rather than a health check.
    pub agent: bool,
    /// The script or external program that performs the check.
    pub method: Method,
    /// Address to check instead of the server's address.
    pub address: Option<ServerAddress>,
    /// Port to check instead of the server's port.
    pub port: Option<u16>,
    /// PROXY protocol header sent at the start of a check, unless the script overrides it.
    pub proxy_header: Option<Style>,
    /// Hash of the backend-level check settings, such as `option httpchk`.
    pub(crate) backend_fingerprint: u64,
    /// Cached result of [`Self::definition`].
    pub(crate) cached_definition: OnceLock<u64>,
}

impl CheckSpec {
    /// Returns the runtime state of this check.
    pub fn probe(&self) -> Option<&Probe> {
        if self.agent { self.server.agent.as_deref() } else { self.server.check.as_deref() }
    }

    /// Returns a hash of this check's settings, excluding the server's address. Every cluster node computes
    /// the same hash.
    pub fn definition(&self) -> u64 {
        let line = &self.server.config;
        *self.cached_definition.get_or_init(|| {
            let options = line.pinned_settings();
            pinned::hash(&(self.backend_fingerprint, &line.check, options, line.ssl))
        })
    }

    /// Returns a string that identifies the check's current target address and port.
    pub fn place(&self) -> String {
        let describe = |address: &ServerAddress| match address {
            ServerAddress::Unix(path) | ServerAddress::Abstract(path) => raw::text(path).into_owned(),
            other => other.to_string(),
        };
        let check_address = self.address.as_ref().map(describe).unwrap_or_default();
        format!("{} {check_address} {}", describe(&self.server.address()), self.port.unwrap_or_default())
    }
}

/// How a server is checked.
#[derive(Clone, Debug)]
pub enum Method {
    /// Runs a `tcp-check` or `http-check` script.
    Script(Arc<Script>),
    /// Runs an `external-check` program.
    External(Arc<External>),
}

/// Process-wide check settings.
#[derive(Debug)]
pub struct Settings {
    /// `spread-checks`, in percent.
    pub spread: u32,
    /// `max-spread-checks`.
    pub max_spread: Option<Duration>,
    /// Dummy frontend and listener. Evaluating a sample expression requires them, but a health check has no
    /// client connection.
    pub(crate) side: (Arc<Frontend>, Arc<Listener>),
}

impl Settings {
    /// Creates a dummy request context, in which a check can evaluate sample expressions without a client.
    pub fn exchange(&self) -> Box<Exchange> {
        let (frontend, listener) = &self.side;
        let now = Instant::now();
        let wall = SystemTime::now();
        let session = Session { requests: 1, ..Session::new(Arc::clone(listener), (None, None), now, wall) };
        Box::new(Exchange::new(Box::new(session), Arc::clone(frontend), Times::begin(now, wall)))
    }
}
