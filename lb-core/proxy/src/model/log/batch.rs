//! Collects a traffic thread's lines for a file descriptor, and writes them once per turn of the event loop.
//!
//! The first line wakes a task, which runs after the tasks that are already ready. A line therefore never waits for a
//! timer or for more traffic. A batch has one target at a time, because two descriptors may share a file, in which the
//! lines must stay in order.

use super::backlog;
use super::logger::Destination;
use super::target::Target;
use parking_lot::Mutex;
use std::cell::RefCell;
use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::{Poll, Waker};

/// Maximum size of a batch of several lines. A pipe takes such a write whole or not at all, and never mixes it with
/// those of other threads and processes (pipe(7)).
const MAX_BATCH_LEN: usize = nix::libc::PIPE_BUF;

/// The batches of all threads. Another thread locks a batch only when the process exits.
static BATCHES: Mutex<Vec<Weak<Mutex<Batch>>>> = Mutex::new(Vec::new());

thread_local! {
    /// `None` outside traffic threads, which write each line at once.
    static BATCH: RefCell<Option<Arc<Mutex<Batch>>>> = const { RefCell::new(None) };
}

/// Makes the calling thread collect its lines, and retry those that a target has not taken. The thread must be running a
/// single-threaded runtime.
pub fn start_batching() {
    let batch = Arc::new(Mutex::new(Batch::default()));
    let mut batches = BATCHES.lock();
    batches.retain(|other| other.strong_count() > 0);
    batches.push(Arc::downgrade(&batch));
    BATCH.set(Some(batch));

    tokio::spawn(backlog::retry());
    tokio::spawn(poll_fn(|cx| {
        with_batch(|batch| {
            batch.write();
            batch.writer = Some(cx.waker().clone());
        });
        Poll::<()>::Pending
    }));
}

/// Writes the lines that the calling thread has collected, and makes it write later ones at once.
pub fn stop_batching() {
    with_batch(Batch::stop);
}

/// Like [`stop_batching`], for all threads, even those that are stuck. Also waits briefly for readers that have fallen
/// behind. Call this before the process exits.
pub fn stop_all_batching() {
    for batch in BATCHES.lock().iter().filter_map(Weak::upgrade) {
        batch.lock().stop();
    }
    backlog::wait_for_readers();
}

/// Adds `line` to the thread's batch. Returns `false` if the caller must send the line itself.
#[inline]
pub(super) fn try_add(destination: &Arc<Destination>, line: &[u8]) -> bool {
    matches!(*destination.target, Target::Stream(_))
        && with_batch(|batch| batch.try_add(destination, line)) == Some(true)
}

/// Returns `None` if the thread has no batch, is exiting, or logs while it reports a failed write of the batch.
fn with_batch<T>(action: impl FnOnce(&mut Batch) -> T) -> Option<T> {
    let result = BATCH.try_with(|slot| {
        let slot = slot.try_borrow_mut().ok()?;
        let mut batch = slot.as_ref()?.lock();
        Some(action(&mut batch))
    });
    result.ok().flatten()
}

#[derive(Default)]
struct Batch {
    lines: Vec<u8>,
    /// The destination of the first line. All lines share its target.
    destination: Option<Arc<Destination>>,
    /// The waker of the task that writes the lines, while that task is idle.
    writer: Option<Waker>,
    is_stopped: bool,
}

impl Batch {
    fn try_add(&mut self, destination: &Arc<Destination>, line: &[u8]) -> bool {
        if self.is_stopped {
            return false;
        }
        let has_other_target =
            self.destination.as_ref().is_some_and(|first| !Arc::ptr_eq(&first.target, &destination.target));
        if has_other_target || self.lines.len() + line.len() > MAX_BATCH_LEN {
            self.write();
        }

        self.lines.extend_from_slice(line);
        if self.destination.is_none() {
            self.destination = Some(Arc::clone(destination));
        }
        if let Some(writer) = self.writer.take() {
            writer.wake();
        }
        true
    }

    fn write(&mut self) {
        let Some(destination) = self.destination.take() else { return };
        destination.send(&self.lines, &[]);
        self.lines.clear();
    }

    fn stop(&mut self) {
        self.write();
        self.is_stopped = true;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

    use super::*;
    use crate::model::log::target::Descriptor;
    use haproxy_cfg_parser::model::{Address, StandardStream};
    use std::os::unix::net::UnixDatagram;

    /// Returns a destination, and a socket that receives each of its writes as one datagram.
    fn open() -> (Arc<Destination>, UnixDatagram) {
        let (near, far) = UnixDatagram::pair().unwrap();
        far.set_nonblocking(true).unwrap();
        let target = Arc::new(Target::Stream(Descriptor::Other(near.into())));
        (Destination::new(1, target, Address::Standard(StandardStream::Stdout)), far)
    }

    fn writes(socket: &UnixDatagram) -> Vec<String> {
        let mut space = [0; 10_000];
        let next = || {
            let length = socket.recv(&mut space).ok()?;
            Some(String::from_utf8_lossy(&space[..length]).into_owned())
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn only_a_single_line_exceeds_the_atomic_size_of_a_pipe() {
        let (destination, socket) = open();
        let short = format!("{}\n", "s".repeat(1500));
        let long = format!("{}\n", "l".repeat(5000));
        let mut batch = Batch::default();
        for line in [&short, &short, &short, &long, &short] {
            assert!(batch.try_add(&destination, line.as_bytes()));
        }
        batch.write();
        assert_eq!(writes(&socket), [short.repeat(2), short.clone(), long, short]);
    }

    #[test]
    fn a_line_for_another_target_ends_the_batch() {
        let (first, first_socket) = open();
        let (second, second_socket) = open();
        let mut batch = Batch::default();
        assert!(batch.try_add(&first, b"one\n"));
        assert!(batch.try_add(&second, b"two\n"));
        assert_eq!(writes(&first_socket), ["one\n"]);
        batch.write();
        assert_eq!(writes(&second_socket), ["two\n"]);
    }

    #[tokio::test]
    async fn lines_leave_together_after_their_turn_and_at_a_stop() {
        let (destination, socket) = open();
        start_batching();
        for _ in 0..2 {
            assert!(try_add(&destination, b"one\n") && try_add(&destination, b"two\n"));
            assert!(writes(&socket).is_empty());
            tokio::spawn(async {}).await.unwrap();
            assert_eq!(writes(&socket), ["one\ntwo\n"]);
        }

        // This thread's event loop does not run again, as if it were stuck.
        assert!(try_add(&destination, b"last\n"));
        std::thread::spawn(stop_all_batching).join().unwrap();
        assert_eq!(writes(&socket), ["last\n"]);
        assert!(!try_add(&destination, b"late\n"));
    }
}
