//! Formats a human-readable comparison of lb's test results with those recorded from HAProxy.

use crate::conformance::wire::case::{Case, Side};
use crate::conformance::wire::outcome::Outcome;
use crate::conformance::wire::replay::Results;
use std::fmt::Write;

/// The test cases that ran, each with the difference, if any, between its result and the recorded HAProxy
/// behaviour.
pub(crate) struct Report<'a> {
    rows: Vec<(&'a Case, Option<String>)>,
}

impl<'a> Report<'a> {
    /// Compares the results with the recordings, omitting cases that did not run. Byte counts in
    /// log lines are only compared if `log_bytes` is set.
    pub(crate) fn new(
        side: Side,
        cases: impl IntoIterator<Item = &'a Case>,
        results: &Results,
        log_bytes: bool,
    ) -> Self {
        let compared =
            |outcome: &Outcome| if log_bytes { outcome.clone() } else { outcome.without_log_bytes() };
        let row = |case: &'a Case| {
            Some(match (results.get(&case.name)?, case.expected(side)) {
                (Err(why), _) => (case, Some(why.clone())),
                (Ok(_), None) => (case, Some("has no record".into())),
                (Ok(got), Some(expect)) => {
                    let (expect, got) = (compared(expect), compared(got));
                    (case, (got != expect).then(|| difference(&expect, &got)))
                }
            })
        };
        Self { rows: cases.into_iter().filter_map(row).collect() }
    }

    /// Returns the names of the test cases whose result matches the recording.
    pub(crate) fn matching(&self) -> impl Iterator<Item = &str> {
        self.rows.iter().filter(|(_, diff)| diff.is_none()).map(|(case, _)| case.name.as_str())
    }

    /// Returns a one-line count of the matching cases.
    pub(crate) fn summary(&self) -> String {
        format!("{} of {} cases match the record", self.matching().count(), self.rows.len())
    }

    /// Formats a diff for each mismatching case that `wanted` selects. Lines marked `-` show the expected
    /// outcome, and lines marked `+` the actual one.
    pub(crate) fn text(&self, wanted: impl Fn(&str) -> bool) -> String {
        let mut text = String::new();
        let mut last = "";
        for (case, diff) in &self.rows {
            if let Some(diff) = diff.as_ref().filter(|_| wanted(&case.name)) {
                // An error in a configuration file fails every case that uses the file, so print it only
                // for the first of consecutive cases.
                let shown = if diff == last && diff.starts_with("configs/") { "(the same)\n" } else { diff };
                let _ = writeln!(text, "== {} ({}): {}\n{shown}", case.name, case.config, case.doc.join(" "));
                last = diff;
            }
        }
        text
    }
}

/// Returns the differing lines, without the common prefix and suffix.
fn difference(expect: &Outcome, got: &Outcome) -> String {
    let (expect, got) = (expect.lines(), got.lines());
    let before = expect.iter().zip(&got).take_while(|(a, b)| a == b).count();
    let (expect, got) = (&expect[before..], &got[before..]);
    let behind = expect.iter().rev().zip(got.iter().rev()).take_while(|(a, b)| a == b).count();
    let lines = |sign: char, lines: &[String]| {
        lines[..lines.len() - behind].iter().map(|line| format!("{sign} {line}\n")).collect::<String>()
    };
    lines('-', expect) + &lines('+', got)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lb_harness::{End, Received};

    #[test]
    fn only_the_lines_that_differ_are_shown() {
        let outcome = |text: &str| Outcome {
            client: Received { bytes: text.into(), end: End::Open },
            ..Outcome::default()
        };
        assert_eq!(difference(&outcome("a\nb\nc\n"), &outcome("a\nx\nc\n")), "- | b\\n\n+ | x\\n\n");
    }
}
