//! Returns memory to the kernel after large amounts were freed at once, as by a cache purge.
//!
//! The allocator keeps freed memory with the thread that allocated it, so every traffic thread must trim its own.

use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Number of freed bytes that justify a pass over a thread's heap.
const MIN_FREED: usize = 1 << 20;

/// The function that trims a thread's heap. Like the allocator, it belongs to the process.
static TRIMMER: OnceLock<fn()> = OnceLock::new();
/// Wrapping sum of the bytes passed to [`record_freed`].
static FREED: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// The value of [`FREED`] when this thread last trimmed its heap.
    static TRIMMED: Cell<usize> = const { Cell::new(0) };
}

/// Installs the allocator's function that trims the calling thread's heap. Only the first call has an effect.
pub fn set_trimmer(trim: fn()) {
    TRIMMER.get_or_init(|| trim);
}

/// Records that `bytes` were freed and will probably not be needed again soon.
pub fn record_freed(bytes: usize) {
    FREED.fetch_add(bytes, Relaxed);
}

/// Makes each traffic thread trim its heap at its next upkeep.
pub fn request() {
    record_freed(MIN_FREED);
}

/// Trims the calling thread's heap if enough was freed since the last time, unless `no-memory-trimming` is set.
pub fn trim_if_due() {
    let freed = FREED.load(Relaxed);
    if freed.wrapping_sub(TRIMMED.get()) >= MIN_FREED
        && !crate::tuning::current().no_memory_trimming
        && let Some(trim) = TRIMMER.get()
    {
        TRIMMED.set(freed);
        trim();
    }
}
