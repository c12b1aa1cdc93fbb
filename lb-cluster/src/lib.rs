//! Clustering for lb: nodes elect a leader with Raft, fail over virtual IP addresses (VIPs), and
//! replicate server health and runtime API changes.
//!
//! The engine ([`lb_core`]) has no cluster code. The binary passes it
//! [`Hooks`](lb_core::engine::Hooks), which this crate implements. Every mutating runtime API
//! command becomes a [`Change`], a serialisable value that refers to objects by name, and takes
//! effect only when an [`Authority`] applies it. [`Local`] is the authority of a standalone node
//! and applies changes immediately.
//!
//! Code map:
//! - [`Cluster`]: handle to the cluster thread.
//! - [`state`]: the replicated state machine. No I/O.
//! - [`store`]: durable storage of one node. Stores opaque bytes and is independent of Raft.
//! - [`transport`]: authenticated connections between nodes. Also carries opaque bytes.
//! - [`raft`]: the lifecycle of a Raft node. The only module that uses the Raft library.
//! - `messages`: messages that the following services exchange outside the Raft log.
//! - [`command_replication`]: replication of runtime API commands.
//! - [`notify`]: the command that runs when the VIPs move.
//! - [`status`]: status for operators: commands, metrics and a section of the statistics page.
//! - [`health`]: shared health checks. No I/O except in the engine and network adapters.
//! - [`table_replication`]: stick table replication.
//! - [`files`]: distribution of one configuration file to all nodes.
//! - `secret_replication`: replication of certificates changed at run time, outside the Raft log.
//! - `runtime`: clock, timers and tasks. The test-only simulation (`sim`) substitutes its own.
//! - [`vip`]: the VIP state machine and the backends that execute its actions.

mod cluster;
pub mod command_replication;
mod compat;
mod control;
pub mod counts;
mod events;
pub mod files;
pub mod health;
mod management;
mod messages;
pub mod notify;
mod peer_tasks;
pub mod raft;
mod runtime;
mod secret_replication;
#[cfg(test)]
mod sim;
pub mod state;
pub mod status;
pub mod store;
mod sys;
pub mod table_replication;
pub mod track;
pub mod transport;
pub mod urgency;
pub mod vip;

#[doc(hidden)]
pub use crate::compat::root::*;
pub use cluster::Cluster;
pub use control::View;
pub use events::{Event, Events};
pub use lb_core::admin::{Applied, Authority, Change, Local};
