//! Publishes the fingerprints of this node's configuration sections, and its feature level, in the Raft log.
//!
//! The status and `show cluster config` compare the fingerprints. lb-push's `freshness` detects outdated files.

use super::SharedState;
use crate::runtime::now;
use crate::state::{FeatureLevel, Fingerprints, Sections};
use lb_consensus::raft::{Node, Seat};
use std::time::Duration;
use tokio::sync::watch;

/// Interval between the checks of whether the log has this node's current fingerprints.
pub(super) const DRIFT_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for committing the fingerprints.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Detects that the published fingerprints differ from this node's.
pub(super) struct DriftDetector {
    /// Names and fingerprints of the configuration sections that this node's proxy has loaded.
    sections: watch::Receiver<Option<Vec<(String, u64)>>>,
    /// The log index and the membership with which the log last had the current fingerprints.
    last_verified: Option<(u64, Vec<Seat>)>,
}

impl DriftDetector {
    pub(super) fn new(shared: &SharedState) -> Self {
        Self { sections: shared.sections.subscribe(), last_verified: None }
    }

    /// Publishes this node's fingerprints, unless the log already has them.
    pub(super) async fn check(&mut self, node: &Node, shared: &SharedState) {
        let status = node.status();
        let log_index = shared.replica.look(|_, log_index| log_index);
        let same = |(at, seats): &(u64, Vec<Seat>)| *at == log_index && *seats == status.seats;
        if self.last_verified.as_ref().is_some_and(same) && !self.sections.has_changed().unwrap_or(true) {
            return;
        }

        self.last_verified = None;
        let Some(sections) = self.sections.borrow_and_update().clone() else { return };
        let Some(seat) = status.seats.iter().find(|seat| seat.node == status.node) else { return };
        let config = Sections::new(status.node, seat.member.name.clone(), sections);
        let own = Fingerprints { config, level: FeatureLevel::CURRENT };
        if shared.replica.look(|state, _| state.has_published(&own)) {
            self.last_verified = Some((log_index, status.seats));
        } else {
            // After a failure, the next check publishes them again.
            let _ = node.commit(own.encode(), now() + COMMIT_TIMEOUT).await;
        }
    }
}
