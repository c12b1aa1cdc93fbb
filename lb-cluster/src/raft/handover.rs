//! Decides whether to vote for a candidate that claims to be the target of a leadership transfer.
//!
//! Normally, a node refuses to vote until the leader's lease has expired, which keeps two nodes from holding
//! a VIP at once. openraft skips that rule for any candidate that sets the transfer flag in its vote request.
//! lb adds a condition: the leader must have named that candidate as its successor.

use crate::runtime::{now, since, timeout};
use crate::state::NodeId;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// In a leadership transfer, the successor's vote request can arrive before the leader's announcement of the
/// transfer. The request waits at most this long for the announcement.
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

    /// Returns whether the leader has recently named `candidate` as the target of a leadership transfer.
    /// Waits briefly, because the candidate's vote request may arrive before the leader's message.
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
