//! Implements `ProbePolicy`, the hooks that the proxy calls before and after each health check, so that the
//! cluster's nodes can share their results.
//!
//! The proxy and the cluster protocol have separate types for the same data, which this module converts. A server's
//! state is [`Operational`] in the proxy and [`Standing`] in the protocol. A check's result is a [`Report`] in the
//! proxy and [`Found`] in the protocol. A [`View`] combines the two protocol types.

use super::{Health, LockedState};
use crate::health::target::Target;
use crate::messages::health::{Standing, View};
use crate::state::{Found, TargetId};
use lb_proxy::base::check::{Outcome, Report, Status};
use lb_proxy::model::check::{CheckContext, ProbePolicy};
use lb_proxy::model::server::{Operational, Server};

/// Maximum length of the check description sent to peers, in bytes.
const MAX_INFO: usize = 64;

impl Health {
    /// Returns the state change, if any, that makes the server's local state match the health state agreed
    /// by the cluster.
    fn resolve_state(
        &self,
        locked: &mut LockedState,
        id: TargetId,
        context: CheckContext<'_>,
    ) -> Option<(Operational, Report)> {
        if !self.is_enabled() {
            return None;
        }
        let server = context.server;
        let (new_state, found) =
            locked.core.resolve_state(id, server_state(server), server.since_last_response(), self.now())?;
        let new_state = match new_state {
            Standing::Up => Operational::Running,
            Standing::Stopping => Operational::Stopping,
            Standing::Down => Operational::Stopped,
        };
        Some((new_state, to_report(&found)))
    }
}

impl ProbePolicy for Health {
    fn is_shared(&self) -> bool {
        self.is_enabled()
    }

    /// Called when a check is due. Returns whether this node runs it, instead of relying on another node's result.
    fn wants(&self, context: CheckContext<'_>) -> bool {
        let Some((mut locked, id)) = self.register(context) else { return true };
        if !self.is_enabled() {
            locked.core.start_check(id);
            return true;
        }
        let last = context.probe.last();
        locked.core.sync_state(id, server_state(context.server), last.health.is_up());
        let transition = self.resolve_state(&mut locked, id, context);
        // Only this node's own check can end the doubt that its last one has raised.
        let is_in_doubt = last.health.is_up() && !last.health.is_full();
        let is_unverified = context.server.is_unchecked()
            || is_in_doubt
            || (context.server.usable() && !locked.reached.covers(context.server, self.now()));
        if is_unverified {
            locked.core.start_check(id);
        }
        let should_check =
            is_unverified || locked.core.should_check(id, server_state(context.server), self.now());
        locked.update_alias(id, context, should_check, self.now());
        let peer_report =
            if should_check { None } else { peer_report(&locked, id, context.server, &last.report) };
        drop(locked);

        // Show a peer's result in the statistics, and apply the cluster's state, both outside the lock.
        if let Some(report) = peer_report {
            context.server.note(context.probe, &report);
        }
        if let Some((new_state, report)) = transition {
            context.server.adopt(context.probe, new_state, &report);
        }
        if should_check {
            self.0.counts.health.made.inc();
        } else {
            self.0.counts.health.saved.inc();
        }
        should_check
    }

    /// Called with the result of a local check. Shares it, and applies the resulting state.
    fn found(&self, context: CheckContext<'_>, report: &Report) {
        let CheckContext { server, probe, .. } = context;
        let id = self.register(context).map(|(_, id)| id);
        let Some(id) = id else {
            // The check is not shared, so its result applies directly.
            server.checked(probe, report);
            return;
        };
        let outcome = report.status.outcome();
        // A server that fails its first check has never been known to work, so the failure needs no confirmation.
        let is_first_failure = server.is_unchecked() && outcome == Outcome::Failed;
        let log = if self.is_enabled() && !is_first_failure {
            server.record_check(probe, report)
        } else {
            server.checked(probe, report);
            None
        };
        // A check that has neither passed nor failed changes no state.
        if outcome <= Outcome::Neutral {
            return;
        }

        let view = View {
            good: outcome >= Outcome::Passed,
            standing: match (probe.last().health.is_up(), outcome) {
                (false, _) => Standing::Down,
                (true, Outcome::Conditional) => Standing::Stopping,
                (true, _) => Standing::Up,
            },
            found: from_report(report),
        };

        let mut locked = self.lock();
        // A local server proves nothing about the path to the backend's other servers.
        if view.good && server.usable() && !locked.core.is_unshared(id) {
            locked.reached.record(server, probe.pace.inter, self.now());
        }
        if let Some(alias) = locked.aliases.get(&server.uid).copied() {
            locked.core.on_check_result(alias, view.clone(), server_state(server), self.now());
        }
        locked.core.on_check_result(id, view, server_state(server), self.now());
        let transition = self.resolve_state(&mut locked, id, context);
        self.flush_outputs(&mut locked);
        drop(locked);
        if let Some((new_state, report)) = transition {
            server.adopt_after_check(probe, new_state, &report, log);
        }
    }

    /// Called between checks, after a new verdict of the cluster or a failed connection to the server.
    fn look(&self, context: CheckContext<'_>) {
        let Some((mut locked, id)) = self.register(context) else { return };
        if context.server.since_last_failure().is_some_and(|age| age < context.probe.pace.inter) {
            let now = self.now();
            locked.core.on_connect_failure(id, now);
        }
        let transition = self.resolve_state(&mut locked, id, context);
        self.flush_outputs(&mut locked);
        drop(locked);
        if let Some((new_state, report)) = transition {
            context.server.adopt(context.probe, new_state, &report);
        }
    }

    fn is_up_elsewhere(&self, server: &Server) -> bool {
        let now = self.now();
        let locked = self.lock();
        let is_up = |id: &TargetId| locked.core.is_up_elsewhere(*id, now);
        locked.ids.get(&server.uid).is_some_and(is_up) || locked.aliases.get(&server.uid).is_some_and(is_up)
    }

    fn is_unverified(&self, server: &Server) -> bool {
        let Some(probe) = server.check.as_deref().filter(|probe| probe.is_active()) else { return false };
        let last = probe.last();
        let locked = self.lock();
        let Some(&id) = locked.ids.get(&server.uid) else {
            return self.exchanges_results() && !last.report.status.is_result();
        };
        if locked.core.target(id).is_none_or(Target::is_down_elsewhere) {
            return false;
        }

        if !last.health.is_up() {
            // Without other nodes' results to wait for, the server is simply down.
            locked.core.may_be_checked_by_a_peer(id)
        } else if locked.core.is_unshared(id) {
            !last.report.status.is_result()
        } else {
            server.usable() && !locked.reached.contains(server)
        }
    }

    /// Called when the server's checks stop.
    fn rests(&self, server: &Server, agent: bool) {
        if !agent && self.exchanges_results() {
            self.lock().unregister(server.uid);
        }
    }
}

/// Returns a peer's result to show in place of `last`, for a server that this node does not check.
fn peer_report(locked: &LockedState, id: TargetId, server: &Server, last: &Report) -> Option<Report> {
    if !last.status.is_result()
        && let Some(success) = locked.core.peer_result(id)
    {
        return Some(to_report(success));
    }

    // Show the peer's reason too. It distinguishes a dead server from one that fails by design, as a database replica
    // does.
    let failure = locked.core.peer_failure(id)?;
    let is_new =
        failure.status != last.status as u8 || failure.code != last.code || failure.info != last.info;
    if !is_new || server.up() {
        return None;
    }
    let report = to_report(failure);
    (report.status.outcome() == Outcome::Failed).then_some(report)
}

pub(super) fn server_state(server: &Server) -> Standing {
    match server.state() {
        Operational::Stopped => Standing::Down,
        Operational::Stopping => Standing::Stopping,
        Operational::Starting | Operational::Running => Standing::Up,
    }
}

fn from_report(report: &Report) -> Found {
    let info = report.info.iter().take(MAX_INFO).copied().collect();
    Found { status: report.status as u8, code: report.code, info, duration: report.duration }
}

fn to_report(found: &Found) -> Report {
    let status = Status::of(found.status).unwrap_or_default();
    Report { duration: found.duration, ..Report::new(status, found.info.clone()).with_code(found.code) }
}
