//! The thresholds at which bad outcomes count as lost service.
//!
//! A *failure* is an error that no configuration intends, such as a failed server connection. A *refusal* is one that
//! any client can provoke, such as a 404. Refusals normally count only if the number of timely responses falls too.

/// Thresholds for a verdict.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    /// Whether a share of failures is normal if the baseline had it too.
    pub(super) tolerates_usual_failures: bool,
    /// Number of failed requests below which a loss is never certain.
    pub(super) min_failures: f64,
    /// Whether refusals count without a fall of the timely responses.
    pub(super) counts_all_refusals: bool,
}

impl Rules {
    /// For an object that has served clients.
    pub(super) const SERVING: Self =
        Self { tolerates_usual_failures: false, min_failures: 3.0, counts_all_refusals: false };

    /// For an object that has served nobody. A few stray requests do not show that it is needed.
    pub(super) const UNUSED: Self = Self { min_failures: 8.0, ..Self::SERVING };

    /// For an object that already has a fault from refusals. They keep counting, so that a rise in traffic is not mistaken
    /// for a recovery.
    pub(super) const REFUSING: Self = Self { counts_all_refusals: true, ..Self::SERVING };

    /// For the ends of sessions, where a timeout is a failure. Some sites end all their sessions that way.
    pub(super) const SESSION_ENDS: Self = Self { tolerates_usual_failures: true, ..Self::UNUSED };
}
