//! Reads and updates `passing.txt`, the list of HAProxy's regression tests that lb must keep passing.

use std::collections::BTreeSet;
use std::fs;
use std::io;

use lb_harness::suite::Outcomes;
use lb_harness::vtest::Outcome;

/// Path of `passing.txt`, which holds one test name per line, in sorted order. `#` starts a comment.
const FILE: &str = concat!(env!("LB_ROOT"), "/tests/suites/conformance/regression/passing.txt");

const HEADING: &str =
    "# HAProxy's regression tests that lb passes. Rewritten by `just compare regression --update`.\n";

/// Names of the tests that must pass.
#[derive(Debug, Default)]
pub(crate) struct Ratchet(BTreeSet<String>);

impl Ratchet {
    /// Reads `passing.txt`.
    pub(crate) fn read() -> io::Result<Ratchet> {
        let text = fs::read_to_string(FILE)?;
        let names = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        Ok(Ratchet(names.map(str::to_owned).collect()))
    }

    /// Returns the names of the tests that must pass.
    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.0.iter()
    }

    /// Returns whether the test `name` must pass.
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.contains(name)
    }

    /// Returns the tests in `passing.txt` that failed, were skipped or did not run. Considers only the
    /// names that `wanted` accepts.
    pub(crate) fn regressions(&self, outcomes: &Outcomes, wanted: impl Fn(&str) -> bool) -> Vec<String> {
        let lost = |name: &&String| wanted(name) && outcomes.get(*name) != Some(&Outcome::Passed);
        self.0.iter().filter(lost).cloned().collect()
    }

    /// Rewrites `passing.txt` with the tests that passed, keeping its existing entries for tests that were
    /// not run.
    pub(crate) fn write(&self, outcomes: &Outcomes) -> io::Result<()> {
        let passed =
            outcomes.iter().filter(|(_, outcome)| **outcome == Outcome::Passed).map(|(name, _)| name);
        let not_run = self.0.iter().filter(|name| !outcomes.contains_key(*name));
        let names: BTreeSet<&String> = passed.chain(not_run).collect();
        let lines: String = names.into_iter().map(|name| format!("{name}\n")).collect();
        fs::write(FILE, format!("{HEADING}{lines}"))
    }
}
