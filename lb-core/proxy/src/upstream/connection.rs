//! A server connection while an exchange or a client owns it.

use crate::model::server::{KillHandle, Server, Slot};
use lb_wire::http::Link;
use lb_wire::net::Io;
use std::sync::Arc;

/// An active server connection or HTTP/2 stream, with the RAII guards that count it as in use and hold its
/// `maxconn` slot.
#[derive(Debug)]
pub struct Upstream<L = Link> {
    /// Handle through which `on-marked-down` or `on-marked-up` ends this connection's session, if configured.
    pub(crate) kill_handle: Option<KillHandle>,
    /// Connection or stream to the server.
    pub io: L,
    /// Guard that counts the connection as in use on this thread.
    pub(crate) in_use: super::pool::InUse,
    /// Slot in the server's `maxconn` limit.
    pub slot: Slot,
    /// Whether the connection was used by an earlier exchange.
    pub reused: bool,
}

/// An idle connection that only one client may use (`http-reuse never`).
#[derive(Debug)]
pub(crate) struct Private {
    /// Server that the connection leads to.
    pub(crate) server: Arc<Server>,
    /// Idle socket.
    pub(crate) io: Io,
    /// Value of the server's address-change counter when the connection was opened. If the counter has
    /// increased since, the connection leads to an old address.
    pub(crate) address_changes: u32,
}
