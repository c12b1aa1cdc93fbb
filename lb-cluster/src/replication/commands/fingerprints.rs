//! Publishes the fingerprints of this node's configuration sections, and its feature level, in the Raft log.
//!
//! The status and `show cluster config` compare the fingerprints. lb-push's `freshness` detects outdated files.

use super::SharedState;
use crate::runtime::{now, sleep_coarse};
use crate::state::{FeatureLevel, Fingerprints, Sections};
use lb_consensus::raft::{Node, Seat};
use std::time::Duration;

/// Interval between the checks of whether the log has this node's current fingerprints.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for committing the fingerprints.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Publishes this node's fingerprints whenever the log lacks them. Never returns.
pub(super) async fn publish(node: &Node, shared: &SharedState) {
    let mut sections_rx = shared.sections.subscribe();
    // The log index and the membership with which the log last had the current fingerprints.
    let mut last_verified: Option<(u64, Vec<Seat>)> = None;
    loop {
        sleep_coarse(CHECK_INTERVAL).await;
        let status = node.status();
        let log_index = shared.replica.look(|_, log_index| log_index);
        let same = |(at, seats): &(u64, Vec<Seat>)| *at == log_index && *seats == status.seats;
        if last_verified.as_ref().is_some_and(same) && !sections_rx.has_changed().unwrap_or(true) {
            continue;
        }

        last_verified = None;
        let Some(sections) = sections_rx.borrow_and_update().clone() else { continue };
        let Some(seat) = status.seats.iter().find(|seat| seat.node == status.node) else { continue };
        let config = Sections::new(status.node, seat.member.name.clone(), sections);
        let own = Fingerprints { config, level: FeatureLevel::CURRENT };
        if shared.replica.look(|state, _| state.has_published(&own)) {
            last_verified = Some((log_index, status.seats));
        } else {
            // After a failure, the next check publishes them again.
            let _ = node.commit(own.encode(), now() + COMMIT_TIMEOUT).await;
        }
    }
}
