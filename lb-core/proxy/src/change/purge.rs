//! Validates and cancels *purges*: deletions of servers and backends that wait until the connections have ended.
//!
//! A purge is stored as an ordinary deletion, which every node's [`Owner`] repeats until it succeeds.

use super::{Applied, CheckChange, Override, added_server, backend, find};
use crate::compile::{self, DeleteBlocker};
use crate::model::plan::Plan;
use haproxy_cfg_parser::model::{Address, Host};
use lb_overrides::{Event, Key, Owner, ServerField, Value};
use lb_wire::change::Change;

/// Like [`CheckChange::check`], for a deletion that may wait.
///
/// # Errors
/// Returns HAProxy's message.
pub fn check(owner: &Owner, plan: &Plan, change: &Change) -> Applied {
    match change {
        Change::DeleteServer { backend, server } => {
            find(plan, backend, server)?;
            change.admit(plan)
        }
        Change::DeleteBackend { backend: name } => {
            let found = backend(plan, name)?;
            compile::check_backend_unused(plan, &found).map_err(DeleteBlocker::message)?;
            let servers = found.servers.load();
            if servers.iter().all(|server| is_server_pending(owner, plan, name, &server.name)) {
                Ok(())
            } else {
                Err("At least one server not flagged for purge.".to_owned())
            }
        }
        _ => change.check(plan),
    }
}

/// Returns whether a server, or its whole backend, is deleted as soon as its connections end.
pub fn is_server_pending(owner: &Owner, plan: &Plan, backend: &str, server: &str) -> bool {
    owner.is_deleting(plan, &Key::server(backend, server, ServerField::Line))
        || is_backend_pending(owner, plan, backend)
}

/// Returns whether a backend is deleted as soon as its connections end.
pub fn is_backend_pending(owner: &Owner, plan: &Plan, backend: &str) -> bool {
    owner.is_deleting(plan, &Key::Backend(backend.to_owned()))
}

/// Appends the pending purges to `overrides`, in place of the maintenance that they have caused.
pub fn add_pending(owner: &Owner, plan: &Plan, overrides: &mut Vec<Override>) {
    if !owner.has_delayed_deletions() {
        return;
    }
    overrides.retain(|item| match item {
        Override::Permanent(Change::State { backend, server, .. })
        | Override::Temporary(Change::State { backend, server, .. }, _) => {
            !is_server_pending(owner, plan, backend, server)
        }
        _ => true,
    });
    for found in plan.backends.load().iter() {
        for server in found.servers.load().iter() {
            if is_server_pending(owner, plan, &found.name, &server.name) {
                let deletion =
                    Change::DeleteServer { backend: found.name.clone(), server: server.name.clone() };
                overrides.push(Override::Purge(deletion));
            }
        }
        if is_backend_pending(owner, plan, &found.name) {
            overrides.push(Override::Purge(Change::DeleteBackend { backend: found.name.clone() }));
        }
    }
}

/// Returns the writes that cancel the purges which `changes` contradict. They must precede the writes of `changes`.
pub fn cancel(owner: &mut Owner, plan: &Plan, changes: &[Change]) -> Vec<Event> {
    let mut events = Vec::new();
    for key in cancelled_by(owner, plan, changes) {
        let presence = addition(plan, &key).map_or(Value::Declared, Value::setting);
        events.extend(owner.draft_cancellation(plan, &key, presence));
    }
    events
}

/// Checks that the other nodes of a cluster, which may have completed the purges that `changes` cancel, can undo them.
/// `is_replicated` is whether those nodes would receive the writes of [`cancel`].
///
/// # Errors
/// Names the remedy.
pub fn check_cancellable(owner: &Owner, plan: &Plan, changes: &[Change], is_replicated: bool) -> Applied {
    let keys = cancelled_by(owner, plan, changes);
    let is_own = |key: &Key| owner.command(key).is_some_and(|entry| entry.is_local);
    if keys.iter().all(|key| is_replicated && (is_own(key) || can_be_recreated(plan, key))) {
        return Ok(());
    }
    Err("Nothing was changed: the deletion can no longer be cancelled on the other nodes. Add the server or \
         backend again once it is gone."
        .to_owned())
}

/// Returns the backends and servers whose pending purges `changes` cancel. A backend precedes its servers.
fn cancelled_by(owner: &Owner, plan: &Plan, changes: &[Change]) -> Vec<Key> {
    let mut keys = Vec::new();
    if !owner.has_delayed_deletions() {
        return keys;
    }
    for change in changes {
        let (backend, server) = match change {
            Change::State { backend, server, .. } => (backend, Some(server)),
            Change::Publish { backend, .. } | Change::AddServer { backend, .. } => (backend, None),
            _ => continue,
        };
        let line = server.map(|server| Key::server(backend, server, ServerField::Line));
        for key in [Some(Key::Backend(backend.clone())), line].into_iter().flatten() {
            let is_deleted = owner.command(&key).is_some_and(|entry| entry.value == Value::Absent);
            // A backend's purge replaces those of its servers, but not the commands that this node has applied.
            let is_pending = match &key {
                Key::Server { server, .. } => is_server_pending(owner, plan, backend, server),
                _ => is_backend_pending(owner, plan, backend),
            };
            if is_deleted && is_pending && !keys.contains(&key) {
                keys.push(key);
            }
        }
    }
    keys
}

/// Returns the command that has created the server or backend `key`, or `None` if no command has.
fn addition(plan: &Plan, key: &Key) -> Option<Change> {
    match key {
        Key::Server { backend, server, .. } => {
            let words = added_server(plan, backend, server)?;
            Some(Change::AddServer { backend: backend.clone(), server: server.clone(), words })
        }
        Key::Backend(name) => {
            let found = plan.backends.find(name)?;
            found.section.as_deref().map(|section| plan.backend_addition(section))
        }
        _ => None,
    }
}

/// Returns whether a node can create the server or backend `key` without a reload.
fn can_be_recreated(plan: &Plan, key: &Key) -> bool {
    match key {
        Key::Server { backend, server, .. } => find(plan, backend, server).is_ok_and(|found| {
            !found.discovered && !matches!(found.config.address, Address::Inet { host: Host::Name(_), .. })
        }),
        _ => addition(plan, key).is_some(),
    }
}
