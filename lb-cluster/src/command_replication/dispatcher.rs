//! Serves requests from runtime API sessions on the cluster thread.

use super::config_drift::{DRIFT_CHECK_INTERVAL, DriftDetector};
use super::list_ages::ListAges;
use super::{RequestQueue, SharedState};
use crate::files::Files;
use crate::runtime::{now, sleep, sleep_coarse};
use crate::secret_replication::broadcasts::Broadcasts;
use crate::state::{Decision, Outcome};
use futures_util::future::join;
use futures_util::stream::{FuturesUnordered, StreamExt};
use lb_consensus::raft::{Node, Undecided};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, oneshot};

/// Maximum number of requests processed concurrently; further requests stay queued.
const MAX_CONCURRENT_REQUESTS: usize = 64;
/// Timeout of each attempt to obtain the read index at start-up.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(2);

/// Delay of the second look at an edited list, whose file a script may write after its command.
const LIST_RECHECK_DELAY: Duration = Duration::from_millis(500);

/// Request from a runtime API session to the cluster thread.
pub(crate) enum SessionRequest {
    /// Commits `decision` through Raft.
    Commit {
        decision: Decision,
        deadline: Instant,
        answer: oneshot::Sender<Result<(u64, Outcome), Undecided>>,
    },
    /// Checks the size of `decision`, and the members' feature levels.
    CanCommit { decision: Decision, answer: oneshot::Sender<bool> },
    /// Obtains the leader's read index.
    ReadIndex { deadline: Instant, answer: oneshot::Sender<Result<u64, String>> },
    /// Runs a runtime API command on all other nodes. `answer` receives the nodes that did not confirm it.
    Broadcast {
        broadcasts: Broadcasts,
        words: Vec<String>,
        deadline: Instant,
        answer: oneshot::Sender<Vec<String>>,
    },
}

/// Serves requests while the node runs. Dropping the future cancels all requests in flight.
pub(crate) async fn serve(node: Arc<Node>, questions: RequestQueue) {
    let RequestQueue { common, mut requests, files } = questions;
    let mut work = FuturesUnordered::new();
    let arrive = async {
        loop {
            if let Ok(place) = node.read_index(now() + READ_INDEX_TIMEOUT).await {
                common.set_live_after(place);
                common.list_ages.lock().settle(place);
                return common.list_activity.notify_one();
            }
            sleep(READ_INDEX_TIMEOUT / 20).await;
        }
    };
    let mut arrive = std::pin::pin!(arrive);
    let mut arrived = false;
    let compare = async {
        let mut agreement = DriftDetector::new(&common);
        loop {
            sleep_coarse(DRIFT_CHECK_INTERVAL).await;
            agreement.check(&node, &common).await;
        }
    };
    let mut compare = std::pin::pin!(compare);
    let mut watch = std::pin::pin!(store_list_ages(&node, &common, &files));
    loop {
        tokio::select! {
            () = &mut arrive, if !arrived => arrived = true,
            () = &mut compare => {}
            () = &mut watch => {}
            ask = requests.recv(), if work.len() < MAX_CONCURRENT_REQUESTS => match ask {
                Some(ask) => work.push(answer(&node, ask)),
                None => return,
            },
            Some(()) = work.next() => {}
        }
    }
}

/// Keeps the stored record of the lists up to date. Never returns.
async fn store_list_ages(node: &Node, common: &SharedState, files: &Files) {
    let stored: ListAges = serde_json::from_slice(&common.replica.stored_lists).unwrap_or_default();
    let stored = Mutex::new(stored);
    join(watch_lists(node, common, files, &stored), store_load_intents(node, common, files, &stored)).await;
}

/// Notes which pattern files are written along with their edits, and stores the record whenever it has changed.
async fn watch_lists(node: &Node, common: &SharedState, files: &Files, stored: &Mutex<ListAges>) {
    loop {
        common.list_activity.notified().await;
        files.publish_list_ages(common.encode_list_ages());
        for delay in [Duration::ZERO, LIST_RECHECK_DELAY] {
            let has_no_lists = *common.list_ages.lock() == ListAges::default();
            if has_no_lists {
                let _ = store_if_changed(node, common, stored).await;
                break;
            }
            sleep(delay).await;
            let stamps = files.list_stamps().await;
            let index = *common.applied_index.borrow();
            stamps.iter().for_each(|(list, stamp)| common.list_ages.lock().observe(list, *stamp, index));
            // After a failure, the next edit tries again.
            let _ = store_if_changed(node, common, stored).await;
        }
    }
}

/// Stores the record before a version writes the files, and again after their load.
async fn store_load_intents(node: &Node, common: &SharedState, files: &Files, stored: &Mutex<ListAges>) {
    let mut notices = files.load_notices();
    while let Some(notice) = notices.recv().await {
        match &notice.load {
            Some(load) => common.begin_load(load, &notice.running),
            None => common.list_ages.lock().end_load(),
        }
        let result = store_if_changed(node, common, stored).await;
        let _ = notice.stored.send(result);
    }
}

async fn store_if_changed(node: &Node, common: &SharedState, stored: &Mutex<ListAges>) -> io::Result<()> {
    let mut stored = stored.lock().await;
    let ages = common.list_ages.lock().clone();
    if ages != *stored {
        node.store_lists(serde_json::to_vec(&ages).unwrap_or_default()).await?;
        *stored = ages;
    }
    Ok(())
}

async fn answer(node: &Node, ask: SessionRequest) {
    // Send errors are ignored: the requesting session may have ended.
    match ask {
        SessionRequest::Commit { decision, deadline, answer } => {
            let _ = answer.send(node.commit(decision, deadline).await);
        }
        SessionRequest::CanCommit { decision, answer } => {
            let _ = answer.send(node.can_commit(&decision));
        }
        SessionRequest::ReadIndex { deadline, answer } => {
            let _ = answer.send(node.read_index(deadline).await);
        }
        SessionRequest::Broadcast { broadcasts, words, deadline, answer } => {
            let _ = answer.send(broadcasts.send(node, &words, deadline).await);
        }
    }
}
