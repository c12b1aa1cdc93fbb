//! Journal of locally changed entries, consumed by the replication tasks.

use super::{Entry, Table};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};
use tokio::sync::watch;

/// A table's changed entries that are waiting to be replicated.
#[derive(Debug)]
pub(super) struct Journal {
    changed: Mutex<Queue>,
    /// Whether `changed` may contain entries. Written under its lock, and read without it.
    has_changes: AtomicBool,
    /// Wakes the replication task.
    notify: Arc<watch::Sender<()>>,
    /// Length from which the queue is pruned.
    prune_len: usize,
    /// Number of entries that have been taken from `changed`. Written under its lock.
    total: AtomicU64,
}

#[derive(Debug, Default)]
struct Queue {
    entries: Vec<Arc<Entry>>,
    /// Number of entries that the last pruning kept.
    kept: usize,
}

impl Queue {
    /// Drops the entries that the table has removed. All others must stay, because no full sync would replace them.
    #[cold]
    fn prune(&mut self) {
        self.entries.retain(|entry| !entry.is_removed());
        self.kept = self.entries.len();
    }
}

impl Journal {
    /// Creates a journal for a table with capacity for `size` entries.
    pub(super) fn new(notify: &Arc<watch::Sender<()>>, size: u64) -> Self {
        let prune_len = usize::try_from(size).unwrap_or(usize::MAX).saturating_mul(2);
        Self {
            changed: Mutex::default(),
            has_changes: AtomicBool::new(false),
            notify: Arc::clone(notify),
            prune_len,
            total: AtomicU64::new(0),
        }
    }

    /// Records a local change of an entry.
    pub(super) fn record(&self, entry: &Arc<Entry>) {
        // The woken thread may preempt this one, which must not hold the queue's lock then.
        if self.queue(entry) {
            self.notify.send_replace(());
        }
    }

    /// Queues an entry, unless it is already queued. Returns whether the queue was empty.
    fn queue(&self, entry: &Arc<Entry>) -> bool {
        if entry.is_journaled.swap(true, Relaxed) {
            return false;
        }
        let mut changed = self.changed.lock();
        // Tracked entries can exceed the table's size. Waiting for the queue to double avoids a scan per change then.
        if changed.entries.len() >= self.prune_len && changed.entries.len() >= 2 * changed.kept {
            changed.prune();
        }
        changed.entries.push(Arc::clone(entry));
        let is_first = changed.entries.len() == 1;
        if is_first {
            self.has_changes.store(true, SeqCst);
        }
        is_first
    }
}

impl Table {
    /// Returns whether `changes` may return entries. Takes no lock.
    pub(super) fn has_changes(&self) -> bool {
        self.journal.as_ref().is_some_and(|journal| journal.has_changes.load(SeqCst))
    }

    /// Returns the number of local changes that were queued for replication. Those of a queued entry count as one.
    pub fn local_updates(&self) -> u64 {
        self.journal.as_ref().map_or(0, |journal| {
            let queued = journal.changed.lock();
            journal.total.load(Relaxed) + queued.entries.len() as u64
        })
    }

    /// Returns the entries changed locally since the previous call.
    pub fn changes(&self) -> Vec<Arc<Entry>> {
        let Some(journal) = &self.journal else { return Vec::new() };
        let changed = {
            let mut queued = journal.changed.lock();
            journal.has_changes.store(false, SeqCst);
            journal.total.fetch_add(queued.entries.len() as u64, Relaxed);
            std::mem::take(&mut *queued).entries
        };
        // Clear each entry's `is_journaled` flag, so that a later change queues the entry again.
        for entry in &changed {
            entry.is_journaled.store(false, Relaxed);
        }
        changed
    }
}
