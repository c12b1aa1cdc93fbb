//! `track-bgp`: detects that this machine has no BGP session, so that no router learns its routes.

use crate::events::Events;
use crate::kernel::bgp::BgpSockets;
use lb_wire::process::Severity;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{io, thread};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Minimum ratio of a pause to the preceding poll, which is slow if it has to scan many connections.
const IDLE_FACTOR: u32 = 20;

/// Handle to the polling thread, which exits once this is dropped.
pub(super) struct BgpWatch(Arc<AtomicBool>);

impl BgpWatch {
    /// Starts polling. Unless `is_required`, a session is expected only once a BGP daemon has been seen.
    pub(super) fn start(is_required: bool, events: Events) -> io::Result<Self> {
        let is_down = Arc::<AtomicBool>::default();
        let shared = Arc::downgrade(&is_down);
        let sockets = BgpSockets::open()?;
        thread::Builder::new()
            .name("lb-bgp".into())
            .spawn(move || poll(sockets, is_required, &shared, &events))?;
        Ok(Self(is_down))
    }

    pub(super) fn is_down(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

fn poll(mut sockets: BgpSockets, mut is_required: bool, shared: &Weak<AtomicBool>, events: &Events) {
    let mut session = None;
    while let Some(shared) = shared.upgrade() {
        let begun = Instant::now();
        is_required = is_required || sockets.has_listener();
        if is_required {
            if !session.is_some_and(|known| sockets.is_established(known)) {
                session = sockets.find_session();
            }

            let is_down = session.is_none();
            let was_down = shared.swap(is_down, Ordering::Relaxed);
            if is_down && !was_down {
                let text =
                    "this node has no BGP session, so its routes reach no router; check the routing daemon.";
                events.record(Severity::Warning, text.to_owned());
            } else if was_down && !is_down {
                events.record(Severity::Notice, "this node has a BGP session.".to_owned());
            }
        }
        thread::sleep(POLL_INTERVAL.max(begun.elapsed() * IDLE_FACTOR));
    }
}
