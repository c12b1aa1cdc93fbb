//! Decides whether to keep or roll back a pushed configuration after its trial period. The leader makes
//! this decision, so a push completes even if the node that started it fails.
//!
//! `traffic` assesses one node's traffic, with the sections that `reach` finds affected. `availability` compares the
//! servers that are up, and `listeners` the addresses that have clients.

pub(crate) mod availability;
pub(crate) mod listeners;
pub(crate) mod reach;
pub(crate) mod traffic;

use super::register::Trial;
use crate::messages::config::{TrialFailure, TrialStatus};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Maximum time for all nodes to load a pushed configuration. A large configuration can take minutes.
const LOAD_TIMEOUT: Duration = Duration::from_secs(300);
/// A node that is unreachable for longer than this during a configuration trial may have crashed because of
/// the new configuration.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(15);
/// A pushed configuration is rolled back if too few servers are up for a sixth of its trial period. A
/// shorter shortage is tolerated, because some servers count as up only after their first health checks.
pub(super) const LOW_AVAILABILITY_DIVISOR: u32 = 6;

/// Outcome of a configuration trial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// All nodes keep the new configuration version.
    Keep,
    /// All nodes roll back to their previous configuration, for the given reason.
    Undo(String),
}

/// The leader's observations of the nodes while a pushed configuration is on trial. A new leader starts
/// from scratch.
#[derive(Debug)]
pub(crate) struct TrialMonitor {
    started: Instant,
    /// Time at which all nodes were first found healthy on the new configuration version.
    loaded: Option<Instant>,
    last_response: BTreeMap<String, Instant>,
    /// For each node that reports too few servers as up, the time of its first such report.
    low_since: BTreeMap<String, Instant>,
}

impl TrialMonitor {
    pub(crate) fn new(now: Instant) -> Self {
        Self { started: now, loaded: None, last_response: BTreeMap::new(), low_since: BTreeMap::new() }
    }

    /// Decides whether to keep or roll back a pushed configuration, or returns `None` if it is too early.
    /// `statuses` holds each node's status report, or `None` for an unreachable node.
    pub(crate) fn evaluate(
        &mut self,
        trial: &Trial,
        statuses: &[(String, Option<TrialStatus>)],
        now: Instant,
    ) -> Option<Verdict> {
        let number = trial.version.number;
        let watch = Duration::from_secs(trial.watch);
        let since = |at: Instant| now.saturating_duration_since(at);

        let mut have_all_loaded = true;
        let mut are_all_healthy = true;
        let mut is_undecided = false;
        for (node, status) in statuses {
            let Some(status) = status else {
                let last_response = self.last_response.get(node).copied().unwrap_or(self.started);
                if since(last_response) > UNREACHABLE_TIMEOUT {
                    return Some(Verdict::Undo(format!("{node} does not answer any more.")));
                }
                are_all_healthy = false;
                continue;
            };
            self.last_response.insert(node.clone(), now);

            if let Some((failed, failure)) = &status.failed
                && *failed == number
            {
                return Some(Verdict::Undo(match failure {
                    TrialFailure::Rejected(reason) => format!("on {node}, {reason}"),
                    TrialFailure::NotLoaded(error) => format!("{node} cannot load it:\n{}", error.trim_end()),
                }));
            }

            have_all_loaded &= status.version == number;
            is_undecided |= status.is_undecided;
            match &status.low {
                Some(reason) if status.version == number => {
                    are_all_healthy = false;
                    let low_since = *self.low_since.entry(node.clone()).or_insert(now);
                    if since(low_since) >= watch / LOW_AVAILABILITY_DIVISOR {
                        return Some(Verdict::Undo(format!("as {node} sees it, {reason}.")));
                    }
                }
                _ => {
                    self.low_since.remove(node);
                }
            }
        }

        if !have_all_loaded && since(self.started) > LOAD_TIMEOUT {
            return Some(Verdict::Undo("not all nodes have loaded it in five minutes.".to_owned()));
        }
        if !have_all_loaded || !are_all_healthy {
            return None;
        }

        let loaded = *self.loaded.get_or_insert(now);
        (since(loaded) >= watch && !is_undecided).then_some(Verdict::Keep)
    }
}

#[cfg(test)]
mod tests {
    use super::super::register::tests::{trial, version};
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn reports(statuses: [Option<TrialStatus>; 2]) -> Vec<(String, Option<TrialStatus>)> {
        ["lb1", "lb2"].map(str::to_owned).into_iter().zip(statuses).collect()
    }

    fn runs(version: u64) -> Option<TrialStatus> {
        Some(TrialStatus { version, ..TrialStatus::default() })
    }

    /// Simulates the trial of a pushed configuration on two nodes. After 10 s, node `lb2` starts reporting
    /// the status `second`. Returns the elapsed seconds and the verdict.
    fn after(second: &Option<TrialStatus>) -> (u32, Verdict) {
        let started = Instant::now();
        let trial = trial(version(1, "a"));
        let mut monitor = TrialMonitor::new(started);
        for at in 0..1000 {
            let second = match at {
                0 => runs(0),
                1..10 => runs(1),
                _ => second.clone(),
            };
            if let Some(verdict) =
                monitor.evaluate(&trial, &reports([runs(1), second]), started + SECOND * at)
            {
                return (at, verdict);
            }
        }
        (0, Verdict::Keep)
    }

    #[test]
    fn all_nodes_must_stay_healthy_for_the_watch_period() {
        assert_eq!(after(&runs(1)), (61, Verdict::Keep));
        let low = TrialStatus { version: 1, low: Some("all are down".into()), ..TrialStatus::default() };
        assert_eq!(after(&Some(low)), (20, Verdict::Undo("as lb2 sees it, all are down.".into())));
        let error = TrialFailure::NotLoaded("[ALERT] x\n".into());
        let failed = TrialStatus { version: 0, failed: Some((1, error.clone())), ..TrialStatus::default() };
        assert_eq!(after(&Some(failed)), (10, Verdict::Undo("lb2 cannot load it:\n[ALERT] x".into())));
        assert_eq!(after(&None), (25, Verdict::Undo("lb2 does not answer any more.".into())));
        let earlier =
            TrialStatus { version: 0, failed: Some((0, error)), low: Some("x".into()), is_undecided: false };
        assert!(matches!(after(&Some(earlier)), (301, Verdict::Undo(_))));
    }

    #[test]
    fn briefly_low_availability_is_tolerated() {
        let started = Instant::now();
        let trial = trial(version(1, "a"));
        let mut monitor = TrialMonitor::new(started);
        let low = Some(TrialStatus { version: 1, low: Some("x".into()), ..TrialStatus::default() });
        for at in 0..100 {
            let second = if at % 9 < 8 { low.clone() } else { runs(1) };
            let verdict = monitor.evaluate(&trial, &reports([runs(1), second]), started + SECOND * at);
            assert!(!matches!(verdict, Some(Verdict::Undo(_))));
        }
    }
}
