//! Messages with which lb 0.8 replicates certificates and TLS ticket secrets.

use crate::state::NodeId;
use lb_tls::{FileCopy, Seeds};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Version of a record. The higher node ID breaks ties, so that all nodes pick the same winner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version {
    pub count: u64,
    pub node: NodeId,
}

/// Content of a record. Variant order is part of the wire format: only append.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// TLS file changed by a runtime API command.
    File(FileCopy),
    /// Secrets from which ticket keys are derived, and their creation time in seconds since the
    /// Unix epoch.
    Seeds(Seeds, i64),
}

/// Omits all secret material.
impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(copy) => write!(f, "File({:?})", copy.key()),
            Self::Seeds(_, created) => write!(f, "Seeds({created})"),
        }
    }
}

/// Replicated record with its version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub version: Version,
    pub body: Body,
}

/// Sync request or response between two nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncMessage {
    /// Digest of the sender's record names and versions.
    pub digest: u64,
    /// Names and versions of the sender's records. Included only if the two nodes' digests of their records
    /// differ, so that the receiver can determine which records the sender lacks.
    pub index: Option<Vec<(String, Version)>>,
    /// Records that the receiver lacks.
    pub notes: Vec<(String, Record)>,
}
