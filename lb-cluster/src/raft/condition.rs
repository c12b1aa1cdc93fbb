//! Tracks which nodes are healthy enough to hold the VIPs. The leader polls, and each node reports
//! its own health.

use super::network::{Answer, Request, ask};
use super::{Role, Status, Types};
use crate::runtime::{self, now, since};
use crate::state::NodeId;
use crate::transport::{Caller, Link};
use futures_util::future::join_all;
use openraft::RaftMetrics;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};

/// Interval between the leader's health queries, and (below) the timeout of one query.
const EVERY: Duration = Duration::from_secs(1);
const LIMIT: Duration = Duration::from_millis(300);
/// Interval between health queries while the leader itself is unhealthy.
const SOON: Duration = Duration::from_millis(50);
/// Age after which a peer's health report expires.
const FRESH: Duration = Duration::from_millis(2500);
/// Time within which a frequently polled peer detects a fault that affects all nodes at once.
const NOTICED: Duration = Duration::from_millis(300);

/// Shared handle to this node's health and its peers' health reports.
#[derive(Clone, Debug)]
pub(super) struct Conditions {
    /// Time at which this node became unhealthy, or `None` while it is healthy.
    unfit: Arc<watch::Sender<Option<Instant>>>,
    /// Signalled when the leader queries this node's health.
    asked: Arc<Notify>,
    /// Per peer: time of its last healthy report.
    fit: Arc<Mutex<BTreeMap<NodeId, Instant>>>,
}

impl Conditions {
    /// Creates the state of a node that counts as unhealthy until its first self-check.
    pub(super) fn new() -> Self {
        Self { unfit: Arc::new(watch::Sender::new(Some(now()))), asked: Arc::default(), fit: Arc::default() }
    }

    /// Returns whether this node is healthy.
    pub(super) fn own(&self) -> bool {
        self.unfit.borrow().is_none()
    }

    /// Returns this node's health for a leader's query and triggers a refresh for the next query.
    pub(super) fn answer(&self) -> bool {
        self.asked.notify_one();
        self.own()
    }

    /// Waits for a health query from the leader.
    pub(super) async fn asked(&self) {
        self.asked.notified().await;
    }

    /// Sets whether this node is healthy.
    pub(super) fn set_own(&self, fit: bool) {
        self.unfit.send_if_modified(|unfit| {
            let changes = unfit.is_none() != fit;
            if changes {
                *unfit = (!fit).then(now);
            }
            changes
        });
    }

    /// Returns whether `node` has recently reported itself healthy.
    pub(super) fn is_fit(&self, node: NodeId) -> bool {
        self.fit().get(&node).is_some_and(|said| since(*said) < FRESH)
    }

    /// Returns whether `node` is healthy and reported so late enough to have detected any fault
    /// that it shares with this node.
    pub(super) fn is_fitter(&self, node: NodeId) -> bool {
        let unfit = *self.unfit.borrow();
        let said = self.fit().get(&node).copied();
        self.is_fit(node) && unfit.is_none_or(|unfit| said.is_some_and(|said| said >= unfit + NOTICED))
    }

    fn fit(&self) -> MutexGuard<'_, BTreeMap<NodeId, Instant>> {
        self.fit.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, node: NodeId, fit: bool) {
        if fit {
            self.fit().insert(node, now());
        } else {
            self.fit().remove(&node);
        }
    }
}

/// Polls the health of the other non-witness voters whenever this node is the leader.
pub(super) async fn ask_others(
    metrics: WatchReceiverOf<Types, RaftMetrics<Types>>,
    mut roles: WatchReceiverOf<Types, RaftServerMetrics<Types>>,
    caller: Caller,
    conditions: Conditions,
) {
    let mut links: BTreeMap<NodeId, Link> = BTreeMap::new();
    let mut tick = runtime::interval(EVERY);
    let mut unfit = conditions.unfit.subscribe();
    loop {
        tokio::select! {
            biased;
            () = tick.tick() => {}
            Ok(()) = unfit.changed() => {}
            Ok(()) = roles.changed() => {}
        }
        let status = Status::of(&metrics.borrow_watched());
        tick.pace(if status.role == Role::Leader && !conditions.own() { SOON } else { EVERY });
        if status.role != Role::Leader {
            links.clear();
            conditions.fit().clear();
            continue;
        }
        let able = status.seats.into_iter().filter(|seat| seat.voter && !seat.member.witness);
        let questions: Vec<_> = able
            .filter(|seat| seat.node != status.node)
            .map(|seat| {
                let new = || Link::new(caller.clone(), seat.member.clone());
                let mut link = links.remove(&seat.node).unwrap_or_else(new);
                let conditions = &conditions;
                async move {
                    let said = ask(&mut link, Some(seat.node), Request::Condition, LIMIT).await;
                    // Without a response, the previous report stays valid until it expires.
                    if let Ok(Answer::Condition { fit }) = said {
                        conditions.note(seat.node, fit);
                    }
                    (seat.node, link)
                }
            })
            .collect();
        // Rebuilding the map drops the links to removed nodes.
        links = join_all(questions).await.into_iter().collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_says_that_it_is_not_fit_is_not() {
        let conditions = Conditions::new();
        assert!(!conditions.own() && !conditions.is_fit(NodeId(1)));
        conditions.note(NodeId(1), true);
        assert!(conditions.is_fit(NodeId(1)) && !conditions.is_fit(NodeId(2)));
        conditions.note(NodeId(1), false);
        assert!(!conditions.is_fit(NodeId(1)));
    }

    #[test]
    fn another_is_fitter_once_it_would_know_of_the_same_trouble() {
        let conditions = Conditions::new();
        conditions.set_own(true);
        conditions.note(NodeId(1), true);
        assert!(conditions.is_fitter(NodeId(1)), "both are fit");
        conditions.set_own(false);
        conditions.note(NodeId(1), true);
        assert!(conditions.is_fit(NodeId(1)) && !conditions.is_fitter(NodeId(1)));
        conditions.unfit.send_replace(Some(now() - NOTICED));
        conditions.note(NodeId(1), true);
        assert!(conditions.is_fitter(NodeId(1)) && !conditions.is_fitter(NodeId(2)));
    }
}
