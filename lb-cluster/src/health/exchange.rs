//! Exchanges health check results with the other nodes, and proposes the resulting server up/down verdicts
//! to Raft. Runs on the cluster thread.

use super::policy::{Health, Membership};
use crate::control::View;
use crate::counts::Counts;
use crate::peer_tasks::PeerTasks;
use crate::runtime::{interval, now, since, sleep, sleep_coarse};
use crate::state::{Decision, Finding, NodeId, Outcome};
use futures_util::future::{FutureExt, pending};
use lb_consensus::raft::{Error, Line, Node, Role};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Tick interval of the shared health check loop while any server is down or failing checks.
const ACTIVE_TICK: Duration = Duration::from_millis(20);
/// Tick interval of the shared health check loop while all servers are up.
const IDLE_TICK: Duration = Duration::from_millis(200);
/// Delay before retrying an unreachable peer.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// A peer counts as alive if this node has had Raft contact with it within this time.
const RAFT_CONTACT_WINDOW: Duration = Duration::from_millis(300);
/// Minimum wait before each send, which lets health updates to a peer accumulate into one message.
const BATCH_DELAY: Duration = Duration::from_millis(2);
/// Minimum time between two messages with updates to one peer.
const MIN_SEND_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout for a peer's response.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// Time without a quorum after which each node runs all health checks itself. It exceeds the duration of a
/// normal leader change, so that an election does not trigger this fallback.
const QUORUM_LOSS_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of server health verdicts per Raft log entry, chosen to stay well within the entry size
/// limit.
const MAX_FINDINGS_PER_ENTRY: usize = 150;

type Proposal = Pin<Box<dyn Future<Output = Result<Outcome, Error>> + Send>>;

/// Runs shared health checking until the future is dropped.
pub(crate) async fn run(
    node: Arc<Node>,
    health: Health,
    counts: Arc<Counts>,
    view: watch::Receiver<Option<View>>,
) {
    if !health.exchanges_results() {
        return;
    }

    let mut tick = interval(ACTIVE_TICK);
    let mut work_signal = health.work_signal();
    let mut peer_tasks: PeerTasks = PeerTasks::default();
    let mut revision = None;
    let mut last_quorum: Option<Instant> = None;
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
                    Ok(Outcome::Done | Outcome::Conflict) => {}
                    // The cluster's table of server health states is full. Debug level is enough here,
                    // because a warning about the full table is logged elsewhere.
                    Ok(Outcome::Refused(reason)) => tracing::debug!("cluster: {reason}"),
                    Err(error) => {
                        counts.health.uncommitted.inc();
                        tracing::debug!("cluster: {error}");
                    }
                }
            }
            Some(_) = peer_tasks.join_next() => {}
            () = tick.tick() => {}
            Ok(()) = work_signal.changed() => {}
        }

        let Some(view) = view.borrow().clone() else { continue };
        let others = view.status.proxy_peers();
        peer_tasks
            .update(&others, |id, member| ((), sync_peer(node.line(id, member.clone()), health.clone())));

        if view.quorum {
            last_quorum = Some(now());
        }
        health.record_raft_contact(recent_contacts(&view));
        let membership = Membership {
            me: view.status.node,
            others: others.into_keys().collect(),
            quorum: last_quorum.is_some_and(|at| since(at) < QUORUM_LOSS_TIMEOUT),
            leads: view.status.role == Role::Leader,
        };
        let verdicts = node.verdicts(revision);
        if let Some(verdicts) = &verdicts {
            revision = Some(verdicts.revision());
        }

        // Keep at most one Raft proposal in flight. Health verdicts reached in the meantime are batched
        // into the next one.
        let max_findings = if proposal.is_none() { MAX_FINDINGS_PER_ENTRY } else { 0 };
        let findings = health.tick(membership, verdicts.as_ref(), max_findings);
        tick.set_period(if health.is_settled() { IDLE_TICK } else { ACTIVE_TICK });
        if !findings.is_empty() {
            proposal = Some((propose(&node, findings), now()));
        }
    }
}

/// Returns the leader or the followers with which this node has just had Raft contact.
fn recent_contacts(view: &View) -> Vec<NodeId> {
    let is_recent = |at: Instant| since(at) < RAFT_CONTACT_WINDOW;
    let mut nodes = Vec::new();
    if let Some(leader) = view.status.leader
        && view.leader_heard.is_some_and(is_recent)
    {
        nodes.push(leader);
    }
    for (follower, acked) in &view.status.acked {
        if is_recent(*acked) {
            nodes.push(*follower);
        }
    }
    nodes
}

/// Returns a future that commits the server health verdicts in `findings` to the Raft log.
fn propose(node: &Arc<Node>, findings: Vec<Finding>) -> Proposal {
    let node = Arc::clone(node);
    async move { node.propose(Decision::Health(findings)).await }.boxed()
}

/// Sends updates to one peer as they occur, and keepalives in between.
async fn sync_peer(mut line: Line, health: Health) {
    let to = line.to();
    let mut work_signal = health.work_signal();
    loop {
        let sent = now();
        let frame = health.request_for(to);
        match line.exchange_health(frame.clone(), REQUEST_TIMEOUT).await {
            Ok(answer) => health.receive(answer),
            Err(error) => {
                tracing::debug!("cluster: {error}");
                health.requeue(to, frame);
                sleep(RETRY_DELAY).await;
            }
        }
        // Wait until there are updates to send or a keepalive is due. Any message from the peer restarts the
        // keepalive timer, so only one of the two nodes ends up sending keepalives.
        while !health.has_updates(to) {
            let silence = health.idle_time(to).min(since(sent));
            let left = health.keepalive_interval(to).saturating_sub(silence);
            if left.is_zero() {
                break;
            }
            tokio::select! {
                biased;
                () = sleep_coarse(left) => {}
                Ok(()) = work_signal.changed() => {}
            }
        }
        // Wait briefly so that health updates that occur close together are sent to the peer in one
        // message.
        if health.has_updates(to) {
            sleep(MIN_SEND_INTERVAL.saturating_sub(since(sent)).max(BATCH_DELAY)).await;
        }
    }
}
