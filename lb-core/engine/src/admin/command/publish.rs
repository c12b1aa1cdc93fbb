//! The `publish backend` and `unpublish backend` commands, which control whether rules may select a
//! backend. Health checks continue in either state.

use super::{Call, Command, Outcome, ids};
use lb_proxy::change::backend;
use lb_wire::change::Change;

pub(super) const PUBLISH: Command = Command::admin(
    &["publish", "backend"],
    "publish backend <backend>",
    "mark backend as ready for traffic",
    |call| set_published(call, true).into(),
);

pub(super) const UNPUBLISH: Command = Command::admin(
    &["unpublish", "backend"],
    "unpublish backend <backend>",
    "remove backend for traffic processing",
    |call| set_published(call, false).into(),
);

fn set_published(call: &Call<'_>, published: bool) -> Result<Outcome, String> {
    if call.plan.backends.is_disabled(call.arg(0)) {
        return Err("No effect on a disabled backend.".into());
    }
    let found = backend(call.plan, &ids::backend_name(call.plan, call.arg(0)))?;
    let word = if published { "published" } else { "unpublished" };
    let change = Change::Publish { backend: found.name.clone(), published };
    Ok(Outcome::ChangeWithMessage(change, format!("Backend {word}.")))
}
