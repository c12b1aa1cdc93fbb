//! `show changes`: the runtime changes, as commands.

use super::{Call, Command, Outcome};
use crate::admin::{management, render};
use lb_proxy::change::timers::timers;
use lb_proxy::change::{Override, purge};
use lb_proxy::model::service::pieces_of;
use std::sync::Arc;

/// The output has cookie keys, variables, and the lists that guard the HTTP API, so it needs `level admin`.
pub(in crate::admin::command) const CHANGES: Command = Command::admin(
    &["show", "changes"],
    "show changes",
    "print the runtime changes as commands that can be replayed",
    show,
);

fn show(call: &Call<'_>) -> Outcome {
    if !call.args.is_empty() {
        return Outcome::Error("'show changes' accepts no argument.".into());
    }
    let active_plan = Arc::clone(&call.context.active_plan);
    let store = call.context.authority.config_store();
    let tls_files = store.map(|store| store.edited_tls_files(&active_plan)).unwrap_or_default();
    // Comparing a large list with its file would stall a traffic thread.
    let derived = management::run(async move {
        active_plan.with_owner(|owner, plan| {
            let mut overrides = plan.overrides(timers(owner, plan));
            purge::add_pending(owner, plan, &mut overrides);
            (active_plan.plan(), overrides)
        })
    });

    Outcome::DeferredChunks(Box::pin(async move {
        let (plan, mut overrides) = derived.await?;
        for name in tls_files {
            overrides.push(Override::Unreplayable(format!("the changes to the TLS file {name}")));
        }
        Ok(pieces_of(overrides.into_iter(), move |item, out| {
            out.push_str(&render::line(&plan, &item));
            out.push('\n');
        }))
    }))
}
