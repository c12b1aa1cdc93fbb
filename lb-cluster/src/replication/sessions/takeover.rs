//! Takes over the TCP connections of the node that held the VIPs before.
//!
//! A session with `option session-failover` is resumed by a *recovery*. The privileged *agent* probes its two *peers*,
//! the client and the server, for their sequence numbers, and rebuilds the sockets. Bytes that the old node has not
//! delivered must be retransmitted by a peer, or come from that node as *backlogs*. Otherwise the session is reset.
//!
//! All other connections are reset, so that their clients reconnect. lb never forges a reset. It probes the peer
//! with a segment that provokes an acknowledgement, which this node's kernel resets if it has no such connection. An
//! outdated entry therefore cannot harm a new connection from the same port.
//!
//! The old node may only be paused, so nothing is reset during the *grace* (`pause-grace`), in which it may *return*.
//! Pauses *overlap* if its successor has paused too, and this node is the third holder.

use super::agent::Response;
use super::messages::{Entry, Transfer};
use super::replicas::Replica;
use super::supervisor::{Control, Sockets, Supervisor};
use super::{Role, Shared};
use lb_vip::kernel::Connection;
use lb_vip::kernel::sessions::record::{Backlog, Record};
use lb_vip::kernel::sessions::wire::{PROBES_PER_REQUEST, Probe, Reply, Request, attach};
use lb_wire::lease::LeaseTerm;
use lb_wire::lease::failover::{Resumed, SIDES};
use lb_wire::process::Severity;
use std::collections::HashSet;
use std::net::TcpStream;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Time for the neighbours to update their ARP or NDP caches. The reply to an earlier probe would go to the old node.
const ANNOUNCEMENT_TIME: Duration = Duration::from_millis(10);
/// Milliseconds before each round of probes. Linux acknowledges at most one such probe per connection in 500 ms. The
/// late rounds cover a VIP that a script or a router is slow to move.
const PROBE_DELAYS: [u64; 9] = [0, 520, 520, 520, 1000, 2000, 4000, 8000, 16_000];
/// Maximum rate of repeated probes, which compete for the CPU with the handshakes of the reconnecting clients.
const MAX_PROBES_PER_SECOND: u64 = 2500;
/// Time after which a round of probes is sent regardless of the rate.
const MAX_SKIPPED_MILLIS: u64 = 4000;
/// Number of final rounds of probes that are never skipped.
const MANDATORY_LAST_ROUNDS: usize = 2;
/// Limits of the wait for a retransmission. The peer's back-off grows with the outage.
const MIN_WAIT: Duration = Duration::from_millis(2500);
pub(super) const MAX_WAIT: Duration = Duration::from_secs(30);
/// Extra wait after the grace, so that the agent is still notified of a node that returns at the last moment.
const GRACE_MARGIN: Duration = Duration::from_millis(500);
/// Time for a node that has returned from a pause to send its list.
const RETURN_LIST_DELAY: Duration = Duration::from_secs(1);
/// Minimum time that a recovery gets, even if this node hands the VIPs over meanwhile. A planned handover waits about
/// this long for running recoveries.
const MIN_RECOVERY_TIME: Duration = Duration::from_secs(7);
/// Minimum time that a recovery gets after overlapping pauses. It equals the peers' time to answer the probes.
const MIN_OVERLAP_WAIT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Resumed,
    /// A peer is gone, or bytes were lost.
    Lost,
    /// This node's configuration has no matching proxy or server, or its rules reject the session.
    Refused,
    /// The session had already ended, or this node has lost the VIPs again.
    Obsolete,
    /// The previous node has returned from a pause, and has sent the session with its backlogs.
    Replaced,
}

/// Takes over the connections of nodes that no longer serve them.
pub(super) async fn adopt_orphans(shared: Arc<Shared>, orphans: Vec<(String, Replica)>) {
    let returns = shared.role.borrow().returns;
    let min_wait = min_wait(&shared);

    let _guard = shared.takeover_lock.lock().await;
    let mut known: HashSet<Connection> = shared.list().entries.values().map(Entry::connection).collect();
    known.extend(shared.replicas.lock().entries().map(Entry::connection));
    let mut adopted = Vec::new();
    for (node, replica) in orphans {
        let mut sessions = Vec::new();
        let mut clients = Vec::new();
        // Sessions sort first, so they win over the plain entries of their connections.
        for entry in replica.entries.into_values() {
            let is_new = known.insert(entry.connection());
            if !is_new {
                continue;
            }
            match entry {
                Entry::Session(session) => {
                    sessions.push(Transfer { session: *session, backlogs: Default::default() })
                }
                Entry::Connection(connection) => clients.push(Probe { connection, numbers: (0, 0) }),
            }
        }
        let wait_limit = (2 * replica.updated.elapsed()).max(min_wait).min(MAX_WAIT);
        adopted.push((node, submit_recoveries(&shared, sessions, wait_limit).await, clients));
    }

    sleep(ANNOUNCEMENT_TIME).await;
    start_recoveries(&shared).await;
    for (node, recoveries, clients) in adopted {
        if !clients.is_empty() {
            tokio::spawn(reset_clients(Arc::clone(&shared), node.clone(), clients, returns));
        }
        tokio::spawn(log_outcomes(Arc::clone(&shared), node, recoveries));
    }
}

/// Returns the shortest wait for missing bytes. It covers a grace, because a returning node supplies them.
pub(super) fn min_wait(shared: &Shared) -> Duration {
    let Role { pause_grace, is_in_grace, .. } = *shared.role.borrow();
    if is_in_grace { MIN_WAIT.max(pause_grace + GRACE_MARGIN) } else { MIN_WAIT }
}

/// Resets the `clients` of `node` after the grace, except those that it has returned to serve. `returns` is the value
/// of [`Role::returns`] at the takeover.
async fn reset_clients(shared: Arc<Shared>, node: String, mut clients: Vec<Probe>, returns: u64) {
    shared.wait_for_role(|role| !role.is_in_grace).await;

    let has_returned = {
        let role = shared.role.borrow();
        role.returns != returns || role.earlier_holders.contains(&node)
    };
    if has_returned {
        // The node still serves the connections in its new list. It has aborted the others while its packet filter
        // blocked the resets, so those clients must be reset from here.
        sleep(RETURN_LIST_DELAY).await;
        let served: HashSet<Connection> = shared.replicas.lock().entries().map(Entry::connection).collect();
        clients.retain(|client| !served.contains(&client.connection));
    } else {
        shared.flags.sessions.reset_connections.fetch_add(clients.len() as u64, Relaxed);
        let text = format!("resetting {} connections that {node} has left.", clients.len());
        shared.events.record(Severity::Notice, text);
    }
    provoke_resets(shared, clients).await;
}

/// Lists the sessions as this node's, and passes them to the agent. [`start_recoveries`] must follow.
pub(super) async fn submit_recoveries(
    shared: &Arc<Shared>,
    sessions: Vec<Transfer>,
    wait_limit: Duration,
) -> JoinSet<Outcome> {
    let mut recoveries = JoinSet::new();
    let may_return = shared.role.borrow().is_in_grace;
    shared.flags.sessions.recovering.fetch_add(sessions.len() as u64, Relaxed);
    for Transfer { session, backlogs } in sessions {
        let request = Request::Recover { record: session.record, wait_limit, may_return };
        // The backlogs go to the agent in a file. If creating it fails, the session lacks bytes and is reset.
        let has_bytes = backlogs.iter().any(|backlog| !backlog.bytes.0.is_empty());
        // After a planned handover, even empty backlogs are sent, because they prove that no bytes were lost.
        let is_planned = backlogs.iter().any(Backlog::is_from_planned_move);
        let attachment = if has_bytes || is_planned { attach(&backlogs).ok() } else { None };

        let supervisor = Supervisor::new(Arc::clone(shared), shared.agent.new_id(), session);
        let response = shared
            .agent
            .submit(supervisor.id, request, attachment.as_ref().map(AsFd::as_fd).as_slice())
            .await;
        recoveries.spawn(recover(supervisor, response, may_return, wait_limit));
    }
    recoveries
}

/// Starts the recoveries that [`submit_recoveries`] has submitted.
pub(super) async fn start_recoveries(shared: &Shared) {
    if let (Reply::Failed(cause), _) =
        shared.agent.call(shared.agent.new_id(), Request::StartRecoveries, &[]).await
    {
        shared.raise_problem(format!(
            "cannot resume sessions, which needs the kernel modules nft_log and nfnetlink_log: {cause}."
        ));
    }
}

/// Keeps the recoveries from giving up while the node that has returned sends their missing bytes.
pub(super) async fn extend_recoveries(shared: Arc<Shared>) {
    let _guard = shared.takeover_lock.lock().await;
    shared.agent.call(shared.agent.new_id(), Request::AwaitBacklogs, &[]).await;
}

/// Logs the outcomes once all are known.
pub(super) async fn log_outcomes(shared: Arc<Shared>, node: String, recoveries: JoinSet<Outcome>) {
    let outcomes = recoveries.join_all().await;
    for (kind, severity, verb, cause) in [
        (Outcome::Resumed, Severity::Notice, "resumed", ""),
        (Outcome::Lost, Severity::Warning, "reset", " that had lost bytes or a peer"),
        (Outcome::Refused, Severity::Warning, "reset", " that this node's configuration does not admit"),
    ] {
        let count = outcomes.iter().filter(|outcome| **outcome == kind).count();
        if count > 0 {
            shared.events.record(severity, format!("{verb} {count} sessions of {node}{cause}."));
        }
    }
}

/// Waits for the result of one recovery, and then runs or resets the session. `may_return` is whether the recovery
/// started during a grace.
async fn recover(
    supervisor: Supervisor,
    response: oneshot::Receiver<Response>,
    may_return: bool,
    wait_limit: Duration,
) -> Outcome {
    let shared = Arc::clone(&supervisor.shared);
    let counts = &shared.flags.sessions;
    let result = tokio::select! {
        biased;
        Ok(response) = response => resume(&supervisor, response).await,
        _ = shared.lease.wait_for_term_change(supervisor.term) => Err(Outcome::Obsolete),
        () = shared.wait_for_role(|role| role.is_returning) => Err(Outcome::Obsolete),
        () = wait_for_next_move(&shared) => Err(Outcome::Lost),
        () = wait_for_end_of_overlap(&shared, wait_limit), if may_return => Err(Outcome::Lost),
    };
    counts.recovering.fetch_sub(1, Relaxed);

    match result {
        Ok((sockets, control)) => {
            counts.resumed.inc();
            if may_return && shared.is_holder() {
                shared.resumed.lock().insert(supervisor.session.record.connections());
            }
            tokio::spawn(supervisor.run(sockets, control));
            Outcome::Resumed
        }
        Err(Outcome::Replaced) => {
            supervisor.end().await;
            Outcome::Replaced
        }
        Err(outcome) => {
            if outcome != Outcome::Obsolete {
                counts.reset.inc();
            }
            supervisor.end().await;
            if supervisor.has_lease() {
                tokio::spawn(reset(shared, supervisor.session.record));
            }
            outcome
        }
    }
}

/// Waits until this node hands the VIPs over. An unfinished recovery cannot be transferred, so the session must be
/// reset while this node can still send from the VIPs.
async fn wait_for_next_move(shared: &Shared) {
    sleep(MIN_RECOVERY_TIME).await;
    shared.wait_for_role(|role| role.is_draining).await;
}

/// Waits until the grace after overlapping pauses has ended. The last holder has no backlogs for the sessions that it
/// was still recovering, so [`extend_recoveries`] would only delay their reset.
async fn wait_for_end_of_overlap(shared: &Shared, wait_limit: Duration) {
    sleep(wait_limit.max(MIN_OVERLAP_WAIT)).await;
    shared.wait_for_role(|role| !role.is_in_grace && !role.earlier_holders.is_empty()).await;
}

/// Passes the sockets of a successful recovery to a traffic thread.
async fn resume(supervisor: &Supervisor, (reply, fds): Response) -> Result<(Sockets, Control), Outcome> {
    let continuations = match reply {
        Reply::Recovered(continuations) => continuations,
        // `Agent::abandon` has cancelled the recovery in favour of a transfer from the old node.
        Reply::Done => return Err(Outcome::Replaced),
        Reply::Lost { had_ended: true } => return Err(Outcome::Obsolete),
        _ => return Err(Outcome::Lost),
    };

    let positions = continuations.map(|direction| direction.position);
    let (control, supervision) = Control::new(positions);
    let (admitted, sockets) = oneshot::channel();
    supervisor.publish(positions);

    let fds = <[OwnedFd; 2]>::try_from(fds).map_err(|_| Outcome::Refused)?;
    let term = LeaseTerm::of(&supervisor.shared.lease).ok_or(Outcome::Obsolete)?;
    if !supervisor.has_lease() {
        return Err(Outcome::Obsolete);
    }
    supervisor.shared.failover.resume(Resumed {
        context: supervisor.session.context.clone(),
        sockets: fds.map(TcpStream::from),
        is_finished: continuations.map(|direction| direction.is_finished),
        term,
        supervision,
        admitted,
    });
    Ok((sockets.await.map_err(|_| Outcome::Refused)?, control))
}

/// Resets the client and the server of a session, after any grace.
pub(super) async fn reset(shared: Arc<Shared>, record: Record) {
    let probes =
        SIDES.map(|side| Probe { connection: record.legs[side].connection, numbers: record.probe(side, 0) });
    shared.wait_for_role(|role| !role.is_in_grace).await;
    provoke_resets(shared, probes.into()).await;
}

/// Sends the `probes` that lead to resets. They are repeated, because nothing confirms that a reset has arrived.
pub(super) async fn provoke_resets(shared: Arc<Shared>, probes: Vec<Probe>) {
    let term = shared.lease.current_term();
    let id = shared.agent.new_id();
    let delays = probe_delays(probes.len() as u64);
    let is_rate_limited = delays.len() < PROBE_DELAYS.len();
    for (round, delay) in delays.iter().enumerate() {
        sleep(Duration::from_millis(*delay)).await;
        // Once this node has half as many connections as there are probes, most clients have evidently reconnected.
        // Skip the middle rounds then, to leave the CPU to their handshakes. The last rounds reach the other clients.
        if is_rate_limited
            && (1..delays.len() - MANDATORY_LAST_ROUNDS).contains(&round)
            && shared.list().entries.len() > probes.len() / 2
        {
            continue;
        }

        for chunk in probes.chunks(PROBES_PER_REQUEST) {
            if term.is_none_or(|term| shared.lease.is_over(term)) {
                return;
            }
            shared.agent.call(id, Request::SendProbes(chunk.to_vec()), &[]).await;
        }
    }
}

/// Returns [`PROBE_DELAYS`] without the rounds that would exceed the rate.
fn probe_delays(peers: u64) -> Vec<u64> {
    let interval = (peers * 1000 / MAX_PROBES_PER_SECOND).min(MAX_SKIPPED_MILLIS);
    let mut delays = Vec::new();
    let mut waited = 0;
    for (round, delay) in PROBE_DELAYS.into_iter().enumerate() {
        waited += delay;
        if waited >= interval || round == 0 {
            delays.push(std::mem::take(&mut waited));
        }
    }
    delays
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_peers_are_probed_less_often() {
        assert_eq!(probe_delays(1000), PROBE_DELAYS);
        assert_eq!(probe_delays(10_000), [0, 4560, 4000, 8000, 16_000]);
        assert_eq!(probe_delays(100_000), probe_delays(10_000));
    }
}
