//! The evidence that each user of the judge requires.

/// The circumstances in which failures are a loss by themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failures {
    /// Even if they have always occurred.
    Always,
    /// If their share has risen.
    Risen,
    /// If nobody is served. Otherwise they count like refusals, because one client may have provoked them.
    Total,
}

/// Thresholds for a verdict. Times are in seconds.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    pub(super) failures: Failures,
    pub(super) min_failures: f64,
    /// Share by which the promptly served requests must fall for refusals to count.
    pub(super) min_fall: f64,
    /// Minimum of that fall in standard deviations. The status tests without end, so chance has more opportunities.
    pub(super) min_fall_z: f64,
    /// Whether refusals count without that fall.
    pub(super) counts_all_refusals: bool,
    /// Latency below which no response is slow, in milliseconds.
    pub(super) min_slow_millis: f64,
    /// The lower limit that applies once the throughput has halved.
    pub(super) min_throttling_millis: f64,
    /// Times for which failures and other losses must continue after they have become certain.
    pub(super) failure_time: f64,
    pub(super) other_time: f64,
}

impl Rules {
    /// For the status of an object that has served clients.
    pub(super) const STATUS: Self = Self {
        failures: Failures::Always,
        min_failures: 3.0,
        min_fall: 0.08,
        min_fall_z: 3.0,
        counts_all_refusals: false,
        min_slow_millis: 1000.0,
        min_throttling_millis: 1000.0,
        failure_time: 3.5,
        other_time: 7.0,
    };

    /// For the status of an object that has served nobody. A few stray requests do not show that it is needed.
    pub(super) const UNUSED: Self = Self { min_failures: 8.0, ..Self::STATUS };

    /// For the status of an object that refuses its clients. More traffic must not pass for a recovery.
    pub(super) const REFUSING: Self = Self { counts_all_refusals: true, ..Self::STATUS };

    /// For a trial's counts of all requests. Its baseline is too short to show how much the traffic varies.
    pub(super) const TRIAL: Self = Self {
        failures: Failures::Total,
        min_failures: 1.0,
        min_fall: 0.5,
        min_fall_z: 2.0,
        counts_all_refusals: false,
        min_slow_millis: 250.0,
        min_throttling_millis: 25.0,
        failure_time: 1.5,
        other_time: 3.0,
    };

    /// For a trial's samples, from which the caller has removed the errors that one client may have provoked.
    pub const TRIAL_SAMPLES: Self = Self { failures: Failures::Risen, min_failures: 12.0, ..Self::TRIAL };
}
