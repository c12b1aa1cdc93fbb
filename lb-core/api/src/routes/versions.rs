//! The history of the configuration, which the Data Plane API's clients see as reloads.

use super::configuration::{TRIAL, accepted, options, reload_id};
use crate::access::Role::Admin;
use crate::call::Call;
use crate::message::{Error, Result, reply};
use crate::record::{Described, Report, UpTo, fields, record};
use crate::route::{Route, Scope, change, read};
use crate::shape::Shape;
use crate::shape::Shape::Choice;
use haproxy_cfg_parser::raw;
use jiff::Timestamp;
use lb_proxy::change::deploy::{ChangeKind, ChangeSummary, DeployError, Revision, RevisionState};
use lb_wire::timeline;

record! {
    struct Version {
        version: u64,
        at: Option<String>,
        by: String,
        node: String,
        state: RevisionState,
        reason: Option<String>,
        restores: Option<u64>,
        change: Option<Summary>,
    }

    struct Summary {
        kind: ChangeKind,
        files: Vec<String>,
        unlisted_files: usize,
        message: String,
    }

    struct File {
        name: String,
        size: usize,
    }

    struct Content {
        configuration: String,
        files: Vec<File>,
    }

    struct Differences {
        base: u64,
        text: String,
    }

    struct Reload {
        id: String,
        status: &'static str = Choice("failed in_progress succeeded"),
        reload_timestamp: u64,
        response: Option<String>,
    }
}

impl Described for RevisionState {
    const SHAPE: Shape = Choice("on-trial current replaced rolled-back");
}

impl Described for ChangeKind {
    const SHAPE: Shape = Choice("push store rollback");
}

pub(super) const ROUTES: &[Route] = &[
    read("GET reloads", "List the recent pushes", |call| Box::pin(reloads(call))).replies::<Vec<Reload>>(),
    read("GET reloads/{id}", "Show the outcome of a push", |call| Box::pin(reload(call))).replies::<Reload>(),
    read("GET /lb/v1/versions", "List the recent versions, newest first", |call| Box::pin(versions(call)))
        .replies::<Vec<Version>>(),
    read("GET /lb/v1/versions/{version}", "Show a version's text and list its files", |call| {
        Box::pin(content(call))
    })
    .role(Admin)
    .replies::<Content>(),
    read("GET /lb/v1/versions/{version}/diff", "Show what a version changed, as a unified diff", |call| {
        Box::pin(differences(call))
    })
    .role(Admin)
    .query(fields! { base: Option<UpTo<{ u32::MAX as u64 }>> })
    .replies::<Differences>(),
    change("POST /lb/v1/versions/{version}/rollback", &[200, 202], "Return to a version", |call| {
        Box::pin(restore(call))
    })
    .scope(Scope::Cluster)
    .query(TRIAL)
    .replies::<Report>(),
    change("POST /lb/v1/rollback", &[200, 202], "End a trial, or undo the last push", |call| {
        Box::pin(rollback(call, None))
    })
    .scope(Scope::Cluster)
    .query(TRIAL)
    .replies::<Report>(),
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
    if revision.time == 0 {
        return None;
    }
    Timestamp::from_second(revision.time.cast_signed()).ok()
}

fn describe_reload(id: &str, revision: &Revision) -> Reload {
    let status = match revision.state {
        RevisionState::OnTrial => "in_progress",
        RevisionState::Current | RevisionState::Replaced => "succeeded",
        RevisionState::RolledBack => "failed",
    };
    Reload { id: id.into(), status, reload_timestamp: revision.time, response: revision.reason.clone() }
}

async fn reloads(call: &Call) -> Result {
    let all = history(call).await?;
    let describe = |revision: &Revision| {
        Some(describe_reload(&reload_id(pushed_at(revision)?, revision.version), revision))
    };
    reply(Vec::from_iter(all.iter().filter_map(describe)))
}

async fn reload(call: &Call) -> Result {
    // Any date is accepted, because a push and its response may fall on different days.
    let id = call.name(0);
    let parts = id.rsplit_once('-').filter(|(date, _)| date.parse::<jiff::civil::Date>().is_ok());
    let revision = find(call, "reload", parts.unwrap_or_default().1).await?;
    reply(describe_reload(id, &revision))
}

async fn versions(call: &Call) -> Result {
    let describe = |revision: Revision| {
        let at = pushed_at(&revision).map(|at| at.to_string());
        let Revision { version, by, node, state, reason, restores, summary, .. } = revision;
        let change = summary.map(|ChangeSummary { kind, files, unlisted_files, message }| Summary {
            kind,
            files,
            unlisted_files,
            message,
        });
        Version { version, at, by, node, state, reason, restores, change }
    };
    reply(Vec::from_iter(history(call).await?.into_iter().map(describe)))
}

/// Omits the files' contents, which include private keys.
async fn content(call: &Call) -> Result {
    let version = find(call, "version", call.name(0)).await?.version;
    let bundle = call.store()?.content(version).await?;
    let files = Vec::from_iter(bundle.files.iter().filter_map(|(name, content)| {
        content.as_ref().map(|bytes| File { name: name.clone(), size: bytes.len() })
    }));
    reply(Content { configuration: String::from_utf8_lossy(&bundle.config).into(), files })
}

async fn restore(call: &Call) -> Result {
    let version = find(call, "version", call.name(0)).await?.version;
    rollback(call, Some(version)).await
}

/// Bypasses the queue of writers, because the push whose trial it ends is at the head of that queue.
async fn rollback(call: &Call, version: Option<u64>) -> Result {
    let result = call.store()?.rollback(version, options(call)).await;
    if let Err(DeployError::Continuing { version, .. }) = result {
        let response = reply(Report { message: format!("Version {version} is on trial.") })?;
        return Ok(accepted(response, version));
    }
    let report = result?;
    reply(Report { message: report.trim_end().into() })
}

/// Returns the version with which `version` is compared: the parameter `base`, or else the accepted one before it.
async fn base_of(call: &Call, version: u64) -> Result<u64> {
    let all = history(call).await?;
    if let Some(base) = call.query["base"].as_u64() {
        if all.iter().all(|other| other.version != base) {
            return Err(Error::missing("version", &base.to_string()));
        }
        return Ok(base);
    }

    let earlier =
        all.iter().filter(|other| other.version < version && other.state != RevisionState::RolledBack);
    earlier
        .map(|other| other.version)
        .max()
        .ok_or_else(|| Error::new(404, "The history has no earlier version."))
}

async fn differences(call: &Call) -> Result {
    let version = find(call, "version", call.name(0)).await?.version;
    let store = call.store()?;
    let base = base_of(call, version).await?;

    let old = store.content(base).await?;
    let new = store.content(version).await?;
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
    reply(Differences { base, text })
}

fn unified(name: &str, old: &[u8], new: &[u8]) -> String {
    /// After this time, the diff is no longer the shortest possible.
    const TIME_LIMIT: std::time::Duration = std::time::Duration::from_millis(100);
    let [old, new] = [old, new].map(|file| {
        let text = raw::list::decode_bytes(file).unwrap_or_else(|_| file.to_vec());
        String::from_utf8_lossy(&text).into_owned()
    });
    similar::TextDiff::configure()
        .timeout(TIME_LIMIT)
        .diff_lines(&old, &new)
        .unified_diff()
        .header(name, name)
        .to_string()
}
