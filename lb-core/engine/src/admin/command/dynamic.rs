//! The `add server` and `del server` commands.

use super::{Call, Command, Outcome, ids};
use haproxy_cfg_parser::model::Level;
use lb_proxy::change::backend;
use lb_wire::change::Change;

pub(super) const ADD: Command = Command {
    words: &["add", "server"],
    usage: "add server <bk>/<srv>",
    doc: "create a new server",
    level: Level::Admin,
    run: |call| add(call).into(),
};

pub(super) const DELETE: Command = Command {
    words: &["del", "server"],
    usage: "del server <bk>/<srv>",
    doc: "remove a dynamically added server",
    level: Level::Admin,
    run: |call| delete(call).into(),
};

/// Parses the `<backend>/<server>` argument and checks that the backend exists.
pub(super) fn names(call: &Call<'_>) -> Result<(String, String), String> {
    let (proxy, server) = call.arg(0).split_once('/').ok_or("Require 'backend/server'.")?;
    let proxy = ids::backend_name(call.plan, proxy);
    backend(call.plan, &proxy)?;
    Ok((proxy, server.to_owned()))
}

fn add(call: &Call<'_>) -> Result<Outcome, String> {
    if call.args == ["help"] {
        let keywords: String =
            lb_proxy::compile::dynamic_server_keywords().map(|name| format!("{name}\n")).collect();
        return Ok(Outcome::Dump(format!("List of keywords supported for dynamic server:\n{keywords}")));
    }
    let (backend, server) = names(call)?;
    let words = call.args.get(1..).unwrap_or_default().to_vec();
    Ok(Outcome::ChangeWithMessage(
        Change::AddServer { backend, server, words },
        "New server registered.".into(),
    ))
}

fn delete(call: &Call<'_>) -> Result<Outcome, String> {
    let (backend, server) = names(call)?;
    let server = ids::server_name(call.plan, &backend, &server);
    Ok(Outcome::ChangeWithMessage(Change::DeleteServer { backend, server }, "Server deleted.".into()))
}
