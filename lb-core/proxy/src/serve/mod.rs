//! The loops that admit connections and carry HTTP, TCP and datagram traffic.

pub mod arrival;
pub mod datagram;
pub(crate) mod delivery;
mod ending;
pub mod http;
pub mod tcp;

pub mod trace;
