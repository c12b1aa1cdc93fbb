//! Task on every node that assesses its own traffic while a version is on trial. The leader polls the result.

use super::log::Log;
use super::push::send_request;
use crate::Files;
use crate::messages::config::{CHUNK_SIZE, ConfigRequest, ConfigResponse, TrafficNote, TrafficReport};
use crate::register::Trial;
use crate::runtime::{now, since, sleep, timeout};
use crate::trial::availability::Availability;
use crate::trial::listeners;
use crate::trial::reach::{ChangeScope, Hashes};
use crate::trial::traffic::{Assessment, Baseline, assess};
use futures_util::future::join_all;
use lb_engine::admin::management;
use lb_engine::status::change;
use lb_proxy::change::ActivePlan;
use lb_proxy::change::deploy::RollbackOn;
use std::sync::Arc;
use std::time::Duration;

/// Interval between the samples of the status during a trial.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// Time by which a suspected loss can prolong a trial. It is enough to establish a hang.
const MAX_EXTENSION: Duration = Duration::from_secs(30);
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// Assesses the traffic of each trial until the future is dropped.
pub(crate) async fn observe_trials(log: &Log, files: &Files, me: &str) {
    let mut commits = log.commits(files);
    loop {
        match files.register().trial {
            Some(trial) if files.version() == trial.version.number => observe(log, files, me, &trial).await,
            Some(_) => sleep(SAMPLE_INTERVAL / 10).await,
            None if commits.changed().await.is_err() => return,
            // A burst of commits needs only one look at the register.
            None => sleep(SAMPLE_INTERVAL / 10).await,
        }
    }
}

/// Assesses the traffic for as long as this node runs the version of `trial`, and that lasts.
async fn observe(log: &Log, files: &Files, me: &str, trial: &Trial) {
    let number = trial.version.number;
    let began = now();
    files.find_reach(number).await;

    loop {
        sleep(SAMPLE_INTERVAL).await;
        let is_running = files.register().trial.is_some_and(|running| running.version.number == number);
        if !is_running || files.version() != number {
            return;
        }
        // A node that has restarted has lost its baseline.
        if files.baseline_of(number).is_none() {
            let baselines = baselines_of_peers(log, files, me, trial).await;
            files.staging().results.baseline =
                baselines.into_iter().find(|baseline| baseline.reach.is_some());
        }

        let mut assessment = files.assess_traffic(trial).await.unwrap_or_default();
        assessment.is_undecided &= since(began) < Duration::from_secs(trial.watch) + MAX_EXTENSION;
        if let Some(reason) = &assessment.failure {
            files.reject(number, reason);
        }
        files.staging().assessment = (number, assessment);
    }
}

/// Records the state of the servers and the traffic, just before the version of `trial` is installed.
pub(super) async fn save_baseline(log: &Log, files: &Files, me: &str, trial: &Trial) {
    let others = baselines_of_peers(log, files, me, trial).await;
    let Some(mut baseline) = files.current_baseline(trial.version.number).await else { return };
    for other in others {
        baseline.add_traffic(other.traffic);
    }
    files.staging().results.baseline = Some(baseline);
    log.save_baseline(files).await;
}

async fn baselines_of_peers(log: &Log, files: &Files, me: &str, trial: &Trial) -> Vec<Baseline> {
    let mut peers = log.voters(me);
    peers.retain(|(name, _)| name != me && trial.includes(name));
    let requests = peers.iter_mut().map(async |(_, endpoint)| {
        let request = send_request(files, me, endpoint, ConfigRequest::Observations(trial.version.number));
        let Ok(Ok(ConfigResponse::Piece(Some(bytes)))) = timeout(PEER_TIMEOUT, request).await else {
            return None;
        };
        serde_json::from_slice(&bytes).ok()
    });
    join_all(requests).await.into_iter().flatten().collect()
}

impl Files {
    /// Calls `read` on the management thread, because it may take long. Returns `None` without a running proxy.
    async fn with_engine<T: Send + 'static>(
        &self,
        read: impl FnOnce(&ActivePlan) -> Option<T> + Send + 'static,
    ) -> Option<T> {
        let active_plan = Arc::clone(self.0.active_plan.get()?);
        management::runtime().ok()?.spawn(async move { read(&active_plan) }).await.ok()?
    }

    async fn current_baseline(&self, version: u64) -> Option<Baseline> {
        let baseline = self.with_engine(move |active_plan| {
            let plan = active_plan.plan();
            let traffic = change::begin(active_plan)?;
            Some(Baseline {
                version,
                servers: Availability::read(&plan),
                listeners: listeners::used(&plan, &traffic),
                hashes: Hashes::new(&plan),
                reach: None,
                traffic,
            })
        });
        baseline.await
    }

    /// Makes the status forget the losses of a version that has been rolled back.
    pub(super) async fn forget_losses(&self) {
        self.with_engine(change::undo).await;
    }

    pub(super) fn baseline_of(&self, version: u64) -> Option<Baseline> {
        self.staging().results.baseline.as_ref().filter(|baseline| baseline.version == version).cloned()
    }

    /// Completes the baseline with the sections that `version`, which is running, has changed.
    async fn find_reach(&self, version: u64) {
        let Some(Baseline { hashes, reach: None, .. }) = self.baseline_of(version) else { return };
        let reach = self
            .with_engine(move |active_plan| Some(ChangeScope::between(&hashes, &active_plan.plan())))
            .await;
        if let Some(baseline) = &mut self.staging().results.baseline {
            baseline.reach = reach;
            baseline.hashes = Hashes::default();
        }
    }

    /// Returns `None` without a baseline.
    async fn assess_traffic(&self, trial: &Trial) -> Option<Assessment> {
        let Baseline { traffic, listeners, reach, .. } = self.baseline_of(trial.version.number)?;
        let trial = trial.clone();
        let assessment = self.with_engine(move |active_plan| {
            let after = change::observe(active_plan, &traffic)?;
            let removed_listeners = listeners::removed(&listeners, &active_plan.plan());
            Some(assess(&trial, &traffic, &after, &reach?, &removed_listeners))
        });
        assessment.await
    }

    /// Encodes the baseline of `version` for a peer, if necessary without the clients.
    pub(crate) async fn encode_baseline(&self, version: u64) -> Option<Vec<u8>> {
        let mut baseline = match self.baseline_of(version) {
            Some(baseline) => baseline,
            None if self.version() < version => self.current_baseline(version).await?,
            None => return None,
        };
        // These may depend on the node's environment.
        baseline.hashes = Hashes::default();
        baseline.listeners.clear();
        let encode =
            |baseline: &Baseline| serde_json::to_vec(baseline).ok().filter(|bytes| bytes.len() <= CHUNK_SIZE);
        encode(&baseline).or_else(|| {
            baseline.traffic.ports.clear();
            encode(&baseline)
        })
    }

    /// Returns whether this node cannot yet tell that the traffic allows the version of `trial`.
    pub(crate) fn is_traffic_undecided(&self, trial: &Trial) -> bool {
        let (assessed, assessment) = &self.staging().assessment;
        trial.rollback_on() != RollbackOn::None
            && (*assessed != trial.version.number || assessment.is_undecided)
    }

    /// Returns the notes on version `number`, with the number of requests that it has had.
    pub(crate) fn traffic_report(&self, number: u64) -> TrafficReport {
        let staging = self.staging();
        let (assessed, assessment) = &staging.assessment;
        let mut report =
            if *assessed == number { assessment.report.clone() } else { TrafficReport::default() };
        let (installed, file_notes) = &staging.results.notes;
        if *installed == number {
            report.notes.splice(..0, file_notes.iter().cloned().map(TrafficNote::Other));
        }
        report
    }
}
