//! Queries between the nodes of a cluster. Both ends run on the management thread.

use super::{Context, Invocation, management};
use crate::stats::totals::{Counts, Totals};
use crate::status::{self, Freshness};
use futures_util::future::join_all;
use lb_proxy::change::COMMIT_TIMEOUT;
use lb_proxy::change::peers::{Answer, Node, Peers, QueryError, Responder};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Limit on the delay that a dead leader adds to a [`Query::Read`].
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(700);
/// Pause before a failed [`Query::CatchUp`] is repeated.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// HAProxy's error for `clear table` on an entry that a session is tracking.
pub(super) const ENTRY_IN_USE: &str = "Entry currently in use, cannot remove";

/// A request to another node. It is encoded with postcard, so later versions of lb may only append variants.
#[derive(Clone, Serialize, Deserialize)]
pub enum Query {
    /// Answered with the command's `Result<String, String>`.
    Command(Invocation),
    /// Like `Command`, after the node has applied all committed changes.
    CommandWhenCurrent(Invocation),
    /// Answered with `Counts`.
    Statistics,
    /// Answered by the [`ApiResponder`].
    Api(Vec<u8>),
    /// Answered with the traces that a tap has collected.
    Tap(super::tap::Read),
    /// Like `CommandWhenCurrent`, for a read-only command. It runs even if the node cannot catch up quickly.
    Read(Invocation),
    /// Answered with `()` once the node has applied all committed changes.
    CatchUp,
    /// Answered with the JSON of the node's own problems.
    Problems,
    /// Like `Command`, for `clear table` on a key that no command can name, such as a binary one.
    ClearEntry { table: String, key: Vec<u8> },
    /// Like `Command`, for `clear table` on a table that the cluster shares.
    ClearClusterTable(Invocation),
    /// Like `Problems`, for a scrape. The node may reuse its last check of the files on the disk.
    RecentProblems,
}

/// Handles the requests that the HTTP API of another node forwards.
pub struct ApiResponder(pub fn(Arc<Context>, Vec<u8>) -> Answer);

inventory::collect!(ApiResponder);

/// Serialises a query or an answer.
///
/// # Errors
/// Fails for a type that postcard does not support.
pub fn encode(value: &impl Serialize) -> Result<Vec<u8>, String> {
    postcard::to_allocvec(value).map_err(|error| error.to_string())
}

/// Parses a query or an answer.
///
/// # Errors
/// Fails if the sender runs a later version with other messages.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    postcard::from_bytes(bytes).map_err(|_| "the nodes' versions of lb differ".to_owned())
}

/// Returns the handler for other nodes' queries. Its errors complete [`no_answer`], so "it" is this node.
pub(crate) fn responder(context: &Arc<Context>) -> Responder {
    let context = Arc::downgrade(context);
    Arc::new(move |query| {
        let context = context.clone();
        let answer = management::run(async move {
            answer(context.upgrade().ok_or("it is stopping")?, decode(&query)?).await
        });
        Box::pin(async { answer.await? })
    })
}

async fn encode_problems(context: &Context, freshness: Freshness) -> Result<Vec<u8>, String> {
    let problems = status::of_node(context, freshness).await;
    encode(&serde_json::json!(problems).to_string())
}

async fn answer(context: Arc<Context>, query: Query) -> Result<Vec<u8>, String> {
    match query {
        Query::Command(command) | Query::ClearClusterTable(command) => encode(&command.run(&context).await),
        Query::CommandWhenCurrent(command) => {
            context.authority.catch_up(Instant::now() + COMMIT_TIMEOUT).await?;
            encode(&command.run(&context).await)
        }
        Query::CatchUp => encode(&context.authority.catch_up(Instant::now() + COMMIT_TIMEOUT).await?),
        Query::Tap(read) => encode(&read.run(&context.active_plan.plan())?),
        Query::Read(mut command) => {
            let mut warning = String::new();
            if super::command::is_shared(&command.words) {
                let result = context.authority.catch_up(Instant::now() + CATCH_UP_TIMEOUT).await;
                if let Err(error) = result
                    && super::command::warns_if_stale(&command.words)
                {
                    warning = format!("# this output may be stale: {error}\n");
                }
            }
            command.words.insert(0, "@local".into());
            encode(&command.run(&context).await.map(|text| text + &warning))
        }
        Query::Problems => encode_problems(&context, Freshness::Current).await,
        Query::RecentProblems => encode_problems(&context, Freshness::Recent).await,
        Query::ClearEntry { table, key } => encode(&clear_entry(&context, &table, &key)),
        Query::Statistics => encode(&Counts::read(&context.active_plan.plan())),
        Query::Api(request) => {
            let ApiResponder(respond) =
                inventory::iter::<ApiResponder>().next().ok_or("it has no HTTP API")?;
            respond(context, request).await
        }
    }
}

fn clear_entry(context: &Context, table: &str, key: &[u8]) -> Result<String, String> {
    let plan = context.active_plan.plan();
    let table = plan.tables.get(table).ok_or("No such table")?;
    if table.find(key).is_some_and(|entry| !table.clear(&entry)) {
        return Err(ENTRY_IN_USE.to_owned());
    }
    Ok(String::new())
}

/// Sends `query` to `node`, and decodes the answer.
///
/// # Errors
/// Fails if the node does not answer.
pub async fn query<T: DeserializeOwned + Send + 'static>(
    peers: &Arc<dyn Peers>,
    node: &str,
    query: &Query,
) -> Result<T, QueryError> {
    let peers = Arc::clone(peers);
    let node = node.to_owned();
    let query = encode(query).map_err(QueryError::Failed)?;

    let answer =
        management::run(async move { decode(&peers.query(&node, query).await?).map_err(QueryError::Failed) });
    answer.await.map_err(|error| QueryError::Failed(error.to_string()))?
}

/// Queries the selected nodes concurrently. Returns the answers by name.
pub(super) async fn query_all<T: DeserializeOwned + Send + 'static>(
    peers: &Arc<dyn Peers>,
    is_selected: impl Fn(&Node) -> bool,
    request: &Query,
) -> Vec<(String, Result<T, QueryError>)> {
    let names: Vec<String> = peers.nodes().into_iter().filter(is_selected).map(|node| node.name).collect();
    let answers = join_all(names.iter().map(|name| query(peers, name, request))).await;
    names.into_iter().zip(answers).collect()
}

/// Waits until the other nodes have applied all committed changes, or until `limit` has passed. That includes nodes
/// which seem to be down, because clients may still reach them.
pub(crate) async fn wait_until_current(peers: &Arc<dyn Peers>, limit: Duration) {
    let others = peers.nodes().into_iter().filter(|node| !node.is_local && !node.is_witness);
    let waits = others.map(async |node| {
        while query::<()>(peers, &node.name, &Query::CatchUp).await.is_err() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    });
    // The caller proceeds without the nodes that have not answered in time.
    _ = tokio::time::timeout(limit, join_all(waits)).await;
}

/// Collects the other nodes' statistics.
pub async fn totals(context: &Context) -> Totals {
    let mut totals = Totals::default();
    let Some(peers) = context.authority.peers() else { return totals };
    for (name, answer) in
        query_all(&peers, |node| !node.is_local && !node.is_witness, &Query::Statistics).await
    {
        match answer {
            Ok(counts) => totals.add(counts),
            Err(error) => totals.missing.push(no_answer(&name, &error)),
        }
    }
    totals
}

pub fn no_answer(node: &str, error: &QueryError) -> String {
    format!("no answer from {node}: {error}")
}
