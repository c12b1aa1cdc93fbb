//! The `disable frontend`, `enable frontend` and `shutdown frontend` commands.

use super::{Call, Command, Outcome, ids};
use lb_wire::change::{Change, FrontendState};

pub(super) const DISABLE: Command = Command::admin(
    &["disable", "frontend"],
    "disable frontend <frontend>",
    "temporarily disable specific frontend",
    |call| {
        set_state(call, FrontendState::Paused, |current| match current {
            FrontendState::Open => None,
            FrontendState::Paused => Some("All sockets are already disabled."),
            FrontendState::Shut => Some("Frontend was previously shut down, cannot disable."),
        })
        .into()
    },
);

pub(super) const ENABLE: Command = Command::admin(
    &["enable", "frontend"],
    "enable frontend <frontend>",
    "re-enable specific frontend",
    |call| {
        set_state(call, FrontendState::Open, |current| match current {
            FrontendState::Open => Some("All sockets are already enabled."),
            FrontendState::Paused => None,
            FrontendState::Shut => Some("Frontend was previously shut down, cannot enable."),
        })
        .into()
    },
);

pub(super) const SHUTDOWN: Command = Command::admin(
    &["shutdown", "frontend"],
    "shutdown frontend <frontend>",
    "stop a specific frontend",
    |call| {
        set_state(call, FrontendState::Shut, |current| {
            (current == FrontendState::Shut).then_some("Frontend was already shut down.")
        })
        .into()
    },
);

/// Builds the change to `state`. `refusal` returns the error message if the current state does not allow it.
fn set_state(
    call: &Call<'_>,
    state: FrontendState,
    refusal: fn(FrontendState) -> Option<&'static str>,
) -> Result<Outcome, String> {
    let name = &ids::frontend_name(call.plan, call.arg(0));
    if name.is_empty() {
        return Err("A frontend name is expected.".into());
    }

    let found = call.plan.frontend_named(name);
    let disabled = || call.plan.sections_named(name).any(|proxy| proxy.kind.is_frontend());
    let current = match found {
        Some(frontend) => frontend.gate.get(),
        // A frontend disabled in the configuration was never started, so treat it as shut down.
        None if disabled() => FrontendState::Shut,
        None => return Err("No such frontend.".into()),
    };

    // In a cluster, tools often send the same command to every node. A shutdown outlasts reloads there, so only
    // `enable frontend` ends it.
    let is_allowed = call.shared && found.is_some() && (state == current || state == FrontendState::Open);
    match refusal(current) {
        Some(reason) if !is_allowed => Err(reason.into()),
        _ => Ok(Outcome::Change(Change::Frontend { frontend: name.clone(), entrance: state })),
    }
}
