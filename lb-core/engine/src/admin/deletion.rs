//! Finds the connections that delay the deletion of a server or backend on another node that serves clients.

use super::command::wait::RemoteWait;
use lb_overrides::{Key, ServerField, Value};
use lb_proxy::change::{ActivePlan, Authority};
use lb_wire::change::Change;
use std::time::Duration;
use tokio::time::timeout;

/// Time for which an addition waits until its name is free on another node.
const NAME_WAIT: Duration = Duration::from_millis(500);
/// Time for all nodes to respond. It leaves a part of the command's deadline for the commit.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// Checks that no serving node has connections to the server or backend that `change` deletes. That node would keep it
/// after the response.
pub(super) async fn check_is_idle(
    active_plan: &ActivePlan,
    authority: &dyn Authority,
    change: &Change,
) -> Result<(), String> {
    let (condition, reason) = match change {
        Change::DeleteServer { backend, server } => {
            // On the other nodes, a server on loopback is another one, which stays.
            let key = Key::server(backend, server, ServerField::State);
            if active_plan.owner(|owner| owner.command(&key).is_some_and(|entry| entry.is_local)) {
                return Ok(());
            }
            (["srv-removable".to_owned(), format!("{backend}/{server}")], "Server still has connections")
        }
        Change::DeleteBackend { backend } => {
            (["be-removable".to_owned(), backend.clone()], "Backend still has streams")
        }
        _ => return Ok(()),
    };
    match timeout(CHECK_TIMEOUT, busy_node(authority, &condition, Duration::ZERO)).await {
        Ok(Some(node)) => Err(format!("{reason} attached to it, cannot remove it. (on {node})")),
        // The confirmation of the change reports a node that does not respond.
        Ok(None) | Err(_) => Ok(()),
    }
}

/// Checks that no serving node still has the deleted server or backend whose name `change` reuses. That node could not
/// use the new one before the old connections have ended.
pub(super) async fn check_name_is_free(
    active_plan: &ActivePlan,
    authority: &dyn Authority,
    change: &Change,
) -> Result<(), String> {
    if !matches!(change, Change::AddServer { .. } | Change::AddBackend { .. }) {
        return Ok(());
    }
    let Some((condition, name)) = wait_condition(change) else { return Ok(()) };
    match timeout(CHECK_TIMEOUT, delaying_node(active_plan, authority, change, NAME_WAIT)).await {
        Ok(Some(node)) => Err(format!(
            "'{name}' is still being deleted on {node}. Add it again after 'wait TIME {condition} {name}'."
        )),
        // The confirmation of the change reports a node that does not respond.
        Ok(None) | Err(_) => Ok(()),
    }
}

/// Returns another serving node that, after `delay`, still has the deleted server or backend that `change` names.
pub(super) async fn delaying_node(
    active_plan: &ActivePlan,
    authority: &dyn Authority,
    change: &Change,
    delay: Duration,
) -> Option<String> {
    let key = Key::of(change)?;
    let is_deleted_everywhere = active_plan.owner(|owner| {
        owner.command(&key).is_some_and(|entry| entry.value == Value::Absent && !entry.is_local)
    });
    if !is_deleted_everywhere {
        return None;
    }

    let (condition, name) = wait_condition(change)?;
    busy_node(authority, &[condition.to_owned(), name], delay).await
}

/// Returns another serving node on which connections keep the `condition` of `wait` false for `delay`.
async fn busy_node(authority: &dyn Authority, condition: &[String], delay: Duration) -> Option<String> {
    let peers = authority.peers()?;
    for node in peers.nodes() {
        if node.is_local || !node.is_serving {
            continue;
        }
        let response = RemoteWait::query(&peers, &node.name, condition, delay).await;
        if matches!(response, Ok(RemoteWait::Expired(_))) {
            return Some(node.name);
        }
    }
    None
}

/// Returns the arguments of the `wait` command that ends once the server or backend of `change` is gone.
fn wait_condition(change: &Change) -> Option<(&'static str, String)> {
    match change {
        Change::AddServer { backend, server, .. } | Change::DeleteServer { backend, server } => {
            Some(("srv-unknown", format!("{backend}/{server}")))
        }
        Change::AddBackend { backend, .. } | Change::DeleteBackend { backend } => {
            Some(("be-unknown", backend.clone()))
        }
        _ => None,
    }
}
