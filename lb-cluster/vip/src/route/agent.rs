//! The privileged thread that adds and removes routes.

use super::{Announce, Failed, RouteSettings, Selection};
use crate::kernel::routes::Routes;
use crate::urgency;
use lb_wire::channel::Channel;
use std::io;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Silence of the worker after which all routes are withdrawn.
pub(super) const SILENCE_LIMIT: Duration = Duration::from_secs(1);

/// Interval at which the lifetime of announced addresses is extended.
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);

/// The privileged half of the route announcement.
pub struct RouteAgent {
    pub(super) settings: RouteSettings,
    pub(super) routes: Routes,
    pub(super) channel: Channel<Failed, Announce>,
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
        let mut announced = 0;
        let mut refreshed = Instant::now();
        while let Some(selected) = self.next_selection() {
            if selected == announced && refreshed.elapsed() < REFRESH_INTERVAL {
                continue;
            }

            let mut failed: Selection = 0;
            for (ip, bit) in self.settings.bits().filter(|(_, bit)| (selected | announced) & bit != 0) {
                // An address that cannot be removed expires.
                if self.routes.set(ip, selected & bit != 0).is_err() {
                    failed |= selected & bit;
                }
            }

            announced = selected;
            refreshed = Instant::now();
            // The next refresh repeats a lost reply.
            let _ = self.channel.send(&Failed(failed));
        }
    }

    /// Waits for the worker's latest selection, which is empty after a silence. Returns `None` once the worker has
    /// closed its end.
    fn next_selection(&self) -> Option<Selection> {
        self.channel.wait(Some(SILENCE_LIMIT));
        let mut latest = 0;
        while let Some(Announce(selection)) = self.channel.try_receive().ok()? {
            latest = selection;
        }
        Some(latest)
    }
}
