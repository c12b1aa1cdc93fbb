//! Counts results and formats the runner's output.

use crate::execute::{Outcome, Run};
use crate::test::Test;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

#[derive(Debug, Default)]
struct Suite {
    unfinished: usize,
    passed: usize,
    failed: usize,
    skipped: usize,
    /// Sum of the durations of the suite's tests. This can exceed wall-clock time, because tests run in
    /// parallel.
    elapsed: Duration,
    cpu: Duration,
}

/// Test results collected so far.
#[derive(Debug, Default)]
pub struct Report {
    suites: BTreeMap<String, Suite>,
    ignored: usize,
    failures: Vec<String>,
    /// Names of the skipped tests, by reason.
    skips: BTreeMap<String, Vec<String>>,
}

impl Report {
    /// Creates an empty report for a run of `tests`. `ignored` is the number of ignored tests that the run
    /// leaves out.
    pub fn new(tests: &[Test], ignored: usize) -> Self {
        let mut report = Self { ignored, ..Self::default() };
        for test in tests {
            report.suites.entry(test.suite().into()).or_default().unfinished += 1;
        }
        report
    }

    /// Records a test's result and returns the text to print. That text includes the test's output if it
    /// failed, and the suite's totals if this was the suite's last test.
    pub fn record(&mut self, test: &Test, run: &Run, verbose: bool) -> String {
        let suite = self.suites.entry(test.suite().into()).or_default();
        suite.unfinished = suite.unfinished.saturating_sub(1);
        suite.elapsed += run.elapsed;
        suite.cpu += run.cpu;
        let verdict = match &run.outcome {
            Outcome::Passed => {
                suite.passed += 1;
                "passed"
            }
            Outcome::Failed(reason) => {
                suite.failed += 1;
                self.failures.push(format!("{} ({reason})", test.name));
                "FAILED"
            }
            Outcome::Skipped(reason) => {
                suite.skipped += 1;
                self.skips.entry(reason.clone()).or_default().push(test.name.clone());
                "skipped"
            }
        };
        let mut text = String::new();
        if verbose || matches!(run.outcome, Outcome::Failed(_)) {
            let (name, output) = (&test.name, run.output.trim());
            let _ = writeln!(text, "---- {verdict} {name} in {}\n{output}\n", times(run.elapsed, run.cpu));
        }
        if suite.unfinished == 0 {
            let Suite { passed, failed, skipped, elapsed, cpu, .. } = *suite;
            let counts = format!("{passed:4} ok {failed:3} failed {skipped:3} skipped");
            let _ = writeln!(text, "{:20} {counts}   {}", test.suite(), times(elapsed, cpu));
        }
        text
    }

    /// Lists the skipped and failed tests. The last line holds the totals.
    pub fn summary(&self, build_time: Duration, run_time: Duration) -> String {
        let mut text = String::from("\n");
        for (reason, names) in &self.skips {
            let more = if names.len() > 1 { format!(" and {} more", names.len() - 1) } else { String::new() };
            let _ = writeln!(text, "skipped {}{more}: {reason}", names.first().map_or("", String::as_str));
        }
        for failure in &self.failures {
            let _ = writeln!(text, "FAILED {failure}");
        }
        let total = |count: fn(&Suite) -> usize| self.suites.values().map(count).sum::<usize>();
        let _ = writeln!(
            text,
            "{} passed, {} failed, {} skipped, {} ignored; built in {} s, ran in {} s",
            total(|suite| suite.passed),
            total(|suite| suite.failed),
            total(|suite| suite.skipped),
            self.ignored,
            build_time.as_secs(),
            run_time.as_secs()
        );
        text
    }

    /// Returns whether every test finished and none failed.
    pub fn is_success(&self) -> bool {
        self.suites.values().all(|suite| suite.unfinished + suite.failed == 0)
    }
}

fn times(elapsed: Duration, cpu: Duration) -> String {
    format!("{:5.1} s, {:5.1} s CPU", elapsed.as_secs_f64(), cpu.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_tests_are_counted_apart_and_a_failure_fails_the_run() {
        let tests = ["a::one", "a::two", "b::three"].map(|name| Test::shell(name, ""));
        let second = Duration::from_secs(1);
        let run = |outcome| Run { outcome, output: "details".into(), elapsed: second, cpu: second / 2 };
        let mut report = Report::new(&tests, 4);
        assert_eq!(report.record(&tests[0], &run(Outcome::Passed), false), "");
        let line = report.record(&tests[1], &run(Outcome::Skipped("no tool".into())), false);
        assert_eq!(line, "a                       1 ok   0 failed   1 skipped     2.0 s,   1.0 s CPU\n");
        assert!(
            report.record(&tests[2], &run(Outcome::Failed("status 1".into())), false).contains("details")
        );
        assert!(!report.is_success());
        assert_eq!(
            report.summary(second, 2 * second),
            "\nskipped a::two: no tool\nFAILED b::three (status 1)\n\
             1 passed, 1 failed, 1 skipped, 4 ignored; built in 1 s, ran in 2 s\n"
        );
    }
}
