//! Validates *purges*: deletions of servers and backends that wait until the connections have ended.
//!
//! A purge is stored as an ordinary deletion, which every node's [`Owner`] repeats until it succeeds.

use super::{Applied, CheckChange, backend, find};
use crate::compile::{self, DeleteBlocker};
use crate::model::plan::Plan;
use lb_overrides::{Key, Owner, ServerField};
use lb_wire::change::{Change, ServerState};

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

/// Checks that `change` returns nothing to service that a purge is about to delete.
///
/// # Errors
/// Names the command that waits for the deletion.
pub fn check_not_undone(owner: &Owner, plan: &Plan, change: &Change) -> Applied {
    match change {
        Change::State { state: ServerState::Maint | ServerState::Disabled, .. } => Ok(()),
        Change::State { backend, server, .. } if is_server_pending(owner, plan, backend, server) => {
            Err(format!(
                "The server is being deleted. Add it again after 'wait TIME srv-unknown {backend}/{server}'."
            ))
        }
        Change::Publish { backend, published: true } | Change::AddServer { backend, .. }
            if is_backend_pending(owner, plan, backend) =>
        {
            Err(format!("The backend is being deleted. Add it again after 'wait TIME be-unknown {backend}'."))
        }
        _ => Ok(()),
    }
}
