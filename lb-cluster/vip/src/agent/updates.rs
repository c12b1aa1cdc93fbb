//! Passes a reloaded list of VIPs to a running agent. It travels through the privileged process's memory, so the
//! worker still cannot choose a VIP.

use crate::kernel::{InterfaceAddress, VipOptions};
use nix::sys::eventfd::{EfdFlags, EventFd};
use parking_lot::Mutex;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

type Update = (Vec<InterfaceAddress>, VipOptions);

/// Mailbox for the latest VIPs of one agent. Clones share it.
#[derive(Clone, Debug)]
pub struct VipUpdates {
    latest: Arc<Mutex<Option<Update>>>,
    /// Readable while there is an update.
    ready: Arc<EventFd>,
}

impl VipUpdates {
    /// # Errors
    /// Fails if no file descriptor is available.
    pub fn new() -> io::Result<Self> {
        let ready = EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?;
        Ok(Self { latest: Arc::default(), ready: Arc::new(ready) })
    }

    /// Replaces the agent's VIPs. Those that are in both lists keep their connections.
    pub fn send(&self, addresses: Vec<InterfaceAddress>, options: VipOptions) {
        *self.latest.lock() = Some((addresses, options));
        // This fails only if the counter is full, in which case the descriptor is readable anyway.
        let _ = self.ready.write(1);
    }

    pub(super) fn take(&self) -> Option<Update> {
        self.ready.read().ok()?;
        self.latest.lock().take()
    }

    pub(super) fn source(&self) -> BorrowedFd<'_> {
        self.ready.as_fd()
    }
}
