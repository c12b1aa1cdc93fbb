//! Writer thread for the store, so that slow disk flushes do not delay heartbeats.

use super::{Error, Store, Usage, Write};
use crate::events::Events;
use crate::runtime::{now, since};
use crate::urgency;
use lb_wire::process::Severity;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{io, thread};
use tokio::sync::mpsc;

/// Code of the problem that a full disk raises.
const DISK_FULL_PROBLEM: &str = "disk-full";

/// Number of write jobs that can be queued before callers have to wait.
const QUEUE_CAPACITY: usize = 256;

/// Time after which an unfinished write means that the disk has stalled. It distinguishes a stalled disk from
/// a burst of writes, since both fill the queue.
const BACKLOG_DELAY: Duration = Duration::from_millis(100);
/// Interval between write attempts while the disk is full.
const DISK_FULL_RETRY_INTERVAL: Duration = Duration::from_millis(200);

const OUT_OF_SPACE: &str =
    "the data-dir is out of disk space: replicated commands are rejected while this node is the leader.";
const SPACE_AVAILABLE: &str = "the data-dir has free disk space again.";

/// Callback invoked when a job is on disk or has failed.
pub(crate) type Done = Box<dyn FnOnce(Result<(), io::Error>) + Send>;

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
    /// The argument of [`Writer::shrink`], if this job comes from there.
    shrink: Option<Duration>,
}

/// Handle that submits writes to the writer thread. Writes are applied in call order, and queued
/// ones share a flush.
#[derive(Clone, Debug)]
pub struct Writer {
    jobs: mpsc::Sender<Job>,
    activity: SharedActivity,
    /// Set at shutdown to stop waiting for disk space.
    shutting_down: Arc<AtomicBool>,
    /// Set while the disk is full and the preallocated space is kept for essential writes.
    low_on_space: Arc<AtomicBool>,
    usage: Arc<Mutex<Usage>>,
}

impl Writer {
    /// Spawns the writer thread, which reports a full disk to `events`. It exits once all handles
    /// are dropped and the queue is empty.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn start(store: Store, events: Events) -> io::Result<Self> {
        let (writer, queue) = Self::new();
        let low_on_space = Arc::clone(&writer.low_on_space);
        let usage = Arc::clone(&writer.usage);
        *usage.lock() = store.usage();
        urgency::spawn("lb-cluster-log", move || {
            write_batches(store, queue, &low_on_space, &usage, &events)
        })?;
        Ok(writer)
    }

    /// Creates a writer without a thread. The caller processes the returned queue.
    pub fn new() -> (Self, WriteQueue) {
        let (jobs, queue) = mpsc::channel(QUEUE_CAPACITY);
        let activity = SharedActivity::default();
        let shutting_down = Arc::<AtomicBool>::default();
        let work =
            WriteQueue { queue, activity: Arc::clone(&activity), shutting_down: Arc::clone(&shutting_down) };
        (Self { jobs, activity, shutting_down, low_on_space: Arc::default(), usage: Arc::default() }, work)
    }

    /// Queues `writes` without waiting for them to reach the disk.
    pub(crate) async fn write(&self, writes: Vec<Write>, done: Done) {
        if let Err(mpsc::error::SendError(job)) = self.jobs.send(Job { writes, done, shrink: None }).await {
            (job.done)(Err(io::Error::other("the Raft log writer has stopped")));
        }
    }

    /// Queues `writes` and waits until they are on disk.
    ///
    /// # Errors
    /// Fails if the writes could not be persisted.
    pub(crate) async fn flush(&self, writes: Vec<Write>) -> io::Result<()> {
        let (result_tx, result_rx) = tokio::sync::oneshot::channel();
        let done = move |result| {
            // The send fails if the caller has stopped waiting.
            let _ = result_tx.send(result);
        };
        self.write(writes, Box::new(done)).await;
        result_rx.await.unwrap_or_else(|_| Err(io::Error::other("the Raft log writer has stopped")))
    }

    /// Stops waiting for disk space, so that the node can shut down while the disk is full.
    pub(crate) fn end(&self) {
        self.shutting_down.store(true, Ordering::Relaxed);
    }

    /// Returns whether there is disk space for non-essential writes. If not, makes the writer thread check
    /// the free space again.
    pub(crate) fn has_room(&self) -> bool {
        let is_low = self.low_on_space.load(Ordering::Relaxed);
        if is_low {
            // Queue an empty job, because the writer thread rechecks the disk space after each job. If the
            // queue is full, a check is coming anyway.
            let _ = self.jobs.try_send(Job { writes: Vec::new(), done: Box::new(drop), shrink: None });
        }
        !is_low
    }

    /// Returns how the store used its file after the last batch.
    pub(crate) fn usage(&self) -> Usage {
        *self.usage.lock()
    }

    /// Makes the writer thread shrink the file, unless writes are waiting or one takes longer than `max_write_time`.
    pub(crate) fn shrink(&self, max_write_time: Duration) {
        // A full queue means that writes are waiting.
        let _ = self.jobs.try_send(Job {
            writes: Vec::new(),
            done: Box::new(drop),
            shrink: Some(max_write_time),
        });
    }

    /// Returns whether a stalled disk has let half of the queue fill up. The other half is reserved
    /// for writes that cannot be refused.
    pub(crate) fn is_backlogged(&self) -> bool {
        self.jobs.capacity() < QUEUE_CAPACITY / 2 && self.stalled() > BACKLOG_DELAY
    }

    /// Returns how long the current write has been in progress, or zero if idle.
    pub(crate) fn stalled(&self) -> Duration {
        self.activity.lock().busy_since.map_or(Duration::ZERO, since)
    }

    /// Returns whether a write is in progress that has taken longer than `limit`, or is likely to.
    pub(crate) fn is_slower_than(&self, limit: Duration) -> bool {
        let Activity { busy_since, last_flush } = *self.activity.lock();
        busy_since.is_some_and(|started| since(started).max(last_flush) > limit)
    }
}

/// Runs the writer thread until the queue is closed or the database file is lost.
fn write_batches(
    mut store: Store,
    mut queue: WriteQueue,
    low_on_space: &AtomicBool,
    usage: &Mutex<Usage>,
    events: &Events,
) {
    while let Some(batch) = queue.next_blocking() {
        let (open_store, result) = match batch.shrink {
            Some(max_write_time) if batch.writes.is_empty() => {
                shrink(store, max_write_time, &batch.shutting_down)
            }
            _ => persist(store, &batch, events),
        };
        let new_usage = open_store.as_ref().map(Store::usage).unwrap_or_default();
        *usage.lock() = new_usage;
        batch.complete(result);
        let Some(open_store) = open_store else { return };
        store = open_store;
        urgency::pace();

        let is_low = store.is_low_on_space();
        let was_low = low_on_space.swap(is_low, Ordering::Relaxed);
        if is_low && !was_low {
            events.record(Severity::Alert, OUT_OF_SPACE.to_owned());
        } else if was_low && !is_low {
            events.record(Severity::Notice, SPACE_AVAILABLE.to_owned());
        }
    }
}

/// Writes a batch, retrying for as long as the disk is full. Writing a batch twice is harmless. During the
/// retries the node counts as stalled ([`Writer::stalled`]), which makes it less fit to hold the VIPs.
///
/// The returned store is `None` if the database file could not be reopened after an error.
fn persist(mut store: Store, batch: &Batch, events: &Events) -> (Option<Store>, Result<(), Error>) {
    if batch.writes.is_empty() {
        return (Some(store), Ok(()));
    }

    let mut has_alerted = false;
    while let Err(error) = store.commit(&batch.writes) {
        if !error.is_out_of_space() {
            return (Some(store), Err(error));
        }
        if !has_alerted {
            has_alerted = true;
            let text = format!("{error} This node is suspended from the cluster until space is available.");
            events.raise_as(Severity::Alert, DISK_FULL_PROBLEM, "", text);
        }

        // After an error, redb rejects all writes until the database is reopened.
        store = match reopen(store, error, &batch.shutting_down) {
            Ok(store) => store,
            Err(error) => return (None, Err(error)),
        };
    }

    if has_alerted {
        events.resolve(DISK_FULL_PROBLEM, "");
        events.record(Severity::Notice, SPACE_AVAILABLE.to_owned());
    }
    (Some(store), Ok(()))
}

/// Shrinks the file, and returns what [`persist`] does. A failure only leaves the file long.
fn shrink(
    mut store: Store,
    max_write_time: Duration,
    shutting_down: &AtomicBool,
) -> (Option<Store>, Result<(), Error>) {
    let Err(error) = store.shrink(max_write_time) else { return (Some(store), Ok(())) };
    tracing::warn!("cluster: cannot shrink the Raft log: {error}");
    match reopen(store, error, shutting_down) {
        Ok(store) => (Some(store), Ok(())),
        Err(error) => (None, Err(error)),
    }
}

/// Closes `store`, and reopens it once the disk has space. Fails with `cause` if the node shuts down first.
fn reopen(store: Store, cause: Error, shutting_down: &AtomicBool) -> Result<Store, Error> {
    let closed = store.close();
    loop {
        thread::sleep(DISK_FULL_RETRY_INTERVAL);
        if shutting_down.load(Ordering::Relaxed) {
            return Err(cause);
        }
        match Store::reopen(closed.clone()) {
            Err(error) if error.is_out_of_space() => {}
            result => return result,
        }
    }
}

/// Receiving end of the write queue.
pub struct WriteQueue {
    queue: mpsc::Receiver<Job>,
    activity: SharedActivity,
    shutting_down: Arc<AtomicBool>,
}

impl WriteQueue {
    /// Blocks for jobs and merges all queued ones into a batch. Returns `None` once the queue is
    /// closed.
    fn next_blocking(&mut self) -> Option<Batch> {
        let mut jobs = Vec::new();
        self.queue.blocking_recv_many(&mut jobs, QUEUE_CAPACITY);
        self.start_batch(jobs)
    }

    /// Awaits jobs and merges all queued ones into a batch. Returns `None` once the queue is
    /// closed.
    pub async fn next(&mut self) -> Option<Batch> {
        let mut jobs = Vec::new();
        self.queue.recv_many(&mut jobs, QUEUE_CAPACITY).await;
        self.start_batch(jobs)
    }

    fn start_batch(&self, jobs: Vec<Job>) -> Option<Batch> {
        if jobs.is_empty() {
            return None;
        }
        self.activity.lock().busy_since = Some(now());

        let shrink = jobs.iter().find_map(|job| job.shrink);
        let mut writes = Vec::new();
        let mut callbacks = Vec::with_capacity(jobs.len());
        for job in jobs {
            writes.extend(job.writes);
            callbacks.push(job.done);
        }
        Some(Batch {
            writes,
            callbacks,
            shrink,
            activity: Arc::clone(&self.activity),
            shutting_down: Arc::clone(&self.shutting_down),
        })
    }
}

/// Writes that are committed in one transaction.
pub struct Batch {
    pub writes: Vec<Write>,
    callbacks: Vec<Done>,
    shrink: Option<Duration>,
    activity: SharedActivity,
    shutting_down: Arc<AtomicBool>,
}

impl Batch {
    /// Passes the result to the callback of every job in the batch.
    pub fn complete(self, result: Result<(), Error>) {
        let mut activity = self.activity.lock();
        let was_flushed = self.writes.iter().any(|write| !matches!(write, Write::Note(..)));
        if let Some(started) = activity.busy_since
            && was_flushed
        {
            activity.last_flush = since(started);
        }
        activity.busy_since = None;
        drop(activity);

        if let Err(error) = &result {
            tracing::error!("cluster: {error}");
        }
        for done in self.callbacks {
            done(copy_result(&result));
        }
    }
}

/// Copies a result for one callback, since `Error` is not `Clone`.
fn copy_result(result: &Result<(), Error>) -> io::Result<()> {
    match result {
        Ok(()) => Ok(()),
        Err(error) => Err(io::Error::other(error.to_string())),
    }
}
