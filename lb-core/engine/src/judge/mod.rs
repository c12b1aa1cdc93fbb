//! Decides whether clients have lost service. It performs no I/O and reads no clock.
//!
//! `compare` judges two [`Window`]s of the outcomes at one listener, frontend, backend or server. A [`Monitor`] repeats
//! that comparison with the recent past, so that a burst is no fault and a fault does not flap. Counts of requests cannot
//! tell a lost client from a scanner, so `ports` also follows single clients, with a `gate` for each port and route.

mod compare;
mod gate;
mod monitor;
mod ports;
mod rules;
#[cfg(test)]
mod tests;
mod watch;
mod window;

pub(crate) use compare::{Cause, Loss};
pub(crate) use monitor::Monitor;
pub use ports::RegularClients;
pub(crate) use ports::{Extent, PortLockout, Ports};
pub(crate) use watch::Fault;
pub(crate) use window::Window;
