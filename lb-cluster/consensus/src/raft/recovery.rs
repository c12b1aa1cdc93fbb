//! Disaster recovery (`cluster recover`): a node that has lost its quorum for good becomes a cluster of its
//! own. It then *fences* each former member that returns, by sending it a [`Fence`] notice with the new
//! membership.
//!
//! The recovering node and each fenced node append the new membership to their own Raft log. The entry looks
//! as if a leader had sent it, so the stored format needs no change.
//!
//! Each recovery starts a new *epoch* by raising the Raft term to the next multiple of `TERMS_PER_EPOCH`. A
//! node obeys a notice only if its own membership dates from an earlier epoch.
//!
//! A fenced node cannot help to revive the old cluster. It is no longer a voter, and it refuses to vote for
//! unfenced former members because its log is ahead of theirs.

use super::network::{Request, Response, send_request};
use super::{Error, Listing, Node, Raft, Replica, Status, Types};
use crate::events::Events;
use crate::runtime::{now, since, sleep, sleep_coarse};
use crate::state::{Decision, Member, NodeId, Record};
use crate::transport::{self, Caller, Link};
use futures_util::future::join_all;
use openraft::alias::EntryOf;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::RaftError;
use openraft::raft::AppendEntriesRequest;
use openraft::{EntryPayload, LogId, Membership, RaftMetrics, Vote};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Number of Raft terms reserved for each epoch, the period between two recoveries. Even ten elections per
/// second would take three years to use them up.
const TERMS_PER_EPOCH: u64 = 1_000_000_000;
/// ID of the non-existent leader in whose name recovery appends log entries. Real IDs are never zero.
const FICTITIOUS_LEADER: NodeId = NodeId(0);
/// Interval at which former members are notified that the cluster was recovered without them. It is short, so
/// that restarted former members get the notice before they can elect a leader of their own.
const FENCE_INTERVAL: Duration = Duration::from_millis(100);
const FENCE_TIMEOUT: Duration = Duration::from_millis(250);
/// Time for which a former member that has stopped answering is still reported as running.
const FORMER_MEMBER_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which a node checks whether `cluster recover` has removed members that it must notify.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Number of election timeouts that `recover` waits to be certain that the quorum is lost.
const CONFIRMATION_TIMEOUTS: u32 = 5;

/// Notice to a former member that the cluster was recovered without it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Fence {
    /// Raft term of the log entry that holds the sender's current membership.
    term: u64,
    members: BTreeMap<NodeId, Member>,
}

/// Failure to write a membership directly to the local log.
#[derive(Debug, thiserror::Error)]
pub(super) enum RecoveryError {
    #[error("the log changed in the meantime; try again")]
    LogChanged,
    #[error(transparent)]
    Raft(Box<RaftError<Types>>),
}

fn membership_term(metrics: &RaftMetrics<Types>) -> u64 {
    metrics.membership_config.log_id().as_ref().map_or(0, |id| id.committed_leader_id().term)
}

/// Returns whether the node's cluster has been through a disaster recovery (`cluster recover`), judging by
/// the Raft term of its membership entry.
pub(super) fn is_recovered(metrics: &RaftMetrics<Types>) -> bool {
    membership_term(metrics) >= TERMS_PER_EPOCH
}

impl Node {
    /// Makes this node the only voter, at its configured address. Does nothing if it already is.
    ///
    /// # Errors
    /// Fails if the node is a witness, is not a voter, or still has a quorum.
    pub async fn recover(&self) -> Result<(), Error> {
        let refused = |reason: &str| Err(Error::Settings(format!("{reason} Nothing was changed.")));
        let status = self.status();
        let own = status.seats.iter().find(|seat| seat.node == status.node && seat.voter && !status.removed);
        let Some(own) = own else { return refused("This node is not a member of a cluster.") };
        if own.member.witness {
            return refused("A witness cannot hold VIPs; recover from another node.");
        }
        let me = Member { address: self.caller.me.address, ..own.member.clone() };
        if status.seats.len() == 1 && own.member == me {
            return Ok(());
        }

        // Wait until the loss of the quorum is certain.
        let deadline = now() + self.election_timeout * CONFIRMATION_TIMEOUTS;
        while status.seats.len() > 1 && !self.is_isolated() {
            if now() >= deadline {
                return refused("The cluster has a quorum; use 'cluster remove-node' for failed nodes.");
            }
            sleep(FENCE_INTERVAL).await;
        }

        let term = (self.status().term / TERMS_PER_EPOCH + 1).saturating_mul(TERMS_PER_EPOCH);
        let members = BTreeMap::from([(own.node, me)]);
        let dropped =
            status.seats.iter().filter(|seat| seat.node != own.node).map(|seat| seat.member.clone());
        let earlier = self.replica().look(|state, _| state.former_members());
        let former = Record::FormerMembers(dropped.chain(earlier).collect()).encode();
        let result = force_membership(&self.raft, term, members, Some(former)).await;
        result.map_err(|error| Error::NotCommitted(error.to_string()))
    }
}

/// Handles a notice that the cluster was recovered without this node, by adopting the new membership. Does
/// nothing if this node already belongs to the recovered cluster or to no cluster at all.
pub(super) async fn handle_fence(raft: &Raft, fence: Fence) -> Result<Response, RecoveryError> {
    let metrics = raft.metrics().borrow_watched().clone();
    let is_stale = membership_term(&metrics) / TERMS_PER_EPOCH < fence.term / TERMS_PER_EPOCH;
    let is_empty = metrics.membership_config.log_id().is_none();
    if is_empty {
        // This node has only the name and address of a former member, so the sender must not report it as running.
        return Ok(Response::Ack);
    }
    if !is_stale || fence.members.contains_key(&metrics.id) {
        return Ok(Response::Fenced);
    }

    let term = fence.term.max(metrics.current_term).saturating_add(1);
    force_membership(raft, term, fence.members, None).await?;
    Ok(Response::Fenced)
}

/// Makes `members` the voters without a Raft quorum, by writing a membership entry with term `term` directly
/// to the local log. If `decision` is given, writes it just before that entry and marks both as committed.
async fn force_membership(
    raft: &Raft,
    term: u64,
    members: BTreeMap<NodeId, Member>,
    decision: Option<Decision>,
) -> Result<(), RecoveryError> {
    let vote: openraft::alias::VoteOf<Types> = Vote::new_committed(term, FICTITIOUS_LEADER);
    let prev_log_id = raft.data_metrics().borrow_watched().last_log;
    let should_commit = decision.is_some();
    let mut payloads = Vec::new();
    if let Some(decision) = decision {
        payloads.push(EntryPayload::Normal(decision));
    }
    payloads.push(EntryPayload::Membership(Membership::from(members)));

    let first_index = prev_log_id.map_or(0, |last| last.index + 1);
    let mut entries = Vec::new();
    for (index, payload) in (first_index..).zip(payloads) {
        entries.push(EntryOf::<Types> { log_id: LogId::new(*vote.leader_id(), index), payload });
    }

    let leader_commit = if should_commit { entries.last().map(|entry| entry.log_id) } else { None };
    let request = AppendEntriesRequest { vote, prev_log_id, entries, leader_commit };
    match raft.append_entries(request).await {
        Ok(Ok(_)) => Ok(()),
        Ok(_) => Err(RecoveryError::LogChanged),
        Err(error) => Err(RecoveryError::Raft(Box::new(error))),
    }
}

/// Returns the nodes that a recovery has removed and that have not been added again.
fn members_to_fence(replica: &Replica, listed: &[Member], metrics: &RaftMetrics<Types>) -> Vec<Member> {
    let is_same = |one: &Member, other: &Member| one.name == other.name && one.address == other.address;
    let recorded = replica.look(|state, _| state.former_members());
    let mut former = recorded.clone();

    // After a recovery, also notify configured nodes that the Raft log does not list as former members.
    // This node's log may have been out of date, so they may have joined the old cluster unnoticed.
    if is_recovered(metrics) {
        let unrecorded = listed.iter().filter(|member| !recorded.iter().any(|known| is_same(known, member)));
        former.extend(unrecorded.cloned());
    }

    former.retain(|member| !metrics.membership_config.nodes().any(|(_, current)| is_same(current, member)));
    former
}

/// Keeps notifying the nodes removed by `cluster recover` that they no longer belong to the cluster. Stops
/// notifying a node once it has been added again.
pub(super) async fn fence_former_members(
    raft: Raft,
    caller: Caller,
    replica: Arc<Replica>,
    listing: Listing,
    events: Events,
) {
    let mut links: Vec<(Member, Link)> = Vec::new();
    let mut last_response = now();
    loop {
        let metrics = raft.metrics().borrow_watched().clone();
        let status = Status::from_metrics(&metrics);
        let former = members_to_fence(&replica, &listing.members(), &metrics);
        let has_changed = links.iter().map(|(member, _)| member).ne(&former);
        if has_changed {
            for (member, _) in &links {
                events.resolve("former-member", &member.to_string());
            }
            links = former
                .into_iter()
                .map(|member| (member.clone(), Link::to_former_member(caller.clone(), member)))
                .collect();
        }

        if status.removed || links.is_empty() {
            // Just after a restart, the log entry that lists the former members may not be applied yet. If
            // so, check again soon.
            let is_behind =
                is_recovered(&metrics) && metrics.last_applied.map(|id| id.index) < metrics.last_log_index;
            sleep_coarse(if is_behind && !status.removed { FENCE_INTERVAL } else { IDLE_INTERVAL }).await;
            continue;
        }

        let members = status.seats.iter().map(|seat| (seat.node, seat.member.clone())).collect();
        let fence = Fence { term: membership_term(&metrics), members };
        let sending: Vec<_> = links
            .iter_mut()
            .map(|(_, link)| send_request(link, None, Request::Fence(fence.clone()), FENCE_TIMEOUT))
            .collect();
        let responses = join_all(sending).await;

        for ((member, _), response) in links.iter().zip(responses) {
            let Member { name, address, .. } = member;
            match response {
                Ok(Response::Fenced) => {
                    let text = format!(
                        "the former member {name} at {address} is running, and has been revoked; stop it, or \
                         empty its data-dir and add it again."
                    );
                    events.raise("former-member", &member.to_string(), text);
                    last_response = now();
                }
                // One short timeout does not show that the node has stopped.
                Err(transport::Error::Late(_)) if since(last_response) < FORMER_MEMBER_TIMEOUT => {}
                _ => {
                    events.resolve("former-member", &member.to_string());
                }
            }
        }
        sleep(FENCE_INTERVAL).await;
    }
}
