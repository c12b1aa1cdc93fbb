//! Keeps a node from announcing the anycast addresses with rules and stick tables that changed in its absence.
//!
//! The wait applies only to the start of an announcement. A node that loses its quorum keeps announcing, because it may
//! be the last one.

use std::time::Duration;
use tokio::sync::oneshot;

/// Maximum time for which a node waits for the cluster's state. Without a quorum, it never arrives.
pub(super) const CATCH_UP_LIMIT: Duration = Duration::from_secs(5);

#[derive(Default)]
enum State {
    #[default]
    Unverified,
    Waiting {
        since: Duration,
        reply: oneshot::Receiver<()>,
    },
    Ready,
}

/// Whether this node has caught up with the cluster since its routes were last withdrawn.
#[derive(Default)]
pub(super) struct Readiness {
    state: State,
}

impl Readiness {
    /// Makes the node catch up again, because its routes have expired during a pause.
    pub(super) fn reset(&mut self) {
        self.state = State::Unverified;
    }

    /// Ends the wait if the node has caught up, or has waited for too long. Call this before reading the node's status,
    /// so that the status includes the changes that were fetched.
    pub(super) fn poll(&mut self, now: Duration) {
        if let State::Waiting { since, reply } = &mut self.state
            && (reply.try_recv().is_ok() || now >= *since + CATCH_UP_LIMIT)
        {
            self.state = State::Ready;
        }
    }

    /// Returns whether the node may announce. Calls `catch_up` when the node returns from an absence or a pause.
    pub(super) fn step(
        &mut self,
        is_absent: bool,
        now: Duration,
        catch_up: impl FnOnce() -> oneshot::Receiver<()>,
    ) -> bool {
        if is_absent {
            self.state = State::Unverified;
        } else if matches!(self.state, State::Unverified) {
            self.state = State::Waiting { since: now, reply: catch_up() };
        }
        matches!(self.state, State::Ready)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const ROUND: Duration = Duration::from_millis(100);

    #[derive(Default)]
    struct Node {
        readiness: Readiness,
        now: Duration,
        request: Option<oneshot::Sender<()>>,
    }

    impl Node {
        fn round(&mut self, is_absent: bool) -> bool {
            self.now += ROUND;
            self.readiness.poll(self.now);
            self.readiness.step(is_absent, self.now, || {
                let (request, reply) = oneshot::channel();
                self.request = Some(request);
                reply
            })
        }

        fn catch_up(&mut self) {
            self.request.take().unwrap().send(()).unwrap();
        }
    }

    #[test]
    fn node_catches_up_after_each_absence_or_pause() {
        let mut node = Node::default();
        assert!(!node.round(false));
        node.catch_up();
        assert!(node.round(false));
        assert!(node.request.is_none());

        assert!(!node.round(true));
        assert!(!node.round(false));
        node.catch_up();

        // A reply from before the pause proves nothing.
        node.readiness.reset();
        assert!(!node.round(false));
        assert!(!node.round(false));
        node.catch_up();
        assert!(node.round(false));
    }

    #[test]
    fn node_without_a_quorum_stops_waiting_and_keeps_announcing() {
        let mut node = Node::default();
        while node.now < CATCH_UP_LIMIT {
            assert!(!node.round(false));
        }
        while node.now < CATCH_UP_LIMIT * 3 {
            assert!(node.round(false));
        }
        assert!(node.request.unwrap().is_closed());
    }
}
