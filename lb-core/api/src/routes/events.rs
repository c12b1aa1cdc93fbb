//! The timeline of one node or of all, as a list and as server-sent events.

use crate::call::Call;
use crate::dispatch::{local_name, on_each};
use crate::message::{EVENTS, Error, Request, Response, Result, reply};
use crate::record::{fields, record};
use crate::route::{Route, Scope, read};
use crate::shape::Fields;
use crate::shape::Shape::Choice;
use lb_engine::admin::Context;
use lb_wire::timeline;
use serde_json::json;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};

record! {
    #[derive(serde::Deserialize)]
    struct Event {
        id: u64,
        at: String,
        node: String,
        kind: String = Choice("audit cluster problem reload server"),
        severity: String,
        text: String,
    }

    #[derive(serde::Deserialize)]
    struct Events {
        events: Vec<Event>,
        /// The nodes that did not answer.
        missing: Vec<String>,
    }
}

const AFTER: Fields = fields! { after: Option<i64> };
/// Interval at which a stream queries the other nodes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) const ROUTES: &[Route] = &[
    read("GET /lb/v1/events", "List the recent events of all nodes", |call| Box::pin(recent(call)))
        .scope(Scope::Combined)
        .query(AFTER)
        .replies::<Events>(),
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

    async fn next(&mut self) -> Events {
        let request = |node: &str| Request {
            query: [("after".into(), self.position(node).to_string())].into(),
            ..self.request.clone()
        };

        let mut events = Vec::new();
        let mut missing = Vec::new();
        for (node, response) in on_each(&self.context, request).await {
            let Ok(Events { events: received, .. }) = serde_json::from_slice(&response.body) else {
                missing.push(node);
                continue;
            };
            if let Some(last) = received.last() {
                self.positions.insert(node, last.id);
            }
            events.extend(received);
        }
        events.sort_by_key(|event| event.id);
        Events { events, missing }
    }
}

async fn recent(call: &Call) -> Result {
    let after = call.query["after"].as_u64().unwrap_or(0);
    if !call.is_local() {
        return reply(Reader::new(call, after).next().await);
    }

    let node = local_name(&call.context);
    let describe = |timeline::Event { id, kind, severity, text }| Event {
        id,
        at: jiff::Timestamp::from_microsecond(id.cast_signed()).unwrap_or_default().to_string(),
        node: node.clone(),
        kind: kind.name().into(),
        severity: severity.into(),
        text,
    };
    reply(Events { events: timeline::after(after).into_iter().map(describe).collect(), missing: Vec::new() })
}

async fn stream(call: &Call) -> Result {
    // Per process, like the management thread whose load it bounds.
    static STREAMS: Semaphore = Semaphore::const_new(32);
    let permit = STREAMS.try_acquire().map_err(|_| Error::busy())?;
    let start = call.query["after"]
        .as_u64()
        .unwrap_or_else(|| jiff::Timestamp::now().as_microsecond().cast_unsigned());

    let mut reader = Reader::new(call, start);
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        while !sender.is_closed() {
            for event in reader.next().await.events {
                // If the client has left, the outer loop ends.
                _ = sender.send(format!("id: {}\ndata: {}\n\n", event.id, json!(event))).await;
            }
            tokio::time::sleep(POLL_INTERVAL / 4).await;

            // Poll again after a local event or the timeout, whichever comes first.
            let position = reader.position(&local_name(&reader.context));
            _ = tokio::time::timeout(POLL_INTERVAL, timeline::wait(position)).await;
        }
        drop(permit);
    });

    // With this ID, a client that reconnects before the first event misses nothing.
    Ok(Response {
        stream: Some(receiver),
        ..Response::new(EVENTS, format!("retry: 500\nid: {start}\n\n").into())
    })
}
