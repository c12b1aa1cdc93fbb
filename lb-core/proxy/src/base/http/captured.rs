//! Malformed messages captured for `show errors`: the latest request of each frontend and the
//! latest response of each backend.

use lb_wire::process;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

/// A captured message that failed to parse.
#[derive(Debug)]
pub struct Capture {
    /// Process-wide sequence number of the capture, starting at 0.
    pub event: u64,
    /// Time at which the message was received.
    pub at: SystemTime,
    /// For a malformed response, the name and ID of the frontend that received the request. `None` for a
    /// malformed request.
    pub other: Option<(String, u32)>,
    /// Name and ID of the server that sent the response.
    pub server: Option<(String, u32)>,
    /// Client address; `None` for a UNIX socket.
    pub src: Option<SocketAddr>,
    /// ID of the listener (`bind` line).
    pub listener: u32,
    /// Contents of the receive buffer.
    pub bytes: Box<[u8]>,
    /// Capacity of the receive buffer.
    pub size: usize,
    /// Offset of the first invalid byte.
    pub position: usize,
}

impl Capture {
    /// Captures a message received just now from client `src` on the given listener.
    pub(crate) fn new(
        bytes: &[u8],
        size: usize,
        position: usize,
        src: Option<SocketAddr>,
        listener: u32,
    ) -> Self {
        Self {
            event: process::live().captured.fetch_add(1, Ordering::Relaxed),
            at: SystemTime::now(),
            other: None,
            server: None,
            src,
            listener,
            bytes: bytes.into(),
            size,
            position,
        }
    }
}

/// Holds a proxy's most recent malformed HTTP message, for `show errors`.
#[derive(Debug, Default)]
pub struct Captured(Mutex<Option<Arc<Capture>>>);

impl Captured {
    /// Stores a capture, replacing the previous one.
    pub(crate) fn put(&self, capture: Capture) {
        *self.0.lock() = Some(Arc::new(capture));
    }

    /// Returns the most recent capture.
    pub fn get(&self) -> Option<Arc<Capture>> {
        self.0.lock().clone()
    }
}
