//! Stores on a node that serves without a quorum, such as the survivor of a pair.
//!
//! Such a node cannot make a version, but a certificate must not expire while the other nodes are down. The store
//! therefore becomes an edit in place, and the node stores the edited files again once it has a quorum. Until then, the
//! other nodes count as outdated.

use super::compose::{Change, Intent};
use super::log::Log;
use super::push::STORE_WATCH;
use crate::disk::config_file::{Action, Request, Upload};
use crate::disk::writer::{Failure, Order, Report};
use crate::runtime::sleep;
use crate::{Files, Scope};
use lb_proxy::change::deploy::{Accepted, DeployError, Deployment};
use lb_wire::process::Severity;
use std::collections::BTreeSet;
use std::time::Duration;

const QUORUM_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The message in the history for the files that were stored without a quorum.
const HISTORY_MESSAGE: &str = "Stored without a quorum";

impl Files {
    pub(super) fn serves_alone(&self) -> bool {
        self.node().is_some_and(|node| node.eligibility().own_report().holds_alone)
    }

    /// Returns whether a store can be an edit in place. That gets no number, so it cannot protect a change that depends
    /// on its base from a concurrent one.
    pub(super) async fn can_store_alone(&self, upload: &Upload, options: &Deployment) -> bool {
        if options.base.is_none() {
            return true;
        }
        if !options.is_base_optional {
            return false;
        }
        // Only the files that the configuration loads are passed on later.
        let Ok(inventory) = self.inventory().await else { return false };
        upload.files.keys().all(|name| inventory.loaded.contains(name))
    }

    /// Validates, writes and loads `upload`, which has the files of the store `change`, on this node only.
    pub(super) async fn store_alone(
        &self,
        upload: &Upload,
        change: &Change,
    ) -> Result<Accepted, DeployError> {
        let request = Request { action: Action::Store(upload.clone()), force: change.options.force };
        let order = Order::CheckEdit(request.clone());
        let Report::CheckedEdit { warnings, tls_writes } =
            self.call_writer(order).await.map_err(Failure::into_rejection)?
        else {
            return Err(Failure::unexpected_response().into_unavailable());
        };
        if !request.force {
            self.require_valid_tls_files(&tls_writes, &change.intent).await?;
        }

        let names: BTreeSet<String> = request.names().cloned().collect();
        let notes = self.perform(Order::Edit(request)).await?;
        self.staging().results.stored_alone.extend(names);

        let me = self.node_name().unwrap_or_default();
        let report = format!(
            "Stored on {me} only, because it has no quorum. The other nodes get the file when the quorum is back. If \
             {me} restarts before then, repeat the store.\n{warnings}{notes}"
        );
        Ok(Accepted { version: self.version(), report })
    }

    /// Stores this node's own files `names` on all nodes.
    async fn store_installed(&self, names: &BTreeSet<String>) -> Result<(), DeployError> {
        let loaded = self.inventory().await?.loaded;
        let installed = names & &loaded;
        if installed.is_empty() {
            return Ok(());
        }
        let upload = Upload { scope: Scope { installed, ..Scope::default() }, ..Upload::default() };
        let options =
            Deployment { watch: STORE_WATCH, message: HISTORY_MESSAGE.to_owned(), ..Deployment::default() };
        self.store().submit(Change { intent: Intent::Store(upload), options }).await.map(drop)
    }
}

/// Passes the files that were stored without a quorum on to the other nodes, until the future is dropped.
pub(crate) async fn complete_stores(log: &Log, files: &Files) {
    loop {
        sleep(QUORUM_POLL_INTERVAL).await;
        let is_complete = files.staging().results.stored_alone.is_empty();
        if is_complete || files.serves_alone() {
            continue;
        }
        // A version that this node has missed comes first, because it may have a later store of the same file.
        if log.catch_up(files).await.is_err() || files.is_on_trial() {
            continue;
        }

        let names = std::mem::take(&mut files.staging().results.stored_alone);
        let result = files.store_installed(&names).await;
        match result {
            Ok(()) => {}
            Err(_) if log.role().is_none() => files.staging().results.stored_alone.extend(names),
            Err(error) => {
                let names = crate::join_names(&Vec::from_iter(names));
                let text = format!("cannot pass {names} on to the other nodes; repeat the store. {error}");
                files.0.events.record(Severity::Warning, text);
            }
        }
    }
}
