//! Handshake of the peers protocol: the connecting side sends three lines and receives a status
//! code.

use super::HANDSHAKE_TIMEOUT;
use lb_proxy::model::peers::{Peer, Section};
use lb_wire::connect::ConnectError;
use lb_wire::net::{Buffer, Deadline, Fail, Io, Tls};
use std::future::poll_fn;
use std::os::fd::OwnedFd;
use std::task::Poll;
use std::time::Instant;

/// Maximum size of a handshake message, in bytes.
const MAX_HANDSHAKE_LEN: usize = 1024;

// The status codes of the handshake.
const SUCCESS: u16 = 200;
pub(super) const TRY_AGAIN: u16 = 300;
const ERR_PROTO: u16 = 501;
const ERR_VERSION: u16 = 502;
const ERR_HOST: u16 = 503;
const ERR_PEER: u16 = 504;

/// Cause of a failed handshake.
#[derive(Debug)]
pub(super) enum HandshakeError {
    Connection(ConnectError),
    Lost(Fail),
    Ended,
    Encryption,
    /// Error status code received from or sent to the peer.
    Refused(u16),
}

impl HandshakeError {
    /// Returns the status name printed by `show peers`.
    pub(super) fn status(&self) -> &'static str {
        match self {
            Self::Connection(_) => "CONN",
            Self::Lost(_) | Self::Ended | Self::Encryption => "EXPR",
            Self::Refused(TRY_AGAIN) => "TRY_AGAIN",
            Self::Refused(ERR_VERSION) => "ERR_VERSION",
            Self::Refused(ERR_HOST) => "ERR_HOST",
            Self::Refused(ERR_PEER) => "ERR_PEER",
            Self::Refused(_) => "ERR_PROTO",
        }
    }
}

impl std::fmt::Display for HandshakeError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Connection(error) => write!(f, "{error}"),
            Self::Lost(Fail::Timeout) => f.write_str("the handshake timed out"),
            Self::Lost(Fail::Io(error)) => write!(f, "{error}"),
            Self::Ended => f.write_str("the connection was closed"),
            Self::Encryption => f.write_str("the TLS handshake failed"),
            Self::Refused(status) => {
                let reason = match *status {
                    TRY_AGAIN => "try again later",
                    ERR_VERSION => "unsupported protocol version",
                    ERR_HOST => "the accepting peer has a different name",
                    ERR_PEER => "the connecting peer's name is unknown",
                    _ => "protocol error",
                };
                write!(f, "{status}: {reason}")
            }
        }
    }
}

/// Connects to a peer and performs the handshake. Returns the connection and any bytes received
/// after the handshake.
pub(super) async fn connect(section: &Section, peer: &Peer) -> Result<(Io, Vec<u8>), HandshakeError> {
    let Some(address) = peer.address.clone() else { return Err(HandshakeError::Ended) };
    let mut deadline = Deadline::default();
    deadline.after(Instant::now(), Some(HANDSHAKE_TIMEOUT));
    let hello = format!("HAProxyS 2.1\n{}\n{} {} 1\n", peer.name, section.local, std::process::id());
    let opened = peer
        .transport
        .internal_connection(address, peer.sni.as_ref())
        .connect(hello.as_bytes(), &mut deadline)
        .await;
    let (mut io, sent) = opened.map_err(|reason| HandshakeError::Connection(reason.into()))?;
    let rest = hello.as_bytes().get(sent..).unwrap_or_default();
    io.write_all(rest, &mut deadline).await.map_err(HandshakeError::Lost)?;

    let (lines, rest) = read_lines(&mut io, 1, &mut deadline).await?;
    match lines.first().and_then(|line| line.trim().parse().ok()) {
        Some(SUCCESS) => Ok((io, rest)),
        status => Err(HandshakeError::Refused(status.unwrap_or(ERR_PROTO))),
    }
}

/// Performs the handshake on an incoming connection. Returns the peer's index, the connection and any bytes
/// received after the handshake.
///
/// The connection is rejected with status 300 if `is_redundant` reports that an existing connection to the
/// same peer takes precedence.
pub(super) async fn accept(
    section: &Section,
    socket: OwnedFd,
    is_redundant: impl Fn(usize) -> bool,
) -> Result<(usize, Io, Vec<u8>), HandshakeError> {
    let mut deadline = Deadline::default();
    deadline.after(Instant::now(), Some(HANDSHAKE_TIMEOUT));
    let mut io = Io::adopt(socket).map_err(|error| HandshakeError::Lost(Fail::Io(error)))?;

    if let Some(endpoint) = &section.endpoint {
        let session = endpoint.session().and_then(|ssl| Tls::new(ssl, io));
        let mut tls = session.map_err(|_| HandshakeError::Encryption)?;
        let done = poll_fn(|cx| match tls.poll_handshake(cx) {
            Poll::Ready(done) => Poll::Ready(done.is_ok()),
            Poll::Pending if deadline.poll(cx) => Poll::Ready(false),
            Poll::Pending => Poll::Pending,
        });
        if !done.await {
            return Err(HandshakeError::Encryption);
        }
        io = Io::Tls(Box::new(tls));
    }

    let (lines, rest) = read_lines(&mut io, 3, &mut deadline).await?;
    let status = match validate_hello(section, &lines) {
        Ok(peer) if is_redundant(peer) => TRY_AGAIN,
        Ok(peer) => {
            io.write_all(b"200\n", &mut deadline).await.map_err(HandshakeError::Lost)?;
            return Ok((peer, io, rest));
        }
        Err(status) => status,
    };
    // Best effort: the connection is rejected either way.
    let _ = io.write_all(format!("{status}\n").as_bytes(), &mut deadline).await;
    Err(HandshakeError::Refused(status))
}

/// Validates the handshake lines and returns the peer's index, or the error status to send.
fn validate_hello(section: &Section, lines: &[String]) -> Result<usize, u16> {
    let [protocol, to, from] = lines else { return Err(ERR_PROTO) };
    let version = protocol.strip_prefix("HAProxyS ").ok_or(ERR_PROTO)?;
    if !version.starts_with("2.") {
        return Err(ERR_VERSION);
    }
    if *to != section.local {
        return Err(ERR_HOST);
    }
    let name = from.split(' ').next().unwrap_or_default();
    section.peers.iter().position(|peer| peer.name == name).ok_or(ERR_PEER)
}

/// Reads `count` lines and returns them with any bytes that follow.
async fn read_lines(
    io: &mut Io,
    count: usize,
    deadline: &mut Deadline,
) -> Result<(Vec<String>, Vec<u8>), HandshakeError> {
    let mut buffer = Buffer::new(MAX_HANDSHAKE_LEN);
    loop {
        let mut parts = buffer.filled().splitn(count + 1, |byte| *byte == b'\n');
        let lines: Vec<String> = parts
            .by_ref()
            .take(count)
            .map(|line| String::from_utf8_lossy(line).trim_end_matches('\r').to_owned())
            .collect();
        if let Some(rest) = parts.next() {
            return Ok((lines, rest.to_vec()));
        }
        if buffer.is_full() {
            return Err(HandshakeError::Refused(ERR_PROTO));
        }
        match io.read(&mut buffer, deadline).await {
            Ok(0) => return Err(HandshakeError::Ended),
            Ok(_) => {}
            Err(fail) => return Err(HandshakeError::Lost(fail)),
        }
    }
}
