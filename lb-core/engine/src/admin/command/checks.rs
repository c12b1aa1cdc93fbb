//! Commands that enable and disable health checks and agent checks.

use super::{Call, Command, Outcome, server};
use lb_wire::change::Change;

pub(super) const DISABLE_AGENT: Command =
    Command::admin(&["disable", "agent"], "disable agent", "disable agent checks", |call| {
        set_enabled(call, true, false).into()
    });
pub(super) const DISABLE_HEALTH: Command =
    Command::admin(&["disable", "health"], "disable health", "disable health checks", |call| {
        set_enabled(call, false, false).into()
    });
pub(super) const ENABLE_AGENT: Command =
    Command::admin(&["enable", "agent"], "enable agent", "enable agent checks", |call| {
        set_enabled(call, true, true).into()
    });
pub(super) const ENABLE_HEALTH: Command =
    Command::admin(&["enable", "health"], "enable health", "enable health checks", |call| {
        set_enabled(call, false, true).into()
    });

fn set_enabled(call: &Call<'_>, agent: bool, enabled: bool) -> Result<Outcome, String> {
    let (backend, server, _) = server::server_arg(call)?;
    Ok(Outcome::Change(Change::Checks { backend, server, agent, enabled }))
}
