//! Proxy and server status messages with which a running process responds to signals. As in HAProxy, they go to the
//! standard error and to the `log` targets.

use crate::cli::message::Messages;
use lb_proxy::compile::Plan;
use lb_proxy::model::log::{LEVEL_NOTICE, LEVEL_WARNING, process_logger};
use lb_proxy::model::proxy::{Backend, Frontend, ProxyStats};
use lb_proxy::model::server::Server;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Frontend and backend side of a proxy section. A `listen` section has both.
#[derive(Default)]
struct Section<'a> {
    front: Option<&'a Arc<Frontend>>,
    back: Option<Arc<Backend>>,
}

/// Returns the proxy sections keyed by ID, which follows their order in the configuration.
fn sections(plan: &Plan) -> BTreeMap<u32, Section<'_>> {
    let mut sections: BTreeMap<u32, Section<'_>> = BTreeMap::new();
    for front in &plan.frontends {
        sections.entry(front.id).or_default().front = Some(front);
    }
    for back in plan.backends.load().iter() {
        sections.entry(back.id).or_default().back = Some(Arc::clone(back));
    }
    sections
}

impl Section<'_> {
    fn name(&self) -> &str {
        self.front
            .map(|front| front.name.as_str())
            .or(self.back.as_ref().map(|back| back.name.as_str()))
            .unwrap_or_default()
    }

    /// Returns the word that messages use for this section: `frontend` for a `frontend` section, and `proxy`
    /// for a `backend` or `listen` section.
    fn kind(&self) -> &'static str {
        if self.back.is_some() { "proxy" } else { "frontend" }
    }

    fn listens(&self) -> bool {
        self.front.is_some_and(|front| !front.listeners.is_empty())
    }

    fn front_stats(&self) -> Option<&ProxyStats> {
        self.front.map(|front| &*front.stats)
    }

    fn back_stats(&self) -> Option<&ProxyStats> {
        self.back.as_ref().map(|back| &*back.stats)
    }

    /// Sends `text` to the section's `log` targets.
    fn log(&self, level: u8, text: &str) {
        let logger = match self.front {
            Some(front) => front.log.logger.as_ref(),
            None => self.back.as_ref().and_then(|back| back.logger.as_ref()),
        };
        if let Some(logger) = logger {
            logger.send(level, text.as_bytes());
        }
    }

    /// Prints `text` as a warning, and logs it at the syslog `level`.
    fn report(&self, level: u8, text: &str, messages: &Messages) {
        messages.warning(text);
        self.log(level, text);
    }
}

fn total_sessions(stats: Option<&ProxyStats>) -> u64 {
    stats.map_or(0, |stats| stats.counters.sum(|counters| counters.sess_tot.get()))
}

fn current_sessions(stats: Option<&ProxyStats>) -> u32 {
    stats.map_or(0, |stats| stats.current.load(Relaxed))
}

/// Reports a soft stop (SIGUSR1), starting with the proxies that have listeners.
pub(super) fn stopped(plan: &Plan, messages: &Messages) {
    let sections = sections(plan);
    let (listening, others): (Vec<_>, Vec<_>) = sections.values().partition(|section| section.listens());
    for section in listening.into_iter().chain(others) {
        let front = total_sessions(section.front_stats());
        let back = total_sessions(section.back_stats());
        let text = format!("Proxy {} stopped (cumulated conns: FE: {front}, BE: {back}).", section.name());
        section.report(LEVEL_WARNING, &text, messages);
    }
}

/// Reports that the soft stop has timed out, and each proxy that still has connections.
pub(super) fn hard_stopped(plan: &Plan, messages: &Messages) {
    let text = "soft-stop running for too long, performing a hard-stop.";
    messages.warning(text);
    if let Some(logger) = process_logger(plan) {
        logger.send(LEVEL_WARNING, text.as_bytes());
    }

    for section in sections(plan).values() {
        let count = current_sessions(section.front_stats());
        if count > 0 {
            let text =
                format!("Proxy {} hard-stopped ({count} remaining conns will be closed).", section.name());
            section.report(LEVEL_WARNING, &text, messages);
        }
    }
}

/// Reports that the listeners pause (SIGTTOU).
pub(super) fn paused(plan: &Plan, messages: &Messages) {
    report_listeners(plan, "Paused", messages);
}

/// Reports that the listeners resume (SIGTTIN).
pub(super) fn resumed(plan: &Plan, messages: &Messages) {
    report_listeners(plan, "Resumed", messages);
}

fn report_listeners(plan: &Plan, verb: &str, messages: &Messages) {
    for section in sections(plan).values().filter(|section| section.listens()) {
        section.report(LEVEL_WARNING, &format!("{verb} {} {}.", section.kind(), section.name()), messages);
    }
}

/// Reports the states of all servers (SIGHUP).
pub(super) fn servers(plan: &Plan, messages: &Messages) {
    messages.warning("SIGHUP received, dumping servers states.");
    for section in sections(plan).values() {
        let name = section.name();
        section.log(LEVEL_NOTICE, &format!("SIGHUP received, dumping servers states for proxy {name}."));
        let servers = section.back.as_ref().map(|back| Vec::clone(&back.servers.load())).unwrap_or_default();
        for server in &servers {
            let text = format!(
                "SIGHUP: Server {name}/{} is {}. Conn: {} act, {} pend, {} tot.",
                server.name,
                if server.up() { "UP" } else { "DOWN" },
                server.served.load(Relaxed),
                server.queued.load(Relaxed),
                server.counters.sum(|counters| counters.sess_tot.get()),
            );
            section.report(LEVEL_NOTICE, &text, messages);
        }

        let unassigned = section.back_stats().map_or(0, |stats| stats.queued.load(Relaxed));
        let pending: u32 = servers.iter().map(|server| server.queued.load(Relaxed)).sum::<u32>() + unassigned;
        let text = format!(
            "SIGHUP: Proxy {name} {} Conn: act(FE+BE): {}+{}, {pending} pend ({unassigned} unass), tot(FE+BE): {}+{}.",
            availability(&servers),
            current_sessions(section.front_stats()),
            current_sessions(section.back_stats()),
            total_sessions(section.front_stats()),
            total_sessions(section.back_stats()),
        );
        section.report(LEVEL_NOTICE, &text, messages);
    }
}

fn availability(servers: &[Arc<Server>]) -> String {
    let up =
        |backup: bool| servers.iter().filter(|server| server.config.backup == backup && server.up()).count();
    if servers.is_empty() {
        return "has no servers.".to_owned();
    }
    match (up(false), up(true)) {
        (0, 0) => "has no server available !".to_owned(),
        (0, _) => "is running on backup servers !".to_owned(),
        (active, backup) => format!("has {active} active servers and {backup} backup servers available."),
    }
}
