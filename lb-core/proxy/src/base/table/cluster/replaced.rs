//! Keeps the open connections of replaced workers in `conn_cur`.
//!
//! A replaced worker reports its counts every second while it drains. The current worker holds one [`Tracker`] for each
//! reported connection, so the other nodes receive those connections as this node's.

use crate::base::table::tracker::Tracker;
use crate::base::table::{Data, Table, Tables};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Time without a report after which a replaced worker counts as dead.
const REPORT_TIMEOUT: Duration = Duration::from_secs(4);

/// The open connections of one worker.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OpenConnections {
    /// The worker's process ID.
    worker: u32,
    /// The table's name, the key and the count of each entry that has connections.
    pub(crate) counts: Vec<(String, Vec<u8>, usize)>,
}

/// A worker that this one has replaced, directly or not.
#[derive(Debug)]
pub(in crate::base::table) struct ReplacedWorker {
    reported_at: Instant,
    /// The trackers by table name and key.
    trackers: HashMap<(String, Vec<u8>), Vec<Tracker>>,
}

impl Tables {
    fn connection_tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.cluster_tables().filter(|table| table.layout.cell(Data::ConnCur, 0).is_some())
    }

    /// Returns the connections of this process, whose ID is `worker`, or `None` if no cluster table has `conn_cur`.
    pub(crate) fn own_connections(&self, worker: u32) -> Option<OpenConnections> {
        self.connection_tables().next()?;
        let mut inherited = HashMap::<_, usize>::new();
        for replaced in self.replaced_workers.lock().values() {
            for tracker in replaced.trackers.values().flatten() {
                *inherited.entry(Arc::as_ptr(&tracker.entry)).or_default() += 1;
            }
        }

        let mut counts = Vec::new();
        for table in self.connection_tables() {
            table.each(|entry| {
                if entry.trackers() == 0 {
                    return;
                }
                let total = table.read_own(entry, Data::ConnCur).unwrap_or(0) as usize;
                let own = total.saturating_sub(inherited.get(&Arc::as_ptr(entry)).copied().unwrap_or(0));
                if own > 0 {
                    counts.push((table.spec.name.clone(), entry.key.to_vec(), own));
                }
            });
        }
        Some(OpenConnections { worker, counts })
    }

    /// Returns the last reports of the replaced workers.
    pub(crate) fn inherited_connections(&self) -> Vec<OpenConnections> {
        let mut reports = Vec::new();
        for (&worker, replaced) in self.replaced_workers.lock().iter() {
            let counts =
                replaced.trackers.iter().map(|((name, key), open)| (name.clone(), key.clone(), open.len()));
            reports.push(OpenConnections { worker, counts: counts.collect() });
        }
        reports
    }

    /// Counts the connections in `report` instead of those in its worker's previous one.
    pub(crate) fn inherit_connections(&self, report: OpenConnections, now: Instant) {
        let mut workers = self.replaced_workers.lock();
        let mut previous =
            workers.remove(&report.worker).map(|replaced| replaced.trackers).unwrap_or_default();

        let mut trackers = HashMap::new();
        for (name, key, count) in report.counts {
            let Some(table) = self.connection_tables().find(|table| table.spec.name == name) else {
                continue;
            };
            let id = (name, key);
            let mut open = previous.remove(&id).unwrap_or_default();
            // A reload may have recreated the table.
            open.retain(|tracker| Arc::ptr_eq(&tracker.table, table));
            open.truncate(count);
            let added = (open.len()..count).map_while(|_| table.track_existing(&id.1));
            open.extend(added);
            trackers.insert(id, open);
        }
        workers.insert(report.worker, ReplacedWorker { reported_at: now, trackers });
    }

    /// Stops counting the connections of the replaced workers that no longer report.
    pub fn expire_replaced_workers(&self, now: Instant) {
        let mut workers = self.replaced_workers.lock();
        workers.retain(|_, replaced| now.saturating_duration_since(replaced.reported_at) <= REPORT_TIMEOUT);
    }
}

impl Table {
    /// Counts one more connection in `conn_cur` only. Creates no entry, because the key may be of an earlier type.
    fn track_existing(self: &Arc<Self>, key: &[u8]) -> Option<Tracker> {
        self.find(key)?;
        Tracker::start(self, key, &[], true)
    }
}
