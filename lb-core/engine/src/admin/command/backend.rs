//! The `add backend` and `del backend` commands.

use super::{Call, Command, Outcome, ids};
use lb_proxy::change::backend;
use lb_wire::change::Change;

pub(super) const ADD: Command = Command::admin(
    &["add", "backend"],
    "add backend <backend> from <defaults> [mode <mode>] [guid <guid>]",
    "add a new backend",
    |call| add(call).into(),
);

pub(super) const DELETE: Command =
    Command::admin(&["del", "backend"], "del backend <backend>", "delete a backend", |call| {
        delete(call).into()
    });

const USAGE: &str = "Usage: add backend <name> from <defproxy>.";

fn add(call: &Call<'_>) -> Result<Outcome, String> {
    let words: Vec<&str> = call.args.iter().map(String::as_str).collect();
    let [name, "from", defaults, ref options @ ..] = words[..] else { return Err(USAGE.into()) };

    let mut http = None;
    let mut guid = None;
    for option in options.chunks(2) {
        match option {
            ["mode", "http"] => http = Some(true),
            ["mode", "tcp"] => http = Some(false),
            ["mode", mode] => {
                return Err(format!("Only backends of mode 'http' and 'tcp' can be added, not '{mode}'."));
            }
            ["guid", value] => guid = Some((*value).to_owned()),
            _ => return Err(USAGE.into()),
        }
    }
    let change = Change::AddBackend { backend: name.to_owned(), defaults: defaults.to_owned(), http, guid };
    Ok(Outcome::ChangeWithMessage(change, "New backend registered.".into()))
}

fn delete(call: &Call<'_>) -> Result<Outcome, String> {
    let backend = backend(call.plan, &ids::backend_name(call.plan, call.arg(0)))?.name.clone();
    Ok(Outcome::ChangeWithMessage(Change::DeleteBackend { backend }, "Backend deleted.".into()))
}
