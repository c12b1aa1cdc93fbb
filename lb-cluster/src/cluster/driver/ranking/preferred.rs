//! Finds the preferred peer that should take over, and confirms that it would keep the VIPs.

use super::Ranking;
use crate::cluster::driver::context::{Context, Local};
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

impl Ranking {
    /// Returns a peer that is preferred over this node as VIP holder, has been healthy for long enough to take over,
    /// and would keep the VIPs.
    pub(in crate::cluster::driver) fn preferred_peer(
        &mut self,
        cx: &mut Context,
        local: Local,
        status: &Status,
    ) -> Option<NodeId> {
        let query = self.order_query.take();
        let peer = self.due_peer(cx, local, status)?;
        let seat = status.seats.iter().find(|seat| seat.node == peer)?;

        let query = query.filter(|query| query.peer == peer);
        let order = query.as_ref().and_then(|query| query.order.get());
        let is_kept =
            order.is_some_and(|order| cx.config.flags.preference.lock().is_kept_by(&seat.member.name, order));
        self.order_query = match query {
            Some(query) if is_kept || since(query.sent) < QUERY_INTERVAL => Some(query),
            _ => query_order(cx, seat),
        };
        is_kept.then_some(peer)
    }

    /// Returns the peer that should take over according to this node's `prefer` order.
    fn due_peer(&self, cx: &Context, local: Local, status: &Status) -> Option<NodeId> {
        let now = since(cx.origin);
        let mut preference = cx.config.flags.preference.lock();
        preference.remember(now, cx.node.preemptions());
        if !preference.may_yield(now, local.holds_vips()) {
            preference.reset();
            return None;
        }

        let healthy: Vec<NodeId> = self
            .reachable_peers(cx, status)
            .filter(|(_, peer)| peer.report.rank == Rank::Healthy)
            .map(|(seat, _)| seat.node)
            .collect();
        let peers = status.seats.iter().map(|seat| Peer {
            node: seat.node,
            name: &seat.member.name,
            fit: healthy.contains(&seat.node),
        });
        preference.better(now, &cx.config.name, peers)
    }
}

fn query_order(cx: &mut Context, seat: &Seat) -> Option<OrderQuery> {
    // Only the main cluster carries management requests.
    let link = match &cx.config.parent {
        Some(parent) => parent.node.get()?.upgrade()?.manager_link(seat.member.clone()),
        None => cx.node.manager_link(seat.member.clone()),
    };
    let group = cx.config.flags.group_vip.get().copied();
    let query = OrderQuery { peer: seat.node, sent: now(), order: Arc::default() };
    let result = Arc::clone(&query.order);
    cx.tasks.spawn(async move {
        if let Some(order) = query_preferred(link, group).await {
            result.get_or_init(|| order);
        }
    });
    Some(query)
}
