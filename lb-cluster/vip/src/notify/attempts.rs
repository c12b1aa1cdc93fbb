//! Decides when to retry the `notify` command and when to run `notify-verify`. No I/O.
//!
//! In a cloud, `notify` calls the provider's API to move the address to this node, and `notify-verify` checks
//! periodically that it is still assigned here. A failure of either repeats `notify` after a growing delay. Several
//! failures in a row are reported as [`Progress::Failing`], so that another node takes over.

use super::Notice;
use super::contest::ReclaimBackoff;
use lb_wire::backoff::Backoff;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Initial and maximum delay before a failed command is repeated.
const RETRY_DELAY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(16));
/// Number of consecutive failures of `notify` or `notify-verify` after which another node should take over
/// the VIPs.
const MAX_FAILURES: u32 = 3;
/// Replaces [`MAX_FAILURES`] once the address was assigned to this node. Failures then more likely mean an outage of
/// the provider's API than a lost address, so they are tolerated for at least 63 s. A limit is still needed, because a
/// program may report both with the same exit code.
const MAX_FAILURES_AFTER_SUCCESS: u32 = 8;

/// Status of the `notify` command that runs after this node has acquired the VIPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    Pending,
    /// The `notify` command has succeeded, and so has `notify-verify` if it is configured.
    Succeeded,
    /// The `notify` or `notify-verify` command keeps failing.
    Failing,
}

/// One run of the `notify` or `notify-verify` command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Job {
    Notify(Notice),
    /// Runs the `notify-verify` command, which checks that the VIPs' traffic reaches this node. The value
    /// is the Raft term in which this node acquired the VIPs.
    Verify(u64),
}

impl Job {
    pub(super) fn term(self) -> u64 {
        let (Self::Notify(Notice { term, .. }) | Self::Verify(term)) = self;
        term
    }
}

/// Result of a [`Job`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Success,
    Failure,
    /// The command could not determine where the address is, for example because a cloud's API is down.
    Unknown,
}

/// A job and the delay before it runs.
type NextJob = (Job, Duration);

/// Counts the failures of the `notify` and `notify-verify` commands since this node acquired the VIPs, and
/// schedules their next run.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    /// Interval between runs of the `notify-verify` command, if one is configured.
    verify_interval: Option<Duration>,
    failures: u32,
    /// Whether [`Progress::Succeeded`] was reported since this node acquired the VIPs. It raises the failure limit.
    was_confirmed: bool,
    /// Whether the address is assigned to this node, according to the last run with a known outcome.
    is_assigned: bool,
    /// Number of runs with an unknown outcome since that success.
    unknown_outcomes: u32,
    /// Delays taking a lost address back while the other node of a two-node cluster may be serving it.
    pub(super) reclaim_backoff: ReclaimBackoff,
}

impl Attempts {
    pub(super) fn new(verify_interval: Option<Duration>) -> Self {
        Self { verify_interval, ..Self::default() }
    }

    /// Resets the failure count, because the `notify` command is about to run for a new acquisition or
    /// release of the VIPs.
    pub(super) fn reset(&mut self) {
        self.failures = 0;
        self.was_confirmed = false;
        self.is_assigned = false;
        self.unknown_outcomes = 0;
        self.reclaim_backoff.reset();
    }

    /// Returns whether recent runs could not confirm the address, so that this node relies on an earlier success.
    pub(super) fn is_unverified(&self) -> bool {
        let are_failures_tolerated = (MAX_FAILURES..self.max_failures()).contains(&self.failures);
        self.unknown_outcomes > 0 || are_failures_tolerated
    }

    fn max_failures(&self) -> u32 {
        if self.was_confirmed { MAX_FAILURES_AFTER_SUCCESS } else { MAX_FAILURES }
    }

    /// Records the result of a `notify` or `notify-verify` run. Returns the status to report, if any, and the
    /// next command to run, if any. The status is tagged with the Raft term in which this node acquired the
    /// VIPs.
    pub(super) fn finish(
        &mut self,
        job: Job,
        outcome: Outcome,
        now: Duration,
    ) -> (Option<(u64, Progress)>, Option<NextJob>) {
        // Never retry `notify` after releasing the VIPs. The next holder may already have routed them to
        // itself, and a late retry could undo that.
        if matches!(job, Job::Notify(Notice { acquired: false, .. })) {
            return (None, None);
        }

        // The address is probably still here, and another node would depend on the same API to move it.
        if outcome == Outcome::Unknown && self.is_assigned {
            let delay = RETRY_DELAY.nth(self.unknown_outcomes);
            self.unknown_outcomes = self.unknown_outcomes.saturating_add(1);
            return (None, Some((job, delay)));
        }

        // An unknown outcome shows that the program distinguishes API outages from failures. Any earlier failure
        // was therefore a real loss of the address, and the higher failure limit no longer applies.
        if outcome == Outcome::Unknown {
            self.was_confirmed = false;
        }
        let succeeded = outcome == Outcome::Success;
        self.is_assigned = succeeded;
        self.unknown_outcomes = 0;

        let term = job.term();
        if let Job::Verify(_) = job
            && let Some(interval) = self.verify_interval
        {
            if succeeded {
                self.reclaim_backoff.record_success(now, interval);
            } else if !self.reclaim_backoff.try_reclaim(now) {
                // Leave the address to the peer for now, and only verify again.
                return (Some((term, Progress::Pending)), Some((job, interval)));
            }
        }

        if !succeeded {
            let delay = RETRY_DELAY.nth(self.failures);
            self.failures = self.failures.saturating_add(1);
            let progress =
                if self.failures < self.max_failures() { Progress::Pending } else { Progress::Failing };
            return (Some((term, progress)), Some((Job::Notify(Notice { acquired: true, term }), delay)));
        }

        if matches!(job, Job::Notify(_)) && self.verify_interval.is_some() {
            return (None, Some((Job::Verify(term), Duration::ZERO)));
        }
        self.failures = 0;
        self.was_confirmed = true;
        (
            Some((term, Progress::Succeeded)),
            self.verify_interval.map(|interval| (Job::Verify(term), interval)),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACQUIRE: Job = Job::Notify(Notice { acquired: true, term: 7 });
    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn failed_acquisition_is_repeated_with_backoff() {
        let mut attempts = Attempts::new(None);
        for (progress, seconds) in [(Progress::Pending, 1), (Progress::Pending, 2), (Progress::Failing, 4)] {
            assert_eq!(
                attempts.finish(ACQUIRE, Outcome::Failure, SECOND),
                (Some((7, progress)), Some((ACQUIRE, SECOND * seconds)))
            );
        }
        assert_eq!(
            attempts.finish(ACQUIRE, Outcome::Success, SECOND),
            (Some((7, Progress::Succeeded)), None)
        );
        assert_eq!(
            attempts.finish(Job::Notify(Notice { acquired: false, term: 7 }), Outcome::Failure, SECOND),
            (None, None)
        );
    }

    #[test]
    fn move_succeeds_only_once_it_is_verified() {
        let mut attempts = Attempts::new(Some(SECOND * 30));
        for progress in [Progress::Pending, Progress::Pending, Progress::Failing] {
            assert_eq!(
                attempts.finish(ACQUIRE, Outcome::Success, SECOND),
                (None, Some((Job::Verify(7), Duration::ZERO)))
            );
            assert_eq!(attempts.finish(Job::Verify(7), Outcome::Failure, SECOND).0, Some((7, progress)));
        }
        let verified = (Some((7, Progress::Succeeded)), Some((Job::Verify(7), SECOND * 30)));
        assert_eq!(attempts.finish(Job::Verify(7), Outcome::Success, SECOND), verified);
    }

    #[test]
    fn api_outage_does_not_count_against_an_assigned_address() {
        let verify = Job::Verify(7);
        let mut attempts = Attempts::new(Some(SECOND * 30));
        attempts.finish(ACQUIRE, Outcome::Success, SECOND);
        for seconds in [1, 2, 4, 8, 16, 16] {
            let result = attempts.finish(verify, Outcome::Unknown, SECOND);
            assert_eq!(result, (None, Some((verify, SECOND * seconds))));
            assert!(attempts.is_unverified());
        }
        attempts.finish(verify, Outcome::Success, SECOND);
        assert!(!attempts.is_unverified());
    }

    #[test]
    fn confirmed_holder_keeps_its_rank_through_a_minute_of_failures() {
        let mut attempts = Attempts::new(Some(SECOND * 30));
        attempts.finish(Job::Verify(7), Outcome::Success, SECOND);
        attempts.finish(Job::Verify(7), Outcome::Failure, SECOND);
        for seconds in [2, 4, 8, 16, 16, 16] {
            let result = attempts.finish(ACQUIRE, Outcome::Failure, SECOND);
            assert_eq!(result, (Some((7, Progress::Pending)), Some((ACQUIRE, SECOND * seconds))));
        }
        assert!(attempts.is_unverified());

        assert_eq!(attempts.finish(ACQUIRE, Outcome::Failure, SECOND).0, Some((7, Progress::Failing)));
        assert!(!attempts.is_unverified());
    }

    #[test]
    fn api_outage_counts_after_a_loss_and_in_a_new_lease() {
        let mut attempts = Attempts::new(Some(SECOND * 30));
        attempts.finish(ACQUIRE, Outcome::Success, SECOND);
        attempts.finish(Job::Verify(7), Outcome::Failure, SECOND);
        for progress in [Progress::Pending, Progress::Failing] {
            assert_eq!(attempts.finish(ACQUIRE, Outcome::Unknown, SECOND).0, Some((7, progress)));
        }

        attempts.finish(ACQUIRE, Outcome::Success, SECOND);
        attempts.reset();
        assert_eq!(attempts.finish(ACQUIRE, Outcome::Unknown, SECOND).0, Some((7, Progress::Pending)));
    }
}
