//! Tracks whether a node trusts its own health checks. If more than half of the servers that it checks fail
//! at once, it is more likely that the node is partitioned than that the servers are down, so the node
//! distrusts its results. This module performs no I/O.

use crate::state::TargetId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Minimum number of servers that must fail together before a node suspects its own connectivity and
/// distrusts its health checks. A single failure proves nothing.
const MIN_FAILURES: usize = 2;
/// Minimum time for which a node distrusts its own health checks after many servers have failed at once. The
/// unit is the check interval (`inter`) of the server whose failure started the distrust.
const MIN_DISTRUST_INTERVALS: u32 = 3;

/// Tracks this node's recent health check failures to decide whether it can trust its own checks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Trust {
    /// Servers that recently failed this node's check, each with the time at which the failure is forgotten.
    /// A failure is remembered for one check interval.
    failures: BTreeMap<TargetId, Duration>,
    distrust: Option<Distrust>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Distrust {
    /// Earliest time at which this node may trust its own checks again.
    until: Duration,
    /// Servers whose failed checks made this node distrust its own results, plus any that failed later.
    failed_servers: BTreeSet<TargetId>,
}

impl Trust {
    /// Returns whether this node trusts its own checks.
    pub(super) fn is_trusted(&self) -> bool {
        self.distrust.is_none()
    }

    /// Returns whether server `target` is among the failed servers that make this node suspect its own
    /// connectivity and distrust its health checks. This node keeps checking such servers.
    pub(super) fn is_suspect(&self, target: TargetId) -> bool {
        self.distrust.as_ref().is_some_and(|distrust| distrust.failed_servers.contains(&target))
    }

    /// Records that a server failed this node's health check; `probed` is the number of servers that this
    /// node checks. Returns true if so many have now failed that the node suspects its own connectivity and
    /// starts to distrust its checks.
    pub(super) fn record_failure(
        &mut self,
        target: TargetId,
        inter: Duration,
        probed: usize,
        now: Duration,
    ) -> bool {
        self.failures.retain(|_, until| *until > now);
        self.failures.insert(target, now + inter);
        if let Some(distrust) = &mut self.distrust {
            distrust.failed_servers.insert(target);
            return false;
        }

        let is_mass_failure = self.failures.len() >= MIN_FAILURES && self.failures.len() * 2 > probed;
        if is_mass_failure {
            let failed_servers = std::mem::take(&mut self.failures).into_keys().collect();
            self.distrust = Some(Distrust { until: now + inter * MIN_DISTRUST_INTERVALS, failed_servers });
        }
        is_mass_failure
    }

    /// Makes this node trust its own health checks again if at least half of the failures that caused the
    /// distrust are resolved. Returns true if it did so.
    ///
    /// `still_fails` returns true for an unresolved failure: the server still fails here, but the cluster has not
    /// declared it down.
    pub(super) fn reevaluate(&mut self, still_fails: impl Fn(TargetId) -> bool, now: Duration) -> bool {
        let Some(distrust) = self.distrust.as_mut().filter(|distrust| distrust.until <= now) else {
            return false;
        };
        let total = distrust.failed_servers.len();
        let unresolved = distrust.failed_servers.iter().filter(|target| still_fails(**target)).count();
        let has_recovered = unresolved * 2 <= total;
        if has_recovered {
            self.distrust = None;
        }
        has_recovered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTER: Duration = Duration::from_secs(2);

    const fn at(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn losing_most_servers_in_one_interval_causes_distrust() {
        let mut trust = Trust::default();
        assert!(!trust.record_failure(TargetId(1), INTER, 3, at(0)));
        assert!(!trust.record_failure(TargetId(2), INTER, 3, at(2500)), "the first failure has expired");
        assert!(trust.record_failure(TargetId(3), INTER, 3, at(3000)));
        assert!(!trust.is_trusted() && trust.is_suspect(TargetId(2)) && !trust.is_suspect(TargetId(1)));
        // The node keeps distrusting its own health checks until half of the failed servers have recovered.
        assert!(!trust.reevaluate(|_| false, at(4000)), "too early to trust again");
        assert!(!trust.reevaluate(|_| true, at(9000)));
        assert!(trust.reevaluate(|target| target == TargetId(2), at(9001)));
        assert!(trust.is_trusted());
    }

    #[test]
    fn single_failure_does_not_cause_distrust() {
        let mut trust = Trust::default();
        assert!(
            !trust.record_failure(TargetId(1), INTER, 1, at(0))
                && !trust.record_failure(TargetId(1), INTER, 1, at(1))
        );
        assert!(trust.is_trusted());
    }
}
