//! Errors of invitations, pinned keys and queries between nodes.

use super::invitation::MAX_NODES;
use crate::status::CommandError;
use crate::transport::trust::InvitationError;
use lb_proxy::change::deploy::DeployError;
use lb_proxy::change::peers::QueryError;
use std::io;

/// The failure of a management request.
///
/// Messages that are full sentences go to the operator as they are. The others complete a sentence in which the
/// requesting node has already named this one.
#[derive(Debug, thiserror::Error)]
pub(super) enum ManagementError {
    #[error("this node is starting or stopping")]
    NotRunning,
    #[error("This cluster lists its nodes in 'node' lines; use 'cluster add-node'.")]
    ListedMembership,

    // The arguments of `cluster invite`.
    #[error("Expects a node name of letters, digits, '-', '_' and '.', other than 'all', 'local' and 'sum'.")]
    InvalidName,
    #[error("'from' expects an IP address.")]
    InvalidSource,
    #[error("A token can be valid for one second to seven days.")]
    InvalidLifetime,
    #[error("Unknown option '{0}'.")]
    UnknownOption(String),

    // Inviting and admitting a node.
    #[error("A witness has no configuration to pass on; run this on another node.")]
    WitnessCannotInvite,
    #[error("This node has no invitation for {0}. Only the inviting node can cancel one.")]
    NothingToCancel(String),
    #[error("{0} is a running member; stop it first, or choose another name.")]
    NameInUse(String),
    #[error("A cluster has at most {} nodes.", MAX_NODES)]
    ClusterFull,
    #[error("This node serves alone. Start its peer, or invite a machine under the peer's name.")]
    ServingAlone,
    #[error("The cluster has no quorum. Start its nodes, or run 'cluster recover' if they are lost.")]
    NoQuorum,
    #[error("a pushed configuration is on trial; try again when that has ended")]
    PushOnTrial,
    #[error("it has no invitation for this node; empty the data-dir and join with a new token")]
    NotInvited,
    /// Raft has not committed a node's key, for the given reason.
    #[error("{0}")]
    KeyNotCommitted(String),
    #[error("cannot write to the data-dir: {0}")]
    Store(io::Error),
    #[error(transparent)]
    Invitation(#[from] InvitationError),
    #[error(transparent)]
    Admission(#[from] CommandError),
    #[error(transparent)]
    ReadConfig(#[from] DeployError),
    #[error(transparent)]
    Random(#[from] getrandom::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),

    // Queries.
    #[error("it is starting")]
    ProxyStarting,
    #[error("it is overloaded, or the query was interrupted")]
    QueryInterrupted,
    #[error("the query is too large")]
    QueryTooLarge,
    /// The proxy has responded to a query with the given error.
    #[error("{0}")]
    QueryFailed(String),
}

/// The runtime API and the cluster's transport carry errors as text.
impl From<ManagementError> for String {
    fn from(error: ManagementError) -> Self {
        error.to_string()
    }
}

impl From<ManagementError> for QueryError {
    fn from(error: ManagementError) -> Self {
        Self::Failed(error.to_string())
    }
}
