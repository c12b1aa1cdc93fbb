//! Cached monotonic time, and milliseconds since process start for timestamps stored in atomics.
//!
//! The clock is read once per task step, a stretch of work that never blocks. Code that compares the time
//! with a deadline that has only just expired must read the real clock instead.

use std::cell::Cell;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

static START: LazyLock<Instant> = LazyLock::new(Instant::now);

thread_local! {
    /// Time cached for the current task step (one stretch of non-blocking work). `None` between steps.
    static STEP: Cell<Option<Instant>> = const { Cell::new(None) };
    /// Memoised argument and result of the last call to [`at`]. Consecutive callers usually pass the same
    /// cached instant.
    static LAST: Cell<(Option<Instant>, u64)> = const { Cell::new((None, 0)) };
}

/// Returns the time cached at the start of the current task step (one stretch of non-blocking work), or
/// reads the clock if called outside a step.
#[inline]
pub fn now() -> Instant {
    STEP.get().unwrap_or_else(Instant::now)
}

/// Runs one non-blocking step of a task with the clock read only once, as HAProxy does per event
/// loop iteration.
#[inline]
pub fn step<T>(work: impl FnOnce() -> T) -> T {
    /// Guard that restores the previous cached time, even on panic.
    struct Step(Option<Instant>);
    impl Drop for Step {
        fn drop(&mut self) {
            STEP.set(self.0);
        }
    }
    let _step = Step(STEP.replace(Some(Instant::now())));
    work()
}

/// Returns the time of the first call. `main` calls this first, which makes it the process start
/// time.
#[inline]
pub fn start() -> Instant {
    *START
}

/// Returns the milliseconds since [`start`], at least 1 so that 0 can mean "never".
#[inline]
pub fn millis() -> u64 {
    at(now())
}

/// Returns the milliseconds since the timestamp `moment`, which may precede [`start`]; see [`ago`].
#[inline]
pub fn since(moment: &AtomicU64) -> u64 {
    let passed = millis().wrapping_sub(moment.load(Ordering::Relaxed));
    u64::try_from(passed.cast_signed()).unwrap_or(0)
}

/// Returns the timestamp of `millis_ago` milliseconds ago. Timestamps before [`start`] are
/// negative, in two's complement.
#[inline]
pub fn ago(millis_ago: u64) -> u64 {
    match millis().wrapping_sub(millis_ago) {
        0 => u64::MAX,
        moment => moment,
    }
}

/// Returns the milliseconds from [`start`] to `instant`, at least 1.
#[inline]
pub fn at(instant: Instant) -> u64 {
    match LAST.get() {
        (Some(last), millis) if last == instant => millis,
        _ => {
            let millis = whole_millis(instant.saturating_duration_since(start())).max(1);
            LAST.set((Some(instant), millis));
            millis
        }
    }
}

/// Returns whole seconds since the Unix epoch, for comparison with certificate times.
pub fn unix_seconds() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
}

/// Converts a duration to whole milliseconds, saturating on overflow.
#[inline]
pub fn whole_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_cached_within_a_step() {
        let before = now();
        let within = step(|| {
            let first = now();
            std::thread::sleep(Duration::from_millis(1));
            assert_eq!(now(), first);
            first
        });
        assert!(before <= within && within < now());
        let _ = std::panic::catch_unwind(|| step(|| panic!("within a step")));
        assert!(STEP.get().is_none());
    }
}
