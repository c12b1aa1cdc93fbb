//! Messages that replicate stick tables.

use super::blob::Blob;
use crate::state::NodeId;
use serde::{Deserialize, Serialize};

/// Batch of stick table updates sent to a peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableUpdates {
    /// ID of the sender.
    pub from: NodeId,
    /// Identifies the current run of the sending process. A new value means that the sender has restarted
    /// with empty stick tables.
    pub run_id: u64,
    /// Set during a full sync: whether this is its first batch, and whether it is its last.
    pub full_sync_flags: Option<(bool, bool)>,
    /// Encoded table updates.
    pub messages: Vec<Blob>,
}

/// Batch of stick table updates together with acknowledgements.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableUpdatesWithAck {
    /// The table updates.
    pub updates: TableUpdates,
    /// A number that the peer acknowledges in `acknowledged`. The sender raises it to find out when it has caught up.
    pub sequence: u64,
    /// The peer's run ID, which changes on restart, and its last `sequence`, or zeros. Acknowledging a number promises that
    /// every local update made before that number arrived has been sent.
    pub acknowledged: (u64, u64),
}
