//! The timeline of one node or of all, as a list and as server-sent events.

use crate::call::Call;
use crate::dispatch::{local_name, on_each};
use crate::message::Request;
use crate::message::{EVENTS, Error, Response, Result};
use crate::route::{Route, Scope, read};
use crate::shape::Shape::{Choice, Integer, List, Object, Text};
use crate::shape::{Fields, Shape};
use lb_core::admin::Context;
use lb_core::timeline;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};

const EVENT: Shape = Object(&[
    ("id!", Integer),
    ("at! node! severity! text!", Text),
    ("kind!", Choice("audit cluster reload server")),
]);
const AFTER: Fields = &[("after", Integer)];
/// Interval at which a stream queries the other nodes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) const ROUTES: &[Route] = &[
    read("GET /lb/v1/events", "List the recent events of all nodes", |call| Box::pin(recent(call)))
        .scope(Scope::Combined)
        .query(AFTER)
        .returns(Object(&[("events!", List(&EVENT)), ("missing!", List(&Text))])),
    read("GET /lb/v1/events/stream", "Stream the events of all nodes", |call| Box::pin(stream(call)))
        .scope(Scope::Cluster)
        .query(AFTER)
        .sends(EVENTS),
];

/// Reads all nodes' timelines. Each has its own position, because IDs are times on different clocks.
struct Reader {
    context: Arc<Context>,
    request: Request,
    start: u64,
    positions: HashMap<String, u64>,
}

impl Reader {
    fn new(call: &Call, start: u64) -> Self {
        let request = Request { path: "/lb/v1/events".into(), ..call.request.clone() };
        Self { context: Arc::clone(&call.context), request, start, positions: HashMap::new() }
    }

    fn position(&self, node: &str) -> u64 {
        self.positions.get(node).copied().unwrap_or(self.start)
    }

    /// Returns the new events, and the nodes that did not answer.
    async fn next(&mut self) -> (Vec<Value>, Vec<String>) {
        let request = |node: &str| Request {
            query: [("after".into(), self.position(node).to_string())].into(),
            ..self.request.clone()
        };
        let (mut events, mut missing) = (Vec::new(), Vec::new());
        for (node, response) in on_each(&self.context, request).await {
            let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
            let Some(own) = body["events"].as_array() else {
                missing.push(node);
                continue;
            };
            self.positions.extend(own.last().and_then(|last| Some((node, last["id"].as_u64()?))));
            events.extend_from_slice(own);
        }
        events.sort_by_key(|event| event["id"].as_u64());
        (events, missing)
    }
}

async fn recent(call: &Call) -> Result {
    let (after, node) = (call.query["after"].as_u64().unwrap_or(0), local_name(&call.context));
    let describe = |event: timeline::Event| {
        let mut value = json!(event);
        value["node"] = json!(node);
        value["at"] =
            jiff::Timestamp::from_microsecond(event.id.cast_signed()).unwrap_or_default().to_string().into();
        value
    };
    let (events, missing) = match call.is_local() {
        true => (timeline::after(after).into_iter().map(describe).collect(), Vec::new()),
        false => Reader::new(call, after).next().await,
    };
    Ok(json!({ "events": events, "missing": missing }).into())
}

async fn stream(call: &Call) -> Result {
    static STREAMS: Semaphore = Semaphore::const_new(32);
    let permit = STREAMS.try_acquire().map_err(|_| Error::busy())?;
    let start = call.query["after"]
        .as_u64()
        .unwrap_or_else(|| jiff::Timestamp::now().as_microsecond().cast_unsigned());
    let (mut reader, (sender, receiver)) = (Reader::new(call, start), mpsc::channel(1));
    tokio::spawn(async move {
        while !sender.is_closed() {
            for event in reader.next().await.0 {
                _ = sender.send(format!("id: {}\ndata: {event}\n\n", event["id"])).await;
            }
            tokio::time::sleep(POLL_INTERVAL / 4).await;
            _ = tokio::time::timeout(
                POLL_INTERVAL,
                timeline::wait(reader.position(&local_name(&reader.context))),
            )
            .await;
        }
        drop(permit);
    });
    // With this ID, a client that reconnects before the first event misses nothing.
    Ok(Response {
        stream: Some(receiver),
        ..Response::new(EVENTS, format!("retry: 500\nid: {start}\n\n").into())
    })
}
