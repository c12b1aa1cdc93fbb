//! Replacement of the configuration without a cluster, with the same writer and the same trial.

use super::register::{Trial, Version};
use super::store::check_base;
use super::trial::{TrialMonitor, Verdict};
use super::writer::{ConfigWriter, Order};
use super::{DONE, Files};
use crate::runtime::{now, sleep};
use async_trait::async_trait;
use lb_core::admin::deploy::{ConfigStore, DeployError, Deployment, Selection, Stored};
use lb_core::admin::{ActivePlan, Applied, Authority, Change, Local, Requester};
use lb_core::process::{self, Severity};
use lb_core::timeline;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The authority of a process that is in no cluster.
#[derive(Clone, Default)]
pub struct Standalone {
    files: Files,
    deploying: Arc<tokio::sync::Mutex<()>>,
}

impl Standalone {
    /// Creates the store. Unless `is_writable`, it refuses all changes.
    pub fn new(writer: ConfigWriter, is_writable: bool) -> Self {
        let this = Self::default();
        this.files.attach_writer(writer, is_writable);
        this
    }

    /// Returns `None` if a new worker has taken over, whose servers and traffic this one cannot see.
    async fn watch(&self, trial: &Trial) -> Option<Verdict> {
        let mut monitor = TrialMonitor::new(now());
        while !process::live().stopping.load(Relaxed) {
            let report = [("this node".to_owned(), Some(self.files.condition_in(Some(trial))))];
            if let Some(verdict) = monitor.evaluate(trial, &report, now()) {
                return Some(verdict);
            }
            sleep(POLL_INTERVAL).await;
        }
        None
    }
}

#[async_trait]
impl ConfigStore for Standalone {
    async fn read(&self, selection: Selection) -> Result<Stored, DeployError> {
        self.files.read(selection).await
    }

    async fn check(&self, change: Deployment) -> Result<String, DeployError> {
        self.files.check(change).await
    }

    async fn deploy(&self, mut change: Deployment) -> Result<String, DeployError> {
        let files = &self.files;
        files.require_writable()?;
        let _deploying = self
            .deploying
            .try_lock()
            .map_err(|_| DeployError::Conflict("Another change is still on trial.".into()))?;
        let current = files.fetch(Selection::None).await?.version;
        check_base(&change, current)?;
        // The number of a version that was rolled back is not used again, because a client may have read it.
        let number = current.max(files.version()) + 1;
        let text = files.merge(&mut change).await?;
        let warnings = files.perform(Order::Check(text.clone())).await?;
        let before = files.availability();
        files.staging().results.before = before;
        files.perform(Order::Install(number, text)).await?;
        files.staging().version = number;
        let trial = Trial {
            version: Version { number, ..Version::default() },
            nodes: Vec::new(),
            min_up: change.min_up,
            watch: change.watch,
        };
        match self.watch(&trial).await {
            Some(Verdict::Keep) => Ok(format!("{DONE} {number} runs.\n{warnings}")),
            None => Ok(format!(
                "{DONE} {number} runs in a new worker, and was therefore not watched.\n{warnings}"
            )),
            Some(Verdict::Undo(why)) => {
                files.perform(Order::Restore).await?;
                let text = format!("Rolled back version {number}: {why}");
                process::report(Severity::Warning, &text);
                timeline::record(timeline::Kind::Reload, Severity::Warning, &text);
                Err(DeployError::Rejected(text))
            }
        }
    }
}

#[async_trait]
impl Authority for Standalone {
    async fn propose(
        &self,
        stage: &ActivePlan,
        change: Change,
        by: &Requester,
        deadline: Instant,
    ) -> Applied {
        Local.propose(stage, change, by, deadline).await
    }

    fn begin(&self, stage: &Arc<ActivePlan>) {
        self.files.attach_engine(stage);
    }

    fn config_store(&self) -> Option<Arc<dyn ConfigStore>> {
        Some(Arc::new(self.clone()))
    }
}
