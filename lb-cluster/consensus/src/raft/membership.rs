//! Membership changes. The leader performs them; a follower forwards them to the leader.

use super::network::{Request, Response, send_request};
use super::node::COMMIT_TIMEOUT;
use super::relay_inbox::RelayInbox;
use super::{Error, Raft, Role, Seat, Status, Types};
use crate::runtime::{since, sleep, timeout};
use crate::state::{Member, NodeId};
use crate::transport::{Caller, Link};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{ChangeMembers, EntryPayload, Membership, Precondition, RaftMetrics, RaftTypeConfig};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Time allowed for a new node to copy the log and become a voter.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// Time for which the cluster may stay in joint consensus before the leader assumes that the membership
/// change was interrupted and completes it.
const JOINT_CONSENSUS_GRACE: Duration = Duration::from_millis(500);

/// Adds `member` as a voter, replacing any voter or learner of the same name. Leader only.
pub(super) async fn admit(raft: &Raft, caller: &Caller, member: Member) -> Result<NodeId, Error> {
    let mut link = Link::new(caller.clone(), member.clone());
    let info = match send_request(&mut link, None, Request::NodeInfo, COMMIT_TIMEOUT).await {
        Ok(Response::NodeInfo(info)) => info,
        Ok(_) => return Err(not_committed("unexpected response type")),
        Err(error) => return Err(not_committed(format!("{}: {error}", member.name))),
    };

    let seats = Status::from_metrics(&raft.metrics().borrow_watched()).seats;
    // The node being added must have no Raft state or already be a member. It can already be a member if an
    // earlier attempt to add it was interrupted by a leader change while it was still a learner.
    if !info.empty && seats.iter().all(|seat| seat.node != info.node) {
        return Err(not_committed(format!(
            "{} belongs to another cluster or was removed; empty its data-dir first",
            member.name
        )));
    }

    let is_replaced = |seat: &Seat| seat.member.name == member.name && seat.node != info.node;
    let other_voters = seats.iter().filter(|seat| seat.voter && !is_replaced(seat));
    let mut voters: BTreeSet<_> = other_voters.map(|seat| seat.node).collect();
    voters.insert(info.node);
    let replaced_learners: Vec<NodeId> =
        seats.iter().filter(|seat| !seat.voter && is_replaced(seat)).map(|seat| seat.node).collect();

    let change = async {
        for learner in replaced_learners {
            remove_learner(raft, learner).await?;
        }
        raft.add_learner(info.node, member, true).await.map_err(convert_write_error)?;
        raft.change_membership(ChangeMembers::ReplaceAllVoters(voters), false)
            .await
            .map_err(convert_write_error)
    };

    match timeout(CATCH_UP_TIMEOUT, change).await {
        Ok(result) => result.map(|_| info.node),
        Err(_) => Err(not_committed(format!(
            "the membership change did not complete within {} s",
            CATCH_UP_TIMEOUT.as_secs()
        ))),
    }
}

/// Returns the reason why removing `node` would leave the cluster unable to operate, or `None` if the
/// removal is safe.
fn removal_hazard(status: &Status, node: NodeId, election_timeout: Duration) -> Option<String> {
    let remaining: Vec<&Seat> = status.seats.iter().filter(|seat| seat.voter && seat.node != node).collect();
    let is_reachable = |seat: &Seat| {
        seat.node == status.node
            || status.acked.get(&seat.node).is_some_and(|at| since(*at) < election_timeout * 2)
    };
    let (reachable, down): (Vec<&Seat>, Vec<&Seat>) = remaining.iter().partition(|seat| is_reachable(seat));

    let name = status.name(node);
    if reachable.len() <= down.len() {
        let down: Vec<&str> = down.iter().map(|seat| seat.member.name.as_str()).collect();
        return Some(format!("without {name} there would be no quorum; unreachable: {}", down.join(", ")));
    }
    if reachable.iter().all(|seat| seat.member.witness) {
        return Some(format!("without {name} no reachable node could hold the VIPs"));
    }
    None
}

/// Removes a voter or learner, unless that would leave the cluster unable to operate, or end the connections that
/// the node is draining. Must be called on the leader.
pub(super) async fn remove(
    raft: &Raft,
    node: NodeId,
    relays: &RelayInbox,
    election_timeout: Duration,
) -> Result<(), Error> {
    let name = Status::from_metrics(&raft.metrics().borrow_watched()).name(node);
    if relays.keeps_draining(&name).await {
        return Err(not_committed(format!(
            "{name} is still draining connections; wait until they have ended, or stop lb on {name} first"
        )));
    }

    let status = Status::from_metrics(&raft.metrics().borrow_watched());
    if status.role == Role::Leader
        && let Some(hazard) = removal_hazard(&status, node, election_timeout)
    {
        return Err(not_committed(hazard));
    }

    let is_learner = status.seats.iter().any(|seat| seat.node == node && !seat.voter);
    let change =
        async { if is_learner { remove_learner(raft, node).await } else { remove_voter(raft, node).await } };
    match timeout(COMMIT_TIMEOUT, change).await {
        Ok(result) => result,
        Err(_) => Err(not_committed(format!("no quorum within {} s", COMMIT_TIMEOUT.as_secs()))),
    }
}

async fn remove_voter(raft: &Raft, node: NodeId) -> Result<(), Error> {
    announce_removal(raft, node).await?;
    let change = ChangeMembers::RemoveVoters(BTreeSet::from([node]));
    raft.change_membership(change, false).await.map_err(convert_write_error)?;
    Ok(())
}

/// Removes a learner, which an interrupted [`admit`] leaves behind. openraft's changes of the voters keep all learners.
async fn remove_learner(raft: &Raft, node: NodeId) -> Result<(), Error> {
    let change = ChangeMembers::RemoveNodes(BTreeSet::from([node]));
    raft.change_membership(change, false).await.map_err(convert_write_error)?;
    Ok(())
}

/// Commits a joint configuration, from which `node` learns of its removal. Left to itself, openraft would skip that
/// step and stop replicating to the node at once.
async fn announce_removal(raft: &Raft, node: NodeId) -> Result<(), Error> {
    let current = raft.metrics().borrow_watched().membership_config.clone();
    let [voters] = &current.membership().get_joint_config()[..] else { return Ok(()) };
    let nodes: BTreeMap<_, _> = current.nodes().map(|(id, member)| (*id, member.clone())).collect();
    let mut remaining = voters.clone();
    remaining.remove(&node);
    let joint = Membership::new(vec![voters.clone(), remaining], nodes).map_err(not_committed)?;
    let is_unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *current.log_id() };
    let entry = raft
        .append_membership(joint, EntryPayload::Blank, [is_unchanged])
        .await
        .map_err(convert_write_error)?
        .log_id;

    let has_entry = |metrics: &RaftMetrics<Types>| {
        metrics
            .replication
            .as_ref()
            .and_then(|matched| matched.get(&node))
            .is_none_or(|id| *id >= Some(entry))
    };
    // Give the node time to receive the entry. If it is down, the wait times out and the removal proceeds.
    let _ = raft.wait(Some(JOINT_CONSENSUS_GRACE / 2)).metrics(has_entry, "removal").await;
    Ok(())
}

/// Completes a membership change that a crash or a timeout has left in joint consensus. Until then, every
/// election needs a majority of both the old and the new voters.
pub(super) async fn complete_interrupted_changes(raft: Raft) {
    let mut changes = raft.server_metrics();
    let pending_joint_entry = || {
        let metrics = raft.server_metrics().borrow_watched().clone();
        let is_joint = metrics.membership_config.membership().get_joint_config().len() > 1;
        if is_joint && metrics.state.is_leader() { *metrics.membership_config.log_id() } else { None }
    };

    loop {
        if let Some(entry) = pending_joint_entry() {
            sleep(JOINT_CONSENSUS_GRACE).await;
            if pending_joint_entry() == Some(entry) {
                // Proposing an empty membership change makes openraft leave joint consensus and switch to
                // the new set of voters. If that fails, the enclosing loop tries again.
                let change = raft.change_membership(ChangeMembers::AddVoterIds(BTreeSet::new()), false);
                let _ = timeout(COMMIT_TIMEOUT, change).await;
            }
        } else if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the leader if it is another node.
pub(super) fn remote_leader(status: &Status) -> Option<&Seat> {
    if status.role == Role::Leader {
        return None;
    }
    status.seats.iter().find(|seat| Some(seat.node) == status.leader)
}

/// Forwards a membership change to `leader`. Returns the ID of the node that was added or removed.
pub(super) async fn forward(caller: &Caller, leader: &Seat, request: Request) -> Result<NodeId, Error> {
    let mut link = Link::new(caller.clone(), leader.member.clone());
    let name = &leader.member.name;
    match send_request(&mut link, Some(leader.node), request, CATCH_UP_TIMEOUT + 2 * COMMIT_TIMEOUT).await {
        Ok(Response::MembershipChanged(node)) => Ok(node),
        Ok(Response::Failed(reason)) => Err(not_committed(reason)),
        Ok(_) => Err(not_committed("unexpected response type")),
        Err(error) => Err(not_committed(format!("{name}: {error}"))),
    }
}

/// Converts the result of a membership change into the response that the leader sends to the follower that
/// forwarded it.
pub(super) fn response(result: Result<NodeId, Error>) -> Response {
    match result {
        Ok(node) => Response::MembershipChanged(node),
        Err(Error::NotCommitted(reason)) => Response::Failed(reason),
        Err(error) => Response::Failed(error.to_string()),
    }
}

/// Converts openraft's error, whose text for a missing leader means nothing to an operator.
fn convert_write_error<C: RaftTypeConfig>(error: RaftError<C, ClientWriteError<C>>) -> Error {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(to)) => {
            not_committed(if to.leader_id.is_some() {
                "the leader has changed"
            } else {
                "there is no leader"
            })
        }
        error => not_committed(error),
    }
}

fn not_committed(reason: impl std::fmt::Display) -> Error {
    Error::NotCommitted(reason.to_string())
}
