//! Enforces cluster-wide rate limits without making any request wait for another node.
//!
//! A node's stick-table counts take a few milliseconds to reach the other nodes. In that time, each other
//! node may count as many events as this one. Rules therefore read a pessimistic estimate: the known sum of
//! all nodes' counts, plus this node's unacknowledged count multiplied by the number of other nodes.
//!
//! With N nodes, each new local event thus raises the estimate by N. A node can therefore use only 1/N of
//! the remaining allowance until its updates are acknowledged, so all nodes together never exceed the
//! limit. This requires that a node acknowledges a batch of updates only after it has sent all of its own
//! counts up to that time.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

/// Tracks which batches of this node's table updates the other nodes have acknowledged.
#[derive(Debug, Default)]
pub struct AckTracker {
    /// Sequence number of the most recent batch of stick-table updates.
    made: AtomicU64,
    /// Sequence number of the last batch of stick-table updates that all other nodes have acknowledged.
    acked: AtomicU64,
    /// Number of other nodes.
    others: AtomicU32,
}

impl AckTracker {
    /// Sets the number of other cluster nodes that contribute counts to the shared stick tables.
    pub fn expect(&self, others: usize) {
        self.others.store(u32::try_from(others).unwrap_or(u32::MAX), Relaxed);
    }

    /// Records that all other nodes have acknowledged this node's update batch `batch`, and that everything
    /// they had counted by then has been received.
    pub fn settle(&self, batch: u64) {
        self.acked.fetch_max(batch, Relaxed);
    }

    /// Returns the sequence number of the most recent batch of stick-table updates.
    pub fn made(&self) -> u64 {
        self.made.load(Relaxed)
    }

    /// Allocates the sequence number for a new batch of stick-table updates.
    pub(super) fn next(&self) -> u64 {
        self.made.fetch_add(1, Relaxed) + 1
    }

    /// Returns an upper bound on the events that other cluster nodes have counted but not yet replicated to
    /// this node. Each of them is assumed to have as many as `unheard`, the number of this node's events
    /// that they have not acknowledged.
    pub(super) fn max_unseen(&self, unheard: u64) -> u64 {
        unheard.saturating_mul(self.others.load(Relaxed).into())
    }
}

/// Returns the number of 32-bit words that a stick-table entry with `values` counters needs to track the
/// increments that other nodes have not acknowledged. Two words hold the number of the update batch in
/// flight. Each counter needs two more: its increments in that batch, and its increments since.
pub(super) fn words(values: u32) -> usize {
    2 + 2 * values as usize
}

fn batch(words: &[u32]) -> u64 {
    match words {
        [low, high, ..] => u64::from(*high) << 32 | u64::from(*low),
        _ => 0,
    }
}

/// Adds `events` to the unacknowledged count of the entry's counter at index `value`.
#[inline]
#[doc(hidden)]
pub fn count(words: &mut [u32], value: usize, events: u64) {
    if let Some(word) = words.get_mut(2 + 2 * value) {
        *word = word.saturating_add(u32::try_from(events).unwrap_or(u32::MAX));
    }
}

/// Returns how many events of the counter at index `value` have not yet been acknowledged by all other
/// nodes.
#[inline]
pub(super) fn unacked(words: &[u32], value: usize, acks: &AckTracker) -> u64 {
    let Some([since, in_flight]) = words.get(2 + 2 * value..).and_then(|rest| rest.first_chunk()) else {
        return 0;
    };
    let in_flight = if batch(words) > acks.acked.load(Relaxed) { *in_flight } else { 0 };
    u64::from(*since) + u64::from(in_flight)
}

/// Discards the unacknowledged counts of the counter at index `value`, when that counter is reset on all
/// nodes.
pub(super) fn reset(words: &mut [u32], value: usize) {
    if let Some(pair) = words.get_mut(2 + 2 * value..4 + 2 * value) {
        pair.fill(0);
    }
}

/// Records that a stick-table entry's counts are sent to the other nodes in update batch `number`.
///
/// Does nothing while an earlier batch for the entry is unacknowledged. Otherwise, under constant load, the
/// entry would always be waiting for the newest batch, and its counts would never be acknowledged.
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
        // An entry tracks only one update batch in flight. Batch 1 is still unacknowledged, so the entry
        // ignores batch 2, and the event counted after batch 1 stays unacknowledged until batch 3 is
        // acknowledged.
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
