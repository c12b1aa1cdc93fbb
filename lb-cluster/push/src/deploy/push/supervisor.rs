//! Task that monitors a pushed configuration during its trial period, then keeps it or rolls it
//! back.

use super::endpoint::{Endpoints, send_request, voter_endpoints};
use super::{COMMIT_TIMEOUT, POLL_INTERVAL};
use crate::Files;
use crate::messages::config::{ConfigRequest, ConfigResponse};
use crate::raft::{Node, Role, View};
use crate::register::{Register, Trial};
use crate::runtime::{now, sleep};
use crate::trial::{TrialMonitor, Verdict};
use futures_util::future::join_all;
use lb_proxy::base::operation;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tracing::Instrument;

/// Interval at which the leader polls the nodes while it monitors a pushed configuration.
const TRIAL_POLL_INTERVAL: Duration = Duration::from_millis(150);

/// While this node is the leader, monitors each pushed configuration during its trial period and commits
/// the decision to keep it or roll it back. Without a quorum, monitors only this node.
pub(crate) async fn supervise_trials(
    node: &Arc<Node>,
    files: &Files,
    me: &str,
    mut view: watch::Receiver<Option<View>>,
) {
    let mut cluster: Option<ClusterTrial> = None;
    let mut local: Option<LocalTrial> = None;
    let Some(replica) = files.replica() else { return };
    let mut commits = replica.places();

    loop {
        let register = files.register();
        let Some(trial) = register.trial.clone() else {
            files.end_traffic_watch();
            cluster = None;
            if commits.changed().await.is_err() {
                return;
            }
            sleep(POLL_INTERVAL).await;
            continue;
        };
        let number = trial.version.number;

        // `None` without a quorum.
        let role = view.borrow_and_update().as_ref().filter(|view| view.quorum).map(|view| view.status.role);

        // A restarted node needs the others' baseline. It would otherwise blame the version for every server that is down.
        if !files.has_lost_baseline(number) {
            files.watch_traffic(&trial);
        } else if role.is_some() {
            let (samples, observations) = super::gather_baseline(node, files, me, trial.clone()).await;
            files.adopt_baseline(number, samples, observations);
        }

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
            let cluster_trial = cluster.get_or_insert_with(|| ClusterTrial::new(node, me, &trial));
            if let Some(verdict) = cluster_trial.evaluate(files, me, &trial).await {
                commit_verdict(node, files, me, &register, &trial, verdict)
                    .instrument(operation::push(number))
                    .await;
            }
        } else {
            cluster = None;
        }
        sleep(TRIAL_POLL_INTERVAL).await;
    }
}

/// Commits the decision to keep or roll back the configuration.
async fn commit_verdict(
    node: &Node,
    files: &Files,
    me: &str,
    register: &Register,
    trial: &Trial,
    verdict: Verdict,
) {
    tracing::info!(?verdict, "cluster: the trial has ended");
    let updated = match verdict {
        Verdict::Keep => register.settled_with(&super::traffic::findings(node, files, me, trial).await),
        Verdict::Undo(reason) => register.rolled_back(&reason),
    };
    // If the commit fails, the trial continues, and the next poll retries it.
    let _ = node.commit(updated.decision(), now() + COMMIT_TIMEOUT).await;
}

/// The leader's supervision of a trial on all nodes that take part in it.
struct ClusterTrial {
    number: u64,
    monitor: TrialMonitor,
    endpoints: Endpoints,
}

impl ClusterTrial {
    fn new(node: &Node, me: &str, trial: &Trial) -> Self {
        let mut endpoints = voter_endpoints(node, me);
        endpoints.retain(|(name, _)| trial.nodes.contains(name));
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
