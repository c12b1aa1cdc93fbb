//! Sans-I/O state machine that decides whether commits wait for the standby and whether the standby
//! is in sync.

use std::time::Duration;

/// Time allowed for a changed setting to reach all PostgreSQL processes.
const SETTLED: Duration = Duration::from_secs(1);
/// Time that the standby may be disconnected before commits stop waiting for it.
const PATIENCE: Duration = Duration::from_secs(1);

/// Replication status of a streaming standby, as reported by the primary.
#[derive(Clone, Copy, Debug)]
pub struct Seen {
    /// Whether commits wait for this standby (`sync_state = 'sync'`).
    pub awaited: bool,
    /// WAL position that the standby has replayed, in bytes.
    pub shown: i64,
    /// The primary's current WAL position, in bytes.
    pub written: i64,
}

/// An action for the caller to perform. Actions must be applied in the order returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    /// Rewrite the list of in-sync servers.
    List {
        /// Whether to list the standby in addition to the primary.
        standby: bool,
    },
    /// Enable or disable synchronous replication to the standby.
    Await(bool),
}

/// State of synchronous replication. Starts with the primary alone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Synchrony {
    /// Commits do not wait for the standby, which must not be promoted.
    #[default]
    Alone,
    /// Synchronous replication was enabled at this time and may not be in effect yet.
    Settling(Duration),
    /// Commits wait for the standby, which is in sync once it has replayed up to this WAL position.
    Catching(i64),
    /// The standby is in sync and was last seen at this time.
    Together(Duration),
}

impl Synchrony {
    /// Advances the state machine with the standby's current status and returns the actions to
    /// perform.
    pub fn look(&mut self, now: Duration, standby: Option<Seen>) -> &'static [Act] {
        let (next, acts): (_, &[Act]) = match (*self, standby) {
            (Self::Alone, Some(_)) => (Self::Settling(now), &[Act::Await(true)]),
            (Self::Settling(since), Some(seen)) if seen.awaited && now.saturating_sub(since) >= SETTLED => {
                (Self::Catching(seen.written), &[])
            }
            (Self::Catching(end), Some(seen)) if seen.shown >= end => {
                (Self::Together(now), &[Act::List { standby: true }])
            }
            (Self::Together(_), Some(_)) => (Self::Together(now), &[]),
            // Delist the standby before acknowledging transactions that it lacks.
            (Self::Together(last), None) if now.saturating_sub(last) >= PATIENCE => {
                (Self::Alone, &[Act::List { standby: false }, Act::Await(false)])
            }
            (Self::Settling(_) | Self::Catching(_), None) => (Self::Alone, &[Act::Await(false)]),
            (same, _) => (same, &[]),
        };
        *self = next;
        acts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn seen(awaited: bool, shown: i64, written: i64) -> Option<Seen> {
        Some(Seen { awaited, shown, written })
    }

    #[test]
    fn a_standby_is_listed_once_it_has_all_and_struck_off_before_commits_stop_waiting() {
        let mut synchrony = Synchrony::default();
        let at = Duration::from_millis;
        assert_eq!(synchrony.look(at(0), None), []);
        assert_eq!(synchrony.look(at(0), seen(false, 50, 90)), [Act::Await(true)]);
        assert_eq!(synchrony.look(at(500), seen(true, 95, 95)), [], "some process may not know yet");
        assert_eq!(synchrony.look(at(1000), seen(true, 95, 100)), []);
        assert_eq!(synchrony.look(at(1100), seen(true, 99, 120)), []);
        assert_eq!(synchrony.look(at(1200), seen(true, 100, 140)), [Act::List { standby: true }]);
        assert_eq!(synchrony.look(at(1300), None), []);
        assert_eq!(synchrony.look(at(1400), seen(true, 140, 140)), []);
        assert_eq!(synchrony.look(at(2300), None), []);
        assert_eq!(synchrony.look(at(2400), None), [Act::List { standby: false }, Act::Await(false)]);
        assert_eq!(synchrony, Synchrony::Alone);
    }

    #[test]
    fn one_that_goes_before_it_has_all_holds_nobody_up() {
        let mut synchrony = Synchrony::default();
        let at = Duration::from_millis;
        synchrony.look(at(0), seen(false, 0, 90));
        assert_eq!(synchrony.look(at(100), None), [Act::Await(false)]);
        synchrony.look(at(200), seen(false, 0, 90));
        synchrony.look(at(1200), seen(true, 0, 90));
        assert_eq!(synchrony.look(at(1300), None), [Act::Await(false)]);
    }
}
