//! Transport between nodes: framed requests and responses over TCP, secured by mutual TLS or a pre-shared
//! key. Payloads are opaque bytes. Small urgent requests can also travel over UDP (`datagram`).
//!
//! A connection from an address that belongs to no member is closed before any byte is read, unless an
//! invitation is open. Handshakes are limited in number and duration. Before a peer may send requests, it must
//! authenticate with a certificate for its name or with the pre-shared key. It must also present its *terms*, a
//! fingerprint of its `cluster` settings, which must match this node's. Otherwise the connection is closed and the
//! failure is counted. The handshake also reveals a peer whose `version` of lb is too old.

mod counters;
pub mod datagram;
mod frame;
mod identity;
pub mod join;
pub mod keygen;
mod link;
mod roster;
mod server;
mod terms;
pub mod trust;
mod version;

pub use counters::{Counted, Counters};
pub use datagram::Farewell;
pub use frame::MAX_BODY;
pub use identity::Pins;
pub use identity::{Credentials, Identity};
pub(crate) use link::Connection;
pub use link::{Caller, Link};
pub use roster::Roster;
pub(crate) use server::serve;
pub use server::{Handler, ServiceRegistry};
pub use terms::Terms;

use std::io;
use std::time::Duration;
use version::Version;

/// Timeout for the TLS handshake and the exchange of node identities.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for transferring one frame, from its first byte.
const FRAME_TIMEOUT: Duration = Duration::from_secs(2);

/// Error of a request to a peer.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection could not be established or was lost.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// TLS setup or the TLS handshake failed, on either side.
    #[error("TLS: {0}")]
    Tls(String),
    /// The peer is not the expected node.
    #[error("expected node {called}, but the peer identifies as {answered}")]
    WrongPeer {
        /// Node that was expected.
        called: String,
        /// Name that the peer presented.
        answered: String,
    },
    /// The peer's `cluster` settings differ from this node's: it belongs to another cluster or VIP group,
    /// or uses another kind of guard.
    #[error("the peer's 'cluster' section differs from this node's")]
    OtherTerms,
    /// The peer's version of lb cannot be in a cluster with this one.
    #[error("it runs a version of lb before 0.8")]
    TooOld,
    /// The peer sent an invalid frame.
    #[error("malformed frame: {0}")]
    Malformed(&'static str),
    /// The peer rejected the request, for the given reason.
    #[error("{0}")]
    Refused(String),
    /// No response arrived within the timeout.
    #[error("no response within {} ms", .0.as_millis())]
    Late(Duration),
}

/// First message of each side after the TLS handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Hello {
    /// Name of the sending node.
    name: String,
    /// Fingerprint of the sender's `cluster` settings.
    terms: Vec<u8>,
    /// `None` from lb 0.7 and older.
    version: Option<Version>,
}

impl Hello {
    fn new(caller: &Caller) -> Self {
        Self { name: caller.me.name.clone(), terms: caller.terms.clone(), version: caller.version }
    }

    /// Encodes the message. Receivers ignore trailing bytes, so a later version may append fields.
    fn encode(&self) -> postcard::Result<Vec<u8>> {
        // No node uses this flag, but lb 0.8 expects it before the version.
        let mixes_timeouts = true;
        postcard::to_allocvec(&(&self.name, &self.terms, mixes_timeouts, self.version))
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let ((name, terms), rest) = postcard::take_from_bytes::<(String, Vec<u8>)>(bytes).ok()?;
        let (_mixes_timeouts, version): (bool, Option<Version>) =
            postcard::from_bytes(rest).unwrap_or_default();
        Some(Self { name, terms, version })
    }

    /// Returns whether the sender can form a cluster with a node that has `terms`.
    fn agrees_with(&self, terms: &[u8]) -> bool {
        Terms::are_compatible(terms, &self.terms)
    }
}

impl From<openssl::error::ErrorStack> for Error {
    fn from(error: openssl::error::ErrorStack) -> Self {
        Self::Tls(error.to_string())
    }
}

#[cfg(test)]
mod tests;
