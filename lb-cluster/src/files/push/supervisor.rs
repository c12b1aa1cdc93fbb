//! Leader task that monitors a pushed configuration during its trial period, then keeps it or rolls it
//! back.

use super::endpoint::{Endpoints, send_request, voter_endpoints};
use super::{COMMIT_TIMEOUT, POLL_INTERVAL};
use crate::control::View;
use crate::files::Files;
use crate::files::trial::{TrialMonitor, Verdict};
use crate::messages::config::{ConfigRequest, ConfigResponse};
use crate::raft::{Node, Role};
use crate::runtime::{now, sleep};
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Interval at which the leader polls the nodes while it monitors a pushed configuration.
const TRIAL_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// While this node is the leader, monitors each pushed configuration during its trial period and commits
/// the decision to keep it or roll it back.
pub(in crate::files) async fn supervise_trials(
    node: &Arc<Node>,
    files: &Files,
    me: &str,
    mut view: watch::Receiver<Option<View>>,
) {
    let mut bench: Option<(u64, TrialMonitor, Endpoints)> = None;
    let Some((replica, _)) = files.0.place.get() else { return };
    let mut places = replica.places();
    loop {
        let register = files.register();
        let Some(trial) = register.trial.clone() else {
            bench = None;
            if places.changed().await.is_err() {
                return;
            }
            sleep(POLL_INTERVAL).await;
            continue;
        };
        let leads = view
            .borrow_and_update()
            .as_ref()
            .is_some_and(|view| view.status.role == Role::Leader && view.quorum);
        if !leads {
            bench = None;
            sleep(TRIAL_POLL_INTERVAL).await;
            continue;
        }
        let number = trial.version.number;
        let (_, bench, endpoints) = match &mut bench {
            Some(known) if known.0 == number => known,
            other => {
                let mut endpoints = voter_endpoints(node, me);
                endpoints.retain(|(name, _)| trial.nodes.contains(name));
                other.insert((number, TrialMonitor::new(now()), endpoints))
            }
        };
        let told = join_all(endpoints.iter_mut().map(async |(name, endpoint)| {
            let told = send_request(files, me, endpoint, ConfigRequest::State).await;
            let condition = match told {
                Ok(ConfigResponse::State(condition)) => Some(condition),
                _ => None,
            };
            (name.clone(), condition)
        }));
        let next = match bench.evaluate(&trial, &told.await, now()) {
            Some(Verdict::Keep) => Some(register.settled()),
            Some(Verdict::Undo(why)) => Some(register.taken_back(&why)),
            None => None,
        };
        if let Some(next) = next {
            // Commit the decision to keep or roll back the configuration. If the commit fails, the next
            // iteration retries it.
            let _ = node.agree(next.decision(), now() + COMMIT_TIMEOUT).await;
        }
        sleep(TRIAL_POLL_INTERVAL).await;
    }
}
