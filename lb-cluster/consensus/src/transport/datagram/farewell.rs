//! The notice that a worker has died, which its monitor sends so that the peers need not wait for the lease.
//!
//! Each run of a Raft node (from a worker's start to its exit) generates a random secret, and identifies itself to
//! its peers by the secret's hash. The notice is the secret itself. It therefore cannot be forged, and the monitor
//! needs no session key. A replay is harmless, because that run stays dead.

use super::packet::Kind;
use super::random;
use serde::{Deserialize, Serialize};
use std::net::{SocketAddr, UdpSocket};
use std::{fmt, io};

/// Number of copies sent to each peer. If all are lost, the peer waits for the lease to expire.
const COPIES: usize = 6;
/// Maximum number of recipients, which keeps an encoded [`Farewell`] within 512 bytes.
const MAX_PEERS: usize = 22;

/// Identifier of one run of a Raft node: the SHA-256 hash of its [`RunSecret`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunId([u8; 32]);

/// Random value that stays on its machine until the run has ended.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunSecret([u8; 32]);

impl RunSecret {
    pub(super) fn generate() -> io::Result<Self> {
        random().map(Self)
    }

    pub(super) fn parse(datagram: &[u8]) -> Option<Self> {
        datagram.strip_prefix(&[Kind::Farewell as u8])?.try_into().ok().map(Self)
    }

    pub(crate) fn id(&self) -> RunId {
        RunId(openssl::sha::sha256(&self.0))
    }
}

impl fmt::Debug for RunSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RunSecret")
    }
}

/// Prepared notice that a node has died, with its recipients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Farewell {
    secret: RunSecret,
    from: SocketAddr,
    peers: Vec<SocketAddr>,
}

impl Farewell {
    pub(crate) fn new(secret: RunSecret, from: SocketAddr, peers: impl Iterator<Item = SocketAddr>) -> Self {
        Self { secret, from, peers: peers.take(MAX_PEERS).collect() }
    }

    /// Encodes the notice for the monitor process.
    pub fn to_bytes(&self) -> Vec<u8> {
        postcard::to_allocvec(self).unwrap_or_default()
    }

    /// Decodes the result of [`Self::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok().filter(|notice: &Self| notice.peers.len() <= MAX_PEERS)
    }

    /// Sends the notice without blocking. The peers then elect a new VIP holder at once, so the worker must be dead and
    /// this machine's packet filter must already block the VIPs. Errors are ignored, because the lease expires anyway.
    pub fn send(&self) {
        let datagram = [&[Kind::Farewell as u8][..], &self.secret.0].concat();
        let recipients = std::iter::repeat_n(&self.peers, COPIES).flatten();
        if let Some(simulator) = crate::simulation::current() {
            for to in recipients {
                simulator.send_datagram(self.from, *to, &datagram);
            }
            return;
        }

        let Ok(socket) = UdpSocket::bind((self.from.ip(), 0)) else { return };
        if socket.set_nonblocking(true).is_err() {
            return;
        }
        for to in recipients {
            // A failure is equivalent to a lost packet.
            let _ = socket.send_to(&datagram, to);
        }
    }
}
