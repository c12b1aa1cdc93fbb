//! Queues the messages for a socket or descriptor while its reader pauses.
//!
//! The next message for the same address sends the queued ones first. Without one, a traffic thread retries on a timer,
//! because an unconnected datagram socket cannot be polled for room at its receiver.

use super::target::Target;
use haproxy_cfg_parser::model::Address;
use lb_wire::process;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Maximum size of the messages in one backlog, in bytes.
const MAX_SIZE: usize = 1 << 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum time for which an exiting process waits for the readers.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// The backlog of each address. The list is per process, so that messages keep their order across a reload.
static BACKLOGS: Mutex<Vec<(Address, Weak<Backlog>)>> = Mutex::new(Vec::new());
/// The backlogs that have messages. These references keep them after their loggers are gone.
static WAITING: Mutex<Vec<Arc<Backlog>>> = Mutex::new(Vec::new());
/// Wakes one [`retry`] task when [`WAITING`] grows.
static HAS_WAITING: Notify = Notify::const_new();

/// The unsent messages for one address.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Whether the backlog is in [`WAITING`]. Only changes while `queue` is locked.
    is_waiting: AtomicBool,
    queue: Mutex<Queue>,
}

/// Messages that were dropped, and the reason.
pub(super) struct Dropped {
    pub(super) count: usize,
    pub(super) error: io::Error,
}

impl Dropped {
    fn new(lines: &[u8], error: io::Error) -> Self {
        Self { count: count_lines(lines), error }
    }
}

impl Backlog {
    /// Returns the backlog that all loggers with this address share.
    pub(super) fn of(address: &Address) -> Arc<Self> {
        let mut backlogs = BACKLOGS.lock();
        backlogs.retain(|(_, backlog)| backlog.strong_count() > 0);
        let entry = backlogs.iter().find(|(known, _)| known == address);
        if let Some(backlog) = entry.and_then(|(_, backlog)| backlog.upgrade()) {
            return backlog;
        }
        let backlog = Arc::new(Self::default());
        backlogs.push((address.clone(), Arc::downgrade(&backlog)));
        backlog
    }

    /// Sends a datagram, or queues it. Takes no lock while the reader keeps up.
    #[inline]
    pub(super) fn send_datagram(
        self: &Arc<Self>,
        target: &Arc<Target>,
        message: &[u8],
    ) -> Result<(), Dropped> {
        if !self.is_waiting.load(Relaxed) {
            match target.write(message) {
                Ok(_) => return Ok(()),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(Dropped::new(message, error)),
            }
        }
        self.send(target, message)
    }

    /// Sends whole lines after the queued ones, and queues what the target does not take. The lock keeps other threads
    /// from writing into the middle of a line that a stream has taken only in part.
    pub(super) fn send(self: &Arc<Self>, target: &Arc<Target>, mut lines: &[u8]) -> Result<(), Dropped> {
        let mut queue = self.queue.lock();
        if queue.flush() {
            match write_all(target, &mut lines) {
                Ok(()) => return Ok(()),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(Dropped::new(lines, error)),
            }
        }
        if queue.size + lines.len() > MAX_SIZE {
            return Err(Dropped::new(lines, ErrorKind::WouldBlock.into()));
        }

        queue.size += lines.len();
        queue.writes.push_back((Arc::clone(target), lines.to_vec()));
        if !self.is_waiting.swap(true, Relaxed) {
            WAITING.lock().push(Arc::clone(self));
            HAS_WAITING.notify_one();
        }
        Ok(())
    }
}

#[derive(Debug, Default)]
struct Queue {
    /// Each entry is one datagram, or whole lines of a stream. The first may lack the start that was already written.
    writes: VecDeque<(Arc<Target>, Vec<u8>)>,
    /// The number of bytes in `writes`.
    size: usize,
}

impl Queue {
    /// Sends as much as the reader takes. Returns whether the queue is now empty.
    fn flush(&mut self) -> bool {
        while let Some((target, mut lines)) = self.writes.pop_front() {
            let mut rest = lines.as_slice();
            match write_all(&target, &mut rest) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    let written = lines.len() - rest.len();
                    self.size -= written;
                    lines.drain(..written);
                    self.writes.push_front((target, lines));
                    return false;
                }
                // The next new message reports the error.
                Err(_) => _ = process::live().dropped_logs.fetch_add(count_lines(rest) as u64, Relaxed),
            }
            self.size -= lines.len();
        }
        true
    }
}

/// Writes `bytes`, and leaves in it what the target has not taken.
fn write_all(target: &Target, bytes: &mut &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        let count = target.write(bytes)?;
        if count == 0 {
            return Err(ErrorKind::WouldBlock.into());
        }
        *bytes = &bytes[count..];
    }
    Ok(())
}

fn count_lines(lines: &[u8]) -> usize {
    lines.iter().filter(|byte| **byte == b'\n').count()
}

/// Sends as much as the readers take. Returns whether all backlogs are now empty.
fn flush_all() -> bool {
    let waiting = WAITING.lock().clone();
    for backlog in waiting {
        let mut queue = backlog.queue.lock();
        if queue.flush() {
            *queue = Queue::default();
            backlog.is_waiting.store(false, Relaxed);
            WAITING.lock().retain(|other| !Arc::ptr_eq(other, &backlog));
        }
    }
    WAITING.lock().is_empty()
}

/// Sends the queued messages whenever there are any. Never returns.
pub(super) async fn retry() {
    loop {
        HAS_WAITING.notified().await;
        while !flush_all() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Blocks until the readers have taken the queued messages, or for [`EXIT_TIMEOUT`].
pub(super) fn wait_for_readers() {
    let start = Instant::now();
    while !flush_all() && start.elapsed() < EXIT_TIMEOUT {
        std::thread::sleep(RETRY_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

    use super::*;
    use crate::model::log::target::Descriptor;
    use std::io::Read;
    use std::os::unix::net::UnixStream;

    #[test]
    fn a_full_backlog_drops_new_lines_and_keeps_the_others_whole() {
        let (near, mut far) = UnixStream::pair().unwrap();
        near.set_nonblocking(true).unwrap();
        let target = Arc::new(Target::Stream(Descriptor::Other(near.into())));
        let backlog = Arc::new(Backlog::default());

        let mut sent = String::new();
        for number in 0..1000 {
            let line = format!("{number} {}\n", "x".repeat(60_000));
            if let Err(dropped) = backlog.send(&target, line.as_bytes()) {
                assert_eq!(dropped.count, 1);
                break;
            }
            sent.push_str(&line);
        }
        assert!((MAX_SIZE / 2..MAX_SIZE * 16).contains(&sent.len()));

        let mut received = Vec::new();
        let mut buffer = [0; 10_000];
        while received.len() < sent.len() {
            flush_all();
            let length = far.read(&mut buffer).unwrap();
            received.extend_from_slice(&buffer[..length]);
        }
        assert!(received == sent.as_bytes());
        assert_eq!(backlog.queue.lock().size, 0);
    }
}
