//! Samples the servers of one backend, and decides which to eject and which to return.
//!
//! A *sample* is the growth of a server's counters over one interval. Three tests can eject a server:
//!
//! - `evidence`: it fails far more requests than its *peers*, the backend's other usable servers.
//! - `silence`: it completes no requests at all, while its peers do.
//! - `standby`: all servers in use fail, and another tier or zone could take their traffic.

use crate::evidence::{Counts, Evidence};
use crate::settings::Settings;
use crate::silence::{self, Silence};
use crate::standby::{self, Record};
use haproxy_cfg_parser::Severity;
use lb_proxy::model::proxy::Backend;
use lb_proxy::model::server::{Operational, Server};
use lb_wire::net::ServerAddress;
use lb_wire::process;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

const LEVEL_WARNING: u8 = 4;
/// Minimum interval between a backend's warnings about `max-ejected`.
const WARNING_INTERVAL: Duration = Duration::from_secs(300);

/// A change to the ejection state of a server.
pub(crate) struct Decision {
    server: Arc<Server>,
    is_ejected: bool,
    /// The number of recent ejections in a row. Each one lasts longer than the one before.
    streak: u32,
    reason: String,
}

impl Decision {
    pub(crate) fn readmit(server: &Arc<Server>, streak: u32, reason: &str) -> Self {
        Self {
            server: Arc::clone(server),
            is_ejected: false,
            streak,
            reason: format!("ejection ended ({reason})"),
        }
    }

    pub(crate) fn apply(&self) {
        if !self.server.retired.load(Relaxed) {
            self.server.set_ejected(self.is_ejected, self.streak, &self.reason);
        }
    }
}

/// The observations of one server.
struct ServerHistory {
    address: ServerAddress,
    /// The server's counters at the previous sample.
    totals: Counts,
    evidence: Evidence,
    /// The state of the `standby` test.
    record: Record,
    /// The number of times that the balancing algorithm has selected the server (`lbtot`).
    selections: u64,
    silence: Silence,
}

/// The traffic of one server since the previous sample.
struct Sample<'a> {
    server: &'a Arc<Server>,
    /// The server's attempts and failures.
    own: Counts,
    /// The requests that have ended. Those that their clients abandoned count as failures here.
    ended: Counts,
    selections: u64,
}

/// The number of further servers that `max-ejected` allows ejecting. Active and backup servers count separately.
#[derive(Clone, Copy)]
struct Quota {
    active: usize,
    backup: usize,
}

impl Quota {
    fn new(servers: &[Arc<Server>], settings: &Settings) -> Self {
        let remaining = |is_backup| {
            let (ejected, limit) = ejected_and_limit(servers, is_backup, settings);
            limit.saturating_sub(ejected.len())
        };
        Self { active: remaining(false), backup: remaining(true) }
    }

    fn for_server(&mut self, server: &Server) -> &mut usize {
        if server.config.backup { &mut self.backup } else { &mut self.active }
    }
}

/// The observations of one backend. Servers are known by name, so that a reload loses no evidence.
#[derive(Default)]
pub(crate) struct Detector {
    histories: HashMap<String, ServerHistory>,
    warned_at: Option<Instant>,
}

impl Detector {
    /// Reads the counters and returns the resulting changes.
    pub(crate) fn sample(&mut self, backend: &Backend, settings: &Settings) -> Vec<Decision> {
        let servers = backend.servers.load();
        let mut previous = std::mem::replace(&mut self.histories, HashMap::with_capacity(servers.len()));
        let mut decisions = Vec::new();
        let mut samples = Vec::new();
        for server in servers.iter() {
            let mut history = ServerHistory {
                address: server.address(),
                totals: totals(server),
                evidence: Evidence::default(),
                record: Record::default(),
                selections: server
                    .counters
                    .iter()
                    .map(|thread| thread.lbtot.get())
                    .fold(0, u64::saturating_add),
                silence: Silence::default(),
            };
            let ended = silence::counts(server.take_request_outcomes());
            // Continue the server's history only if it is usable and has the same address. Otherwise start afresh.
            let (name, last) = previous.remove_entry(&server.name).unzip();
            match last {
                Some(last) if last.address != history.address => {
                    decisions.push(Decision::readmit(server, 0, "new address"));
                }
                Some(last) if server.usable() => {
                    history.evidence = last.evidence;
                    history.record = last.record;
                    history.silence = last.silence;
                    let selections = history.selections.saturating_sub(last.selections);
                    samples.push(Sample {
                        server,
                        own: history.totals.minus(last.totals),
                        ended,
                        selections,
                    });
                }
                _ => {}
            }
            self.histories.insert(name.unwrap_or_else(|| server.name.clone()), history);
        }

        let mut outliers = self.outliers(&samples, settings);
        // If no server is worse than its peers but some fail, run the `standby` test.
        let mut quota = Quota::new(&servers, settings);
        if outliers.is_empty() && samples.iter().any(|sample| sample.own.failures > 0) {
            outliers = self.failing_servers_in_use(backend, &servers, settings, quota).unwrap_or_default();
        }

        for (server, evidence) in outliers {
            let remaining_quota = quota.for_server(&server);
            if *remaining_quota == 0 {
                self.warn_about_quota(backend, &server, &evidence);
                continue;
            }
            *remaining_quota -= 1;
            let streak = settings.streak(server.ejection()).saturating_add(1);
            let reason = format!("ejected for {:?} ({evidence})", settings.duration(streak));
            decisions.push(Decision { server, is_ejected: true, streak, reason });
        }
        decisions
    }

    /// Adds one sample to the evidence, and returns the outliers, worst first.
    fn outliers(&mut self, samples: &[Sample<'_>], settings: &Settings) -> Vec<(Arc<Server>, Evidence)> {
        let all = samples.iter().fold(Counts::default(), |sum, sample| sum.plus(sample.own));
        let all_ended = samples.iter().fold(Counts::default(), |sum, sample| sum.plus(sample.ended));
        let mut outliers = Vec::new();
        for &Sample { server, own, ended, selections } in samples {
            let Some(history) = self.histories.get_mut(&server.name) else { continue };
            history.record.add(own, *settings);
            history.evidence.record(own, all.minus(own), settings);
            history.silence.record(ended, selections, all_ended.minus(ended), settings);

            let was_ejected = || settings.streak(server.ejection()) > 0;
            if own.failures > 0 && history.evidence.is_conclusive(settings, was_ejected()) {
                outliers.push((Arc::clone(server), std::mem::take(&mut history.evidence)));
            } else if ended.failures > 0
                && let Some(evidence) = history.silence.conclude(samples.len() - 1, settings, was_ejected())
            {
                outliers.push((Arc::clone(server), evidence));
            }
        }
        outliers.sort_by(|one, other| other.1.rate().total_cmp(&one.1.rate()));
        outliers
    }

    /// Returns the servers of the tiers and zones in use, if all fail and `quota` allows ejecting them together.
    /// Ejecting only some would move their traffic to the rest.
    fn failing_servers_in_use(
        &mut self,
        backend: &Backend,
        servers: &[Arc<Server>],
        settings: &Settings,
        mut quota: Quota,
    ) -> Option<Vec<(Arc<Server>, Evidence)>> {
        let layout = backend.balance.layout(servers)?;
        let record = |server: &Server| self.histories.get(&server.name).map(|history| history.record);
        let failed = standby::failed_servers(&layout, servers, settings, record)?;
        let (first, evidence) = failed.first()?;
        if failed.len() > *quota.for_server(first) {
            self.warn_about_quota(backend, first, evidence);
            return None;
        }
        Some(failed)
    }

    fn warn_about_quota(&mut self, backend: &Backend, server: &Server, evidence: &Evidence) {
        if self.warned_at.is_some_and(|at| at.elapsed() < WARNING_INTERVAL) {
            return;
        }
        self.warned_at = Some(Instant::now());
        let text = format!(
            "Server {}/{} is an outlier ({evidence}), but stays in service because 'max-ejected' is reached.",
            backend.name, server.name
        );
        process::report(Severity::Warning, &text);
        if let Some(logger) = &backend.logger {
            logger.send(LEVEL_WARNING, text.as_bytes());
        }
    }
}

/// Returns the ejections that are over.
pub(crate) fn expired(backend: &Backend, settings: &Settings) -> Vec<Decision> {
    let mut decisions = Vec::new();
    for server in backend.servers.load().iter().filter(|server| server.is_ejected()) {
        let ejection = server.ejection();
        if settings.remaining(ejection).is_zero() {
            decisions.push(Decision::readmit(server, ejection.streak, "time elapsed"));
        }
    }
    decisions
}

/// Returns the ejections that exceed the limit now that fewer servers are healthy, those nearest their end first.
pub(crate) fn excess(backend: &Backend, settings: &Settings) -> Vec<Decision> {
    let servers = backend.servers.load();
    let mut decisions = Vec::new();
    for is_backup in [false, true] {
        let (mut ejected, limit) = ejected_and_limit(&servers, is_backup, settings);
        ejected.sort_by_cached_key(|server| settings.remaining(server.ejection()));
        for server in ejected.iter().take(ejected.len().saturating_sub(limit)) {
            decisions.push(Decision::readmit(server, server.ejection().streak, "too few servers left"));
        }
    }
    decisions
}

/// Returns the ejected servers that are otherwise healthy, and the limit on their number (`max-ejected`). `is_backup`
/// selects the backup or the active servers.
fn ejected_and_limit<'a>(
    servers: &'a [Arc<Server>],
    is_backup: bool,
    settings: &Settings,
) -> (Vec<&'a Arc<Server>>, usize) {
    let healthy = servers.iter().filter(|server| {
        server.config.backup == is_backup
            && matches!(server.state(), Operational::Starting | Operational::Running)
            && !server.draining()
    });
    let limit = settings.limit(healthy.clone().count());
    (healthy.filter(|server| server.is_ejected()).collect(), limit)
}

/// Reads a server's counters.
fn totals(server: &Server) -> Counts {
    let other = Counts { attempts: 0, failures: server.other_failures.load(Relaxed) };
    server.counters.iter().fold(other, |sum, thread| {
        // Responses with a 5xx status, connection errors and response errors.
        let failed = [&thread.hrsp[4], &thread.econ, &thread.eresp];
        let failures = failed.iter().map(|counter| counter.get()).fold(0, u64::saturating_add);
        sum.plus(Counts { attempts: thread.sess_tot.get(), failures })
    })
}
