//! Cluster bootstrap. A cluster is created only when all configured nodes are reachable, have empty
//! state and list the same members.

use super::Raft;
use super::network::{Answer, Census, Request, ask};
use crate::events::Events;
use crate::runtime::sleep;
use crate::state::{Member, NodeId};
use crate::transport::{Caller, Link};
use lb_core::process::Severity;
use std::collections::BTreeMap;
use std::time::Duration;

/// Interval between bootstrap attempts.
const PERIOD: Duration = Duration::from_millis(200);
/// Number of consecutive attempts that must hit the same obstacle before it is logged.
const LASTING: u32 = 5;
/// Timeout for a peer's response.
const LIMIT: Duration = Duration::from_secs(1);

/// Result of checking the bootstrap preconditions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// No conflict was found. Contains the initial members, the first of which initialises the
    /// cluster.
    Found(BTreeMap<NodeId, Member>),
    /// The named node is already in a cluster, so this node must wait to be added.
    Exists(String),
    /// The named node is configured with a different member list.
    Differs(String),
    /// The two named nodes have the same ID, because a data directory was copied.
    Copied(String, String),
}

/// Checks the bootstrap preconditions against the nodes' responses, including this node's own.
pub(super) fn judge(answers: &[(Member, Census)]) -> Verdict {
    let mut founders = BTreeMap::<NodeId, Member>::new();
    let listed = answers.first().map(|(_, census)| sorted(&census.listed)).unwrap_or_default();
    for (member, census) in answers {
        if !census.empty {
            return Verdict::Exists(member.name.clone());
        }
        if sorted(&census.listed) != listed {
            return Verdict::Differs(member.name.clone());
        }
        if let Some(other) = founders.insert(census.node, member.clone()) {
            return Verdict::Copied(other.name, member.name.clone());
        }
    }
    Verdict::Found(founders)
}

fn sorted(members: &[Member]) -> Vec<Member> {
    let mut members = members.to_vec();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    members
}

/// Selects the node that initialises the cluster: the most preferred one, then the lowest ID.
pub(super) fn first(founders: &BTreeMap<NodeId, Member>, preferred: &[String]) -> Option<NodeId> {
    let rank = |member: &Member| preferred.iter().position(|name| *name == member.name);
    let best = founders.iter().min_by_key(|(node, member)| (rank(member).unwrap_or(preferred.len()), **node));
    best.map(|(node, _)| *node)
}

/// Polls the configured nodes until this node initialises a cluster or is added to one. The most
/// preferred node initialises it and thereby becomes the first leader.
pub(super) async fn found(raft: Raft, caller: Caller, me: Census, preferred: Vec<String>, events: Events) {
    let others = me.listed.iter().filter(|member| member.name != caller.me.name);
    let mut links: Vec<_> =
        others.map(|member| (member.clone(), Link::new(caller.clone(), member.clone()))).collect();
    // Most recent obstacle and the number of consecutive times it occurred.
    let mut last = (None, 0);
    while !raft.is_initialized().await.unwrap_or(true) {
        let mut answers = vec![(caller.me.clone(), me.clone())];
        for (member, link) in &mut links {
            if let Ok(Answer::Census(census)) = ask(link, None, Request::Census, LIMIT).await {
                answers.push((member.clone(), census));
            }
        }
        let complete = answers.len() == links.len() + 1;
        let verdict = judge(&answers);
        let why = match &verdict {
            Verdict::Found(founders) => {
                if complete && first(founders, &preferred) == Some(me.node) {
                    // Fails harmlessly if another node has initialised this one in the meantime.
                    let _ = raft.initialize(founders.clone()).await;
                }
                None
            }
            Verdict::Exists(name) => {
                Some(format!("{name} is in a cluster already; this node waits to be added"))
            }
            Verdict::Differs(name) => Some(format!("{name} lists other nodes; no cluster is created")),
            Verdict::Copied(one, two) => Some(format!("{one} and {two} have copies of one data-dir")),
        };
        last = if why == last.0 { (last.0, last.1 + 1) } else { (why, 1) };
        // Delay the warning: a cluster created a moment ago is about to include this node.
        if let (Some(why), LASTING) = &last {
            events.tell(Severity::Warning, format!("{why}."));
        }
        sleep(PERIOD).await;
    }
}
