//! The `purge` commands, which delete servers and backends as soon as their connections have ended.

use super::{Call, Command, Outcome, dynamic, ids};
use crate::admin::deletion::delaying_node;
use lb_proxy::change::{CheckChange, backend, find};
use lb_proxy::compile::Plan;
use lb_wire::change::Change;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Time for the other nodes to report which deletions are complete. The rest count as scheduled.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) const ALL_SERVERS: Command = Command::admin(
    &["purge", "all", "servers"],
    "purge all servers <bk>",
    "delete each server of a backend once its connections end",
    |call| all_servers(call).into(),
);

pub(super) const BACKEND: Command = Command::admin(
    &["purge", "backend"],
    "purge backend <backend>",
    "delete a backend once its connections end",
    |call| whole_backend(call).into(),
);

pub(super) const SERVER: Command = Command::admin(
    &["purge", "server"],
    "purge server <bk>/<srv>",
    "delete a server once its connections end",
    |call| one_server(call).into(),
);

fn one_server(call: &Call<'_>) -> Result<Outcome, String> {
    let (proxy, server) = dynamic::names(call)?;
    let server = ids::server_name(call.plan, &proxy, &server);
    let change = Change::DeleteServer { backend: proxy, server };
    purge(call, vec![change], |removed| match removed {
        0 => "Server scheduled for purge.".to_owned(),
        _ => "Server deleted.".to_owned(),
    })
}

fn all_servers(call: &Call<'_>) -> Result<Outcome, String> {
    if call.arg(0).is_empty() {
        return Err("A backend name is expected.".into());
    }
    let proxy = ids::backend_name(call.plan, call.arg(0));
    let found = backend(call.plan, &proxy)?;
    let mut names: Vec<String> = found.servers.load().iter().map(|server| server.name.clone()).collect();
    let total = names.len();
    let deletion = |server: &String| Change::DeleteServer { backend: proxy.clone(), server: server.clone() };
    names.retain(|name| deletion(name).admit(call.plan).is_ok());
    let changes = names.iter().map(deletion).collect();

    purge(call, changes, move |removed| {
        let scheduled = names.len() - removed;
        let skipped = total - names.len();
        format!(
            "Servers backend iteration performed: {removed} removed, {scheduled} scheduled, {skipped} skipped."
        )
    })
}

fn whole_backend(call: &Call<'_>) -> Result<Outcome, String> {
    if call.args.len() > 1 {
        return Err("Usage: purge backend <name>.".into());
    }
    let name = ids::backend_name(call.plan, call.arg(0));
    let change = Change::DeleteBackend { backend: name };
    purge(call, vec![change], |removed| match removed {
        0 => "Backend scheduled for purge.".to_owned(),
        _ => "Backend deleted.".to_owned(),
    })
}

/// Requests the deletions. `report` receives the number that are complete on this node and on the serving ones.
fn purge(
    call: &Call<'_>,
    changes: Vec<Change>,
    report: impl FnOnce(usize) -> String + Send + 'static,
) -> Result<Outcome, String> {
    if !call.shared && call.context.authority.is_shared() {
        return Err("Nothing was changed: 'purge' cannot be limited to one node. Use 'del' instead.".into());
    }
    let active_plan = Arc::clone(&call.context.active_plan);
    let authority = Arc::clone(&call.context.authority);
    let deletions = changes.clone();
    let output = async move {
        let deadline = Instant::now() + REPORT_TIMEOUT;
        let mut removed = 0;
        for deletion in &deletions {
            if remains(&active_plan.plan(), deletion) {
                continue;
            }
            let node = delaying_node(&active_plan, &*authority, deletion, Duration::ZERO);
            if matches!(timeout_at(deadline, node).await, Ok(None)) {
                removed += 1;
            }
        }
        Ok(report(removed))
    };
    Ok(Outcome::Purge(changes, Box::pin(output)))
}

/// Returns whether `plan` still has the server or backend that `deletion` names.
fn remains(plan: &Plan, deletion: &Change) -> bool {
    match deletion {
        Change::DeleteServer { backend, server } => find(plan, backend, server).is_ok(),
        Change::DeleteBackend { backend } => plan.backends.find(backend).is_some(),
        _ => false,
    }
}
