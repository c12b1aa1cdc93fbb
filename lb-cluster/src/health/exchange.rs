//! Exchanges health messages with peers and proposes verdicts. Runs on the cluster thread.

use super::policy::{Census, Health};
use crate::cluster::View;
use crate::counts::Counts;
use crate::raft::{Line, Node, Role};
use crate::runtime::{Tasks, interval, now, rest, since, sleep};
use crate::state::{Decision, Finding, Member, NodeId, Outcome};
use futures_util::future::{FutureExt, pending};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{oneshot, watch};

/// Tick interval while any server is unsettled, and (below) while all are up.
const TICK: Duration = Duration::from_millis(20);
const CALM: Duration = Duration::from_millis(200);
/// Delay before retrying an unreachable peer.
const GREETING: Duration = Duration::from_millis(250);
/// A peer with Raft contact within this time counts as alive.
const LATELY: Duration = Duration::from_millis(300);
/// Minimum batching delay for updates, and the send interval under continuous updates.
const TOGETHER: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(20));
/// Timeout for a peer's response.
const LIMIT: Duration = Duration::from_millis(500);
/// Time without a quorum after which each node runs all checks itself. Longer than a leader change.
const LONELY: Duration = Duration::from_secs(1);
/// Maximum number of verdicts per log entry, well within the entry size limit.
const FINDINGS: usize = 150;

type Proposal = Pin<Box<dyn Future<Output = Result<Outcome, String>> + Send>>;

/// Runs shared health checking until the future is dropped.
pub async fn run(node: Arc<Node>, health: Health, counts: Arc<Counts>, view: watch::Receiver<Option<View>>) {
    if !health.is_enabled() {
        return;
    }
    let mut tick = interval(TICK);
    let mut stirred = health.stirred();
    let mut talks = Tasks::new();
    let mut peers: BTreeMap<NodeId, (Member, oneshot::Sender<Infallible>)> = BTreeMap::new();
    let mut revision = None;
    let mut quorum: Option<Instant> = None;
    let mut proposal: Option<(Proposal, Instant)> = None;
    loop {
        let decided = async {
            match &mut proposal {
                Some((proposal, _)) => proposal.await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            outcome = decided => {
                let begun = proposal.take().map(|(_, begun)| begun);
                counts.health.commits.observe(begun.map_or(Duration::ZERO, since));
                match outcome {
                    Ok(Outcome::Done) => {}
                    // The node that notices a full verdict table logs its own warning.
                    Ok(Outcome::Refused(why)) => tracing::debug!("cluster: {why}"),
                    Err(error) => {
                        counts.health.uncommitted.inc();
                        tracing::debug!("cluster: {error}");
                    }
                }
            }
            Some(_) = talks.join_next() => {}
            () = tick.tick() => {}
            Ok(()) = stirred.changed() => {}
        }
        let Some(view) = view.borrow().clone() else { continue };
        let seats = view
            .status
            .seats
            .iter()
            .filter(|seat| seat.voter && !seat.member.witness && seat.node != view.status.node);
        let others: BTreeMap<_, _> = seats.map(|seat| (seat.node, seat.member.clone())).collect();
        peers.retain(|id, (member, _)| others.get(id) == Some(member));
        for (id, member) in &others {
            peers.entry(*id).or_insert_with(|| {
                let (stays, gone) = oneshot::channel();
                let talk = talk(node.line(*id, member.clone()), health.clone());
                talks.spawn(async move {
                    tokio::select! {
                        biased;
                        _ = gone => {}
                        () = talk => {}
                    }
                });
                (member.clone(), stays)
            });
        }
        if view.quorum {
            quorum = Some(now());
        }
        let leader = view.status.leader.filter(|_| view.leader_heard.is_some_and(|at| since(at) < LATELY));
        let followers =
            view.status.acked.iter().filter(|(_, at)| since(**at) < LATELY).map(|(node, _)| *node);
        health.vouch(leader.into_iter().chain(followers));
        let census = Census {
            me: view.status.node,
            others: others.into_keys().collect(),
            quorum: quorum.is_some_and(|at| since(at) < LONELY),
            leads: view.status.role == Role::Leader,
        };
        let verdicts = node.verdicts(revision);
        if let Some(verdicts) = &verdicts {
            revision = Some(verdicts.revision());
        }
        // Only one proposal is in flight; verdicts reached meanwhile are batched into the next.
        let room = if proposal.is_none() { FINDINGS } else { 0 };
        let findings = health.tick(census, verdicts.as_ref(), room);
        tick.pace(if health.is_calm() { CALM } else { TICK });
        if !findings.is_empty() {
            proposal = Some((propose(&node, findings), now()));
        }
    }
}

/// Returns a future that commits `findings` through Raft.
fn propose(node: &Arc<Node>, findings: Vec<Finding>) -> Proposal {
    let node = Arc::clone(node);
    async move { node.propose(Decision::Health(findings)).await.map_err(|error| error.to_string()) }.boxed()
}

/// Sends updates to one peer as they occur, and keepalives in between.
async fn talk(mut line: Line, health: Health) {
    let to = line.to();
    let mut stirred = health.stirred();
    loop {
        let sent = now();
        let frame = health.frame(to);
        match line.confer(frame.clone(), LIMIT).await {
            Ok(answer) => health.hear(answer),
            Err(error) => {
                tracing::debug!("cluster: {error}");
                health.returned(to, frame);
                sleep(GREETING).await;
            }
        }
        // A keepalive from the peer makes ours unnecessary, so only one node of each pair sends
        // them.
        while !health.has_news(to) {
            let silence = health.silence(to).min(since(sent));
            let left = health.patience(to).saturating_sub(silence);
            if left.is_zero() {
                break;
            }
            tokio::select! {
                biased;
                () = rest(left) => {}
                Ok(()) = stirred.changed() => {}
            }
        }
        // Wait briefly so that simultaneous updates share a frame.
        if health.has_news(to) {
            sleep(TOGETHER.1.saturating_sub(since(sent)).max(TOGETHER.0)).await;
        }
    }
}
