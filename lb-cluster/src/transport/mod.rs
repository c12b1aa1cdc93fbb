//! Transport between nodes: framed requests and responses over TCP, secured by mutual TLS or a pre-shared
//! key. Payloads are opaque bytes.
//!
//! A connection from an address that belongs to no member is closed before any byte is read. Handshakes are
//! limited in number and duration. Before a peer may send requests, it must authenticate with a certificate
//! for its name or with the pre-shared key, and present a hash of its `cluster` settings that matches this
//! node's. Otherwise the connection is closed and the failure is counted.

mod counters;
mod frame;
mod identity;
pub mod keygen;
mod link;
mod roster;
mod server;

#[doc(hidden)]
pub use crate::compat::transport::*;
pub use counters::{Counted, Counters};
pub use frame::MAX_BODY;
pub use identity::{Credentials, Identity};
pub(crate) use link::Connection;
pub use link::{Caller, Link};
pub use roster::Roster;
pub use server::{Handler, ServiceRegistry, serve, serve_all};

use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;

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
    /// The peer's `cluster` settings differ from this node's: it belongs to another cluster or uses other
    /// election timeouts.
    #[error("the peer's 'cluster' section differs from this node's")]
    OtherTerms,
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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Hello {
    /// Name of the sending node.
    name: String,
    /// Fingerprint of the sender's `cluster` settings, which must be equal on all nodes of a cluster.
    terms: Vec<u8>,
}

#[cfg(test)]
mod tests;
