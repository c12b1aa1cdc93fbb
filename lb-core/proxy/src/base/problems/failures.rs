//! Raises a problem while the calls to an auxiliary service, such as an SPOE agent, keep failing.

use super::{Problem, Raised};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Number of successes that make up for one failure.
const FAILURE_WEIGHT: u32 = 15;
/// The debt from which failures are a problem, if they span `MIN_DURATION`.
const MIN_DEBT: u32 = 5 * FAILURE_WEIGHT;
const MIN_DURATION: Duration = Duration::from_secs(4);
const MAX_DEBT: u32 = 100 * FAILURE_WEIGHT;
/// Time without a failure after which one success ends the problem.
const RECOVERY_TIME: Duration = Duration::from_secs(10);
/// Time for which the problem stays listed without any call, as in a plan that only old sessions keep alive.
const IDLE_TIME: Duration = Duration::from_secs(120);

/// The recent results of the calls to one service. While the service is healthy, a call takes no lock.
#[derive(Debug, Default)]
pub struct FailureWatch {
    has_episode: AtomicBool,
    episode: Mutex<Option<Episode>>,
}

#[derive(Debug)]
struct Episode {
    first_failure: Instant,
    last_failure: Instant,
    /// Number of successes that would end the episode.
    debt: u32,
    raised: Option<Raised>,
}

impl FailureWatch {
    pub fn record_success(&self, now: Instant) {
        if !self.has_episode.load(Relaxed) {
            return;
        }
        let mut current = self.episode.lock();
        let Some(episode) = current.as_mut() else { return };
        episode.debt = episode.debt.saturating_sub(1);
        if episode.debt == 0 || now.saturating_duration_since(episode.last_failure) >= RECOVERY_TIME {
            *current = None;
            self.has_episode.store(false, Relaxed);
        }
    }

    pub fn record_failure(&self, now: Instant, describe: impl FnOnce() -> Problem) {
        let mut current = self.episode.lock();
        self.has_episode.store(true, Relaxed);
        let episode =
            current.get_or_insert(Episode { first_failure: now, last_failure: now, debt: 0, raised: None });
        episode.last_failure = now;
        episode.debt = (episode.debt + FAILURE_WEIGHT).min(MAX_DEBT);
        if episode.debt >= MIN_DEBT && now.saturating_duration_since(episode.first_failure) >= MIN_DURATION {
            episode.raised.get_or_insert_with(|| describe().raise()).expire_after(IDLE_TIME);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::codes::SERVICE_FAILING;
    use super::*;

    /// Makes ten calls per second for a minute. Returns the numbers of those after which the problem is listed.
    fn listed(fails: fn(u32) -> bool) -> Vec<u32> {
        let watch = FailureWatch::default();
        let start = Instant::now();
        let mut listed = Vec::new();
        for call in 0..600 {
            let now = start + Duration::from_millis(100) * call;
            if fails(call) {
                watch.record_failure(now, || Problem::warning(SERVICE_FAILING, "agent", ""));
            } else {
                watch.record_success(now);
            }
            if watch.episode.lock().as_ref().is_some_and(|episode| episode.raised.is_some()) {
                listed.push(call);
            }
        }
        listed
    }

    #[test]
    fn rare_failures_and_a_restart_are_no_problem() {
        assert!(listed(|call| call % 50 == 1).is_empty());
        assert!(listed(|call| call < 30).is_empty());
    }

    #[test]
    fn lasting_failures_are_listed_without_a_gap_until_the_recovery() {
        assert_eq!(listed(|call| call <= 200), Vec::from_iter(40..300_u32));
        assert_eq!(listed(|call| call % 10 == 1), Vec::from_iter(101..600_u32));
    }
}
