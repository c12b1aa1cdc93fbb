//! The `shutdown session` and `shutdown sessions server` commands. In a cluster, the latter runs on all nodes,
//! because a former holder may still be draining sessions.

use super::server::server_arg;
use super::show::sess::id;
use super::{Call, Command, Outcome};
use crate::admin::Invocation;
use crate::admin::confirm::{Absence, repeat_on_other_nodes};
use crate::admin::remote::Query;
use lb_wire::sessions;

pub(super) const SESSION: Command =
    Command::admin(&["shutdown", "session"], "shutdown session [id]", "kill a specific session", |call| {
        session(call).into()
    });

pub(super) const SERVER: Command = Command::admin(
    &["shutdown", "sessions", "server"],
    "shutdown sessions server <bk>/<srv>",
    "kill sessions on a server",
    |call| server(call).into(),
);

fn session(call: &Call<'_>) -> Result<Outcome, String> {
    let id = id(call.arg(0)).ok_or("Session pointer expected (use 'show sess').")?;
    let replies = call.context.mailboxes.query_all(move || sessions::kill(|row| row.id == id));
    Ok(Outcome::Deferred(Box::pin(async move {
        match replies.await.into_iter().flatten().sum() {
            0 => Err("No such session (use 'show sess').".into()),
            _ => Ok(String::new()),
        }
    })))
}

fn server(call: &Call<'_>) -> Result<Outcome, String> {
    let (backend, name, server) = server_arg(call)?;
    let ended = call.context.end_sessions(&[server]);
    let peers = if call.shared { call.context.authority.peers() } else { None };
    let words = ["@local", "shutdown", "sessions", "server", &format!("{backend}/{name}")].map(str::to_owned);
    let query = Query::Command(Invocation::new(words.to_vec(), call.level));
    Ok(Outcome::Deferred(Box::pin(async move {
        ended.await;
        if let Some(peers) = peers {
            repeat_on_other_nodes(&peers, &query, Absence::Harmless)
                .await
                .map_err(|error| error.to_string())?;
        }
        Ok(String::new())
    })))
}
