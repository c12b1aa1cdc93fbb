//! Serves requests from runtime API sessions on the cluster thread.

use super::Questions;
use super::agreement::{Agreement, EVERY};
use crate::raft::{Node, Undecided};
use crate::runtime::{now, rest, sleep};
use crate::state::{Decision, Outcome};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Maximum number of requests processed concurrently; further requests stay queued.
const AT_ONCE: usize = 64;
/// Timeout of each attempt to obtain the read index at start-up.
const LOOK: Duration = Duration::from_secs(2);

/// Request from a runtime API session to the cluster thread.
pub(crate) enum Ask {
    /// Commits `decision` through Raft.
    Agree {
        decision: Decision,
        deadline: Instant,
        answer: oneshot::Sender<Result<(u64, Outcome), Undecided>>,
    },
    /// Obtains the leader's read index.
    Place { deadline: Instant, answer: oneshot::Sender<Result<u64, String>> },
}

/// Serves requests while the node runs. Dropping the future cancels all requests in flight.
pub(crate) async fn serve(node: Arc<Node>, questions: Questions) {
    let Questions { common, mut asks } = questions;
    let mut work = FuturesUnordered::new();
    let arrive = async {
        loop {
            if let Ok(place) = node.read_place(now() + LOOK).await {
                return common.present(place);
            }
            sleep(LOOK / 20).await;
        }
    };
    let mut arrive = std::pin::pin!(arrive);
    let mut arrived = false;
    let compare = async {
        let mut agreement = Agreement::new(&common);
        loop {
            rest(EVERY).await;
            agreement.look(&node, &common).await;
        }
    };
    let mut compare = std::pin::pin!(compare);
    loop {
        tokio::select! {
            () = &mut arrive, if !arrived => arrived = true,
            () = &mut compare => {}
            ask = asks.recv(), if work.len() < AT_ONCE => match ask {
                Some(ask) => work.push(answer(&node, ask)),
                None => return,
            },
            Some(()) = work.next() => {}
        }
    }
}

async fn answer(node: &Node, ask: Ask) {
    // Send errors are ignored: the requesting session may have ended.
    match ask {
        Ask::Agree { decision, deadline, answer } => {
            let _ = answer.send(node.agree(decision, deadline).await);
        }
        Ask::Place { deadline, answer } => {
            let _ = answer.send(node.read_place(deadline).await);
        }
    }
}
