//! Messages that nodes exchange during a configuration push.

use super::register::Digest;
use crate::state::NodeId;
use serde::{Deserialize, Serialize};

/// Cluster-wide identifier of a push: the initiating node and a number unique on that node.
pub type PushId = (NodeId, u64);

/// Maximum number of configuration bytes per response.
pub const CHUNK_SIZE: usize = 512 << 10;

/// Push-related request to another node. Variant order is part of the wire format: only append.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ConfigRequest {
    /// Requests validation of a configuration. The sender serves the content and polls until
    /// validation is complete.
    Check {
        /// Identifier of the push.
        push: PushId,
        /// Digest of the configuration.
        digest: Digest,
        /// Length of the configuration in bytes.
        length: usize,
    },
    /// Cancels the push on the receiver, so that it can validate another one.
    Withdraw(PushId),
    /// Requests a chunk of the configuration with this digest, starting at this offset.
    Piece(Digest, usize),
    /// Requests the receiver's running version and its health.
    State,
}

/// Response to a push-related request. Variant order is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigResponse {
    /// The node does not accept pushes.
    Closed,
    /// Another push is in progress.
    Busy,
    /// Validation is still running.
    Wait,
    /// Validation has finished with this result.
    Checked(CheckResult),
    /// Acknowledgement without data.
    Noted,
    /// Chunk of the configuration, or `None` if the node does not have it or is busy.
    Piece(Option<Vec<u8>>),
    /// The node's running version and its health.
    State(TrialStatus),
}

/// Result of validating a configuration on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckResult {
    /// Reason why the node cannot run the configuration.
    pub refused: Option<String>,
    /// Warnings produced by validation.
    pub said: String,
    /// Version currently installed on the node.
    pub version: u64,
    /// Path of the node's file, if the push would overwrite a manual edit.
    pub edited: Option<String>,
}

/// A node's running configuration version and its health. The leader polls this while a pushed version is
/// on trial.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialStatus {
    /// Version that the node runs.
    pub version: u64,
    /// Version that the node failed to load, with the error.
    pub failed: Option<(u64, String)>,
    /// Description of a backend that has too few servers up on the running version.
    pub low: Option<String>,
}
