//! Authorises leadership transfer votes, which may be granted before the leader's lease expires.
//!
//! Such a vote bypasses the leases on which VIP safety depends. openraft trusts the candidate's
//! transfer flag; lb accepts it only if the leader has named that candidate.

use crate::runtime::{now, since, timeout};
use crate::state::NodeId;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Maximum time a vote request waits for the leader's transfer announcement.
const ANNOUNCEMENT_WAIT: Duration = Duration::from_millis(50);

/// Most recent leadership transfer announced by a leader.
#[derive(Debug)]
pub(super) struct Handover {
    named: watch::Sender<Option<(NodeId, Instant)>>,
    valid: Duration,
}

impl Handover {
    /// Creates a record with no leadership transfer announced. Each later announcement remains valid for
    /// the duration `valid`.
    pub(super) fn new(valid: Duration) -> Self {
        Self { named: watch::Sender::new(None), valid }
    }

    /// Records the successor named by the leader.
    pub(super) fn announce(&self, successor: NodeId) {
        self.named.send_replace(Some((successor, now())));
    }

    /// Returns whether the leader named `candidate`, waiting briefly in case the announcement is
    /// still in flight.
    pub(super) async fn allows(&self, candidate: NodeId) -> bool {
        let mut named = self.named.subscribe();
        let is_it = |named: &Option<(NodeId, Instant)>| {
            named.is_some_and(|(successor, at)| successor == candidate && since(at) < self.valid)
        };
        timeout(ANNOUNCEMENT_WAIT, named.wait_for(is_it)).await.is_ok_and(|allowed| allowed.is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_named_successor_is_allowed_until_expiry() {
        let handover = Handover::new(Duration::from_secs(60));
        assert!(!handover.allows(NodeId(1)).await);
        handover.announce(NodeId(1));
        assert!(handover.allows(NodeId(1)).await);
        assert!(!handover.allows(NodeId(2)).await);
        let expired = Handover::new(Duration::ZERO);
        expired.announce(NodeId(1));
        assert!(!expired.allows(NodeId(1)).await);
    }

    #[tokio::test]
    async fn announcement_may_arrive_after_the_vote_request() {
        let handover = Handover::new(Duration::from_secs(60));
        let (allowed, ()) = tokio::join!(handover.allows(NodeId(1)), async {
            tokio::task::yield_now().await;
            handover.announce(NodeId(1));
        });
        assert!(allowed);
    }
}
