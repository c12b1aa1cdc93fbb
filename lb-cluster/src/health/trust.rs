//! Tracks whether a node trusts its own checks. If more than half of the servers it probes fail at
//! once, the node is more likely partitioned than the servers dead. No I/O.

use crate::state::TargetId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Minimum number of failed servers that can trigger distrust; a single failure proves nothing.
const LEAST: usize = 2;
/// Minimum duration of distrust, in check intervals of the server that triggered it.
const INTERVALS: u32 = 3;

/// Recent check failures on this node, and the resulting trust state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trust {
    /// Expiry of each recent failure, one check interval after it occurred.
    losses: BTreeMap<TargetId, Duration>,
    distrust: Option<Distrust>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Distrust {
    /// Earliest time at which the distrust can end.
    until: Duration,
    /// Servers whose failures caused or followed the distrust.
    lost: BTreeSet<TargetId>,
}

impl Trust {
    /// Returns whether this node trusts its own checks.
    pub fn holds(&self) -> bool {
        self.distrust.is_none()
    }

    /// Returns whether `target` contributed to the current distrust. This node keeps checking such
    /// servers.
    pub fn doubts(&self, target: TargetId) -> bool {
        self.distrust.as_ref().is_some_and(|distrust| distrust.lost.contains(&target))
    }

    /// Records the failure of one of the `duties` servers that this node probes. Returns true if
    /// distrust begins.
    pub fn lose(&mut self, target: TargetId, inter: Duration, duties: usize, now: Duration) -> bool {
        self.losses.retain(|_, until| *until > now);
        self.losses.insert(target, now + inter);
        if !self.holds() {
            if let Some(distrust) = &mut self.distrust {
                distrust.lost.insert(target);
            }
            return false;
        }
        let begins = self.losses.len() >= LEAST && self.losses.len() * 2 > duties;
        if begins {
            let lost = std::mem::take(&mut self.losses).into_keys().collect();
            self.distrust = Some(Distrust { until: now + inter * INTERVALS, lost });
        }
        begins
    }

    /// Re-evaluates the distrust and returns true if it ends. `lost` reports whether a server still
    /// fails locally without being ruled down.
    pub fn look(&mut self, lost: impl Fn(TargetId) -> bool, now: Duration) -> bool {
        let Some(distrust) = self.distrust.as_mut().filter(|distrust| distrust.until <= now) else {
            return false;
        };
        let before = distrust.lost.len();
        let still = distrust.lost.iter().filter(|target| lost(**target)).count();
        let ends = still * 2 <= before;
        if ends {
            self.distrust = None;
        }
        ends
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
    fn more_than_half_within_an_interval_is_too_much() {
        let mut trust = Trust::default();
        assert!(!trust.lose(TargetId(1), INTER, 3, at(0)));
        assert!(!trust.lose(TargetId(2), INTER, 3, at(2500)), "the first is forgotten");
        assert!(trust.lose(TargetId(3), INTER, 3, at(3000)));
        assert!(!trust.holds() && trust.doubts(TargetId(2)) && !trust.doubts(TargetId(1)));
        // Distrust lasts until half of the failed servers have recovered.
        assert!(!trust.look(|_| false, at(4000)), "not so soon");
        assert!(!trust.look(|_| true, at(9000)));
        assert!(trust.look(|target| target == TargetId(2), at(9001)));
        assert!(trust.holds());
    }

    #[test]
    fn a_single_server_proves_nothing() {
        let mut trust = Trust::default();
        assert!(!trust.lose(TargetId(1), INTER, 1, at(0)) && !trust.lose(TargetId(1), INTER, 1, at(1)));
        assert!(trust.holds());
    }
}
