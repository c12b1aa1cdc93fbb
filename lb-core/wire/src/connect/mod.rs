//! Opening of new connections to servers.

mod dial;
mod route;
mod socks4;

pub use dial::{ConnectError, DialOptions, classify, dial, dial_datagram};
pub use route::{Origin, Ports, Route};
pub use socks4::Failure as SocksFailure;
