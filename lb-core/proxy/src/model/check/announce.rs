//! Reports server state changes in logs, operator messages and email alerts, with HAProxy's wording.

use crate::base::check::{Health, Report};
use crate::model::log::{LEVEL_ALERT, LEVEL_EMERG, LEVEL_INFO, LEVEL_NOTICE, Logger};
use crate::model::mail::Mailbox;
use crate::model::proxy::ProxyStats;
use crate::model::server::{Cause, Operational, Server, ServerList};
use haproxy_cfg_parser::Severity;
use lb_wire::{clock, process, timeline};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

/// Reports state changes of one backend's servers.
#[derive(Debug)]
pub struct Announcer {
    /// Proxy type used in messages: `backend`, or `proxy` for a `listen` section.
    pub kind: &'static str,
    /// The backend's name.
    pub name: String,
    /// The backend's logger.
    pub logger: Option<Arc<Logger>>,
    /// Whether `option log-health-checks` is enabled.
    pub log_checks: bool,
    /// Destination of `email-alert` messages, if configured.
    pub mailbox: Option<Mailbox>,
    /// The backend's statistics counters.
    pub stats: Arc<ProxyStats>,
    /// The backend's servers. The reference is weak to avoid a cycle, because the servers refer to this
    /// announcer.
    pub servers: Weak<ServerList>,
}

/// Returns whether a new worker has replaced this one. Both check the servers, and only the new one reports the changes.
fn has_successor() -> bool {
    let process = process::live();
    process.handed_over.load(Relaxed) && process.stopping.load(Relaxed)
}

/// Request and server counts included in the log message for a server state change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moved {
    /// Number of queued requests moved to or from this server.
    pub(crate) requests: u32,
    /// Number of active and backup servers in use before the change.
    pub(crate) before: (u32, u32),
}

impl Announcer {
    /// Returns whether `option log-health-checks` is set, in which case state change messages omit
    /// the reason.
    pub(super) fn logs_checks(&self) -> bool {
        self.log_checks
    }

    /// Returns the number of usable active and backup servers.
    pub(crate) fn in_use(&self) -> (u32, u32) {
        let Some(servers) = self.servers.upgrade() else { return (0, 0) };
        let servers = servers.load();
        if let Some(usable) = servers.first().and_then(|server| server.pool.usable_servers(&self.servers)) {
            return (usable.active, usable.backup);
        }

        let mut active = 0;
        let mut backup = 0;
        for server in servers.iter().filter(|server| server.usable()) {
            if server.config.backup {
                backup += 1;
            } else {
                active += 1;
            }
        }
        (active, backup)
    }

    /// Reports `text` to the operator and logs it at the syslog `level`. With a `mail_level`, also submits an email
    /// alert.
    fn emit(&self, level: u8, mail_level: Option<u8>, text: &str) {
        if has_successor() {
            return;
        }
        process::report(Severity::Warning, text);
        let severity = if level <= LEVEL_ALERT { Severity::Warning } else { Severity::Notice };
        timeline::record(timeline::Kind::Server, severity, text);
        if let Some(logger) = &self.logger {
            logger.send(level, text.as_bytes());
        }
        if let (Some(mailbox), Some(level)) = (&self.mailbox, mail_level) {
            mailbox.post(level, text.strip_suffix('.').unwrap_or(text));
        }
    }

    /// Logs that the backend has crossed its `panic-threshold`.
    pub(crate) fn log_panic(&self, is_panicking: bool, threshold: u32) {
        let level = if is_panicking { LEVEL_ALERT } else { LEVEL_NOTICE };
        let change = if is_panicking {
            format!("enters panic mode: less than {threshold}% of its servers are healthy, so all are used")
        } else {
            "leaves panic mode".to_owned()
        };
        self.emit(level, Some(level), &format!("{} {} {change}.", self.kind, self.name));
    }

    /// Logs a check result if `option log-health-checks` is set.
    pub(super) fn log_check(&self, server: &Server, agent: bool, report: &Report, health: &Health) {
        if !self.log_checks {
            return;
        }

        let kind = if agent { "Agent" } else { "Health" };
        let backup = if server.config.backup { "backup " } else { "" };
        let outcome = report.status.outcome();
        let conditionally =
            if outcome == crate::base::check::Outcome::Conditional { "conditionally " } else { "" };
        let result = if outcome >= crate::base::check::Outcome::Passed { "succeeded" } else { "failed" };
        let (count, threshold) = health.progress();
        let state = match (health.is_up(), server.weight()) {
            (false, _) => "DOWN",
            (true, 0) => "DRAIN",
            (true, _) => "UP",
        };

        let text = format!(
            "{kind} check for {backup}server {}/{} {conditionally}{result}{}, status: {count}/{threshold} {state}.",
            server.backend,
            server.name,
            report.describe()
        );
        self.emit(LEVEL_NOTICE, Some(LEVEL_INFO), &text);
    }

    /// Logs a change of a server's operational state.
    pub(crate) fn log_operational_change(
        &self,
        server: &Server,
        was_stopping: bool,
        to: Operational,
        cause: &Cause<'_>,
        moved: Moved,
    ) {
        let verb = match to {
            Operational::Stopped => "is DOWN",
            Operational::Stopping => "is stopping",
            Operational::Starting | Operational::Running => "is UP",
        };
        let text = format!(
            "{} {verb}{}{}.",
            title(server),
            cause.describe(server),
            self.describe_counts(server, to, moved)
        );

        let (level, mail_level) = match to {
            Operational::Stopped if !was_stopping => (LEVEL_ALERT, Some(LEVEL_ALERT)),
            Operational::Stopping => (LEVEL_NOTICE, None),
            _ => (LEVEL_NOTICE, Some(LEVEL_NOTICE)),
        };
        self.emit(level, mail_level, &text);
        self.update_availability(moved.before != (0, 0));
    }

    /// Formats the message suffix with the remaining server counts and the requeued requests.
    fn describe_counts(&self, server: &Server, to: Operational, moved: Moved) -> String {
        let (active, backup) = self.in_use();
        let on_backup = if active == 0 && backup > 0 { " Running on backup." } else { "" };
        let requests = moved.requests;
        let queued = server.queued.load(Relaxed);
        if to == Operational::Stopped {
            let sessions = server.served.load(Relaxed);
            format!(
                ". {active} active and {backup} backup servers left.{on_backup} {sessions} sessions active, {requests} requeued, {queued} remaining in queue"
            )
        } else {
            format!(
                ". {active} active and {backup} backup servers online.{on_backup} {requests} sessions requeued, {queued} total in queue"
            )
        }
    }

    /// Updates the statistics when the backend loses its last server or regains one, and logs the
    /// loss. `was_available` means that the backend had a usable server before the change.
    pub(crate) fn update_availability(&self, was_available: bool) {
        let is_available = self.in_use() != (0, 0);
        if was_available && !is_available {
            self.stats.changed.store(clock::millis(), Relaxed);
            self.stats.downs.fetch_add(1, Relaxed);
            if has_successor() {
                return;
            }
            process::report(
                Severity::Alert,
                &format!("{} '{}' has no server available!", self.kind, self.name),
            );
            if let Some(logger) = &self.logger {
                logger.send(
                    LEVEL_EMERG,
                    format!("{} {} has no server available!", self.kind, self.name).as_bytes(),
                );
            }
        } else if !was_available && is_available {
            self.stats.downtime.fetch_add(clock::since(&self.stats.changed), Relaxed);
            self.stats.changed.store(clock::millis(), Relaxed);
        }
    }

    /// Logs a change of administrative state, at alert level if `alert` is set. With `moved`, which holds the new state
    /// and the requeued requests, the message ends with the server and request counts.
    pub(crate) fn log_admin_change(
        &self,
        server: &Server,
        change: &str,
        alert: bool,
        moved: Option<(Operational, Moved)>,
    ) {
        let counts = moved.map_or_else(String::new, |(to, moved)| self.describe_counts(server, to, moved));
        let level = if alert { LEVEL_ALERT } else { LEVEL_NOTICE };
        self.emit(level, None, &format!("{} {change}{counts}.", title(server)));
    }
}

/// Formats the message prefix: `Server b/s` or `Backup Server b/s`.
fn title(server: &Server) -> String {
    let backup = if server.config.backup { "Backup " } else { "" };
    format!("{backup}Server {}/{}", server.backend, server.name)
}

impl Cause<'_> {
    /// Formats the reason that follows "is UP" or "is DOWN" in a log message.
    fn describe(&self, server: &Server) -> String {
        match self {
            Self::Check(report) => report.describe(),
            Self::Reason(text) => format!(", {text}"),
            Self::Unsaid => match server.tracked() {
                Some(tracked) => format!(" via {}/{}", tracked.backend, tracked.name),
                None => String::new(),
            },
        }
    }
}
