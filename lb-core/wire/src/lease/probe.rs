//! Local connections that test whether a listener is serving clients.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

/// How long a listener may take to accept this node's own test connection. After that, the node checks
/// whether its traffic threads are stuck.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Opens self-test connections to one listener and recognises them when they are accepted.
#[derive(Debug)]
pub struct Probe {
    at: SocketAddr,
    /// Source port of the probe in flight, or 0 if there is none.
    port: AtomicU16,
}

impl Probe {
    /// Creates a probe for the listener at `at`.
    pub fn new(at: SocketAddr) -> Self {
        Self { at, port: AtomicU16::new(0) }
    }

    /// Returns the address that the probe connects to.
    pub fn at(&self) -> SocketAddr {
        self.at
    }

    /// Returns true if the connection from `source` to `destination` is this node's own test connection. It is
    /// recognised by its source: the listener's own IP address and a port that only the test socket is bound
    /// to.
    #[inline]
    pub fn is_from(&self, source: SocketAddr, destination: Option<SocketAddr>) -> bool {
        source.port() == self.port.load(Ordering::Acquire)
            && destination.is_some_and(|destination| destination.ip() == source.ip())
    }

    pub async fn connect(&self) -> io::Result<TcpStream> {
        let socket = if self.at.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        socket.bind((self.at.ip(), 0).into())?;
        let port = socket.local_addr()?.port();
        // Publish the port before the accept loop can see the connection.
        self.port.store(port, Ordering::Release);
        let connected = timeout(PROBE_TIMEOUT, socket.connect(self.at)).await;
        let connected = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        if connected.is_err() {
            self.forget(port);
        }
        connected
    }

    /// Stops treating connections from source port `port` as self-test probes, since a real client may
    /// reuse the port.
    pub fn forget(&self, port: u16) {
        // A later probe may have stored its own port, which must stay.
        let _ = self.port.compare_exchange(port, 0, Ordering::AcqRel, Ordering::Relaxed);
    }
}
