//! Service discovery with `discover` lines, an lb extension.

use super::Place;

/// A `discover` line, which populates a backend with servers from an external source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Discover {
    /// Location of the `discover` line.
    pub place: Place,
    /// Source of the server list.
    pub directory: Directory,
    /// Maximum number of servers taken from the source.
    pub max: usize,
    /// Options applied to each discovered server, as they would follow the address on a `server`
    /// line.
    pub words: Vec<String>,
}

/// A service discovery source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Directory {
    /// Path of a file that lists one server per line.
    File(String),
    /// Consul's health API for a service.
    Consul {
        /// Base URL of Consul's HTTP API, e.g. `http://127.0.0.1:8500`.
        url: String,
        /// Name of the Consul service.
        service: String,
        /// ACL token, sent in `X-Consul-Token`.
        token: Option<String>,
    },
    /// Docker containers selected by label.
    Docker(Docker),
    /// Endpoints of a Kubernetes service.
    Kubernetes(Kubernetes),
}

/// Settings of `discover docker`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Docker {
    /// Path of the Docker API socket.
    pub socket: String,
    /// Label that selects the containers: `NAME` or `NAME=VALUE`.
    pub label: String,
    /// Port on which the containers listen.
    pub port: u16,
    /// Docker network whose container addresses are used; `None` accepts any network.
    pub network: Option<String>,
}

/// Settings of `discover kubernetes`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kubernetes {
    /// URL of the Kubernetes API server.
    pub url: String,
    /// Namespace of the service.
    pub namespace: String,
    /// Name of the service.
    pub service: String,
    /// Name of the service port; `None` selects the first port.
    pub port: Option<String>,
    /// Path of the bearer token used to authenticate to the API server.
    pub token_file: Option<String>,
    /// Path of the CA certificates that verify the API server; `None` uses the system trust store.
    pub ca_file: Option<String>,
}
