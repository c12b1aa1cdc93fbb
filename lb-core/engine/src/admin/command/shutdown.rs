//! The `shutdown session` and `shutdown sessions server` commands. They terminate sessions on this node
//! only and are never replicated to other cluster nodes.

use super::server::server_arg;
use super::show::sess::id;
use super::{Call, Command, Outcome};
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
    let (_, _, server) = server_arg(call)?;
    let ended = call.context.end_sessions(&[server]);
    Ok(Outcome::Deferred(Box::pin(async move {
        ended.await;
        Ok(String::new())
    })))
}
