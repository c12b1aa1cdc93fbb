//! Servers that are reached over QUIC, whose connections a module opens and pools.

use super::OpenError;
use crate::model::server::Server;
use haproxy_cfg_parser::model::HttpReuse;
use lb_wire::http::carrier::Carrier;
use lb_wire::http::h2::Stream;
use lb_wire::net::Marking;
use socket2::Socket;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::sync::oneshot;

/// The properties of a request that decide which connections it may share.
#[derive(Debug)]
pub struct ReuseTerms {
    /// Destination address.
    pub to: SocketAddr,
    /// The encoded source address and pool name.
    pub key: Vec<u8>,
    /// The marks of the connection's packets.
    pub marking: Marking,
    /// The backend's `http-reuse`.
    pub policy: HttpReuse,
    /// Number of the client connection.
    pub client: u64,
    /// Whether this is the first request of the client connection.
    pub is_first: bool,
    /// Whether the request has NTLM or Negotiate credentials, which authenticate the connection.
    pub authenticates: bool,
}

/// A handshake in progress, which yields the connection's first stream. Dropping it closes the connection.
#[derive(Debug)]
pub struct Dialing(pub oneshot::Receiver<Result<Box<dyn Carrier>, OpenError>>);

impl Future for Dialing {
    type Output = Result<Stream, OpenError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let result = match ready!(Pin::new(&mut self.0).poll(cx)) {
            Ok(handshake) => handshake.map(Stream::carried_by),
            Err(_) => Err(OpenError::Tls(lb_tls::Failure::Closed.into())),
        };
        Poll::Ready(result)
    }
}

/// The connections to one server.
pub trait Dialer: Debug + Send + Sync {
    /// Returns a hash of the settings that are not on the `server` line.
    fn settings_hash(&self) -> u64;

    /// Starts a handshake on a connected socket. Without `terms`, as for a health check, the handshake is a full one and
    /// the connection serves only one request.
    ///
    /// # Errors
    /// Fails if `sni` is invalid or a local resource is exhausted.
    fn dial(
        &self,
        server: &Arc<Server>,
        socket: Socket,
        sni: Option<String>,
        terms: Option<ReuseTerms>,
    ) -> Result<Dialing, OpenError>;

    /// Opens a stream on one of this thread's connections.
    fn join(&self, terms: ReuseTerms) -> Option<Box<dyn Carrier>>;

    /// Reserves a stream on a connection whose handshake is in progress. The channel closes when the handshake ends.
    fn watch_handshake(&self, terms: ReuseTerms) -> Option<oneshot::Receiver<()>>;

    /// Opens a stream for a health check on a shared connection of any thread, with the given `key` if there is one.
    fn lend(&self, to: SocketAddr, key: Option<&[u8]>) -> Option<Box<dyn Carrier>>;
}
