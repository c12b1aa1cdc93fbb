//! Check intervals and scheduling.

use super::health::Health;
use haproxy_cfg_parser::model::CheckOptions;
use std::time::Duration;

/// Default interval between checks.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(2);
/// Number of time slots into which a check interval is divided. Checks due in the same slot run together.
const SLOTS_PER_INTERVAL: u128 = 64;
/// Minimum period over which the first checks after startup are spread. It does not apply if every check
/// interval is shorter.
const MIN_SPREAD_INTERVAL: Duration = Duration::from_secs(1);

/// A server's check intervals: `inter`, `fastinter` and `downinter` (manual 5.2 "inter").
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// Interval while the server is fully up (`inter`).
    pub inter: Duration,
    fast: Duration,
    down: Duration,
}

impl Pace {
    /// Returns the intervals for health checks.
    pub(crate) fn of_health(options: &CheckOptions) -> Self {
        let inter = options.inter.unwrap_or(DEFAULT_INTERVAL);
        Self { inter, fast: options.fastinter.unwrap_or(inter), down: options.downinter.unwrap_or(inter) }
    }

    /// Returns the intervals for agent checks.
    pub(crate) fn of_agent(options: &CheckOptions) -> Self {
        let inter = options.agent.inter.or(options.inter).unwrap_or(DEFAULT_INTERVAL);
        Self { inter, fast: inter, down: inter }
    }

    /// Returns the time to the next check: `inter` when fully up, `downinter` when fully down,
    /// otherwise `fastinter`.
    pub(crate) fn interval(&self, health: &Health, down: bool) -> Duration {
        if health.is_full() {
            self.inter
        } else if down && health.value() == 0 {
            self.down
        } else {
            self.fast
        }
    }
}

/// Adds up to `percent` of jitter in either direction (`spread-checks`). `random` is between 0
/// and 1.
pub fn spread(interval: Duration, percent: u32, random: f64) -> Duration {
    let jitter = interval.mul_f64(f64::from(percent.min(50)) / 100.0);
    interval.saturating_add(jitter).saturating_sub(jitter.mul_f64(2.0 * random.clamp(0.0, 1.0)))
}

/// Rounds a due time to the nearest slot, moving it by less than 1% of the interval. Batching
/// checks keeps thousands of them from waking this process and the servers one by one.
pub fn align_to_slot(due: Duration, interval: Duration) -> Duration {
    let slot = interval.as_nanos() / SLOTS_PER_INTERVAL;
    let late = due.as_nanos().checked_rem(slot).unwrap_or_default();
    let nanos = |part: u128| Duration::from_nanos(u64::try_from(part).unwrap_or(u64::MAX));
    if late * 2 < slot { due.saturating_sub(nanos(late)) } else { due.saturating_add(nanos(slot - late)) }
}

/// Returns each check's offset in the schedule, so that the checks do not all run at once. The check at
/// index `i` of `n` waits `i / n` of its interval.
///
/// Two adjustments apply to the interval in this formula:
/// - An interval under one second is raised to the shortest of the `intervals` that is at least one second,
///   if there is one.
/// - `max_spread` caps it (manual 3.1 "max-spread-checks").
pub fn initial_delays(intervals: &[Duration], max_spread: Option<Duration>) -> Vec<Duration> {
    let shortest = intervals
        .iter()
        .copied()
        .filter(|interval| *interval >= MIN_SPREAD_INTERVAL)
        .min()
        .unwrap_or_default();
    let count = u32::try_from(intervals.len()).unwrap_or(u32::MAX).max(1);
    let max_spread = max_spread.filter(|max_spread| !max_spread.is_zero()).unwrap_or(Duration::MAX);

    let mut delays = Vec::with_capacity(intervals.len());
    for (interval, position) in intervals.iter().zip(0_u32..) {
        let period = shortest.max(*interval).min(max_spread);
        delays.push(period.mul_f64(f64::from(position) / f64::from(count)));
    }
    delays
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn the_interval_follows_the_health() {
        let pace = Pace { inter: ms(1000), fast: ms(100), down: ms(5000) };
        let mut health = Health::new(2, 3);
        assert_eq!(pace.interval(&health, false), ms(100), "the initial state uses fastinter");
        health.set(4);
        assert_eq!(pace.interval(&health, false), ms(1000));
        health.set(0);
        assert_eq!((pace.interval(&health, true), pace.interval(&health, false)), (ms(5000), ms(100)));
        health.set(1);
        assert_eq!(pace.interval(&health, true), ms(100), "a rising server uses fastinter");
    }

    #[test]
    fn first_checks_are_spread() {
        assert_eq!(initial_delays(&[ms(2000); 4], None), [ms(0), ms(500), ms(1000), ms(1500)]);
        assert_eq!(initial_delays(&[ms(2000); 2], Some(ms(100))), [ms(0), ms(50)]);
        assert_eq!(initial_delays(&[ms(100), ms(100)], None), [ms(0), ms(50)]);
        assert_eq!(initial_delays(&[ms(100), ms(4000), ms(2000)], None)[2].as_millis(), 1333);
    }

    proptest! {
        #[test]
        fn alignment_moves_checks_by_under_one_percent(due in 0_u64..1_000_000, interval in 0_u64..10_000) {
            let found = align_to_slot(ms(due), ms(interval));
            prop_assert!(found.abs_diff(ms(due)) <= ms(interval) / 100);
            prop_assert_eq!(align_to_slot(found, ms(interval)), found, "alignment is idempotent");
        }

        #[test]
        fn spreading_stays_within_bounds(millis in 1_u64..100_000, percent in 0_u32..51, random in 0.0_f64..1.0) {
            let interval = ms(millis);
            let found = spread(interval, percent, random);
            let part = interval.mul_f64(f64::from(percent) / 100.0 + 1e-6);
            prop_assert!(found + part >= interval && found <= interval + part);
        }

        #[test]
        fn first_checks_come_within_their_interval(intervals in prop::collection::vec(100_u64..5000, 1..50)) {
            let intervals: Vec<_> = intervals.into_iter().map(ms).collect();
            let longest = intervals.iter().copied().max().unwrap_or_default();
            for delay in initial_delays(&intervals, None) {
                prop_assert!(delay < longest);
            }
        }
    }
}
