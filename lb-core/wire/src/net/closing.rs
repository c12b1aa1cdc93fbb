//! Ways to close a TCP connection.
//!
//! The side that closes first keeps the connection in TIME_WAIT for 60 s. Towards one server, Linux's 28,232 source
//! ports therefore allow only 470 such closes per second.

use crate::sys;
use socket2::SockRef;
use std::net::TcpStream;
use std::time::Duration;

/// How a connection closes when it is dropped. No variant discards data that has been written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closing {
    /// The full closing handshake, with TIME_WAIT.
    Graceful,
    /// A FIN, and a reset once the peer has acknowledged it. Only a simultaneous close leads to TIME_WAIT.
    Brief,
    /// A reset, for protocols that delimit their messages. Falls back to `Brief` while data is unacknowledged.
    Reset,
}

impl Closing {
    /// Sets the options for the close of `socket`, which must follow. Without them, the close is graceful.
    pub(super) fn prepare(self, socket: &TcpStream) {
        let _ = match self {
            Self::Graceful => Ok(()),
            Self::Reset if sys::unacknowledged_bytes(socket).is_ok_and(|count| count == 0) => {
                SockRef::from(socket).set_linger(Some(Duration::ZERO))
            }
            Self::Reset | Self::Brief => sys::set_tcp_option(socket, libc::TCP_LINGER2, -1),
        };
    }
}
