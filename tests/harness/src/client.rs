//! A raw TCP client with no knowledge of HTTP, so that tests control the exact bytes and their
//! timing.

use crate::{End, Heard, connection::Connection};
use std::{
    io,
    net::{SocketAddr, TcpStream},
    thread,
    time::Duration,
};

/// Timeout for connecting.
const LIMIT: Duration = Duration::from_secs(5);

/// One connection to the program under test, closed when dropped.
#[derive(Debug)]
pub struct Client(Connection);

impl Client {
    /// Connects with a five-second timeout and starts recording incoming data.
    ///
    /// # Errors
    /// Fails if the connection cannot be established.
    pub fn connect(addr: SocketAddr) -> io::Result<Self> {
        Ok(Self(Connection::new(TcpStream::connect_timeout(&addr, LIMIT)?)?))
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
    pub fn drip(&self, bytes: &[u8], pause: Duration) -> io::Result<()> {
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
    pub fn reset(self) -> Heard {
        self.0.reset()
    }

    /// Returns the data received so far.
    #[must_use]
    pub fn heard(&self) -> Heard {
        self.0.ear.now()
    }

    /// Waits up to `limit` for the received data to satisfy `condition`. Returns whether it did.
    #[must_use]
    pub fn wait_for(&self, condition: impl Fn(&Heard) -> bool, limit: Duration) -> bool {
        self.0.ear.wait_for(condition, limit)
    }

    /// Waits up to `limit` for `bytes` to arrive at or after offset `from`. Returns the offset just
    /// past them.
    #[must_use]
    pub fn wait_bytes(&self, from: usize, bytes: &[u8], limit: Duration) -> Option<usize> {
        let find = |heard: &Heard| {
            let all = heard.bytes.get(from..)?;
            all.windows(bytes.len()).position(|w| w == bytes).map(|at| from + at + bytes.len())
        };
        self.0.ear.wait_for(|heard| find(heard).is_some() || heard.end != End::Open, limit);
        find(&self.heard())
    }

    /// Waits up to `limit` for the peer to close or reset the connection. Returns the data
    /// received.
    #[must_use]
    pub fn wait_end(&self, limit: Duration) -> Heard {
        self.0.ear.wait_for(|heard| heard.end != End::Open, limit);
        self.heard()
    }

    /// Waits up to `limit` for the connection to end or be idle for `quiet`. Returns the data
    /// received.
    #[must_use]
    pub fn wait_quiet(&self, quiet: Duration, limit: Duration) -> Heard {
        self.0.ear.wait_quiet(quiet, limit)
    }
}
