//! Index of the current traffic thread, and per-thread values and counters.
//!
//! Each thread updates its counters with plain loads and stores on its own cache lines
//! (`PerThread`). Readers sum them on demand.

pub mod handshake_queue;
mod limit;
mod mailbox;
mod per_thread;
mod phase;
mod progress;
mod rate;
mod rate_limit;

pub use limit::Limit;
pub use mailbox::{Mailboxes, ThreadJob};
pub use per_thread::PerThread;
pub(crate) use phase::set_alarm;
pub(crate) use phase::wake;
pub use phase::{GRACE_PERIOD, is_in_grace_period, is_superseded, must_close, ring_alarms, supersede};
pub use phase::{Phase, PhaseWatch, phase, phase_watchers, set_phase, wake_all, watch_phase};
pub use progress::{Label, Progress};
pub use rate::Rate;
pub use rate_limit::RateLimit;

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

/// Maximum number of traffic threads per process (`nbthread`).
pub const MAX_THREADS: usize = 256;

thread_local! {
    static INDEX: Cell<usize> = const { Cell::new(0) };
}

/// Sets the zero-based index of the calling traffic thread. Other threads keep index 0 and must
/// only read counters.
pub fn set_index(index: usize) {
    INDEX.set(index.min(MAX_THREADS - 1));
}

/// Returns the zero-based index of the calling traffic thread.
#[inline]
pub fn index() -> usize {
    INDEX.get()
}

/// Counter with a single writer and any number of readers. Uses plain loads and stores, without
/// locked instructions.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds `n`. Only the thread that owns the counter may call this.
    #[inline]
    pub fn add(&self, n: u64) {
        self.0.store(self.0.load(Ordering::Relaxed).wrapping_add(n), Ordering::Relaxed);
    }

    /// Increments the counter. Only the owning thread may call this.
    #[inline]
    pub fn inc(&self) {
        self.add(1);
    }

    /// Returns the current value.
    #[inline]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Overwrites the counter's value. Used by `clear counters` and by counters that record a maximum.
    #[inline]
    pub fn set(&self, n: u64) {
        self.0.store(n, Ordering::Relaxed);
    }

    /// Raises the value to `n` if it is smaller.
    #[inline]
    pub fn raise(&self, n: u64) {
        if n > self.get() {
            self.set(n);
        }
    }
}
