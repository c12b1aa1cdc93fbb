//! Cached monotonic clock. Also provides timestamps that fit in an atomic: milliseconds since process start.
//!
//! [`step`] reads the clock once and caches the time while it runs a piece of non-blocking work. The cached
//! time lags slightly. To check a deadline that has only just expired, read the real clock instead.

use std::cell::Cell;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Time after which [`wall_time`] notices that the system's clock was set.
const ANCHOR_LIFETIME: Duration = Duration::from_millis(100);

/// The start of the process, from which all timestamps count.
static START: LazyLock<Instant> = LazyLock::new(Instant::now);

thread_local! {
    /// Time cached for the current task step (one stretch of non-blocking work). `None` between steps.
    static CACHED_NOW: Cell<Option<Instant>> = const { Cell::new(None) };
    /// The last argument and result of [`micros_at`]. Consecutive calls usually pass the same instant, so the result
    /// can be reused.
    static LAST_CONVERSION: Cell<(Option<Instant>, u64)> = const { Cell::new((None, 0)) };
    /// The reference point of [`wall_time`].
    static ANCHOR: Cell<Option<Anchor>> = const { Cell::new(None) };
}

/// A monotonic time and the wall-clock time that corresponds to it.
#[derive(Clone, Copy)]
struct Anchor {
    monotonic: Instant,
    wall: SystemTime,
    expires: Instant,
}

/// Returns the current time. Inside a call to [`step`], returns the time cached when that call began.
#[inline]
pub fn now() -> Instant {
    CACHED_NOW.get().unwrap_or_else(Instant::now)
}

/// Reads the real clock and advances the cached time to it, so that no later [`now`] precedes the result.
#[inline]
pub fn refresh() -> Instant {
    let now = Instant::now();
    if CACHED_NOW.get().is_some() {
        CACHED_NOW.set(Some(now));
    }
    now
}

/// Reads the clock once and runs `work`, during which [`now`] returns that cached time. `work` must not
/// block. HAProxy caches the time in the same way for each event loop iteration.
#[inline]
pub fn step<T>(work: impl FnOnce() -> T) -> T {
    step_at(Instant::now(), work)
}

/// Runs `work`, during which [`now`] returns `instant`. Simulations use this to supply their own time.
#[inline]
pub fn step_at<T>(instant: Instant, work: impl FnOnce() -> T) -> T {
    /// Guard that restores the previous cached time, even on panic.
    struct RestoreGuard(Option<Instant>);
    impl Drop for RestoreGuard {
        fn drop(&mut self) {
            CACHED_NOW.set(self.0);
        }
    }

    let previous = CACHED_NOW.replace(Some(instant));
    let _guard = RestoreGuard(previous);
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

/// Returns the milliseconds elapsed since the timestamp in `timestamp`. Also works for a timestamp from before
/// process start, which [`ago`] can return.
#[inline]
pub fn since(timestamp: &AtomicU64) -> u64 {
    let elapsed = millis().wrapping_sub(timestamp.load(Ordering::Relaxed));
    u64::try_from(elapsed.cast_signed()).unwrap_or(0)
}

/// Returns the timestamp for `millis_ago` milliseconds before now. Timestamps count from process start, so an
/// earlier time is negative and wraps around in the `u64`.
#[inline]
pub fn ago(millis_ago: u64) -> u64 {
    match millis().wrapping_sub(millis_ago) {
        // 0 means "never", so use the preceding millisecond.
        0 => u64::MAX,
        timestamp => timestamp,
    }
}

/// Converts `instant` to milliseconds since process start. The result is at least 1, so that 0 can mean
/// "never".
#[inline]
pub fn at(instant: Instant) -> u64 {
    (micros_at(instant) / 1000).max(1)
}

/// Converts `instant` to microseconds since process start.
#[inline]
pub fn micros_at(instant: Instant) -> u64 {
    match LAST_CONVERSION.get() {
        (Some(last), micros) if last == instant => micros,
        _ => {
            let elapsed = instant.saturating_duration_since(start());
            let micros =
                elapsed.as_secs().saturating_mul(1_000_000).saturating_add(elapsed.subsec_micros().into());
            LAST_CONVERSION.set((Some(instant), micros));
            micros
        }
    }
}

/// Converts `instant` to wall-clock time. This is cheaper than reading the wall clock for every request.
#[inline]
pub fn wall_time(instant: Instant) -> SystemTime {
    let Anchor { monotonic, wall, .. } = match ANCHOR.get() {
        Some(anchor) if now() < anchor.expires => anchor,
        _ => renew_anchor(),
    };
    let shifted = if instant >= monotonic {
        wall.checked_add(instant - monotonic)
    } else {
        wall.checked_sub(monotonic - instant)
    };
    shifted.unwrap_or(wall)
}

#[cold]
fn renew_anchor() -> Anchor {
    // In this order, a preemption between the two reads cannot put a date into the future.
    let wall = SystemTime::now();
    let monotonic = Instant::now();
    let anchor = Anchor { monotonic, wall, expires: monotonic + ANCHOR_LIFETIME };
    ANCHOR.set(Some(anchor));
    anchor
}

/// Returns whole seconds since the Unix epoch. The result is signed, like the times in certificates.
pub fn unix_seconds() -> i64 {
    i64::try_from(seconds_since_epoch(SystemTime::now())).unwrap_or(i64::MAX)
}

/// Converts `time` to whole seconds since the Unix epoch, or to 0 if it is earlier.
pub fn seconds_since_epoch(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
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
    fn the_cached_time_never_precedes_a_refresh() {
        step(|| assert_eq!(refresh(), now()));
    }

    #[test]
    fn wall_time_keeps_the_distance_between_instants() {
        let started = Instant::now();
        let before = SystemTime::now();
        let hour = Duration::from_secs(3600);
        step(|| {
            let earlier = now();
            let first = wall_time(earlier);
            let second = wall_time(earlier + hour);
            assert_eq!(first + hour, second);
            // A preemption in `renew_anchor` makes the date earlier by its duration.
            assert!(before - started.elapsed() <= first && first <= SystemTime::now());
        });
    }

    #[test]
    fn a_step_can_run_at_a_given_time() {
        let hour = start() + Duration::from_secs(3600);
        step_at(hour, || {
            assert_eq!(step_at(hour + Duration::from_millis(5), millis), 3_600_005);
            assert_eq!(now(), hour);
        });
    }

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
        assert!(std::panic::catch_unwind(|| step(|| panic!("within a step"))).is_err());
        assert!(CACHED_NOW.get().is_none());
    }
}
