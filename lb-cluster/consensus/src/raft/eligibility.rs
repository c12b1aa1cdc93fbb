//! Tracks how well each node could serve the VIPs. The leader polls, and each node reports on
//! itself.

use super::line::Line;
use super::messenger::Messenger;
use super::role_changes::RoleChanges;
use super::{Role, Status, Types};
use crate::messages::rank::{Defects, Fitness, Rank};
use crate::runtime::{self, now, since};
use crate::state::NodeId;
use crate::transport::{Caller, Link};
use futures_util::future::join_all;
use openraft::RaftMetrics;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};

/// Interval at which the leader queries the other nodes about their ability to hold the VIPs.
const QUERY_INTERVAL: Duration = Duration::from_secs(1);
/// Shorter interval at which the leader queries the other nodes while it has to decide which node should
/// hold the VIPs.
const URGENT_QUERY_INTERVAL: Duration = Duration::from_millis(50);
const QUERY_TIMEOUT: Duration = Duration::from_millis(300);
/// Age after which a peer's report on its ability to hold the VIPs is disregarded.
const REPORT_TTL: Duration = Duration::from_millis(2500);

/// A node's report on its own ability to hold the VIPs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SelfReport {
    pub rank: Rank,
    /// Whether the node holds the VIPs without a quorum. Only a two-node cluster (`pair` mode) allows this,
    /// and only while the node can ping a third host, the tie-breaker.
    pub holds_alone: bool,
    /// Whether the node holds the VIPs and its `notify` command, if any, has succeeded.
    pub serving: bool,
    /// The node's faults. `Response::Fitness` carries them in a field of its own.
    #[serde(skip)]
    pub defects: Defects,
}

impl SelfReport {
    pub fn fitness(&self) -> Fitness {
        Fitness::new(self.rank, self.defects)
    }
}

/// A peer's report on its ability to hold the VIPs, with the send time of the query that it answered.
#[derive(Clone, Copy, Debug)]
pub struct PeerReport {
    pub report: SelfReport,
    pub queried: Instant,
}

/// Shared handle to the reports in which this node and its peers state their ability to hold the VIPs.
#[derive(Clone, Debug, Default)]
pub struct Eligibility(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    reports: Mutex<Reports>,
    /// Whether the leader polls at `URGENT_QUERY_INTERVAL`.
    urgent: watch::Sender<bool>,
    /// Notified when this node's report is read, so that its publisher refreshes it.
    queried: Notify,
    /// Notified when a peer's report arrives.
    updated: Notify,
}

#[derive(Debug, Default)]
struct Reports {
    own: SelfReport,
    last_query: Option<Instant>,
    peers: BTreeMap<NodeId, PeerReport>,
}

impl Eligibility {
    /// Stores this node's report on its ability to hold the VIPs. While `urgent` is set and this node is
    /// the leader, it polls its peers for their reports at a shorter interval.
    pub fn publish(&self, own: SelfReport, urgent: bool) {
        self.0.reports.lock().own = own;
        self.0.urgent.send_if_modified(|current| {
            let has_changed = *current != urgent;
            *current = urgent;
            has_changed
        });
    }

    /// Returns this node's report on its ability to hold the VIPs, in response to a peer's query. Also
    /// triggers a refresh of the report, so that the next query gets a newer one.
    pub(super) fn handle_query(&self) -> SelfReport {
        self.0.queried.notify_one();
        let mut reports = self.0.reports.lock();
        reports.last_query = Some(now());
        reports.own
    }

    /// Returns the rank in this node's latest report, and triggers a refresh.
    pub fn own_rank(&self) -> Rank {
        self.own_report().rank
    }

    /// Returns this node's latest report, and triggers a refresh.
    pub fn own_report(&self) -> SelfReport {
        self.0.queried.notify_one();
        self.0.reports.lock().own
    }

    /// Returns the time at which this node last answered the leader's query about its ability to hold the
    /// VIPs.
    pub fn last_query(&self) -> Option<Instant> {
        self.0.reports.lock().last_query
    }

    /// Waits until a peer queries this node's ability to hold the VIPs.
    pub async fn queried(&self) {
        self.0.queried.notified().await;
    }

    /// Waits until a peer's report on its ability to hold the VIPs arrives.
    pub async fn updated(&self) {
        self.0.updated.notified().await;
    }

    /// Returns `node`'s report on its ability to hold the VIPs, unless it has expired. Only the leader
    /// collects these reports.
    pub fn peer(&self, node: NodeId) -> Option<PeerReport> {
        self.0.reports.lock().peers.get(&node).copied().filter(|peer| since(peer.queried) < REPORT_TTL)
    }

    fn record(&self, node: NodeId, report: PeerReport) {
        self.0.reports.lock().peers.insert(node, report);
        self.0.updated.notify_one();
    }
}

/// While this node is the leader, polls the other voters on their ability to hold the VIPs. Skips witnesses,
/// which only vote.
pub(super) async fn poll_peers(
    metrics: WatchReceiverOf<Types, RaftMetrics<Types>>,
    mut roles: RoleChanges,
    caller: Caller,
    eligibility: Eligibility,
    messenger: Messenger,
) {
    let election_timeout = messenger.configured.election_timeout;
    let mut clients: BTreeMap<NodeId, Line> = BTreeMap::new();
    let mut tick = runtime::interval(QUERY_INTERVAL);
    let mut urgent = eligibility.0.urgent.subscribe();
    loop {
        tokio::select! {
            biased;
            () = tick.tick() => {}
            Ok(()) = urgent.changed() => {}
            true = roles.next() => {}
        }

        let status = Status::from_metrics(&metrics.borrow_watched());
        let is_leader = status.role == Role::Leader;
        tick.set_period(if is_leader && *urgent.borrow() { URGENT_QUERY_INTERVAL } else { QUERY_INTERVAL });
        if !is_leader {
            clients.clear();
            eligibility.0.reports.lock().peers.clear();
            continue;
        }

        // A leader that has lost its quorum must stop polling. In a two-node cluster (`pair` mode), the peer
        // does not take over the VIPs while queries keep arriving. A leader that can send but not receive
        // would thus block the failover.
        if status.settled && status.quorum_acked.is_none_or(|acked| since(acked) > election_timeout) {
            continue;
        }

        let mut queries = Vec::new();
        for (node, member) in status.proxy_peers() {
            let connect = || Line::urgent(node, Link::new(caller.clone(), member), messenger.clone());
            let mut client = clients.remove(&node).unwrap_or_else(connect);
            let eligibility = &eligibility;
            queries.push(async move {
                let queried = now();
                // Without a response, the previous report stays valid until it expires.
                if let Some(report) = client.query_eligibility(QUERY_TIMEOUT.max(election_timeout)).await {
                    eligibility.record(node, PeerReport { report, queried });
                }
                (node, client)
            });
        }

        // Rebuilding the map drops the connections to removed nodes.
        clients = join_all(queries).await.into_iter().collect();
        eligibility.0.reports.lock().peers.retain(|node, _| clients.contains_key(node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_unable_until_it_publishes_a_report() {
        let eligibility = Eligibility::default();
        assert_eq!((eligibility.last_query(), eligibility.handle_query().rank), (None, Rank::Unable));
        eligibility.publish(SelfReport { rank: Rank::Degraded, ..SelfReport::default() }, false);
        assert_eq!(eligibility.handle_query().rank, Rank::Degraded);
        assert!(eligibility.last_query().is_some());
    }

    #[test]
    fn peer_reports_are_replaced_and_expire() {
        let eligibility = Eligibility::default();
        let record = |rank, queried| {
            let report = SelfReport { rank, ..SelfReport::default() };
            eligibility.record(NodeId(1), PeerReport { report, queried });
            eligibility.peer(NodeId(1)).map(|peer| peer.report.rank)
        };
        assert_eq!(record(Rank::Healthy, now()), Some(Rank::Healthy));
        assert_eq!(record(Rank::Unable, now()), Some(Rank::Unable));
        assert_eq!(record(Rank::Healthy, now() - REPORT_TTL), None);
        assert!(eligibility.peer(NodeId(2)).is_none());
    }
}
