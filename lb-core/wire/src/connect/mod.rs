//! Opening of new connections to servers.

mod dial;
mod route;
mod socks4;

pub use dial::{ConnectError, DialOptions, classify, dial_datagram, dial_with};
use dial::{dial, dial_briefly, dial_to_write};
pub use route::{Origin, Ports, Route};
pub use socks4::Failure as SocksFailure;
