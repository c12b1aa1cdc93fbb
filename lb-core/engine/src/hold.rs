//! Keeps new clients in the accept queues while the process lacks state that its rules need.

use crate::status::Settings;
use lb_proxy::model::plan::current;
use lb_proxy::model::proxy::Frontend;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

static HOLDS: AtomicUsize = AtomicUsize::new(0);

/// While this value exists, only the runtime API, the HTTP API and `peers` sections accept connections.
#[derive(Debug)]
#[must_use]
pub struct ClientHold(());

impl ClientHold {
    /// Starts holding new clients.
    pub fn begin() -> Self {
        HOLDS.fetch_add(1, Ordering::Relaxed);
        Self(())
    }
}

impl Drop for ClientHold {
    fn drop(&mut self) {
        HOLDS.fetch_sub(1, Ordering::Release);
    }
}

#[inline]
pub(crate) fn is_active() -> bool {
    HOLDS.load(Ordering::Acquire) != 0
}

/// Waits until a newly started node is in contact with its peers, or has given up on them.
pub(crate) async fn wait_until_ended() {
    while is_active() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether `frontend` accepts connections during a hold.
#[cold]
pub(crate) fn is_exempt(frontend: Option<&Frontend>) -> bool {
    let settings = current::plan().and_then(|plan| Settings::of(&plan));
    settings.zip(frontend).is_some_and(|(settings, frontend)| settings.is_api(frontend))
}
