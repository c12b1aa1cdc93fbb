//! Reading, incrementing and overwriting the values of stick table entries.

use super::column::StorageFormat;
use super::{Cell, Data, Entry, Event, Table, Timestamp};
use std::sync::Arc;

impl Table {
    /// Reads a value or array element of a stick table entry. Returns `None` if the table does not store
    /// `data`. In a cluster table, a counter is the sum of the last known counts of all nodes.
    #[inline]
    pub fn read(&self, entry: &Entry, data: Data, index: u32) -> Option<u64> {
        let cell = self.layout.cell(data, index)?;
        Some(self.value(entry, cell))
    }

    /// Like [`Self::read`], without the counts of other nodes.
    pub(crate) fn read_own(&self, entry: &Entry, data: Data) -> Option<u64> {
        let cell = self.layout.cell(data, 0)?;
        Some(cell.read_unsummed(&entry.words(), cell.now()))
    }

    /// Adds to a value and returns the new value.
    pub fn add(&self, entry: &Arc<Entry>, data: Data, index: u32, amount: u64) -> Option<u64> {
        let cell = self.layout.cell(data, index)?;
        let now = cell.now();
        let value = {
            let mut words = entry.words();
            self.increment(cell, &mut words, now, amount);
            cell.read(&words, now)
        };
        self.queue_for_cluster(entry);
        Some(value)
    }

    #[inline]
    fn increment(&self, cell: Cell, words: &mut [u32], now: u32, amount: u64) {
        if cell.is_summed() {
            self.increment_shared(cell, words, now, amount);
        } else {
            cell.add(words, now, amount);
        }
    }

    #[inline(never)]
    fn increment_shared(&self, cell: Cell, words: &mut [u32], now: u32, amount: u64) {
        if amount > 0 {
            self.layout.mark_counted(cell, words, self.clock.now());
        }
        if cell.format() == StorageFormat::Rate {
            return cell.add_to_shared_rate(words, now, amount);
        }
        let before = cell.read_unsummed(words, now);
        cell.add(words, now, amount);
        // The other nodes keep the highest count that they have received, so a counter that wraps is overwritten.
        if cell.read_unsummed(words, now) < before {
            self.overwrite(words, now, cell, cell.read(words, now));
        }
    }

    /// Queues an entry for replication to the other cluster nodes. Does nothing unless the cluster
    /// shares the table. Tables that use `peers` send an entry only when its expiry is refreshed.
    #[inline]
    pub(super) fn queue_for_cluster(&self, entry: &Arc<Entry>) {
        if self.spec.cluster
            && let Some(journal) = &self.journal
        {
            journal.record(entry);
        }
    }

    /// Overwrites a value and returns the previous one.
    pub fn set(&self, entry: &Entry, data: Data, index: u32, value: u64) -> Option<u64> {
        let cell = self.layout.cell(data, index)?;
        let now = cell.now();
        let mut words = entry.words();
        let before = cell.read(&words, now);
        self.overwrite(&mut words, now, cell, value);
        Some(before)
    }

    /// Reads the value at `cell`, including the counts received from other cluster nodes.
    #[inline]
    pub fn value(&self, entry: &Entry, cell: Cell) -> u64 {
        cell.read(&entry.words(), cell.now())
    }

    /// Overwrites the value at `cell`.
    pub fn set_value(&self, entry: &Entry, cell: Cell, value: u64) {
        self.overwrite(&mut entry.words(), cell.now(), cell, value);
    }

    /// Counts one event and marks the entry as used.
    pub(crate) fn count_one(&self, entry: &Arc<Entry>, event: Event) {
        self.count(entry, &[(event, 1)], Timestamp::now());
    }

    /// Counts events and marks the entry as used.
    #[inline]
    pub(super) fn count(&self, entry: &Arc<Entry>, events: &[(Event, u64)], now: Timestamp) {
        let is_counted = events.iter().any(|(event, _)| self.layout.counts(*event));
        if is_counted {
            self.count_in(&mut entry.words(), events, now);
        }
        self.touch_at(entry, now);
    }

    /// Adds events to every matching counter and rate in the `words` of a locked entry.
    #[inline(always)]
    pub(super) fn count_in(&self, words: &mut [u32], events: &[(Event, u64)], now: Timestamp) {
        for (event, amount) in events.iter().filter(|(event, _)| self.layout.counts(*event)) {
            let (count, rate) = event.data();
            if let Some(cell) = self.layout.cell(count, 0) {
                self.increment(cell, words, now.millis(), *amount);
            }
            if let Some(cell) = rate.and_then(|rate| self.layout.cell(rate, 0)) {
                let amount =
                    if event.is_bytes() { amount.div_ceil(self.spec.brates_factor.into()) } else { *amount };
                self.increment(cell, words, now.millis(), amount);
            }
        }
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
