//! The privileged thread that adds and removes routes.

use super::{Announce, Report, RouteSettings, Selection};
use crate::kernel::routes::Routes;
use crate::urgency;
use lb_wire::channel::Channel;
use std::io;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Time after a refresh for which the routes are certain to exist. Their lifetime is one second, but the kernel may
/// remove them 20 ms and one tick early.
const ROUTE_LIFETIME: Duration = Duration::from_millis(950);

/// Interval at which the lifetime of announced addresses is extended.
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);

/// The privileged half of the route announcement.
pub struct RouteAgent {
    pub(super) settings: RouteSettings,
    pub(super) routes: Routes,
    pub(super) channel: Channel<Report, Announce>,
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
        let mut epoch = 0;
        while let Some(request) = self.next_request() {
            let now = Instant::now();
            if now >= refreshed + ROUTE_LIFETIME {
                epoch += 1;
            }
            // A request may have waited in the channel during a pause, in which the cluster has moved on.
            let selected = if request.epoch == epoch { request.selection } else { 0 };
            if selected == announced && now < refreshed + REFRESH_INTERVAL {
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
            refreshed = now;
            // The next refresh repeats a lost reply.
            let _ = self.channel.send(&Report { failed, epoch });
        }
    }

    /// Waits for the worker's latest request, which is empty after a silence. Returns `None` once the worker has
    /// closed its end.
    fn next_request(&self) -> Option<Announce> {
        self.channel.wait(Some(ROUTE_LIFETIME));
        let mut latest = Announce { selection: 0, epoch: 0 };
        while let Some(request) = self.channel.try_receive().ok()? {
            latest = request;
        }
        Some(latest)
    }
}
