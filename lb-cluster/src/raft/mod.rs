//! Integration with openraft. This is the only module that uses its types; it implements openraft's traits
//! on this crate's store and state.
//!
//! The openraft version is pinned exactly, because its types are part of the stored and transmitted formats
//! and its leader leases keep the VIPs on one node.
//!
//! `prepared`, `group`, `node::startup` and `service` connect a node to health sharing and the replicators.
//! The other submodules lie below those services and do not refer to them.

mod admission;
mod bootstrap;
mod contacts;
mod departure;
mod eligibility;
mod encoding;
mod group;
mod handover;
mod heartbeat_ack;
mod heartbeat_schedule;
mod line;
mod listing;
mod log;
mod machine;
mod manager;
mod membership;
mod messenger;
mod network;
mod node;
mod prepared;
mod proposals;
mod reachability;
mod recovery;
mod relay_inbox;
mod replica;
mod role_changes;
mod service;
mod status;
mod wire;

pub(crate) use crate::messages::rank::Rank;
pub(crate) use contacts::{Contacts, Reach};
pub(crate) use eligibility::{PeerReport, SelfReport};
pub use group::Group;
pub(crate) use group::PreparedGroup;
pub use line::Line;
pub(crate) use manager::{Manager, ManagerLink};
pub use node::{Changes, Error, Node};
pub use prepared::{MIN_ELECTION, Prepared, Settings};
pub use proposals::Undecided;
pub(crate) use relay_inbox::{ConnectionUpdate, HandoverMessage};
pub use replica::Replica;
pub(crate) use service::Service;
pub use status::{Role, Seat, Status};
#[cfg(test)]
pub(crate) use {network::is_snapshot, node::ListenerConfig, prepared::NodeSetup};

/// Async runtime used by openraft.
#[cfg(not(test))]
type Runtime = openraft::impls::TokioRuntime;
#[cfg(test)]
type Runtime = crate::sim::Runtime;

use log::Log;
use machine::Machine;

type Raft = openraft::Raft<Types, Machine>;

use crate::state::{Decision, Member, NodeId, Outcome};
use std::fmt;
use std::time::Duration;

/// Default of the maximum election timeout. Below it, a node no longer saves wake-ups or heartbeats, and the
/// timeouts of bulk transfers stop shrinking.
pub(crate) const DEFAULT_ELECTION: Duration = Duration::from_millis(300);

openraft::declare_raft_types!(
    /// Type configuration for openraft.
    pub Types: D = Decision, R = Outcome, NodeId = NodeId, Node = Member, AsyncRuntime = Runtime,
);

impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

#[cfg(test)]
mod tests;
