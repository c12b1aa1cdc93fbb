//! The settings that two nodes compare in their handshake. They are *terms* as in a contract, unrelated to Raft's.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Decoded form of [`Caller::terms`](super::Caller::terms). Field order is part of the wire format.
#[derive(Debug, Serialize, Deserialize)]
pub struct Terms<'a> {
    /// Name of the cluster, and the addresses of the VIP group.
    pub(crate) raft_identity: &'a str,
    /// Minimum and maximum election timeout.
    pub(crate) election: (Duration, Duration),
    /// Time that a new leader waits before it acquires the VIPs.
    pub(crate) succession: Duration,
}

impl<'a> Terms<'a> {
    fn decode(bytes: &'a [u8]) -> Option<Self> {
        match postcard::take_from_bytes(bytes) {
            Ok((terms, [])) => Some(terms),
            _ => None,
        }
    }

    /// Returns the maximum election timeout in the encoded terms.
    pub(super) fn election_of(bytes: &'a [u8]) -> Option<Duration> {
        let (_, maximum) = Self::decode(bytes)?.election;
        Some(maximum)
    }

    /// Returns whether two encoded terms differ in at most the election timeouts.
    pub fn are_compatible(ours: &'a [u8], theirs: &'a [u8]) -> bool {
        if ours == theirs {
            return true;
        }
        let Some(ours) = Self::decode(ours) else { return false };
        let Some(theirs) = Self::decode(theirs) else { return false };
        ours.raft_identity == theirs.raft_identity && ours.succession == theirs.succession
    }
}
