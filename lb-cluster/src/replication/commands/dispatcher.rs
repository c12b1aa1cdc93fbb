//! Serves requests from runtime API sessions on the cluster thread.
//!
//! The same task publishes the fingerprints of this node's configuration.

use super::{RequestQueue, SharedState, fingerprints};
use crate::runtime::{now, sleep};
use crate::state::{Decision, Outcome};
use futures_util::stream::{FuturesUnordered, StreamExt};
use lb_consensus::raft::{Node, Undecided};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Maximum number of requests processed concurrently; further requests stay queued.
const MAX_CONCURRENT_REQUESTS: usize = 64;
/// Timeout of each attempt to obtain the read index at start-up.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(2);
const READ_INDEX_RETRY_DELAY: Duration = Duration::from_millis(100);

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
    /// Writes the encoded queue of uncommitted events to the disk. `answer` receives whether that has succeeded.
    StoreQueue { bytes: Vec<u8>, answer: oneshot::Sender<bool> },
}

/// Serves requests while the node runs. Dropping the future cancels all requests in flight.
pub(crate) async fn serve(node: Arc<Node>, queue: RequestQueue) {
    let RequestQueue { shared, mut requests } = queue;
    let mut in_flight = FuturesUnordered::new();
    let mut joining = pin!(record_first_read_index(&node, &shared));
    let mut has_joined = false;
    let mut publishing = pin!(fingerprints::publish(&node, &shared));

    loop {
        tokio::select! {
            () = &mut joining, if !has_joined => has_joined = true,
            () = &mut publishing => {}
            request = requests.recv(), if in_flight.len() < MAX_CONCURRENT_REQUESTS => match request {
                Some(request) => in_flight.push(handle_request(&node, request)),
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
            return;
        }
        sleep(READ_INDEX_RETRY_DELAY).await;
    }
}

async fn handle_request(node: &Node, request: SessionRequest) {
    // Send errors are ignored: the requesting session may have ended.
    match request {
        SessionRequest::Commit { decision, deadline, answer } => {
            let _ = answer.send(node.commit(decision, deadline).await);
        }
        SessionRequest::ReadIndex { deadline, answer } => {
            let _ = answer.send(node.read_index(deadline).await);
        }
        SessionRequest::StoreQueue { bytes, answer } => {
            let _ = answer.send(node.store_queue(bytes).await.is_ok());
        }
    }
}
