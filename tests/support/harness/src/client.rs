//! A raw TCP client with no knowledge of HTTP, so that tests control the exact bytes and their
//! timing.

use crate::{End, Received, connection::Connection};
use std::{
    io,
    net::{SocketAddr, TcpStream},
    thread,
    time::Duration,
};

/// Timeout for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// One connection to the program under test, closed when dropped.
#[derive(Debug)]
pub struct Client(Connection);

impl Client {
    /// Connects with a five-second timeout and starts recording incoming data.
    ///
    /// # Errors
    /// Fails if the connection cannot be established.
    pub fn connect(addr: SocketAddr) -> io::Result<Self> {
        Ok(Self(Connection::new(TcpStream::connect_timeout(&addr, CONNECT_TIMEOUT)?)?))
    }

    /// Returns the local address of the connection.
    ///
    /// # Errors
    /// Fails if `getsockname` fails.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.stream.local_addr()
    }

    /// Sends `bytes`, in a single write if the socket buffer allows.
    ///
    /// # Errors
    /// Fails if the write fails, for example because the peer has closed or has not read for five
    /// seconds.
    pub fn send(&self, bytes: &[u8]) -> io::Result<()> {
        self.0.send(bytes)
    }

    /// Sends one byte per TCP segment, with `pause` between them.
    ///
    /// # Errors
    /// See [`send`](Self::send).
    pub fn send_bytewise(&self, bytes: &[u8], pause: Duration) -> io::Result<()> {
        for byte in bytes {
            self.send(std::slice::from_ref(byte))?;
            thread::sleep(pause);
        }
        Ok(())
    }

    /// Shuts down the write side and continues recording.
    ///
    /// # Errors
    /// Fails if `shutdown` fails.
    pub fn half_close(&self) -> io::Result<()> {
        self.0.half_close()
    }

    /// Resets the connection and returns the data received until then.
    pub fn reset(self) -> Received {
        self.0.reset()
    }

    /// Returns the data received so far.
    #[must_use]
    pub fn received(&self) -> Received {
        self.0.recorder.snapshot()
    }

    /// Waits up to `limit` for the received data to satisfy `condition`. Returns whether it did.
    #[must_use]
    pub fn wait_for(&self, condition: impl Fn(&Received) -> bool, limit: Duration) -> bool {
        self.0.recorder.wait_for(condition, limit)
    }

    /// Waits up to `limit` for `bytes` to arrive at or after offset `from`. Returns the offset just
    /// past them.
    #[must_use]
    pub fn wait_bytes(&self, from: usize, bytes: &[u8], limit: Duration) -> Option<usize> {
        let find = |received: &Received| {
            let all = received.bytes.get(from..)?;
            all.windows(bytes.len()).position(|w| w == bytes).map(|at| from + at + bytes.len())
        };
        self.0.recorder.wait_for(|received| find(received).is_some() || received.end != End::Open, limit);
        find(&self.received())
    }

    /// Waits up to `limit` for the peer to close or reset the connection. Returns the data
    /// received.
    #[must_use]
    pub fn wait_end(&self, limit: Duration) -> Received {
        self.0.recorder.wait_for(|received| received.end != End::Open, limit);
        self.received()
    }

    /// Waits up to `limit` for the connection to end or be idle for `quiet`. Returns the data
    /// received.
    #[must_use]
    pub fn wait_quiet(&self, quiet: Duration, limit: Duration) -> Received {
        self.0.recorder.wait_quiet(quiet, limit)
    }
}
