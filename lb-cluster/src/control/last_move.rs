//! The effect of a node's latest planned move on its connections, for the command that has requested the move.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

/// The latest planned move of one group of VIPs away from a node. Sent between nodes with postcard. The field names
/// are JSON keys of `lb cluster status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastMove {
    /// Number of planned moves since the worker started.
    pub number: u64,
    /// Whether a step-down is being prepared, or the other fields are still incomplete.
    pub is_pending: bool,
    /// Number of client addresses that have answered a probe after the move.
    pub answered: usize,
    /// Number of connections that stayed open without a relay. Only the network decides whether they continue.
    pub unchecked: usize,
    pub losses: Vec<Loss>,
}

/// Connections that a move has ended for one reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// The line in the node's log.
    pub text: String,
    /// Whether so many other clients have answered that these have probably just left.
    pub is_isolated: bool,
}

/// The [`LastMove`] of one group, which its driver writes.
#[derive(Debug, Default)]
pub(crate) struct MoveRecord {
    last: Mutex<LastMove>,
    /// Whether a step-down is being prepared. The driver sets it at every step, so it needs no lock.
    is_requested: AtomicBool,
    /// Whether a background task is resetting the connections to `routed` VIPs.
    is_resetting: AtomicBool,
}

impl MoveRecord {
    pub(crate) fn read(&self) -> LastMove {
        // Each flag is cleared after the change of `last` that it announces, so the flags must be read first.
        let is_busy = self.is_requested.load(SeqCst) || self.is_resetting.load(SeqCst);
        let mut last = self.last.lock().clone();
        last.is_pending |= is_busy;
        last
    }

    pub(crate) fn set_requested(&self, is_requested: bool) {
        self.is_requested.store(is_requested, SeqCst);
    }

    pub(crate) fn begin(&self) {
        let mut last = self.last.lock();
        *last = LastMove { number: last.number + 1, is_pending: true, ..LastMove::default() };
    }

    /// Ends the move with the result that `fill` writes. Has no effect unless a move is pending.
    pub(crate) fn conclude(&self, fill: impl FnOnce(&mut LastMove)) {
        let mut last = self.last.lock();
        if last.is_pending {
            last.is_pending = false;
            fill(&mut last);
        }
    }

    /// Keeps the move pending until [`Self::end_reset`]. A move has at most one such reset.
    pub(crate) fn begin_reset(&self) {
        self.is_resetting.store(true, SeqCst);
    }

    pub(crate) fn end_reset(&self, loss: Option<Loss>) {
        self.last.lock().losses.extend(loss);
        self.is_resetting.store(false, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn move_is_pending_until_its_first_result_and_its_reset() {
        let record = MoveRecord::default();
        record.begin();
        record.begin_reset();
        record.conclude(|last| last.answered = 1);
        record.conclude(|last| last.answered = 2);
        assert!(record.read().is_pending);

        let loss = Loss { text: "reset".to_owned(), is_isolated: false };
        record.end_reset(Some(loss.clone()));
        let expected = LastMove { number: 1, answered: 1, losses: vec![loss], ..LastMove::default() };
        assert_eq!(record.read(), expected);

        record.begin();
        assert_eq!(record.read(), LastMove { number: 2, is_pending: true, ..LastMove::default() });
    }
}
