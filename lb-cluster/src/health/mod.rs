//! Health checks shared between cluster nodes. Each server is checked by one node, its prober. The cluster
//! declares a server down only after other nodes have confirmed the failure. A node whose own checks
//! contradict that decision uses its own result. So does every node for a local server, such as one on a loopback
//! address, which is a different server on each.
//!
//! - `assignment`: assignment of servers to probers.
//! - `votes`: vote counting.
//! - `target`: state of one server on one node.
//! - `flapping`: flap detection.
//! - `trust`: detection of a node on which the checks of many servers fail at once.
//! - `round_robin`: fair iteration over servers.
//! - `core`: state of all servers on one node. This and the modules above perform no I/O.
//! - `policy`: interface to the proxy, on the thread that runs the checks.
//! - `exchange`: communication with peers, on the cluster thread.
//!
//! Nodes exchange check results in batches and keep them in memory. Only the cluster's decisions on a
//! server's health (verdicts) enter the Raft log. The replicated state stores a verdict only for a server
//! whose agreed state is not `Ruling::Up`.
//!
//! The tests simulate dead, hanging and flapping servers, node crashes, partitions and packet loss. They
//! check that no node marks a server down that both it and a majority can reach, and that a dead server is
//! detected within HAProxy's detection time plus 200 ms and one Raft commit.

mod assignment;
mod core;
mod exchange;
mod flapping;
pub(crate) mod policy;
mod round_robin;
mod target;
mod trust;
mod votes;

pub use crate::messages::health::{Frame, Note, Standing, View};
pub(crate) use exchange::run;
pub use policy::Health;
pub(crate) use policy::{HealthSnapshot, ServerHealth};

#[cfg(test)]
mod tests;
