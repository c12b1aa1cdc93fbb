//! Per-thread pools of the working memory of running exchanges. An idle connection holds none.

use super::message::{Request, Response};
use crate::net::Buffer;
use crate::sample::Vars;
use std::cell::{Cell, RefCell};

/// Buffers and messages of one running exchange, pooled per thread between exchanges.
#[derive(Debug)]
pub struct Work {
    /// Unprocessed bytes from the client.
    pub client: Buffer,
    /// Unprocessed bytes from the server.
    pub server: Buffer,
    /// Bytes about to be sent.
    pub out: Vec<u8>,
    /// Reusable allocations of the exchange. `None` while a running exchange owns them.
    pub parts: Option<Parts>,
}

/// Reusable allocations of an [`crate::exchange::Exchange`]. The large ones are boxed because they
/// are moved for every exchange.
#[derive(Debug, Default)]
pub struct Parts {
    pub request: Box<Request>,
    pub response: Box<Response>,
    pub request_body: Vec<u8>,
    pub response_body: Vec<u8>,
    pub vars: Box<Vars>,
}

/// Maximum number of complete work sets pooled per thread.
const KEPT: usize = 128;

/// Maximum number of pooled work sets without buffers, and of pooled buffer pairs. An HTTP/2 client
/// may have a hundred concurrent requests; unused entries are freed within a second.
const KEPT_APART: usize = 1024;

/// Free list that tracks its minimum length since the last [`trim`].
struct Free<T> {
    ready: Vec<T>,
    fewest: usize,
}

impl<T> Free<T> {
    const fn new() -> Self {
        Self { ready: Vec::new(), fewest: 0 }
    }

    #[inline]
    fn take(&mut self) -> Option<T> {
        let taken = self.ready.pop();
        self.fewest = self.fewest.min(self.ready.len());
        taken
    }

    #[inline]
    fn give(&mut self, back: T, most: usize) {
        if self.ready.len() < most {
            self.ready.push(back);
        }
    }

    /// Frees the entries that stayed unused since the last call.
    fn trim(&mut self) {
        let unused = self.fewest;
        self.ready.drain(..unused.min(self.ready.len()));
        self.ready.shrink_to(KEPT);
        self.fewest = self.ready.len();
    }
}

thread_local! {
    // Work sets stay boxed, because moving them by value would copy them twice.
    static FREE: RefCell<Free<Box<Work>>> = const { RefCell::new(Free::new()) };
    /// Pool of work sets without buffers.
    static BARE: RefCell<Free<Box<Work>>> = const { RefCell::new(Free::new()) };
    /// Pool of client and server buffer pairs, released by waiting exchanges.
    static SPARE: RefCell<Free<(Buffer, Buffer)>> = const { RefCell::new(Free::new()) };
    static LARGE: RefCell<Vec<Buffer>> = const { RefCell::new(Vec::new()) };
    static LENT: Cell<usize> = const { Cell::new(0) };
}

/// Size of the buffer used to relay a long body.
pub const LARGE_BUFFER: usize = 128 * 1024;

/// Takes a work set whose buffers have `bufsize` bytes each.
#[inline]
pub fn take(bufsize: usize) -> Box<Work> {
    LENT.set(LENT.get() + 1);
    match FREE.with_borrow_mut(Free::take) {
        Some(work) if work.client.capacity() == bufsize => work,
        _ => {
            let (client, server) = buffers(bufsize);
            Box::new(Work { client, server, out: Vec::with_capacity(1024), parts: None })
        }
    }
}

/// Takes a work set without buffers; [`Work::resume`] adds them. This keeps a burst of HTTP/2
/// requests from holding buffers before their tasks run.
#[inline]
pub fn take_bare() -> Box<Work> {
    LENT.set(LENT.get() + 1);
    BARE.with_borrow_mut(Free::take).unwrap_or_else(|| {
        let (client, server) = (Buffer::none(), Buffer::none());
        Box::new(Work { client, server, out: Vec::new(), parts: None })
    })
}

/// Returns a work set from [`take_bare`] to the pool, and its buffers if it has any.
#[inline]
pub fn give_bare(mut work: Box<Work>) {
    LENT.set(LENT.get().saturating_sub(1));
    let client = std::mem::replace(&mut work.client, Buffer::none());
    let server = std::mem::replace(&mut work.server, Buffer::none());
    // A paused or unused work set has no buffer pair.
    if server.capacity() > 0 {
        put_aside(client, server);
    }
    work.out.clear();
    work.out.shrink_to(64 * 1024);
    BARE.with_borrow_mut(|free| free.give(work, KEPT_APART));
}

/// Clears a buffer pair and returns it to the pool.
fn put_aside(mut client: Buffer, mut server: Buffer) {
    client.clear();
    server.clear();
    SPARE.with_borrow_mut(|spare| spare.give((client, server), KEPT_APART));
}

fn buffers(bufsize: usize) -> (Buffer, Buffer) {
    let spare = SPARE.with_borrow_mut(Free::take).filter(|(client, _)| client.capacity() == bufsize);
    spare.unwrap_or_else(|| (Buffer::new(bufsize), Buffer::new(bufsize)))
}

impl Work {
    /// Releases the buffers until [`Self::resume`], keeping only the received bytes. A client may
    /// take a long time to send a head.
    pub fn pause(&mut self) {
        let mut small = Buffer::new(self.client.len());
        small.fill(self.client.filled());
        let client = std::mem::replace(&mut self.client, small);
        put_aside(client, std::mem::replace(&mut self.server, Buffer::none()));
    }

    /// Releases empty buffers while the exchange waits, until [`Self::ready`]. Does nothing on a
    /// thread with few exchanges, whose pool would retain the buffers anyway.
    #[inline]
    pub fn rest(&mut self, bufsize: usize) {
        let is_free = |buffer: &Buffer| buffer.is_empty() && buffer.capacity() == bufsize;
        if LENT.get() > KEPT && is_free(&self.client) && is_free(&self.server) {
            let client = std::mem::replace(&mut self.client, Buffer::none());
            put_aside(client, std::mem::replace(&mut self.server, Buffer::none()));
        }
    }

    /// Reacquires the buffers if they were released.
    #[inline]
    pub fn ready(&mut self, bufsize: usize) {
        if self.server.capacity() == 0 && self.client.capacity() == 0 {
            (self.client, self.server) = buffers(bufsize);
        }
    }

    /// Restores both buffers to `bufsize` bytes, keeping the client's data.
    pub fn resume(&mut self, bufsize: usize) {
        let (client, server) = buffers(bufsize);
        let small = std::mem::replace(&mut self.client, client);
        self.client.fill(small.filled());
        self.server = server;
    }
}

/// Returns a work set to the pool.
#[inline]
pub fn give(mut work: Box<Work>) {
    LENT.set(LENT.get().saturating_sub(1));
    work.client.clear();
    work.server.clear();
    work.out.clear();
    work.out.shrink_to(64 * 1024);
    FREE.with_borrow_mut(|free| free.give(work, KEPT));
}

/// Frees pooled memory that stayed unused since the last call. Called about once a second.
pub fn trim() {
    FREE.with_borrow_mut(Free::trim);
    BARE.with_borrow_mut(Free::trim);
    SPARE.with_borrow_mut(Free::trim);
    LARGE.with_borrow_mut(Vec::clear);
}

/// Returns the numbers of pooled work sets and large buffers on this thread.
pub fn kept() -> (usize, usize) {
    (FREE.with_borrow(|free| free.ready.len()), LARGE.with_borrow(Vec::len))
}

/// Returns the number of work sets in use on this thread.
pub fn lent() -> usize {
    LENT.get()
}

/// Takes a large buffer for a long body.
pub fn take_large() -> Buffer {
    LARGE.with_borrow_mut(Vec::pop).unwrap_or_else(|| Buffer::new(LARGE_BUFFER))
}

/// Returns a large buffer to the pool.
pub fn give_large(mut buffer: Buffer) {
    buffer.clear();
    LARGE.with_borrow_mut(|free| {
        if free.len() < 4 {
            free.push(buffer);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_waits_among_many_gives_buffers_back() {
        let mut few = take(100);
        few.rest(100);
        assert_eq!(few.client.capacity(), 100, "a thread with few exchanges leaves them their buffers");
        let many: Vec<_> = (0..KEPT).map(|_| take(100)).collect();
        few.client.fill(b"x");
        few.rest(100);
        assert_eq!(few.client.filled(), b"x");
        few.client.clear();
        few.rest(100);
        assert_eq!((few.client.capacity(), few.server.capacity()), (0, 0));
        few.ready(100);
        assert_eq!((few.client.capacity(), few.server.capacity()), (100, 100));
        many.into_iter().for_each(give);
        give(few);
    }
}
