//! Keeps the entries of open connections alive on the other nodes of a cluster.
//!
//! A tracked entry never expires on its own node. Its copies would, and the other nodes would then lose its `conn_cur`.

use super::{Data, Table, Tables, Timestamp};
use lb_wire::task;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Minimum time between two scans of a table, in microseconds.
const MIN_INTERVAL: u64 = 100_000;
/// The value of `Table::renew_at` during a scan.
const SCANNING: u64 = u64::MAX;

impl Tables {
    /// Starts the renewals that are due on the blocking pool, and returns the time until the next call. Takes no lock.
    pub fn start_renewals(&self) -> Duration {
        let mut pause = Duration::MAX;
        for table in self.all().iter().filter(|table| table.needs_renewals()) {
            let interval = (table.lifetime / 4).max(MIN_INTERVAL);
            pause = pause.min(Duration::from_micros(interval));
            if table.renew_at.load(Relaxed) > Timestamp::now().0 {
                continue;
            }

            table.renew_at.store(SCANNING, Relaxed);
            let table = Arc::clone(table);
            let renew = move || {
                table.renew_tracked_entries();
                table.renew_at.store(Timestamp::now().0.saturating_add(interval), Relaxed);
            };
            task::spawn(async move {
                // This fails only while the process stops.
                let _ = task::run_blocking(renew).await;
            });
        }
        pause
    }
}

impl Table {
    fn needs_renewals(&self) -> bool {
        self.spec.cluster && self.spec.expire.is_some() && self.layout.cell(Data::ConnCur, 0).is_some()
    }

    fn renew_tracked_entries(&self) {
        self.each(|entry| {
            if entry.trackers() > 0 {
                self.touch(entry);
            }
        });
    }
}
