//! Publishes fingerprints of the local proxy sections and warns when they differ between nodes.

use super::SharedState;
use crate::runtime::now;
use crate::state::{Difference, FeatureLevel, Fingerprints, Sections};
use lb_consensus::raft::{Node, Seat};
use lb_wire::process::Severity;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;

/// Interval between configuration comparisons.
pub(super) const DRIFT_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for committing this node's configuration fingerprints through Raft. After a timeout, the next
/// drift check tries again.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of differences listed in one warning.
const MAX_LISTED_DIFFERENCES: usize = 8;

/// Detects configuration drift between nodes and tracks the differences already reported.
pub(super) struct DriftDetector {
    reported: BTreeSet<Difference>,
    /// Names and fingerprints of the configuration sections that this node's proxy has loaded.
    sections: watch::Receiver<Option<Vec<(String, u64)>>>,
    /// Raft log index and cluster membership at the time the nodes' configurations were last compared.
    last_compared: Option<(u64, Vec<Seat>)>,
}

impl DriftDetector {
    pub(super) fn new(shared: &SharedState) -> Self {
        Self { reported: BTreeSet::new(), sections: shared.sections.subscribe(), last_compared: None }
    }

    /// Checks whether the nodes' configurations differ, by comparing the fingerprints that they publish
    /// through Raft. Does nothing if nothing has changed since the last check. If this node's fingerprints
    /// are not published yet, only publishes them.
    pub(super) async fn check(&mut self, node: &Node, shared: &SharedState) {
        let status = node.status();
        let log_index = shared.replica.look(|_, log_index| log_index);
        let same = |(at, seats): &(u64, Vec<Seat>)| *at == log_index && *seats == status.seats;
        if self.last_compared.as_ref().is_some_and(same) && !self.sections.has_changed().unwrap_or(true) {
            return;
        }

        self.last_compared = None;
        let Some(sections) = self.sections.borrow_and_update().clone() else { return };
        let Some(seat) = status.seats.iter().find(|seat| seat.node == status.node) else { return };
        let config = Sections::new(status.node, seat.member.name.clone(), sections);
        let own = Fingerprints { config, level: FeatureLevel::CURRENT };
        if !shared.replica.look(|state, _| state.has_published(&own)) {
            // Publish the fingerprints of this node's configuration sections through Raft. A failure is
            // ignored, because the next check for configuration drift publishes them again.
            let _ = node.commit(own.encode(), now() + COMMIT_TIMEOUT).await;
            return;
        }

        self.compare(&own.config, &status.seats, shared);
        self.last_compared = Some((log_index, status.seats));
    }

    fn compare(&mut self, own: &Sections, seats: &[Seat], shared: &SharedState) {
        let has_proxies = |node| seats.iter().any(|seat| seat.node == node && !seat.member.witness);
        let is_comparable = has_proxies(own.node) && !own.sections.is_empty();
        let differences: BTreeSet<_> = if is_comparable {
            shared.replica.look(|state, _| state.files().differences(own, has_proxies).into_iter().collect())
        } else {
            BTreeSet::new()
        };
        // The nodes load a pushed version at slightly different times.
        if differences == self.reported || shared.is_push_on_trial() {
            return;
        }

        let before = std::mem::replace(&mut self.reported, differences);
        if self.reported.is_empty() {
            let text = "proxy sections match on all nodes again.";
            shared.events.record(Severity::Notice, text.to_owned());
            return;
        }

        let new: Vec<_> = self.reported.difference(&before).collect();
        if new.is_empty() {
            return;
        }
        let names = new
            .iter()
            .take(MAX_LISTED_DIFFERENCES)
            .map(|difference| format!("{} ({})", difference.section, difference.node));
        let names: Vec<_> = names.collect();
        let more = if new.len() > MAX_LISTED_DIFFERENCES { ", and others" } else { "" };
        let text = format!(
            "proxy sections differ between nodes: {}{more}; see 'show cluster config'.",
            names.join(", ")
        );
        shared.events.record(Severity::Warning, text);
    }
}
