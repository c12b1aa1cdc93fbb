//! Decides which test starts next.

use crate::options::JOBS_PER_CORE;
use crate::test::{Phase, Test};

/// The tests of one phase that wait to start or are running.
#[derive(Debug)]
pub struct Schedule<'a> {
    waiting: Vec<&'a Test>,
    running: Vec<&'a Test>,
    cores: usize,
}

impl<'a> Schedule<'a> {
    /// Schedules those of `tests` that belong to `phase`. `has_realtime` is whether lb may use real-time scheduling.
    pub fn new(tests: &'a [Test], phase: Phase, jobs: usize, has_realtime: bool) -> Self {
        let mut waiting: Vec<&Test> = tests.iter().filter(|test| test.phase(has_realtime) == phase).collect();
        waiting.sort_by_cached_key(|test| (!test.is_cpu_bound(), test.start_order()));
        Self { waiting, running: Vec::new(), cores: jobs.div_ceil(JOBS_PER_CORE) }
    }

    /// Returns a test that may start now, if any, and counts it as running. `limit` is the number of tests for which the
    /// CPUs have room.
    pub fn start(&mut self, limit: usize) -> Option<&'a Test> {
        if self.running.len() >= limit {
            return None;
        }

        // CPU-bound tests get half of the cores while there are others, whose waits they fill.
        let has_others = self.running.iter().chain(&self.waiting).any(|test| !test.is_cpu_bound());
        let cores = if has_others { self.cores.div_ceil(2) } else { self.cores };
        let has_free_core = self.running.iter().filter(|test| test.is_cpu_bound()).count() < cores;

        let index = self.waiting.iter().position(|test| has_free_core || !test.is_cpu_bound())?;
        let test = self.waiting.remove(index);
        self.running.push(test);
        Some(test)
    }

    /// Records the end of a test that [`Self::start`] returned.
    pub fn finish(&mut self, test: &Test) {
        self.running.retain(|running| !std::ptr::eq(*running, test));
    }

    /// Returns the number of running tests.
    pub fn running(&self) -> usize {
        self.running.len()
    }

    /// Returns whether no test is waiting or running.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.running.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAVY: &str = "lb_cluster::suites::sim::tests::a";

    /// Returns the tests that start together, if each round ends before the next begins.
    fn rounds(names: &[&str], phase: Phase, limit: usize, has_realtime: bool) -> Vec<Vec<String>> {
        let tests: Vec<Test> = names.iter().map(|name| Test::shell(name, "")).collect();
        let mut schedule = Schedule::new(&tests, phase, 2 * JOBS_PER_CORE, has_realtime);
        let mut rounds = Vec::new();
        while !schedule.is_empty() {
            let started: Vec<&Test> = std::iter::from_fn(|| schedule.start(limit)).collect();
            for test in &started {
                schedule.finish(test);
            }
            rounds.push(started.iter().map(|test| test.name.clone()).collect());
        }
        rounds
    }

    #[test]
    fn cpu_bound_tests_leave_room_for_the_others() {
        let names = ["a::b", HEAVY, HEAVY, HEAVY, HEAVY, "cluster::c"];
        let expected = [vec![HEAVY, "cluster::c", "a::b"], vec![HEAVY, HEAVY], vec![HEAVY]];
        assert_eq!(rounds(&names, Phase::Busy, 9, true), expected);
    }

    #[test]
    fn only_the_load_limits_clusters() {
        let rounds = rounds(&["cluster::c"; 9], Phase::Busy, 7, true);
        assert_eq!(rounds.iter().map(Vec::len).collect::<Vec<_>>(), [7, 2]);
    }

    #[test]
    fn each_test_has_one_phase() {
        let names = ["regression::ssl/ssl_reuse.vtc", "reloads::no_request_fails", "cluster::c", "a::b"];
        let [alone, sensitive, cluster, light] = names;
        let phases = |has_realtime| Phase::ALL.map(|phase| rounds(&names, phase, 9, has_realtime).concat());
        assert_eq!(phases(true), [vec![cluster, light], vec![sensitive], vec![alone]]);
        assert_eq!(phases(false), [vec![light], vec![cluster, sensitive], vec![alone]]);
    }
}
