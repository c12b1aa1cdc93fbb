//! Keeps a node that has missed a `purge cache` from serving the purged response.
//!
//! A purge is repeated on the nodes that respond, and is not stored. For each of the others, its node commits a
//! [`Key::MissedPurge`](lb_overrides::Key::MissedPurge), on which that node empties its caches. A new leader has applied
//! the log before it takes the VIPs.

use crate::events::Events;
use lb_engine::admin::{broadcast, management};
use lb_proxy::compile::Plan;
use lb_wire::process::Severity;
use std::sync::Arc;

/// Invalidates all cached responses at once, frees them in the background, and logs `reason`.
pub(crate) fn empty_caches(plan: Arc<Plan>, events: &Events, reason: &str) {
    if plan.config.caches.is_empty() {
        return;
    }

    broadcast::discard_responses(&plan);
    // Without the thread, the responses stay until they are evicted.
    if let Ok(runtime) = management::runtime() {
        runtime.spawn(async move { broadcast::free_discarded(&plan).await });
    }
    let text = format!("this node has emptied its caches, because it may have missed a purge: {reason}.");
    events.record(Severity::Notice, text);
}
