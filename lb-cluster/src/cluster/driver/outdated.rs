//! Decides whether this node, or the holder's successor, has older files than other nodes.

use super::context::{Context, Local};
use crate::management::query_defects;
use crate::runtime::{now, since, sleep};
use futures_util::future::join_all;
use lb_consensus::raft::{Defects, Error, Node, Seat};
use std::time::Duration;

/// Time for a successor that has just started or reloaded to become current.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns whether this node runs older files than the cluster. Called on every step.
pub(super) fn is_outdated(cx: &Context, local: Local) -> bool {
    // Lacking a very recent change counts only if the node that last held the VIPs has it. While this node holds
    // them, ignore the Raft log, which names an earlier holder if this one has acquired them without a quorum.
    let last_holder = || {
        if local.holds_vips() {
            return None;
        }
        cx.node.replica().look(|state, _| state.last_holder())
    };
    cx.config.main_files().is_some_and(|files| files.is_outdated(last_holder))
}

/// Fails if maintenance would move the VIPs of `holder` to a node that lacks some of its files or state. A node in
/// maintenance ranks below an outdated one, so the ranking does not prevent that move.
pub(super) async fn require_current_successor(node: &Node, holder: &str) -> Result<(), Error> {
    let began = now();
    while let Some(successor) = find_outdated_successor(node, holder).await {
        if since(began) >= SUCCESSOR_TIMEOUT {
            return Err(Error::Settings(format!(
                "The VIPs would move to {successor}, which has older files or state than {holder}. Push the current \
                 files with 'lb cluster push', or see 'lb cluster status'. Nothing was changed."
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns the name of the fittest other node in service, if it is outdated and `holder` is not.
async fn find_outdated_successor(node: &Node, holder: &str) -> Option<String> {
    let status = node.status();
    let mut queries = Vec::new();
    for seat in status.seats.iter().filter(|seat| seat.voter && !seat.member.witness) {
        if !node.replica().look(|state, _| state.in_maintenance(&seat.member.name)) {
            queries.push(defects_of(node, seat, seat.node == status.node));
        }
    }
    let mut reports: Vec<(Defects, String)> = join_all(queries).await.into_iter().flatten().collect();

    let position = reports.iter().position(|(_, name)| name == holder)?;
    let (holder_defects, _) = reports.swap_remove(position);
    // `Defects` compares its fields in the order of the ranking.
    let (defects, successor) = reports.into_iter().min()?;
    (defects.is_outdated && !holder_defects.is_outdated).then_some(successor)
}

/// Returns the defects and the name of a member, or `None` if it does not respond.
async fn defects_of(node: &Node, seat: &Seat, is_local: bool) -> Option<(Defects, String)> {
    let defects = if is_local {
        node.eligibility().own_report().defects
    } else {
        query_defects(node.manager_link(seat.member.clone())).await?
    };
    Some((defects, seat.member.name.clone()))
}
