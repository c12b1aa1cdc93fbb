//! Opening of new connections to servers.

mod dial;
mod route;
mod socks4;

use dial::dial;
pub use dial::{ConnectError, DialOptions, classify, dial_datagram, dial_with};
pub use route::{Origin, Ports, Route};
pub use socks4::Failure as SocksFailure;
