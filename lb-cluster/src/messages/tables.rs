//! Messages that replicate stick tables.

use crate::state::NodeId;
use serde::{Deserialize, Serialize};

/// Batch of stick table updates sent to a peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableUpdates {
    /// ID of the sender.
    pub from: NodeId,
    /// Incarnation of the sender. It changes on every restart, when the sender's tables start
    /// empty.
    pub life: u64,
    /// Set during a full sync: whether this is its first batch, and whether it is its last.
    pub lesson: Option<(bool, bool)>,
    /// Encoded table updates.
    pub messages: Vec<Vec<u8>>,
}

/// Batch of stick table updates together with acknowledgements.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableUpdatesWithAck {
    /// The table updates.
    pub parcel: TableUpdates,
    /// Sequence number of the latest batch of stick table updates that the sender has sent in full,
    /// counting this message, or 0 if unknown.
    pub told: u64,
    /// Acknowledgement of the receiver's stick table updates: the receiver's incarnation ID (which changes
    /// on restart) and the number of the last batch received from it. By acknowledging a batch, the sender
    /// also confirms that it has sent all of its own updates from before that batch arrived.
    pub heard: (u64, u64),
}
