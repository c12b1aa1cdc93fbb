//! `lb explain`, `lb test`, `lb diff` and the tap. They show rules and traffic, so only admins may use them.

use crate::access::Role::Admin;
use crate::call::{Call, text};
use crate::message::{EVENTS, Error, Response, Result};
use crate::record::{Line, UpTo, fields, schema};
use crate::route::{Route, Scope, change, read};
use lb_engine::admin::tap::{self, MAX_COUNT, MAX_SECONDS};
use lb_proxy::change::deploy::Deployment;
use serde_json::{Value, json};
use std::net::IpAddr;
use std::time::Duration;

schema! {
    struct ExplainRequest {
        url: Line,
        method | source | destination | frontend | sni | version | via: Option<Line>,
        late: Option<bool>,
        body | config: Option<String>,
        headers: Option<Vec<Line>>,
        response: Option<ServerResponse>,
        assume: Option<Value>,
    }

    struct ServerResponse {
        status: Option<UpTo<599>>,
        headers: Option<Vec<Line>>,
        body: Option<String>,
    }

    struct Explanation {
        text | frontend | reason | termination: String,
        backend | server | service | certificate: Option<String>,
        status: Option<i64>,
        steps | assumptions: Vec<Value>,
    }

    struct TestRequest {
        cases: String,
        config: Option<String>,
    }

    struct TestResults {
        text | junit: String,
        passed | failed: i64,
        cases: Vec<Value>,
        unreached: Vec<String>,
    }

    struct DiffRequest {
        config: String,
        log: Option<String>,
        examples: Option<UpTo<100>>,
    }

    struct Differences {
        text: String,
        differs: bool,
        changes | examples: Vec<Value>,
        reload: Value,
    }
}

pub(super) const ROUTES: &[Route] = &[
    read("POST /lb/v1/explain", "Show what the configuration does with a request", |call| {
        Box::pin(explain(call))
    })
    .role(Admin)
    .takes::<ExplainRequest>()
    .replies::<Explanation>(),
    read("POST /lb/v1/test", "Run test cases", |call| Box::pin(rehearse(call, "test")))
        .role(Admin)
        .takes::<TestRequest>()
        .replies::<TestResults>(),
    read("POST /lb/v1/diff", "Compare the running configuration with another", |call| {
        Box::pin(rehearse(call, "diff"))
    })
    .role(Admin)
    .takes::<DiffRequest>()
    .replies::<Differences>(),
    change("GET /lb/v1/tap", &[200], "Stream the traces of real requests on all nodes", |call| {
        Box::pin(stream(call))
    })
    .scope(Scope::Cluster)
    .query(fields! { "if": Option<Line>, count: Option<UpTo<MAX_COUNT>>, seconds: Option<UpTo<MAX_SECONDS>> })
    .sends(EVENTS),
];

async fn explain(call: &Call) -> Result {
    // The rehearsal would report only a position in the JSON of its task.
    for name in ["source", "destination", "via"] {
        if let Some(address) = call.json[name].as_str()
            && address.parse::<IpAddr>().is_err()
        {
            return Err(Error::invalid(format!("'{name}' must be an IP address, not '{address}'.")));
        }
    }
    rehearse(call, "explain").await
}

async fn rehearse(call: &Call, command: &str) -> Result {
    let mut task = call.json.clone();
    let change = task["config"]
        .take()
        .as_str()
        .map(|config| Deployment { config: Some(config.into()), ..Deployment::default() });
    crate::message::prune(&mut task);

    let request = json!({ command: task.get("cases").unwrap_or(&task) });
    let report = call.store()?.rehearse(request.to_string(), change).await?;
    Ok(serde_json::from_slice::<Value>(&report).map_err(|error| Error::new(500, error))?.into())
}

async fn stream(call: &Call) -> Result {
    let defaults = tap::Options::default();
    let options = tap::Options {
        condition: lb_engine::admin::words(text(&call.query, "if")),
        count: call.query["count"].as_u64().unwrap_or(defaults.count),
        time: call.query["seconds"].as_u64().map_or(defaults.time, Duration::from_secs),
        is_json: true,
        ..defaults
    };
    let mut lines = tap::start(&call.context, options).await.map_err(Error::invalid)?;

    let (sender, receiver) = tokio::sync::mpsc::channel(1);
    tokio::spawn(async move {
        while let Some(line) = tokio::select! { line = lines.recv() => line, () = sender.closed() => None } {
            // If the client has left, `closed` ends the loop.
            _ = sender.send(format!("data: {line}\n")).await;
        }
    });
    Ok(Response { stream: Some(receiver), ..Response::new(EVENTS, Vec::new()) })
}
