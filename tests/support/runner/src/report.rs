//! Counts results and formats the runner's output.

use crate::execute::{Outcome, Run};
use crate::options::Verbosity;
use crate::test::Test;
use lb_harness::oracle;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::time::Duration;

/// Start of the remedies that the summary merges into one command.
const INSTALL: &str = "apt-get install";
/// Starts of all remedies. Other text in parentheses, such as an error number, is part of the reason.
const REMEDIES: [&str; 3] = [INSTALL, "tests/", "sudo "];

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
    extended: usize,
    /// Number of the passed tests that were not compared with HAProxy.
    uncompared: usize,
    failures: Vec<String>,
    /// Number of skipped tests by remedy. A test with two remedies counts for both.
    remedies: BTreeMap<String, usize>,
    /// Debian packages that skipped tests need.
    packages: BTreeSet<String>,
    /// Number of the skipped tests that name no remedy, by reason.
    reasons: BTreeMap<String, usize>,
}

impl Report {
    /// Creates an empty report for a run of `tests`. `ignored` and `extended` are the numbers of such tests
    /// that the run leaves out.
    pub fn new(tests: &[Test], ignored: usize, extended: usize) -> Self {
        let mut report = Self { ignored, extended, ..Self::default() };
        for test in tests {
            report.suites.entry(test.suite().into()).or_default().unfinished += 1;
        }
        report
    }

    /// Records a test's result and returns the text to print. That text includes the test's output if it
    /// failed, and the suite's totals if this was the suite's last test and `verbosity` includes them.
    pub fn record(&mut self, test: &Test, run: &Run, verbosity: Verbosity) -> String {
        let mut note = String::new();
        if let Outcome::Skipped(reason) = &run.outcome {
            self.count_skip(reason);
            note = format!(": {reason}");
        }

        let suite = self.suites.entry(test.suite().into()).or_default();
        suite.unfinished = suite.unfinished.saturating_sub(1);
        suite.elapsed += run.elapsed;
        suite.cpu += run.cpu;
        let verdict = match &run.outcome {
            Outcome::Passed | Outcome::PassedUncompared => {
                suite.passed += 1;
                if run.outcome == Outcome::PassedUncompared {
                    self.uncompared += 1;
                }
                "passed"
            }
            Outcome::Failed(reason) => {
                suite.failed += 1;
                self.failures.push(format!("{} ({reason})", test.name));
                "FAILED"
            }
            Outcome::Skipped(_) => {
                suite.skipped += 1;
                "skipped"
            }
        };

        let mut text = String::new();
        let has_failed = matches!(run.outcome, Outcome::Failed(_));
        if has_failed || verbosity >= Verbosity::Results {
            let _ = writeln!(text, "---- {verdict} {} in {}{note}", test.name, times(run.elapsed, run.cpu));
        }
        if has_failed || verbosity == Verbosity::Output {
            let _ = writeln!(text, "{}\n", run.output.trim());
        }
        if suite.unfinished == 0 && verbosity >= Verbosity::Suites {
            let Suite { passed, failed, skipped, elapsed, cpu, .. } = *suite;
            let counts = format!("{passed:4} ok {failed:3} failed {skipped:3} skipped");
            let _ = writeln!(text, "{:20} {counts}   {}", test.suite(), times(elapsed, cpu));
        }
        text
    }

    /// Counts a skipped test. `reason` has the form that `lb_harness::skip::missing_tool` describes.
    fn count_skip(&mut self, reason: &str) {
        let ending = reason.strip_suffix(')').and_then(|rest| rest.rsplit_once(" (")).map(|(_, end)| end);
        let Some(remedies) = ending.filter(|end| REMEDIES.iter().any(|start| end.starts_with(start))) else {
            *self.reasons.entry(reason.into()).or_default() += 1;
            return;
        };
        for mut remedy in remedies.split("; ") {
            if let Some(packages) = remedy.strip_prefix(INSTALL) {
                self.packages.extend(packages.split_whitespace().map(String::from));
                remedy = INSTALL;
            }
            *self.remedies.entry(remedy.into()).or_default() += 1;
        }
    }

    /// Counts the tests that did not run in full, and lists the failed ones. The last line holds the totals.
    pub fn summary(&self, build_time: Duration, run_time: Duration) -> String {
        let mut text = String::from("\n");
        let mut line = |count: usize, what: &str| {
            if count > 0 {
                let _ = writeln!(text, "{count:4} {what}");
            }
        };
        line(self.extended, "slow or third-party tests left out; to run them: ./tests/run --all");
        let uncompared =
            format!("passed on lb but not compared with HAProxy; to compare: {}", oracle::SCRIPT);
        line(self.uncompared, &uncompared);
        for (remedy, count) in &self.remedies {
            let mut command = vec![remedy.as_str()];
            if remedy == INSTALL {
                command.extend(self.packages.iter().map(String::as_str));
            }
            line(*count, &format!("skipped; to run them: {}", command.join(" ")));
        }
        let reasons: Vec<&str> = self.reasons.keys().map(String::as_str).collect();
        line(self.reasons.values().sum(), &format!("skipped: {}", reasons.join("; ")));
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

    /// Returns the number of tests that are running or waiting.
    pub fn unfinished(&self) -> usize {
        self.suites.values().map(|suite| suite.unfinished).sum()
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

    const SECOND: Duration = Duration::from_secs(1);

    fn run(outcome: Outcome) -> Run {
        Run { outcome, output: "details".into(), elapsed: SECOND, cpu: SECOND / 2 }
    }

    #[test]
    fn skipped_tests_are_counted_apart_and_a_failure_fails_the_run() {
        let tests = ["a::one", "a::two", "b::three"].map(|name| Test::shell(name, ""));
        let mut report = Report::new(&tests, 4, 0);
        let mut record =
            |test: &Test, outcome: Outcome| report.record(test, &run(outcome), Verbosity::Suites);
        assert_eq!(record(&tests[0], Outcome::Passed), "");
        let line = record(&tests[1], Outcome::Skipped("no (os error 1)".into()));
        assert_eq!(line, "a                       1 ok   0 failed   1 skipped     2.0 s,   1.0 s CPU\n");
        assert!(record(&tests[2], Outcome::Failed("status 1".into())).contains("details"));
        assert!(!report.is_success());
        assert_eq!(
            report.summary(SECOND, 2 * SECOND),
            "\n   1 skipped: no (os error 1)\nFAILED b::three (status 1)\n\
             1 passed, 1 failed, 1 skipped, 4 ignored; built in 1 s, ran in 2 s\n"
        );
    }

    #[test]
    fn the_summary_has_one_line_per_remedy() {
        let tests = ["a::b"; 4].map(|name| Test::shell(name, ""));
        let mut report = Report::new(&tests, 0, 7);
        report.record(&tests[0], &run(Outcome::PassedUncompared), Verbosity::Quiet);
        for reason in ["x (tests/oracle)", "y (tests/oracle; apt-get install c b)", "z (apt-get install a b)"]
        {
            let text = report.record(&tests[0], &run(Outcome::Skipped(reason.into())), Verbosity::Results);
            assert!(text.starts_with(&format!("---- skipped a::b in   1.0 s,   0.5 s CPU: {reason}\n")));
            assert!(!text.contains("details"));
        }
        assert!(report.is_success());
        let summary = report.summary(SECOND, SECOND);
        assert_eq!(
            summary.trim().lines().map(str::trim).collect::<Vec<_>>(),
            [
                "7 slow or third-party tests left out; to run them: ./tests/run --all",
                "1 passed on lb but not compared with HAProxy; to compare: tests/oracle",
                "2 skipped; to run them: apt-get install a b c",
                "2 skipped; to run them: tests/oracle",
                "1 passed, 0 failed, 3 skipped, 0 ignored; built in 1 s, ran in 1 s",
            ]
        );
    }
}
