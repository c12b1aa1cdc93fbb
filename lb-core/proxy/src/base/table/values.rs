//! Reading, incrementing and overwriting the values of stick table entries.

use super::{Cell, Data, Entry, Event, Table, Timestamp, Urgency, acks, cluster};
use std::sync::Arc;

/// A counter's unsent events are not urgent while this node's count is over this many times their number. With
/// three nodes, rules then read less than 1 % too much.
const LOW_URGENCY_RATIO: u64 = 256;

impl Table {
    /// Reads a value or array element of a stick table entry. Returns `None` if the table does not store
    /// `data`.
    ///
    /// In a cluster-wide table, a counter may read too high on purpose. It includes an estimate of the events
    /// that other nodes have counted but not yet sent to this node.
    #[inline]
    pub fn read(&self, entry: &Entry, data: Data, index: u32) -> Option<u64> {
        let cell = self.layout.cell(data, index)?;
        Some(self.upper_bound(cell, &entry.words(), cell.now()))
    }

    /// Like [`Self::read`], without the counts of other nodes.
    pub(crate) fn read_own(&self, entry: &Entry, data: Data) -> Option<u64> {
        let cell = self.layout.cell(data, 0)?;
        Some(cell.read_unsummed(&entry.words(), cell.now()))
    }

    /// Returns the value plus, in a cluster table, the estimate from `max_unseen`.
    #[inline]
    fn upper_bound(&self, cell: Cell, words: &[u32], now: u32) -> u64 {
        let value = cell.read(words, now);
        if cell.is_summed() { value.saturating_add(self.max_unseen(cell, words, now, value)) } else { value }
    }

    /// Estimates the events that other nodes have counted but not sent yet. The `acks` module explains the estimate.
    /// `sum` is the known count of all nodes.
    fn max_unseen(&self, cell: Cell, words: &[u32], now: u32, sum: u64) -> u64 {
        let unacked = words.get(self.layout.unacked..).unwrap_or_default();
        let unacked = acks::unacked(unacked, cell.number(), &self.acks);
        // A rate counter forgets old events, but `unacked`, the number of events that other nodes have not
        // acknowledged, still includes them. Cap it at this node's current count.
        let own = cell.read_unsummed(words, now);
        let unacked = unacked.min(own);
        self.acks.max_unseen(acks::Counts { acked: own - unacked, unacked, others: sum.saturating_sub(own) })
    }

    /// Adds to a value and returns the new value.
    pub fn add(&self, entry: &Arc<Entry>, data: Data, index: u32, amount: u64) -> Option<u64> {
        let cell = self.layout.cell(data, index)?;
        let now = cell.now();
        let value = {
            let mut words = entry.words();
            self.increment(cell, &mut words, now, amount);
            self.upper_bound(cell, &words, now)
        };
        self.queue_for_cluster(entry);
        Some(value)
    }

    #[inline]
    fn increment(&self, cell: Cell, words: &mut [u32], now: u32, amount: u64) -> Urgency {
        cell.add(words, now, amount);
        if cell.is_summed() && amount > 0 {
            self.count_unacked(cell, words, now, amount)
        } else {
            Urgency::Low
        }
    }

    /// Records `amount` new events that the other nodes do not know, and returns how soon they need them.
    #[inline(never)]
    fn count_unacked(&self, cell: Cell, words: &mut [u32], now: u32, amount: u64) -> Urgency {
        let own = cell.read_unsummed(words, now);
        let state = self.layout.unacked_words(words).unwrap_or_default();
        let unsent = acks::count(state, cell.number(), amount, &self.acks);
        if unsent < own.div_ceil(LOW_URGENCY_RATIO) { Urgency::Low } else { Urgency::High }
    }

    /// Queues an entry for immediate replication to the other cluster nodes. Does nothing unless the table is
    /// declared with `cluster`. Tables that use `peers` send an entry only when its expiry is refreshed.
    #[inline]
    pub(super) fn queue_for_cluster(&self, entry: &Arc<Entry>) {
        if self.spec.cluster
            && let Some(journal) = &self.journal
        {
            journal.record(entry, Urgency::High);
        }
    }

    /// Overwrites a value and returns the previous one.
    pub fn set(&self, entry: &Entry, data: Data, index: u32, value: u64) -> Option<u64> {
        let cell = self.layout.cell(data, index)?;
        let now = cell.now();
        let mut words = entry.words();
        let before = cell.read(&words, now);
        cluster::overwrite(self, &mut words, now, cell, value);
        Some(before)
    }

    /// Reads the value at `cell`, including the counts received from other cluster nodes. Unlike
    /// [`Self::read`], adds no estimate for counts that are still in transit.
    pub fn value(&self, entry: &Entry, cell: Cell) -> u64 {
        cell.read(&entry.words(), cell.now())
    }

    /// Overwrites the value at `cell`.
    pub fn set_value(&self, entry: &Entry, cell: Cell, value: u64) {
        cluster::overwrite(self, &mut entry.words(), cell.now(), cell, value);
    }

    /// Counts one event and marks the entry as used.
    pub fn count_one(&self, entry: &Arc<Entry>, event: Event) {
        self.count(entry, &[(event, 1)], Timestamp::now());
    }

    /// Counts events and marks the entry as used.
    #[inline]
    pub(super) fn count(&self, entry: &Arc<Entry>, events: &[(Event, u64)], now: Timestamp) {
        let is_counted = events.iter().any(|(event, _)| self.layout.counts(*event));
        let urgency = if is_counted { self.count_in(&mut entry.words(), events, now) } else { Urgency::Low };
        self.touch_at(entry, now, urgency);
    }

    /// Adds events to every matching counter and rate in the `words` of a locked entry.
    #[inline(always)]
    pub(super) fn count_in(&self, words: &mut [u32], events: &[(Event, u64)], now: Timestamp) -> Urgency {
        let mut urgency = Urgency::Low;
        for (event, amount) in events.iter().filter(|(event, _)| self.layout.counts(*event)) {
            let (count, rate) = event.data();
            if let Some(cell) = self.layout.cell(count, 0) {
                urgency = urgency.max(self.increment(cell, words, now.millis(), *amount));
            }
            if let Some(cell) = rate.and_then(|rate| self.layout.cell(rate, 0)) {
                let amount =
                    if event.is_bytes() { amount.div_ceil(self.spec.brates_factor.into()) } else { *amount };
                urgency = urgency.max(self.increment(cell, words, now.millis(), amount));
            }
        }
        urgency
    }

    /// Stores a server in the entry, by its name or address and its ID.
    pub fn bind(&self, entry: &Arc<Entry>, name: &str, id: u32) {
        let number = self.names.intern(name);
        self.set(entry, Data::ServerKey, 0, number);
        self.set(entry, Data::ServerId, 0, u64::from(id));
        self.touch(entry);
    }

    /// Returns the name or address of the server stored in an entry.
    pub fn server(&self, entry: &Entry) -> Option<Arc<str>> {
        self.names.get(self.read(entry, Data::ServerKey, 0)?)
    }
}
