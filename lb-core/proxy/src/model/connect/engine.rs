//! The interface for forwarding requests with another HTTP implementation than lb's own (`engine pingora`).

use crate::model::exchange::Exchange;
use crate::model::server::Server;
use lb_wire::http::Request;
use lb_wire::http::carrier::Carrier;
use lb_wire::http::h1::ConnectionHeader;
use lb_wire::net::{Io, Marking};
use std::fmt::Debug;
use std::sync::Arc;

/// Forwards the requests of a backend. lb still selects the server, connects, and applies timeouts and retries.
pub trait Engine: Debug + Send + Sync {
    /// Returns the status with which to reject a request that the engine cannot forward.
    fn refusal(&self, request: &Request) -> Option<u16>;

    /// Returns whether the engine runs an application's hooks, which may refuse any request.
    fn has_hooks(&self) -> bool;

    /// Starts a request on a connection that is new, or that lb has kept for this client.
    fn open(self: Arc<Self>, io: Io, is_http2: bool, request: &EngineRequest<'_>) -> Box<dyn Carrier>;

    /// Starts a request on a connection of the engine's pool.
    fn reuse(self: Arc<Self>, request: &EngineRequest<'_>) -> Option<Box<dyn Carrier>>;
}

/// A request for an [`Engine`], with the conditions under which it may share a connection.
pub struct EngineRequest<'a> {
    pub exchange: &'a Exchange,
    pub server: &'a Arc<Server>,
    pub class: ConnectionClass,
    /// The `Connection` header for an HTTP/1 server.
    pub header: ConnectionHeader,
    /// Whether the request must use HTTP/2. `None` allows both versions.
    pub needs_http2: Option<bool>,
    /// Number of responses that an idle, shared connection must have delivered. `None` rules out such connections.
    pub min_responses: Option<u32>,
    /// Whether the connection serves no other client.
    pub is_private: bool,
    /// Whether other clients may join a new HTTP/2 connection before its first response.
    pub shares_at_once: bool,
    /// Number of busy HTTP/2 connections that the request leaves to their clients, before it joins one.
    pub max_reserved: usize,
    /// Whether the request has NTLM or Negotiate credentials, which authenticate the connection.
    pub authenticates: bool,
    /// Whether the connection given to [`Engine::open`] has carried a request before.
    pub is_reused: bool,
    /// Maximum number of idle connections from this thread to the server.
    pub max_idle: usize,
}

/// The properties in which two requests to one [`Server`] must agree to share a connection. TLS settings are not among
/// them, because changing those replaces the `Server`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionClass {
    /// The encoded PROXY header, addresses, and SNI or pool name.
    pub(crate) key: Vec<u8>,
    /// [`Server::address_changes`] before the connection was opened.
    pub(crate) address_changes: u32,
    pub(crate) marking: Marking,
}
