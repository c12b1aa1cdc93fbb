//! Scheduling priorities of tests.

use std::process::Command;

/// Returns whether lb can give its Raft threads real-time priority.
#[must_use]
pub fn is_realtime_permitted() -> bool {
    Command::new("chrt").args(["--rr", "1", "true"]).output().is_ok_and(|output| output.status.success())
}

/// Lowers the calling thread, and the threads and processes that it starts later, to the priority of lb's reload
/// thread. Otherwise a test's own traffic starves its reloads on a busy machine.
pub fn match_reload_thread() {
    // 10 is `NICENESS` in src/process/reload.rs. A failure only makes the test slower.
    let _ = Command::new("renice").args(["10", "-p", &nix::unistd::gettid().to_string()]).output();
}
