//! One value per traffic thread, each on its own cache lines.

use super::{MAX_THREADS, index};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// A value aligned to its own cache lines, to avoid false sharing.
#[derive(Debug)]
#[repr(align(128))]
struct Padded<T>(T);

/// One value per traffic thread. Each thread writes its own, and readers aggregate all of them.
///
/// The counters of a proxy or server are *sparse*: a thread's value exists only once that thread has used it, and the
/// iterators skip the others.
#[derive(Debug)]
pub struct PerThread<T> {
    slots: Box<[OnceLock<Box<Padded<T>>>]>,
    create: fn() -> T,
    /// Whether a value may have changed since [`Self::take_changed`].
    has_changed: AtomicBool,
    shared_count: AtomicU64,
}

impl<T: Default> PerThread<T> {
    /// Creates default values for `threads` traffic threads (at least one).
    pub fn new(threads: usize) -> Self {
        let values = Self::sparse(threads);
        for thread in 0..values.threads() {
            values.of_thread(thread);
        }
        values
    }

    /// Like [`Self::new`], but each value is created on first use. This saves memory for objects that exist by the
    /// thousand, such as servers.
    pub fn sparse(threads: usize) -> Self {
        Self {
            slots: (0..threads.clamp(1, MAX_THREADS)).map(|_| OnceLock::new()).collect(),
            create: T::default,
            has_changed: AtomicBool::new(true),
            shared_count: AtomicU64::new(0),
        }
    }
}

impl<T> PerThread<T> {
    /// Returns the calling thread's value.
    #[inline]
    pub fn mine(&self) -> &T {
        let thread = index();
        match self.get(thread) {
            Some(value) if self.has_changed.load(Ordering::Relaxed) => value,
            _ => self.of_thread(thread),
        }
    }

    /// Returns the value of `thread` for writing, and creates it if necessary. An index that is out of range selects
    /// the last value.
    #[cold]
    #[inline(never)]
    pub fn of_thread(&self, thread: usize) -> &T {
        let slot = &self.slots[thread.min(self.threads() - 1)];
        let padded = slot.get_or_init(|| Box::new(Padded((self.create)())));
        self.mark_changed();
        &padded.0
    }

    /// Returns the value of `thread` for reading, if it exists.
    #[inline]
    pub fn get(&self, thread: usize) -> Option<&T> {
        self.slots.get(thread)?.get().map(|padded| &padded.0)
    }

    /// Returns a count that all threads share. They must write it rarely, because [`Self::mine`] reads its cache line.
    #[inline]
    pub fn shared_count(&self) -> &AtomicU64 {
        &self.shared_count
    }

    /// Records a change that was made through an iterator.
    pub fn mark_changed(&self) {
        self.has_changed.store(true, Ordering::Release);
    }

    /// Returns whether this is the first call, or a value has been requested for writing since the last one. That
    /// write may still follow, so the caller must also read the values after its next call. Only one reader may use
    /// this.
    pub fn take_changed(&self) -> bool {
        self.has_changed.load(Ordering::Relaxed) && self.has_changed.swap(false, Ordering::Acquire)
    }

    /// Returns whether no thread has a value yet.
    pub fn is_unused(&self) -> bool {
        self.iter().next().is_none()
    }

    /// Returns the number of threads.
    #[inline]
    pub fn threads(&self) -> usize {
        self.slots.len()
    }

    /// Iterates over the other threads' values, starting with the next thread.
    pub fn others(&self) -> impl Iterator<Item = &T> {
        let own = index().min(self.threads() - 1);
        (own + 1..self.threads()).chain(0..own).filter_map(move |thread| self.get(thread))
    }

    /// Iterates over all threads' values.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.slots.iter().filter_map(OnceLock::get).map(|padded| &padded.0)
    }

    /// Returns the wrapping sum of `read` over all threads.
    pub fn sum(&self, read: impl Fn(&T) -> u64) -> u64 {
        self.iter().map(read).fold(0, u64::wrapping_add)
    }

    /// Returns the maximum of `read` over all threads.
    pub fn max(&self, read: impl Fn(&T) -> u64) -> u64 {
        self.iter().map(read).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::thread::{Counter, set_index};

    #[test]
    fn sparse_values_are_created_on_first_use() {
        let counters = PerThread::<Counter>::sparse(64);
        assert!(counters.is_unused());
        for thread in [0, 16, 63, 64] {
            set_index(thread);
            counters.mine().inc();
        }
        assert_eq!((counters.threads(), counters.iter().count()), (64, 3));
        assert_eq!(counters.sum(Counter::get), 4);
        assert_eq!(counters.others().map(Counter::get).sum::<u64>(), 2);
        assert_eq!(PerThread::<Counter>::new(64).iter().count(), 64);
    }

    #[test]
    fn only_access_for_writing_counts_as_a_change() {
        let counters = PerThread::<Counter>::sparse(2);
        assert!(counters.take_changed());
        for expected_sum in [1, 2] {
            counters.mine().inc();
            assert!(counters.take_changed());
            assert_eq!(counters.sum(Counter::get), expected_sum);
            assert!(!counters.take_changed());
        }
    }
}
