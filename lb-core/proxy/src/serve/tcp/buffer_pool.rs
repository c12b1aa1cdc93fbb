//! Per-thread buffer pool for TCP sessions. An idle session holds no buffer.

use lb_wire::net::Buffer;
use std::cell::RefCell;

/// Maximum number of pooled buffers per thread.
const MAX_POOLED_BUFFERS: usize = 64;

thread_local! {
// Each thread has its own pool, so that taking a buffer needs no lock.
    static FREE: RefCell<Vec<Buffer>> = const { RefCell::new(Vec::new()) };
}

/// Takes an empty buffer of `size` bytes.
#[inline(always)]
pub(super) fn take(size: usize) -> Buffer {
    match FREE.with_borrow_mut(Vec::pop) {
        Some(buffer) if buffer.capacity() == size => buffer,
        _ => Buffer::new(size),
    }
}

/// Returns a buffer to the pool, discarding its contents.
#[inline]
pub(super) fn give(mut buffer: Buffer) {
    buffer.clear();
    FREE.with_borrow_mut(|free| {
        if free.len() < MAX_POOLED_BUFFERS {
            free.push(buffer);
        }
    });
}

/// Frees half of the pooled buffers. Called about once a second.
pub fn trim() {
    FREE.with_borrow_mut(|free| {
        let half = free.len() / 2;
        free.truncate(half);
    });
}
