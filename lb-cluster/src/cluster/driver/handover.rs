//! Moves the VIPs to another node without breaking connections, by executing the actions of `lb_vip::handover`.
//!
//! 1. *Preparation*: this node confirms that the *successor* can be elected, and requests that it *relay* the packets
//!    of established connections back to this node's MAC address.
//! 2. *Release*: this node gives up the VIPs and the leadership, and the successor takes the new connections.
//! 3. *Drain*: this node serves its old connections to their end. It lists them periodically, and sends the list to the
//!    other nodes, so that any later holder can relay them too.

mod request;
mod script_watch;
mod verification;

use super::context::{Context, Local};
use super::is_warning_due;
use super::ranking::{Ranking, is_candidate};
use super::registration::{self, ConnectionList, Leftovers};
use super::sessions::Sessions;
use crate::control::Loss;
use crate::runtime::{self, now, since, sleep, timeout};
use crate::state::NodeId;
use lb_consensus::raft::{HandoverMessage, Line, Node, Status};
use lb_vip::handover::{Action, Cause, Handover, Inputs, Preparation, Ready, Takeover};
use lb_vip::kernel::{self, Connection, MAX_RELAYED_CONNECTIONS, VipLocation};
use lb_vip::right::passes_more_scripts;
use lb_wire::operation;
use lb_wire::process::Severity;
use script_watch::ScriptWatch;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::sync::{oneshot, watch};
use tracing::Instrument;
use verification::Verification;

/// Timeout for the test that precedes a VIP handover. In the test, the successor and a quorum must write a
/// Raft log entry, which proves that the successor can be elected.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);
/// Duration for which a `cluster step-down` command is retried if the successor cannot be elected.
const STEP_DOWN_RETRY_TIME: Duration = Duration::from_secs(10);
/// Timeout of one request to the successor.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// Times for which the request to relay is repeated, in an ordinary and in an urgent handover. A successor declines it
/// for up to five seconds while it waits for another node's list of connections.
const RELAY_REQUEST_TIME: Duration = Duration::from_secs(6);
const URGENT_RELAY_REQUEST_TIME: Duration = Duration::from_millis(1400);
const RELAY_REQUEST_PAUSE: Duration = Duration::from_millis(50);
/// Duration for which each call of `extend_drain` keeps the VIP packet filter open for draining
/// connections.
const DRAIN_EXTENSION: Duration = Duration::from_secs(1);
/// Interval at which a former VIP holder polls whether the new holder's `notify` command has succeeded.
const SERVING_POLL_INTERVAL: Duration = Duration::from_millis(100);
pub(super) const FAILED_SCRIPT: &str = "a track-script fails on this node";

/// State of a planned handover of the VIPs from this node to another one.
#[derive(Default)]
pub(super) struct OutgoingHandover {
    machine: Handover,
    /// The chosen successor, and the channel on which the preparation task reports its result.
    preparation: Option<(NodeId, oneshot::Receiver<Preparation>)>,
    drain: Option<Drain>,
    /// The checks that relayed packets reach this node.
    verification: Verification,
    /// The connections that each peer still had in its copy of the list when the previous drain ended.
    leftovers: BTreeMap<NodeId, Leftovers>,
    /// Raft term and time at which an operator requested a step-down that is still pending.
    step_down: Option<(u64, Instant)>,
    /// The node that the latest step-down has named.
    named_successor: Option<String>,
    /// Time of the last warning about a handover that was called off.
    last_warning: Option<Instant>,
}

/// The facts about other jobs that decide whether a handover may start.
#[derive(Clone, Copy)]
pub(super) struct Conditions {
    /// Whether this node is the established leader, and has not given up the VIPs in its term.
    pub(super) is_leading: bool,
    /// Whether a previous holder has yet to list its connections, or to send its sessions.
    pub(super) awaits_predecessor: bool,
    /// Whether the previous holder may still resume from a pause (see `grace`).
    pub(super) awaits_return: bool,
}

/// State of this node's last planned VIP handover. Kept until the connections have drained or this node
/// reacquires the VIPs.
#[derive(Default)]
struct Drain {
    /// The Raft term in which this node held the VIPs.
    term: u64,
    /// The successor's progress in taking over the VIPs.
    takeover: Takeover,
    /// Signalled once the node that took over the VIPs reports that its `notify` command, which directs the
    /// VIPs' traffic to it, has succeeded.
    serving: Option<oneshot::Receiver<()>>,
    /// Receives the list of this node's established VIP connections, while a listing is in progress.
    pending_listing: Option<oneshot::Receiver<Vec<Connection>>>,
    /// Latest list of the connections that are still draining on this node after a VIP handover, watched by
    /// the tasks that send the list to other nodes. Dropping the sender ends those tasks.
    list: Option<watch::Sender<ConnectionList>>,
    /// This node's MAC address for each VIP, to which other nodes relay the draining connections.
    locations: Vec<VipLocation>,
    /// Nodes that receive the list of draining connections.
    subscribers: BTreeSet<NodeId>,
    /// The connections that have moved to the new holder (`option session-failover`). They are removed from each new
    /// list, because a listing that began before the move still includes them.
    moved: HashSet<Connection>,
    scripts: ScriptWatch,
}

impl OutgoingHandover {
    /// Returns the prepared handover, if the VIPs may be released.
    pub(super) fn ready(&self) -> Option<Ready> {
        self.machine.ready()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.machine.is_idle()
    }

    pub(super) fn is_draining(&self) -> bool {
        self.machine.is_draining()
    }

    pub(super) fn is_accepting(&self) -> bool {
        self.machine.is_accepting()
    }

    pub(super) fn reset_backoff(&mut self) {
        self.machine.reset_backoff();
    }

    pub(super) fn is_stepping_down(&self) -> bool {
        self.step_down.is_some()
    }

    pub(super) fn complete_step_down(&mut self) {
        self.step_down = None;
    }

    /// Removes connections that the holder has taken over from the list of draining connections.
    pub(super) fn unlist(&mut self, connections: Vec<Connection>) {
        let Some(Drain { list: Some(list), moved, .. }) = &mut self.drain else { return };
        list.send_modify(|list| {
            let list = Arc::make_mut(list);
            for connection in &connections {
                list.remove(connection);
            }
        });
        moved.extend(connections);
    }

    /// Steps the handover state machine and executes its actions.
    pub(super) fn advance(
        &mut self,
        cx: &mut Context,
        local: Local,
        ranking: &mut Ranking,
        sessions: &mut Sessions,
        status: &Status,
        conditions: Conditions,
    ) {
        // A drain that this worker has inherited has no term.
        let drain_term = self.drain.as_ref().map(|drain| drain.term).filter(|term| *term > 0);
        let drain_span = drain_term.map(|term| operation::handover(term).entered());
        self.collect_listing(cx, status);
        self.verification.collect_verdicts(cx);
        let now = since(cx.origin);
        let request = self.handover_request(cx, local, ranking, status, conditions.is_leading);
        let is_step_down = request.is_some_and(|request| request.cause == Cause::Operator);
        cx.config.flags.last_move.set_requested(is_step_down);
        let _handover =
            drain_span.or_else(|| request.is_some().then(|| operation::handover(status.term).entered()));
        // Postpone the handover while the previous holder may still resume from a pause (see `grace`), because the next
        // holder would reset that node's connections.
        let awaits_return =
            conditions.awaits_return && request.is_some_and(|request| !request.cause.is_urgent());
        let inputs = Inputs {
            now,
            request,
            holds: local.holds_vips(),
            awaits_predecessor: conditions.awaits_predecessor || awaits_return,
            preparation: self.collect_preparation(cx, status, request.map(|request| request.cause)),
            takeover: self.observe_takeover(cx),
            remaining: self.remaining_connections(cx),
        };
        for action in self.machine.step(&inputs) {
            match action {
                Action::Prepare(successor) => {
                    let is_urgent = inputs.request.is_some_and(|request| request.cause.is_urgent());
                    self.start_preparation(cx, local, status, successor, is_urgent);
                }
                Action::Abandon(cause, successor) => {
                    self.report_failed_preparation(cx, cause, &status.name(successor), inputs.preparation)
                }
                Action::ExtendDrain => extend_drain(cx),
                Action::Divert => cx.config.backend.divert(),
                Action::Refuse => {
                    cx.config.backend.set_refusing(true);
                    reset_routed_connections(cx);
                    self.verification.start(cx, Duration::ZERO);
                }
                Action::List => self.start_listing(cx),
                Action::EndDrain(reason) => self.end_drain(cx, local, sessions, reason),
            }
        }
        self.end_drain_after_failed_script(cx, local, sessions);
    }

    /// Resets the draining connections once a script fails on this node, and passes on the holder.
    fn end_drain_after_failed_script(&mut self, cx: &mut Context, local: Local, sessions: &mut Sessions) {
        let Some(drain) = &mut self.drain else { return };
        let failing = cx.config.backend.failing_scripts();
        if !self.machine.is_draining() || !drain.scripts.poll(failing, &cx.node, &mut cx.tasks) {
            return;
        }
        // An empty list ends the holder's relay at once, so that its kernel resets the clients.
        if let Some(list) = &drain.list {
            list.send_replace(ConnectionList::default());
        }
        self.machine.abort_drain();
        self.end_drain(cx, local, sessions, FAILED_SCRIPT);
    }

    /// Returns whether the prepared handover follows a failed script, and so resets the connections.
    pub(super) fn resets_on_release(&self, cx: &Context) -> bool {
        let successor = self.machine.ready().and_then(|ready| ready.request.successor);
        successor.is_some_and(|successor| has_failed_script(cx, successor))
    }

    /// Returns the result of the preparation, once it has finished.
    fn collect_preparation(
        &mut self,
        cx: &Context,
        status: &Status,
        cause: Option<Cause>,
    ) -> Option<Preparation> {
        let (successor, result) = self.preparation.as_mut()?;
        let preparation = result.try_recv().ok()?;
        let is_reachable =
            status.acked.get(&*successor).is_some_and(|at| since(*at) < cx.config.election_timeout);

        // An unhealthy node normally hands over even if its relay request is unanswered. Prevent that if the successor
        // has stopped acknowledging heartbeats too, because the remaining nodes may be unable to elect a leader.
        if preparation == Preparation::Unanswered && cause == Some(Cause::Unhealthy) && !is_reachable {
            return Some(Preparation::Failed);
        }
        Some(preparation)
    }

    fn start_preparation(
        &mut self,
        cx: &mut Context,
        local: Local,
        status: &Status,
        successor: NodeId,
        is_urgent: bool,
    ) {
        let Some(seat) = status.seats.iter().find(|seat| seat.node == successor) else { return };
        let needs_relay = local.holds_vips() && !has_failed_script(cx, successor);
        let locations = if needs_relay { cx.config.backend.relay_places() } else { Vec::new() };
        let node = Arc::clone(&cx.node);
        let line = cx.node.urgent_line(successor, seat.member.clone());
        let (result, receiver) = oneshot::channel();
        self.preparation = Some((successor, receiver));
        let retry_time = if is_urgent { URGENT_RELAY_REQUEST_TIME } else { RELAY_REQUEST_TIME };
        cx.tasks.spawn(prepare(node, line, locations, retry_time, result));
    }

    /// Warns that this node keeps the VIPs, and cancels an operator's step-down once its retries are over.
    fn report_failed_preparation(
        &mut self,
        cx: &Context,
        cause: Cause,
        successor: &str,
        preparation: Option<Preparation>,
    ) {
        // Keep retrying an operator's step-down for a while. The handover may have failed only because a
        // disk was briefly slow.
        if self.step_down.is_some_and(|(_, requested)| since(requested) < STEP_DOWN_RETRY_TIME) {
            return;
        }

        let was_requested = self.step_down.take().is_some();
        if !was_requested {
            if cause == Cause::Preferred {
                return;
            }
            if !is_warning_due(&mut self.last_warning) {
                return;
            }
        }

        let reason = if preparation == Some(Preparation::Unanswered) {
            "does not answer the request to relay the open connections; check the network between the nodes"
        } else {
            "cannot be elected, because it or a quorum does not write to the log; check the disks of the data-dirs"
        };
        let text = format!("keeping {}: {successor} {reason}.", cx.config.vip_label);
        cx.config.events.record(Severity::Warning, text);
    }

    /// Returns whether the pending VIP handover will let established connections finish on this node after
    /// it releases the VIPs.
    pub(super) fn drains_on_release(&self, cx: &Context, local: Local) -> bool {
        if cx.config.flags.restarts_alone.load(Relaxed) {
            return cx.config.backend.guards_all_vips();
        }
        let serves_after_handover = cx.config.serves_after_handover && !local.lifecycle.is_stopping();
        self.machine
            .ready()
            .is_some_and(|ready| ready.relays || serves_after_handover && ready.request.successor.is_some())
    }

    /// Starts the drain after a planned release of the VIPs, which this node held in Raft term `term`.
    /// `drains` is true if established connections are allowed to finish on this node.
    pub(super) fn start_drain(&mut self, cx: &mut Context, term: u64, drains: bool) {
        let is_unhealthy = self.machine.ready().is_some_and(|ready| ready.request.cause == Cause::Unhealthy);
        self.verification.set_own_fault(is_unhealthy);
        self.machine.released(since(cx.origin), drains);
        let mut drain = Drain { term, ..Drain::default() };
        if drains && cx.config.serves_after_handover {
            let (sender, receiver) = oneshot::channel();
            cx.tasks.spawn(await_serving(Arc::clone(&cx.node), term, sender));
            drain.serving = Some(receiver);
        }
        self.drain = Some(drain);
    }

    /// Starts a drain after this node has resumed from a pause. The lease of `term` has expired, but the new holder has
    /// not reset its connections.
    pub(super) fn start_drain_after_pause(&mut self, cx: &mut Context, term: u64, grace: Duration) {
        self.machine.returned(since(cx.origin));
        self.drain = Some(Drain { term, takeover: Takeover::Serving, ..Drain::default() });
        cx.config.backend.set_refusing(true);
        extend_drain(cx);
        // Delay the check of the relay. TCP's retransmission timeout has grown to about the length of the pause, so a
        // working connection may stay silent for that long again.
        self.verification.start(cx, grace);
    }

    /// Cancels any drain because this node has reacquired the VIPs.
    pub(super) fn cancel_drain(&mut self, cx: &mut Context) {
        self.machine.acquired(since(cx.origin));
        self.drain = None;
        self.verification.cancel();
        cx.config.flags.last_move.conclude(|_| {});
        cx.config.backend.set_refusing(false);
    }

    /// Ends the drain and cuts off any remaining connections.
    fn end_drain(&mut self, cx: &mut Context, local: Local, sessions: &mut Sessions, reason: &str) {
        if cx.config.backend.open_connections() == 0 {
            sessions.record_drained(&cx.config.name);
        }
        sessions.reset_if_stopping(cx, local);
        self.drain = None;
        self.verification.collect_verdicts(cx);
        self.verification.cancel();
        sessions.reset_connections(cx, reason);
        cx.config.backend.remove_addresses();
        cx.config.backend.set_refusing(false);
    }

    fn observe_takeover(&mut self, cx: &Context) -> Takeover {
        let Some(drain) = &mut self.drain else { return Takeover::None };
        if drain.takeover == Takeover::None && cx.node.holder().is_some_and(|holder| holder.term > drain.term)
        {
            drain.takeover = Takeover::Acquired;
        }
        if drain.takeover == Takeover::Acquired {
            let is_serving = match &mut drain.serving {
                Some(signal) => signal.try_recv().is_ok(),
                None => true,
            };
            if is_serving {
                drain.takeover = Takeover::Serving;
            }
        }
        drain.takeover
    }

    /// Returns the number of connections that are still draining, if known. Counts open sockets as well as
    /// proxy sessions, because the kernel may still be sending a response after its session has ended.
    fn remaining_connections(&self, cx: &Context) -> Option<usize> {
        let drain = self.drain.as_ref().filter(|drain| drain.pending_listing.is_none())?;
        let listed = drain.list.as_ref()?.borrow().len();
        Some(listed.max(cx.config.backend.open_connections()))
    }

    fn start_listing(&mut self, cx: &mut Context) {
        let Some(drain) = &mut self.drain else { return };
        let list_connections = cx.config.backend.connection_lister();
        let (sender, receiver) = oneshot::channel();
        drain.pending_listing = Some(receiver);
        cx.tasks.spawn(async move {
            let connections = runtime::run_blocking(list_connections).await;
            // The drain may have ended meanwhile.
            let _ = sender.send(connections);
        });
    }

    /// Collects the result of the background task that lists this node's draining connections, if it has
    /// finished, and sends the list to every node that could hold the VIPs.
    fn collect_listing(&mut self, cx: &mut Context, status: &Status) {
        let Some(Drain { pending_listing: Some(pending_listing), .. }) = &mut self.drain else {
            return;
        };
        let Ok(local) = pending_listing.try_recv() else { return };
        let mut list: HashSet<Connection> = local.into_iter().take(MAX_RELAYED_CONNECTIONS).collect();
        let open_sessions = cx.config.backend.open_connections();
        let Some(drain) = &mut self.drain else { return };
        drain.pending_listing = None;
        list.retain(|connection| !drain.moved.contains(connection));

        if drain.list.is_none() && open_sessions > 0 {
            let text =
                format!("draining {open_sessions} connections to {} on this node.", cx.config.vip_label);
            cx.config.events.record(Severity::Notice, text);
        }
        let sender = drain.list.get_or_insert_with(watch::Sender::default);
        // An empty list while proxy sessions are still running means that the kernel query failed. In that
        // case, keep the previous list of draining connections.
        if !list.is_empty() || open_sessions == 0 {
            sender.send_replace(Arc::new(list));
        }

        // Keep the first successful result, because the query blocks this thread while another process holds
        // the kernel's routing lock.
        if drain.locations.is_empty() {
            drain.locations = cx.config.backend.relay_places();
        }
        let locations = &drain.locations;
        if locations.is_empty() {
            return;
        }

        for seat in status.seats.iter().filter(|seat| is_candidate(seat, status)) {
            if drain.subscribers.insert(seat.node) {
                let line = cx.node.urgent_line(seat.node, seat.member.clone());
                let (leftovers, receiver) = oneshot::channel();
                let earlier = self.leftovers.insert(seat.node, receiver);
                let list = sender.subscribe();
                let registration = registration::register(line, locations.clone(), list, earlier, leftovers);
                cx.tasks.spawn(registration.in_current_span());
            }
        }
    }
}

/// Starts the record of a planned move, before the VIPs are released. `drains` is true if the connections may
/// finish on this node, and `resets` if a failed script ends them.
pub(super) fn begin_move(cx: &Context, drains: bool, resets: bool) {
    let record = &cx.config.flags.last_move;
    record.begin();
    let stays_open_without_relay =
        if drains { cx.config.backend.relayed_vips().is_empty() } else { cx.config.is_bind_only };
    if stays_open_without_relay && !resets {
        let open = cx.config.backend.open_connections();
        record.conclude(|last| last.unchecked = open);
    }
}

/// Returns whether a script fails on this node, and passes on `successor`.
fn has_failed_script(cx: &Context, successor: NodeId) -> bool {
    let failing = cx.config.backend.failing_scripts();
    cx.node.eligibility().peer(successor).is_some_and(|peer| passes_more_scripts(peer.report, failing))
}

/// Resets the connections to `routed` VIPs. Their packets now go to the new holder, which does not relay them.
fn reset_routed_connections(cx: &mut Context) {
    let vips = cx.config.routed_vips.clone();
    if vips.is_empty() {
        return;
    }
    let flags = Arc::clone(&cx.config.flags);
    let events = cx.config.events.clone();
    flags.last_move.begin_reset();
    cx.tasks.spawn(async move {
        let count = runtime::run_blocking(move || kernel::reset_connections(&vips)).await;
        let mut loss = None;
        if count > 0 {
            let text = format!("reset {count} connections to routed VIPs: no node relays their packets.");
            events.record(Severity::Warning, text.clone());
            loss = Some(Loss { text, is_isolated: false });
        }
        flags.last_move.end_reset(loss);
    });
}

/// Returns whether a retirement must wait, because connections to `routed` VIPs can finish only while this node holds
/// them. That wait precedes the request to relay, which would expire meanwhile.
fn awaits_routed_connections(cx: &mut Context, retiring_since: Instant) -> bool {
    !cx.config.routed_vips.is_empty()
        && cx.config.backend.can_drain()
        && !cx.config.backend.advance_retirement(since(retiring_since))
}

pub(super) fn extend_drain(cx: &mut Context) {
    cx.config.backend.drain(now() + DRAIN_EXTENSION);
}

/// Prepares a VIP handover to the peer at the other end of `line`. Confirms that the peer can be elected,
/// then requests that it relay the packets of established connections back to this node. `locations` lists
/// this node's MAC address for each VIP.
async fn prepare(
    node: Arc<Node>,
    mut line: Line,
    locations: Vec<VipLocation>,
    retry_time: Duration,
    result: oneshot::Sender<Preparation>,
) {
    let is_electable = confirm_electable(&node, line.to()).await;
    let mut outcome =
        if is_electable { Preparation::Confirmed { relays: false } } else { Preparation::Failed };

    let began = now();
    while is_electable && !locations.is_empty() && !result.is_closed() && since(began) < retry_time {
        let response = line.send_handover(HandoverMessage::Leaves(locations.clone()), REQUEST_TIMEOUT).await;
        outcome = match response {
            Ok(relays) => Preparation::Confirmed { relays },
            Err(_) => Preparation::Unanswered,
        };
        if matches!(response, Ok(true)) {
            break;
        }
        sleep(RELAY_REQUEST_PAUSE).await;
    }

    // A disk may have stalled while the successor delayed its response.
    let is_test_stale = since(began) > REQUEST_TIMEOUT && matches!(outcome, Preparation::Confirmed { .. });
    if is_test_stale && !result.is_closed() && !confirm_electable(&node, line.to()).await {
        outcome = Preparation::Failed;
    }
    // Ignore a send error: it only means that the handover was cancelled and the result is no longer
    // needed.
    let _ = result.send(outcome);
}

async fn confirm_electable(node: &Node, successor: NodeId) -> bool {
    timeout(CONFIRMATION_TIMEOUT, node.confirm_electable(successor)).await.unwrap_or(false)
}

/// Waits until the next VIP holder's `notify` command has succeeded, then signals `serving`. `term` is the
/// Raft term in which this node held the VIPs.
async fn await_serving(node: Arc<Node>, term: u64, serving: oneshot::Sender<()>) {
    let mut line: Option<Line> = None;
    while !serving.is_closed() {
        let holder = node.holder().filter(|holder| holder.term > term);
        if let Some(seat) =
            node.status().seats.into_iter().find(|seat| holder.is_some_and(|holder| holder.node == seat.node))
        {
            line.take_if(|line| line.to() != seat.node);
            let line = line.get_or_insert_with(|| node.urgent_line(seat.node, seat.member));
            if line.query_eligibility(REQUEST_TIMEOUT).await.is_some_and(|report| report.serving) {
                // The drain may have ended meanwhile.
                let _ = serving.send(());
                return;
            }
        }
        sleep(SERVING_POLL_INTERVAL).await;
    }
}
