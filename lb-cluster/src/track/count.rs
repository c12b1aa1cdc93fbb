//! `rise` and `fall` hysteresis for the results of a `track-script`. No I/O.

/// Passing or failing state of one script.
#[derive(Clone, Copy, Debug)]
pub(super) struct Count {
    well: bool,
    /// Number of consecutive results that contradict the current state.
    against: u32,
}

impl Default for Count {
    fn default() -> Self {
        Self { well: true, against: 0 }
    }
}

impl Count {
    /// Records a result and returns true if the state changed.
    pub(super) fn note(&mut self, succeeded: bool, (rise, fall): (u32, u32)) -> bool {
        if succeeded == self.well {
            self.against = 0;
            return false;
        }
        self.against += 1;
        let turns = self.against >= if self.well { fall } else { rise };
        if turns {
            *self = Self { well: succeeded, against: 0 };
        }
        turns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_turns_after_as_many_results_in_a_row() {
        let mut count = Count::default();
        let mut note = |succeeded| {
            count.note(succeeded, (2, 3));
            count.well
        };
        assert_eq!(
            [false, false, true, false, false, false].map(&mut note),
            [true, true, true, true, true, false]
        );
        assert_eq!([true, false, true, true].map(&mut note), [false, false, false, true]);
    }
}
