//! Formats a server's check state for display.

use super::{DEFAULT_RISE, Probe};
use crate::base::check::Health;
use crate::model::server::{Operational, Server, admin};
use std::sync::atomic::Ordering::Relaxed;

/// Bounds the walk along `track` links, which a reload replaces one by one.
const MAX_CHAIN: usize = 64;

/// Returns the check-related part of a server's status, such as `UP`, `DOWN 1/2` or `no check`.
pub fn status_text(server: &Server) -> String {
    // The checks belong to the last server of a tracking chain.
    let tracked = std::iter::successors(server.tracked(), |leader| leader.tracked()).take(MAX_CHAIN).last();
    let checked = tracked.as_deref().unwrap_or(server);
    let check = enabled_health(checked.check.as_deref());
    let agent = enabled_health(checked.agent.as_deref());

    let state = match server.state() {
        Operational::Stopped => return down_text(checked, check, agent),
        _ if server.is_ejected() => return "DOWN (ejected)".into(),
        Operational::Stopping => "NOLB",
        Operational::Starting | Operational::Running => {
            let is_draining = server.admin_state() & admin::DRAIN != 0;
            if is_draining && agent.is_some() {
                return "DRAIN (agent)".into();
            }
            if is_draining {
                "DRAIN"
            } else if check.is_some() {
                "UP"
            } else {
                "no check"
            }
        }
    };

    // A server that has failed some checks also shows its rise/fall counter.
    let Some(health) = check.filter(|health| !health.is_full()) else { return state.into() };
    if checked.state() == Operational::Stopped {
        return format!("{state} {}/{}", health.value(), health.rise());
    }
    let failures_left = i64::from(health.value()) - i64::from(health.rise()) + 1;
    format!("{state} {failures_left}/{}", health.fall())
}

/// Returns the rise/fall counter of a check that exists and is enabled.
fn enabled_health(probe: Option<&Probe>) -> Option<Health> {
    let probe = probe?;
    probe.enabled.load(Relaxed).then(|| probe.last().health)
}

/// Returns the status of a stopped server, from the enabled checks of the server `checked`.
fn down_text(checked: &Server, check: Option<Health>, agent: Option<Health>) -> String {
    if agent.is_some_and(|health| health.value() == 0) {
        return "DOWN (agent)".into();
    }
    let is_unchecked = check.is_none() && agent.is_none();
    if is_unchecked || check.is_some_and(|health| health.value() == 0) {
        return "DOWN".into();
    }

    // No enabled check has a counter of 0. Show the progress of the health check, even if it is disabled.
    let Some(probe) = &checked.check else { return format!("DOWN 0/{DEFAULT_RISE}") };
    let health = probe.last().health;
    format!("DOWN {}/{}", health.value(), health.rise())
}
