//! Preserves Raft's safety when a node's data directory has been restored from an older copy.
//!
//! Such a node has forgotten votes and log entries, and cannot detect that alone. Every starting node therefore
//! *surveys* its peers for their votes and for the entries that are committed or that it has acknowledged. The
//! highest vote and log position reported are its *floor*. The node rejects leaders and candidates with a lower vote,
//! and candidates, including itself, with a shorter log. Raft allows any node to reject these, so the floor is harmless
//! on a node that has lost nothing.
//!
//! For example, A and B have committed entry 8, which C lacks. B is then restored from a backup that ends at entry 5.
//! Without a floor, B could elect C, and entry 8 would be lost.

use super::network::{Request, Response, send_request};
use super::node::LeaderContact;
use super::{Raft, Status, Types};
use crate::events::Events;
use crate::runtime::{sleep, timeout};
use crate::simulation::{is_rule_disabled, rule};
use crate::state::{Member, NodeId};
use crate::transport::{Caller, Error, Link};
use futures_util::future::{join, join_all};
use lb_wire::process::Severity;
use openraft::alias::{LogIdOf, VoteOf};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteResponse;
use openraft::{RaftMetrics, Vote};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

pub(super) type LogPosition = Option<LogIdOf<Types>>;

/// A peer's answer to a survey. Field order is part of the wire format.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Survey {
    vote: VoteOf<Types>,
    committed: LogPosition,
    /// The last entry that the surveying node has acknowledged, if the peer is the leader.
    acknowledged: LogPosition,
}

impl Survey {
    /// Builds this node's response to the survey by `peer`.
    pub(super) fn for_peer(metrics: &RaftMetrics<Types>, peer: &Member) -> Self {
        // While a reinstalled node replaces its predecessor, two members have the same name.
        let members = metrics.membership_config.nodes().filter(|(_, member)| member.name == peer.name);
        let matched = members.filter_map(|(node, _)| *metrics.replication.as_ref()?.get(node)?);
        let committed = metrics.cluster_committed.max(metrics.last_applied);
        Self { vote: metrics.vote, committed, acknowledged: matched.min() }
    }

    /// Returns whether the surveying node has acknowledged entries beyond `last_log`, the end of its log.
    fn shows_lost_entries(&self, last_log: LogPosition) -> bool {
        self.acknowledged.map(|id| id.index) > last_log.map(|id| id.index)
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Minimum {
    /// The highest vote reported, with its `committed` flag cleared. openraft ranks a committed vote above the same
    /// uncommitted one, so with the flag the floor would reject the vote request of that election's winner.
    vote: Option<VoteOf<Types>>,
    log: LogPosition,
}

/// The lowest vote and log position that this node accepts from a leader or candidate.
#[derive(Debug, Default)]
pub(super) struct Floor {
    minimum: Mutex<Minimum>,
    has_survey_ended: AtomicBool,
    /// Not a `watch` channel, which wakes its receivers in an order that the simulator cannot replay.
    survey_ended: Notify,
}

/// Returns whether the simulator has disabled the floor, to prove that its checks detect the resulting faults. Its
/// test of reused node IDs disables the floor too, which would otherwise mask the faults that the test expects.
fn is_disabled() -> bool {
    is_rule_disabled(rule::NEW_NODE_ID) || is_rule_disabled(rule::FLOOR)
}

impl Floor {
    /// Waits until the peers have answered the survey, or have had time to.
    pub(super) async fn wait_for_survey(&self) {
        let ended = self.survey_ended.notified();
        if !self.has_survey_ended.load(Ordering::Relaxed) {
            ended.await;
        }
    }

    fn end_survey(&self) {
        self.has_survey_ended.store(true, Ordering::Relaxed);
        self.survey_ended.notify_waiters();
    }

    /// Records that the entries up to `position` must survive every election.
    pub(super) fn raise_log(&self, position: LogPosition) {
        if is_disabled() {
            return;
        }
        let mut minimum = self.minimum.lock();
        minimum.log = minimum.log.max(position);
    }

    fn raise(&self, survey: &Survey) {
        if is_disabled() {
            return;
        }
        self.raise_log(survey.committed.max(survey.acknowledged));

        let vote = Some(Vote { committed: false, ..survey.vote });
        let mut minimum = self.minimum.lock();
        if vote > minimum.vote {
            minimum.vote = vote;
        }
    }

    /// Returns whether a log that ends at `last_log` lacks entries that must survive.
    pub(super) fn is_above(&self, last_log: LogPosition) -> bool {
        last_log < self.minimum.lock().log
    }

    /// Returns the vote that supersedes a leader's `vote`, if there is one.
    pub(super) fn higher_vote_than(&self, vote: &VoteOf<Types>) -> Option<VoteOf<Types>> {
        self.minimum.lock().vote.filter(|floor| floor > vote)
    }

    /// Returns the response that rejects a candidate below the floor. `own_vote` is this node's vote.
    pub(super) fn reject(
        &self,
        candidate: &VoteOf<Types>,
        last_log: LogPosition,
        own_vote: VoteOf<Types>,
    ) -> Option<VoteResponse<Types>> {
        let vote = match self.higher_vote_than(candidate) {
            Some(higher) => higher,
            None if self.is_above(last_log) => own_vote,
            None => return None,
        };
        Some(VoteResponse::new(vote, None, false))
    }
}

/// Surveys each other member until it responds or a leader appears. [`Floor::wait_for_survey`] returns once all have been
/// tried, or after `max_wait`.
pub(super) async fn survey_peers(
    raft: Raft,
    caller: Caller,
    floor: Arc<Floor>,
    leader_contact: LeaderContact,
    events: Events,
    max_wait: Duration,
) {
    let status = Status::from_metrics(&raft.metrics().borrow_watched());
    let last_log = raft.data_metrics().borrow_watched().last_log;
    let peers = status.seats.into_iter().filter(|seat| seat.node != status.node);
    let mut links: Vec<(NodeId, Link)> =
        peers.map(|seat| (seat.node, Link::new(caller.clone(), seat.member))).collect();

    // Returns the peer if the request must be retried.
    let survey_peer = async |(node, mut link): (NodeId, Link)| {
        match send_request(&mut link, Some(node), Request::Survey, REQUEST_TIMEOUT).await {
            Ok(Response::Survey(survey)) => {
                floor.raise(&survey);
                if survey.shows_lost_entries(last_log) && !floor.has_survey_ended.load(Ordering::Relaxed) {
                    let text = "this node has lost log entries that it had acknowledged, so its data-dir was \
                                restored from a copy. It resynchronises, and cannot be elected until then.";
                    events.record(Severity::Warning, text.to_owned());
                }
                None
            }
            // The peer has a new ID.
            Ok(_) | Err(Error::Refused(_)) => None,
            Err(_) => Some((node, link)),
        }
    };

    let rounds = async {
        loop {
            let retries = join_all(links.drain(..).map(&survey_peer)).await;
            links = retries.into_iter().flatten().collect();
            floor.end_survey();
            let is_leader = raft.metrics().borrow_watched().state.is_leader();
            if links.is_empty() || is_leader || leader_contact.lock().is_some() {
                return;
            }
            sleep(RETRY_INTERVAL).await;
        }
    };
    let deadline = async {
        // The survey ends whether or not the wait times out.
        let _ = timeout(max_wait, floor.wait_for_survey()).await;
        floor.end_survey();
    };
    join(rounds, deadline).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::LogId;

    #[test]
    fn leaders_and_candidates_below_the_floor_are_rejected() {
        let leader = Vote::new_committed(5, NodeId(1));
        let entry = |index| Some(LogId::new(*leader.leader_id(), index));
        let floor = Floor::default();
        floor.raise(&Survey { vote: leader, committed: entry(7), acknowledged: entry(8) });
        floor.raise(&Survey { vote: Vote::new(4, NodeId(9)), committed: entry(3), acknowledged: None });
        assert_eq!(floor.higher_vote_than(&leader), None);
        assert_eq!(floor.higher_vote_than(&Vote::new_committed(4, NodeId(9))), Some(Vote::new(5, NodeId(1))));
        let own = Vote::new(2, NodeId(2));
        let answer = |term, index| {
            floor.reject(&Vote::new(term, NodeId(3)), entry(index), own).map(|response| response.vote)
        };
        assert_eq!([answer(6, 8), answer(6, 7)], [None, Some(own)]);
        assert_eq!(answer(4, 8), Some(Vote::new(5, NodeId(1))));
    }
}
