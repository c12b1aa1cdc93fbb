//! Decides when a node announces the anycast addresses. Every change moves connections between nodes, so a change of
//! health must last before it counts.
//!
//! If no node is healthy, the best one is the *last resort*. It announces regardless, so that the addresses stay reachable.

use std::time::Duration;

/// Time for which a node must be healthy before it announces.
const RISE_TIME: Duration = Duration::from_secs(1);

/// Time for which a node must be unhealthy before it withdraws.
const FALL_TIME: Duration = Duration::from_millis(300);

/// Time for which a former last resort keeps announcing, while a better node's route spreads.
const OVERLAP_TIME: Duration = Duration::from_secs(2);

/// Reason why a node does not announce the anycast addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    Starting,
    CatchingUp,
    Unhealthy,
    Maintenance,
    Removed,
    Stopping,
}

impl Obstacle {
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Starting => "this node is starting",
            Self::CatchingUp => "this node is catching up",
            Self::Unhealthy => "this node is unhealthy",
            Self::Maintenance => "this node is in maintenance",
            Self::Removed => "this node is not a member",
            Self::Stopping => "this node is stopping",
        }
    }
}

#[derive(Debug)]
pub(super) struct AnycastPolicy {
    /// The decision: `None` while the addresses are announced.
    obstacle: Option<Obstacle>,
    /// The last time at which the observation agreed with the decision.
    agreed_at: Duration,
    /// The time until which neither maintenance nor a failing check withdraws the addresses.
    last_resort_until: Duration,
}

impl AnycastPolicy {
    pub(super) fn new() -> Self {
        Self {
            obstacle: Some(Obstacle::Starting),
            agreed_at: Duration::ZERO,
            last_resort_until: Duration::ZERO,
        }
    }

    /// Records that no better node remains at `now`.
    pub(super) fn set_last_resort(&mut self, now: Duration) {
        self.last_resort_until = now + OVERLAP_TIME;
    }

    /// Takes an observation made at `now`, and returns the decision.
    pub(super) fn step(&mut self, observed: Option<Obstacle>, now: Duration) -> Option<Obstacle> {
        let is_last_resort = now < self.last_resort_until;
        let is_ignored =
            is_last_resort && matches!(observed, Some(Obstacle::Unhealthy | Obstacle::Maintenance));
        let observed = if is_ignored { None } else { observed };

        let delay = match (self.obstacle, observed) {
            (Some(_), None) if !is_last_resort => RISE_TIME,
            (None, Some(Obstacle::Unhealthy)) => FALL_TIME,
            _ => Duration::ZERO,
        };
        if now >= self.agreed_at + delay {
            self.obstacle = observed;
            self.agreed_at = now;
        }
        self.obstacle
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_resort_announces_until_it_is_relieved_or_stops() {
        let mut policy = AnycastPolicy::new();
        let maintenance = Some(Obstacle::Maintenance);
        policy.set_last_resort(Duration::ZERO);
        assert_eq!(policy.step(maintenance, Duration::ZERO), None);
        assert_eq!(policy.step(maintenance, OVERLAP_TIME), maintenance);
        policy.set_last_resort(OVERLAP_TIME);
        assert_eq!(policy.step(Some(Obstacle::Stopping), OVERLAP_TIME), Some(Obstacle::Stopping));
    }

    #[test]
    fn only_lasting_changes_of_health_count() {
        let unhealthy = Some(Obstacle::Unhealthy);
        let starting = Some(Obstacle::Starting);
        let maintenance = Some(Obstacle::Maintenance);
        let mut policy = AnycastPolicy::new();
        for (millis, observed, decision) in [
            (900, None, starting),
            (1000, None, None),
            (1200, unhealthy, None),
            (1250, None, None),
            (1500, unhealthy, None),
            (1550, unhealthy, unhealthy),
            (2500, None, unhealthy),
            (2520, unhealthy, unhealthy),
            (3500, None, unhealthy),
            (3520, None, None),
            (3521, maintenance, maintenance),
        ] {
            assert_eq!(policy.step(observed, Duration::from_millis(millis)), decision, "{millis}");
        }
    }
}
