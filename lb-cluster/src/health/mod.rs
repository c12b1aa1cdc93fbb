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
