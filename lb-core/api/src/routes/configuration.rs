//! The configuration file and its versions.
//!
//! The Data Plane API counts versions from 1 and lb from 0, so the numbers below `/v3` are one higher.

use crate::access::Role::Admin;
use crate::call::{Call, text};
use crate::message::{Error, Response, Result, TEXT};
use crate::record::{UpTo, fields};
use crate::route::{Body, Route, Scope, change, read};
use crate::shape::Shape::Choice;
use crate::shape::{Fields, Shape};
use crate::state::ApiState;
use lb_proxy::change::deploy::{DeployError, Deployment, RevisionState, Selection};
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OwnedMutexGuard;

const ROLLBACK_ON: Shape = Choice("failures lockout denials none");
type WatchSeconds = UpTo<600>;
type Percent = UpTo<100>;

pub(super) const TRIAL: Fields = fields! {
    force: Option<bool>,
    watch: Option<WatchSeconds>,
    min_up: Option<Percent>,
    rollback_on: Option<String> = ROLLBACK_ON,
};
/// lb reloads after every change, so `force_reload` and `skip_reload` only select the status.
pub(super) const RELOAD: Fields = fields! {
    force_reload | skip_reload | force: Option<bool>,
    version: Option<i64>,
    watch: Option<WatchSeconds>,
    min_up: Option<Percent>,
    rollback_on: Option<String> = ROLLBACK_ON,
};
const DEPLOY: Fields = fields! {
    force_reload | skip_reload | skip_version | only_validate | force: Option<bool>,
    version: Option<i64>,
    watch: Option<WatchSeconds>,
    min_up: Option<Percent>,
    rollback_on: Option<String> = ROLLBACK_ON,
};

/// The default length of every trial, in seconds. It is that of `lb cluster store`, and shorter than that of `lb cluster
/// push`, because HTTP clients time out.
const DEFAULT_WATCH: u64 = 3;
/// The default percentage of each changed backend's servers that must stay up under a new configuration.
const DEFAULT_MIN_UP: u64 = 50;

/// Start of the author of a push that saves a running map. Nodes recognise such a push only by it.
const MAP_SYNC: &str = "force_sync by ";
const MAP_SYNC_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) const ROUTES: &[Route] = &[
    read("GET configuration/version", "Show the configuration's version", |call| Box::pin(version(call)))
        .replies::<i64>(),
    read("GET configuration/raw", "Download the configuration", |call| Box::pin(download(call)))
        .role(Admin)
        .query(fields! { version: Option<i64> })
        .sends(TEXT),
    change("POST configuration/raw", &[202, 201], "Push a configuration", |call| Box::pin(push(call)))
        .scope(Scope::Cluster)
        .query(DEPLOY)
        .input(Body::Raw(TEXT))
        .sends(TEXT),
];

/// Queues this node's writers, which would otherwise conflict with each other's trials.
pub(super) async fn lock_files(call: &Call) -> OwnedMutexGuard<()> {
    let state = ApiState::of(&call.context);
    Arc::clone(&state.files_lock).lock_owned().await
}

/// Waits while the cluster installs a saved map. The nodes load it at different times, and each would discard a change
/// that is based on the earlier file.
pub(super) async fn await_map_sync(call: &Call) -> Result<()> {
    let authority = &call.context.authority;
    let Some(store) = authority.config_store() else { return Ok(()) };
    if !authority.is_shared() || call.is_local() {
        return Ok(());
    }

    let began = Instant::now();
    while began.elapsed() < MAP_SYNC_TIMEOUT {
        let history = store.history().await.unwrap_or_default();
        if history
            .first()
            .is_none_or(|last| last.state != RevisionState::OnTrial || !last.by.starts_with(MAP_SYNC))
        {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(Error::new(503, "Nothing was changed: a map is still being saved."))
}

/// The version that a change has created.
pub(super) struct Deployed(u64);

impl Deployed {
    /// Completes a response with the status `immediate`, or with 202 and the ID of the finished reload.
    pub(super) fn respond(&self, call: &Call, immediate: u16, response: Response) -> Response {
        let response = response.header("configuration-version", self.0 + 1);
        if call.flag("force_reload") || call.flag("skip_reload") {
            return response.status(immediate);
        }
        accepted(response, self.0)
    }
}

pub(super) fn accepted(response: Response, version: u64) -> Response {
    response.status(202).header("reload-id", reload_id(jiff::Timestamp::now(), version))
}

pub(super) fn reload_id(at: jiff::Timestamp, version: u64) -> String {
    format!("{}-{version}", at.strftime("%Y-%m-%d"))
}

/// Returns the version that the client has read, in lb's numbering.
fn base(call: &Call) -> Option<u64> {
    call.query["version"].as_i64().map(|version| version.cast_unsigned().wrapping_sub(1))
}

/// Returns a change without contents, with the request's author and options.
pub(super) fn options(call: &Call) -> Deployment {
    options_or(call, DEFAULT_MIN_UP)
}

fn options_or(call: &Call, default_min_up: u64) -> Deployment {
    Deployment {
        watch: call.query["watch"].as_u64().unwrap_or(DEFAULT_WATCH),
        min_up: call.query["min_up"].as_u64().unwrap_or(default_min_up) as u8,
        rollback_on: text(&call.query, "rollback_on").parse().ok(),
        force: call.flag("force"),
        by: call.request.user.to_string(),
        ..Deployment::default()
    }
}

fn deployed(call: &Call, version: u64) -> Deployed {
    call.note(&format!("version {version}"));
    Deployed(version)
}

/// Writes or deletes one file, unless anything has changed since `version`.
pub(super) async fn deploy_file(
    call: &Call,
    file: &str,
    content: Option<Vec<u8>>,
    version: u64,
) -> Result<Deployed> {
    let change = file_change(call, file, content, version);
    Ok(deployed(call, call.store()?.deploy(change).await?.version))
}

/// Like [`deploy_file`], for a `content` that does not depend on the previous one. A node that serves without a quorum
/// accepts that too, unless the client has named a version.
pub(super) async fn replace_file(
    call: &Call,
    file: &str,
    content: Option<Vec<u8>>,
    version: u64,
) -> Result<Deployed> {
    let change =
        Deployment { is_base_optional: base(call).is_none(), ..file_change(call, file, content, version) };
    Ok(deployed(call, call.store()?.deploy(change).await?.version))
}

fn file_change(call: &Call, file: &str, content: Option<Vec<u8>>, version: u64) -> Deployment {
    // As in `lb cluster store`, the health of the servers does not count.
    let mut options = options_or(call, 0);
    if call.flag("force_sync") {
        options.by.insert_str(0, MAP_SYNC);
    }
    Deployment { files: [(file.into(), content)].into(), base: base(call).or(Some(version)), ..options }
}

async fn version(call: &Call) -> Result {
    Ok(json!(call.store()?.read(Selection::None).await?.version + 1).into())
}

async fn download(call: &Call) -> Result {
    let stored = call.store()?.read(Selection::None).await?;
    if base(call).is_some_and(|version| version != stored.version) {
        return Err(Error::new(404, "This is not the current version; /lb/v1/versions has earlier ones."));
    }
    Ok(Response::new(TEXT, stored.bundle.config).header("configuration-version", stored.version + 1))
}

async fn push(call: &Call) -> Result {
    // `curl -d` removes the line ends, which can turn a whole file into one comment.
    if !call.request.body.contains(&b'\n') {
        return Err(Error::invalid("invalid configuration: no newline character found"));
    }

    let change = Deployment {
        config: Some(call.request.body.clone()),
        base: if call.flag("skip_version") { None } else { base(call) },
        ..options(call)
    };
    let response = Response::new(TEXT, call.request.body.clone());
    if call.flag("only_validate") {
        call.note("only_validate");
        call.store()?.check(change).await?;
        return Ok(response);
    }

    if change.base.is_none() && !call.flag("skip_version") {
        return Err(Error::invalid(
            "Give the 'version' that this change is based on, or 'skip_version=true'.",
        ));
    }

    let _files = lock_files(call).await;
    let result = call.store()?.deploy(change).await;
    if let Err(DeployError::Continuing { version, .. }) = result {
        return Ok(accepted(response, version));
    }
    Ok(deployed(call, result?.version).respond(call, 201, response))
}
