//! `mode tcp`: relays a byte stream in each direction, after content rules have inspected the first
//! bytes.
//!
//! `session` is the task of one connection. `inspect` runs content rules on the buffered bytes,
//! `connect` obtains a server connection, `relay` copies data until both sides have closed, and
//! `finish` updates counters and logs. An idle session holds no buffer. `supervised` and `resume` are the two
//! sides of `option session-failover`.

mod applet;
mod buffer_pool;
mod connect;
mod conversation;
mod endpoint;
mod finish;
mod flow;
mod inspect;
mod pipe;
mod relay;
mod resume;
mod session;
mod supervised;
mod wait;

pub use buffer_pool::trim;
pub use pipe::count as pipes;
pub use resume::accept_resumed;
pub use session::spawn;

pub(super) use flow::Flow;
pub(super) use relay::{Relay, RelayTimeouts};
