//! Server connections: establishing new ones and pooling idle ones per thread.

mod introduce;
mod opening;
pub mod pool;
pub(crate) mod reversed;
pub(crate) mod shared;
mod source;
mod speech;
mod unopened;
mod way;
mod wire;

pub(crate) use introduce::identity;
pub use introduce::introduction;
pub use lb_wire::connect::{ConnectError, Route, SocksFailure, dial, dial_briefly};
pub use opening::open;
pub(crate) use opening::{Header, Hello, NotOpened, Opening};
pub use reversed::{Arrivals, Attachment};
pub use shared::Offers;
pub use source::Source;
pub use speech::Speech;
pub use unopened::Unopened;
pub use way::Way;
pub(crate) use wire::Wire;

use crate::http::Link;
use crate::net::Io;
use crate::server::{Server, Slot, Tie};
use std::sync::Arc;

/// An active server connection or HTTP/2 stream, with the guards that account for it.
#[derive(Debug)]
pub struct Upstream<L = Link> {
    /// Kill handle that closes the connection when the server goes down, if configured. Dropped
    /// before the connection.
    pub tie: Option<Tie>,
    /// Connection or stream to the server.
    pub io: L,
    /// Guard that counts the connection as in use on this thread.
    pub in_use: pool::InUse,
    /// Slot in the server's `maxconn` limit.
    pub slot: Slot,
    /// Whether the connection was used by an earlier exchange.
    pub reused: bool,
}

/// An idle connection that only one client may use (`http-reuse never`).
#[derive(Debug)]
pub struct Private {
    /// Server that the connection leads to.
    pub server: Arc<Server>,
    /// Idle socket.
    pub io: Io,
    /// The server's address change count when the connection was opened.
    pub moves: u32,
}
