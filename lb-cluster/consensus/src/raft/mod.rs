//! Integration with openraft. This is the only module that uses its types; it implements openraft's traits
//! on this crate's store and state.
//!
//! The openraft version is pinned exactly, because its types are part of the stored and transmitted formats
//! and its leader leases keep the VIPs on one node.
//!
//! # Code map
//!
//! Start with `node` for the interface, `network` for the requests that a node sends, and `service` for their handlers.
//!
//! | Topic | Modules |
//! |---|---|
//! | Starting and observing a node | `setup`, `node`, `status`, `role_changes`, `replica` |
//! | openraft's storage and runtime | `log`, `machine`, `compaction`, `async_runtime` |
//! | Requests and their encoding | `network`, `service`, `messenger`, `wire`, `encoding` |
//! | Writes and linearisable reads | `proposals` |
//! | Heartbeats and the state of peers | `heartbeat_ack`, `heartbeat_schedule`, `contacts`, `reachability` |
//! | Additions to Raft's election rules | `floor`, `round`, `handover`, `departure` |
//! | Forming and changing the membership | `bootstrap`, `membership`, `readmission`, `recovery`, `listing` |
//! | Which nodes may connect | `admission` |
//! | Requests that bypass the Raft log | `line`, `eligibility`, `relay_inbox`, `sessions`, `manager` |
//!
//! # Terms
//!
//! - A [`Member`] is a node's name and address, and a [`Seat`] is an entry of the Raft membership: a `Member` with its
//!   ID. A node whose data directory is emptied stays the same `Member`, but needs a new seat.
//! - The *listed* nodes are those in the configuration. They can differ from the Raft membership.
//! - A *vote* is openraft's term and candidate ID. It is *committed* once a quorum has granted it, and then identifies
//!   a leader.

mod admission;
mod async_runtime;
mod bootstrap;
mod compaction;
mod contacts;
mod departure;
mod eligibility;
mod encoding;
mod floor;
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
mod proposals;
mod reachability;
mod readmission;
mod recovery;
mod relay_inbox;
mod replica;
mod role_changes;
mod round;
mod service;
mod sessions;
mod setup;
mod status;
mod wire;

pub use crate::messages::rank::{Defects, Fitness, Rank};
pub use bootstrap::Founding;
pub use contacts::{Contacts, Reach};
pub use eligibility::{Eligibility, PeerReport, SelfReport};
pub use line::Line;
pub use manager::{Manager, ManagerLink};
pub use network::is_snapshot;
pub use node::fits_in_entry;
pub use node::{Changes, Error, Listen, ListenerConfig, Node, listen_on, listen_on_shared_port};
pub use proposals::Undecided;
pub use relay_inbox::{ConnectionUpdate, HandoverMessage, RelayInbox};
pub use replica::Replica;
pub use service::{Service, Services};
pub use sessions::{SessionCall, SessionDialer, SessionLink};
pub use setup::{MIN_ELECTION, NodeSettings, NodeSetup};
pub use status::{Role, Seat, Status, View};

use async_runtime::Runtime;
use log::Log;
use machine::Machine;

type Raft = openraft::Raft<Types, Machine>;

use crate::state::{Decision, Member, NodeId, Outcome};
use std::fmt;
use std::time::Duration;

/// Default of the maximum election timeout. With a shorter timeout, a node disables the optimisations that skip
/// wake-ups and heartbeats. Timeouts for bulk transfers scale with the election timeout, but not below this value.
pub const DEFAULT_ELECTION_TIMEOUT: Duration = Duration::from_millis(300);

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
