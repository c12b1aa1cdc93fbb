//! Runs a request on the nodes that it names, and audits changes.

use crate::call::{CATCH_UP_TIMEOUT, Call};
use crate::message::{Error, JSON, Request, Response, Result};
use crate::route::{self, Route, Scope};
use futures_util::future::join_all;
use lb_engine::admin::Context;
use lb_engine::admin::remote::{self, ApiResponder, Query};
use lb_wire::process;
use parking_lot::Mutex;
use serde_json::json;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Reads of one route that run at the same time.
const MAX_READERS: usize = 8;
const MAX_ATTEMPTS: u32 = 8;
const MAX_BACKOFF_MILLIS: u64 = 4000;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

inventory::submit!(ApiResponder(|context, request| Box::pin(async move {
    // The task outlives the query, so that no change stops halfway.
    let response =
        tokio::spawn(run_here(context, remote::decode(&request)?)).await.map_err(|_| "internal error")?;
    remote::encode(&response.unwrap_or_else(Response::from))
})));

pub(crate) async fn dispatch(context: Arc<Context>, route: &Route, request: Request) -> Result {
    let is_read = route.method() == "GET" && route.scope != Scope::Cluster;
    let _permit = if is_read { Some(acquire_read_permit(route).await?) } else { None };
    match (request.query.get("node").cloned().as_deref(), route.scope) {
        (Some("all"), Scope::Node) => {
            let responses = on_each(&context, |_| request.clone()).await;
            Ok(combine(responses))
        }
        (None | Some("all"), _) if route.needs_coordinator => run_on_coordinator(context, request).await,
        (None | Some("all"), _) => run_here(context, request).await,
        (Some(_), Scope::Cluster) => Err(Error::invalid("This operation cannot be limited to one node.")),
        (Some(node), _) => run_on(&context, node, request).await,
    }
}

/// Bounds the memory of the responses that are being built. Each route has its own queue, so that slow ones do not
/// hold up a health check.
async fn acquire_read_permit(route: &Route) -> Result<OwnedSemaphorePermit> {
    // Per process, like the memory that the queues bound.
    static QUEUES: Mutex<BTreeMap<String, Arc<Semaphore>>> = Mutex::new(BTreeMap::new());
    let queue = {
        let mut queues = QUEUES.lock();
        Arc::clone(queues.entry(route.path()).or_insert_with(|| Arc::new(Semaphore::new(MAX_READERS))))
    };
    let permit = tokio::time::timeout(QUEUE_TIMEOUT, queue.acquire_owned()).await;
    permit.ok().and_then(Result::ok).ok_or_else(Error::busy)
}

/// Lists the nodes' responses. JSON bodies are copied, because parsing them takes many times their size.
fn combine(responses: Vec<(String, Response)>) -> Response {
    let mut all = vec![b'['];
    for (node, Response { status, headers, body, .. }) in responses {
        if all.len() > 1 {
            all.push(b',');
        }
        all.extend(format!(r#"{{"node":{},"status":{},"body":"#, json!(node), json!(status)).bytes());
        let is_json = headers.iter().any(|(name, value)| name == "content-type" && value == JSON);
        if is_json {
            all.extend(body);
        } else {
            all.extend(json!(String::from_utf8_lossy(&body)).to_string().bytes());
        }
        all.push(b'}');
    }
    all.push(b']');
    Response::new(JSON, all).status(207)
}

/// Returns this node's name, or the host name without a cluster.
pub(crate) fn local_name(context: &Context) -> String {
    let nodes = context.authority.peers().map(|peers| peers.nodes()).unwrap_or_default();
    nodes.into_iter().find(|node| node.is_local).map_or_else(process::hostname, |node| node.name)
}

/// Runs a request on each node but the witnesses.
pub(crate) async fn on_each(
    context: &Arc<Context>,
    request: impl Fn(&str) -> Request,
) -> Vec<(String, Response)> {
    let names: Vec<String> = match context.authority.peers() {
        Some(peers) => {
            peers.nodes().into_iter().filter(|node| !node.is_witness).map(|node| node.name).collect()
        }
        None => vec![local_name(context)],
    };
    let results = join_all(names.iter().map(|name| run_on(context, name, request(name)))).await;
    names.into_iter().zip(results.into_iter().map(|result| result.unwrap_or_else(Response::from))).collect()
}

async fn run_on(context: &Arc<Context>, node: &str, mut request: Request) -> Result {
    request.query.insert("node".into(), node.into());
    if node == local_name(context) {
        return run_here(Arc::clone(context), request).await;
    }

    let peers = context
        .authority
        .peers()
        .filter(|peers| peers.nodes().iter().any(|known| known.name == node))
        .ok_or_else(|| Error::missing("node", node))?;
    let query = Query::Api(remote::encode(&request).map_err(Error::invalid)?);
    remote::query(&peers, node, &query)
        .await
        .map_err(|error| Error::new(503, remote::no_answer(node, &error)))
}

/// Runs a replicated change on the coordinator, which is the first node by name that can make it. All nodes choose the
/// same one, so a lock in the handler serialises the requests of the whole cluster.
async fn run_on_coordinator(context: Arc<Context>, request: Request) -> Result {
    /// Limits the forwarded requests. The coordinator refuses too many open queries from one process, and the request
    /// would then go to the next node.
    static FORWARDED_REQUESTS: Semaphore = Semaphore::const_new(16);
    if let Some(peers) = context.authority.peers() {
        let mut nodes = peers.nodes();
        nodes.retain(|node| node.is_local || node.may_serve && !node.is_witness);
        nodes.sort_by(|one, other| one.name.cmp(&other.name));
        // Try only the nodes that sort before this one. If none of them answers, this node is the coordinator.
        nodes.truncate(nodes.iter().position(|node| node.is_local).unwrap_or(0));

        for node in nodes {
            let _permit = tokio::time::timeout(QUEUE_TIMEOUT, FORWARDED_REQUESTS.acquire())
                .await
                .map_err(|_| Error::busy())?;
            let query = Query::Api(remote::encode(&request).map_err(Error::invalid)?);
            // A node with another configuration may lack the object.
            if let Ok(response) = remote::query::<Response>(&peers, &node.name, &query).await
                && response.status != Some(404)
            {
                // The change is committed, even if this node applies it later.
                _ = context.authority.catch_up(Instant::now() + 10 * CATCH_UP_TIMEOUT).await;
                return Ok(response);
            }
        }
    }
    run_here(context, request).await
}

async fn run_here(context: Arc<Context>, request: Request) -> Result {
    let (route, path_parameters) = route::find(&request.method, &request.path, request.user.role)?;
    let call = Call::new(context, route, path_parameters, request).await?;
    let mut response = run_handler(&call, route).await.unwrap_or_else(Response::from);
    let status = *response.status.get_or_insert(route.statuses[0]);
    if route.is_audited {
        audit(&call, route, status);
    }
    Ok(response)
}

/// Repeats a change to one stored file that collides with another node's push, unless the client has named a version.
async fn run_handler(call: &Call, route: &Route) -> Result {
    let may_retry = route.path().contains("/storage/") && call.query["version"].is_null();
    let attempts = if may_retry { MAX_ATTEMPTS } else { 1 };
    // The last attempt follows the loop, and is the only one if retries are not allowed.
    for attempt in 1..attempts {
        match (route.run)(call).await {
            Err(error) if error.is_conflict => *call.details() = Default::default(),
            result => return result,
        }
        // A new `RandomState` has a different key, so the hash serves as a random number.
        let delay = RandomState::new().hash_one(attempt) % MAX_BACKOFF_MILLIS;
        tokio::time::sleep(Duration::from_millis(delay)).await;
    }
    (route.run)(call).await
}

fn audit(call: &Call, route: &Route, status: u16) {
    let Request { user, method, path, .. } = &call.request;
    if call.is_local() && route.scope == Scope::Combined {
        call.note("(this node only)");
    }

    let details = call.details();
    let describe = |path: &str, details: &str| {
        let path = path.trim_start_matches(route::SERVICES).escape_debug();
        format!("API: {user}: {method} {path}{}: {status}", details.escape_debug())
    };

    // Viewers read the timeline, and may not read entries.
    let public_path = split_entry(path).map_or(path.as_str(), |(entries, _)| entries);
    let public = describe(public_path, &details.public);
    let logged = describe(&logged_path(path), &details.logged);
    lb_engine::admin::audit::record_request(&call.plan(), &public, &logged);
    if status < 400 {
        lb_wire::timeline::record_change(&public);
    }
}

/// Splits the path of an entry in a map or ACL into the path of the entries, and the encoded key.
fn split_entry(path: &str) -> Option<(&str, &str)> {
    path.trim_end_matches('/').rsplit_once('/').filter(|(parent, _)| parent.ends_with("/entries"))
}

/// Returns `path` for the log, where the key of an entry must not appear.
pub(crate) fn logged_path(path: &str) -> String {
    let Some((entries, key)) = split_entry(path) else { return path.to_owned() };
    let key = percent_encoding::percent_decode_str(key).decode_utf8_lossy();
    format!("{entries}/{}", lb_proxy::base::redact::key(&key))
}
