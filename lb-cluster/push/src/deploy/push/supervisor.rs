//! Task that monitors a pushed configuration during its trial period, then keeps it or rolls it
//! back.

use super::POLL_INTERVAL;
use super::endpoint::{Endpoints, send_request};
use crate::Files;
use crate::deploy::log::Log;
use crate::messages::config::{ConfigRequest, ConfigResponse};
use crate::raft::Role;
use crate::register::{Findings, Register, Trial};
use crate::runtime::{now, sleep};
use crate::trial::traffic::findings;
use crate::trial::{TrialMonitor, Verdict};
use futures_util::future::join_all;
use lb_wire::operation;
use std::time::Duration;
use tracing::Instrument;

/// Interval at which the leader polls the nodes while it monitors a pushed configuration.
const TRIAL_POLL_INTERVAL: Duration = Duration::from_millis(150);

/// While this node is the leader, monitors each pushed configuration during its trial period and commits
/// the decision to keep it or roll it back. Without a quorum, monitors only this node.
pub(crate) async fn supervise_trials(log: &Log, files: &Files, me: &str) {
    let mut cluster: Option<ClusterTrial> = None;
    let mut local: Option<LocalTrial> = None;
    let mut commits = log.commits(files);

    loop {
        let register = files.register();
        let Some(trial) = register.trial.clone() else {
            cluster = None;
            if commits.changed().await.is_err() {
                return;
            }
            sleep(POLL_INTERVAL).await;
            continue;
        };
        let number = trial.version.number;

        let role = log.role();

        // Without a quorum, no leader can roll back a failing version, so this node monitors itself.
        if role.is_some() {
            local = None;
        } else {
            local = local.filter(|local| local.number == number);
            if files.version() == number {
                local.get_or_insert_with(|| LocalTrial::new(number)).evaluate(files, me, &trial);
            }
        }

        if role == Some(Role::Leader) {
            cluster = cluster.filter(|cluster| cluster.number == number);
            let cluster_trial = cluster.get_or_insert_with(|| ClusterTrial::new(log, me, &trial));
            if let Some(verdict) = cluster_trial.evaluate(files, me, &trial).await {
                cluster_trial
                    .commit(log, files, me, &register, verdict)
                    .instrument(operation::push(number))
                    .await;
            }
        } else {
            cluster = None;
        }
        sleep(TRIAL_POLL_INTERVAL).await;
    }
}

/// The leader's supervision of a trial on all nodes that take part in it.
struct ClusterTrial {
    number: u64,
    monitor: TrialMonitor,
    endpoints: Endpoints,
}

impl ClusterTrial {
    fn new(log: &Log, me: &str, trial: &Trial) -> Self {
        let mut endpoints = log.voters(me);
        endpoints.retain(|(name, _)| trial.includes(name));
        Self { number: trial.version.number, monitor: TrialMonitor::new(now()), endpoints }
    }

    /// Polls the nodes, and returns the verdict once there is one.
    async fn evaluate(&mut self, files: &Files, me: &str, trial: &Trial) -> Option<Verdict> {
        let queries = self.endpoints.iter_mut().map(async |(name, endpoint)| {
            let status = match send_request(files, me, endpoint, ConfigRequest::State).await {
                Ok(ConfigResponse::State(status)) => Some(status),
                _ => None,
            };
            (name.clone(), status)
        });
        let statuses = join_all(queries).await;
        self.monitor.evaluate(trial, &statuses, now())
    }

    /// Commits the decision to keep or roll back the version. If that fails, the next poll repeats it.
    async fn commit(&mut self, log: &Log, files: &Files, me: &str, register: &Register, verdict: Verdict) {
        let Some(trial) = &register.trial else { return };
        tracing::info!(?verdict, "the trial has ended");
        let updated = match &verdict {
            Verdict::Keep => register.settled_with(&self.gather_findings(files, me, trial).await),
            Verdict::Undo(reason) => register.rolled_back(reason),
        };
        // A full disk must not keep a failed version in force.
        if let (Err(_), Verdict::Undo(reason)) = (log.commit(files, &updated).await, verdict) {
            files.abandon_trial(self.number, reason);
        }
    }

    /// Returns the nodes' reports of what has changed in their traffic.
    async fn gather_findings(&mut self, files: &Files, me: &str, trial: &Trial) -> Findings {
        let queries = self.endpoints.iter_mut().map(async |(name, endpoint)| {
            match send_request(files, me, endpoint, ConfigRequest::Traffic(trial.version.number)).await {
                Ok(ConfigResponse::Traffic(report)) => {
                    Some((files.node_name().map(|_| name.clone()), report))
                }
                _ => None,
            }
        });
        findings(trial, &Vec::from_iter(join_all(queries).await.into_iter().flatten()))
    }
}

/// The part of a trial that a node runs without a quorum. It can fail, but only the cluster accepts a version.
struct LocalTrial {
    number: u64,
    /// `None` once there is a verdict, so that a later outage of the servers rolls nothing back.
    monitor: Option<TrialMonitor>,
}

impl LocalTrial {
    fn new(number: u64) -> Self {
        Self { number, monitor: Some(TrialMonitor::new(now())) }
    }

    fn evaluate(&mut self, files: &Files, me: &str, trial: &Trial) {
        let Some(monitor) = &mut self.monitor else { return };
        let reports = [(me.to_owned(), Some(files.trial_status()))];
        let Some(verdict) = monitor.evaluate(trial, &reports, now()) else { return };
        self.monitor = None;
        if let Verdict::Undo(reason) = verdict {
            files.abandon_trial(self.number, reason);
        }
    }
}
