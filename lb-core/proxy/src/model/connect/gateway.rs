//! Servers that receive HTTP requests in another protocol, such as FastCGI (`proto fcgi`).

use crate::model::exchange::Exchange;
use crate::model::server::Server;
use lb_wire::http::carrier::Carrier;
use lb_wire::net::Io;
use std::fmt::Debug;
use std::sync::Arc;

/// The protocol of one server, which a module provides.
pub trait Gateway: Debug + Send + Sync {
    /// Starts a request on a new connection. A health check has no `exchange`.
    fn open(self: Arc<Self>, io: Io, server: &Arc<Server>, exchange: Option<&Exchange>) -> Box<dyn Carrier>;

    /// Starts a request on a pooled connection.
    fn start(self: Arc<Self>, io: Io, exchange: Option<&Exchange>) -> Box<dyn Carrier>;

    /// Starts a request on a connection that already carries others, if the protocol allows that.
    fn join(self: Arc<Self>, exchange: &Exchange) -> Option<Box<dyn Carrier>>;
}
