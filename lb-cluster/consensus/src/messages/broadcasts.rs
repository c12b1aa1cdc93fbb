//! Messages with which lb 0.8 replicates broadcast commands and the key of QUIC's stateless resets. They contain secrets, so
//! they do not implement `Debug`.
//!
//! A *broadcast command*, such as `purge cache`, runs on every node but bypasses Raft. Each node keeps a log of recent
//! ones. Two nodes synchronise by comparing how far they have got with the commands of each *origin*, the process that
//! first received a command, and sending each other the rest.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// ID of a command. It sorts after the IDs of all commands that the originating process had already received.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CommandId {
    /// Timestamp in milliseconds since the Unix epoch, advanced if another node's clock is ahead.
    pub stamp: u64,
    /// Random ID of the process that received the command from a client.
    pub origin: u64,
}

/// A runtime API command that runs on every node.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    pub id: CommandId,
    pub words: Vec<String>,
    /// If the command changes a setting, the hash of that setting's value in the origin's configuration.
    pub configured: Option<u64>,
}

/// A node's position in the sequence of commands from one originating process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Timestamp up to which the node has received the commands.
    pub latest: u64,
    /// Timestamp of the last command that the node evicted from its full log, and so cannot forward.
    pub forgotten: u64,
}

/// A version vector: a node's [`Progress`] for each origin, keyed by the origin's ID.
pub type Origins = BTreeMap<u64, Progress>;

/// The commands that the sender has and that a node with the version vector `base` lacks.
#[derive(Clone, Serialize, Deserialize)]
pub struct Delta {
    /// The receiver's version vector, as far as the sender knows it.
    pub base: Origins,
    /// The sender's version vector.
    pub origins: Origins,
    pub commands: Vec<Command>,
}

/// A candidate for the key from which all nodes derive QUIC's stateless reset tokens (RFC 9000, section 10.3).
///
/// Nodes adopt the candidate that sorts lowest. The field order makes an already shared key win over a new one, and
/// then the older key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ResetKey {
    /// Whether no other node has received the key.
    pub is_new: bool,
    /// Milliseconds since the Unix epoch.
    pub created: u64,
    pub bytes: [u8; 32],
}

/// Request or response with which two nodes synchronise.
#[derive(Clone, Serialize, Deserialize)]
pub struct Update {
    /// Creation time of the sender's log, which changes when the sender restarts.
    pub created: u64,
    pub delta: Delta,
    pub reset_key: Option<ResetKey>,
    /// In a request, a command that the receiver must execute before it responds.
    pub awaited: Option<CommandId>,
    /// In a response, the error of the awaited command.
    pub failure: Option<String>,
}
