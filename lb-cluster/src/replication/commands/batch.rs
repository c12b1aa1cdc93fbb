//! Commits the changes of one request as one log entry, so that the loss of the leader cannot separate them.

use super::CommandReplicator;
use crate::state::{Batch, Decision};
use lb_consensus::raft::fits_in_entry;
use lb_proxy::change::{Applied, ChangeBase, CheckChange, CommitError, SettleChange};
use lb_proxy::compile::Plan;
use lb_wire::change::{Change, Requester};
use std::time::Instant;

impl CommandReplicator {
    /// Returns `None`, and commits nothing, if the batch is too large for a log entry.
    pub(super) async fn replicate_batch(
        &self,
        plan: &Plan,
        changes: &[Change],
        by: &Requester,
        deadline: Instant,
    ) -> Result<Option<Applied>, CommitError> {
        let mut parts = self.validate_batch(plan, changes)?.into_iter();
        let Some((change, base)) = parts.next() else { return Ok(Some(Ok(()))) };
        let pending = self.shared.waiting.register();
        let first = self.shared.proposal(&pending, change, base, by);
        let decision = Decision::Batch(Box::new(Batch { first, rest: parts.collect() }));

        if !fits_in_entry(&decision) {
            return Ok(None);
        }
        self.commit_and_wait(decision, deadline).await?;
        Ok(Some(pending.result()))
    }

    /// Returns the changes to propose. Each comes with its base, the hash of the configured value that it overrides.
    fn validate_batch(&self, plan: &Plan, changes: &[Change]) -> Result<Vec<(Change, u64)>, CommitError> {
        let mut parts = Vec::new();
        for (number, change) in changes.iter().enumerate() {
            let change = change.clone().portable(plan).map_err(CommitError::Refused)?;
            let (change, base) = self.stored_form(plan, change);
            let base = change.base_on_new_server(plan, &changes[..number]).unwrap_or(base);
            match change.check(plan) {
                Ok(()) => parts.push((change, base)),
                // The same change was committed through another node.
                Err(_) if self.shared.replica.look(|state, _| state.changes().holds(&change)) => {}
                Err(reason) => return Err(CommitError::Refused(reason)),
            }
        }
        Ok(parts)
    }
}
