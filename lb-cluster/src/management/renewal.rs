//! Tests the credentials that a reload has loaded, so that a wrong secret or certificate cannot isolate the node.

use super::{ANSWER_TIMEOUT, Management, Message, call};
use crate::runtime::sleep;
use crate::status::overview::Description;
use futures_util::future::join_all;
use lb_proxy::change::peers::QueryError;
use std::time::Duration;

/// Pause between two attempts. It is long enough for the nodes to reconnect with the previous credentials.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const PROBLEM: &str = "credentials";

impl Management {
    /// Opens connections with renewed credentials until a peer accepts one. Meanwhile a node without a quorum uses
    /// the previous credentials between the attempts.
    pub(super) async fn verify_renewals(&self) {
        let identity = &self.observer.about.identity;
        let events = &self.observer.events;
        let mut has_failed = false;
        loop {
            identity.unverified_renewal().await;
            let digest = identity.digest();
            // Switch to the renewed credentials.
            identity.select(true);
            let report = self.observer.report();
            let peers = report.nodes.iter().filter(|node| node.name != report.node);
            let answers = join_all(peers.map(async |node| {
                call::<Description>(&mut self.link(&node.name)?, &Message::Describe, ANSWER_TIMEOUT).await
            }))
            .await;

            if answers.is_empty()
                || answers.iter().any(|answer| !matches!(answer, Err(QueryError::Failed(_))))
            {
                identity.confirm(digest);
                events.resolve(PROBLEM, "");
                has_failed = false;
                continue;
            }

            // Report only the second failure, because peers that reload at the same time may not have finished yet.
            if has_failed {
                let errors = answers.iter().filter_map(|answer| answer.as_ref().err());
                let error = errors.map(ToString::to_string).next().unwrap_or_default();
                let text = format!(
                    "no peer accepts the secret or certificate that the last reload has loaded ({error}), so this \
                     node could not rejoin after a restart; restore the file and reload, or reload the other nodes \
                     with theirs."
                );
                events.raise(PROBLEM, "", text);
            }
            has_failed = true;
            // Without a quorum, return to the previous credentials until the next attempt.
            identity.select(report.quorum);
            sleep(RETRY_INTERVAL).await;
        }
    }
}
