//! The interface for HTTP exchanges that lb's own HTTP/1 and HTTP/2 code does not transport.
//!
//! A *carrier* transports one request and its response. There are carriers for FastCGI, for HTTP/3, and for Pingora,
//! the alternative engine that can forward requests to servers.

use super::h1::{Connection, FramingHeader};
use super::h2::Unanswered;
use super::message::{Request, Response};
use crate::net::Io;
use std::any::Any;
use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// The properties of a stream to a server whose connection is not an [`Io`].
#[derive(Debug)]
pub struct Details {
    pub local: SocketAddr,
    pub remote: SocketAddr,
    pub rtt: Duration,
    pub stream_id: u64,
    /// Whether NTLM or Negotiate may have authenticated the connection.
    pub is_authenticated: bool,
    /// The `SessionInfo` of lb-tls. Its type cannot be named here, because lb-tls depends on this crate.
    pub tls: Arc<dyn Any + Send + Sync>,
}

/// The properties of a request that the Pingora engine forwards.
#[derive(Clone, Copy, Debug)]
pub struct Forwarding {
    /// Whether the engine's connection to the server uses HTTP/2 rather than HTTP/1.
    pub is_http2: bool,
    /// Whether the response comes from the engine instead of the server.
    pub is_local: bool,
    /// Whether NTLM or Negotiate may have authenticated the connection.
    pub is_authenticated: bool,
}

/// One request and its response in a protocol other than HTTP/1 and HTTP/2.
/// [`Stream::carried_by`](super::h2::Stream::carried_by) makes it usable wherever an HTTP/2 stream is, so bodies are
/// plain bytes without framing.
///
/// The methods marked "To a server" are implemented by streams on which lb sends a request, and those marked
/// "From a client" by streams on which it receives one.
#[allow(unused_variables)]
pub trait Carrier: Debug + Send + Sync {
    /// Sends a prefix of `parts` as body and returns its length.
    fn poll_write(&self, cx: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Poll<io::Result<usize>>;

    /// Ends the body. `trailers` are HTTP/1 lines.
    fn finish(&self, trailers: &[u8]);

    /// Reads the peer's body. Zero bytes means that it is complete; a truncated body is an error.
    fn poll_read(&self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>>;

    /// Takes the peer's trailers as HTTP/1 lines, after the end of its body.
    fn take_trailers(&self) -> Vec<u8> {
        Vec::new()
    }

    /// To a server: queues the request head; `ends_stream` means that no body follows. Returns `false` if it cannot be sent.
    fn send_request(&self, request: &Request, ends_stream: bool) -> bool {
        false
    }

    /// To a server: polls for the next response head and stores it in `response`.
    fn poll_response(&self, cx: &mut Context<'_>, response: &mut Response) -> Poll<Result<(), Unanswered>> {
        Poll::Ready(Err(Unanswered::Lost))
    }

    /// To a server: calls `action` with the connection, unless it has been closed.
    fn with_io(&self, action: &mut dyn FnMut(&Io)) {}

    /// To a server: returns the connection if it carries no other request and can be reused.
    fn release(&self) -> Option<Io> {
        None
    }

    /// To a server: returns whether the response has turned the stream into a tunnel.
    fn is_tunnel(&self) -> bool {
        false
    }

    /// To a server: returns the connection options of the last response head.
    fn options(&self) -> Connection {
        Connection { upgrade: self.is_tunnel(), ..Connection::default() }
    }

    /// To a server: reports that both messages are complete, so that the carrier may pool its connection.
    /// `is_authenticated` means that NTLM or Negotiate may have tied the connection to one client.
    fn allow_reuse(&self, is_authenticated: bool) {}

    /// To a server: ties a private multiplexed connection to `client`, so that it closes once `client` is dropped.
    fn tie_to_client(&self, client: std::sync::Weak<dyn Send + Sync>) {}

    /// To a server: describes the request if the Pingora engine forwards it.
    fn forwarding(&self) -> Option<Forwarding> {
        None
    }

    /// To a server: returns the socket of a connection that is not an [`Io`]. Shutting it down ends the connection.
    fn datagram_socket(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    /// To a server: describes a connection that is not an [`Io`].
    fn details(&self) -> Option<Details> {
        None
    }

    /// From a client: queues a response head; `ends_stream` means that no body follows.
    fn send_response(&self, response: &Response, framing: FramingHeader, ends_stream: bool) {}

    /// From a client: returns `Ready` once the client has cancelled the request or the connection is lost.
    fn poll_gone(&self, cx: &mut Context<'_>) -> Poll<()> {
        Poll::Ready(())
    }

    /// From a client: closes the whole connection, with or without notifying the client.
    fn disconnect(&self, is_silent: bool) {}
}
