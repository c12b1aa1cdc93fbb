//! Pipes for splicing, pooled per thread and limited per process (`maxpipes`).

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::unistd::pipe2;
use std::cell::RefCell;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicU32, Ordering};

/// Requested pipe capacity. If the kernel refuses it, the pipe keeps its default size.
pub(super) const SIZE: usize = 256 * 1024;

/// Maximum number of idle pipes per thread.
const MAX_IDLE_PIPES: usize = 16;

/// Number of open pipes in the process, including idle ones.
static OPEN: AtomicU32 = AtomicU32::new(0);

/// Number of idle pipes in the process.
static IDLE: AtomicU32 = AtomicU32::new(0);

thread_local! {
// Each thread has its own pool, so that taking a pipe needs no lock.
    static FREE: RefCell<Vec<Pipe>> = const { RefCell::new(Vec::new()) };
}

/// A pipe and the number of bytes in it.
#[derive(Debug)]
pub(super) struct Pipe {
    read: OwnedFd,
    write: OwnedFd,
    pub(super) len: usize,
}

impl Pipe {
    /// Returns the read end.
    pub(super) fn read_end(&self) -> BorrowedFd<'_> {
        self.read.as_fd()
    }

    /// Returns the write end.
    pub(super) fn write_end(&self) -> BorrowedFd<'_> {
        self.write.as_fd()
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        OPEN.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Takes an empty pipe. Returns `None` if the process already has `max_pipes` pipes or `pipe2` fails.
pub(super) fn take(max_pipes: u32) -> Option<Pipe> {
    if let Some(pipe) = FREE.with_borrow_mut(Vec::pop) {
        IDLE.fetch_sub(1, Ordering::Relaxed);
        return Some(pipe);
    }

    OPEN.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |open| (open < max_pipes).then(|| open + 1))
        .ok()?;
    match pipe2(OFlag::O_NONBLOCK | OFlag::O_CLOEXEC) {
        Ok((read, write)) => {
            // Ignore failure: a smaller pipe also works.
            let size =
                i32::try_from(lb_wire::tuning::current().pipe_size.unwrap_or(SIZE)).unwrap_or(i32::MAX);
            let _ = fcntl(&write, FcntlArg::F_SETPIPE_SZ(size));
            Some(Pipe { read, write, len: 0 })
        }
        Err(_) => {
            OPEN.fetch_sub(1, Ordering::Relaxed);
            None
        }
    }
}

/// Returns the numbers of pipes in use and idle.
pub fn count() -> (u32, u32) {
    let idle = IDLE.load(Ordering::Relaxed);
    (OPEN.load(Ordering::Relaxed).saturating_sub(idle), idle)
}

/// Returns a pipe to the pool, or closes it if it still holds data.
pub(super) fn give(pipe: Pipe) {
    if pipe.len == 0 {
        FREE.with_borrow_mut(|free| {
            if free.len() < MAX_IDLE_PIPES {
                IDLE.fetch_add(1, Ordering::Relaxed);
                free.push(pipe);
            }
        });
    }
}
