//! Tracks when problems begin and end, for the timeline of events.
//!
//! An *episode* lasts from a problem's first occurrence until it has been absent for [`SETTLE_TIME`]. A problem that
//! comes and goes is therefore logged once.

use lb_proxy::base::problems::Problem;
use lb_wire::timeline;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Time for which a problem must be absent to be over.
const SETTLE_TIME: Duration = Duration::from_secs(30);

struct Episode {
    /// Unix time of its start.
    since: u64,
    last_change: Option<String>,
    last_found: Instant,
}

/// The episodes by code and object.
#[derive(Default)]
pub(super) struct Episodes(HashMap<(String, String), Episode>);

impl Episodes {
    /// Sets the last change before each problem, and its start if it has none. Returns those that begin an episode.
    pub(super) fn record(&mut self, found: &mut [Problem], now: Instant, unix_seconds: u64) -> Vec<Problem> {
        let mut begun = Vec::new();
        for problem in found {
            let episode = self.0.entry((problem.code.clone(), problem.object.clone())).or_insert_with(|| {
                begun.push(problem.clone());
                let since = problem.since.unwrap_or(unix_seconds);
                Episode { since, last_change: timeline::last_change_until(since), last_found: now }
            });
            episode.last_found = now;
            problem.since.get_or_insert(episode.since);
            problem.last_change.clone_from(&episode.last_change);
        }
        begun
    }

    /// Removes the episodes that are over, and returns their codes and objects.
    pub(super) fn take_ended(&mut self, now: Instant) -> Vec<(String, String)> {
        self.0.extract_if(|_, episode| now - episode.last_found >= SETTLE_TIME).map(|(key, _)| key).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lb_proxy::base::problems::codes::BACKEND_QUEUE;

    #[test]
    fn a_problem_that_comes_and_goes_is_one_episode() {
        let start = Instant::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let mut episodes = Episodes::default();
        for seconds in [0, 25, 50] {
            assert!(episodes.take_ended(at(seconds)).is_empty());
            let mut found = [Problem::warning(BACKEND_QUEUE, "app", "Requests wait.")];
            let begun = episodes.record(&mut found, at(seconds), seconds);
            assert_eq!(begun.is_empty(), seconds > 0);
            assert_eq!(found[0].since, Some(0));
        }
        assert_eq!(episodes.take_ended(at(80)).len(), 1);
    }
}
