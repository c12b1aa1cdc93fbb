//! The removal of obsolete data from the disk.

use super::learners::{bind, start};
use crate::raft::Role;
use crate::raft::compaction::erase_periodically;
use crate::state::{RequestId, Submission};
use lb_harness::wait;
use std::time::{Duration, Instant};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quiet_node_purges_obsolete_entries() {
    let home = tempfile::tempdir().unwrap();
    let (me, listener) = bind("lb1");
    let node = start(home.path(), me.clone(), listener, vec![me]).await;
    wait::until("the node leads", || {
        let status = node.status();
        status.role == Role::Leader && status.settled
    });

    // Repeating the first part of a submission lengthens the log by 60 KiB, and leaves the state as it is.
    let submission = Submission { descriptions: vec!["x".repeat(100 << 10)], ..Submission::default() };
    let id = RequestId { node: node.status().node, life: 1, number: 1 };
    let part = submission.decisions(id, 0).remove(0);
    for _ in 0..24 {
        assert!(node.commit(part.clone(), Instant::now() + wait::TIMEOUT).await.is_ok());
    }

    wait::until("the log is purged", || node.writer.usage().snapshot_and_log < 1 << 20);
    assert!(node.commit(part, Instant::now() + wait::TIMEOUT).await.is_ok());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_obsolete_entry_leaves_the_disk() {
    let home = tempfile::tempdir().unwrap();
    let (me, listener) = bind("lb1");
    let node = start(home.path(), me.clone(), listener, vec![me]).await;
    wait::until("the node leads", || {
        let status = node.status();
        status.role == Role::Leader && status.settled
    });

    // The second submission repeats the ID of the first, so only the log has its text.
    let id = RequestId { node: node.status().node, life: 1, number: 1 };
    for descriptions in [Vec::new(), vec!["obsolete".repeat(5000)]] {
        let part = Submission { descriptions, ..Submission::default() }.decisions(id, 0).remove(0);
        assert!(node.commit(part, Instant::now() + wait::TIMEOUT).await.is_ok());
    }
    wait::until("the entry is stored", || node.writer.usage().snapshot_and_log > 40_000);

    let interval = Duration::from_millis(50);
    let eraser = tokio::spawn(erase_periodically(node.raft.clone(), node.replica(), interval));
    wait::until("the log is purged", || node.writer.usage().snapshot_and_log < 40_000);
    eraser.abort();
    node.stop().await;
}
