use std::{
    thread,
    time::{Duration, Instant},
};

/// Interval between retries of an action.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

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

/// Polls `done` for at most `limit` and returns whether it became true. Repeats the action every
/// three seconds, because on a busy machine it may have no effect.
#[must_use]
pub fn retry_until(limit: Duration, mut action: impl FnMut(), mut done: impl FnMut() -> bool) -> bool {
    let mut ordered = Instant::now();
    eventually(limit, || {
        let is_done = done();
        if !is_done && ordered.elapsed() > RETRY_INTERVAL {
            action();
            ordered = Instant::now();
        }
        is_done
    })
}
