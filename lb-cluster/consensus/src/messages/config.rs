//! Messages that nodes exchange during a configuration push.
//!
//! A *push* installs a new configuration on all nodes, as a numbered *configuration version*:
//!
//! 1. The pushing node sends [`ConfigRequest::Check`]. Each peer downloads the configuration with
//!    [`ConfigRequest::Piece`] and validates it.
//! 2. If all nodes accept the configuration, they load it. Otherwise [`ConfigRequest::Withdraw`] cancels the push.
//! 3. During a *trial* period, the leader polls [`ConfigRequest::State`], and rolls the version back if it fails.
//!
//! Each request documents its response. [`ConfigResponse::Piece`] is the generic response for bytes: it carries one
//! piece of at most [`CHUNK_SIZE`] bytes. The `usize` in a request is the byte offset of the requested piece, and the
//! `u64` is the number of a configuration version.

use crate::state::NodeId;
use openssl::sha::sha256;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Cluster-wide ID of a configuration push: the node that started it, and a number unique on that node.
pub type PushId = (NodeId, u64);

/// Maximum number of bytes in one [`ConfigResponse::Piece`].
pub const CHUNK_SIZE: usize = 512 << 10;

/// Length of a SHA-256 digest in hexadecimal.
const HEX_LENGTH: usize = 64;

/// SHA-256 digest of a configuration.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Digest(String);

impl Digest {
    /// Computes the digest of `text`.
    pub fn of(text: &[u8]) -> Self {
        Self(hex::encode(sha256(text)))
    }

    /// Returns the digest in hexadecimal, which is safe as a file name. Returns `None` if a peer sent a malformed one.
    pub fn hex(&self) -> Option<&str> {
        let is_valid = self.0.len() == HEX_LENGTH && self.0.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_valid.then_some(self.0.as_str())
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.get(..12).unwrap_or(&self.0))
    }
}

/// Request to another node during a configuration push. Variant order is part of the wire format: only
/// append.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ConfigRequest {
    /// Requests that the receiver validate a pushed configuration. The receiver fetches the content from
    /// the sender, which repeats this request until validation is complete.
    ///
    /// Response: `Wait` during validation and then `Checked`, or `Busy` during another push.
    Check {
        /// Identifier of the push.
        push: PushId,
        /// Digest of the configuration.
        digest: Digest,
        /// Length of the configuration in bytes.
        length: usize,
    },
    /// Cancels a configuration push on the receiver, so that it can validate another one.
    ///
    /// Response: `Noted`.
    Withdraw(PushId),
    /// Downloads the content that has the given digest: the description of a version, or one of its files.
    ///
    /// Response: the `Piece` that starts at the given byte offset.
    Piece(Digest, usize),
    /// Queries the version number and health of the configuration that the receiver runs.
    ///
    /// Response: `State`.
    State,
    /// Queries which problems of the traffic have begun since the receiver loaded the given version.
    ///
    /// Response: `Traffic`.
    Traffic(u64),
    /// A placeholder that keeps the positions of the later variants. No node sends it.
    Baseline,
    /// Polls for the end of the given version's rollback on the receiver.
    ///
    /// Response: `Busy` while the receiver runs that version or may still load it, and then `Noted`.
    RolledBack(u64),
    /// Compares the two nodes' configurations, to detect a node that has missed an edit. The bytes encode a content
    /// hash and an edit counter for each section of the sender's configuration.
    ///
    /// Response: a single `Piece` with the receiver's hashes and counters.
    Compare(Vec<u8>),
    /// Downloads the lines of the given version that also apply to a witness (a node that only votes).
    ///
    /// Response: a single `Piece`, which is `None` unless the receiver runs that version.
    SharedLines(u64),
    /// Requests that a witness validate the given lines of a pushed `cluster` section.
    ///
    /// Response: `Checked`.
    CheckLines(Vec<u8>),
    /// A placeholder that keeps the positions of the later variants. No node sends it.
    Digests,
    /// Downloads the digests of the files that were edited on the receiver.
    ///
    /// Response: the `Piece` that starts at the given byte offset.
    LocalEdits(usize),
    /// From lb 0.8: requests a record of runtime edits that this version does not keep.
    ///
    /// Response: `Closed`.
    ListHistory(usize),
    /// Downloads the report on the receiver's last rollback: the number of the version that it undid, and its messages
    /// for the operator about what the rollback discarded.
    ///
    /// Response: the `Piece` that starts at the given byte offset.
    RestoreNotes(usize),
    /// Downloads the clients and servers that the receiver had before the given version.
    ///
    /// Response: a single `Piece`.
    Observations(u64),
    /// Downloads the time since the receiver's oldest unfinished change arrived.
    ///
    /// Response: the `Piece` that starts at the given byte offset, which is `None` if there is no such change.
    OldestChange(usize),
    /// Downloads the host names that the receiver's clients have requested from the certificate with the given name.
    ///
    /// Response: the `Piece` that starts at the given byte offset.
    RequestedNames(String, usize),
}

/// Response to a peer's request during a configuration push. Variant order is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigResponse {
    /// Configuration pushes are disabled on the node.
    Closed,
    /// The node is still occupied with another push, or with a rollback.
    Busy,
    /// Validation is still running.
    Wait,
    /// Validation has finished with this result.
    Checked(CheckResult),
    /// Acknowledgement that the cancellation or rollback is complete.
    Noted,
    /// One piece of the requested bytes, or `None` if the node does not have them or is busy.
    Piece(Option<Vec<u8>>),
    /// Which configuration version the node runs, and any problems with it, such as a load error.
    State(TrialStatus),
    /// How the node's traffic has changed with the new configuration.
    Traffic(TrafficReport),
}

/// A node's comparison of its traffic before and after it loaded a configuration version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficReport {
    /// Number of requests since the version was loaded.
    pub samples: usize,
    /// Descriptions of the new problems that have not failed the trial.
    pub notes: Vec<TrafficNote>,
}

/// One finding in a [`TrafficReport`]. It travels as one string, which is the form that 0.8 exchanges.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum TrafficNote {
    /// A lockout of clients that the trial's level has tolerated.
    Lockout(String),
    Other(String),
}

const LOCKOUT_TAG: &str = "a lockout was tolerated: ";

impl From<String> for TrafficNote {
    fn from(encoded: String) -> Self {
        match encoded.strip_prefix(LOCKOUT_TAG) {
            Some(text) => Self::Lockout(text.to_owned()),
            None => Self::Other(encoded),
        }
    }
}

impl From<TrafficNote> for String {
    fn from(note: TrafficNote) -> Self {
        match note {
            TrafficNote::Lockout(text) => format!("{LOCKOUT_TAG}{text}"),
            TrafficNote::Other(text) => text,
        }
    }
}

/// Result of validating a configuration on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckResult {
    /// Reason why the node cannot run the configuration.
    pub refused: Option<String>,
    /// Warnings produced by validation.
    pub warnings: String,
    /// Number of the configuration version currently installed on the node.
    pub version: u64,
    /// The files in which the version would overwrite an edit on the node, one per line.
    pub edited: Option<String>,
}

/// Which configuration version a node runs, and any problems with it. After a configuration push, the leader
/// polls this for a trial period to decide whether to roll back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialStatus {
    /// Number of the configuration version that the node runs.
    pub version: u64,
    /// Number of the last configuration version that has failed on the node, with the cause.
    pub failed: Option<(u64, TrialFailure)>,
    /// Description of a backend that is low on servers: too few of them are up with the new configuration.
    pub low: Option<String>,
    /// Whether the status suspects a loss of service, so that the version cannot be accepted yet.
    pub is_undecided: bool,
}

/// The reason why a version has failed on a node. It is sent and stored as one string, which is the form of 0.8.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum TrialFailure {
    /// The node cannot run the version, with this error.
    NotLoaded(String),
    /// The node has loaded the version, but its traffic or an operator has ended the trial.
    Rejected(String),
}

const REJECTED_TAG: &str = "The trial has failed: ";

impl From<String> for TrialFailure {
    fn from(encoded: String) -> Self {
        match encoded.strip_prefix(REJECTED_TAG) {
            Some(reason) => Self::Rejected(reason.to_owned()),
            None => Self::NotLoaded(encoded),
        }
    }
}

impl From<TrialFailure> for String {
    fn from(failure: TrialFailure) -> Self {
        match failure {
            TrialFailure::NotLoaded(error) => error,
            TrialFailure::Rejected(reason) => format!("{REJECTED_TAG}{reason}"),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn failures_and_notes_are_encoded_as_strings() {
        let values = [
            (TrialFailure::Rejected("a".into()), TrafficNote::Lockout("b".into())),
            (TrialFailure::NotLoaded("c".into()), TrafficNote::Other("d".into())),
        ];
        let strings = [("The trial has failed: a", "a lockout was tolerated: b"), ("c", "d")];

        let encoded = postcard::to_allocvec(&strings).unwrap();
        assert_eq!(postcard::to_allocvec(&values).unwrap(), encoded);
        assert_eq!(postcard::from_bytes::<[(TrialFailure, TrafficNote); 2]>(&encoded).unwrap(), values);
    }
}
