//! Writer thread for the store, so that slow disk flushes do not delay heartbeats.

use super::{Error, Store, Write};
use crate::events::Events;
use crate::runtime::{now, since};
use crate::urgency;
use lb_core::problems::codes;
use lb_core::process::Severity;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{io, thread};
use tokio::sync::mpsc;

/// Number of write jobs that can be queued before callers have to wait.
const QUEUE_CAPACITY: usize = 256;

/// Time after which an unfinished write means that the disk has stalled. It distinguishes a stalled disk from
/// a burst of writes, since both fill the queue.
const BACKLOG_DELAY: Duration = Duration::from_millis(100);
/// Interval between write attempts while the disk is full.
const DISK_FULL_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Callback invoked when a job is on disk or has failed.
pub type Done = Box<dyn FnOnce(Result<(), io::Error>) + Send>;

#[derive(Clone, Copy, Debug, Default)]
struct Activity {
    /// Start time of the write in progress, if any.
    busy_since: Option<Instant>,
    /// Duration of the last write that was flushed.
    last_flush: Duration,
}

type SharedActivity = Arc<Mutex<Activity>>;

struct Job {
    writes: Vec<Write>,
    done: Done,
}

/// Handle that submits writes to the writer thread. Writes are applied in call order, and queued
/// ones share a flush.
#[derive(Clone, Debug)]
pub struct Writer {
    jobs: mpsc::Sender<Job>,
    busy: SharedActivity,
    /// Set at shutdown to stop waiting for disk space.
    shutting_down: Arc<AtomicBool>,
    /// Set while the disk is full and the preallocated space is kept for essential writes.
    low_on_space: Arc<AtomicBool>,
}

impl Writer {
    /// Spawns the writer thread, which reports a full disk to `events`. It exits once all handles
    /// are dropped and the queue is empty.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn start(store: Store, events: Events) -> io::Result<Self> {
        let (writer, mut work) = Self::new();
        let tight = Arc::clone(&writer.low_on_space);
        let write = move || {
            let mut store = store;
            while let Some(batch) = work.next_blocking() {
                let (left, result) = persist(store, &batch, &events);
                batch.complete(result);
                let Some(left) = left else { return };
                store = left;
                urgency::pace();
                let is_low = store.is_low_on_space();
                if tight.swap(is_low, Ordering::Relaxed) != is_low {
                    events.record(
                        if is_low { Severity::Alert } else { Severity::Notice },
                        disk_space_message(is_low),
                    );
                }
            }
        };
        urgency::spawn("lb-cluster-log", write)?;
        Ok(writer)
    }

    /// Creates a writer without a thread. The caller processes the returned queue.
    #[doc(hidden)]
    pub fn new() -> (Self, WriteQueue) {
        let (jobs, queue) = mpsc::channel(QUEUE_CAPACITY);
        let busy = SharedActivity::default();
        let shutting_down = Arc::<AtomicBool>::default();
        let work = WriteQueue { queue, busy: Arc::clone(&busy), shutting_down: Arc::clone(&shutting_down) };
        (Self { jobs, busy, shutting_down, low_on_space: Arc::default() }, work)
    }

    /// Queues `writes` without waiting for them to reach the disk.
    pub async fn write(&self, writes: Vec<Write>, done: Done) {
        if let Err(mpsc::error::SendError(job)) = self.jobs.send(Job { writes, done }).await {
            (job.done)(Err(io::Error::other("the Raft log writer has stopped")));
        }
    }

    /// Queues `writes` and waits until they are on disk.
    ///
    /// # Errors
    /// Fails if the writes could not be persisted.
    pub async fn flush(&self, writes: Vec<Write>) -> io::Result<()> {
        let (result_tx, waiting) = tokio::sync::oneshot::channel();
        let done = move |result| {
            let _ = result_tx.send(result);
        };
        self.write(writes, Box::new(done)).await;
        waiting.await.unwrap_or_else(|_| Err(io::Error::other("the Raft log writer has stopped")))
    }

    /// Stops waiting for disk space, so that the node can shut down while the disk is full.
    pub fn end(&self) {
        self.shutting_down.store(true, Ordering::Relaxed);
    }

    /// Returns whether there is disk space for non-essential writes. If not, makes the writer thread check
    /// the free space again.
    pub fn has_room(&self) -> bool {
        let is_low = self.low_on_space.load(Ordering::Relaxed);
        if is_low {
            // Queue an empty job, because the writer thread rechecks the disk space after each job. If the
            // queue is full, a check is coming anyway.
            let _ = self.jobs.try_send(Job { writes: Vec::new(), done: Box::new(drop) });
        }
        !is_low
    }

    /// Returns whether a stalled disk has let half of the queue fill up. The other half is reserved
    /// for writes that cannot be refused.
    pub(crate) fn is_backlogged(&self) -> bool {
        self.jobs.capacity() < QUEUE_CAPACITY / 2 && self.stalled() > BACKLOG_DELAY
    }

    /// Returns how long the current write has been in progress, or zero if idle.
    pub fn stalled(&self) -> Duration {
        self.busy.lock().busy_since.map_or(Duration::ZERO, since)
    }

    /// Returns whether a write is in progress that has taken longer than `limit`, or is likely to.
    pub(crate) fn is_slower_than(&self, limit: Duration) -> bool {
        let Activity { busy_since, last_flush } = *self.busy.lock();
        busy_since.is_some_and(|begun| since(begun).max(last_flush) > limit)
    }
}

/// Returns the log message for a disk that has filled up or has space again.
fn disk_space_message(is_low: bool) -> String {
    let text = if is_low {
        "the data-dir is out of disk space: replicated commands are rejected while this node is the leader."
    } else {
        "the data-dir has free disk space again."
    };
    text.to_owned()
}

/// Writes a batch, retrying for as long as the disk is full. Writing a batch twice is harmless. During the
/// retries the node counts as stalled ([`Writer::stalled`]) and gives up the VIPs.
///
/// The returned store is `None` if the database file could not be reopened after an error.
fn persist(mut store: Store, batch: &Batch, events: &Events) -> (Option<Store>, Result<(), Error>) {
    if batch.writes.is_empty() {
        return (Some(store), Ok(()));
    }
    let mut has_alerted = false;
    loop {
        let error = match store.commit(&batch.writes) {
            Ok(()) => {
                if has_alerted {
                    events.resolve(codes::DISK_FULL.name, "");
                    events.record(Severity::Notice, "the data-dir has free disk space again.".to_owned());
                }
                return (Some(store), Ok(()));
            }
            Err(error) if error.is_out_of_space() => error,
            Err(error) => return (Some(store), Err(error)),
        };
        if !std::mem::replace(&mut has_alerted, true) {
            events.raise_as(
                Severity::Alert,
                codes::DISK_FULL.name,
                "",
                format!("{error} This node is suspended from the cluster until space is available."),
            );
        }
        // After an error, redb rejects all writes until the database is reopened.
        let closed = store.close();
        store = loop {
            thread::sleep(DISK_FULL_RETRY_INTERVAL);
            if batch.shutting_down.load(Ordering::Relaxed) {
                return (None, Err(error));
            }
            match Store::reopen(closed.clone()) {
                Ok(store) => break store,
                Err(error) if error.is_out_of_space() => {}
                Err(error) => return (None, Err(error)),
            }
        };
    }
}

/// Receiving end of the write queue.
#[doc(hidden)]
pub struct WriteQueue {
    queue: mpsc::Receiver<Job>,
    busy: SharedActivity,
    shutting_down: Arc<AtomicBool>,
}

impl WriteQueue {
    /// Blocks for jobs and merges all queued ones into a batch. Returns `None` once the queue is
    /// closed.
    fn next_blocking(&mut self) -> Option<Batch> {
        let mut jobs = Vec::new();
        (self.queue.blocking_recv_many(&mut jobs, QUEUE_CAPACITY) > 0).then(|| self.batch(jobs))
    }

    /// Awaits jobs and merges all queued ones into a batch. Returns `None` once the queue is
    /// closed.
    pub async fn next(&mut self) -> Option<Batch> {
        let mut jobs = Vec::new();
        (self.queue.recv_many(&mut jobs, QUEUE_CAPACITY).await > 0).then(|| self.batch(jobs))
    }

    fn batch(&self, jobs: Vec<Job>) -> Batch {
        self.busy.lock().busy_since = Some(now());
        let (mut writes, mut callbacks) = (Vec::new(), Vec::with_capacity(jobs.len()));
        for job in jobs {
            writes.extend(job.writes);
            callbacks.push(job.done);
        }
        Batch {
            writes,
            callbacks,
            busy: Arc::clone(&self.busy),
            shutting_down: Arc::clone(&self.shutting_down),
        }
    }
}

/// Writes that are committed in one transaction.
#[doc(hidden)]
pub struct Batch {
    pub writes: Vec<Write>,
    callbacks: Vec<Done>,
    busy: SharedActivity,
    shutting_down: Arc<AtomicBool>,
}

impl Batch {
    /// Passes the result to the callback of every job in the batch.
    pub fn complete(self, result: Result<(), Error>) {
        let mut activity = self.busy.lock();
        if let Some(begun) = activity.busy_since.take()
            && self.writes.iter().any(|write| !matches!(write, Write::Note(..)))
        {
            activity.last_flush = since(begun);
        }
        drop(activity);
        if let Err(error) = &result {
            tracing::error!("cluster: {error}");
        }
        self.callbacks.into_iter().for_each(|done| done(copy_result(&result)));
    }
}

/// Copies a result for one callback, since `Error` is not `Clone`.
fn copy_result(result: &Result<(), Error>) -> io::Result<()> {
    match result {
        Ok(()) => Ok(()),
        Err(error) => Err(io::Error::other(error.to_string())),
    }
}
