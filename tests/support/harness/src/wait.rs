use std::{
    thread,
    time::{Duration, Instant},
};

/// Shortest and longest polling interval. The interval grows during a long wait, to leave CPU time for other
/// tests.
const MIN_INTERVAL: Duration = Duration::from_millis(2);
const MAX_INTERVAL: Duration = Duration::from_millis(25);

/// Polls `condition` for at most `limit`. Returns whether it became true.
#[must_use]
pub fn eventually(limit: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let start = Instant::now();
    loop {
        // Read the clock first. This guarantees one check of the condition after the deadline, even if the
        // thread is descheduled for a long time.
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
