//! The cluster's state and the maintenance of its nodes.

use crate::access::Role::Operator;
use crate::call::Call;
use crate::message::{Error, Result, empty};
use crate::route::{Route, Scope, change, read};
use crate::shape::Shape;
use crate::shape::Shape::{Any, Choice, Flag, List, Object, Text};
use serde_json::Value;
use std::time::{Duration, Instant};

const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);

const NODE: Shape = Object(&[
    ("name! address! role!", Text),
    ("is_up! maintenance!", Flag),
    ("differences", List(&Text)),
    ("report", Any),
]);
const CLUSTER: Shape = Object(&[
    ("cluster! node!", Text),
    ("state!", Choice("ok warning critical")),
    ("problems!", List(&Object(&[("severity! text!", Text)]))),
    ("nodes!", List(&NODE)),
    ("vips!", List(&Object(&[("address! holder", Text)]))),
    ("events!", List(&Object(&[("at! severity! text!", Text)]))),
]);

pub(super) const ROUTES: &[Route] = &[
    read("GET /lb/v1/cluster", "Show the nodes, the VIPs and any problems", |call| Box::pin(status(call)))
        .returns(CLUSTER),
    change(
        "PUT /lb/v1/cluster/nodes/{name}/maintenance",
        &[204],
        "Drain a node, and keep the VIPs off it",
        |call| Box::pin(maintenance(call, "on")),
    )
    .role(Operator)
    .scope(Scope::Cluster),
    change(
        "DELETE /lb/v1/cluster/nodes/{name}/maintenance",
        &[204],
        "Put a node back into service",
        |call| Box::pin(maintenance(call, "off")),
    )
    .role(Operator)
    .scope(Scope::Cluster),
];

fn nodes(call: &Call) -> Result<Vec<lb_core::admin::peers::Node>> {
    Ok(call.context.authority.peers().ok_or_else(|| Error::new(404, "This lb is not in a cluster."))?.nodes())
}

async fn status(call: &Call) -> Result {
    nodes(call)?;
    let status: Value = serde_json::from_str(&call.run(&["show", "cluster", "status", "json"]).await?)
        .map_err(|error| Error::new(500, error))?;
    Ok(status.into())
}

async fn maintenance(call: &Call, switch: &str) -> Result {
    let node = nodes(call)?
        .into_iter()
        .find(|node| node.name == call.name(0))
        .ok_or_else(|| Error::missing("node", call.name(0)))?;
    let Err(error) = call.run(&["cluster", "maintenance", switch, &node.name]).await else { return empty() };
    let has_quorum = call.context.authority.catch_up(Instant::now() + QUORUM_TIMEOUT).await.is_ok();
    Err(if has_quorum { error } else { Error::new(503, error.message) })
}
