//! `cluster remove-node`, which first moves the VIPs and the leadership off the node.

use super::command::ResponseFuture;
use super::membership::{require_known_leader, submit};
use super::{CommandError, Observer, Report};
use crate::control::DriverCommand;
use crate::runtime::{now, since, sleep};
use crate::state::NodeId;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const MOVE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum wait for the connections of a node that has handed over its VIPs. `lb cluster` waits 120 s for a response.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Handles `cluster remove-node NAME`.
pub(super) fn remove(observer: &Observer, args: &[String]) -> Result<ResponseFuture, CommandError> {
    let [name] = args else { return Err(CommandError::Expects("a node name")) };
    let report = observer.report();
    require_known_leader(&report)?;

    let known = report.nodes.iter().find(|node| node.name == *name);
    let id = known.and_then(|node| u64::from_str_radix(node.id.as_deref()?, 16).ok());
    let id = id.map(NodeId).ok_or_else(|| CommandError::UnknownNode(name.clone()))?;
    let is_reachable = known.is_some_and(|node| node.reachable != Some(false));
    let holds_vip = report.addresses.iter().any(|vip| vip.holder.as_ref() == Some(name));
    let must_move = report.leader.as_ref() == Some(name) || (is_reachable && holds_vip);
    if must_move {
        require_successor(observer, &report, name)?;
    }

    let observer = observer.clone();
    let name = name.clone();
    Ok(Box::pin(async move {
        if must_move {
            move_vips(&observer, &name).await?;
            remove_after_drain(&observer, &name, id).await
        } else {
            remove_member(&observer, &name, id).await
        }
    }))
}

/// Fails unless the nodes other than `name` can hold the VIPs and form a quorum.
fn require_successor(observer: &Observer, report: &Report, name: &str) -> Result<(), CommandError> {
    let seats = observer.view().ok_or(CommandError::NotRunning)?.status.seats;
    let mut has_successor = false;
    let mut reachable = 0;
    let mut unreachable = Vec::new();
    for node in report.nodes.iter().filter(|node| node.votes && node.name != name) {
        if node.reachable == Some(false) {
            unreachable.push(node.name.as_str());
            continue;
        }
        reachable += 1;
        let is_witness = seats.iter().any(|seat| seat.member.witness && seat.member.name == node.name);
        has_successor |= !is_witness && !node.maintenance;
    }

    if !has_successor {
        return Err(CommandError::RemovesLastCandidate(name.to_owned()));
    }
    if reachable <= unreachable.len() {
        let unreachable = unreachable.join(", ");
        return Err(CommandError::RemovesQuorum { name: name.to_owned(), unreachable });
    }
    Ok(())
}

/// Puts the node `name` into maintenance, and waits for its successors. A timeout restores the previous setting.
async fn move_vips(observer: &Observer, name: &str) -> Result<(), CommandError> {
    let was_in_maintenance = observer.replica.look(|state, _| state.in_maintenance(name));
    let entered = observer.set_maintenance(name, true)?;
    entered.await?;

    let began = now();
    while !is_replaced(&observer.report(), name) {
        if since(began) >= MOVE_TIMEOUT {
            if !was_in_maintenance {
                let left = observer.set_maintenance(name, false)?;
                left.await?;
            }
            return Err(CommandError::NotReplaced(name.to_owned()));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns whether nodes other than `name` lead the cluster and hold all VIPs.
fn is_replaced(report: &Report, name: &str) -> bool {
    let is_other = |node: Option<&str>| node.is_some_and(|node| node != name);
    is_other(report.leader.as_deref())
        && report.holder.as_deref() != Some(name)
        && report.addresses.iter().all(|vip| is_other(vip.holder.as_deref()))
}

/// Repeats the removal, which a new leader refuses while the node drains or until the other nodes have responded.
async fn remove_after_drain(observer: &Observer, name: &str, id: NodeId) -> Result<String, CommandError> {
    let began = now();
    loop {
        let report = observer.report();
        // An attempt can succeed although its response is lost.
        let is_removed = if report.node == name {
            report.removed
        } else {
            report.nodes.iter().all(|node| node.name != name)
        };
        if is_removed {
            return Ok(String::new());
        }

        let result = if is_replaced(&report, name) {
            remove_member(observer, name, id).await
        } else {
            Err(CommandError::NotReplaced(name.to_owned()))
        };
        let Err(cause) = result else { return Ok(String::new()) };
        if since(began) >= DRAIN_TIMEOUT {
            return Err(CommandError::RemovalUnfinished { name: name.to_owned(), cause: Box::new(cause) });
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn remove_member(observer: &Observer, name: &str, id: NodeId) -> Result<String, CommandError> {
    if drains_additional_group(observer, name).await {
        return Err(CommandError::RemovesDrainingNode(name.to_owned()));
    }
    let result = submit(observer, |reply| DriverCommand::Remove(id, reply))?;
    result.await
}

/// Returns whether the node `name` drains connections of an additional VIP group. The leader checks the main group.
async fn drains_additional_group(observer: &Observer, name: &str) -> bool {
    for group in observer.groups.iter() {
        let is_draining = match group.flags.relay_inbox.get() {
            _ if name == observer.about.me.name => group.flags.keeps_connections.load(Relaxed),
            Some(inbox) => inbox.keeps_draining(name).await,
            None => false,
        };
        if is_draining {
            return true;
        }
    }
    false
}
