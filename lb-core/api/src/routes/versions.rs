//! The history of the configuration, which the Data Plane API's clients see as reloads.

use super::configuration::{TRIAL, accepted, options, reload_id};
use crate::access::Role::Admin;
use crate::call::Call;
use crate::message::{Error, Response, Result};
use crate::route::{Route, Scope, change, read};
use crate::shape::Shape;
use crate::shape::Shape::{Choice, Integer, List, Object, Text};
use jiff::Timestamp;
use lb_core::admin::deploy::{DeployError, Revision, RevisionState};
use lb_core::timeline;
use serde_json::{Value, json};

const VERSION: Shape = Object(&[
    ("version! restores", Integer),
    ("at by! node! reason", Text),
    ("state!", Choice("on-trial current replaced rolled-back")),
]);
const CONTENT: Shape =
    Object(&[("configuration!", Text), ("files!", List(&Object(&[("name!", Text), ("size!", Integer)])))]);
const RELOAD: Shape = Object(&[
    ("id! response", Text),
    ("reload_timestamp", Integer),
    ("status!", Choice("failed in_progress succeeded")),
]);
const REPORT: Shape = Object(&[("message!", Text)]);

pub(super) const ROUTES: &[Route] = &[
    read("GET reloads", "List the recent pushes", |call| Box::pin(reloads(call))).returns(List(&RELOAD)),
    read("GET reloads/{id}", "Show the outcome of a push", |call| Box::pin(reload(call))).returns(RELOAD),
    read("GET /lb/v1/versions", "List the recent versions, newest first", |call| Box::pin(versions(call)))
        .returns(List(&VERSION)),
    read("GET /lb/v1/versions/{version}", "Show a version's text and list its files", |call| {
        Box::pin(content(call))
    })
    .role(Admin)
    .returns(CONTENT),
    read("GET /lb/v1/versions/{version}/diff", "Show what a version changed, as a unified diff", |call| {
        Box::pin(differences(call))
    })
    .role(Admin)
    .returns(Object(&[("base!", Integer), ("text!", Text)])),
    change("POST /lb/v1/versions/{version}/rollback", &[200, 202], "Return to a version", |call| {
        Box::pin(restore(call))
    })
    .scope(Scope::Cluster)
    .query(TRIAL)
    .returns(REPORT),
    change("POST /lb/v1/rollback", &[200, 202], "End a trial, or return to the previous version", |call| {
        Box::pin(rollback(call, None))
    })
    .scope(Scope::Cluster)
    .query(TRIAL)
    .returns(REPORT),
];

async fn history(call: &Call) -> Result<Vec<Revision>> {
    let mut all = match call.store()?.history().await {
        Err(DeployError::Disabled(_)) => Vec::new(),
        result => result?,
    };
    if call.request.user.role < Admin {
        // The parser's diagnostics quote the configuration.
        for revision in &mut all {
            revision.reason = revision.reason.as_deref().map(timeline::summary);
        }
    }
    Ok(all)
}

async fn find(call: &Call, kind: &str, number: &str) -> Result<Revision> {
    let found = history(call).await?.into_iter().find(|revision| revision.version.to_string() == number);
    found.ok_or_else(|| Error::missing(kind, call.name(0)))
}

/// Returns `None` for a file that was not pushed.
fn pushed_at(revision: &Revision) -> Option<Timestamp> {
    Timestamp::from_second(revision.time.cast_signed()).ok().filter(|_| revision.time != 0)
}

fn describe_reload(id: &str, revision: &Revision) -> Value {
    let status = match revision.state {
        RevisionState::OnTrial => "in_progress",
        RevisionState::Current | RevisionState::Replaced => "succeeded",
        RevisionState::RolledBack => "failed",
    };
    json!({ "id": id, "status": status, "reload_timestamp": revision.time, "response": revision.reason })
}

async fn reloads(call: &Call) -> Result {
    let all = history(call).await?;
    let describe = |revision: &Revision| {
        Some(describe_reload(&reload_id(pushed_at(revision)?, revision.version), revision))
    };
    Ok(Value::from_iter(all.iter().filter_map(describe)).into())
}

async fn reload(call: &Call) -> Result {
    // Any date is accepted, because a push and its response may fall on different days.
    let id = call.name(0);
    let parts = id.rsplit_once('-').filter(|(date, _)| date.parse::<jiff::civil::Date>().is_ok());
    let revision = find(call, "reload", parts.unwrap_or_default().1).await?;
    Ok(describe_reload(id, &revision).into())
}

async fn versions(call: &Call) -> Result {
    let all = history(call).await?;
    let describe = |revision: &Revision| {
        let mut value = json!(revision);
        value["time"] = Value::Null;
        value["at"] = json!(pushed_at(revision).map(|at| at.to_string()));
        value
    };
    Ok(Value::from_iter(all.iter().map(describe)).into())
}

/// Omits the files' contents, which include private keys.
async fn content(call: &Call) -> Result {
    let version = find(call, "version", call.name(0)).await?.version;
    let bundle = call.store()?.content(version).await?;
    let files = Value::from_iter(bundle.files.iter().filter_map(|(name, content)| {
        content.as_ref().map(|bytes| json!({ "name": name, "size": bytes.len() }))
    }));
    Ok(json!({ "configuration": String::from_utf8_lossy(&bundle.config), "files": files }).into())
}

async fn restore(call: &Call) -> Result {
    let version = find(call, "version", call.name(0)).await?.version;
    rollback(call, Some(version)).await
}

/// Bypasses the queue of writers, because the push whose trial it ends is at the head of that queue.
async fn rollback(call: &Call, version: Option<u64>) -> Result {
    let result = call.store()?.rollback(version, options(call)).await;
    if let Err(DeployError::Continuing { version, .. }) = result {
        let response = Response::from(json!({ "message": format!("Version {version} is on trial.") }));
        return Ok(accepted(response, version));
    }
    let report = result?;
    Ok(json!({ "message": report.trim_end() }).into())
}

async fn differences(call: &Call) -> Result {
    let (version, store) = (find(call, "version", call.name(0)).await?.version, call.store()?);
    let earlier = history(call)
        .await?
        .into_iter()
        .filter(|other| other.version < version && other.state != RevisionState::RolledBack);
    let base = earlier
        .map(|other| other.version)
        .max()
        .ok_or_else(|| Error::new(404, "The history has no earlier version."))?;
    let (old, new) = (store.content(base).await?, store.content(version).await?);
    let mut text = unified("configuration", &old.config, &new.config);
    for (name, content) in new.files.iter().filter(|(name, content)| old.files.get(*name) != Some(content)) {
        // Other files may hold private keys.
        let is_list = [".acl", ".list", ".lst", ".map"].iter().any(|end| name.ends_with(end));
        text += &match (old.files.get(name), content) {
            (Some(Some(old)), Some(new)) if is_list => unified(name, old, new),
            (_, Some(_)) => format!("Wrote {name}\n"),
            (_, None) => format!("Deleted {name}\n"),
        };
    }
    Ok(json!({ "base": base, "text": text }).into())
}

fn unified(name: &str, old: &[u8], new: &[u8]) -> String {
    /// After this time, the diff is no longer the shortest possible.
    const TIME_LIMIT: std::time::Duration = std::time::Duration::from_millis(100);
    let [old, new] = [old, new].map(String::from_utf8_lossy);
    similar::TextDiff::configure()
        .timeout(TIME_LIMIT)
        .diff_lines(&old, &new)
        .unified_diff()
        .header(name, name)
        .to_string()
}
