//! Decides from a cgroup's usage whether the worker must shed load. All sizes are in bytes.
//!
//! A stable usage is no emergency, however close to the limit: a large configuration, a full stick table or another
//! program may hold the memory for good. The *reserve*, which lb tries to keep free, is therefore the worker's recent
//! [`Growth`], up to a *full reserve* that depends on the limit.

use lb_wire::process::shortage::Memory;
use std::time::Duration;

/// The full reserve is the limit divided by this, within the following bounds.
const RESERVE_DIVISOR: u64 = 16;
const MIN_RESERVE: u64 = 16 << 20;
const MAX_RESERVE: u64 = 256 << 20;
/// The full reserve never exceeds the limit divided by this.
const SMALL_LIMIT_DIVISOR: u64 = 8;
/// Time in which growth of the size of the full reserve fades, in milliseconds.
const FADING_MILLIS: u64 = 4000;
/// Growth does not fade below the full reserve divided by this, so that slow growth also stops short of the limit.
const LASTING_GROWTH_DIVISOR: u64 = 4;
/// Each further loss of the reserve divided by this ends sessions during a critical shortage.
const SHEDDING_STEPS: u64 = 64;

/// The fastest growth, in bytes per millisecond, that the samples notice before it reaches the reserve.
const MAX_GROWTH_RATE: u64 = 1 << 20;
const MIN_INTERVAL: Duration = Duration::from_millis(5);
/// The longest time between two samples, and so until a changed limit applies.
pub(super) const MAX_INTERVAL: Duration = Duration::from_secs(1);

/// Between two samples, traffic may allocate the free memory divided by this.
const ALLOWANCE_DIVISOR: u64 = 8;
const MIN_ALLOWANCE: i64 = 64 << 10;

/// One sample of a cgroup that has a limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    pub(super) limit: u64,
    /// The memory of all processes in the cgroup that the kernel cannot reclaim.
    pub(super) used: u64,
    /// The worker's recent [`Growth`].
    pub(super) growth: u64,
}

fn full_reserve(limit: u64) -> u64 {
    (limit / RESERVE_DIVISOR).clamp(MIN_RESERVE, MAX_RESERVE).min(limit / SMALL_LIMIT_DIVISOR)
}

impl Usage {
    fn free(self) -> u64 {
        self.limit.saturating_sub(self.used)
    }

    fn reserve(self) -> u64 {
        full_reserve(self.limit).min(self.growth)
    }

    /// Returns the number of bytes that traffic may allocate before the next sample is due.
    pub(super) fn allowance(self) -> i64 {
        i64::try_from(self.free() / ALLOWANCE_DIVISOR).unwrap_or(i64::MAX).max(MIN_ALLOWANCE)
    }

    /// Returns the time within which a shortage is unlikely to begin.
    pub(super) fn sampling_interval(self) -> Duration {
        let millis = self.free().saturating_sub(full_reserve(self.limit)) / MAX_GROWTH_RATE;
        Duration::from_millis(millis).clamp(MIN_INTERVAL, MAX_INTERVAL)
    }
}

/// The state of one cgroup's shortage.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Pressure {
    #[default]
    Sufficient,
    Low,
    Critical {
        /// The free memory when sessions were last ended.
        free: u64,
    },
}

impl Pressure {
    pub(super) fn level(self) -> Memory {
        match self {
            Self::Sufficient => Memory::Sufficient,
            Self::Low => Memory::Low,
            Self::Critical { .. } => Memory::Critical,
        }
    }

    /// Applies a sample, and returns whether active sessions must end. As under `-m`, they end only while a critical
    /// shortage grows worse, because idle sessions may hold the memory for a long time.
    pub(super) fn update(&mut self, usage: Usage) -> bool {
        let free = usage.free();
        let reserve = usage.reserve();
        if free < reserve / 2 {
            let is_worse = match *self {
                Self::Critical { free: before } => free + reserve / SHEDDING_STEPS < before,
                Self::Sufficient | Self::Low => true,
            };
            if is_worse {
                *self = Self::Critical { free };
            }
            return is_worse;
        }

        // Recovery needs a margin, so that the proxy does not alternate between the two levels.
        let margin = if matches!(self, Self::Sufficient) { 0 } else { reserve / 8 };
        *self = if free < reserve + margin { Self::Low } else { Self::Sufficient };
        false
    }
}

/// The recent net increase of the worker's own memory.
#[derive(Debug, Default)]
pub(super) struct Growth {
    /// The worker's memory at the last sample, or `None` if the next change does not count.
    previous: Option<u64>,
    size: u64,
}

impl Growth {
    /// Applies a sample of the worker's memory, and returns the growth.
    pub(super) fn update(&mut self, memory: u64) -> u64 {
        let previous = self.previous.replace(memory).unwrap_or(memory);
        self.size = self.size.saturating_add(memory).saturating_sub(previous);
        self.size
    }

    /// Makes the next sample leave the growth unchanged.
    pub(super) fn skip_change(&mut self) {
        self.previous = None;
    }

    /// Reduces the growth for the time that has `elapsed` in a cgroup with this `limit`.
    pub(super) fn fade(&mut self, elapsed: Duration, limit: u64) {
        let full = full_reserve(limit);
        let millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        let faded = full.saturating_mul(millis) / FADING_MILLIS;
        let lasting = self.size.min(full / LASTING_GROWTH_DIVISOR);
        // The cap bounds the time that fading takes. It exceeds the reserve, so that freeing a little memory does not
        // shrink the reserve at once.
        self.size = self.size.min(2 * full).saturating_sub(faded).max(lasting);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    /// Returns a sample of a cgroup with 1,024 MB, whose full reserve is 64 MB.
    fn usage(used_mb: u64, growth_mb: u64) -> Usage {
        Usage { limit: 1024 * MB, used: used_mb * MB, growth: growth_mb * MB }
    }

    fn level(usage: Usage) -> Memory {
        let mut pressure = Pressure::default();
        pressure.update(usage);
        pressure.level()
    }

    #[test]
    fn growth_that_reaches_the_reserve_is_a_shortage() {
        assert_eq!(level(usage(960, 900)), Memory::Sufficient);
        assert_eq!(level(usage(961, 900)), Memory::Low);
        assert_eq!(level(usage(993, 900)), Memory::Critical);
        assert_eq!(level(usage(2000, 900)), Memory::Critical, "the limit was lowered below the usage");
    }

    #[test]
    fn memory_that_shedding_cannot_free_is_no_shortage() {
        assert_eq!(level(usage(1024, 0)), Memory::Sufficient);
        // Of the 64 MB that a configuration of 960 MB leaves, a burst may use half.
        assert_eq!(level(usage(960 + 32, 32)), Memory::Sufficient);
        assert_eq!(level(usage(960 + 33, 33)), Memory::Low);
    }

    #[test]
    fn reserve_is_bounded() {
        let reserves = [32, 128, 1024, 65536].map(|mb| full_reserve(mb * MB));
        assert_eq!(reserves, [4 * MB, 16 * MB, 64 * MB, 256 * MB]);
    }

    #[test]
    fn recovery_needs_a_margin() {
        let mut pressure = Pressure::Low;
        pressure.update(usage(955, 900));
        assert_eq!(pressure.level(), Memory::Low);
        pressure.update(usage(950, 900));
        assert_eq!(pressure.level(), Memory::Sufficient);
    }

    #[test]
    fn sessions_end_only_while_a_critical_shortage_grows() {
        let mut pressure = Pressure::default();
        let sheds = [980, 1000, 1000, 998, 1000, 1002].map(|used| pressure.update(usage(used, 900)));
        assert_eq!(sheds, [false, true, false, false, false, true]);
    }

    #[test]
    fn samples_are_more_frequent_near_the_limit() {
        assert_eq!(usage(460, 400).sampling_interval(), Duration::from_millis(500));
        assert_eq!(usage(1000, 900).sampling_interval(), MIN_INTERVAL);
        assert_eq!(Usage { limit: 4096 * MB, used: 0, growth: 0 }.sampling_interval(), MAX_INTERVAL);
    }

    #[test]
    fn a_new_configuration_is_not_load() {
        let mut growth = Growth::default();
        assert_eq!(growth.update(100), 0);
        assert_eq!(growth.update(130), 30);
        growth.skip_change();
        assert_eq!(growth.update(800), 30);
        assert_eq!(growth.update(810), 40);
        assert_eq!(growth.update(700), 0);
        assert_eq!(growth.update(705), 5);
    }

    #[test]
    fn a_stable_usage_near_the_limit_is_no_shortage() {
        let limit = 64 * MB;
        let mut growth = Growth::default();
        growth.update(5 * MB);
        let mut level_after = |seconds, used| {
            growth.fade(Duration::from_secs(seconds), limit);
            level(Usage { limit, used, growth: growth.update(used) })
        };
        assert_eq!(level_after(0, 55 * MB), Memory::Sufficient);
        assert_eq!(level_after(0, 59 * MB), Memory::Low);
        assert_eq!(level_after(8, 59 * MB), Memory::Sufficient);
        assert_eq!(level_after(60, 60 * MB), Memory::Sufficient);
        assert_eq!(level_after(60, 61 * MB + 1), Memory::Low, "slow growth stops short of the limit");
    }
}
