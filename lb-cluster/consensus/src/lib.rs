//! Consensus for lb's cluster: Raft, the replicated state, its storage and the connections between nodes.
//!
//! lb-cluster re-exports the public interface. Everything else here may change in any release.
//!
//! # Code map
//!
//! - [`raft`]: the lifecycle of a Raft node. The only module that uses the Raft library.
//! - [`state`]: the replicated state machine. No I/O.
//! - [`store`]: durable storage of one node. Stores opaque bytes and is independent of Raft.
//! - [`transport`]: authenticated connections between nodes. Also carries opaque bytes.
//! - `messages`: what the nodes exchange outside the Raft log.
//! - `runtime`: clock, timers and tasks, which a `simulation` replaces.
//! - `peer_tasks`: one background task per peer, which follows the membership.
//! - [`events`], [`counts`]: a node's event history, current problems and metrics.
//! - [`urgency`]: real-time scheduling for the threads on which a VIP lease depends.
//!
//! # Invariants
//!
//! - **Cluster code waits, spawns tasks and reads clocks only through `runtime`**, and uses `biased` in
//!   `select!`. Otherwise the simulator cannot replay a seed.
//! - **A new type of log entry needs a feature level** (`state::feature_level`), because older members could not
//!   decode it.
//! - **Only `state::records` depends on the encoding of records.** A *record* is a cluster-wide value, such as a node's
//!   maintenance flag. It is stored as the configuration hashes of a node that does not exist, because every version
//!   of lb can replicate those.
//! - **The changes of one runtime API request take effect together**, with the last part of their update
//!   (`state::overrides`). The table of overrides is part of the snapshot, whereas the Raft log is purged.
//! - **A restarted node follows no leader and votes for no candidate that is behind its peers** (`raft::floor`). Its
//!   data directory may have been restored from a copy, so it first queries their votes and log positions. It then
//!   rejects leaders and candidates with a lower vote, and candidates whose log lacks those entries.
//! - **A slow disk does not make elections restart** (`raft::round`). After storing a vote, a node holds back
//!   pre-votes for a time that grows with the duration of that write.
//! - **Renewing the VIP lease never waits for a disk**, on the leader or on a follower (`raft::heartbeat_ack`).
//! - **Failing checks and outdated configuration files only lower a node's `raft::Fitness`.** The VIP holder keeps the
//!   VIPs until it has confirmed that a fitter node can be elected.
//! - **A real-time thread whose work grows with traffic calls `urgency::pace`**, so that it cannot starve its machine.
//! - **A lasting fault is raised with `Events::raise`**, which logs it once and shows it in every node's status.

pub mod counts;
pub mod events;
pub mod messages;
pub mod peer_tasks;
pub mod raft;
pub mod runtime;
pub mod simulation;
pub mod state;
pub mod store;
mod sys;
pub mod transport;
pub mod urgency;
