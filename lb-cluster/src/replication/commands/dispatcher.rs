//! Serves requests from runtime API sessions on the cluster thread.
//!
//! The same task compares the nodes' configurations, and writes the [`ListHistory`] to the disk. That record determines
//! which runtime edits of each ACL or map file (a *list*) are replayed after a restart.

use super::config_drift::{DRIFT_CHECK_INTERVAL, DriftDetector};
use super::deferred::{commit_deferred, store_deferred};
use super::list_history::ListHistory;
use super::{RequestQueue, SharedState};
use crate::replication::records::broadcasts::Broadcasts;
use crate::runtime::{now, sleep, sleep_coarse};
use crate::state::{Decision, Outcome};
use futures_util::future::join;
use futures_util::stream::{FuturesUnordered, StreamExt};
use lb_consensus::raft::{Node, Undecided};
use lb_push::Files;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, oneshot};

/// Maximum number of requests processed concurrently; further requests stay queued.
const MAX_CONCURRENT_REQUESTS: usize = 64;
/// Timeout of each attempt to obtain the read index at start-up.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(2);
const READ_INDEX_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Delay before an edited list's file is checked again, because a script may write it after sending its command.
const LIST_RECHECK_DELAY: Duration = Duration::from_millis(500);

/// Request from a runtime API session to the cluster thread.
pub(super) enum SessionRequest {
    /// Commits `decision` through Raft.
    Commit {
        decision: Decision,
        deadline: Instant,
        answer: oneshot::Sender<Result<(u64, Outcome), Undecided>>,
    },
    /// Obtains the leader's read index.
    ReadIndex { deadline: Instant, answer: oneshot::Sender<Result<u64, String>> },
    /// Writes the changes that wait for a quorum to the disk. `answer` receives whether that has succeeded.
    StoreDeferred { answer: oneshot::Sender<bool> },
    /// Runs a runtime API command on all other nodes. `answer` receives each node that did not confirm it, and why.
    Broadcast {
        broadcasts: Broadcasts,
        words: Vec<String>,
        deadline: Instant,
        answer: oneshot::Sender<Vec<(String, String)>>,
    },
}

/// Serves requests while the node runs. Dropping the future cancels all requests in flight.
pub(crate) async fn serve(node: Arc<Node>, queue: RequestQueue) {
    let RequestQueue { shared, mut requests, files } = queue;
    let mut in_flight = FuturesUnordered::new();
    let mut joining = pin!(record_first_read_index(&node, &shared));
    let mut has_joined = false;
    let mut drift_detection = pin!(detect_drift(&node, &shared));
    let mut history_storage = pin!(store_list_history(&node, &shared, &files));
    let mut deferred_commits = pin!(commit_deferred(&node, &shared));

    loop {
        tokio::select! {
            () = &mut joining, if !has_joined => has_joined = true,
            () = &mut drift_detection => {}
            () = &mut history_storage => {}
            () = &mut deferred_commits => {}
            request = requests.recv(), if in_flight.len() < MAX_CONCURRENT_REQUESTS => match request {
                Some(request) => in_flight.push(handle_request(&node, &shared, request)),
                None => return,
            },
            Some(()) = in_flight.next() => {}
        }
    }
}

/// Waits for the leader's read index, which separates replayed history from new changes.
async fn record_first_read_index(node: &Node, shared: &SharedState) {
    loop {
        if let Ok(index) = node.read_index(now() + READ_INDEX_TIMEOUT).await {
            shared.set_live_after(index);
            shared.list_history.lock().record_join(index);
            shared.list_activity.notify_one();
            return;
        }
        sleep(READ_INDEX_RETRY_DELAY).await;
    }
}

/// Compares the nodes' configurations periodically. Never returns.
async fn detect_drift(node: &Node, shared: &SharedState) {
    let mut detector = DriftDetector::new(shared);
    loop {
        sleep_coarse(DRIFT_CHECK_INTERVAL).await;
        detector.check(node, shared).await;
    }
}

/// Keeps the stored record of the lists up to date. Never returns.
async fn store_list_history(node: &Node, shared: &SharedState, files: &Files) {
    let stored: ListHistory = serde_json::from_slice(&shared.replica.stored_lists).unwrap_or_default();
    let stored = Mutex::new(stored);
    join(watch_lists(node, shared, files, &stored), store_load_intents(node, shared, files, &stored)).await;
}

/// After each edit or load, records whether the lists' files were written too, and stores the record if it has changed.
async fn watch_lists(node: &Node, shared: &SharedState, files: &Files, stored: &Mutex<ListHistory>) {
    loop {
        shared.list_activity.notified().await;
        files.publish_list_history(shared.encode_list_history());
        for delay in [Duration::ZERO, LIST_RECHECK_DELAY] {
            let has_no_lists = *shared.list_history.lock() == ListHistory::default();
            if has_no_lists {
                // After a failure, the next load tries again.
                let _ = store_if_changed(node, shared, stored).await;
                break;
            }
            sleep(delay).await;
            let mtimes = files.list_stamps().await;
            let index = *shared.applied_index.borrow();
            for (list, mtime) in &mtimes {
                shared.list_history.lock().record_mtime(list, *mtime, index);
            }
            // After a failure, the next edit tries again.
            let _ = store_if_changed(node, shared, stored).await;
        }
    }
}

/// Stores the record before a configuration push writes the files, and again after their load.
async fn store_load_intents(node: &Node, shared: &SharedState, files: &Files, stored: &Mutex<ListHistory>) {
    let mut notices = files.load_notices();
    while let Some(notice) = notices.recv().await {
        match &notice.load {
            Some(load) => shared.begin_load(load, &notice.running),
            None => shared.list_history.lock().end_load(),
        }
        let result = store_if_changed(node, shared, stored).await;
        // The push may have stopped waiting.
        let _ = notice.stored.send(result);
    }
}

async fn store_if_changed(node: &Node, shared: &SharedState, stored: &Mutex<ListHistory>) -> io::Result<()> {
    let mut stored = stored.lock().await;
    let history = shared.list_history.lock().clone();
    if history != *stored {
        node.store_list_history(serde_json::to_vec(&history).unwrap_or_default()).await?;
        *stored = history;
    }
    Ok(())
}

async fn handle_request(node: &Node, shared: &SharedState, request: SessionRequest) {
    // Send errors are ignored: the requesting session may have ended.
    match request {
        SessionRequest::Commit { decision, deadline, answer } => {
            let _ = answer.send(node.commit(decision, deadline).await);
        }
        SessionRequest::ReadIndex { deadline, answer } => {
            let _ = answer.send(node.read_index(deadline).await);
        }
        SessionRequest::StoreDeferred { answer } => {
            let _ = answer.send(store_deferred(node, shared).await);
        }
        SessionRequest::Broadcast { broadcasts, words, deadline, answer } => {
            let _ = answer.send(broadcasts.send(node, &words, deadline).await);
        }
    }
}
