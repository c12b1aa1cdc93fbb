//! Ways to close a TCP connection.
//!
//! The side that closes first keeps the connection in TIME_WAIT for 60 s. Towards one server, Linux's 28,232 source
//! ports therefore allow only 470 such closes per second.

use super::Io;
use crate::sys;
use socket2::SockRef;
use std::future::poll_fn;
use std::net::TcpStream;
use std::time::Duration;
use tokio::time::timeout;

/// Number of unacknowledged bytes that is not worth a wait, because they are already on their way.
const MAX_BYTES_IN_FLIGHT: i32 = 4096;
/// Maximum time for which a closed connection waits for its peer.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
const DELIVERY_POLL_INTERVAL: Duration = Duration::from_millis(100);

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
    /// Sets the socket options for this kind of close. The caller must close `socket` next.
    pub(super) fn prepare(self, socket: &TcpStream) {
        // If an option cannot be set, the close is graceful, which is slower but still correct.
        let _ = match self {
            Self::Graceful => Ok(()),
            Self::Reset if sys::unacknowledged_bytes(socket).is_ok_and(|count| count == 0) => {
                SockRef::from(socket).set_linger(Some(Duration::ZERO))
            }
            Self::Reset | Self::Brief => sys::set_tcp_option(socket, libc::TCP_LINGER2, -1),
        };
    }
}

impl Io {
    /// Returns whether dropping the connection sends the same packets as shutting it down first. The caller must have
    /// read the input to its end, and must not have requested a reset.
    #[inline]
    pub fn is_ready_to_close(&self) -> bool {
        let Self::Lazy(lazy) = self else { return false };
        lazy.has_peer_closed && lazy.closing == Closing::Graceful && !lazy.is_corked
    }

    /// Returns whether the kernel still holds data that a close could lose.
    pub fn is_delivering(&self) -> bool {
        !matches!(self, Self::Unix(_))
            && sys::unacknowledged_bytes(&self.fd()).is_ok_and(|count| count > MAX_BYTES_IN_FLIGHT)
    }

    /// Shuts down the write side, and discards input until the peer has received all output or closes. If input
    /// arrived on a closed socket, the kernel would drop the undelivered output (RFC 9112 9.6).
    pub async fn finish_delivery(&mut self, limit: Option<Duration>) {
        let limit = match limit {
            Some(limit) if !limit.is_zero() => limit.min(DELIVERY_TIMEOUT),
            _ => DELIVERY_TIMEOUT,
        };

        let deliver = async {
            let mut is_open = poll_fn(|cx| self.poll_finish(cx)).await.is_ok();
            while is_open && self.is_delivering() {
                let read =
                    timeout(DELIVERY_POLL_INTERVAL, poll_fn(|cx| self.poll_read(cx, &mut [0; 4096]))).await;
                is_open = !matches!(read, Ok(Ok(0) | Err(_)));
            }
        };
        // After the timeout, the kernel keeps sending for as long as the peer is silent.
        let _ = timeout(limit, deliver).await;
    }
}
