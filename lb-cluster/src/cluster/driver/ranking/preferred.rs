//! Finds the preferred peer that should take over, and confirms that it would keep the VIPs.

use super::super::Driver;
use crate::management::query_preferred;
use crate::runtime::{now, since};
use crate::state::NodeId;
use lb_consensus::raft::{Rank, Seat, Status};
use lb_vip::Peer;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Interval between queries to a peer that would not keep the VIPs. Exceeds the timeout of a query.
const QUERY_INTERVAL: Duration = Duration::from_secs(1);

/// A query for a peer's own `prefer` order.
pub(super) struct OrderQuery {
    peer: NodeId,
    sent: Instant,
    order: Arc<OnceLock<Vec<String>>>,
}

impl Driver {
    /// Returns a peer that is preferred over this node as VIP holder, has been healthy for long enough to take over,
    /// and would keep the VIPs.
    pub(super) fn preferred_peer(&mut self, status: &Status) -> Option<NodeId> {
        let query = self.ranking.order_query.take();
        let peer = self.due_peer(status)?;
        let seat = status.seats.iter().find(|seat| seat.node == peer)?;

        let query = query.filter(|query| query.peer == peer);
        let order = query.as_ref().and_then(|query| query.order.get());
        let is_kept = order
            .is_some_and(|order| self.config.flags.preference.lock().is_kept_by(&seat.member.name, order));
        self.ranking.order_query = match query {
            Some(query) if is_kept || since(query.sent) < QUERY_INTERVAL => Some(query),
            _ => self.query_order(seat),
        };
        is_kept.then_some(peer)
    }

    /// Returns the peer that should take over according to this node's `prefer` order.
    fn due_peer(&self, status: &Status) -> Option<NodeId> {
        let now = since(self.origin);
        let mut preference = self.config.flags.preference.lock();
        preference.remember(now, self.node.preemptions());
        if !preference.may_yield(now, self.holds_vips()) {
            preference.reset();
            return None;
        }

        let healthy: Vec<NodeId> = self
            .reachable_peers(status)
            .filter(|(_, peer)| peer.report.rank == Rank::Healthy)
            .map(|(seat, _)| seat.node)
            .collect();
        let peers = status.seats.iter().map(|seat| Peer {
            node: seat.node,
            name: &seat.member.name,
            fit: healthy.contains(&seat.node),
        });
        preference.better(now, &self.config.name, peers)
    }

    fn query_order(&mut self, seat: &Seat) -> Option<OrderQuery> {
        // Only the main cluster carries management requests.
        let link = match &self.config.parent {
            Some(parent) => parent.node.get()?.upgrade()?.manager_link(seat.member.clone()),
            None => self.node.manager_link(seat.member.clone()),
        };
        let group = self.config.flags.group_vip.get().copied();
        let query = OrderQuery { peer: seat.node, sent: now(), order: Arc::default() };
        let result = Arc::clone(&query.order);
        self.tasks.spawn(async move {
            if let Some(order) = query_preferred(link, group).await {
                result.get_or_init(|| order);
            }
        });
        Some(query)
    }
}
