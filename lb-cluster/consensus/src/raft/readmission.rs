//! `bootstrap auto`: adds reinstalled nodes to the cluster again.
//!
//! A node that is *listed* in the configuration and starts with an empty data directory has a new ID, so it is no
//! longer a member. Normally the leader admits it. If all other members have come back empty, there can be no
//! leader, but no competing majority either. The remaining node then makes itself the only voter first, as
//! `cluster recover` does.

use super::bootstrap::{query, sorted};
use super::network::NodeInfo;
use super::{Error, Node, Role, SelfReport, Status};
use crate::runtime::{since, sleep_coarse};
use crate::state::Member;
use crate::transport::Link;
use futures_util::future::join_all;
use lb_wire::process::Severity;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Time without a message after which a member is suspected of having been reinstalled.
const MAX_SILENCE: Duration = Duration::from_secs(2);

/// The response of a listed node that is not a voter, or has been silent for `MAX_SILENCE`.
struct NodeResponse {
    member: Member,
    info: NodeInfo,
    /// The node's ability to hold the VIPs, and whether it serves them without a quorum.
    report: Option<SelfReport>,
}

#[derive(Debug, PartialEq, Eq)]
enum Repair {
    Admit(Member),
    Recover,
}

/// Returns the next step towards a membership that contains all `listed` nodes.
fn next_repair(status: &Status, listed: &[Member], responses: &[NodeResponse]) -> Option<Repair> {
    let seat = |response: &NodeResponse| status.seats.iter().find(|seat| seat.node == response.info.node);
    let mut with_same_list =
        responses.iter().filter(|response| sorted(&response.info.listed) == sorted(listed));
    let is_new = |response: &NodeResponse| response.info.empty && seat(response).is_none();

    let has_quorum = status.quorum_acked.is_some_and(|acked| since(acked) < MAX_SILENCE);
    if status.role == Role::Leader && has_quorum {
        // A learner remains from an admission that was interrupted.
        let candidate = with_same_list
            .find(|response| is_new(response) || seat(response).is_some_and(|seat| !seat.voter));
        return candidate.map(|response| Repair::Admit(response.member.clone()));
    }

    // The recovered node acquires the VIPs at once, so no other may still serve them.
    let serves_no_vips = |response: &NodeResponse| response.report.is_some_and(|report| !report.holds_alone);
    let wiped: Vec<&Member> = with_same_list
        .filter(|response| is_new(response) && serves_no_vips(response))
        .map(|response| &response.member)
        .collect();
    let others: Vec<_> = status.seats.iter().filter(|seat| seat.node != status.node).collect();
    let are_all_wiped = !others.is_empty() && others.iter().all(|seat| wiped.contains(&&seat.member));
    are_all_wiped.then_some(Repair::Recover)
}

impl Node {
    /// Keeps repairing the membership. Returns at once without `bootstrap auto`.
    pub async fn readmit_nodes(&self) {
        if !self.is_automatic {
            return;
        }
        loop {
            sleep_coarse(POLL_INTERVAL).await;
            let listed = self.listing.members();
            let responses = self.query_absent(&listed).await;
            let result = match next_repair(&self.status(), &listed, &responses) {
                Some(repair) => self.apply_repair(repair).await,
                None => Ok(()),
            };
            match result {
                Ok(()) => {
                    self.events.resolve("readmission", "");
                }
                Err(error) => {
                    let cause = error.to_string();
                    let text =
                        format!("cannot admit a reinstalled node yet: {}.", cause.trim_end_matches('.'));
                    self.events.raise("readmission", "", text);
                }
            }
        }
    }

    async fn apply_repair(&self, repair: Repair) -> Result<(), Error> {
        let text = match repair {
            Repair::Admit(member) => {
                self.admit(member.clone()).await?;
                format!("{} had an empty data-dir, and has been admitted.", member.name)
            }
            Repair::Recover => {
                self.recover().await?;
                "all other members have lost their data-dirs; continuing from this node's log.".to_owned()
            }
        };
        self.events.record(Severity::Notice, text);
        Ok(())
    }

    /// Queries the listed nodes that are not responsive voters, unless another node is the leader.
    async fn query_absent(&self, listed: &[Member]) -> Vec<NodeResponse> {
        let status = self.status();
        let has_other_leader = status.role != Role::Leader
            && self.last_leader_contact().is_some_and(|at| since(at) < MAX_SILENCE);
        if has_other_leader || status.removed || status.seats.is_empty() {
            return Vec::new();
        }

        let is_present = |member: &Member| {
            let mut voters = status.seats.iter().filter(|seat| seat.voter && seat.member == *member);
            voters.any(|seat| {
                self.messenger.contacts.get(seat.node).last_message.is_some_and(|at| since(at) < MAX_SILENCE)
            })
        };
        let absent = listed.iter().filter(|member| member.name != self.caller.me.name && !is_present(member));

        let queries: Vec<_> = absent
            .cloned()
            .map(|member| async move {
                let mut link = Link::new(self.caller.clone(), member.clone());
                let (info, report) = query(&mut link, true, REQUEST_TIMEOUT).await?;
                Some(NodeResponse { member, info, report })
            })
            .collect();
        join_all(queries).await.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::Seat;
    use crate::runtime::now;
    use crate::state::NodeId;

    fn member(number: u64) -> Member {
        Member { name: format!("lb{number}"), ..Member::default() }
    }

    fn repair(is_leader: bool, change: impl Fn(&mut Vec<NodeResponse>)) -> Option<Repair> {
        let listed: Vec<Member> = (1..=3).map(member).collect();
        let status = Status {
            node: NodeId(1),
            role: if is_leader { Role::Leader } else { Role::Follower },
            term: 1,
            leader: None,
            seats: (1..=3).map(|id| Seat { node: NodeId(id), member: member(id), voter: true }).collect(),
            quorum_acked: is_leader.then(now),
            acked: Default::default(),
            settled: true,
            removed: false,
            last: None,
            applied: None,
        };
        let reinstalled = |number| NodeResponse {
            member: member(number),
            info: NodeInfo { node: NodeId(10 + number), empty: true, listed: listed.clone() },
            report: Some(SelfReport::default()),
        };
        let mut responses = vec![reinstalled(2), reinstalled(3)];
        change(&mut responses);
        next_repair(&status, &listed, &responses)
    }

    #[test]
    fn leader_admits_only_empty_nodes_with_the_same_list() {
        assert_eq!(repair(true, |_| {}), Some(Repair::Admit(member(2))));
        assert_eq!(repair(true, |responses| responses[0].info.empty = false), Some(Repair::Admit(member(3))));
        let clear_lists = |responses: &mut Vec<NodeResponse>| {
            for response in responses {
                response.info.listed.clear();
            }
        };
        assert_eq!(repair(true, clear_lists), None);
    }

    #[test]
    fn survivor_recovers_only_if_every_other_member_is_known_to_be_lost() {
        assert_eq!(repair(false, |_| {}), Some(Repair::Recover));
        assert_eq!(repair(false, |responses| responses.truncate(1)), None);
        assert_eq!(repair(false, |responses| responses[1].info.node = NodeId(3)), None);
        let serving = SelfReport { holds_alone: true, ..SelfReport::default() };
        assert_eq!(repair(false, |responses| responses[1].report = Some(serving)), None);
    }
}
