//! Stops counting the connections of a previous holder in this node's stick tables.

use super::context::Context;
use crate::replication::tables::TableReplicator;
use crate::runtime::timeout;
use crate::state::NodeId;
use lb_consensus::raft::Status;
use std::sync::Weak;
use std::time::Duration;

/// Time after a move of the VIPs in which the previous holder must respond, or its connections stop counting.
const PREVIOUS_HOLDER_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct PreviousHolder {
    /// The node that held the VIPs last, as of the previous step.
    last_holder: Option<NodeId>,
}

impl PreviousHolder {
    /// Stops counting the connections of the previous holder once the VIPs have moved, unless it still responds. This
    /// covers the nodes that serve other addresses, and a holder that has exited after releasing the VIPs.
    pub(super) fn watch(&mut self, cx: &mut Context, status: &Status) {
        let holder = cx.node.replica().look(|state, _| state.last_holder());
        let previous = std::mem::replace(&mut self.last_holder, holder);
        if let Some(previous) = previous
            && Some(previous) != holder
            && let Some((tables, peer)) = table_peer(cx, status, &status.name(previous))
        {
            let tables = tables.clone();
            cx.tasks.spawn(async move {
                if timeout(PREVIOUS_HOLDER_TIMEOUT, tables.catch_up_with(peer)).await.is_err() {
                    tables.discount_connections(peer);
                }
            });
        }
    }
}

/// Stops counting the connections of the peer `name` in this node's stick tables, because their clients are about
/// to be reset and to reconnect here. A peer that is still running sends its counts again.
pub(super) fn discount_connections(cx: &Context, status: &Status, name: &str) {
    if let Some((tables, peer)) = table_peer(cx, status, name) {
        tables.discount_connections(peer);
    }
}

/// Returns the replication of the tables, and the ID that the peer `name` has in it.
fn table_peer<'a>(cx: &'a Context, status: &Status, name: &str) -> Option<(&'a TableReplicator, NodeId)> {
    let find = |status: &Status| {
        let seat = status.seats.iter().find(|seat| seat.member.name == name && seat.node != status.node)?;
        Some(seat.node)
    };
    // The main cluster replicates the tables, and its node IDs differ from those of an additional VIP group.
    let (tables, peer) = match &cx.config.parent {
        Some(parent) => {
            let main = parent.node.get().and_then(Weak::upgrade);
            (&parent.replication, main.and_then(|main| find(&main.status())))
        }
        None => (&cx.config.replication, find(status)),
    };
    Some((tables, peer?))
}
