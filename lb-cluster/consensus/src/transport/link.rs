//! Client side of the transport: a lazily established, reused connection to one peer.
//!
//! After the TLS handshake, both sides send their names and their *terms*, a fingerprint of the `cluster` settings
//! that must match. Responses arrive in the order of their requests. A request that times out can leave the connection
//! open, in which case its late response is read and discarded later.

use super::frame::{self, FrameType};
use super::version::RefusedPeers;
use super::{Error, HANDSHAKE_TIMEOUT, Hello, Identity, Terms, Version};
use crate::state::Member;
use futures_util::FutureExt;
use openssl::x509::X509VerifyResult;
use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tokio_openssl::SslStream;

/// Buffered TLS stream, so that a small frame takes a single read.
pub(super) type Stream = BufReader<SslStream<TcpStream>>;
/// Size of the read buffer, in bytes.
const READ_BUFFER_SIZE: usize = 512;
/// Time for which a response may be missing before the connection is replaced. It allows for two retransmission
/// timeouts. After those, TCP's backoff makes a new connection faster.
const MAX_STALL: Duration = Duration::from_millis(750);

/// Adds a read buffer to an established TLS stream.
pub(super) fn buffered(stream: SslStream<TcpStream>) -> Stream {
    BufReader::with_capacity(READ_BUFFER_SIZE, stream)
}

/// Credentials, name and settings hash that this node presents to a peer when it connects.
#[derive(Clone)]
pub struct Caller {
    /// Credentials of this node.
    pub(crate) identity: Identity,
    /// This node's name, and the source address of its connections.
    pub me: Member,
    /// Settings fingerprint, which must be equal on all nodes of the cluster, except for election timeouts.
    pub terms: Vec<u8>,
    /// The version that this node announces. Tests change it to imitate other releases.
    pub(crate) version: Option<Version>,
    /// The peers that the handshakes of this node have found to be too old.
    pub(crate) refused: RefusedPeers,
}

impl Caller {
    pub(crate) fn new(identity: Identity, me: Member, terms: Vec<u8>) -> Self {
        Self { identity, me, terms, version: Some(Version::current()), refused: RefusedPeers::default() }
    }
}

/// A handshake in progress. It runs in its own task so that it continues when the request that started it
/// times out, as can happen on a slow network or machine.
struct Handshake {
    task: JoinHandle<Result<(Stream, Hello), Error>>,
    since: Instant,
}

/// Connection state of the client for one peer: an established TLS stream, a handshake in progress, or
/// neither.
#[derive(Default)]
pub(crate) struct Connection {
    stream: Option<Stream>,
    handshake: Option<Handshake>,
    /// Settings that the peer presented in the handshake.
    peer_terms: Vec<u8>,
    /// Send times of the requests on `stream` whose responses have not been read.
    unanswered: VecDeque<Instant>,
}

/// These methods take the stream out of `self` while a frame is partly written or read. If the future is cancelled at
/// that point, the stream is dropped, so that no later request starts in the middle of a frame.
impl Connection {
    /// Sends a request, skips the responses to earlier ones, and returns its own.
    async fn round_trip(
        &mut self,
        mut stream: Stream,
        request: &[u8],
    ) -> Result<(FrameType, Vec<u8>), Error> {
        frame::write(&mut stream, FrameType::Request, request).await?;
        self.stream = Some(stream);
        self.unanswered.push_back(Instant::now());
        loop {
            let response = self.next_response().await?;
            if self.unanswered.is_empty() {
                return Ok(response);
            }
        }
    }

    async fn next_response(&mut self) -> Result<(FrameType, Vec<u8>), Error> {
        let closed = || Error::from(std::io::Error::from(std::io::ErrorKind::UnexpectedEof));
        // Wait for the first byte with the stream in place, so that a cancellation here keeps the connection.
        let idle_stream = self.stream.as_mut().ok_or_else(closed)?;
        if let Err(error) = idle_stream.fill_buf().await {
            self.stream = None;
            return Err(error.into());
        }

        let mut stream = self.stream.take().ok_or_else(closed)?;
        let (kind, body) = frame::read(&mut stream, Duration::MAX).await?.ok_or_else(closed)?;
        if !matches!(kind, FrameType::Response | FrameType::Refusal) {
            return Err(Error::Malformed("expected a response"));
        }
        self.stream = Some(stream);
        self.unanswered.pop_front();
        Ok((kind, body))
    }

    /// Discards the late responses that have arrived, and closes the stream if a response has been missing for `limit`.
    /// A `limit` of zero closes the stream if any request is still unanswered.
    fn close_if_stalled(&mut self, limit: Duration) {
        while !self.unanswered.is_empty() {
            let Some(Ok(_)) = self.next_response().now_or_never() else { break };
        }
        if self.unanswered.front().is_some_and(|sent| sent.elapsed() >= limit) {
            self.stream = None;
        }
    }
}

/// Client for one peer, with one request in flight at a time.
pub struct Link {
    caller: Caller,
    peer: Member,
    connection: Connection,
    /// Whether the last request may have reached the peer.
    sent: bool,
    /// Whether the handshake verifies that the peer's certificate belongs to its name.
    verifies_peer_name: bool,
}

impl Link {
    /// Creates a client for `peer` that connects on first use.
    pub(crate) fn new(caller: Caller, peer: Member) -> Self {
        Self { caller, peer, connection: Connection::default(), sent: false, verifies_peer_name: true }
    }

    /// Creates a client for a former member, whose pinned key may have been replaced. The peer still authenticates
    /// this node, but its own responses prove nothing.
    pub(crate) fn to_former_member(caller: Caller, peer: Member) -> Self {
        let verifies_peer_name = caller.identity.pins().is_none();
        Self { verifies_peer_name, ..Self::new(caller, peer) }
    }

    pub(crate) fn peer(&self) -> &Member {
        &self.peer
    }

    /// Returns whether a recent handshake of any link has found the peer's version to be too old.
    pub(crate) fn is_peer_too_old(&self) -> bool {
        self.caller.refused.contains(&self.peer.name)
    }

    /// Detaches the connection, if any, for reuse by another link to the same peer.
    pub(crate) fn detach_connection(&mut self) -> Option<Connection> {
        self.connection.close_if_stalled(Duration::ZERO);
        let connection = std::mem::take(&mut self.connection);
        (connection.stream.is_some() || connection.handshake.is_some()).then_some(connection)
    }

    /// Adopts a connection detached from another link to the same peer.
    pub(crate) fn attach_connection(&mut self, connection: Connection) {
        self.connection = connection;
    }

    /// Returns whether the last request may have reached the peer.
    pub(crate) fn was_sent(&self) -> bool {
        self.sent
    }

    /// After a timeout, returns whether the request had at least established a TCP connection.
    pub(crate) fn was_connected(&self) -> bool {
        self.sent || self.connection.handshake.is_some()
    }

    /// Returns the maximum election timeout of the peer that sent the last response.
    pub(crate) fn peer_election_timeout(&self) -> Option<Duration> {
        Terms::election_of(&self.connection.peer_terms)
    }

    /// Sends a request and waits at most `limit` for the response.
    ///
    /// If a reused connection turns out to be dead, the request is resent on a new one within the
    /// same limit. Raft requests are safe to repeat.
    ///
    /// # Errors
    /// Fails if the peer rejects the request, or if no response arrives, in which case the
    /// connection is closed.
    pub(crate) async fn call(&mut self, request: &[u8], limit: Duration) -> Result<Vec<u8>, Error> {
        self.connection.close_if_stalled(Duration::ZERO);
        let result = self.call_pipelined(request, limit).await;
        self.connection.close_if_stalled(Duration::ZERO);
        result
    }

    /// Like [`Self::call`], but keeps the connection if the response is late. The next request follows the
    /// unanswered one, which also lets TCP detect a lost segment before its retransmission timeout.
    pub(crate) async fn call_pipelined(&mut self, request: &[u8], limit: Duration) -> Result<Vec<u8>, Error> {
        if let Some(simulator) = crate::simulation::current() {
            self.sent = true;
            let (response, terms) = simulator.call(&self.caller, &self.peer, request, limit).await?;
            self.connection.peer_terms = terms;
            return Ok(response);
        }

        self.connection.close_if_stalled(MAX_STALL);
        self.sent = false;
        let result = timeout(limit, self.exchange(request)).await.map_err(|_| Error::Late(limit))?;
        match result? {
            (FrameType::Response, response) => Ok(response),
            (_, reason) => Err(Error::Refused(String::from_utf8_lossy(&reason).into_owned())),
        }
    }

    /// Sends `request` on the existing connection or, if that is missing or broken, on a new one.
    async fn exchange(&mut self, request: &[u8]) -> Result<(FrameType, Vec<u8>), Error> {
        if let Some(stream) = self.connection.stream.take()
            && is_open(&stream)
        {
            self.sent = true;
            match self.connection.round_trip(stream, request).await {
                Err(Error::Io(_)) => {}
                other => return other,
            }
        }

        let stream = self.connect().await?;
        self.sent = true;
        self.connection.round_trip(stream, request).await
    }

    /// Establishes a connection and records the peer's settings.
    pub(super) async fn connect(&mut self) -> Result<Stream, Error> {
        let (stream, hello) = self.establish().await?;
        self.connection.peer_terms = hello.terms;
        self.connection.unanswered.clear();
        Ok(stream)
    }

    /// Establishes a connection, resuming a handshake that an earlier call left unfinished.
    async fn establish(&mut self) -> Result<(Stream, Hello), Error> {
        if let Some(pending) = &mut self.connection.handshake
            && pending.since.elapsed() < HANDSHAKE_TIMEOUT
        {
            let connected = (&mut pending.task).await;
            self.connection.handshake = None;
            if let Ok(Ok(stream)) = connected {
                return Ok(stream);
            }
        }

        // Start a new TCP connection attempt instead of resuming an earlier one. Waiting for the earlier
        // attempt's SYN retransmission would delay reaching a peer that has just recovered.
        let tcp = dial(self.caller.me.address.ip(), self.peer.address).await?;
        let attempt = handshake(self.caller.clone(), self.peer.clone(), tcp, self.verifies_peer_name);
        let timed_attempt = timeout(HANDSHAKE_TIMEOUT, attempt);
        let task = tokio::spawn(async { timed_attempt.await.unwrap_or(Err(Error::Late(HANDSHAKE_TIMEOUT))) });

        let pending = self.connection.handshake.insert(Handshake { task, since: Instant::now() });
        let connected = (&mut pending.task).await;
        self.connection.handshake = None;
        connected.map_err(std::io::Error::from)?
    }
}

pub(super) async fn dial(from: IpAddr, to: SocketAddr) -> std::io::Result<TcpStream> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.bind(SocketAddr::new(from, 0))?;
    let tcp = socket.connect(to).await?;
    tcp.set_nodelay(true)?;
    Ok(tcp)
}

/// Performs the client handshake and verifies the peer's name, settings fingerprint and version.
async fn handshake(
    caller: Caller,
    peer: Member,
    tcp: TcpStream,
    verifies_peer_name: bool,
) -> Result<(Stream, Hello), Error> {
    let mut stream = SslStream::new(caller.identity.session()?, tcp)?;
    let connected = Pin::new(&mut stream).connect().await;
    connected.map_err(|error| Error::Tls(describe_handshake_error(&error, stream.ssl().verify_result())))?;

    let mut stream = buffered(stream);
    let hello = Hello::new(&caller);
    send_hello(&mut stream, &hello).await?;
    let peer_hello = receive_hello(&mut stream).await?;

    if peer_hello.name != peer.name {
        return Err(Error::WrongPeer { called: peer.name, answered: peer_hello.name });
    }
    if verifies_peer_name && !caller.identity.verify_peer_name(stream.get_ref().ssl(), &peer_hello.name) {
        let answered = peer_hello.name + " without that node's key, like a machine that has been replaced";
        return Err(Error::WrongPeer { called: peer.name, answered });
    }
    if !peer_hello.agrees_with(&hello.terms) {
        return Err(Error::OtherTerms);
    }

    let is_too_old = peer_hello.version.is_none();
    caller.refused.record(&peer.name, is_too_old);
    if is_too_old {
        return Err(Error::TooOld);
    }
    Ok((stream, peer_hello))
}

/// Describes a failed handshake, with the reason for which the peer's certificate was rejected.
fn describe_handshake_error(error: &openssl::ssl::Error, result: X509VerifyResult) -> String {
    const NOT_YET_VALID: i32 = 9;
    const EXPIRED: i32 = 10;
    match result.as_raw() {
        _ if result == X509VerifyResult::OK => error.to_string(),
        NOT_YET_VALID | EXPIRED => format!(
            "certificate verify failed: {result} according to this machine's clock; check the clock, and the dates \
             of the peer's certificate and its CA"
        ),
        _ => format!("certificate verify failed: {result}"),
    }
}

/// Returns false if the peer has closed the connection.
fn is_open(stream: &Stream) -> bool {
    let tcp = stream.get_ref().get_ref();
    let peeked = tcp.peek(&mut [0]).now_or_never();
    !matches!(peeked, Some(Ok(0) | Err(_)))
}

/// Sends this node's name and the fingerprint of the settings that must be equal on all cluster nodes.
pub(super) async fn send_hello(stream: &mut Stream, hello: &Hello) -> Result<(), Error> {
    let body = hello.encode().map_err(|_| Error::Malformed("handshake message too large"))?;
    frame::write(stream, FrameType::Hello, &body).await
}

/// Receives the peer's name and settings fingerprint.
pub(super) async fn receive_hello(stream: &mut Stream) -> Result<Hello, Error> {
    match frame::read(stream, HANDSHAKE_TIMEOUT).await? {
        Some((FrameType::Hello, body)) => {
            Hello::decode(&body).ok_or(Error::Malformed("invalid handshake message"))
        }
        Some(_) => Err(Error::Malformed("expected a handshake message")),
        None => Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into()),
    }
}
