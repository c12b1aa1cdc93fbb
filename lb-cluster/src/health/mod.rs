//! Shared health checks. One node, the prober, checks each server. A server is declared down only
//! after other nodes have confirmed the failure, and a node whose own checks disagree uses its own
//! result.
//!
//! - [`assignment`]: assignment of servers to probers.
//! - [`view`]: messages between nodes, and vote counting.
//! - [`target`]: state of one server on one node.
//! - [`flapping`]: flap detection. [`trust`]: detection of a node that loses many servers at once.
//!   [`round_robin`]: fair iteration over servers.
//! - [`core`]: state of all servers on one node. This and the modules above perform no I/O.
//! - [`policy`]: interface to the engine, on its control thread. [`exchange`]: communication with
//!   peers, on the cluster thread.
//!
//! Nodes exchange their observations in batches and keep them in memory. Only verdicts enter the
//! Raft log, and the state holds one only for a server that is not simply up.
//!
//! The tests simulate dead, hanging and flapping servers, node crashes, partitions and packet loss.
//! They check that no node marks a server down that both it and a majority can reach, and that a
//! dead server is detected within HAProxy's detection time plus 200 ms and one commit.

mod assignment;
mod core;
mod exchange;
mod flapping;
mod policy;
mod round_robin;
mod target;
mod trust;
mod view;

pub use exchange::run;
pub use policy::{Census, Health, Seen, Shown};
pub use view::{Frame, Note, Standing, View};

#[cfg(test)]
mod tests;
