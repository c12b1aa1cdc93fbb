//! The loops that admit connections and carry HTTP, TCP and datagram traffic.

#[doc(hidden)]
pub mod arrival;
#[doc(hidden)]
pub mod datagram;
pub mod http;
pub mod tcp;
