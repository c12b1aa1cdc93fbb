//! Enforces cluster-wide rate limits without making any request wait for another node.
//!
//! A node's stick-table counts take a few milliseconds to reach the other nodes. To stay within a limit
//! despite this delay, each node assumes that every other node has just counted as many events as it has.
//!
//! For example, in a cluster of 3 nodes, the known total is 10, and 2 of this node's events are not
//! acknowledged yet. Rules then read 10 + 2 * 2 = 14. Each new event raises that estimate by 3, so a node can
//! use only a third of the remaining allowance before it needs an acknowledgement. The nodes together
//! therefore stay within the limit, provided that each node's updates reach all the others.
//!
//! Those shares are rounded down, so nobody could use the last two events, and a limit of 2 would admit nothing. For
//! each counter, at most one node therefore rounds its share up. The sum of the shares still cannot exceed the allowance.
//!
//! This relies on one rule: a node must send all of its own counts before it acknowledges a batch of updates.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};

/// Tracks which batches of this node's table updates the other nodes have acknowledged.
#[derive(Debug, Default)]
pub struct AckTracker {
    /// Sequence number of the most recent batch of stick-table updates.
    last_sequence: AtomicU64,
    /// Sequence number of the last batch of stick-table updates that all other nodes have acknowledged.
    acked: AtomicU64,
    /// Number of other nodes.
    other_nodes: AtomicU32,
    /// Whether this node holds the first group of VIPs.
    is_holder: AtomicBool,
}

/// The parts of a counter's sum, as this node knows them.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    /// This node's events that all other nodes have acknowledged.
    pub(super) acked: u64,
    /// This node's remaining events.
    pub(super) unacked: u64,
    /// The events of the other nodes.
    pub(super) others: u64,
}

impl AckTracker {
    /// Sets the number of other cluster nodes that contribute counts to the shared stick tables.
    pub fn expect(&self, other_nodes: usize) {
        self.other_nodes.store(u32::try_from(other_nodes).unwrap_or(u32::MAX), Relaxed);
    }

    /// Sets whether this node holds the first group of VIPs. That must be true on at most one node.
    #[doc(hidden)]
    pub fn set_holder(&self, is_holder: bool) {
        self.is_holder.store(is_holder, Relaxed);
    }

    /// Records that all other nodes have acknowledged update batch `batch`. The counts that they had at the
    /// time of acknowledging must already have been received.
    pub fn settle(&self, batch: u64) {
        self.acked.fetch_max(batch, Relaxed);
    }

    /// Returns the sequence number of the most recent batch of stick-table updates.
    pub fn last_sequence(&self) -> u64 {
        self.last_sequence.load(Relaxed)
    }

    /// Allocates the sequence number for a new batch of stick-table updates.
    pub(super) fn next(&self) -> u64 {
        self.last_sequence.fetch_add(1, Relaxed) + 1
    }

    /// Estimates how many events the other cluster nodes have counted but not yet sent to this node.
    /// The estimate assumes that each of them has as many unacknowledged events as this node, or one less if this node
    /// rounds its share up.
    pub(super) fn max_unseen(&self, counts: Counts) -> u64 {
        let per_node = if self.rounds_up(counts) { counts.unacked.saturating_sub(1) } else { counts.unacked };
        per_node.saturating_mul(self.other_nodes.load(Relaxed).into())
    }

    /// Returns whether this node rounds its share of a counter's limit up.
    ///
    /// No two nodes can do so at once: if one has acknowledged events, the other knows that it is not the only user.
    fn rounds_up(&self, counts: Counts) -> bool {
        let has_acked_events = counts.acked > 0;
        let is_only_user = counts.others == 0;
        if self.is_holder.load(Relaxed) {
            has_acked_events || is_only_user
        } else {
            has_acked_events && is_only_user
        }
    }
}

// An entry's acknowledgement state starts with two sequence numbers, of two 32-bit words each. Each counter then has two
// words: the events counted after the awaited batch was sent, and the events in that batch.

/// Offset of the number of the batch for whose acknowledgement the entry waits, or last waited.
const AWAITED_BATCH: usize = 0;
/// Offset of the number of the batch that carried the entry's latest event. It is 0 while that event is unsent.
const LATEST_BATCH: usize = 2;
/// Offset of the counters' words.
const COUNTERS: usize = 4;

/// Returns how many words an entry with `values` counters needs to track unacknowledged events.
pub(super) fn words(values: u32) -> usize {
    COUNTERS + 2 * values as usize
}

fn batch(words: &[u32], offset: usize) -> u64 {
    match words.get(offset..) {
        Some([low, high, ..]) => u64::from(*high) << 32 | u64::from(*low),
        _ => 0,
    }
}

fn set_batch(words: &mut [u32], offset: usize, number: u64) {
    if let Some([low, high, ..]) = words.get_mut(offset..) {
        *low = number as u32;
        *high = (number >> 32) as u32;
    }
}

/// Returns whether the other nodes have acknowledged all of the entry's events.
fn is_settled(words: &[u32], acks: &AckTracker) -> bool {
    let latest = batch(words, LATEST_BATCH);
    latest != 0 && latest <= acks.acked.load(Relaxed)
}

/// Adds `events` to the unacknowledged count of the entry's counter at index `counter_index`. Returns the number of
/// its events since the awaited batch.
pub(super) fn count(words: &mut [u32], counter_index: usize, events: u64, acks: &AckTracker) -> u64 {
    if is_settled(words, acks) {
        words.fill(0);
    }
    set_batch(words, LATEST_BATCH, 0);
    let Some(later) = words.get_mut(COUNTERS + 2 * counter_index) else { return events };
    *later = later.saturating_add(u32::try_from(events).unwrap_or(u32::MAX));
    u64::from(*later)
}

/// Returns the number of this node's events that at least one other node has not acknowledged. `counter_index` is the
/// index of the counter within the stick-table entry.
#[inline]
pub(super) fn unacked(words: &[u32], counter_index: usize, acks: &AckTracker) -> u64 {
    if is_settled(words, acks) {
        return 0;
    }
    let Some([later, awaited, ..]) = words.get(COUNTERS + 2 * counter_index..) else { return 0 };
    let awaited = if batch(words, AWAITED_BATCH) > acks.acked.load(Relaxed) { *awaited } else { 0 };
    u64::from(*later) + u64::from(awaited)
}

/// Discards the unacknowledged counts of the counter at index `counter_index`, when that counter is reset on all
/// nodes.
pub(super) fn reset(words: &mut [u32], counter_index: usize) {
    if let Some([later, awaited, ..]) = words.get_mut(COUNTERS + 2 * counter_index..) {
        *later = 0;
        *awaited = 0;
    }
}

/// Records that a stick-table entry's counts were sent to the other nodes in update batch `number`.
pub(super) fn mark_sent(words: &mut [u32], number: u64, acks: &AckTracker) {
    if batch(words, LATEST_BATCH) == 0 {
        set_batch(words, LATEST_BATCH, number);
    }

    // If each new batch replaced the awaited one, a busy entry would wait forever.
    if batch(words, AWAITED_BATCH) > acks.acked.load(Relaxed) {
        return;
    }
    set_batch(words, AWAITED_BATCH, number);
    let counters = words.get_mut(COUNTERS..).unwrap_or_default();
    for [later, awaited] in counters.as_chunks_mut::<2>().0 {
        *awaited = *later;
        *later = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_events(unacked: u64) -> Counts {
        Counts { unacked, ..Counts::default() }
    }

    #[test]
    fn shares_never_exceed_the_allowance_and_never_leave_it_unused() {
        for others in 0..7 {
            for allowance in 1..50 {
                let share = |is_holder| {
                    let acks = AckTracker::default();
                    acks.expect(others);
                    acks.set_holder(is_holder);
                    (1..=allowance)
                        .filter(|events| events + acks.max_unseen(first_events(*events)) <= allowance)
                        .count()
                };
                let total = (share(true) + others * share(false)) as u64;
                assert!((1..=allowance).contains(&total), "{total} of {allowance} with {others} other nodes");
            }
        }
    }

    #[test]
    fn events_count_for_other_nodes_until_acknowledged() {
        let acks = AckTracker::default();
        let mut entry = vec![0; words(2)];
        acks.expect(2);
        count(&mut entry, 1, 5, &acks);
        let all = |entry: &[u32]| acks.max_unseen(first_events(unacked(entry, 1, &acks)));
        assert_eq!((all(&entry), unacked(&entry, 0, &acks)), (10, 0));
        mark_sent(&mut entry, acks.next(), &acks);
        count(&mut entry, 1, 1, &acks);
        assert_eq!(all(&entry), 12);

        // Batch 2 leaves while the entry still waits for batch 1, and no further batch follows.
        mark_sent(&mut entry, acks.next(), &acks);
        acks.settle(1);
        assert_eq!(all(&entry), 2);
        acks.settle(2);
        assert_eq!(all(&entry), 0);

        count(&mut entry, 1, 1, &acks);
        assert_eq!(all(&entry), 2);
        reset(&mut entry, 1);
        assert_eq!(all(&entry), 0);
    }
}
