//! Scheduling priorities of tests.

use std::process::Command;

/// Returns whether lb can give its Raft threads real-time priority.
#[must_use]
pub fn is_realtime_permitted() -> bool {
    Command::new("chrt").args(["--rr", "1", "true"]).output().is_ok_and(|output| output.status.success())
}
