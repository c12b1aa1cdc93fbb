//! Removes obsolete data from the disk: once a burst of changes is over, and some time after each change of the overrides.
//!
//! openraft takes a snapshot only after a number of entries, and keeps a number of entries. A quiet cluster would thus
//! store the burst's last snapshot and entries for good, even if everything in them has ended since. That includes
//! the deleted entries of maps, which may be secrets.

use super::encoding::encoded_size;
use super::{Machine, Raft, Replica};
use crate::runtime::{run_blocking, sleep, timeout};
use crate::store::Writer;
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::time::Duration;

/// Time without a new entry after which the followers have caught up, and the disk is unlikely to be needed.
const QUIET_TIME: Duration = Duration::from_secs(2);
/// Number of bytes by which the snapshot and the log may exceed twice the size of the state.
const MAX_EXCESS: u64 = 1 << 20;
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);
/// Shrinking the file takes as long as about a dozen writes, and must end well before the disk counts as stalled. A
/// disk that needs longer than this for one write keeps its free pages.
const MAX_WRITE_TIME: Duration = Duration::from_millis(40);
const MAX_SHRINK_ATTEMPTS: usize = 5;
/// Interval of [`erase_periodically`].
pub(super) const ERASE_INTERVAL: Duration = Duration::from_secs(600);

/// Purges the log after each `interval` in which the overrides have changed, so that only their current values are stored.
pub(super) async fn erase_periodically(raft: Raft, replica: Arc<Replica>, interval: Duration) {
    let mut purged_change = 0;
    loop {
        sleep(interval).await;
        let (last_change, index) = replica.look(|state, index| (state.last_change_index(), index));
        // After a timeout, the next interval tries again.
        if last_change > purged_change && timeout(SNAPSHOT_TIMEOUT, purge(&raft, index)).await.is_ok() {
            purged_change = last_change;
        }
    }
}

/// Purges the log and shrinks the file whenever the log is quiet and most of the stored data is obsolete.
pub(super) async fn compact_when_quiet(raft: Raft, machine: Machine, writer: Writer) {
    let mut applied = machine.replica().places();
    loop {
        let index = *applied.borrow_and_update();
        sleep(QUIET_TIME).await;
        if applied.has_changed().unwrap_or(false) {
            continue;
        }

        if is_mostly_obsolete(&machine, writer.usage().snapshot_and_log).await {
            // After a timeout, the next quiet period tries again.
            let _ = timeout(SNAPSHOT_TIMEOUT, purge(&raft, index)).await;
            sleep(QUIET_TIME).await;
        }
        for _ in 0..MAX_SHRINK_ATTEMPTS {
            if !writer.usage().can_shrink || applied.has_changed().unwrap_or(false) {
                break;
            }
            writer.shrink(MAX_WRITE_TIME);
            sleep(QUIET_TIME).await;
        }

        if applied.changed().await.is_err() {
            return;
        }
    }
}

/// Returns whether a new snapshot would be much smaller than the `stored` bytes.
async fn is_mostly_obsolete(machine: &Machine, stored: u64) -> bool {
    if stored <= MAX_EXCESS {
        return false;
    }

    let is_small = |size: usize| 2 * size as u64 + MAX_EXCESS < stored;
    let state = machine.state();
    // The size of the commands is a lower bound, which saves encoding a large table.
    let (_, commands_size) = state.stored_changes();
    if !is_small(commands_size) {
        return false;
    }
    let size = run_blocking(move || Some(encoded_size(&state))).await;
    size.is_some_and(is_small)
}

/// Replaces the log up to `index` with a snapshot. Does nothing if Raft has stopped.
async fn purge(raft: &Raft, index: u64) {
    let mut metrics = raft.data_metrics();
    if raft.trigger().snapshot().await.is_err() {
        return;
    }

    loop {
        let snapshot = metrics.borrow_watched().snapshot;
        if snapshot.is_some_and(|last| last.index >= index) {
            break;
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
    let _ = raft.trigger().purge_log(index).await;
}
