//! Clustering for lb: nodes elect a leader with Raft, fail over virtual IP addresses (VIPs), and
//! replicate server health and runtime API changes.
//!
//! The engine ([`lb_engine`]) has no cluster code. The binary passes it
//! [`Hooks`](lb_engine::engine::Hooks), which this crate implements. Every mutating runtime API
//! command becomes a `Change`, a serialisable value that refers to objects by name, and takes
//! effect only when an `Authority` applies it. `Local` is the authority of a standalone node
//! and applies changes immediately.
//!
//! # Code map
//!
//! - `cluster`: the cluster thread and its handle, [`Cluster`]. Its `driver` ranks the nodes and performs the I/O for
//!   the state machines in lb-vip. `control` has the commands that the thread accepts.
//! - [`raft`]: start-up of a Raft node with its services.
//! - [`health`]: shared health checks.
//! - [`replication`]: runtime changes, secrets, stick tables and TCP sessions.
//! - `management`: invitations, pinned keys and queries to other nodes.
//! - [`status`]: commands, metrics and a section of the statistics page.
//! - `tests/sim`: the deterministic simulator (`just sim`), with the numbered safety rules.
//!
//! # Invariants
//!
//! Replication:
//!
//! - The `Owner` of lb-overrides decides what is in force. This crate transports its events, and passes it the
//!   committed table (`replication::commands::follower`). `@local` commands and files with private keys bypass the table.
//! - The writes of one request take effect together, even if they need several log entries.
//! - A node applies its own edits before it serves, without waiting for their commit. It commits them only after a
//!   trial, because a rollback withdraws them (`replication::commands::queue`).
//! - The table is created only once no member runs lb 0.8. Until then, commands go to that version's journal, and edits
//!   stay in each node's queue (`replication::commands::import`).
//! - Private keys from runtime API commands never reach the Raft log or a disk.
//! - A health check is shared only if it reaches the same server from every node (`health::policy::locality`).
//!
//! Failover:
//!
//! - Failing checks and old files only lower a node's fitness. The holder keeps its VIPs until a better node is known
//!   to be electable, and renewing its lease never waits for a disk.
//! - A node acquires a VIP only after it has emptied its caches, if it has missed a purge
//!   (`replication::memory::purges`).
//! - Only the current holder decides whether a paused one may drain (`driver::grace`), because the paused node's
//!   clocks may have stopped. Its guard reopens only after all protected sessions have left (`driver::pause_recovery`).
//! - A node that returns catches up before it serves (`driver::catch_up`) or proposes a verdict (`health::core`).
//! - TCP resets are muted before another node's sessions can reach the kernel (`driver::sessions`), and lb forges none.
//!
//! All cluster code:
//!
//! - It waits, spawns tasks and reads clocks only through `runtime`, and uses `biased` in `select!`. Otherwise the
//!   simulator cannot replay a seed.
//! - A real-time thread whose work grows with traffic calls `urgency::pace`, so that it cannot starve its machine.
//! - A lasting fault is reported with `Events::raise`, which logs it once and shows it in every node's status.

pub mod cluster;
pub mod control;
pub mod health;
mod management;
pub mod raft;
pub mod replication;
pub mod status;

use lb_consensus::{
    counts, events, messages, peer_tasks, runtime, simulation, state, store, transport, urgency,
};

pub use cluster::Cluster;
pub use control::View;
pub use events::{Event, Events};
