//! The challenge records of one order.

use super::Provider;
use super::ledger::{Claim, Ledger};
use crate::{Section, is_stopping};
use haproxy_cfg_parser::Severity;
use lb_wire::clock::unix_seconds;
use lb_wire::process;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Interval at which a waiting order checks that this process is still responsible for it.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Seconds that an order is assumed to need at most, apart from the wait for its records.
const ORDER_TIME: i64 = 1800;

/// Dropping this value has the records removed, however the order ends.
pub(crate) struct Deployment {
    ledger: Rc<Ledger>,
    provider: Arc<Provider>,
    claim: Claim,
    /// Whether the order depends on the leadership. `acme renew` also places orders on followers.
    needs_leadership: bool,
}

impl Deployment {
    pub(crate) fn new(ledger: Rc<Ledger>, provider: Arc<Provider>, needs_leadership: bool) -> Self {
        Self { ledger, provider, claim: Claim::default(), needs_leadership }
    }

    /// Fails if another process or node has taken over the orders.
    pub(crate) fn check_responsibility(&self) -> Result<(), String> {
        if is_stopping() {
            Err("the process is stopping".into())
        } else if self.needs_leadership && !self.ledger.node_may_order() {
            Err("this node is no longer the cluster's leader".into())
        } else {
            Ok(())
        }
    }

    /// Creates the records and waits for `challenge-ready`. `challenges` holds each domain with its TXT value.
    pub(crate) async fn run(
        &self,
        section: &Section,
        certificate: &str,
        challenges: &[(String, String)],
    ) -> Result<(), String> {
        let mut deploying = std::pin::pin!(self.deploy(section, certificate, challenges));
        loop {
            self.check_responsibility()?;
            if let Ok(result) = tokio::time::timeout(CHECK_INTERVAL, &mut deploying).await {
                return result;
            }
        }
    }

    async fn deploy(
        &self,
        section: &Section,
        certificate: &str,
        challenges: &[(String, String)],
    ) -> Result<(), String> {
        let mut records = Vec::new();
        for (domain, value) in challenges {
            records.push(self.provider.locate(domain, value).await?);
        }

        // The leader removes another node's records once their reservation has ended. A leader's own order ends with
        // its leadership, so its successor may remove them at once. A follower's order needs them until it is complete.
        let end =
            (unix_seconds() + ORDER_TIME).saturating_add_unsigned(section.readiness.max_wait().as_secs());
        let reserved_until = if self.needs_leadership { 0 } else { end };
        for record in &records {
            self.ledger.publish(&self.provider, record, &self.claim, reserved_until).await?;
            process::report(
                Severity::Notice,
                &format!("acme: {certificate}: added a TXT record to {}", record.name),
            );
        }

        section.state.pending_records.wait_all(certificate).await;
        section.readiness.wait_for_own(&self.provider, &records).await
    }
}

impl Drop for Deployment {
    fn drop(&mut self) {
        self.ledger.wake();
    }
}
