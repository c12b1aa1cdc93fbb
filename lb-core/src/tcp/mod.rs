//! `mode tcp`: relays a byte stream in each direction, after content rules have inspected the first
//! bytes.
//!
//! `session` is the task of one connection. `inspect` runs content rules on the buffered bytes,
//! `connect` obtains a server connection, `relay` copies data until both sides have closed, and
//! `finish` updates counters and logs. An idle session holds no buffer.

mod connect;
mod finish;
mod flow;
mod inspect;
mod lend;
mod pipe;
mod relay;
mod session;

pub use crate::exchange::Peeked;
pub(crate) use lend::trim;
pub(crate) use pipe::count as pipes;
pub use session::spawn;
