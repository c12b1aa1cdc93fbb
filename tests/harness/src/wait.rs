use std::{
    thread,
    time::{Duration, Instant},
};

/// Bounds of the polling interval, which grows with the time waited so that concurrent tests leave the CPU free.
const MIN_INTERVAL: Duration = Duration::from_millis(2);
const MAX_INTERVAL: Duration = Duration::from_millis(25);

/// Polls `condition` for at most `limit`. Returns whether it became true.
#[must_use]
pub fn eventually(limit: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let start = Instant::now();
    loop {
        // Read the clock before checking the condition, so that a thread that was descheduled past the
        // deadline still makes one last check.
        let waited = start.elapsed();
        if condition() {
            return true;
        }
        if waited >= limit {
            return false;
        }
        thread::sleep((waited / 10).clamp(MIN_INTERVAL, MAX_INTERVAL));
    }
}
