//! Queue of pending notifications. No I/O.

use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// Maximum number of queued notifications. Old ones can be dropped, because the latest one alone says
/// whether this node holds the VIPs.
const MAX_QUEUED: usize = 64;

/// Notification that this node acquired or released the VIPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// True if the VIPs were acquired, false if released.
    pub acquired: bool,
    /// Raft term in which this node held the VIPs.
    pub term: u64,
}

impl Notice {
    /// Returns the event name that is passed to the `notify` command as its first argument.
    pub(super) fn name(self) -> &'static str {
        if self.acquired { "acquired" } else { "released" }
    }
}

/// FIFO of notifications that drops consecutive duplicates.
#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: VecDeque<Notice>,
    last: Option<Notice>,
}

impl Queue {
    /// Queues `notice` unless it repeats the previous notification. If the queue overflows, drops the two
    /// oldest entries: one "acquired" and one "released", which cancel out.
    pub(super) fn push(&mut self, notice: Notice) {
        // A node starts without the VIPs, so an initial release is no change.
        let is_initial_release = self.last.is_none() && !notice.acquired;
        if self.last == Some(notice) || is_initial_release {
            return;
        }

        self.last = Some(notice);
        self.waiting.push_back(notice);
        if self.waiting.len() > MAX_QUEUED {
            self.waiting.drain(..2);
        }
    }

    /// Queues a final "released" notification if the last one was "acquired". Called when the worker
    /// process disconnects from the process that runs the `notify` command.
    pub(super) fn end(&mut self) {
        if let Some(last) = self.last.filter(|last| last.acquired) {
            self.push(Notice { acquired: false, ..last });
        }
    }

    /// Returns whether the latest notification is an acquisition.
    pub(super) fn holds(&self) -> bool {
        self.last.is_some_and(|last| last.acquired)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn pop(&mut self) -> Option<Notice> {
        self.waiting.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notice(acquired: bool, term: u64) -> Notice {
        Notice { acquired, term }
    }

    fn all(queue: &mut Queue) -> Vec<Notice> {
        std::iter::from_fn(|| queue.pop()).collect()
    }

    #[test]
    fn notifications_are_deduplicated_and_ordered() {
        let mut queue = Queue::default();
        for queued in [notice(false, 1), notice(true, 2), notice(true, 2), notice(false, 2), notice(true, 5)]
        {
            queue.push(queued);
        }
        queue.end();
        queue.end();
        assert_eq!(all(&mut queue), [notice(true, 2), notice(false, 2), notice(true, 5), notice(false, 5)]);
    }

    #[test]
    fn overflow_drops_oldest_notifications_in_pairs() {
        let mut queue = Queue::default();
        for term in 0..100 {
            queue.push(notice(true, term));
            queue.push(notice(false, term));
        }
        let queued = all(&mut queue);
        assert!(
            queued.len() <= MAX_QUEUED && queued.chunks(2).all(|pair| pair[0].acquired && !pair[1].acquired)
        );
        assert_eq!(queued.last(), Some(&notice(false, 99)));
    }
}
