//! Round-robin iteration over a set of servers, with bounded work per call and no starvation. No
//! I/O.

use crate::state::TargetId;
use std::collections::BTreeSet;

/// Set of servers with a round-robin cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RoundRobinSet {
    all: BTreeSet<TargetId>,
    cursor: TargetId,
}

impl RoundRobinSet {
    /// Adds a server to the set.
    pub(super) fn insert(&mut self, id: TargetId) {
        self.all.insert(id);
    }

    /// Removes a server from the set.
    pub(super) fn remove(&mut self, id: TargetId) {
        self.all.remove(&id);
    }

    /// Returns the number of servers in the set.
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// Returns up to `count` servers after the cursor and advances it, leaving them in the set.
    pub(super) fn next(&mut self, count: usize) -> Vec<TargetId> {
        let mut next: Vec<_> = self.all.range(self.cursor..).take(count).copied().collect();
        let rest = count - next.len();
        next.extend(self.all.range(..self.cursor).take(rest));
        if let Some(last) = next.last() {
            self.cursor = TargetId(last.0.wrapping_add(1));
        }
        next
    }

    /// Removes and returns up to `count` servers after the cursor.
    pub(super) fn take(&mut self, count: usize) -> Vec<TargetId> {
        let taken = self.next(count);
        for id in &taken {
            self.remove(*id);
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reinserted_server_waits_for_the_others() {
        let mut set = RoundRobinSet::default();
        for id in 0..5 {
            set.insert(TargetId(id));
        }
        assert_eq!(set.take(2), [TargetId(0), TargetId(1)]);
        set.insert(TargetId(0));
        assert_eq!(set.take(2), [TargetId(2), TargetId(3)]);
        assert_eq!(set.next(9), [TargetId(4), TargetId(0)]);
        assert_eq!((set.next(1), set.len()), (vec![TargetId(4)], 2));
        set.remove(TargetId(0));
        set.insert(TargetId(u128::MAX));
        assert_eq!(set.next(2), [TargetId(u128::MAX), TargetId(4)]);
    }
}
