//! Per-thread pools of the buffers and other working memory that an HTTP request needs while it runs. An
//! idle connection holds none of this memory.
//!
//! A request takes a [`Work`] when it starts and gives it back when it ends. On a busy thread, a request that is only
//! waiting also gives up its empty read buffers, so that thousands of requests share a few of them. A `Work` without
//! read buffers is called *bare*, and is pooled separately from the buffers.

use crate::model::exchange::Parts;
use lb_wire::net::Buffer;
use lb_wire::process::shortage::{self, Memory};
use std::cell::{Cell, RefCell};

/// Buffers and messages of one running exchange, pooled per thread between exchanges.
#[derive(Debug)]
pub struct Work {
    /// Unprocessed bytes from the client.
    pub(super) client: Buffer,
    /// Unprocessed bytes from the server.
    pub(super) server: Buffer,
    /// Bytes about to be sent.
    pub(super) out: Vec<u8>,
    /// Allocations that each request reuses, such as its header lists. `None` while a request is using them.
    pub(super) parts: Option<Parts>,
    /// Whether this value was allocated for a request whose task has yet to start.
    is_new: bool,
}

/// The approximate memory of a request that waits, without its buffers.
const REQUEST_SIZE: usize = 16 << 10;
/// Maximum length of the pool `WORK_WITH_BUFFERS`. A thread with more requests in progress counts as busy: its waiting
/// requests share their buffers, which then stay in the CPU's cache.
const MAX_POOLED_WITH_BUFFERS: usize = 16;

/// Maximum length of each of the pools `BARE_WORK` and `BUFFER_PAIRS`. One pass of the event loop can end this many
/// requests. Unused entries are freed within a second.
const MAX_POOLED_SEPARATELY: usize = 1024;

/// Maximum capacity that the output buffer of a pooled `Work` keeps.
const MAX_POOLED_OUTPUT: usize = 64 * 1024;

/// Pool of reusable values. It tracks its minimum length since the last [`trim`], which shows how many values
/// stayed unused.
struct FreeList<T> {
    entries: Vec<T>,
    low_water_mark: usize,
}

impl<T> FreeList<T> {
    const fn new() -> Self {
        Self { entries: Vec::new(), low_water_mark: 0 }
    }

    #[inline]
    fn take(&mut self) -> Option<T> {
        let taken = self.entries.pop();
        self.low_water_mark = self.low_water_mark.min(self.entries.len());
        taken
    }

    #[inline]
    fn give(&mut self, value: T, max_len: usize) {
        if self.entries.len() < max_len {
            self.entries.push(value);
        }
    }

    /// Frees the entries that stayed unused since the last call.
    fn trim(&mut self) {
        let unused = self.low_water_mark;
        self.entries.drain(..unused.min(self.entries.len()));
        self.entries.shrink_to(MAX_POOLED_WITH_BUFFERS);
        self.low_water_mark = self.entries.len();
    }
}

thread_local! {
    // Pool of `Work` values (the working memory of one HTTP exchange) that have buffers attached. They stay
    // boxed, because moving them in and out by value would copy them twice.
    static WORK_WITH_BUFFERS: RefCell<FreeList<Box<Work>>> = const { RefCell::new(FreeList::new()) };
    /// Pool of `Work` values without buffers.
    static BARE_WORK: RefCell<FreeList<Box<Work>>> = const { RefCell::new(FreeList::new()) };
    /// Pool of unused read buffers, in (client, server) pairs. Requests put their buffers here while they
    /// wait for data.
    static BUFFER_PAIRS: RefCell<FreeList<(Buffer, Buffer)>> = const { RefCell::new(FreeList::new()) };
    /// A single spare client buffer, released by a request whose server buffer is still in use.
    static SPARE_CLIENT_BUFFER: Cell<Option<Buffer>> = const { Cell::new(None) };
    /// Pool of buffers of [`LARGE_BUFFER`] bytes.
    static LARGE_BUFFERS: RefCell<Vec<Buffer>> = const { RefCell::new(Vec::new()) };
    /// Number of [`LargePermit`]s that are still available.
    static LARGE_PERMITS: Cell<usize> = const { Cell::new(MAX_LARGE_BODIES) };
    /// Number of `Work` values that requests hold.
    static IN_USE: Cell<usize> = const { Cell::new(0) };
}

/// Size of the buffer used to relay a long body.
pub const LARGE_BUFFER: usize = 128 * 1024;

/// Takes a `Work` from the thread's pool, or allocates one, with buffers of `bufsize` bytes each.
#[inline]
pub(super) fn take(bufsize: usize) -> Box<Work> {
    match WORK_WITH_BUFFERS.with_borrow_mut(FreeList::take) {
        Some(work) if work.client.capacity() == bufsize => {
            IN_USE.set(IN_USE.get() + 1);
            work
        }
        _ => {
            let mut work = take_bare();
            (work.client, work.server) = take_buffer_pair(bufsize);
            work
        }
    }
}

/// Takes a `Work` without buffers from the thread's pool. [`Work::resume`] adds the buffers later, so that
/// HTTP/2 requests hold none until their tasks start.
#[inline]
pub(super) fn take_bare() -> Box<Work> {
    IN_USE.set(IN_USE.get() + 1);
    BARE_WORK.with_borrow_mut(FreeList::take).unwrap_or_else(|| {
        shortage::record_growth(REQUEST_SIZE);
        Box::new(Work {
            client: Buffer::none(),
            server: Buffer::none(),
            out: Vec::new(),
            parts: None,
            is_new: true,
        })
    })
}

/// Returns a `Work` (the working memory of one HTTP exchange) obtained from [`take_bare`] to the thread's
/// pool. Its buffers, if any, go to a separate pool.
#[inline]
pub(super) fn give_bare(mut work: Box<Work>) {
    IN_USE.set(IN_USE.get().saturating_sub(1));
    let client = std::mem::replace(&mut work.client, Buffer::none());
    let server = std::mem::replace(&mut work.server, Buffer::none());
    // The buffers may have been released already, or never allocated.
    if server.capacity() > 0 {
        release_buffers(client, server);
    }
    work.out.clear();
    work.out.shrink_to(MAX_POOLED_OUTPUT);
    BARE_WORK.with_borrow_mut(|free| free.give(work, MAX_POOLED_SEPARATELY));
}

/// Clears a buffer pair and returns it to the pool. Frees it instead while sessions are ended for their memory.
fn release_buffers(mut client: Buffer, mut server: Buffer) {
    if shortage::memory() == Memory::Critical {
        client.release();
        server.release();
        return;
    }
    client.clear();
    server.clear();
    BUFFER_PAIRS.with_borrow_mut(|spare| spare.give((client, server), MAX_POOLED_SEPARATELY));
}

fn take_buffer_pair(bufsize: usize) -> (Buffer, Buffer) {
    let spare =
        BUFFER_PAIRS.with_borrow_mut(FreeList::take).filter(|(client, _)| client.capacity() == bufsize);
    spare.unwrap_or_else(|| (Buffer::new(bufsize), Buffer::new(bufsize)))
}

impl Work {
    /// Returns both buffers to the pool until `Self::resume`, keeping only the bytes received so far.
    /// This saves memory while waiting for a slow client to send its request head.
    pub fn pause(&mut self) {
        let mut small = Buffer::new(self.client.len());
        small.fill(self.client.filled());
        let client = std::mem::replace(&mut self.client, small);
        release_buffers(client, std::mem::replace(&mut self.server, Buffer::none()));
    }

    /// Moves the empty read buffers to the thread's pool while the request waits. [`Self::ensure_buffers`]
    /// gets them back.
    ///
    /// Does nothing on a thread with few requests. No memory would be saved there, because the buffers would
    /// only sit in the pool.
    #[inline]
    pub(super) fn release_idle_buffers(&mut self, bufsize: usize) {
        let is_free = |buffer: &Buffer| buffer.is_empty() && buffer.capacity() == bufsize;
        if IN_USE.get() > MAX_POOLED_WITH_BUFFERS && is_free(&self.client) {
            let client = std::mem::replace(&mut self.client, Buffer::none());
            if is_free(&self.server) {
                release_buffers(client, std::mem::replace(&mut self.server, Buffer::none()));
            } else {
                SPARE_CLIENT_BUFFER.set(Some(client));
            }
        }
    }

    /// Reacquires the buffers if they were released.
    #[inline]
    pub(super) fn ensure_buffers(&mut self, bufsize: usize) {
        if self.client.capacity() == 0 {
            self.reacquire_buffers(bufsize);
        }
    }

    fn reacquire_buffers(&mut self, bufsize: usize) {
        if self.server.capacity() == 0 {
            (self.client, self.server) = take_buffer_pair(bufsize);
        } else {
            let spare = SPARE_CLIENT_BUFFER.take().filter(|buffer| buffer.capacity() == bufsize);
            self.client = spare.unwrap_or_else(|| Buffer::new(bufsize));
        }
    }

    /// Undoes [`Self::pause`]: takes two buffers of `bufsize` bytes from the pool. Bytes already received
    /// from the client are kept.
    pub(super) fn resume(&mut self, bufsize: usize) {
        // A thread may open thousands of streams before their tasks start and allocate the rest of their memory.
        if self.is_new {
            self.is_new = false;
            shortage::record_growth(REQUEST_SIZE);
        }
        let (client, server) = take_buffer_pair(bufsize);
        let small = std::mem::replace(&mut self.client, client);
        self.client.fill(small.filled());
        self.server = server;
    }
}

/// Returns a `Work` and its buffers to the thread's pool.
#[inline]
pub(super) fn give(mut work: Box<Work>) {
    if IN_USE.get() > MAX_POOLED_WITH_BUFFERS {
        give_bare(work);
        return;
    }
    IN_USE.set(IN_USE.get().saturating_sub(1));
    work.client.clear();
    work.server.clear();
    work.out.clear();
    work.out.shrink_to(MAX_POOLED_OUTPUT);
    WORK_WITH_BUFFERS.with_borrow_mut(|free| free.give(work, MAX_POOLED_WITH_BUFFERS));
}

/// Frees pooled memory that stayed unused since the last call. Called about once a second.
pub fn trim() {
    WORK_WITH_BUFFERS.with_borrow_mut(FreeList::trim);
    BARE_WORK.with_borrow_mut(FreeList::trim);
    BUFFER_PAIRS.with_borrow_mut(FreeList::trim);
    LARGE_BUFFERS.with_borrow_mut(Vec::clear);
}

/// Returns the numbers of `Work` values and of large buffers in this thread's pools.
pub fn pooled() -> (usize, usize) {
    (WORK_WITH_BUFFERS.with_borrow(|free| free.entries.len()), LARGE_BUFFERS.with_borrow(Vec::len))
}

/// Returns the number of `Work` values in use on this thread. Each running request holds one.
pub fn in_use() -> usize {
    IN_USE.get()
}

/// Maximum number of bodies per thread that hold a large buffer. A body may keep it while the receiver is blocked.
const MAX_LARGE_BODIES: usize = 64;

/// The right of one body to hold a large buffer.
#[derive(Debug)]
pub(crate) struct LargePermit(());

impl LargePermit {
    pub(crate) fn acquire() -> Option<Self> {
        LARGE_PERMITS.set(LARGE_PERMITS.get().checked_sub(1)?);
        Some(Self(()))
    }
}

impl Drop for LargePermit {
    fn drop(&mut self) {
        LARGE_PERMITS.set(LARGE_PERMITS.get() + 1);
    }
}

/// Takes a large buffer for a long body.
pub(crate) fn take_large() -> Buffer {
    LARGE_BUFFERS.with_borrow_mut(Vec::pop).unwrap_or_else(|| Buffer::new(LARGE_BUFFER))
}

/// Returns a large buffer to the pool.
pub(crate) fn give_large(mut buffer: Buffer) {
    buffer.clear();
    LARGE_BUFFERS.with_borrow_mut(|free| {
        if free.len() < MAX_LARGE_BODIES {
            free.push(buffer);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_exchanges_share_buffers_in_every_burst() {
        let burst = || {
            let wait = |_| {
                let mut work = take(100);
                work.release_idle_buffers(100);
                work
            };
            let waiting: Vec<_> = (0..1000).map(wait).collect();
            let reused = waiting.iter().filter(|work| work.parts.is_some()).count();
            for mut work in waiting {
                work.ensure_buffers(100);
                work.parts.get_or_insert_default();
                give(work);
            }
            reused
        };
        assert_eq!((burst(), burst()), (0, 1000));
        assert!(BUFFER_PAIRS.with_borrow(|spare| spare.entries.len()) <= MAX_POOLED_WITH_BUFFERS + 1);
    }

    #[test]
    fn waiting_exchange_releases_buffers_on_a_busy_thread() {
        let mut few = take(100);
        few.release_idle_buffers(100);
        assert_eq!(few.client.capacity(), 100, "a thread with few exchanges keeps their buffers");
        let many: Vec<_> = (0..MAX_POOLED_WITH_BUFFERS).map(|_| take(100)).collect();
        few.client.fill(b"x");
        few.release_idle_buffers(100);
        assert_eq!(few.client.filled(), b"x");
        few.client.clear();
        few.release_idle_buffers(100);
        assert_eq!((few.client.capacity(), few.server.capacity()), (0, 0));
        few.ensure_buffers(100);
        assert_eq!((few.client.capacity(), few.server.capacity()), (100, 100));
        few.server.fill(b"y");
        few.release_idle_buffers(100);
        assert_eq!(few.client.capacity(), 0);
        few.ensure_buffers(100);
        assert_eq!((few.client.capacity(), few.server.filled()), (100, &b"y"[..]));
        for work in many {
            give(work);
        }
        give(few);
    }
}
