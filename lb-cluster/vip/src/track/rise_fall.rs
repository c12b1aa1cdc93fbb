//! `rise` and `fall` hysteresis for the results of a `track-script`. No I/O.

/// Passing or failing state of one script.
#[derive(Clone, Copy, Debug)]
pub(super) struct RiseFall {
    passing: bool,
    /// Number of consecutive results that contradict the current state.
    streak: u32,
    has_result: bool,
}

impl Default for RiseFall {
    fn default() -> Self {
        Self { passing: true, streak: 0, has_result: false }
    }
}

impl RiseFall {
    /// Records a result and returns true if the state changed. A change requires `rise` consecutive
    /// successes or `fall` consecutive failures. The first result decides alone, because a restarted node would
    /// otherwise take the VIPs from a holder on which the script fails too.
    pub(super) fn record(&mut self, succeeded: bool, rise: u32, fall: u32) -> bool {
        let is_first = !self.has_result;
        self.has_result = true;
        if succeeded == self.passing {
            self.streak = 0;
            return false;
        }
        self.streak += 1;
        let threshold = if self.passing { fall } else { rise };
        if self.streak < threshold && !is_first {
            return false;
        }
        self.passing = succeeded;
        self.streak = 0;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_changes_after_rise_or_fall_consecutive_results() {
        let mut count = RiseFall::default();
        let mut note = |succeeded| {
            count.record(succeeded, 2, 3);
            count.passing
        };
        assert!(note(true));
        assert_eq!(
            [false, false, true, false, false, false].map(&mut note),
            [true, true, true, true, true, false]
        );
        assert_eq!([true, false, true, true].map(&mut note), [false, false, false, true]);
    }

    #[test]
    fn first_failure_counts_at_once() {
        let mut count = RiseFall::default();
        assert!(count.record(false, 2, 3));
        assert!(!count.passing);
    }
}
