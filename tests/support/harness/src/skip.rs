//! Reporting of tests that cannot run on this machine.
//!
//! Rust's test harness has no way to skip a test at run time. A test therefore prints a marker and returns, and
//! `./tests/run` counts it as skipped instead of passed. A test that fails after printing the marker still fails.

use crate::host::Need;
use std::fmt::Display;
use std::io::{self, Write};

/// Start of the line that marks a test as skipped. The reason follows.
pub const MARKER: &str = "SKIPPED: ";
/// Text that marks a test as having checked only lb. The test still counts as passed.
pub const UNCOMPARED_MARKER: &str = "NOT COMPARED WITH HAPROXY";

/// Marks the current test as skipped because a program is not installed. `./tests/run` groups skipped tests by
/// remedy if `reason` ends in `(REMEDY)` or `(REMEDY; REMEDY)`.
///
/// # Panics
/// Under `LB_DEMAND_TOOLS=1`, where every program must be present.
#[track_caller]
pub fn missing_tool(reason: impl Display) {
    assert!(!crate::debian::tools_required(), "LB_DEMAND_TOOLS=1: {reason}");
    because(reason);
}

/// Marks the current test as not compared with HAProxy.
///
/// # Panics
/// Under `LB_DEMAND_TOOLS=1`.
#[track_caller]
pub(crate) fn comparison(reason: impl Display) {
    assert!(!crate::debian::tools_required(), "LB_DEMAND_TOOLS=1: {reason}");
    let _ = io::stderr().write_all(format!("{UNCOMPARED_MARKER}: {reason}\n").as_bytes());
}

/// Marks the current test as skipped for a reason that installing a package cannot fix, such as a
/// missing kernel feature.
pub fn because(reason: impl Display) {
    // Unlike `eprintln!`, this bypasses output capture, so plain `cargo test` shows the line too.
    let _ = io::stderr().write_all(format!("{MARKER}{reason}\n").as_bytes());
}

/// Returns whether this machine meets all `needs`. If not, marks the current test as skipped.
///
/// # Panics
/// Under `LB_DEMAND_TOOLS=1`, if the test needs privileges and the user is not root.
#[must_use]
#[track_caller]
pub fn unless(needs: &[Need]) -> bool {
    let Some(missing) = needs.iter().find(|need| !need.is_met()) else { return true };
    if *missing == Need::Ipv6 || nix::unistd::geteuid().is_root() {
        because(format_args!("needs {missing}"));
    } else {
        missing_tool("needs root (sudo -E env PATH=\"$PATH\" ./tests/run)");
    }
    false
}
