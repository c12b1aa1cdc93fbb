//! Cluster-wide rate limits that hold without any request waiting for another node.
//!
//! Counts reach the other nodes after a few milliseconds, during which each of them may count as
//! much as this node. Rules therefore read a pessimistic estimate: the known sum plus, for each
//! other node, this node's count that is not yet acknowledged by all.
//!
//! A limit on that estimate is never exceeded: each node gets an equal share of the remaining
//! allowance, and a new share with each round of updates. This requires that a node acknowledges a
//! batch only after sending everything that it had counted itself by then.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

/// Tracks which batches of this node's table updates the other nodes have acknowledged.
#[derive(Debug, Default)]
pub struct AckTracker {
    /// Number of the last batch created.
    made: AtomicU64,
    /// Number of the last batch acknowledged by all other nodes.
    acked: AtomicU64,
    /// Number of other nodes.
    others: AtomicU32,
}

impl AckTracker {
    /// Sets the number of other nodes that count in the shared tables.
    pub fn expect(&self, others: usize) {
        self.others.store(u32::try_from(others).unwrap_or(u32::MAX), Relaxed);
    }

    /// Records that all other nodes have acknowledged this batch, and that their counts up to that
    /// point have been received.
    pub fn settle(&self, batch: u64) {
        self.acked.fetch_max(batch, Relaxed);
    }

    /// Returns the number of the last batch of updates created.
    pub fn made(&self) -> u64 {
        self.made.load(Relaxed)
    }

    /// Allocates the number of a new batch.
    pub(super) fn next(&self) -> u64 {
        self.made.fetch_add(1, Relaxed) + 1
    }

    /// Returns the most that other nodes may have counted unseen, given this node's unacknowledged
    /// count.
    pub(super) fn max_unseen(&self, unheard: u64) -> u64 {
        unheard.saturating_mul(self.others.load(Relaxed).into())
    }
}

/// Returns the number of words that track an entry's unacknowledged counts: two for the in-flight
/// batch number, and per value one for the events since that batch and one for those in it.
pub(super) fn words(values: u32) -> usize {
    2 + 2 * values as usize
}

fn batch(words: &[u32]) -> u64 {
    match words {
        [low, high, ..] => u64::from(*high) << 32 | u64::from(*low),
        _ => 0,
    }
}

/// Records events that this node has counted for a value.
#[inline]
pub(super) fn count(words: &mut [u32], value: usize, events: u64) {
    if let Some(word) = words.get_mut(2 + 2 * value) {
        *word = word.saturating_add(u32::try_from(events).unwrap_or(u32::MAX));
    }
}

/// Returns the number of events of a value that some node has not acknowledged yet.
#[inline]
pub(super) fn unacked(words: &[u32], value: usize, acks: &AckTracker) -> u64 {
    let Some([since, in_flight]) = words.get(2 + 2 * value..).and_then(|rest| rest.first_chunk()) else {
        return 0;
    };
    let in_flight = if batch(words) > acks.acked.load(Relaxed) { *in_flight } else { 0 };
    u64::from(*since) + u64::from(in_flight)
}

/// Discards a value's unacknowledged counts when it is reset on all nodes.
pub(super) fn reset(words: &mut [u32], value: usize) {
    if let Some(pair) = words.get_mut(2 + 2 * value..4 + 2 * value) {
        pair.fill(0);
    }
}

/// Records that the entry is sent in batch `number`. Does nothing while an earlier batch is
/// unacknowledged; otherwise the counts would never settle under constant load.
pub(super) fn mark_sent(words: &mut [u32], number: u64, acks: &AckTracker) {
    if batch(words) > acks.acked.load(Relaxed) {
        return;
    }
    let Some((in_flight, values)) = words.split_first_chunk_mut() else { return };
    *in_flight = [number as u32, (number >> 32) as u32];
    values.chunks_exact_mut(2).for_each(|pair| {
        pair.swap(0, 1);
        pair.iter_mut().take(1).for_each(|since| *since = 0);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_count_for_other_nodes_until_acknowledged() {
        let (acks, mut entry) = (AckTracker::default(), vec![0; words(2)]);
        acks.expect(2);
        count(&mut entry, 1, 5);
        let all = |entry: &[u32]| acks.max_unseen(unacked(entry, 1, &acks));
        assert_eq!((all(&entry), unacked(&entry, 0, &acks)), (10, 0));
        mark_sent(&mut entry, acks.next(), &acks);
        count(&mut entry, 1, 1);
        assert_eq!(all(&entry), 12);
        // Events sent while the first batch is in flight stay unacknowledged until a later batch.
        mark_sent(&mut entry, acks.next(), &acks);
        acks.settle(1);
        assert_eq!(all(&entry), 2);
        mark_sent(&mut entry, acks.next(), &acks);
        acks.settle(2);
        assert_eq!(all(&entry), 2);
        acks.settle(3);
        assert_eq!(all(&entry), 0);
        count(&mut entry, 1, 1);
        reset(&mut entry, 1);
        assert_eq!(all(&entry), 0);
    }
}
