//! The privileged thread that adds and removes routes.
//!
//! It receives [`Selection`]s, and responds to each with the addresses that it failed to announce.

use super::{RouteSettings, Selection};
use crate::urgency;
use crate::vip::kernel::routes::Routes;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::socket::{MsgFlags, recv, send};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Silence of the worker, in milliseconds, after which all routes are withdrawn.
const SILENCE_LIMIT: u16 = 1000;

/// Interval at which the lifetime of announced addresses is extended.
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);

/// The privileged half of the route announcement.
pub struct RouteAgent {
    pub(super) settings: RouteSettings,
    pub(super) routes: Routes,
    pub(super) socket: OwnedFd,
}

impl RouteAgent {
    /// Spawns the agent's thread, which removes all routes and exits when the worker closes its end.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn spawn(mut self) -> io::Result<JoinHandle<()>> {
        urgency::spawn("lb-route", move || self.serve())
    }

    fn serve(&mut self) {
        let (mut announced, mut refreshed) = (0, Instant::now());
        while let Some(wanted) = self.next_selection() {
            if wanted == announced && refreshed.elapsed() < REFRESH_INTERVAL {
                continue;
            }
            let mut failed: Selection = 0;
            for (ip, bit) in self.settings.bits().filter(|(_, bit)| (wanted | announced) & bit != 0) {
                // An address that cannot be removed expires.
                if self.routes.set(ip, wanted & bit != 0).is_err() {
                    failed |= wanted & bit;
                }
            }
            (announced, refreshed) = (wanted, Instant::now());
            let _ = send(self.socket.as_raw_fd(), &failed.to_ne_bytes(), MsgFlags::MSG_NOSIGNAL);
        }
    }

    /// Waits for the worker's latest selection, which is empty after a silence. Returns `None` once the worker has
    /// closed its end.
    fn next_selection(&self) -> Option<Selection> {
        while poll(&mut [PollFd::new(self.socket.as_fd(), PollFlags::POLLIN)], SILENCE_LIMIT)
            == Err(Errno::EINTR)
        {}
        let mut packet = [0; size_of::<Selection>()];
        loop {
            match recv(self.socket.as_raw_fd(), &mut packet, MsgFlags::empty()) {
                Ok(1..) | Err(Errno::EINTR) => {}
                Err(Errno::EAGAIN) => return Some(Selection::from_ne_bytes(packet)),
                Ok(0) | Err(_) => return None,
            }
        }
    }
}
