//! Cluster bootstrap. A cluster is created only when all configured nodes are reachable, have empty
//! state and list the same members. These initial members are the *founders*.
//!
//! A node with empty state polls its peers in rounds, called attempts. Once all are ready, one founder initialises
//! Raft and replicates the membership to the others. A node that finds an existing cluster waits to be added instead.
//! With `bootstrap auto`, each attempt also collects the peers' reports on their ability to hold the VIPs.

use super::network::{NodeInfo, Request, Response, send_request};
use super::reachability::{TOO_OLD_PROBLEM, report_version};
use super::{Error, Node, NodeSetup, Raft, SelfReport};
use crate::events::Events;
use crate::runtime::sleep;
use crate::state::{Member, NodeId};
use crate::transport::{self, Caller, Link};
use futures_util::future::join_all;
use openraft::Vote;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteRequest;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Interval between bootstrap attempts.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Number of consecutive bootstrap attempts that must fail for the same reason before that reason is
/// logged.
const ATTEMPTS_BEFORE_WARNING: u32 = 5;
/// Timeout for a peer's response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// With `bootstrap auto`, attempts alternate between this timeout and `REQUEST_TIMEOUT`. Each waits for all peers,
/// so the short timeout keeps a peer that is down from delaying the reports of the others.
const SHORT_REQUEST_TIMEOUT: Duration = Duration::from_millis(300);
/// Number of attempts that must find an existing cluster before this node concludes that it is not a member. A founder
/// also finds an existing cluster for a moment, until the first leader has contacted it.
const ATTEMPTS_BEFORE_OUTSIDE: u32 = 10;

/// Progress of `bootstrap auto` on a node with an empty data directory.
#[derive(Clone, Debug, Default)]
pub enum Founding {
    /// The peers have not been queried, or the cluster is forming or has formed.
    #[default]
    Undecided,
    /// No peer that responds belongs to a cluster. Contains their names and reports.
    Waiting(Vec<(String, SelfReport)>),
    /// A cluster exists without this node.
    Outside,
}

/// Result of checking the bootstrap preconditions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum BootstrapCheck {
    /// Nothing prevents creating the cluster. Contains the nodes that responded, which become its initial
    /// members.
    Ready(BTreeMap<NodeId, Member>),
    /// The named node is already in a cluster, so this node must wait to be added.
    ClusterExists(String),
    /// The named node is configured with a different member list.
    MembersDiffer(String),
    /// The two named nodes have the same ID, because a data directory was copied.
    DuplicateId(String, String),
}

/// Checks the bootstrap preconditions against the nodes' responses, including this node's own.
pub(super) fn check_preconditions(responses: &[(Member, NodeInfo)]) -> BootstrapCheck {
    let mut founders = BTreeMap::<NodeId, Member>::new();
    let listed = responses.first().map(|(_, info)| sorted(&info.listed)).unwrap_or_default();
    for (member, info) in responses {
        if !info.empty {
            return BootstrapCheck::ClusterExists(member.name.clone());
        }
        if sorted(&info.listed) != listed {
            return BootstrapCheck::MembersDiffer(member.name.clone());
        }
        if let Some(other) = founders.insert(info.node, member.clone()) {
            return BootstrapCheck::DuplicateId(other.name, member.name.clone());
        }
    }
    BootstrapCheck::Ready(founders)
}

pub(super) fn sorted(members: &[Member]) -> Vec<Member> {
    let mut members = members.to_vec();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    members
}

/// Selects the node that initialises the cluster: the most preferred one, then the lowest ID.
pub(super) fn choose_initializer(
    founders: &BTreeMap<NodeId, Member>,
    preferred: &[String],
) -> Option<NodeId> {
    let rank = |member: &Member| preferred.iter().position(|name| *name == member.name);
    let best = founders.iter().min_by_key(|(node, member)| (rank(member).unwrap_or(preferred.len()), **node));
    best.map(|(node, _)| *node)
}

/// Queries the ID and Raft state of a node that need not be a member. With `wants_report`, also queries its ability to
/// hold the VIPs. Returns `None` if the node does not respond.
pub(super) async fn query(
    link: &mut Link,
    wants_report: bool,
    limit: Duration,
) -> Option<(NodeInfo, Option<SelfReport>)> {
    let Ok(Response::NodeInfo(info)) = send_request(link, None, Request::NodeInfo, limit).await else {
        return None;
    };

    if wants_report
        && let Ok(Response::Fitness(report, defects)) =
            send_request(link, None, Request::Fitness { from_member: false }, limit).await
    {
        return Some((info, Some(SelfReport { defects, ..report })));
    }
    Some((info, None))
}

impl NodeSetup {
    /// Queries the listed peers once, and returns whether one of them runs a cluster that has formed without this node.
    /// The result is certain only before this node starts, because no cluster can form with it until it responds.
    ///
    /// # Errors
    /// Fails if the settings cannot be encoded.
    pub async fn finds_cluster(&self) -> io::Result<bool> {
        let caller = self.caller()?;
        let others = self.settings.listed.iter().filter(|member| member.name != caller.me.name);
        let queries = others.map(|member| is_in_cluster(Link::new(caller.clone(), member.clone())));
        Ok(join_all(queries).await.contains(&true))
    }
}

async fn is_in_cluster(mut link: Link) -> bool {
    match send_request(&mut link, None, Request::NodeInfo, REQUEST_TIMEOUT).await {
        Ok(Response::NodeInfo(info)) => !info.empty,
        // A member closes the connections of a node that has yet to be added, during or after the TLS handshake.
        Err(transport::Error::Tls(_)) => true,
        Err(transport::Error::Io(error)) => {
            matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset)
        }
        _ => false,
    }
}

/// Polls the configured nodes until this node has created a cluster or been added to one. The node that ranks
/// highest in `preferred` creates the cluster and becomes its first leader. With `bootstrap auto`, `founding`
/// is updated after each attempt; otherwise it is `None`.
pub(super) async fn bootstrap_cluster(
    raft: Raft,
    caller: Caller,
    me: NodeInfo,
    preferred: Vec<String>,
    events: Events,
    has_found_cluster: Arc<AtomicBool>,
    founding: Option<Arc<Mutex<Founding>>>,
) {
    let others = me.listed.iter().filter(|member| member.name != caller.me.name);
    let mut links: Vec<_> =
        others.map(|member| (member.clone(), Link::new(caller.clone(), member.clone()))).collect();
    let is_automatic = founding.is_some();
    let mut warning = BootstrapWarning { events, reason: None, attempts: 0 };
    let mut attempts = 0_u32;
    let mut times_cluster_found = 0_u32;

    while !raft.is_initialized().await.unwrap_or(true) {
        let limit =
            if is_automatic && attempts.is_multiple_of(2) { SHORT_REQUEST_TIMEOUT } else { REQUEST_TIMEOUT };
        attempts = attempts.wrapping_add(1);
        let PeerResponses { mut infos, reports } = query_peers(&mut links, is_automatic, limit).await;
        let all_responded = infos.len() == links.len();
        infos.insert(0, (caller.me.clone(), me.clone()));

        for (_, link) in &links {
            report_version(link, &warning.events);
        }

        let check = check_preconditions(&infos);
        // A peer that is too old cannot be queried, and may be in a cluster that holds the VIPs.
        let has_refused_peer = links.iter().any(|(_, link)| link.is_peer_too_old());
        if has_refused_peer || matches!(check, BootstrapCheck::ClusterExists(_)) {
            has_found_cluster.store(true, Ordering::Relaxed);
            times_cluster_found = times_cluster_found.saturating_add(1);
        }
        if let Some(founding) = &founding {
            *founding.lock() = match times_cluster_found {
                0 => Founding::Waiting(reports),
                ATTEMPTS_BEFORE_OUTSIDE.. => Founding::Outside,
                _ => Founding::Undecided,
            };
        }

        if let BootstrapCheck::Ready(founders) = &check
            && all_responded
            && choose_initializer(founders, &preferred) == Some(me.node)
        {
            // Ignore the error: `initialize` fails if another node has already made this one a
            // cluster member, which is harmless.
            let _ = raft.initialize(founders.clone()).await;
        }

        warning.update(describe_obstacle(&check, &caller, is_automatic, times_cluster_found));
        sleep(POLL_INTERVAL).await;
    }

    warning.resolve();
    for (member, _) in &links {
        warning.events.resolve(TOO_OLD_PROBLEM, &member.name);
    }
    if let Some(founding) = &founding {
        *founding.lock() = Founding::Undecided;
    }
}

/// The responses to one bootstrap attempt.
#[derive(Default)]
struct PeerResponses {
    infos: Vec<(Member, NodeInfo)>,
    /// Each peer's name and its ability to hold the VIPs, if requested.
    reports: Vec<(String, SelfReport)>,
}

async fn query_peers(links: &mut [(Member, Link)], wants_reports: bool, limit: Duration) -> PeerResponses {
    let queries: Vec<_> = links.iter_mut().map(|(_, link)| query(link, wants_reports, limit)).collect();
    let results = join_all(queries).await;

    let mut responses = PeerResponses::default();
    for ((member, _), result) in links.iter().zip(results) {
        let Some((info, report)) = result else { continue };
        responses.infos.push((member.clone(), info));
        if let Some(report) = report {
            responses.reports.push((member.name.clone(), report));
        }
    }
    responses
}

/// Explains to the operator why this node is not in a cluster. Returns `None` if no action is needed.
fn describe_obstacle(
    check: &BootstrapCheck,
    caller: &Caller,
    is_automatic: bool,
    times_cluster_found: u32,
) -> Option<String> {
    match check {
        BootstrapCheck::Ready(_) => None,
        // Pinned keys imply `membership invited`, in which a node requests its own admission.
        BootstrapCheck::ClusterExists(_) if caller.identity.pins().is_some() => None,
        BootstrapCheck::ClusterExists(_) if is_automatic && times_cluster_found < ATTEMPTS_BEFORE_OUTSIDE => {
            None
        }
        BootstrapCheck::ClusterExists(name) if is_automatic => Some(format!(
            "{name} already belongs to a cluster, which admits this node once it has a quorum and the same \
             'node' lines"
        )),
        BootstrapCheck::ClusterExists(name) => Some(format!(
            "{name} already belongs to a cluster; waiting for 'cluster add-node' to add this node"
        )),
        BootstrapCheck::MembersDiffer(name) => {
            Some(format!("cannot create the cluster: the 'node' lines of {name} differ from this node's"))
        }
        BootstrapCheck::DuplicateId(one, two) => Some(format!(
            "{one} and {two} have the same node ID because a data-dir was copied; empty one of them"
        )),
    }
}

/// Warns only after several attempts have failed for the same reason. A single failure can be harmless:
/// a peer may have just created the cluster, and this node is about to learn that it is a member.
struct BootstrapWarning {
    events: Events,
    /// The reason why the last attempt failed.
    reason: Option<String>,
    /// Number of consecutive attempts that failed for that reason.
    attempts: u32,
}

impl BootstrapWarning {
    fn update(&mut self, reason: Option<String>) {
        if reason != self.reason {
            self.resolve();
            self.reason = reason;
            self.attempts = 0;
        }
        self.attempts += 1;

        if let Some(reason) = &self.reason
            && self.attempts == ATTEMPTS_BEFORE_WARNING
        {
            self.events.raise("not-formed", "", format!("{reason}."));
        }
    }

    fn resolve(&self) {
        self.events.resolve("not-formed", "");
    }
}

impl Node {
    /// Returns the progress of `bootstrap auto`.
    pub fn founding(&self) -> Founding {
        self.founding.lock().clone()
    }

    /// Checks that `member` is running and has no Raft state, so that it can be added.
    pub async fn require_empty(&self, member: Member) -> Result<(), Error> {
        let mut link = Link::new(self.caller.clone(), member.clone());
        let reason = match send_request(&mut link, None, Request::NodeInfo, REQUEST_TIMEOUT).await {
            Ok(Response::NodeInfo(info)) if info.empty => return Ok(()),
            Ok(_) => "it still belongs to a cluster".to_owned(),
            Err(error) => error.to_string(),
        };
        let name = member.name;
        Err(Error::Settings(format!(
            "Cannot add {name}: {reason}; start it with an empty data-dir. Nothing was changed."
        )))
    }

    /// Advances this node's Raft term to `term`, so that a candidate needs a higher term to get this node's vote. Does
    /// nothing while a leader's lease is valid.
    ///
    /// The node votes for a candidate that does not exist, which to Raft is an ordinary failed election. The ID is
    /// the highest because openraft orders the votes of one term by it.
    pub async fn raise_term(&self, term: u64) {
        let last_log = self.raft.data_metrics().borrow_watched().last_log;
        // An error means that the node has stopped.
        let _ = self.raft.vote(VoteRequest::new(Vote::new(term, NodeId(u64::MAX)), last_log)).await;
    }
}
