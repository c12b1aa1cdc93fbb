//! A node's configuration as a [`ConfigStore`].

use super::writer::{Order, Report};
use super::{Files, INTERRUPTED, MAX_TEXT, PushRequest};
use async_trait::async_trait;
use lb_core::admin::deploy::{Bundle, ConfigStore, DeployError, Deployment, Selection, Stored};
use lb_core::admin::management;

impl Files {
    pub(super) fn require_writable(&self) -> Result<(), DeployError> {
        const DISABLED: &str =
            "Changing files needs 'shared-config restricted' in the 'global' or 'cluster' section.";
        self.accepts_pushes().then_some(()).ok_or_else(|| DeployError::Disabled(DISABLED.into()))
    }

    pub(super) async fn fetch(&self, selection: Selection) -> Result<Stored, DeployError> {
        if matches!(selection, Selection::Directory(_)) {
            self.require_writable()?;
        }
        match self.call_writer(Order::Fetch(selection)).await.map_err(DeployError::Unavailable)? {
            Report::Stored(stored) => Ok(stored),
            _ => Err(DeployError::Unavailable("unexpected response from the config writer".into())),
        }
    }

    /// Returns the encoded result of `change`. It has the files of all earlier pushes, for a node that missed those.
    pub(super) async fn merge(&self, change: &mut Deployment) -> Result<Vec<u8>, DeployError> {
        let Bundle { config, mut files } = self.fetch(Selection::Pushed).await?.bundle;
        files.append(&mut change.files);
        let bundle = Bundle { config: change.config.take().unwrap_or(config), files };
        let text = management::run(async move { bundle.encode() }).await.map_err(DeployError::Unavailable)?;
        if text.len() > MAX_TEXT {
            return Err(DeployError::Rejected(format!(
                "The file is larger than {MAX_TEXT} bytes, with its pushed files in base64."
            )));
        }
        Ok(text)
    }

    /// Sends an order that responds with warnings.
    pub(super) async fn perform(&self, order: Order) -> Result<String, DeployError> {
        let report = self.call_writer(order).await.map_err(DeployError::Rejected)?;
        Ok(if let Report::Done(warnings) = report { warnings } else { String::new() })
    }
}

pub(super) fn check_base(change: &Deployment, current: u64) -> Result<(), DeployError> {
    let conflict = || {
        DeployError::Conflict(
            "Version mismatch: the configuration has changed since it was read. Nothing was changed.".into(),
        )
    };
    change.base.is_none_or(|base| base == current).then_some(()).ok_or_else(conflict)
}

#[async_trait]
impl ConfigStore for Files {
    async fn read(&self, selection: Selection) -> Result<Stored, DeployError> {
        self.fetch(selection).await
    }

    async fn check(&self, mut change: Deployment) -> Result<String, DeployError> {
        self.require_writable()?;
        self.perform(Order::Check(self.merge(&mut change).await?)).await
    }

    async fn deploy(&self, change: Deployment) -> Result<String, DeployError> {
        self.require_writable()?;
        let (answer, result) = tokio::sync::oneshot::channel();
        self.submit_push(PushRequest { change, answer }).map_err(DeployError::Unavailable)?;
        result.await.map_err(|_| DeployError::Unavailable(format!("{INTERRUPTED}.")))?
    }
}
