//! The rise/fall counter that turns check results into an up or down state.

use haproxy_cfg_parser::model::InitState;

/// A counter from 0 to `rise + fall - 1`; at `rise` and above the server is up (manual 5.2 "rise", "fall").
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Health {
    rise: u32,
    fall: u32,
    value: u32,
}

impl Health {
    /// Creates a counter at `rise`: the server starts up, but a single failure marks it down.
    pub fn new(rise: u32, fall: u32) -> Self {
        let rise = rise.max(1);
        Self { rise, fall: fall.max(1), value: rise }
    }

    /// Sets the counter of a server that has not been checked yet (`init-state`).
    pub(crate) fn assume(&mut self, state: InitState) {
        self.value = match state {
            InitState::FullyUp => self.top(),
            InitState::Up | InitState::Unset => self.rise,
            InitState::Down => self.rise - 1,
            InitState::FullyDown => 0,
        };
    }

    /// Returns the number of consecutive successes that mark the server up.
    pub fn rise(&self) -> u32 {
        self.rise
    }

    /// Returns the number of consecutive failures that mark the server down.
    pub fn fall(&self) -> u32 {
        self.fall
    }

    /// Returns the current value of the counter.
    pub fn value(&self) -> u32 {
        self.value
    }

    /// Returns the counter's maximum, `rise + fall - 1`.
    pub fn top(&self) -> u32 {
        self.rise.saturating_add(self.fall).saturating_sub(1)
    }

    /// Returns whether the counter is at or above `rise`.
    pub fn is_up(&self) -> bool {
        self.value >= self.rise
    }

    /// Returns whether the counter is at its maximum.
    pub fn is_full(&self) -> bool {
        self.value == self.top()
    }

    /// Records a successful check. Returns whether the counter changed.
    pub fn pass(&mut self) -> bool {
        if self.is_full() {
            return false;
        }
        self.value += 1;
        if self.is_up() {
            self.value = self.top();
        }
        true
    }

    /// Records a failed check. Returns whether the counter changed.
    pub fn fail(&mut self) -> bool {
        if self.value == 0 {
            return false;
        }
        self.value -= 1;
        if !self.is_up() {
            self.value = 0;
        }
        true
    }

    /// Sets the counter, clamped to its maximum.
    pub fn set(&mut self, value: u32) {
        self.value = value.min(self.top());
    }

    /// Makes a counter that was set under another `rise` and `fall` agree with the server's state, and with whether its
    /// last check `has_passed`.
    pub(crate) fn align(&mut self, is_up: bool, has_passed: bool) {
        self.value = match (is_up, has_passed) {
            (true, true) => self.top(),
            (true, false) => self.value.max(self.rise),
            (false, _) => self.value.min(self.rise - 1),
        };
    }

    /// Returns the `N/M` transition progress shown in statistics and logs, as in `UP 2/3` or
    /// `DOWN 1/2`.
    pub fn progress(&self) -> (u32, u32) {
        if self.is_up() { (self.value - self.rise + 1, self.fall) } else { (self.value, self.rise) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn init_state_sets_the_counter() {
        for (state, up, results) in [
            (InitState::FullyUp, true, &[false, false, false][..]),
            (InitState::Up, true, &[false]),
            (InitState::Down, false, &[true]),
            (InitState::FullyDown, false, &[true, true]),
        ] {
            let mut health = Health::new(2, 3);
            health.assume(state);
            for (index, good) in results.iter().enumerate() {
                assert_eq!(health.is_up(), up, "{state:?} after {index}");
                if *good {
                    health.pass()
                } else {
                    health.fail()
                };
            }
            assert_eq!(health.is_up(), !up, "{state:?}");
        }
    }

    #[test]
    fn falls_and_rises_as_haproxy_shows() {
        let mut health = Health::new(2, 3);
        assert_eq!((health.value(), health.top(), health.is_up()), (2, 4, true));
        assert!(health.fail());
        assert_eq!((health.value(), health.is_up()), (0, false), "one failure suffices at start-up");
        assert!(!health.fail());
        assert!(health.pass());
        assert_eq!((health.progress(), health.is_up()), ((1, 2), false));
        assert!(health.pass());
        assert_eq!((health.progress(), health.is_full()), ((3, 3), true));
        assert!(!health.pass());
        assert!(health.fail());
        assert_eq!(health.progress(), (2, 3));
        assert!(health.pass());
        assert_eq!(health.progress(), (3, 3), "one success resets the failure count");
    }

    proptest! {
        /// A server goes down after exactly `fall` consecutive failures, and up after `rise`
        /// successes.
        #[test]
        fn thresholds_hold(rise in 1_u32..9, fall in 1_u32..9, results in prop::collection::vec(any::<bool>(), 0..200)) {
            let mut health = Health::new(rise, fall);
            health.set(u32::MAX);
            let mut up = true;
            let mut streak = 0;
            for good in results {
                let was = health.is_up();
                prop_assert_eq!(was, up);
                if good { health.pass() } else { health.fail() };
                streak = if good == up { 0 } else { streak + 1 };
                if streak == if up { fall } else { rise } {
                    up = !up;
                    streak = 0;
                }
                prop_assert_eq!(health.is_up(), up);
                prop_assert!(health.value() <= health.top());
            }
        }
    }
}
