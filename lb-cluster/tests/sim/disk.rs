//! Simulated disk. Flushed writes survive a crash; a batch in flight is either applied completely
//! or lost.

use super::executor::Time;
use super::with;
use super::world::MS;
use crate::store::{Contents, Error, Fact, Write, WriteQueue};
use std::io;
use std::path::PathBuf;

/// Flush latency of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FlushLatency {
    /// Latency of a healthy disk.
    Normal,
    /// Each flush takes the given time.
    Slow(Time),
    /// Flushes never complete.
    Stuck,
}

/// One machine's simulated disk.
#[derive(Debug)]
pub(super) struct Disk {
    pub(super) contents: Contents,
    /// Buffered writes that become durable with the next flush.
    buffered: Vec<Write>,
    in_flight: Option<Vec<Write>>,
    pub(super) latency: FlushLatency,
    pub(super) full: bool,
    /// Whether a write of the running process has failed. Raft may learn of it only from a later write.
    pub(super) has_failed: bool,
}

impl Disk {
    /// Creates a disk that contains only the format version and the node ID.
    pub(super) fn new(id: u64) -> Self {
        let mut contents = Contents::default();
        contents.facts.insert(Fact::Format as u8, vec![1]);
        contents.facts.insert(Fact::Node as u8, id.to_le_bytes().to_vec());
        Self {
            contents,
            buffered: Vec::new(),
            in_flight: None,
            latency: FlushLatency::Normal,
            full: false,
            has_failed: false,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_none()
    }

    /// Simulates a process or machine crash. `finishes` decides whether the batch in flight reaches
    /// the disk.
    pub(super) fn crash(&mut self, finishes: bool) {
        let in_flight = self.in_flight.take();
        if finishes && let Some(writes) = in_flight {
            self.apply(writes);
        }
        self.buffered.clear();
        self.has_failed = false;
    }

    fn apply(&mut self, writes: Vec<Write>) {
        let volatile = writes.iter().all(|write| matches!(write, Write::Note(..)));
        if volatile {
            self.buffered.extend(writes);
            return;
        }
        for write in std::mem::take(&mut self.buffered).into_iter().chain(writes) {
            match write {
                Write::Set(fact, value) | Write::Note(fact, value) => {
                    self.contents.facts.insert(fact as u8, value);
                }
                Write::Append(index, entry) => {
                    self.contents.log.insert(index, entry);
                }
                Write::Truncate(index) => self.contents.log.retain(|stored, _| *stored < index),
                Write::Purge(index) => self.contents.log = self.contents.log.split_off(&(index + 1)),
            }
        }
    }
}

/// Simulates the log writer thread: applies batches of writes to the machine's disk.
pub(super) async fn write(machine: usize, mut work: WriteQueue) {
    let mut failed = false;
    while let Some(batch) = work.next().await {
        let writes = batch.writes.clone();
        let volatile = writes.iter().all(|write| matches!(write, Write::Note(..)));
        // Mark the batch as in flight, so that it may still reach the disk if the machine crashes. Skip this
        // after a write error, because nothing more may reach the disk then.
        with(|sim| sim.world.machines[machine].disk.in_flight = (!failed).then_some(writes));
        if !volatile {
            flush(machine).await;
            with(|sim| sim.trace(|| format!("{machine} flushes {}", describe(&batch.writes))));
        }
        let result = with(|sim| {
            let disk = &mut sim.world.machines[machine].disk;
            let writes = disk.in_flight.take().unwrap_or_default();
            failed |= disk.full && !volatile;
            disk.has_failed = failed;
            if failed {
                let source = io::Error::from(io::ErrorKind::StorageFull);
                return Err(Error::Io { path: PathBuf::from("log"), source });
            }
            disk.apply(writes);
            Ok(())
        });
        batch.complete(result);
    }
}

/// Lists `writes` for the trace, without their contents.
fn describe(writes: &[Write]) -> String {
    let names = writes.iter().map(|write| match write {
        Write::Set(fact, _) | Write::Note(fact, _) => format!("{fact:?}"),
        Write::Append(index, _) => format!("entry {index}"),
        Write::Truncate(index) => format!("truncation at {index}"),
        Write::Purge(index) => format!("purge up to {index}"),
    });
    names.collect::<Vec<_>>().join(", ")
}

async fn flush(machine: usize) {
    const POLL_INTERVAL: Time = 20 * MS;
    let mut waited = 0;
    // A slow flush completes early if the disk is repaired in the meantime.
    loop {
        let left = with(|sim| match sim.world.machines[machine].disk.latency {
            FlushLatency::Normal => sim.world.ms(0.05, 0.6),
            FlushLatency::Slow(time) => time.saturating_sub(waited),
            FlushLatency::Stuck => Time::MAX,
        });
        if let Some(sleep) = super::sleep(std::time::Duration::from_nanos(left.min(POLL_INTERVAL))) {
            sleep.await;
        }
        if left <= POLL_INTERVAL {
            return;
        }
        waited += POLL_INTERVAL;
    }
}
