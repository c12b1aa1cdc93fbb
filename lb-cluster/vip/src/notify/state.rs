//! Maps a node's role and health to keepalived's states, for `notify-master` and its siblings. No I/O.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Time for which a standby must be unhealthy to enter `Fault`. A starting node is briefly unable to serve.
const FAULT_DELAY: Duration = Duration::from_secs(1);
/// Time for which a healthy node stays `Master` after its lease has expired, unless another node has become the leader.
/// A short network outage thus runs no script, as with VRRP's default timers.
const BACKUP_DELAY: Duration = Duration::from_secs(3);

/// The state of a VIP group on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    Master,
    Backup,
    Fault,
    Stop,
}

/// The facts from which a [`State`] is derived.
#[derive(Clone, Copy, Debug, Default)]
pub struct Observation {
    /// Whether this node holds the VIPs.
    pub holds: bool,
    pub is_faulty: bool,
    /// Whether another node is the leader.
    pub is_replaced: bool,
    pub is_stopping: bool,
    /// Whether another node may have run its `notify-master` script since this node did.
    pub may_be_displaced: bool,
}

impl Observation {
    fn state(self) -> State {
        if self.holds {
            State::Master
        } else if self.is_stopping {
            State::Stop
        } else if self.is_faulty {
            State::Fault
        } else {
            State::Backup
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Transitions {
    state: Option<State>,
    /// The last time at which the observation agreed with the state.
    agreed_at: Duration,
}

impl Transitions {
    /// Returns the state that the group enters at `now`, if any.
    pub(super) fn step(&mut self, observation: Observation, now: Duration) -> Option<State> {
        if self.state == Some(State::Stop) {
            return None;
        }
        let next = observation.state();
        let delay = match (self.state, next) {
            (None | Some(State::Backup), State::Fault) => FAULT_DELAY,
            (Some(State::Master), State::Backup) if !observation.is_replaced => BACKUP_DELAY,
            _ => Duration::ZERO,
        };

        if now < self.agreed_at + delay {
            return None;
        }
        self.agreed_at = now;
        let must_repeat_master = observation.holds && observation.may_be_displaced;
        let previous = self.state.replace(next);
        (previous != Some(next) || must_repeat_master).then_some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_changes_enter_a_state() {
        let idle = Observation::default();
        let holds = Observation { holds: true, ..idle };
        let faulty = Observation { is_faulty: true, ..idle };
        let mut transitions = Transitions::default();
        for (millis, observation, entered) in [
            (0, faulty, None),
            (100, idle, Some(State::Backup)),
            (1100, faulty, Some(State::Fault)),
            (1200, Observation { holds: true, ..faulty }, Some(State::Master)),
            (4100, idle, None),
            (4140, Observation { may_be_displaced: true, ..holds }, Some(State::Master)),
            (4150, holds, None),
            (7150, idle, Some(State::Backup)),
            (7200, holds, Some(State::Master)),
            (7201, Observation { is_replaced: true, ..idle }, Some(State::Backup)),
            (7202, holds, Some(State::Master)),
            (7203, faulty, Some(State::Fault)),
            (7204, Observation { is_stopping: true, ..faulty }, Some(State::Stop)),
            (9000, idle, None),
        ] {
            assert_eq!(transitions.step(observation, Duration::from_millis(millis)), entered, "{millis}");
        }
    }
}
