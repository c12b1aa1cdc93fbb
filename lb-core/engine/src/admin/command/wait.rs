//! The `wait` command, which waits for a delay or until a server or backend can be deleted, or is gone.

use super::jobs::{Job, KILLED};
use super::server::server_arg;
use super::session::parse_duration;
use super::{Call, Command, Outcome, ids};
use crate::admin::remote::{self, Query};
use crate::admin::{Context, Invocation};
use futures_util::future::{BoxFuture, try_join_all};
use haproxy_cfg_parser::model::Level;
use lb_overrides::{Key, ServerField};
use lb_proxy::change::peers::{Peers, QueryError};
use lb_proxy::change::{NOT_FOUND_PREFIX, backend, find, purge};
use lb_proxy::compile::{DeleteBlocker, backend_removable, removable};
use lb_proxy::model::server::Server;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

pub(super) const WAIT: Command = Command {
    words: &["wait"],
    usage: "wait {-h|[-u] <delay_ms>} cond [args...]",
    doc: "wait the specified delay or condition (-h to see list)",
    level: Level::Operator,
    run: |call| wait_as_job_if_requested(call).into(),
};

const HELP: &str = "Usage: wait {-h|[-u] <duration>} [condition [args...]]\n\
                    With -u, 'kill unintr' ends the wait.\n\
                    A number without a unit is milliseconds; units are us, ms, s, m, h and d. Conditions:\n\
                    \x20 (none)                  : wait for the whole duration\n\
                    \x20 be-removable <bk>       : until the backend can be deleted or time runs out\n\
                    \x20 be-unknown <bk>         : until the purged backend is gone or time runs out\n\
                    \x20 srv-removable <bk>/<srv> : until the server can be deleted or time runs out\n\
                    \x20 srv-unknown <bk>/<srv>  : until the purged server is gone or time runs out";

/// Interval between checks of the wait condition.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Handles `-u`. HAProxy needs it to continue after the client's half-close, which lb always does.
fn wait_as_job_if_requested(call: &Call<'_>) -> Result<Outcome, String> {
    if call.arg(0) != "-u" {
        return wait(call);
    }
    let args = call.args.get(1..).unwrap_or_default();
    let waiting = match wait(&Call { args, ..*call })? {
        Outcome::DeferredInfo(waiting) => waiting,
        outcome => return Ok(outcome),
    };

    let mut job = Job::start(call.context).ok_or("Cannot start a new uninterruptible job.")?;
    Ok(Outcome::DeferredInfo(Box::pin(async move {
        tokio::select! {
            result = waiting => result,
            () = job.killed() => Err(KILLED.to_owned()),
        }
    })))
}

fn wait(call: &Call<'_>) -> Result<Outcome, String> {
    if call.arg(0).is_empty() {
        return Err("Expects a duration in milliseconds.".into());
    }
    if [call.arg(0), call.arg(1)].contains(&"-h") {
        return Ok(Outcome::Info(HELP.into()));
    }
    let delay = parse_duration(call.arg(0), "ms").ok_or("Invalid duration.")?;
    match call.arg(1) {
        "" => Ok(Outcome::DeferredInfo(Box::pin(async move {
            tokio::time::sleep(delay).await;
            Ok(DONE.into())
        }))),
        "srv-removable" | "srv-unknown" if call.arg(2).is_empty() => {
            Err("Missing server name (<backend>/<server>).".into())
        }
        "be-unknown" if call.arg(2).is_empty() => Err("Missing backend name.".into()),
        "srv-unknown" | "be-unknown" if call.shared && call.context.authority.has_older_member() => {
            Err(format!("'{}' needs all nodes to be upgraded, or the prefix '@local'.", call.arg(1)))
        }
        "srv-unknown" => {
            let (proxy, server) = call.arg(2).split_once('/').ok_or("Require 'backend/server'.")?;
            let proxy = ids::backend_name(call.plan, proxy);
            let server = ids::server_name(call.plan, &proxy, server);
            Ok(defer(until_server_is_gone(call, proxy, server, delay)))
        }
        "be-unknown" => {
            Ok(defer(until_backend_is_gone(call, ids::backend_name(call.plan, call.arg(2)), delay)))
        }
        "srv-removable" => {
            // `<backend>/<server>` follows the condition keyword.
            let args = call.args.get(2..).unwrap_or_default();
            let server = match server_arg(&Call { args, ..*call }) {
                Ok((_, _, server)) => server,
                Err(error) if call.arg(2).contains('/') => return Err(WaitError::Failed(error).to_string()),
                Err(error) => return Err(error),
            };
            Ok(defer(until_server_is_removable(call.context, server, delay, call.shared)))
        }
        "be-removable" => {
            let name = ids::backend_name(call.plan, call.arg(2));
            let backend = backend(call.plan, &name).map_err(|error| WaitError::Failed(error).to_string())?;
            let plan = call.context.active_plan.plan();
            let condition = ["be-removable".to_owned(), name];
            let check = move || backend_removable(&plan, &backend);
            Ok(defer(poll_until(call.context, call.shared, condition, delay, check)))
        }
        _ => Err(HELP.into()),
    }
}

const DONE: &str = "Done.";
/// Start of the message of [`WaitError::Failed`]. It must not change, because other nodes match it.
const FAILED_PREFIX: &str = "Failed. ";
/// Start of the message of [`WaitError::Expired`], which other nodes match too.
const EXPIRED_PREFIX: &str = "Wait delay expired. ";

/// The reason why a wait has ended without its condition.
#[derive(Debug, thiserror::Error)]
pub enum WaitError {
    /// Waiting longer would not help.
    #[error("{FAILED_PREFIX}{0}")]
    Failed(String),
    /// The delay has passed. The text names the remaining obstacle.
    #[error("{EXPIRED_PREFIX}{0}")]
    Expired(String),
    /// The wait has failed or expired on another node.
    #[error("{message} (on {node})")]
    Remote {
        /// The node's name.
        node: String,
        /// The node's response.
        message: String,
    },
}

type Wait = BoxFuture<'static, Result<String, WaitError>>;

fn defer(wait: Wait) -> Outcome {
    Outcome::DeferredInfo(Box::pin(async move { wait.await.map_err(|error| error.to_string()) }))
}

/// Waits up to `delay` until `server` can be deleted, on all nodes if `is_shared`. Yields the text for the operator.
pub fn until_server_is_removable(
    context: &Context,
    server: Arc<Server>,
    delay: Duration,
    is_shared: bool,
) -> Wait {
    let plan = context.active_plan.plan();
    let condition = ["srv-removable".to_owned(), format!("{}/{}", server.backend, server.name)];
    // On the other nodes, a server on loopback is another one, which stays in service.
    let key = Key::server(&server.backend, &server.name, ServerField::State);
    let is_own = context.active_plan.owner(|owner| owner.command(&key).is_some_and(|entry| entry.is_local));
    poll_until(context, is_shared && !is_own, condition, delay, move || removable(&plan, &server))
}

fn until_server_is_gone(call: &Call<'_>, proxy: String, server: String, delay: Duration) -> Wait {
    let active_plan = Arc::clone(&call.context.active_plan);
    let condition = ["srv-unknown".to_owned(), format!("{proxy}/{server}")];
    // On the other nodes, a server on loopback is another one, which stays.
    let key = Key::server(&proxy, &server, ServerField::Line);
    let is_own = active_plan.owner(|owner| owner.command(&key).is_some_and(|entry| entry.is_local));
    poll_until(call.context, call.shared && !is_own, condition, delay, move || {
        active_plan.with_owner(|owner, plan| {
            if find(plan, &proxy, &server).is_err() {
                Ok(())
            } else if purge::is_server_pending(owner, plan, &proxy, &server) {
                Err(DeleteBlocker::Transient("The server still has connections."))
            } else {
                Err(DeleteBlocker::Permanent("Server not scheduled for purge."))
            }
        })
    })
}

fn until_backend_is_gone(call: &Call<'_>, name: String, delay: Duration) -> Wait {
    let active_plan = Arc::clone(&call.context.active_plan);
    let condition = ["be-unknown".to_owned(), name.clone()];
    poll_until(call.context, call.shared, condition, delay, move || {
        active_plan.with_owner(|owner, plan| {
            if plan.config.defaults.iter().any(|section| section.name == name) {
                Err(DeleteBlocker::Permanent("Name already used by a default instance."))
            } else if plan.frontend_named(&name).is_some() {
                Err(DeleteBlocker::Permanent("Name already used by a frontend/listen instance."))
            } else if plan.backends.find(&name).is_none() {
                Ok(())
            } else if purge::is_backend_pending(owner, plan, &name) {
                Err(DeleteBlocker::Transient("The backend still has connections."))
            } else {
                Err(DeleteBlocker::Permanent("Backend not scheduled for purge."))
            }
        })
    })
}

/// Polls `check` until it succeeds, fails permanently or `delay` expires. If `is_shared`, then also waits on the other
/// nodes, with `condition` as the arguments of their `wait` command.
fn poll_until(
    context: &Context,
    is_shared: bool,
    condition: [String; 2],
    delay: Duration,
    check: impl Fn() -> Result<(), DeleteBlocker> + Send + 'static,
) -> Wait {
    let peers = if is_shared { context.authority.peers() } else { None };
    Box::pin(async move {
        let deadline = Instant::now() + delay;
        loop {
            match check() {
                Ok(()) => break,
                Err(DeleteBlocker::Permanent(reason)) => return Err(WaitError::Failed(reason.into())),
                Err(DeleteBlocker::Transient(_)) if Instant::now() < deadline => {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                Err(DeleteBlocker::Transient(reason)) => return Err(WaitError::Expired(reason.to_string())),
            }
        }

        let Some(peers) = peers else { return Ok(DONE.into()) };
        let others: Vec<_> =
            peers.nodes().into_iter().filter(|node| !node.is_local && !node.is_witness).collect();
        let notes =
            try_join_all(others.iter().map(|node| wait_on(&peers, &node.name, &condition, deadline))).await?;
        Ok(DONE.to_owned() + &notes.concat())
    })
}

/// Another node's response to `wait`. It arrives as the command's text, which is all that a node of 0.8 sends.
#[derive(serde::Deserialize)]
#[serde(from = "Result<String, String>")]
pub(in crate::admin) enum RemoteWait {
    Done,
    /// The node lacks the server or backend, so it has nothing to wait for.
    NotFound,
    /// The server or backend still has connections on the node.
    Expired(String),
    Failed(String),
}

impl From<Result<String, String>> for RemoteWait {
    fn from(response: Result<String, String>) -> Self {
        let Err(text) = response else { return Self::Done };
        match text.strip_prefix(FAILED_PREFIX) {
            Some(reason) if reason.starts_with(NOT_FOUND_PREFIX) => Self::NotFound,
            None if text.starts_with(EXPIRED_PREFIX) => Self::Expired(text.trim_end().to_owned()),
            _ => Self::Failed(text.trim_end().to_owned()),
        }
    }
}

impl RemoteWait {
    /// Runs `wait` with the arguments `delay` and `condition` on `node` alone.
    pub(in crate::admin) async fn query(
        peers: &Arc<dyn Peers>,
        node: &str,
        condition: &[String],
        delay: Duration,
    ) -> Result<Self, QueryError> {
        let words =
            [&["@local".into(), "wait".into(), delay.as_millis().max(1).to_string()], condition].concat();
        remote::query(peers, node, &Query::CommandWhenCurrent(Invocation::new(words, Level::Operator))).await
    }
}

/// Waits for `condition` on another node. A node that is down holds no VIP, so it only adds a note to the response.
async fn wait_on(
    peers: &Arc<dyn Peers>,
    node: &str,
    condition: &[String],
    deadline: Instant,
) -> Result<String, WaitError> {
    loop {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let error = match RemoteWait::query(peers, node, condition, remaining).await {
            Ok(RemoteWait::Done | RemoteWait::NotFound) => return Ok(String::new()),
            Ok(RemoteWait::Expired(message) | RemoteWait::Failed(message)) => {
                return Err(WaitError::Remote { node: node.into(), message });
            }
            Err(error) => error,
        };

        let is_up = peers.nodes().iter().any(|known| known.name == node && known.may_serve);
        let note = remote::no_answer(node, &error);
        if !is_up {
            return Ok(format!("\n# {note}"));
        }
        if remaining.is_zero() {
            return Err(WaitError::Expired(format!("There is {note}.")));
        }
        tokio::time::sleep(10 * POLL_INTERVAL).await;
    }
}
