//! Tracks which nodes are healthy enough to hold the VIPs. The leader polls, and each node reports
//! its own health.

use super::network::{Request, Response, send_request};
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
const QUERY_INTERVAL: Duration = Duration::from_secs(1);
const QUERY_TIMEOUT: Duration = Duration::from_millis(300);
/// Interval between health queries while the leader itself is unhealthy.
const UNHEALTHY_QUERY_INTERVAL: Duration = Duration::from_millis(50);
/// Age after which a peer's health report expires.
const REPORT_TTL: Duration = Duration::from_millis(2500);
/// Time within which a frequently polled peer detects a fault that affects all nodes at once.
const FAULT_DETECTION_TIME: Duration = Duration::from_millis(300);

/// Shared handle to this node's health and its peers' health reports.
#[derive(Clone, Debug)]
pub(super) struct Eligibility {
    /// Time at which this node became unhealthy, or `None` while it is healthy.
    unhealthy_since: Arc<watch::Sender<Option<Instant>>>,
    /// Signalled when the leader queries this node's health.
    queried: Arc<Notify>,
    /// Per peer: time of its last healthy report.
    healthy_peers: Arc<Mutex<BTreeMap<NodeId, Instant>>>,
}

impl Eligibility {
    /// Creates the state of a node that counts as unhealthy until its first self-check.
    pub(super) fn new() -> Self {
        Self {
            unhealthy_since: Arc::new(watch::Sender::new(Some(now()))),
            queried: Arc::default(),
            healthy_peers: Arc::default(),
        }
    }

    /// Returns whether this node is healthy.
    pub(super) fn is_healthy(&self) -> bool {
        self.unhealthy_since.borrow().is_none()
    }

    /// Returns this node's health for a leader's query and triggers a refresh for the next query.
    pub(super) fn handle_query(&self) -> bool {
        self.queried.notify_one();
        self.is_healthy()
    }

    /// Waits for a health query from the leader.
    pub(super) async fn queried(&self) {
        self.queried.notified().await;
    }

    /// Sets whether this node is healthy.
    pub(super) fn set_healthy(&self, fit: bool) {
        self.unhealthy_since.send_if_modified(|unfit| {
            let changes = unfit.is_none() != fit;
            if changes {
                *unfit = (!fit).then(now);
            }
            changes
        });
    }

    /// Returns whether `node` has recently reported itself healthy.
    pub(super) fn is_peer_healthy(&self, node: NodeId) -> bool {
        self.healthy_peers().get(&node).is_some_and(|said| since(*said) < REPORT_TTL)
    }

    /// Returns whether `node` is healthy and reported so late enough to have detected any fault
    /// that it shares with this node.
    pub(super) fn is_peer_healthier(&self, node: NodeId) -> bool {
        let unfit = *self.unhealthy_since.borrow();
        let said = self.healthy_peers().get(&node).copied();
        self.is_peer_healthy(node)
            && unfit.is_none_or(|unfit| said.is_some_and(|said| said >= unfit + FAULT_DETECTION_TIME))
    }

    fn healthy_peers(&self) -> MutexGuard<'_, BTreeMap<NodeId, Instant>> {
        self.healthy_peers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record(&self, node: NodeId, fit: bool) {
        if fit {
            self.healthy_peers().insert(node, now());
        } else {
            self.healthy_peers().remove(&node);
        }
    }
}

/// Polls the health of the other non-witness voters whenever this node is the leader.
pub(super) async fn poll_peer_health(
    metrics: WatchReceiverOf<Types, RaftMetrics<Types>>,
    mut roles: WatchReceiverOf<Types, RaftServerMetrics<Types>>,
    caller: Caller,
    conditions: Eligibility,
) {
    let mut links: BTreeMap<NodeId, Link> = BTreeMap::new();
    let mut tick = runtime::interval(QUERY_INTERVAL);
    let mut unfit = conditions.unhealthy_since.subscribe();
    loop {
        tokio::select! {
            biased;
            () = tick.tick() => {}
            Ok(()) = unfit.changed() => {}
            Ok(()) = roles.changed() => {}
        }
        let status = Status::of(&metrics.borrow_watched());
        tick.set_period(if status.role == Role::Leader && !conditions.is_healthy() {
            UNHEALTHY_QUERY_INTERVAL
        } else {
            QUERY_INTERVAL
        });
        if status.role != Role::Leader {
            links.clear();
            conditions.healthy_peers().clear();
            continue;
        }
        let able = status.seats.into_iter().filter(|seat| seat.voter && !seat.member.witness);
        let queries: Vec<_> = able
            .filter(|seat| seat.node != status.node)
            .map(|seat| {
                let new = || Link::new(caller.clone(), seat.member.clone());
                let mut link = links.remove(&seat.node).unwrap_or_else(new);
                let conditions = &conditions;
                async move {
                    let said =
                        send_request(&mut link, Some(seat.node), Request::Condition, QUERY_TIMEOUT).await;
                    // Without a response, the previous report stays valid until it expires.
                    if let Ok(Response::Condition { fit }) = said {
                        conditions.record(seat.node, fit);
                    }
                    (seat.node, link)
                }
            })
            .collect();
        // Rebuilding the map drops the links to removed nodes.
        links = join_all(queries).await.into_iter().collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unhealthy_report_clears_peer_health() {
        let conditions = Eligibility::new();
        assert!(!conditions.is_healthy() && !conditions.is_peer_healthy(NodeId(1)));
        conditions.record(NodeId(1), true);
        assert!(conditions.is_peer_healthy(NodeId(1)) && !conditions.is_peer_healthy(NodeId(2)));
        conditions.record(NodeId(1), false);
        assert!(!conditions.is_peer_healthy(NodeId(1)));
    }

    #[test]
    fn peer_is_healthier_only_after_fault_detection_time() {
        let conditions = Eligibility::new();
        conditions.set_healthy(true);
        conditions.record(NodeId(1), true);
        assert!(conditions.is_peer_healthier(NodeId(1)), "both nodes are healthy");
        conditions.set_healthy(false);
        conditions.record(NodeId(1), true);
        assert!(conditions.is_peer_healthy(NodeId(1)) && !conditions.is_peer_healthier(NodeId(1)));
        conditions.unhealthy_since.send_replace(Some(now() - FAULT_DETECTION_TIME));
        conditions.record(NodeId(1), true);
        assert!(conditions.is_peer_healthier(NodeId(1)) && !conditions.is_peer_healthier(NodeId(2)));
    }
}
