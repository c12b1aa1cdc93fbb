//! Errors of the cluster's runtime API commands.

use crate::control::ServeAloneError;
use std::net::IpAddr;

/// The failure of a `cluster` or `show cluster` command. Its message is the response to the operator.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CommandError {
    // The arguments.
    #[error("Expects {0}.")]
    Expects(&'static str),
    #[error("Unexpected argument '{word}'; {hint}.")]
    UnexpectedArgument { word: String, hint: &'static str },
    #[error("Unexpected '{0}': only 'force' is accepted.")]
    ExpectsForce(String),
    #[error("'{0}' is not an IP address and port; use the form 192.0.2.1:7000 or [2001:db8::1]:7000.")]
    InvalidAddress(String),
    #[error("The cluster has no node '{0}'.")]
    UnknownNode(String),
    #[error("'{0}' is not a VIP of this cluster.")]
    UnknownVip(String),

    // The state of the cluster.
    #[error("This node is not the leader: {leader} is.")]
    NotLeader { leader: String },
    #[error("This node is not the leader: there is no leader.")]
    NoLeader,
    #[error("This node does not hold {ip}: {} does.", .holder.as_deref().unwrap_or("no node"))]
    NotHolder { ip: IpAddr, holder: Option<String> },
    #[error("No other node that can hold the VIPs is reachable.")]
    NoSuccessor,
    #[error(
        "Cannot step down: every other node is unreachable, unhealthy or in maintenance; see 'lb status'."
    )]
    NoFitSuccessor,
    #[error("{0} is a witness, which never holds a VIP.")]
    Witness(String),
    #[error(
        "No other node can take over from {0}: each is unreachable, in maintenance or a witness. Nothing was changed."
    )]
    RemovesLastCandidate(String),
    #[error("Without {name} there would be no quorum; unreachable: {unreachable}. Nothing was changed.")]
    RemovesQuorum { name: String, unreachable: String },
    #[error("No other node has taken over from {0}, so it was not removed; see 'lb status'.")]
    NotReplaced(String),
    #[error("{name} is in maintenance, but still a member; repeat the command later. Cause: {cause}")]
    RemovalUnfinished { name: String, cause: Box<CommandError> },
    #[error("{0} is still draining connections; wait until they have ended, or stop lb on {0} first.")]
    RemovesDrainingNode(String),
    #[error("This cluster has 'membership invited'; use 'lb cluster invite'.")]
    InvitedMembership,
    #[error("Cannot serve alone: {0}.")]
    CannotServeAlone(ServeAloneError),
    #[error("Another machine answers for a VIP; stop it first. Nothing was changed.")]
    VipInUse,
    #[error("The cluster has a quorum; use 'cluster remove-node' for failed nodes. Nothing was changed.")]
    HasQuorum,
    #[error(
        "Another machine answers for a VIP, so the other nodes may still be running. Stop them first, or use \
         'cluster recover force'. Nothing was changed."
    )]
    PeersPossiblyRunning,
    /// This machine lacks the node's address.
    #[error("Nothing was changed: {explanation}.")]
    AddressMissing { explanation: String },

    // The execution.
    #[error("This node is stopping or overloaded.")]
    NotSent,
    #[error("This node is starting or stopping; try again.")]
    NotRunning,
    #[error("This node has stopped; check the result with 'show cluster' on another node.")]
    ResultUnknown,
    #[error(transparent)]
    Raft(#[from] lb_consensus::raft::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// The runtime API carries errors as text.
impl From<CommandError> for String {
    fn from(error: CommandError) -> Self {
        error.to_string()
    }
}
