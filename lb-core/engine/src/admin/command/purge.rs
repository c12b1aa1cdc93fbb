//! The `purge` commands, which delete servers and backends as soon as their connections have ended.

use super::{Call, Command, Outcome, dynamic, ids};
use lb_proxy::change::{CheckChange, backend, find};
use lb_proxy::compile::Plan;
use lb_wire::change::Change;
use std::sync::Arc;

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
    let change = Change::DeleteServer { backend: proxy.clone(), server: server.clone() };
    purge(call, vec![change], move |plan| match find(plan, &proxy, &server) {
        Ok(_) => "Server scheduled for purge.".to_owned(),
        Err(_) => "Server deleted.".to_owned(),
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

    purge(call, changes, move |plan| {
        let scheduled = names.iter().filter(|name| find(plan, &proxy, name).is_ok()).count();
        let removed = names.len() - scheduled;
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
    let change = Change::DeleteBackend { backend: name.clone() };
    purge(call, vec![change], move |plan| match plan.backends.find(&name) {
        Some(_) => "Backend scheduled for purge.".to_owned(),
        None => "Backend deleted.".to_owned(),
    })
}

/// Requests the deletions. `report` describes what remains on this node once they are committed.
fn purge(
    call: &Call<'_>,
    changes: Vec<Change>,
    report: impl FnOnce(&Plan) -> String + Send + 'static,
) -> Result<Outcome, String> {
    if !call.shared && call.context.authority.is_shared() {
        return Err("Nothing was changed: 'purge' cannot be limited to one node. Use 'del' instead.".into());
    }
    let active_plan = Arc::clone(&call.context.active_plan);
    Ok(Outcome::Purge(changes, Box::pin(async move { Ok(report(&active_plan.plan())) })))
}
