//! Graceful drain before the VIPs are released.
//!
//! Existing connections get time to finish while new clients are still served. New SYNs are then
//! dropped briefly, so that connections opened in the meantime can finish too. Clients retransmit a
//! dropped SYN after a second.

use std::time::Duration;

/// Maximum wait for the connections that were open when the drain started.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time for which new connections are refused before the VIPs are released.
const MAX_REFUSE_TIME: Duration = Duration::from_millis(200);
/// Minimum time between blocking new connections and releasing the VIPs, so that TCP handshakes already in
/// progress can complete and be served.
const MIN_REFUSE_TIME: Duration = Duration::from_millis(20);

/// Next action of a drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Keep waiting.
    Wait,
    /// Stop accepting new connections.
    Refuse,
    /// Release the VIPs.
    Release,
}

/// Progress of a graceful drain.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GracefulDrain {
    /// Time from the start of the drain until new connections were first refused. `None` while they are
    /// still accepted.
    refused_after: Option<Duration>,
}

impl GracefulDrain {
    /// Returns the next action of the drain. `elapsed` is the time since the drain started, `earlier` is the
    /// number of open connections that predate the drain, and `all` is the total number of open
    /// connections.
    pub(crate) fn step(&mut self, elapsed: Duration, earlier: usize, all: usize) -> Step {
        let refuse_time = if all == 0 { MIN_REFUSE_TIME } else { MAX_REFUSE_TIME };
        match self.refused_after {
            Some(at) if elapsed >= at + refuse_time => Step::Release,
            Some(_) => Step::Wait,
            None if earlier > 0 && elapsed < DRAIN_TIMEOUT => Step::Wait,
            None => {
                self.refused_after = Some(elapsed);
                Step::Refuse
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn old_connections_finish_before_new_ones_are_refused() {
        let mut drain = GracefulDrain::default();
        assert_eq!(drain.step(ms(0), 2, 2), Step::Wait);
        assert_eq!(drain.step(ms(80), 1, 9), Step::Wait);
        assert_eq!(drain.step(ms(120), 0, 7), Step::Refuse);
        assert_eq!(drain.step(ms(124), 0, 3), Step::Wait);
        assert_eq!(drain.step(ms(128), 0, 0), Step::Wait);
        assert_eq!(drain.step(ms(140), 0, 0), Step::Release);
    }

    #[test]
    fn both_drain_phases_time_out() {
        let mut drain = GracefulDrain::default();
        assert_eq!(drain.step(ms(4999), 1, 1), Step::Wait);
        assert_eq!(drain.step(ms(5000), 1, 4), Step::Refuse);
        assert_eq!(drain.step(ms(5199), 1, 2), Step::Wait);
        assert_eq!(drain.step(ms(5200), 1, 1), Step::Release);
    }

    #[test]
    fn drain_without_connections_is_fast() {
        let mut drain = GracefulDrain::default();
        assert_eq!([drain.step(ms(0), 0, 0), drain.step(ms(20), 0, 0)], [Step::Refuse, Step::Release]);
    }
}
