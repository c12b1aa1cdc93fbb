//! Client side of the transport: a lazily established, reused connection to one peer.

use super::frame::{self, FrameType};
use super::{Error, HANDSHAKE_TIMEOUT, Hello, Identity};
use crate::state::Member;
use futures_util::FutureExt;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::time::{Duration, Instant};
use tokio::io::BufReader;
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_openssl::SslStream;

/// Buffered TLS stream, so that a small frame takes a single read.
pub(super) type Stream = BufReader<SslStream<TcpStream>>;
/// Size of the read buffer, in bytes.
const READ_BUFFER_SIZE: usize = 512;

/// Adds a read buffer to an established TLS stream.
pub(super) fn buffered(stream: SslStream<TcpStream>) -> Stream {
    BufReader::with_capacity(READ_BUFFER_SIZE, stream)
}

/// Credentials, name and settings hash that this node presents to a peer when it connects.
#[derive(Clone)]
pub struct Caller {
    /// Credentials of this node.
    pub identity: Identity,
    /// This node's name, and the source address of its connections.
    pub me: Member,
    /// Settings fingerprint, which must be equal on all nodes of the cluster.
    pub terms: Vec<u8>,
}

/// A handshake in progress. It runs in its own task so that it continues when the request that started it
/// times out, as can happen on a slow network or machine.
struct Handshake {
    task: JoinHandle<Result<Stream, Error>>,
    since: Instant,
}

/// Connection state of the client for one peer: an established TLS stream, a handshake in progress, or
/// neither.
#[derive(Default)]
pub(crate) struct Connection {
    stream: Option<Stream>,
    handshake: Option<Handshake>,
}

/// Client for one peer, with one request in flight at a time.
pub struct Link {
    caller: Caller,
    peer: Member,
    connection: Connection,
    sent: bool,
}

impl Link {
    /// Creates a client for `peer` that connects on first use.
    pub fn new(caller: Caller, peer: Member) -> Self {
        Self { caller, peer, connection: Connection::default(), sent: false }
    }

    /// Returns the peer's node name.
    pub(crate) fn peer_name(&self) -> &str {
        &self.peer.name
    }

    /// Detaches the connection, if any, for reuse by another link to the same peer.
    pub(crate) fn detach_connection(&mut self) -> Option<Connection> {
        let left = std::mem::take(&mut self.connection);
        (left.stream.is_some() || left.handshake.is_some()).then_some(left)
    }

    /// Adopts a connection detached from another link to the same peer.
    pub(crate) fn attach_connection(&mut self, connection: Connection) {
        self.connection = connection;
    }

    /// Returns whether the last request may have reached the peer.
    pub fn was_sent(&self) -> bool {
        self.sent
    }

    /// Sends a request and waits at most `limit` for the response.
    ///
    /// If a reused connection turns out to be dead, the request is resent on a new one within the
    /// same limit. Raft requests are safe to repeat.
    ///
    /// # Errors
    /// Fails if the peer rejects the request, or if no response arrives, in which case the
    /// connection is closed.
    pub async fn call(&mut self, request: &[u8], limit: Duration) -> Result<Vec<u8>, Error> {
        #[cfg(test)]
        if crate::sim::now().is_some() {
            self.sent = true;
            return crate::sim::call(&self.caller, &self.peer, request, limit).await;
        }
        // Move the stream out of `self`, so that it is closed if this call is cancelled. Otherwise the next
        // call could read the response to this call's request.
        let kept = self.connection.stream.take().filter(is_open);
        self.sent = false;
        let mut sent = false;
        let exchange = async {
            if let Some(mut stream) = kept {
                sent = true;
                match round_trip(&mut stream, request).await {
                    Err(Error::Io(_)) => {}
                    other => return other.map(|answer| (stream, answer)),
                }
            }
            let mut stream = self.connect().await?;
            sent = true;
            let answer = round_trip(&mut stream, request).await?;
            Ok((stream, answer))
        };
        let exchanged = timeout(limit, exchange).await;
        self.sent = sent;
        let (stream, (kind, answer)) = exchanged.map_err(|_| Error::Late(limit))??;
        self.connection.stream = Some(stream);
        match kind {
            FrameType::Response => Ok(answer),
            _ => Err(Error::Refused(String::from_utf8_lossy(&answer).into_owned())),
        }
    }

    /// Establishes a connection, resuming a handshake that an earlier call left unfinished.
    pub(super) async fn connect(&mut self) -> Result<Stream, Error> {
        if let Some(begun) =
            self.connection.handshake.as_mut().filter(|begun| begun.since.elapsed() < HANDSHAKE_TIMEOUT)
        {
            let connected = (&mut begun.task).await;
            self.connection.handshake = None;
            if let Ok(Ok(stream)) = connected {
                return Ok(stream);
            }
        }
        // Start a new TCP connection attempt instead of resuming an earlier one. Waiting for the earlier
        // attempt's SYN retransmission would delay reaching a peer that has just recovered.
        let tcp = dial(self.caller.me.address.ip(), self.peer.address).await?;
        let handshake = timeout(HANDSHAKE_TIMEOUT, handshake(self.caller.clone(), self.peer.clone(), tcp));
        let handshake = async { handshake.await.unwrap_or(Err(Error::Late(HANDSHAKE_TIMEOUT))) };
        let begun = Handshake { task: tokio::spawn(handshake), since: Instant::now() };
        let connected = (&mut self.connection.handshake.insert(begun).task).await;
        self.connection.handshake = None;
        connected.map_err(std::io::Error::from)?
    }
}

async fn dial(from: IpAddr, to: SocketAddr) -> std::io::Result<TcpStream> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.bind(SocketAddr::new(from, 0))?;
    let tcp = socket.connect(to).await?;
    tcp.set_nodelay(true)?;
    Ok(tcp)
}

/// Performs the client handshake and verifies the peer's name and settings fingerprint.
async fn handshake(caller: Caller, peer: Member, tcp: TcpStream) -> Result<Stream, Error> {
    let mut stream =
        SslStream::new(caller.identity.session()?, tcp).map_err(|error| Error::Tls(error.to_string()))?;
    Pin::new(&mut stream).connect().await.map_err(|error| Error::Tls(error.to_string()))?;
    let mut stream = buffered(stream);
    let hello = Hello { name: caller.me.name, terms: caller.terms };
    send_hello(&mut stream, &hello).await?;
    let theirs = receive_hello(&mut stream).await?;
    if theirs.name != peer.name || !caller.identity.verify_peer_name(stream.get_ref().ssl(), &theirs.name) {
        return Err(Error::WrongPeer { called: peer.name, answered: theirs.name });
    }
    if theirs.terms != hello.terms {
        return Err(Error::OtherTerms);
    }
    Ok(stream)
}

/// Returns false if the peer has closed the connection.
fn is_open(stream: &Stream) -> bool {
    !matches!(stream.get_ref().get_ref().peek(&mut [0]).now_or_never(), Some(Ok(0) | Err(_)))
}

async fn round_trip(stream: &mut Stream, request: &[u8]) -> Result<(FrameType, Vec<u8>), Error> {
    frame::write(stream, FrameType::Request, request).await?;
    // No timeout here; the caller applies its own.
    match frame::read(stream, Duration::MAX).await? {
        None => Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into()),
        Some(answer @ (FrameType::Response | FrameType::Refusal, _)) => Ok(answer),
        Some(_) => Err(Error::Malformed("expected a response")),
    }
}

/// Sends this node's name and the fingerprint of the settings that must be equal on all cluster nodes.
pub(super) async fn send_hello(stream: &mut Stream, hello: &Hello) -> Result<(), Error> {
    let body = postcard::to_allocvec(hello).map_err(|_| Error::Malformed("handshake message too large"))?;
    frame::write(stream, FrameType::Hello, &body).await
}

/// Receives the peer's name and settings fingerprint.
pub(super) async fn receive_hello(stream: &mut Stream) -> Result<Hello, Error> {
    match frame::read(stream, HANDSHAKE_TIMEOUT).await? {
        Some((FrameType::Hello, body)) => {
            postcard::from_bytes(&body).map_err(|_| Error::Malformed("invalid handshake message"))
        }
        Some(_) => Err(Error::Malformed("expected a handshake message")),
        None => Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into()),
    }
}
