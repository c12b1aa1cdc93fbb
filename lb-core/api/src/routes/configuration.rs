//! The configuration file and its versions.
//!
//! The Data Plane API counts versions from 1 and lb from 0, so the numbers below `/v3` are one higher.

use crate::access::Role::Admin;
use crate::call::Call;
use crate::message::{Error, Response, Result, TEXT};
use crate::route::{Body, Route, Scope, change, read};
use crate::shape::Fields;
use crate::shape::Shape::{Flag, Integer, UpTo};
use lb_core::admin::deploy::{Deployment, Selection, Stored};
use serde_json::json;
use tokio::sync::{Mutex, MutexGuard};

/// lb reloads after every change, so these flags only select the status.
pub(super) const RELOAD: Fields = &[("force_reload skip_reload", Flag), ("version", Integer)];
const DEPLOY: Fields = &[
    ("force_reload skip_reload skip_version only_validate force", Flag),
    ("version", Integer),
    ("watch", UpTo(600)),
    ("min_up", UpTo(100)),
];
/// Shorter than for `lb cluster push`, because HTTP clients time out.
const WATCH_SECONDS: u64 = 3;
const MIN_UP: u64 = 50;

pub(super) const ROUTES: &[Route] = &[
    read("GET configuration/version", "Show the configuration's version", |call| Box::pin(version(call)))
        .returns(Integer),
    read("GET configuration/raw", "Download the configuration", |call| Box::pin(download(call)))
        .role(Admin)
        .query(&[("version", Integer)])
        .sends(TEXT),
    change("POST configuration/raw", &[202, 201], "Push a configuration", |call| Box::pin(push(call)))
        .scope(Scope::Cluster)
        .query(DEPLOY)
        .input(Body::Raw(TEXT))
        .sends(TEXT),
];

/// Queues this node's writers, which would otherwise conflict with each other's trials.
pub(super) async fn lock_files() -> MutexGuard<'static, ()> {
    static FILES: Mutex<()> = Mutex::const_new(());
    FILES.lock().await
}

/// The state after a change.
pub(super) struct Deployed(pub(super) Stored);

impl Deployed {
    /// Completes a response with the status `immediate`, or with 202 and the ID of the finished reload.
    pub(super) fn respond(&self, call: &Call, immediate: u16, response: Response) -> Response {
        let response = response.header("configuration-version", self.0.version + 1);
        if call.flag("force_reload") || call.flag("skip_reload") {
            return response.status(immediate);
        }
        response.status(202).header("reload-id", reload_id(jiff::Timestamp::now(), self.0.version))
    }
}

pub(super) fn reload_id(at: jiff::Timestamp, version: u64) -> String {
    format!("{}-{version}", at.strftime("%Y-%m-%d"))
}

/// Returns the version that the client has read.
fn base(call: &Call) -> Option<u64> {
    call.query["version"].as_i64().map(|version| version.cast_unsigned().wrapping_sub(1))
}

async fn deploy(call: &Call, change: Deployment) -> Result<Deployed> {
    let store = call.store()?;
    store.deploy(Deployment { by: call.request.user.to_string(), ..change }).await?;
    Ok(Deployed(store.read(Selection::None).await?))
}

/// Writes or deletes one file, unless anything has changed since `version`.
pub(super) async fn deploy_file(
    call: &Call,
    file: &str,
    content: Option<Vec<u8>>,
    version: u64,
) -> Result<Deployed> {
    deploy(
        call,
        Deployment {
            files: [(file.into(), content)].into(),
            base: base(call).or(Some(version)),
            watch: 1,
            ..Deployment::default()
        },
    )
    .await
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
    let change = Deployment {
        config: Some(call.request.body.clone()),
        base: base(call).filter(|_| !call.flag("skip_version")),
        watch: call.query["watch"].as_u64().unwrap_or(WATCH_SECONDS),
        min_up: call.query["min_up"].as_u64().unwrap_or(MIN_UP) as u8,
        force: call.flag("force"),
        ..Deployment::default()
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
    let _files = lock_files().await;
    Ok(deploy(call, change).await?.respond(call, 201, response))
}
